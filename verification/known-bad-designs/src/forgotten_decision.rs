//! Two-phase commit as it is often sketched: the coordinator keeps its decision in memory, and treats a commit round
//! with a missing acknowledgement as a failure of the transaction.
//!
//! The first mistake is found in a crash. A restarted coordinator knows of nothing, tells the participant that asks to
//! abort, and the other has long committed. The second needs no crash at all: a lost acknowledgement, and the caller is
//! told that nothing has happened. The remedy is one durable record before anybody is told to commit, and to repeat the
//! commit round, since it cannot fail any more. (Bernstein, Hadzilacos and Goodman, 1987, chapter 7.)

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario, State};
use std::collections::BTreeSet;

/// The property violated by keeping the decision only in memory.
pub const AGREE: &str = "both participants come to the same decision";
/// The property violated by treating an unacknowledged commit as a failure.
pub const TRUTH: &str = "a transaction that is reported as failed is committed nowhere";

const IN_MEMORY: &str = "Two-phase commit: n1 coordinates, n2 and n3 take part. The mistake: the coordinator does not write its \
     decision to its disk, so after a crash it answers “abort” to a participant that asks, while the other has committed (Bernstein, \
     Hadzilacos and Goodman, 1987, chapter 7). Look at the crash of n1.";

const TAKEN_FOR_FAILURE: &str = "Two-phase commit: n1 coordinates, n2 and n3 take part. The mistake: when a participant does not \
     acknowledge the commit in time, the coordinator reports a failure, although a commit cannot fail any more (Bernstein, Hadzilacos \
     and Goodman, 1987, chapter 7). Look at the last timer of n1.";

const COORDINATOR: NodeId = NodeId(1);
const PARTICIPANTS: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// The setup of a node: its identifier, and which mistakes the coordinator makes.
#[derive(Clone, Copy, Debug)]
pub struct Manner {
    id: NodeId,
    /// It writes its decision down before it tells anybody.
    durable: bool,
    /// It does not take silence in the commit round for a failure.
    never_gives_up: bool,
}

/// The state of the coordinator or of a participant in the only transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    stage: Stage,
    /// The coordinator's: the participants that have answered.
    answered: BTreeSet<NodeId>,
}

/// The stage of the transaction at a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Stage {
    /// Nothing has begun, or, at a restarted coordinator, nothing is known.
    #[default]
    Idle,
    /// Votes are awaited, or a participant has voted yes.
    Voting,
    /// The transaction is committed.
    Committed,
    /// The transaction is aborted.
    Aborted,
}

/// A message between the coordinator and a participant.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// The coordinator asks for votes.
    Prepare,
    /// A participant votes yes, or, if it does so again, asks for the decision.
    VoteYes,
    /// The decision to commit.
    Commit,
    /// The decision to abort.
    Abort,
    /// A participant has committed.
    Committed,
}

/// The only command.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct BeginTransaction;

/// The only timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct AnswerOverdue;

/// The answer to the caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Report {
    /// The transaction is committed.
    Succeeded,
    /// The transaction has had no effect.
    Failed,
}

impl Machine for Node {
    type Config = Manner;
    type Command = BeginTransaction;
    type Message = Message;
    type Timer = AnswerOverdue;
    type Record = Stage;
    type Durable = Stage;
    type Output = Report;

    fn apply(durable: &mut Stage, record: &Stage) {
        *durable = *record;
    }

    fn start(manner: &Manner, durable: &Stage, fx: &mut Effects<Self>) -> Self {
        if *durable == Stage::Voting && manner.id != COORDINATOR {
            fx.arm(AnswerOverdue, 1..=1);
        }
        Node {
            stage: *durable,
            answered: BTreeSet::new(),
        }
    }

    fn step(&mut self, manner: &Manner, event: Event<Self>, fx: &mut Effects<Self>) {
        let coordinates = manner.id == COORDINATOR;
        match event {
            Event::Command(BeginTransaction) if coordinates && self.stage == Stage::Idle => {
                self.stage = Stage::Voting;
                fx.arm(AnswerOverdue, 1..=1);
                for node in PARTICIPANTS {
                    fx.send(node, Message::Prepare);
                }
            }
            Event::Command(BeginTransaction) => {}
            Event::Receive { from, message } if coordinates => {
                self.coordinate(manner, from, &message, fx);
            }
            Event::Receive { message, .. } => self.take_part(&message, fx),
            Event::Timeout(AnswerOverdue) if coordinates => self.on_answer_overdue(manner, fx),
            Event::Timeout(AnswerOverdue) => {
                if self.stage == Stage::Voting {
                    fx.send(COORDINATOR, Message::VoteYes);
                    fx.arm(AnswerOverdue, 1..=1);
                }
            }
        }
    }

    fn backed(_: NodeId, message: &Message, sender: &Stage) -> bool {
        match message {
            Message::VoteYes | Message::Committed => *sender != Stage::Idle,
            // Whether anything stands behind a decision is the question here.
            Message::Prepare | Message::Commit | Message::Abort => true,
        }
    }
}

impl Node {
    fn coordinate(
        &mut self,
        manner: &Manner,
        from: NodeId,
        message: &Message,
        fx: &mut Effects<Self>,
    ) {
        match (message, self.stage) {
            (Message::VoteYes, Stage::Voting) => {
                self.answered.insert(from);
                if self.answered.len() == PARTICIPANTS.len() {
                    self.answered.clear();
                    self.stage = Stage::Committed;
                    if manner.durable {
                        fx.persist(Stage::Committed);
                    }
                    for node in PARTICIPANTS {
                        fx.send(node, Message::Commit);
                    }
                    if manner.never_gives_up {
                        fx.disarm(AnswerOverdue);
                    } else {
                        fx.arm(AnswerOverdue, 1..=1);
                    }
                }
            }
            // Asked again.
            (Message::VoteYes, stage) => {
                let decision = match stage {
                    Stage::Committed => Message::Commit,
                    _ => Message::Abort,
                };
                fx.send(from, decision);
            }
            // One who has done it is enough to know, and all are wanted by those who take the others for lost.
            (Message::Committed, Stage::Committed) => {
                self.answered.insert(from);
                let enough = if manner.never_gives_up {
                    1
                } else {
                    PARTICIPANTS.len()
                };
                if self.answered.len() == enough {
                    fx.disarm(AnswerOverdue);
                    fx.output(Report::Succeeded);
                }
            }
            _ => {}
        }
    }

    fn take_part(&mut self, message: &Message, fx: &mut Effects<Self>) {
        match (message, self.stage) {
            (Message::Prepare, Stage::Idle) => {
                self.stage = Stage::Voting;
                fx.persist(Stage::Voting);
                fx.send(COORDINATOR, Message::VoteYes);
                fx.arm(AnswerOverdue, 1..=1);
            }
            (Message::Commit, Stage::Voting) => {
                self.decide(Stage::Committed, fx);
                fx.send(COORDINATOR, Message::Committed);
            }
            (Message::Abort, Stage::Voting) => self.decide(Stage::Aborted, fx),
            _ => {}
        }
    }

    fn decide(&mut self, decision: Stage, fx: &mut Effects<Self>) {
        self.stage = decision;
        fx.persist(decision);
        fx.disarm(AnswerOverdue);
    }

    fn on_answer_overdue(&mut self, manner: &Manner, fx: &mut Effects<Self>) {
        match self.stage {
            Stage::Voting => {
                self.stage = Stage::Aborted;
                fx.output(Report::Failed);
                for node in PARTICIPANTS {
                    fx.send(node, Message::Abort);
                }
            }
            Stage::Committed if !manner.never_gives_up => fx.output(Report::Failed),
            _ => {}
        }
    }
}

/// Whether a participant's disk says that it has come so far.
fn at(state: &State<Scenario<Node>>, stage: Stage) -> bool {
    let participants = state.nodes().skip(1);
    let mut disks = participants.map(|node| *node.durable());
    disks.any(|disk| disk == stage)
}

/// A transaction of two participants. With `durable`, the coordinator persists its decision; with `never_gives_up`, it never
/// reports a commit round as failed.
pub fn scenario(durable: bool, never_gives_up: bool) -> Scenario<Node> {
    let name = match (durable, never_gives_up) {
        (true, true) => "a durable decision that is reported correctly",
        (false, _) => "a decision in memory",
        (true, false) => "a commit timeout reported as a failure",
    };
    let manner = move |id, _: &[NodeId]| Manner {
        id,
        durable,
        never_gives_up,
    };
    Scenario::new(name, 3, manner)
        .bounds(Bounds {
            unsynced: 1,
            in_flight: 3,
            duplications: 0,
            ..Bounds::default()
        })
        .client([BeginTransaction])
        .always(AGREE, |state| {
            !(at(state, Stage::Committed) && at(state, Stage::Aborted))
        })
        .always(TRUTH, |state| {
            let failed = state
                .clients()
                .outputs()
                .any(|report| *report == Report::Failed);
            !(failed && at(state, Stage::Committed))
        })
        .sometimes("both commit", |state| {
            let participants = state.nodes().skip(1);
            let mut disks = participants.map(|node| *node.durable());
            disks.all(|disk| disk == Stage::Committed)
        })
}

/// The design that keeps the decision only in memory.
pub fn in_memory() -> Explained<KnownBadDesign<Scenario<Node>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(false, true),
            breaks: AGREE,
        },
        description: IN_MEMORY,
    }
}

/// The design that reports a failure if a participant does not acknowledge the commit.
pub fn taken_for_failure() -> Explained<KnownBadDesign<Scenario<Node>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(true, false),
            breaks: TRUTH,
        },
        description: TAKEN_FOR_FAILURE,
    }
}
