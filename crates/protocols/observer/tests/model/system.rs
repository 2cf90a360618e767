//! The nodes of the model: the production observer, and members that answer it with the production [`Source`].
//!
//! Consensus is abstracted to what all protocols guarantee. One log is chosen in advance. Each member learns at its own
//! pace that its entries are committed, holds a wrong entry after them, and may replace them by a snapshot.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_observer::{Config, Message, Observer, Silence, Source};
use quorate_replicated::{
    Index, Output, Payload, Position, Replicated, SessionId, Snapshot, SnapshotFormat,
    StateMachine, Term,
};

/// The digits that were written, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Digits(Vec<u8>);

impl StateMachine for Digits {
    type Command = u8;
    type Query = ();
    type Response = ();

    fn apply(&mut self, _: Index, digit: &u8) {
        self.0.push(*digit);
    }

    fn query(&self, (): &()) {}

    fn snapshots() -> Option<SnapshotFormat<Self>> {
        Some(SnapshotFormat {
            save: |digits, out| out.extend_from_slice(&digits.0),
            load: |bytes| Some(Digits(bytes.copy_to_bytes(bytes.remaining()).to_vec())),
            save_response: |(), _| {},
            load_response: |_| Some(()),
        })
    }
}

/// The index of the last entry of the chosen log.
pub(crate) const LAST: Index = Index(3);

fn write(index: Index, digit: u8) -> Payload<u8> {
    Payload::Write {
        session: SessionId(1),
        sequence: index.0,
        command: digit,
    }
}

/// The entry that is committed at `index`.
fn chosen(index: Index) -> Payload<u8> {
    match index.0 {
        1 => Payload::Open { nonce: 0, limit: 1 },
        digit => write(index, digit as u8),
    }
}

/// The state after the chosen entries up to `last`.
pub(crate) fn state_at(last: Index) -> Replicated<Digits> {
    let mut state = Replicated::new(Digits::default());
    for index in (1..=last.0).map(Index) {
        state.execute(index, &chosen(index));
    }
    state
}

/// A member's progress, all of which is durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Member {
    pub(crate) committed: Index,
    pub(crate) snapshot: Index,
}

impl Member {
    /// The snapshot in two parts. Each member splits it at another byte.
    fn snapshot(self, id: NodeId) -> Snapshot {
        let mut rest = state_at(self.snapshot).save(usize::MAX).remove(0);
        let (term, index) = (Term(1), self.snapshot);
        Snapshot {
            at: Position { term, index },
            parts: vec![rest.split_to(id.0 as usize), rest],
        }
    }

    fn payload(self, index: Index) -> Option<Payload<u8>> {
        if index <= self.snapshot || index > self.committed.next() {
            return None;
        }
        // A deposed leader has left its own entry after the committed ones.
        Some(match index <= self.committed {
            true => chosen(index),
            false => write(index, 9),
        })
    }
}

/// The configuration of a node.
pub(crate) enum Role {
    Observer(Config<Digits>),
    Member {
        id: NodeId,
        /// The progress at the first start.
        first: Member,
        has_leader: bool,
    },
}

/// A step of a member's consensus protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Progress {
    Commit,
    TakeSnapshot,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Node {
    Observer(Observer<Digits>),
    Member(Member),
}

impl Node {
    fn observe(fx: &mut Effects<Self>, mut own: Effects<Observer<Digits>>) {
        let unreadable = |output| matches!(output, Output::Unreadable { .. });
        fx.enclose(
            &mut own,
            |()| None,
            |message| message,
            |timer| timer,
            unreadable,
        );
    }
}

impl Machine for Node {
    type Config = Role;
    type Command = Progress;
    type Message = Message<u8>;
    type Timer = Silence;
    type Record = Option<Member>;
    type Durable = Option<Member>;
    /// Whether the observer's output reports a snapshot that it could not load.
    type Output = bool;

    fn apply(durable: &mut Option<Member>, record: &Option<Member>) {
        *durable = *record;
    }

    fn start(role: &Role, durable: &Option<Member>, fx: &mut Effects<Self>) -> Self {
        match role {
            Role::Member { first, .. } => Node::Member(durable.unwrap_or(*first)),
            Role::Observer(config) => {
                let mut own = Effects::new();
                let observer = Observer::start(config, &(), &mut own);
                Self::observe(fx, own);
                Node::Observer(observer)
            }
        }
    }

    fn step(&mut self, role: &Role, event: Event<Self>, fx: &mut Effects<Self>) {
        match (self, role) {
            (Node::Observer(observer), Role::Observer(config)) => {
                let event = match event {
                    Event::Receive { from, message } => Event::Receive { from, message },
                    Event::Timeout(timer) => Event::Timeout(timer),
                    Event::Command(_) => return,
                };
                let mut own = Effects::new();
                observer.step(config, event, &mut own);
                Self::observe(fx, own);
            }
            (Node::Member(member), Role::Member { id, has_leader, .. }) => match event {
                Event::Command(progress) => {
                    match progress {
                        Progress::Commit => member.committed = member.committed.next(),
                        Progress::TakeSnapshot => member.snapshot = member.committed,
                    }
                    fx.persist(Some(*member));
                }
                Event::Receive {
                    from,
                    message: Message::Pull(pull),
                } => {
                    let source = Source {
                        committed: member.committed,
                        snapshot: Some(&member.snapshot(*id)),
                        payload: &|index| member.payload(index),
                        has_leader: *has_leader,
                        batch_entries: 2,
                        batch_bytes: 2,
                        size_bytes: |_| 1,
                    };
                    if let Some(answer) = source.answer(pull) {
                        fx.send(from, answer);
                    }
                }
                _ => {}
            },
            _ => unreachable!("a node keeps its role"),
        }
    }

    fn backed(_: NodeId, _: &Message<u8>, _: &Option<Member>) -> bool {
        true
    }
}
