//! The arrival of a frame piece by piece, which tonic hides: it returns only whole messages.

use crate::proto;
use http_body_util::BodyExt;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use tonic::body::Body;
use tonic::codegen::{BoxFuture, Service, http};
use tonic::server::NamedService;
use tonic::transport::{Channel, Error};
use tonic::{Status, Streaming};

/// Whether bytes of an HTTP body have arrived since the last look. It is an extension of the request or response.
#[derive(Clone, Default)]
pub(crate) struct Pieces(Arc<AtomicBool>);

impl Pieces {
    fn observe(extensions: &mut http::Extensions, body: Body) -> Body {
        let pieces = Pieces::default();
        extensions.insert(pieces.clone());
        Body::new(body.map_frame(move |piece| {
            pieces.0.store(true, Relaxed);
            piece
        }))
    }

    /// The pieces of the body that belongs to `extensions`.
    pub(crate) fn of(extensions: &http::Extensions) -> Self {
        extensions.get().cloned().unwrap_or_default()
    }

    /// The next frame of the observed body. Calls `incomplete` whenever bytes have arrived that do not complete it.
    pub(crate) async fn next_frame(
        &self,
        frames: &mut Streaming<proto::Frame>,
        mut incomplete: impl FnMut(),
    ) -> Result<Option<proto::Frame>, Status> {
        let mut frame = pin!(frames.message());
        poll_fn(|cx| {
            // The body is read within this call, so no piece arrives between it and the look.
            let polled = frame.as_mut().poll(cx);
            if self.0.swap(false, Relaxed) && polled.is_pending() {
                incomplete();
            }
            polled
        })
        .await
    }
}

/// A server whose requests have [`Pieces`].
#[derive(Clone)]
pub(crate) struct ObservedServer<S>(pub(crate) S);

impl<S: NamedService> NamedService for ObservedServer<S> {
    const NAME: &'static str = S::NAME;
}

impl<S: Service<http::Request<Body>>> Service<http::Request<Body>> for ObservedServer<S> {
    type Response = S::Response;
    type Error = S::Error;
    type Future = S::Future;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> S::Future {
        let (mut head, body) = request.into_parts();
        let body = Pieces::observe(&mut head.extensions, body);
        self.0.call(http::Request::from_parts(head, body))
    }
}

/// A channel whose responses have [`Pieces`].
pub(crate) struct ObservedChannel(pub(crate) Channel);

impl Service<http::Request<Body>> for ObservedChannel {
    type Response = http::Response<Body>;
    type Error = Error;
    type Future = BoxFuture<Self::Response, Error>;

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<Result<(), Error>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let response = self.0.call(request);
        Box::pin(async move {
            let (mut head, body) = response.await?.into_parts();
            let body = Pieces::observe(&mut head.extensions, body);
            Ok(http::Response::from_parts(head, body))
        })
    }
}
