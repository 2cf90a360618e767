//! One query over the cluster: asking the nodes for their shares, and merging their results.
//!
//! A query runs in rounds. The slots of a node that fails, or that no longer owns them, are divided anew in the next round.
//! Whatever is still missing in the end becomes a warning, which every API passes on.
//!
//! The table may be outdated, so each owner checks that it served its slots before and after the evaluation. Otherwise those
//! slots are read again, or reported as possibly incomplete. A node answers only from its own data, so queries never wait for
//! each other in a cycle.

use quorate_process::task;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use quorate_cluster::{Cluster, NodeId, Slots, Table, slot_of};
use quorate_query::engine::{EngineError, Partial, Request};
use tokio::time::{sleep, timeout};

use super::respond::{Question, Reply, TURN_WAIT, decode, encode, respond};
use super::shares::{Merge, Plan, Share, served};
use crate::pipeline::Pipeline;

/// The longest that a query waits for slots to be handed over.
const HAND_OVER_WAIT: Duration = Duration::from_secs(5);

/// The interval at which the table and the failure detector are consulted during a wait.
const POLL: Duration = Duration::from_millis(25);

/// The most rounds that may leave slots to a further one.
const RETRIES_MAX: u32 = 4;

/// The time that a node gets for its share, even if the query's own has run out.
const WORK_MIN: Duration = Duration::from_secs(1);

/// The time for sending a result.
const TRANSFER_WAIT: Duration = Duration::from_secs(3);

/// Why a node gave no result.
#[derive(Clone, Debug)]
pub(super) struct Failure {
    pub(super) reason: String,
    /// Whether the node is alive, so that its slots will not be handed over.
    has_answered: bool,
}

impl Failure {
    fn silent(reason: impl ToString) -> Self {
        Failure {
            reason: reason.to_string(),
            has_answered: false,
        }
    }

    pub(super) fn answered(reason: impl ToString) -> Self {
        Failure {
            reason: reason.to_string(),
            has_answered: true,
        }
    }
}

/// The nodes of the cluster, as one of them asks them.
pub(super) struct Nodes {
    pipeline: Arc<Pipeline>,
    pub(super) cluster: Cluster,
    /// The version of the table at which a wait for a hand-over ran out. Queries do not wait again until it changes.
    stuck_at: AtomicU64,
}

impl Nodes {
    pub(super) fn new(pipeline: Arc<Pipeline>, cluster: Cluster) -> Self {
        Nodes {
            pipeline,
            cluster,
            stuck_at: AtomicU64::new(u64::MAX),
        }
    }

    /// Asks a node, which may be this one and works for up to `work`.
    pub(super) async fn ask(
        &self,
        node: NodeId,
        question: Question,
        work: Duration,
    ) -> Result<Reply, Failure> {
        let reply = async {
            if node == self.cluster.id() {
                let pipeline = Arc::clone(&self.pipeline);
                let reply = task::spawn_blocking(move || respond(&pipeline, &question));
                return reply.await.map_err(Failure::answered);
            }
            let reply = self.cluster.ask(node, encode(&question)).await;
            decode(&reply.map_err(Failure::silent)?).map_err(Failure::answered)
        };
        // The call to a node that is cut off would not end before the time limit.
        let lost = async {
            while self.cluster.is_reachable(node) {
                sleep(POLL).await;
            }
        };
        let reply = tokio::select! {
            biased;
            () = lost => Err(Failure::silent("it cannot be reached")),
            reply = timeout(TURN_WAIT + work + TRANSFER_WAIT, reply) => {
                reply.unwrap_or_else(|_| Err(Failure::answered("it took too long")))
            }
        };
        match reply? {
            Reply::Failed(reason) => Err(Failure::answered(reason)),
            reply => Ok(reply),
        }
    }

    /// Evaluates a request on all traces of the cluster.
    pub(super) async fn evaluate(&self, request: &Request) -> Result<Partial, EngineError> {
        let (slots, merge) = match request.trace_id() {
            Some(trace) => (Slots::from_iter([slot_of(trace)]), Merge::Spans),
            None if request.is_additive() => (Slots::ALL, Merge::Sum),
            None => (Slots::ALL, Merge::Union),
        };
        let mut query = Query {
            nodes: self,
            request,
            merge,
            began: Instant::now(),
            failures: BTreeMap::new(),
            gaps: Gaps::default(),
            result: Partial::default(),
        };
        let (stored, open) = (slots, slots);
        let (mut wanted, mut rounds) = (Share { stored, open }, 0);
        while !wanted.slots().is_empty() {
            let may_retry = rounds < RETRIES_MAX && query.began.elapsed() < request.time_limit();
            wanted = query.round(wanted, may_retry).await?;
            rounds += 1;
        }
        Ok(query.finish())
    }
}

/// The slots for which an answer is not exact.
#[derive(Default)]
struct Gaps {
    missing: Share,
    moving: Slots,
    uncounted: Slots,
    /// The nodes that could have filled the gaps.
    absent: BTreeSet<NodeId>,
}

/// The state of one query.
struct Query<'q> {
    nodes: &'q Nodes,
    request: &'q Request,
    merge: Merge,
    began: Instant,
    failures: BTreeMap<NodeId, Failure>,
    gaps: Gaps,
    result: Partial,
}

impl Query<'_> {
    fn is_usable(&self, node: NodeId) -> bool {
        self.nodes.cluster.is_reachable(node) && !self.failures.contains_key(&node)
    }

    /// Reads what is wanted, and returns what is left for the next round.
    async fn round(&mut self, wanted: Share, may_retry: bool) -> Result<Share, EngineError> {
        let table = self.after_hand_over(wanted.open).await;
        let shortfall = self.nodes.cluster.shortfall(&table);
        let plan = Plan::new(&table, &shortfall, wanted, self.merge, |node| {
            self.is_usable(node)
        });
        self.note_missing(&table, plan.missing);
        self.gaps.uncounted = self.gaps.uncounted | plan.uncounted;
        let work = self.request.time_limit();
        let work = work
            .saturating_sub(self.began.elapsed())
            .max(WORK_MIN.min(work));
        let request = self.request.clone().with_time_limit(work);
        let request = bytes::Bytes::from(request.for_one_of(plan.shares.len()).to_bytes());
        let asked = plan.shares.iter().map(|(node, share)| {
            let question = Question::Evaluate {
                request: request.clone(),
                share: *share,
                next: table.view().next,
            };
            self.nodes.ask(*node, question, work)
        });
        let replies = join_all(asked).await;
        let served = served(&table, |_| true);
        let mut left = Share {
            open: plan.later,
            ..Share::default()
        };
        for ((node, share), reply) in plan.shares.into_iter().zip(replies) {
            match evaluated(reply)? {
                // The table was outdated. The whole result is void, because a sum cannot be taken apart.
                Ok((_, moved)) if !(moved & served).is_empty() && may_retry && self.may_wait() => {
                    left.add(share);
                    self.after_change_of(&table).await;
                }
                Ok((partial, moved)) => {
                    self.result.merge(partial);
                    self.gaps.moving = self.gaps.moving | moved;
                }
                Err(failure) => {
                    self.failures.insert(node, failure);
                    match may_retry {
                        true => left.add(share),
                        false => self.note_missing(&table, share),
                    }
                }
            }
        }
        // The new owner of a slot may have sealed traces that the node of this round lacked.
        if self.merge != Merge::Sum {
            left.stored = left.slots();
        }
        Ok(left)
    }

    fn may_wait(&self) -> bool {
        let version = self.nodes.cluster.table().view().version;
        self.began.elapsed() < HAND_OVER_WAIT
            && self.nodes.stuck_at.load(Ordering::Relaxed) != version
    }

    /// Waits a moment. Returns `false` if the time for waiting is over.
    async fn pause(&self, table: &Table) -> bool {
        if !self.may_wait() {
            return false;
        }
        sleep(POLL).await;
        if self.began.elapsed() >= HAND_OVER_WAIT {
            let version = table.view().version;
            self.nodes.stuck_at.store(version, Ordering::Relaxed);
        }
        true
    }

    /// The table, once `slots` have owners that have taken them over or the time for waiting is over.
    async fn after_hand_over(&self, slots: Slots) -> Arc<Table> {
        let cluster = &self.nodes.cluster;
        let is_alive = |node| {
            let failure = self.failures.get(&node);
            cluster.is_reachable(node) && failure.is_none_or(|failure| failure.has_answered)
        };
        loop {
            let table = cluster.table();
            if (slots - served(&table, is_alive)).is_empty() || !self.pause(&table).await {
                return table;
            }
        }
    }

    /// Waits for a newer table, but only briefly: the other node's table may be the outdated one.
    async fn after_change_of(&self, table: &Table) {
        for _ in 0..10 {
            let has_changed = self.nodes.cluster.table().view().version > table.view().version;
            if has_changed || !self.pause(table).await {
                return;
            }
        }
    }

    fn note_missing(&mut self, table: &Table, missing: Share) {
        self.gaps.missing.add(missing);
        for slot in missing.slots().iter() {
            let stored = table.history(slot).iter().flat_map(|it| &it.holders);
            let owner = table.view().ledger_of(slot).map(|(_, it)| &it.owner);
            let absent = stored.chain(owner).filter(|node| !self.is_usable(**node));
            let absent: Vec<NodeId> = absent.copied().collect();
            self.gaps.absent.extend(absent);
        }
    }

    /// The result, with a warning for each gap.
    fn finish(mut self) -> Partial {
        let Gaps {
            missing,
            moving,
            uncounted,
            absent,
        } = self.gaps;
        let part = |slots: Slots| match self.merge {
            Merge::Spans => "spans of this trace".to_owned(),
            _ => format!("traces in {} of 256 slots", slots.len()),
        };
        let newest = (missing.open | moving) - missing.stored;
        let mut warnings = Vec::new();
        if !missing.stored.is_empty() {
            let part = part(missing.stored);
            warnings.push(format!(
                "Stored {part} may be missing, because no node that has them answered."
            ));
        }
        if !newest.is_empty() {
            let part = part(newest);
            warnings.push(format!(
                "The newest {part} may be missing, because their owner did not answer or is being replaced."
            ));
        }
        if !uncounted.is_empty() {
            let part = part(uncounted);
            warnings.push(format!(
                "Some {part} are not counted until one node has a copy of all of them."
            ));
        }
        if self.nodes.cluster.is_in_minority() {
            let warning =
                "This node cannot reach the majority of the cluster, which may have newer traces.";
            warnings.push(warning.to_owned());
        }
        let Nodes {
            pipeline, cluster, ..
        } = self.nodes;
        for node in cluster.table().members().keys() {
            let is_unknown = pipeline.is_in_ap_mode() && !cluster.is_reachable(*node);
            if is_unknown || cluster.has_delayed_spans(*node) {
                let id = node.0;
                warnings.push(format!(
                    "Acknowledged spans may be missing while they wait in the outbox of node {id}."
                ));
            }
        }
        for node in absent {
            let failure = self.failures.get(&node);
            let reason = failure.map_or("it cannot be reached", |failure| &failure.reason);
            warnings.push(format!("Node {} did not answer: {reason}.", node.0));
        }
        for warning in warnings {
            self.result.warn(warning);
        }
        self.result
    }
}

/// The result of a node and its slots that changed hands. The outer error ends the query.
fn evaluated(
    reply: Result<Reply, Failure>,
) -> Result<Result<(Partial, Slots), Failure>, EngineError> {
    Ok(match reply {
        Ok(Reply::Evaluated { partial, moved }) => Partial::from_bytes(&partial)
            .map(|partial| (partial, moved))
            .map_err(Failure::answered),
        Ok(Reply::Invalid(problem)) => return Err(EngineError::Query(problem)),
        Ok(_) => Err(Failure::answered("it answered another question")),
        Err(failure) => Err(failure),
    })
}
