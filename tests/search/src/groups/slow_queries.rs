//! The clients of the group [in memory](super::in_memory).
//!
//! One client keeps a member busy with slow queries. The others append, and then read at every member, so a leader that has been
//! replaced gets reads that must reflect the writes of its successor.

use super::Groups;
use super::member::MEMBERS;
use super::protocol::{self, Call, IN_MEMORY, Method, Query, Request, Response};
use crate::plan::magnitude;
use crate::world::Node;
use fastrand::Rng;
use std::thread;
use std::time::Duration;

/// A client waits while its member is busy or paused, so several are needed for one of them to reach a new leader.
pub(super) const CLIENTS: usize = 4;

/// Twice the longest election timeout.
const WORK_MS_MAX: u64 = 4000;

/// The time by which slow queries may delay a recovery: one at the leader, and one at the member that waits for it.
pub(super) const DELAY_MAX: Duration = Duration::from_millis(2 * WORK_MS_MAX);

const LINEARIZABLE: [Method; 3] = [Method::Query, Method::LeaderQuery, Method::LeaderRead];

fn linearizable(rng: &mut Rng, work_ms: u64) -> Query {
    let method = LINEARIZABLE[rng.usize(0..LINEARIZABLE.len())];
    Query { method, work_ms }
}

impl Groups {
    /// Makes one request of one of the [`CLIENTS`]. Returns its name and its outcome.
    pub(super) fn operate_in_memory(
        &self,
        client: usize,
        rng: &mut Rng,
    ) -> (&'static str, Result<(), String>) {
        match client {
            0 => ("slow query", self.query_slowly(rng)),
            _ => ("append and reads", self.append_and_read_everywhere(rng)),
        }
    }

    /// Sends a slow query and a few quick ones at once, most often to the leader.
    fn query_slowly(&self, rng: &mut Rng) -> Result<(), String> {
        let leader = self.world.state().leader.filter(|_| rng.u32(0..4) > 0);
        let node = leader.unwrap_or_else(|| rng.usize(0..MEMBERS));
        // Half of them outlast an election.
        let work_ms = match rng.bool() {
            true => magnitude(rng, 20..=WORK_MS_MAX / 2),
            false => rng.u64(WORK_MS_MAX / 2..=WORK_MS_MAX),
        };
        let mut queries = vec![linearizable(rng, work_ms)];
        if rng.u32(0..3) > 0 {
            queries[0].method = Method::QueryLocal;
        }
        queries.extend((0..rng.usize(0..4)).map(|_| linearizable(rng, 0)));
        self.query(node, queries)
    }

    /// Succeeds if the append and any read do, because a follower refuses the leader's methods.
    fn append_and_read_everywhere(&self, rng: &mut Rng) -> Result<(), String> {
        let padding_bytes = [0, 300][rng.usize(0..2)];
        self.append(rng.usize(0..MEMBERS), IN_MEMORY, padding_bytes)?;
        thread::scope(|scope| {
            let reads = Vec::from_iter((0..MEMBERS).map(|node| {
                let query = linearizable(rng, 0);
                scope.spawn(move || self.query(node, vec![query]))
            }));
            let results = reads.into_iter().map(|it| it.join());
            let results = results.map(|it| it.expect("a panic ends the run"));
            results.reduce(Result::or).expect("the group has members")
        })
    }

    /// Begins the queries in their order, and checks all answers. Succeeds if the first query does.
    fn query(&self, node: Node, queries: Vec<Query>) -> Result<(), String> {
        let length = self.length(IN_MEMORY);
        let request = Request::Group(IN_MEMORY.to_owned(), Call::Query(queries.clone()));
        let lists = match protocol::ask(node, &request) {
            Ok(Response::Lists(lists)) => lists,
            other => return Err(self.explain(node, "queries", &other)),
        };
        for (Query { method, .. }, list) in queries.into_iter().zip(&lists) {
            let Ok(numbers) = list else { continue };
            // A local query may miss any number of appends.
            let length = if method == Method::QueryLocal {
                0
            } else {
                length
            };
            self.record(node, IN_MEMORY, |it| {
                (it.read(length, numbers)).map_err(|finding| format!("{finding} ({method:?})"))
            });
        }
        match &lists[0] {
            Ok(_) => Ok(()),
            Err(failure) => Err(self.explain(node, "a query", &Err(failure.clone()))),
        }
    }
}
