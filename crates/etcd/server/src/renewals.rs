//! Collects the keep-alives of all streams of a member into shared commands.

use crate::server::{Reply, Server, status_of, timed_out};
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::log::{Caller, Refusal, Renew};
use quorate_etcd_core::pb;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

/// The most keep-alives of one stream that are renewed together.
pub(crate) const OF_STREAM_MAX: usize = 1024;

/// The most streams that wait in the queue. Others wait for room in it.
pub(crate) const WAITING_MAX: usize = 4096;

/// A command takes no further stream once it has this many bytes.
const COMMAND_BYTES: usize = 256 << 10;

/// The least time between two commands, while keep-alives arrive faster than they are applied.
const TICK: Duration = Duration::from_millis(10);

/// The keep-alives of one stream.
pub(crate) struct Renewal {
    caller: Caller,
    ids: Vec<i64>,
    answer: oneshot::Sender<Vec<Reply<pb::LeaseResponse>>>,
}

impl Server {
    /// Returns a response for each id, or ends with an error.
    pub(crate) async fn renew(
        &self,
        caller: Caller,
        ids: Vec<i64>,
    ) -> Vec<Reply<pb::LeaseResponse>> {
        if let Err(refusal) = self.require(&caller, |access| access.identified()).await {
            return vec![Err(refusal)];
        }
        let (answer, answered) = oneshot::channel();
        // After an error the sender of the answer is dropped.
        let _ = self
            .renewals
            .send(Renewal {
                caller,
                ids,
                answer,
            })
            .await;
        answered.await.unwrap_or_else(|_| vec![Err(timed_out())])
    }

    async fn renew_together(&self, batch: Vec<Renewal>) {
        let mut renew = Renew::default();
        let has_names = batch.iter().any(|it| it.caller != Caller::default());
        for renewal in &batch {
            renew.ids.extend(&renewal.ids);
            if has_names {
                renew
                    .callers
                    .resize(renew.ids.len(), renewal.caller.clone());
            }
        }
        let outcome = match self
            .submit(Some(Caller::default()), Kind::Renew(renew))
            .await
        {
            Ok(outcome) => outcome,
            Err(status) => {
                return batch
                    .into_iter()
                    .for_each(|it| drop(it.answer.send(vec![Err(status.clone())])));
            }
        };
        let (header, mut refusals, mut ttls) = (
            self.header(outcome.revision),
            outcome.refusals(),
            outcome.ttls.iter(),
        );
        for Renewal { ids, answer, .. } in batch {
            let responses =
                ids.into_iter()
                    .zip(&mut ttls)
                    .map(|(id, &ttl)| match refusals.next() {
                        None | Some(Refusal::None) => Ok(pb::LeaseResponse { header, id, ttl }),
                        Some(refusal) => Err(status_of(refusal)),
                    });
            // An error means that the stream has ended.
            let _ = answer.send(responses.collect());
        }
    }
}

pub(crate) async fn run(server: &Server, mut waiting: mpsc::Receiver<Renewal>) {
    while let Some(first) = waiting.recv().await {
        let (began, mut batch, mut bytes) = (Instant::now(), Vec::new(), 0);
        let mut next = Some(first);
        while let Some(renewal) = next {
            // A client that has gone must not keep its lease alive.
            if !renewal.answer.is_closed() {
                bytes += renewal.ids.len() * (24 + renewal.caller.name.len());
                batch.push(renewal);
            }
            next = (bytes < COMMAND_BYTES)
                .then(|| waiting.try_recv().ok())
                .flatten();
        }
        if !batch.is_empty() {
            server.renew_together(batch).await;
        }
        if !waiting.is_empty() && bytes < COMMAND_BYTES {
            sleep_until(began + TICK).await;
        }
    }
}
