//! The commands, messages, timers and outputs of a [`Member`](crate::Member).

use crate::store::{Number, Store};
use quorate_machine::NodeId;
use quorate_replicated::{Index, SessionId};
use quorate_stored::{Notes, Ordered};
use std::fmt;

pub(crate) type ProtocolCommand = quorate_replicated::Command<Ordered<Number>>;
pub(crate) type ProtocolOutput = quorate_replicated::Output<Ordered<Number>>;

/// A request of a client or of the environment. `P` is the type of the protocol's messages.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command<P> {
    /// Start on this version of the store.
    OpenStore(Option<Store>),
    /// Open a session, with this nonce.
    OpenSession(u64),
    /// Append a number.
    Write {
        session: SessionId,
        sequence: u64,
        number: Number,
    },
    /// Read this member's store, under this id.
    Read(u64),
    /// Call `Applier::hurry_cut`.
    Cut,
    /// Call `Applier::forget_offer`.
    ForgetOffer,
    /// Call `Applier::discard`, as after damage.
    Discard,
    /// Deliver a dropped marker again. A leader repeats it after ten heartbeats, which would multiply the states.
    RepeatOffer { from: NodeId, message: P },
}

/// A message or a timer of the protocol, or one of the shell. Reports name it without this wrapper.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Layer<P, S> {
    Protocol(P),
    Shell(S),
}

impl<P: fmt::Debug, S: fmt::Debug> fmt::Debug for Layer<P, S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Layer::Protocol(inner) => inner.fmt(f),
            Layer::Shell(inner) => inner.fmt(f),
        }
    }
}

/// A message of the shell.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// An output of the protocol, which a member sends to itself through the gate.
    Observe(ProtocolOutput),
    /// A follower asks the leader for the index of the read with this id.
    AskReadIndex(u64),
    /// The store must reach `index` before the read with this id runs.
    ReadIndex { id: u64, index: Index },
    /// A request for an image that reaches this index.
    Fetch(Index),
    /// A part of the sender's image with this index.
    Image(Index, Part),
}

/// One of the two files of an image.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Part {
    List(Vec<Number>),
    Notes(Notes<Number>),
}

/// A timer of the shell: a step that the store or another thread takes at a time of its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Timer {
    /// A slow store takes its next work.
    Begin,
    /// The store completes its work.
    Finish,
    /// The store applies only the first command of its batch.
    FinishFirst,
    /// The next command that cuts the log reaches the protocol.
    Submit,
    /// The member asks the next source for an image.
    Fetch,
    /// The store imports the image that has arrived.
    Import,
}

/// An output to the environment. None waits for the disk of the log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output<P> {
    /// The member has started on this store, with a log that begins after `marker`.
    StoreOpened {
        store: Option<Store>,
        marker: Index,
    },
    /// The store has committed a transaction.
    StoreWritten(Store),
    /// All transactions of the store are durable.
    StoreSynced,
    /// The protocol has committed a command that is not a retry.
    Committed(Entry),
    SessionOpened {
        nonce: u64,
        session: SessionId,
    },
    /// The answer to a write or a retry; `None` if the notes do not have it.
    Written {
        session: SessionId,
        number: Number,
        response: Option<Number>,
    },
    /// The answer to a read: the length of the list.
    Read {
        id: u64,
        response: Number,
    },
    /// The applier has not admitted this part of a marker.
    OfferDropped {
        from: NodeId,
        message: P,
    },
    /// The protocol has answered a peer although the store lacks commands up to this marker.
    RepliedWithoutData(Index),
    Reached(Situation),
}

/// A committed command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    pub(crate) index: Index,
    pub(crate) session: SessionId,
    pub(crate) number: Number,
}

/// An event that a search must reach and that a simulation counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Situation {
    Skipped,
    ImageAhead,
    CrashBeforeInstall,
    RetryFromImage,
    Cut,
    Fetched,
    Imported,
    EntriesDropped,
    FollowerRead,
}

impl Situation {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Situation::Skipped => "a replayed command is skipped",
            Situation::ImageAhead => "an image is ahead of its marker",
            Situation::CrashBeforeInstall => "a member crashes between an import and its marker",
            Situation::RetryFromImage => "a retry is answered from imported notes",
            Situation::Cut => "a member saves a marker of its own",
            Situation::Fetched => "a member asks for an image",
            Situation::Imported => "a store imports an image",
            Situation::EntriesDropped => "a member with a full backlog drops entries",
            Situation::FollowerRead => "a follower's store is read",
        }
    }
}
