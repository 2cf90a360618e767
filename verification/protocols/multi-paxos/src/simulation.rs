//! Multi-Paxos in long random runs, with the clients and properties of [`quorate_verify_consensus::simulation`].
//!
//! The seed decides the number of nodes, the timeouts, the sizes of batches and windows, and whether leaders are stable.

mod flow;

use self::flow::Flow;
use crate::MultiPaxosProtocol;
use crate::properties::{AGREEMENT, ONE_VALUE, has_hole};
use quorate_machine::NodeId;
use quorate_multi_paxos::{Ballot, Consensus, Durable, Message, MultiPaxos, Role, invariants};
use quorate_replicated::{Command, Config, Index};
use quorate_simulator::{Happened, Plan, Random, RunReport, View, Violation, run_encoded};
use quorate_verify_consensus::simulation::{Group, Ledger, Mutant, Setup, Simulate};

/// The first id of a request for the read index. The ids of the clients' reads are lower.
const FIRST_READ_ID: u64 = 1 << 40;

/// Executes one run.
pub fn simulate(plan: &Plan, mutant: Mutant) -> RunReport {
    run_encoded(plan, |random| {
        Group::<MultiPaxosRun>::drawn_with_damage(random, mutant)
    })
}

/// Multi-Paxos's part of one run.
#[derive(Default)]
pub struct MultiPaxosRun {
    /// The highest promise that each node's disk has had.
    promised: Vec<Ballot>,
    /// The highest slot that any node has executed.
    executed: Index,
    holes: u64,
    repairs: u64,
    read_indices: u64,
    flow: Flow,
}

impl MultiPaxosRun {
    /// Checks the slots that `member` is the first to execute.
    fn check_executed(
        &mut self,
        view: View<'_, MultiPaxos<Ledger>>,
        member: &MultiPaxos<Ledger>,
    ) -> Result<(), Violation> {
        while self.executed < member.commit() {
            self.executed = self.executed.next();
            let slot = self.executed;
            let Some(value) = member.payload(slot).filter(|_| !view.is_disk_lost()) else {
                continue;
            };
            let disks = Vec::from_iter(view.disks());
            let is_found = invariants::every_majority_finds(&disks, disks.len(), slot, value);
            Violation::unless(is_found, AGREEMENT, || format!("{value:?} in {slot}"))?;
        }
        Ok(())
    }
}

impl Simulate for MultiPaxosRun {
    type Protocol = MultiPaxosProtocol;

    fn draw(random: &mut Random, _: Mutant) -> (Self, Setup<MultiPaxos<Ledger>>) {
        let nodes = random.pick(&[3, 3, 4, 5, 5]).unwrap_or(3);
        let members = Vec::from_iter((1..=nodes).map(NodeId));
        let clients = random.within(2..=12) as usize;
        let election_ticks = random.within(10..=40) as u32;
        let shared = Config {
            election_ticks: election_ticks..=election_ticks + random.within(5..=40) as u32,
            heartbeat_ticks: random.within(1..=u64::from(election_ticks / 3)) as u32,
            pre_vote: random.percent(60),
            check_quorum: random.percent(60),
            batch_entries: random.pick(&[1, 1, 2, 8, 1024]).unwrap_or(1),
            window_entries: random.pick(&[1, 4, 1024, 1024]).unwrap_or(1),
            max_waiting: random.pick(&[2, 16, 1024]).unwrap_or(2),
            max_sessions: random.pick(&[clients as u32, 1024]).unwrap_or(1024),
            // A command has 8 bytes.
            batch_bytes: random.pick(&[1, 20, 1 << 20, 1 << 20]).unwrap_or(1),
            max_waiting_bytes: random.pick(&[16, 1 << 20, 1 << 20]).unwrap_or(16),
            ..Config::new(members[0], members.iter().copied(), Ledger::default())
        };
        let configs = members.iter().map(|&id| Config {
            id,
            ..shared.clone()
        });
        let setup = Setup::new(configs, clients)
            .snapshots(random.percent(70))
            .strict_outputs(true)
            .calm_period(true)
            .with_probes();
        let run = MultiPaxosRun {
            promised: vec![Ballot(0); members.len()],
            flow: Flow::new(&shared),
            ..MultiPaxosRun::default()
        };
        (run, setup.loses_disks(true))
    }

    fn check(
        &mut self,
        view: View<'_, MultiPaxos<Ledger>>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation> {
        // A repaired member may forget a ballot that no majority has promised.
        if what == Happened::LostDisk || view.is_damaged(node) {
            self.promised[node] = Ballot(0);
        }
        let Some(member) = view.machine(node) else {
            return Ok(());
        };
        let describe = || format!("n{} in {:?}", node + 1, member.promised());
        let is_kept = member.promised() >= self.promised[node];
        Violation::unless(is_kept, "a promise stands, across crashes", describe)?;
        self.flow.check(member)?;
        self.check_executed(view, member)?;
        if what != Happened::Synced {
            return Ok(());
        }
        self.promised[node] = view.durable(node).map_or(Ballot(0), |disk| disk.promised);
        invariants::node(member).map_err(|name| Violation::new(name, describe()))?;
        self.holes += u64::from(has_hole(member));
        for (_, other) in view.machines().filter(|(_, other)| other.is_leader()) {
            let agree = invariants::one_value_per_ballot(member.slots(), other.slots());
            Violation::unless(agree, ONE_VALUE, describe)?;
        }
        if let Role::Leader(leader) = member.role() {
            self.repairs += u64::from(leader.progress.iter().any(|of| of.repaired.is_some()));
        }
        Ok(())
    }

    fn receives(
        &mut self,
        _: View<'_, MultiPaxos<Ledger>>,
        node: usize,
        from: NodeId,
        message: &Message<u64>,
    ) {
        self.flow.receives(NodeId(node as u32 + 1), from, message);
    }

    fn operate(&mut self, _: usize, random: &mut Random) -> Option<Command<Ledger>> {
        random.percent(5).then(|| {
            self.read_indices += 1;
            let id = FIRST_READ_ID + self.read_indices;
            Command::ReadIndex { id }
        })
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("syncs of a member with a hole", self.holes),
            ("syncs of a leader that fills a hole", self.repairs),
        ]
    }

    fn forget(disk: &mut Durable<u64>) {
        disk.promised = Ballot(0);
    }
}
