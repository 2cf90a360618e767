//! One system call for the HTTP/2 frames of many calls.
//!
//! h2 copies short frames into a buffer, which it writes when it has no more to send. But it does not copy a payload of
//! 256 bytes or more: it writes its buffer and that payload as two slices, and flushes. Each such message would cost a system
//! call and a packet, and wake the other end.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// The most bytes that are gathered. Copying more would cost as much as a system call.
const GATHERED_BYTES_MAX: usize = 32 << 10;

/// A connection for hyper that gathers writes of several slices. They leave with the next write of one slice, or when the
/// connection's task is polled again.
///
/// The first flush after such a write only wakes that task, so the task must read or flush whenever it is polled, as hyper's does.
/// [`serve`](crate::serve) wraps its connections in this type. Wrap them yourself if you call `serve_with_incoming`.
#[derive(Debug)]
pub struct Gathering<S> {
    stream: S,
    gathered: Vec<u8>,
    /// A write is gathered if it has this many slices.
    slices_min: usize,
    /// Whether bytes were gathered since the last flush.
    has_new_bytes: bool,
    /// Whether a flush was reported as done, and is not complete.
    owes_flush: bool,
}

impl<S: AsyncWrite + Unpin> Gathering<S> {
    /// Wraps a connection, above its TLS if it has any.
    pub fn new(stream: S) -> Self {
        Gathering {
            stream,
            gathered: Vec::new(),
            slices_min: 2,
            has_new_bytes: false,
            owes_flush: false,
        }
    }

    /// Like [`Gathering::new`], but gathers writes of one slice too. Use it for many short responses on a runtime with
    /// several threads, which runs the connection's task right after each call that has woken it.
    pub fn all_writes(stream: S) -> Self {
        Gathering {
            slices_min: 1,
            ..Self::new(stream)
        }
    }

    /// Writes the gathered bytes and then `slices`, and returns how many bytes of the latter were written.
    fn write_through(
        &mut self,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.has_new_bytes = false;
        while !self.gathered.is_empty() {
            let mut all = vec![IoSlice::new(&self.gathered)];
            all.extend(slices);
            let written = ready!(Pin::new(&mut self.stream).poll_write_vectored(cx, &all))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            if written < self.gathered.len() {
                self.gathered.drain(..written);
                continue;
            }
            // An idle connection keeps no buffer.
            let gathered = std::mem::take(&mut self.gathered).len();
            if written > gathered {
                return Poll::Ready(Ok(written - gathered));
            }
        }
        match slices {
            [] => Poll::Ready(Ok(0)),
            _ => Pin::new(&mut self.stream).poll_write_vectored(cx, slices),
        }
    }

    fn flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.write_through(cx, &[]))?;
        ready!(Pin::new(&mut self.stream).poll_flush(cx))?;
        self.owes_flush = false;
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Gathering<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        // Reading must not wait for room to write, or two ends with full buffers would wait for each other.
        if self.owes_flush
            && let Poll::Ready(Err(error)) = self.flush(cx)
        {
            return Poll::Ready(Err(error));
        }
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathering<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        if slices.len() < self.slices_min || self.gathered.len() + bytes > GATHERED_BYTES_MAX {
            return self.write_through(cx, slices);
        }
        self.gathered.reserve(bytes);
        for slice in slices {
            self.gathered.extend_from_slice(slice);
        }
        self.has_new_bytes = true;
        Poll::Ready(Ok(bytes))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !std::mem::take(&mut self.has_new_bytes) {
            return self.flush(cx);
        }
        self.owes_flush = true;
        cx.waker().wake_by_ref();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.write_through(cx, &[]))?;
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

impl<S: Connected> Connected for Gathering<S> {
    type ConnectInfo = S::ConnectInfo;

    fn connect_info(&self) -> S::ConnectInfo {
        self.stream.connect_info()
    }
}

#[cfg(test)]
#[allow(clippy::unwrap_used)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use quorate_process::task::SpawnBoxed;
    use std::future::poll_fn;
    use std::time::Duration;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};

    /// Writes like h2: the head of each frame together with its payload, and then a flush.
    async fn send(stream: &mut Gathering<DuplexStream>, frames: &[(Vec<u8>, usize)]) {
        for (frame, head_bytes) in frames {
            let (head, payload) = frame.split_at(frame.len().min(*head_bytes));
            let mut bytes = bytes::Buf::chain(head, payload);
            stream.write_all_buf(&mut bytes).await.unwrap();
            AsyncWriteExt::flush(stream).await.unwrap();
        }
    }

    #[tokio::test]
    async fn single_slices_wait_for_the_next_poll_only_if_all_writes_are_gathered() {
        let wraps = [Gathering::new, Gathering::all_writes];
        for (wrap, early) in wraps.into_iter().zip([&b"ab"[..], b""]) {
            let (near, mut far) = duplex(100);
            let (mut near, mut cx) = (wrap(near), Context::from_waker(std::task::Waker::noop()));
            let mut arrived = |cx: &mut Context<'_>| {
                let mut bytes = [0; 10];
                let mut buffer = ReadBuf::new(&mut bytes);
                let _ = Pin::new(&mut far).poll_read(cx, &mut buffer);
                buffer.filled().to_vec()
            };
            for response in [b"a", b"b"] {
                near.write_all(response).await.unwrap();
                AsyncWriteExt::flush(&mut near).await.unwrap();
            }
            assert_eq!(arrived(&mut cx), early);
            AsyncWriteExt::flush(&mut near).await.unwrap();
            assert_eq!([early, &arrived(&mut cx)].concat(), b"ab");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn all_bytes_arrive_in_order_whether_the_task_then_reads_flushes_or_shuts_down(
            frames in vec((1..20_000_usize, 0..20_usize), 1..8),
            room in 100..50_000_usize,
            end in 0..3,
            gathers_all: bool,
        ) {
            let mut bytes = (0..251).cycle();
            let frame = |(length, head)| (Vec::from_iter(bytes.by_ref().take(length)), head);
            let frames = Vec::from_iter(frames.into_iter().map(frame));
            let sent = Vec::from_iter(frames.iter().flat_map(|(frame, _)| frame.clone()));
            let (near, mut far) = duplex(room);
            let write = async move {
                let mut near = if gathers_all { Gathering::all_writes(near) } else { Gathering::new(near) };
                send(&mut near, &frames).await;
                match end {
                    0 => drop(near.read_u8().await),
                    1 => near.shutdown().await.unwrap(),
                    // Only a wake-up leads to another flush.
                    _ => {
                        let mut is_woken = false;
                        poll_fn(|cx| {
                            if std::mem::replace(&mut is_woken, true) {
                                let _ = Pin::new(&mut near).poll_flush(cx);
                            }
                            Poll::Pending
                        })
                        .await
                    }
                }
            };
            let mut runtime = tokio::runtime::Builder::new_current_thread();
            let runtime = runtime.enable_time().start_paused(true).build().unwrap();
            let mut received = vec![0; sent.len()];
            runtime.handle().spawn_boxed(write);
            runtime.block_on(async {
                let read = tokio::time::timeout(Duration::from_secs(1), far.read_exact(&mut received));
                read.await.unwrap().unwrap();
            });
            prop_assert!(received == sent);
        }
    }
}
