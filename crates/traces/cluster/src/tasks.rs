//! The effects of the ledger machine that take time: sending messages, storing revisions and reporting to the table.

use crate::commits::keep_deadlines;
use crate::deliver::deliver;
use crate::engine::{Revisions, TICK, Task};
use crate::peers::CallError;
use crate::{Shared, blocking};
use quorate_ledger::{Command, LedgerId, Position, Report};
use quorate_process::task::SpawnBoxed;
use quorate_trace_store::Prepared;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// The pause before a failed report or write to the store is tried again.
const RETRY_PAUSE: Duration = Duration::from_millis(250);

/// Ticks between releases of entries on a node that has no traffic.
const UPKEEP_TICKS: u32 = 10;

/// Runs the machine's tasks and timers until the node stops.
pub(crate) async fn run(shared: Arc<Shared>, mut queue: UnboundedReceiver<Task>) {
    let mut running = JoinSet::new();
    let mut tick = Box::pin(shared.cadence.next(TICK));
    let mut count = 0u32;
    loop {
        tokio::select! {
            Some(task) = queue.recv() => drop(running.spawn_boxed(perform(Arc::clone(&shared), task))),
            Some(Err(error)) = running.join_next(), if !running.is_empty() => {
                return tracing::error!(%error, "a task of the ledgers has failed");
            }
            () = &mut tick => {
                tick.set(shared.cadence.next(TICK));
                shared.engine.tick();
                count = count.wrapping_add(1);
                if count.is_multiple_of(UPKEEP_TICKS) {
                    shared.engine.upkeep();
                }
            }
        }
    }
}

async fn perform(shared: Arc<Shared>, task: Task) {
    match task {
        Task::Deliver(peer, messages) => deliver(&shared, peer, messages).await,
        Task::Store {
            ledger,
            entries,
            mut open,
        } => tokio::select! {
            // A successor adopts the revisions that not all holders have stored.
            _ = open.changed() => {}
            () = store_all(&shared, ledger, entries) => {}
        },
        Task::Opened(writer) => shared.trace_hand_over(&writer).await,
        Task::Read(writer, excerpt) => tokio::select! {
            () = writer.closed() => {}
            () = shared.take_over(&writer, excerpt) => {}
        },
        Task::Report(report) => submit(&shared, report).await,
        Task::Sync(deadlines) => keep_deadlines(deadlines, || shared.engine.sync()).await,
    }
}

/// Puts the committed revisions of a ledger into the store, in their order.
async fn store_all(
    shared: &Arc<Shared>,
    ledger: LedgerId,
    mut entries: UnboundedReceiver<(Position, Revisions)>,
) {
    while let Some((up_to, revisions)) = entries.recv().await {
        let (prepared, sealer) = match revisions {
            Revisions::Own(own) => (own.prepared, Some(own.stored)),
            Revisions::Received(bytes) => match blocking(move || Prepared::decode(&bytes)).await {
                Ok(prepared) => (prepared, None),
                // The owner gives the ledger up when this node stores nothing more.
                Err(error) => return tracing::error!(?ledger, %error, "cannot read an entry"),
            },
        };
        let prepared = Arc::new(prepared);
        let mut has_warned = false;
        while let Err(error) = store(shared, ledger, &prepared, sealer.is_some()).await {
            if !std::mem::replace(&mut has_warned, true) {
                tracing::warn!(?ledger, %error, "cannot store sealed traces; trying again");
            }
            sleep(RETRY_PAUSE).await;
        }
        shared.engine.command(Command::Stored { ledger, up_to });
        // An error means that nobody waits, as for adopted revisions.
        let _ = sealer.map(|sealer| sealer.send(()));
    }
}

async fn store(
    shared: &Arc<Shared>,
    ledger: LedgerId,
    prepared: &Arc<Prepared>,
    is_owner: bool,
) -> Result<(), CallError> {
    shared
        .pull_earlier_revisions(ledger, prepared.fragments())
        .await?;
    let (shared, prepared) = (Arc::clone(shared), Arc::clone(prepared));
    let stored = blocking(move || {
        let mut put = || shared.traces.merge(&prepared, ledger, None);
        match is_owner {
            true => shared.collector.export(prepared.fragments(), &mut put),
            false => Ok(put()?),
        }
    });
    stored.await.map_err(CallError::new)
}

/// Submits a report until the table has answered, or has closed the ledger.
async fn submit(shared: &Shared, report: Report) {
    let ledger = match report {
        Report::Adopted(ledger) | Report::Drained(ledger) => ledger,
        Report::Broken { ledger, suspect } => {
            let suspect = suspect.map(|node| node.0);
            tracing::info!(
                ?ledger,
                suspect,
                "a holder does not follow; replacing the ledger"
            );
            ledger
        }
        _ => return,
    };
    let command = quorate_ownership::Command::Report(report);
    while !shared.table().view().has_closed(ledger) {
        match shared.submit(command.clone()).await {
            Ok(_) => return,
            Err(_) => sleep(RETRY_PAUSE).await,
        }
    }
}
