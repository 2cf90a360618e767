//! The randomised simulation of Raft.
//!
//! A *run* is one simulated execution, whose configuration is chosen at random from a seed. A run has two to seven
//! initial members, pre-vote and check-quorum on or off, and long or short election timeouts. The limits on entries per
//! request and on unacknowledged entries are large or tiny. A simulated administrator, the *operator*, requests
//! leadership transfers. In some runs the nodes take snapshots, and in some the members change. [`leases`] has a
//! second simulation, with the lease durations of production.
//! [`quorate_verify_consensus::simulation`] supplies the clients and the shared properties.
//!
//! The invariants are those of [`quorate_raft::invariants`], which the model checker uses too. The invariants that
//! compare whole logs are checked only after a step that changes a log, a commit index, a term, a vote or a role. No
//! other step can violate them.
//!
//! `operator.rs` checks the answers to the operator's requests, and `received.rs` the accessors that the runtime calls
//! for each message. After some turns, `probing.rs` runs a probe on a copy of the node. `confirmations.rs` checks the
//! quorum behind each answer to a read.

mod confirmations;
pub mod leases;
mod operator;
mod probing;
mod received;

pub use quorate_verify_consensus::simulation::{Entries, Ledger, Mutant};

use self::confirmations::Confirmations;
use self::leases::Leases;
use self::operator::Operator;
use self::received::Received;
use crate::RaftProtocol;
use quorate_machine::NodeId;
use quorate_raft::{
    Command, Config, Durable, Index, Message, Output, Payload, Raft, Term, invariants,
};
use quorate_simulator::{Happened, Random, View, Violation};
use quorate_verify_consensus::simulation::{Group, Setup, Simulate};
use std::collections::{BTreeMap, BTreeSet};

/// The names under which violations are reported.
const ELECTION: &str = "election safety";
const MATCHING: &str = "log matching";
const VOTE: &str = "a vote stands for its term, across crashes";

/// The number of initial members is drawn from this list, so repeated values are more likely. Large groups are rare
/// because their runs are slow.
const FOUNDERS: &[u32] = &[2, 2, 3, 3, 3, 3, 3, 4, 4, 5, 5, 5, 6, 7];

/// The operator of an aimed run acts this many times as often, because partitions are meant to interrupt its transfers and changes.
const AIMED_OPERATIONS: u64 = 4;

fn violation(found: invariants::Contradiction) -> Violation {
    let name = found.property.split(':').next().unwrap_or_default();
    Violation::new(name, found.detail)
}

/// The simulated Raft group of one run. Create one with `RaftGroup::drawn`, from a random generator and a [`Mutant`].
pub type RaftGroup = Group<RaftRun>;

/// The Raft-specific state of one simulation. It tracks the requested leadership transfers and membership changes, and
/// the history that the paper's invariants need.
pub struct RaftRun {
    ids: Vec<NodeId>,
    /// The configuration of each node, for the probes.
    configs: Vec<Config<Ledger>>,
    /// Whether the run has a deliberate defect, which may lose acknowledged entries.
    is_mutant: bool,
    /// A copy of each node from the last time that its invariants were checked, to compare with its next state.
    before: Vec<Option<Raft<Ledger>>>,
    past: invariants::History<u64>,
    votes: BTreeMap<(usize, Term), NodeId>,
    /// The nodes whose records have been damaged.
    damaged: BTreeSet<usize>,
    /// The number of leadership transfers that the operator has requested.
    hand_overs: u64,
    /// Whether an operator changes the members.
    changes_members: bool,
    operator: Operator,
    received: Received,
    /// One for each node, or none if the run has leases.
    confirmations: Vec<Confirmations>,
    /// The nodes that have lost their disks.
    restored: BTreeSet<usize>,
    turns: u64,
    /// Present only in the simulation of [`leases`].
    leases: Option<Leases>,
}

impl RaftRun {
    /// Draws the configuration of a group with `nodes` initial members. A change to the order of the draws gives every seed
    /// another run.
    fn draw_group(
        random: &mut Random,
        mutant: Mutant,
        nodes: u32,
        changes_members: bool,
    ) -> (Self, Setup<Raft<Ledger>>) {
        let founders: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        let joining = if changes_members { 2 } else { 0 };
        let ids: Vec<NodeId> = (1..=nodes + joining).map(NodeId).collect();
        let clients = random.within(2..=6) as usize;
        let election_ticks = random.within(10..=40) as u32;
        let spread = random.within(5..=40) as u32;
        // Enable leases in half of the simulations that have no deliberate bug (mutant). A follower's promise not to vote
        // must outlast two leases, even if the follower's clock runs four times as fast as the leader's. So
        // `promise_ticks` below is just over 2 * 4 times the lease duration.
        let lease = match mutant == Mutant::None && random.percent(50) {
            true => random.within(1..=u64::from(election_ticks / 3)) as u32,
            false => 0,
        };
        let model = Config {
            promise_ticks: 2 * 4 * lease + lease.min(1),
            lease_ticks: lease,
            election_ticks: election_ticks..=election_ticks + spread,
            heartbeat_ticks: random.within(1..=u64::from(election_ticks / 3)) as u32,
            pre_vote: random.percent(60),
            check_quorum: random.percent(60),
            batch_entries: random.pick(&[1, 2, 8, 1024]).unwrap_or(1),
            window_entries: random.pick(&[1, 4, 1024]).unwrap_or(1),
            max_waiting: random.pick(&[2, 16, 1024]).unwrap_or(2),
            max_sessions: random
                .pick(&[clients as u32, clients as u32 + 1, 1024])
                .unwrap_or(1024),
            ..Config::new(ids[0], founders.iter().copied(), Ledger::default())
        };
        let configs = ids.iter().map(|id| {
            let joins = !founders.contains(id);
            Config {
                id: *id,
                joins,
                members: if joins { Vec::new() } else { founders.clone() },
                ..model.clone()
            }
        });
        let setup = Setup::new(configs, clients)
            .joins(joining as usize)
            .snapshots(random.percent(60))
            .loses_disks(true)
            .strict_outputs(true)
            .calm_period(true)
            .clocks_jump(lease == 0);
        let mut operator = Operator::new(&ids, &founders);
        operator.adds_absent = changes_members && random.percent(20);
        let run = RaftRun {
            configs: setup.configs.clone(),
            is_mutant: mutant != Mutant::None,
            before: vec![None; ids.len()],
            changes_members,
            past: invariants::History::new(founders),
            operator,
            received: Received::new(ids.len()),
            confirmations: Vec::from_iter(
                ids.iter()
                    .filter(|_| lease == 0)
                    .map(|_| Confirmations::default()),
            ),
            restored: BTreeSet::new(),
            turns: 0,
            ids,
            votes: BTreeMap::new(),
            damaged: BTreeSet::new(),
            hand_overs: 0,
            leases: None,
        };
        (run, setup)
    }

    /// Checks the invariants that can fail only after the state of `node` has changed.
    fn check_changed_node(
        &mut self,
        view: View<'_, Raft<Ledger>>,
        node: usize,
    ) -> Result<(), Violation> {
        let Some(raft) = view.machine(node) else {
            return Ok(());
        };
        let who = self.ids[node];
        let name = |reason: &str| Violation::new(reason, format!("{who} in {}", raft.term()));
        if let Some(before) = &self.before[node] {
            invariants::step(before, raft).map_err(name)?;
        }
        // Check only that this term has no other leader. `check` can also compare committed entries, but
        // `quorate_verify_consensus` already does that. Passing the node's own commit index leaves no entries to compare.
        self.past
            .check(who, raft, raft.commit())
            .map_err(violation)?;
        for (other, peer) in view.machines().filter(|(other, _)| *other != node) {
            let other = self.ids[other];
            let both = || format!("{who} and {other}");
            let matching = invariants::log_matching(raft.log(), peer.log());
            Violation::unless(matching, MATCHING, both)?;
        }
        let known = self.past.committed().len();
        self.past.record(who, raft);
        for (index, first) in (1..).map(Index).zip(self.past.committed()).skip(known) {
            if let Payload::Members(members) = &first.entry.payload {
                self.operator.committed(index, members)?;
            }
        }
        self.past
            .check_leader(who, raft, Index(0))
            .map_err(violation)?;
        self.before[node] = Some(raft.clone());
        Ok(())
    }

    /// Whether the run has probes, and checks each received message. The simulation of leases would only repeat that.
    fn checks_accessors(&self) -> bool {
        !self.is_mutant && self.leases.is_none()
    }

    /// Checks that the vote on a node's disk never changes within a term, even across crashes.
    fn check_vote(&mut self, view: View<'_, Raft<Ledger>>, node: usize) -> Result<(), Violation> {
        let Some((disk, vote)) = view.durable(node).and_then(|disk| Some((disk, disk.vote?)))
        else {
            return Ok(());
        };
        // Do not report a changed vote if a node with damaged records votes for itself. A node whose vote is lost does
        // that deliberately, so that it cannot vote for a second candidate in the same term.
        if vote == self.ids[node] && self.damaged.contains(&node) {
            return Ok(());
        }
        let first = *self.votes.entry((node, disk.term)).or_insert(vote);
        let stands = invariants::vote((disk.term, Some(first)), (disk.term, disk.vote));
        Violation::unless(stands.is_ok(), VOTE, || {
            let who = self.ids[node];
            format!("{who} for {first} and {vote} in {}", disk.term)
        })
    }

    /// Whether the node's term, vote, leadership, last entry or commit index has changed since its last check.
    fn has_changed(&self, node: usize, raft: &Raft<Ledger>) -> bool {
        let told = |raft: &Raft<Ledger>| {
            let end = (raft.log().last(), raft.commit());
            (raft.term(), raft.vote(), raft.is_leader(), end)
        };
        let before = self.before[node].as_ref();
        before.is_none_or(|before| told(before) != told(raft))
    }
}

impl Simulate for RaftRun {
    type Protocol = RaftProtocol;

    fn draw(random: &mut Random, mutant: Mutant) -> (Self, Setup<Raft<Ledger>>) {
        let nodes = random.pick(FOUNDERS).unwrap_or(3);
        let share = if random.is_aimed() { 80 } else { 40 };
        let changes_members = mutant == Mutant::None && random.percent(share);
        Self::draw_group(random, mutant, nodes, changes_members)
    }

    fn check(
        &mut self,
        view: View<'_, Raft<Ledger>>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation> {
        let who = self.ids[node];
        match what {
            Happened::LostDisk => {
                self.votes.retain(|(voter, _), _| *voter != node);
                self.restored.insert(node);
            }
            Happened::Crashed => {
                self.before[node] = None;
                self.operator.crashed(node);
            }
            _ => {}
        }
        self.received.check(view, node, what)?;
        if view.is_damaged(node) {
            // Forget the votes that were cast for candidates with damaged disks, so that their voters may vote again. A
            // candidate and its voter can both forget a term that had no leader, if both have damaged records. A second
            // vote in that term is safe, because the candidate has stopped and cannot count the first vote.
            self.votes
                .retain(|_, vote| !view.is_damaged(vote.0 as usize - 1));
            self.damaged.insert(node);
        }
        let Some(raft) = view.machine(node) else {
            return Ok(());
        };
        if let Some(confirmations) = self.confirmations.get_mut(node) {
            confirmations.stepped(raft);
        }
        let own = invariants::node(raft);
        own.map_err(|reason| Violation::new(reason, who.to_string()))?;
        let safe = invariants::election_safety(view.machines().map(|(_, raft)| raft));
        Violation::unless(safe, ELECTION, || who.to_string())?;
        if what == Happened::Synced {
            self.check_vote(view, node)?;
        }
        if self.has_changed(node, raft) {
            self.check_changed_node(view, node)?;
        }
        Ok(())
    }

    fn receives(
        &mut self,
        view: View<'_, Raft<Ledger>>,
        node: usize,
        from: NodeId,
        message: &Message<u64>,
    ) {
        if let Some(confirmations) = self.confirmations.get_mut(node) {
            confirmations.receives(from);
        }
        if self.checks_accessors() {
            let sender = from.0 as usize - 1;
            let is_intact = !self.damaged.contains(&sender) && !self.restored.contains(&sender);
            let commit = self.past.commit();
            (self.received).message(view, node, (from, is_intact), message, commit);
        }
    }

    fn turn_ended(&mut self, view: View<'_, Raft<Ledger>>, node: usize) -> Result<(), Violation> {
        let founders = &self.configs[node].members;
        self.operator.check_report(view, node, founders)?;
        if let Some(confirmations) = self.confirmations.get_mut(node) {
            confirmations.turn_ended(self.ids[node])?;
        }
        if self.checks_accessors() {
            probing::probe(view, node, &self.configs, self.turns)?;
            self.turns += 1;
        }
        match &mut self.leases {
            Some(leases) => leases.turn_ended(view, &self.ids, node),
            None => Ok(()),
        }
    }

    fn told(&mut self, node: usize, output: &Output<Ledger>) {
        if let (Some(leases), Output::Answered { id, .. }) = (&mut self.leases, output) {
            leases.answered(node, *id);
        }
        if let Some(confirmations) = self.confirmations.get_mut(node) {
            confirmations.output(output);
        }
        self.operator.output(node, output);
    }

    fn operate(&mut self, node: usize, random: &mut Random) -> Option<Command<Ledger>> {
        let share = if self.changes_members { 3 } else { 1 };
        let factor = if random.is_aimed() {
            AIMED_OPERATIONS
        } else {
            1
        };
        if !random.percent(share * factor) {
            let asks = !self.is_mutant && random.percent(2);
            return asks.then(|| self.operator.read_index());
        }
        if self.changes_members && random.percent(70) {
            return Some(self.operator.change(node, random));
        }
        self.hand_overs += 1;
        let to = random.percent(50).then(|| random.pick(&self.ids)).flatten();
        Some(Command::HandOver { to })
    }

    fn have_converged(one: &Raft<Ledger>, other: &Raft<Ledger>) -> bool {
        // Two logs with the same history may begin after different snapshots, so `==` cannot compare them. Compare
        // their last positions and the entries that both still have.
        let (one, other) = (one.log(), other.log());
        one.last() == other.last() && invariants::log_matching(one, other)
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        let changed = self.past.committed().iter().filter(|first| {
            matches!(&first.entry.payload, Payload::Members(members) if members.is_settled())
        });
        let hand_overs = ("hand-overs requested", self.hand_overs);
        match &self.leases {
            Some(leases) => vec![hand_overs, leases.coverage()],
            None => {
                let mut counters = vec![
                    hand_overs,
                    ("membership changes requested", self.operator.changes()),
                    ("membership changes committed", changed.count() as u64),
                ];
                counters.extend(
                    self.operator
                        .coverage()
                        .into_iter()
                        .filter(|_| !self.is_mutant),
                );
                counters
            }
        }
    }

    fn forget(disk: &mut Durable<u64>) {
        disk.vote = None;
    }
}
