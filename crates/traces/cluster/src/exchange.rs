//! Frequent calls to a peer, on one lasting gRPC stream instead of a stream for each call.
//!
//! The stream is opened by the first call, and again by the first one after a failure. A failure concerns only the calls
//! that are under way, so it has no effect on an idle node.
//!
//! Parts of requests share one stream to each node, and probes share another. Unanswered parts are sent again after a
//! failure. A part of more than 1 MiB is a call of its own, so that it delays no other. The messages of the ledgers use a
//! stream that ends when they pause for a quarter of a second, or after 30 seconds: a failure of that stream closes the
//! ledger, so an idle node should have none.

use crate::peers::CallError;
use crate::proto::Envelope;
use crate::proto::node_client::NodeClient;
use futures_util::stream::{self, Stream, StreamExt};
use parking_lot::Mutex;
use quorate_process::task;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use tokio::sync::{Notify, oneshot};
use tokio::task::AbortHandle;
use tonic::transport::Channel;
use tonic::{Status, Streaming};

/// The calls of one stream that a server works on at once. Further requests wait in the stream.
const CALLS_MAX: usize = 4096;

/// The calling end. Dropping it ends the stream.
#[derive(Default)]
pub(crate) struct Exchange(Mutex<Option<Open>>);

struct Open {
    calls: Arc<Calls>,
    task: AbortHandle,
}

/// The calls of one stream.
#[derive(Default)]
struct Calls {
    state: Mutex<State>,
    has_unsent: Notify,
    ended: Notify,
}

#[derive(Default)]
struct State {
    last_number: u64,
    unsent: VecDeque<Envelope>,
    waiting: HashMap<u64, oneshot::Sender<Result<Envelope, CallError>>>,
    has_ended: bool,
}

/// Withdraws a call when its caller stops waiting, so that requests do not pile up for a peer that reads nothing.
struct Withdrawal(Arc<Calls>, u64);

impl Exchange {
    /// Sends a request, and returns the reply. The caller limits the time that it waits.
    pub(crate) async fn call(
        &self,
        client: &NodeClient<Channel>,
        mut request: Envelope,
    ) -> Result<Envelope, CallError> {
        let (sender, reply) = oneshot::channel();
        let _withdrawal = loop {
            let calls = self.open(client);
            let mut state = calls.state.lock();
            if !state.has_ended {
                state.last_number += 1;
                let number = state.last_number;
                request.call = number;
                state.unsent.push_back(request);
                state.waiting.insert(number, sender);
                drop(state);
                calls.has_unsent.notify_one();
                break Withdrawal(calls, number);
            }
        };
        reply.await.unwrap_or_else(|_| Err(has_ended()))
    }

    /// Returns when the stream has ended. Never returns if none was opened.
    pub(crate) async fn ended(&self) {
        let calls = self.0.lock().as_ref().map(|open| Arc::clone(&open.calls));
        let Some(calls) = calls else {
            return std::future::pending().await;
        };
        let ended = calls.ended.notified();
        if !calls.state.lock().has_ended {
            ended.await;
        }
    }

    fn open(&self, client: &NodeClient<Channel>) -> Arc<Calls> {
        let mut open = self.0.lock();
        // A task that has panicked has not ended its calls.
        open.take_if(|open| open.task.is_finished() || open.calls.state.lock().has_ended);
        let open = open.get_or_insert_with(|| {
            let calls = Arc::<Calls>::default();
            let (own, client) = (Arc::clone(&calls), client.clone());
            let task = task::spawn(async move {
                own.end(&own.run(client).await.err().unwrap_or_else(has_ended))
            });
            Open {
                calls,
                task: task.abort_handle(),
            }
        });
        Arc::clone(&open.calls)
    }
}

impl Drop for Open {
    fn drop(&mut self) {
        self.task.abort();
        self.calls.end(&has_ended());
    }
}

impl Drop for Withdrawal {
    fn drop(&mut self) {
        let mut state = self.0.state.lock();
        if state.waiting.remove(&self.1).is_some() {
            state.unsent.retain(|request| request.call != self.1);
        }
    }
}

impl Calls {
    async fn run(self: &Arc<Self>, mut client: NodeClient<Channel>) -> Result<(), CallError> {
        let requests = stream::unfold(Arc::clone(self), |calls| async move {
            Some((calls.next_unsent().await?, calls))
        });
        crate::peers::note_opened_call();
        let mut replies = client.exchange(requests).await?.into_inner();
        while let Some(reply) = replies.message().await? {
            if let Some(caller) = self.state.lock().waiting.remove(&reply.call) {
                // An error means that the caller has just stopped waiting.
                let _ = caller.send(Ok(reply));
            }
        }
        Ok(())
    }

    /// Waits for a request; `None` once the stream has ended.
    async fn next_unsent(&self) -> Option<Envelope> {
        loop {
            {
                let mut state = self.state.lock();
                if state.has_ended || !state.unsent.is_empty() {
                    return state.unsent.pop_front();
                }
            }
            self.has_unsent.notified().await;
        }
    }

    fn end(&self, error: &CallError) {
        let mut state = self.state.lock();
        state.has_ended = true;
        state.unsent.clear();
        for (_, caller) in state.waiting.drain() {
            let _ = caller.send(Err(error.clone()));
        }
        self.has_unsent.notify_one();
        self.ended.notify_waiters();
    }
}

fn has_ended() -> CallError {
    CallError::new("the node has closed the stream")
}

/// The answering end: the replies that `answer` gives to `requests`, as they become ready.
pub(crate) fn replies<F>(
    requests: Streaming<Envelope>,
    answer: impl Fn(Envelope) -> F + Send,
) -> impl Stream<Item = Result<Envelope, Status>> + Send
where
    F: Future<Output = Result<Envelope, Status>> + Send,
{
    let numbered = move |request: Result<Envelope, Status>| {
        let reply = request.map(|request| (request.call, answer(request)));
        async move {
            let (call, reply) = reply?;
            Ok::<_, Status>(Envelope {
                call,
                ..reply.await?
            })
        }
    };
    requests.map(numbered).buffer_unordered(CALLS_MAX)
}
