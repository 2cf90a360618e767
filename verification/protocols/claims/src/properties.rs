//! The properties of locks, elections and barriers. Most are stated on what clients and resource see, not on the service's state.

use crate::clients::{Client, Phase, Task};
use crate::system::{NAME, Node, System};
use quorate_claims::{ALONE, LeaseId, Outcome};
use quorate_model::Scenario;
use std::collections::BTreeMap;

pub(crate) type Model = Scenario<Node>;
pub(crate) type State = quorate_model::State<Model>;

/// All nodes; a node that is down counts with its disk.
fn nodes(state: &State) -> impl Iterator<Item = &Node> {
    state
        .nodes()
        .map(|node| node.machine().unwrap_or(node.durable()))
}

pub(crate) fn service(state: &State) -> &Node {
    nodes(state).next().expect("the service is the first node")
}

pub(crate) fn clients(state: &State) -> impl Iterator<Item = &Client> {
    nodes(state).skip(2).map(|node| &node.client)
}

/// The clients whose lease has not expired, with their tasks.
fn live<'a>(state: &'a State, system: &'a System) -> impl Iterator<Item = (&'a Client, Task)> {
    let all = clients(state).zip(system.tasks.iter().copied()).zip(1..);
    all.filter(|(_, lease)| !service(state).expired.contains(&LeaseId(*lease)))
        .map(|(client, _)| client)
}

fn is_holding(client: &Client) -> bool {
    matches!(client.phase, Phase::Holding(_))
}

/// Adds the properties that apply to a system.
pub(crate) fn of(system: &System, model: Model) -> Model {
    let model = model.always_because("the service's invariants hold", |state| {
        service(state).claims.check()
    });
    let (model, progress) = match system.tasks[0] {
        Task::Lock(_) if system.election => (
            election(lock(system, model)),
            "every live candidate is elected",
        ),
        Task::Lock(_) => (
            lock(system, model),
            "every live client gets the lock or gives up",
        ),
        Task::Counter(_) => (
            crate::counter::properties(system, model),
            "every addition ends",
        ),
        Task::Barrier(parties) => (
            barrier(system, parties as usize, model),
            "every live party passes the barrier",
        ),
    };
    let system = system.clone();
    // A party that is left over waits for a round that never fills.
    let can_fill = move |state: &State, task| match task {
        Task::Barrier(parties) => {
            parties as usize == clients(state).count() && service(state).expired.is_empty()
        }
        Task::Lock(_) | Task::Counter(_) => true,
    };
    model.eventually(progress, move |state| {
        live(state, &system).all(|(client, task)| {
            client.is_finished(&system)
                || (client.phase == Phase::Entering(None) && !can_fill(state, task))
        })
    })
}

fn lock(system: &System, model: Model) -> Model {
    let own = system.clone();
    let mut model = model
        .always("live holders do not exceed any holder's limit", move |state| {
            let holders = || live(state, &own).filter(|(client, _)| is_holding(client));
            holders().all(|(_, task)| matches!(task, Task::Lock(limit) if holders().count() <= limit as usize))
        })
        .always("an expired or released claim does not hold the lock", |state| {
            let Node { claims, expired, released, .. } = service(state);
            !claims.holders(&NAME).any(|holder| expired.contains(&holder.id.lease) || released.contains(&holder.id))
        })
        .sometimes("a client waits for the lock", |state| service(state).claims.waiting(&NAME) > 0);
    if system.tasks.iter().any(|task| *task != Task::Lock(ALONE)) {
        return model.sometimes("two clients share the lock", |state| {
            service(state).claims.holders(&NAME).count() > 1
        });
    }
    if !system.election {
        model = model.always("tokens grow strictly", |state| {
            service(state).granted.is_sorted_by(|a, b| a < b)
        });
    }
    if system.writes_to.is_none() {
        return model;
    }
    model
        .always_because(
            "no write of an earlier holder is accepted after one of a later holder",
            |state| match nodes(state).find(|node| !node.accepted.is_sorted()) {
                Some(node) => Err(format!(
                    "writes were accepted with the tokens {:?}",
                    node.accepted
                )),
                None => Ok(()),
            },
        )
        .sometimes("writes of two holders are accepted", |state| {
            nodes(state).any(|node| node.accepted.len() > 1)
        })
        .sometimes("two clients believe that they hold the lock", |state| {
            clients(state).filter(|client| is_holding(client)).count() > 1
        })
        .sometimes("an earlier holder is refused", |state| {
            nodes(state).any(|node| node.refused)
        })
}

fn election(model: Model) -> Model {
    model
        .always("an observer sees at most one leader per epoch", |state| {
            let seen = nodes(state).flat_map(|node| &node.leaders);
            is_function(seen.map(|(epoch, value)| (*epoch, value.first())))
        })
        .sometimes(
            "an observer sees two epochs and a proclaimed value",
            |state| nodes(state).any(|node| node.leaders.len() > 2),
        )
}

/// Whether equal keys have equal values.
fn is_function<V: Copy + PartialEq>(mut pairs: impl Iterator<Item = (u64, V)>) -> bool {
    let mut first = BTreeMap::new();
    pairs.all(|(key, value)| *first.entry(key).or_insert(value) == value)
}

fn entered(state: &State) -> impl Iterator<Item = (u64, Outcome)> {
    clients(state)
        .flat_map(|client| &client.entered)
        .map(|(round, outcome)| (*round, *outcome))
}

fn left(state: &State) -> impl Iterator<Item = (u64, Outcome)> {
    clients(state)
        .flat_map(|client| &client.left)
        .map(|(round, outcome)| (*round, *outcome))
}

/// The number of clients that have received the outcome of entering a round.
fn answered(state: &State, round: u64) -> usize {
    clients(state)
        .filter(|client| client.entered.contains_key(&round))
        .count()
}

fn barrier(system: &System, parties: usize, model: Model) -> Model {
    let mut model = model
        .always("all parties of a round get the same answer", |state| {
            is_function(entered(state)) && is_function(left(state))
        })
        .always("no party enters before all have arrived", move |state| {
            entered(state).all(|(round, outcome)| {
                let waiting = clients(state).filter(|client| {
                    matches!(client.phase, Phase::Entering(_) | Phase::GivingUp(_))
                        && client.last_round() < round
                });
                outcome == Outcome::Broken || answered(state, round) + waiting.count() >= parties
            })
        })
        .always("a round has no more parties than its size", move |state| {
            entered(state).all(|(round, _)| answered(state, round) <= parties)
        });
    if parties <= system.tasks.len() {
        model = model.sometimes("a round opens", |state| {
            entered(state).any(|(_, outcome)| outcome == Outcome::Open)
        });
    }
    if system.giving_up + system.expiring > 0 {
        model = model.sometimes("a round breaks", |state| {
            entered(state)
                .chain(left(state))
                .any(|(_, outcome)| outcome == Outcome::Broken)
        });
    }
    if !system.double {
        return model;
    }
    model
        .always("no party leaves before all have finished", move |state| {
            left(state).all(|(round, outcome)| {
                outcome == Outcome::Broken || answered(state, round) >= parties
            })
        })
        .sometimes("all parties leave", |state| {
            left(state).any(|(_, outcome)| outcome == Outcome::Open)
        })
}
