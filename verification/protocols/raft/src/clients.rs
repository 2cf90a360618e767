//! The clients of the Raft model: their operations and the observed results.

use super::RaftModel;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use quorate_machine::NodeId;
use quorate_model::{Request, State};
use quorate_raft::invariants::History;
use quorate_raft::{Command, Index, Raft, SessionId, Snapshot, SnapshotFormat, StateMachine};
use stateright::semantics::{ConsistencyTester, LinearizabilityTester, SequentialSpec};

/// The replicated object: a list of digits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Digits(pub(super) u64);

impl Digits {
    fn with(&self, digit: u8) -> u64 {
        self.0.wrapping_mul(10).wrapping_add(u64::from(digit))
    }
}

impl StateMachine for Digits {
    type Command = u8;
    type Query = ();
    type Response = u64;

    fn apply(&mut self, _: Index, digit: &u8) -> u64 {
        self.0 = self.with(*digit);
        self.0
    }

    fn query(&self, (): &()) -> u64 {
        self.0
    }

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |digits, out| save(&digits.0, out),
            load: |bytes| bytes.try_get_u64_le().ok().map(Digits),
            save_response: save,
            load_response: load,
        })
    }
}

fn save(number: &u64, out: &mut BytesMut) {
    out.put_u64_le(*number);
}

fn load(mut bytes: Bytes) -> Option<u64> {
    bytes.try_get_u64_le().ok()
}

/// A client operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Open a session.
    Open,
    /// Append a digit.
    Append(u8),
    /// Read all digits.
    Read,
}

impl SequentialSpec for Digits {
    type Op = Op;
    type Ret = u64;

    fn invoke(&mut self, op: &Op) -> u64 {
        if let Op::Append(digit) = op {
            self.0 = self.with(*digit);
        }
        self.0
    }
}

/// One client.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Client {
    pub(super) session: Option<SessionId>,
    /// How many operations of its script it has invoked.
    pub(super) invoked: usize,
    /// The answers so far; one less than `invoked` while an operation is outstanding.
    pub(super) answers: Vec<u64>,
    /// Whether its outstanding operation has come to nothing: its session expired.
    pub(super) ended: bool,
}

/// A copy of a node's state on its way to the node's disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Saving {
    pub(super) node: NodeId,
    pub(super) snapshot: Snapshot,
    /// The part that the node is given next.
    pub(super) next: u64,
}

/// All clients, and the observations that must never change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Clients {
    pub(super) clients: Vec<Client>,
    pub(super) retries: u8,
    pub(super) history: LinearizabilityTester<u8, Digits>,
    pub(super) linearizable: bool,
    /// Whether a command that was sent again was answered as before.
    pub(super) repeated: bool,
    /// Whether every answer to the same request was the same.
    pub(super) steady: bool,
    pub(super) expired: bool,
    pub(super) past: History<u8>,
    /// Requests to leaders to hand over.
    pub(super) hand_overs: u8,
    /// The number of changes of members that were asked for.
    pub(super) changes: u8,
    /// Members that have not taken a step since they were added.
    pub(super) silent: Vec<NodeId>,
    /// Whether a leader has gone on because nobody took over in time.
    pub(super) went_on: bool,
    /// Snapshots that were begun.
    pub(super) snapshots: u8,
    pub(super) saving: Vec<Saving>,
    /// Whether a node has taken over a leader's snapshot.
    pub(super) installed: bool,
}

impl RaftModel {
    /// The operation of `client` that a request names by its number.
    pub(super) fn op(&self, client: usize, number: usize) -> Option<Op> {
        self.scripts.get(client)?.get(number).copied()
    }

    /// The command by which `client` asks for its operation `number`.
    fn command(&self, client: usize, state: &Client, number: usize) -> Option<Command<Digits>> {
        let token = token(client, number);
        Some(match self.op(client, number)? {
            Op::Open => Command::Open { nonce: token },
            Op::Read => Command::Read {
                id: token,
                query: (),
            },
            Op::Append(digit) => Command::Write {
                session: state.session?,
                sequence: number as u64,
                command: digit,
            },
        })
    }

    /// The operations that clients may ask of the leaders now: the next of each script, and, within `retries`, any
    /// earlier one again.
    pub(super) fn operations(&self, state: &State<Self>, out: &mut Vec<Request<Raft<Digits>>>) {
        let clients = state.clients();
        let nodes = self.nodes.iter().zip(state.nodes());
        let leaders = nodes.filter(|(_, node)| node.machine().is_some_and(Raft::is_leader));
        for (&node, _) in leaders {
            for (slot, client) in clients.clients.iter().enumerate() {
                let idle = client.answers.len() == client.invoked && !client.ended;
                let again = clients.retries < self.limits.retries;
                let first = if again { 0 } else { client.invoked };
                let last = client.invoked + usize::from(idle);
                let numbers = (first..last).filter_map(|n| self.command(slot, client, n));
                out.extend(numbers.map(|command| Request {
                    client: slot as u8,
                    node,
                    command,
                }));
            }
        }
    }

    /// `client` invokes its operation `number`, maybe again.
    pub(super) fn invoke(&self, clients: &mut Clients, client: usize, number: usize) {
        let state = &mut clients.clients[client];
        if number < state.invoked {
            clients.retries += 1;
            return;
        }
        state.invoked += 1;
        if let Some(op) = self.op(client, number)
            && op != Op::Open
        {
            let invoked = clients.history.on_invoke(client as u8, op);
            clients.linearizable &= invoked.is_ok();
        }
    }

    /// Whether a read was answered that saw a write.
    pub(super) fn has_read(&self, state: &State<Self>) -> bool {
        let clients = state.clients().clients.iter().zip(&self.scripts);
        clients.into_iter().any(|(client, script)| {
            let answers = client.answers.iter().zip(script);
            answers
                .into_iter()
                .any(|(answer, op)| *op == Op::Read && *answer > 0)
        })
    }

    /// The client that has this session.
    pub(super) fn by_session(&self, clients: &Clients, session: SessionId) -> Option<usize> {
        let mut owners = clients.clients.iter();
        owners.position(|client| client.session == Some(session))
    }

    /// `client` hears `answer` to its operation `number`.
    pub(super) fn answer(&self, clients: &mut Clients, client: usize, number: usize, answer: u64) {
        let state = &mut clients.clients[client];
        if let Some(earlier) = state.answers.get(number) {
            clients.steady &= *earlier == answer;
            return;
        }
        if number != state.answers.len() || number >= state.invoked || state.ended {
            return;
        }
        state.answers.push(answer);
        if self.op(client, number) != Some(Op::Open) {
            let returned = clients.history.on_return(client as u8, answer);
            clients.linearizable &= returned.is_ok() && clients.history.is_consistent();
        }
    }
}

/// Names an operation; small, and unambiguous.
fn token(client: usize, number: usize) -> u64 {
    (client * 16 + number) as u64
}

/// The client and the number of an operation, by its name.
pub(super) fn untoken(token: u64) -> (usize, usize) {
    (token as usize / 16, token as usize % 16)
}
