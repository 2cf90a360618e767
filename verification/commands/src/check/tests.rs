//! Checks of a machine small enough for a test.

use std::path::Path;

use clap::Parser;
use quorate_model::{Explained, KnownBadDesign, Scenario, Scope};
use tempfile::tempdir;

use super::*;
use crate::echo::{Echo, echo};

fn heard(scenario: Scenario<Echo>, word: u8) -> Scenario<Echo> {
    scenario.sometimes("heard", move |state| {
        state.clients().told().any(|told| *told == word)
    })
}

fn silent(scenario: Scenario<Echo>) -> Scenario<Echo> {
    scenario.always("silent", |state| state.clients().told().count() == 0)
}

#[derive(Parser)]
struct Line {
    #[command(flatten)]
    check: CheckArgs,
}

/// Runs these configurations as the command line `arguments` asks, to the files that it names.
fn run(arguments: &[&str], all: Vec<Scenario<Echo>>, interrupted: bool) -> (Outcome, Vec<Run>) {
    let line = Line::parse_from([&["check"], arguments].concat());
    let all = all.into_iter().fold(Checks::new("echo"), Checks::safety);
    let interrupt = Arc::new(AtomicBool::new(interrupted));
    let results = line.check.look(vec![all], &interrupt).unwrap();
    (
        line.check.tell(&results, interrupted).unwrap(),
        results.runs,
    )
}

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

#[test]
fn what_holds_ends_well_and_is_written_down() {
    let folder = tempdir().unwrap();
    let (json, junit) = (folder.path().join("r.json"), folder.path().join("r.xml"));
    let files = ["--json", text(&json), "--junit", text(&junit)];
    let (outcome, runs) = run(
        &files,
        vec![heard(echo("one"), 7), heard(echo("two"), 7)],
        false,
    );
    assert_eq!(outcome, Outcome::Holds);
    let read: Vec<Run> = serde_json::from_slice(&fs::read(json).unwrap()).unwrap();
    assert_eq!(read, runs);
    let xml = fs::read_to_string(junit).unwrap();
    let xml = roxmltree::Document::parse(&xml).unwrap();
    let suites = xml
        .descendants()
        .filter(|node| node.has_tag_name("testsuite"));
    let names: Vec<_> = suites.filter_map(|suite| suite.attribute("name")).collect();
    assert_eq!(names, ["echo: one, safety", "echo: two, safety"]);
}

#[test]
fn a_violation_fails_and_is_drawn() {
    let folder = tempdir().unwrap();
    let diagrams = ["--diagrams", text(folder.path())];
    let (outcome, _) = run(&diagrams, vec![silent(echo("one"))], false);
    assert_eq!(outcome, Outcome::Refuted);
    let file = folder.path().join("echo--one--silent.svg");
    let svg = fs::read_to_string(&file).unwrap();
    assert!(roxmltree::Document::parse(&svg).is_ok());

    // No diagram can be written to a directory that is a file: the other files are written all the same.
    let json = folder.path().join("r.json");
    let files = ["--diagrams", text(&file), "--json", text(&json)];
    let (outcome, _) = run(&files, vec![silent(echo("one"))], false);
    assert_eq!(outcome, Outcome::Refuted);
    assert!(json.exists());
    let files = ["--json", text(folder.path())];
    let (outcome, _) = run(&files, vec![heard(echo("one"), 7)], false);
    assert_eq!(outcome, Outcome::Local);
}

#[test]
fn what_is_never_reached_fails() {
    let (outcome, runs) = run(&[], vec![heard(echo("one"), 8)], false);
    assert_eq!(outcome, Outcome::Refuted);
    let told = Table(&runs).to_string();
    assert!(told.contains("not found (configuration `one`)"), "{told}");
}

#[test]
fn an_interrupt_ends_the_list() {
    let (outcome, runs) = run(&[], vec![echo("one"), echo("two")], true);
    assert_eq!(outcome, Outcome::Interrupted);
    assert!(runs.len() < 2);
}

#[test]
fn a_counterexample_of_a_report_is_taken_again() {
    let folder = tempdir().unwrap();
    let report = [
        "--report",
        text(folder.path()),
        "--diagrams",
        text(folder.path()),
    ];
    run(&report, vec![silent(echo("one"))], false);
    let file = folder.path().join("counterexamples/echo--one--silent.txt");
    let again = |protocol: fn(Scenario<Echo>) -> Scenario<Echo>, name: &str| {
        let line = Line::parse_from(["check", "--replay", text(&file)]);
        let protocols = |_| vec![Checks::new("echo").safety(protocol(echo(name)))];
        line.check.run(&protocols)
    };
    assert_eq!(again(silent, "one").unwrap(), Outcome::Refuted);
    let mended = |echo: Scenario<Echo>| echo.always("silent", |_| true);
    assert_eq!(again(mended, "one").unwrap(), Outcome::Holds);
    let among = |names: &[&str]| {
        let line = Line::parse_from(["check", "--replay", text(&file)]);
        let other = Checks::new("other").safety(heard(echo("one"), 7));
        let echoes = names.iter();
        let echoes = echoes.map(|name| Checks::new(*name).safety(silent(echo("one"))));
        let all: Vec<_> = [other].into_iter().chain(echoes).collect();
        let all = std::cell::RefCell::new(all);
        line.check.run(&|_| all.take())
    };
    assert_eq!(among(&["echo"]).unwrap(), Outcome::Refuted);
    let error = among(&["echo", "echo-2"]).unwrap_err().to_string();
    assert!(error.contains("several protocols"), "{error}");
    let error = again(silent, "two").unwrap_err().to_string();
    assert!(error.contains("is called \"one\""), "{error}");
    let line = Line::parse_from(["check", "--replay", text(&file)]);
    let renamed = || Checks::new("echo").renamed("one", "two");
    let renamed = |_| vec![renamed().safety(silent(echo("two")))];
    assert_eq!(line.check.run(&renamed).unwrap(), Outcome::Refuted);
    fs::write(&file, "something else").unwrap();
    let error = again(silent, "one").unwrap_err().to_string();
    assert!(error.contains("not a counterexample"), "{error}");
}

#[test]
fn a_report_is_a_page_with_its_diagrams() {
    let folder = tempdir().unwrap();
    let report = ["--report", text(folder.path())];
    let (outcome, _) = run(&report, vec![heard(echo("one"), 7)], false);
    assert_eq!(outcome, Outcome::Holds);
    let page = fs::read_to_string(folder.path().join("index.html")).unwrap();
    let diagram = "diagrams/echo--one--heard.svg";
    assert!(page.contains(diagram), "{page}");
    assert!(folder.path().join(diagram).exists());
    for file in ["report.json", "junit.xml", "table.md"] {
        assert!(folder.path().join(file).exists(), "{file}");
    }
}

fn all_engines(_: Scope) -> Vec<Checks> {
    let answered = || {
        let echo = echo("one").eventually("answered", |state| state.clients().told().count() > 0);
        heard(echo, 7)
    };
    let silent = || silent(echo("other"));
    vec![
        Checks::new("echo").protocol(answered),
        Checks::new("silent").safety(silent()).optional(),
    ]
}

/// What the command line `arguments` is about: protocol, engine and configuration.
fn chosen(arguments: &[&str]) -> Result<Vec<String>, Failure> {
    let line = Line::parse_from([&["check"], arguments].concat());
    let chosen = line.check.wanted(&all_engines)?;
    let each = chosen.iter().flat_map(|checks| {
        let tasks = checks.tasks().iter();
        tasks.map(|task| format!("{} {} {}", checks.name(), task.engine().text(), task.part()))
    });
    Ok(each.collect())
}

#[test]
fn protocols_engines_and_configurations_are_chosen_by_name() {
    let all = [
        "echo safety one",
        "echo liveness one",
        "echo simulation one",
    ];
    assert_eq!(chosen(&[]).unwrap(), all);
    assert_eq!(chosen(&["--engine", "liveness"]).unwrap(), all[1..2]);
    assert_eq!(chosen(&["silent"]).unwrap(), ["silent safety other"]);
    let error = chosen(&["nonesuch"]).unwrap_err().to_string();
    assert!(error.contains("known: echo, silent"), "{error}");
    let error = chosen(&["--configuration", "no such thing"]).unwrap_err();
    assert!(error.to_string().contains("are: \"one\", "), "{error}");
}

#[test]
fn of_many_configurations_an_error_names_a_few() {
    let many = |_| {
        let all = (1..=20).map(|number| echo(&format!("number {number}")));
        vec![all.fold(Checks::new("echo"), Checks::safety)]
    };
    let line = Line::parse_from(["check", "--configuration", "no such thing"]);
    let error = line.check.run(&many).unwrap_err().to_string();
    assert!(error.contains("\"number 6\" and 14 more"), "{error}");
    assert!(error.contains("check --list"), "{error}");
}

#[test]
fn a_refuted_design_is_described() {
    let design = Explained {
        configuration: KnownBadDesign {
            protocol: silent(echo("loud")),
            breaks: "silent",
        },
        description: "The mistake: it answers.",
    };
    let checks = Checks::new("designs").safety(design);
    let described = descriptions(std::slice::from_ref(&checks));
    let runs = checks.run(&Settings::default()).unwrap();
    let text = "loud\n  The mistake: it answers.\n  Refuted in 1 step: silent\n\n";
    assert_eq!(refuted(&runs, &described), text);
}
