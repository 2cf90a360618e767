//! Counts the spans that are exported and those that are lost. The SDK's batch processor drops spans without a trace.

use crate::exporter::{Exporter, Loss};
use crate::variables::variable;
use opentelemetry::Context;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{
    BatchConfigBuilder, BatchSpanProcessor, Span, SpanData, SpanExporter, SpanProcessor,
};
use quorate_process::spans::{EXPORT_COUNTS, ExportCounts};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};
use std::time::Duration;

/// The default of `OTEL_BSP_MAX_QUEUE_SIZE` in OpenTelemetry's specification.
const QUEUE_SPANS: usize = 2048;

/// A batch processor that never finds its own queue full.
#[derive(Debug)]
pub(crate) struct Counted {
    batches: BatchSpanProcessor,
    queued: Arc<AtomicUsize>,
    queued_max: usize,
}

#[derive(Debug)]
struct CountedExporter {
    exporter: Exporter,
    queued: Arc<AtomicUsize>,
    /// Only the first failure in a row is logged.
    is_failing: AtomicBool,
}

fn counts() -> &'static ExportCounts {
    EXPORT_COUNTS.get_or_init(ExportCounts::default)
}

impl Counted {
    pub(crate) fn new(exporter: Exporter) -> Self {
        counts();
        let size = variable("OTEL_BSP_MAX_QUEUE_SIZE").and_then(|it| it.parse().ok());
        let queued_max = size.unwrap_or(QUEUE_SPANS);
        let queued = Arc::<AtomicUsize>::default();
        let exporter = CountedExporter {
            exporter,
            queued: queued.clone(),
            is_failing: AtomicBool::new(false),
        };
        let config = BatchConfigBuilder::default().with_max_queue_size(queued_max);
        Counted {
            batches: BatchSpanProcessor::new(exporter, config.build()),
            queued,
            queued_max,
        }
    }
}

impl SpanProcessor for Counted {
    fn on_start(&self, _: &mut Span, _: &Context) {}

    fn on_end(&self, span: SpanData) {
        if !span.span_context.is_sampled() {
            return;
        }
        let with_room = |queued| (queued < self.queued_max).then_some(queued + 1);
        match self.queued.fetch_update(Relaxed, Relaxed, with_room) {
            Ok(_) => self.batches.on_end(span),
            Err(_) => _ = counts().dropped.fetch_add(1, Relaxed),
        }
    }

    fn force_flush(&self) -> OTelSdkResult {
        self.batches.force_flush()
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.batches.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.batches.set_resource(resource);
    }
}

impl SpanExporter for CountedExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let spans = batch.len();
        self.queued.fetch_sub(spans, Relaxed);
        let loss = self.exporter.send(batch);
        let was_failing = self.is_failing.swap(loss.is_some(), Relaxed);
        match &loss {
            None if was_failing => tracing::info!("spans are exported again"),
            Some(Loss { reason, .. }) if !was_failing => {
                tracing::warn!("spans are dropped until the backend accepts them again: {reason}");
            }
            _ => {}
        }
        let dropped = loss.map_or(0, |it| it.spans.min(spans));
        counts()
            .exported
            .fetch_add((spans - dropped) as u64, Relaxed);
        counts().dropped.fetch_add(dropped as u64, Relaxed);
        // The batch processor would only log the loss a second time.
        Ok(())
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}
