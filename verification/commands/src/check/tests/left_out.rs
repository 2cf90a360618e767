//! Every output names the checks that were left out, with their reasons.

use super::*;
use quorate_model::{Fairness, Pattern};
use serde_json::Value;

/// The outputs of a check that passes.
struct Written {
    verdict: String,
    json: Value,
    folder: tempfile::TempDir,
}

impl Written {
    fn by(options: &str, protocols: Protocols<'_>) -> Self {
        let folder = tempdir().unwrap();
        let path = text(folder.path());
        let files = ["--step-budget", "0", "--report", path, "--diagrams", path];
        let mut check = Line::parse_from(options.split(' ').chain(files)).check;
        let wanted = check.wanted(protocols).unwrap();
        let results = check.look(wanted, &Arc::default());
        assert_eq!(check.tell(&results, false).unwrap(), Outcome::Holds);
        let mut verdict = Vec::new();
        check.print(&mut verdict, &results, &[], false).unwrap();
        let json = fs::read(folder.path().join("report.json")).unwrap();
        // The array has only the runs.
        let runs: Vec<Run> = serde_json::from_slice(&json).unwrap();
        assert_eq!(runs.len(), results.runs.len());
        Written {
            verdict: String::from_utf8(verdict).unwrap(),
            json: serde_json::from_slice(&json).unwrap(),
            folder,
        }
    }

    /// Asserts that exactly these checks are left out: each an engine, a configuration and a part of the reason.
    #[track_caller]
    fn assert_left_out(&self, expected: &[(&str, &str, &str)]) {
        let file = |name| fs::read_to_string(self.folder.path().join(name)).unwrap();
        let listed = self.json[0]["left_out"].as_array().unwrap();
        assert_eq!(listed.len(), expected.len(), "{listed:#?}");
        let xml = file("junit.xml");
        let xml = roxmltree::Document::parse(&xml).unwrap();
        let skipped = Vec::from_iter(xml.descendants().filter(|tag| tag.has_tag_name("skipped")));
        assert_eq!(skipped.len(), expected.len());
        for (entry, (engine, part, words)) in listed.iter().zip(expected) {
            let reason = entry["reason"].as_str().unwrap();
            assert!(
                entry["engine"] == *engine && entry["part"] == *part && reason.contains(words),
                "{entry}"
            );
            let name = format!("{part}, {engine}");
            assert!(skipped.iter().any(|tag| {
                tag.attribute("message") == Some(reason)
                    && tag.parent().unwrap().attribute("name") == Some(&name)
            }));
            assert!(file("table.md").contains(&format!("| {part} | {engine} | {reason} |")));
            let page = file("index.html");
            assert!(page.contains(&format!("<li>{engine}: {part}</li>")) && page.contains(reason));
            let verdict = &self.verdict;
            assert!(
                verdict.contains(&format!("`{part}`")) && verdict.contains(reason),
                "{verdict}"
            );
        }
    }
}

fn answered(scenario: Scenario<Echo>) -> Scenario<Echo> {
    let scenario = scenario.fair(Pattern::requests(), Fairness::Weak);
    scenario.eventually("answered", |state| state.clients().outputs().count() > 0)
}

fn two_configurations(_: Scope) -> Vec<Checks> {
    let checks = Checks::new("echo").protocol(|| answered(echo("one")));
    vec![checks.safety(echo("two"))]
}

#[test]
fn a_complete_check_leaves_nothing_out() {
    let written = Written::by("check --shard 1/1", &two_configurations);
    assert!(written.json[0].get("left_out").is_none());
    assert!(!written.verdict.contains("left out of"));
}

#[test]
fn filters_name_what_they_leave_out() {
    for options in ["", " --tables"] {
        let options = format!("check --configuration one --engine safety{options}");
        Written::by(&options, &two_configurations).assert_left_out(&[
            ("safety", "two", "--configuration"),
            ("liveness", "one", "--engine"),
            ("simulation", "one", "--engine"),
        ]);
    }
}

#[test]
fn a_shard_names_the_work_of_the_others() {
    Written::by("check --shard 2/50", &two_configurations).assert_left_out(&[
        ("safety", "one", "another shard"),
        ("simulation", "one", "partly in other shards"),
        ("safety", "two", "another shard"),
    ]);
}

#[test]
fn a_protocol_without_any_run_is_named() {
    let protocols = |_| {
        let other = Checks::new("other").safety(echo("two"));
        vec![Checks::new("echo").safety(echo("one")), other.optional()]
    };
    let line = "left out (runs only if its protocol is named): all of other\n";
    assert!(Written::by("check", &protocols).verdict.starts_with(line));
    Written::by("check --tables", &protocols).assert_left_out(&[("safety", "two", "is named")]);
}

/// Limits the actor model so that it takes `echo`, but takes `busy` only after it has raised its limit.
fn with_few_transitions(source: fn() -> Checks) -> Checks {
    let mut selection = quorate_check::ActorSelection::default();
    selection.transitions_max = Some(40);
    let added = Checks::new("echo").with_actors(&source, &selection);
    added.unwrap().0
}

fn busy(name: &str) -> Scenario<Echo> {
    echo(name).client([1, 2]).client([3, 4]).client([5])
}

#[test]
fn the_actor_model_names_the_configurations_that_are_too_large() {
    let checks = with_few_transitions(|| {
        Checks::new("echo")
            .safety(busy("large"))
            .safety(echo("small"))
    });
    let [large] = checks.left_out() else {
        panic!("{:?}", checks.left_out());
    };
    assert!(
        large.part == "large" && large.reason.starts_with("too large"),
        "{large:?}"
    );
}

#[test]
fn a_small_refutation_does_not_replace_a_configuration_that_must_pass() {
    let checks = with_few_transitions(|| {
        let wrong = KnownBadDesign {
            protocol: silent(echo("wrong")),
            breaks: "silent",
        };
        Checks::new("echo").safety(wrong).safety(busy("right"))
    });
    let parts = Vec::from_iter(checks.tasks().iter().map(|task| task.part()));
    assert_eq!(
        parts,
        ["wrong (actors, unordered)", "right (actors, unordered)"]
    );
}

#[test]
fn the_actor_model_names_what_a_network_leaves_out() {
    let protocols = |_| {
        let checks = Checks::new("echo").protocol(|| answered(echo("one")));
        vec![checks.safety(heard(echo("two"), 8))]
    };
    Written::by("check --engine actors --network ordered", &protocols).assert_left_out(&[
        ("simulation", "one", "--engine"),
        ("liveness", "one", "only with --network unordered"),
        ("safety", "two (actors, ordered)", "need not reach `heard`"),
    ]);
}

#[test]
fn several_engines_and_networks_leave_nothing_out_silently() {
    let protocols = |_| vec![Checks::new("echo").protocol(|| answered(echo("one")))];
    let options = "check --engine safety,actors --network unordered,ordered";
    Written::by(options, &protocols).assert_left_out(&[
        ("liveness", "one", "--engine"),
        ("simulation", "one", "--engine"),
        ("liveness", "one (actors, ordered)", "another network"),
    ]);
}

#[test]
fn listing_the_actor_model_searches_nothing() {
    static IS_SEARCHED: AtomicBool = AtomicBool::new(false);
    let protocols = |_| {
        let watched = echo("one").always("true", |_| {
            IS_SEARCHED.store(true, Ordering::Relaxed);
            true
        });
        vec![Checks::new("echo").safety(watched)]
    };
    let mut check = Line::parse_from(["check", "--list", "--engine", "actors"]).check;
    let listed = check.wanted(&protocols).unwrap();
    assert!(!IS_SEARCHED.load(Ordering::Relaxed));
    assert_eq!(listed[0].tasks()[0].part(), "one (actors)");
}

#[test]
fn the_lines_of_a_verdict_are_short() {
    let protocols = |_| {
        let long = ["a property", "another property", "a third property"];
        let long = long.map(|start| &*format!("{start} that has a rather long name").leak());
        let model = move || {
            long.into_iter().fold(answered(echo("one")), |model, name| {
                model.always(name, |_| true)
            })
        };
        let others = (0..20).map(|number| echo(&format!("configuration {number}")));
        vec![others.fold(Checks::new("echo").protocol(model), Checks::safety)]
    };
    let verdict = Written::by("check --configuration one", &protocols).verdict;
    let mut lines = verdict.lines();
    assert!(lines.all(|line| line.chars().count() <= 100), "{verdict}");
    assert!(verdict.contains("`configuration 19`"), "{verdict}");
    assert!(
        verdict.lines().last().unwrap().starts_with("passed: "),
        "{verdict}"
    );
}
