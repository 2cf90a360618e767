//! The gRPC framing of `Watch` and `Observe`.
//!
//! Their responses are encoded here, because tonic's encoder keeps a buffer of the size of a stream's longest message until the
//! stream ends. These streams are many, and idle for most of their lives.

use super::Responses;
use crate::errors::Reply;
use axum::http::{HeaderMap, HeaderValue, Request, Response, header};
use bytes::{BufMut, Bytes};
use futures_util::stream::BoxStream;
use futures_util::{Stream, StreamExt, stream};
use http_body::Frame;
use http_body_util::StreamBody;
use prost::Message;
use quorate::protocol::transport::SmallCodec;
use std::task::Poll;
use tonic::body::Body;
use tonic::codec::{Codec, CompressionEncoding};
use tonic::metadata::MetadataValue;
use tonic::{Status, Streaming};

/// Responses that are ready together share a frame until it has this many bytes.
const FRAME_BYTES: usize = 32 << 10;

/// Decodes the messages of a call. Each may have tonic's default of 4 MiB, also after its decompression.
pub(super) fn requests<T: Message + Default + 'static>(
    request: Request<Body>,
) -> Reply<tonic::Request<Streaming<T>>> {
    let encoding = request.headers().get("grpc-encoding");
    let encoding = match encoding.map(HeaderValue::as_bytes) {
        None | Some(b"identity") => None,
        Some(b"gzip") => Some(CompressionEncoding::Gzip),
        Some(_) => {
            let mut status = Status::unimplemented("calls can be compressed only with gzip");
            let accepted = MetadataValue::from_static("gzip,identity");
            (status.metadata_mut()).insert("grpc-accept-encoding", accepted);
            return Err(status);
        }
    };
    let decoder = SmallCodec::<(), T>::default().decoder();
    let request = tonic::Request::from_http(request);
    Ok(request.map(|body| Streaming::new_request(decoder, body, encoding, None)))
}

pub(super) fn respond<T: Message + 'static>(responses: Responses<T>) -> Response<Body> {
    let mut response = Response::new(Body::new(StreamBody::new(frames(responses))));
    let kind = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(header::CONTENT_TYPE, kind);
    response
}

/// The body of a gRPC response. Each frame owns its memory, which is freed when the frame has been sent.
pub fn frames<T: Message>(
    mut responses: BoxStream<'static, Result<T, Status>>,
) -> impl Stream<Item = Result<Frame<Bytes>, Status>> {
    let (mut status, mut has_ended) = (None, false);
    stream::poll_fn(move |cx| {
        let mut data = Vec::new();
        while !has_ended && data.len() < FRAME_BYTES {
            let end = match responses.poll_next_unpin(cx) {
                Poll::Pending if data.is_empty() => return Poll::Pending,
                Poll::Pending => break,
                Poll::Ready(Some(Ok(response))) => append(&response, &mut data).err(),
                Poll::Ready(Some(Err(error))) => Some(error),
                Poll::Ready(None) => Some(Status::ok("")),
            };
            (has_ended, status) = (end.is_some(), end);
        }
        if !data.is_empty() {
            return Poll::Ready(Some(Ok(Frame::data(data.into()))));
        }
        Poll::Ready(status.take().map(|status| {
            let mut trailers = HeaderMap::new();
            status.add_header(&mut trailers)?;
            Ok(Frame::trailers(trailers))
        }))
    })
}

/// A gRPC message follows a byte for compression and four for its length.
fn append(response: &impl Message, data: &mut Vec<u8>) -> Reply<()> {
    let too_long = |_| Status::resource_exhausted("a response would exceed 4 GiB");
    let length = u32::try_from(response.encoded_len()).map_err(too_long)?;
    data.reserve(5 + length as usize);
    data.put_u8(0);
    data.put_u32(length);
    response.encode_raw(data);
    Ok(())
}
