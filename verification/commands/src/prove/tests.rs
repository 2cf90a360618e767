//! Tests of the command `prove` and its report.

use super::ProveArgs;
use super::report::{Proved, text};
use crate::Outcome;
use clap::{Args, Command, FromArgMatches};
use quorate_check::Checks;
use quorate_proof::{Expr, Rules, Solver, SolverError, Sort, equal, implies, prove};
use std::time::Duration;

fn has_z3() -> bool {
    let is_missing = matches!(Solver::default().version(), Err(SolverError::Missing(_)));
    if is_missing {
        quorate_skip::skip("the tests of `prove`", "z3 is not installed");
    }
    !is_missing
}

/// The rules "a node votes once", with their sort of nodes and a variable of it.
fn voter(is_guarded: bool) -> (Rules, Sort, Expr) {
    let mut rules = Rules::new();
    let node = rules.nodes("Node");
    let [n, m, c] = rules.variables(node, ["n", "m", "c"]);
    let voted = rules.message("voted", [node, node]);
    let vote = rules.action("vote", [n, c]).insert(voted([n, c]));
    if is_guarded {
        vote.guard("no earlier vote", !voted([n, m]));
    }
    rules.property(
        "one vote",
        implies(voted([n, m]) & voted([n, c]), equal(m, c)),
    );
    (rules, node, n)
}

#[test]
fn every_set_of_rules_is_proved() {
    if !has_z3() {
        return;
    }
    let matches = ProveArgs::augment_args(Command::new("prove")).get_matches_from(["prove"]);
    let args = ProveArgs::from_arg_matches(&matches).unwrap();
    let checks = |_| {
        Checks::new("voter")
            .rules(|| voter(false).0)
            .rules(|| voter(true).0)
    };
    let sets = args
        .wanted(vec![checks(quorate_model::Scope::Quick)])
        .unwrap();
    let names = sets.iter().map(|set| &set.0);
    assert!(names.eq(["voter (set 1 of 2)", "voter (set 2 of 2)"]));
    assert!(matches!(args.try_run(checks), Ok(Outcome::Refuted)));
}

#[test]
fn a_limit_on_the_work_of_z3_leaves_sound_rules_unproved() {
    if !has_z3() {
        return;
    }
    let outcome = |line: &[&str]| {
        let matches = ProveArgs::augment_args(Command::new("prove")).get_matches_from(line);
        let args = ProveArgs::from_arg_matches(&matches).unwrap();
        args.try_run(|_| Checks::new("voter").rules(|| voter(true).0))
    };
    assert!(matches!(outcome(&["prove"]), Ok(Outcome::Holds)));
    let limited = outcome(&["prove", "--rlimit", "1"]);
    assert!(matches!(limited, Ok(Outcome::Refuted)));
}

#[test]
fn the_last_line_claims_no_more_than_is_proved() {
    if !has_z3() {
        return;
    }
    let last_line = |change: fn(&mut Rules, Sort, Expr)| {
        let (mut rules, node, n) = voter(true);
        change(&mut rules, node, n);
        let proved = Proved {
            protocol: "voter".to_owned(),
            unlinked: String::new(),
            proof: prove(&rules, &Solver::default()).unwrap(),
            duration: Duration::ZERO,
        };
        text(&[proved], "z3", false)
            .lines()
            .last()
            .unwrap()
            .replace("; z3, 0 s", "")
    };
    assert_eq!(
        last_line(|rules, _, n| rules.axiom("false", !equal(n, n))),
        "FAILED: 0 of 1 properties of the rules proved"
    );
    assert_eq!(
        last_line(|rules, _, n| _ = rules.action("wait", [n]).guard("true", equal(n, n))),
        "FAILED: 1 of 9 claims not proved, although 1 of 1 properties of the rules proved for any number of nodes"
    );
    assert_eq!(
        last_line(|rules, node, n| {
            let [primary, backup] = ["primary", "backup"].map(|name| rules.constant(name, node));
            rules.axiom("a pair", equal(n, primary) | equal(n, backup));
        }),
        "passed: 1 of 1 properties of the rules proved for the nodes that the axioms allow: at most 2 nodes in voter"
    );
}

#[test]
fn the_report_says_that_rules_have_no_link() {
    let checks = Checks::new("voter").rules(|| voter(true).0);
    let results = checks.rule_sets().map(|(protocol, make, unlinked)| Proved {
        protocol,
        unlinked,
        proof: quorate_proof::Proof::planned(&make()),
        duration: Duration::ZERO,
    });
    let results = Vec::from_iter(results);
    assert!(text(&results, "z3", false).contains("the rules of voter have no link"));
    assert!(super::report::json(&results, "z3").contains(r#""linked": false"#));
}
