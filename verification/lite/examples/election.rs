//! The example of `docs/checker/proving.md`: an election with at most one leader in a term, for any number of nodes,
//! and a machine that is linked to these rules.
//!
//! ```sh
//! cargo run -p quorate-lite --example election -- prove
//! cargo run -p quorate-lite --example election -- check
//! ```

use quorate_lite as quorate;

use quorate::checking::proof::{Rules, equal, implies};
use quorate::checking::{Checks, command_line};

fn rules() -> Rules {
    let mut rules = Rules::new();
    let (node, term) = (rules.nodes("Node"), rules.sort("Term"));
    let (quorum, member) = rules.quorums(node);
    let [n, m, c] = rules.variables(node, ["n", "m", "c"]);
    let [t] = rules.variables(term, ["t"]);
    let [q, r] = rules.variables(quorum, ["q", "r"]);

    let voted = rules.message("voted", [node, term, node]);
    let won = rules.local("won", [node, term, quorum]);

    let has_votes = || implies(member([m, q]), voted([m, t, n]));
    rules
        .action("vote", [n, t, c])
        .guard("one vote in a term", !voted([n, t, m]))
        .insert(voted([n, t, c]));
    rules
        .action("win", [n, t, q])
        .guard("a quorum has voted", has_votes())
        .insert(won([n, t, q]));

    let one_leader = implies(won([n, t, q]) & won([m, t, r]), equal(n, m));
    rules.property("one leader in a term", one_leader);

    let one_vote = implies(voted([n, t, m]) & voted([n, t, c]), equal(m, c));
    rules.invariant("a node votes once", one_vote);
    rules.invariant("a winner has votes", implies(won([n, t, q]), has_votes()));
    rules
}

use quorate::NodeId;
use quorate::checking::Scenario;
use quorate::protocol::{Effects, Event, Machine, majority};
use std::collections::BTreeSet;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Message {
    Ask(u32),
    Vote(u32),
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Voter {
    /// The latest term in which this node has voted.
    voted: u32,
    /// The votes for this node, with their terms.
    votes: BTreeSet<(u32, NodeId)>,
}

impl Machine for Voter {
    type Config = Vec<NodeId>; // all nodes
    type Command = u32; // become a candidate in this term
    type Message = Message;
    type Timer = ();
    type Record = (u32, NodeId); // a vote: its term and its candidate
    type Durable = u32; // the term of the latest vote
    type Output = u32; // this node leads this term

    fn apply(voted: &mut u32, (term, _): &(u32, NodeId)) {
        *voted = *term;
    }

    fn start(_: &Vec<NodeId>, &voted: &u32, _: &mut Effects<Self>) -> Self {
        let votes = BTreeSet::new();
        Voter { voted, votes }
    }

    fn step(&mut self, nodes: &Vec<NodeId>, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(term) => nodes.iter().for_each(|to| fx.send(*to, Message::Ask(term))),
            Event::Receive { from, message } => match message {
                Message::Ask(term) if term > self.voted => {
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
}

fn model(name: &str, nodes: u32, terms: &[u32]) -> Scenario<Voter> {
    Scenario::new(name, nodes, |_me, nodes| nodes.to_vec()).client(terms.to_vec())
}

use quorate::checking::link::{Any, Mapping};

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

fn checks() -> Checks {
    Checks::new("election")
        .rules(rules)
        .link(|| model("3 nodes", 3, &[1, 1]), mapping())
        .link_simulation(|| model("5 nodes", 5, &[1, 1, 2, 3, 3, 3, 4]), mapping())
}

fn main() -> std::process::ExitCode {
    command_line(|_scope| checks())
}

#[cfg(test)]
mod tests {
    use quorate_lite::proof::{Solver, SolverError, prove};
    use quorate_lite::{Checks, Scenario, Settings, Table, passed};

    #[test]
    fn the_election_is_proved() {
        let solver = Solver::default();
        if let Err(SolverError::Missing(_)) = solver.version() {
            return quorate_skip::skip("the proof of the tutorial", "z3 is not installed");
        }
        let proof = prove(&super::rules(), &solver).expect("the rules are valid");
        assert!(proof.passed(), "{proof:#?}");
    }

    fn settings() -> Settings {
        Settings {
            runs: 20,
            ..Settings::default()
        }
    }

    #[test]
    fn the_machine_follows_the_rules() {
        let runs = super::checks().run(&settings()).unwrap();
        assert!(passed(&runs), "{}", Table(&runs));
    }

    #[test]
    fn a_node_that_counts_only_itself_breaks_the_link() {
        let alone = || Scenario::new("alone", 3, |me, _| vec![me]).client([1]);
        let checks = Checks::new("election").rules(super::rules);
        let runs = checks.link(alone, super::mapping()).run(&settings());
        for run in runs.unwrap() {
            let table = Table(&[run]).to_string();
            assert!(
                table.contains("violates the guard `a quorum has voted`"),
                "{table}"
            );
        }
    }

    #[test]
    fn the_tutorial_shows_this_program() {
        let page = std::fs::read_to_string("../../docs/checker/proving.md");
        let page = page.expect("the tutorial exists");
        let blocks = page.split("```rust\n").skip(1);
        let blocks = blocks.filter_map(|block| block.split("```").next());
        // The tutorial replaces its first `main`, which has a block of its own.
        let shown = String::from_iter(blocks.filter(|block| !block.starts_with("fn main")));
        let source = include_str!("election.rs");
        let program = source.split("as quorate;").nth(1).unwrap_or_default();
        let program = program.split("#[cfg(test)]").next().unwrap_or_default();
        assert!(shown.split_whitespace().eq(program.split_whitespace()));
    }
}
