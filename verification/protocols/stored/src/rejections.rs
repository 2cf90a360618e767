//! The [rejection](quorate_stored::rejection) of one command on three members, whose operator restarts them with and without
//! the option, and with programs in which the command fails or succeeds.

use quorate_machine::NodeId;
use quorate_replicated::Index;
use quorate_stored::rejection::{Decision, Stance, decide};
use stateright::{Checker, HasDiscoveries, Model, Property};
use std::collections::BTreeMap;

const COMMAND: Index = Index(5);
const SAME: &str = "no store applies a command that another one rejects";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
enum Store {
    #[default]
    Before,
    /// The command is applied, and a crash may undo that.
    Unsynced,
    Applied,
    Rejected,
    /// The member waits for an image. A restart finds the store before the command.
    Discarded,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Member {
    store: Store,
    has_promised: bool,
    answers: BTreeMap<NodeId, Stance>,
}

impl Member {
    fn stance(&self, flaw: Option<Flaw>) -> Stance {
        let (durable, rejected): (_, &[Index]) = match self.store {
            Store::Unsynced if flaw == Some(Flaw::UnsyncedCounts) => (Some(COMMAND), &[]),
            Store::Before | Store::Unsynced => (Some(Index(4)), &[]),
            Store::Applied => (Some(COMMAND), &[]),
            Store::Rejected => (Some(COMMAND), &[COMMAND]),
            Store::Discarded => (None, &[]),
        };
        Stance::of(
            COMMAND,
            durable,
            rejected,
            self.has_promised.then_some(COMMAND),
        )
    }
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Restart(usize),
    /// A member that has not promised applies the command.
    Succeed(usize),
    /// The command fails on a member with the option. Without the option the member only stops.
    Fail(usize),
    /// The first member learns the stance of the second, or imports its image.
    Ask(usize, usize),
    Decide(usize),
    Sync(usize),
}

#[derive(Clone, Copy, PartialEq)]
enum Flaw {
    PromiseIsNotDurable,
    MajorityIsEnough,
    UnsyncedCounts,
}

struct Rejections(Option<Flaw>);

impl Model for Rejections {
    type State = [Member; 3];
    type Action = Action;

    fn init_states(&self) -> Vec<Self::State> {
        vec![Default::default()]
    }

    fn actions(&self, members: &Self::State, actions: &mut Vec<Action>) {
        for (at, member) in members.iter().enumerate() {
            let asks = [Action::Ask(at, (at + 1) % 3), Action::Ask(at, (at + 2) % 3)];
            actions.push(Action::Restart(at));
            match (member.store, member.has_promised) {
                (Store::Before, false) => actions.extend([Action::Succeed(at), Action::Fail(at)]),
                (Store::Before, true) => {
                    actions.extend(asks.into_iter().chain([Action::Decide(at)]))
                }
                (Store::Discarded, _) => actions.extend(asks),
                (Store::Unsynced, _) => actions.push(Action::Sync(at)),
                _ => {}
            }
        }
    }

    fn next_state(&self, members: &Self::State, action: Action) -> Option<Self::State> {
        let mut members = members.clone();
        match action {
            Action::Restart(at) => {
                let member = &mut members[at];
                member.answers.clear();
                member.has_promised &= self.0 != Some(Flaw::PromiseIsNotDurable);
                if matches!(member.store, Store::Unsynced | Store::Discarded) {
                    member.store = Store::Before;
                }
            }
            Action::Succeed(at) => members[at].store = Store::Unsynced,
            Action::Sync(at) => members[at].store = Store::Applied,
            Action::Fail(at) => members[at].has_promised = true,
            Action::Ask(at, other) if members[at].store == Store::Discarded => {
                members[at].store = match members[other].store {
                    Store::Unsynced | Store::Applied => Store::Applied,
                    Store::Rejected => Store::Rejected,
                    Store::Before | Store::Discarded => return None,
                };
            }
            Action::Ask(at, other) => {
                let stance = members[other].stance(self.0);
                members[at].answers.insert(NodeId(other as u32), stance);
            }
            Action::Decide(at) => {
                let others = [1, 2].map(|step| NodeId((at as u32 + step) % 3));
                let needed = if self.0 == Some(Flaw::MajorityIsEnough) {
                    1
                } else {
                    2
                };
                members[at].store = match decide(&others[..needed], &members[at].answers) {
                    Decision::Reject => Store::Rejected,
                    Decision::FetchImage => Store::Discarded,
                    Decision::WaitFor(_) => return None,
                };
                members[at].answers.clear();
            }
        }
        Some(members)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        fn count(members: &[Member; 3], store: Store) -> usize {
            members.iter().filter(|it| it.store == store).count()
        }
        vec![
            Property::always(SAME, |_, members| {
                count(members, Store::Applied) + count(members, Store::Unsynced) == 0
                    || count(members, Store::Rejected) == 0
            }),
            Property::sometimes("all reject", |_, members| {
                count(members, Store::Rejected) == 3
            }),
            Property::sometimes(
                "a member that has promised gets the command",
                |_, members: &Self::State| {
                    members[0].has_promised && count(members, Store::Applied) == 3
                },
            ),
        ]
    }
}

fn check(flaw: Option<Flaw>) -> impl Checker<Rejections> {
    let checker = Rejections(flaw).checker();
    checker
        .finish_when(HasDiscoveries::AnyFailures)
        .spawn_bfs()
        .join()
}

#[test]
fn no_store_applies_a_command_that_another_one_rejects() {
    check(None).assert_properties();
}

#[test]
fn each_flaw_is_found() {
    for flaw in [
        Flaw::PromiseIsNotDurable,
        Flaw::MajorityIsEnough,
        Flaw::UnsyncedCounts,
    ] {
        check(Some(flaw)).assert_any_discovery(SAME);
    }
}
