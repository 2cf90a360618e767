//! Connects Raft to the safety model that all replicated logs share. This module configures the nodes, records the
//! history of an execution and sets the bounds. It also simulates the *operator*: the administrator who requests
//! leadership transfers and membership changes.

use crate::{Digits, Limits, RaftModel, display, leases, limits, members, properties, steps};
use quorate_machine::NodeId;
use quorate_model::{Bounds, Field, Node, Property, Protocol, Request, State, Symmetry};
use quorate_raft::{
    Command, Config, Durable, Entry, Flow, Index, Members, Message, Output, Payload, Position,
    Raft, Replicated, Snapshot, StateMachine, Term, Timer, invariants,
};
use quorate_verify_consensus::{Inspect, OPERATOR, Safety};
use std::sync::Arc;

/// Gives the shared checks access to Raft's log and disk.
#[derive(Debug)]
#[non_exhaustive]
pub struct RaftProtocol;

impl<S: StateMachine> Inspect<S> for RaftProtocol {
    type Machine = Raft<S>;
    type Entry = Entry<S::Command>;

    const HAS_DURABLE_OUTPUTS: bool = true;

    fn committed(raft: &Raft<S>, index: Index) -> Option<Self::Entry> {
        raft.log().get(index).cloned()
    }

    fn stores(disk: &Durable<S::Command>, index: Index, entry: &Self::Entry) -> bool {
        let term = entry.term;
        disk.log.contains(Position { term, index })
    }

    fn matches_disk(raft: &Raft<S>, disk: &Durable<S::Command>) -> bool {
        properties::memory_matches_disk(raft, disk)
    }

    fn members(entry: &Self::Entry) -> Option<&Members> {
        match &entry.payload {
            Payload::Members(members) => Some(members),
            _ => None,
        }
    }
}

/// Facts about the execution so far that the nodes do not store. The properties check these facts. The model also uses
/// them to choose the next leadership transfer or membership change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Observed {
    /// The leader of each term, and the term in which each entry was committed.
    pub(crate) past: invariants::History<u8>,
    /// The number of leadership transfers that were requested.
    hand_overs: u8,
    /// The number of changes of members that were requested and not refused.
    pub(crate) changes: u8,
    /// The last `Output::Members` of each node. The list is empty unless the configuration checks these outputs.
    pub(crate) reports: Vec<Option<members::Report>>,
    /// Members that have not taken a step since they were added.
    pub(crate) silent: Vec<NodeId>,
    /// Whether a leader has abandoned a leadership transfer because its successor did not take over in time.
    pub(crate) went_on: bool,
}

impl Limits {
    /// The entries that are already committed on the initial disks, each with the term in which it was committed.
    fn initially_committed(&self) -> impl Iterator<Item = (&Entry<u8>, &Term)> {
        // Read the entries from the most up-to-date log, because it has all committed entries.
        let latest = self.disks.iter().max_by_key(|disk| disk.log.last());
        let entries = latest.into_iter().flat_map(|disk| disk.log.entries());
        entries.zip(&self.committed)
    }

    /// Whether `members` has exactly the voters that the last configured membership change requests.
    pub(crate) fn is_requested(&self, members: &Members) -> bool {
        let last = self.changes.last();
        last.is_some_and(|voters| {
            members
                .voters
                .iter()
                .map(|voter| voter.0)
                .eq(voters.clone())
        })
    }

    /// Returns the operator's next membership change. Returns `None` if no change is left, or if `leader` has not
    /// completed the previous change. `asked` is the number of changes requested so far.
    fn next_change(&self, asked: u8, leader: &Raft<Digits>) -> Option<Command<Digits>> {
        let asked = usize::from(asked);
        let nodes = |voters: &Vec<u32>| voters.iter().copied().map(NodeId).collect::<Vec<_>>();
        let voters = self.changes.get(asked)?;
        let last = asked.checked_sub(1).map(|last| nodes(&self.changes[last]));
        let members = leader.members();
        let is_over = members.is_settled() && last.is_none_or(|last| members.voters == last);
        is_over.then(|| Command::ChangeMembers {
            after: leader.members_at().0,
            voters: nodes(voters),
            context: Default::default(),
        })
    }

    /// Returns `disk` with its entries up to `last` replaced by a snapshot. `state` is the replicated state before the
    /// first entry.
    fn with_snapshot(
        &self,
        mut state: Replicated<Digits>,
        mut disk: Durable<u8>,
        last: Index,
    ) -> Durable<u8> {
        for (index, entry) in (1..=last.0).zip(disk.log.entries()) {
            match &entry.payload {
                Payload::Write {
                    session,
                    sequence,
                    command,
                } => {
                    state.write(Index(index), *session, *sequence, command);
                }
                Payload::Members(members) => state.change_members(Index(index), members.clone()),
                Payload::Noop | Payload::Open { .. } => {}
            }
        }
        let at = disk.log.position(last);
        let parts = state.save(self.part_bytes);
        disk.log.begin_after(at);
        disk.saved.snapshot = Some(Arc::new(Snapshot { at, parts }));
        disk
    }
}

/// Whether `message` is too late to have any effect. `receiver` is the durable state of the node that it is sent to.
pub(crate) fn is_too_late(message: &Message<u8>, receiver: &Durable<u8>) -> bool {
    match *message {
        // A granted vote is too late once the receiver has a higher term. A rejection is too late unless its term is
        // higher than the receiver's.
        Message::Voted { term, granted } if granted => term < receiver.term,
        Message::PreVoted { term, .. } | Message::Voted { term, .. } => term <= receiver.term,
        Message::Appended { term, .. }
        | Message::Conflicted { term, .. }
        | Message::Installing { term, .. }
        | Message::HandOver { term, .. }
        | Message::Lease { term, .. }
        | Message::Promised { term, .. } => term < receiver.term,
        // These requests are never too late, because the receiver replies even to a request from an earlier term.
        Message::RequestPreVote { .. }
        | Message::RequestVote { .. }
        | Message::Append { .. }
        | Message::Install { .. } => false,
    }
}

impl Safety for Limits {
    type Protocol = RaftProtocol;
    type Observed = Observed;

    fn limits(&self) -> quorate_verify_consensus::Limits {
        quorate_verify_consensus::Limits::default()
            .nodes(self.nodes)
            .joins(self.joins)
            .entries(self.entries)
            .retries(self.retries)
            .crashes(self.crashes)
            .lost_disks(self.lost_disks)
            .duplications(self.duplications)
            .in_flight(self.in_flight)
            .unsynced(self.unsynced)
            .waiting(self.waiting)
            .open_sessions(self.open_sessions)
            .snapshots(self.snapshots)
            .part_bytes(self.part_bytes)
            .scripts(self.scripts.clone())
    }

    fn configure(&self, config: &mut Config<Digits>) {
        config.pre_vote = self.pre_vote;
        config.check_quorum = self.check_quorum;
        config.batch_entries = self.batch;
        config.promise_ticks = if self.leases > 0 { 3 } else { 0 };
        config.lease_ticks = self.leases.min(1) as u32;
    }

    fn observed(&self) -> Observed {
        let mut past = invariants::History::new((1..=self.nodes - self.joins).map(NodeId));
        for (entry, by) in self.initially_committed() {
            past.push(entry.clone(), *by);
        }
        Observed {
            past,
            hand_overs: 0,
            changes: 0,
            reports: match members::records_reports(self) {
                true => vec![None; self.nodes as usize],
                false => Vec::new(),
            },
            silent: Vec::new(),
            went_on: false,
        }
    }

    fn bounds(&self) -> Bounds {
        limits::bounds(self)
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        self.set(name, limit)
    }

    fn node_exceeds(&self, raft: &Raft<Digits>) -> Option<&'static str> {
        (raft.term() > Term(self.terms)).then_some(limits::TERMS)
    }

    fn fires(&self, state: &State<RaftModel>, node: NodeId, timer: Timer) -> bool {
        let machine = state.nodes().nth(node.0 as usize - 1);
        let machine = machine.and_then(Node::machine);
        match timer {
            Timer::Heartbeat => {
                self.heartbeats
                    || machine.is_some_and(|raft| {
                        leases::may_request_lease(raft, leases::requests(self, raft.term()))
                    })
            }
            Timer::Promise => !leases::is_promise_relied_on(state, node),
            Timer::Election => {
                machine.is_some_and(|raft| {
                    let stands = raft.leader().is_none();
                    // Do not fire the timer in the last allowed term, because a new election would exceed the term limit.
                    raft.term() < Term(self.terms) && (!stands || node.0 <= self.candidates)
                })
            }
            Timer::Learners => self.gives_up,
            Timer::Quorum | Timer::Replicate | Timer::HandOver | Timer::Lease => true,
        }
    }

    fn is_dead(&self, message: &Message<u8>, receiver: &Durable<u8>) -> bool {
        !self.late_answers && is_too_late(message, receiver)
    }

    fn disk(&self, model: &RaftModel, node: NodeId) -> Durable<u8> {
        let slot = node.0 as usize - 1;
        let disk = self.disks.get(slot).cloned().unwrap_or_default();
        match self.saved.get(slot) {
            None | Some(0) => disk,
            Some(last) => {
                self.with_snapshot(model.config(node).genesis.clone(), disk, Index(*last))
            }
        }
    }

    fn committed(&self) -> Vec<Entry<u8>> {
        let entries = self.initially_committed();
        entries.map(|(entry, _)| entry.clone()).collect()
    }

    fn stepped(
        &self,
        observed: &Observed,
        node: NodeId,
        before: &Raft<Digits>,
        after: &Raft<Digits>,
    ) -> Result<Option<Observed>, &'static str> {
        invariants::step(before, after)?;
        invariants::node(after)?;
        steps::check_disruption(self, node, before, after)?;
        steps::check_leader(&observed.past, node, after)?;
        let silent = members::silent(self, observed, node, [before, after]);
        if !observed.past.lacks(after) && silent == observed.silent {
            return Ok(None);
        }
        let mut observed = observed.clone();
        observed.silent = silent;
        observed.past.record(node, after);
        Ok(Some(observed))
    }

    fn step_properties(&self) -> Vec<&'static str> {
        [steps::OF_LIBRARY, steps::OF_MODEL].concat()
    }

    fn requests(&self, state: &State<RaftModel>, out: &mut Vec<Request<Raft<Digits>>>) {
        let observed = &state.clients().observed;
        let leaders = || {
            let nodes = (1..).map(NodeId).zip(state.nodes());
            nodes.filter_map(|(id, node)| {
                Some((id, node.machine().filter(|raft| raft.is_leader())?))
            })
        };
        let request = |node, command| Request {
            client: OPERATOR,
            node,
            command,
        };
        if observed.hand_overs < self.hand_overs {
            for (node, leader) in leaders() {
                let peers = members::progress(leader).iter();
                let in_step = peers.filter(|of| of.member != node && of.flow == Flow::Stream);
                let to = in_step.map(|of| Some(of.member));
                out.extend(to.map(|to| request(node, Command::HandOver { to })));
            }
        }
        if usize::from(observed.changes) < self.changes.len() {
            out.extend(leaders().filter_map(|(node, leader)| {
                Some(request(node, self.next_change(observed.changes, leader)?))
            }));
        }
    }

    fn requested(&self, observed: &mut Observed, request: &Request<Raft<Digits>>) {
        match request.command {
            Command::HandOver { .. } => observed.hand_overs += 1,
            Command::ChangeMembers { .. } => observed.changes += 1,
            _ => {}
        }
    }

    fn output(&self, observed: &mut Observed, from: NodeId, output: &Output<Digits>) {
        if let Some(last) = observed.reports.get_mut(from.0 as usize - 1)
            && let Some(report) = members::Report::of(output)
        {
            *last = Some(report);
        }
        let Output::Refused { request, .. } = output else {
            return;
        };
        match request {
            quorate_raft::Request::HandOver => observed.went_on = true,
            // Do not count the refused change, so that the operator requests it again.
            quorate_raft::Request::ChangeMembers => {
                observed.changes = observed.changes.saturating_sub(1);
            }
            _ => {}
        }
    }

    /// Tells the checker which nodes are interchangeable, so that it can skip symmetric states. The possible candidates
    /// form one set, and the nodes that only vote form another. Initial disks and membership changes refer to specific
    /// nodes, so they disable symmetry.
    fn symmetry(&self) -> Symmetry<Raft<Digits>> {
        if !self.disks.is_empty() || !self.changes.is_empty() {
            return Symmetry::default();
        }
        let nodes = (1..=self.nodes).map(NodeId);
        let (candidates, others): (Vec<_>, Vec<_>) =
            nodes.partition(|node| node.0 <= self.candidates);
        Symmetry::of(candidates)
            .and(others)
            .commands(|command, rename| match command {
                Command::HandOver { to } => Command::HandOver { to: to.map(rename) },
                command => command.clone(),
            })
    }

    fn properties(&self, all: &mut Vec<Property<RaftModel>>) {
        all.splice(..0, properties::safety(self));
        all.extend(members::safety(self));
        all.extend(leases::safety(self));
        all.extend(properties::reachable(self));
    }

    fn display_machine(&self, model: &RaftModel, raft: &Raft<Digits>) -> String {
        display::line(raft, self.joins, display::waiting(model, raft))
    }

    fn columns(&self, model: &RaftModel, raft: &Raft<Digits>) -> Vec<Field> {
        display::columns(raft, display::waiting(model, raft))
    }

    fn about(&self) -> &'static str {
        if self.disks == crate::scopes::figure_8().0 {
            "The logs are those of Figure 8 (b) of the paper. If n1 is elected and copies its entry of term 1 to a majority, that \
             entry is not committed yet: n2 can still be elected and replace it."
        } else if !self.changes.is_empty() {
            "An operator asks the leader to change the members."
        } else if self.leases > 0 {
            "The leader asks its followers for a lease, under which it answers reads alone."
        } else if self.hand_overs > 0 {
            "An operator asks the leader to hand over to a follower."
        } else if !self.disks.is_empty() {
            "The nodes start with the logs that earlier leaders have left."
        } else if self.pre_vote {
            "When the timer Election of a node fires, the node asks for pre-votes before it begins a term."
        } else {
            "When the timer Election fires, a follower gives up its leader, and a node without a leader becomes a candidate."
        }
    }

    fn notation(&self) -> &'static [(&'static str, &'static str)] {
        display::NOTATION
    }
}
