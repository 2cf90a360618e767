//! The calls between regions: a `PUT` to the query port of any node, with a body in postcard that zstd has compressed.
//!
//! Fields keep their order and new variants go to the end. An incompatible change gets a new path.

use std::io::Read;

use bytes::Bytes;
use quorate_trace::SpanKey;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(super) const PATH: &str = "/api/quorate/regions/exchange/v1";

/// The longest span that is replicated.
pub(super) const SPAN_BYTES_MAX: usize = 64 << 20;

/// The longest request or reply, before and after decompression.
pub(super) const CALL_BYTES_MAX: usize = SPAN_BYTES_MAX + (4 << 20);

/// A random number that changes when a region starts again without its data.
pub(super) type Identity = u64;

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) from: String,
    pub(super) to: String,
    pub(super) identity: Identity,
    pub(super) request: Request,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Only exchanges the identities. A node sends it when it starts.
    Hello,
    /// Items of the sender's outbox, each an OTLP message.
    Batch(quorate_replication::Batch),
    /// Asks how traces differ.
    Compare(Vec<Probe>),
    /// An OTLP message with spans that a comparison has found missing.
    Repair(Bytes),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Reply {
    pub(super) identity: Identity,
    /// One for each probe.
    pub(super) differences: Vec<Difference>,
}

/// What the sender has of one trace.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Probe {
    pub(super) trace: [u8; 16],
    pub(super) digest: u64,
    /// Fingerprints of spans; none until the digests are known to differ.
    pub(super) spans: Vec<u64>,
}

/// `None` if the digests are equal, and otherwise those spans of the probe that the receiver lacks.
pub(super) type Difference = Option<Vec<u64>>;

/// A hash of a span's id and content.
pub fn fingerprint(key: SpanKey) -> u64 {
    xxh3_64_with_seed(key.id.bytes(), key.content)
}

/// A hash of a set of spans. It is a sum, because with XOR a span that occurs twice would cancel itself.
pub fn digest(fingerprints: impl IntoIterator<Item = u64>) -> u64 {
    fingerprints.into_iter().fold(0, u64::wrapping_add)
}

pub(super) fn encode(message: &impl Serialize) -> Result<Bytes, String> {
    let plain = postcard::to_stdvec(message).map_err(|it| it.to_string())?;
    let compressed = zstd::bulk::compress(&plain, 1).map_err(|it| it.to_string())?;
    Ok(compressed.into())
}

pub(super) fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, String> {
    let mut plain = Vec::new();
    let decoder = zstd::stream::Decoder::with_buffer(body);
    let read = decoder.and_then(|it| it.take(CALL_BYTES_MAX as u64 + 1).read_to_end(&mut plain));
    let unreadable = |error: String| format!("not a message of a region: {error}");
    if read.map_err(|it| unreadable(it.to_string()))? > CALL_BYTES_MAX {
        return Err(format!("a message is longer than {CALL_BYTES_MAX} bytes"));
    }
    postcard::from_bytes(&plain).map_err(|it| unreadable(it.to_string()))
}
