//! The encoding of a watch's responses.

use futures_util::{FutureExt, StreamExt, stream};
use prost::Message;
use quorate_etcd::internals::frames;
use quorate_etcd_core::pb::WatchResponse;
use tonic::{Code, Status};

fn response(bytes: usize) -> WatchResponse {
    WatchResponse {
        cancel_reason: "x".repeat(bytes),
        ..Default::default()
    }
}

#[test]
fn an_idle_stream_keeps_no_memory_of_its_responses() {
    let responses = stream::iter([Ok(response(1 << 20))]).chain(stream::pending());
    let mut body = frames(responses.boxed());
    let frame = body.next().now_or_never().unwrap().unwrap().unwrap();
    assert!(body.next().now_or_never().is_none());
    let data = frame.into_data().unwrap();
    assert!(data.is_unique() && data[5..] == response(1 << 20).encode_to_vec());
}

#[test]
fn ready_responses_share_a_frame_and_precede_the_error() {
    let responses = [
        Ok(response(1)),
        Ok(response(1)),
        Err(Status::unavailable("")),
        Ok(response(1)),
    ];
    let body = frames(stream::iter(responses).boxed()).map(Result::unwrap);
    let [data, end] = <[_; 2]>::try_from(body.collect::<Vec<_>>().now_or_never().unwrap()).unwrap();
    let message = [&[0, 0, 0, 0, 3][..], &response(1).encode_to_vec()].concat();
    assert_eq!(data.into_data().unwrap(), message.repeat(2));
    let status = Status::from_header_map(end.trailers_ref().unwrap());
    assert_eq!(status.unwrap().code(), Code::Unavailable);
}
