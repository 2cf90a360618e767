//! The operator's waits and commands, which make the generic checks.

use super::{Check, Deployment, Reading};
use crate::process::maybe_lose_power;
use crate::wait::{deadline, pause_after};
use quorate_lockstep::{Host, is_simulated};
use std::fs::File;
use std::io::{Read, Seek};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

/// A circumstance ends when it has kept the operator waiting for so long.
const CIRCUMSTANCE_WAIT: Duration = Duration::from_secs(8);

/// The pause between checks of the answers during a wait.
const READ_PAUSE: Duration = Duration::from_secs(2);

/// A command that is killed when it is dropped.
struct Running {
    child: Child,
    output: File,
}

impl Running {
    fn start(host: Host, command: &mut Command) -> Self {
        let output = tempfile::tempfile().expect("a temporary file");
        let stream = || output.try_clone().expect("a second handle of a file");
        command.stdin(Stdio::null());
        command.stdout(stream()).stderr(stream());
        let child = host.run(|| command.spawn());
        let child = child.expect("the binary can be run");
        Running { child, output }
    }

    /// The command's output once it has exited; an error if its status is not 0.
    fn result(&mut self) -> Option<Result<String, String>> {
        let status = self.child.try_wait().expect("a child can be waited for")?;
        let mut text = String::new();
        let read = self.output.rewind();
        read.and_then(|()| self.output.read_to_string(&mut text))
            .expect("the output can be read");
        Some(if status.success() {
            Ok(text)
        } else {
            Err(text)
        })
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // These fail only if the command has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The actions of an operator on any [`Deployment`]. Each of them panics if a [`Check`] fails.
pub trait Operator: Deployment {
    /// Waits for something that `check` promises even during a circumstance, and checks the answers meanwhile.
    fn insist<T>(
        &mut self,
        check: Check,
        mut attempt: impl FnMut(&mut Self) -> Result<T, String>,
    ) -> T {
        let (begun, mut read_at) = (Instant::now(), Instant::now());
        let deadline = CIRCUMSTANCE_WAIT + deadline();
        loop {
            if let Err(finding) = self.supervise() {
                self.script().violation(Check::Recovers, &finding);
            }
            match attempt(self) {
                Ok(result) => return result,
                Err(reason) if begun.elapsed() > deadline => {
                    let finding = format!("after {deadline:?}, {reason}");
                    self.script().violation(check, &finding)
                }
                Err(_) => sleep(pause_after(begun.elapsed())),
            }
            if read_at.elapsed() > READ_PAUSE {
                // The dice stay out of this, because the number of polls differs between runs.
                let nodes = self.running();
                let turn = begun.elapsed().as_millis() as usize % nodes.len().max(1);
                nodes.get(turn).inspect(|node| drop(self.ask(**node)));
                read_at = Instant::now();
            }
        }
    }

    /// Waits for something that a circumstance may prevent. The circumstance ends if the wait lasts.
    fn wait_for<T>(&mut self, mut attempt: impl FnMut(&mut Self) -> Result<T, String>) -> T {
        let begun = Instant::now();
        self.insist(Check::Recovers, |this| {
            attempt(this).inspect_err(|_| {
                if begun.elapsed() > CIRCUMSTANCE_WAIT {
                    this.end();
                }
            })
        })
    }

    /// Waits until the status is green, and follows its advice.
    fn wait_until_green(&mut self) {
        self.script()
            .step(&format!("until {}; do :; done", Self::STATUS_COMMAND));
        self.wait_for(|this| this.status().inspect_err(|_| this.follow_advice()));
    }

    /// Runs a command to its end. Returns its output, which is an error if its status is not 0.
    fn run(&mut self, command: &mut Command) -> Result<String, String> {
        let line = shell_line(command);
        self.script().step(&line);
        let mut running = Running::start(self.host_for(command), command);
        let result = self.wait_for(|_| running.result().ok_or(format!("`{line}` still runs")));
        if let Err(output) = &result {
            self.script().note(&format!("failed: {:?}", output.trim()));
        }
        result
    }

    /// Kills a command at a random moment, on a node's host also by a power failure. Returns its output if it has succeeded before.
    fn interrupt(&mut self, command: &mut Command) -> Option<String> {
        self.script().step(&format!("{} &", shell_line(command)));
        let mut running = Running::start(self.host_for(command), command);
        self.script().sleep_up_to(600);
        self.script().step("kill -9 $!");
        let (result, host) = (running.result(), self.host_for(command));
        if result.is_none() && host != Host::TEST && maybe_lose_power(host) {
            self.script().note("the command's host has lost power");
        }
        result?.ok()
    }

    /// Repeats `attempt` until its command succeeds, and then requires at once that the command `has_done` its work.
    fn complete(
        &mut self,
        attempt: impl FnMut(&mut Self) -> Result<String, String>,
        mut has_done: impl FnMut(&mut Self) -> Result<bool, String>,
    ) {
        let output = self.wait_for(attempt);
        if !self.wait_for(&mut has_done) {
            let finding = format!("the work is not done after {:?}", output.trim());
            self.script().violation(Check::CommandsAreTrue, &finding);
        }
    }

    /// Whether a node returns all data. An answer may lack some if it says so.
    fn ask(&mut self, node: usize) -> Result<(), String> {
        match self.read(node) {
            Reading::Complete => Ok(()),
            Reading::Partial(lack) => Err(lack),
            Reading::Wrong(finding) => self.script().violation(Check::AnswersAreTrue, &finding),
        }
    }

    /// Checks that no node gives an incomplete answer without saying so.
    fn check_answers(&mut self) {
        for node in self.running() {
            let _ = self.ask(node);
        }
    }

    /// Requires that every running node returns all data.
    fn check_complete(&mut self) {
        for node in self.running() {
            if !is_simulated() {
                // In real time, another program can delay a probe or a query at any moment.
                self.insist(Check::GreenIsTrue, |this| this.ask(node));
            } else if let Err(lack) = self.ask(node) {
                self.script().violation(Check::GreenIsTrue, &lack);
            }
        }
    }

    /// Checks that a green status is true, by killing a node as soon as the status is green.
    fn check_green(&mut self) {
        let nodes = self.running();
        let node = self.script().pick(&nodes);
        self.kill(node);
        self.script()
            .step(&format!("sleep {}", Self::FAILOVER.as_secs()));
        sleep(Self::FAILOVER);
        self.check_complete();
        self.start(node);
        self.wait_until_green();
        self.insist(Check::GreenIsTrue, Self::delivered);
        self.check_complete();
    }
}

impl<D: Deployment> Operator for D {}

fn shell_line(command: &Command) -> String {
    let arguments = command.get_args().map(|word| word.to_string_lossy());
    let program = Path::new(command.get_program()).file_name();
    let program = program.unwrap_or_default().display();
    format!("{program} {}", Vec::from_iter(arguments).join(" "))
}
