//! `check --checkpoint`: a search of Raft that is stopped and resumed has the result of an uninterrupted one.

use serde_json::Value;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::time::Duration;

const SMALL: &[&str] = &["raft", "--configuration", "four nodes, duplicated votes"];

/// One configuration, and the files of its runs.
struct Search {
    program: PathBuf,
    selection: &'static [&'static str],
    folder: tempfile::TempDir,
}

struct Ended {
    output: Output,
    run: Value,
}

impl Search {
    fn new(selection: &'static [&'static str]) -> Self {
        Search {
            program: env!("CARGO_BIN_EXE_quorate-checker").into(),
            selection,
            // The system's temporary directory may forbid programs.
            folder: tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap(),
        }
    }

    fn start(&self, options: &str) -> Child {
        let mut command = Command::new(&self.program);
        command.arg("check").args(self.selection);
        command.args(["--engine", "safety", "--json", "run.json"]);
        command.args(options.split_whitespace());
        command.current_dir(self.folder.path());
        command.stdout(Stdio::piped()).spawn().unwrap()
    }

    fn wait(&self, child: Child) -> Ended {
        let output = child.wait_with_output().unwrap();
        let json = fs::read(self.folder.path().join("run.json")).unwrap();
        let [run]: [Value; 1] = serde_json::from_slice(&json).unwrap();
        Ended { output, run }
    }

    fn run(&self, options: &str) -> Ended {
        self.wait(self.start(options))
    }

    fn files(&self) -> Vec<PathBuf> {
        let entries = |path: &Path| fs::read_dir(path).into_iter().flatten().flatten();
        let searches = entries(&self.folder.path().join("states"));
        let files = searches.flat_map(|search| entries(&search.path()));
        files.map(|file| file.path()).collect()
    }

    /// Sends a signal to a run as soon as it has written a file of states.
    fn signalled(&self, options: &str, signal: &str) -> Ended {
        let before = self.files();
        let is_new = |file: &PathBuf| !before.contains(file) && file.extension().is_some();
        let mut child = self.start(options);
        while !self.files().iter().any(is_new) {
            assert!(child.try_wait().unwrap().is_none(), "the search has ended");
            std::thread::sleep(Duration::from_millis(1));
        }
        let kill = format!("kill -{signal} {}", child.id());
        let killed = Command::new("sh").args(["-c", &kill]).status();
        assert!(killed.unwrap().success());
        self.wait(child)
    }

    /// Searches in memory, and then on disk with five stops. With `signals`, the second stop is by SIGTERM, and one more
    /// run is killed. Returns the results of both searches.
    fn compare(&self, options: &str, signals: bool) -> [Ended; 2] {
        let whole = self.run("--threads 1");
        let options = format!("--checkpoint states {options}");
        let limited = format!("{options} --max-states {}", whole.count("states") / 16);
        let mut reached = 0;
        for stop in 1..=5 {
            let (part, status, reason) = match stop {
                2 if signals => (self.signalled(&options, "TERM"), 130, "interrupted"),
                _ => (self.run(&limited), 1, "states"),
            };
            assert_eq!(part.output.status.code(), Some(status), "{}", part.text());
            assert_eq!(part.run["stopped"], reason);
            let mut findings = part.run["findings"].as_array().unwrap().iter();
            assert!(findings.all(|one| one["verdict"] == "undecided" || one["verdict"] == "found"));
            assert!(part.text().contains("again to continue"), "{}", part.text());
            assert!(
                stop == 1
                    || part
                        .text()
                        .contains(&format!("resumed at {reached} states"))
            );
            assert!(part.count("unique") > reached);
            reached = part.count("unique");
            if stop == 2 && signals {
                let killed = self.signalled(&options, "KILL");
                assert_eq!(killed.output.status.code(), None);
            }
        }
        let last = self.run(&options);
        assert!(
            last.text()
                .contains(&format!("resumed at {reached} states"))
        );
        assert_eq!(last.output.status.code(), whole.output.status.code());
        assert_eq!(last.run["stopped"], whole.run["stopped"]);
        assert_eq!(last.run["findings"], whole.run["findings"]);
        for name in ["unique", "states"] {
            assert_eq!(last.count(name), whole.count(name), "{name}");
        }
        // The counts include the coverage, which after a violation depends on what other threads were doing.
        if whole.run["stopped"].is_null() {
            assert_eq!(last.run["counts"], whole.run["counts"]);
        }
        [whole, last]
    }
}

impl Ended {
    fn text(&self) -> String {
        String::from_utf8_lossy(&self.output.stdout).into_owned()
    }

    fn count(&self, name: &str) -> u64 {
        let mut counts = self.run["counts"].as_array().unwrap().iter();
        let count = counts.find(|count| count["name"] == name).unwrap();
        count["value"].as_u64().unwrap()
    }
}

/// A search with the optimised program that `.ci/release` has built.
fn optimised(selection: &'static [&'static str]) -> Search {
    let program = std::env::var_os("QUORATE_TEST_CHECKER");
    Search {
        program: program.expect("QUORATE_TEST_CHECKER is not set").into(),
        ..Search::new(selection)
    }
}

#[test]
#[ignore = "needs the absolute path of an optimised quorate-checker in QUORATE_TEST_CHECKER"]
fn large_search_within_little_memory_survives_five_stops() {
    const LIMIT_MIB: u64 = 96;
    let search = optimised(&[
        "raft",
        "--scope",
        "ci",
        "--configuration",
        "three candidates",
        "--no-symmetry",
        "--bound",
        "crashes=1",
    ]);
    let [whole, last] = search.compare(&format!("--threads 2 --max-memory {LIMIT_MIB}"), true);
    assert!(last.output.status.success(), "{}", last.text());
    let mebibytes = |ended: &Ended| ended.run["peak_rss_bytes"].as_u64().unwrap() >> 20;
    assert!(mebibytes(&whole) > 2 * LIMIT_MIB, "{}", mebibytes(&whole));
    assert!(mebibytes(&last) < LIMIT_MIB);
}

#[test]
fn counterexample_after_five_stops_is_that_of_an_uninterrupted_search() {
    let search = Search::new(&[
        "known-bad-designs",
        "--configuration",
        "an expiring lock without a token",
    ]);
    // This search is so short that it could end before a signal arrives.
    let [_, last] = search.compare("--threads 1", false);
    assert_eq!(last.run["stopped"], "violation");
}

#[test]
fn checkpoint_of_other_bounds_or_another_program_is_refused() {
    let mut search = Search::new(SMALL);
    let options = "--checkpoint states --max-states 100";
    let first = search.run(options);
    let refused = |ended: Ended, words: &str| {
        assert_eq!(ended.output.status.code(), Some(1));
        assert!(ended.text().contains(words), "{}", ended.text());
    };
    let other_bounds = search.run(&format!("{options} --bound crashes=1"));
    refused(other_bounds, "`crashes: 0` instead of `crashes: 1`");
    let other_scope = search.run(&format!("{options} --scope ci"));
    refused(other_scope, "`scope quick`, not for `scope ci`");
    let second = search.run(options);
    assert!(second.count("unique") > first.count("unique"));

    // A shell makes the copy: a file that this process has open for writing could not be run while other tests fork.
    let mut copy = Command::new("sh");
    copy.args(["-c", "cp \"$0\" other && echo >>other"])
        .arg(&search.program);
    assert!(
        copy.current_dir(search.folder.path())
            .status()
            .unwrap()
            .success()
    );
    search.program = search.folder.path().join("other");
    refused(search.run(options), "another build of the program");
}
