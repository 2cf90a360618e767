//! Mutants, made by `cargo xtask mutants` in a copy of the source tree that this binary was built from.

use std::io::{BufRead, BufReader, Read};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Instant;

use quorate_check::{
    CheckError, Checks, Count, Engine, Evidence, Finding, Progress, Run, Settings, Task,
};
use quorate_model::{Bound, Scope, Stop, Verdict};

/// The mutants of a protocol.
pub(super) struct Mutants {
    protocol: &'static str,
    tree: PathBuf,
    is_quick: bool,
}

impl Mutants {
    /// Adds the protocol's mutants that belong to the scope. They are left out if the source tree is missing.
    pub(super) fn add(mut checks: Checks, protocol: &'static str, scope: Scope) -> Checks {
        let tree = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let protocols = tree.join("verification/protocols");
        let mutants = Mutants {
            protocol,
            tree,
            is_quick: scope == Scope::Ci,
        };
        if scope == Scope::Quick {
            return checks;
        }
        if !protocols.is_dir() {
            let reason = "mutants need the source tree from which this program was built";
            checks.leave_out(mutants.engine(), mutants.part(), reason);
        }
        match protocols.join(protocol).join("mutants").is_dir() {
            true => checks.task(mutants),
            false => checks,
        }
    }
}

impl Task for Mutants {
    fn engine(&self) -> Engine {
        Engine::SeededBugs
    }

    fn part(&self) -> &str {
        if self.is_quick {
            "a few mutants"
        } else {
            "all mutants"
        }
    }

    fn within(&self) -> Vec<Bound> {
        Vec::new()
    }

    fn run(self: Box<Self>, settings: &Settings) -> Result<Run, CheckError> {
        let begun = Instant::now();
        let mut findings = Vec::new();
        let outcome = self.try_all(settings, |line| {
            findings.extend(finding(line));
            if let Some(listener) = &settings.progress {
                listener(&Progress {
                    text: format!("{} tried", findings.len()),
                    elapsed: begun.elapsed(),
                });
            }
        });
        if let Err(why) = outcome {
            findings.push(Finding {
                property: "mutants can be made".to_owned(),
                verdict: Verdict::Undecided,
                length: None,
                evidence: Some(Evidence::Text(why)),
            });
        }
        let interrupted = settings.is_interrupted();
        Ok(Run {
            protocol: String::new(),
            engine: Engine::SeededBugs,
            part: self.part().to_owned(),
            within: Vec::new(),
            assumed: Vec::new(),
            counts: vec![Count {
                name: Engine::SeededBugs.unit().to_owned(),
                value: findings.len() as u64,
            }],
            seconds: begun.elapsed().as_secs_f64(),
            peak_rss_bytes: None,
            initial_rss_bytes: None,
            stopped: interrupted.then_some(Stop::Interrupted),
            findings,
        })
    }
}

impl Mutants {
    /// Makes them one after another and hands on what is said of each.
    fn try_all(&self, settings: &Settings, mut tell: impl FnMut(&str)) -> Result<(), String> {
        let mut command = Command::new("cargo");
        command.args(["xtask", "mutants", self.protocol, "--tsv"]);
        if self.is_quick {
            command.arg("--quick");
        }
        let trying = command
            .current_dir(&self.tree)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut trying = trying.map_err(|error| format!("cargo: {error}"))?;
        let mut refused = Vec::new();
        for line in trying.stdout.take().into_iter().flat_map(lines) {
            match line.split_once('\t') {
                Some(_) => tell(&line),
                None => refused.push(line),
            }
            if settings.is_interrupted() {
                // It gets the terminal's interrupt itself; without a terminal it is told here.
                let _ = trying.kill();
            }
        }
        let mut complaint = String::new();
        if let Some(mut stderr) = trying.stderr.take() {
            // What it says of an error is a courtesy.
            let _ = stderr.read_to_string(&mut complaint);
        }
        let ended = trying.wait().map_err(|error| error.to_string())?;
        // One is: not all were found, which their lines say.
        match ended.code() {
            Some(0 | 1) => Ok(()),
            _ => Err(format!("{}{complaint}", refused.concat())),
        }
    }
}

fn lines(from: impl Read) -> impl Iterator<Item = String> {
    BufReader::new(from).lines().map_while(Result::ok)
}

/// What a line of `cargo xtask mutants --tsv` says.
fn finding(line: &str) -> Option<Finding> {
    let fields: Vec<&str> = line.split('\t').collect();
    let [verdict, title, finder, configuration, steps, why] = fields[..] else {
        return None;
    };
    let told = format!("by {finder}, in {configuration}");
    let (verdict, evidence) = match verdict {
        "found" => (Verdict::Refuted, told),
        _ => (Verdict::Survived, format!("expected {told}: {why}\n")),
    };
    Some(Finding {
        property: format!("bug: {title}"),
        verdict,
        length: steps.parse().ok(),
        evidence: Some(Evidence::Text(evidence)),
    })
}
