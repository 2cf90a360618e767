//! `quorate replay`: replays a member's event logs through its state machines.
//!
//! A member with `event_log` in its configuration records every event and its effects, for each of its groups. A
//! machine is deterministic and is the one that the model checker explores, so a replay shows that the code that ran is
//! the code that was checked: the same events give the same effects, and every restart recovered a state that the disk
//! was allowed to hold.

use std::io::{self, Write};
use std::path::PathBuf;

use clap::Args;
use quorate_server::Recording;
use quorate_tool_support::{Failure, Outcome};

/// Options of `quorate replay`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct ReplayArgs {
    /// The member's configuration, as it was when the logs were recorded.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// The member's event logs, oldest first for each group; by default all that its
    /// configuration names. Without --config: a directory with the configurations of members, each of which is replayed.
    #[arg(value_name = "LOG|DIR", required_unless_present = "config")]
    logs: Vec<PathBuf>,
}

const HELP: &str = "\
A member takes part in one group for each of its services. Each group has its own logs and state machine.
The first log must be that of the member's first start. Exit status 1 means that a replay differs from its
log, or that a log is malformed.

Examples:
  quorate replay --config node1.toml
  quorate replay --config node1.toml events/n1-g1-000001.jsonl events/n1-g1-000002.jsonl
  quorate replay demo-directory";

impl ReplayArgs {
    /// Replays every member and prints a line about each of its groups.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let recordings = match (&self.config, &self.logs[..]) {
            (Some(config), []) => vec![Recording::of(config)?],
            (Some(config), logs) => vec![Recording::named(config, logs)?],
            (None, [dir]) if dir.is_dir() => Recording::all_in(dir)?,
            (None, _) => {
                return Err(Failure::usage(
                    "--config is needed, or one directory with the configurations of members"
                        .into(),
                ));
            }
        };
        let mut outcome = Outcome::Holds;
        for recording in recordings {
            for verdict in recording.replay()? {
                writeln!(io::stdout(), "{verdict}")
                    .map_err(Failure::local("writing to standard output"))?;
                if verdict.replayed.is_err() {
                    outcome = Outcome::Refuted;
                }
            }
        }
        Ok(outcome)
    }
}
