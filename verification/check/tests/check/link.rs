//! The link between a machine and its rules, in the search and in the simulator.

mod election;
mod logs;

use self::election::{Bug, Voter, mapping, model, rules, votes};
use quorate_check::link::{AXIOMS_HOLD, Any, FOLLOWS_RULES, Link, Mapping};
use quorate_check::{
    ActorSelection, Checks, Engine, Evidence, Run, Settings, Table, passed, replay,
};
use quorate_machine::NodeId;
use quorate_model::{Counterexample, Replay, Search, Trace, Verdict};
use std::collections::BTreeSet;

const WINS: &str = "the machine takes the action `win`";

fn settings() -> Settings {
    Settings {
        threads: 1,
        runs: 20,
        ..Settings::default()
    }
}

fn run(checks: Checks) -> Vec<Run> {
    checks.run(&settings()).expect("the checks have a result")
}

fn election() -> Checks {
    Checks::new("election").rules(rules)
}

fn verdict(run: &Run, property: &str) -> Option<Verdict> {
    run.finding(property).map(|finding| finding.verdict)
}

#[track_caller]
fn trace<'a>(run: &'a Run, property: &str) -> &'a Trace {
    match run
        .finding(property)
        .map(|one| (one.verdict, &one.evidence))
    {
        Some((Verdict::Violated, Some(Evidence::Trace(trace)))) => trace,
        _ => panic!("not violated: {}", Table(std::slice::from_ref(run))),
    }
}

/// Asserts that `property` is violated, for a reason that contains `expected`.
#[track_caller]
fn assert_broken(run: &Run, property: &str, expected: &str) {
    let reason = trace(run, property).reason.as_deref().unwrap_or_default();
    assert!(reason.contains(expected), "no {expected:?} in: {reason}");
}

#[test]
fn a_correct_machine_passes_in_both_engines() {
    let runs = run(election().link(|| model(2, None), mapping()));
    assert!(passed(&runs), "{}", Table(&runs));
    let engines = Vec::from_iter(runs.iter().map(|run| run.engine));
    assert_eq!(engines, [Engine::Safety, Engine::Simulation]);
    for run in &runs {
        assert_eq!(verdict(run, FOLLOWS_RULES), Some(Verdict::Holds));
        assert_eq!(verdict(run, AXIOMS_HOLD), Some(Verdict::Holds));
    }
    assert_eq!(verdict(&runs[0], WINS), Some(Verdict::Found));
}

#[test]
fn each_bug_of_the_code_breaks_the_link_in_both_engines() {
    let bugs = [
        (
            Bug::VotesTwice,
            "violates the guard `one vote in a term`\nthe rules have voted(",
        ),
        (Bug::ForgetsVote, "violates the guard `one vote in a term`"),
        (Bug::VotesBeforeSync, "the mapping requires voted("),
        (
            Bug::WinsAlone,
            "t = 1, q = any) violates the guard `a quorum has voted`",
        ),
        (
            Bug::AnnouncesNextTerm,
            "t = 2, q = any) violates the guard `a quorum has voted`",
        ),
    ];
    for (bug, expected) in bugs {
        let search = election().link(move || model(2, Some(bug)), mapping());
        let search = search.only(|task| task.engine() == Engine::Safety);
        let runs = run(search.link_simulation(move || model(20, Some(bug)), mapping()));
        assert_eq!(runs.len(), 2);
        for run in &runs {
            assert_broken(run, FOLLOWS_RULES, expected);
        }
    }
}

#[test]
fn a_counterexample_is_replayed_until_the_bug_is_fixed() {
    let checks = |bug| election().link(move || model(2, bug), mapping());
    let run = run(checks(Some(Bug::WinsAlone))).remove(0);
    let found = Counterexample::new(&run.part, FOLLOWS_RULES, trace(&run, FOLLOWS_RULES));
    let replayed = |bug| replay(checks(bug), &found).unwrap().unwrap();
    assert!(matches!(
        replayed(Some(Bug::WinsAlone)),
        Replay::Violated(_)
    ));
    assert!(matches!(replayed(None), Replay::Passed { .. }));
}

#[test]
fn a_search_without_types_visits_the_same_states() {
    let states = |search| {
        let checks = election().link(|| model(1, None), mapping());
        let checks = checks.only(|task| task.engine() == Engine::Safety);
        let runs = checks
            .run(&Settings {
                search,
                ..settings()
            })
            .unwrap();
        assert!(passed(&runs), "{}", Table(&runs));
        runs[0].count("unique").unwrap()
    };
    assert_eq!(states(Search::Dfs), states(Search::Bfs));
}

#[test]
fn an_action_that_is_never_taken_fails_the_check() {
    let runs = run(election().link(|| model(1, None), votes()));
    assert_eq!(verdict(&runs[0], WINS), Some(Verdict::NotFound));
    let summary = quorate_check::Summary(&runs).to_string();
    assert!(
        summary.contains("does the mapping take this action"),
        "{summary}"
    );
    let runs = run(election().link_simulation(|| model(1, None), votes()));
    assert_eq!(verdict(&runs[0], WINS), Some(Verdict::NotFound));
    let runs = run(election().link(|| model(1, None), Mapping::new()));
    assert!(runs.chunks(1).all(|run| !passed(run)), "{}", Table(&runs));
}

#[test]
fn the_simulation_must_take_an_action_that_every_search_omits() {
    let omitting = || model(1, None).omit("action win");
    let runs = run(election().link(omitting, votes()));
    let verdicts = Vec::from_iter(runs.iter().map(|run| verdict(run, WINS)));
    assert_eq!(verdicts, [None, Some(Verdict::NotFound)]);
    let both = election().link(omitting, votes());
    assert!(passed(&run(both.link(|| model(1, None), mapping()))));
}

#[test]
fn quorums_that_do_not_intersect_violate_the_axiom() {
    let halves = mapping().quorums("Quorum", |set, nodes| 2 * set.len() >= nodes.len());
    for run in run(election().link(|| model(1, Some(Bug::WinsAlone)), halves)) {
        assert_broken(
            &run,
            AXIOMS_HOLD,
            "`any two quorums share a node` is false for q = {n",
        );
    }
}

#[test]
fn mistakes_of_a_mapping_are_explained() {
    let on_win = |map: fn(&mut Link<'_, Voter>, NodeId)| {
        votes().on_output(move |link, node, _| map(link, node))
    };
    let mistakes = [
        (
            on_win(|link, n| link.take("lead", n)),
            "no action `lead`; they have vote, win",
        ),
        (
            on_win(|link, n| link.take("win", (n, 1))),
            "to `win`, which takes (Node, Term, Quorum)",
        ),
        (
            on_win(|link, n| link.take("win", (1, n, Any))),
            "1 is not a value of the sort `Node`",
        ),
        (
            on_win(|link, n| link.take("win", (n, 1, BTreeSet::from([n])))),
            "is not a value of the sort `Quorum`",
        ),
        (
            on_win(|link, n| _ = link.has("vote", n)),
            "reads `vote`, but can read only",
        ),
        (
            on_win(|link, _| link.refuse("a leader is unexpected")),
            "a leader is unexpected\nwhen n",
        ),
        (
            on_win(|_, _| panic!("on purpose")),
            "the mapping panicked: on purpose",
        ),
        (
            mapping().constant("zero", 0),
            "defines `zero`, but the rules have no such constant",
        ),
        (
            mapping().fixed("member", |[_], _| true),
            "no such fixed relation with 1 arguments",
        ),
        (
            mapping().values("Term", [1]).values("Term", [2]),
            "defines `Term` twice",
        ),
    ];
    for (mapping, expected) in mistakes {
        for run in run(election().link(|| model(1, None), mapping)) {
            assert_broken(&run, FOLLOWS_RULES, expected);
        }
    }
}

#[test]
fn a_linked_search_states_that_it_loses_no_disk() {
    let runs = run(election().link(|| model(1, None).losing_disks(1), mapping()));
    assert!(passed(&runs), "{}", Table(&runs));
    let bound = runs[0].within.iter().find(|one| one.name == "lost disks");
    assert_eq!(bound.unwrap().limit, 0);
}

#[test]
fn the_actor_model_leaves_linked_searches_out() {
    let source = || {
        election()
            .safety(model(1, None))
            .link(|| model(1, None), mapping())
    };
    let (_, counts) = Checks::new("election")
        .with_actors(&source, &ActorSelection::default())
        .unwrap();
    assert_eq!(counts.taken, 1);
}

#[test]
fn each_link_of_a_model_has_its_own_name() {
    let link = |checks: Checks| checks.link(|| model(1, None), mapping());
    let checks = link(link(link(election()).rules(rules)));
    let names = Vec::from_iter(checks.tasks().iter().map(|task| task.part()));
    let expected = [
        "election, linked to the rules",
        "election, linked to the rules (set 2)",
        "election, linked to the rules (set 2), link 2",
    ];
    assert_eq!(names, expected.map(|name| [name; 2]).concat());
}

#[test]
fn only_rules_without_a_link_get_a_note() {
    assert_eq!(Checks::new("election").unlinked_notes(), "");
    let note = election().unlinked_notes();
    assert!(
        note.contains("the rules of election have no link"),
        "{note}"
    );
    let linked = election().link(|| model(1, None), mapping());
    assert_eq!(linked.unlinked_notes(), "");
    assert!(
        linked
            .rules(rules)
            .unlinked_notes()
            .contains("(set 2 of 2) have no link")
    );
}

#[test]
fn properties_of_a_model_that_is_only_linked_are_undecided() {
    let judged = || model(1, None).always("nothing holds", |_| false);
    let verdicts = |checks| {
        Vec::from_iter(
            run(checks)
                .iter()
                .filter_map(|run| verdict(run, "nothing holds")),
        )
    };
    assert_eq!(
        verdicts(election().link(judged, mapping())),
        [Verdict::Undecided]
    );
    assert_eq!(
        verdicts(election().link_simulation(judged, mapping())),
        [Verdict::Undecided]
    );
    assert_eq!(
        verdicts(election().link(judged, mapping()).safety(judged())),
        [Verdict::Violated]
    );
}

#[test]
fn an_axiom_on_a_sort_without_values_is_not_taken_for_true() {
    let with_keys = || {
        let mut rules = rules();
        let key = rules.sort("Key");
        let [k] = rules.variables(key, ["k"]);
        let is_stored = rules.fixed("is_stored", [key]);
        rules.axiom("every key is stored", is_stored([k]));
        rules
    };
    let check = |mapping| {
        run(Checks::new("keys")
            .rules(with_keys)
            .link(|| model(1, None), mapping))
    };
    let stored = || mapping().fixed("is_stored", |[key], _| key.number() < 2);
    for run in check(stored()) {
        assert_broken(&run, AXIOMS_HOLD, "no step has a value of the sort `Key`");
    }
    assert_broken(
        &check(stored().values("Key", 0..3))[0],
        AXIOMS_HOLD,
        "is false for k = 2",
    );
    assert!(passed(&check(stored().values("Key", 0..2))));
}
