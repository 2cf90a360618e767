//! A region as a whole: what its nodes ask each other, and the status and metrics of each. A single collector asks itself.

use quorate_process::task;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_cluster::{NodeId, slot_of};
use quorate_process::metrics::Metrics;
use quorate_trace::TraceId;
use quorate_trace_client::{RegionLink, RegionNode, Regions};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use super::Region;
use super::call::{Difference, Identity, Probe};
use super::compare::differences;
use crate::cluster::ask_about_regions;
use crate::pipeline::Pipeline;

/// A question to a node of the same region. It is encoded with postcard, and its answer as JSON.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Question {
    /// The answer has a [`Difference`] for each probe.
    Compare(Vec<Probe>),
    /// Tells the identity of a peer. This and the following are answered with a [`RegionNode`].
    Meet(String, Identity),
    /// Starts the comparison with all peers again.
    Rewind,
    Status,
}

/// Runs work that blocks on a thread of its own.
pub(super) async fn blocking<T: Send + 'static, E: Display + Send + 'static>(
    work: impl FnOnce() -> Result<T, E> + Send + 'static,
) -> Result<T, String> {
    let result = task::spawn_blocking(work)
        .await
        .map_err(|it| it.to_string())?;
    result.map_err(|it| it.to_string())
}

/// Answers a question from this node's own data; blocks.
pub(crate) fn respond(pipeline: &Pipeline, question: &Question) -> Result<Bytes, String> {
    let region = || {
        pipeline
            .region
            .as_ref()
            .ok_or("it was started without --region")
    };
    let json = match question {
        Question::Compare(probes) => {
            serde_json::to_vec(&differences(&*pipeline.store, probes).map_err(|it| it.to_string())?)
        }
        Question::Meet(..) | Question::Rewind | Question::Status => {
            let region = region()?;
            for name in region.peers.iter().map(|peer| &peer.settings.name) {
                match question {
                    Question::Meet(peer, identity) if peer == name => {
                        region.cursors.meet(name, *identity)
                    }
                    Question::Rewind => region.cursors.rewind(name),
                    _ => {}
                }
            }
            serde_json::to_vec(&region.status(pipeline))
        }
    };
    json.map(Bytes::from).map_err(|it| it.to_string())
}

/// Asks a node of the cluster, or this collector.
async fn ask<T: DeserializeOwned>(
    pipeline: &Arc<Pipeline>,
    node: Option<NodeId>,
    question: Question,
) -> Result<T, String> {
    let json = match node.zip(pipeline.cluster.get()) {
        Some((node, cluster)) if node != cluster.id() => {
            ask_about_regions(pipeline, cluster, node, question).await?
        }
        _ => {
            let pipeline = Arc::clone(pipeline);
            blocking(move || respond(&pipeline, &question)).await?
        }
    };
    serde_json::from_slice(&json).map_err(|it| it.to_string())
}

/// Compares each trace at a node that has it.
pub(super) async fn compare(
    pipeline: &Arc<Pipeline>,
    probes: Vec<Probe>,
) -> Result<Vec<Difference>, String> {
    let Some(cluster) = pipeline.cluster.get() else {
        return ask(pipeline, None, Question::Compare(probes)).await;
    };
    let table = cluster.table();
    let covers: Vec<_> = table
        .slots()
        .map(|slot| table.cover(slot, None, |node| cluster.is_reachable(node)))
        .collect();
    let mut all = vec![None; probes.len()];
    let mut shares: BTreeMap<Option<NodeId>, (Vec<usize>, Vec<Probe>)> = BTreeMap::new();
    for (at, probe) in probes.into_iter().enumerate() {
        let slot = TraceId::new(probe.trace).map_or(0, slot_of);
        let cover = covers.get(usize::from(slot)).filter(|cover| cover.is_whole);
        let cover = cover.ok_or("some stored traces are on no node that can be reached")?;
        // If that node has only a part of the slot, some spans are sent again for nothing.
        let (places, probes) = shares.entry(cover.nodes.first().copied()).or_default();
        places.push(at);
        probes.push(probe);
    }
    let asked = shares
        .into_iter()
        .map(|(node, (places, probes))| async move {
            (
                places,
                ask::<Vec<Difference>>(pipeline, node, Question::Compare(probes)).await,
            )
        });
    for (places, answer) in join_all(asked).await {
        for (at, difference) in places.into_iter().zip(answer?) {
            all[at] = difference;
        }
    }
    Ok(all)
}

impl Region {
    pub(super) fn identity(&self, pipeline: &Pipeline) -> Identity {
        match pipeline.cluster.get() {
            Some(cluster) => xxh3_64(cluster.name().as_bytes()),
            None => self.cursors.own_identity(),
        }
    }

    /// Tells all nodes if a peer has a new identity. One that misses this notices it in its own next call.
    pub(super) async fn met(&self, pipeline: &Arc<Pipeline>, name: &str, identity: Identity) {
        let is_peer = self.peers.iter().any(|peer| peer.settings.name == name);
        if is_peer && !self.cursors.knows(name, identity) {
            self.ask_all(pipeline, Question::Meet(name.to_owned(), identity))
                .await;
        }
    }

    /// Asks every node a question that is answered with its status.
    pub(super) async fn ask_all(&self, pipeline: &Arc<Pipeline>, question: Question) -> Regions {
        let mut nodes =
            std::collections::BTreeSet::from([pipeline.cluster.get().map(|it| it.id())]);
        if let Some(cluster) = pipeline.cluster.get() {
            nodes.extend(cluster.table().members().keys().copied().map(Some));
        }
        let asked = nodes.into_iter().map(|node| {
            let answer = ask::<RegionNode>(pipeline, node, question.clone());
            async move {
                let mut status = answer.await.unwrap_or_else(|problem| {
                    let mut silent = RegionNode::default();
                    silent.problem = Some(problem);
                    silent
                });
                status.node = node.map(|node| node.0);
                status
            }
        });
        let mut regions = Regions::default();
        regions.region.clone_from(&self.name);
        regions.nodes = join_all(asked).await;
        regions
    }

    fn status(&self, pipeline: &Pipeline) -> RegionNode {
        let (backlog, mut node) = (self.outbox.backlog(), RegionNode::default());
        node.outbox_bytes = backlog.bytes;
        node.lag_seconds = backlog.lag.as_secs();
        node.outbox_full = backlog.is_full;
        node.skipped_spans = self.skipped_spans.load(Ordering::Relaxed);
        node.received_spans = self.received_spans.load(Ordering::Relaxed);
        node.concurrent_merges = self.concurrent_merges.load(Ordering::Relaxed);
        for (peer, replica) in self.peers.iter().zip(backlog.replicas) {
            let mut link = RegionLink::default();
            link.region.clone_from(&peer.settings.name);
            link.waiting_items = backlog.last - replica.acknowledged;
            link.compared = self.cursors.get(&link.region).position >= pipeline.store.position();
            link.repaired_spans = peer.repaired_spans.load(Ordering::Relaxed);
            link.problem = peer.problem.lock().clone().or(replica.problem);
            node.peers.push(link);
        }
        node
    }

    pub(crate) fn metrics(&self, pipeline: &Pipeline, metrics: &mut Metrics) {
        let node = self.status(pipeline);
        metrics.gauge(
            "quorate_region_outbox_bytes",
            "Bytes of spans that wait for other regions",
            node.outbox_bytes,
        );
        metrics.gauge(
            "quorate_region_outbox_lag_seconds",
            "How long the oldest spans in the outbox have waited",
            node.lag_seconds,
        );
        metrics.counter(
            "quorate_region_skipped_spans",
            "Spans that were offered to a full outbox, and are left to the comparison",
            node.skipped_spans,
        );
        metrics.counter(
            "quorate_region_received_spans",
            "Spans that other regions have sent",
            node.received_spans,
        );
        metrics.counter(
            "quorate_region_concurrent_merges",
            "Revisions that merged concurrent versions of a trace",
            node.concurrent_merges,
        );
        let by_peer = |value: fn(&RegionLink) -> u64| {
            node.peers
                .iter()
                .map(move |link| ([("region", link.region.clone())], value(link)))
        };
        metrics.gauges(
            "quorate_region_failing",
            "1 while the latest call to a region has failed",
            by_peer(|link| link.problem.is_some().into()),
        );
        metrics.counters(
            "quorate_region_repaired_spans",
            "Spans that were sent because a comparison found them missing",
            by_peer(|link| link.repaired_spans),
        );
    }
}
