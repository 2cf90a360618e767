//! Golden scripts for any [`Machine`].
//!
//! A script has comments (`#`), commands (`>`) and, indented below each command, its transcript. A test plays the
//! commands and compares the transcript. `UPDATE_GOLDEN=1 cargo test` rewrites the transcripts, to be reviewed in the
//! diff. A failed `expect` or a violated invariant fails the test in either mode.
//!
//! Use a script for a scenario from a paper or a bug report. Write only its comments and commands, and state its point with
//! `expect`, which no update of the transcript can hide.
//!
//! ```text
//! # A message waits for the disk.
//!
//! > nodes 2
//! > put n1 7
//!   n1 writes 7
//!   n1 holds -> n2 7
//! > sync n1
//!   n1 has on disk 7
//!   n1 -> n2 7
//! > deliver n1->n2
//!   n2 <- n1 7
//!   n2 says 7
//! > expect n2 said 7
//! ```
//!
//! After every event, the runner checks that each message in flight is backed by its sender's disk, and calls the protocol's
//! own invariants. A [`Cluster`] can also run random schedules, as in `crates/protocols/raft/tests/raft/random.rs`.
//!
//! A protocol implements [`Scripted`], or [`consensus::ScriptedConsensus`] if it is a replicated log, and lists its
//! scripts with [`scripts!`]. Nothing happens in a [`Cluster`] unless a command says so.
//!
//! | command | effect |
//! |---|---|
//! | `nodes 3 OPTION KEY=7` | starts a group; the options are the protocol's |
//! | `timeout n1 heartbeat` | fires the armed timer whose debug text begins so, ignoring case and punctuation |
//! | `deliver n1->n2 [2\|all]` | delivers the first message of a link, the second, or all |
//! | `duplicate n1->n2 [2\|all]` | delivers it and leaves it in flight |
//! | `drop n1->n2 [2\|all]` | loses it |
//! | `inject n2->n1 MESSAGE` | delivers a message that need not have been sent |
//! | `sync n1 [first\|all]` | makes the outstanding writes durable, only the first, or also those that they cause |
//! | `run [quiet]` | syncs and delivers in rounds until nothing is left; `quiet` shows only the outputs |
//! | `run fast-disks` | the same, one message at a time, with all disks synced before each |
//! | `run slow-disks` | the same, but a disk syncs only when no message is in flight |
//! | `deliver all` | delivers in rounds and syncs nothing |
//! | `exchange n1 n2` | like `run`, for two nodes only |
//! | `crash n1 [keeping 1]`, `recover n1` | stops a node, keeping that many unsynced writes; restarts it |
//! | `restore n1` | replaces a node's disk by what it [restores](Machine::restore) from all others, and restarts it |
//! | `partition n1 \| n2 n3`, `heal` | drops all messages between the sides, until `heal` |
//! | `status`, `wires` | shows the nodes, or the messages in flight |
//! | `expect n1 KEY=VALUE…` | fails unless the [fields](Scripted::field) have these values; `leader` means `role=leader` |
//! | `expect n1 [never] said TEXT` | fails unless an output of the node began with these words, or none did |
//! | `expect n1 down` | fails if the node is running |

#![warn(missing_docs)]

mod cluster;
mod commands;
pub mod consensus;
pub mod damage;
mod golden;
mod node;
pub mod parse;

pub use cluster::{Cluster, Link, Nodes, Ran};
pub use golden::{assert_listed, assert_transcript, play};
pub use node::Node;
pub use parse::Options;

use quorate_machine::{Machine, NodeId};
use std::fmt;

/// A violated invariant, a failed expectation, or a command that cannot be carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(String);

/// The result of a command.
pub type Result<T = ()> = std::result::Result<T, Error>;

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Error {}

impl From<String> for Error {
    fn from(reason: String) -> Self {
        Error(reason)
    }
}

impl From<&str> for Error {
    fn from(reason: &str) -> Self {
        Error(reason.to_owned())
    }
}

/// The result of offering a command to a protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Handled {
    /// The command is not one of the protocol's.
    No,
    /// The command was carried out, and the transcript shows all that happened.
    Yes,
    /// The command was carried out, and the transcript shows these lines instead.
    Showing(Vec<String>),
}

/// A protocol's part of a script: its configuration, its own commands and its invariants.
///
/// One value lives as long as the cluster, and may keep any history. Every method fails the script by returning an error.
pub trait Scripted: Sized {
    /// The machine, the same that runs in production.
    type Machine: Machine;

    /// Whether `run` also fires timers of zero ticks, as the production driver does.
    const RUN_FIRES_IMMEDIATE_TIMERS: bool = false;

    /// Begins a group of these members, and takes the options of the command `nodes` that it knows.
    fn new(members: &[NodeId], options: &mut Options<'_>) -> Result<Self>;

    /// The configuration of a member.
    fn config(&self, id: NodeId) -> Result<<Self::Machine as Machine>::Config>;

    /// Carries out one of the protocol's own commands. It is offered every command before the general ones are tried.
    fn command(cluster: &mut Cluster<Self>, words: &[&str]) -> Result<Handled>;

    /// The value of `key` in `expect n1 key=value`; `None` if there is no such key.
    fn field(_cluster: &Cluster<Self>, _id: NodeId, _key: &str) -> Result<Option<String>> {
        Ok(None)
    }

    /// Parses the message of the command `inject`.
    fn message(_words: &[&str]) -> Result<<Self::Machine as Machine>::Message> {
        Err("messages of this protocol cannot be injected".into())
    }

    /// The lines of the command `status`.
    fn status(cluster: &Cluster<Self>) -> Vec<String> {
        let lines = cluster
            .nodes()
            .iter()
            .map(|(id, node)| match node.machine() {
                Some(machine) => format!("{id} {machine:?}"),
                None => format!("{id} down"),
            });
        lines.collect()
    }

    /// A record in the transcript.
    fn describe_record(record: &<Self::Machine as Machine>::Record) -> String {
        format!("{record:?}")
    }

    /// An output in the transcript.
    fn describe_output(output: &<Self::Machine as Machine>::Output) -> String {
        format!("{output:?}")
    }

    /// The words after `n1 starts` in the transcript; none by default.
    fn describe_disk(_disk: &<Self::Machine as Machine>::Durable) -> String {
        String::new()
    }

    /// Observes a command before its node receives it.
    fn submitted(&mut self, _command: &<Self::Machine as Machine>::Command) {}

    /// Checks a step. `node` has the machine after it.
    fn stepped(&mut self, _before: &Self::Machine, _node: &Node<Self::Machine>) -> Result {
        Ok(())
    }

    /// Checks an output when `machine` has produced it, although it may still wait for the disk.
    fn produced(
        &mut self,
        _machine: &Self::Machine,
        _output: &<Self::Machine as Machine>::Output,
    ) -> Result {
        Ok(())
    }

    /// Checks an output when it reaches the application of node `id`.
    fn output(
        &mut self,
        _nodes: &Nodes<Self::Machine>,
        _id: NodeId,
        _output: &<Self::Machine as Machine>::Output,
    ) -> Result {
        Ok(())
    }

    /// Checks the invariants of the whole group, after every event.
    fn check(&mut self, _nodes: &Nodes<Self::Machine>) -> Result {
        Ok(())
    }
}

/// Defines a test for each named script in the crate's `tests/scripts`, and one that fails if a script is not named.
///
/// ```text
/// quorate_scripts::scripts! { MyProtocol: first_election split_vote }
/// ```
#[macro_export]
macro_rules! scripts {
    ($protocol:ty: $($name:ident)*) => {
        const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/scripts");

        $(#[test]
        fn $name() {
            $crate::assert_transcript::<$protocol>(SCRIPTS, stringify!($name));
        })*

        #[test]
        fn every_script_is_played() {
            $crate::assert_listed(SCRIPTS, &[$(stringify!($name)),*]);
        }
    };
}
