//! The protobuf codec for services whose messages are mostly short.

use prost::Message;
use std::marker::PhantomData;
use tonic::codec::{BufferSettings, Codec};
use tonic_prost::{ProstDecoder, ProstEncoder};

/// Allocators serve blocks up to this size fastest. A buffer grows for a longer message.
const BUFFER_BYTES: usize = 1 << 10;

/// A stream's messages are sent once they have this many bytes, which is tonic's default.
const YIELD_BYTES: usize = 32 << 10;

/// tonic's protobuf codec with buffers of 1 KiB. The default codec allocates two buffers of 8 KiB for each call.
///
/// Select it with `tonic_prost_build::configure().codec_path("quorate::transport::SmallCodec")`.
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
    type Encoder = ProstEncoder<T>;
    type Decoder = ProstDecoder<U>;

    fn encoder(&mut self) -> Self::Encoder {
        ProstEncoder::new(BufferSettings::new(BUFFER_BYTES, YIELD_BYTES))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstDecoder::new(BufferSettings::new(BUFFER_BYTES, YIELD_BYTES))
    }
}
