//! Runs the program z3. Each query gets a process of its own, so that no obligation depends on an earlier one.

use crate::circuit::{Bit, Circuit};
use std::io::{self, Read, Write};
use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

/// How often a running query checks for an interrupt and for its time limit.
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The memory of one z3 process, at most.
const MEMORY_MAX_MEBIBYTES: u32 = 2048;
/// The options of the attempts at a query, after which it counts as undecided. The effort varies widely between them.
/// Trying `false` first for every fact keeps the candidate models small, which is several times faster for Raft's rules.
const ATTEMPTS: [&str; 5] = [
    "(set-option :auto_config false)\n(set-option :smt.phase_selection 0)",
    "(set-option :smt.random_seed 0)",
    "(set-option :auto_config false)\n(set-option :smt.phase_selection 0)\n(set-option :smt.random_seed 1)",
    "(set-option :smt.random_seed 1)",
    "(set-option :smt.random_seed 2)",
];

/// The solver and its limits.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Solver {
    /// The program; `z3` on the `PATH` by default.
    pub program: PathBuf,
    /// The number of queries that run at a time.
    pub threads: NonZeroUsize,
    /// The work that z3 may spend on one attempt at a query, in the units of its option `rlimit`. Unlike a time limit,
    /// this gives the same result on every computer.
    pub rlimit: u32,
    /// The time limit of one query.
    pub timeout: Duration,
    /// The length of the runs in which actions and premises must be reached. In one round every node may take every
    /// action once. The search begins with one round and three values of each sort, and adds a value each time it
    /// doubles the rounds.
    pub rounds: NonZeroUsize,
    /// A flag that stops all queries.
    pub interrupt: Arc<AtomicBool>,
}

impl Default for Solver {
    fn default() -> Self {
        Solver {
            program: "z3".into(),
            threads: thread::available_parallelism().unwrap_or(NonZeroUsize::MIN),
            rlimit: 20_000_000,
            timeout: Duration::from_secs(600),
            rounds: const { NonZeroUsize::new(8).unwrap() },
            interrupt: Arc::default(),
        }
    }
}

/// The reason why the solver gave no answer.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SolverError {
    /// The program does not exist.
    #[error(
        "the solver `{}` was not found; install z3 with `apt-get install z3`, `brew install z3` or `pip install \
         z3-solver`",
        .0.display()
    )]
    Missing(PathBuf),
    /// The program cannot be started or read.
    #[error("the solver cannot be run: {0}")]
    Io(#[from] io::Error),
    /// The program has failed; the text has its exit status and its first output.
    #[error("the solver failed: {0}")]
    Failed(String),
    /// The program printed this instead of an answer.
    #[error("the solver's answer is not understood: {0:?}")]
    Unexpected(String),
    /// The solver gave up in every attempt.
    #[error("the solver answered `unknown`; raise its limit (--rlimit)")]
    Unknown,
    /// The time limit was reached.
    #[error("the solver reached the time limit (--timeout)")]
    Timeout,
    /// The interrupt flag is set.
    #[error("interrupted")]
    Interrupted,
}

impl Solver {
    /// The version that the program reports.
    ///
    /// # Errors
    ///
    /// If the program cannot be run.
    pub fn version(&self) -> Result<String, SolverError> {
        Ok(self.run(&["--version"], "")?.trim().to_owned())
    }

    /// Whether the assertions in `script` have a model.
    pub(crate) fn is_satisfiable(&self, script: &str) -> Result<bool, SolverError> {
        Ok(self.solve(script, &[])?.is_some())
    }

    /// The values of `terms` in a model of `script`; `None` if there is no model. With terms, a model must be known to
    /// exist.
    pub(crate) fn solve(
        &self,
        script: &str,
        terms: &[String],
    ) -> Result<Option<Vec<String>>, SolverError> {
        let evaluate = |term: &String| format!("(eval {term} :completion true)\n");
        let evaluations = String::from_iter(terms.iter().map(evaluate));
        let memory = format!("-memory:{MEMORY_MAX_MEBIBYTES}");
        for options in ATTEMPTS {
            let input = format!(
                "{options}\n(set-option :rlimit {})\n(set-logic UF)\n\
                 {script}(check-sat)\n{evaluations}",
                self.rlimit
            );
            let output = self.run(&["-in", &memory], &input)?;
            match &Vec::from_iter(output.lines())[..] {
                ["unsat"] => return Ok(None),
                ["sat", values @ ..] if values.len() == terms.len() => {
                    return Ok(Some(values.iter().map(|one| (*one).to_owned()).collect()));
                }
                ["unknown", ..] => {}
                _ => return Err(SolverError::Unexpected(beginning(&output))),
            }
        }
        Err(SolverError::Unknown)
    }

    /// For each goal, whether the circuit has a solution in which it is true; `None` if the solver gave up.
    pub(crate) fn can_be_true(
        &self,
        circuit: &Circuit,
        goals: &[Bit],
    ) -> Result<Vec<Option<bool>>, SolverError> {
        let checks = goals
            .iter()
            .map(|goal| format!("(check-sat-assuming ({goal}))\n"));
        // The limit is set after the circuit is read, because reading counts as work.
        let input = format!(
            "(set-logic QF_FD)\n{}(set-option :rlimit {})\n{}",
            circuit.script(),
            self.rlimit,
            String::from_iter(checks)
        );
        let output = self.run(&["-in", &format!("-memory:{MEMORY_MAX_MEBIBYTES}")], &input)?;
        let answers = output.lines().map(|line| match line {
            "sat" => Some(Some(true)),
            "unsat" => Some(Some(false)),
            "unknown" => Some(None),
            _ => None,
        });
        let answers: Option<Vec<_>> = answers.collect();
        let answers = answers.filter(|answers| answers.len() == goals.len());
        answers.ok_or_else(|| SolverError::Unexpected(beginning(&output)))
    }

    fn is_interrupted(&self) -> bool {
        self.interrupt.load(Ordering::Relaxed)
    }

    /// The output of the program, if it exits with status 0.
    fn run(&self, arguments: &[&str], input: &str) -> Result<String, SolverError> {
        if self.is_interrupted() {
            return Err(SolverError::Interrupted);
        }
        let (mut from_child, to_parent) = io::pipe()?;
        let (from_parent, mut to_child) = io::pipe()?;
        let spawned = Command::new(&self.program)
            .args(arguments)
            .stdin(from_parent)
            .stderr(to_parent.try_clone()?)
            .stdout(Stdio::from(to_parent))
            .spawn();
        let mut child = spawned.map_err(|error| match error.kind() {
            io::ErrorKind::NotFound => SolverError::Missing(self.program.clone()),
            _ => error.into(),
        })?;
        // The threads are not joined: if the program is a wrapper script, its children can keep the pipes open after
        // it is killed. A failed write shows in the program's answer.
        let input = input.to_owned();
        thread::spawn(move || to_child.write_all(input.as_bytes()));
        let (sender, receiver) = mpsc::channel();
        thread::spawn(move || {
            let mut output = String::new();
            sender.send(from_child.read_to_string(&mut output).map(|_| output))
        });
        let output = self.wait(&receiver);
        if output.is_err() {
            // The process may have ended by itself meanwhile.
            let _ = child.kill();
        }
        let status = child.wait()?;
        match output? {
            _ if self.is_interrupted() => Err(SolverError::Interrupted),
            output if status.success() => Ok(output),
            output => {
                let output = beginning(&output);
                Err(SolverError::Failed(format!("{status}, {output:?}")))
            }
        }
    }

    fn wait(&self, output: &mpsc::Receiver<io::Result<String>>) -> Result<String, SolverError> {
        let begun = Instant::now();
        loop {
            match output.recv_timeout(POLL_INTERVAL) {
                Ok(output) => return Ok(output?),
                Err(_) if self.is_interrupted() => return Err(SolverError::Interrupted),
                Err(_) if begun.elapsed() >= self.timeout => return Err(SolverError::Timeout),
                Err(_) => {}
            }
        }
    }
}

fn beginning(output: &str) -> String {
    output.trim().chars().take(200).collect()
}
