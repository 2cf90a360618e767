//! The example of `docs/verification/proving.md`: an election with at most one leader in a term, for any number of nodes.
//!
//! ```sh
//! cargo run -p quorate-lite --example election -- prove
//! ```

use quorate_lite as quorate;

use quorate::proof::{Rules, equal, implies};
use quorate::{Checks, command_line};

fn rules() -> Rules {
    let mut rules = Rules::new();
    let (node, term) = (rules.sort("Node"), rules.sort("Term"));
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

fn main() -> std::process::ExitCode {
    command_line(|_scope| Checks::new("election").rules(rules))
}

#[cfg(test)]
mod tests {
    use quorate_lite::proof::{Solver, SolverError, prove};

    #[test]
    fn the_election_is_proved() {
        let solver = Solver::default();
        if let Err(SolverError::Missing(_)) = solver.version() {
            return quorate_skip::skip("the proof of the tutorial", "z3 is not installed");
        }
        let proof = prove(&super::rules(), &solver).expect("the rules are valid");
        assert!(proof.passed(), "{proof:#?}");
    }

    #[test]
    fn the_tutorial_shows_this_program() {
        let page = std::fs::read_to_string("../../docs/verification/proving.md");
        let page = page.expect("the tutorial exists");
        let blocks = page.split("```rust\n").skip(1);
        let shown = String::from_iter(blocks.filter_map(|block| block.split("```").next()));
        let source = include_str!("election.rs");
        let program = source.split("as quorate;").nth(1).unwrap_or_default();
        let program = program.split("#[cfg(test)]").next().unwrap_or_default();
        assert!(shown.split_whitespace().eq(program.split_whitespace()));
    }
}
