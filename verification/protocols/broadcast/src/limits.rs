//! The limits of a model configuration, and their names in reports.

use quorate_model::Bounds;

/// The limits and options of one model configuration.
#[derive(Clone, Debug)]
pub struct Limits {
    /// For each member, the number of messages that its application broadcasts. The length of the list is the size of
    /// the group.
    pub broadcasts: Vec<u8>,
    /// The maximum number of messages in one broadcast command.
    pub together: u8,
    /// The members whose applications consume delivered messages.
    pub consumers: Vec<u32>,
    /// The maximum number of messages in a batch.
    pub batch: usize,
    /// See [`Config::window_messages`](quorate_broadcast::Config::window_messages).
    pub window: usize,
    /// If true, an application may broadcast only after it has received a message. The first member's application is
    /// exempt, so that it can send the first message.
    pub replies: bool,
    /// The members whose retransmission timer (`Timer::Repair`) may fire. By default, the timer fires only when all of
    /// the member's writes are synced. In addition, none of the member's `Offer`, `Ask` or `Supply` messages may be in
    /// flight. `repair_freely` removes both conditions.
    pub repairers: Vec<u32>,
    /// If true, a member's `Timer::Repair` may fire at any time. If false, the timer waits while the member has unsynced
    /// writes, or has an `Offer`, `Ask` or `Supply` message in flight.
    pub repair_freely: bool,
    /// The maximum number of crashes, for all members together.
    pub crashes: u8,
    /// The maximum number of lost disks.
    pub lost_disks: u8,
    /// The members that may crash or lose their disks.
    pub crashing: Vec<u32>,
    /// The maximum number of messages that the network duplicates.
    pub duplications: u8,
    /// The maximum number of messages in flight.
    pub in_flight: usize,
    /// The maximum number of writes that one member has started but not yet synced. The records of one step count as one
    /// write.
    pub unsynced: usize,
    /// The maximum number of outgoing messages and outputs that may wait for one member's disk writes to finish.
    pub waiting: usize,
}

impl Default for Limits {
    /// Three members, without crashes or duplicates. The first broadcasts a message, and the second replies to it.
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

/// Converts the limits to the checker's bounds, with the names that reports print.
pub(super) fn bounds(limits: &Limits) -> Bounds {
    let broadcasts = limits.broadcasts.iter().map(|count| u64::from(*count));
    let mut bounds = Bounds {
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
    };
    let crashing = limits.crashing.len();
    if (1..limits.broadcasts.len()).contains(&crashing) {
        bounds.own.push(("members that crash", crashing as u64));
    }
    bounds
}
