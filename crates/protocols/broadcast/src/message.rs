//! The machine's commands, outputs, messages, records and timers.

use crate::{Batch, Clock, Delivery};
use quorate_machine::NodeId;
use std::fmt;
use std::sync::Arc;

/// A request from the application.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command<P> {
    /// Broadcasts these messages in order, either all of them or none. The answer is [`Output::Accepted`] or
    /// [`Output::Refused`].
    ///
    /// If the node crashes before it answers, the outcome is unknown. The messages were broadcast if the node delivers
    /// them to its own application after the restart.
    Broadcast {
        /// An id that the caller chooses to match the answer to this command.
        id: u64,
        /// The messages. The list must not be empty.
        payloads: Vec<P>,
    },
    /// Reports that the application has finished with the messages up to `position`. A batch counts as consumed only once
    /// `position` covers all its messages.
    ///
    /// The position is persisted by the next [`Timer::Repair`] at the latest. Once it is durable, a restart does not
    /// deliver these messages again. If the application never consumes, the node reaches its limits on kept messages,
    /// and then refuses its own broadcasts and the batches of its peers.
    Consumed {
        /// The position of the last consumed message in this member's delivery order.
        position: u64,
    },
}

/// The reason why a broadcast was refused. A refused broadcast never takes effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Refusal {
    /// The window is full: too many of this node's messages are not yet both stable and consumed.
    Full {
        /// The member that prevents the window from advancing. Usually this is the peer that has acknowledged the fewest
        /// of this node's messages, because it is down or slow. If the peers have acknowledged every message, it is this
        /// node's own id: the local application still has to consume the messages.
        waiting_for: NodeId,
    },
    /// The messages do not fit into one batch.
    TooLarge,
    /// The command has no messages.
    Empty,
}

/// An output to the application.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Output<P> {
    /// The messages are durable on this node. They will reach every member, unless this node's disk is lost before
    /// another member has them.
    Accepted {
        /// The `id` of the `Command::Broadcast` that this output answers.
        id: u64,
        /// The sequence number of the command's first message.
        first: u64,
    },
    /// The messages are not broadcast.
    Refused {
        /// The `id` of the `Command::Broadcast` that this output answers.
        id: u64,
        refusal: Refusal,
    },
    /// Delivers a batch in causal order. A member also delivers its own batches.
    ///
    /// Delivery is at least once: after a restart, all messages that were not [consumed](Command::Consumed) are
    /// delivered again, in the same order and at the same positions.
    Delivered(Arc<Delivery<P>>),
    /// Every member has this node's messages up to `sequence` on its disk. Broadcasts that were refused because the
    /// window was full may be retried.
    Stable {
        /// The sequence number of this node's last stable message.
        sequence: u64,
    },
    /// Messages of a former member are lost, because no current member has them. Messages that depend on them are
    /// delivered without them. A member that copies the loss from a peer's disk does not report it again.
    Lost {
        /// The former member.
        sender: NodeId,
        /// The sequence number of the first lost message.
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

/// A protocol message between two members. Every variant acknowledges the broadcast messages that its sender has on
/// disk.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum Message<P> {
    /// The sender's acknowledgements, and its new batch if there is one.
    Update {
        /// The number of messages of each member that the sender has on disk.
        holds: Clock,
        /// The batch that the sender has just broadcast, or `None` if the update is only an acknowledgement.
        news: Option<Arc<Batch<P>>>,
    },
    /// An offer of messages that the receiver has not acknowledged. The receiver answers with [`Message::Ask`], or with
    /// [`Message::Update`] if it needs none of them.
    Offer {
        /// The number of messages of each member that the sender has on disk.
        holds: Clock,
    },
    /// A request for the broadcast messages that the requesting member lacks, according to its counts in `holds`. The
    /// answer is [`Message::Supply`].
    Ask {
        /// The number of messages of each member that the sender has on disk.
        holds: Clock,
    },
    /// The requested batches, or as many of them as fit into one message.
    Supply {
        /// The number of messages of each member that the sender has on disk.
        holds: Clock,
        /// The retransmitted batches, which may come from several original senders. Each sender's batches are in the
        /// order of their sequence numbers.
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

    /// The batches that this message carries.
    pub fn batches(&self) -> &[Arc<Batch<P>>] {
        match self {
            Message::Update { news, .. } => news.as_slice(),
            Message::Offer { .. } | Message::Ask { .. } => &[],
            Message::Supply { batches, .. } => batches,
        }
    }
}

/// Prints a message in a short form, to keep the model checker's traces readable.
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

/// One record of a member's log. It has the batches that the member accepted while handling one event. It also says which
/// messages were stable, and which the application had consumed, when the record was written.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Record<P> {
    /// The accepted batches, in the order of their acceptance. A member's own batch must be durable before it is sent
    /// or delivered.
    pub batches: Vec<Arc<Batch<P>>>,
    /// The number of stable messages of each member. A stable message can be discarded once it is consumed.
    pub floor: Clock,
    /// The position of the last message that the application has consumed.
    pub consumed: u64,
    /// In the first record of a compaction or a restore, the vector timestamp of each sender's last discarded batch, without
    /// the sender's own entry. It completes the compressed timestamps of releases before 0.9.
    ///
    /// An entry that does count its own member records that this member has returned after messages of it were
    /// [lost](Output::Lost). That count is the number of the first lost message. The other counts cover the messages that
    /// were broadcast before the return.
    pub causes: Vec<(NodeId, Clock)>,
    /// The sequence number of the first lost message of each former member.
    pub lost: Clock,
}

impl<P> Record<P> {
    pub(crate) fn without_batches(floor: &Clock, consumed: u64) -> Self {
        Record {
            batches: Vec::new(),
            floor: floor.clone(),
            consumed,
            causes: Vec::new(),
            lost: Clock::new(),
        }
    }
}

/// The fields `causes` and `lost` are omitted when they are empty, which is almost always.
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
    /// A timer of zero ticks, which fires once the driver has handled all events that have arrived. The member then puts
    /// the queued messages into one batch, and sends one update to each peer.
    Flush,
    /// A periodic timer. When it fires, the member sends an offer to each peer that has not acknowledged all messages.
    Repair,
}
