//! The parameters of a configuration.

use quorate_machine::NodeId;
use quorate_model::Bounds;
use quorate_outbox::{Config, Position};

pub(crate) const ITEMS: &str = "items a source";
pub(crate) const FAILURES: &str = "failures to apply";
pub(crate) const LOST_DISKS: &str = "lost disks";
pub(crate) const PROMISES: &str = "waiting promises before a step";

/// What happens in a configuration, and its bounds.
#[derive(Clone, Debug)]
pub struct Limits {
    /// The pairs of a source and one of its replicas. Nodes are numbered from 1.
    pub(crate) links: Vec<(u32, u32)>,
    /// The number of items that each source is offered.
    pub(crate) items: Position,
    /// The sizes of the items, repeated as often as needed.
    pub(crate) sizes: Vec<u32>,
    pub(crate) capacity_bytes: u64,
    pub(crate) capacity_items: usize,
    pub(crate) batch_bytes: u64,
    /// The first and the longest pause between retries.
    pub(crate) pauses: (u32, u32),
    /// How often an application may fail to apply a batch.
    pub(crate) failures: u32,
    pub(crate) crashes: u8,
    pub(crate) duplications: u8,
    pub(crate) lost_disks: u8,
    pub(crate) in_flight: usize,
    pub(crate) unsynced: usize,
    /// The number of waiting messages and outputs at which a node takes no event before a sync.
    pub(crate) promises: usize,
    pub(crate) drops_dead_messages: bool,
    /// Whether requests are lost or delayed on their way to a node, as in the simulator.
    pub(crate) delays_requests: bool,
    pub(crate) progress: Progress,
    /// The `sometimes` properties that the configuration must reach.
    pub(crate) reaches: &'static [&'static str],
}

/// The progress that liveness requires.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// All items are accepted, delivered and released.
    Complete,
    /// The same, and each assumption is shown to be necessary.
    CompleteWithWitnesses,
    /// The senders stop at some moment; what was accepted until then is delivered and released.
    OfAccepted,
    /// This replica may stay down for ever, and accepted items still reach the others.
    Without(NodeId),
}

/// One source with one replica, without faults other than lost messages. The first two items fit into one batch, and
/// the third needs room in the outbox.
impl Default for Limits {
    fn default() -> Self {
        Limits {
            links: vec![(1, 2)],
            items: 3,
            sizes: vec![1, 1, 2],
            capacity_bytes: 3,
            capacity_items: 2,
            batch_bytes: 2,
            pauses: (1, 1),
            failures: 0,
            crashes: 0,
            duplications: 0,
            lost_disks: 0,
            in_flight: 4,
            unsynced: 2,
            promises: 4,
            drops_dead_messages: true,
            delays_requests: false,
            progress: Progress::Complete,
            reaches: &[],
        }
    }
}

impl Limits {
    pub(crate) fn links(&self) -> impl Iterator<Item = (NodeId, NodeId)> {
        let links = self.links.iter();
        links.map(|(source, replica)| (NodeId(*source), NodeId(*replica)))
    }

    /// The size of the item after `position`, if there is one.
    pub(crate) fn size_after(&self, position: Position) -> Option<u32> {
        (position < self.items).then(|| self.sizes[position as usize % self.sizes.len()])
    }

    pub(crate) fn config(&self, id: NodeId) -> Config {
        let own = self.links().filter(|(source, _)| *source == id);
        let mut config = Config::new(own.map(|(_, replica)| replica));
        config.capacity_bytes = self.capacity_bytes;
        config.capacity_items = self.capacity_items;
        config.batch_bytes = self.batch_bytes;
        (config.first_pause, config.longest_pause) = self.pauses;
        config
    }

    pub(crate) fn bounds(&self) -> Bounds {
        Bounds {
            crashes: self.crashes,
            duplications: self.duplications,
            in_flight: self.in_flight,
            unsynced: self.unsynced,
            own: vec![
                (ITEMS, self.items),
                (FAILURES, self.failures.into()),
                (LOST_DISKS, self.lost_disks.into()),
                (PROMISES, self.promises as u64),
            ],
        }
    }
}
