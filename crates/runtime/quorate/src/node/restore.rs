//! Recovery of a member that has lost its data directory, see [`Node::restore`].

use super::{Failure, GroupFile, Groups, Network, Node, NodeError, PeerTls, identity, reserved};
use crate::{ConsensusError, GroupError, GroupId, NodeId, NodeOptions};
use quorate_driver::{DrivenMachine, Handle, StartError};
use quorate_storage::{Disk, OpenError, Options as LogOptions, RecordLog};
use quorate_transport::{
    Address, Answer, Bytes, FetchError, Identity, Incarnation, PeerConfig, RestoreFuture,
    RestoreSource, Roster, Stage, Wire, Witness,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io;
use std::path::Path;
use std::pin::Pin;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The file of a data directory that names the groups which were not restored, one a line. There is none if all were.
const LOST: &str = "lost-groups";

/// The group of the log whose batches only wait for those before them; no machine has it.
const BARRIER: GroupId = GroupId(u64::MAX - 1);

/// Lets the log end where it may: a member that was killed just after it had waited has not released its last batch there.
pub(super) fn release_barrier(log: &RecordLog) {
    log.release(BARRIER, u64::MAX);
}

/// Bytes of records that are written at once.
const BATCH_BYTES: usize = 4 << 20;

/// The time for which a restore waits for the end of a membership change.
const CHANGE_WAIT: Duration = Duration::from_secs(5);

/// The reason why a member does not take part in a restore. In a group that changes its members through views, the
/// restored member could enter the new view without all records of the old one.
const CHANGING: &str = "the membership is changing; restore the member when the change is complete";

/// The beginning of the refusal of a member that knows of a copy in the minority.
const DIFFERING: &str = "the restored member could copy wrong data: ";

/// Describes a differing copy that the given member could receive if it were restored.
pub(super) type FindDifference = Box<dyn Fn(NodeId) -> Option<String> + Send + Sync>;

/// Returns whether a membership change is under way.
pub(super) type IsChanging = Box<dyn Fn() -> bool + Send + Sync>;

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
pub(super) struct Returning {
    identity: Identity,
    /// Of each group the records of each other member that has any.
    memories: BTreeMap<GroupId, Vec<Vec<Bytes>>>,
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
    pub(super) fn has(&self, group: GroupId) -> bool {
        self.memories.contains_key(&group)
    }

    /// Checks that the records received for `group` were written by the protocol `configured`.
    pub(super) fn check_protocol(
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

/// Why a group does not run on a member that was restored.
#[derive(Debug, thiserror::Error)]
#[error(
    "the records of {0} were lost with this member's data directory, and the other members cannot replace them"
)]
struct Lost(GroupId);

fn lost(group: GroupId) -> GroupError {
    GroupError::Driver(StartError::Replay(Box::new(Lost(group))))
}

impl Node {
    /// Opens a member that has lost its data directory, from an empty directory and the records of all other members.
    ///
    /// Start its groups as usual; each recovers the records that it needs and persists them. The member rejoins with
    /// [`Node::connect`], and what it had promised still holds. A group whose protocol cannot restore a member
    /// ([`Machine::restore`](crate::Machine::restore)) does not start, now or later: see [`Node::has_lost`].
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
        let listener = Self::listen(&options, &network).await?;
        clear(&options)?;
        let returning = ask_all(&options, network.tls.as_ref()).await?;
        let failure = Arc::<Failure>::default();
        let log = RecordLog::open(&options.data, failure.log_options(), Disk::real());
        let log = log.map_err(NodeError::from)?;
        let identity = returning.identity.clone();
        let node = Node::with(listener, options, network, log, failure, identity);
        let node = node.map_err(NodeError::from)?;
        *node.0.returning.lock() = Some(returning);
        Ok(node)
    }

    /// Whether the records of `group` were lost with an earlier data directory of this member, and could not be
    /// restored: the group does not run here.
    pub fn has_lost(&self, group: GroupId) -> bool {
        self.0.lost.lock().contains(&group)
    }

    /// All groups for which [`Node::has_lost`] is true. After a restore, [`Node::connect`] adds those that were not started.
    pub fn lost_groups(&self) -> Vec<GroupId> {
        self.0.lost.lock().iter().copied().collect()
    }

    /// Writes down what the others remember of `group`, if this member is returning.
    pub(super) fn learn<M: DrivenMachine>(
        &self,
        group: GroupId,
        config: &M::Config,
    ) -> Result<(), GroupError> {
        if self.has_lost(group) {
            return Err(lost(group));
        }
        let mut returning = self.0.returning.lock();
        let memories = returning.as_mut().map(|returning| &mut returning.memories);
        if let Some(memories) = memories.and_then(|memories| memories.remove(&group)) {
            return self.learn_from::<M>(group, config, memories);
        }
        let dir = &self.0.options.data;
        let unread = |error: io::Error| GroupError::Driver(StartError::Replay(error.into()));
        let Some(memories) = reserved::load(dir, group).map_err(unread)? else {
            return Ok(());
        };
        // A crash may have interrupted an earlier attempt.
        self.0.log.discard(group);
        self.learn_from::<M>(group, config, memories)?;
        reserved::delete(dir, group).map_err(unread)
    }

    fn learn_from<M: DrivenMachine>(
        &self,
        group: GroupId,
        config: &M::Config,
        memories: Vec<Vec<Bytes>>,
    ) -> Result<(), GroupError> {
        let unread = |error| GroupError::Driver(StartError::Replay(error));
        let mut durable = M::Durable::default();
        let mut batch = Batch::new(&self.0.log, group);
        for records in memories {
            let mut peer = M::Durable::default();
            for record in records {
                let record = M::Record::decode(record).map_err(|error| unread(error.into()))?;
                M::apply(&mut peer, &record);
            }
            let Some(learned) = M::restore(config, &durable, &peer) else {
                self.0.lost.lock().insert(group);
                return Err(lost(group));
            };
            for record in learned {
                M::apply(&mut durable, &record);
                for bytes in quorate_driver::encode_record::<M>(&record) {
                    batch.push(bytes).map_err(unread)?;
                }
            }
        }
        batch.finish().map_err(unread)
    }

    /// Makes the return final: the data directory belongs to the cluster from now on.
    ///
    /// Returns false if the disk has failed, which is handled as when the log cannot be written.
    pub(super) fn complete_return(&self) -> bool {
        let Some(returning) = self.0.returning.lock().take() else {
            return true;
        };
        let memories = returning.memories.into_iter();
        let (later, unclaimed): (Vec<_>, Vec<_>) = memories.partition(|it| self.is_reserved(it.0));
        let mut lost = self.0.lost.lock();
        // Records that no group has taken are lost, too.
        lost.extend(unclaimed.iter().map(|(group, _)| group));
        let dir = &self.0.options.data;
        let written = (later.into_iter())
            .try_for_each(|(group, memories)| reserved::save(dir, group, memories))
            .and_then(|()| write_lost(dir, &lost))
            .and_then(|()| identity::write(dir, &returning.identity));
        let report = |source| self.0.failure.report_identity(dir, source);
        written.map_err(report).is_ok()
    }
}

fn write_lost(dir: &Path, lost: &BTreeSet<GroupId>) -> io::Result<()> {
    if lost.is_empty() {
        return Ok(());
    }
    let lines: String = lost.iter().map(|group| format!("{}\n", group.0)).collect();
    quorate_process::disk::replace(&dir.join(LOST), lines.as_bytes())
}

/// The groups that the member of this data directory has lost.
pub(super) fn lost_groups(dir: &Path) -> Result<BTreeSet<GroupId>, OpenError> {
    let path = dir.join(LOST);
    let lines = match fs::read_to_string(&path) {
        Ok(lines) => lines,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(BTreeSet::new()),
        Err(source) => {
            return Err(OpenError::Io {
                action: "reading",
                path,
                source,
            });
        }
    };
    let groups = lines.lines().map(|line| line.parse().map(GroupId));
    groups
        .collect::<Result<_, _>>()
        .map_err(|_| OpenError::Damaged {
            file: path,
            offset: 0,
            problem: "each line must contain a group id".to_owned(),
        })
}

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
    drop(RecordLog::open(&options.data, ignoring, Disk::real()).map_err(NodeError::from)?);
    let segments = options.data.join("segments");
    let removed =
        fs::remove_file(options.data.join("log-id")).and_then(|()| fs::remove_dir_all(&segments));
    removed.map_err(|source| {
        let error = OpenError::Io {
            action: "emptying",
            path: segments,
            source,
        };
        RestoreError::Node(NodeError::Log(error))
    })
}

async fn ask_all(options: &NodeOptions, tls: Option<&PeerTls>) -> Result<Returning, RestoreError> {
    let peers = options.members.iter();
    let peers = peers.map(|(id, member)| (*id, member.peer.clone()));
    let config = PeerConfig::new(options.cluster.clone(), options.id, peers.collect());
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
    let mut memories: BTreeMap<GroupId, Vec<Vec<Bytes>>> = BTreeMap::new();
    let mut known: Option<(NodeId, Roster)> = None;
    for (member, mut witness) in witnesses {
        let mut told: BTreeMap<GroupId, Vec<Bytes>> = BTreeMap::new();
        let answer = witness.fetch_records(|group, records| {
            told.entry(group).or_default().extend(records);
        });
        let no_answer = |reason| RestoreError::no_answer(member, reason);
        let peer = answer.await.map_err(no_answer)?;
        for (group, records) in told.into_iter().filter(|(_, records)| !records.is_empty()) {
            memories.entry(group).or_default().push(records);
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
        return Err(RestoreError::NotEmpty {
            dir: options.data.clone(),
            member: options.id,
        });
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
    let mut known: Option<Roster> = None;
    for member in config.peers.keys().copied() {
        if member == own.member {
            continue;
        }
        match connect_witness(config, tls, own, member, None).await {
            Ok((witness, identity)) => {
                if let Stage::Founded(theirs) = identity.stage {
                    known = Some(known.map_or(theirs.clone(), |known| known.merged(&theirs)));
                }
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
            if member == own.member || config.peers.contains_key(&member) {
                continue;
            }
            match connect_witness(config, tls, own, member, entry.address.as_ref()).await {
                Ok((witness, _)) => {
                    found.insert(member, witness);
                }
                Err(reason) => {
                    silent.insert(member, reason);
                }
            }
        }
    }
    match silent.pop_first() {
        Some((member, reason)) => Err(RestoreError::NoAnswer { member, reason }),
        None => Ok(found),
    }
}

async fn connect_witness(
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

/// Records of a group on their way to the log.
struct Batch<'a> {
    log: &'a RecordLog,
    group: GroupId,
    records: Vec<Bytes>,
    bytes: usize,
}

type AnyError = Box<dyn std::error::Error + Send + Sync>;

impl<'a> Batch<'a> {
    fn new(log: &'a RecordLog, group: GroupId) -> Self {
        Batch {
            log,
            group,
            records: Vec::new(),
            bytes: 0,
        }
    }

    fn push(&mut self, record: Bytes) -> Result<(), AnyError> {
        if self.bytes + record.len() > BATCH_BYTES {
            self.write()?;
        }
        self.bytes += record.len();
        self.records.push(record);
        Ok(())
    }

    /// Appends what has gathered, and waits until it is durable.
    fn write(&mut self) -> Result<(), AnyError> {
        self.bytes = 0;
        let records = std::mem::take(&mut self.records);
        if records.is_empty() {
            return Ok(());
        }
        append(self.log, self.group, records).map(drop)
    }

    fn finish(mut self) -> Result<(), AnyError> {
        self.write()
    }
}

/// Appends a batch, waits until it is durable, and with it all that was appended before, and returns its number.
fn append(log: &RecordLog, group: GroupId, records: Vec<Bytes>) -> Result<u64, AnyError> {
    let (sender, durable) = mpsc::channel();
    let done = Box::new(move || {
        // The receiver below waits for it.
        let _ = sender.send(());
    });
    let batch = log.append(group, records, done)?;
    durable.recv().map_err(|_| "the record log has stopped")?;
    Ok(batch)
}

/// Waits until the group of `handle` has stepped all that it has received, and has handed the records to the log.
pub(super) fn settling<M: DrivenMachine>(handle: &Handle<M>) -> super::Stop {
    let handle = handle.clone();
    Box::new(move || {
        let handle = handle.clone();
        Box::pin(async move {
            // A turn ends with its records in the log, and the second look is in a later turn than the first. A group
            // that has stopped says nothing more.
            let _ = handle.look(|_| ()).await;
            let _ = handle.look(|_| ()).await;
        })
    })
}

/// The source of the state that this member sends to members being restored.
pub(super) struct Remembering(pub(super) Weak<super::Inner>);

impl Remembering {
    fn node(&self) -> Result<Node, String> {
        let node = self.0.upgrade().map(Node);
        node.ok_or_else(|| "the member is stopping".to_owned())
    }
}

impl RestoreSource for Remembering {
    fn readmit(&self, member: NodeId, incarnation: Incarnation) -> RestoreFuture {
        let node = self.node();
        Box::pin(async move {
            let node = node?;
            node.wait_for_stable_members().await?;
            if let Some(difference) = node.0.difference.get().and_then(|find| find(member)) {
                return Err(format!("{DIFFERING}{difference}"));
            }
            let readmitted = node.readmit(member, incarnation).await;
            readmitted.map_err(|error| error.to_string())?;
            node.write_down().await
        })
    }

    fn recall(&self, member: NodeId, incarnation: Incarnation, answer: Answer) -> RestoreFuture {
        let node = self.node();
        Box::pin(async move { node?.tell(member, incarnation, answer).await })
    }
}

impl Node {
    /// Refuses to send this member's records to one that is being restored, while `is_changing` returns true.
    pub(crate) fn refuse_restores_while(
        &self,
        is_changing: impl Fn() -> bool + Send + Sync + 'static,
    ) {
        self.0.changes.lock().push(Box::new(is_changing));
    }

    /// Refuses to restore a member for which `find` describes a differing copy. Only the first call has an effect.
    #[doc(hidden)]
    pub fn refuse_restores_from_differing(
        &self,
        find: impl Fn(NodeId) -> Option<String> + Send + Sync + 'static,
    ) {
        self.0.difference.get_or_init(|| Box::new(find));
    }

    fn check_stable_members(&self) -> Result<(), String> {
        match self
            .0
            .changes
            .lock()
            .iter()
            .any(|is_changing| is_changing())
        {
            true => Err(CHANGING.to_owned()),
            false => Ok(()),
        }
    }

    async fn wait_for_stable_members(&self) -> Result<(), String> {
        let deadline = Instant::now() + CHANGE_WAIT;
        while self.check_stable_members().is_err() && Instant::now() < deadline {
            sleep(CHANGE_WAIT / 100).await;
        }
        self.check_stable_members()
    }

    /// Waits until everything is stepped that has come until now, and is durable.
    async fn write_down(&self) -> Result<(), String> {
        let settling = self.0.groups.lock().settle_all();
        for settled in settling {
            settled.await;
        }
        let node = self.clone();
        let written = tokio::task::spawn_blocking(move || {
            let log = &node.0.log;
            let written = append(log, BARRIER, vec![Bytes::new()]);
            log.release(BARRIER, written.map_err(|error| error.to_string())?);
            Ok(())
        });
        written.await.map_err(|error| error.to_string())?
    }

    async fn tell(
        &self,
        member: NodeId,
        incarnation: Incarnation,
        mut answer: Answer,
    ) -> Result<(), String> {
        let identity = self.0.transport.identity().ok_or("no identity")?;
        let roster = identity.stage.roster();
        if roster.and_then(|roster| roster.incarnation(member)) != Some(incarnation) {
            return Err(
                "another data directory of this member has been readmitted since".to_owned(),
            );
        }
        self.wait_for_stable_members().await?;
        self.write_down().await?;
        let node = self.clone();
        let told = tokio::task::spawn_blocking(move || {
            let log = &node.0.log;
            let saved = GroupFile::Restore.groups(&node.0.options.data);
            if !saved.map_err(|error| error.to_string())?.is_empty() {
                return Err(
                    "it was restored itself, and has not started all its groups yet".to_owned(),
                );
            }
            // A set may not have started its groups yet.
            let mut groups = BTreeSet::from_iter(log.groups());
            groups.retain(|group| node.is_reserved(*group));
            groups.extend(node.0.groups.lock().stops.keys());
            for group in groups {
                let read = log.replay(group, &mut |record| Ok(answer.tell(group, record)?));
                read.map_err(|error| error.to_string())?;
            }
            node.check_stable_members()?;
            // The requesting member detects from the latest roster that a whole change has passed meanwhile.
            let identity = node.0.transport.identity().unwrap_or(identity);
            answer.finish(identity).map_err(|error| error.to_string())
        });
        told.await.map_err(|error| error.to_string())?
    }
}

impl Groups {
    /// For each group a future that is ready once its machine has stepped all that it has received until now, and
    /// has handed the records of it to the log.
    fn settle_all(&self) -> Vec<Pin<Box<dyn Future<Output = ()> + Send>>> {
        self.settles.values().map(|settle| settle()).collect()
    }
}
