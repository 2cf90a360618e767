//! The operator's requests in a simulated run, and the promises of their answers: `Output::Members` and
//! `ChangeMembers::after`. The shared simulation checks the answers to `Command::ReadIndex`.

use super::Ledger;
use crate::members::{REPORTED, Report, check_report};
use crate::probes::changes::AFTER;
use quorate_machine::NodeId;
use quorate_raft::{Command, Index, Members, Output, Raft};
use quorate_simulator::{Random, View, Violation};
use std::sync::Arc;

const REQUESTED: &str = "a change ends with the requested voters or the former ones";

/// A node that never starts. A change that adds it must be abandoned, by whichever node leads at its timeout.
const ABSENT: NodeId = NodeId(99);

/// The ids of requests for the read index begin above this, and those of the clients' requests are lower.
const FIRST_READ_ID: u64 = 1 << 40;

/// The requests of the operator, and the outputs that the applications have seen.
pub(super) struct Operator {
    ids: Vec<NodeId>,
    /// Whether some changes add the node [`ABSENT`].
    pub(super) adds_absent: bool,
    /// The `after` and the voters of each requested change. A change has its place in this list as its context.
    changes: Vec<(Index, Vec<NodeId>)>,
    /// The latest `Output::Members` of each node since its start.
    reports: Vec<Option<Report>>,
    /// The latest committed configuration, and its index.
    committed: (Index, Arc<Members>),
    /// The voters before the latest committed change began.
    former: Vec<NodeId>,
    abandoned: u64,
    /// The numbers of requests for the read index, and of their confirmations.
    reads: u64,
    confirmed: u64,
}

impl Operator {
    pub(super) fn new(ids: &[NodeId], founders: &[NodeId]) -> Self {
        let members = Members::new(founders.iter().copied(), Default::default());
        Operator {
            ids: ids.to_vec(),
            adds_absent: false,
            changes: Vec::new(),
            reports: vec![None; ids.len()],
            committed: (Index(0), Arc::new(members)),
            former: founders.to_vec(),
            abandoned: 0,
            reads: 0,
            confirmed: 0,
        }
    }

    /// Returns a command that asks `node` to change to a random set of voters. The set has at least two nodes that exist,
    /// so that the group survives the loss of one disk. Some commands are based on the same configuration as an earlier
    /// one, like those of a second operator.
    pub(super) fn change(&mut self, node: usize, random: &mut Random) -> Command<Ledger> {
        let mut voters = self.ids.clone();
        random.shuffle(&mut voters);
        voters.truncate(random.within(2..=self.ids.len() as u64) as usize);
        voters.extend((self.adds_absent && random.percent(50)).then_some(ABSENT));
        voters.sort_unstable();
        let after = match (self.changes.last(), &self.reports[node]) {
            (Some((after, _)), _) if random.percent(10) => *after,
            (_, report) => report.as_ref().map_or(Index(0), |report| report.index),
        };
        let context = self.changes.len().to_string().into();
        self.changes.push((after, voters.clone()));
        Command::ChangeMembers {
            after,
            voters,
            context,
        }
    }

    pub(super) fn read_index(&mut self) -> Command<Ledger> {
        self.reads += 1;
        let id = FIRST_READ_ID + self.reads;
        Command::ReadIndex { id }
    }

    /// Forgets the outputs of a node that has crashed.
    pub(super) fn crashed(&mut self, node: usize) {
        self.reports[node] = None;
    }

    pub(super) fn output(&mut self, node: usize, output: &Output<Ledger>) {
        if let Some(report) = Report::of(output) {
            self.reports[node] = Some(report);
        }
        self.confirmed += u64::from(matches!(output, Output::Confirmed { .. }));
    }

    /// Checks that the outputs of `node` report its members. `founders` are the members in its `Config`.
    pub(super) fn check_report(
        &self,
        view: View<'_, Raft<Ledger>>,
        node: usize,
        founders: &[NodeId],
    ) -> Result<(), Violation> {
        let Some(host) = view.host(node) else {
            return Ok(());
        };
        check_report(host, founders, self.reports[node].as_ref())
            .map_err(|reason| Violation::new(REPORTED, format!("{} {reason}", self.ids[node])))
    }

    /// Checks a configuration that has been committed at `index` against the request that it belongs to.
    pub(super) fn committed(
        &mut self,
        index: Index,
        members: &Arc<Members>,
    ) -> Result<(), Violation> {
        let (before, previous) = std::mem::replace(&mut self.committed, (index, members.clone()));
        let number = str::from_utf8(&members.context).ok();
        let request = number.and_then(|number| self.changes.get(number.parse::<usize>().ok()?));
        let describe = || {
            format!(
                "{members:?} at {index} follows {previous:?} at {before}, for the request {request:?}"
            )
        };
        let Some((after, voters)) = request else {
            return Err(Violation::new(REQUESTED, describe()));
        };
        if members.context != previous.context {
            Violation::unless(*after == before, AFTER, describe)?;
            self.former.clone_from(&previous.voters);
        }
        let is_abandoned = !previous.next.is_empty() && members.is_settled();
        self.abandoned += u64::from(is_abandoned);
        let expected = if is_abandoned { &self.former } else { voters };
        Violation::unless(members.settled().voters == *expected, REQUESTED, describe)
    }

    pub(super) fn changes(&self) -> u64 {
        self.changes.len() as u64
    }

    pub(super) fn coverage(&self) -> [(&'static str, u64); 2] {
        [
            ("membership changes abandoned", self.abandoned),
            ("read indices confirmed", self.confirmed),
        ]
    }
}
