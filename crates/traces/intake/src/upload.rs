//! Draining of an HTTP/1.1 request body before the response is sent.
//!
//! Most clients send all of a request before they read. When the answer comes early and the connection closes,
//! what they find is a broken connection: they never learn that the request was too large, and send it again.
//! So the rest of a body is read and thrown away first.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use http::HeaderMap;
use http::header::EXPECT;
use http_body::{Body, Frame, SizeHint};
use http_body_util::BodyExt;

/// A body that can be thrown away.
pub(crate) struct Upload<B> {
    body: B,
    /// The client sends nothing before it was asked to (`Expect: 100-continue`), which the first poll does.
    waits: bool,
}

impl<B: Body<Data = Bytes> + Unpin> Upload<B> {
    pub(crate) fn new(headers: &HeaderMap, body: B) -> Self {
        Upload {
            body,
            waits: headers.contains_key(EXPECT),
        }
    }

    /// Receives what is left, and keeps nothing of it.
    pub(crate) async fn discard(mut self) {
        if !self.waits {
            while let Some(Ok(_)) = self.body.frame().await {}
        }
    }
}

impl<B: Body + Unpin> Body for Upload<B> {
    type Data = B::Data;
    type Error = B::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<B::Data>, B::Error>>> {
        self.waits = false;
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
