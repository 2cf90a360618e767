//! Each kind of message, record and timer of a protocol occurs in its simulation, or is listed here with a reason.
//!
//! The kinds are the variants of the enums in the protocol's source, so a new variant must be simulated or listed. A
//! kind occurs if the log of a run shows that a node receives the message, writes the record or has the timer fire.

use super::SECONDS;
use quorate_check::Entry;
use quorate_simulator::{Keep, Plan};
use quorate_suite::PROTOCOLS;
use std::collections::BTreeSet;
use std::fs;

/// The seeds that are always run, so that a gap which has been closed is noticed.
const SEEDS_MIN: u64 = 4;
/// The seeds within which each kind must occur.
const SEEDS_MAX: u64 = 100;

/// The kinds that no simulation has: the protocols, the kinds and the reason.
const GAPS: &[(&[&str], &[&str], &str)] = &[
    (
        &["views"],
        &["message Part", "record Part", "timer Part"],
        "These wrap the kinds of the protocol within a view, and the log shows only the wrapped value.",
    ),
    (
        &["gossip"],
        &["timer Purge"],
        "It continues a purge that is too large for one step, and a run has only three keys.",
    ),
    (
        &["ownership"],
        &["timer Store"],
        "A holder must leave a committed entry unstored until the timeout, which none of these runs has. The simulation `ledger` has the same machine, and reaches the timer.",
    ),
];

/// A type whose variants are kinds: the log's name for it, its folder and its name.
type Source = (&'static str, String, &'static str);

fn sources(protocol: &str) -> Vec<Source> {
    let library = |name: &str| format!("../../crates/protocols/{name}/src");
    let model = |name: &str| format!("../protocols/{name}/src");
    let all_in = |folder: String| {
        vec![
            ("message", folder.clone(), "Message"),
            ("record", folder.clone(), "Record"),
            ("timer", folder, "Timer"),
        ]
    };
    match protocol {
        "assembly" => all_in("../../crates/traces/assembly/src".to_owned()),
        "claims" => all_in(model("claims")),
        "commit" => {
            let mut all = all_in(library("commit"));
            all.push(("message Consensus", library("paxos"), "Message"));
            all.push(("record Consensus", library("paxos"), "Record"));
            all
        }
        "ledger" | "ownership" => vec![
            ("message", library("ledger"), "Message"),
            ("record", model("ledger"), "Record"),
            ("record Log", library("ledger"), "Record"),
            ("timer", library("ledger"), "Timer"),
        ],
        "saga" => vec![
            ("message", model("saga"), "Message"),
            ("record", model("saga"), "Record"),
            ("timer", model("saga"), "Again"),
        ],
        // The kinds of the consensus protocols are listed for their own simulations.
        "stored" => vec![
            ("message", model("stored"), "Message"),
            ("timer", model("stored"), "Timer"),
        ],
        "swim" => vec![
            ("message", library("swim"), "Kind"),
            ("record", library("swim"), "Generation"),
            ("timer", library("swim"), "Timer"),
        ],
        name => all_in(library(name)),
    }
}

/// The identifier at the beginning of `text`, and the rest.
fn split_name(text: &str) -> (&str, &str) {
    let end = text.find(|c: char| !c.is_alphanumeric() && c != '_');
    text.split_at(end.unwrap_or(text.len()))
}

/// The variants of the public type `name`, if the formatted source `text` declares it. A struct has none.
fn variants<'a>(text: &'a str, name: &str) -> Option<Vec<&'a str>> {
    let declares = |line: &str, keyword: &str| {
        let rest = line.strip_prefix(keyword);
        rest.is_some_and(|rest| split_name(rest).0 == name)
    };
    if text.lines().any(|line| declares(line, "pub struct ")) {
        return Some(Vec::new());
    }
    let mut lines = text.lines().skip_while(|line| !declares(line, "pub enum "));
    lines.next()?;
    let body = lines.take_while(|line| *line != "}");
    let names = body.filter_map(|line| Some(split_name(line.strip_prefix("    ")?).0));
    Some(names.filter(|name| !name.is_empty()).collect())
}

/// All kinds of a protocol, such as `timer Election`. A struct is one kind without a name, such as `record`.
fn declared(protocol: &str) -> BTreeSet<String> {
    let mut kinds = BTreeSet::new();
    for (prefix, folder, name) in sources(protocol) {
        let files = fs::read_dir(&folder).expect(&folder);
        let files = files.map(|file| file.expect(&folder).path());
        let files = files.filter(|path| path.is_file());
        let texts = Vec::from_iter(files.map(|path| fs::read_to_string(path).expect(&folder)));
        let found = Vec::from_iter(texts.iter().filter_map(|text| variants(text, name)));
        assert_eq!(found.len(), 1, "declarations of `{name}` in {folder}");
        kinds.insert(prefix.to_owned());
        kinds.extend(found[0].iter().map(|variant| format!("{prefix} {variant}")));
    }
    kinds
}

/// The kinds in a line of a run's log, from the general to the specific: `record`, `record Log`, `record Log Entry`.
fn logged(line: &str) -> Option<[String; 3]> {
    let (_time, event) = line.trim_start().split_once("  ")?;
    let (_node, event) = split_name(event);
    let (category, value) = if let Some(rest) = event.strip_prefix(" receives from ") {
        ("message", rest.split_once(": ")?.1)
    } else if let Some(record) = event.strip_prefix(" persists ") {
        ("record", record)
    } else {
        ("timer", event.strip_prefix(": timer ")?)
    };
    let (outer, rest) = split_name(value);
    let (inner, _) = split_name(rest.strip_prefix('(').unwrap_or_default());
    Some([
        category.to_owned(),
        format!("{category} {outer}"),
        format!("{category} {outer} {inner}"),
    ])
}

/// The differences between a protocol's simulated kinds and its list of gaps.
fn differences(protocol: &Entry) -> Vec<String> {
    let name = protocol.name;
    let gaps = GAPS.iter().filter(|(names, ..)| names.contains(&name));
    let gaps = gaps.flat_map(|(_, kinds, _)| *kinds);
    let gaps = BTreeSet::from_iter(gaps.map(ToString::to_string));
    let mut absent = declared(name);
    for seed in 0..SEEDS_MAX {
        if seed >= SEEDS_MIN && absent.is_subset(&gaps) {
            break;
        }
        for simulation in protocol.simulations.iter().filter(|one| !one.is_mutant) {
            let report = (simulation.run)(&Plan {
                keep: Keep::All,
                ..Plan::new(seed, SECONDS)
            });
            assert_eq!(report.failure, None, "{} seed {seed}", simulation.name);
            for kind in report.log.iter().filter_map(|line| logged(line)).flatten() {
                absent.remove(&kind);
            }
        }
    }
    let difference = |kind: &String| match gaps.contains(kind) {
        true => format!("{name}: `{kind}` is listed as a gap, but occurs or does not exist"),
        false => format!("{name}: `{kind}` occurs in none of {SEEDS_MAX} runs"),
    };
    absent.symmetric_difference(&gaps).map(difference).collect()
}

#[test]
#[ignore = "rare kinds take many logged runs; CI runs it"]
fn simulations_reach_everything_that_protocols_send_write_and_arm() {
    let simulated = PROTOCOLS.iter().filter(|one| !one.simulations.is_empty());
    let differences: Vec<String> = std::thread::scope(|threads| {
        let all = Vec::from_iter(simulated.map(|one| threads.spawn(|| differences(one))));
        let joined = all.into_iter().flat_map(|thread| thread.join().unwrap());
        joined.collect()
    });
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[test]
fn kinds_are_read_from_the_source() {
    let source = "pub enum Timers {\n    Other,\n}\npub enum Timer<T> {\n    /// Doc.\n    Tick,\n    \
                  #[non_exhaustive]\n    Retry {\n        after: T,\n    },\n    Part(T),\n}\n";
    assert_eq!(
        variants(source, "Timer").unwrap(),
        ["Tick", "Retry", "Part"]
    );
    assert_eq!(variants(source, "Record"), None);
    assert!(declared("raft").contains("record SnapshotPart"));
    assert!(declared("commit").contains("message Consensus Prepare"));
}
