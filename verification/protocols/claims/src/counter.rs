//! The key of a counter at the service, and the properties of additions. Clients run the production [`Addition`].

use crate::clients::{Client, Phase, Task};
use crate::properties::{Model, State, clients, service};
use crate::system::{RESOURCE, System};
use quorate_claims::counter::{Addition, Reading, Swap};
use quorate_machine::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// A key with compare-and-swap. Like a session of the log, it applies each request of a client at most once.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Key {
    pub(crate) reading: Reading,
    /// The outcome of each swap, by client and request number.
    outcomes: BTreeMap<(NodeId, u64), Swap>,
}

impl Key {
    pub(crate) fn swap(&mut self, request: (NodeId, u64), revision: Option<u64>, sum: i64) -> Swap {
        *self.outcomes.entry(request).or_insert_with(|| {
            if revision != self.reading.revision {
                return Swap::Conflict;
            }
            self.reading.value = sum;
            *self.reading.revision.get_or_insert(0) += 1;
            Swap::Applied
        })
    }
}

fn value(state: &State) -> i128 {
    service(state).counter.reading.value.into()
}

/// The finished additions of a client, and the one in progress.
fn additions(client: &Client) -> impl Iterator<Item = Addition> {
    let current = match client.phase {
        Phase::Adding(addition) => Some(addition),
        _ => None,
    };
    client.added.iter().copied().chain(current)
}

/// The sum of the amounts of the additions that `counts` selects. All amounts are positive.
fn total(state: &State, tasks: &[Task], counts: fn(&Addition) -> bool) -> i128 {
    let totals = clients(state).zip(tasks).map(|(client, task)| match task {
        Task::Counter(amount) => {
            i128::from(*amount) * additions(client).filter(counts).count() as i128
        }
        _ => 0,
    });
    totals.sum()
}

fn is_done(addition: &Addition) -> bool {
    matches!(addition, Addition::Done(_))
}

pub(crate) fn properties(system: &System, model: Model) -> Model {
    let with_tasks = |condition: fn(&State, &[Task]) -> bool| {
        let tasks = system.tasks.clone();
        move |state: &State| condition(state, &tasks)
    };
    let mut model = model
        .always(
            "no acknowledged addition is lost",
            with_tasks(|state, tasks| value(state) >= total(state, tasks, is_done)),
        )
        .always("no addition is applied twice", |state| {
            let outcomes = &service(state).counter.outcomes;
            clients(state).zip(RESOURCE.0 + 1..).all(|(client, id)| {
                let own = outcomes.range((NodeId(id), 0)..(NodeId(id + 1), 0));
                own.filter(|(_, swap)| **swap == Swap::Applied).count() <= additions(client).count()
            })
        })
        .always(
            "the counter has only what was added",
            with_tasks(|state, tasks| {
                value(state) <= total(state, tasks, |one| *one != Addition::Overflow)
            }),
        )
        .always("no two additions return the same value", |state| {
            let mut returned = BTreeSet::new();
            clients(state)
                .flat_map(additions)
                .all(|addition| match addition {
                    Addition::Done(sum) => returned.insert(sum),
                    _ => true,
                })
        })
        .sometimes("two additions conflict", |state| {
            service(state)
                .counter
                .outcomes
                .values()
                .any(|swap| *swap == Swap::Conflict)
        });
    if system.giving_up > 0 {
        model = model.sometimes(
            "an addition takes effect although its client gave up",
            with_tasks(|state, tasks| {
                value(state) > total(state, tasks, |one| *one != Addition::Unknown)
            }),
        );
    }
    if system.tasks.contains(&Task::Counter(i64::MAX)) {
        model = model.sometimes("an overflow is refused", |state| {
            clients(state)
                .flat_map(additions)
                .any(|one| one == Addition::Overflow)
        });
    }
    model
}
