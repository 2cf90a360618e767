//! Proofs of a small election, and of variants with one mistake each.

mod vacuity;

use quorate_proof::{
    Claim, Execution, Expr, Finding, Formula, Interpretation, Proof, Refusal, Rules, RulesError,
    Solver, SolverError, Sort, Verdict, all, equal, exists, implies, prove,
};
use std::sync::atomic::Ordering;
use std::time::Duration;

/// Each node votes once, and a node with the votes of a quorum leads.
struct Election {
    rules: Rules,
    node: Sort,
    nodes: [Expr; 3],
    q: Expr,
    member: Box<dyn Fn([Expr; 2]) -> Formula>,
    voted: Box<dyn Fn([Expr; 2]) -> Formula>,
    leads: Box<dyn Fn([Expr; 2]) -> Formula>,
}

/// The election without the action `vote`.
fn unfinished() -> Election {
    let mut rules = Rules::new();
    let node = rules.sort("Node");
    let (quorum, member) = rules.quorums(node);
    let [n, m, c] = rules.variables(node, ["n", "m", "c"]);
    let [q, r] = rules.variables(quorum, ["q", "r"]);
    let voted = rules.message("voted", [node, node]);
    let leads = rules.local("leads", [node, quorum]);
    let has_votes = || implies(member([m, q]), voted([m, n]));
    rules
        .action("win", [n, q])
        .guard("a quorum has voted", has_votes())
        .insert(leads([n, q]));
    rules.action("resign", [n]).remove(leads([n, q]));
    rules.property(
        "one leader",
        implies(leads([n, q]) & leads([m, r]), equal(n, m)),
    );
    rules.invariant(
        "one vote",
        implies(voted([n, m]) & voted([n, c]), equal(m, c)),
    );
    rules.invariant("leaders have votes", implies(leads([n, q]), has_votes()));
    Election {
        rules,
        node,
        nodes: [n, m, c],
        q,
        member: Box::new(member),
        voted: Box::new(voted),
        leads: Box::new(leads),
    }
}

fn election() -> Election {
    let mut e = unfinished();
    let [n, m, c] = e.nodes;
    let vote = e.rules.action("vote", [n, c]);
    vote.guard("once", !(e.voted)([n, m]))
        .insert((e.voted)([n, c]));
    e
}

fn has_z3() -> bool {
    let is_missing = matches!(Solver::default().version(), Err(SolverError::Missing(_)));
    if is_missing {
        quorate_skip::skip("the tests of proofs", "z3 is not installed");
    }
    !is_missing
}

/// The result of z3; `None` if it is not installed.
fn proved(rules: &Rules) -> Option<Proof> {
    has_z3().then(|| prove(rules, &Solver::default()).expect("the rules are valid"))
}

fn failures(proof: &Proof) -> Vec<(Claim, &str)> {
    let failed = proof
        .findings
        .iter()
        .filter(|one| one.verdict == Verdict::Failed);
    failed.map(|one| (one.claim, one.name.as_str())).collect()
}

fn finding<'a>(proof: &'a Proof, name: &str) -> &'a Finding {
    let found = proof.findings.iter().find(|one| one.name == name);
    found.expect("the claim exists")
}

#[test]
fn correct_rules_are_proved() {
    let Some(proof) = proved(&election().rules) else {
        return;
    };
    assert!(proof.passed(), "{proof:#?}");
    // Three invariants, two claims on the axioms, three actions, two claims on the property, and two guards.
    assert_eq!(proof.findings.len(), 12);
    assert!(proof.nodes_max.is_none() && proof.notes.is_empty());
}

#[test]
fn a_missing_guard_gives_a_smallest_counterexample_and_proves_nothing_else() {
    let mut e = unfinished();
    let [n, _, c] = e.nodes;
    e.rules.action("vote", [n, c]).insert((e.voted)([n, c]));
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    assert_eq!(failures(&proof), [(Claim::Invariant, "one vote")]);
    let text = finding(&proof, "one vote")
        .evidence
        .clone()
        .expect("an example");
    assert!(text.starts_with("the action `vote` breaks it"), "{text}");
    assert!(
        text.contains("  voted(node") && text.contains("  vote(n = node"),
        "{text}"
    );
    assert!(
        text.contains("node2") && !text.contains("node3") && !text.contains("quorum2"),
        "{text}"
    );
    assert_eq!(finding(&proof, "one leader").verdict, Verdict::Undecided);
    let example = finding(&proof, "one vote").example.clone().unwrap();
    let facts = Vec::from_iter(example.states.iter().map(Vec::len));
    assert_eq!(
        (facts[0] + 1, example.steps.len()),
        (facts[1], 1),
        "{example:?}"
    );
}

#[test]
fn an_invariant_must_hold_at_the_start() {
    let mut e = election();
    let [n, m, _] = e.nodes;
    e.rules
        .invariant("somebody has voted", exists([n, m], (e.voted)([n, m])));
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    let text = finding(&proof, "somebody has voted").evidence.clone();
    assert!(text.is_some_and(|text| text.starts_with("it is false at the start")));
}

#[test]
fn contradictory_axioms_fail() {
    let mut e = election();
    e.rules
        .axiom("quorums are empty", !(e.member)([e.nodes[0], e.q]));
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    assert!(failures(&proof).contains(&(Claim::Possible, "the start")));
    let evidence = finding(&proof, "the start").evidence.clone().unwrap();
    assert!(
        evidence.ends_with(": `any two quorums share a node`, `quorums are empty`"),
        "{evidence}"
    );
    assert_eq!(finding(&proof, "one leader").verdict, Verdict::Undecided);
}

#[test]
fn an_action_that_can_never_be_taken_fails() {
    let mut e = election();
    let n = e.nodes[0];
    let usurp = e.rules.action("usurp", [n, e.q]);
    usurp
        .guard("never", !equal(n, n))
        .insert((e.leads)([n, e.q]));
    let Some(proof) = proved(&e.rules) else {
        return;
    };
    assert_eq!(failures(&proof), [(Claim::Possible, "usurp")]);
}

#[test]
fn a_guard_is_marked_as_unneeded_exactly_if_it_is() {
    let with_marks = |marks_once: bool, marks_other: bool| {
        let mut e = unfinished();
        let [n, m, c] = e.nodes;
        let vote = e.rules.action("vote", [n, c]).insert((e.voted)([n, c]));
        let guards = [
            ("once", !(e.voted)([n, m]), marks_once),
            ("for another", !equal(n, c), marks_other),
        ];
        for (name, guard, is_marked) in guards {
            match is_marked {
                true => vote.unneeded_guard(name, guard),
                false => vote.guard(name, guard),
            };
        }
        proved(&e.rules)
    };
    let Some(unmarked) = with_marks(false, false) else {
        return;
    };
    assert_eq!(failures(&unmarked), [(Claim::Needed, "vote: for another")]);
    assert!(with_marks(false, true).is_some_and(|proof| proof.passed()));
    let wrong = with_marks(true, true).expect("z3 is installed");
    assert_eq!(failures(&wrong), [(Claim::Invariant, "one vote")]);
}

#[cfg(not(unix))]
#[test]
fn tests_that_need_unix_are_skipped() {
    quorate_skip::skip("faulty solvers", "they are shell scripts, which need Unix");
}

#[cfg(unix)]
#[test]
fn only_a_clean_unsat_proves_anything() {
    let cases = [
        ("unknown", "answered `unknown`"),
        ("crash", "the solver failed"),
        ("error", "is not understood"),
        ("silent", "is not understood"),
        ("hang", "time limit"),
        ("absent", "apt-get install z3"),
    ];
    for (program, reason) in cases {
        let mut solver = Solver::default();
        solver.program = format!("tests/solvers/{program}").into();
        if program == "hang" {
            solver.timeout = Duration::from_millis(1);
        }
        let proof = prove(&election().rules, &solver).expect("the rules are valid");
        let mut findings = proof.findings.iter();
        assert!(
            findings.all(|one| one.verdict == Verdict::Undecided),
            "{proof:#?}"
        );
        let text = finding(&proof, "one leader")
            .evidence
            .clone()
            .expect("a reason");
        assert!(text.contains(reason), "{program}: {text}");
    }
}

#[cfg(unix)]
#[test]
fn a_solver_that_always_says_unsat_does_not_pass() {
    let mut solver = Solver::default();
    solver.program = "tests/solvers/unsat".into();
    let proof = prove(&election().rules, &solver).expect("the rules are valid");
    assert!(failures(&proof).contains(&(Claim::Possible, "the start")));
}

#[test]
fn an_interrupt_leaves_everything_undecided() {
    let solver = Solver::default();
    solver.interrupt.store(true, Ordering::Relaxed);
    let proof = prove(&election().rules, &solver).expect("the rules are valid");
    assert!(
        proof
            .findings
            .iter()
            .all(|one| one.verdict == Verdict::Undecided)
    );
}

/// The error for the election with one more declaration.
fn error(change: impl FnOnce(&mut Election)) -> String {
    let mut e = election();
    change(&mut e);
    e.rules
        .validate()
        .expect_err("the rules are invalid")
        .to_string()
}

#[test]
fn a_guard_reads_only_its_own_node_and_sent_messages() {
    let with_guard = |guard: fn(&mut Election) -> Formula| {
        error(|e| {
            let guard = guard(e);
            e.rules.action("cheat", [e.nodes[0]]).guard("g", guard);
        })
    };
    let own_state = "a node can read only its own state";
    assert!(with_guard(|e| !(e.leads)([e.nodes[1], e.q])).contains(own_state));
    // The quantifier hides the acting node.
    let shadowed = with_guard(|e| all([e.nodes[0]], !(e.leads)([e.nodes[0], e.q])));
    assert!(shadowed.contains(own_state));
    let premise = with_guard(|e| {
        let [n, m, c] = e.nodes;
        implies((e.voted)([m, c]), equal(c, n))
    });
    assert!(premise.contains("another node has not sent"), "{premise}");
    assert!(with_guard(|e| !e.rules.anonymous_message("a", [])([])).contains("no node has sent"));
    assert!(with_guard(|e| e.rules.history("h", [])([])).contains("only invariants"));
}

#[test]
fn an_action_changes_only_its_own_node() {
    let with_update = |update: fn(&Election) -> Formula, is_removed: bool| {
        error(|e| {
            let fact = update(e);
            let action = e.rules.action("cheat", [e.nodes[0], e.nodes[1], e.q]);
            match is_removed {
                true => action.remove(fact),
                false => action.insert(fact),
            };
        })
    };
    assert!(with_update(|e| (e.leads)([e.nodes[1], e.q]), true).contains("only its own state"));
    assert!(with_update(|e| (e.voted)([e.nodes[1]; 2]), false).contains("name of another"));
    assert!(with_update(|e| (e.voted)([e.nodes[0]; 2]), true).contains("taken back"));
    assert!(with_update(|e| (e.member)([e.nodes[0], e.q]), false).contains("never changes"));
    let unbound = with_update(|e| (e.voted)([e.nodes[0], e.nodes[2]]), false);
    assert!(unbound.contains("not a parameter"));
    let conditional = error(|e| {
        let [n, m, _] = e.nodes;
        e.rules
            .action("cheat", [n])
            .insert_where((e.voted)([m, n]), equal(m, m));
    });
    assert!(conditional.contains("only for history"));
}

#[test]
fn malformed_rules_are_refused() {
    assert_eq!(Rules::new().validate(), Err(RulesError::NoProperty));
    let axiom = error(|e| e.rules.axiom("a", !(e.leads)([e.nodes[0], e.q])));
    assert!(axiom.contains("an axiom cannot read state"));
    let sort = error(|e| e.rules.invariant("i", (e.voted)([e.nodes[0], e.q])));
    assert_eq!(
        sort,
        "the invariant `i` has a Quorum where a Node is expected"
    );
    let twice = error(|e| e.rules.invariant("one vote", equal(e.q, e.q)));
    assert_eq!(twice, "`one vote` is declared twice");
}

#[test]
fn a_cycle_of_sorts_is_named() {
    let cycle = error(|e| {
        let has_quorum = exists([e.q], (e.member)([e.nodes[0], e.q]));
        e.rules.invariant("every node is in a quorum", has_quorum);
    });
    assert!(
        cycle.contains(
            "Node to Quorum in `every node is in a quorum`, which says \"for all `n` there is `q`\""
        ),
        "{cycle}"
    );
    assert!(
        cycle.contains("Quorum to Node in `any two quorums share a node`"),
        "{cycle}"
    );
    // "There is ... for all" becomes "for all ... there is" when the invariant is negated.
    let negated = error(|e| {
        let [n, m, _] = e.nodes;
        e.rules
            .invariant("i", exists([n], all([m], !(e.voted)([m, n]))));
    });
    assert!(
        negated.contains("Node to Node in `i`, whose negation says \"for all `n` there is `m`\""),
        "{negated}"
    );
    let function = error(|e| _ = e.rules.function("next", e.node, e.node));
    assert!(function.contains("Node to Node in `next`"), "{function}");
}

/// Three nodes. A quorum is a set of bits, with at least this many members.
struct ThreeNodes(u32);

impl Interpretation for ThreeNodes {
    fn values(&self, sort: &str) -> Vec<u64> {
        match sort {
            "Node" => vec![0, 1, 2],
            _ => (0..8_u64)
                .filter(|set| set.count_ones() >= self.0)
                .collect(),
        }
    }

    fn holds(&self, _: &str, arguments: &[u64]) -> bool {
        arguments[1] >> arguments[0] & 1 == 1
    }

    fn value(&self, function: &str, _: Option<u64>) -> u64 {
        unreachable!("the election has no function {function}")
    }
}

#[test]
fn an_execution_takes_exactly_the_permitted_steps() {
    let (rules, world) = (election().rules, ThreeNodes(2));
    let mut run = Execution::new(&rules, &world);
    let mut take = |action, arguments: &[u64]| {
        let refusal = run.take(&world, action, arguments).err();
        refusal.map(|refusal| refusal.to_string())
    };
    assert_eq!(take("vote", &[0, 2]), None);
    let twice = take("vote", &[0, 1]).expect("a second vote is refused");
    assert_eq!(twice, "vote(n = 0, c = 1) violates the guard `once`");
    assert!(take("win", &[2, 0b011]).is_some());
    assert_eq!(take("vote", &[1, 2]), None);
    assert_eq!(take("win", &[2, 0b011]), None);
    assert!(run.has("leads", &[2]) && !run.has("voted", &[0, 1]));
    assert_eq!(run.take(&world, "resign", &[2]), Ok(()));
    assert!(!run.has("leads", &[]));
    assert!(run.taken().eq([("win", 1), ("resign", 1), ("vote", 2)]));
}

#[test]
fn an_execution_notices_a_false_axiom() {
    let rules = election().rules;
    let check = |world| Execution::new(&rules, &world).check_axioms(&world);
    assert_eq!(check(ThreeNodes(2)), Ok(()));
    assert_eq!(
        check(ThreeNodes(1)),
        Err(Refusal::Axiom("any two quorums share a node"))
    );
}
