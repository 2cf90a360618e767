//! A database that has lost a prepared transaction.

use super::{GROUPS, transfer};
use crate::stored::patiently;
use crate::{Failure, cluster, ensure};
use quorate::{Bytes, Node, NodeId};
use quorate_transactions::{Done, Mode, Options, Participant, Transactions, TxnId, Voter};
use std::path::Path;
use std::time::Duration;

/// Votes for all work, and keeps none of it.
struct Database {
    reports_loss: bool,
}

impl Participant for Database {
    fn outlives_member(&self) -> bool {
        true
    }

    fn in_doubt(&mut self) -> Vec<TxnId> {
        Vec::new()
    }

    fn prepare(&mut self, _: TxnId, _: Bytes, vote: Voter) {
        vote.yes();
    }

    fn commit(&mut self, _: TxnId, done: Done) {
        match self.reports_loss {
            true => done.contradicted("it was rolled back by hand"),
            false => done.say(),
        }
    }

    fn abort(&mut self, _: TxnId, done: Done) {
        done.say();
    }
}

/// Starts three members. The database of the member `losing` contradicts each commit.
async fn start(data: &Path, losing: Option<NodeId>) -> Result<Vec<(Node, Transactions)>, Failure> {
    let mut options = Options::default();
    options.vote_timeout = Some(Duration::from_secs(3));
    let mut members = Vec::new();
    for node in cluster::open(data).await? {
        let reports_loss = losing == Some(node.id());
        let transactions =
            Transactions::start_with(&node, GROUPS, Database { reports_loss }, &options)?;
        node.connect();
        members.push((node, transactions));
    }
    for (node, _) in &members {
        node.founded().await?;
    }
    Ok(members)
}

async fn stop(members: Vec<(Node, Transactions)>) -> Result<(), Failure> {
    for (node, _) in members {
        node.shutdown().await?;
    }
    Ok(())
}

async fn await_finding(node: &Node, expected: bool) -> Result<(), Failure> {
    patiently(async || {
        let findings = node.findings();
        let found = findings.iter().any(|it| {
            it.kind == "transaction_contradicted" && it.message.contains("rolled back by hand")
        });
        ensure(
            found == expected,
            "a contradiction is a finding until it is cleared",
        )
    })
    .await
}

/// Leaves a contradiction at the second member.
pub async fn write(data: &Path) -> Result<(), Failure> {
    let members = start(data, Some(NodeId(2))).await?;
    transfer(&members[0].1, Mode::Blocking).await?;
    await_finding(&members[1].0, true).await?;
    stop(members).await
}

/// Opens what `write` has written, now or with an earlier release.
pub async fn read(data: &Path) -> Result<(), Failure> {
    let members = start(data, None).await?;
    let (node, transactions) = &members[1];
    await_finding(node, true).await?;
    let [txn] = transactions.contradicted()[..] else {
        return Err("a member does not list its one contradiction".into());
    };
    ensure(
        !members[0].1.clear_contradiction(txn).await?
            && transactions.clear_contradiction(txn).await?,
        "only the member that has a contradiction clears it",
    )?;
    await_finding(node, false).await?;
    stop(members).await
}
