//! `quorate conform`: checks the event logs of all members against the state machine and its specification.
//!
//! Each member is replayed as by `quorate replay`. Three more checks need all logs together: that a global order of the
//! events exists, that the protocol's properties hold in it, and that each step is a step of the TLA+ specification.
//! See `verification/conform`.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal, Write};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use quorate::NodeId;
use quorate::protocol::driver::event_log_node;
use quorate::protocol::raft::Raft;
use quorate_conform::{ConformError, MemberLogs, Options, Tools, conform, conform_collectors};
use quorate_kv::Map;
use quorate_server::{Config, KV, Recording};
use quorate_tool_support::{Failure, Outcome};

/// Options of `quorate conform`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct ConformArgs {
    /// A member's configuration, as it was when the logs were recorded; repeat it for each member. One is
    /// enough if the logs are named, because the configurations differ only in their ids.
    #[arg(long, value_name = "FILE")]
    config: Vec<PathBuf>,

    /// The event logs of all members; by default those that the configurations name. Without --config: a
    /// directory with the configurations of all members.
    #[arg(value_name = "LOG|DIR", required_unless_present = "config")]
    logs: Vec<PathBuf>,

    /// Check a collector cluster instead. The arguments are the directories to which its nodes have
    /// written their event logs.
    #[arg(long, requires = "logs", conflicts_with_all = ["config", "tla_tools", "window", "heap", "timeout"])]
    collectors: bool,

    /// The file tla2tools.jar, for the specification check. The default is TLC_JAR, or the copy that specs/check
    /// has downloaded if the current directory is in a checkout.
    #[arg(long, value_name = "PATH")]
    tla_tools: Option<PathBuf>,

    /// Skip the check against the specification, which needs a Java runtime.
    #[arg(long, conflicts_with_all = ["tla_tools", "window", "heap", "timeout"])]
    no_spec: bool,

    /// The number of steps that TLC checks before it restarts from the next recorded state.
    #[arg(long, value_name = "STEPS", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..))]
    window: u32,

    /// The most memory that TLC may use.
    #[arg(long, value_name = "MiB", default_value_t = 2048, value_parser = clap::value_parser!(u32).range(256..))]
    heap: u32,

    /// TLC's time limit for each batch of a few thousand steps.
    #[arg(long, value_name = "SECONDS", default_value = "600", value_parser = quorate_process::duration::parse_or_seconds)]
    timeout: Duration,

    /// Print the result as JSON.
    #[arg(long)]
    json: bool,
}

const HELP: &str = "\
Runs four checks on every step of a recorded run:
  replay         does each machine, given its recorded events, produce the recorded effects?
  order          was every received message sent earlier? This uses vector clocks, not the hosts' clocks.
  invariants     do the protocol's properties hold for the whole history, in that order?
  specification  does specs/raft/Raft.tla allow each step? TLC checks this, and allows for lost messages.

The logs must begin with each member's first start. The exit status is 0 if all steps pass all four checks, or
the first three with --no-spec. It is 1 if a check fails or could not be completed.

The specification check needs TLC: a Java runtime, and tla2tools.jar from the releases of
github.com/tlaplus/tlaplus, which `specs/check --fetch` downloads in a checkout.

With --collectors, the first three checks run on the Raft group of the ownership table and on the ledgers.

Examples:
  quorate conform cluster-directory
  quorate conform --config node1.toml --config node2.toml --config node3.toml
  quorate conform --config node1.toml logs/*.jsonl --tla-tools tla2tools.jar
  quorate conform cluster-directory --no-spec --json
  quorate conform --collectors events1 events2 events3";

impl ConformArgs {
    /// Validates the run and prints what was found.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let bar = if io::stderr().is_terminal() {
            let style = ProgressStyle::with_template("{pos} of {len} steps, {elapsed}");
            let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
            ProgressBar::new(0).with_style(style)
        } else {
            ProgressBar::hidden()
        };
        let mut progress = |done, all| {
            bar.set_length(all);
            bar.set_position(done);
        };
        let fine = if self.collectors {
            let report = conform_collectors(&self.logs, &mut progress).map_err(failure)?;
            bar.finish_and_clear();
            self.print(&report)?;
            report.holds()
        } else {
            let report =
                conform(&self.lives()?, &self.options(), &mut progress).map_err(failure)?;
            bar.finish_and_clear();
            self.print(&report)?;
            report.conforms() || self.no_spec && report.holds()
        };
        Ok(if fine {
            Outcome::Holds
        } else {
            Outcome::Refuted
        })
    }

    fn print(&self, report: &(impl serde::Serialize + std::fmt::Display)) -> Result<(), Failure> {
        let text = if self.json {
            let json = serde_json::to_string_pretty(report);
            json.map_err(|error| Failure::fault(error.to_string()))? + "\n"
        } else {
            report.to_string()
        };
        let written = io::stdout().lock().write_all(text.as_bytes());
        written.map_err(Failure::local("printing the result"))
    }

    fn options(&self) -> Options {
        let mut tools = if self.no_spec {
            Err("--no-spec".to_owned())
        } else {
            Tools::find(self.tla_tools.as_deref()).map_err(|missing| missing.to_string())
        };
        if let Ok(tools) = &mut tools {
            tools.heap_mib = self.heap;
            tools.timeout = self.timeout;
        }
        Options {
            window: self.window as usize,
            ..Options::new(tools)
        }
    }

    /// Each member's configuration and logs.
    fn lives(&self) -> Result<Vec<MemberLogs<Raft<Map>>>, Failure> {
        let recordings = match (&self.config[..], &self.logs[..]) {
            ([], [dir]) if dir.is_dir() => Recording::all_in(dir)?,
            ([], _) => {
                return Err(Failure::usage(
                    "--config is needed, or one directory with the configurations of all members"
                        .into(),
                ));
            }
            (configs, []) => {
                let recordings = configs.iter().map(|config| Recording::of(config));
                recordings.collect::<Result<_, _>>()?
            }
            (configs, logs) => {
                let members = configs.iter().map(Config::read);
                return assigned(&members.collect::<Result<Vec<_>, _>>()?, logs);
            }
        };
        recordings.into_iter().map(life).collect()
    }
}

/// The checks know only Raft's specification and invariants.
fn check_raft(config: &Config) -> Result<(), Failure> {
    quorate::replica::Unsupported::check(config.consensus().name(), "quorate conform").map_err(
        |error| Failure::usage(format!("{error}. quorate replay works with every protocol")),
    )
}

/// A member's event logs of the key-value store.
fn life(recording: Recording) -> Result<MemberLogs<Raft<Map>>, Failure> {
    check_raft(&recording.member)?;
    let id = recording.member.node_options().id;
    let logs = recording.logs(KV).to_vec();
    if logs.is_empty() {
        return Err(Failure::usage(format!(
            "no event logs of the key-value store on member {}",
            id.0
        )));
    }
    let config = recording.member.kv_machine(id);
    Ok(MemberLogs { config, logs })
}

/// The logs by the members whose they are, in the order of the starts.
fn assigned(configs: &[Config], logs: &[PathBuf]) -> Result<Vec<MemberLogs<Raft<Map>>>, Failure> {
    configs.iter().try_for_each(check_raft)?;
    let mut of_members: BTreeMap<NodeId, BTreeMap<u64, PathBuf>> = BTreeMap::new();
    for log in logs {
        let shown = log.display();
        let said = event_log_node(log).map_err(Failure::local(format!("reading {shown}")))?;
        let Some((node, group, number)) = said else {
            return Err(Failure::usage(format!("{shown}: not an event log")));
        };
        if group != KV {
            return Err(Failure::usage(format!(
                "{shown}: event log of group {group}, not of the key-value store"
            )));
        }
        let starts = of_members.entry(node).or_default();
        if let Some(other) = starts.insert(number, log.clone()) {
            let other = other.display();
            return Err(Failure::usage(format!(
                "{shown} and {other}: two event logs for start {number} of member {}",
                node.0
            )));
        }
    }
    let life = |(id, starts): (NodeId, BTreeMap<u64, PathBuf>)| {
        let own = configs.iter().find(|config| config.node_options().id == id);
        let Some(config) = own.or(configs.first()) else {
            return Err(Failure::usage("--config is needed".into()));
        };
        if !config.node_options().members.contains_key(&id) {
            let id = id.0;
            return Err(Failure::usage(format!(
                "found an event log of node {id}, which is not a configured member"
            )));
        }
        let config = config.kv_machine(id);
        let logs = starts.into_values().collect();
        Ok(MemberLogs { config, logs })
    };
    of_members.into_iter().map(life).collect()
}

fn failure(error: ConformError) -> Failure {
    match error {
        ConformError::Usage(why) => Failure::usage(why),
        ConformError::Local { attempt, source } => Failure::local(attempt)(source),
        ConformError::Tlc { .. } | ConformError::Replay(_) => Failure::fault(error.to_string()),
    }
}
