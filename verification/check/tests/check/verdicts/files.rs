//! Results reach the user: in files that can be replayed, in JUnit and in the printed text.

use crate::verdicts::bounds::{ANSWERED, Server, retries};
use crate::verdicts::toy::{
    checks, counterexamples, counters, expect, highest_count, model, replay, run,
};
use quorate_check::{SimulatedModel, Summary, Table, conclusion, junit, write_report};
use quorate_model::Verdict::{Undecided, Violated};
use quorate_model::{NO_FAILURE, Replay};
use std::collections::BTreeSet;

#[test]
fn liveness_counterexample_replays_until_the_bug_is_fixed() {
    let make = |server| {
        checks()
            .safety(retries(server, 0))
            .liveness(retries(server, 0))
    };
    let files = counterexamples(&run(make(Server::AnswersOnce)));
    assert!(
        files.len() == 1 && files[0].violates == ANSWERED,
        "{files:?}"
    );
    let before = replay(make(Server::AnswersOnce), &files[0]);
    assert!(matches!(before, Replay::Violated(trace) if trace.cycle.is_some()));
    assert!(replay(make(Server::AnswersAlways), &files[0]).passed());
}

#[test]
fn simulation_counterexample_replays_until_the_bug_is_fixed() {
    let make = |limit| {
        checks().simulation("toy", move |_| {
            SimulatedModel::new(
                counters(1).always("small", move |state| highest_count(state) < limit),
            )
        })
    };
    let files = counterexamples(&run(make(1)));
    assert!(
        files.len() == 1 && files[0].violates == "small",
        "{files:?}"
    );
    assert!(!replay(make(1), &files[0]).passed());
    assert!(replay(make(4), &files[0]).passed());
}

#[test]
fn violations_with_similar_names_have_files_of_their_own() {
    let long = "a very long name ".repeat(20);
    let names = [
        "count > 3".to_owned(),
        "count = 3".to_owned(),
        format!("{long}1"),
        format!("{long}2"),
    ];
    let make = || {
        let model = counters(1).with_liveness(|liveness| {
            let names = names.iter();
            names.fold(liveness, |liveness, name| {
                liveness.eventually(name, |_, _| false)
            })
        });
        checks().liveness(model)
    };
    let runs = run(make());
    let files = counterexamples(&runs);
    assert_eq!(
        Vec::from_iter(files.iter().map(|file| file.violates.clone())),
        names
    );
    assert!(files.iter().all(|file| !replay(make(), file).passed()));

    let directory = tempfile::tempdir().unwrap();
    let page = write_report("toys", &runs, directory.path()).unwrap();
    let page = std::fs::read_to_string(page).unwrap();
    let diagrams = std::fs::read_dir(directory.path().join("diagrams")).unwrap();
    let diagrams =
        Vec::from_iter(diagrams.map(|file| file.unwrap().file_name().into_string().unwrap()));
    assert_eq!(diagrams.len(), names.len());
    assert!(diagrams.iter().all(|name| page.contains(name)));
}

#[test]
fn failed_step_has_a_file_for_each_search_that_finds_it() {
    let failing = || {
        let model = model(1, |_, _, input, _| assert!(input.is_none()));
        model.client([0]).eventually("runs", |_| true)
    };
    let runs = run(checks().safety(failing()).liveness(failing()));
    expect(&runs, NO_FAILURE, Violated);
    let directory = tempfile::tempdir().unwrap();
    let files = quorate_check::write_counterexamples(&runs, directory.path()).unwrap();
    assert_eq!(BTreeSet::from_iter(files).len(), 2);
}

#[test]
fn undecided_property_is_an_error_in_junit() {
    let runs = run(checks().liveness(retries(Server::AnswersOnce, 1)));
    expect(&runs, ANSWERED, Undecided);
    let text = junit(&runs);
    let document = roxmltree::Document::parse(&text).unwrap();
    let element = |tag| document.descendants().find(|node| node.has_tag_name(tag));
    assert_eq!(element("testsuite").unwrap().attribute("errors"), Some("1"));
    let error = element("error").unwrap();
    assert_eq!(error.parent().unwrap().attribute("name"), Some(ANSWERED));
    assert!(error.attribute("message").unwrap().starts_with("undecided"));
    assert!(element("skipped").is_none());
}

#[test]
fn trace_that_violates_two_properties_is_printed_once() {
    let model = retries(Server::AnswersOnce, 0);
    let model = model.eventually("done", |state| state.machines().any(|toy| toy.phase == 2));
    let runs = run(checks().liveness(model));
    let Some(quorate_check::Evidence::Trace(trace)) = &expect(&runs, "done", Violated).evidence
    else {
        panic!("no trace in {runs:?}");
    };
    for text in [Table(&runs).to_string(), Summary(&runs).to_string()] {
        assert_eq!(text.matches(&trace.to_string()).count(), 1, "{text}");
        assert!(text.contains("by the same steps as `answered`"), "{text}");
    }
}

#[test]
fn last_line_counts_many_protocols_instead_of_listing_them() {
    let one = run(checks().safety(counters(1))).remove(0);
    let runs = Vec::from_iter((0..16).map(|number| quorate_check::Run {
        protocol: format!("toy {number}"),
        ..one.clone()
    }));
    let line = conclusion(&runs);
    assert!(
        line.starts_with("passed") && line.contains("16 protocols"),
        "{line}"
    );
}
