//! The layers around a file's messages: compression, length prefixes and text encodings.

use std::io::Read;

use flate2::read::MultiGzDecoder;

/// The longest content of a compressed file. All of it is held in memory.
const UNPACKED_BYTES_MAX: u64 = 2 << 30;

/// The messages of a file, one after another: protobuf, or JSON in UTF-8.
pub(crate) fn unpack(content: Vec<u8>) -> Result<Vec<u8>, String> {
    let mut content = decompressed(&content, UNPACKED_BYTES_MAX)?.unwrap_or(content);
    if let Some(messages) = length_prefixed(&content) {
        // The OpenTelemetry collector's file exporter compresses each message by itself.
        let mut joined = Vec::with_capacity(content.len());
        for message in messages {
            let left = UNPACKED_BYTES_MAX.saturating_sub(joined.len() as u64);
            joined.extend_from_slice(decompressed(message, left)?.as_deref().unwrap_or(message));
        }
        content = joined;
    }
    match content[..] {
        [0xef, 0xbb, 0xbf, ..] => Ok(content.split_off(3)),
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] | [b'{' | b'[', 0, ..] | [0, b'{' | b'[', 0, ..] => {
            let text = quorate_process::text::decode(&content);
            text.map(String::into_bytes)
                .map_err(|error| error.to_string())
        }
        [b'P', b'K', 3, 4, ..] => Err("the file is a ZIP archive: extract it first".to_owned()),
        _ => Ok(content),
    }
}

/// The content of gzip or zstd data; `None` for other data.
fn decompressed(data: &[u8], max_bytes: u64) -> Result<Option<Vec<u8>>, String> {
    let damaged = |error| format!("the compressed data is damaged or incomplete: {error}");
    let decoder: Box<dyn Read> = match data {
        [0x1f, 0x8b, 8, ..] => Box::new(MultiGzDecoder::new(data)),
        [0x28, 0xb5, 0x2f, 0xfd, ..] => Box::new(zstd::Decoder::new(data).map_err(damaged)?),
        _ => return Ok(None),
    };
    let mut content = Vec::new();
    let read = decoder.take(max_bytes + 1).read_to_end(&mut content);
    match read.map_err(damaged)? as u64 > max_bytes {
        true => Err("the file has more than 2 GiB when decompressed: split it".to_owned()),
        false => Ok(Some(content)),
    }
}

/// The messages of a file that has a length of four bytes before each.
fn length_prefixed(content: &[u8]) -> Option<Vec<&[u8]>> {
    let mut messages = Vec::new();
    let mut rest = content;
    while !rest.is_empty() {
        let (length, after) = rest.split_first_chunk()?;
        let (message, after) = after.split_at_checked(u32::from_be_bytes(*length) as usize)?;
        messages.push(message);
        rest = after;
    }
    Some(messages)
}

#[cfg(test)]
mod tests {
    use flate2::{Compression, read::GzEncoder};

    use crate::file::parse;

    /// One `ResourceSpans` with one span.
    fn resource(name: &str) -> String {
        let ids = format!(r#""traceId":"{:032x}","spanId":"{:016x}""#, 1, 1);
        format!("{{\"scopeSpans\":[{{\"spans\":[\r\n{{{ids},\"name\":\"{name}\"}}]}}]}}")
    }

    fn message(name: &str) -> String {
        format!("{{\"resourceSpans\":[{}]}}\r\n", resource(name))
    }

    #[test]
    fn traces_are_read_as_shells_and_exporters_save_them() {
        const NAME: &str = "größer 📈";
        let text = message(NAME);
        let marked = format!("\u{feff}{text}");
        let utf_16 = |text: &str, bytes: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(bytes).collect()
        };
        let mut gzip = Vec::new();
        let mut encoder = GzEncoder::new(marked.as_bytes(), Compression::fast());
        std::io::copy(&mut encoder, &mut gzip).unwrap();
        let zstd = zstd::encode_all(text.as_bytes(), 1).unwrap();
        let cut = parse(gzip[..gzip.len() / 2].to_vec()).unwrap_err();
        assert!(cut.contains("damaged or incomplete"), "{cut}");
        for file in [
            utf_16(&marked, u16::to_le_bytes),
            utf_16(&marked, u16::to_be_bytes),
            utf_16(&text, u16::to_le_bytes),
            utf_16(&text, u16::to_be_bytes),
            marked.clone().into_bytes(),
            gzip,
            // opentelemetry-collector-contrib#44077, #38250
            [&(zstd.len() as u32).to_be_bytes()[..], &zstd].concat(),
            zstd,
            // opentelemetry-java#6749
            resource(NAME).into_bytes(),
        ] {
            let shown = file.escape_ascii().to_string();
            let batch = parse(file).expect(&shown);
            let names: Vec<_> = batch.spans().map(|span| span.name).collect();
            assert_eq!(names, [NAME], "{shown}");
        }
    }

    #[test]
    fn protobuf_that_begins_like_json_is_read() {
        let protobuf = |length| parse(message(&"x".repeat(length)).into()).unwrap();
        let mut files = (1..128).map(|length| protobuf(length).body().to_vec());
        let file = files.find(|file| file.starts_with(b"\n{")).unwrap();
        assert_eq!(parse(file).unwrap().len(), 1);
    }
}
