//! The whole cluster as the data source for queries.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_analysis::{History, Patterns};
use quorate_cluster::Health;
use quorate_query::engine::{EngineError, Partial, Request};
use quorate_query::{
    Live, OpenTrace, QueryMemory, SavedServiceGraph, ServiceGraph, Source, SpanMetrics,
    SpanMetricsSnapshot,
};
use quorate_trace::TraceId;
use quorate_trace::wire::Span;
use quorate_trace_store::TraceStore;
use serde::de::DeserializeOwned;

use super::gather::{Failure, Nodes};
use super::respond::{Question, Reply};
use crate::pipeline::Pipeline;
use crate::source::Answers;

/// The time that a node gets for a snapshot of its statistics.
const SNAPSHOT_WAIT: Duration = Duration::from_secs(2);

/// The source for a collector's queries: its cluster if it has one, and otherwise its own traces.
pub(crate) fn source(pipeline: &Arc<Pipeline>) -> Arc<dyn Source> {
    let own = Answers::new(Arc::clone(pipeline));
    match pipeline.cluster.get() {
        None => Arc::new(own),
        Some(cluster) => Arc::new(AllNodes {
            own,
            nodes: Nodes::new(Arc::clone(pipeline), cluster.clone()),
            pipeline: Arc::clone(pipeline),
        }),
    }
}

struct AllNodes {
    own: Answers,
    nodes: Nodes,
    pipeline: Arc<Pipeline>,
}

impl AllNodes {
    /// Adds up the statistics of all nodes. Only the owner of a trace counts its spans, so no copy is counted.
    fn total<T: Default + DeserializeOwned>(
        &self,
        question: &Question,
        merge: fn(&mut T, T),
    ) -> (T, Vec<String>) {
        let table = self.nodes.cluster.table();
        let members = table.members().iter();
        let members = members.filter(|(_, member)| member.health != Health::Joining);
        let asked = members.map(async |(node, _)| {
            let reply = self.nodes.ask(*node, question.clone(), SNAPSHOT_WAIT).await;
            (node.0, reply)
        });
        let (mut total, mut warnings) = (T::default(), Vec::new());
        if !table.is_founded() {
            warnings.push(
                "This node has not reached the majority of its cluster since it started."
                    .to_owned(),
            );
        }
        let Some(replies) = self.pipeline.query_waits.block_on(join_all(asked)) else {
            return (total, vec!["This node is stopping.".to_owned()]);
        };
        for (node, reply) in replies {
            let counted = reply.and_then(|reply| match reply {
                Reply::Json(json) => serde_json::from_slice(&json).map_err(Failure::answered),
                _ => Err(Failure::answered("it answered another question")),
            });
            match counted {
                Ok(counted) => merge(&mut total, counted),
                Err(Failure { reason, .. }) => warnings.push(format!(
                    "The calls that node {node} has counted are missing, because it did not answer: {reason}."
                )),
            }
        }
        (total, warnings)
    }
}

impl Source for AllNodes {
    fn evaluate(&self, request: &Request) -> Result<Partial, EngineError> {
        let is_first = self.nodes.cluster.check_not_second();
        is_first.map_err(|why| EngineError::Unavailable(why.to_string()))?;
        if !self.nodes.cluster.table().is_founded() {
            let reason = "this node has not reached the majority of its cluster since it started";
            return Err(EngineError::Unavailable(reason.to_owned()));
        }
        let stopping = || Err(EngineError::Unavailable("this node is stopping".to_owned()));
        let evaluation = self.nodes.evaluate(request);
        let result = self.pipeline.query_waits.block_on(evaluation);
        result.unwrap_or_else(stopping)
    }

    fn total_span_metrics(&self) -> (SpanMetricsSnapshot, Vec<String>) {
        self.total(&Question::SpanMetrics, SpanMetricsSnapshot::merge)
    }

    fn total_service_graph(&self) -> (SavedServiceGraph, Vec<String>) {
        self.total(&Question::ServiceGraph, SavedServiceGraph::merge)
    }

    fn node(&self) -> Option<u32> {
        Some(self.nodes.cluster.id().0)
    }

    fn query_memory(&self) -> &QueryMemory {
        self.own.query_memory()
    }

    fn store(&self) -> &dyn TraceStore {
        self.own.store()
    }

    fn open(&self, trace: TraceId) -> Option<OpenTrace> {
        self.own.open(trace)
    }

    fn each_open(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool {
        self.own.each_open(each)
    }

    fn each_open_if_all_are_kept(&self, each: &mut dyn FnMut(TraceId, &[Span<'_>])) -> bool {
        self.own.each_open_if_all_are_kept(each)
    }

    fn live(&self) -> Live {
        self.own.live()
    }

    fn patterns(&self) -> Arc<Patterns> {
        self.own.patterns()
    }

    fn history(&self) -> Arc<History> {
        self.own.history()
    }

    fn span_metrics(&self) -> &SpanMetrics {
        self.own.span_metrics()
    }

    fn service_graph(&self) -> &ServiceGraph {
        self.own.service_graph()
    }
}
