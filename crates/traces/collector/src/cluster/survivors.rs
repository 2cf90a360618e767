//! Recovering from a lost majority. The cluster merges the stores and logs of the survivors; this file adds their queues.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::time::Duration;

use quorate_cluster::{Recovered, set_queue_aside};
use quorate_replication::{Batch, Outbox};

use super::outbox;
use crate::StartError;

/// The folders of the queues that a recovery does not take over.
const EXPORT_QUEUES: [&str; 3] = ["forward", "archive", "region"];

/// The record logs of all queues of a node.
const QUEUE_LOGS: [&str; 4] = [
    outbox::FOLDER,
    "forward/queue",
    "archive/queue",
    "region/outbox",
];

/// Makes the directory `dir` of a stopped node the first one of a new cluster, and adds the traces and outboxes of the
/// directories of `others`. The outboxes of `others` are empty afterwards. Blocks between its waits.
///
/// # Errors
///
/// If a node of the cluster still runs, or if a directory belongs to no cluster or to another one, or cannot be read or
/// written.
pub async fn recover_cluster(dir: &Path, others: &[PathBuf]) -> Result<Recovered, StartError> {
    let recovered = quorate_cluster::recover(dir, others).await;
    let mut recovered = recovered.map_err(|error| StartError::Data(error.to_string()))?;
    // The directory no longer belongs to a node, so its next start would refuse a damaged queue.
    for folder in QUEUE_LOGS {
        set_queue_aside(dir, folder);
    }
    for other in others {
        set_queue_aside(other, outbox::FOLDER);
        let from = other.join(outbox::FOLDER);
        if from.exists() {
            let moved = move_outbox(&from, &dir.join(outbox::FOLDER)).await;
            moved.map_err(|error| StartError::Data(format!("{}: {error}", from.display())))?;
        }
        let queues = EXPORT_QUEUES.map(|folder| other.join(folder)).into_iter();
        recovered
            .left_queues
            .extend(queues.filter(|it| it.exists()));
    }
    Ok(recovered)
}

/// An item leaves `from` only when it is durable in `to`, so an interruption can only duplicate it.
async fn move_outbox(from: &Path, to: &Path) -> Result<(), Box<dyn Error>> {
    // The node's own limit applies again from its start on.
    let open = |dir| Outbox::open(dir, outbox::options(u64::MAX / 2));
    let (from, to) = (open(from)?, &open(to)?);
    let append = |_, batch: Batch| async move {
        let appends = batch.items.into_iter().map(|item| to.append(item));
        futures_util::future::try_join_all(appends).await.map(drop)
    };
    let emptied = async {
        loop {
            let mut backlog = from.backlog();
            match backlog.replicas.pop().and_then(|owners| owners.problem) {
                Some(problem) => return Err(problem),
                None if backlog.bytes == 0 => return Ok(()),
                None => tokio::time::sleep(Duration::from_millis(10)).await,
            }
        }
    };
    tokio::select! {
        never = from.deliver(append) => match never {},
        emptied = emptied => emptied?,
    }
    to.close()?;
    Ok(from.close()?)
}
