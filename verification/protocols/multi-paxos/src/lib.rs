//! The checks of Multi-Paxos.
//!
//! The clients and the properties of every replicated log are those of [`quorate_verify_consensus`]. This crate adds the
//! bound on ballots, the [`properties`] of Paxos, and disks on which earlier ballots have left votes.
//!
//! Members are not interchangeable, because each owns other ballots. The bound on ballots takes the place of symmetry:
//! with two ballots, only `n1` and `n2` become candidates, once each.
//!
//! A search from empty disks needs dozens of steps to reach gaps or rival votes, so several configurations start with
//! them. Random simulation reaches holes often but gaps rarely, so the evidence for the no-ops is in those searches.

#[cfg(feature = "entry")]
mod entry;
mod limits;
mod liveness;
mod past;
#[cfg(feature = "entry")]
mod playground;
pub mod properties;
#[cfg(feature = "refinement")]
mod refinement;
mod scopes;
pub mod simulation;

#[cfg(feature = "entry")]
pub use entry::ENTRY;
pub use limits::Limits;
pub use liveness::liveness;
#[cfg(feature = "entry")]
#[doc(hidden)]
pub use playground::playground;
pub use scopes::scope;
pub use simulation::simulate;

use quorate_machine::NodeId;
use quorate_model::Field;
use quorate_multi_paxos::{Ballot, Consensus, Durable, Message, MultiPaxos, Role};
use quorate_replicated::{Index, Payload, StateMachine};
use quorate_verify_consensus::{Digits, Inspect};

/// One configuration of the safety model.
pub type MultiPaxosModel = quorate_verify_consensus::Model<Limits>;

/// How the shared checks read Multi-Paxos.
#[non_exhaustive]
pub struct MultiPaxosProtocol;

impl<S: StateMachine> Inspect<S> for MultiPaxosProtocol {
    type Machine = MultiPaxos<S>;
    type Entry = Payload<S::Command>;

    const HAS_DURABLE_OUTPUTS: bool = true;

    fn committed(machine: &MultiPaxos<S>, index: Index) -> Option<Self::Entry> {
        machine.payload(index).cloned()
    }

    fn stores(disk: &Durable<S::Command>, index: Index, entry: &Self::Entry) -> bool {
        let vote = disk.slots.get(index);
        index <= disk.slots.base() || vote.is_some_and(|vote| vote.value == *entry)
    }

    /// The chosen prefix on disk may lag, because it is written only with the next promise or vote.
    fn matches_disk(machine: &MultiPaxos<S>, disk: &Durable<S::Command>) -> bool {
        machine.promised() == disk.promised
            && *machine.slots() == disk.slots
            && machine.chosen() >= disk.chosen
            && machine.snapshot() == disk.saved.snapshot.as_ref()
    }
}

const BALLOTS: &str = "ballots";

const NOTATION: &[(&str, &str)] = &[
    (
        "b2",
        "ballot 2; of three members, n2 owns the ballots 2, 5, 8 and so on",
    ),
    ("i3", "slot 3"),
    (
        "b1:append 7",
        "a vote of ballot 1 for the command that appends the digit 7; s1000#0=7 in links and files",
    ),
    (
        "open(101)",
        "a value that a ballot before the start of the model has proposed",
    ),
    (
        "through i2",
        "the sender has the leader's value in every slot up to 2",
    ),
    (
        "round 0",
        "a counter with which the leader confirms its leadership for reads",
    ),
    (
        "append 2 → 12",
        "a client's request, and its answer: the number so far",
    ),
];

/// Whether the next ballot of `node`, which is one of `nodes` members, is at most `ballots`.
fn has_ballot(node: NodeId, promised: Ballot, nodes: u32, ballots: u64) -> bool {
    let members = Vec::from_iter((1..=nodes).map(NodeId));
    promised
        .next_of(node, &members)
        .is_some_and(|next| next.0 <= ballots)
}

/// Whether `message` is an answer to a ballot that its receiver has left for good.
fn is_too_late(message: &Message<u8>, receiver: &Durable<u8>) -> bool {
    match message {
        Message::PreVoted { .. } | Message::Rejected { .. } => {
            message.ballot() <= receiver.promised
        }
        Message::Promise(_) | Message::Accepted(_) | Message::Installing { .. } => {
            message.ballot() < receiver.promised
        }
        _ => false,
    }
}

fn role(member: &MultiPaxos<Digits>) -> String {
    match (member.role(), member.leader()) {
        (Role::Leader(_), _) => "leader".to_owned(),
        (Role::Candidate(candidate), _) => format!("candidate, found {:?}", candidate.found),
        (Role::PreCandidate(_), _) => "pre-candidate".to_owned(),
        (_, Some(leader)) => format!("follows {leader}"),
        (_, None) => "follower".to_owned(),
    }
}

/// The columns of a member in the explorer.
fn columns(member: &MultiPaxos<Digits>) -> Vec<Field> {
    let base = member.slots().base();
    let votes = member.slots().after(base);
    let votes = votes.map(|(slot, vote)| Field::new(&slot.to_string(), &format!("{vote:?}")));
    let mut columns = vec![
        Field::new("role", &role(member)),
        Field::new("promised", &format!("{:?}", member.promised())),
        Field::new("chosen up to", &member.chosen().to_string()),
        Field::list("votes", votes.collect()),
    ];
    columns.extend((base > Index(0)).then(|| Field::new("snapshot up to", &base.to_string())));
    columns
}

fn display(member: &MultiPaxos<Digits>) -> String {
    let role = role(member);
    let (promised, votes, chosen) = (member.promised(), member.slots(), member.chosen());
    format!("{role} · promised {promised:?} · votes {votes:?} · chosen {chosen}")
}
