//! What is told of runs: in the table, the page, JUnit and Markdown.

use quorate_check::{
    Checks, Engine, Markdown, Run, Settings, SimulatedModel, Table, conclusion, junit, passed,
    undecided, write_diagrams, write_report,
};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Scenario, State, Verdict};
use std::fs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Answers every command with it, once it is on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Echo;

impl Machine for Echo {
    type Config = ();
    type Command = u8;
    type Message = ();
    type Timer = ();
    type Record = u8;
    type Durable = u8;
    type Output = u8;
    fn apply(durable: &mut u8, record: &u8) {
        *durable = *record;
    }
    fn start(_: &(), _: &u8, _: &mut Effects<Self>) -> Self {
        Echo
    }
    fn step(&mut self, _: &(), event: Event<Self>, fx: &mut Effects<Self>) {
        if let Event::Command(word) = event {
            fx.persist(word);
            fx.output(word);
        }
    }
    fn backed(_: NodeId, _: &(), _: &u8) -> bool {
        true
    }
}

fn model(heard_max: u8) -> Scenario<Echo> {
    Scenario::new("a node | a client", 1, |_, _| ())
        .bounds(Bounds {
            crashes: 0,
            ..Bounds::default()
        })
        .client([7])
        .always_because("nothing large is heard", move |state| {
            let mut told = state.clients().outputs();
            match told.find(|word| **word > heard_max) {
                Some(word) => Err(format!("{word} > {heard_max}")),
                None => Ok(()),
            }
        })
        .sometimes("something is heard", |state| {
            state.clients().outputs().count() > 0
        })
}

fn runs(heard_max: u8) -> Vec<Run> {
    let checks = Checks::new("echo").safety(model(heard_max)).simulation(
        "a node in virtual time",
        move |_| {
            let scenario = Scenario::<Echo>::new("a node", 1, |_, _| ()).client([7; 20]);
            SimulatedModel::new(scenario.always("nothing large is heard", move |state| {
                state.clients().outputs().all(|word| *word <= heard_max)
            }))
        },
    );
    let settings = Settings {
        runs: 5,
        ..Settings::default()
    };
    checks.run(&settings).expect("a result")
}

#[test]
fn engines_agree_on_what_is_right_and_what_is_wrong() {
    let right = runs(7);
    assert!(passed(&right), "{}", Table(&right));
    assert!(right[1].count("runs") == Some(5) && right[1].count("steps") > Some(0));
    let wrong = runs(6);
    let verdicts: Vec<Verdict> = wrong
        .iter()
        .filter_map(|run| run.finding("nothing large is heard"))
        .map(|finding| finding.verdict)
        .collect();
    assert_eq!(verdicts, [Verdict::Violated, Verdict::Violated]);
}

#[test]
fn the_table_tells_every_engine_and_the_steps_of_a_failure() {
    let told = Table(&runs(6)).to_string();
    for part in [
        "safety: every state within the bounds",
        "simulation: seeded runs in virtual time",
        "violated: nothing large is heard (echo, configuration `a node | a client`)",
        "\n  7 > 6\n   1. client 0 asks n1: 7\n",
        "violated: nothing large is heard (echo, configuration `a node in virtual time`)\n  seed 0, ",
    ] {
        assert!(told.contains(part), "no {part:?} in\n{told}");
    }
}

#[test]
fn the_last_line_has_the_verdict() {
    let passed = conclusion(&runs(7));
    assert!(passed.starts_with("passed: "), "{passed}");
    assert!(passed.contains("; echo checked, "), "{passed}");
    let failed = conclusion(&runs(6));
    assert!(
        failed.starts_with("FAILED: 2 of 5 properties, 3 undecided; "),
        "{failed}"
    );
}

#[test]
fn an_undecided_property_is_named_with_the_reason() {
    assert_eq!(undecided(&runs(7)), "");
    let told = undecided(&runs(6));
    let (properties, end) = told.split_once('\n').unwrap();
    assert!(
        properties.ends_with("; something is heard (echo, configuration `a node | a client`)"),
        "{told}"
    );
    assert!(
        end.starts_with("  safety ended at the first violation, after "),
        "{told}"
    );
}

#[test]
fn junit_tells_failures_from_passes() {
    for (heard_max, expected) in [(6, ["1", "1"]), (7, ["0", "0"])] {
        let xml = junit(&runs(heard_max));
        let document = roxmltree::Document::parse(&xml).unwrap();
        let suites = document
            .descendants()
            .filter(|node| node.has_tag_name("testsuite"));
        let failures: Vec<_> = suites
            .map(|suite| suite.attribute("failures").unwrap())
            .collect();
        assert_eq!(failures, expected);
        let reason = "message=\"violated: 7 &gt; 6\"";
        assert_eq!(xml.contains(reason), heard_max == 6, "{xml}");
    }
}

#[test]
fn the_page_shows_the_diagram_of_a_failure() {
    let folder = tempfile::tempdir().unwrap();
    let runs = runs(6);
    let page = write_report("echo", &runs, folder.path()).unwrap();
    let page = fs::read_to_string(page).unwrap();
    let body = page.strip_prefix("<!DOCTYPE html>\n").unwrap();
    let document = roxmltree::Document::parse(body).unwrap();
    let mut images = document
        .descendants()
        .filter(|node| node.has_tag_name("img"));
    // One of the model, one of the simulator.
    for _ in 0..2 {
        let image = images.next().unwrap().attribute("src").unwrap();
        let svg = fs::read_to_string(folder.path().join(image)).unwrap();
        assert!(roxmltree::Document::parse(&svg).is_ok());
        assert!(svg.contains("client 0 asks n1: 7"), "{svg}");
    }
    let json = fs::read(folder.path().join("report.json")).unwrap();
    assert_eq!(serde_json::from_slice::<Vec<Run>>(&json).unwrap(), runs);
    assert_eq!(write_diagrams(&runs, folder.path()).unwrap().len(), 2);
}

#[test]
fn markdown_puts_together_what_must_be_reachable() {
    let table = Markdown(&runs(7)).to_string();
    let rows = table.lines().filter(|line| line.starts_with('|'));
    assert_eq!(rows.count(), 2 + 5, "{table}");
    // The three built-in ones that a model without crashes cannot reach are not asked of it.
    assert!(
        table.contains("| 1 state that must be reached |"),
        "{table}"
    );
}

#[test]
fn a_simulation_that_is_interrupted_says_so() {
    let interrupt = Arc::new(AtomicBool::new(true));
    let checks = Checks::new("echo").simulation("never", |_| SimulatedModel::new(model(7)));
    let settings = Settings {
        interrupt: Arc::clone(&interrupt),
        ..Settings::default()
    };
    let runs = checks.run(&settings).unwrap();
    assert!(interrupt.load(Ordering::Relaxed));
    assert_eq!(runs[0].findings[0].verdict, Verdict::Undecided);
}

/// Two nodes, of which somebody must answer with this word.
fn described(word: u8) -> Scenario<Echo> {
    let bounds = Bounds {
        crashes: 0,
        ..Bounds::default()
    };
    let told = |state: &State<Scenario<Echo>>, word: u8| {
        let mut told = state.clients().outputs();
        told.any(|one| *one == word)
    };
    Scenario::new("two nodes", 2, |_, _| ())
        .bounds(bounds)
        .client([7])
        .leads_to(
            "a question is answered",
            |state: &State<Scenario<Echo>>| !state.clients().seen().is_empty(),
            move |state| told(state, word),
        )
}

#[test]
fn one_description_is_read_by_all_engines() {
    let settings = || Settings {
        runs: 3,
        ..Settings::default()
    };
    let verdicts = |word: u8| {
        let checks = Checks::new("echo").protocol(move || described(word));
        let runs = checks.run(&settings()).unwrap();
        let verdicts = runs.iter().map(|run| (run.engine, run.passed()));
        verdicts.collect::<Vec<_>>()
    };
    let engines = [Engine::Safety, Engine::Liveness, Engine::Simulation];
    assert_eq!(verdicts(7), engines.map(|engine| (engine, true)));
    // A promise that is not kept is found in all behaviours, and in some runs.
    assert_eq!(
        verdicts(8),
        engines.map(|engine| (engine, engine == Engine::Safety))
    );
}

#[test]
fn page_has_date_version_coverage_and_its_examples_in_view() {
    let folder = tempfile::tempdir().unwrap();
    let page = write_report("echo", &runs(7), folder.path()).unwrap();
    let page = fs::read_to_string(page).unwrap();
    let document =
        roxmltree::Document::parse(page.strip_prefix("<!DOCTYPE html>\n").unwrap()).unwrap();
    assert!(
        page.contains(concat!(" UTC · Quorate ", env!("CARGO_PKG_VERSION"))),
        "{page}"
    );
    assert!(
        page.contains("<th>steps</th><td>request 1, sync 1</td>"),
        "{page}"
    );
    let images = document
        .descendants()
        .filter(|node| node.has_tag_name("img"));
    let visible = images.filter(|image| !image.ancestors().any(|one| one.has_tag_name("details")));
    assert_eq!(visible.count(), 1);
}

#[test]
fn progress_has_the_length_of_the_queue() {
    let lines = Arc::new(std::sync::Mutex::new(Vec::new()));
    let seen = Arc::clone(&lines);
    let settings = Settings {
        progress: Some(Arc::new(move |progress| {
            seen.lock().unwrap().push(progress.text.clone())
        })),
        ..Settings::default()
    };
    assert!(settings.rss_max_bytes.is_some());
    Checks::new("echo").safety(model(7)).run(&settings).unwrap();
    let last = lines.lock().unwrap().pop().unwrap();
    assert!(last.starts_with("3 states, 0 queued, "), "{last}");
}
