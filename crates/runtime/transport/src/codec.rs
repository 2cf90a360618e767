//! The protobuf codec for services whose messages are mostly short.

use prost::Message;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{BufferSettings, Codec, EncodeBuf, Encoder};
use tonic_prost::ProstDecoder;

/// Allocators serve blocks up to this size fastest. A buffer grows for a longer message.
const BUFFER_BYTES: usize = 1 << 10;

/// A stream's messages are sent once they have this many bytes, which is tonic's default.
const YIELD_BYTES: usize = 32 << 10;

/// tonic's protobuf codec with buffers of 1 KiB. The default codec allocates two buffers of 8 KiB for each call.
///
/// Select it with `tonic_prost_build::configure().codec_path("quorate::protocol::transport::SmallCodec")`.
#[derive(Debug)]
#[non_exhaustive]
pub struct SmallCodec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for SmallCodec<T, U> {
    fn default() -> Self {
        SmallCodec(PhantomData)
    }
}

impl<T, U> Codec for SmallCodec<T, U>
where
    T: Message + 'static,
    U: Message + Default + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = ExactEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ExactEncoder(PhantomData)
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, YIELD_BYTES))
    }
}

/// Reserves the length of a message before encoding it. A buffer that grows by doubling would be copied, and could end up
/// twice as large as needed; a stream keeps its buffer until it ends.
#[derive(Debug)]
pub struct ExactEncoder<T>(PhantomData<T>);

impl<T: Message> Encoder for ExactEncoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        buffer.reserve(item.encoded_len());
        item.encode_raw(buffer);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER_BYTES, YIELD_BYTES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::poll_fn;
    use tonic::codec::EncodeBody;
    use tonic::codegen::Body;

    #[derive(Clone, PartialEq, Message)]
    struct Event {
        #[prost(bytes = "vec", tag = "1")]
        value: Vec<u8>,
        #[prost(uint64, tag = "2")]
        revision: u64,
    }

    #[tokio::test]
    async fn a_long_message_gets_a_buffer_of_its_own_length() {
        let (value, revision) = (vec![7; 1_000_000], 1);
        let event = Event { value, revision };
        let encoder = SmallCodec::<Event, Event>::default().encoder();
        let messages = tokio_stream::once(Ok(event.clone()));
        let mut body = Box::pin(EncodeBody::new_client(encoder, messages, None, None));
        let frame = poll_fn(|cx| body.as_mut().poll_frame(cx)).await;
        let bytes = frame.unwrap().unwrap().into_data().unwrap();
        assert_eq!(bytes[5..], event.encode_to_vec());
        drop(body);
        let mut buffer = bytes.try_into_mut().unwrap();
        buffer.clear();
        assert!(buffer.try_reclaim(1_000_000) && !buffer.try_reclaim(1_100_000));
    }
}
