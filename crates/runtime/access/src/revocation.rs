//! Ending a response stream when its caller loses a right.

use std::pin::Pin;
use std::task::{Context, Poll};

use axum::body::Body;
use axum::http::HeaderMap;
use bytes::Bytes;
use http_body::{Frame, SizeHint};
use tonic::Status;

use crate::{Caller, Denied, Right};

/// Waits until the rules no longer give `caller` all of `rights`.
pub(crate) async fn revoked(caller: Caller, rights: Vec<Right>) -> Denied {
    let mut changes = caller.access().changes();
    loop {
        if let Err(denied) = rights.iter().try_for_each(|right| caller.require(right)) {
            return denied;
        }
        // The caller owns the sender, so this cannot fail.
        let _ = changes.changed().await;
    }
}

/// A response body that ends with an error once `revoked` is ready.
pub(crate) struct Revocable<F> {
    body: Body,
    /// `None` once the body has been cut off.
    revoked: Option<Pin<Box<F>>>,
    is_grpc: bool,
    has_sent_data: bool,
}

impl<F> Revocable<F> {
    pub(crate) fn new(body: Body, revoked: Pin<Box<F>>, is_grpc: bool) -> Self {
        Revocable {
            body,
            revoked: Some(revoked),
            is_grpc,
            has_sent_data: false,
        }
    }
}

impl<F: Future<Output = Denied>> http_body::Body for Revocable<F> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        let this = self.get_mut();
        let Some(revoked) = &mut this.revoked else {
            return Poll::Ready(None);
        };
        let polled = Pin::new(&mut this.body).poll_frame(cx);
        // The one message of a unary call is always delivered, because its request has had its effect.
        let is_stream = match &polled {
            Poll::Ready(Some(Ok(frame))) if frame.is_data() => {
                std::mem::replace(&mut this.has_sent_data, true)
            }
            Poll::Ready(_) => false,
            Poll::Pending => true,
        };
        if is_stream && let Poll::Ready(denied) = revoked.as_mut().poll(cx) {
            (this.revoked, this.body) = (None, Body::empty());
            return Poll::Ready(Some(last_frame(denied, this.is_grpc)));
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

/// gRPC ends with a status. Plain HTTP has none, so its stream is reset.
fn last_frame(denied: Denied, is_grpc: bool) -> Result<Frame<Bytes>, axum::Error> {
    if !is_grpc {
        return Err(axum::Error::new(denied));
    }
    let mut trailers = HeaderMap::new();
    let added = Status::from(denied).add_header(&mut trailers);
    added.map_err(axum::Error::new)?;
    Ok(Frame::trailers(trailers))
}
