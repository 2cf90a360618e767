//! Bytes from a peer: either they are refused, or they are a message whose encoding decodes to itself. The entries of an append
//! are read as prost reads them, and a record that copies their bytes has the same entries.
#![no_main]

use bytes::{Bytes, BytesMut};
use libfuzzer_sys::fuzz_target;
use quorate_raft::{Message, Record};
use quorate_replicated::wire::{batches, decode_entries, format};
use quorate_wire::Wire;
use quorate_wire::protobuf::read;

/// The fields of an append, for prost.
#[derive(Clone, PartialEq, prost::Message)]
struct Append {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(message, optional, tag = "2")]
    prev: Option<format::Position>,
    #[prost(message, repeated, tag = "3")]
    entries: Vec<format::Entry>,
    #[prost(uint64, tag = "4")]
    commit: u64,
}

fuzz_target!(|data: &[u8]| {
    let data = Bytes::copy_from_slice(data);
    let expected = read(data.clone()).and_then(|mut append: Append| {
        let entries = decode_entries::<Bytes>(std::mem::take(&mut append.entries))?;
        Ok((append, entries))
    });
    assert_eq!(batches::read_with_entries(3, &data).ok(), expected.ok());

    let Ok(message) = Message::<Bytes>::decode(data.clone()) else {
        return;
    };
    let mut encoded = BytesMut::new();
    message.encode(&mut encoded);
    assert_eq!(
        Message::<Bytes>::decode(encoded.split().freeze()).as_ref(),
        Ok(&message)
    );
    if let Message::Append { prev, entries, .. } = message {
        let after = prev.index;
        let record = Record::Append { after, entries };
        record.encode_from(&data, &mut encoded);
        assert_eq!(Record::<Bytes>::decode(encoded.freeze()), Ok(record));
    }
});
