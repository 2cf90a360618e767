//! The service `Watch`. One task, the dispatcher, owns the core's [`Watches`] and fills the queues of all streams.

use super::services::watch_server::Watch;
use super::{Answer, Responses};
use crate::server::{Reply, Server, requires_leader, timed_out};
use futures_util::future::BoxFuture;
use futures_util::{StreamExt, stream};
use prost::Message;
use quorate_etcd_core::pb::{self, watch_request};
use quorate_etcd_core::watch::{Outbox, StreamId, Watches};
use quorate_etcd_core::{Result, Slice, View};
use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::{MissedTickBehavior, interval};
use tonic::{Request, Response, Status, Streaming};

/// A stream with this much in its queue gets no further events. Its watchers catch up from the history later.
const QUEUE_BYTES: usize = 1 << 20;

const SLICE: Slice = Slice {
    changes_max: 1000,
    bytes_max: 1 << 20,
};

pub(crate) enum Input {
    Open(StreamId, Queue),
    Request(StreamId, watch_request::Request),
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

struct Dispatcher {
    watches: Watches,
    queues: Queues,
    has_more: bool,
}

impl Dispatcher {
    fn new(server: &Server) -> Self {
        Dispatcher {
            watches: Watches::new(SLICE, server.config.request_bytes_max),
            queues: Queues::default(),
            has_more: false,
        }
    }

    fn step(mut self, view: &View<'_>, inputs: Vec<Input>) -> Result<Self> {
        let mut has_ticked = false;
        for input in inputs {
            match input {
                Input::Open(stream, queue) => drop(self.queues.0.insert(stream, queue)),
                Input::Request(stream, request) if self.queues.0.contains_key(&stream) => {
                    (self.watches).request(view, stream, request, &mut self.queues);
                }
                Input::Request(..) | Input::Room => {}
                Input::Close(stream) => {
                    self.queues.0.remove(&stream);
                    self.watches.close(stream);
                }
                Input::Tick => has_ticked = true,
            }
        }
        self.has_more = self.watches.advance(view, &mut self.queues)?;
        if has_ticked {
            self.watches.tick(&mut self.queues);
        }
        Ok(self)
    }
}

pub(crate) async fn dispatch(server: Server, mut receiver: UnboundedReceiver<Input>) {
    let mut dispatcher = Dispatcher::new(&server);
    let mut applied = server.replica.status().applied;
    let mut ticks = interval(server.config.progress_interval);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let (mut inputs, has_watchers) = (Vec::new(), dispatcher.watches.watchers() > 0);
        tokio::select! {
            _ = receiver.recv_many(&mut inputs, 1024) => {}
            _ = ticks.tick() => inputs.push(Input::Tick),
            Ok(_) = server.replica.changed(applied), if has_watchers => {}
            () = async {}, if dispatcher.has_more => {}
        }
        // The read reflects at least this index, so no later command is missed.
        applied = server.replica.status().applied;
        let stepped = server.read(false, |view| dispatcher.step(view, inputs));
        // A store that waits for an image cannot be read. All streams then end, and their clients resume elsewhere.
        dispatcher = stepped.await.unwrap_or_else(|_| Dispatcher::new(&server));
        server.counters.lock().watchers = dispatcher.watches.watchers();
    }
}

/// The client's end of a stream.
struct Connection {
    server: Server,
    id: StreamId,
    requests: Streaming<pb::WatchRequest>,
    has_requests: bool,
    responses: UnboundedReceiver<(pb::WatchResponse, usize)>,
    queued_bytes: Arc<AtomicUsize>,
    interruption: BoxFuture<'static, Status>,
}

impl Connection {
    fn notify(&self, input: Input) {
        // The dispatcher runs as long as the process.
        let _ = self.server.watches.send(input);
    }

    /// Requests are read only while gRPC waits for a response, so a client that does not read cannot fill the memory.
    async fn next(&mut self) -> Reply<pb::WatchResponse> {
        loop {
            tokio::select! {
                status = &mut self.interruption => return Err(status),
                queued = self.responses.recv() => {
                    let (mut response, bytes) = queued.ok_or_else(timed_out)?;
                    let before = self.queued_bytes.fetch_sub(bytes, Ordering::SeqCst);
                    if before >= QUEUE_BYTES && before - bytes < QUEUE_BYTES {
                        self.notify(Input::Room);
                    }
                    self.server.complete(&mut response.header);
                    return Ok(response);
                }
                request = self.requests.message(), if self.has_requests => match request? {
                    Some(pb::WatchRequest { request: Some(request) }) => {
                        self.notify(Input::Request(self.id, request));
                    }
                    // etcd ignores requests of an unknown kind too.
                    Some(_) => {}
                    None => self.has_requests = false,
                },
            }
        }
    }
}

impl Drop for Connection {
    fn drop(&mut self) {
        self.notify(Input::Close(self.id));
    }
}

#[tonic::async_trait]
impl Watch for Server {
    type WatchStream = Responses<pb::WatchResponse>;

    async fn watch(
        &self,
        request: Request<Streaming<pb::WatchRequest>>,
    ) -> Answer<Self::WatchStream> {
        static STREAMS: AtomicU64 = AtomicU64::new(0);
        let (server, requires_leader) = (self.clone(), requires_leader(&request));
        let (sender, responses) = unbounded_channel();
        let connection = Connection {
            requests: self.admit("Watch/Watch", request)?,
            server: self.clone(),
            id: STREAMS.fetch_add(1, Ordering::Relaxed),
            has_requests: true,
            responses,
            queued_bytes: Arc::default(),
            interruption: Box::pin(async move { server.interruption(requires_leader).await }),
        };
        let queue = Queue {
            responses: sender,
            bytes: connection.queued_bytes.clone(),
        };
        connection.notify(Input::Open(connection.id, queue));
        let responses = stream::try_unfold(connection, |mut connection| async move {
            Ok::<_, Status>(Some((connection.next().await?, connection)))
        });
        Ok(Response::new(responses.boxed()))
    }
}
