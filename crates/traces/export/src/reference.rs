//! References to traces that wait in the caller's store instead of the queue.
//!
//! A queue that is full takes no more spans. It still has room for a few bytes that say where they are, so that nothing
//! is lost and nobody has to wait for a backend that is slow or down.

use std::error::Error;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_trace::TraceId;

/// Bytes of a reference in a queue.
const BYTES: usize = 24;

/// A reference to the spans that one revision added to a trace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reference {
    pub trace: TraceId,
    /// The revision number.
    pub revision: u32,
    /// The length of the spans, in bytes.
    pub bytes: u32,
}

/// The store that references lead to.
pub trait Source: Send + Sync + 'static {
    /// The spans that a revision added, as an OTLP `TracesData`; `None` if they are not there any more. Blocks.
    ///
    /// # Errors
    ///
    /// If the read fails temporarily. The call is retried.
    fn spans(
        &self,
        trace: TraceId,
        revision: u32,
    ) -> Result<Option<Bytes>, Box<dyn Error + Send + Sync>>;
}

/// A store that has nothing.
#[derive(Debug)]
pub(crate) struct Nothing;

impl Source for Nothing {
    fn spans(&self, _: TraceId, _: u32) -> Result<Option<Bytes>, Box<dyn Error + Send + Sync>> {
        Ok(None)
    }
}

impl Reference {
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(BYTES);
        bytes.put_slice(self.trace.bytes());
        bytes.put_u32_le(self.revision);
        bytes.put_u32_le(self.bytes);
        bytes.freeze()
    }

    pub(crate) fn decode(mut bytes: Bytes) -> Option<Reference> {
        if bytes.len() != BYTES {
            return None;
        }
        Some(Reference {
            trace: TraceId::try_from(&bytes.split_to(16)[..]).ok()?,
            revision: bytes.get_u32_le(),
            bytes: bytes.get_u32_le(),
        })
    }
}
