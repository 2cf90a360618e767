//! The messages of an image's transfer, of the comparison of origins, and of rejections.
//!
//! They use the members' own connections, which already have TLS and refuse a replaced data directory. The receiver asks
//! for one chunk at a time and repeats a question that gets no answer, so the source keeps no state for a transfer.

use super::image::Manifest;
use crate::node::SideChannel;
use crate::{Bytes, GroupId, Malformed, NodeId};
use prost::{Message, Oneof};
use quorate_stored::origin::Origin;
use quorate_stored::rejection::Stance;
use quorate_transport::{Inbound, Transport};
use std::sync::Arc;
use tokio::sync::mpsc;

/// The messages that may wait for a task. More are dropped, and their questions are repeated.
pub(super) const WAITING_MAX: usize = 32;

/// The longest chunk of a file.
pub(super) const CHUNK_BYTES_MAX: u64 = 2 << 20;

#[derive(Clone, Message)]
pub(super) struct Envelope {
    /// Chosen by the receiver, and repeated in the reply. An observer has one number for all its questions.
    #[prost(fixed64, tag = "1")]
    pub(super) number: u64,
    #[prost(oneof = "Question", tags = "2, 3, 4, 5, 10, 14, 16")]
    pub(super) question: Option<Question>,
    #[prost(oneof = "Reply", tags = "6, 7, 8, 9, 11, 12, 13, 15, 17")]
    pub(super) reply: Option<Reply>,
}

/// A message from the receiver to the source.
#[derive(Clone, Copy, Oneof)]
pub(super) enum Question {
    /// Asks for the manifest of an image that reaches this index.
    #[prost(uint64, tag = "2")]
    Describe(u64),
    #[prost(message, tag = "3")]
    Read(Range),
    /// The receiver no longer needs the image with this id. There is no reply.
    #[prost(fixed64, tag = "4")]
    Done(u64),
    /// The image with this id does not match its checksums. There is no reply.
    #[prost(fixed64, tag = "5")]
    Damaged(u64),
    /// Asks for the member's [`Origin`].
    #[prost(message, tag = "10")]
    Origin(()),
    /// Whether the receiver needs the log to be [kept](super::hold). Sent to all members. There is no reply.
    #[prost(bool, tag = "14")]
    Hold(bool),
    /// Asks for the member's [`Stance`] on the command at this index.
    #[prost(uint64, tag = "16")]
    Stance(u64),
}

/// A chunk of an image's file.
#[derive(Clone, Copy, Message)]
pub(super) struct Range {
    #[prost(fixed64, tag = "1")]
    pub(super) image: u64,
    #[prost(uint64, tag = "2")]
    pub(super) file: u64,
    #[prost(uint64, tag = "3")]
    pub(super) offset: u64,
    #[prost(uint64, tag = "4")]
    pub(super) length: u64,
}

/// A message from the source to the receiver.
#[derive(Clone, Oneof)]
pub(super) enum Reply {
    /// An export is in progress.
    #[prost(message, tag = "6")]
    Exporting(()),
    /// The source cannot serve the question, for this reason.
    #[prost(string, tag = "7")]
    Unavailable(String),
    #[prost(message, tag = "8")]
    Manifest(Manifest),
    #[prost(bytes = "bytes", tag = "9")]
    Chunk(Bytes),
    #[prost(uint64, tag = "11")]
    ProposedOrigin(u64),
    #[prost(uint64, tag = "12")]
    AgreedOrigin(u64),
    #[prost(message, tag = "13")]
    MissingOrigin(()),
    #[prost(uint64, tag = "15")]
    ChangedOrigin(u64),
    /// A position in [`STANCES`].
    #[prost(uint32, tag = "17")]
    Stance(u32),
}

const STANCES: [Stance; 4] = [
    Stance::Open,
    Stance::Promised,
    Stance::Rejected,
    Stance::Applied,
];

impl From<Stance> for Reply {
    fn from(stance: Stance) -> Self {
        let position = STANCES.iter().position(|it| *it == stance);
        Reply::Stance(position.unwrap_or_default() as u32)
    }
}

impl Reply {
    pub(super) fn stance(&self) -> Option<Stance> {
        match *self {
            Reply::Stance(position) => STANCES.get(position as usize).copied(),
            _ => None,
        }
    }

    pub(super) fn origin(&self) -> Option<Origin> {
        match *self {
            Reply::ProposedOrigin(origin) => Some(Origin::Proposed(origin)),
            Reply::ChangedOrigin(origin) => Some(Origin::Changed(origin)),
            Reply::AgreedOrigin(origin) => Some(Origin::Agreed(origin)),
            Reply::MissingOrigin(()) => Some(Origin::Missing),
            _ => None,
        }
    }
}

impl From<Origin> for Reply {
    fn from(origin: Origin) -> Self {
        match origin {
            Origin::Proposed(origin) => Reply::ProposedOrigin(origin),
            Origin::Changed(origin) => Reply::ChangedOrigin(origin),
            Origin::Agreed(origin) => Reply::AgreedOrigin(origin),
            Origin::Missing => Reply::MissingOrigin(()),
        }
    }
}

/// A message with its sender and its number.
pub(super) type Received<T> = mpsc::Receiver<(NodeId, u64, T)>;

struct Inbox {
    questions: mpsc::Sender<(NodeId, u64, Question)>,
    replies: mpsc::Sender<(NodeId, u64, Reply)>,
}

impl Inbound for Inbox {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let envelope = Envelope::decode(payload).map_err(|why| Malformed::new(why.to_string()))?;
        let number = envelope.number;
        let is_queued = match (envelope.question, envelope.reply) {
            (Some(question), None) => self.questions.try_send((from, number, question)).is_ok(),
            (None, Some(reply)) => self.replies.try_send((from, number, reply)).is_ok(),
            _ => return Err(Malformed::new("unknown message about an image")),
        };
        if !is_queued {
            tracing::debug!(%from, "a message about an image is dropped, because too many wait");
        }
        Ok(())
    }
}

/// One group's way to send these messages. It receives them until it is dropped.
pub(super) struct Channel {
    pub(super) transport: Transport,
    group: GroupId,
}

impl Channel {
    pub(super) fn open(
        transport: Transport,
        group: GroupId,
    ) -> (Self, Received<Question>, Received<Reply>) {
        let (questions, asked) = mpsc::channel(WAITING_MAX);
        let (replies, replied) = mpsc::channel(WAITING_MAX);
        let group = SideChannel::Images.of(group);
        transport.register(group, Arc::new(Inbox { questions, replies }));
        (Channel { transport, group }, asked, replied)
    }

    pub(super) fn ask(&self, to: NodeId, number: u64, question: Question) {
        self.send(to, number, Some(question), None);
    }

    pub(super) fn reply(&self, to: NodeId, number: u64, reply: Reply) {
        self.send(to, number, None, Some(reply));
    }

    fn send(&self, to: NodeId, number: u64, question: Option<Question>, reply: Option<Reply>) {
        let envelope = Envelope {
            number,
            question,
            reply,
        };
        (self.transport).send(to, self.group, envelope.encode_to_vec().into());
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        self.transport.unregister(self.group);
    }
}
