//! The safety properties, and the states that configurations must reach.
//!
//! The properties are evaluated on disks, because only durable state reaches peers and clients.

use crate::{Anomaly, Clients, GossipModel, Level, Limits};
use quorate_gossip::{Gossip, Message, Policy, Snapshot, Store, invariants};
use quorate_machine::{Machine, NodeId, majority};
use quorate_model::{Node, Property, Protocol, State, ensure};
use std::collections::BTreeMap;
use std::hash::DefaultHasher;
use std::num::NonZeroUsize;

type Of = State<GossipModel>;
type Condition = fn(&Of) -> bool;

pub(crate) const SIBLINGS: &str = "concurrent writes become siblings";
pub(crate) const PURGED: &str = "all replicas have purged a tombstone";
pub(crate) const REPEATED: &str = "a delete that beats a concurrent put is repeated";
pub(crate) const STAGED: &str = "a delta arrives in parts";
pub(crate) const WHOLE: &str = "a peer that lacks a purged tombstone is sent the whole state";
pub(crate) const WAITS: &str = "a request waits for its token";
pub(crate) const LAGGING: &str = "a write is refused because a member lags";
pub(crate) const NEW_ACTOR: &str = "a replica has writes of a node's old and new disk";
pub(crate) const SPREAD: &str = "all replicas have the same two or more writes";

const REACHABLE: [(&str, Condition); 9] = [
    (SIBLINGS, |state| {
        disks(state).any(|data| data.entries().any(|(_, entry)| entry.versions().len() > 1))
    }),
    (PURGED, |state| {
        disks(state).all(|data| !data.purged().is_empty())
    }),
    (REPEATED, |state| {
        disks(state).any(|data| state.clients().history.has_repeated_delete(data))
    }),
    (STAGED, |state| {
        state.nodes().any(|node| node.durable().has_staged_parts())
    }),
    (WHOLE, |state| {
        state.network().any(|sent| match &sent.message {
            Message::Part(part) => {
                let theirs = disks(state)
                    .nth(sent.to.0 as usize - 1)
                    .map(Snapshot::token);
                let lacks =
                    theirs.is_some_and(|has| !has.is_empty() && !has.covers(&part.delta.purged));
                part.delta.is_whole() && lacks
            }
            _ => false,
        })
    }),
    (WAITS, |state| {
        state.machines().any(|replica| replica.status().waiting > 0)
    }),
    (LAGGING, |state| state.clients().has_lag_refusal),
    (NEW_ACTOR, |state| {
        let has_both = |data: &Snapshot| {
            let nodes = Vec::from_iter(data.token().dots().map(|dot| dot.process.node));
            nodes.windows(2).any(|pair| pair[0] == pair[1])
        };
        disks(state).any(has_both)
    }),
    (SPREAD, |state| {
        let count = |data: &Snapshot| data.token().dots().map(|dot| dot.count).sum::<u64>();
        disks(state)
            .all(|data| count(data) >= 2 && disks(state).all(|other| other.token() == data.token()))
    }),
];

/// Each session guarantee, its anomaly, the name of the guarantee, and the name of its counterexample.
const GUARANTEES: [(Level, Anomaly, &str, &str); 4] = [
    (
        Level::ReadYourWrites,
        Anomaly::MissedOwnWrite,
        "read your writes",
        "the level allows a read that misses its session's write",
    ),
    (
        Level::MonotonicReads,
        Anomaly::ReadWentBack,
        "monotonic reads",
        "the level allows a read that goes back in time",
    ),
    (
        Level::MonotonicWrites,
        Anomaly::WritesReordered,
        "monotonic writes",
        "the level allows two writes of a session to be concurrent",
    ),
    (
        Level::WritesFollowReads,
        Anomaly::WriteBeforeRead,
        "writes follow reads",
        "the level allows a write that is concurrent with what its session read",
    ),
];

const NOT_SEQUENTIAL: &str = "the level is not sequential: two sessions miss each other's writes";

/// The keys `x`, `y` and `z` fall into more than one of so many buckets.
const BUCKETS: NonZeroUsize = NonZeroUsize::new(3).unwrap();

pub(crate) fn disks(state: &Of) -> impl Iterator<Item = &Snapshot> {
    state.nodes().map(|node| node.durable().data())
}

/// Evaluates `violation` on every disk, and names the first replica for which it returns a reason.
fn on_every_disk(
    name: &'static str,
    violation: impl Fn(&Of, &GossipModel, NodeId, &Snapshot) -> Option<String> + Send + Sync + 'static,
) -> Property<GossipModel> {
    Property::always_because(name, move |state, model: &GossipModel| {
        let mut disks = model.nodes().iter().zip(disks(state));
        disks.try_for_each(|(id, data)| match violation(state, model, *id, data) {
            Some(reason) => Err(format!("{id} has {data:?}: {reason}")),
            None => Ok(()),
        })
    })
}

pub(crate) fn safety(limits: &Limits) -> Vec<Property<GossipModel>> {
    let mut all = of_replicas();
    if limits.has_fixed_members() {
        all.extend(with_fixed_members(limits));
    }
    if limits.lost_disks > 0 {
        all.push(Property::always_because(
            "a restored replica starts with the writes of all other disks",
            restored_is_complete,
        ));
    }
    if limits.small_parts {
        all.push(Property::always(
            "the compacted log restores the state",
            |state: &Of, model: &GossipModel| {
                let mut replicas = model.nodes().iter().zip(state.nodes());
                replicas.all(|(id, node)| {
                    node.machine()
                        .is_none_or(|one| compacted(one, model, *id) == *one.store())
                })
            },
        ));
    }
    all.extend(of_sessions(limits));
    let reached = REACHABLE
        .iter()
        .filter(|(name, _)| limits.reaches.contains(name));
    all.extend(
        reached
            .map(|&(name, condition)| Property::sometimes(name, move |state, _| condition(state))),
    );
    all
}

fn of_replicas() -> Vec<Property<GossipModel>> {
    vec![
        on_every_disk(
            "no deleted or overwritten value returns",
            |state, _, _, data| {
                let history = &Clients::of(state).history;
                let stale = data
                    .entries()
                    .find_map(|(_, entry)| history.stale(entry, data.token()));
                stale.map(|version| {
                    format!(
                        "{version:?} is replaced by an applied write, or is no valid write or copy"
                    )
                })
            },
        ),
        on_every_disk(
            "a value stays until a write that has seen it replaces it",
            |state, _, _, data| {
                let history = &Clients::of(state).history;
                let lost = history.missing(data);
                lost.map(|version| format!("{version:?} is missing"))
            },
        ),
        on_every_disk(
            "an acknowledged write is on its replica's disk",
            |state, _, id, data| {
                let acknowledged = state.clients().acknowledged.get(&id)?;
                (!data.token().covers(acknowledged))
                    .then(|| format!("it has acknowledged {acknowledged:?}"))
            },
        ),
        on_every_disk(
            "a replica that has a write has all that happened before it",
            |state, _, _, data| {
                let early = state.clients().history.without_its_past(data.token());
                early.map(|version| format!("it lacks a cause of {version:?}"))
            },
        ),
        on_every_disk(
            "the indexes and the vector match the entries",
            |_, _, _, data| (!invariants::is_well_formed(data)).then(|| "they differ".to_owned()),
        ),
        on_every_disk(
            "checksums at a replica's vector agree on all replicas",
            |state, _, _, data| {
                let sums = |of: &Snapshot| of.checksums::<DefaultHasher>(data.token(), BUCKETS);
                let own = sums(data)?;
                let differing = disks(state).find(|other| {
                    let mut pairs = sums(other).into_iter().flatten().zip(&own);
                    pairs.any(|(theirs, own)| theirs.is_some() && theirs != *own)
                });
                differing.map(|other| format!("another replica has {other:?}"))
            },
        ),
        Property::always("memory and disk agree once synced", |state: &Of, _| {
            let mut running = state.nodes().filter_map(Node::up);
            running.all(|up| !up.unsynced.is_empty() || *up.machine.store() == *up.durable)
        }),
    ]
}

/// A replica that returns without data, or that others do not know as a member, is exempt from these properties.
fn with_fixed_members(limits: &Limits) -> Vec<Property<GossipModel>> {
    let mut all = vec![on_every_disk(
        "a tombstone is purged only when all members have it",
        |state, _, _, data| {
            let lacking = disks(state).find(|other| !other.token().covers(data.purged()));
            lacking.map(|other| format!("another replica has {other:?}"))
        },
    )];
    all.push(Property::always_because(
        "a replica that has caught up has every write that is on a majority of the disks",
        caught_up_is_complete,
    ));
    if matches!(limits.policy, Policy::LastWriterWins) {
        all.push(on_every_disk(
            "the last writer wins, in one total order",
            |state, _, _, data| {
                let mut winners = state
                    .clients()
                    .history
                    .last_writers(data.token())
                    .into_iter();
                let wrong = winners.find(|(key, value)| {
                    Policy::LastWriterWins.resolve(&data.get(key)).pop() != *value
                });
                wrong.map(|(key, value)| format!("{key:?} must be {value:?}"))
            },
        ));
    }
    if let Some(max_lag) = limits.max_lag {
        all.push(on_every_disk(
            "no member lags by more than the maximum",
            move |state, _, id, data| {
                let own = data.token().dots().find(|dot| dot.process.node == id)?;
                let lagging = disks(state)
                    .find(|other| other.token().count(own.process) + max_lag < own.count);
                lagging.map(|other| format!("another replica has {other:?}"))
            },
        ));
    }
    all
}

fn restored_is_complete(state: &Of, model: &GossipModel) -> Result<(), String> {
    let Some((id, elsewhere)) = &state.clients().restored else {
        return Ok(());
    };
    let ensure_complete = |data: &Snapshot| {
        ensure(data.token().covers(elsewhere), || {
            format!("{id} has {data:?}, and the others had {elsewhere:?}")
        })
    };
    let running = state.nodes().nth(id.0 as usize - 1).and_then(Node::machine);
    match running {
        None => Ok(()),
        Some(replica) if !model.limits.is_repaired => ensure_complete(replica.store().data()),
        Some(_) if state.clients().loss.is_none() => Ok(()),
        // The model cannot tell a restore from a repair, which needs only one peer. So it makes a restore of its own.
        Some(_) => {
            let store = restored(state, model, *id);
            ensure_complete(store.data())?;
            let history = &state.clients().history;
            history.missing(store.data()).map_or(Ok(()), |version| {
                Err(format!("a restore of {id} lacks {version:?}"))
            })
        }
    }
}

/// Returns the state that `id` gets by a restore from all other disks.
fn restored(state: &Of, model: &GossipModel, id: NodeId) -> Store {
    let mut store = Store::default();
    let nodes = model.nodes().iter().zip(state.nodes());
    for (_, peer) in nodes.filter(|(other, _)| **other != id) {
        let records = Gossip::restore(model.config(id), &store, peer.durable());
        for record in records.unwrap_or_default() {
            Gossip::apply(&mut store, &record);
        }
    }
    store
}

/// Offers each replica the reports of every subset of the disks.
fn caught_up_is_complete(state: &Of, model: &GossipModel) -> Result<(), String> {
    let nodes = model.nodes();
    let copies = |dot| disks(state).filter(|it| it.token().contains(dot)).count();
    for (id, node) in nodes.iter().zip(state.nodes()) {
        let Some(replica) = node.machine() else {
            continue;
        };
        let lacked = disks(state)
            .flat_map(|data| data.token().dots())
            .filter(|dot| !replica.store().data().token().contains(*dot))
            .find(|dot| copies(*dot) >= majority(nodes.len()));
        let Some(lacked) = lacked else { continue };
        for subset in 0..1_u32 << nodes.len() {
            let reports = nodes.iter().zip(disks(state));
            let reports = reports.filter(|(other, _)| subset >> (other.0 - 1) & 1 == 1);
            let reports = BTreeMap::from_iter(reports.map(|(id, it)| (*id, it.token().clone())));
            ensure(!replica.has_caught_up(&reports), || {
                format!("{id} lacks {lacked:?}, and has caught up with {reports:?}")
            })?;
        }
    }
    Ok(())
}

fn of_sessions(limits: &Limits) -> Vec<Property<GossipModel>> {
    let never = |name, anomaly| {
        Property::always_because(name, move |state: &Of, _| {
            let clients = state.clients();
            ensure(!clients.anomalies.contains(&anomaly), || {
                clients.to_string()
            })
        })
    };
    let sometimes = |name, anomaly| {
        Property::sometimes(name, move |state: &Of, _| {
            state.clients().anomalies.contains(&anomaly)
        })
    };
    let mut all = vec![never(
        "a read returns the values that its token covers",
        Anomaly::WrongValues,
    )];
    for (guarantee, anomaly, holds, fails) in GUARANTEES {
        if limits.level.includes(guarantee) {
            all.push(never(holds, anomaly));
        } else if limits.shows.contains(&anomaly) {
            all.push(sometimes(fails, anomaly));
        }
    }
    if limits.shows.contains(&Anomaly::MissedEachOther) {
        all.push(sometimes(NOT_SEQUENTIAL, Anomaly::MissedEachOther));
    }
    all
}

/// Returns the state that the records of a compaction produce on an empty disk.
fn compacted(replica: &Gossip, model: &GossipModel, id: NodeId) -> Store {
    let mut store = Store::default();
    let mut records = replica.compact(model.config(id), None);
    while let Some(last) = records.last() {
        records
            .iter()
            .for_each(|record| Gossip::apply(&mut store, record));
        records = replica.compact(model.config(id), Some(last));
    }
    store
}
