//! An election with its rules and its mapping. The configuration can put a bug into the machine.

use quorate_check::link::{Any, Mapping};
use quorate_machine::{Effects, Event, Machine, NodeId, majority};
use quorate_model::{Bounds, Scenario};
use quorate_proof::{Rules, equal, implies};
use std::collections::BTreeSet;

pub(super) fn rules() -> Rules {
    let mut rules = Rules::new();
    let (node, term) = (rules.nodes("Node"), rules.sort("Term"));
    let (quorum, member) = rules.quorums(node);
    let [n, m, c] = rules.variables(node, ["n", "m", "c"]);
    let [t] = rules.variables(term, ["t"]);
    let [q, r] = rules.variables(quorum, ["q", "r"]);
    let voted = rules.message("voted", [node, term, node]);
    let won = rules.local("won", [node, term, quorum]);
    rules
        .action("vote", [n, t, c])
        .guard("one vote in a term", !voted([n, t, m]))
        .insert(voted([n, t, c]));
    rules
        .action("win", [n, t, q])
        .guard(
            "a quorum has voted",
            implies(member([m, q]), voted([m, t, n])),
        )
        .insert(won([n, t, q]));
    let one_leader = implies(won([n, t, q]) & won([m, t, r]), equal(n, m));
    rules.property("one leader in a term", one_leader);
    rules
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Bug {
    VotesTwice,
    ForgetsVote,
    VotesBeforeSync,
    WinsAlone,
    AnnouncesNextTerm,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Message {
    Ask(u32),
    Vote(u32),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Voter {
    voted: u32,
    votes: BTreeSet<(u32, NodeId)>,
}

impl Machine for Voter {
    type Config = (Vec<NodeId>, Option<Bug>);
    type Command = u32;
    type Message = Message;
    type Timer = ();
    type Record = (u32, NodeId);
    type Durable = u32;
    type Output = u32;

    fn apply(voted: &mut u32, (term, _): &(u32, NodeId)) {
        *voted = *term;
    }

    fn start((_, bug): &Self::Config, voted: &u32, _: &mut Effects<Self>) -> Self {
        let voted = if *bug == Some(Bug::ForgetsVote) {
            0
        } else {
            *voted
        };
        let votes = BTreeSet::new();
        Voter { voted, votes }
    }

    fn step(&mut self, (nodes, bug): &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let has = |wanted| *bug == Some(wanted);
        let (from, message) = match event {
            Event::Command(term) => {
                return nodes.iter().for_each(|to| fx.send(*to, Message::Ask(term)));
            }
            Event::Receive { from, message } => (from, message),
            Event::Timeout(()) => return,
        };
        match message {
            Message::Ask(term) if term > self.voted || has(Bug::VotesTwice) => {
                self.voted = term;
                fx.persist((term, from));
                match has(Bug::VotesBeforeSync) {
                    true => fx.send_before_sync(from, Message::Vote(term)),
                    false => fx.send(from, Message::Vote(term)),
                }
            }
            Message::Vote(term) if self.votes.insert((term, from)) => {
                let needed = if has(Bug::WinsAlone) {
                    1
                } else {
                    majority(nodes.len())
                };
                if self.votes.iter().filter(|vote| vote.0 == term).count() == needed {
                    fx.output(term + u32::from(has(Bug::AnnouncesNextTerm)));
                }
            }
            _ => {}
        }
    }

    /// The link must find the bugs without the help of this check.
    fn backed(_: NodeId, _: &Message, _: &u32) -> bool {
        true
    }
}

/// Two nodes, of which any becomes a candidate in the first term, this many times.
pub(super) fn model(candidacies: usize, bug: Option<Bug>) -> Scenario<Voter> {
    let bounds = Bounds {
        in_flight: 2,
        ..Bounds::default()
    };
    Scenario::new("election", 2, |_, nodes| (nodes.to_vec(), bug))
        .bounds(bounds)
        .client(vec![1; candidacies])
}

/// The mapping without the action `win`.
pub(super) fn votes() -> Mapping<Voter> {
    Mapping::<Voter>::new()
        .on_record(|link, node, (term, candidate)| link.take("vote", (node, term, candidate)))
        .on_send(|link, node, to, message| {
            if let Message::Vote(term) = message {
                link.require("voted", (node, term, to));
            }
        })
}

pub(super) fn mapping() -> Mapping<Voter> {
    votes().on_output(|link, node, term| link.take("win", (node, term, Any)))
}
