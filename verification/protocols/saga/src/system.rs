//! The nodes: one that carries the saga out, and a participant for each step.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_saga::{End, Next, Part, Saga};

/// Carries the saga out. Its disk stands for the log from which another one would go on.
const COORDINATOR: NodeId = NodeId(1);

/// A node's role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The node that runs the saga.
    Coordinator {
        /// The number of steps of the saga.
        steps: u32,
    },
    /// A node that executes one step.
    Participant {
        /// Whether the participant refuses its step until it receives `MakeRoom`.
        refuses: bool,
    },
}

/// Makes room at a participant that refuses its step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct MakeRoom;

/// A message between the coordinator and a participant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A request to a participant.
    Ask(Next),
    /// The request has succeeded.
    Yes(Next),
    /// The step, or its compensation, has failed.
    No(u32),
}

/// The timer for resending a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Again;

/// A durable change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// The progress of the saga.
    Saga(Saga),
    /// The state of a step, and how often the step and its compensation have taken effect.
    Part(Part, u8, u8),
}

/// The durable state of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Kept {
    pub(crate) saga: Option<Saga>,
    pub(crate) part: Part,
    pub(crate) effects: u8,
    pub(crate) compensations: u8,
}

/// The coordinator or a participant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Node {
    pub(crate) kept: Kept,
    has_room: bool,
    /// The first compensation of a completed step fails.
    pub(crate) compensation_failed: bool,
}

fn participant(step: u32) -> NodeId {
    NodeId(step + 2)
}

/// Whether a saga has come as far as to ask for this, or further: requests may be late.
fn reached(saga: Option<Saga>, asked: Next) -> bool {
    let Some(saga) = saga else {
        return asked == Next::Do(0);
    };
    let place = |next| match next {
        Next::Do(step) => step,
        Next::Undo(step) => 2 * saga.steps() - step,
    };
    match saga.next() {
        Ok(next) => place(asked) <= place(next),
        Err(End::Done) => place(asked) < saga.steps(),
        Err(End::Undone) => true,
    }
}

impl Machine for Node {
    type Config = Role;
    type Command = MakeRoom;
    type Message = Message;
    type Timer = Again;
    type Record = Record;
    type Durable = Kept;
    type Output = End;

    fn apply(kept: &mut Kept, record: &Record) {
        match record {
            Record::Saga(saga) => kept.saga = Some(*saga),
            Record::Part(part, effects, compensations) => {
                (kept.part, kept.effects, kept.compensations) = (*part, *effects, *compensations);
            }
        }
    }

    fn start(role: &Role, kept: &Kept, fx: &mut Effects<Self>) -> Self {
        let mut node = Node {
            kept: kept.clone(),
            has_room: matches!(role, Role::Participant { refuses: false }),
            compensation_failed: false,
        };
        if let Role::Coordinator { steps } = role {
            node.kept.saga.get_or_insert_with(|| Saga::new(*steps));
            node.go_on(fx);
        }
        node
    }

    fn step(&mut self, role: &Role, event: Event<Self>, fx: &mut Effects<Self>) {
        match (role, event) {
            (Role::Coordinator { .. }, Event::Timeout(Again)) => self.go_on(fx),
            (Role::Coordinator { .. }, Event::Receive { message, .. }) => self.hear(message, fx),
            (Role::Participant { .. }, Event::Command(MakeRoom)) => self.has_room = true,
            (
                Role::Participant { .. },
                Event::Receive {
                    from,
                    message: Message::Ask(next),
                },
            ) => {
                let answer = self.serve(next, fx);
                fx.send(from, answer);
            }
            _ => {}
        }
    }

    fn backed(_: NodeId, message: &Message, sender: &Kept) -> bool {
        match *message {
            Message::Ask(next) => reached(sender.saga, next),
            Message::Yes(Next::Do(_)) => sender.part != Part::Open,
            Message::Yes(Next::Undo(_)) => sender.part == Part::Undone,
            Message::No(_) => true,
        }
    }
}

impl Node {
    /// Asks for what comes next.
    fn go_on(&mut self, fx: &mut Effects<Self>) {
        match self.kept.saga.map(|saga| saga.next()) {
            Some(Ok(next)) => {
                let (Next::Do(step) | Next::Undo(step)) = next;
                fx.send(participant(step), Message::Ask(next));
                fx.arm(Again, 5..=10);
            }
            Some(Err(end)) => fx.output(end),
            None => {}
        }
    }

    fn hear(&mut self, message: Message, fx: &mut Effects<Self>) {
        let Some(saga) = &mut self.kept.saga else {
            return;
        };
        let before = *saga;
        match message {
            Message::Yes(next) => saga.succeeded(next),
            Message::No(step) => saga.refused(step),
            Message::Ask(_) => {}
        }
        if *saga != before {
            fx.persist(Record::Saga(*saga));
            self.go_on(fx);
        }
    }

    fn serve(&mut self, next: Next, fx: &mut Effects<Self>) -> Message {
        let Kept {
            part,
            effects,
            compensations,
            ..
        } = &mut self.kept;
        let before = *part;
        let answer = match next {
            Next::Do(step) if *part == Part::Open && !self.has_room => Message::No(step),
            Next::Do(step) => {
                *effects += u8::from(part.ask());
                match part.is_done() {
                    true => Message::Yes(next),
                    false => Message::No(step),
                }
            }
            Next::Undo(step) if part.is_done() && !self.compensation_failed => {
                self.compensation_failed = true;
                Message::No(step)
            }
            Next::Undo(_) => {
                *compensations += u8::from(part.undo());
                Message::Yes(next)
            }
        };
        if *part != before {
            fx.persist(Record::Part(*part, *effects, *compensations));
        }
        answer
    }
}

pub(crate) const fn coordinator() -> NodeId {
    COORDINATOR
}
