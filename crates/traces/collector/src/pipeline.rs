//! The path of a span: from a request through the log into assembly.
//!
//! A request is one record of the log, the bytes as received. When they are durable its spans enter assembly, and the
//! client is answered. Both happen in a task of their own: a client that disconnects does not cancel them.

use std::sync::atomic::{AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use bytes::Bytes;
use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use parking_lot::{Mutex, ReentrantMutex, RwLock};
use quorate_analysis::{History, Patterns};
use quorate_assembly::Millis;
use quorate_cluster::Cluster;
use quorate_intake::{Destination, Refusal, Signal, Sink, Transport};
use quorate_query::engine::MetricsCache;
use quorate_query::{QueryMemory, ServiceGraph, SpanMetrics};
use quorate_storage::{GroupId, RecordLog};
use quorate_trace::wire::{Batch, Limits, Mask, Span};
use quorate_trace_store::TraceStore;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use crate::calls;
use crate::cluster::{IntakeOutbox, Mode};
use crate::config::{Acknowledge, Settings};
use crate::disk::DiskSpace;
use crate::disk_health::{DamageWatch, Durability};
use crate::export::Exports;
use crate::findings;
use crate::held::{Held, memory_of};
use crate::idle::Idle;
use crate::lane::{Lane, Lanes, SpanLog};
use crate::mask::Rules;
use crate::memory::Budget;
use crate::metrics::{Metrics, count};
use crate::pace::Pace;
use crate::positions::Ticket;
use crate::region::Region;
use crate::relay::Relays;
use crate::requests::Requests;
use crate::sample::SamplingClock;
use crate::telemetry::{Tracer, unix_nanos};
use crate::tenants::Tenants;
use crate::waits::Waits;

/// The log's group that requests are written to.
pub(crate) const REQUESTS: GroupId = GroupId(1);

/// When a client that is refused may try again.
const RETRY: Duration = Duration::from_secs(1);

pub(crate) const BUSY: Refusal = Refusal::Busy { retry_after: RETRY };
pub(crate) const UNAVAILABLE: Refusal = Refusal::Unavailable { retry_after: RETRY };

/// How often it is looked for room while what was accepted before is read back.
const ROOM_POLL: Duration = Duration::from_millis(5);

/// The sealers are behind when due traces have been waiting for them without a break for so long.
const BEHIND_MS: u64 = 500;

/// Memory that requests may fill even while the sealers are behind: a quiet window of what one sealer can store.
const BACKLOG_BYTES: u64 = 512 << 20;

/// The process's stage in its lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Stage {
    /// Reads back what was accepted before.
    Recovering,
    /// Takes spans.
    Serving,
    /// Takes no more spans and seals or leaves in the log what is open.
    Stopping,
}

/// Everything that the parts of the collector share.
pub struct Pipeline {
    pub(crate) config: Settings,
    pub log: RecordLog,
    pub assembly: Lanes,
    pub(crate) idle: Idle,
    /// Set before any port is served, if the collector is a node of a cluster.
    pub(crate) cluster: OnceLock<Cluster>,
    /// Set if the node is in AP mode, or was.
    pub(crate) outbox: Option<IntakeOutbox>,
    /// Bytes of spans from before this directory joined its cluster, until they have all reached their owners.
    pub(crate) earlier_bytes: AtomicU64,
    pub(crate) region: Option<Arc<Region>>,
    /// Limits the work that this node does for the queries of its cluster.
    pub(crate) turns: crate::cluster::Turns,
    pub store: Arc<dyn TraceStore>,
    pub requests: Arc<Requests>,
    pub(crate) metrics: Arc<Metrics>,
    pub(crate) disk: DiskSpace,
    pub(crate) damage: DamageWatch,
    pub(crate) durability: Durability,
    /// Memory of requests that are on their way into assembly.
    on_the_way: AtomicU64,
    /// The last time at which a sealer took all due traces.
    caught_up_ms: AtomicU64,
    pub(crate) pace: Pace,
    pub(crate) exports: Exports,
    pub(crate) policies: Mutex<quorate_sampling::Policies>,
    pub(crate) sampling_clock: SamplingClock,
    pub(crate) patterns: Arc<Patterns>,
    /// Replaced as a whole when somebody reads it while it is written.
    pub(crate) history: RwLock<Arc<History>>,
    pub(crate) span_metrics: SpanMetrics,
    pub service_graph: ServiceGraph,
    pub(crate) metrics_cache: MetricsCache,
    pub(crate) budget: Budget,
    pub(crate) query_memory: QueryMemory,
    /// Held by the query that reads an open trace whose parts wait for a sealer. Its view can take as much memory as its spans.
    pub(crate) outgrown_reader: ReentrantMutex<()>,
    pub(crate) mask: Option<Arc<dyn Mask>>,
    pub(crate) relays: Relays,
    pub(crate) tenants: Tenants,
    pub(crate) intake: Arc<quorate_intake::Stats>,
    pub(crate) tracer: Tracer,
    pub(crate) started: Instant,
    pub(crate) runtime: Handle,
    pub(crate) query_waits: Waits,
    stage: AtomicU8,
    /// When all that was accepted before the start had been taken up.
    pub(crate) serving_since: OnceLock<Millis>,
    /// Set before any port is served.
    pub(crate) tls: OnceLock<crate::prepare::PortTls>,
}

/// The components of a pipeline, besides the configuration.
pub struct Parts {
    pub log: RecordLog,
    pub store: Arc<dyn TraceStore>,
    pub exports: Exports,
    pub policies: quorate_sampling::Policies,
    pub history: History,
    pub outbox: Option<IntakeOutbox>,
    pub region: Option<Arc<Region>>,
}

impl Pipeline {
    pub fn new(
        config: Settings,
        parts: Parts,
        budget: Budget,
        mask: Option<Rules>,
        relays: Relays,
        tenants: Tenants,
    ) -> Arc<Self> {
        let assembly = Lanes::new(quorate_assembly::Config {
            quiet_ms: millis(config.assembly.quiet_window()),
            deadline_ms: millis(config.assembly.deadline),
            memory_bytes: config.assembly.memory.as_u64(),
            trace_bytes: trace_bytes(&config),
            ..quorate_assembly::Config::default()
        });
        let service_graph = calls::restored(&config, &*parts.store);
        let metrics = Metrics::new();
        let mask = mask.map(|rules| rules.counted_in(&metrics));
        Arc::new(Pipeline {
            assembly,
            idle: Idle::default(),
            log: parts.log,
            store: parts.store,
            cluster: OnceLock::new(),
            outbox: parts.outbox,
            earlier_bytes: AtomicU64::new(0),
            region: parts.region,
            turns: Default::default(),
            sampling_clock: SamplingClock::default(),
            requests: Arc::default(),
            metrics,
            disk: DiskSpace::new(&config.data.dir, config.data.reserve.as_u64()),
            damage: DamageWatch::default(),
            durability: Durability::default(),
            on_the_way: AtomicU64::new(0),
            caught_up_ms: AtomicU64::new(0),
            pace: Pace::new(config.assembly.quiet),
            exports: parts.exports,
            policies: Mutex::new(parts.policies),
            patterns: Arc::new(config.analysis.clone()),
            history: RwLock::new(Arc::new(parts.history)),
            span_metrics: SpanMetrics::default(),
            service_graph,
            metrics_cache: MetricsCache::new(budget.cache as usize),
            budget,
            query_memory: QueryMemory::new(budget.queries as usize),
            outgrown_reader: ReentrantMutex::new(()),
            mask,
            relays,
            tenants,
            intake: Arc::default(),
            tracer: Tracer::new(config.telemetry.traces_per_minute),
            runtime: Handle::current(),
            query_waits: Waits::new(Handle::current()),
            started: Instant::now(),
            stage: AtomicU8::new(Stage::Recovering as u8),
            serving_since: OnceLock::new(),
            tls: OnceLock::new(),
            config,
        })
    }

    pub(crate) fn stage(&self) -> Stage {
        match self.stage.load(Ordering::Relaxed) {
            0 => Stage::Recovering,
            1 => Stage::Serving,
            _ => Stage::Stopping,
        }
    }

    pub(crate) fn set_stage(&self, stage: Stage) {
        if stage == Stage::Serving {
            let _ = self.serving_since.set(self.now());
        }
        self.stage.store(stage as u8, Ordering::Relaxed);
    }

    /// Milliseconds since the start of the process: what assembly's windows are measured with.
    pub fn now(&self) -> Millis {
        Millis(self.started.elapsed().as_millis() as u64)
    }

    /// Pauses periodic work. In a cluster the pause ends with that of the node's other work: see [`Cluster::next_beat`].
    pub(crate) async fn pause(&self, period: Duration) {
        match self.cluster.get() {
            Some(cluster) => cluster.next_beat(period).await,
            None => tokio::time::sleep(period).await,
        }
    }

    /// Hands the spans of a durable request to assembly.
    pub fn assemble(&self, lane: &Lane, batch: Batch, ticket: Ticket) {
        let held = Held::new(batch, ticket, &self.requests);
        lane.compactor.register(&held);
        let (now, arrivals) = (self.now(), held.arrivals());
        if arrivals.windows(2).any(|two| two[0].trace != two[1].trace) {
            self.requests.remember(now, &held);
        }
        let inserted = lane.assembly.insert(now, arrivals);
        self.idle.wake();
        self.metrics
            .spans_duplicate
            .inc_by(inserted.duplicates as u64);
    }

    /// Whether another region has sent the span.
    pub(crate) fn is_foreign(&self, span: &Span<'_>) -> bool {
        self.region.is_some() && span.origin().is_some()
    }

    /// The longest request after decompression, which is also the longest that the log and the memory are sized for.
    pub(crate) fn request_bytes_max(&self) -> usize {
        let fitted = self.config.intake.fitted(&self.config.assembly);
        fitted.decompressed.as_u64() as usize
    }

    pub(crate) fn is_in_ap_mode(&self) -> bool {
        self.outbox
            .as_ref()
            .is_some_and(|outbox| outbox.mode == Mode::Ap)
    }

    /// The outbox, if requests go through it now. That of a node which is being removed has to run empty.
    pub(crate) fn intake_outbox(&self) -> Option<&IntakeOutbox> {
        let cluster = self.cluster.get().filter(|_| self.is_in_ap_mode())?;
        let is_leaving = cluster
            .table()
            .members()
            .get(&cluster.id())
            .is_some_and(|own| own.is_leaving);
        self.outbox.as_ref().filter(|_| !is_leaving)
    }

    /// Whether a request may enter the outbox, apart from the room in it.
    fn admits_to_outbox(&self) -> Result<(), Refusal> {
        let is_second = (self.cluster.get()).is_some_and(|it| it.check_not_second().is_err());
        match self.stage() == Stage::Serving && !self.disk.is_short() && !is_second {
            true => Ok(()),
            false => Err(UNAVAILABLE),
        }
    }

    /// Returns when the spans are on disk with all their copies, whatever the mode.
    pub(crate) async fn accept_durably(self: &Arc<Self>, batch: Batch) -> Result<(), Refusal> {
        self.admits()?;
        self.begin_accepting(batch)?
            .await
            .unwrap_or(Err(UNAVAILABLE))
    }

    /// Whether any request may enter the log or the ledgers.
    fn admits(&self) -> Result<(), Refusal> {
        match self.cluster.get() {
            _ if self.stage() != Stage::Serving => Err(UNAVAILABLE),
            Some(cluster) => cluster.admits().map_err(|_| UNAVAILABLE),
            None => self.can_write(),
        }
    }

    /// Whether the disk can take more spans.
    fn can_write(&self) -> Result<(), Refusal> {
        match (self.disk.is_short(), self.log.is_congested()) {
            (true, _) => Err(UNAVAILABLE),
            (_, true) => Err(BUSY),
            _ => Ok(()),
        }
    }

    /// Reserves memory for a request, or refuses it.
    pub(crate) fn reserve(self: &Arc<Self>, batch: &Batch) -> Result<Reservation, Refusal> {
        self.can_write()?;
        Reservation::take(self, memory_of(batch)).ok_or(BUSY)
    }

    /// Reserves memory for spans that were accepted before. They are taken even beyond the limit if no others are in
    /// memory, as the limit may have been higher then.
    pub(crate) fn reserve_for_replay(
        self: &Arc<Self>,
        batch: &Batch,
    ) -> Result<Reservation, Refusal> {
        let alone = || Reservation::take(self, 0).filter(|_| self.requests.bytes() == 0);
        let reservation = Reservation::take(self, memory_of(batch));
        reservation.or_else(alone).ok_or(BUSY)
    }

    /// Waits until [`Pipeline::reserve_for_replay`] succeeds.
    pub(crate) fn wait_for_reservation(self: &Arc<Self>, batch: &Batch) -> Reservation {
        loop {
            match self.reserve_for_replay(batch) {
                Ok(reservation) => return reservation,
                Err(_) => std::thread::sleep(ROOM_POLL),
            }
        }
    }

    /// Memory of requests that are on their way into assembly.
    pub(crate) fn on_the_way(&self) -> u64 {
        self.on_the_way.load(Ordering::Relaxed)
    }

    /// The limit on memory as assembly has to keep it, which counts open spans and not the rest of their requests.
    pub(crate) fn memory_for_spans(&self) -> u64 {
        let limit = self.config.assembly.memory.as_u64();
        let (spans, requests) = (self.assembly.bytes(), self.requests.bytes());
        // A request is counted before its spans are. That moment must evict nothing while there is room.
        if spans >= requests || requests <= limit / 4 * 3 {
            return limit;
        }
        (u128::from(limit) * u128::from(spans) / u128::from(requests)) as u64
    }

    /// Records that no due trace waits for a sealer.
    pub(crate) fn note_caught_up(&self) {
        self.caught_up_ms.store(self.now().0, Ordering::Relaxed);
    }

    /// Memory up to which requests are admitted now.
    fn admission_bytes(&self) -> u64 {
        let caught_up_ms = self.caught_up_ms.load(Ordering::Relaxed);
        admission_bytes(
            self.config.assembly.memory.as_u64(),
            self.now().0.saturating_sub(caught_up_ms),
        )
    }

    /// Whether there is hardly room for anything.
    pub(crate) fn is_full(&self) -> bool {
        let taken = self.requests.bytes() + self.on_the_way();
        taken > self.admission_bytes() / 16 * 15
    }

    /// Takes in the collector's own spans, if there is room; nobody waits for them.
    pub(crate) fn take_in(self: &Arc<Self>, body: Bytes) {
        let Ok(batch) = Batch::scan(body, &Limits::NONE) else {
            return;
        };
        if self.admits().is_ok() {
            // A refusal costs only these spans, and is reported where it has its cause.
            let _ = self.begin_accepting(batch);
        }
    }

    /// Begins to accept a request. The task ends when the request may be acknowledged, and continues if the client has
    /// gone.
    #[expect(clippy::disallowed_methods, reason = "a task for each request")]
    fn begin_accepting(
        self: &Arc<Self>,
        batch: Batch,
    ) -> Result<JoinHandle<Result<(), Refusal>>, Refusal> {
        match self.cluster.get().cloned() {
            Some(cluster) => Ok(self
                .runtime
                .spawn(async move { route(&cluster, batch).await })),
            None => {
                let reservation = self.reserve(&batch)?;
                self.log_and_assemble(self.assembly.local(&self.log), batch, reservation, true)
            }
        }
    }

    /// Writes spans to the log of a lane, and hands them to assembly once they are durable. They count as accepted if
    /// they are `new`, and not replayed from another ledger.
    #[expect(clippy::disallowed_methods, reason = "a task for each request")]
    pub(crate) fn log_and_assemble(
        &self,
        lane: Arc<Lane>,
        batch: Batch,
        reservation: Reservation,
        new: bool,
    ) -> Result<JoinHandle<Result<(), Refusal>>, Refusal> {
        let (tell, durable) = oneshot::channel();
        // An error means that the task has gone; the spans are durable all the same.
        let done = Box::new(move || tell.send(()).unwrap_or_default());
        let number = lane.log.append(batch.body().clone(), done);
        let number = number.ok_or(UNAVAILABLE)?;
        Ok(self.runtime.spawn(async move {
            let pipeline = &reservation.pipeline;
            let ticket = lane.positions.ticket(number, batch.body().len());
            let durable = match lane.log {
                SpanLog::Local(_) => pipeline.durability.watch(durable).await,
                // The node that has routed the spans watches them.
                SpanLog::Ledger(_) => durable.await,
            };
            durable.map_err(|_| UNAVAILABLE)?;
            if new {
                let metrics = &pipeline.metrics;
                metrics.spans_accepted.inc_by(batch.len() as u64);
                metrics.bytes_accepted.inc_by(batch.body().len() as u64);
            }
            pipeline.assemble(&lane, batch, ticket);
            Ok(())
        }))
    }
}

async fn route(cluster: &Cluster, batch: Batch) -> Result<(), Refusal> {
    cluster
        .accept(batch)
        .await
        .map_err(|refusal| match refusal {
            quorate_cluster::Refusal::Busy => BUSY,
            _ => UNAVAILABLE,
        })
}

/// Memory for a request on its way into assembly, where its spans are counted one by one. So the bound on
/// memory is kept with any number of requests at once.
pub(crate) struct Reservation {
    pipeline: Arc<Pipeline>,
    bytes: u64,
}

impl Reservation {
    fn take(pipeline: &Arc<Pipeline>, bytes: u64) -> Option<Reservation> {
        let before = pipeline.on_the_way.fetch_add(bytes, Ordering::Relaxed);
        let reservation = Reservation {
            pipeline: Arc::clone(pipeline),
            bytes,
        };
        let limit = pipeline.admission_bytes();
        // Holders keep a copy of what is on the way, and a request may outlive the client that was counted for it.
        let is_crowded = before > pipeline.budget.requests && pipeline.cluster.get().is_some();
        // Given back by its drop if it is too much.
        (pipeline.requests.bytes() + before + bytes <= limit && !is_crowded).then_some(reservation)
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.pipeline
            .on_the_way
            .fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

/// The sink through which the intake server passes requests to the pipeline.
#[derive(Clone)]
pub(crate) struct Ingest(pub(crate) Arc<Pipeline>);

impl Sink for Ingest {
    async fn accept(&self, batch: Batch, _from: Transport) -> Result<(), Refusal> {
        let pipeline = &self.0;
        let begun = Instant::now();
        let metrics = &pipeline.metrics;
        for (reason, spans) in batch.refused().by_reason() {
            count(&metrics.spans_refused, reason, u64::from(spans));
        }
        let repaired = batch.repaired();
        count(&metrics.values_repaired, "text", repaired.texts.into());
        count(&metrics.values_repaired, "other", repaired.values.into());
        if batch.is_empty() {
            return Ok(());
        }
        let outbox = pipeline.intake_outbox();
        match outbox {
            Some(_) => pipeline.admits_to_outbox()?,
            None => pipeline.admits()?,
        }
        let recording = pipeline.tracer.begin("accept", SpanKind::Server);
        let logged_at = unix_nanos();
        let spans = batch.len() as u64;
        if let Some(outbox) = outbox {
            pipeline.durability.watch(outbox.accept(batch)).await?;
        } else if let Some(cluster) = pipeline.cluster.get() {
            // Not in a task of its own: the request counts against `intake.buffered` only while its client waits.
            route(cluster, batch).await?;
        } else {
            let task = pipeline.begin_accepting(batch)?;
            if pipeline.config.intake.acknowledge == Acknowledge::Durable {
                task.await.unwrap_or(Err(UNAVAILABLE))?;
            }
        }
        metrics
            .acknowledge_seconds
            .observe(begun.elapsed().as_secs_f64());
        if let Some(mut recording) = recording {
            recording.step("log and assemble", logged_at);
            recording.attribute("spans", spans);
            pipeline.take_in(recording.end());
        }
        Ok(())
    }

    fn admits(&self) -> Result<(), Refusal> {
        if self.0.intake_outbox().is_some() {
            return self.0.admits_to_outbox();
        }
        self.0.admits()?;
        // Under overload most requests are refused: that must not cost their decompression and scan.
        match self.0.is_full() {
            true => Err(BUSY),
            false => Ok(()),
        }
    }

    fn mask(&self) -> Option<Arc<dyn Mask>> {
        self.0.mask.clone()
    }

    fn serves_tenant(&self, tenant: &[u8]) -> bool {
        self.0.tenants.serves(tenant)
    }

    fn destination(&self, signal: Signal) -> Option<&dyn Destination> {
        self.0.relays.destination(signal)
    }

    fn readiness(&self) -> Result<(), String> {
        findings::accepts_spans(&self.0)
    }
}

/// The memory is for traces that wait for spans. A longer queue before the sealers would not make them faster.
pub fn admission_bytes(memory: u64, behind_ms: u64) -> u64 {
    match behind_ms > BEHIND_MS {
        true => (memory / 2).max(BACKLOG_BYTES).min(memory),
        false => memory,
    }
}

/// Memory for one trace. It is there some times over while a part of the trace is stored.
fn trace_bytes(config: &Settings) -> u64 {
    let (trace, all) = (config.assembly.trace_memory, config.assembly.memory);
    trace.as_u64().min(all.as_u64() / 8)
}

pub(crate) fn millis(duration: Duration) -> u64 {
    duration.as_millis() as u64
}
