//! Compares the outputs of each step with the node's accessors, and with the outputs of the other nodes.
//!
//! An output may wait for a sync while the node takes further steps. It is judged with the step that *emitted* it, so the
//! outputs of a step are those that it released at once, and those that it added to the node's gate.
//!
//! A user's `Subject` that wraps a `Group` may forward only some of its methods. So a check that needs the commands or the
//! messages of the steps begins only when the first one is observed.

use super::Ledger;
use super::reads::ReadOrder;
use super::requests::{Accepted, Submissions};
use super::sessions::Sessions;
use super::snapshots::Snapshots;
use crate::inspect::{is_leader, waiting_outputs};
use crate::properties::{
    BECAME, CONTENTS, KNOWN_LEADER, LEADER_LOG, PROGRESS, REPORTED, SNAPSHOT_OUTPUTS,
};
use quorate_machine::NodeId;
use quorate_replicated::{
    Command, Config, Consensus, Contents, EntryProgress, Index, Output, Payload, Position, Request,
    RoleName, Term,
};
use quorate_simulator::{Happened, View, Violation};
use std::collections::{BTreeMap, BTreeSet};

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
    /// The contents of the message that the step handles, if it handles one.
    pub(super) contents: Option<Contents>,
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

/// The accessors for a message, and its receiver before the step.
struct Received {
    contents: Contents,
    progress: Option<EntryProgress>,
    was_leader: bool,
    commit: Index,
    last_index: Index,
}

/// A summary of a node's inputs and outputs since its start.
#[derive(Default)]
struct Node {
    /// The latest `Became`, or the accessors at the start.
    status: Option<Status>,
    /// The index up to which entries are reported, or covered by an installed snapshot.
    reported: Index,
    /// The number of outputs in the gate after the previous event.
    held: usize,
    /// The command of the step in progress.
    command: Option<Command<Ledger>>,
    /// The message of the step in progress.
    received: Option<Received>,
    accepted: Accepted,
    snapshots: Snapshots,
}

/// The outputs of all nodes in one run.
pub(super) struct Outputs {
    is_strict: bool,
    sees_commands: bool,
    sees_messages: bool,
    nodes: Vec<Node>,
    /// Whether the event in progress is a step or a start, whose outputs are collected in `emitted`.
    is_stepping: bool,
    emitted: Vec<Output<Ledger>>,
    /// The nodes that have led, each with its term.
    leaders: BTreeSet<(Term, NodeId)>,
    /// The highest index that a node has applied in each term.
    applied: BTreeMap<Term, Index>,
    /// The highest index that a message has reported as committed.
    announced: Index,
    sessions: Sessions,
    reads: ReadOrder,
    submissions: Submissions,
}

impl Outputs {
    pub(super) fn new(nodes: usize, is_strict: bool) -> Self {
        Outputs {
            is_strict,
            sees_commands: false,
            sees_messages: false,
            nodes: (0..nodes).map(|_| Node::default()).collect(),
            is_stepping: false,
            emitted: Vec::new(),
            leaders: BTreeSet::new(),
            applied: BTreeMap::new(),
            announced: Index(0),
            sessions: Sessions::default(),
            reads: ReadOrder::new(nodes),
            submissions: Submissions::new(is_strict),
        }
    }

    /// Notes the command that `node` is about to step.
    pub(super) fn commanded(&mut self, node: usize, command: &Command<Ledger>) {
        self.sees_commands = true;
        self.submissions.submitted(command.request());
        if let Request::Read { id } = command.request() {
            self.reads.submitted(id);
        }
        self.nodes[node].command = Some(command.clone());
    }

    /// Notes the message that `node`, which is `machine`, is about to step.
    pub(super) fn receives<M: Consensus<Ledger>>(
        &mut self,
        node: usize,
        machine: &M,
        message: &M::Message,
    ) {
        self.sees_messages = true;
        self.nodes[node].received = Some(Received {
            contents: M::contents(message),
            progress: machine.progress_in(message),
            was_leader: is_leader(machine),
            commit: machine.commit(),
            last_index: machine.last_index(),
        });
    }

    /// Notes an event of `node`, before its outputs are released.
    pub(super) fn happened<M>(&mut self, view: View<'_, M>, node: usize, what: Happened)
    where
        M: Consensus<Ledger>,
    {
        self.emitted.clear();
        self.is_stepping = matches!(what, Happened::Started | Happened::Stepped);
        if what == Happened::Started {
            self.reads.started(node);
            self.nodes[node] = Node {
                status: view.machine(node).map(status),
                ..Node::default()
            };
        }
    }

    /// Checks an output that reaches an application.
    pub(super) fn released(
        &mut self,
        node: usize,
        output: &Output<Ledger>,
    ) -> Result<(), Violation> {
        if self.is_stepping {
            self.emitted.push(output.clone());
        }
        if !self.sees_commands {
            return Ok(());
        }
        if self.is_strict {
            self.reads.released(node, output)?;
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
        let held = std::mem::replace(&mut self.nodes[node].held, waiting_outputs(host).count());
        if !std::mem::take(&mut self.is_stepping) {
            return Ok(());
        }
        let mut outputs = std::mem::take(&mut self.emitted);
        outputs.extend(waiting_outputs(host).skip(held).cloned());
        let command = self.nodes[node].command.take();
        let received = self.nodes[node].received.take();
        let step = Step {
            contents: received.as_ref().map(|received| received.contents),
            config,
            machine: &host.machine,
            command: command.as_ref(),
            outputs: &outputs,
        };
        if self.is_strict {
            self.check_status(node, &step)?;
            self.check_entries(node, &step)?;
            self.check_last_index(&step)?;
            if let Some(received) = received {
                check_contents(&step, &received)?;
                self.check_progress(&step, &received)?;
            }
            if self.sees_commands && self.sees_messages {
                self.nodes[node].snapshots.check(&step)?;
            }
            if self.sees_commands {
                self.nodes[node].accepted.check(&step, is_calm)?;
            }
        }
        outputs.clear();
        self.emitted = outputs;
        Ok(())
    }

    /// Checks an idle `leader`, which has committed its whole log, up to `commit`.
    pub(super) fn check_idle(&self, leader: usize, commit: Index) -> Result<(), Violation> {
        Violation::unless(self.announced <= commit, PROGRESS, || {
            format!(
                "a message has reported {} as committed, and the log ends at {commit}",
                self.announced
            )
        })?;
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
                step.ensure(is_change, BECAME, || {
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
            leader.is_none_or(has_led)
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
                Output::Opened { session, .. } => Index(session.0),
                _ => continue,
            };
            let is_next = next_to_report(step.machine, reported) == Some(index);
            let payload = step.machine.payload(index);
            let is_right = is_next && payload.is_some_and(|payload| reports(output, payload));
            step.ensure(is_right, REPORTED, || {
                format!("has reported up to {reported}, and has {payload:?} at {index}")
            })?;
            reported = index;
            self.sessions.check(step.config, index, output)?;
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

    fn check_last_index<M: Consensus<Ledger>>(
        &mut self,
        step: &Step<'_, M>,
    ) -> Result<(), Violation> {
        let machine = step.machine;
        let (term, last) = (machine.term(), machine.last_index());
        let highest = self.applied.entry(term).or_default();
        *highest = machine.commit().max(*highest);
        let is_election = |output: &Output<Ledger>| {
            matches!(
                output,
                Output::Became {
                    role: RoleName::Leader,
                    ..
                }
            )
        };
        let needed = if step.outputs.iter().any(is_election) {
            let earlier = self.applied.range(..=term);
            earlier.map(|(_, index)| *index).max().unwrap_or_default()
        } else if is_leader(machine) {
            *highest
        } else {
            machine.commit()
        };
        step.ensure(last >= needed, LEADER_LOG, || {
            format!("has a log up to {last}, and {needed} is applied")
        })
    }

    /// Checks `progress_in`: a leader commits after a report of durable entries, and a follower after one of committed ones.
    fn check_progress<M: Consensus<Ledger>>(
        &mut self,
        step: &Step<'_, M>,
        received: &Received,
    ) -> Result<(), Violation> {
        let progress = received.progress;
        if let Some(EntryProgress::Committed(index)) = progress {
            self.announced = self.announced.max(index);
        }
        let is_right = match progress {
            _ if step.machine.commit() == received.commit => true,
            Some(EntryProgress::Durable(_)) => is_leader(step.machine),
            Some(EntryProgress::Committed(_)) => !is_leader(step.machine),
            // A snapshot raises the commit index too, and a protocol need not implement the accessor.
            _ => matches!(received.contents, Contents::Snapshot(_)) || self.announced == Index(0),
        };
        step.ensure(is_right, PROGRESS, || {
            format!(
                "commits {} after a message with {progress:?}",
                step.machine.commit()
            )
        })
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
        let last = self.sessions.last_use(at.index);
        let expected = last.unwrap_or(step.config.genesis.latest());
        step.ensure(applied == expected, SNAPSHOT_OUTPUTS, || {
            format!("installs a snapshot in which {expected} is the last entry of a session")
        })
    }
}

/// Checks that a message adds no more to a follower's state than `contents` says.
fn check_contents<M: Consensus<Ledger>>(
    step: &Step<'_, M>,
    received: &Received,
) -> Result<(), Violation> {
    let installed = step.outputs.iter().find_map(|output| match output {
        Output::Installed { at, .. } => Some(at.index),
        _ => None,
    });
    let has_grown = step.machine.last_index() > received.last_index;
    let is_follower = !received.was_leader && !is_leader(step.machine);
    let is_right = match installed {
        Some(index) => received.contents == Contents::Snapshot(index),
        None => !(has_grown && is_follower) || received.contents == Contents::Entries,
    };
    step.ensure(is_right || !M::HAS_CONTENTS, CONTENTS, || {
        let (before, after) = (received.last_index, step.machine.last_index());
        format!(
            "extends its log from {before} to {after} by {:?}",
            received.contents
        )
    })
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
