//! The configurations and the requests with which the machines are run. Clients check nothing, so that every failure
//! is found by the rules.

use crate::Mapping;
use crate::commit::CommitMapping;
use crate::executed::{Digest, Executed, SESSION, genesis};
use crate::paxos::PaxosMapping;
use quorate_commit::{self as commit, Mode, RequestId, TxnId, Vote};
use quorate_machine::{Machine, NodeId};
use quorate_paxos as paxos;
use quorate_replicated::{Command, Config, Consensus, Index, Output, Snapshot};
use quorate_simulator::Random;
use std::marker::PhantomData;

pub(crate) type MachineOf<W> = <<W as Workload>::Mapping as Mapping>::Machine;
pub(crate) type ConfigOf<W> = <MachineOf<W> as Machine>::Config;
pub(crate) type CommandOf<W> = <MachineOf<W> as Machine>::Command;
pub(crate) type OutputOf<W> = <MachineOf<W> as Machine>::Output;

/// The clients of one protocol.
pub(crate) trait Workload: Clone + Default + 'static {
    type Mapping: Mapping;

    /// The configuration of a node, which is not among the `members` if it joins later. A simulation passes a generator that has the same state for all nodes.
    fn config(id: NodeId, members: &[NodeId], random: Option<Random>) -> ConfigOf<Self>;

    /// The request with this number in a search.
    fn plain_request(number: u64, members: &[NodeId]) -> CommandOf<Self>;

    /// The change of members that a search requests from this machine; `None` if the members are fixed.
    fn plain_change(_: &MachineOf<Self>, _nodes: &[NodeId]) -> Option<CommandOf<Self>> {
        None
    }

    /// The number of nodes that have committed an entry as leaders.
    fn leaders(_: &Self::Mapping) -> usize {
        0
    }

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

/// Writes, snapshots, hand-overs and changes of members for a replicated log.
#[derive(Clone)]
pub(crate) struct Replicated<P> {
    leader: Option<NodeId>,
    /// The index of the configuration that was reported last.
    members_at: Index,
    /// The share of requests that change the members; drawn with the first request.
    changes_percent: Option<u64>,
    mapping: PhantomData<P>,
}

impl<P> Default for Replicated<P> {
    fn default() -> Self {
        Replicated {
            leader: None,
            members_at: Index(0),
            changes_percent: None,
            mapping: PhantomData,
        }
    }
}

/// The size of a snapshot's parts; small, so that a snapshot has several.
const PART_BYTES: usize = 32;

fn write(sequence: u64, command: u64) -> Command<Digest> {
    Command::Write {
        session: SESSION,
        sequence,
        command,
    }
}

fn change(after: Index, voters: Vec<NodeId>) -> Command<Digest> {
    Command::ChangeMembers {
        after,
        voters,
        context: bytes::Bytes::new(),
    }
}

impl<P: Mapping<Machine: Consensus<Digest>> + 'static> Workload for Replicated<P> {
    type Mapping = Executed<P>;

    fn config(id: NodeId, members: &[NodeId], random: Option<Random>) -> Config<Digest> {
        let mut config = match members.contains(&id) {
            true => Config::new(id, members.iter().copied(), Digest::default()),
            false => Config::joining(id, Digest::default()),
        };
        config.genesis = genesis();
        // A follower then acknowledges old entries apart from the leader's first one, as in Figure 8 of Raft's paper.
        config.batch_entries = 1;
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

    fn plain_request(number: u64, _: &[NodeId]) -> Command<Digest> {
        write(number, number)
    }

    /// Removes the last node, or adds it again.
    fn plain_change(machine: &P::Machine, nodes: &[NodeId]) -> Option<Command<Digest>> {
        let (after, voters) = match machine.replicated().members() {
            Some((index, members)) => (*index, members.voters.len()),
            None => (Index(0), nodes.len()),
        };
        let wanted = nodes.len() - usize::from(voters == nodes.len());
        P::CHANGES_MEMBERS.then(|| change(after, nodes[..wanted].to_vec()))
    }

    fn leaders(mapping: &Executed<P>) -> usize {
        mapping.leaders.len()
    }

    fn request(
        &mut self,
        number: u64,
        members: &[NodeId],
        random: &mut Random,
    ) -> (NodeId, Command<Digest>) {
        let leader = self.leader.filter(|_| random.percent(70));
        let node = leader.unwrap_or_else(|| any(members, random));
        let draw = || random.pick(&[0, 5, 25]).unwrap_or(0);
        let changes_percent = *self.changes_percent.get_or_insert_with(draw);
        let command = match random.below(100) {
            _ if P::CHANGES_MEMBERS && random.percent(changes_percent) => {
                let mut voters = members.to_vec();
                random.shuffle(&mut voters);
                voters.truncate(random.within(1..=members.len() as u64) as usize);
                change(self.members_at, voters)
            }
            0..3 => Command::HandOver { to: None },
            3..8 => Command::Snapshot,
            _ => write(number, number),
        };
        (node, command)
    }

    fn answers(&mut self, _: NodeId, output: &Output<Digest>) -> Vec<Command<Digest>> {
        match output {
            Output::Became { leader, .. } => self.leader = leader.or(self.leader),
            Output::Members { index, .. } => self.members_at = *index,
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
#[derive(Clone, Default)]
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
#[derive(Clone, Default)]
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
