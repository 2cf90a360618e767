//! The damage that a node has found since it was opened, and the scrubbing that finds it while the node runs.
//!
//! A running group has its state in memory, so it needs no peer. The log reports a group with an unreadable batch as holding
//! back everything. The group then compacts itself or takes a snapshot, as it does for a long log, and releases that batch.
//!
//! A key-value store of more than 16 MiB heals by a snapshot, which needs at least one write since the previous snapshot. The
//! first start after such a repair can report the same damage once more. A running node does not notice that its whole
//! directory was deleted, until it needs a new file.

use crate::node::{Finding, Inner, Lifecycle, Node, Severity};
use crate::{GroupId, NodeId};
use parking_lot::Mutex;
use quorate_process::task;
use quorate_storage::{OpenError, RecordLog, Scrub};
use std::collections::{BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Weak;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// The default of [`Node::limit_scrubbing`].
const BYTES_PER_SECOND: u64 = 256 << 10;

/// A log that is too long for the limit is read faster, so that a pass takes about this time.
const PASS_MAX: Duration = Duration::from_secs(12 * 3600);

/// The pause before each pass.
const PAUSE: Duration = Duration::from_secs(10);

/// Scrubbing pauses after it has read so many bytes, or has worked for this time.
const BURST_BYTES: u64 = 256 << 10;
const BURST_TIME: Duration = Duration::from_millis(5);

/// The number of the latest repairs that are reported.
const REPAIRS_MAX: usize = 8;

/// The counters of a node's scrubbing and repairs since it was opened; see [`Node::damage_stats`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DamageStats {
    /// The bytes that scrubbing has read.
    pub scrubbed_bytes: u64,
    /// The completed passes over the whole log.
    pub scrub_passes: u64,
    /// The repairs that needed no other member.
    pub local_repairs: u64,
    /// The groups that were repaired from other members.
    pub peer_repairs: u64,
    /// The bytes of records that were fetched for those repairs.
    pub fetched_bytes: u64,
}

/// The record of a node's damage.
pub(super) struct Damage {
    member: NodeId,
    bytes_per_second: AtomicU64,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    stats: DamageStats,
    /// Descriptions of the latest repairs.
    repairs: VecDeque<String>,
    /// Descriptions of the data without which groups have continued.
    losses: Vec<String>,
    /// The groups that had an unreadable batch at the last look.
    unreadable: BTreeSet<GroupId>,
    /// The groups for which damage outside their records has been reported.
    harmless: BTreeSet<GroupId>,
}

impl Damage {
    pub(super) fn new(member: NodeId) -> Damage {
        Damage {
            member,
            bytes_per_second: AtomicU64::new(BYTES_PER_SECOND),
            state: Mutex::default(),
        }
    }

    /// Reports a repair that needed no other member. `what` follows the member's name.
    pub(super) fn repaired_locally(&self, what: &str) {
        self.repaired(what).local_repairs += 1;
    }

    pub(super) fn repaired_from(&self, group: GroupId, members: &[NodeId]) {
        let ids = Vec::from_iter(members.iter().map(|id| id.0.to_string()));
        let what = format!("has repaired the damaged records of group {}", group.0);
        match ids.as_slice() {
            [] => self.repaired_locally(&format!("{what} from its intact ones")),
            [id] => {
                self.repaired(&format!("{what} from member {id}"))
                    .peer_repairs += 1
            }
            _ => {
                self.repaired(&format!("{what} from members {}", ids.join(", ")))
                    .peer_repairs += 1
            }
        }
    }

    /// Reports that `group` continues without `what`, and that the file `remains` has its former records.
    pub(super) fn discarded(&self, GroupId(group): GroupId, what: &str, remains: &Path) {
        let message = format!(
            "member {} continues group {group} without {what}, which no member has intact",
            self.member.0
        );
        tracing::error!(remains = %remains.display(), "{message}");
        self.state.lock().losses.push(message);
    }

    pub(super) fn fetched(&self, bytes: u64) {
        self.state.lock().stats.fetched_bytes += bytes;
    }

    fn repaired(&self, what: &str) -> impl std::ops::DerefMut<Target = DamageStats> {
        let message = format!("member {} {what}", self.member.0);
        tracing::warn!("{message}");
        let mut state = self.state.lock();
        if state.repairs.len() == REPAIRS_MAX {
            state.repairs.pop_front();
        }
        state.repairs.push_back(message);
        parking_lot::MutexGuard::map(state, |state| &mut state.stats)
    }

    /// Reports the groups that have become unreadable or have healed, and returns the unreadable ones.
    fn follow(&self, log: &RecordLog) -> BTreeSet<GroupId> {
        let mut state = self.state.lock();
        let now = BTreeSet::from_iter(log.unreadable().into_iter().map(|(group, _)| group));
        let before = std::mem::replace(&mut state.unreadable, now.clone());
        drop(state);
        for group in now.difference(&before) {
            tracing::error!("{}", self.unrepaired(*group));
        }
        for GroupId(group) in before.difference(&now) {
            let what = format!("has repaired the damaged records of group {group} from its memory");
            self.repaired_locally(&what);
        }
        now
    }

    fn unrepaired(&self, GroupId(group): GroupId) -> String {
        let member = self.member.0;
        format!(
            "member {member} has damaged records of group {group} on its disk, which are not repaired yet"
        )
    }
}

impl Node {
    /// Sets the rate at which the node reads its log in the background to find damage; 256 KiB/s by default, and 0 for never.
    /// A log that would take more than twelve hours is read faster. The passes are ten seconds apart.
    pub fn limit_scrubbing(&self, bytes_per_second: u64) {
        let limit = &self.0.recovery.damage.bytes_per_second;
        limit.store(bytes_per_second, Ordering::Relaxed);
    }

    /// The counters of scrubbing and repairs. [`Node::findings`] describes the damage itself.
    pub fn damage_stats(&self) -> DamageStats {
        self.0.recovery.damage.follow(&self.0.log);
        self.0.recovery.damage.state.lock().stats
    }

    /// Reports the small `files` that were replaced by their copies, and the `damage` for which the log was salvaged.
    pub(in crate::node) fn report_salvage(&self, files: &[&str], damage: Option<OpenError>) {
        for file in files {
            let what = format!("has repaired the damaged file `{file}` from its second copy");
            self.0.recovery.damage.repaired_locally(&what);
        }
        let place = match damage {
            Some(OpenError::Damaged { file, offset, .. }) => {
                format!("near byte {offset} of {}", file.display())
            }
            Some(error) => format!("({error})"),
            None => return,
        };
        let what = format!(
            "has found damage in its log {place}, and has copied the intact records into a new one"
        );
        self.0.recovery.damage.repaired_locally(&what);
    }

    pub(in crate::node) fn damage_findings(&self) -> Vec<Finding> {
        let (damage, log) = (&self.0.recovery.damage, &self.0.log);
        let mut findings = Vec::new();
        for group in damage.follow(log).into_iter().chain(log.damaged_groups()) {
            findings.push(Finding::new(
                "damage",
                Severity::Degraded,
                damage.unrepaired(group),
            ));
        }
        if log.has_lost_directory() {
            let message = crate::node::DiskFull::lost_directory(self.id()).to_string();
            findings.push(Finding::new("damage", Severity::Unready, message));
        }
        for GroupId(group) in self.lost_to_damage() {
            let member = self.id().0;
            let message = format!(
                "member {member} takes no part in group {group}: its records were damaged, and no other member has a copy"
            );
            findings.push(Finding::new("damage_lost", Severity::Degraded, message));
        }
        let discarded = |message| Finding::new("damage_discarded", Severity::Notice, message);
        findings.extend(damage.state.lock().losses.iter().map(discarded));
        let repaired = |message| Finding::new("damage_repaired", Severity::Notice, message);
        findings.extend(damage.state.lock().repairs.iter().map(repaired));
        findings
    }

    /// Scrubs for a moment. Returns the bytes that were read, and whether the pass is complete.
    fn scrub_burst(&self, pass: &mut Scrub) -> (u64, bool) {
        let (damage, log) = (&self.0.recovery.damage, &self.0.log);
        let (began, mut bytes, mut is_complete) = (Instant::now(), 0, false);
        while !is_complete && bytes < BURST_BYTES && began.elapsed() < BURST_TIME {
            let step = log.scrub(pass);
            is_complete = step.is_none();
            let step = step.unwrap_or_default();
            bytes += step.bytes;
            if let Some(group) = step.harmless
                && damage.state.lock().harmless.insert(group)
            {
                damage.repaired_locally(&format!(
                    "reads around damage between the records of group {}, which are intact",
                    group.0
                ));
            }
        }
        damage.follow(log);
        let stats = &mut damage.state.lock().stats;
        stats.scrubbed_bytes += bytes;
        stats.scrub_passes += u64::from(is_complete);
        (bytes, is_complete)
    }
}

/// Scrubs the log until the node is shut down.
pub(in crate::node) async fn scrub(node: Weak<Inner>, lifecycle: Lifecycle) {
    let (mut pass, mut pause) = (Scrub::default(), PAUSE);
    loop {
        sleep(pause).await;
        // The guard comes first, so that no handle keeps the data directory locked after a shutdown.
        let Some(_guard) = lifecycle.lock().await else {
            return;
        };
        let Some(node) = node.upgrade().map(Node) else {
            return;
        };
        let limit = node
            .0
            .recovery
            .damage
            .bytes_per_second
            .load(Ordering::Relaxed);
        if limit == 0 {
            pause = PAUSE;
            continue;
        }
        let rate = limit.max(node.0.log.retained_bytes() / PASS_MAX.as_secs());
        let burst = task::spawn_blocking(move || (node.scrub_burst(&mut pass), pass));
        let Some(((bytes, is_complete), rest)) = burst.finish().await else {
            return;
        };
        // A burst that has ended for its time counts as a full one, which bounds the share of a core too.
        let paid = Duration::from_secs_f64(bytes.max(BURST_BYTES) as f64 / rate as f64);
        (pass, pause) = match is_complete {
            true => (Scrub::default(), PAUSE.max(paid)),
            false => (rest, paid.min(PAUSE * 6)),
        };
    }
}
