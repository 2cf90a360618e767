//! Each of the tour's sixteen searches can fail: it finds a bug in the production code that only its fault exposes.
//!
//! The test inserts all bugs into a copy of the repository, builds that copy once, and switches on one bug for each run of the
//! tour. The copy stays in `target/tour-mutants`, so that a later build is short.

use super::protocols::{ALL, Searches};
use quorate_check::Engine;
use quorate_model::Scope;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The environment variable that names the active mutant in the copy.
const VARIABLE: &str = "TOUR_MUTANT";

/// A bug that both models of one row of the tour must find.
struct Mutant {
    name: &'static str,
    protocol: &'static str,
    engine: Engine,
    /// A source file of the protocol's crate, and a function in it.
    place: (&'static str, &'static str),
    /// The statements with which that function begins in the copy. `ACTIVE` is true if the mutant is switched on.
    code: &'static str,
}

const MUTANTS: [Mutant; 8] = [
    Mutant {
        name: "a restarted node forgets its vote",
        protocol: "raft",
        engine: Engine::Safety,
        place: ("lib.rs", "start"),
        code: "let mut read = durable.clone(); if ACTIVE { read.vote = None; } let durable = &read;",
    },
    Mutant {
        name: "there is no second election",
        protocol: "raft",
        engine: Engine::Liveness,
        place: ("election.rs", "on_election_timeout"),
        code: "if ACTIVE && self.term > Term::default() { return; }",
    },
    Mutant {
        name: "a restarted acceptor forgets its promises",
        protocol: "paxos",
        engine: Engine::Safety,
        place: ("lib.rs", "start"),
        code: "let empty = Durable::default(); let durable = if ACTIVE { &empty } else { durable };",
    },
    Mutant {
        name: "a proposer never retransmits",
        protocol: "paxos",
        engine: Engine::Liveness,
        place: ("proposer.rs", "on_retry"),
        code: "if ACTIVE { return; }",
    },
    Mutant {
        name: "an uncertain participant aborts at its timeout",
        protocol: "commit",
        engine: Engine::Safety,
        place: ("participant.rs", "on_participant_timeout"),
        code: "if ACTIVE && self.participant.phase(txn) == Some(Phase::Uncertain) {
                   self.on_decided(txn, Decision::Abort, fx);
               }",
    },
    Mutant {
        name: "an uncertain participant never asks for the decision",
        protocol: "commit",
        engine: Engine::Liveness,
        place: ("participant.rs", "on_participant_timeout"),
        code: "if ACTIVE && self.participant.phase(txn) == Some(Phase::Uncertain) {
                   return self.arm_waiting_timer(config, txn, fx);
               }",
    },
    Mutant {
        name: "a reply does not wait for its cause",
        protocol: "broadcast",
        engine: Engine::Safety,
        place: ("ledger.rs", "missing_cause"),
        code: "if ACTIVE { return None; }",
    },
    Mutant {
        name: "a member never retransmits",
        protocol: "broadcast",
        engine: Engine::Liveness,
        place: ("retransmit.rs", "on_repair"),
        code: "if ACTIVE { return fx.arm(Timer::Repair, 1..=1); }",
    },
];

impl Mutant {
    /// The file's path in the repository.
    fn file(&self) -> String {
        format!("crates/protocols/{}/src/{}", self.protocol, self.place.0)
    }

    /// Inserts the mutant's code into the `source` of its file. Panics unless that has exactly one such function.
    fn insert(&self, source: &mut String) {
        let head = format!("fn {}(", self.place.1);
        assert_eq!(source.matches(&head).count(), 1, "{}: {head}", self.file());
        let start = source.find(&head).unwrap();
        let body = start + source[start..].find("{\n").unwrap() + 2;
        let name = self.name;
        let is_active = format!("std::env::var({VARIABLE:?}).is_ok_and(|name| name == {name:?})");
        source.insert_str(body, &self.code.replace("ACTIVE", &is_active));
    }

    /// The name of the configuration among `searches` that must find the mutant.
    fn configuration(&self, searches: Searches) -> String {
        match self.engine {
            Engine::Safety => (searches.safety)(Scope::Quick)[0].title().to_owned(),
            _ => (searches.liveness)(Scope::Quick)[0].title().to_owned(),
        }
    }
}

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../..")
}

/// Builds the program from a copy of the repository that has all mutants, and returns its path.
fn build_with_mutants() -> PathBuf {
    let (root, copy) = (repository(), repository().join("target/tour-mutants"));
    let listed = Command::new("git")
        .args([
            "ls-files",
            "-z",
            "--cached",
            "--others",
            "--exclude-standard",
        ])
        .current_dir(&root)
        .output()
        .unwrap();
    assert!(listed.status.success(), "this test needs a git clone");
    let names = String::from_utf8(listed.stdout).unwrap();
    for name in names.split('\0').filter(|name| root.join(name).is_file()) {
        let mut content = fs::read(root.join(name)).unwrap();
        for mutant in MUTANTS.iter().filter(|mutant| mutant.file() == name) {
            let mut source = String::from_utf8(content).unwrap();
            mutant.insert(&mut source);
            content = source.into_bytes();
        }
        // Cargo rebuilds a package if one of its files was written.
        let target = copy.join(name);
        if !fs::read(&target).is_ok_and(|old| old == content) {
            fs::create_dir_all(target.parent().unwrap()).unwrap();
            fs::write(target, content).unwrap();
        }
    }
    let built = Command::new(env!("CARGO"))
        .args(["build", "--quiet", "--locked", "-p", "four-protocols"])
        .args(["--target-dir", "target"])
        // CI runs clippy through this wrapper, and the inserted code need not pass it.
        .env_remove("RUSTC_WORKSPACE_WRAPPER")
        .current_dir(&copy)
        .status();
    assert!(built.unwrap().success(), "the copy does not build");
    copy.join("target/debug/four-protocols")
}

/// The exit code and the output of the tour of `program`, with the mutant of this name.
fn run_tour(program: &Path, mutant: &str) -> (Option<i32>, String) {
    let mut tour = Command::new(program);
    let output = tour.arg("tour").env(VARIABLE, mutant).output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    (output.status.code(), text)
}

#[test]
fn each_row_of_the_tour_has_a_mutant_that_fits_the_source() {
    for protocol in ALL {
        for engine in [Engine::Safety, Engine::Liveness] {
            let is_of_row = |one: &&Mutant| (one.protocol, one.engine) == (protocol.name, engine);
            let mutant = MUTANTS.iter().find(is_of_row).expect(protocol.name);
            let mut source = fs::read_to_string(repository().join(mutant.file())).unwrap();
            mutant.insert(&mut source);
            assert!(source.contains(VARIABLE), "{}", mutant.name);
        }
    }
}

#[test]
#[ignore = "builds a copy of the repository; CI runs it"]
fn matrix_of_mutants_fails_each_search_of_the_tour() {
    let program = build_with_mutants();
    let (code, text) = run_tour(&program, "none");
    assert_eq!(code, Some(0), "{text}");
    for mutant in &MUTANTS {
        let (name, protocol) = (mutant.name, mutant.protocol);
        let (code, text) = run_tour(&program, name);
        assert_eq!(code, Some(1), "{name}:\n{text}");
        let row = ALL.iter().find(|one| one.name == protocol).unwrap();
        for (searches, model) in [(row.own, ""), (row.actors, " (actors, unordered)")] {
            let configuration = mutant.configuration(searches);
            let search = format!("({protocol}, configuration `{configuration}{model}`)");
            let is_found = |line: &str| line.starts_with("violated: ") && line.contains(&search);
            assert!(text.lines().any(is_found), "{name}: {search}\n{text}");
        }
    }
}
