//! Since commit e82b0145: a machine that is linked to the rules of `proofs`, and that takes part in repairs.

use crate::{Failure, ensure, proofs};
use quorate::NodeId;
use quorate::checking::link::{Any, Mapping};
use quorate::checking::model::Repairs;
use quorate::checking::proof::{Logs, Rules, Solver};
use quorate::checking::{Checks, Scenario, Settings, passed};
use quorate::protocol::machine::{Outline, Piece, Remains, Repair};
use quorate::protocol::{Effects, Event, Machine, majority};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Message {
    Ask(u32),
    Vote(u32),
}

struct Config {
    nodes: Vec<NodeId>,
    /// A bug.
    votes_twice: bool,
}

/// A term and a candidate.
type Vote = (u32, NodeId);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Voter {
    /// The latest term in which this node has voted.
    voted: u32,
    /// The terms in which other nodes have voted for this one.
    votes: BTreeSet<(u32, NodeId)>,
}

impl Machine for Voter {
    type Config = Config;
    type Command = u32;
    type Message = Message;
    type Timer = ();
    type Record = Vote;
    type Durable = u32;
    type Output = u32;

    fn apply(voted: &mut u32, (term, _): &Vote) {
        *voted = *term;
    }

    fn start(_: &Config, &voted: &u32, _: &mut Effects<Self>) -> Self {
        let votes = BTreeSet::new();
        Voter { voted, votes }
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let nodes = &config.nodes;
        match event {
            Event::Command(term) => nodes.iter().for_each(|to| fx.send(*to, Message::Ask(term))),
            Event::Receive { from, message } => match message {
                Message::Ask(term) if term > self.voted || config.votes_twice => {
                    self.voted = term;
                    fx.persist((term, from));
                    fx.send(from, Message::Vote(term));
                }
                Message::Vote(term) if self.votes.insert((term, from)) => {
                    let votes = self.votes.iter().filter(|vote| vote.0 == term);
                    if votes.count() == majority(nodes.len()) {
                        fx.output(term);
                    }
                }
                _ => {}
            },
            Event::Timeout(()) => {}
        }
    }

    fn backed(_: NodeId, message: &Message, voted: &u32) -> bool {
        !matches!(message, Message::Vote(term) if term > voted)
    }

    fn outline(&self) -> Option<Outline> {
        Some([self.voted.into(), 0, 0, 0, 0])
    }

    /// A vote for itself in the term of its last outline keeps the node from voting again.
    fn repair(_: &Config, own: Remains<'_, Vote>, _: Vec<Remains<'_, Vote>>) -> Repair<Vote> {
        match own.pieces.last() {
            Some(Piece::Outline([term, ..])) => Repair::Complete(vec![(term as u32, own.node)]),
            Some(Piece::Record(vote)) => Repair::Complete(vec![vote]),
            _ => Repair::Lost {
                what: "the latest vote".to_owned(),
                rest: Vec::new(),
            },
        }
    }
}

fn model(votes_twice: bool) -> Scenario<Voter> {
    let config = move |_, nodes: &[NodeId]| Config {
        nodes: nodes.to_vec(),
        votes_twice,
    };
    Scenario::new("two nodes", 2, config).client([1, 1])
}

fn mapping() -> Mapping<Voter> {
    Mapping::<Voter>::new()
        .on_record(|link, node, (term, candidate)| link.take("vote", (node, term, candidate)))
        .on_send(|link, node, to, message| {
            if let Message::Vote(term) = message {
                link.require("voted", (node, term, to));
            }
        })
        .on_output(|link, node, term| link.take("win", (node, term, Any)))
}

pub fn check() -> Result<(), Failure> {
    let settings = Settings {
        threads: 1,
        runs: 20,
        ..Settings::default()
    };
    for votes_twice in [false, true] {
        let checks = Checks::new("election").rules(proofs::rules);
        let runs = (checks.link(move || model(votes_twice), mapping())).run(&settings)?;
        ensure(
            passed(&runs) != votes_twice,
            "only a machine that votes once follows the rules",
        )?;
    }
    let config = Config {
        nodes: vec![NodeId(1), NodeId(2)],
        votes_twice: false,
    };
    let own = Remains::of(NodeId(1), vec![Piece::Gap, Piece::Outline([7, 0, 0, 0, 0])]);
    let peer = Remains::absent(NodeId(2));
    ensure(
        own.has_gaps
            && !peer.has_answered
            && Voter::repair(&config, own, vec![peer]) == Repair::Complete(vec![(7, NodeId(1))]),
        "a machine gets the remains of its log",
    )
}

/// Only compiled.
#[allow(dead_code)]
fn other_checks() -> Checks {
    let mapping = Mapping::<Voter>::new()
        .on_sync(|link, node, before, disk| {
            if disk < before || link.has("voted", (node, disk, Any)) {
                link.refuse("a vote was taken back");
            }
        })
        .on_step(|link, node, _| drop(link.facts("won", (node, Any, Any))))
        .constant("zero", 0)
        .function("owner", |term, nodes| nodes[term.number() as usize])
        .fixed("next", |[a, b], _| a.number() + 1 == b.number())
        .quorums("Phase2", |set, _| set.len() >= 2)
        .values("Term", 0..4);
    let damaged = model(false).damaging_records(1, Repairs::FromIntactPeers);
    Checks::new("election")
        .safety(damaged.no_deadlock_without_losses(|_| true))
        .rules(flexible_rules)
        .link_simulation(|| model(false), mapping)
}

/// Only compiled.
#[allow(dead_code)]
fn flexible_rules() -> Rules {
    let mut rules = Rules::new();
    let server = rules.nodes("Server");
    let (phase1, _) = rules.quorum_kind("Phase1", "in_phase1", server);
    let (phase2, _) = rules.quorum_kind("Phase2", "in_phase2", server);
    rules.intersect("the phases share a node", phase1, phase2);
    let Logs {
        log, empty, prefix, ..
    } = rules.logs("Term");
    let [x] = rules.variables(log, ["x"]);
    rules.invariant("every log extends the empty one", prefix([empty, x]));
    let _: std::num::NonZeroUsize = Solver::default().rounds;
    rules
}
