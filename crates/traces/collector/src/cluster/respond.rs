//! The questions that nodes ask each other for a query, and this node's answers.
//!
//! A node answers from its own data and never asks a third one. Its answers have their own limits on concurrency: if they
//! took turns with the queries of clients, two busy nodes would wait for each other.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_cluster::{LedgerId, Slots, slot_of};
use quorate_query::engine::{self, EngineError, Partial, Request};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::timeout;

use super::shares::Share;
use crate::pipeline::Pipeline;
use crate::source::Answers;

/// Scans that a node runs at once, for all nodes together.
const SCANS_MAX: usize = 8;

/// Reads of one trace or of statistics that a node runs at once. They do not wait behind scans.
const LOOKUPS_MAX: usize = 16;

/// How long a question waits for its turn before it is refused.
pub(super) const TURN_WAIT: Duration = Duration::from_secs(3);

/// This type and [`Reply`] are encoded with postcard, so fields keep their order and new variants go to the end.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// The reply is [`Reply::Evaluated`].
    Evaluate {
        /// An encoded [`Request`].
        request: Bytes,
        share: Share,
        /// The first ledger that the asking node did not know of when it chose the share.
        next: LedgerId,
    },
    /// The reply is a `SpanMetricsSnapshot` as [`Reply::Json`].
    SpanMetrics,
    /// The reply is a `SavedServiceGraph` as [`Reply::Json`].
    ServiceGraph,
    /// The reply is [`Reply::Json`].
    Region(crate::region::Question),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Reply {
    Evaluated {
        /// An encoded [`Partial`].
        partial: Bytes,
        /// The slots that changed hands, so that some of their traces may be missing.
        moved: Slots,
    },
    Json(Bytes),
    /// The query is not valid, on any node.
    Invalid(String),
    /// This node cannot answer; another one may.
    Failed(String),
}

impl Reply {
    fn json(value: &impl Serialize) -> Reply {
        match serde_json::to_vec(value) {
            Ok(json) => Reply::Json(json.into()),
            Err(error) => Reply::Failed(error.to_string()),
        }
    }
}

pub(super) fn encode(message: &impl Serialize) -> Bytes {
    // Encoding into a vector fails only for types that postcard cannot represent, which these are not.
    postcard::to_stdvec(message).unwrap_or_default().into()
}

pub(super) fn decode<T: DeserializeOwned>(message: &[u8]) -> Result<T, String> {
    let unreadable = |_| "a message of another release cannot be read".to_owned();
    postcard::from_bytes(message).map_err(unreadable)
}

/// The limits on the questions that a node works on.
pub(crate) struct Turns {
    scans: Semaphore,
    lookups: Semaphore,
}

impl Default for Turns {
    fn default() -> Self {
        Turns {
            scans: Semaphore::new(SCANS_MAX),
            lookups: Semaphore::new(LOOKUPS_MAX),
        }
    }
}

/// Answers an encoded question of another node; blocks.
pub(super) fn respond_to_peer(pipeline: &Arc<Pipeline>, question: &[u8]) -> Bytes {
    let question = decode(question);
    encode(&question.map_or_else(Reply::Failed, |question| respond(pipeline, &question)))
}

/// Answers a question from this node's own data; blocks.
pub(super) fn respond(pipeline: &Arc<Pipeline>, question: &Question) -> Reply {
    let lookup = || take_turn(pipeline, &pipeline.turns.lookups);
    let reply = match question {
        Question::Evaluate {
            request,
            share,
            next,
        } => evaluate(pipeline, request, *share, *next),
        Question::SpanMetrics => {
            lookup().map(|_| Reply::json(&crate::source::span_metrics(pipeline)))
        }
        Question::ServiceGraph => lookup().map(|_| Reply::json(&pipeline.service_graph.saved())),
        Question::Region(question) => lookup().map(|_| {
            crate::region::respond(pipeline, question).map_or_else(Reply::Failed, Reply::Json)
        }),
    };
    reply.unwrap_or_else(|error| match error {
        EngineError::Query(problem) => Reply::Invalid(problem),
        other => Reply::Failed(other.to_string()),
    })
}

fn take_turn<'t>(
    pipeline: &Pipeline,
    turns: &'t Semaphore,
) -> Result<SemaphorePermit<'t>, EngineError> {
    let turn = async { timeout(TURN_WAIT, turns.acquire()).await.ok()?.ok() };
    let busy = || EngineError::Unavailable("it is busy with other queries".to_owned());
    let permit = pipeline.query_waits.block_on(turn);
    permit.flatten().ok_or_else(busy)
}

fn evaluate(
    pipeline: &Arc<Pipeline>,
    request: &[u8],
    share: Share,
    next: LedgerId,
) -> Result<Reply, EngineError> {
    let request = Request::from_bytes(request)?;
    let starting = || EngineError::Unavailable("it is starting".to_owned());
    let cluster = pipeline.cluster.get().ok_or_else(starting)?;
    let turns = match request.trace_id() {
        Some(_) => &pipeline.turns.lookups,
        None => &pipeline.turns.scans,
    };
    let _turn = take_turn(pipeline, turns)?;
    let serving = cluster.serving_slots(next);
    let is_stored = |trace| share.stored.contains(slot_of(trace));
    let is_open = |trace| share.open.contains(slot_of(trace));
    let name = encode(&share.stored);
    let filters = engine::Share::default()
        .stored_as(&name, &is_stored)
        .open(&is_open);
    let partial = request.as_share(&pipeline.query_memory, |request| {
        let partial: Partial =
            engine::evaluate(&Answers::new(Arc::clone(pipeline)), request, filters)?;
        Ok(partial.to_bytes().into())
    })?;
    Ok(Reply::Evaluated {
        partial,
        moved: share.open - (serving & cluster.serving_slots(next)),
    })
}
