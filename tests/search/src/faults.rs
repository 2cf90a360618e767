//! The kinds of faults, and which of them the search injects by default.

mod damage;
mod injection;

pub(crate) use injection::inject;

use clap::ValueEnum;
use std::fmt;

/// A kind of fault. The documentation of a variant is its help on the command line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum Kind {
    /// One host loses power.
    Power,
    /// All hosts lose power, one of them perhaps earlier, and return at different times.
    PowerAll,
    /// One host or all lose power at the n-th disk call of a node, which may be starting.
    PowerAtCall,
    /// Hosts lose power as soon as a command or a bulk load on them has succeeded.
    PowerAfterStep,
    /// The syncs of one host or all take up to a second.
    SlowDisk,
    /// The syncs of a host do not return.
    StuckDisk,
    /// A write fails with EIO.
    FailedWrite,
    /// A sync fails with EIO, and its writes never reach the disk.
    FailedSync,
    /// The next syncs of the stores' journals fail, and the hosts lose power soon after the nodes' restart.
    FailedJournalSync,
    /// A disk has little or no free space.
    FullDisk,
    /// A disk has no free space while the status is audited.
    LastingFullDisk,
    /// One node or all crash, and one of them returns with a flipped bit or a zeroed sector.
    Damage,
    /// A running node gets a flipped bit or a zeroed sector.
    DamageRunning,
    /// Two nodes crash, and return with damage in different records.
    DamageTwo,
    /// Links get up to half a second of latency.
    Delay,
    /// Links are limited to between 100 kbit/s and 10 Mbit/s.
    Rate,
    /// The connections of a node are reset, including those of clients.
    Reset,
    /// Links are cut in one or both directions.
    Cut,
    /// Links are cut while the status is audited.
    LastingCut,
    /// Links drop large packets.
    LargePackets,
    /// A wall clock jumps by up to a day, and later back.
    ClockJump,
    /// The clocks of a host run up to 10 % fast or slow.
    Drift,
    /// A host is suspended.
    Suspend,
    /// One node or all get SIGKILL.
    Kill,
    /// A node gets SIGSTOP, and later SIGCONT.
    Pause,
    /// A node gets SIGTERM.
    Terminate,
    /// One thread is held back for up to three seconds.
    HeldThread,
    /// The embedded store of one or two nodes hangs.
    StuckStore,
    /// The embedded store of one or two nodes returns errors.
    FailingStore,
    /// Three bits flip in the data of a running node, in files of any kind.
    BitRot,
    /// A node gets SIGKILL before a write to its log is synced, and loses power at the first write after its restart.
    KillInWrite,
    /// Nodes get SIGKILL before a new keyspace of their stores is synced.
    KillInNewKeyspace,
    /// One node or all return with a damaged log, and lose power while they repair it.
    PowerInRepair,
    /// A node loses power soon after its repair or restore, alone or with all nodes that have its writes.
    PowerAfterRepair,
}

/// The kinds that show what single syncs are for. They watch files, which is expensive, so the command line must name them.
const ON_REQUEST: [Kind; 4] = [
    Kind::KillInWrite,
    Kind::KillInNewKeyspace,
    Kind::PowerInRepair,
    Kind::PowerAfterRepair,
];

/// The kinds that are off unless the command line names them, because they find faults that are known and not fixed. Each
/// has the deployments in which it is off; an empty list stands for all.
const OFF_BY_DEFAULT: &[(Kind, &[&str])] = &[
    // These have not been tried on collectors since they learned to repair themselves.
    (Kind::Damage, &["collectors"]),
    (Kind::StuckDisk, &["collectors"]),
    (Kind::LastingCut, &["collectors"]),
    // A group stays ready on a disk that is nearly full.
    (Kind::LastingFullDisk, &["collectors", "groups"]),
    // These have passed one hour of search, which is too little for a check that every change must pass.
    (Kind::StuckStore, &[]),
    (Kind::FailingStore, &[]),
];

impl Kind {
    pub(crate) fn is_on_by_default(self, deployment: &str) -> bool {
        let applies = |names: &[&str]| names.is_empty() || names.contains(&deployment);
        let is_off = (OFF_BY_DEFAULT.iter()).any(|(kind, names)| *kind == self && applies(names));
        !is_off && !ON_REQUEST.contains(&self)
    }

    pub(crate) fn is_damage(self) -> bool {
        use Kind::*;
        let repairs = matches!(self, PowerInRepair | PowerAfterRepair);
        repairs || matches!(self, Damage | DamageRunning | DamageTwo | BitRot)
    }

    /// Whether the kind is drawn in rounds with a procedure.
    pub(crate) fn suits_procedures(self) -> bool {
        !matches!(self, Kind::LastingCut | Kind::LastingFullDisk)
    }

    /// Whether the kind is drawn in audits, which need a fault that lasts and that the status might overlook.
    pub(crate) fn suits_audits(self) -> bool {
        use Kind::*;
        let disks = matches!(self, SlowDisk | StuckDisk | LastingFullDisk);
        let links = matches!(self, Delay | Rate | LastingCut | LargePackets);
        let stores = matches!(self, StuckStore | FailingStore);
        disks || links || stores || matches!(self, ClockJump | Drift | Pause)
    }

    /// How often the kind is drawn in relation to the others, before a seed draws its own rates.
    pub(crate) fn weight(self) -> u32 {
        match self {
            Kind::PowerAtCall | Kind::Damage => 4,
            Kind::PowerAll | Kind::Cut => 3,
            Kind::Power | Kind::Kill | Kind::StuckDisk => 2,
            _ => 1,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = self.to_possible_value().expect("no kind is skipped");
        f.write_str(value.get_name())
    }
}
