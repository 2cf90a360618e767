//! The end of a run: passed, failed, or inconclusive.
//!
//! Only the injected faults can excuse a broken promise. A run that needs an excuse, or lacks a check, has not passed.

use super::World;
use crate::deployment::Check;
use crate::transcript;
use std::process;

/// The number of lines of each log that a failure prints.
const LINES_SHOWN: usize = 25;

impl World {
    /// Ends the run with a broken promise. It is inconclusive if a fault of this round has [excused](World::excuse) that.
    pub(crate) fn fail(&self, check: Check, finding: &str) -> ! {
        let excuse = self.state().excuse;
        if let Some(reason) = excuse {
            self.note(&format!("\"{check}\" does not hold: {finding}"));
            self.give_up(reason);
        }
        self.fail_without_excuse(check, finding)
    }

    /// Ends the run as failed, and prints the ends of the logs.
    pub(super) fn fail_without_excuse(&self, check: Check, finding: &str) -> ! {
        // The lock stops the other threads, so that only one failure is reported.
        let state = self.state();
        self.note("the run has failed");
        for machine in &state.machines {
            let log = self.log(machine, 0);
            let lines = Vec::from_iter(log.lines());
            let end = &lines[lines.len().saturating_sub(LINES_SHOWN)..];
            eprintln!("\nThe log of {} ends:\n{}", machine.name, end.join("\n"));
        }
        eprintln!("\n{}{check}\n{}", transcript::VIOLATED, finding.trim_end());
        self.exit(1)
    }

    /// Records a fault that no cluster can be sure to survive. Until the checks of this round have passed, only a panic fails the run.
    pub(crate) fn excuse(&self, reason: &'static str) {
        self.note(&format!("nothing is promised for this round: {reason}"));
        self.count("excuses", reason);
        self.state().excuse = Some(reason);
    }

    /// Records that a check cannot be made. The run continues, and is inconclusive unless it fails.
    pub(crate) fn skip_check(&self, reason: &str) {
        eprintln!("{}{reason}", transcript::INCONCLUSIVE);
        assert!(
            self.options.plan.is_empty(),
            "a plan that is written out must have all checks"
        );
    }

    /// Ends the run as inconclusive.
    pub(crate) fn give_up(&self, reason: &str) -> ! {
        self.skip_check(reason);
        self.exit(0)
    }

    fn exit(&self, code: i32) -> ! {
        self.print_counts();
        process::exit(code)
    }

    pub(crate) fn print_counts(&self) {
        for (name, count) in &*self.counts.lock().expect("a panic ends the run") {
            eprintln!("{}{count} {name}", transcript::COUNTED);
        }
    }
}
