//! A ZAB leader that is chosen without comparing last zxids.
//!
//! Synchronization replaces a follower's history by that of the new leader. That is safe only if the leader has every
//! committed transaction, which it has if no member of its majority has a higher last zxid. Any other rule, such as the
//! first member to ask, can choose the one member that has missed a commit.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario};

/// The property that the design violates.
pub const NOT_LOST: &str = "a committed transaction is never lost";

const DESCRIPTION: &str = "n1 leads epoch 1 and commits a transaction with one follower. The mistake: members support the first \
     that asks to lead epoch 2, without comparing last zxids. Look at the new leader, whose history is empty, and at the \
     member that has the committed transaction and discards it to synchronize.";

/// The established leader of epoch 1.
const FIRST_LEADER: NodeId = NodeId(1);

/// The setup of a member.
#[derive(Clone, Debug)]
pub struct Setup {
    me: NodeId,
    others: Vec<NodeId>,
    /// Whether a member refuses a prospective leader with a lower last zxid than its own.
    compares: bool,
}

/// The epoch and the counter of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Zxid(u8, u8);

/// A member, all of which is durable. A history has at most one transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Member {
    has_accepted_epoch_2: bool,
    last: Option<Zxid>,
}

/// A request to a member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// A client submits a transaction.
    Write,
    /// The member suspects the first leader, and asks to lead epoch 2.
    Lead,
}

/// A message between members.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// The first leader proposes a transaction.
    Propose(Zxid),
    /// The sender has stored the transaction.
    Ack(Zxid),
    /// The sender asks to lead epoch 2, and has this last zxid.
    NewEpoch(Option<Zxid>),
    /// The sender supports the receiver.
    AckEpoch,
    /// The receiver is to replace its history by this one.
    NewLeader(Option<Zxid>),
    /// The sender has the new leader's history.
    AckLeader,
}

/// A decision of a leader and one follower, which are a majority.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Output {
    /// The transaction is committed.
    Committed(Zxid),
    /// Epoch 2 begins with this history.
    Established(Option<Zxid>),
}

impl Machine for Member {
    type Config = Setup;
    type Command = Command;
    type Message = Message;
    type Timer = ();
    type Record = Member;
    type Durable = Member;
    type Output = Output;

    fn apply(disk: &mut Member, record: &Member) {
        *disk = *record;
    }

    fn start(_: &Setup, disk: &Member, _: &mut Effects<Self>) -> Self {
        *disk
    }

    fn step(&mut self, setup: &Setup, event: Event<Self>, fx: &mut Effects<Self>) {
        let is_in_epoch_1 = !self.has_accepted_epoch_2;
        let (receivers, message) = match event {
            Event::Command(Command::Write) if is_in_epoch_1 && setup.me == FIRST_LEADER => {
                self.last = Some(Zxid(1, 1));
                (setup.others.clone(), Message::Propose(Zxid(1, 1)))
            }
            Event::Command(Command::Lead) if is_in_epoch_1 => {
                self.has_accepted_epoch_2 = true;
                (setup.others.clone(), Message::NewEpoch(self.last))
            }
            Event::Receive { from, message } => match message {
                Message::Propose(zxid) if is_in_epoch_1 => {
                    self.last = Some(zxid);
                    (vec![from], Message::Ack(zxid))
                }
                Message::NewEpoch(last) if !setup.compares || last >= self.last => {
                    self.has_accepted_epoch_2 = true;
                    (vec![from], Message::AckEpoch)
                }
                Message::NewLeader(last) => {
                    self.last = last;
                    (vec![from], Message::AckLeader)
                }
                Message::Ack(zxid) if is_in_epoch_1 => return fx.output(Output::Committed(zxid)),
                Message::AckEpoch => return fx.send(from, Message::NewLeader(self.last)),
                Message::AckLeader => return fx.output(Output::Established(self.last)),
                _ => return,
            },
            _ => return,
        };
        fx.persist(*self);
        for to in receivers {
            fx.send(to, message.clone());
        }
    }

    fn backed(_: NodeId, _: &Message, _: &Member) -> bool {
        true // not checked, so that the harm itself must be found
    }
}

/// A client writes, and one member asks to lead at any moment.
pub fn scenario(compares: bool) -> Scenario<Member> {
    let name = match compares {
        true => "a ZAB leader with the highest zxid of a majority",
        false => "a ZAB leader chosen without comparing zxids",
    };
    let setup = move |me: NodeId, nodes: &[NodeId]| Setup {
        me,
        others: nodes.iter().copied().filter(|node| *node != me).collect(),
        compares,
    };
    let both = |history| [Output::Committed(Zxid(1, 1)), Output::Established(history)];
    let (lost, kept) = (both(None), both(Some(Zxid(1, 1))));
    Scenario::new(name, 3, setup)
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .client([Command::Write])
        .client([Command::Lead])
        .always(NOT_LOST, move |state| {
            let has = |output| state.clients().outputs().any(|one| one == output);
            !lost.iter().all(has)
        })
        .sometimes("epoch 2 begins with the transaction", move |state| {
            let has = |output| state.clients().outputs().any(|one| one == output);
            kept.iter().all(has)
        })
}

/// The design in which the first member to ask becomes the leader.
pub fn design() -> Explained<KnownBadDesign<Scenario<Member>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(false),
            breaks: NOT_LOST,
        },
        description: DESCRIPTION,
    }
}
