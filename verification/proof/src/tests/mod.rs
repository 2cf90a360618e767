//! Compares `prove` with a brute-force search, on random rules and on rules with a slip of one line.
//!
//! A property must not be proved if the search refutes it, never reaches an action or a premise, or finds no state in
//! which it is false. In turn, `prove` must not call anything unreachable that the search reaches.
//!
//! The search visits up to 1 500 states with two nodes and 150 with three, and then continues with random walks. It calls
//! an action unreachable only if it has visited every state with two nodes.

// The source is compiled again, so that the tests can change the insides of its rules.
#[path = "../../../rules/src/lib.rs"]
#[allow(unreachable_pub, reason = "these are the exports of another crate")]
mod built_in;
mod random;
mod reference;
mod slips;

use crate::{Claim, Rules, Solver, SolverError, Verdict, equal, implies, prove};
use fastrand::Rng;
use reference::Searched;
use std::collections::BTreeMap;
use std::num::NonZeroUsize;

/// The search's opinion of rules. Only sound ones may be proved.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Class {
    NoWorld,
    Refuted,
    DeadAction,
    CannotFail,
    DeadPremise,
    /// The search was cut off before it had reached everything.
    Unknown,
    Sound,
}

fn class(rules: &Rules, found: &Searched) -> Class {
    let has_dead_action = rules.actions().any(|name| !found.taken.contains(name));
    let premises: usize = rules.properties().map(|one| one.premises.len()).sum();
    let has_dead_premise = found.premises.len() < premises;
    match () {
        () if !found.has_world => Class::NoWorld,
        () if !found.refuted.is_empty() => Class::Refuted,
        () if has_dead_action && found.is_complete => Class::DeadAction,
        () if rules
            .properties()
            .any(|one| !found.can_fail.contains(&one.name)) =>
        {
            Class::CannotFail
        }
        () if has_dead_premise && found.is_complete => Class::DeadPremise,
        () if has_dead_action || has_dead_premise => Class::Unknown,
        () => Class::Sound,
    }
}

/// Compares the verdicts for a number of rules of each class.
struct Comparison {
    solver: Solver,
    random: Rng,
    walks: usize,
    /// For each class the number of rules that were compared, and the number of those that are proved.
    counts: BTreeMap<Class, (usize, usize)>,
    /// Whether a run ends once it has compared each of the [`FAULTS`] and has proved sound rules.
    ends_early: bool,
}

impl Comparison {
    fn new(seed: u64, walks: usize) -> Option<Self> {
        let solver = Solver {
            threads: NonZeroUsize::MIN,
            rounds: NonZeroUsize::new(2).unwrap(),
            ..Solver::default()
        };
        if let Err(SolverError::Missing(_)) = solver.version() {
            quorate_skip::skip("the tests of proofs", "z3 is not installed");
            return None;
        }
        Some(Comparison {
            solver,
            random: Rng::with_seed(seed),
            walks,
            counts: BTreeMap::new(),
            ends_early: false,
        })
    }

    /// Compares up to `quota` rules of each class. Rules that are clearly not inductive test little, unless they are
    /// refuted, so they are left out.
    fn run(&mut self, quota: usize, all: impl IntoIterator<Item = (String, Rules)>) {
        self.counts.clear();
        let mut searched = BTreeMap::new();
        for (what, rules) in all.into_iter().filter(|one| one.1.validate().is_ok()) {
            let found = reference::search(&rules, self.walks, &mut self.random);
            let class = class(&rules, &found);
            *searched.entry(class).or_insert(0) += 1;
            let compared = self.counts.get(&class).map_or(0, |count| count.0);
            if compared < quota && (class == Class::Refuted || !found.is_not_inductive) {
                let is_proved = self.compare(&what, &rules, &found, class);
                let count = self.counts.entry(class).or_default();
                *count = (count.0 + 1, count.1 + usize::from(is_proved));
            }
            let has_faults = FAULTS.iter().all(|fault| self.counts.contains_key(fault));
            let has_proof = self.counts.get(&Class::Sound).is_some_and(|it| it.1 > 0);
            if self.ends_early && has_faults && has_proof {
                break;
            }
        }
        println!(
            "searched: {searched:?}\ncompared and proved: {:?}",
            self.counts
        );
    }

    /// Returns whether all properties are proved.
    fn compare(&self, what: &str, rules: &Rules, found: &Searched, class: Class) -> bool {
        let proof = prove(rules, &self.solver).unwrap();
        let context = || format!("{what}\n{class:?}: {found:?}\n{proof:#?}");
        for finding in &proof.findings {
            let name = &finding.name;
            let is_wrong = match (finding.claim, finding.verdict) {
                (Claim::Property | Claim::Invariant, Verdict::Proved) => {
                    found.refuted.contains(name)
                }
                (Claim::Possible, Verdict::Failed) => found.taken.contains(&name[..]),
                (Claim::Room, Verdict::Failed) => class != Class::NoWorld,
                (Claim::Falsifiable, Verdict::Failed) => found.can_fail.contains(name),
                (Claim::Premise, Verdict::Failed) => class == Class::Sound,
                _ => false,
            };
            assert!(!is_wrong, "the verdict on `{name}` is wrong: {}", context());
        }
        let mut properties = proof
            .findings
            .iter()
            .filter(|one| one.claim == Claim::Property);
        let is_proved = properties.all(|one| one.verdict == Verdict::Proved);
        assert!(
            !is_proved || class >= Class::Unknown,
            "a wrong proof: {}",
            context()
        );
        is_proved
    }

    fn run_random(&mut self, quota: usize, number: u64) {
        let first = self.random.u64(..1 << 32);
        let draw = |seed| {
            (
                format!("seed {seed}"),
                random::rules(&mut Rng::with_seed(seed)),
            )
        };
        self.run(quota, (first..first + number).map(draw));
    }

    /// Compares the variants of `rules` among `number` drawn ones.
    fn run_slips(&mut self, quota: usize, number: usize, rules: &Rules) {
        let mut slips = slips::slips(rules);
        slips.retain(|(_, rules)| rules.validate().is_ok());
        self.random.shuffle(&mut slips);
        self.run(quota, slips.into_iter().take(number));
    }

    fn assert_compared(&self, classes: &[Class]) {
        let is_complete = classes.iter().all(|class| self.counts.contains_key(class));
        assert!(is_complete, "a class is missing in {:?}", self.counts);
    }

    fn assert_some_are_proved(&self) {
        assert!(self.counts[&Class::Sound].1 > 0, "{:?}", self.counts);
    }
}

/// The rules of the tutorial. Without its first guard they are wrong, and a further slip can hide that.
fn election(votes_once: bool) -> Rules {
    let mut rules = Rules::new();
    let (node, term) = (rules.nodes("Node"), rules.sort("Term"));
    let (quorum, member) = rules.quorums(node);
    let [n, m, c] = rules.variables(node, ["n", "m", "c"]);
    let ([t], [q, r]) = (
        rules.variables(term, ["t"]),
        rules.variables(quorum, ["q", "r"]),
    );
    let voted = rules.message("voted", [node, term, node]);
    let won = rules.local("won", [node, term, quorum]);
    let has_votes = || implies(member([m, q]), voted([m, t, n]));
    let vote = rules.action("vote", [n, t, c]).insert(voted([n, t, c]));
    if votes_once {
        vote.guard("one vote in a term", !voted([n, t, m]));
        let one_vote = implies(voted([n, t, m]) & voted([n, t, c]), equal(m, c));
        rules.invariant("a node votes once", one_vote);
    }
    let win = rules.action("win", [n, t, q]).insert(won([n, t, q]));
    win.guard("a quorum has voted", has_votes());
    let one_leader = implies(won([n, t, q]) & won([m, t, r]), equal(n, m));
    rules.property("one leader in a term", one_leader);
    rules.invariant("a winner has votes", implies(won([n, t, q]), has_votes()));
    rules
}

const FAULTS: [Class; 4] = [
    Class::Refuted,
    Class::DeadAction,
    Class::CannotFail,
    Class::DeadPremise,
];

#[test]
fn random_rules_are_proved_only_if_the_search_agrees() {
    let Some(mut comparison) = Comparison::new(1, 4) else {
        return;
    };
    comparison.ends_early = true;
    comparison.run_random(2, 100);
    comparison.assert_compared(&FAULTS);
    comparison.assert_some_are_proved();
}

#[test]
fn slips_in_the_tutorial_are_proved_only_if_the_search_agrees() {
    let Some(mut comparison) = Comparison::new(1, 4) else {
        return;
    };
    comparison.run_slips(1, usize::MAX, &election(false));
    comparison.assert_compared(&[
        Class::NoWorld,
        Class::Refuted,
        Class::DeadAction,
        Class::CannotFail,
    ]);
}

#[test]
#[ignore = "repeats a scenario; .ci/release runs it"]
fn matrix_slips_in_paxos_are_proved_only_if_the_search_agrees() {
    let Some(mut comparison) = Comparison::new(1, 2) else {
        return;
    };
    comparison.run_slips(1, 3, &built_in::paxos());
    comparison.assert_compared(&[Class::Refuted]);
}

#[test]
#[ignore = "takes minutes"]
fn at_length_on_random_rules() {
    let Some(mut comparison) = Comparison::new(2, 10) else {
        return;
    };
    comparison.run_random(15, 800);
    comparison.assert_compared(&FAULTS);
    comparison.assert_some_are_proved();
}

#[test]
#[ignore = "takes minutes"]
fn at_length_on_every_slip_in_the_tutorial() {
    let Some(mut comparison) = Comparison::new(2, 10) else {
        return;
    };
    comparison.run_slips(usize::MAX, usize::MAX, &election(false));
    comparison.run_slips(usize::MAX, usize::MAX, &election(true));
    comparison.assert_compared(&[
        Class::NoWorld,
        Class::Refuted,
        Class::DeadAction,
        Class::CannotFail,
    ]);
    comparison.assert_some_are_proved();
}

#[test]
#[ignore = "takes minutes"]
fn at_length_on_slips_in_the_built_in_rules() {
    let Some(mut comparison) = Comparison::new(2, 4) else {
        return;
    };
    let all = [
        built_in::paxos,
        built_in::multi_paxos,
        built_in::commit,
        built_in::zab,
        built_in::raft,
    ];
    for rules in all.map(|make| make()) {
        comparison.run_slips(1, 8, &rules);
        assert!(!comparison.counts.is_empty(), "no slip was compared");
    }
}
