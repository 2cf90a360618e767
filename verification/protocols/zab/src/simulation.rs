//! ZAB in the simulator: three to five nodes with a configuration drawn from the seed, snapshots and lost disks.

mod flow;

use self::flow::Flow;
use crate::{ZabProtocol, display};
use quorate_machine::NodeId;
use quorate_replicated::{Command, Config, Consensus, Index, Outcome, Output};
use quorate_simulator::{Happened, Random, View, Violation};
use quorate_verify_consensus::simulation::{Ledger, Mutant, Setup, Simulate};
use quorate_zab::invariants::{History, Mark};
use quorate_zab::{Durable, Message, Zab};

/// The first id of a request for the read index. The ids of the clients' reads are lower.
const FIRST_READ_ID: u64 = 1 << 40;

/// ZAB's part of one run.
#[derive(Default)]
pub struct ZabRun {
    history: History<u64>,
    /// Each running node after its last step, with the end of its log.
    marks: Vec<Option<(Mark, Index)>>,
    truncations: u64,
    /// Steps after which a follower has transactions of its leader, but not yet its epoch.
    diffs: u64,
    read_indices: u64,
    /// The latest write that was the first of its session. A copy of it arrives late now and then.
    first_write: Option<Command<Ledger>>,
    superseded: u64,
    flow: Flow,
}

impl Simulate for ZabRun {
    type Protocol = ZabProtocol;

    fn draw(random: &mut Random, mutant: Mutant) -> (Self, Setup<Zab<Ledger>>) {
        let nodes = random.pick(&[3, 3, 3, 4, 5, 5]).unwrap_or(3);
        let ids = || (1..=nodes).map(NodeId);
        let clients = random.within(2..=6) as usize;
        let election_ticks = random.within(10..=40) as u32;
        let model = Config {
            election_ticks: election_ticks..=election_ticks + random.within(5..=40) as u32,
            heartbeat_ticks: random.within(1..=u64::from(election_ticks / 3)) as u32,
            pre_vote: random.percent(70),
            check_quorum: random.percent(70),
            batch_entries: random.pick(&[1, 2, 8, 1024]).unwrap_or(1),
            window_entries: random.pick(&[1, 4, 1024]).unwrap_or(1),
            max_waiting: random.pick(&[2, 16, 1024]).unwrap_or(2),
            max_sessions: random.pick(&[clients as u32, 1024]).unwrap_or(1024),
            // A command has 8 bytes.
            batch_bytes: random.pick(&[1, 20, 1 << 20, 1 << 20]).unwrap_or(1),
            max_waiting_bytes: random.pick(&[16, 1 << 20, 1 << 20]).unwrap_or(16),
            ..Config::new(NodeId(1), ids(), Ledger::default())
        };
        let configs = ids().map(|id| Config {
            id,
            ..model.clone()
        });
        let setup = Setup::new(configs, clients)
            .snapshots(random.percent(60))
            .strict_outputs(true)
            .calm_period(true)
            .with_probes()
            .loses_disks(mutant == Mutant::None);
        let run = ZabRun {
            marks: vec![None; nodes as usize],
            flow: Flow::new(&model),
            ..ZabRun::default()
        };
        (run, setup)
    }

    fn check(
        &mut self,
        view: View<'_, Zab<Ledger>>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation> {
        self.flow.check()?;
        let zab = view.machine(node);
        let now = zab.map(|zab| (Mark::of(zab), zab.last_index()));
        let before = std::mem::replace(&mut self.marks[node], now);
        let (Some(zab), Some((mark, last)), false) = (zab, before, what == Happened::Started)
        else {
            return Ok(());
        };
        let is_synchronized = zab.epochs().current == zab.epochs().accepted;
        self.truncations += u64::from(zab.last_index() < last);
        self.diffs += u64::from(zab.last_index() > last && !is_synchronized);
        let observed = self.history.observe(mark, zab);
        observed.map_err(|name| Violation::new(name, format!("n{}: {}", node + 1, display(zab))))
    }

    fn have_converged(one: &Zab<Ledger>, other: &Zab<Ledger>) -> bool {
        one.credentials() == other.credentials()
    }

    fn receives(
        &mut self,
        _: View<'_, Zab<Ledger>>,
        node: usize,
        from: NodeId,
        message: &Message<u64>,
    ) {
        self.flow.receives(NodeId(node as u32 + 1), from, message);
    }

    fn told(&mut self, _: usize, output: &Output<Ledger>) {
        if let Output::Applied {
            session,
            sequence: sequence @ 1,
            command,
            ref outcome,
            ..
        } = *output
        {
            self.first_write = Some(Command::Write {
                session,
                sequence,
                command,
            });
            self.superseded += u64::from(*outcome == Outcome::Superseded);
        }
    }

    fn operate(&mut self, _: usize, random: &mut Random) -> Option<Command<Ledger>> {
        if random.percent(3) {
            return self.first_write.clone();
        }
        random.percent(5).then(|| {
            self.read_indices += 1;
            let id = FIRST_READ_ID + self.read_indices;
            Command::ReadIndex { id }
        })
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        vec![
            ("histories truncated", self.truncations),
            ("late writes reported as superseded", self.superseded),
            ("steps of a DIFF or SNAP", self.diffs),
        ]
    }

    fn forget(disk: &mut Durable<u64>) {
        disk.epochs.accepted = disk.epochs.current.max(disk.log.last().term);
        disk.epochs.promised = None;
    }
}
