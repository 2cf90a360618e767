//! The invariants and reachability properties of causal broadcast.

use super::clients::{Payloads, Violation};
use super::{BroadcastModel, Limits, disks};
use quorate_broadcast::invariants::Misdelivery;
use quorate_broadcast::{Broadcast, Clock, Ledger, invariants};
use quorate_machine::NodeId;
use quorate_model::{Node, Property, Protocol, State, ensure};

type ModelState = State<BroadcastModel>;

/// The safety properties. The properties about deliveries are from Cachin, Guerraoui and Rodrigues (2011), modules 3.3
/// and 3.9. The remaining properties check the disks. For example, a message must be on every disk before any member
/// treats it as stable or discards it.
pub(super) fn safety(limits: &Limits) -> Vec<Property<BroadcastModel>> {
    let never = |name, wrong| {
        Property::always_because(name, move |state: &ModelState, model| {
            let applications = state.clients();
            ensure(applications.is_free_of(wrong), || {
                let members = model.nodes().iter().enumerate();
                let members = members
                    .map(|(slot, id)| format!("{id} delivered {:?}", applications.told(slot)));
                format!(
                    "before the last step, {}",
                    Vec::from_iter(members).join(", ")
                )
            })
        })
    };
    let mut all = vec![
        never(
            "a message is delivered after its causes",
            Violation::Delivery(Misdelivery::CauseMissing),
        ),
        never(
            "messages of a sender are delivered in order",
            Violation::Delivery(Misdelivery::OutOfOrder),
        ),
        never(
            "no message is delivered twice",
            Violation::Delivery(Misdelivery::Twice),
        ),
        never("only broadcast messages are delivered", Violation::Created),
        never("a message number is used once", Violation::NumberReused),
        never(
            "a message that a member has is not reported lost",
            Violation::ReportedLost,
        ),
        never(
            "redelivery keeps the order",
            Violation::Delivery(Misdelivery::OrderChanged),
        ),
        Property::always_because(
            "a received message is on its sender's disk",
            |state: &ModelState, _| {
                disks(state).try_for_each(|(sender, disk)| {
                    let number = state.clients().highest_number(sender.0 as usize - 1);
                    let durable = disk.received().get(sender);
                    ensure(durable >= number, || {
                        format!("message {number} of {sender} was received, its disk has {durable}")
                    })
                })
            },
        ),
        Property::always_because(
            "a message reported stable is on every member's disk",
            |state: &ModelState, _| {
                let disks = Vec::from_iter(disks(state));
                disks.iter().try_for_each(|&(sender, _)| {
                    let stable = state.clients().reported_stable(sender.0 as usize - 1);
                    invariants::member_without(sender, stable, disks.iter().copied()).map_or(Ok(()), |id| {
                        Err(format!(
                            "message {stable} of {sender} is reported stable, and the disk of {id} lacks it"
                        ))
                    })
                })
            },
        ),
        Property::always_because(
            "a dropped message is on every member's disk",
            |state: &ModelState, model| {
                let running = model.nodes().iter().zip(state.nodes());
                let running =
                    running.filter_map(|(id, node)| Some((*id, node.machine()?.ledger())));
                let disks = Vec::from_iter(disks(state));
                let mut ledgers = running.chain(disks.iter().copied());
                ledgers.try_for_each(|(id, ledger)| {
                    let dropped = ledger.stable();
                    ensure(
                        invariants::stable_is_durable(id, dropped, disks.iter().copied()),
                        || format!("{id} has dropped {dropped:?}, {}", received(state)),
                    )
                })
            },
        ),
        Property::always_because(
            "a member keeps a message until every member has it",
            |state: &ModelState, _| {
                let disks = Vec::from_iter(disks(state));
                disks.iter().try_for_each(|(id, disk)| {
                    let keeps = disks.iter().all(|(_, other)| {
                        disk.received() <= other.received()
                            || invariants::dropped_too_early(disk, other).is_none()
                    });
                    ensure(keeps, || {
                        let dropped = disk.stable();
                        format!("{id} has dropped {dropped:?}, {}", received(state))
                    })
                })
            },
        ),
        Property::always_because(
            "members hold the same messages",
            |state: &ModelState, model| {
                let disks = Vec::from_iter(disks(state));
                model.nodes().iter().try_for_each(|sender| {
                    // Skip the disks that keep no batch of this sender, because they have nothing to compare. The
                    // comparison is symmetric, so each pair of disks is checked once.
                    let mut holders = disks.clone();
                    holders.retain(|(_, disk)| disk.kept_after(*sender, 0).next().is_some());
                    let mut pairs = holders.iter().enumerate().flat_map(|(at, one)| {
                        holders[at + 1..].iter().map(move |other| (one, other))
                    });
                    pairs.try_for_each(|((one, a), (other, b))| {
                        ensure(invariants::same_messages(*sender, a, b), || {
                            let [a, b] =
                                [a, b].map(|disk| Vec::from_iter(disk.kept_after(*sender, 0)));
                            format!("of {sender}, {one} has {a:?}, and {other} has {b:?}")
                        })
                    })
                })
            },
        ),
        Property::always_because(
            "memory and disk agree once synced",
            |state: &ModelState, model| {
                let mut nodes = model.nodes().iter().zip(state.nodes());
                nodes.try_for_each(|(id, node)| {
                    let Some(up) = node.up().filter(|up| up.unsynced.is_empty()) else {
                        return Ok(());
                    };
                    let (memory, disk) = (up.machine.ledger(), &*up.durable);
                    ensure(matches_disk(memory, disk), || {
                        let [memory, disk] = [memory, disk].map(|ledger| {
                            let (received, delivered) = (ledger.received(), ledger.delivered());
                            format!("received {received:?} and delivered {delivered:?}")
                        });
                        format!("{id} has {memory}, by its disk {disk}")
                    })
                })
            },
        ),
        Property::always_because(
            "members that received the same messages delivered the same",
            |state: &ModelState, model| {
                ensure(agreement(state), || {
                    let machines = model.nodes().iter().zip(state.nodes()).enumerate();
                    let machines = machines.filter_map(|(slot, (id, node))| {
                        let ledger = node.machine()?.ledger();
                        let (holds, told) = (ledger.received(), state.clients().told(slot));
                        Some(format!(
                            "{id} has received {holds:?} and delivered {told:?}"
                        ))
                    });
                    Vec::from_iter(machines).join("; ")
                })
            },
        ),
    ];
    // Without faults, a wrong clock would only hide the wrong order of delivery that it leads to.
    if limits.crashes > 0 || limits.lost_disks > 0 {
        all.push(never(
            "the clock of a delivery equals the causes that the applications recorded",
            Violation::WrongClock,
        ));
    }
    all
}

/// Describes the messages that each disk has received, for the report of a violation.
fn received(state: &ModelState) -> String {
    let disks =
        disks(state).map(|(id, disk)| format!("the disk of {id} has {:?}", disk.received()));
    Vec::from_iter(disks).join(", ")
}

/// Whether the ledgers on disk and in memory agree on the received and the delivered messages. The counts of stable and
/// consumed messages may be lower on disk, because the member persists these counts later.
fn matches_disk(memory: &Ledger<u8>, disk: &Ledger<u8>) -> bool {
    let positions = (memory.position(), memory.received(), memory.delivered());
    let let_go = disk
        .stable()
        .iter()
        .all(|(m, n)| memory.stable().get(m) >= n);
    positions == (disk.position(), disk.received(), disk.delivered())
        && let_go
        && disk.consumed() <= memory.consumed()
}

/// Checks that two members that have received the same messages have also delivered the same messages. Once the whole
/// group has received the same messages, all of them must be delivered. The check skips members that are down or have
/// unsynced writes.
fn agreement(state: &ModelState) -> bool {
    let told = state.clients().delivered_sets().enumerate();
    let settled = state.nodes().zip(told).filter_map(|(node, (slot, told))| {
        // Do not compare a member that has lost its disk. It never delivers the messages that all peers had already
        // discarded, so its deliveries may differ from theirs.
        let up = node.up().filter(|_| !state.clients().has_lost_disk(slot))?;
        let ledger = up.machine.ledger();
        let idle = up.unsynced.is_empty() && up.gate().waiting().len() == 0;
        idle.then_some((ledger.received(), ledger.delivered(), told))
    });
    let settled: Vec<(&Clock, &Clock, Payloads)> = settled.collect();
    let same = settled.windows(2).all(|pair| pair[0].0 == pair[1].0);
    let all = same && settled.len() == state.nodes().len();
    let mut pairs = settled
        .iter()
        .flat_map(|one| settled.iter().map(move |other| (one, other)));
    pairs.all(|(one, other)| one.0 != other.0 || (one.1 == other.1 && one.2 == other.2))
        && (!all
            || settled
                .iter()
                .all(|(holds, delivered, _)| holds == delivered))
}

fn machines(state: &ModelState) -> impl Iterator<Item = &Broadcast<u8>> {
    state.machines()
}

/// Reachability properties, which show that a configuration reaches the situations that it is meant to explore.
pub(super) fn reachable(limits: &Limits) -> Vec<Property<BroadcastModel>> {
    let senders = limits.broadcasts.iter().filter(|count| **count > 0).count();
    let mut all = vec![Property::sometimes(
        "every application receives every message",
        |s: &ModelState, model: &BroadcastModel| {
            let total: u8 = model.limits.broadcasts.iter().sum();
            let mut sets = s.clients().delivered_sets();
            sets.all(|set| set.len() == u32::from(total))
        },
    )];
    if senders > 1 {
        all.push(Property::sometimes(
            "a message answers another",
            |s: &ModelState, _| s.clients().has_answer(),
        ));
        if limits.broadcasts.len() > 2 {
            all.push(Property::sometimes(
                "a message waits for its cause",
                |s: &ModelState, model: &BroadcastModel| {
                    let waits = |m: &Broadcast<u8>| {
                        model
                            .nodes
                            .iter()
                            .any(|sender| m.ledger().pending(*sender) > 0)
                    };
                    machines(s).any(waits)
                },
            ));
        }
        if !limits.replies {
            all.push(Property::sometimes(
                "concurrent messages are delivered in different orders",
                |s: &ModelState, _| s.clients().orders_differ(),
            ));
        }
    }
    if limits.batch > 1 {
        all.push(Property::sometimes(
            "a batch has two messages",
            |s: &ModelState, model| {
                let any = |(_, disk): (NodeId, &Ledger<u8>)| {
                    let mut senders = model.nodes.iter();
                    senders.any(|sender| {
                        let mut kept = disk.kept_after(*sender, 0);
                        kept.any(|batch| batch.payloads.len() > 1)
                    })
                };
                disks(s).any(any)
            },
        ));
    }
    if limits.consumers.len() == limits.broadcasts.len() {
        all.push(Property::sometimes(
            "a member drops a message that every member has",
            |s: &ModelState, _| {
                disks(s).any(|(_, disk)| {
                    let mut held = disk.received().iter();
                    held.any(|(sender, number)| (disk.kept(sender).0 as u64) < number)
                })
            },
        ));
    }
    if limits.crashes > 0 {
        all.push(Property::sometimes(
            "a message is redelivered",
            |s: &ModelState, _| s.clients().redelivered(),
        ));
        if !limits.repairers.is_empty() && limits.broadcasts.len() > 2 {
            all.push(Property::sometimes(
                "a message is supplied by another member while its sender is down",
                |s: &ModelState, model: &BroadcastModel| relayed(s, model),
            ));
        }
    }
    if usize::from(limits.broadcasts.iter().copied().max().unwrap_or_default()) > limits.window {
        all.push(Property::sometimes(
            "a window is full",
            |s: &ModelState, model| {
                let members = model.nodes().iter().zip(s.nodes());
                members.into_iter().any(|(id, node)| {
                    let kept = node
                        .machine()
                        .map(|m| m.ledger().kept(*id).0 + m.gathered());
                    kept.is_some_and(|kept| kept >= model.config(*id).window_messages)
                })
            },
        ));
    }
    all
}

/// Whether a member is relaying a batch to a peer that lacks it, while the batch's sender is down.
fn relayed(state: &ModelState, model: &BroadcastModel) -> bool {
    let up = |id: NodeId| state.nodes().nth(id.0 as usize - 1).and_then(Node::machine);
    state.network().any(|envelope| {
        let lacks = |sender: NodeId, first: u64| {
            up(envelope.to).is_some_and(|to| to.ledger().received().get(sender) < first)
        };
        let mut batches = envelope.message.batches().iter();
        batches.any(|batch| {
            model.nodes.contains(&batch.sender)
                && batch.sender != envelope.from
                && up(batch.sender).is_none()
                && lacks(batch.sender, batch.first)
        })
    })
}

/// The names of the properties that are checked on every step. Each name is an error message that a function in
/// `quorate_broadcast::invariants` can return. A test checks this list against the source code.
pub(crate) const OF_STEPS: &[&str] = &[
    "the count of received messages never decreases",
    "the count of delivered messages never decreases",
    "the counts of consumed and of stable messages never decrease",
    "the order of delivered messages never changes",
    "own messages are within the window",
    "the messages of a sender are within the limit",
    "no member has a message before its sender does",
    "own messages are delivered at once",
    "a delivered message has been received",
    "a consumed message has been delivered",
    "a stable message has been received by this member",
    "a pending message waits for a cause",
    "a message is delivered as soon as its causes are",
    "a sender's messages are held without gaps",
    "a sender's last stored message is the last one received",
];
