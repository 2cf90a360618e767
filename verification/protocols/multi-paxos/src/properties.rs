//! The properties of Multi-Paxos, beyond [those of every replicated log](quorate_verify_consensus::properties).

use crate::MultiPaxosModel;
use quorate_machine::{Machine, majority};
use quorate_model::{Node, Property, State, ensure};
use quorate_multi_paxos::{
    Consensus, Durable, Message, MultiPaxos, Record, Role, Vote, invariants,
};
use quorate_replicated::{Index, Payload};
use quorate_verify_consensus::Digits;

/// Once a value is chosen for a slot, phase 1 finds it with every majority, so no other value can be chosen there.
pub const AGREEMENT: &str = "agreement per slot";
/// All votes of one ballot in one slot are for the same value.
pub const ONE_VALUE: &str = "a ballot has one value in each slot";
/// A leader's ballot is promised on a majority of the disks, so no lower ballot can choose another value.
pub const PROMISED: &str = "a majority has promised each leader's ballot";
/// A member has a vote in every slot that it has executed.
pub const NO_HOLE: &str = "no hole is executed";
/// The records since the beginning of a snapshot describe the whole disk.
pub const CHECKPOINT: &str = "recovery needs no record from before a snapshot";

pub(crate) const OUT_OF_ORDER: &str = "a slot is accepted before an earlier one";
pub(crate) const AHEAD: &str = "a leader counts a vote beyond a member's hole";
pub(crate) const REPAIRED: &str = "a leader fills a member's hole";
pub(crate) const NO_OP: &str = "a no-op fills a gap";
pub(crate) const RECOVERED: &str = "a leader proposes a value that it had not accepted";
pub(crate) const PAGES: &str = "a promise has several pages";
pub(crate) const TWO_LEADERS: &str = "two members lead at once";
pub(crate) const CAUGHT_UP: &str = "every member has executed the same slots";

type Found = State<MultiPaxosModel>;
type Checked = Result<(), String>;

pub(crate) fn safety() -> [Property<MultiPaxosModel>; 5] {
    [
        Property::always_because(ONE_VALUE, one_value),
        Property::always_because(AGREEMENT, agreement),
        Property::always(PROMISED, |state: &Found, _| {
            state
                .machines()
                .filter(|one| one.is_leader())
                .all(|leader| {
                    // A member without a disk takes no part until it has restored its promise.
                    let nodes = state.nodes();
                    let bound = nodes.filter(|node| {
                        node.is_lost() || node.durable().promised >= leader.promised()
                    });
                    bound.count() >= majority(state.nodes().len())
                })
        }),
        Property::always(NO_HOLE, |state: &Found, _| {
            state.machines().all(|member| {
                let mut executed = member.slots().base().0 + 1..=member.commit().0;
                executed.all(|slot| member.slots().get(Index(slot)).is_some())
            })
        }),
        Property::always_because(CHECKPOINT, checkpoint),
    ]
}

fn one_value(state: &Found, _: &MultiPaxosModel) -> Checked {
    let logs = || {
        let nodes = state.nodes();
        nodes.map(|node| {
            node.machine()
                .map_or(&node.durable().slots, MultiPaxos::slots)
        })
    };
    for (place, one) in logs().enumerate() {
        for other in logs().skip(place + 1) {
            let agree = invariants::one_value_per_ballot(one, other);
            ensure(agree, || format!("the votes are {one:?} and {other:?}"))?;
        }
    }
    Ok(())
}

/// A value is chosen if a member has executed it, or if a majority of the disks has the same vote for it.
fn agreement(state: &Found, _: &MultiPaxosModel) -> Checked {
    let members = state.nodes().len();
    let disks = state.nodes().filter(|node| !node.is_lost());
    let disks: Vec<&Durable<u8>> = disks.map(Node::durable).collect();
    let executed = (1..).map(Index).zip(state.clients().committed.entries());
    // A restored disk has copies of votes that its member never cast, and that no leader counts.
    let is_chosen = |(slot, vote): &(Index, &Vote<u8>)| {
        let voters = disks
            .iter()
            .filter(|disk| disk.slots.get(*slot) == Some(vote));
        state.spent().lost_disks == 0 && voters.count() >= majority(members)
    };
    let votes = disks.iter().flat_map(|disk| disk.slots.after(Index(0)));
    let voted = votes
        .filter(is_chosen)
        .map(|(slot, vote)| (slot, &vote.value));
    executed.chain(voted).try_for_each(|(slot, value)| {
        let is_found = invariants::every_majority_finds(&disks, members, slot, value);
        ensure(is_found, || {
            format!("{value:?} is chosen in {slot}, but a majority of {disks:?} has another value")
        })
    })?;
    // A proposal can do harm before any disk has it.
    state.machines().try_for_each(|member| {
        let proposals = member
            .slots()
            .after(Index(0))
            .filter(|_| member.is_leader());
        let mut proposals = proposals.filter(|(_, vote)| vote.ballot == member.promised());
        proposals.try_for_each(|(slot, proposal)| {
            let votes = disks
                .iter()
                .filter_map(|disk| Some((slot, disk.slots.get(slot)?)));
            let mut earlier = votes.filter(|(_, vote)| vote.ballot < proposal.ballot);
            match earlier.find(|vote| vote.1.value != proposal.value && is_chosen(vote)) {
                Some((_, vote)) => Err(format!(
                    "{vote:?} is chosen in {slot}, and {proposal:?} is proposed"
                )),
                None => Ok(()),
            }
        })
    })
}

fn checkpoint(state: &Found, _: &MultiPaxosModel) -> Checked {
    state.nodes().filter_map(Node::up).try_for_each(|up| {
        let begins = |record: &Record<u8>| matches!(record, Record::SnapshotBegun { .. });
        let Some(first) = up.unsynced.iter().position(|step| step.iter().any(begins)) else {
            return Ok(());
        };
        let completed = |mut disk: Durable<u8>, skipped: usize| {
            let records = up.unsynced.iter().skip(skipped).flatten();
            for record in records.chain([&Record::SnapshotComplete]) {
                MultiPaxos::<Digits>::apply(&mut disk, record);
            }
            disk
        };
        let (kept, all) = (
            completed(Durable::default(), first),
            completed((*up.durable).clone(), 0),
        );
        ensure(kept == all, || format!("{kept:?} would be left of {all:?}"))
    })
}

/// The states of these names, as properties that a search must reach.
pub(crate) fn reachable(names: &[&str]) -> impl Iterator<Item = Property<MultiPaxosModel>> {
    type Condition = fn(&Found) -> bool;
    let all: [(&str, Condition); 8] = [
        (OUT_OF_ORDER, |state| state.machines().any(has_hole)),
        (AHEAD, |state| progress(state).any(|of| of.ahead.is_some())),
        (REPAIRED, |state| {
            progress(state).any(|of| of.repaired.is_some())
        }),
        (NO_OP, |state| {
            state.clients().committed.entries().contains(&Payload::Noop)
        }),
        (RECOVERED, |state| {
            let mut leaders = state.nodes().filter_map(Node::up);
            leaders.any(|up| match up.machine.role() {
                Role::Leader(leader) => leader.recovered > up.durable.slots.last(),
                _ => false,
            })
        }),
        (PAGES, |state| {
            let mut messages = state.network().map(|envelope| &envelope.message);
            messages.any(|message| matches!(message, Message::Promise(page) if page.has_more))
        }),
        (TWO_LEADERS, |state| {
            state.machines().filter(|one| one.is_leader()).count() > 1
        }),
        (CAUGHT_UP, |state| {
            let last = state.clients().committed.last();
            last > Index(0)
                && state
                    .nodes()
                    .all(|node| node.machine().is_some_and(|one| one.commit() == last))
        }),
    ];
    let wanted = all.into_iter().filter(|(name, _)| names.contains(name));
    wanted.map(|(name, condition)| Property::sometimes(name, move |state, _| condition(state)))
}

/// Whether a member has a vote in a slot, and none in an earlier one.
pub(crate) fn has_hole<S: quorate_replicated::StateMachine>(member: &MultiPaxos<S>) -> bool {
    let (slots, chosen) = (member.slots(), member.chosen());
    chosen.plus(slots.after(chosen).count()) < slots.last()
}

fn progress(state: &Found) -> impl Iterator<Item = &quorate_multi_paxos::Progress> {
    state.machines().flat_map(|member| match member.role() {
        Role::Leader(leader) => &leader.progress[..],
        _ => &[],
    })
}

/// The reasons for which `quorate_multi_paxos::invariants` refuses a step. A test compares them with its source.
pub(crate) const OF_STEPS: &[&str] = &[
    "promises and executed slots never go back",
    "only a vote of a higher ballot replaces a vote",
    NO_HOLE_IN_STEP,
    "the chosen prefix has no hole",
    "a snapshot covers only executed slots, and only chosen slots are executed",
    "no vote is above the promise",
    "a leader proposes in every slot after its chosen prefix",
];

/// [`NO_HOLE`] as a property of steps. Two properties cannot have the same name.
const NO_HOLE_IN_STEP: &str = "no hole is executed in any step";

/// The name of the step property for one of the library's reasons.
pub(crate) fn of_step(reason: &'static str) -> &'static str {
    match reason {
        NO_HOLE => NO_HOLE_IN_STEP,
        _ => reason,
    }
}
