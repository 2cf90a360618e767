//! Transfers between PostgreSQL databases, one for each member: `postgres-transfer CONFIG DATABASE_URL [join | restore]`.

use axum::extract::{Json, Path, State};
use axum::{Router, http::StatusCode, routing::post};
use quorate::{Bytes, GroupId, NodeId};
use quorate_server::{Config, Right, Server, Service};
use quorate_transactions::{self as txn, Decision, Done, Mode, Outcome, Participant, Voter};
use quorate_transactions::{ParticipantError as Error, TransactionId, Transactions, TxnId};
use std::time::Duration;
use tokio::{runtime::Handle, time::timeout};
use tokio_postgres::{NoTls, SimpleQueryMessage as Message, error::SqlState};

const LIMIT: Duration = Duration::from_secs(2);
/// A wait for a row must be short, because the commit that would unlock it runs on the same thread.
const SERVER_LIMITS: &str =
    "-c lock_timeout=20ms -c statement_timeout=2s -c idle_in_transaction_session_timeout=2s";

struct Database(tokio_postgres::Config, Handle);

impl Database {
    /// Each call has its own connection, so a failure leaves no open transaction behind.
    fn run(&self, sql: &str) -> Result<Vec<Message>, Error> {
        let query = async {
            let (client, connection) = self.0.connect(NoTls).await?;
            tokio::spawn(timeout(LIMIT, connection));
            client.simple_query(sql).await
        };
        Ok(self.1.block_on(async { timeout(LIMIT, query).await })??)
    }

    /// All databases of a server share the names of prepared transactions.
    fn name(&self, txn: TxnId) -> String {
        format!("$q${txn} {}$q$", self.0.get_dbname().unwrap_or_default())
    }

    /// After an error `done` is dropped, and the member repeats the decision.
    fn finish(&self, verb: &str, txn: TxnId, done: Done) {
        let is_gone = |e: &tokio_postgres::Error| e.code() == Some(&SqlState::UNDEFINED_OBJECT);
        let row = format!("SELECT FROM transactions WHERE txn = '{txn}' AND committed");
        let has_row = |all: Vec<Message>| all.iter().any(|it| matches!(it, Message::Row(_)));
        match self.run(&format!("{verb} PREPARED {}", self.name(txn))) {
            Ok(_) => done.say(),
            Err(error) if !error.downcast_ref().is_some_and(is_gone) => eprintln!("{error:?}"),
            Err(_) => match self.run(&row).map(has_row) {
                Ok(has_committed) if has_committed == (verb == "COMMIT") => done.say(),
                Ok(_) => done.contradicted("it was lost, or has ended the other way"),
                Err(error) => eprintln!("{error:?}"),
            },
        }
    }
}

impl Participant for Database {
    fn in_doubt(&mut self) -> Vec<TxnId> {
        unreachable!("`try_in_doubt` replaces this method")
    }

    fn try_in_doubt(&mut self) -> Result<Vec<TxnId>, Error> {
        let sql = "SELECT gid FROM pg_prepared_xacts WHERE database = current_database()";
        let parse = |message| match message {
            Message::Row(row) => row.get(0)?.split_once(' ')?.0.parse().ok(),
            _ => None,
        };
        Ok(self.run(sql)?.into_iter().filter_map(parse).collect())
    }

    fn prepare(&mut self, txn: TxnId, work: Bytes, vote: Voter) {
        let (work, name) = (String::from_utf8_lossy(&work), self.name(txn));
        let sql = format!(
            "BEGIN; INSERT INTO transactions VALUES ('{txn}', $q${work}$q$); COMMIT;
             BEGIN; UPDATE transactions SET committed = true WHERE txn = '{txn}';
             {work}; PREPARE TRANSACTION {name}"
        );
        match self.run(&sql) {
            Ok(_) => vote.yes(),
            // If only the response was lost, the next listing finds the transaction.
            Err(error) => vote.no(&error.source().unwrap_or(&*error).to_string()),
        }
    }

    fn commit(&mut self, txn: TxnId, done: Done) {
        self.finish("COMMIT", txn, done);
    }

    fn abort(&mut self, txn: TxnId, done: Done) {
        self.finish("ROLLBACK", txn, done);
    }
}

/// `from` and `to` are each a member and an account in its database.
#[derive(serde::Deserialize)]
struct Transfer {
    id: TransactionId,
    from: (NodeId, u32),
    to: (NodeId, u32),
    amount: u32,
    #[serde(default)]
    blocking: bool,
}

type Bank = State<Transactions>;

async fn transfer(bank: Bank, Json(it): Json<Transfer>) -> (StatusCode, String) {
    let (id, amount) = (it.id, i64::from(it.amount));
    let book = |account, amount| format!("CALL book('{id}', {account}, {amount})").into();
    let work = [(it.from, -amount), (it.to, amount)].map(|(at, sum)| (at.0, book(at.1, sum)));
    let mode = [Mode::NonBlocking, Mode::Blocking][usize::from(it.blocking)];
    match timeout(5 * LIMIT, bank.run_opaque(id, work.into(), mode)).await {
        Ok(Ok(Outcome::Committed)) => (StatusCode::OK, "committed".into()),
        Ok(Ok(Outcome::Aborted { reason })) => (StatusCode::CONFLICT, reason),
        // The outcome may be unknown, but a retry is safe because it has the same id.
        Ok(Err(error)) => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()),
        Err(_) => (StatusCode::SERVICE_UNAVAILABLE, "unknown".into()),
    }
}

async fn resolve(bank: Bank, Path((txn, commit)): Path<(String, bool)>) -> StatusCode {
    let decision = [Decision::Abort, Decision::Commit][usize::from(commit)];
    let resolve = async { bank.resolve(txn.parse().ok()?, decision).await.ok() };
    let resolved = timeout(LIMIT, resolve).await.ok().flatten();
    resolved.map_or(StatusCode::CONFLICT, |()| StatusCode::ACCEPTED)
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    tracing_subscriber::fmt().init();
    let (mut args, usage) = (std::env::args().skip(1), "usage: CONFIG URL [join]");
    let config = Config::read(args.next().ok_or(usage)?)?;
    let mut postgres: tokio_postgres::Config = args.next().ok_or(usage)?.parse()?;
    postgres.options(SERVER_LIMITS);
    let start = args.next().map(|word| word.parse()).transpose()?;
    let mut server = Server::open_with(config, start.unwrap_or_default()).await?;

    let mut options = txn::Options::default();
    (options.vote_timeout, options.list_interval) = (Some(LIMIT), Some(LIMIT));
    let (commit, reasons) = (GroupId(100), GroupId(101));
    let groups = txn::Groups { commit, reasons };
    let database = Database(postgres, Handle::current());
    let bank = Transactions::start_with(server.node(), groups, database, &options)?;
    server.kv().share_members_with(bank.clone());
    let routes = Router::new()
        .route("/ids", post(async |it: Bank| it.new_id().to_string()))
        .route("/transfers", post(transfer))
        .route("/resolve/{txn}/{commit}", post(resolve));
    let service = Service::new("bank").http(routes.with_state(bank.clone()));
    let service = service.stops_with(async move { bank.stopped().await });
    server.add(service.requires(Right::service("bank")));
    server.accept_http1();
    Ok(server.run().await?)
}
