//! The filter that replaces an invalid `:authority`.

use bytes::BytesMut;
use quorate_etcd::internals::{FRAME_HEADER_BYTES, Filter, HEADERS, PREFACE};
use rand::{Rng, SeedableRng, rngs::StdRng};

fn filtered(input: &[u8], piece: usize) -> Vec<u8> {
    let (mut filter, mut out) = (Filter::default(), BytesMut::new());
    input.chunks(piece).for_each(|it| filter.feed(it, &mut out));
    out.to_vec()
}

/// A request with the encoded `authority`, whose body looks like the request itself.
fn connection(authority: &[u8]) -> Vec<u8> {
    let frame = |kind, body: &[u8]| [&[0, 0, body.len() as u8, kind, 4, 0, 0, 0, 1], body].concat();
    let headers = |authority: &[u8]| {
        frame(
            HEADERS,
            &[b"\x83\x44\x02/a\x41", authority, b"\x40\x02te\x01t"].concat(),
        )
    };
    [
        PREFACE,
        &frame(4, b""),
        &headers(authority),
        &frame(0, &headers(b"\x01#")),
    ]
    .concat()
}

#[test]
fn only_an_invalid_authority_is_replaced() {
    let mut coded = vec![0];
    httlib_huffman::encode(b"http://a:1", &mut coded).unwrap();
    coded[0] = 0x80 + coded.len() as u8 - 1;
    let long = |byte| [&[0x7f, 3][..], &[byte; 130]].concat();
    for piece in [1, 7, 1000] {
        assert_eq!(
            filtered(&connection(&coded), piece),
            connection(b"\x0axxxxxxxxxx")
        );
        assert_eq!(
            filtered(&connection(&long(b'#')), piece),
            connection(&long(b'x'))
        );
        for unchanged in [&connection(b"\x03a:1")[..], b"POST /v3 HTTP/1.1\r\n\r\n"] {
            assert_eq!(filtered(unchanged, piece), unchanged);
        }
    }
}

#[test]
fn damaged_frames_cause_no_panic_however_they_are_divided() {
    let mut rng = StdRng::seed_from_u64(1);
    for _ in 0..20_000 {
        let mut input = connection(b"\x83abc");
        for _ in 0..3 {
            let at = rng.random_range(PREFACE.len() + FRAME_HEADER_BYTES + 2..input.len());
            input[at] = rng.random();
        }
        assert_eq!(
            filtered(&input, rng.random_range(1..20)),
            filtered(&input, 1000)
        );
    }
}
