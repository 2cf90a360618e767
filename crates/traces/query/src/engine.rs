//! The query engine behind all APIs, and the interface through which a cluster distributes its work.
//!
//! An API translates a question to a [`Request`] and passes it to [`Source::evaluate`]. By default that method calls
//! [`evaluate`], which scans the local store and the open traces and returns a [`Partial`]. The API then turns the
//! partial result into its own format.
//!
//! A cluster overrides [`Source::evaluate`]. It sends the request to several nodes, each of which evaluates it on its
//! [`Share`] of the traces, and [merges](Partial::merge) their results:
//!
//! | request | merged by |
//! |---|---|
//! | search | trace id; the highest revision wins, and the newest traces are kept |
//! | metrics | adding counts, sums and histogram buckets; quantiles, rates and rankings are computed afterwards |
//! | services, operations, tag names and values | union |
//! | one trace | union of the spans, with the summary of the highest revision |
//!
//! Only metrics need shares that do not overlap. Every trace in the time range is considered, unless the request's time
//! limit or a memory limit is reached. The result then has a [warning](Partial::warnings), which every API passes on.

mod columns;
mod metrics;
mod names;
mod open;
mod partial;
mod pushdown;
mod scan;
mod search;
mod tags;
mod trace;

use std::time::{Duration, Instant};

use quorate_trace::TraceId;
use quorate_trace_store::{StoreError, TraceFilter};
use serde::{Deserialize, Serialize};

pub use metrics::MetricsCache;
pub(crate) use metrics::{Intervals, MetricsRequest, TimeSeries};
pub(crate) use names::{operations, services};
pub use partial::Partial;
pub(crate) use partial::{Answer, Report};
pub(crate) use scan::parse as parse_spans;
pub use search::Matcher;
pub(crate) use search::{Hit, HitSet, Search, Times};
pub(crate) use tags::{Listed, Lists, Tags};
pub(crate) use trace::{Fetch, Fetched};

use crate::error::Error;
use crate::memory::{Allowance, QueryMemory};
use crate::source::Source;
use partial::Data;
use scan::Node;

/// The first byte of an encoded request or result. Increase it when one of their types changes.
const FORMAT: u8 = 1;

/// A question that a node can answer for its share of the traces.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Request {
    kind: Kind,
    time_limit: Duration,
    allowance: Option<Allowance>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
enum Kind {
    Search(Search),
    Metrics(MetricsRequest),
    Tags(Tags),
    Services,
    /// The operations of a service, of one kind (as its OTLP number) or of all.
    Operations(String, Option<u8>),
    Trace(Fetch),
}

/// Why a request has no result.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum EngineError {
    /// The request's TraceQL is not valid. The text explains why.
    #[error("{0}")]
    Query(String),
    /// The store failed.
    #[error("store error: {0}")]
    Store(#[from] StoreError),
    /// The spans of a trace cannot be parsed.
    #[error("the stored trace cannot be read: {0}")]
    Unreadable(String),
    /// A request or result from another node is damaged, or has the format of another release.
    #[error("a query message cannot be decoded: {0}")]
    Format(String),
    /// No node could answer. The text explains why.
    #[error("{0}")]
    Unavailable(String),
}

/// The traces that a node evaluates a request on. The default is all of them.
#[derive(Clone, Copy, Default)]
pub struct Share<'a> {
    stored: Option<TraceFilter<'a>>,
    stored_name: Option<&'a [u8]>,
    open: Option<TraceFilter<'a>>,
}

impl<'a> Share<'a> {
    /// Leaves out the stored traces that the filter rejects.
    #[must_use]
    pub fn stored(self, filter: TraceFilter<'a>) -> Self {
        Share {
            stored: Some(filter),
            stored_name: None,
            ..self
        }
    }

    /// Like [`Share::stored`], and lets metrics be cached. Filters with the same name must accept the same traces.
    #[doc(hidden)]
    #[must_use]
    pub fn stored_as(self, name: &'a [u8], filter: TraceFilter<'a>) -> Self {
        Share {
            stored_name: Some(name),
            ..self.stored(filter)
        }
    }

    /// Leaves out the open traces that the filter rejects.
    #[must_use]
    pub fn open(self, filter: TraceFilter<'a>) -> Self {
        let open = Some(filter);
        Share { open, ..self }
    }

    fn has_stored(&self, trace: TraceId) -> bool {
        self.stored.is_none_or(|filter| filter(trace))
    }

    fn has_open(&self, trace: TraceId) -> bool {
        self.open.is_none_or(|filter| filter(trace))
    }
}

impl Request {
    /// The trace, if the request is for one trace by its id. Only the nodes that may hold it need to be asked.
    pub fn trace_id(&self) -> Option<TraceId> {
        match &self.kind {
            Kind::Trace(fetch) => Some(fetch.trace),
            _ => None,
        }
    }

    /// Whether results are added up, so that each trace must be in the share of exactly one node.
    pub fn is_additive(&self) -> bool {
        matches!(self.kind, Kind::Metrics(_))
    }

    /// The time after which a node returns what it has found so far. It counts from the start of [`evaluate`].
    pub fn time_limit(&self) -> Duration {
        self.time_limit
    }

    /// The same request with another time limit.
    #[must_use]
    pub fn with_time_limit(self, time_limit: Duration) -> Self {
        Request { time_limit, ..self }
    }

    /// The request for one of `nodes` whose results are in memory together.
    #[doc(hidden)]
    #[must_use]
    pub fn for_one_of(mut self, nodes: usize) -> Self {
        if let Some(allowance) = &mut self.allowance {
            allowance.result_bytes /= nodes.max(1);
        }
        self
    }

    /// Waits until this node has memory for its share of a cluster's query, and calls `answer` with a request that fits.
    ///
    /// # Errors
    ///
    /// [`EngineError::Unavailable`] if there is no memory within half of the time limit, and the errors of `answer`.
    #[doc(hidden)]
    pub fn as_share<T>(
        mut self,
        memory: &QueryMemory,
        answer: impl FnOnce(&Request) -> Result<T, EngineError>,
    ) -> Result<T, EngineError> {
        let asked = self.allowance(memory);
        self.allowance = Some(memory.for_share(asked));
        let is_large = match &self.kind {
            Kind::Trace(fetch) => fetch.cut,
            Kind::Services | Kind::Operations(..) => false,
            Kind::Search(_) | Kind::Metrics(_) | Kind::Tags(_) => !asked.is_trial,
        };
        let began = Instant::now();
        let turn = is_large.then(|| memory.large_share(self.time_limit / 2));
        let busy =
            |_| EngineError::Unavailable("its memory is in use by other large queries".to_owned());
        let _turn = turn.transpose().map_err(busy)?;
        self.time_limit = self.time_limit.saturating_sub(began.elapsed());
        answer(&self)
    }

    fn allowance(&self, memory: &QueryMemory) -> Allowance {
        self.allowance.unwrap_or_else(|| memory.allowance(false))
    }

    /// Encodes the request for another node.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(self)
    }

    /// Decodes the result of [`Request::to_bytes`].
    ///
    /// # Errors
    ///
    /// [`EngineError::Format`] if the bytes are not a request of this release.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, EngineError> {
        decode(bytes).map(|(request, _)| request)
    }
}

fn encode(message: &impl Serialize) -> Vec<u8> {
    postcard::to_extend(message, vec![FORMAT]).expect("all sequences have a known length")
}

/// Returns the message, and the bytes that follow it.
fn decode<T: serde::de::DeserializeOwned>(bytes: &[u8]) -> Result<(T, &[u8]), EngineError> {
    let decoded = match bytes.split_first() {
        Some((&FORMAT, rest)) => postcard::take_from_bytes(rest).map_err(|error| error.to_string()),
        Some((other, _)) => Err(format!("its format is {other}, not {FORMAT}")),
        None => Err("it is empty".to_owned()),
    };
    decoded.map_err(EngineError::Format)
}

/// Evaluates a request on a share of the source's own stored and open traces. This blocks for up to the request's time
/// limit, and does not call [`Source::evaluate`].
///
/// # Errors
///
/// If the store fails, or the request is not valid.
pub fn evaluate<S: Source + ?Sized>(
    source: &S,
    request: &Request,
    share: Share<'_>,
) -> Result<Partial, EngineError> {
    let allowance = request.allowance(source.query_memory());
    Node::new(&source, share, request.time_limit, allowance).evaluate(&request.kind)
}

impl Node<'_> {
    fn evaluate(mut self, kind: &Kind) -> Result<Partial, EngineError> {
        if let Some(reason) = self.source.missing_spans() {
            self.report.warn(reason);
        }
        let data = match kind {
            Kind::Search(search) => Data::Hits(search.evaluate(&mut self)?),
            Kind::Metrics(metrics) => Data::Tables(metrics.evaluate(&mut self)?),
            Kind::Tags(tags) => Data::Tags(tags.evaluate(&mut self)?),
            Kind::Services => Data::Names(names::local_services(&mut self)?),
            Kind::Operations(service, kind) => {
                Data::Names(names::local_operations(&mut self, service, *kind)?)
            }
            Kind::Trace(fetch) => {
                let fetched = fetch.evaluate(&self)?;
                if self.share.has_stored(fetch.trace) && self.source.store().may_lack(fetch.trace) {
                    self.report.warn(
                        "Spans of this trace may be missing, because stored data is damaged.",
                    );
                }
                Data::Trace(Box::new(fetched))
            }
        };
        Ok(Partial {
            data: if self.report.needs_memory() {
                Data::Nothing
            } else {
                data
            },
            report: self.report,
        })
    }
}

/// Passes a request to the source, which may be a cluster.
fn ask(source: &dyn Source, kind: Kind) -> Result<Partial, Error> {
    ask_within(source, kind, source.time_limit())
}

/// Asks as a small query, and again as the large one if the result does not fit.
fn ask_within(source: &dyn Source, kind: Kind, time_limit: Duration) -> Result<Partial, Error> {
    let (memory, began) = (source.query_memory(), Instant::now());
    let mut request = Request {
        kind,
        time_limit,
        allowance: Some(memory.allowance(true)),
    };
    let trial = source.evaluate(&request)?;
    if !trial.report.needs_memory() {
        return Ok(trial);
    }
    drop(trial);
    memory.enlarge((time_limit / 2).saturating_sub(began.elapsed()))?;
    request.allowance = Some(memory.allowance(false));
    request.time_limit = time_limit
        .saturating_sub(began.elapsed())
        .max(time_limit / 4);
    Ok(source.evaluate(&request)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_carries_its_part_of_the_allowance() {
        let request = Request {
            kind: Kind::Services,
            time_limit: Duration::from_secs(1),
            allowance: Some(QueryMemory::new(192_000).allowance(true)),
        };
        let current = request.for_one_of(2).to_bytes();
        assert_eq!(current[..5], [FORMAT, 3, 1, 0, 1]);
        let allowance = Request::from_bytes(&current).unwrap().allowance.unwrap();
        assert_eq!((allowance.result_bytes, allowance.is_trial), (500, true));
    }
}
