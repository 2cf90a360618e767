//! Finds the acknowledged data that a backup lacks.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;
use std::time::Duration;

use futures_util::future::join_all;
use quorate::GroupId;
use quorate::node::StoppedMember;
use quorate_client::{Backup, ClientError, Failed, Members};
use quorate_kv::spaces::Space;
use quorate_transactions::Store;
use quorate_transactions::proto::transactions_client::TransactionsClient;
use quorate_transactions::proto::{ListRequest, StatusRequest};
use tokio::time::Instant;
use tonic::Code;

use super::Contents;
use crate::{Cluster, MemberStatus, Survey, TRANSACTIONS, printable};

/// The group in which `quorate-server` keeps the store for transactions, and the first one that it leaves to a program.
const TRANSACTION_STORE: GroupId = GroupId(5);
const FIRST_USER_GROUP: GroupId = GroupId(100);

const ABSENT_MEMBERS: &str = "absent-members";
const AP_SPACES: &str = "ap-spaces";
const DAMAGED_RECORDS: &str = "damaged-records";
const DIFFERING_COPIES: &str = "differing-copies";
const EXPIRING_KEYS: &str = "expiring-keys";

/// Acknowledged data that a backup file lacks, or may lack.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Omission {
    /// The name by which `quorate backup save --without` accepts this omission.
    pub name: String,
    /// A description of the data.
    pub what: String,
}

impl Omission {
    /// The names that do not depend on a program. Its state machines have their own names, or `group-NUMBER` in a data directory.
    pub const NAMES: &[&str] = &[
        ABSENT_MEMBERS,
        AP_SPACES,
        DAMAGED_RECORDS,
        DIFFERING_COPIES,
        EXPIRING_KEYS,
        TRANSACTIONS,
    ];

    /// Whether `name` is one of [`Omission::NAMES`], or names a group that a program may use.
    pub fn is_general_name(name: &str) -> bool {
        let group = name.strip_prefix("group-").and_then(|it| it.parse().ok());
        Self::NAMES.contains(&name) || group.map(GroupId) >= Some(FIRST_USER_GROUP)
    }
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.what)
    }
}

fn omission(name: impl Into<String>, what: impl Into<String>) -> Omission {
    let (name, what) = (name.into(), what.into());
    Omission { name, what }
}

fn transactions() -> Omission {
    omission(TRANSACTIONS, "the keys in the stores for transactions")
}

/// The keys that a member of release 0.9 has left out.
pub(super) fn of_leases(contents: &Contents) -> Option<Omission> {
    let keys = contents.expiring.filter(|keys| *keys > 0)?;
    let what = format!(
        "keys with a time to live or a lease ({keys}), which a member of release 0.9 does not send"
    );
    Some(omission(EXPIRING_KEYS, what))
}

/// The keys that a file of the key-value store alone lacks, in a cluster with these `spaces`.
pub(super) fn of_spaces(spaces: &[Space]) -> Option<Omission> {
    let what = "the keys of AP spaces, which only quorate backup save includes";
    let has_any = spaces.iter().any(|space| space.mode.is_available());
    has_any.then(|| omission(AP_SPACES, what))
}

pub(super) fn of_copies(survey: &Survey) -> Option<Omission> {
    let what = format!("what only other copies have ({})", survey.difference()?);
    Some(omission(DIFFERING_COPIES, what))
}

/// The data of the other services that a file with these `contents` of a running cluster lacks.
pub(super) async fn of_services(
    contents: &Contents,
    survey: &Survey,
    cluster: &Cluster,
    timeout: Duration,
) -> Result<Vec<Omission>, ClientError> {
    let added = survey.data_with(Backup::LeftOut).into_keys();
    let added = added.filter(|name| *name != TRANSACTIONS).map(|name| {
        let what = format!(
            "{}, which its program does not export",
            printable(name.as_bytes())
        );
        omission(name, what)
    });
    let mut found = Vec::from_iter(added);

    // An absent member is suspected of having data only for the services that the cluster uses.
    let absent = survey.total().saturating_sub(survey.answering()) as u64;
    if contents.unreached > 0 || (absent > 0 && contents.messages > 0) {
        let count = absent.max(contents.unreached);
        let what =
            format!("the latest AP writes and messages of members that were not reached: {count}");
        found.push(omission(ABSENT_MEMBERS, what));
    }
    let answering = survey.members.iter().filter(|seen| seen.answer.is_ok());
    let answering = answering.filter(|seen| seen.id.is_some_and(|id| survey.counts(id)));
    let deadline = Instant::now() + timeout / 2;
    let probe = |seen: &MemberStatus| ask_for_keys(seen.address.clone(), cluster, deadline);
    let stores = join_all(answering.map(probe)).await;
    let stores: Vec<StoredKeys> = stores.into_iter().collect::<Result<_, _>>()?;
    // If the reports differ, some member has missed the latest one, which may be either.
    let is_without_keys = |id: &u32| {
        let reports = stores.iter().filter_map(|store| store.at_peers.get(id));
        reports.max() == Some(&false)
    };
    let cleared = survey.absent().filter(is_without_keys).count() as u64;
    if stores.iter().any(|store| store.here) {
        found.push(transactions());
    } else if cleared < absent {
        let what = "any keys of quorate txn at members that were not reached, and are not known to have none";
        found.push(omission(TRANSACTIONS, what));
    }
    Ok(found)
}

/// Whether the stores for transactions may have keys, as far as one member knows.
struct StoredKeys {
    here: bool,
    at_peers: BTreeMap<u32, bool>,
}

async fn ask_for_keys(
    address: String,
    cluster: &Cluster,
    deadline: Instant,
) -> Result<StoredKeys, ClientError> {
    let store =
        Members::with_credentials([address], cluster.credentials(), TransactionsClient::new)?;
    let timeout = deadline.saturating_duration_since(Instant::now());
    // The keys of a committed transaction are in doubt until the decision arrives, so the status comes first.
    let status =
        |mut stub: TransactionsClient<_>| async move { stub.status(StatusRequest {}).await };
    let status = store
        .call(deadline, timeout, status)
        .await
        .unwrap_or_default();
    let at_peers = status.peers_may_have_keys;
    if status.in_doubt_total > 0 {
        return Ok(StoredKeys {
            here: true,
            at_peers,
        });
    }
    let first = |mut stub: TransactionsClient<_>| async move {
        let request = ListRequest {
            limit: 1,
            ..ListRequest::default()
        };
        stub.list(request).await
    };
    let here = match store.call(deadline, timeout, first).await {
        Ok(page) => !page.items.is_empty(),
        // The member does not run the service, or has lost its store.
        Err(Failed { code, .. }) => {
            !matches!(code, Some(Code::Unimplemented | Code::FailedPrecondition))
        }
    };
    Ok(StoredKeys { here, at_peers })
}

/// The data in the directory `data` of a `stopped` member that is outside the `saved` groups.
pub(super) fn of_directory(
    stopped: &StoppedMember,
    data: &Path,
    saved: &[GroupId],
) -> Vec<Omission> {
    let log = stopped.log();
    let groups = log.groups().into_iter().chain(log.damaged_groups());
    let added = groups.filter(|group| *group >= FIRST_USER_GROUP && !saved.contains(group));
    let added = BTreeSet::from_iter(added)
        .into_iter()
        .map(|GroupId(group)| {
            let what = format!("the state machine that a program has added in group {group}");
            omission(format!("group-{group}"), what)
        });
    let has_keys = Store::may_have_saved_keys(data, log, TRANSACTION_STORE);
    added.chain(has_keys.then(transactions)).collect()
}

/// The records of a `stopped` member that have no intact copy, in the groups that were read.
pub(super) fn of_damage(stopped: &StoppedMember) -> Option<Omission> {
    let losses = stopped.losses();
    let what = format!(
        "{}, because the data directory is damaged. Later writes are applied without the lost ones, so a key may have an older \
         value or return after its deletion, and a later conditional write may have another result than its client saw",
        losses.join("; ")
    );
    (!losses.is_empty()).then(|| omission(DAMAGED_RECORDS, what))
}
