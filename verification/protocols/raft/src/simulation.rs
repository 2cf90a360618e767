//! Raft, simulated.
//!
//! Three or five nodes with a configuration drawn from the seed: with and without pre-vote and check-quorum, large and
//! tiny batches and windows, long and short election timeouts. They replicate a [`Ledger`], whose every answer
//! identifies the whole history before it, to clients that open sessions, write, read, ask the wrong node, lose answers
//! and ask again. An operator has leaders hand over, and in some groups nodes join and leave.
//!
//! Clients and their history are not those of the model, which searches histories of a few digits for an order:
//! a run has hundreds of operations, and is judged by arithmetic (`history.rs`).
//!
//! The invariants are those of [`quorate_raft::invariants`], which the model checker uses too. Those that compare whole
//! logs are evaluated when a step has changed a log, a commit index, a term, a vote or a role: nothing else can make
//! them fail.

mod clients;
mod history;

use crate::properties::believes;
use clients::Client;
use history::History;
use quorate_machine::{NodeId, majority};
use quorate_raft::{
    Command, Config, Durable, Index, Output, Payload, Raft, Refusal, Replicated, StateMachine,
    Term, invariants,
};
use quorate_simulator::{Happened, Subject, View, Violation, Wake};
use quorate_simulator::{Random, Time};
use std::collections::BTreeMap;

/// The replicated object: every write is chained to all before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Ledger {
    version: u64,
    chain: u64,
}

/// A ledger's answer: the number of writes so far, and a digest of all of them in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Entries {
    version: u64,
    chain: u64,
}

/// The digest of a chain that goes on with `token`.
fn chained(chain: u64, token: u64) -> u64 {
    // SplitMix64's finalizer: unlike a sum, it tells orders apart.
    let mut mixed = chain.rotate_left(17) ^ token.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed ^ (mixed >> 27)
}

impl StateMachine for Ledger {
    type Command = u64;
    type Query = ();
    type Response = Entries;

    fn apply(&mut self, _: Index, token: &u64) -> Entries {
        self.version += 1;
        self.chain = chained(self.chain, *token);
        self.query(&())
    }

    fn query(&self, (): &()) -> Entries {
        Entries {
            version: self.version,
            chain: self.chain,
        }
    }
}

/// A deliberate defect in Raft, which the simulation must detect.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mutant {
    /// No defect.
    #[default]
    None,
    /// A node forgets at a restart for whom it has voted.
    Amnesia,
    /// Disks report records as durable before they are.
    LyingDisks,
}

/// The names of the properties that compare nodes.
const ELECTION: &str = "election safety";
const MATCHING: &str = "log matching";
const STATE_MACHINE: &str = "state-machine safety";
const VOTE: &str = "a vote stands for its term, across crashes";
const MEMORY: &str = "memory and disk agree once synced";

fn violation(found: invariants::Contradiction) -> Violation {
    let name = found.property.split(':').next().unwrap_or_default();
    Violation::new(name, found.detail)
}

/// A group in one run.
pub struct RaftGroup {
    ids: Vec<NodeId>,
    configs: Vec<Config<Ledger>>,
    mutant: Mutant,
    clients: Vec<Client>,
    history: History,
    /// Each node as it was when it last changed.
    before: Vec<Option<Raft<Ledger>>>,
    past: invariants::History<u64>,
    votes: BTreeMap<(usize, Term), NodeId>,
    /// Requests to nodes to hand over.
    hand_overs: u64,
    /// Whether an operator changes the members.
    changes_members: bool,
    /// The entry that each node has last named as that of the members.
    members_at: Vec<Index>,
    /// Changes that an operator has asked for.
    changes: u64,
}

impl RaftGroup {
    /// A group with a random size and configuration.
    pub fn drawn(random: &mut Random, mutant: Mutant) -> Self {
        let nodes = if random.percent(60) { 3 } else { 5 };
        let founders: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        let changes_members = mutant == Mutant::None && random.percent(40);
        let joining = if changes_members { 2 } else { 0 };
        let ids: Vec<NodeId> = (1..=nodes + joining).map(NodeId).collect();
        let clients = random.within(2..=6) as usize;
        let election_ticks = random.within(10..=40) as u32;
        let spread = random.within(5..=40) as u32;
        // The slowest clock takes four times as long as the fastest.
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
                genesis: Replicated::new(Ledger::default()),
                joins,
                members: if joins { Vec::new() } else { founders.clone() },
                ..model.clone()
            }
        });
        // Logs are compared as a whole, so that runs are many rather than long: some 200 operations each.
        let think = Time::millis(random.within(20..=200) * clients as u64);
        RaftGroup {
            configs: configs.collect(),
            before: vec![None; ids.len()],
            clients: (0..clients)
                .map(|number| Client::new(number, think))
                .collect(),
            history: History::default(),
            changes_members,
            past: invariants::History::new(founders),
            members_at: vec![Index(0); ids.len()],
            changes: 0,
            ids,
            mutant,
            votes: BTreeMap::new(),
            hand_overs: 0,
        }
    }

    /// What can only fail if a node has changed.
    fn changed(&mut self, view: View<'_, Raft<Ledger>>, node: usize) -> Result<(), Violation> {
        let Some(raft) = view.machine(node) else {
            return Ok(());
        };
        let who = self.ids[node];
        let name = |reason: &str| Violation::new(reason, format!("{who} in {}", raft.term()));
        if let Some(before) = &self.before[node] {
            invariants::step(before, raft).map_err(name)?;
        }
        let known = self.before[node].as_ref().map_or(Index(0), Raft::commit);
        self.past.check(who, raft, known).map_err(violation)?;
        for (other, peer) in view.machines().filter(|(other, _)| *other != node) {
            let other = self.ids[other];
            let both = || format!("{who} and {other}");
            let matching = invariants::log_matching(raft.log(), peer.log());
            Violation::unless(matching, MATCHING, both)?;
            let same = invariants::state_machine_safety(raft, peer);
            Violation::unless(same, STATE_MACHINE, both)?;
        }
        if self.past.lacks(raft) {
            self.past.record(who, raft);
            self.durable(view)?;
        }
        self.past
            .check_leader(who, raft, Index(0))
            .map_err(violation)?;
        self.before[node] = Some(raft.clone());
        Ok(())
    }

    /// What an operator asks of `node`: that any of the nodes be the members, and more than one, since a disk may be lost.
    fn change(&mut self, node: usize, random: &mut Random) -> Command<Ledger> {
        self.changes += 1;
        let mut voters = self.ids.clone();
        random.shuffle(&mut voters);
        voters.truncate(random.within(2..=self.ids.len() as u64) as usize);
        Command::ChangeMembers {
            after: self.members_at[node],
            voters,
            context: Default::default(),
        }
    }

    fn durable(&self, view: View<'_, Raft<Ledger>>) -> Result<(), Violation> {
        if view.is_disk_lost() {
            return Ok(()); // its node returns with what the others have
        }
        let disks: Vec<_> = view.disks().map(|disk| &disk.log).collect();
        let disk = |node: NodeId| disks.get(node.0 as usize - 1).copied();
        self.past.check_disks(disk, Index(0)).map_err(violation)
    }

    /// What a disk says of a vote stands for its term, whatever crashed since.
    fn voted(&mut self, view: View<'_, Raft<Ledger>>, node: usize) -> Result<(), Violation> {
        let Some((disk, vote)) = view.durable(node).and_then(|disk| Some((disk, disk.vote?)))
        else {
            return Ok(());
        };
        let first = *self.votes.entry((node, disk.term)).or_insert(vote);
        let stands = invariants::vote((disk.term, Some(first)), (disk.term, disk.vote));
        Violation::unless(stands.is_ok(), VOTE, || {
            let who = self.ids[node];
            format!("{who} for {first} and {vote} in {}", disk.term)
        })
    }

    /// Whether something changed that the comparisons read.
    fn is_news(&self, node: usize, raft: &Raft<Ledger>) -> bool {
        let told = |raft: &Raft<Ledger>| {
            let end = (raft.log().last(), raft.commit());
            (raft.term(), raft.vote(), raft.is_leader(), end)
        };
        let before = self.before[node].as_ref();
        before.is_none_or(|before| told(before) != told(raft))
    }
}

impl Subject for RaftGroup {
    type Machine = Raft<Ledger>;

    fn nodes(&self) -> &[NodeId] {
        &self.ids
    }

    fn config(&self, node: usize) -> &Config<Ledger> {
        &self.configs[node]
    }

    fn loses_disks(&self) -> bool {
        true
    }

    fn clocks_jump(&self) -> bool {
        self.configs[0].lease_ticks == 0
    }

    fn clients(&self) -> usize {
        self.clients.len()
    }

    fn wake(&mut self, client: usize, now: Time, random: &mut Random) -> Wake<Raft<Ledger>> {
        let reach = self.ids.len();
        let client = &mut self.clients[client];
        let mut wake = client.wake(now, reach, &mut self.history, random);
        if let Some((node, command)) = &mut wake.ask
            && !client.is_calm()
            && random.percent(if self.changes_members { 3 } else { 1 })
        {
            // An operator comes first; the client's request is lost.
            *command = match self.changes_members && random.percent(70) {
                true => self.change(*node, random),
                false => {
                    self.hand_overs += 1;
                    let to = random.percent(50).then(|| random.pick(&self.ids)).flatten();
                    Command::HandOver { to }
                }
            };
        }
        wake
    }

    fn told(&mut self, node: usize, _: Time, output: &Output<Ledger>) -> Result<(), Violation> {
        self.history.told(output)?;
        if let Output::Members { index, .. } = output {
            self.members_at[node] = *index;
        }
        if let Output::Refused { request, refusal } = output {
            let hint = match refusal {
                Refusal::NotLeader { leader: Some(id) } => {
                    self.ids.iter().position(|other| other == id)
                }
                Refusal::NotLeader { leader: None } | Refusal::Busy => None,
            };
            for client in &mut self.clients {
                client.refused(node, *request, hint);
            }
            return Ok(());
        }
        for client in &mut self.clients {
            client.told(output, &mut self.history)?;
        }
        Ok(())
    }

    fn check(
        &mut self,
        view: View<'_, Raft<Ledger>>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation> {
        let who = self.ids[node];
        if what == Happened::LostDisk {
            self.votes.retain(|(voter, _), _| *voter != node);
        }
        if what == Happened::Crashed {
            self.before[node] = None;
            return self.durable(view);
        }
        let Some(raft) = view.machine(node) else {
            return Ok(());
        };
        let own = invariants::node(raft);
        own.map_err(|reason| Violation::new(reason, who.to_string()))?;
        let safe = invariants::election_safety(view.machines().map(|(_, raft)| raft));
        Violation::unless(safe, ELECTION, || who.to_string())?;
        if what == Happened::Synced {
            self.durable(view)?;
            self.voted(view, node)?;
            let disk = view.durable(node);
            let agree = disk.is_none_or(|disk| believes(raft, disk));
            let agree = view.unsynced(node).next().is_some() || agree;
            Violation::unless(agree, MEMORY, || who.to_string())?;
        }
        if self.is_news(node, raft) {
            self.changed(view, node)?;
        }
        Ok(())
    }

    fn core(&self, random: &mut Random) -> Vec<usize> {
        if self.changes_members {
            // Any node may be a voter by then.
            return (0..self.ids.len()).collect();
        }
        let mut nodes: Vec<usize> = (0..self.ids.len()).collect();
        random.shuffle(&mut nodes);
        let enough = majority(nodes.len());
        nodes.truncate(if random.percent(50) {
            enough
        } else {
            self.ids.len()
        });
        nodes
    }

    fn calm(&mut self, now: Time) {
        for client in &mut self.clients {
            client.calm(now);
        }
    }

    /// A term lasts two election timeouts at most, an election is decided after a few of them, and a
    /// client gives a node up after two seconds.
    fn liveness_timeout(&self) -> Time {
        Time::seconds(60)
    }

    // The deprecated name of `liveness_timeout`, for existing callers.
    fn patience(&self) -> Time {
        Subject::liveness_timeout(self)
    }

    fn settled(&self, view: View<'_, Raft<Ledger>>) -> Result<(), String> {
        if let Some(client) = self.clients.iter().find(|client| !client.is_done()) {
            return Err(format!("not done: {client:?}"));
        }
        let members = self.past.members();
        if !members.is_settled() {
            return Err(format!("a change has not ended: {members:?}"));
        }
        // Those who have left, or have not come, are told nothing.
        let machines = view.machines();
        let mut machines = machines.filter(|(node, _)| members.contains(self.ids[*node]));
        let Some((first, one)) = machines.next() else {
            return Err("all nodes are down".to_owned());
        };
        for (other, raft) in machines {
            let same = one.commit() == raft.commit()
                && one.log() == raft.log()
                && one.replicated() == raft.replicated();
            if !same {
                let (first, other) = (self.ids[first], self.ids[other]);
                return Err(format!("{first} and {other} differ"));
            }
        }
        if one.commit() != one.log().last().index {
            return Err(format!("committed up to {} only", one.commit()));
        }
        Ok(())
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        let sum = |of: fn(&Client) -> u64| self.clients.iter().map(of).sum();
        let changed = self.past.committed().iter().filter(|first| matches!(&first.entry.payload, Payload::Members(members) if members.is_settled()));
        vec![
            ("terms with a leader", self.past.leaders().len() as u64),
            ("committed entries", self.past.commit().0),
            ("writes answered", sum(|client| client.writes)),
            ("reads answered", sum(|client| client.reads)),
            ("requests repeated", sum(|client| client.repeats)),
            ("sessions expired", sum(|client| client.expired)),
            ("hand-overs requested", self.hand_overs),
            ("membership changes requested", self.changes),
            ("membership changes committed", changed.count() as u64),
        ]
    }

    fn recovered(&self, mut durable: Durable<u64>) -> Durable<u64> {
        if self.mutant == Mutant::Amnesia {
            durable.vote = None;
        }
        durable
    }

    fn disks_lie(&self) -> bool {
        self.mutant == Mutant::LyingDisks
    }
}
