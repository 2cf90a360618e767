//! Recovery of a member that has lost its data directory, see [`Node::restore`].

use super::recall::{CHANGING, DIFFERING};
use super::{Phase, fetched, lost};
use crate::node::{
    Failure, GroupError, Network, Node, NodeError, PeerTls, copies, identity, members, reserved,
};
use crate::replica::ConsensusError;
use crate::{GroupId, NodeId, NodeOptions};
use quorate_driver::{DrivenMachine, StartError};
use quorate_process::disk;
use quorate_process::task::Boxed;
use quorate_storage::{Disk, OpenError, Options as LogOptions, RecordLog, pieces};
use quorate_transport::{
    Address, Bytes, FetchError, Identity, Incarnation, PeerConfig, Roster, Stage, Wire, Witness,
};
use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::{Arc, mpsc};

/// Bytes of records that are written at once.
const ROUND_BYTES: usize = 2 << 20;

/// The approximate memory of a queued batch besides its record.
const QUEUED_BATCH_BYTES: usize = 256;

/// Why a member was not restored. Its data directory is as empty as before.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RestoreError {
    /// The node cannot be opened.
    #[error(transparent)]
    Node(#[from] NodeError),
    /// The data directory is not empty.
    #[error(
        "{} holds the data of member {}, which needs no restoring. If that data is lost or damaged, move the \
         directory away first", dir.display(), member.0
    )]
    NotEmpty {
        /// The directory.
        dir: std::path::PathBuf,
        /// The member.
        member: NodeId,
    },
    /// The configuration lists no other member.
    #[error(
        "the configuration of member {} lists no other member to restore it from. If its cluster has other members, add \
         one of them to the configuration. Otherwise only a backup has its data", .0.0
    )]
    NoOtherMember(NodeId),
    /// Another member did not answer.
    #[error("all other members have to answer, and member {} does not: {reason}", member.0)]
    NoAnswer {
        /// The member that did not answer.
        member: NodeId,
        /// The reason.
        reason: FetchError,
    },
    /// The member was removed from the cluster.
    #[error(
        "member {} was removed from the cluster. To let it join again, start it with --join, and add it: quorate member add {}",
        .0.0, .0.0
    )]
    Removed(NodeId),
    /// The other members belong to different clusters.
    #[error("members {} and {} belong to different clusters", .0.0, .1.0)]
    DifferentClusters(NodeId, NodeId),
    /// A membership change is under way, or took place during the restore.
    #[error("{CHANGING}")]
    MembershipChanging,
    /// The copy of another member differs from the majority, as described, and would become the majority's.
    #[error("{DIFFERING}{0}")]
    CopiesDiffer(String),
}

/// State received from the other members, kept until each group has taken its part.
pub(in crate::node) struct Returning {
    identity: Identity,
    /// All other members.
    members: Vec<NodeId>,
    /// For each group the members that have records of it, which are [on the disk](fetched).
    memories: BTreeMap<GroupId, Vec<NodeId>>,
    /// The consensus protocols that wrote those records.
    protocols: Vec<(GroupId, NodeId, String)>,
}

impl RestoreError {
    fn no_answer(member: NodeId, reason: FetchError) -> Self {
        match reason {
            FetchError::Refused(why) if why == CHANGING => RestoreError::MembershipChanging,
            FetchError::Refused(why) if why.starts_with(DIFFERING) => {
                RestoreError::CopiesDiffer(why[DIFFERING.len()..].to_owned())
            }
            reason => RestoreError::NoAnswer { member, reason },
        }
    }
}

impl Returning {
    /// Whether another member has sent records of `group`.
    pub(in crate::node) fn has(&self, group: GroupId) -> bool {
        self.memories.contains_key(&group)
    }

    /// Checks that the records received for `group` were written by the protocol `configured`.
    pub(in crate::node) fn check_protocol(
        &self,
        group: GroupId,
        configured: &'static str,
    ) -> Result<(), ConsensusError> {
        let mut protocols = self.protocols.iter();
        match protocols.find(|(of, _, name)| *of == group && name != configured) {
            None => Ok(()),
            Some((_, member, theirs)) => Err(ConsensusError::Peer {
                member: *member,
                theirs: theirs.clone(),
                configured,
            }),
        }
    }
}

impl Node {
    /// Opens a member that has lost its data directory, from an empty directory and the records of all other members.
    ///
    /// Start its groups as usual; each recovers the records that it needs and persists them. The member rejoins with
    /// [`Node::connect`], and what it had promised still holds. A group whose protocol cannot restore a member
    /// ([`Machine::restore`](crate::protocol::Machine::restore)) does not start, now or later: see [`Node::has_lost`].
    ///
    /// # Errors
    ///
    /// See [`RestoreError`]. All other members must run.
    pub async fn restore(options: NodeOptions) -> Result<Self, RestoreError> {
        Self::restore_in(options, Network::new()).await
    }

    /// [`Node::restore`] for a member that is [opened in](Node::open_in) `network`.
    ///
    /// # Errors
    ///
    /// See [`RestoreError`]. All other members must run.
    pub async fn restore_in(options: NodeOptions, network: Network) -> Result<Self, RestoreError> {
        Self::open_restoring(options, network).await
    }

    fn open_restoring(
        options: NodeOptions,
        network: Network,
    ) -> Boxed<'static, Result<Self, RestoreError>> {
        Box::pin(async move {
            let listener = Self::listen(&options, &network).await?;
            network.check(&listener)?;
            clear(&options)?;
            let failure = Arc::<Failure>::default();
            let log = RecordLog::open(&options.data, failure.log_options(), Disk::real());
            let log = log.map_err(NodeError::from)?;
            let returning = ask_all(&options, network.tls.as_ref(), &log.damaged_dir()).await;
            let returning =
                returning.inspect_err(|_| drop(pieces::remove_dir(&log.damaged_dir())))?;
            let identity = returning.identity.clone();
            let node = Node::with(listener, options, network, log, failure, identity);
            let node = node.map_err(NodeError::from)?;
            node.0.recovery.state().phase = Phase::Restoring(returning);
            Ok(node)
        })
    }

    /// Writes down what the others remember of `group`, if this member is returning.
    pub(in crate::node) fn learn<M: DrivenMachine>(
        &self,
        group: GroupId,
        config: &M::Config,
        admit: quorate_driver::AdmitRecord<M>,
    ) -> Result<(), GroupError> {
        if self.has_lost(group) {
            return Err(lost::error(group));
        }
        let (dir, damaged) = (&self.0.options.data, self.0.log.damaged_dir());
        let unread = |error: io::Error| GroupError::Driver(StartError::Replay(error.into()));
        let take = |it: &mut Returning| Some((it.memories.remove(&group)?, it.members.clone()));
        if let Some((holders, members)) = self.0.recovery.if_restoring(take).flatten() {
            if self
                .suspect_if_incomplete(group, &holders)
                .map_err(unread)?
            {
                let repaired = self.try_repair::<M>(group, config, &members, &[], admit)?;
                let undecided =
                    || io::Error::other("the protocol cannot repair the damaged records");
                return repaired.ok_or_else(|| unread(undecided()));
            }
            let memories = fetched_records(&damaged, group, &holders);
            return self.learn_from::<M>(group, config, memories.map_err(unread)?, admit);
        }
        let Some(memories) = reserved::load(dir, group).map_err(unread)? else {
            return Ok(());
        };
        // A crash may have interrupted an earlier attempt.
        self.0.log.discard(group);
        self.learn_from::<M>(group, config, reserved_records(memories), admit)?;
        reserved::delete(dir, group).map_err(unread)
    }

    /// Counts `group` as damaged if the records of one of its `holders` have gaps, because it then needs a repair.
    fn suspect_if_incomplete(&self, group: GroupId, holders: &[NodeId]) -> io::Result<bool> {
        for member in holders {
            if fetched::has_gaps(&fetched::dir(&self.0.log.damaged_dir(), *member), group)? {
                self.0.log.set_damaged(group)?;
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Keeps the records that `holders` have of a group that starts later.
    fn reserve_records(&self, group: GroupId, holders: &[NodeId]) -> io::Result<()> {
        if self.suspect_if_incomplete(group, holders)? {
            return Ok(());
        }
        let damaged = self.0.log.damaged_dir();
        let read =
            |member: &NodeId| fetched::records(&fetched::dir(&damaged, *member), group)?.collect();
        let memories: io::Result<_> = holders.iter().map(read).collect();
        reserved::save(&self.0.options.data, group, memories?)
    }

    fn learn_from<M: DrivenMachine>(
        &self,
        group: GroupId,
        config: &M::Config,
        memories: Vec<Records>,
        admit: quorate_driver::AdmitRecord<M>,
    ) -> Result<(), GroupError> {
        let unread = |error| GroupError::Driver(StartError::Replay(error));
        let mut durable = M::Durable::default();
        let mut rewrite = Rewrite::new(&self.0.log, group);
        for records in memories {
            let mut peer = M::Durable::default();
            for record in records {
                let record = record.map_err(|error| unread(error.into()))?;
                let record = M::Record::decode(record).map_err(|error| unread(error.into()))?;
                admit(&record).map_err(|error| unread(error.into()))?;
                M::apply(&mut peer, &record);
            }
            let Some(learned) = M::restore(config, &durable, &peer) else {
                self.0.recovery.state().lost.insert(group);
                return Err(lost::error(group));
            };
            for record in learned {
                M::apply(&mut durable, &record);
                rewrite.push::<M>(record).map_err(unread)?;
            }
        }
        rewrite.finish().map_err(unread)
    }

    /// Makes the return final: the data directory belongs to the cluster from now on.
    ///
    /// Returns false if the disk has failed, which is handled as when the log cannot be written.
    pub(in crate::node) fn complete_return(&self) -> bool {
        let ended = self
            .0
            .recovery
            .end_phase(|it| matches!(it, Phase::Restoring(_)));
        let Some(Phase::Restoring(returning)) = ended else {
            return true;
        };
        let memories = returning.memories.into_iter();
        let (later, unclaimed): (Vec<_>, Vec<_>) = memories.partition(|it| self.is_reserved(it.0));
        // Records that no group has taken are lost, too.
        let unclaimed = Vec::from_iter(unclaimed.iter().map(|(group, _)| *group));
        let dir = &self.0.options.data;
        let written = (later.into_iter())
            .try_for_each(|(group, holders)| self.reserve_records(group, &holders))
            .and_then(|()| self.record_lost(&unclaimed))
            .and_then(|()| identity::write(dir, &returning.identity));
        copies::renew(dir);
        let written = written.and_then(|()| self.tidy_after_repairs());
        let report = |source| self.0.failure.report_identity(dir, source);
        written.map_err(report).is_ok()
    }
}

/// The records that one peer has of a group.
type Records = Box<dyn Iterator<Item = io::Result<Bytes>>>;

fn fetched_records(damaged: &Path, group: GroupId, holders: &[NodeId]) -> io::Result<Vec<Records>> {
    let mut all = Vec::<Records>::new();
    for member in holders {
        all.push(Box::new(fetched::records(
            &fetched::dir(damaged, *member),
            group,
        )?));
    }
    Ok(all)
}

fn reserved_records(memories: Vec<Vec<Bytes>>) -> Vec<Records> {
    let boxed = |records: Vec<Bytes>| Box::new(records.into_iter().map(Ok)) as Records;
    memories.into_iter().map(boxed).collect()
}

/// Marks a data directory whose log a restore is deleting.
const EMPTYING_FILE: &str = "emptying";

/// Empties a data directory in which nothing is that another member has heard of.
fn clear(options: &NodeOptions) -> Result<(), RestoreError> {
    let identity = identity::open(options).map_err(NodeError::from)?;
    if identity.stage != Stage::Fresh {
        return Err(RestoreError::NotEmpty {
            dir: options.data.clone(),
            member: options.id,
        });
    }
    // To see that nobody else has it open. This log is deleted, so a failure to close it does not matter.
    let ignoring = LogOptions {
        on_failure: Arc::new(drop),
        ..LogOptions::default()
    };
    let dir = &options.data;
    let damaged = match RecordLog::open(dir, ignoring, Disk::real()) {
        Err(OpenError::Damaged { .. }) if dir.join(EMPTYING_FILE).exists() => None,
        opened => Some(opened.map_err(NodeError::from)?.damaged_dir()),
    };
    delete_log(dir, damaged.as_deref()).map_err(|source| {
        let (action, path) = ("emptying", dir.clone());
        RestoreError::Node(NodeError::Log(OpenError::Io {
            action,
            path,
            source,
        }))
    })
}

/// A log that is partly deleted looks like a damaged one. So [`EMPTYING_FILE`] exists until the deletion is durable.
fn delete_log(dir: &Path, damaged: Option<&Path>) -> io::Result<()> {
    damaged.map_or(Ok(()), pieces::remove_dir)?;
    disk::replace(&dir.join(EMPTYING_FILE), &[])?;
    copies::delete(dir)?;
    for name in [lost::FILE, "log-id"] {
        match fs::remove_file(dir.join(name)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
            _ => {}
        }
    }
    pieces::remove_dir(&dir.join("segments"))?;
    disk::sync_dir(dir)?;
    disk::remove(&dir.join(EMPTYING_FILE))
}

/// Fetches the records of all other members into the directory `damaged`.
async fn ask_all(
    options: &NodeOptions,
    tls: Option<&PeerTls>,
    damaged: &Path,
) -> Result<Returning, RestoreError> {
    let config = members::peer_config(options);
    let own = Identity {
        cluster: options.cluster.clone(),
        member: options.id,
        incarnation: Incarnation::random(),
        stage: Stage::Fresh,
    };
    // Nobody readmits this member before all are there: it shuts out the directory that this member had before.
    let mut witnesses = find_witnesses(&config, tls, &own).await?;
    for (member, witness) in &mut witnesses {
        let member = *member;
        let no_answer = |reason| RestoreError::no_answer(member, reason);
        witness.readmit().await.map_err(no_answer)?;
    }
    let (mut incarnations, mut protocols) = (Vec::new(), Vec::new());
    let mut memories: BTreeMap<GroupId, Vec<NodeId>> = BTreeMap::new();
    let mut known: Option<(NodeId, Roster)> = None;
    for (member, mut witness) in witnesses {
        let dir = fetched::dir(damaged, member);
        let failed = |source| {
            let (action, path) = ("writing", dir.clone());
            NodeError::Log(OpenError::Io {
                action,
                path,
                source,
            })
        };
        let answer = fetched::fetch(&mut witness, &dir).await.map_err(failed)?;
        let no_answer = |reason| RestoreError::no_answer(member, reason);
        let (peer, _) = answer.map_err(no_answer)?;
        for group in pieces::groups(&dir).map_err(failed)? {
            memories.entry(group).or_default().push(member);
            protocols.extend(
                witness
                    .protocol(group)
                    .map(|name| (group, member, name.to_owned())),
            );
        }
        incarnations.push((member, peer.incarnation));
        let Stage::Founded(roster) = peer.stage else {
            let reason = FetchError::Refused("it belongs to no founded cluster".to_owned());
            return Err(no_answer(reason));
        };
        known = match known {
            Some((first, known)) if known.cluster_id != roster.cluster_id => {
                return Err(RestoreError::DifferentClusters(first, member));
            }
            Some((first, known)) => Some((first, known.merged(&roster))),
            None => Some((member, roster)),
        };
    }
    let Some((_, roster)) = known else {
        return Err(RestoreError::NoOtherMember(options.id));
    };
    let others = roster.present().map(|(member, _)| member);
    let others = others.filter(|member| *member != options.id);
    if !others.eq(incarnations.iter().map(|(member, _)| *member)) || !roster.has(options.id) {
        return Err(RestoreError::MembershipChanging);
    }
    let replaced = |(member, incarnation): &&(NodeId, Incarnation)| {
        let latest = roster.incarnation(*member);
        latest.is_some_and(|latest| latest != *incarnation)
    };
    if let Some((member, _)) = incarnations.iter().find(replaced) {
        let why = "it runs with a data directory that another one has replaced".to_owned();
        return Err(RestoreError::NoAnswer {
            member: *member,
            reason: FetchError::Refused(why),
        });
    }
    let stage = Stage::Founded(roster);
    let identity = Identity { stage, ..own };
    Ok(Returning {
        identity,
        members: incarnations.iter().map(|(member, _)| *member).collect(),
        memories,
        protocols,
    })
}

/// Connects to all other members. The configuration may list some that have left, and lack some that have come: those who answer
/// know.
async fn find_witnesses(
    config: &PeerConfig,
    tls: Option<&PeerTls>,
    own: &Identity,
) -> Result<BTreeMap<NodeId, Witness>, RestoreError> {
    let (mut found, mut silent) = (BTreeMap::new(), BTreeMap::new());
    let (mut known, mut identities) = (None::<Roster>, Vec::new());
    for member in config.peers.keys().copied() {
        if member == own.member {
            continue;
        }
        match connect_witness(config, tls, own, member, None).await {
            Ok((witness, identity)) => {
                if let Stage::Founded(theirs) = &identity.stage {
                    known = Some(known.map_or(theirs.clone(), |known| known.merged(theirs)));
                }
                identities.push(identity);
                found.insert(member, witness);
            }
            Err(reason) => {
                silent.insert(member, reason);
            }
        }
    }
    if let Some(roster) = known {
        if !roster.has(own.member) {
            return Err(RestoreError::Removed(own.member));
        }
        found.retain(|member, _| roster.has(*member));
        silent.retain(|member, _| roster.has(*member));
        for (member, entry) in roster.present() {
            if member == own.member || found.contains_key(&member) {
                continue;
            }
            match connect_witness(config, tls, own, member, entry.address.as_ref()).await {
                Ok((witness, identity)) => {
                    identities.push(identity);
                    silent.remove(&member);
                    found.insert(member, witness);
                }
                Err(reason) => {
                    silent.insert(member, reason);
                }
            }
        }
    }
    // A configuration that leads to both a copied cluster and its original must not replace a member of either.
    if let Some((first, others)) = identities.split_first()
        && let Some(other) = others.iter().find(|it| it.is_separate_from(first))
    {
        return Err(RestoreError::DifferentClusters(first.member, other.member));
    }
    match silent.pop_first() {
        Some((member, reason)) => Err(RestoreError::NoAnswer { member, reason }),
        None => Ok(found),
    }
}

/// Connects to `member` at its configured address, or else at the one that it has `announced`.
pub(super) async fn connect_witness(
    config: &PeerConfig,
    tls: Option<&PeerTls>,
    own: &Identity,
    member: NodeId,
    announced: Option<&Address>,
) -> Result<(Witness, Identity), FetchError> {
    let mut unlisted = config.clone();
    let listed = unlisted.peers.remove(&member);
    let has_two = (listed.zip(announced)).is_some_and(|(listed, it)| listed != it.peer);
    match meet(config, tls, own, member, announced).await {
        Err(error) if has_two => {
            (meet(&unlisted, tls, own, member, announced).await).or(Err(error))
        }
        met => met,
    }
}

async fn meet(
    config: &PeerConfig,
    tls: Option<&PeerTls>,
    own: &Identity,
    member: NodeId,
    announced: Option<&Address>,
) -> Result<(Witness, Identity), FetchError> {
    let mut witness = Witness::connect(config, tls, own, member, announced).await?;
    let identity = witness.fetch_identity().await?;
    Ok((witness, identity))
}

/// Records of a group on their way to the log. Damage costs a whole batch, so each batch gets as little as possible.
pub(super) struct Rewrite<'a> {
    log: &'a RecordLog,
    group: GroupId,
    /// The latest record, which is appended with the next one.
    last: Option<Bytes>,
    /// The bytes since the last wait for the disk.
    bytes: usize,
}

type AnyError = Box<dyn std::error::Error + Send + Sync>;

impl<'a> Rewrite<'a> {
    pub(super) fn new(log: &'a RecordLog, group: GroupId) -> Self {
        Rewrite {
            log,
            group,
            last: None,
            bytes: 0,
        }
    }

    pub(super) fn push<M: DrivenMachine>(&mut self, record: M::Record) -> Result<(), AnyError> {
        if let Some(halves) = M::split_record(&record) {
            drop(record);
            return halves.into_iter().try_for_each(|half| self.push::<M>(half));
        }
        for bytes in quorate_driver::encode_record::<M>(&record) {
            let Some(earlier) = self.last.replace(bytes) else {
                continue;
            };
            self.bytes += earlier.len() + QUEUED_BATCH_BYTES;
            if self.bytes < ROUND_BYTES {
                self.log
                    .append_lazily(self.group, vec![earlier], Box::new(|| ()))?;
            } else {
                self.bytes = 0;
                append(self.log, self.group, vec![earlier])?;
            }
        }
        Ok(())
    }

    /// Waits until all records are durable.
    pub(super) fn finish(self) -> Result<(), AnyError> {
        let last = self
            .last
            .map(|last| append(self.log, self.group, vec![last]));
        last.transpose().map(drop)
    }
}

/// Appends a batch, waits until it is durable, and with it all that was appended before, and returns its number.
pub(super) fn append(
    log: &RecordLog,
    group: GroupId,
    records: Vec<Bytes>,
) -> Result<u64, AnyError> {
    let (sender, durable) = mpsc::channel();
    let done = Box::new(move || {
        // The receiver below waits for it.
        let _ = sender.send(());
    });
    let batch = log.append(group, records, done)?;
    durable.recv().map_err(|_| "the record log has stopped")?;
    Ok(batch)
}
