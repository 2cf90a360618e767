//! Sending the messages of the ledger machine to a peer.
//!
//! Messages travel on a gRPC stream, which costs less CPU time than a call for each batch. A stream ends when the messages
//! pause, and the next begins when the peer has confirmed it. This keeps the messages in order, and an idle node has no
//! stream whose failure would make it give up its ledgers.

use crate::Shared;
use crate::call::PAGE_BYTES;
use crate::peers::{CallError, encode};
use bytes::Bytes;
use quorate::NodeId;
use quorate_ledger::{Command, Message};
use std::pin::pin;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, channel};
use tokio::time::{Instant, sleep};

/// A stream ends after a period of this length without messages.
const PERIOD: Duration = Duration::from_millis(250);

/// The longest life of a stream. Its buffers keep the size of its largest envelope.
const STREAM_TIME_MAX: Duration = Duration::from_secs(30);

/// The most messages in one envelope.
const MESSAGES_MAX: usize = 4096;

/// Messages, each with the bytes of its entry if it has one.
type Queue = UnboundedReceiver<(Message, Bytes)>;

/// Sends the messages of `queue` in order, and tells the machine when some may have been lost.
pub(crate) async fn deliver(shared: &Shared, peer: NodeId, mut queue: Queue) {
    while let Some(first) = queue.recv().await {
        if let Err(error) = stream(shared, peer, first, &mut queue).await {
            tracing::debug!(peer = peer.0, %error, "cannot send to a holder");
            while queue.try_recv().is_ok() {}
            shared.engine.command(Command::Disconnected { peer });
        }
    }
}

/// Sends `first` and the messages that follow without a pause, and returns when the peer has received them.
async fn stream(
    shared: &Shared,
    peer: NodeId,
    first: (Message, Bytes),
    queue: &mut Queue,
) -> Result<(), CallError> {
    let (sender, envelopes) = channel(1);
    let end = Instant::now() + STREAM_TIME_MAX;
    let fill = async move {
        let mut period = pin!(sleep(PERIOD));
        let (mut next, mut is_used) = (Some(first), false);
        loop {
            if let Some(first) = next.take() {
                let room = sender.reserve().await;
                let room = room.map_err(|_| CallError::new("the stream has ended"))?;
                let (messages, entries) = batch(first, queue);
                room.send(shared.peers.envelope(peer, encode(&messages), entries));
            }
            tokio::select! {
                biased;
                () = &mut period => {
                    let now = Instant::now();
                    if !std::mem::take(&mut is_used) || now >= end {
                        return Ok(());
                    }
                    period.as_mut().reset(now + PERIOD);
                }
                message = queue.recv() => match message {
                    Some(message) => (next, is_used) = (Some(message), true),
                    None => return Ok(()),
                },
            }
        }
    };
    tokio::try_join!(shared.peers.deliver(peer, envelopes), fill)?;
    Ok(())
}

/// `first` and as many waiting messages as fit into an envelope, and the bytes of the entries among them.
fn batch(first: (Message, Bytes), queue: &mut Queue) -> (Vec<Message>, Vec<Bytes>) {
    let (mut messages, mut entries, mut bytes) = (Vec::new(), Vec::new(), 0);
    let mut next = Some(first);
    while let Some((message, entry)) = next {
        messages.push(message);
        if matches!(message, Message::Append { .. }) {
            bytes += entry.len();
            entries.push(entry);
        }
        let has_room = bytes < 4 * PAGE_BYTES && messages.len() < MESSAGES_MAX;
        next = has_room.then(|| queue.try_recv().ok()).flatten();
    }
    (messages, entries)
}
