//! Rules that are inductive for the wrong reason, and correct rules that look similar.

use super::{election, failures, finding, proved, unfinished};
use quorate_proof::{Claim, Proof, Rules, RulesError, Solver, Verdict, equal, implies, prove};
use std::num::NonZeroUsize;

/// Asserts the verdict and a part of the evidence of a claim, and that no property counts as proved.
fn assert_objection(proof: &Proof, claim: Claim, verdict: Verdict, evidence: &str) {
    let is_it = |one: &quorate_proof::Finding| {
        let has_evidence = one
            .evidence
            .as_ref()
            .is_some_and(|text| text.contains(evidence));
        (one.claim, one.verdict) == (claim, verdict) && has_evidence
    };
    assert!(proof.findings.iter().any(is_it), "{proof:#?}");
    let properties = proof
        .findings
        .iter()
        .filter(|one| one.claim == Claim::Property);
    assert_eq!(
        properties.map(|one| one.verdict).next_back(),
        Some(Verdict::Undecided)
    );
}

#[test]
fn an_axiom_that_allows_one_node_is_named() {
    let mut e = election();
    let first = e.rules.constant("first", e.node);
    e.rules
        .axiom("there is a first node", equal(e.nodes[0], first));
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    let text = "the sort Node has only one value, because of `there is a first node`;";
    assert_objection(&proof, Claim::Room, Verdict::Failed, text);
}

#[test]
fn an_axiom_that_puts_every_node_into_every_quorum_is_named() {
    let mut e = election();
    e.rules
        .axiom("a quorum has a member", (e.member)([e.nodes[0], e.q]));
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    let text = "the same members, because of `a quorum has a member`;";
    assert_objection(&proof, Claim::Room, Verdict::Failed, text);
}

#[test]
fn an_axiom_that_leaves_one_term_above_zero_is_named() {
    let mut e = election();
    let logs = e.rules.logs("Term");
    let [t, u] = e.rules.variables(logs.term, ["t", "u"]);
    e.rules.axiom(
        "next",
        implies((logs.lt)([logs.zero, t]), (logs.le)([u, t])),
    );
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    assert_objection(
        &proof,
        Claim::Room,
        Verdict::Failed,
        "Term has at most 2 values",
    );
}

#[test]
fn a_limit_on_nodes_is_accepted_only_if_each_node_has_a_name() {
    let mut accident = election();
    let [n, m, c] = accident.nodes;
    accident
        .rules
        .axiom("few", equal(n, m) | equal(m, c) | equal(n, c));
    let Some(proof) = proved(&accident.rules) else {
        return;
    };
    assert_objection(
        &proof,
        Claim::Room,
        Verdict::Failed,
        "at most 2 values, because of `few`",
    );

    let mut pair = election();
    let [primary, backup] = ["primary", "backup"].map(|name| pair.rules.constant(name, pair.node));
    pair.rules
        .axiom("two nodes", equal(n, primary) | equal(n, backup));
    let proof = proved(&pair.rules).unwrap();
    assert!(proof.passed() && proof.nodes_max == Some(2), "{proof:#?}");
}

#[test]
fn actions_that_wait_for_each_other_fail() {
    let mut e = unfinished();
    let [n, m, c] = e.nodes;
    e.rules
        .action("vote", [n, c])
        .guard("once", !(e.voted)([n, m]))
        .unneeded_guard("the candidate has voted", (e.voted)([c, c]))
        .insert((e.voted)([n, c]));
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    let text = "no action that can happen inserts `voted`";
    assert_objection(&proof, Claim::Possible, Verdict::Failed, text);
    assert_eq!(finding(&proof, "win").verdict, Verdict::Failed);
}

#[test]
fn a_win_that_needs_a_quorum_of_one_node_is_not_reached() {
    let mut e = unfinished();
    let n = e.nodes[0];
    e.rules.action("vote", [n]).insert((e.voted)([n, n]));
    e.rules.invariant(
        "for itself",
        implies((e.voted)([n, e.nodes[1]]), equal(n, e.nodes[1])),
    );
    if !super::has_z3() {
        return;
    }
    let mut solver = Solver::default();
    solver.rounds = NonZeroUsize::MIN;
    let proof = prove(&e.rules, &solver).unwrap();
    assert_objection(
        &proof,
        Claim::Possible,
        Verdict::Undecided,
        "no quorum of a single node",
    );
}

#[test]
fn a_property_of_a_relation_that_is_never_inserted_fails() {
    let mut e = election();
    let [n, m, _] = e.nodes;
    let reigns = e.rules.local("reigns", [e.node]);
    e.rules
        .property("one king", implies(reigns([n]) & reigns([m]), equal(n, m)));
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    assert_objection(
        &proof,
        Claim::Falsifiable,
        Verdict::Failed,
        "no action inserts `reigns`",
    );
    assert_objection(
        &proof,
        Claim::Premise,
        Verdict::Failed,
        "reigns(n) & reigns(m)",
    );
    assert_eq!(finding(&proof, "one leader").verdict, Verdict::Proved);
}

#[test]
fn a_tautology_fails() {
    let mut e = election();
    let n = e.nodes[0];
    e.rules
        .property("itself", implies((e.leads)([n, e.q]), equal(n, n)));
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    assert_objection(
        &proof,
        Claim::Falsifiable,
        Verdict::Failed,
        "true in every state",
    );
}

#[test]
fn a_premise_is_found_in_any_form_of_a_property() {
    let mut rules = Rules::new();
    let (node, value) = (rules.nodes("Node"), rules.sort("Value"));
    let [n, m] = rules.variables(node, ["n", "m"]);
    let [commit, abort] = ["commit", "abort"].map(|name| rules.constant(name, value));
    rules.axiom("the decisions differ", !equal(commit, abort));
    let decided = rules.message("decided", [node, value]);
    rules.action("commit", [n]).insert(decided([n, commit]));
    rules.invariant("no abort", !decided([n, abort]));
    let (commits, aborts) = (|| decided([n, commit]), || decided([m, abort]));
    rules.property("never", !aborts());
    rules.property("and", !(commits() & aborts()));
    rules.property("or", !commits() | !aborts());
    rules.property("implies", implies(commits(), !aborts()));
    if !super::has_z3() {
        return;
    }
    let mut solver = Solver::default();
    solver.rounds = NonZeroUsize::MIN;
    let proof = prove(&rules, &solver).unwrap();
    assert_eq!(
        failures(&proof),
        ["and", "or", "implies"].map(|name| (Claim::Premise, name))
    );
    assert_eq!(finding(&proof, "never").verdict, Verdict::Proved);
}

#[test]
fn a_run_beyond_the_rounds_is_undecided_until_they_are_raised() {
    let mut rules = Rules::new();
    let (node, phase) = (rules.nodes("Node"), rules.sort("Phase"));
    let [n] = rules.variables(node, ["n"]);
    let [a, b, c] = ["a", "b", "c"].map(|name| rules.constant(name, phase));
    rules.axiom("phases differ", !equal(a, b) & !equal(b, c) & !equal(a, c));
    let is_in = rules.register("is_in", [node, phase], a);
    // The second step is declared first, so one round cannot have both.
    for (name, from, to) in [("second", b, c), ("first", a, b)] {
        rules
            .action(name, [n])
            .unneeded_guard("in order", is_in([n, from]))
            .set(is_in([n, to]));
    }
    rules.property("one phase", implies(is_in([n, c]), !is_in([n, a])));
    let Some(proof) = proved(&rules) else {
        return;
    };
    assert!(proof.passed(), "{proof:#?}");
    let mut solver = Solver::default();
    solver.rounds = NonZeroUsize::MIN;
    let proof = prove(&rules, &solver).unwrap();
    assert_objection(&proof, Claim::Possible, Verdict::Undecided, "(--rounds)");
}

/// A value of the first sort grants itself to one value of the second.
fn grants(
    [owner, holder]: [&'static str; 2],
    declare: fn(&mut Rules, [quorate_proof::Sort; 2]),
) -> Rules {
    let mut rules = Rules::new();
    let sorts = [owner, holder].map(|name| rules.sort(name));
    declare(&mut rules, sorts);
    let ([t], [n, m]) = (
        rules.variables(sorts[0], ["t"]),
        rules.variables(sorts[1], ["n", "m"]),
    );
    let won = rules.local("won", sorts);
    rules
        .action("win", [t, n])
        .guard("first", !won([t, m]))
        .insert(won([t, n]));
    rules.property(
        "one winner",
        implies(won([t, n]) & won([t, m]), equal(n, m)),
    );
    rules
}

#[test]
fn only_nodes_take_actions() {
    let refused = [
        grants(["Term", "Server"], |_, _| {}),
        grants(["Reign", "Node"], |_, _| {}),
        grants(["Reign", "Server"], |rules, [_, server]| {
            _ = rules.quorums(server)
        }),
        grants(["Reign", "Server"], |rules, _| _ = rules.nodes("Client")),
    ];
    for rules in refused {
        assert!(matches!(
            rules.validate(),
            Err(RulesError::Actor { action: "win", .. })
        ));
    }
    assert_eq!(grants(["Server", "Client"], |_, _| {}).validate(), Ok(()));
}

#[test]
fn a_second_sort_that_acts_without_a_declaration_is_noted() {
    let mut e = election();
    let client = e.rules.sort("Client");
    let ([c], asked) = (
        e.rules.variables(client, ["c"]),
        e.rules.message("asked", [client]),
    );
    e.rules.action("ask", [c]).insert(asked([c]));
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    assert!(proof.passed() && proof.notes[0].starts_with("each Client is taken for a node"));
}

/// A commit and an abort each need the votes of their own kind of quorum.
fn two_kinds_of_quorum(do_intersect: bool) -> Rules {
    let mut rules = Rules::new();
    let node = rules.nodes("Node");
    let (commits, in_commit) = rules.quorum_kind("CommitQuorum", "in_commit", node);
    let (aborts, in_abort) = rules.quorum_kind("AbortQuorum", "in_abort", node);
    let other = if do_intersect { aborts } else { commits };
    rules.intersect("the kinds intersect", commits, other);
    let [n, m] = rules.variables(node, ["n", "m"]);
    let ([q], [r]) = (
        rules.variables(commits, ["q"]),
        rules.variables(aborts, ["r"]),
    );
    let [yes, no] = ["yes", "no"].map(|name| rules.message(name, [node]));
    let (committed, aborted) = (
        rules.history("committed", [commits]),
        rules.history("aborted", [aborts]),
    );
    let (all_yes, all_no) = (
        implies(in_commit([m, q]), yes([m])),
        implies(in_abort([m, r]), no([m])),
    );
    rules
        .action("yes", [n])
        .guard("once", !no([n]))
        .insert(yes([n]));
    rules
        .action("no", [n])
        .guard("once", !yes([n]))
        .insert(no([n]));
    rules
        .action("commit", [n, q])
        .guard("quorum", all_yes.clone())
        .insert(committed([q]));
    rules
        .action("abort", [n, r])
        .guard("quorum", all_no.clone())
        .insert(aborted([r]));
    rules.property("one decision", !(committed([q]) & aborted([r])));
    let has_quorums = implies(committed([q]), all_yes) & implies(aborted([r]), all_no);
    rules.invariant("votes", !(yes([n]) & no([n])) & has_quorums);
    rules
}

#[test]
fn two_kinds_of_quorum_must_intersect_each_other() {
    let Some(proof) = proved(&two_kinds_of_quorum(true)) else {
        return;
    };
    assert!(proof.passed(), "{proof:#?}");
    let proof = proved(&two_kinds_of_quorum(false)).unwrap();
    assert_eq!(failures(&proof), [(Claim::Property, "one decision")]);
}
