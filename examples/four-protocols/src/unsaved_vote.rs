//! Raft's election with an instructive bug: a node saves its term, but not its vote.
//!
//! Figure 2 of the Raft paper lists `votedFor` as persistent state. A node that forgets it in a crash can vote again in the
//! same term, and two candidates then both have a majority.

use quorate_check::Checks;
use quorate_machine::{Effects, Event, Machine, NodeId, majority};
use quorate_model::{Explained, KnownBadDesign, Scenario};
use std::collections::BTreeSet;

/// The protocol's name on the command line.
pub(crate) const NAME: &str = "unsaved-vote";

/// The invariant that the bug violates.
pub(crate) const ONE_LEADER: &str = "a term has at most one leader";

const MISTAKE: &str = "Raft's election among three nodes. The mistake: a node saves its term, but not its vote. Look at the \
     node that crashes after it has voted, and then votes for the other candidate.";

pub(crate) struct Setup {
    me: NodeId,
    nodes: Vec<NodeId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Role {
    Follower,
    Candidate,
    Leader,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Voter {
    role: Role,
    term: u64,
    voted_for: Option<NodeId>,
    votes: BTreeSet<NodeId>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Saved {
    term: u64,
    voted_for: Option<NodeId>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Message {
    RequestVote { term: u64 },
    Vote { term: u64 },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Election;

impl Voter {
    fn vote(&mut self, candidate: NodeId, fx: &mut Effects<Self>) {
        self.voted_for = Some(candidate);
        fx.persist(Saved {
            term: self.term,
            voted_for: None, // The bug: this must be `self.voted_for`.
        });
    }

    fn follower(saved: Saved) -> Self {
        Voter {
            role: Role::Follower,
            term: saved.term,
            voted_for: saved.voted_for,
            votes: BTreeSet::new(),
        }
    }
}

impl Machine for Voter {
    type Config = Setup;
    type Command = ();
    type Message = Message;
    type Timer = Election;
    type Record = Saved;
    type Durable = Saved;
    type Output = ();

    fn apply(disk: &mut Saved, record: &Saved) {
        *disk = *record;
    }

    fn start(_: &Setup, disk: &Saved, fx: &mut Effects<Self>) -> Self {
        fx.arm(Election, 15..=30);
        Voter::follower(*disk)
    }

    fn step(&mut self, setup: &Setup, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Timeout(Election) if self.role != Role::Leader => {
                (self.role, self.term) = (Role::Candidate, self.term + 1);
                self.votes = BTreeSet::from([setup.me]);
                self.vote(setup.me, fx);
                for other in setup.nodes.iter().filter(|node| **node != setup.me) {
                    fx.send(*other, Message::RequestVote { term: self.term });
                }
                fx.arm(Election, 15..=30);
            }
            Event::Receive { from, message } => match message {
                Message::RequestVote { term } => {
                    if term > self.term {
                        let voted_for = None;
                        *self = Voter::follower(Saved { term, voted_for });
                    }
                    if term == self.term && self.voted_for.is_none() {
                        self.vote(from, fx);
                        fx.send(from, Message::Vote { term });
                        fx.arm(Election, 15..=30);
                    }
                }
                Message::Vote { term } if term == self.term && self.role == Role::Candidate => {
                    self.votes.insert(from);
                    if self.votes.len() >= majority(setup.nodes.len()) {
                        self.role = Role::Leader;
                    }
                }
                Message::Vote { .. } => {}
            },
            Event::Timeout(Election) | Event::Command(()) => {}
        }
    }

    /// A real machine would require a vote to be on the disk here. Without that, the search must find the harm itself.
    fn backed(_: NodeId, _: &Message, _: &Saved) -> bool {
        true
    }
}

/// Three nodes, one term and one crash.
pub(crate) fn scenario() -> Scenario<Voter> {
    let setup = |me, nodes: &[NodeId]| Setup {
        me,
        nodes: nodes.to_vec(),
    };
    Scenario::<Voter>::new("Raft without a saved vote", 3, setup)
        .at_most("terms", 1, |state| {
            state.machines().map(|node| node.term).max().unwrap_or(0)
        })
        .always(ONE_LEADER, |state| {
            let mut terms = BTreeSet::new();
            let mut leaders = state.machines().filter(|node| node.role == Role::Leader);
            leaders.all(|leader| terms.insert(leader.term))
        })
        .sometimes("a leader is elected", |state| {
            state.machines().any(|node| node.role == Role::Leader)
        })
}

/// The design, which a check must refute.
pub(crate) fn checks() -> Checks {
    let wrong = Explained {
        configuration: KnownBadDesign {
            protocol: scenario(),
            breaks: ONE_LEADER,
        },
        description: MISTAKE,
    };
    let promise = "Raft's election with a bug: a vote is forgotten in a crash";
    Checks::new(NAME).promise(promise).optional().safety(wrong)
}
