//! Decompression that ends at a limit.
//!
//! The encodings are those that the OpenTelemetry collector's receiver takes, so that one in front of this
//! server may use any of them. The limit is on what comes out: a window that a frame asks for is memory only as
//! far as something was written to it.

use quorate_process::task;
use std::io::{Cursor, Read};

use bytes::Bytes;
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use snap::raw::decompress_len;

use crate::body::BUSY_RETRY;
use crate::limits::Share;
use crate::problem::Problem;

/// Decompressed between two looks at the limits, and before other requests have their turn.
const CHUNK: usize = 256 << 10;

/// The first chunk of snappy's framing format. Some clients send this format as `snappy`, which names the one
/// without frames; no message begins like this in the other.
const SNAPPY_FRAMES: &[u8] = b"\xff\x06\x00\x00sNaPpY";

/// How a message is compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Encoding {
    Identity,
    Gzip,
    Zlib,
    Zstd,
    Snappy,
    Lz4,
}

/// For `grpc-accept-encoding` and `accept-encoding`.
pub(crate) const SUPPORTED: &str =
    "gzip, zstd, snappy, x-snappy-framed, deflate, zlib, lz4, identity";

impl Encoding {
    /// Of a header's value, if there is one.
    pub(crate) fn parse(value: Option<&http::HeaderValue>) -> Result<Self, Problem> {
        let Some(value) = value else {
            return Ok(Encoding::Identity);
        };
        let text = value.to_str().unwrap_or_default().trim();
        match text.to_ascii_lowercase().as_str() {
            "" | "identity" => Ok(Encoding::Identity),
            "gzip" | "x-gzip" => Ok(Encoding::Gzip),
            // HTTP's "deflate" is the format of zlib (RFC 9110, section 8.4.1.2).
            "deflate" | "zlib" => Ok(Encoding::Zlib),
            "zstd" => Ok(Encoding::Zstd),
            "snappy" | "x-snappy-framed" => Ok(Encoding::Snappy),
            "lz4" => Ok(Encoding::Lz4),
            _ => Err(Problem::Encoding(text.chars().take(40).collect())),
        }
    }

    /// The message that `bytes` are the compressed form of. The share is what this message takes afterwards.
    pub(crate) async fn decompress(
        self,
        bytes: Bytes,
        limit: usize,
        share: &mut Share,
    ) -> Result<Bytes, Problem> {
        let is_framed = bytes.starts_with(SNAPPY_FRAMES);
        let input = Cursor::new(bytes);
        let message = match self {
            Encoding::Identity => return Ok(input.into_inner()),
            Encoding::Gzip => read(&mut MultiGzDecoder::new(input), limit, share).await?,
            Encoding::Zlib => read(&mut ZlibDecoder::new(input), limit, share).await?,
            Encoding::Zstd => {
                let decoder = zstd::stream::read::Decoder::with_buffer(input);
                read(&mut decoder.map_err(corrupt)?, limit, share).await?
            }
            Encoding::Snappy if is_framed => {
                read(&mut snap::read::FrameDecoder::new(input), limit, share).await?
            }
            Encoding::Snappy => snappy_block(input.into_inner(), limit, share).await?,
            Encoding::Lz4 => {
                let mut decoder = lz4::Decoder::new(input).map_err(corrupt)?;
                let message = read(&mut decoder, limit, share).await?;
                // The decoder takes a truncated frame for a complete one.
                decoder.finish().1.map_err(corrupt)?;
                message
            }
        };
        share.shrink_to(message.len());
        Ok(message)
    }
}

async fn read(decoder: &mut impl Read, limit: usize, share: &mut Share) -> Result<Bytes, Problem> {
    let mut out = Vec::new();
    loop {
        let before = out.len();
        // One byte more than the limit, to see that it is exceeded.
        let room = CHUNK.min(limit - before + 1);
        out.resize(before + room, 0);
        let read = read_full(decoder, &mut out[before..])?;
        out.truncate(before + read);
        if out.len() > limit {
            return Err(Problem::Bomb { limit });
        }
        grow(share, read)?;
        if read < room {
            // It may be kept for long.
            out.shrink_to_fit();
            return Ok(out.into());
        }
        tokio::task::yield_now().await;
    }
}

/// Reads until `buffer` is full or the input ends.
fn read_full(decoder: &mut impl Read, buffer: &mut [u8]) -> Result<usize, Problem> {
    let mut filled = 0;
    while filled < buffer.len() {
        match decoder.read(&mut buffer[filled..]).map_err(corrupt)? {
            0 => break,
            read => filled += read,
        }
    }
    Ok(filled)
}

/// Snappy without frames: it says how long the message is, and comes out at once.
async fn snappy_block(bytes: Bytes, limit: usize, share: &mut Share) -> Result<Bytes, Problem> {
    let length = decompress_len(&bytes).map_err(corrupt)?;
    if length > limit {
        return Err(Problem::Bomb { limit });
    }
    grow(share, length)?;
    let decompressed =
        task::spawn_blocking(move || snap::raw::Decoder::new().decompress_vec(&bytes));
    // An error means that the runtime shuts down.
    let message = decompressed.await.map_err(|_| Problem::Broken)?;
    Ok(message.map_err(corrupt)?.into())
}

fn grow(share: &mut Share, bytes: usize) -> Result<(), Problem> {
    let busy = Problem::Busy {
        retry_after: BUSY_RETRY,
    };
    if share.grow(bytes) { Ok(()) } else { Err(busy) }
}

fn corrupt(error: impl std::fmt::Display) -> Problem {
    Problem::Malformed(format!("the message does not decompress: {error}"))
}
