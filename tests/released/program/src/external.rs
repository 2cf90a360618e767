//! Databases that outlive their members, and a reader of the feed that acknowledges.

pub mod contradictions;

use crate::stored::patiently;
use crate::{Failure, cluster, ensure};
use quorate::{Bytes, GroupId, Node, NodeId};
use quorate_feed::{Clock, Feed, Reader};
use quorate_transactions::{
    Decision, Done, Groups, Mode, Options, Outcome, Participant, ParticipantError, ResolveError,
    Transactions, TxnId, Voter,
};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

const GROUPS: Groups = Groups {
    commit: GroupId(1),
    reasons: GroupId(2),
};

/// Each transaction is a file with its id as the name, in the folder `prepared`, `committed` or `aborted`.
#[derive(Clone)]
struct Database {
    dir: PathBuf,
    drops_decisions: bool,
}

impl Database {
    fn open(dir: PathBuf, drops_decisions: bool) -> Result<Self, Failure> {
        for folder in ["prepared", "committed", "aborted"] {
            fs::create_dir_all(dir.join(folder))?;
        }
        Ok(Database {
            dir,
            drops_decisions,
        })
    }

    fn file(&self, folder: &str, txn: TxnId) -> PathBuf {
        self.dir.join(folder).join(txn.to_string())
    }

    fn list(&self, folder: &str) -> Result<Vec<TxnId>, Failure> {
        let files = fs::read_dir(self.dir.join(folder))?;
        files
            .map(|file| Ok(file?.file_name().to_string_lossy().parse()?))
            .collect()
    }

    fn finish(&self, txn: TxnId, folder: &str, done: Done) {
        let prepared = self.file("prepared", txn);
        if !self.drops_decisions
            && (!prepared.exists() || fs::rename(prepared, self.file(folder, txn)).is_ok())
        {
            done.say();
        }
    }

    async fn await_commits(&self, count: usize) -> Result<(), Failure> {
        let what = "a database commits its prepared transactions";
        patiently(async || ensure(self.list("committed")?.len() == count, what)).await
    }
}

impl Participant for Database {
    fn outlives_member(&self) -> bool {
        true
    }

    fn in_doubt(&mut self) -> Vec<TxnId> {
        unreachable!("only the default of `try_in_doubt` calls this")
    }

    fn try_in_doubt(&mut self) -> Result<Vec<TxnId>, ParticipantError> {
        self.list("prepared")
    }

    fn prepare(&mut self, txn: TxnId, work: Bytes, vote: Voter) {
        match fs::write(self.file("prepared", txn), work) {
            Ok(()) => vote.yes(),
            Err(error) => vote.no(&error.to_string()),
        }
    }

    fn commit(&mut self, txn: TxnId, done: Done) {
        self.finish(txn, "committed", done);
    }

    fn abort(&mut self, txn: TxnId, done: Done) {
        self.finish(txn, "aborted", done);
    }

    fn idle(&mut self) -> Result<Option<Duration>, ParticipantError> {
        Ok(None)
    }
}

struct Member {
    node: Node,
    database: Database,
    transactions: Transactions,
    feed: Feed,
    reader: Reader,
}

/// Starts three members. The database of the member `failing` applies no decision.
async fn start(data: &Path, failing: Option<NodeId>, seen: Clock) -> Result<Vec<Member>, Failure> {
    let mut options = Options::default();
    options.vote_timeout = Some(Duration::from_secs(3));
    options.retry_interval = Some(Duration::from_millis(500));
    options.list_interval = Some(Duration::from_millis(500));
    let unread_only = quorate_feed::Options {
        kept_messages: 0,
        ..Default::default()
    };
    let mut members = Vec::new();
    for node in cluster::open(data).await? {
        let dir = data.join(format!("database-{}", node.id().0));
        let database = Database::open(dir, failing == Some(node.id()))?;
        let transactions = Transactions::start_with(&node, GROUPS, database.clone(), &options)?;
        let (feed, reader) =
            Feed::start_with_reader(&node, GroupId(3), &unread_only, seen.clone())?;
        node.connect();
        members.push(Member {
            node,
            database,
            transactions,
            feed,
            reader,
        });
    }
    for member in &members {
        member.node.founded().await?;
    }
    Ok(members)
}

async fn stop(members: Vec<Member>) -> Result<(), Failure> {
    for member in members {
        member.node.shutdown().await?;
    }
    Ok(())
}

/// Tries again after an abort, because a request for a vote can be lost just after a start.
async fn transfer(coordinator: &Transactions, mode: Mode) -> Result<(), Failure> {
    for _ in 0..20 {
        let work = vec![(NodeId(1), "debit".into()), (NodeId(2), "credit".into())];
        let id = coordinator.new_id();
        if coordinator.run_opaque(id, work, mode).await? == Outcome::Committed {
            return Ok(());
        }
    }
    Err("opaque work is always aborted".into())
}

async fn expect_message(reader: &mut Reader, body: &str) -> Result<(), Failure> {
    let batches = reader.next().await.ok_or("the feed has ended")??;
    let message = batches[0].messages().next().ok_or("a batch is empty")?;
    ensure(message.body == body, "a reader continues after its clock")
}

/// Leaves a committed transaction of each mode prepared in the second database, and a message that no reader has acknowledged.
pub async fn write(data: &Path) -> Result<(), Failure> {
    let mut members = start(data, Some(NodeId(2)), Clock::default()).await?;
    for mode in [Mode::Blocking, Mode::NonBlocking] {
        transfer(&members[0].transactions, mode).await?;
    }
    members[0].database.await_commits(2).await?;

    members[0].feed.publish("anna", &["first".into()]).await?;
    for member in &mut members {
        expect_message(&mut member.reader, "first").await?;
        member.reader.acknowledge();
    }
    let seen = members[0].reader.seen();
    ensure(*seen == after_first()?, "the clock counts the messages")?;
    members[0].feed.publish("anna", &["second".into()]).await?;
    for member in &mut members {
        expect_message(&mut member.reader, "second").await?;
    }
    stop(members).await
}

fn after_first() -> Result<Clock, Failure> {
    Ok(Clock::from_entries(vec![(NodeId(1), 1)])?)
}

/// Opens what `write` has written, now or with an earlier release.
pub async fn read(data: &Path) -> Result<(), Failure> {
    let prepared = Database::open(data.join("database-2"), false)?.list("prepared")?;
    ensure(prepared.len() >= 2, "the ids are read from their texts")?;
    let mut members = start(data, None, after_first()?).await?;
    members[1].database.await_commits(2).await?;
    transfer(&members[0].transactions, Mode::Blocking).await?;
    members[1].database.await_commits(3).await?;
    for member in &mut members {
        expect_message(&mut member.reader, "second").await?;
    }
    stop(members).await?;
    resolve_in_new_cluster(prepared[0]).await
}

async fn resolve_in_new_cluster(txn: TxnId) -> Result<(), Failure> {
    let data = tempfile::tempdir()?;
    let database = Database::open(data.path().join("database-2"), false)?;
    fs::write(database.file("prepared", txn), "credit")?;
    let members = start(data.path(), None, Clock::default()).await?;
    let Member {
        node, transactions, ..
    } = &members[1];
    patiently(async || {
        let findings = node.findings();
        ensure(
            transactions.unresolved() == [txn]
                && findings
                    .iter()
                    .any(|it| it.kind == "transaction_unresolved"),
            "a new cluster reports the transaction of an old one",
        )
    })
    .await?;
    let elsewhere = members[0].transactions.resolve(txn, Decision::Abort).await;
    ensure(
        matches!(elsewhere, Err(ResolveError::NotUnresolved)),
        "only the member that reports a transaction resolves it",
    )?;
    transactions.resolve(txn, Decision::Commit).await?;
    database.await_commits(1).await?;
    stop(members).await
}
