//! The requests that nodes send to each other, and their replies.
//!
//! These types are encoded with postcard, so fields keep their order and new variants go to the end. A node that does
//! not know a request refuses it.

use quorate::NodeId;
use quorate_ledger::{Excerpt, LedgerId, Position, Slots};
use quorate_trace::TraceId;
use quorate_trace_store::Lost;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, UNIX_EPOCH};

/// The longest envelope. The store takes no trace of more than 1 GiB, so every stored trace can be copied.
pub(crate) const ENVELOPE_BYTES_MAX: usize = (1 << 30) + (256 << 20);

/// A reply ends once its attachments have this size, and so does a batch of ledger messages.
pub(crate) const PAGE_BYTES: usize = 1 << 20;

/// A trace id as bytes, and a revision of the trace.
pub(crate) type Revision = ([u8; 16], u32);

/// A request. Each variant names its reply.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Asks for an id. The reply is [`Joined`], and its attachment has the claims on the members that the node replaces. The
    /// request has an empty attachment, without which a node of release 0.9 does not check the address.
    Join {
        token: u64,
        /// The peer address of the new node.
        address: String,
        /// Unused, but part of the encoding that release 0.9 sends and expects.
        copies: Option<u8>,
    },
    /// Asks whether the node is alive. The reply is a [`Report`](crate::monitor::Report), with the node's
    /// [`Details`](crate::details::Details) as its attachment.
    Probe {
        /// The peer address of the sender.
        address: String,
    },
    /// The attachment has spans for a ledger that the node owns. The reply is a `Result<(), Refusal>`.
    Spans(LedgerId),
    /// Asks for the entries of a fenced ledger after a position. The reply is the last position that was read, with
    /// the matching parts of the entries as attachments.
    Read { excerpt: Excerpt, after: Position },
    /// Asks which traces of some slots were stored for a ledger or a later one. The reply is a [`Listing`].
    List {
        slots: Slots,
        since: LedgerId,
        /// The rest of the listing, from the previous reply.
        rest: Option<(u64, u64)>,
    },
    /// Asks for the traces of which the node has a higher revision than the given one. The reply is [`Fetched`], with
    /// one attachment for each such trace. If the node has lost spans of some of them, a last attachment has a list of
    /// [`LostTrace`].
    Fetch(Vec<Revision>),
    /// The attachment is a question for the collector, and that of the empty reply is its answer.
    Ask,
    /// Asks who is at an address. The reply is an [`Introduction`].
    Introduce,
    /// Asks which traces of some slots were stored recently. The reply is a [`Listing`].
    ListRecent {
        slots: Slots,
        within_secs: u64,
        rest: Option<(u64, u64)>,
    },
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Introduction {
    /// A node with a new data directory.
    New {
        token: u64,
        address: String,
        /// The new nodes among its seeds.
        seen: BTreeSet<String>,
    },
    Member {
        cluster: String,
        node: NodeId,
    },
}

/// What a node learns when it joins a cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Joined {
    /// The cluster's name.
    pub cluster: String,
    /// The id that the new node is given.
    pub node: NodeId,
    /// The peer addresses of the other nodes.
    pub members: BTreeMap<u32, String>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Listing {
    pub(crate) traces: Vec<Revision>,
    /// The range of the store's positions that is not listed yet.
    pub(crate) rest: Option<(u64, u64)>,
}

impl Listing {
    /// Each trace once, with its highest revision. The order is that of the source's store, which then reads each block once.
    pub(crate) fn highest_revisions(&self) -> Vec<(TraceId, u32)> {
        let mut traces = Vec::<(TraceId, u32)>::new();
        let mut places = BTreeMap::new();
        for (trace, revision) in self.traces.iter().copied() {
            let Some(trace) = TraceId::new(trace) else {
                continue;
            };
            let at = *places.entry(trace).or_insert(traces.len());
            match traces.get_mut(at) {
                Some((_, highest)) => *highest = revision.max(*highest),
                None => traces.push((trace, revision)),
            }
        }
        traces
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Fetched {
    /// How many of the requested traces this reply covers.
    pub(crate) done: usize,
    /// The highest ledger in which any of the traces may have been sealed.
    pub(crate) epoch: LedgerId,
    /// For each attachment, the seconds since 1970 from which the trace's age is counted.
    pub(crate) stored_at: Vec<u64>,
}

/// The encoded form of [`Lost`].
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct LostTrace {
    trace: Revision,
    range_ns: (u64, u64),
    stored_at_secs: u64,
}

impl LostTrace {
    pub(crate) fn new(lost: &Lost) -> LostTrace {
        let since_1970 = lost.stored_at.duration_since(UNIX_EPOCH);
        LostTrace {
            trace: (*lost.trace.bytes(), lost.revision),
            range_ns: lost.range_ns.clone().into_inner(),
            stored_at_secs: since_1970.unwrap_or_default().as_secs(),
        }
    }

    pub(crate) fn decoded(self) -> Option<Lost> {
        let ((trace, revision), (start_ns, end_ns)) = (self.trace, self.range_ns);
        let stored_at = UNIX_EPOCH.checked_add(Duration::from_secs(self.stored_at_secs))?;
        Some(Lost::new(
            TraceId::new(trace)?,
            revision,
            start_ns..=end_ns,
            stored_at,
        ))
    }
}
