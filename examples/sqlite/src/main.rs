//! One member of a replicated SQLite, with an HTTP API. Any member takes any statement.

use axum::extract::{Path, State};
use axum::http::StatusCode;
use axum::routing::{get, post, put};
use axum::{Json, Router};
use clap::Parser;
use quorate::stored::{StoreError, StoreOptions, StoredReplica};
use quorate::{GroupId, MembersChange, Network, Node, NodeId, NodeOptions, SessionId};
use replicated_sqlite::{Database, Outcome, Statement};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

#[derive(Parser)]
struct Args {
    /// This member's number, from 1.
    id: u32,
    /// The addresses at which members 1, 2, ... reach each other.
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
    )]
    peers: Vec<String>,
    /// The address for clients [default: port 8000 + ID on loopback].
    #[arg(long)]
    http: Option<String>,
    /// The directory for the log and the database [default: sqlite-data/ID].
    #[arg(long)]
    data: Option<String>,
    /// Ask a running cluster to add this member.
    #[arg(long)]
    join: bool,
    /// Recover a lost data directory from the other members.
    #[arg(long)]
    restore: bool,
    /// The log keeps between one and two times this length.
    #[arg(long, default_value_t = 16)]
    log_mib: u32,
}

type Db = State<StoredReplica<Database>>;
type Answer<T> = Result<(StatusCode, Json<T>), (StatusCode, String)>;

#[tokio::main]
async fn main() {
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    if let Err(error) = serve(Args::parse()).await {
        eprintln!("{error}");
        std::process::exit(1);
    }
}

async fn serve(args: Args) -> Result<(), StoreError> {
    let data = args.data.unwrap_or(format!("sqlite-data/{}", args.id));
    let members = (1..).map(NodeId).zip(args.peers);
    let options = NodeOptions::new("sqlite", NodeId(args.id), members, &data);
    let mut network = Network::new();
    network.joins = args.join;
    let node = match args.restore {
        true => Node::restore(options).await?,
        false => Node::open_in(options, network).await?,
    };
    let mut options = StoreOptions::default();
    options.log_bytes = u64::from(args.log_mib) << 20;
    options.log_bytes_max = 4 * options.log_bytes;
    let db = StoredReplica::start(&node, GroupId(1), options, Database::open(data.as_ref())?)?;
    node.connect();

    let routes = Router::new()
        .route("/execute", post(execute))
        .route("/query", post(query))
        .route("/sessions", post(open_session))
        .route("/sessions/{session}/{sequence}", put(execute_once))
        .route("/members/{id}", put(add_member).delete(remove_member))
        .route("/ready", get(ready))
        .with_state(db.clone());
    let http = args.http.unwrap_or(format!("127.0.0.1:{}", 8000 + args.id));
    let listener = tokio::net::TcpListener::bind(http).await?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        served = axum::serve(listener, routes) => served?,
        _ = tokio::signal::ctrl_c() => {}
        _ = terminate.recv() => {}
        () = db.stopped() => return Err(db.store_status().fault.unwrap_or("the replica has stopped".into()).into()),
    }
    Ok(node.shutdown().await?)
}

async fn execute(State(db): Db, Json(statement): Json<Statement>) -> Answer<Outcome> {
    db.node().check_space().map_err(unavailable)?;
    answer(db.apply(statement).await.map_err(unavailable)?)
}

async fn query(State(db): Db, Json(statement): Json<Statement>) -> Answer<Outcome> {
    let read = db.read(move |reader| reader.query(&statement)).await;
    answer(read.map_err(unavailable)?.map_err(unavailable)?)
}

async fn open_session(State(db): Db) -> Answer<SessionId> {
    Ok((
        StatusCode::OK,
        Json(db.open_session().await.map_err(unavailable)?),
    ))
}

/// May be repeated at any member: the statement runs once, and every attempt gets the same answer.
async fn execute_once(
    State(db): Db,
    Path((session, sequence)): Path<(SessionId, u64)>,
    Json(statement): Json<Statement>,
) -> Answer<Outcome> {
    db.node().check_space().map_err(unavailable)?;
    match db
        .write(session, sequence, statement)
        .await
        .map_err(unavailable)?
    {
        quorate::Outcome::Applied(outcome) | quorate::Outcome::Repeated(outcome) => answer(outcome),
        other => Err((StatusCode::GONE, format!("{other:?}"))),
    }
}

async fn add_member(State(db): Db, Path(id): Path<u32>) -> Answer<Vec<NodeId>> {
    let mut change = MembersChange::default();
    change.add.extend(
        db.node()
            .joiners()
            .into_iter()
            .filter(|joiner| joiner.member.0 == id),
    );
    if change.add.is_empty() && !db.node().members().contains_key(&NodeId(id)) {
        return Err(unavailable(format!("member {id} has not asked to join")));
    }
    Ok((
        StatusCode::OK,
        Json(
            db.log()
                .change_members(&change)
                .await
                .map_err(unavailable)?,
        ),
    ))
}

async fn remove_member(State(db): Db, Path(id): Path<u32>) -> Answer<Vec<NodeId>> {
    let mut change = MembersChange::default();
    change.remove.insert(NodeId(id));
    Ok((
        StatusCode::OK,
        Json(
            db.log()
                .change_members(&change)
                .await
                .map_err(unavailable)?,
        ),
    ))
}

async fn ready(State(db): Db) -> Result<String, (StatusCode, String)> {
    db.ready(Duration::from_secs(1))
        .await
        .map_err(unavailable)?;
    Ok(format!("{:?}\n{:?}\n", db.status(), db.store_status()))
}

fn answer(outcome: Outcome) -> Answer<Outcome> {
    match outcome {
        Outcome::Rows(_) => Ok((StatusCode::OK, Json(outcome))),
        Outcome::Error(_) => Ok((StatusCode::BAD_REQUEST, Json(outcome))),
    }
}

fn unavailable(error: impl ToString) -> (StatusCode, String) {
    (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
}
