//! Compares the outputs of each step with the node's accessors, and with the outputs of the other nodes.
//!
//! An output may wait for a sync while the node takes further steps. It is judged with the step that *emitted* it, so the
//! outputs of a step are those that it released at once, and those that it added to the node's gate.

use super::Ledger;
use super::requests::{Accepted, Submissions};
use crate::inspect::is_leader;
use crate::properties::{BECAME, KNOWN_LEADER, REPORTED, SNAPSHOT_OUTPUTS};
use quorate_machine::{NodeId, Promise};
use quorate_replicated::{
    Command, Config, Consensus, Index, Outcome, Output, Payload, Position, Request, RoleName, Term,
};
use quorate_simulator::{Happened, View, Violation};
use std::collections::BTreeSet;

/// The fields of [`Output::Became`].
type Status = (Term, RoleName, Option<NodeId>);

fn status(machine: &impl Consensus<Ledger>) -> Status {
    (machine.term(), machine.role_name(), machine.leader())
}

/// One step of a node, or its start.
pub(super) struct Step<'a, M> {
    pub(super) config: &'a Config<Ledger>,
    /// The node after the step.
    pub(super) machine: &'a M,
    pub(super) command: Option<&'a Command<Ledger>>,
    pub(super) outputs: &'a [Output<Ledger>],
}

impl<M> Step<'_, M> {
    /// Fails with a description of this step unless `holds`.
    pub(super) fn ensure(
        &self,
        holds: bool,
        property: &str,
        reason: impl FnOnce() -> String,
    ) -> Result<(), Violation> {
        Violation::unless(holds, property, || {
            let (id, outputs) = (self.config.id, self.outputs);
            format!("{id} {}; the step outputs {outputs:?}", reason())
        })
    }
}

/// What a node has received and emitted since its start.
#[derive(Default)]
struct Node {
    /// The latest `Became`, or the accessors at the start.
    status: Option<Status>,
    /// The index up to which entries are reported, or covered by an installed snapshot.
    reported: Index,
    /// The number of messages and outputs in the gate after the previous event.
    held: usize,
    /// The command of the step in progress.
    command: Option<Command<Ledger>>,
    accepted: Accepted,
}

/// The outputs of all nodes in one run.
pub(super) struct Outputs {
    is_strict: bool,
    nodes: Vec<Node>,
    /// Whether the event in progress is a step or a start, whose outputs are collected in `emitted`.
    is_stepping: bool,
    emitted: Vec<Output<Ledger>>,
    /// The nodes that have led, each with its term.
    leaders: BTreeSet<(Term, NodeId)>,
    /// The indices of the entries that have opened a session, or used one that was open.
    session_entries: BTreeSet<Index>,
    submissions: Submissions,
}

impl Outputs {
    pub(super) fn new(nodes: usize, is_strict: bool) -> Self {
        Outputs {
            is_strict,
            nodes: (0..nodes).map(|_| Node::default()).collect(),
            is_stepping: false,
            emitted: Vec::new(),
            leaders: BTreeSet::new(),
            session_entries: BTreeSet::new(),
            submissions: Submissions::new(is_strict),
        }
    }

    /// Notes the command that `node` is about to step.
    pub(super) fn commanded(&mut self, node: usize, command: &Command<Ledger>) {
        self.submissions.submitted(command.request());
        self.nodes[node].command = Some(command.clone());
    }

    /// Notes an event of `node`, before its outputs are released.
    pub(super) fn happened<M>(&mut self, view: View<'_, M>, node: usize, what: Happened)
    where
        M: Consensus<Ledger>,
    {
        self.is_stepping = matches!(what, Happened::Started | Happened::Stepped);
        if what == Happened::Started {
            self.nodes[node] = Node {
                status: view.machine(node).map(status),
                ..Node::default()
            };
        }
    }

    /// Checks an output that reaches an application.
    pub(super) fn released(&mut self, output: &Output<Ledger>) -> Result<(), Violation> {
        if self.is_stepping {
            self.emitted.push(output.clone());
        }
        self.submissions.released(output)
    }

    /// Checks the event that has just ended, if it was a step or a start.
    pub(super) fn event_ended<M: Consensus<Ledger>>(
        &mut self,
        view: View<'_, M>,
        node: usize,
        config: &Config<Ledger>,
        is_calm: bool,
    ) -> Result<(), Violation> {
        let Some(host) = view.host(node) else {
            return Ok(());
        };
        let waiting = host.gate().waiting();
        let held = std::mem::replace(&mut self.nodes[node].held, waiting.len());
        if !std::mem::take(&mut self.is_stepping) {
            return Ok(());
        }
        let mut outputs = std::mem::take(&mut self.emitted);
        for promise in waiting.skip(held) {
            if let Promise::Output(output) = promise {
                outputs.push(output.clone());
            }
        }
        let command = self.nodes[node].command.take();
        let step = Step {
            config,
            machine: &host.machine,
            command: command.as_ref(),
            outputs: &outputs,
        };
        self.check_status(node, &step)?;
        if self.is_strict {
            self.check_entries(node, &step)?;
            check_own_snapshot(&step)?;
            self.nodes[node].accepted.check(&step, is_calm)?;
        }
        outputs.clear();
        self.emitted = outputs;
        Ok(())
    }

    /// Checks that an idle `leader` has answered every request that it has accepted.
    pub(super) fn check_all_answered(&self, leader: usize) -> Result<(), Violation> {
        self.nodes[leader].accepted.check_all_answered(leader)
    }

    fn check_status<M>(&mut self, node: usize, step: &Step<'_, M>) -> Result<(), Violation>
    where
        M: Consensus<Ledger>,
    {
        let reported = &mut self.nodes[node].status;
        for output in step.outputs {
            if let Output::Became { term, role, leader } = *output {
                let is_change = reported.replace((term, role, leader)) != *reported;
                step.ensure(is_change || !self.is_strict, BECAME, || {
                    "reports a change, but nothing has changed".to_owned()
                })?;
            }
        }
        let actual @ (term, _, leader) = status(step.machine);
        step.ensure(*reported == Some(actual), BECAME, || {
            format!("has {actual:?}, and last reported {reported:?}")
        })?;
        let is_right = if is_leader(step.machine) {
            self.leaders.insert((term, step.config.id));
            leader == Some(step.config.id)
        } else {
            let has_led = |other| other != step.config.id && self.leaders.contains(&(term, other));
            !self.is_strict || leader.is_none_or(has_led)
        };
        step.ensure(is_right, KNOWN_LEADER, || format!("has {actual:?}"))
    }

    /// Checks that the step reports exactly the entries by which it has advanced the commit index.
    fn check_entries<M>(&mut self, node: usize, step: &Step<'_, M>) -> Result<(), Violation>
    where
        M: Consensus<Ledger>,
    {
        let mut reported = self.nodes[node].reported;
        for output in step.outputs {
            let index = match *output {
                Output::Installed { at, applied } => {
                    self.check_installed(step, reported, at, applied)?;
                    reported = at.index;
                    continue;
                }
                Output::Applied { index, .. } => index,
                Output::Opened { session, .. } if output.confirmed_read().is_none() => {
                    Index(session.0)
                }
                _ => continue,
            };
            let is_next = next_to_report(step.machine, reported) == Some(index);
            let payload = step.machine.payload(index);
            let is_right = is_next && payload.is_some_and(|payload| reports(output, payload));
            step.ensure(is_right, REPORTED, || {
                format!("has reported up to {reported}, and has {payload:?} at {index}")
            })?;
            reported = index;
            if !matches!(
                output,
                Output::Applied {
                    outcome: Outcome::Expired,
                    ..
                }
            ) {
                self.session_entries.insert(index);
            }
        }
        let (commit, omitted) = (
            step.machine.commit(),
            next_to_report(step.machine, reported),
        );
        step.ensure(omitted.is_none() && reported <= commit, REPORTED, || {
            format!("has applied up to {commit}, and reported up to {reported}")
        })?;
        self.nodes[node].reported = commit;
        Ok(())
    }

    fn check_installed<M: Consensus<Ledger>>(
        &self,
        step: &Step<'_, M>,
        reported: Index,
        at: Position,
        applied: Index,
    ) -> Result<(), Violation> {
        let stored = step.machine.snapshot().map(|snapshot| snapshot.at);
        let is_new = at.index > reported && stored == Some(at);
        step.ensure(is_new, SNAPSHOT_OUTPUTS, || {
            format!("had applied up to {reported}, and now has the snapshot at {stored:?}")
        })?;
        let last = self.session_entries.range(..=at.index).next_back();
        let expected = last.copied().unwrap_or(step.config.genesis.latest());
        step.ensure(applied == expected, SNAPSHOT_OUTPUTS, || {
            format!("installs a snapshot in which {expected} is the last entry of a session")
        })
    }
}

/// The first applied index after `reported` whose entry needs an output, or is missing.
fn next_to_report(machine: &impl Consensus<Ledger>, reported: Index) -> Option<Index> {
    let mut applied = (reported.0 + 1..=machine.commit().0).map(Index);
    applied.find(|index| {
        !matches!(
            machine.payload(*index),
            Some(Payload::Noop | Payload::Members(_))
        )
    })
}

/// Whether `output` has the fields of `payload`.
fn reports(output: &Output<Ledger>, payload: &Payload<u64>) -> bool {
    match (output, payload) {
        (Output::Opened { nonce, .. }, Payload::Open { nonce: logged, .. }) => nonce == logged,
        (
            &Output::Applied {
                session,
                sequence,
                command,
                ..
            },
            _,
        ) => {
            *payload
                == Payload::Write {
                    session,
                    sequence,
                    command,
                }
        }
        _ => false,
    }
}

/// Checks that `Snapshot` and `Save` each end in their output or a refusal, and that these outputs have no other cause.
fn check_own_snapshot(step: &Step<'_, impl Consensus<Ledger>>) -> Result<(), Violation> {
    let machine = step.machine;
    let mut answers = 0;
    for output in step.outputs {
        let is_right = match (output, step.command) {
            (Output::Copied { at, state }, Some(Command::Snapshot)) => {
                at.index == machine.commit() && *state.0 == *machine.replicated()
            }
            (Output::Saved { at, number }, Some(Command::Save(part))) => {
                let is_stored = machine.snapshot().is_some_and(|stored| stored.at == *at);
                (*at, *number, is_stored) == (part.at, part.number, part.last)
            }
            (
                Output::Refused {
                    request: Request::Snapshot,
                    ..
                },
                _,
            ) => *output == Output::busy(Request::Snapshot),
            (Output::Copied { .. } | Output::Saved { .. } | Output::Unreadable { .. }, _) => false,
            _ => continue,
        };
        step.ensure(is_right, SNAPSHOT_OUTPUTS, || {
            format!(
                "has applied up to {}, and receives {:?}",
                machine.commit(),
                step.command
            )
        })?;
        answers += 1;
    }
    let is_asked = step.command.map(Command::request) == Some(Request::Snapshot);
    step.ensure(answers == u32::from(is_asked), SNAPSHOT_OUTPUTS, || {
        format!("receives {:?}", step.command)
    })
}
