//! The limits of a model configuration, and their names in reports.

use quorate_model::Bounds;

/// The limits and options of one model configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// Messages that each member's application broadcasts; there are as many members as numbers.
    pub broadcasts: Vec<u8>,
    /// Messages that an application broadcasts at once, at most.
    pub together: u8,
    /// The members whose applications consume delivered messages.
    pub consumers: Vec<u32>,
    /// The maximum number of messages in a batch.
    pub batch: usize,
    /// See [`Config::window_messages`](quorate_broadcast::Config::window_messages).
    pub window: usize,
    /// Whether applications, except the first member's, broadcast only after a message was delivered to them.
    pub replies: bool,
    /// The members whose repair timers fire, provided that their disks are idle and none of their repair messages is in
    /// flight.
    pub repairers: Vec<u32>,
    /// Whether repair timers also fire while the disk is busy or repair messages are in flight.
    pub repair_freely: bool,
    /// Crashes of all members together.
    pub crashes: u8,
    /// Disks that are lost.
    pub lost_disks: u8,
    /// The members that may crash or lose their disks.
    pub crashing: Vec<u32>,
    /// Messages that arrive twice.
    pub duplications: u8,
    /// Messages in flight.
    pub in_flight: usize,
    /// Steps whose records are not durable yet, per member.
    pub unsynced: usize,
    /// Promises that wait for a member's disk.
    pub waiting: usize,
}

impl Default for Limits {
    /// Three members; the first asks, the second answers; a network and disks without faults.
    fn default() -> Self {
        Limits {
            broadcasts: vec![1, 1, 0],
            together: 1,
            consumers: Vec::new(),
            batch: 1,
            window: 2,
            replies: true,
            repairers: Vec::new(),
            repair_freely: false,
            crashes: 0,
            lost_disks: 0,
            crashing: Vec::new(),
            duplications: 0,
            in_flight: 3,
            unsynced: 1,
            waiting: 4,
        }
    }
}

/// The bounds as reports print them.
pub(super) fn bounds(limits: &Limits) -> Bounds {
    let broadcasts = limits.broadcasts.iter().map(|count| u64::from(*count));
    Bounds {
        crashes: limits.crashes,
        duplications: limits.duplications,
        in_flight: limits.in_flight,
        unsynced: limits.unsynced,
        own: vec![
            ("broadcasts", broadcasts.sum()),
            ("lost disks", limits.lost_disks.into()),
            ("messages in a batch", limits.batch as u64),
            ("messages in a window", limits.window as u64),
            ("applications that consume", limits.consumers.len() as u64),
            ("broadcasts only as replies", limits.replies.into()),
            ("members that repair", limits.repairers.len() as u64),
            ("waiting promises per member", limits.waiting as u64),
        ],
    }
}
