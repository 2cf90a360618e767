//! The protocol between the search and a member: one line of JSON in each direction, on a connection of its own.

use super::state::{Append, Command, Work};
use crate::world::Node;
use serde::{Deserialize, Serialize};
use std::io::{self, BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

pub(super) const PEER_PORT: u16 = 7000;
pub(super) const CLIENT_PORT: u16 = 8000;

/// The group that decides the members. It is not part of the set.
pub(super) const FIRST: &str = "first";

/// The group that has no store, and [slow queries](super::slow_queries). It is not part of the set.
pub(super) const IN_MEMORY: &str = "in-memory";

/// Longer than the five election timeouts after which a member gives up.
const TIMEOUT: Duration = Duration::from_secs(12);

pub(super) fn address(node: Node, port: u16) -> SocketAddr {
    SocketAddr::from(([127, 0, 1, node as u8 + 1], port))
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Request {
    /// Reports on these groups. That sends no message to another member, so it wakes no group.
    Status(Vec<String>),
    /// Creates a group, unless it exists.
    Create(String),
    /// Removes a group, if it exists.
    Remove(String),
    Names,
    Group(String, Call),
    /// Applies a command to a group.
    Submit(String, Command),
    /// Starts so many callers. Each sends the work to a group again and again, while its switch exists. With a timeout,
    /// they give up their calls after that time.
    StartWorkers(String, usize, Work, Option<Duration>),
    /// Answers with the number of the workers' calls that an overloaded leader has refused since the previous such request.
    CountRefusals,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Call {
    /// Each command has a caller of its own, and all begin at the same time.
    Apply(Vec<Append>),
    OpenSession,
    /// The first command of a session.
    Write(u64, Append),
    Read,
    /// Each query has a caller of its own, and all begin at the same time. Only for [`IN_MEMORY`].
    Query(Vec<Query>),
    HandOver,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Query {
    pub(super) method: Method,
    /// The time that the state machine needs for the answer.
    pub(super) work_ms: u64,
}

/// The method of `Replica` or `AsLeader` that gets a query. All but the first are linearizable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Method {
    QueryLocal,
    Query,
    LeaderQuery,
    LeaderRead,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Response {
    Done,
    Status(Vec<GroupStatus>),
    Names(Vec<String>),
    Session(u64),
    /// The answer to a command.
    Answer(usize),
    /// The position of each command of [`Call::Apply`].
    Applied(Vec<Result<usize, Failure>>),
    Numbers(Vec<u64>),
    /// The answer to each query of [`Call::Query`].
    Lists(Vec<Result<Vec<u64>, Failure>>),
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct GroupStatus {
    /// The result of `StoredReplica::ready`, and then that of `Node::check_space`.
    pub(super) ready: Result<(), String>,
    pub(super) leads: bool,
    /// Whether the store has failed, is stuck, or waits for an image. The member then counts as down in this group.
    pub(super) is_down: bool,
    /// Whether the faults of stores leave this group alone.
    pub(super) is_spared: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) enum Failure {
    /// The request has had no effect, and will have none.
    Refused(String),
    /// The same, for a lack of space.
    NoSpace(String),
    Unknown(String),
}

pub(super) type Reply = Result<Response, Failure>;

pub(super) fn ask(node: Node, request: &Request) -> Reply {
    let stream = TcpStream::connect_timeout(&address(node, CLIENT_PORT), Duration::from_secs(1));
    let stream = stream.map_err(|error| Failure::Refused(error.to_string()))?;
    exchange(stream, request).unwrap_or_else(|error| Err(Failure::Unknown(error.to_string())))
}

fn exchange(mut stream: TcpStream, request: &Request) -> io::Result<Reply> {
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.write_all((serde_json::to_string(request)? + "\n").as_bytes())?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    Ok(serde_json::from_str(&line)?)
}
