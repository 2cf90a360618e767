//! The dispatcher owns the core's [`Watches`], and fills the queues of all streams.
//!
//! The store's thread passes it each batch. Requests, and watchers that are behind, are served by a task of its own.

use crate::errors::{Reply, timed_out};
use crate::server::Server;
use prost::Message;
use quorate_etcd_core::log::{Accounts, Caller};
use quorate_etcd_core::pb::{self, watch_request};
use quorate_etcd_core::watch::{Outbox, StreamId, Watches};
use quorate_etcd_core::{Change, Result, Slice, View};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{MissedTickBehavior, interval};

/// A stream with this much in its queue gets no further events. Its watchers catch up from the history later.
const QUEUE_BYTES: usize = 1 << 20;

const SLICE: Slice = Slice {
    changes_max: 1000,
    bytes_max: 1 << 20,
};

pub(crate) enum Input {
    Open(StreamId, Queue),
    Request(StreamId, Caller, watch_request::Request),
    /// Some stream is no longer full.
    Room,
    Close(StreamId),
    Tick,
}

/// The dispatcher's end of a stream. Each response is sent with its length.
pub(crate) struct Queue {
    responses: UnboundedSender<(pb::WatchResponse, usize)>,
    bytes: Arc<AtomicUsize>,
}

#[derive(Default)]
struct Queues(HashMap<StreamId, Queue>);

impl Outbox for Queues {
    fn is_full(&self, stream: StreamId) -> bool {
        (self.0.get(&stream)).is_some_and(|it| it.bytes.load(Ordering::SeqCst) >= QUEUE_BYTES)
    }

    fn send(&mut self, stream: StreamId, response: pb::WatchResponse) {
        if let Some(queue) = self.0.get(&stream) {
            let bytes = response.encoded_len() + size_of::<pb::WatchResponse>();
            queue.bytes.fetch_add(bytes, Ordering::SeqCst);
            // If the stream has ended, its `Close` is on the way.
            let _ = queue.responses.send((response, bytes));
        }
    }
}

pub(crate) struct Dispatcher {
    watches: Watches,
    queues: Queues,
    fragment_bytes: usize,
}

impl Dispatcher {
    pub(crate) fn new(fragment_bytes: usize) -> Self {
        Dispatcher {
            watches: Watches::new(SLICE, fragment_bytes),
            queues: Queues::default(),
            fragment_bytes,
        }
    }

    /// Ends all streams with an error after which their clients resume, perhaps at another member.
    pub(crate) fn end_streams(&mut self) {
        *self = Dispatcher::new(self.fragment_bytes);
    }

    /// Sends the changes of a batch. Returns whether nothing is left for the task, which also deals with errors.
    pub(crate) fn publish(
        &mut self,
        view: &View<'_>,
        accounts: &Accounts,
        changes: &[Change],
    ) -> bool {
        self.watches.watchers() == 0
            || matches!(
                self.watches
                    .publish(view, accounts, changes, &mut self.queues),
                Ok(false)
            )
    }

    /// Returns whether there is more to do.
    fn step(&mut self, view: &View<'_>, accounts: &Accounts, inputs: Vec<Input>) -> Result<bool> {
        let mut has_ticked = false;
        for input in inputs {
            match input {
                Input::Open(stream, queue) => drop(self.queues.0.insert(stream, queue)),
                Input::Request(stream, caller, request) if self.queues.0.contains_key(&stream) => {
                    (self.watches).request(
                        view,
                        accounts.access(&caller),
                        stream,
                        request,
                        &mut self.queues,
                    );
                }
                Input::Request(..) | Input::Room => {}
                Input::Close(stream) => {
                    self.queues.0.remove(&stream);
                    self.watches.close(stream);
                }
                Input::Tick => has_ticked = true,
            }
        }
        let has_more = self.watches.advance(view, accounts, &mut self.queues)?;
        if has_ticked {
            self.watches.tick(&mut self.queues);
        }
        Ok(has_more)
    }
}

/// Runs on a blocking thread. Returns whether there is more to do, or `None` if all streams must end.
fn step(server: &Server, inputs: Vec<Input>) -> Option<bool> {
    // The lock comes first, so that the view is no older than the last one that was published.
    let dispatcher = &mut *server.shared.dispatcher.lock();
    let (reader, state) = server.shared.latest.lock().clone()?;
    let stepped = dispatcher.step(
        &View::with_summary(&reader, state.summary),
        &state.accounts,
        inputs,
    );
    server
        .metrics
        .watchers
        .store(dispatcher.watches.watchers() as u64, Ordering::Relaxed);
    let Err(error) = stepped else {
        return stepped.ok();
    };
    let reason = server.failed_read(error);
    if server.can_be_repaired() {
        return None;
    }
    (dispatcher.watches).cancel_stuck(reason.message(), &mut dispatcher.queues);
    Some(true)
}

pub(crate) async fn run(server: &Server, mut receiver: UnboundedReceiver<Input>) {
    *server.shared.dispatcher.lock() = Dispatcher::new(server.config.request_bytes_max);
    let (mut ticks, mut has_more) = (interval(server.config.progress_interval), false);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let mut inputs = Vec::new();
        tokio::select! {
            _ = receiver.recv_many(&mut inputs, 1024) => {}
            _ = ticks.tick() => inputs.push(Input::Tick),
            () = server.shared.has_work.notified() => {}
            () = async {}, if has_more => {}
        }
        let handle = server.clone();
        let stepped = server
            .role
            .read(false, move |_| step(&handle, inputs))
            .await;
        // A store that waits for an image cannot be read.
        has_more = stepped.ok().flatten().unwrap_or_else(|| {
            server.shared.dispatcher.lock().end_streams();
            server.metrics.watchers.store(0, Ordering::Relaxed);
            false
        });
    }
}

/// The client's end of a stream.
pub(crate) struct Subscription {
    server: Server,
    id: StreamId,
    responses: UnboundedReceiver<(pb::WatchResponse, usize)>,
    queued_bytes: Arc<AtomicUsize>,
}

impl Subscription {
    pub(crate) fn open(server: &Server) -> Self {
        static STREAMS: AtomicU64 = AtomicU64::new(0);
        let (sender, responses) = unbounded_channel();
        let subscription = Subscription {
            server: server.clone(),
            id: STREAMS.fetch_add(1, Ordering::Relaxed),
            responses,
            queued_bytes: Arc::default(),
        };
        let queue = Queue {
            responses: sender,
            bytes: subscription.queued_bytes.clone(),
        };
        subscription.notify(Input::Open(subscription.id, queue));
        subscription
    }

    fn notify(&self, input: Input) {
        // An error means that the member has stopped, which also ends the stream.
        let _ = self.server.watches.send(input);
    }

    pub(crate) fn request(&self, caller: Caller, request: watch_request::Request) {
        self.notify(Input::Request(self.id, caller, request));
    }

    /// Loses nothing if it is canceled.
    pub(crate) async fn next(&mut self) -> Reply<pb::WatchResponse> {
        let (mut response, bytes) = self.responses.recv().await.ok_or_else(timed_out)?;
        let before = self.queued_bytes.fetch_sub(bytes, Ordering::SeqCst);
        if before >= QUEUE_BYTES && before - bytes < QUEUE_BYTES {
            self.notify(Input::Room);
        }
        self.server.complete(&mut response.header);
        Ok(response)
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        self.notify(Input::Close(self.id));
    }
}
