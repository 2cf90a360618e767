//! The layers around a file's messages: compression, length prefixes and text encodings.

use std::io::{ErrorKind, Read};

use flate2::read::MultiGzDecoder;

const GZIP: &[u8] = &[0x1f, 0x8b, 8];
const ZSTD: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];

/// The messages of a file, one after another: protobuf, or JSON in UTF-8. If the file is cut, they end there.
pub(super) fn unpack(
    content: Vec<u8>,
    max_bytes: u64,
    warnings: &mut Vec<String>,
) -> Result<Vec<u8>, String> {
    let mut unpacked = Vec::new();
    let mut content = match decompress(&content, &mut unpacked, max_bytes, warnings)? {
        true => unpacked,
        false => content,
    };
    if let Some((messages, cut_bytes)) = length_prefixed(&content) {
        // The OpenTelemetry collector's file exporter compresses each message by itself.
        let mut joined = Vec::with_capacity(content.len());
        for message in messages {
            if !decompress(message, &mut joined, max_bytes, warnings)? {
                joined.extend_from_slice(message);
            }
        }
        warnings.extend((cut_bytes > 0).then(|| cut_message(cut_bytes)));
        content = joined;
    }
    match content[..] {
        // The reader of JSON repairs invalid UTF-8, which a cut can leave too.
        [0xef, 0xbb, 0xbf, ..] => Ok(content.split_off(3)),
        // UTF-16, which is refused unless it has a byte-order mark.
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{' | b'[', 0, ..] | [0, b'{' | b'[', 0, ..] => {
            // A cut can leave half of a code unit.
            let text = quorate_process::text::decode(&content[..content.len() & !1]);
            text.map(String::into_bytes)
                .map_err(|error| error.to_string())
        }
        [b'P', b'K', 3, 4, ..] => Err("the file is a ZIP archive: extract it first".to_owned()),
        _ => Ok(content),
    }
}

/// The warning about a last message that is incomplete.
pub(super) fn cut_message(bytes: usize) -> String {
    format!("the last {bytes} bytes were left out, because the file ends within a message")
}

/// Appends the content of gzip or zstd data to `out`, which may grow to `max_bytes`. Returns `false` for other data.
fn decompress(
    data: &[u8],
    out: &mut Vec<u8>,
    max_bytes: u64,
    warnings: &mut Vec<String>,
) -> Result<bool, String> {
    let damaged = |error| format!("the compressed data is damaged or incomplete: {error}");
    let decoder: Box<dyn Read> = match data {
        _ if data.starts_with(GZIP) => Box::new(MultiGzDecoder::new(data)),
        _ if data.starts_with(ZSTD) => Box::new(zstd::Decoder::new(data).map_err(damaged)?),
        _ => return Ok(false),
    };
    let left = max_bytes.saturating_sub(out.len() as u64);
    match decoder.take(left + 1).read_to_end(out) {
        Err(error) if error.kind() == ErrorKind::UnexpectedEof => warnings.push(damaged(error)),
        Err(error) => return Err(damaged(error)),
        Ok(read) if read as u64 > left => {
            let mebibytes = max_bytes >> 20;
            return Err(format!(
                "the file has more than {mebibytes} MiB when decompressed: split it"
            ));
        }
        Ok(_) => {}
    }
    Ok(true)
}

/// The messages of a file that has a length of four bytes before each, and the bytes of a last one that is cut.
fn length_prefixed(content: &[u8]) -> Option<(Vec<&[u8]>, usize)> {
    fn split(rest: &[u8]) -> Option<(&[u8], &[u8])> {
        let (length, after) = rest.split_first_chunk()?;
        after.split_at_checked(u32::from_be_bytes(*length) as usize)
    }
    let mut messages = Vec::new();
    let mut rest = content;
    while let Some((message, after)) = split(rest) {
        messages.extend((!message.is_empty()).then_some(message));
        rest = after;
    }
    // Other formats can begin with what looks like a length. A length of up to 128 MiB begins with no text or tag.
    let is_message = |message: &&[u8]| {
        [GZIP, ZSTD, b"\n", b"{"]
            .iter()
            .any(|start| message.starts_with(start))
    };
    let is_cut = || content[0] < 8 && !messages.is_empty() && messages.iter().all(is_message);
    (rest.is_empty() || is_cut()).then_some((messages, rest.len()))
}
