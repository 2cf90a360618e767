//! The contract of every kind of data that a member keeps, and the table of all of them.
//!
//! Readiness, the status, metrics, membership changes and backups go through this table, and name no service.
//!
//! Each row declares how `quorate backup` treats it:
//!
//! | declaration | data | backup |
//! |---|---|---|
//! | records | a state machine with `to_commands`, or other data that implements `export` and `import` | saved and restored through one gRPC service, which does not know the type |
//! | image | a store | its files are saved through the same service, and a restore checks that the cluster has begun with them |
//! | built in | the key-value store, AP key spaces, registers, the feed | uses the service's own calls |
//! | left out | the stores for transactions, other state machines | named on standard error |

pub(crate) mod image;
mod jobs;
mod machines;
mod records;
mod stores;

pub(crate) use machines::{AddedMachine, KeyValueStore};
pub(crate) use records::service;
pub(crate) use stores::AddedStore;

use std::sync::{Arc, OnceLock, Weak};

use bytes::Bytes;
use parking_lot::RwLock;
use quorate::checksums::Checksums;
use quorate::node::{Finding, Severity};
use quorate::replica::{Comparison, MembersListener, VersionStatus};
use quorate::stored::StoreStatus;
use quorate::{Node, NodeId, Replica};
use quorate_access::Access;
use quorate_client::{Backup, DataStatus, StatusDetails};
use quorate_kv::Map;
use quorate_kv::spaces::Spaces;
use tonic::Status;
use tonic::codegen::BoxStream;

use crate::Metrics;
use crate::findings::Findings;

/// A kind of data of which every member keeps a copy. Register it with [`Service::data`](crate::Service::data).
/// [`Server::replicate`](crate::Server::replicate) does that for a state machine of your own.
///
/// The synchronous functions are called several times a second, and must not block. To implement the others, put
/// `#[tonic::async_trait]` on your `impl`.
#[tonic::async_trait]
pub trait Data: Send + Sync + 'static {
    /// Returns the reason why this member's copy is incomplete, as the continuation of "member 3", such as "has not
    /// received its copy yet". Until it is complete, the member is not ready, `quorate cluster status` fails, and the
    /// last member with a complete copy cannot be removed.
    ///
    /// # Errors
    ///
    /// That reason.
    fn check_complete(&self) -> Result<(), String>;

    /// The results of comparing the members' checksums; `None` if this data has no checksums. A member in the
    /// minority counts as incomplete.
    fn comparison(&self) -> Option<Comparison>;

    /// Arranges that each membership change of `store` copies this data to the new members before it ends: see
    /// [`Replica::share_members_with`]. It is called once, before the member connects.
    fn copy_with_members_of(&self, store: &Replica<Map>);

    /// How `quorate backup` treats this data. [`Backup::Records`] requires [`Data::export`] and [`Data::import`].
    fn backup(&self) -> Backup;

    /// Returns a state that reflects every write that was answered before this call, on whichever member. Equal states
    /// must have equal records. It is called only while this member's copy is complete.
    ///
    /// # Errors
    ///
    /// After `FAILED_PRECONDITION` the backup fails at once, and after `UNAVAILABLE` it asks another member.
    async fn export(&self) -> Result<Export, Status> {
        Err(no_records())
    }

    /// Checks a record of a backup. A restore checks all records before it writes anything.
    ///
    /// # Errors
    ///
    /// `INVALID_ARGUMENT` if [`Data::import`] would refuse it. Data without records refuses all.
    fn check_record(&self, record: Bytes) -> Result<(), Status>;

    /// Applies one record of an export, and returns when it is durable on a majority of the members. The caller has checked
    /// that a majority has room. If the data has a leader, also call [`Replica::check_room`].
    ///
    /// # Errors
    ///
    /// After `UNAVAILABLE` from [`quorate_client::elsewhere`] the record goes to another member, so it must have had no
    /// effect. Other errors end the restore.
    async fn import(&self, _record: Bytes) -> Result<(), Status> {
        Err(no_records())
    }

    /// Returns the export that the state with these `records` of the version `from` has in the version `to`. It is called only
    /// for data whose exports have a version.
    #[doc(hidden)]
    async fn migrate_records(
        &self,
        _records: Vec<Bytes>,
        _from: u16,
        _to: u16,
    ) -> Result<Export, Status> {
        Err(no_records())
    }

    /// The versions of a program's state machine or store.
    #[doc(hidden)]
    fn version_status(&self) -> Option<VersionStatus> {
        None
    }

    /// The records of [`Backup::Image`].
    #[doc(hidden)]
    async fn export_image(&self) -> Result<BoxStream<Bytes>, Status> {
        Err(no_records())
    }

    /// The progress of this data's store, if it has one.
    #[doc(hidden)]
    fn store_status(&self) -> Option<StoreStatus> {
        None
    }
}

/// The state of some [`Data`] as records.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Export {
    /// One or more records of at most 4 MiB each. Importing them in order turns any state into this one.
    pub records: Vec<Bytes>,
    /// Whether this is the state of a new cluster, which a restore may overwrite without `--replace`.
    pub is_initial: bool,
    /// The version of a state machine.
    version: Option<u16>,
}

impl Export {
    /// An export with these fields.
    pub fn new(records: Vec<Bytes>, is_initial: bool) -> Self {
        Export {
            records,
            is_initial,
            version: None,
        }
    }
}

fn no_records() -> Status {
    Status::failed_precondition("this data is not saved as records")
}

impl Data for Spaces {
    fn check_complete(&self) -> Result<(), String> {
        Spaces::check_complete(self)
    }

    fn comparison(&self) -> Option<Comparison> {
        Some(Spaces::comparison(self))
    }

    /// [`Spaces::start`] has arranged that.
    fn copy_with_members_of(&self, _: &Replica<Map>) {}

    fn backup(&self) -> Backup {
        Backup::BuiltIn
    }

    fn check_record(&self, _: Bytes) -> Result<(), Status> {
        Err(no_records())
    }
}

/// The data of a protocol that runs in [`views`](quorate::protocol::views), with its checksums if the members keep copies of the
/// same data.
pub(crate) struct InViews<L>(
    pub(crate) L,
    pub(crate) Backup,
    pub(crate) Option<Checksums>,
);

impl<L: MembersListener + Clone + Sync> Data for InViews<L> {
    /// A member takes no part in a view before it has the data of the previous one, and a restore copies that data.
    fn check_complete(&self) -> Result<(), String> {
        Ok(())
    }

    fn comparison(&self) -> Option<Comparison> {
        self.2.as_ref().map(Checksums::comparison)
    }

    fn copy_with_members_of(&self, store: &Replica<Map>) {
        store.share_members_with(self.0.clone());
    }

    fn backup(&self) -> Backup {
        self.1
    }

    fn check_record(&self, _: Bytes) -> Result<(), Status> {
        Err(no_records())
    }
}

/// A kind of data with its name.
pub(crate) type Named = (String, Arc<dyn Data>);

/// Returns the reason why the member `me` does not count as a copy of this data.
fn check((name, data): &Named, me: NodeId) -> Result<(), String> {
    let checked = match data.comparison() {
        Some(found) if found.minority.contains(&me) => {
            Err("has a copy that differs from the majority".to_owned())
        }
        _ => data.check_complete(),
    };
    checked.map_err(|why| format!("{name}: member {} {why}", me.0))
}

/// All data of one member. Cheap to clone; the clones are one table.
#[derive(Clone)]
pub(crate) struct DataTable {
    rows: Arc<RwLock<Vec<Named>>>,
    access: Option<Access>,
    findings: Arc<OnceLock<Weak<Findings>>>,
}

impl DataTable {
    pub(crate) fn new(access: Option<Access>) -> Self {
        DataTable {
            rows: Arc::default(),
            access,
            findings: Arc::default(),
        }
    }

    pub(crate) fn find(&self, name: &str) -> Option<Named> {
        self.rows.read().iter().find(|row| row.0 == name).cloned()
    }

    /// Panics if the name is taken, because the status and backups identify data by its name.
    pub(crate) fn add(&self, row: Named, store: &Replica<Map>) {
        assert!(
            self.find(&row.0).is_none(),
            "two kinds of data are named {}",
            row.0
        );
        row.1.copy_with_members_of(store);
        self.rows.write().push(row);
    }

    /// The reasons why the member `me` does not count as a copy of some data.
    pub(crate) fn findings(&self, me: NodeId) -> Vec<Finding> {
        let rows = self.rows.read();
        let reasons = rows.iter().filter_map(|row| check(row, me).err());
        Vec::from_iter(reasons.map(|why| Finding::new("copy_unusable", Severity::Unready, why)))
    }

    /// Makes [`DataTable::describe`] include `findings`, which exist only once all services are known.
    pub(crate) fn report_findings(&self, findings: Weak<Findings>) {
        self.findings.get_or_init(|| findings);
    }

    /// Keeps `node` from restoring a member while another one is in the minority. The wrong copy could otherwise become
    /// the majority's. A member that is in the minority itself cannot add to the number of wrong copies.
    pub(crate) fn guard_restores(&self, node: &Node) {
        // The rows own the node.
        let rows = Arc::downgrade(&self.rows);
        node.refuse_restores_from_differing(move |restored| {
            let rows = rows.upgrade()?.read().clone();
            rows.iter().find_map(|(name, data)| {
                let found = data.comparison()?;
                let is_spreading =
                    !found.minority.is_empty() && !found.minority.contains(&restored);
                let difference = found.describe().filter(|_| is_spreading)?;
                Some(format!(
                    "{name}: {difference}; see \"Copies that differ\" in the manual"
                ))
            })
        });
    }

    fn statuses(&self) -> Vec<DataStatus> {
        let ids = |ids: Vec<NodeId>| ids.into_iter().map(|id| id.0).collect();
        let status = |(name, data): &Named| {
            let mut status = DataStatus::default();
            status.name.clone_from(name);
            status.incomplete = data.check_complete().err().unwrap_or_default();
            status.set_backup(data.backup());
            if let Some(versions) = data.version_status() {
                status.supported_version = Some(versions.supported.into());
                status.version_in_effect = Some(versions.in_effect.into());
            }
            if let Some(found) = data.comparison() {
                (status.minority, status.disputed) = (ids(found.minority), ids(found.disputed));
                status.comparisons = Some(found.rounds);
            }
            status
        };
        self.rows.read().iter().map(status).collect()
    }

    /// Adds the findings, and the facts that members should have in common, to the member's status.
    pub(crate) fn describe(&self, details: &mut StatusDetails) {
        details.data = self.statuses();
        if let Some(findings) = self.findings.get().and_then(Weak::upgrade) {
            details.findings = findings.statuses();
        }
        details.rules = Some(self.access.as_ref().map_or(0, Access::checksum));
    }

    pub(crate) fn metrics(&self, metrics: &mut Metrics) {
        let all = self.statuses();
        let name = |it: &DataStatus| ("data", it.name.clone());
        let complete = all.iter();
        let complete = complete.map(|it| ([name(it)], it.incomplete.is_empty().into()));
        let help = "1 if this member has received its copy of the data";
        metrics.gauges("quorate_data_complete", help, complete);

        let compared = || all.iter().filter(|it| it.comparisons.is_some());
        let differs = |it: &DataStatus| !it.minority.is_empty() || !it.disputed.is_empty();
        let differing = compared().map(|it| ([name(it)], differs(it).into()));
        let help = "1 if the checksums of the members' copies differ";
        metrics.gauges("quorate_data_differs", help, differing);
        let minority = compared().flat_map(|it| {
            let members = it.minority.iter();
            members.map(|id| ([name(it), ("member", id.to_string())], 1))
        });
        let help = "1 for each member whose copy differs from the majority";
        metrics.gauges("quorate_data_minority", help, minority);
        let rounds = compared().map(|it| ([name(it)], it.comparisons.unwrap_or(0)));
        let help = "Comparisons of this member's copy with other copies";
        metrics.counters("quorate_data_comparisons", help, rounds);

        if all.iter().any(|it| it.supported_version.is_some()) {
            let of = |version: fn(&DataStatus) -> Option<u32>| {
                (all.iter()).filter_map(move |it| Some(([name(it)], u64::from(version(it)?))))
            };
            let help = "Version of a program's state machine or store that this member has";
            metrics.gauges(
                "quorate_data_version_supported",
                help,
                of(|it| it.supported_version),
            );
            let help = "Version of a program's state machine or store that is in effect";
            metrics.gauges(
                "quorate_data_version_in_effect",
                help,
                of(|it| it.version_in_effect),
            );
        }

        let rows = self.rows.read();
        let stores =
            (rows.iter()).filter_map(|(name, data)| Some((name.clone(), data.store_status()?)));
        stores::metrics(&Vec::from_iter(stores), metrics);
    }
}
