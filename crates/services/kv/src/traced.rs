//! A request of a shared stream with its trace context, which the `.proto` files declare as the fields 14 and 15.

use crate::proto::PipelineRequest;
use crate::proto::pipeline_request::Kind;
use bytes::{Buf, BufMut};
use prost::encoding::{self, DecodeContext, WireType};
use prost::{DecodeError, Message};
use quorate::spans::{self, TraceContext};

const TAGS: [u32; 2] = [14, 15];

/// The call that a request of the stream `PipelineAvailable` stands for.
pub(crate) const WRITE_AVAILABLE: &str = "/quorate.kv.v1.Levels/WriteAvailable";

/// The call that a request of the stream `Pipeline` stands for.
pub(crate) fn path_of(request: &PipelineRequest) -> &'static str {
    match request.kind {
        Some(Kind::Write(_)) => "/quorate.kv.v1.Kv/Write",
        _ => "/quorate.kv.v1.Kv/Get",
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Traced<R> {
    pub(crate) request: R,
    /// The values of `traceparent` and `tracestate`. They are read as bytes, so that no value makes the request malformed.
    fields: Option<Box<[Vec<u8>; 2]>>,
}

impl<R> Traced<R> {
    pub(crate) fn without_context(request: R) -> Self {
        let fields = None;
        Traced { request, fields }
    }

    /// `request` with the context of the caller's span, as if it were a call of `path`.
    pub(crate) fn of_caller(request: R, path: &str) -> Self {
        let caller = spans::caller();
        if !caller.is_disabled() {
            quorate_client::note_method(path);
        }
        let context = TraceContext::of(&caller);
        let fields = context.map(|it| Box::new([it.traceparent.into(), it.tracestate.into()]));
        Traced { request, fields }
    }

    /// The span in which a member serves the request, as if it were a call of `path`.
    #[inline]
    pub(crate) fn begin_call(&self, path: &str) -> tracing::Span {
        if !spans::is_enabled() {
            return tracing::Span::none();
        }
        let parent = self.fields.as_deref();
        let parent = parent.and_then(|[parent, state]| TraceContext::new(parent, state));
        spans::rpc::begin_call(path, parent.as_ref())
    }

    fn present(&self) -> impl Iterator<Item = (u32, &Vec<u8>)> {
        let values = self.fields.as_deref().into_iter().flatten();
        TAGS.into_iter()
            .zip(values)
            .filter(|(_, value)| !value.is_empty())
    }
}

impl<R: Message> Message for Traced<R> {
    fn encode_raw(&self, out: &mut impl BufMut) {
        self.request.encode_raw(out);
        for (tag, value) in self.present() {
            encoding::bytes::encode(tag, value, out);
        }
    }

    fn merge_field(
        &mut self,
        tag: u32,
        kind: WireType,
        bytes: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        match TAGS.iter().position(|it| *it == tag) {
            Some(at) if kind == WireType::LengthDelimited => encoding::bytes::merge(
                kind,
                &mut self.fields.get_or_insert_default()[at],
                bytes,
                context,
            ),
            _ => self.request.merge_field(tag, kind, bytes, context),
        }
    }

    fn encoded_len(&self) -> usize {
        let lengths = self
            .present()
            .map(|(tag, value)| encoding::bytes::encoded_len(tag, value));
        self.request.encoded_len() + lengths.sum::<usize>()
    }

    fn clear(&mut self) {
        self.request.clear();
        self.fields = None;
    }
}
