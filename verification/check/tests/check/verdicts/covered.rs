//! A verdict says what it has covered, and a lasso what happens in it.

use crate::verdicts::toy::{Config, Input, Message, Model, TICKS, Timer, Toy};
use crate::verdicts::toy::{checks, counters, expect, model, run};
use quorate_check::{Markdown, Run, Summary, covered, write_report};
use quorate_machine::{Effects, Event};
use quorate_model::Bounds;
use quorate_model::Verdict::Violated;

/// Nodes that pass each request on to the others.
fn forwarding(nodes: u32, crashes: u8, requests: u8) -> Model {
    let step = |_: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
        if let Some(Event::Command(_)) = input {
            let peers = config.peers.iter();
            peers.for_each(|peer| fx.send(*peer, Message::Ask));
        }
    };
    let bounds = Bounds {
        crashes,
        own: vec![("operations", requests.into())],
        ..Bounds::default()
    };
    let model = model(nodes, step).bounds(bounds);
    model.client(0..requests).always("first", |_| true)
}

#[test]
fn every_report_begins_with_nodes_requests_faults_and_properties() {
    let larger = forwarding(2, 1, 1).always("second", |_| true);
    let larger = larger.always("third", |_| true).always("fourth", |_| true);
    let runs = run(checks().safety(forwarding(1, 0, 2)).safety(larger));
    let line = "covered in toys: 1 to 2 nodes; up to 2 requests; 1 crash, lost messages; \
                `first`, `second`, `third` and 3 more properties";
    assert_eq!(covered(&runs), format!("{line}\n"));
    let markdown = Markdown(&runs).to_string();
    assert!(
        markdown.starts_with(&format!("- {line}\n\n|")),
        "{markdown}"
    );
    let directory = tempfile::tempdir().unwrap();
    let page = write_report("toys", &runs, directory.path()).unwrap();
    let page = std::fs::read_to_string(page).unwrap();
    assert!(page.split("<nav>").next().unwrap().contains(line), "{page}");
}

#[test]
fn a_failed_search_covers_nothing() {
    let failing = || forwarding(3, 1, 1).always("second", |state| state.network().len() == 0);
    assert_eq!(covered(&run(checks().safety(failing()))), "");
    let passing = counters(1).always("second", |_| true);
    let runs = run(checks()
        .safety(passing.always("third", |_| true))
        .safety(failing()));
    assert_eq!(
        covered(&runs),
        "covered in toys: 1 node; requests; no faults; `third`\n"
    );
}

#[test]
fn each_protocol_has_its_own_line() {
    let mut runs = run(checks().safety(forwarding(1, 0, 1)));
    let protocol = "others".to_owned();
    runs.push(Run {
        protocol,
        ..runs[0].clone()
    });
    let text = covered(&runs);
    let starts = Vec::from_iter(text.lines().filter_map(|line| line.split(':').next()));
    assert_eq!(starts, ["covered in toys", "covered in others"]);
}

#[test]
fn a_lasso_names_the_timer_that_fires_without_effect() {
    let step = |_: &mut Toy, _: &Config, input: Input, fx: &mut Effects<Toy>| {
        if input.is_some() {
            fx.arm(Timer::Retry, TICKS);
        }
    };
    let has_asked = |state: &quorate_model::State<Model>| !state.clients().seen().is_empty();
    let model = model(1, step).client([0]);
    let runs = run(checks().liveness(model.leads_to("answered", has_asked, |_| false)));
    expect(&runs, "answered", Violated);
    let text = Summary(&runs).to_string();
    let line = "`n1 timer fires: Retry` repeats for ever, and has no effect";
    assert!(text.contains(line), "{text}");
    assert!(!text.contains("nothing happens"), "{text}");
}
