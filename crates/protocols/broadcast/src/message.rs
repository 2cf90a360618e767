//! The machine's commands, outputs, messages, records and timers.

use crate::{Batch, Clock, Delivery};
use quorate_machine::NodeId;
use std::fmt;
use std::sync::Arc;

/// A request from the application.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command<P> {
    /// Broadcast these messages, one after the other and all or none. Answered by [`Output::Accepted`] or
    /// [`Output::Refused`]; if the node crashes before, by neither, and then it is not known whether the messages are
    /// broadcast: they are if they are delivered to their own sender after its restart.
    Broadcast {
        /// Chosen by the caller to recognise the answer.
        id: u64,
        /// The messages; at least one.
        payloads: Vec<P>,
    },
    /// The application needs nothing up to this position any more: it will not be delivered again after a
    /// restart, once that is on disk, which takes no longer than [`Timer::Repair`]. A batch counts once all
    /// of it is consumed. What is never consumed fills the node, which then refuses
    /// broadcasts, its own and those of others.
    Consumed {
        /// The position of a message's delivery.
        position: u64,
    },
}

/// Why a broadcast was refused. It had no effect and will have none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// The window is full: too many messages of this node are not yet held by every member.
    Full {
        /// The member that has the fewest of them: one that is down or slow, or this node if it is its own application
        /// that does not consume.
        waiting_for: NodeId,
    },
    /// The messages do not fit into one batch.
    TooLarge,
    /// There is nothing to broadcast.
    Empty,
}

/// An output to the application.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Output<P> {
    /// The messages are durable here. They reach every member, unless this disk is lost before another member has them.
    Accepted {
        /// The caller's id.
        id: u64,
        /// The sequence number of the first of them.
        first: u64,
    },
    /// The messages are not broadcast.
    Refused {
        /// The caller's id.
        id: u64,
        refusal: Refusal,
    },
    /// Messages are delivered, in causal order, each at its position; own ones as well. At least once:
    /// after a restart everything is delivered again that was not [consumed](Command::Consumed), in the
    /// same order and at the same positions.
    Delivered(Arc<Delivery<P>>),
    /// Every member has this node's messages up to this number on its disk. Broadcasts that were refused
    /// may be tried again.
    Stable {
        /// The number of the last of them.
        sequence: u64,
    },
    /// Messages of a former member that others refer to are lost: no member has them.
    Lost {
        /// The former member.
        sender: NodeId,
        /// The number of the first of them.
        first: u64,
    },
}

impl<P: fmt::Debug> fmt::Debug for Output<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Output::Accepted { id, first } => write!(f, "Accepted({id}, from #{first})"),
            Output::Refused { id, refusal } => write!(f, "Refused({id}, {refusal:?})"),
            Output::Delivered(delivery) => write!(f, "Delivered({delivery:?})"),
            Output::Stable { sequence } => write!(f, "Stable(#{sequence})"),
            Output::Lost { sender, first } => write!(f, "Lost({sender}, from #{first})"),
        }
    }
}

/// A message between peers. Each reports, and so acknowledges, the messages that its sender has on disk.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Message<P> {
    /// The sender's acknowledgements, and its new batch if there is one.
    Update {
        /// The number of messages of each member that the sender has on disk.
        holds: Clock,
        /// The sender's own next batch.
        news: Option<Arc<Batch<P>>>,
    },
    /// An offer of messages that the receiver may lack, as far as the sender knows. Answered by [`Message::Ask`], or by
    /// [`Message::Update`] if nothing is lacking.
    Offer {
        /// The number of messages of each member that the sender has on disk.
        holds: Clock,
    },
    /// A request for the messages after `holds`. Answered by [`Message::Supply`].
    Ask {
        /// The number of messages of each member that the sender has on disk.
        holds: Clock,
    },
    /// The requested batches, or as many of them as fit into one message.
    Supply {
        /// The number of messages of each member that the sender has on disk.
        holds: Clock,
        /// Batches of any member, those of each member in order.
        batches: Vec<Arc<Batch<P>>>,
    },
}

impl<P> Message<P> {
    /// The number of messages of each member that the sender has on disk.
    pub fn received(&self) -> &Clock {
        match self {
            Message::Update { holds, .. }
            | Message::Offer { holds }
            | Message::Ask { holds }
            | Message::Supply { holds, .. } => holds,
        }
    }

    /// The earlier name of [`Self::received`].
    pub fn holds(&self) -> &Clock {
        self.received()
    }

    /// The batches that it carries.
    pub fn batches(&self) -> &[Arc<Batch<P>>] {
        match self {
            Message::Update { news, .. } => news.as_slice(),
            Message::Offer { .. } | Message::Ask { .. } => &[],
            Message::Supply { batches, .. } => batches,
        }
    }
}

/// Short, because counterexamples are read by people.
impl<P: fmt::Debug> fmt::Debug for Message<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Message::Update { holds, news } => match news {
                Some(news) => write!(f, "Update(holds {holds:?}, {news:?})"),
                None => write!(f, "Update(holds {holds:?})"),
            },
            Message::Offer { holds } => write!(f, "Offer(holds {holds:?})"),
            Message::Ask { holds } => write!(f, "Ask(holds {holds:?})"),
            Message::Supply { holds, batches } => {
                write!(f, "Supply(holds {holds:?}, {batches:?})")
            }
        }
    }
}

/// One durable write: the batches that a step accepted, and which messages are stable and consumed by then.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Record<P> {
    /// Batches that were taken, in this order; own ones must be durable before anybody hears of them.
    pub batches: Vec<Arc<Batch<P>>>,
    /// The stable messages: every member has them, so they can be discarded once they are consumed.
    pub floor: Clock,
    /// The position up to which the application has consumed.
    pub consumed: u64,
    /// The causes of discarded messages, by sender. Only in the first record of a compacted log.
    pub causes: Vec<(NodeId, Clock)>,
    /// The number of the first lost message of each former member.
    pub lost: Clock,
}

impl<P> Record<P> {
    /// A record without batches.
    pub(crate) fn about(floor: &Clock, consumed: u64) -> Self {
        Record {
            batches: Vec::new(),
            floor: floor.clone(),
            consumed,
            causes: Vec::new(),
            lost: Clock::new(),
        }
    }
}

/// Without causes and lost messages if there are none, as almost always.
impl<P: fmt::Debug> fmt::Debug for Record<P> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut record = f.debug_struct("Record");
        record
            .field("batches", &self.batches)
            .field("floor", &self.floor)
            .field("consumed", &self.consumed);
        if !self.causes.is_empty() {
            record.field("causes", &self.causes);
        }
        if !self.lost.is_empty() {
            record.field("lost", &self.lost);
        }
        record.finish()
    }
}

/// The timers of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Timer {
    /// The end of a turn (zero ticks): queued messages become one batch, and one update for each peer.
    Flush,
    /// The periodic check for messages that peers lack.
    Repair,
}
