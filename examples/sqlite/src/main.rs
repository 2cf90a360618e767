//! One member of a replicated SQLite, with an HTTP API. Any member takes any statement.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use clap::Parser;
use quorate::replica::{Outcome as Attempt, SessionId};
use quorate::stored::{Damaged, StoreError, StoreOptions, StoredReplica};
use quorate::{GroupId, Index, RequestError};
use quorate_server::{Config, Right, Server, Service, Start};
use replicated_sqlite::{Database, Outcome, Statement};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

const GROUP: GroupId = GroupId(100);

#[derive(Parser)]
struct Args {
    /// This member's number, from 1, for a trial without a configuration file.
    #[arg(required_unless_present = "config")]
    id: Option<u32>,
    /// A member's configuration, as for `quorate node`: with TLS, access rules and metrics.
    #[arg(long, conflicts_with_all = ["id", "peers", "http", "data"])]
    config: Option<PathBuf>,
    /// The addresses at which members 1, 2, ... reach each other. Each serves its clients 1000 ports higher.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
    )]
    peers: Vec<SocketAddr>,
    /// Another address at which this member listens for clients.
    #[arg(long)]
    http: Option<SocketAddr>,
    /// The directory for the log and the database [default: sqlite-data/ID].
    #[arg(long)]
    data: Option<String>,
    /// `join` waits for `quorate member add`, and `restore` recovers a lost data directory from the other members.
    #[arg(long)]
    start: Option<Start>,
    /// Begin a new cluster with a file of `quorate backup save`, or a directory of `--salvage`.
    #[arg(long)]
    backup: Option<PathBuf>,
    /// Write the database of this stopped member into a new directory, with all commands of its log, and exit.
    #[arg(long)]
    salvage: Option<PathBuf>,
    /// Skip the command at this index, which has stopped every member. A salvage takes several.
    #[arg(long)]
    reject: Vec<u64>,
    /// The log keeps between one and two times this length.
    #[arg(long, default_value_t = 16)]
    log_mib: u32,
}

impl Args {
    fn config(&self) -> Result<Config, quorate_server::Error> {
        let Some(id) = self.id else {
            return Config::read(self.config.clone().unwrap_or_default());
        };
        let data = self.data.clone().unwrap_or(format!("sqlite-data/{id}"));
        let mut text = format!("cluster = 'sqlite'\nid = {id}\ndata = {data:?}\n");
        text.extend(self.http.map(|it| format!("listen_client = '{it}'\n")));
        for (id, peer) in (1..).zip(&self.peers) {
            let client = SocketAddr::new(peer.ip(), peer.port().wrapping_add(1000));
            text += &format!("members.{id} = {{ peer = '{peer}', client = '{client}' }}\n");
        }
        text.parse()
    }
}

type Db = State<StoredReplica<Database>>;
type Answer<T> = Result<T, (StatusCode, String)>;

#[tokio::main]
async fn main() {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    if let Err(error) = run(Args::parse()).await {
        eprintln!("{error}");
        std::process::exit(1);
    }
}

async fn run(args: Args) -> Result<(), StoreError> {
    let (config, reject) = (
        args.config()?,
        Vec::from_iter(args.reject.into_iter().map(Index)),
    );
    if let Some(backup) = args.salvage {
        let mut salvage = config.salvage(GROUP);
        salvage.reject = reject;
        println!("{:?}", salvage.run(Database::open, backup)?);
        return Ok(());
    }
    let mut options = StoreOptions::default();
    options.log_bytes = u64::from(args.log_mib) << 20;
    options.log_bytes_max = 4 * options.log_bytes;
    (options.backup, options.reject) = (args.backup, reject.last().copied());

    let mut server = Server::open_with(config, args.start.unwrap_or_default()).await?;
    let db = server.replicate_stored(GROUP, "sqlite", options, Database::open)?;
    let routes = Router::new()
        .route("/execute", post(execute))
        .route("/query", post(query))
        .route("/sessions", post(new_session))
        .route("/sessions/{session}/{sequence}", put(execute_once))
        .route("/ready", get(ready))
        .with_state(db);
    server.add(
        Service::new("sql")
            .http(routes)
            .requires(Right::service("sqlite")),
    );
    server.accept_http1();
    Ok(server.run().await?)
}

async fn execute(
    State(db): Db,
    Json(statement): Json<Statement>,
) -> Answer<(StatusCode, Json<Outcome>)> {
    db.node().check_space().map_err(unavailable)?;
    Ok(answer(db.apply(statement).await.map_err(failed)?))
}

async fn query(
    State(db): Db,
    Json(statement): Json<Statement>,
) -> Answer<(StatusCode, Json<Outcome>)> {
    let read = db.query(move |reader| reader.query(&statement)).await;
    read.map_err(failed)?.map(answer).map_err(|error| {
        error
            .downcast_ref::<Damaged>()
            .inspect(|it| db.report_damage(it));
        unavailable(error)
    })
}

async fn new_session(State(db): Db) -> Answer<Json<SessionId>> {
    db.new_session().await.map(Json).map_err(failed)
}

/// May be repeated at any member: the statement runs once, and every attempt gets the same answer.
async fn execute_once(
    State(db): Db,
    Path((session, sequence)): Path<(SessionId, u64)>,
    Json(statement): Json<Statement>,
) -> Answer<(StatusCode, Json<Outcome>)> {
    db.node().check_space().map_err(unavailable)?;
    match db
        .apply_in(session, sequence, statement)
        .await
        .map_err(failed)?
    {
        Attempt::Applied(outcome) | Attempt::Repeated(outcome) => Ok(answer(outcome)),
        other => Err((StatusCode::GONE, format!("{other:?}"))),
    }
}

async fn ready(State(db): Db) -> Answer<String> {
    db.ready(Duration::from_secs(1))
        .await
        .map_err(unavailable)?;
    Ok(format!("{:?}\n{:?}\n", db.status(), db.store_status()))
}

fn answer(outcome: Outcome) -> (StatusCode, Json<Outcome>) {
    match outcome {
        Outcome::Rows(_) => (StatusCode::OK, Json(outcome)),
        Outcome::Error(_) => (StatusCode::BAD_REQUEST, Json(outcome)),
    }
}

/// Only after status 504 may a statement have taken effect.
fn failed(error: RequestError) -> (StatusCode, String) {
    match error.may_take_effect() {
        true => (StatusCode::GATEWAY_TIMEOUT, error.to_string()),
        false => unavailable(error),
    }
}

fn unavailable(error: impl ToString) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
