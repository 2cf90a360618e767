//! AP mode: a request is acknowledged once it is in the receiving node's outbox, and goes to its owners afterwards.
//!
//! Sealing still needs a majority, so the outbox is all that works in a minority. Owners deduplicate spans by their
//! content, which makes the delivery idempotent.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use quorate_cluster::Cluster;
use quorate_intake::Refusal;
use quorate_process::metrics::Metrics;
use quorate_replication::{AppendError, OpenError, Options, Outbox};
use quorate_trace::wire::{Batch, Limits, encode};
use tokio::time::{sleep, timeout};

use super::{ClusterSettings, Mode};
use crate::config::Settings;
use crate::disk;
use crate::pipeline::{BUSY, Pipeline, UNAVAILABLE};

/// Spans that have waited for longer are reported as delayed.
const USUAL_LAG: Duration = Duration::from_secs(2);

/// How long a node that stops waits for its outbox to be delivered.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

/// The outbox's folder in the data directory.
pub(crate) const FOLDER: &str = "outbox";

pub(super) fn options(capacity_bytes: u64) -> Options {
    let mut options = Options::new(vec!["the owners of the spans".to_owned()]);
    options.capacity_bytes = capacity_bytes;
    options.longest_pause = Duration::from_secs(1);
    options
}

/// The outbox of a node that is in AP mode, or was.
pub struct IntakeOutbox {
    outbox: Outbox,
    pub(crate) mode: Mode,
}

impl IntakeOutbox {
    /// Blocks. A node that has returned to CP mode still delivers what it had accepted.
    pub(crate) fn open(
        config: &Settings,
        settings: &ClusterSettings,
    ) -> Result<Option<Self>, OpenError> {
        let dir = config.data.dir.join(FOLDER);
        if settings.mode == Mode::Cp && !dir.exists() {
            return Ok(None);
        }
        let options = options(disk::queue_bytes(
            &config.data.dir,
            settings.outbox.as_u64(),
        ));
        let (outbox, mode) = (Outbox::open(&dir, options)?, settings.mode);
        Ok(Some(IntakeOutbox { outbox, mode }))
    }

    /// Returns when the spans are on this node's disk.
    pub(crate) async fn accept(&self, batch: Batch) -> Result<(), Refusal> {
        let spans = match batch.refused().total() {
            0 => batch.body().clone(),
            _ => encode(&batch.spans().collect::<Vec<_>>()),
        };
        match self.outbox.append(spans).await {
            Ok(_) => Ok(()),
            Err(AppendError::Full) => Err(BUSY),
            Err(_) => Err(UNAVAILABLE),
        }
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.outbox.is_damaged()
    }

    pub(crate) fn delete_delivered(&self) {
        self.outbox.delete_delivered();
    }

    pub(crate) fn is_full(&self) -> bool {
        self.outbox.backlog().is_full
    }

    pub(crate) fn waiting_bytes(&self) -> u64 {
        self.outbox.backlog().bytes
    }

    /// The bytes that wait, if they take longer than usual.
    pub(crate) fn delayed_bytes(&self) -> u64 {
        let backlog = self.outbox.backlog();
        let has_failed = backlog.replicas.iter().any(|it| it.problem.is_some());
        if has_failed || backlog.lag > USUAL_LAG {
            backlog.bytes
        } else {
            0
        }
    }

    /// Waits a while until the owners have everything.
    pub(crate) async fn flush(&self) {
        let delivered = async {
            while self.waiting_bytes() > 0 {
                sleep(Duration::from_millis(20)).await;
            }
        };
        if timeout(FLUSH_TIMEOUT, delivered).await.is_err() {
            let bytes = self.waiting_bytes();
            tracing::warn!(
                bytes,
                "acknowledged spans stay in the outbox until this node is started again"
            );
        }
    }

    /// Blocks.
    pub(crate) fn close(&self) -> Result<(), String> {
        self.outbox.close().map_err(|error| error.to_string())
    }

    pub(crate) fn metrics(&self, metrics: &mut Metrics) {
        let backlog = self.outbox.backlog();
        metrics.gauge(
            "quorate_cluster_outbox_bytes",
            "Bytes of acknowledged spans that only this node has",
            backlog.bytes,
        );
        metrics.gauge(
            "quorate_cluster_outbox_lag_seconds",
            "How long the oldest spans in the outbox have waited",
            backlog.lag.as_secs(),
        );
    }
}

/// Takes the spans in the outbox to their owners.
pub(crate) async fn deliver_outbox(pipeline: Arc<Pipeline>, cluster: Cluster) -> Infallible {
    let Some(own) = &pipeline.outbox else {
        return std::future::pending().await;
    };
    let (cluster, limit) = (&cluster, pipeline.request_bytes_max());
    let send = |_, batch: quorate_replication::Batch| async move {
        cluster.admits().map_err(|why| why.to_string())?;
        for request in concatenate(batch.items, limit) {
            let spans = Batch::scan(request, &Limits::NONE).map_err(|it| it.to_string())?;
            cluster.accept(spans).await.map_err(|why| why.to_string())?;
        }
        Ok::<(), String>(())
    };
    own.outbox.deliver(send).await
}

/// Joins OTLP messages into fewer of at most `limit` bytes; a longer one stays alone. In protobuf, concatenated messages
/// are one message with the spans of all.
pub(crate) fn concatenate(messages: impl IntoIterator<Item = Bytes>, limit: usize) -> Vec<Bytes> {
    let mut joined: Vec<Vec<u8>> = Vec::new();
    for message in messages {
        match joined.last_mut() {
            Some(last) if last.len() + message.len() <= limit => last.extend_from_slice(&message),
            _ => joined.push(message.into()),
        }
    }
    joined.into_iter().map(Bytes::from).collect()
}
