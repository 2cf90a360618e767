//! A member that runs on a copy of its disk, taken while it ran.
//!
//! Majorities intersect in at least one member, and every quorum protocol relies on that member to remember its vote.
//! A snapshot of a virtual machine or a volume looks like a disk after a crash, so a member that starts from one cannot
//! know that it has voted since. Raft and Paxos fail in the same way as the single round of votes here.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario};

/// The property that the design violates.
pub const ONE_VALUE: &str = "a register has one value";

const DESCRIPTION: &str = "Three members decide a register by majority, and each votes once. The mistake: a member whose disk is \
     replaced by an earlier copy continues to vote. Look at the member that votes for both values.";

/// The setup of a member.
#[derive(Clone, Debug)]
pub struct Setup {
    others: Vec<NodeId>,
    /// Whether a member stays out of the vote after its disk was replaced.
    abstains: bool,
}

/// The content of a member's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Vote {
    /// The member has not voted, as far as it knows.
    #[default]
    Open,
    /// The member has voted for this value.
    For(u8),
    /// The member may have voted, and does not vote again.
    Unknown,
}

/// A member of the register.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Member(Vote);

/// A request to a member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Command {
    /// A client proposes a value.
    Propose(u8),
    /// An operator replaces the disk by a copy from before the vote.
    PutBackCopy,
}

/// The sender has voted for this value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Voted(u8);

/// A majority has voted for this value.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Decided(u8);

impl Machine for Member {
    type Config = Setup;
    type Command = Command;
    type Message = Voted;
    type Timer = ();
    type Record = Vote;
    type Durable = Vote;
    type Output = Decided;

    fn apply(disk: &mut Vote, vote: &Vote) {
        *disk = *vote;
    }

    fn start(_: &Setup, disk: &Vote, _: &mut Effects<Self>) -> Self {
        Member(*disk)
    }

    fn step(&mut self, setup: &Setup, event: Event<Self>, fx: &mut Effects<Self>) {
        match (event, self.0) {
            (Event::Command(Command::Propose(value)), Vote::Open) => {
                self.write(Vote::For(value), fx);
                for other in &setup.others {
                    fx.send(*other, Voted(value));
                }
            }
            // The sender and this member are a majority.
            (Event::Receive { message, .. }, Vote::Open) => {
                self.write(Vote::For(message.0), fx);
                fx.output(Decided(message.0));
            }
            (Event::Command(Command::PutBackCopy), _) if setup.abstains => {
                self.write(Vote::Unknown, fx);
            }
            (Event::Command(Command::PutBackCopy), _) => self.write(Vote::Open, fx),
            _ => {}
        }
    }

    fn backed(_: NodeId, _: &Voted, _: &Vote) -> bool {
        true // not checked, so that the harm itself must be found
    }
}

impl Member {
    fn write(&mut self, vote: Vote, fx: &mut Effects<Self>) {
        self.0 = vote;
        fx.persist(vote);
    }
}

/// Two clients propose different values, and an operator puts back one copy.
pub fn scenario(abstains: bool) -> Scenario<Member> {
    let name = match abstains {
        true => "a restored member that does not vote again",
        false => "a copy of a running member that votes again",
    };
    let setup = move |me: NodeId, nodes: &[NodeId]| Setup {
        others: nodes.iter().copied().filter(|node| *node != me).collect(),
        abstains,
    };
    Scenario::new(name, 3, setup)
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .client([Command::Propose(1)])
        .client([Command::Propose(2)])
        .client([Command::PutBackCopy])
        .always(ONE_VALUE, |state| {
            let is_decided = |value| state.clients().outputs().any(|one| *one == Decided(value));
            !(is_decided(1) && is_decided(2))
        })
        .sometimes("a value is decided", |state| {
            state.clients().outputs().next().is_some()
        })
}

/// The design in which the copy takes part like the original.
pub fn design() -> Explained<KnownBadDesign<Scenario<Member>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(false),
            breaks: ONE_VALUE,
        },
        description: DESCRIPTION,
    }
}
