//! Single-decree Paxos as it is often retold, with one rule left out; each time two nodes decide different values.
//!
//! - **A promise without the ballot** of what was accepted. The proposer cannot tell which of the values that
//!   it hears of is the latest, and only the latest may have been decided.
//! - **Ballots from a counter of each node's own.** Two nodes count to the same number, and an acceptor
//!   takes the proposals of both for one.
//! - **Accepting without promising.** An acceptor that a proposal reached without a prepare request still accepts an
//!   older one afterwards, and loses the accepted value, which may be decided.
//!
//! With all rules (Lamport, "Paxos Made Simple", 2001) the protocol is correct. No node crashes here, so nothing is
//! written to a disk either.

use quorate_machine::{Effects, Event, Machine, NodeId, majority};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario, Seen};

/// The property that each design violates.
pub const AGREEMENT: &str = "all nodes that decide choose the same value";

const NO_BALLOTS: &str = "Paxos for one value. The mistake: a promise has the value that was accepted before, but not its ballot, so a \
     proposer may take over an old value instead of the latest, which may be decided (the rule is P2c in Lamport, “Paxos Made Simple”, \
     2001). Look at the values in the messages Promised.";

const SHARED_BALLOTS: &str = "Paxos for one value. The mistake: every node counts its ballots from 1, so two proposals have the same \
     ballot, and an acceptor takes them for one (Lamport, “Paxos Made Simple”, 2001, wants disjoint sets of numbers). Look at two \
     messages Accept with the same ballot.";

const NO_PROMISE: &str = "Paxos for one value. The mistake: an acceptor that accepts a proposal does not promise its ballot, so an \
     older proposal can still replace it (Lamport, “Paxos Made Simple”, 2001). Look at the acceptor that accepts a proposal, \
     and then one with a lower ballot.";

/// The rule that a design leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// The correct design.
    AllKept,
    /// A promise says under which ballot its value was accepted.
    PromisesTellBallots,
    /// A ballot belongs to one node.
    BallotsAreOwned,
    /// Accepting a proposal also promises its ballot.
    AcceptingPromises,
}

/// The setup of a node: its identifier, all nodes, and the rule that is left out.
#[derive(Clone, Debug)]
pub struct Member {
    id: NodeId,
    nodes: Vec<NodeId>,
    without: Rule,
}

/// Proposer, acceptor and learner in one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    promised: u8,
    accepted: Option<Proposal>,
    ballot: u8,
    value: u8,
    promises: Vec<NodeId>,
    /// The latest proposal that the promises tell of.
    latest: Option<Proposal>,
    acceptances: Vec<NodeId>,
    decided: Option<u8>,
}

/// A value under a ballot. Of two proposals the one with the higher ballot is the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Proposal {
    ballot: u8,
    value: u8,
}

/// A message between a proposer and an acceptor; ballots are numbers.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// Promise to accept nothing lower.
    Prepare {
        /// The proposer's ballot.
        ballot: u8,
    },
    /// The promise, with the proposal that was accepted before.
    Promised {
        /// The proposer's ballot.
        ballot: u8,
        /// The latest proposal that the acceptor has accepted.
        accepted: Option<Proposal>,
    },
    /// Accept this proposal.
    Accept(Proposal),
    /// The proposal under this ballot is accepted.
    Accepted {
        /// The proposer's ballot.
        ballot: u8,
    },
}

/// Propose this value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Propose {
    value: u8,
}

impl Machine for Node {
    type Config = Member;
    type Command = Propose;
    type Message = Message;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(_: &Member, (): &(), _: &mut Effects<Self>) -> Self {
        Node::default()
    }

    fn step(&mut self, config: &Member, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(Propose { value }) => self.prepare(config, value, fx),
            Event::Receive { from, message } => self.receive(config, from, message, fx),
            Event::Timeout(()) => {}
        }
    }

    fn backed(_: NodeId, _: &Message, (): &()) -> bool {
        true // what is promised is in memory, and nobody crashes here
    }
}

impl Node {
    fn prepare(&mut self, config: &Member, value: u8, fx: &mut Effects<Self>) {
        let members = config.nodes.len() as u8;
        let round = self.promised.max(self.ballot) / members + 1;
        self.ballot = match config.without {
            Rule::BallotsAreOwned => self.ballot + 1,
            _ => round * members + config.id.0 as u8 - 1,
        };
        self.value = value;
        for node in &config.nodes {
            let ballot = self.ballot;
            fx.send(*node, Message::Prepare { ballot });
        }
    }

    fn receive(&mut self, config: &Member, from: NodeId, message: Message, fx: &mut Effects<Self>) {
        let enough = majority(config.nodes.len());
        match message {
            Message::Prepare { ballot } if ballot >= self.promised => {
                self.promised = ballot;
                let accepted = self.accepted;
                fx.send(from, Message::Promised { ballot, accepted });
            }
            Message::Promised { ballot, accepted } if ballot == self.ballot => {
                let last = config.without == Rule::PromisesTellBallots;
                if accepted.is_some() && (last || accepted > self.latest) {
                    self.latest = accepted;
                }
                self.promises.push(from);
                if self.promises.len() == enough {
                    let value = self.latest.map_or(self.value, |latest| latest.value);
                    self.value = value;
                    for node in &config.nodes {
                        fx.send(*node, Message::Accept(Proposal { ballot, value }));
                    }
                }
            }
            Message::Accept(proposal) if proposal.ballot >= self.promised => {
                let ballot = proposal.ballot;
                if config.without != Rule::AcceptingPromises {
                    self.promised = ballot;
                }
                self.accepted = Some(proposal);
                fx.send(from, Message::Accepted { ballot });
            }
            Message::Accepted { ballot } if ballot == self.ballot => {
                self.acceptances.push(from);
                if self.acceptances.len() == enough {
                    self.decided = Some(self.value);
                }
            }
            _ => {}
        }
    }
}

/// Three nodes, each of which proposes its own number, in ascending order.
pub fn scenario(without: Rule) -> Scenario<Node> {
    let name = match without {
        Rule::AllKept => "Paxos with all its rules",
        Rule::PromisesTellBallots => "Paxos whose promises omit the accepted ballot",
        Rule::BallotsAreOwned => "Paxos with ballots that are not unique",
        Rule::AcceptingPromises => "Paxos that accepts without promising",
    };
    let member = move |id, nodes: &[NodeId]| Member {
        id,
        nodes: nodes.to_vec(),
        without,
    };
    Scenario::<Node>::new(name, 3, member)
        .bounds(Bounds {
            crashes: 0,
            in_flight: 2,
            duplications: 0,
            ..Bounds::default()
        })
        .bound("proposals at other nodes", 0, |state| {
            let mut seen = state.clients().seen().iter();
            seen.all(|seen| match seen {
                Seen::Asked { node, command, .. } => node.0 == u32::from(command.value),
                Seen::Told { .. } => true,
            })
        })
        .client([1, 2, 3].map(|value| Propose { value }))
        .always(AGREEMENT, |state| {
            let mut decided = state.machines().filter_map(|node: &Node| node.decided);
            let first = decided.next();
            decided.all(|value| Some(value) == first)
        })
        .sometimes("a node decides", |state| {
            state.machines().any(|node: &Node| node.decided.is_some())
        })
}

/// The design that leaves out one rule.
pub fn design(without: Rule) -> Explained<KnownBadDesign<Scenario<Node>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(without),
            breaks: AGREEMENT,
        },
        description: match without {
            Rule::AllKept => "",
            Rule::PromisesTellBallots => NO_BALLOTS,
            Rule::BallotsAreOwned => SHARED_BALLOTS,
            Rule::AcceptingPromises => NO_PROMISE,
        },
    }
}
