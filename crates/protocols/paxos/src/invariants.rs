//! Invariants of a node, of a step, and of a whole group.
//!
//! `specs/paxos/README.md` maps these invariants to those of the TLA+ specification. The model checker and the
//! simulator evaluate them, and debug builds evaluate [`node`] after every step.

use crate::{Ballot, Config, Durable, Instance, Paxos, Phase, Proposal};
use quorate_machine::{Value, majority};
use std::collections::BTreeMap;
use std::fmt::Debug;

/// Checks the invariants of a single node.
///
/// # Errors
///
/// The violated invariant.
pub fn node<K: Value + Ord, V: Value>(
    config: &Config,
    paxos: &Paxos<K, V>,
) -> Result<(), &'static str> {
    for instance in paxos.state().instances.values() {
        let acceptor = instance.acceptor();
        let accepted = acceptor.and_then(|acceptor| acceptor.accepted.as_ref());
        if let (Some(acceptor), Some(accepted)) = (acceptor, accepted)
            && accepted.ballot > acceptor.promised
        {
            return Err("the accepted ballot is never above the promised ballot");
        }
    }
    if paxos
        .state()
        .instances
        .keys()
        .any(|key| paxos.state().is_released(key))
    {
        return Err("a released key has no state left");
    }
    for (key, attempt) in paxos.attempts() {
        if attempt.waiting() == 0 && attempt.value.is_none() {
            return Err("an attempt has a waiting request or a value to propose");
        }
        if attempt.waiting() > config.waiting_max {
            return Err("waiting requests per key do not exceed waiting_max");
        }
        let Some(Instance::Open(acceptor)) = paxos.state().instances.get(key) else {
            return Err("only undecided keys have an attempt");
        };
        if let Some(ballot) = attempt.ballot()
            && ballot != acceptor.promised
        {
            return Err("a proposer keeps its own promise");
        }
        if let Phase::Accepting { proposal, .. } = attempt.phase()
            && acceptor.accepted.as_ref() != Some(proposal)
        {
            return Err("a proposer accepts what it proposes");
        }
    }
    if paxos.attempts().len() > config.open_max as usize {
        return Err("open attempts do not exceed open_max");
    }
    Ok(())
}

/// Checks a change of one instance: the promised ballot never decreases, nothing is accepted below it, and a decided
/// value never changes.
///
/// # Errors
///
/// The violated invariant.
pub fn instance<V: Value>(before: &Instance<V>, after: &Instance<V>) -> Result<(), &'static str> {
    match (before, after) {
        (Instance::Decided(before), Instance::Decided(after)) if before == after => Ok(()),
        (Instance::Decided(_), _) => Err("a learner decides once"),
        (Instance::Open(_), Instance::Decided(_)) => Ok(()),
        (Instance::Open(before), Instance::Open(after)) => {
            let ballot = |proposal: &Option<Proposal<V>>| {
                let ballot = proposal.as_ref().map(|proposal| proposal.ballot);
                ballot.unwrap_or(Ballot::NONE)
            };
            let (was, is) = (&before.accepted, &after.accepted);
            if after.promised < before.promised {
                Err("promises never go back")
            } else if was != is && (ballot(is) <= ballot(was) || ballot(is) < before.promised) {
                Err("nothing is accepted below a promise")
            } else {
                Ok(())
            }
        }
    }
}

/// Checks the invariants of a step of one node.
///
/// # Errors
///
/// The violated invariant.
pub fn step<K: Value + Ord, V: Value>(
    before: &Paxos<K, V>,
    after: &Paxos<K, V>,
) -> Result<(), &'static str> {
    let (before, after) = (before.state(), after.state());
    if after.released < before.released {
        return Err("a released key stays released");
    }
    let kept = before
        .instances
        .iter()
        .filter(|(key, _)| !after.is_released(key));
    for (key, was) in kept {
        let is = after.instances.get(key);
        instance(was, is.ok_or("a key is kept until it is released")?)?;
    }
    Ok(())
}

/// Checks agreement: all nodes that know a decided value for `key` know the same one.
pub fn agreement<'a, K: Value + Ord, V: Value>(
    nodes: impl Iterator<Item = &'a Paxos<K, V>> + Clone,
    key: &K,
) -> bool {
    one_value_a_key(nodes.filter_map(|node| Some((key, node.decided(key)?)))).is_ok()
}

/// Checks that no key has two different values in `decisions`. Each item is a key and a value that some node has
/// reported as decided, at any time.
///
/// # Errors
///
/// A description of the first key that has two values.
pub fn one_value_a_key<K: Copy + Ord + Debug, V: Copy + Eq + Debug>(
    decisions: impl Iterator<Item = (K, V)>,
) -> Result<(), String> {
    let mut known = BTreeMap::new();
    for (key, value) in decisions {
        let first = *known.entry(key).or_insert(value);
        if first != value {
            return Err(format!(
                "key {key:?} is decided as {first:?} and as {value:?}"
            ));
        }
    }
    Ok(())
}

/// Returns whether a majority of `disks` shows that `value` is decided for `key`. A disk counts toward the majority if it
/// meets one of these conditions, with the same ballot `b` for all disks:
/// - The disk has accepted `value` under `b` or a higher ballot.
/// - The disk has recorded `value` as decided.
/// - The disk has released `key`.
pub fn is_chosen<K: Value + Ord, V: Value>(disks: &[&Durable<K, V>], key: &K, value: &V) -> bool {
    // Count a node that has released the key toward the majority, because it can never accept another value.
    let settled = |disk: &Durable<K, V>| {
        let instance = disk.instances.get(key);
        disk.is_released(key) || instance.and_then(Instance::decided) == Some(value)
    };
    let accepted = |disk: &Durable<K, V>| {
        let acceptor = disk.instances.get(key).and_then(Instance::acceptor);
        let proposal = acceptor.and_then(|acceptor| acceptor.accepted.as_ref());
        let same = proposal.filter(|proposal| proposal.value == *value);
        same.map(|proposal| proposal.ballot)
    };
    let ballots = disks.iter().filter_map(|disk| accepted(disk));
    let mut ballots = ballots.chain([Ballot::NONE]);
    // Look for a ballot under which a majority accepted the value. A disk keeps only its last accepted proposal, so
    // also count a disk that has accepted the same value under a higher ballot.
    ballots.any(|ballot| {
        let holders = disks
            .iter()
            .filter(|disk| settled(disk) || accepted(disk) >= Some(ballot));
        holders.count() >= majority(disks.len())
    })
}
