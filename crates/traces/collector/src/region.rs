//! Regions: collectors or clusters that replicate their sealed traces to each other, asynchronously.
//!
//! A region sends the kept spans that its own clients gave it, with a note of their [origin](version::Origin). The
//! receiving region assembles them like late spans, so two versions of a trace merge by the union of their spans. Spans
//! with an origin are always kept, and never enter the outbox or an export: nothing travels in a circle.
//!
//! | file | job |
//! |---|---|
//! | `settings.rs` | the section `[region]` |
//! | `version.rs` | origins, and the version vectors of traces |
//! | `call.rs`, `peer.rs`, `serve.rs` | the calls between regions, and their two ends |
//! | `compare.rs`, `cursors.rs` | finding and sending what the outbox has missed, and how far that has come |
//! | `nodes.rs` | what the nodes of one region ask each other; status and metrics |
//!
//! The origin is in field 391 604 635 of a `ResourceSpans`, which does not change the identity of its spans. It has the
//! region's name and a version vector, which shows whether two versions were concurrent.

pub(crate) mod call;
mod compare;
mod cursors;
mod nodes;
mod peer;
mod serve;
mod settings;
mod version;

use std::borrow::Cow;
use std::convert::Infallible;
use std::error::Error;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures_util::future::join_all;
use quorate_replication::{Options, Outbox};
use quorate_trace::wire::{Batch, Limits, Span, encode, encode_with_origin, encoded_size};
use quorate_trace_store::{Fragment, TraceStore};
use tokio::runtime::Handle;

use crate::cluster::concatenate;
use crate::config::Settings;
use crate::disk;
use crate::pipeline::Pipeline;
use call::{Request, SPAN_BYTES_MAX};
use cursors::Cursors;
use peer::Peer;
use version::{Origin, Version};

pub(crate) use nodes::{Question, respond};
pub(crate) use serve::router;
pub use settings::{RegionPeer, RegionSettings};

/// The name of the sampling decision on a trace that is kept because another region has kept a part of it.
pub(crate) const POLICY: &str = "region";

/// Spans are sent in messages of this size, unless a single one is longer.
const MESSAGE_BYTES: usize = 1 << 20;

/// The part of a large trace from which its version is computed.
const VERSION_BYTES_MAX: usize = 8 << 20;

/// This node's part in the replication between regions.
pub struct Region {
    name: String,
    settings: RegionSettings,
    peers: Vec<Peer>,
    outbox: Outbox,
    cursors: Cursors,
    /// Weak, so that the store's directory is free as soon as the collector has stopped.
    store: Weak<dyn TraceStore>,
    runtime: Handle,
    is_skipping: AtomicBool,
    /// Spans that did not fit into the outbox, and are left to the comparison.
    skipped_spans: AtomicU64,
    /// Spans that other regions have sent, duplicates included.
    received_spans: AtomicU64,
    /// Revisions that merged concurrent versions of a trace.
    concurrent_merges: AtomicU64,
}

impl Region {
    /// Blocks. `None` if the collector is in no region.
    pub(crate) fn open(
        config: &Settings,
        settings: &RegionSettings,
        store: &Arc<dyn TraceStore>,
        runtime: &Handle,
    ) -> Result<Option<Arc<Region>>, Box<dyn Error>> {
        let Some(name) = settings.name.clone() else {
            return Ok(None);
        };
        let dir = config.data.dir.join("region");
        quorate_process::disk::create_private_dir(&dir)?;
        let mut options = Options::new(settings.peers.iter().map(|it| it.name.clone()).collect());
        options.capacity_bytes = disk::queue_bytes(&config.data.dir, settings.outbox.as_u64());
        let peers = settings
            .peers
            .iter()
            .map(|peer| Peer::new(peer.clone(), settings.timeout));
        Ok(Some(Arc::new(Region {
            name,
            settings: settings.clone(),
            peers: peers.collect(),
            outbox: Outbox::open(&dir.join("outbox"), options)?,
            cursors: Cursors::open(dir.join("cursors.json"), store.position())?,
            store: Arc::downgrade(store),
            runtime: runtime.clone(),
            is_skipping: AtomicBool::new(false),
            skipped_spans: AtomicU64::new(0),
            received_spans: AtomicU64::new(0),
            concurrent_merges: AtomicU64::new(0),
        })))
    }

    /// Puts this region's own spans of kept revisions into the outbox, before they are stored; blocks. Returns the
    /// revisions with only those spans, for the exports.
    pub(crate) fn offer<'f>(&self, fragments: &[&'f Fragment]) -> Vec<Cow<'f, Fragment>> {
        let (mut exported, mut messages, mut spans) = (Vec::new(), Vec::new(), 0);
        for fragment in fragments {
            let Ok(batch) = Batch::scan(fragment.spans.clone(), &Limits::NONE) else {
                continue;
            };
            let (own, foreign): (Vec<_>, Vec<_>) =
                batch.spans().partition(|span| span.origin().is_none());
            let origin = self.merge_versions(fragment, &own, &foreign);
            if own.is_empty() {
                continue;
            }
            if !self.peers.is_empty() {
                messages.extend(messages_of(&own, &origin, SPAN_BYTES_MAX));
                spans += own.len() as u64;
            }
            exported.push(match foreign.is_empty() {
                true => Cow::Borrowed(*fragment),
                false => Cow::Owned(Fragment {
                    spans: encode(&own),
                    ..(*fragment).clone()
                }),
            });
        }
        self.append(concatenate(messages, MESSAGE_BYTES), spans);
        exported
    }

    /// Counts the revision if it unites concurrent versions, and returns the origin of its own spans.
    fn merge_versions(
        &self,
        fragment: &Fragment,
        own: &[Span<'_>],
        foreign: &[Span<'_>],
    ) -> Origin {
        let mut version = Version::default();
        if let Some(earlier) = self.earlier_spans(fragment) {
            version.add(&self.name, earlier.spans());
        }
        version.add(&self.name, own.iter().copied());
        if version.partial_cmp(&Version::sent_with(foreign)).is_none() {
            self.concurrent_merges.fetch_add(1, Ordering::Relaxed);
        }
        version.add(&self.name, foreign.iter().copied());
        Origin::new(&self.name, version)
    }

    /// The merge does not depend on versions, so a failure to read these spans is left to the put that follows.
    fn earlier_spans(&self, fragment: &Fragment) -> Option<Batch> {
        let store = self.store.upgrade().filter(|_| fragment.revision > 1)?;
        let stored = store
            .get_part(fragment.trace_id, VERSION_BYTES_MAX)
            .ok()??;
        Batch::scan(stored.spans, &Limits::NONE).ok()
    }

    /// A region must keep sealing while another is down, so it does not wait for room.
    fn append(&self, items: Vec<Bytes>, spans: u64) {
        if items.is_empty() {
            return;
        }
        let appended = join_all(items.into_iter().map(|item| self.outbox.append(item)));
        let refusal = self
            .runtime
            .block_on(appended)
            .into_iter()
            .find_map(Result::err);
        let was_skipping = self.is_skipping.swap(refusal.is_some(), Ordering::Relaxed);
        if let Some(error) = refusal {
            self.skipped_spans.fetch_add(spans, Ordering::Relaxed);
            if !was_skipping {
                tracing::warn!(%error, "traces are not queued for the other regions, which get them from the store later");
            }
        }
    }

    /// Blocks.
    pub(crate) fn close(&self) -> Result<(), String> {
        self.outbox.close().map_err(|error| error.to_string())
    }

    pub(crate) fn waiting_bytes(&self) -> u64 {
        self.outbox.backlog().bytes
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.outbox.is_damaged()
    }

    pub(crate) fn delete_delivered(&self) {
        self.outbox.delete_delivered();
    }
}

/// Delivers the outbox, and compares the stored traces with each peer.
pub(crate) async fn replicate(pipeline: Arc<Pipeline>, region: Arc<Region>) -> Infallible {
    let (pipeline, region) = (&pipeline, &*region);
    let send = |peer: usize, batch| async move {
        let called = region.call(pipeline, &region.peers[peer], Request::Batch(batch));
        called.await.map(drop)
    };
    let peers = 0..region.peers.len();
    let comparing = join_all(peers.map(|peer| compare::run(pipeline, region, peer)));
    tokio::join!(region.outbox.deliver(send), comparing).0
}

/// The spans of a stored revision that no other region has sent.
pub(crate) fn own_spans(spans: Bytes) -> Bytes {
    match Batch::scan(spans.clone(), &Limits::NONE) {
        Ok(batch) if batch.spans().any(|span| span.origin().is_some()) => encode(
            &batch
                .spans()
                .filter(|span| span.origin().is_none())
                .collect::<Vec<_>>(),
        ),
        _ => spans,
    }
}

/// Encodes spans as messages of at most [`MESSAGE_BYTES`], or of one span. Those without an origin get `origin`. A span
/// that would make a message longer than `limit` is reported and left out.
fn messages_of(spans: &[Span<'_>], origin: &Origin, limit: usize) -> Vec<Bytes> {
    if spans.len() > 1 && encoded_size(spans) > MESSAGE_BYTES.min(limit / 2) {
        let (first, second) = spans.split_at(spans.len() / 2);
        return [first, second]
            .iter()
            .flat_map(|half| messages_of(half, origin, limit))
            .collect();
    }
    let message = encode_with_origin(spans, &origin.encode());
    match spans {
        [] => Vec::new(),
        [span] if message.len() > limit => {
            let (trace, bytes) = (span.trace_id, message.len());
            tracing::error!(%trace, bytes, limit, "a span is too long to be replicated between regions");
            Vec::new()
        }
        _ => vec![message],
    }
}
