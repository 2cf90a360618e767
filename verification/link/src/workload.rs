//! The configurations and the requests with which the machines are run. Clients check nothing, so that every failure
//! is found by the rules.

use crate::Mapping;
use crate::commit::CommitMapping;
use crate::paxos::PaxosMapping;
use bytes::BufMut;
use quorate_commit::{self as commit, Mode, RequestId, TxnId, Vote};
use quorate_machine::{Machine, NodeId};
use quorate_paxos as paxos;
use quorate_replicated::{
    Command, Config, Consensus, Index, Output, SessionId, Snapshot, SnapshotFormat, StateMachine,
};
use quorate_simulator::Random;
use std::marker::PhantomData;

pub(crate) type MachineOf<W> = <<W as Workload>::Mapping as Mapping>::Machine;
pub(crate) type ConfigOf<W> = <MachineOf<W> as Machine>::Config;
pub(crate) type CommandOf<W> = <MachineOf<W> as Machine>::Command;
pub(crate) type OutputOf<W> = <MachineOf<W> as Machine>::Output;

/// The clients of one protocol.
pub(crate) trait Workload: Default {
    type Mapping: Mapping;

    /// The configuration of a node. A simulation passes a generator that has the same state for all nodes.
    fn config(id: NodeId, members: &[NodeId], random: Option<Random>) -> ConfigOf<Self>;

    /// The request with this number in a search.
    fn plain_request(number: u64, members: &[NodeId]) -> CommandOf<Self>;

    /// The request with this number in a simulation, and the node that gets it.
    fn request(
        &mut self,
        number: u64,
        members: &[NodeId],
        random: &mut Random,
    ) -> (NodeId, CommandOf<Self>);

    /// The commands by which the application of `node` answers an output.
    fn answers(&mut self, _node: NodeId, _output: &OutputOf<Self>) -> Vec<CommandOf<Self>> {
        Vec::new()
    }
}

fn any(members: &[NodeId], random: &mut Random) -> NodeId {
    members[random.below(members.len() as u64) as usize]
}

/// The replicated state machine: a sum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, addend: &u64) {
        self.0 = self.0.wrapping_add(*addend);
    }

    fn query(&self, (): &()) {}

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |counter, out| out.put_u64_le(counter.0),
            load: |bytes| bytes.try_get_u64_le().ok().map(Counter),
            save_response: |(), _| {},
            load_response: |_| Some(()),
        })
    }
}

/// Writes, snapshots, hand-overs and changes of members for a replicated log.
pub(crate) struct Replicated<P> {
    leader: Option<NodeId>,
    mapping: PhantomData<P>,
}

impl<P> Default for Replicated<P> {
    fn default() -> Self {
        Replicated {
            leader: None,
            mapping: PhantomData,
        }
    }
}

/// The size of a snapshot's parts; small, so that a snapshot has several.
const PART_BYTES: usize = 32;

impl<P: Mapping<Machine: Consensus<Counter>>> Workload for Replicated<P> {
    type Mapping = P;

    fn config(id: NodeId, members: &[NodeId], random: Option<Random>) -> Config<Counter> {
        let mut config = Config::new(id, members.iter().copied(), Counter(0));
        (config.pre_vote, config.check_quorum) = (false, false);
        if let Some(mut random) = random {
            let least = random.within(10..=40) as u32;
            // A narrow range causes contested elections.
            config.election_ticks = least..=least + random.within(2..=40) as u32;
            config.heartbeat_ticks = least / random.within(2..=4) as u32;
            (config.pre_vote, config.check_quorum) = (random.percent(40), random.percent(40));
            config.batch_entries = random.pick(&[1, 2, 8, 1024]).unwrap_or(1);
            config.window_entries = random.pick(&[1, 4, 1024]).unwrap_or(1);
        }
        config
    }

    fn plain_request(number: u64, _: &[NodeId]) -> Command<Counter> {
        Command::Open { nonce: number }
    }

    fn request(
        &mut self,
        number: u64,
        members: &[NodeId],
        random: &mut Random,
    ) -> (NodeId, Command<Counter>) {
        let leader = self.leader.filter(|_| random.percent(70));
        let node = leader.unwrap_or_else(|| any(members, random));
        let command = match random.below(1000) {
            0 if members.len() > 2 => Command::ChangeMembers {
                after: Index(0),
                voters: members[1..].to_vec(),
                context: bytes::Bytes::new(),
            },
            0..30 => Command::HandOver { to: None },
            30..80 => Command::Snapshot,
            // An entry is replicated whether or not its session exists.
            _ => Command::Write {
                session: SessionId(0),
                sequence: number,
                command: number,
            },
        };
        (node, command)
    }

    fn answers(&mut self, _: NodeId, output: &Output<Counter>) -> Vec<Command<Counter>> {
        match output {
            Output::Became { leader, .. } => self.leader = leader.or(self.leader),
            Output::Copied { at, state } => {
                let (at, parts) = (*at, state.0.save(PART_BYTES));
                let snapshot = Snapshot { at, parts };
                let parts = snapshot.all_parts();
                return parts.map(|part| Command::Save(Box::new(part))).collect();
            }
            _ => {}
        }
        Vec::new()
    }
}

/// Competing proposals and reads for Paxos.
#[derive(Default)]
pub(crate) struct Registers;

/// The number of consecutive requests that are for the same few keys.
const REQUESTS_PER_KEY: u64 = 4;

impl Workload for Registers {
    type Mapping = PaxosMapping;

    fn config(id: NodeId, members: &[NodeId], random: Option<Random>) -> paxos::Config {
        let mut config = paxos::Config::new(id, members.iter().copied());
        config.doublings_max = 0;
        if let Some(mut random) = random {
            let retry = random.within(10..=40) as u32;
            config.retry_ticks = retry..=2 * retry;
            config.backoff_ticks = 1..=random.within(2..=20) as u32;
            config.open_max = 4;
        }
        config
    }

    fn plain_request(number: u64, _: &[NodeId]) -> paxos::Command<u64, u64> {
        let (request, key, value) = (number, 0, number);
        paxos::Command::Propose {
            request,
            key,
            value,
        }
    }

    fn request(
        &mut self,
        request: u64,
        members: &[NodeId],
        random: &mut Random,
    ) -> (NodeId, paxos::Command<u64, u64>) {
        let oldest = request / REQUESTS_PER_KEY;
        let (key, value) = (oldest + random.below(2), request);
        let command = match random.below(100) {
            0..3 => paxos::Command::Release { below: oldest },
            3..20 => paxos::Command::Read { request, key },
            _ => paxos::Command::Propose {
                request,
                key,
                value,
            },
        };
        (any(members, random), command)
    }
}

/// Transactions in both modes, and the resources that take part in them.
#[derive(Default)]
pub(crate) struct Transactions {
    /// The transactions that a resource has prepared and not completed.
    in_doubt: Vec<(NodeId, TxnId)>,
    last: Option<TxnId>,
}

impl Workload for Transactions {
    type Mapping = CommitMapping;

    fn config(id: NodeId, members: &[NodeId], random: Option<Random>) -> commit::Config {
        let mut config = commit::Config::new(id, members.iter().copied());
        config.consensus.doublings_max = 0;
        if let Some(mut random) = random {
            let (votes, patience) = (random.within(2..=60) as u32, random.within(2..=60) as u32);
            config.vote_ticks = votes..=2 * votes;
            config.patience_ticks = patience..=2 * patience;
            config.remembered = random.pick(&[0, 1, 1024]).unwrap_or(0);
            config.max_coordinated = 4;
        }
        config
    }

    fn plain_request(number: u64, members: &[NodeId]) -> commit::Command<()> {
        commit::Command::Begin {
            request: RequestId(number),
            mode: [Mode::NonBlocking, Mode::Blocking][number as usize % 2],
            work: members.iter().map(|node| (*node, ())).collect(),
        }
    }

    fn request(
        &mut self,
        number: u64,
        members: &[NodeId],
        random: &mut Random,
    ) -> (NodeId, commit::Command<()>) {
        let request = RequestId(number);
        match (random.below(10), random.pick(&self.in_doubt), self.last) {
            // A resource repeats its vote after a restart.
            (0..3, Some((node, txn)), _) => {
                let vote = Vote::Yes;
                (node, commit::Command::Prepared { txn, vote })
            }
            (3..6, _, Some(txn)) => (txn.coordinator, commit::Command::Ask { request, txn }),
            _ => {
                let mut participants = members.to_vec();
                random.shuffle(&mut participants);
                participants.truncate(random.within(1..=4) as usize);
                (
                    any(members, random),
                    Self::plain_request(number, &participants),
                )
            }
        }
    }

    fn answers(&mut self, node: NodeId, output: &commit::Output<()>) -> Vec<commit::Command<()>> {
        match *output {
            commit::Output::Begun { txn, .. } => {
                self.last = Some(txn);
                Vec::new()
            }
            commit::Output::Prepare { txn, .. } => {
                let refuses = (txn.number + u64::from(node.0)).is_multiple_of(11);
                self.in_doubt.extend((!refuses).then_some((node, txn)));
                let vote = if refuses { Vote::No } else { Vote::Yes };
                vec![commit::Command::Prepared { txn, vote }]
            }
            commit::Output::Commit { txn } | commit::Output::Abort { txn } => {
                self.in_doubt.retain(|one| *one != (node, txn));
                vec![commit::Command::Done { txn }]
            }
            _ => Vec::new(),
        }
    }
}
