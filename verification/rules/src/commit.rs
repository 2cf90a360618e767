//! Two-phase commit, for one transaction in either mode.
//!
//! A blocking transaction commits by the coordinator's record. For a non-blocking one that record only allows Paxos to
//! choose "commit". The rules keep every vote and decision for ever, so a node that forgets one too early shows as a
//! step that they refuse.

use super::paxos::synod;
use quorate_proof::{Rules, equal, exists, implies};

/// The rules of two-phase commit.
pub fn commit() -> Rules {
    let mut rules = Rules::new();
    let (node, value) = (rules.nodes("Node"), rules.sort("Value"));
    let [n, m] = rules.variables(node, ["n", "m"]);

    let coordinator = rules.constant("coordinator", node);
    let participant = rules.fixed("participant", [node]);
    let blocking = rules.fixed("blocking", []);
    let [commit, abort] = ["commit", "abort"].map(|name| rules.constant(name, value));
    rules.axiom("commit and abort differ", !equal(commit, abort));

    let voted_yes = rules.message("voted_yes", [node]);
    let refused = rules.message("refused", [node]);
    let recorded = rules.message("recorded", [node]);
    // Presumed abort writes no record. The coordinator has given up when it can no longer record a commit.
    let gave_up = rules.message("gave_up", [node]);
    let committed = rules.history("committed", [node]);
    let aborted = rules.history("aborted", [node]);

    let is_allowed = |v| implies(equal(v, commit), recorded([coordinator]));
    let chosen = synod(&mut rules, node, value, &is_allowed);
    let all_voted_yes = || implies(participant([m]), voted_yes([m]));
    let is_commit =
        || (blocking([]) & recorded([coordinator])) | (!blocking([]) & chosen([commit]));
    let is_abort = || {
        gave_up([coordinator])
            | exists([m], participant([m]) & refused([m]))
            | (!blocking([]) & chosen([abort]))
    };

    rules
        .action("vote yes", [n])
        .guard("it has not refused", !refused([n]))
        .unneeded_guard("it is a participant", participant([n]))
        .insert(voted_yes([n]));
    rules
        .action("refuse", [n])
        .guard("it has not voted yes", !voted_yes([n]))
        .insert(refused([n]));
    rules
        .action("record", [n])
        .guard("all participants have voted yes", all_voted_yes())
        .guard("it has not given up", !gave_up([n]))
        .unneeded_guard("it is the coordinator", equal(n, coordinator))
        .insert(recorded([n]));
    rules
        .action("give up", [n])
        .guard("it has not recorded a commit", !recorded([n]))
        .insert(gave_up([n]));
    rules
        .action("commit", [n])
        .guard("the decision is to commit", is_commit())
        .insert(committed([n]));
    rules
        .action("abort", [n])
        .guard("the decision is to abort", is_abort())
        .insert(aborted([n]));

    rules.property(
        "atomicity: no node commits while another aborts",
        !(committed([n]) & aborted([m])),
    );
    rules.property(
        "validity: a commit needs the yes of every participant",
        implies(committed([n]), all_voted_yes()),
    );
    rules.invariant("a vote is final", !(voted_yes([n]) & refused([n])));
    rules.invariant(
        "a record follows all votes, and is final",
        implies(recorded([n]), all_voted_yes() & !gave_up([n])),
    );
    rules.invariant(
        "a commit follows the decision",
        implies(committed([n]), is_commit()),
    );
    rules.invariant(
        "an abort follows the decision",
        implies(aborted([n]), is_abort()),
    );
    rules
}
