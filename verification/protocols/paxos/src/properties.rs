//! The invariants and reachability properties of Paxos.

use super::audit::running;
use super::clients::Answer;
use super::{Audited, Key, Limits, Member, Op, Options, PaxosModel};
use quorate_machine::Machine;
use quorate_machine::NodeId;
use quorate_model::{Envelope, Node, Property, Protocol, State, ensure};
use quorate_paxos::{
    Acceptor, Ballot, Durable, Instance, Message, Phase, Proposal, Refusal, invariants,
};

type Found = State<PaxosModel>;

/// Returns the invariants that must hold in every state. Invariants that compare a node before and after a step, such
/// as "a promised ballot never decreases", are checked by [`quorate_model::Protocol::stepped`] instead.
pub(super) fn safety() -> Vec<Property<PaxosModel>> {
    vec![
        Property::always_because("agreement", |state: &Found, _| {
            invariants::one_value_a_key(state.clients().decided.iter().copied())
        }),
        Property::always_because("a decided value was proposed", |state: &Found, model| {
            let (decided, proposed) = (&state.clients().decided, &model.proposals);
            ensure(decided.is_subset(proposed), || {
                format!("{decided:?} are decided, {proposed:?} were proposed")
            })
        }),
        Property::always_because("a ballot proposes one value", |state: &Found, _| {
            one_value_a_ballot(proposals(state))
        }),
        Property::always_because(
            "a decided value is on a majority of disks",
            |state: &Found, _| {
                let Some(disks) = state.disks().collect::<Option<Vec<_>>>() else {
                    return Ok(()); // Skip the check until the lost disk is restored from the other nodes.
                };
                let mut decided = state.clients().decided.iter();
                decided.try_for_each(|(key, value)| {
                    ensure(invariants::is_chosen(&disks, key, value), || {
                        format!("key {key} is decided as {value}, and the disks have {disks:?}")
                    })
                })
            },
        ),
        Property::always_because(
            "memory and disk agree once synced",
            |state: &Found, model| {
                let mut nodes = model.nodes().iter().zip(state.nodes());
                nodes.try_for_each(|(id, node)| {
                    let Some(up) = node.up().filter(|up| up.unsynced.is_empty()) else {
                        return Ok(());
                    };
                    let (memory, disk) = (up.machine.paxos().state(), &*up.durable);
                    ensure(memory == disk, || {
                        format!("{id} has {memory:?}, and its disk has {disk:?}")
                    })
                })
            },
        ),
        Property::always_because(
            "clients see a linearizable history",
            |state: &Found, model| {
                let clients = state.clients();
                ensure(clients.history.is_linearizable(), || {
                    let clients = clients.clients.iter().zip(&model.limits.scripts);
                    let clients = (0..).zip(clients).map(|(number, (client, script))| {
                        let answers: Vec<_> = script.iter().zip(&client.answers).collect();
                        format!("client {number}: {answers:?}")
                    });
                    Vec::from_iter(clients).join("; ")
                })
            },
        ),
    ]
}

/// Returns the invariant that a restore would merge the disks of any two nodes correctly. It is much cheaper than a search in
/// which disks are lost, but too slow for a simulation.
pub(super) fn restore() -> Property<PaxosModel> {
    let name = "a restore keeps the highest promise, proposal and release of both disks";
    Property::always_because(name, |state: &Found, model: &PaxosModel| {
        for (id, own) in model.nodes().iter().zip(state.nodes().map(Node::durable)) {
            for peer in state.nodes().map(Node::durable).filter(|peer| *peer != own) {
                let mut restored = own.clone();
                let records = Audited::restore(model.config(*id), own, peer);
                for record in records.iter().flatten() {
                    Audited::apply(&mut restored, record);
                }
                ensure(restored == merged(own, peer), || {
                    format!("{own:?}, restored from {peer:?}, becomes {restored:?}")
                })?;
            }
        }
        Ok(())
    })
}

fn merged(own: &Durable<Key, u8>, peer: &Durable<Key, u8>) -> Durable<Key, u8> {
    let mut all = own.clone();
    for (key, theirs) in &peer.instances {
        let ours = all.instances.entry(*key).or_default();
        *ours = match (&*ours, theirs) {
            (Instance::Open(ours), Instance::Open(theirs)) => {
                let accepted = ours.accepted.iter().chain(&theirs.accepted);
                Instance::Open(Acceptor {
                    promised: ours.promised.max(theirs.promised),
                    accepted: accepted.max_by_key(|proposal| proposal.ballot).cloned(),
                })
            }
            (decided @ Instance::Decided(_), _) | (_, decided) => decided.clone(),
        };
    }
    all.released = own.released.max(peer.released);
    all.instances.retain(|key, _| Some(*key) >= all.released);
    all
}

/// Returns all proposals in the network, in the nodes' memory and on their disks.
fn proposals(state: &Found) -> impl Iterator<Item = (Key, Ballot, u8)> {
    let of = |key: &Key, proposal: &Proposal<u8>| (*key, proposal.ballot, proposal.value);
    let sent = state
        .network()
        .filter_map(move |envelope| match &envelope.message {
            Message::Accept { key, ballot, value } => Some((*key, *ballot, *value)),
            Message::Promised { key, accepted, .. } => Some(of(key, accepted.as_ref()?)),
            _ => None,
        });
    let disks = state.nodes().map(Node::durable);
    let known = disks.chain(running(state).map(Member::state));
    sent.chain(known.flat_map(accepted))
}

fn accepted(known: &Durable<Key, u8>) -> impl Iterator<Item = (Key, Ballot, u8)> {
    known.instances.iter().filter_map(|(key, instance)| {
        let accepted = instance.acceptor()?.accepted.as_ref()?;
        Some((*key, accepted.ballot, accepted.value))
    })
}

fn one_value_a_ballot(
    mut proposals: impl Iterator<Item = (Key, Ballot, u8)>,
) -> Result<(), String> {
    let mut values: Vec<((Key, Ballot), u8)> = Vec::new();
    proposals.try_for_each(|(key, ballot, value)| {
        let first = match values.binary_search_by_key(&(key, ballot), |(of, _)| *of) {
            Ok(place) => values[place].1,
            Err(place) => {
                values.insert(place, ((key, ballot), value));
                value
            }
        };
        ensure(first == value, || {
            format!("ballot {ballot} proposes {first} and {value} for key {key}")
        })
    })
}

/// Returns the situations that the checker must reach at least once. An unreached situation means that `limits` are too
/// small to test the intended behavior.
pub(super) fn reachable(limits: &Limits, options: &Options) -> Vec<Property<PaxosModel>> {
    let mut all = vec![
        Property::sometimes("a value is decided", |s: &Found, _| {
            !s.clients().decided.is_empty()
        }),
        Property::sometimes(
            "a value is decided before any node knows it",
            |s: &Found, _| is_chosen_but_not_learned(s),
        ),
    ];
    let proposes = |script: &&Vec<Op>| script.iter().any(|op| op.value().is_some());
    if limits.scripts.iter().filter(proposes).count() > 1 && limits.rounds > 1 {
        all.extend(reachable_with_competing_proposers(limits));
    }
    if limits
        .scripts
        .iter()
        .flatten()
        .any(|op| op.value().is_none())
    {
        all.push(Property::sometimes(
            "a read finds nothing decided",
            |s: &Found, _| {
                let mut clients = s.clients().clients.iter();
                clients.any(|client| client.answers.contains(&Answer::Undecided))
            },
        ));
    }
    if !limits.scripts.iter().all(|script| proposes(&script)) {
        all.push(Property::sometimes(
            "a read proposes an accepted value that it finds",
            |s: &Found, m| reader_proposes(s, m),
        ));
    }
    if limits.releases > 0 {
        all.push(Property::sometimes(
            "a decision is released",
            |s: &Found, _| {
                let mut disks = s.nodes().map(Node::durable);
                !s.clients().decided.is_empty() && disks.any(|disk| disk.released.is_some())
            },
        ));
    }
    all.extend(reachable_limits(limits, options));
    all
}

/// Returns the refusals that must occur because `options` lower a limit of the nodes.
fn reachable_limits(
    limits: &Limits,
    options: &Options,
) -> impl Iterator<Item = Property<PaxosModel>> {
    let refusals = [
        (
            options.requests_max.is_some(),
            Refusal::Busy,
            "a busy node refuses a request",
        ),
        (
            options.keys_max.is_some(),
            Refusal::Full,
            "a full node refuses a request",
        ),
        (
            options.above_round.checked_add(limits.rounds) == Some(u64::MAX),
            Refusal::Exhausted,
            "a request is refused after the last round",
        ),
    ];
    let expected = refusals
        .into_iter()
        .filter(|(is_expected, ..)| *is_expected);
    expected.map(|(_, refusal, name)| {
        Property::sometimes(name, move |s: &Found, _| {
            s.clients().refusals.contains(refusal)
        })
    })
}

/// Returns the situations that must be reachable when several proposers compete for one key.
fn reachable_with_competing_proposers(limits: &Limits) -> Vec<Property<PaxosModel>> {
    let mut all = vec![
        Property::sometimes("a proposer backs off", |s: &Found, _| {
            phases(s).any(|phase| matches!(phase, Phase::SetBack { .. }))
        }),
        Property::sometimes(
            "a proposer adopts another proposer's value",
            |s: &Found, m| adopts_another_value(s, m),
        ),
        Property::sometimes("every client has all its answers", |s: &Found, m| {
            let clients = s.clients().clients.iter().zip(&m.limits.scripts);
            clients
                .into_iter()
                .all(|(client, script)| client.answers.len() == script.len())
        }),
    ];
    // Expect two proposers in phase 2 at once only if there are at least three nodes. With two nodes, every majority
    // contains both nodes, which prevents this situation.
    if limits.nodes > 2 {
        all.push(Property::sometimes(
            "two proposers are in phase 2 at once",
            |s: &Found, _| in_phase_2(s) > 1,
        ));
    }
    // Expect promises that report different values only with at least three nodes and two messages in flight. Smaller
    // configurations cannot reach this situation.
    if limits.nodes > 2 && limits.in_flight > 1 {
        all.push(Property::sometimes(
            "two acceptors that promise have accepted different values",
            |s: &Found, _| promises_report_different_values(s),
        ));
    }
    all
}

fn phases(state: &Found) -> impl Iterator<Item = &Phase<u8>> {
    let attempts = running(state).flat_map(|paxos| paxos.attempts().values());
    attempts.map(quorate_paxos::Attempt::phase)
}

fn in_phase_2(state: &Found) -> usize {
    let phases = phases(state);
    phases
        .filter(|phase| matches!(phase, Phase::Accepting { .. }))
        .count()
}

/// Returns whether a value is accepted under one ballot on a majority of disks, but no running node has learned it yet.
fn is_chosen_but_not_learned(state: &Found) -> bool {
    let accepted = state.nodes().filter_map(|node| {
        let instance = node.durable().instances.values().next();
        instance?.acceptor()?.accepted.as_ref()
    });
    let ballots: Vec<Ballot> = accepted.map(|proposal| proposal.ballot).collect();
    let enough = quorate_machine::majority(state.nodes().len());
    let same = |ballot: &Ballot| ballots.iter().filter(|other| *other == ballot).count();
    let known = |paxos: &Member| {
        paxos
            .state()
            .instances
            .values()
            .any(|i| i.decided().is_some())
    };
    ballots.iter().any(|ballot| same(ballot) >= enough) && !running(state).any(known)
}

/// Returns whether a proposer in phase 2 has adopted a value from another node's client.
fn adopts_another_value(state: &Found, model: &PaxosModel) -> bool {
    let mut proposed = proposed(state, model);
    proposed.any(|(node, value)| {
        let own = model.ops_at(node).filter_map(|op| op.value());
        let own: Vec<u8> = own.collect();
        !own.is_empty() && !own.contains(&value)
    })
}

/// Returns whether a node is in phase 2 although its clients only read.
fn reader_proposes(state: &Found, model: &PaxosModel) -> bool {
    let mut proposed = proposed(state, model);
    proposed.any(|(node, _)| model.ops_at(node).all(|op| op.value().is_none()))
}

/// Returns each node that is in phase 2, with the value that it proposes.
fn proposed<'a>(
    state: &'a Found,
    model: &'a PaxosModel,
) -> impl Iterator<Item = (NodeId, u8)> + 'a {
    let nodes = model.nodes().iter().zip(state.nodes());
    let machines = nodes.filter_map(|(id, node)| Some((*id, node.machine()?.paxos())));
    machines.flat_map(|(id, paxos)| {
        let attempts = paxos.attempts().values();
        attempts.filter_map(move |attempt| match attempt.phase() {
            Phase::Accepting { proposal, .. } => Some((id, proposal.value)),
            Phase::Preparing { .. } | Phase::SetBack { .. } => None,
        })
    })
}

/// Returns whether two acceptors have promised the same ballot after accepting different values. This situation tests the
/// proposer's choice between reported values.
fn promises_report_different_values(state: &Found) -> bool {
    let promises = |envelope: &Envelope<Audited>| match &envelope.message {
        Message::Promised {
            ballot, accepted, ..
        } => Some((*ballot, accepted.clone()?)),
        _ => None,
    };
    let promised: Vec<_> = state.network().filter_map(promises).collect();
    if promised.is_empty() {
        return false; // This saves a simulation from reading every key of every node.
    }
    let own = running(state).flat_map(|paxos| {
        let instances = paxos.state().instances.values();
        let acceptors = instances.filter_map(Instance::acceptor);
        acceptors.filter_map(|one| Some((one.promised, one.accepted.clone()?)))
    });
    let own: Vec<_> = own.filter(|(ballot, _)| *ballot > Ballot::NONE).collect();
    promised.iter().any(|(ballot, accepted)| {
        let mut others = promised.iter().chain(&own);
        others.any(|(other, theirs)| ballot == other && accepted.value != theirs.value)
    })
}

/// The names of the invariants that are checked after each step. Each name is an error string in
/// `quorate_paxos::invariants`, and a test compares this list with that module's source code.
pub(crate) const OF_STEPS: &[&str] = &[
    "a released key stays released",
    "a key is kept until it is released",
    "a learner decides once",
    "promises never go back",
    "nothing is accepted below a promise",
    "the accepted ballot is never above the promised ballot",
    "a released key has no state left",
    "an attempt has a waiting request or a value to propose",
    "waiting requests per key do not exceed waiting_max",
    "only undecided keys have an attempt",
    "a proposer keeps its own promise",
    "a proposer accepts what it proposes",
    "open attempts do not exceed open_max",
];
