//! `prove --explore`: the counterexamples of failed proofs, in the explorer.

use super::{address, announce};
use crate::Failure;
use clap::Args;
use quorate_model::{Explorable, RecordedRun, explore_all};
use quorate_proof::{Finding, Proof};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

const NAME: &str = "counterexamples";
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The option of `prove` that opens the explorer.
#[derive(Debug, Args)]
pub(crate) struct ShowArgs {
    /// If there are counterexamples, show them in a browser until Ctrl-C; at 127.0.0.1:3000 by default.
    #[arg(long, value_name = "ADDRESS", num_args = 0..=1, require_equals = true)]
    #[arg(default_missing_value = "127.0.0.1:3000", value_parser = address)]
    explore: Option<SocketAddr>,
}

impl ShowArgs {
    /// Serves the counterexamples of `proofs`, each given with its protocol, until `interrupt` is set.
    pub(crate) fn show<'a>(
        &self,
        proofs: impl Iterator<Item = (&'a str, &'a Proof)>,
        interrupt: &AtomicBool,
    ) -> Result<(), Failure> {
        let Some(address) = self.explore.filter(|_| !interrupt.load(Ordering::Relaxed)) else {
            return Ok(());
        };
        let runs = runs(proofs);
        if runs.is_empty() {
            eprintln!("there is no counterexample to explore");
            return Ok(());
        }
        let served = serve(runs, address, interrupt, |address| announce(NAME, address));
        served.map_err(Failure::local(format!("serving the explorer at {address}")))
    }
}

/// The server cannot be stopped, so its thread ends with the process.
fn serve(
    runs: Vec<RecordedRun>,
    address: SocketAddr,
    interrupt: &AtomicBool,
    ready: impl FnOnce(SocketAddr) + Send + 'static,
) -> io::Result<()> {
    let (sender, ended) = mpsc::channel();
    thread::spawn(move || {
        let runs = runs.into_iter().map(Explorable::from).collect();
        sender.send(explore_all(NAME, runs, address, ready))
    });
    while !interrupt.load(Ordering::Relaxed) {
        match ended.recv_timeout(POLL_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => {}
            result => return result.map_err(io::Error::other)?,
        }
    }
    Ok(())
}

fn runs<'a>(proofs: impl Iterator<Item = (&'a str, &'a Proof)>) -> Vec<RecordedRun> {
    let mut runs = Vec::new();
    for (protocol, proof) in proofs {
        let findings = proof.findings.iter();
        runs.extend(findings.filter_map(|finding| run(protocol, finding)));
    }
    runs
}

fn run(protocol: &str, finding: &Finding) -> Option<RecordedRun> {
    let example = finding.example.as_ref()?;
    let (first, later) = example.states.split_first()?;
    let (claim, name) = (finding.claim.text(), &finding.name);
    let mut run = RecordedRun::default();
    run.title = format!("{protocol}: {name}");
    run.violates.clone_from(name);
    (run.group, run.about) = match example.is_reachable {
        true => (
            "Violated in a reachable state".to_owned(),
            format!(
                "This run begins in the initial state, and ends in a state that violates the {claim} “{name}”."
            ),
        ),
        false => (
            "Not inductive".to_owned(),
            format!(
                "The first state satisfies all invariants, and the step breaks the {claim} “{name}”. That state may be \
                 unreachable: if it is, add an invariant that excludes it; otherwise fix the rules."
            ),
        ),
    };
    run.given.clone_from(&example.given);
    run.first.clone_from(first);
    run.steps = Vec::from_iter(example.steps.iter().cloned().zip(later.iter().cloned()));
    Some(run)
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_proof::{Rules, Solver, SolverError, equal, implies, prove};
    use serde_json::Value;
    use std::io::{Read, Write};
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    /// A node may vote for any number of candidates.
    fn rules() -> Rules {
        let mut rules = Rules::new();
        let node = rules.nodes("Node");
        let [n, c, d] = rules.variables(node, ["n", "c", "d"]);
        let voted = rules.message("voted", [node, node]);
        rules.action("vote", [n, c]).insert(voted([n, c]));
        rules.property(
            "one vote",
            implies(voted([n, c]) & voted([n, d]), equal(c, d)),
        );
        rules
    }

    fn post(address: SocketAddr, path: &str, body: &str) -> io::Result<Value> {
        let mut stream = TcpStream::connect(address)?;
        write!(
            stream,
            "POST {path} HTTP/1.0\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        )?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let (_, body) = answer.split_once("\r\n\r\n").unwrap_or_default();
        Ok(serde_json::from_str(body)?)
    }

    /// The last state of the second run.
    fn last_state(address: SocketAddr) -> io::Result<Value> {
        let title = "ballot: one vote (2)";
        let found = post(address, "/search", title)?;
        let steps = found["found"][0].as_array().into_iter().flatten();
        let steps = Vec::from_iter(steps.filter_map(Value::as_str)).join("\n");
        post(
            address,
            "/state",
            &format!("configuration: {title}\nviolates: unknown\n{steps}"),
        )
    }

    #[test]
    fn counterexample_of_a_proof_is_served_until_the_interrupt() {
        let solver = Solver::default();
        if let Err(SolverError::Missing(_)) = solver.version() {
            return quorate_skip::skip("the explorer of proofs", "z3 is not installed");
        }
        let proof = prove(&rules(), &solver).unwrap();
        let runs = runs([("ballot", &proof); 2].into_iter());
        let (interrupt, (sender, ready)) = (&AtomicBool::new(false), mpsc::channel());
        let place = thread::scope(|scope| {
            let anywhere = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
            let announce = move |address| sender.send(address).unwrap();
            scope.spawn(move || serve(runs, anywhere, interrupt, announce).unwrap());
            let place = last_state(ready.recv().unwrap());
            interrupt.store(true, Ordering::Relaxed);
            place.unwrap()
        });
        assert_eq!(place["wrong"], Value::Null);
        assert_eq!(place["now"]["properties"][0]["holds"], false);
        let votes = |look: &str| {
            place[look]["nodes"][0]["line"]
                .as_str()
                .unwrap()
                .matches("voted(")
                .count()
        };
        assert!(
            votes("before") > 0 && votes("now") == votes("before") + 1,
            "{place}"
        );
    }

    #[test]
    fn address_in_use_is_an_error() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let (runs, address) = (vec![RecordedRun::default()], taken.local_addr().unwrap());
        let error = serve(runs, address, &AtomicBool::new(false), drop).unwrap_err();
        assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    }
}
