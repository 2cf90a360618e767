//! Fetching one trace by its id: its sealed and its open spans.

use std::collections::HashSet;

use bytes::Bytes;
use quorate_trace::{TraceId, wire};
use quorate_trace_store::{Summary, excerpt};
use serde::{Deserialize, Deserializer, Serialize};

use super::partial::{Data, as_json};
use super::scan::{Node, parse};
use super::{Answer, EngineError, Kind, ask};
use crate::error::Error;
use crate::source::Source;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Fetch {
    pub(crate) trace: TraceId,
    pub(crate) max_bytes: usize,
    /// Whether an excerpt of a trace above `max_bytes` is wanted. If not, the result is only marked as large.
    pub(crate) cut: bool,
}

/// What is known of a trace. The default is nothing.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Fetched {
    /// Absent while nothing of the trace is sealed.
    #[serde(with = "as_json")]
    pub(crate) sealed: Option<Sealed>,
    /// The phase of the open part, and the milliseconds since its first span arrived.
    pub(crate) open: Option<(Phase, u64)>,
    /// An OTLP `TracesData` message.
    #[serde(with = "as_bytes")]
    pub(crate) spans: Bytes,
    /// The number of spans that the whole trace has, if some may have been left out.
    pub(crate) cut_from: Option<usize>,
    /// Whether the spans were not read, because they exceed the request's limit.
    pub(crate) is_large: bool,
}

/// The sealed part of a trace.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Sealed {
    #[serde(flatten)]
    pub(crate) summary: Summary,
    /// The spans that sampling dropped before it kept the trace.
    pub(crate) dropped_spans: u32,
}

/// [`OpenTrace::phase`](crate::OpenTrace::phase).
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Phase(pub(crate) &'static str);

impl<'de> Deserialize<'de> for Phase {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Phase(match String::deserialize(deserializer)?.as_str() {
            "collecting" => "collecting",
            "sealing" => "sealing",
            _ => "active",
        }))
    }
}

mod as_bytes {
    use bytes::Bytes;
    use serde::{Deserialize, Deserializer, Serializer};

    pub(super) fn serialize<S: Serializer>(bytes: &Bytes, to: S) -> Result<S::Ok, S::Error> {
        to.serialize_bytes(bytes)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<Bytes, D::Error> {
        Vec::deserialize(from).map(Bytes::from)
    }
}

impl Fetch {
    pub(crate) fn run(self, source: &dyn Source) -> Result<Answer<Fetched>, Error> {
        let partial = ask(source, Kind::Trace(self))?;
        let value = match partial.data {
            Data::Trace(fetched) => *fetched,
            _ => Fetched::default(),
        };
        let report = partial.report;
        Ok(Answer { value, report })
    }

    pub(super) fn evaluate(&self, node: &Node<'_>) -> Result<Fetched, EngineError> {
        let (id, store) = (self.trace, node.source.store());
        // The open part is read first, so that spans that are sealed in between are seen twice rather than never.
        let mut open = node
            .share
            .has_open(id)
            .then(|| node.source.open(id))
            .flatten();
        let open_bytes = open.as_ref().map_or(0, |open| open.spans.len());
        let has_stored = node.share.has_stored(id);
        let sealed_bytes = if has_stored { store.size_bytes(id)? } else { 0 };
        let large = Fetched {
            is_large: true,
            ..Fetched::default()
        };
        if !self.cut && open_bytes + sealed_bytes > self.max_bytes {
            return Ok(large);
        }
        let room = self.max_bytes.saturating_sub(open_bytes);
        let stored = match has_stored {
            true => store.get_excerpt(id, room)?,
            false => None,
        };
        // A store may not know sizes, and may stop well before the limit.
        let may_be_cut = stored
            .as_ref()
            .is_some_and(|stored| sealed_bytes > room || stored.spans.len() > room / 2);
        if may_be_cut && !self.cut {
            return Ok(large);
        }
        let mut cut_from = None;
        if may_be_cut || open_bytes > self.max_bytes {
            let sealed = stored.as_ref().map(|one| one.summary.completeness.spans);
            let opened = open.as_mut().map(|one| cut(&mut one.spans, self.max_bytes));
            cut_from = Some(sealed.unwrap_or(0) as usize + opened.transpose()?.unwrap_or(0));
        }
        let spans = match (&stored, &open) {
            (Some(stored), Some(open)) => [&stored.spans[..], &open.spans[..]].concat().into(),
            (Some(stored), None) => stored.spans.clone(),
            (None, Some(open)) => open.spans.clone(),
            (None, None) => Bytes::new(),
        };
        let summary = stored.map(|stored| stored.summary);
        let dropped_spans = match &summary {
            Some(it) if it.revision > 1 && it.decision.is_kept() => store.dropped_spans(id)?,
            _ => 0,
        };
        Ok(Fetched {
            sealed: summary.map(|summary| Sealed {
                summary,
                dropped_spans,
            }),
            open: open.map(|open| (Phase(open.phase), open.age_ms)),
            spans,
            cut_from,
            is_large: false,
        })
    }
}

/// Shortens a message to an excerpt of up to `max_bytes`, or else to its first span. Returns how many spans it had.
fn cut(message: &mut Bytes, max_bytes: usize) -> Result<usize, EngineError> {
    let batch = parse(message.clone())?;
    if message.len() > max_bytes {
        *message = excerpt(1, &|_| Ok(batch.body().clone()), max_bytes)?;
        if message.is_empty() {
            *message = wire::encode(&Vec::from_iter(batch.spans().take(1)));
        }
    }
    Ok(batch.len())
}

impl Fetched {
    pub(super) fn merge(&mut self, other: Fetched) -> Result<(), EngineError> {
        let revision = |fetched: &Fetched| fetched.sealed.as_ref().map(|it| it.summary.revision);
        if revision(&other) > revision(self) {
            self.sealed = other.sealed;
        }
        self.open = self.open.or(other.open);
        self.cut_from = self.cut_from.max(other.cut_from);
        self.is_large |= other.is_large;
        if self.spans.is_empty() {
            self.spans = other.spans;
        } else if !other.spans.is_empty() && other.spans != self.spans {
            let batches = [parse(self.spans.clone())?, parse(other.spans)?];
            let mut seen = HashSet::new();
            let spans = batches.iter().flat_map(|batch| batch.spans());
            let spans: Vec<_> = spans.filter(|span| seen.insert(span.key())).collect();
            self.spans = wire::encode(&spans);
        }
        Ok(())
    }
}
