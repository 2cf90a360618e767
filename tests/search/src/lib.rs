//! Searches for faults of the real programs in the simulation.
//!
//! The search needs no scenario. The process that the user starts (`search`) runs this program again in the simulation, once
//! for each seed. There, the seed draws the settings of a `deployment` and a `plan` of procedures and `faults`, and
//! `run` plays that plan on the nodes of a `world`. The result returns as a `transcript`.
//!
//! A test can instead write a plan out, and `real_time` plays one on the real kernel.

#![allow(clippy::print_stdout, reason = "a command-line tool")]

mod collectors;
mod deployment;
mod etcd;
mod faults;
mod features;
mod groups;
mod guards;
mod members;
mod options;
mod plan;
mod real_time;
mod run;
mod search;
mod shorten;
mod transcript;
mod world;

pub use collectors::{COLLECTOR_COMMANDS, COLLECTOR_TASKS};
pub use members::MEMBER_COMMANDS;

use clap::Parser;
use options::Options;
use std::process::ExitCode;

/// The deployments, by their names on the command line.
const DEPLOYMENTS: &[(&str, deployment::Create)] = &[
    ("members", members::create),
    ("collectors", collectors::create),
    ("groups", groups::create),
    ("etcd", etcd::create),
];

type NodeProgram = fn(&[String]) -> ExitCode;

/// Programs that a deployment runs as its nodes, with `quorate-search NAME ARGUMENTS`. They get the arguments after the name.
const NODE_PROGRAMS: &[(&str, NodeProgram)] = &[
    (groups::MEMBER_PROGRAM, groups::member::main),
    (members::application::NAME, members::application::main),
];

/// Runs the command line `arguments`. In a simulation, that is one run with the simulation's seed, which ends the process unless
/// it passes.
///
/// Some nodes are further processes of this program. `prefix` has the arguments that make it call this function with the rest.
pub fn main(arguments: &[String], prefix: &'static [&'static str]) -> ExitCode {
    if let Some((first, rest)) = arguments.split_first()
        && let Some((_, program)) = NODE_PROGRAMS.iter().find(|(name, _)| name == first)
    {
        return program(rest);
    }
    let name = String::from("quorate-search");
    let options = Options::parse_from([&name].into_iter().chain(arguments));
    if !quorate_lockstep::is_simulated() && !real_time::is_inside() {
        return search::search(&options);
    }
    let name = options.deployments()[0];
    let found = DEPLOYMENTS.iter().find(|(other, _)| *other == name);
    let (_, create) = found.expect("the options name only known deployments");
    run::run(*create, options, prefix);
    ExitCode::SUCCESS
}

/// The variable that makes a debug build take snapshots, or cut its log, after so many bytes.
const LOG_BYTES: &str = "QUORATE_TEST_LOG_BYTES";

/// Sends the log of a node in this program through a queue, as the manual advises for a service.
fn start_node_log() {
    quorate_process::log::start_queue();
    let filter = tracing_subscriber::EnvFilter::new("info");
    quorate_process::log::init_tracing(filter, None).expect("a node has no other subscriber");
}
