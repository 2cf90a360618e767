//! Collects the keep-alives of all streams of a member into shared commands.

use super::{Phase, Server};
use crate::deadline;
use crate::errors::{Reply, no_leader, status_of, timed_out};
use quorate::replica::Terms;
use quorate::task;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::log::{Caller, Refusal, Renew};
use quorate_etcd_core::pb;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tonic::Status;

/// The most keep-alives of one stream that are renewed together.
pub(crate) const OF_STREAM_MAX: usize = 1024;

/// The most such groups of one stream that wait at a time.
pub(crate) const GROUPS_MAX: usize = 32;

/// The most streams that wait in the queue. Others wait for room in it.
pub(crate) const WAITING_MAX: usize = 4096;

/// A command takes no further stream once it has this many bytes.
const COMMAND_BYTES: usize = 256 << 10;

/// The least time between two commands, while keep-alives arrive faster than they are applied.
const TICK: Duration = Duration::from_millis(10);

/// The next command waits for at most this time for the previous one. An expiry could overtake keep-alives that wait here.
const TURN_MAX: Duration = Duration::from_millis(50);

/// While a command is pending, the member checks at this interval whether it can commit. A handover usually takes less time.
const CHECK_EVERY: Duration = Duration::from_millis(200);

/// The keep-alives of one stream.
pub(crate) struct Renewal {
    caller: Caller,
    ids: Vec<i64>,
    answer: oneshot::Sender<Vec<Reply<pb::LeaseResponse>>>,
}

impl Server {
    /// Returns a response for each id.
    pub(crate) async fn renew(
        &self,
        caller: Caller,
        ids: Vec<i64>,
    ) -> Reply<Vec<Reply<pb::LeaseResponse>>> {
        self.require(&caller, |access| access.identified()).await?;
        let (answer, answered) = oneshot::channel();
        let renewal = Renewal {
            caller,
            ids,
            answer,
        };
        let renewed = deadline::wait(&self.config, async {
            self.renewals.send(renewal).await.ok()?;
            answered.await.ok()
        });
        renewed.await?.ok_or_else(timed_out)
    }

    /// Returns once this member knows that it cannot commit. A client tries another member only after its stream has failed,
    /// so waiting for the deadline would cost it much of its lease.
    async fn inability_to_commit(&self) -> Status {
        loop {
            sleep(CHECK_EVERY).await;
            if self.leader().is_none() {
                return no_leader();
            }
            if *self.phase.borrow() == Phase::Stalled {
                return timed_out();
            }
        }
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
        let outcome = tokio::select! {
            biased;
            outcome = self.submit(Some(Caller::default()), Terms::Essential, Kind::Renew(renew)) => outcome,
            status = self.inability_to_commit() => Err(status),
        };
        let outcome = match outcome {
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
            let (server, (done, ended)) = (server.clone(), oneshot::channel());
            task::spawn_for_request(async move {
                server.renew_together(batch).await;
                done.send(())
            });
            let _ = timeout(TURN_MAX, ended).await;
        }
        if !waiting.is_empty() && bytes < COMMAND_BYTES {
            sleep_until(began + TICK).await;
        }
    }
}
