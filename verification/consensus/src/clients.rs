//! The clients of the safety model: their operations, the answers that they receive, and the snapshots that they store.

use crate::{Committed, Digits, Limits, Op};
use quorate_machine::{NodeId, Value};
use quorate_replicated::{Command, Outcome, Output, SessionId, Snapshot};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester};

/// The number of the client that requests snapshots, hand-overs and changes of members.
pub const OPERATOR: u8 = u8::MAX;

/// The largest number of operations in a script.
pub(crate) const OPERATIONS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Client {
    session: Option<SessionId>,
    /// The number of operations of its script that it has invoked.
    invoked: usize,
    /// The answers so far; one fewer than `invoked` while an operation is outstanding.
    answers: Vec<u64>,
    /// Whether its outstanding operation has failed because its session expired.
    ended: bool,
}

/// A copy of a node's state that is being written to the node's disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Saving {
    node: NodeId,
    snapshot: Snapshot,
    /// The part that the node is given next.
    next: u64,
}

/// The operations and their answers. This type is not generic, so the tester is compiled once for all protocols.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct History(LinearizabilityTester<u8, Digits>);

impl History {
    fn new() -> Self {
        History(LinearizabilityTester::new(Digits::default()))
    }

    /// Adds an invocation, and returns whether the client had no other operation outstanding.
    fn invoke(&mut self, client: u8, op: Op) -> bool {
        self.0.on_invoke(client, op).is_ok()
    }

    /// Adds an answer, and returns whether the history is linearizable.
    fn answer(&mut self, client: u8, answer: u64) -> bool {
        self.0.on_return(client, answer).is_ok() && self.0.is_consistent()
    }
}

/// All clients, and the history variables of a run. `E` is the type of log entries, and `O` the protocol's own part.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Clients<E, O> {
    clients: Vec<Client>,
    retries: u8,
    history: History,
    pub(crate) linearizable: bool,
    /// Whether a retried command was answered from its session.
    pub(crate) repeated: bool,
    /// Whether all answers to the same request were equal.
    pub(crate) steady: bool,
    pub(crate) expired: bool,
    /// The number of snapshots that were requested.
    pub(crate) snapshots: u8,
    saving: Vec<Saving>,
    /// Whether a snapshot has replaced a node's state.
    pub(crate) installed: bool,
    /// The node that has applied a command in the latest step, although its log has later entries. Only a model that is
    /// [answering early](crate::Model::answering_early) records it.
    pub(crate) applied_early: Option<NodeId>,
    /// The entries that any node has committed.
    pub committed: Committed<E>,
    /// The protocol's own history variables.
    pub observed: O,
}

impl<E: Value, O> Clients<E, O> {
    pub(crate) fn new(sessions: &[Option<SessionId>], committed: Vec<E>, observed: O) -> Self {
        let clients = sessions.iter().map(|session| Client {
            session: *session,
            invoked: 0,
            answers: Vec::new(),
            ended: false,
        });
        Clients {
            clients: clients.collect(),
            retries: 0,
            history: History::new(),
            linearizable: true,
            repeated: false,
            steady: true,
            expired: false,
            snapshots: 0,
            saving: Vec::new(),
            installed: false,
            applied_early: None,
            committed: Committed::new(committed),
            observed,
        }
    }

    /// The commands that clients may submit now, each with its client: the next operation of each script and, within
    /// the limit on retries, any earlier one.
    pub(crate) fn commands<'a>(
        &'a self,
        limits: &'a Limits,
    ) -> impl Iterator<Item = (u8, Command<Digits>)> + 'a {
        let may_retry = self.retries < limits.retries;
        let clients = self.clients.iter().zip(&limits.scripts).enumerate();
        clients.flat_map(move |(slot, (client, script))| {
            let is_idle = client.answers.len() == client.invoked && !client.ended;
            let first = if may_retry { 0 } else { client.invoked };
            (first..client.invoked + usize::from(is_idle)).filter_map(move |number| {
                let id = (slot * OPERATIONS_MAX + number) as u64;
                let command = match *script.get(number)? {
                    Op::Open => Command::Open { nonce: id },
                    Op::Read => Command::Read { id, query: () },
                    Op::Append(digit) => Command::Write {
                        session: client.session?,
                        sequence: number as u64,
                        command: digit,
                    },
                };
                Some((slot as u8, command))
            })
        })
    }

    /// The bounds that keep every client from a new operation, and a waiting one from a retry.
    pub(crate) fn exhausted(&self, limits: &Limits) -> Vec<&'static str> {
        let mut clients = self.clients.iter().zip(&limits.scripts);
        let are_invoked = clients.all(|(client, script)| client.invoked == script.len());
        let waits = self
            .clients
            .iter()
            .any(|one| one.answers.len() < one.invoked);
        let retries = (waits && self.retries >= limits.retries).then_some("retries");
        Vec::from_iter(
            are_invoked
                .then_some("operations")
                .into_iter()
                .chain(retries),
        )
    }

    /// The next part of each snapshot that is being saved, with its node.
    pub(crate) fn parts(&self) -> impl Iterator<Item = (NodeId, Command<Digits>)> {
        self.saving.iter().filter_map(|saving| {
            let part = saving.snapshot.part(saving.next)?;
            Some((saving.node, Command::Save(Box::new(part))))
        })
    }

    /// Records that `client` has submitted `command` to `node`.
    pub(crate) fn requested(
        &mut self,
        limits: &Limits,
        client: u8,
        node: NodeId,
        command: &Command<Digits>,
    ) {
        match command {
            Command::ReadIndex { .. }
            | Command::HandOver { .. }
            | Command::ChangeMembers { .. } => {}
            Command::Snapshot => self.snapshots += 1,
            Command::Save(part) => self.saving.retain_mut(|saving| {
                let is_this = saving.node == node && saving.snapshot.at == part.at;
                saving.next += u64::from(is_this);
                !(is_this && part.last)
            }),
            Command::Open { nonce: id } | Command::Read { id, .. } => {
                self.invoke(limits, client.into(), operation(*id).1);
            }
            Command::Write { sequence, .. } => {
                self.invoke(limits, client.into(), *sequence as usize);
            }
        }
    }

    fn invoke(&mut self, limits: &Limits, client: usize, number: usize) {
        let state = &mut self.clients[client];
        if number < state.invoked {
            self.retries += 1;
            return;
        }
        state.invoked += 1;
        let op = limits.scripts[client][number];
        if op != Op::Open {
            self.linearizable &= self.history.invoke(client as u8, op);
        }
    }

    /// Records an output of node `from`.
    pub(crate) fn output(&mut self, limits: &Limits, from: NodeId, output: &Output<Digits>) {
        match output {
            Output::Copied { at, state } => self.saving.push(Saving {
                node: from,
                snapshot: Snapshot {
                    at: *at,
                    parts: state.0.save(limits.part_bytes),
                },
                next: 0,
            }),
            Output::Installed { .. } => self.installed = true,
            Output::Opened { nonce, session } => {
                if let Some((client, number)) = self.outstanding(*nonce) {
                    self.clients[client].session = Some(*session);
                    self.answer(limits, client, number, 0);
                }
            }
            // A read that is sent again may see more, so only its first answer counts.
            Output::Answered { id, response } => {
                if let Some((client, number)) = self.outstanding(*id) {
                    self.answer(limits, client, number, *response);
                }
            }
            Output::Applied {
                session,
                sequence,
                outcome,
                ..
            } => {
                let mut owners = self.clients.iter();
                if let Some(client) = owners.position(|client| client.session == Some(*session)) {
                    self.applied(limits, client, *sequence as usize, outcome);
                }
            }
            Output::Refused { .. }
            | Output::Confirmed { .. }
            | Output::Became { .. }
            | Output::Saved { .. }
            | Output::Members { .. }
            | Output::Unreadable { .. } => {}
        }
    }

    /// The client and the number of the operation with this id, if it is the next one to be answered.
    fn outstanding(&self, id: u64) -> Option<(usize, usize)> {
        let (client, number) = operation(id);
        (self.clients.get(client)?.answers.len() == number).then_some((client, number))
    }

    fn applied(&mut self, limits: &Limits, client: usize, number: usize, outcome: &Outcome<u64>) {
        match outcome {
            Outcome::Applied(answer) => self.answer(limits, client, number, *answer),
            Outcome::Repeated(answer) => {
                self.repeated = true;
                self.answer(limits, client, number, *answer);
            }
            Outcome::Superseded => {}
            Outcome::Expired => {
                self.expired = true;
                let state = &mut self.clients[client];
                state.ended |= number == state.answers.len();
            }
        }
    }

    fn answer(&mut self, limits: &Limits, client: usize, number: usize, answer: u64) {
        let state = &mut self.clients[client];
        if let Some(earlier) = state.answers.get(number) {
            self.steady &= *earlier == answer;
            return;
        }
        if number != state.answers.len() || number >= state.invoked || state.ended {
            return;
        }
        state.answers.push(answer);
        if limits.scripts[client][number] != Op::Open {
            self.linearizable &= self.history.answer(client as u8, answer);
        }
    }

    /// Whether every operation of every script is answered.
    pub(crate) fn are_done(&self, limits: &Limits) -> bool {
        let mut clients = self.clients.iter().zip(&limits.scripts);
        clients.all(|(client, script)| client.answers.len() == script.len())
    }

    /// Whether a read was answered that saw a write.
    pub(crate) fn have_read(&self, limits: &Limits) -> bool {
        let clients = self.clients.iter().zip(&limits.scripts);
        let mut answers = clients.flat_map(|(client, script)| script.iter().zip(&client.answers));
        answers.any(|(op, answer)| *op == Op::Read && *answer > 0)
    }

    /// The operations that were invoked, with their answers, in one line.
    pub(crate) fn display(&self, limits: &Limits) -> String {
        let clients = self.clients.iter().zip(&limits.scripts).enumerate();
        let invoked = clients.flat_map(|(slot, (client, script))| {
            let ops = script.iter().take(client.invoked).enumerate();
            ops.map(move |(number, op)| {
                let op = match op {
                    Op::Open => "open a session".to_owned(),
                    Op::Append(digit) => format!("append {digit}"),
                    Op::Read => "read".to_owned(),
                };
                let answer = match client.answers.get(number) {
                    Some(answer) => answer.to_string(),
                    None if client.ended => "session expired".to_owned(),
                    None => "no answer yet".to_owned(),
                };
                format!("client {slot}: {op} → {answer}")
            })
        });
        Vec::from_iter(invoked).join(" · ")
    }
}

/// The client and the number of the operation that has this id.
fn operation(id: u64) -> (usize, usize) {
    (id as usize / OPERATIONS_MAX, id as usize % OPERATIONS_MAX)
}
