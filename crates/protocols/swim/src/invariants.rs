//! The safety properties of SWIM, as conditions on machines. The model, the simulator and the property tests share them.

use crate::{ACCUSERS_MAX, Config, Generation, Peer, Status, Swim, Timer};
use quorate_machine::NodeId;

/// No step replaces a belief by an earlier one. In particular, only a later generation brings a dead member back.
pub fn beliefs_advance(before: &Swim, after: &Swim) -> bool {
    before.generation <= after.generation
        && common_peers(before, after).all(|(before, after)| before.belief <= after.belief)
}

/// A step declares a generation dead only if that same generation was suspected before.
pub fn deaths_follow_suspicions(before: &Swim, after: &Swim) -> bool {
    common_peers(before, after).all(|(before, after)| {
        after.belief.status != Status::Dead
            || (before.belief.generation == after.belief.generation
                && before.belief.status != Status::Alive)
    })
}

/// The suspicion of a new generation does not inherit the time that has passed for an earlier one.
pub fn suspicions_start_afresh(before: &Swim, after: &Swim) -> bool {
    common_peers(before, after)
        .all(|(before, after)| before.belief == after.belief || after.stages == 0)
}

/// `observer` knows no generation of `member` that is not on that member's disk.
pub fn knows_only_durable(observer: &Swim, member: NodeId, disk: Generation) -> bool {
    let peer = observer.peers.get(&member);
    peer.is_none_or(|peer| peer.belief.generation <= disk)
}

/// The armed timers are exactly the probe timer and those needed for the current suspicions, relays and rumors.
pub fn timers_match(swim: &Swim, config: &Config, armed: &[Timer]) -> bool {
    let suspects = swim.peers.iter();
    let suspects = suspects.filter(|(_, peer)| peer.belief.status == Status::Suspected);
    let gossips = config.tuning.fanout > 0 && !swim.rumors.is_empty();
    let mut needed = suspects
        .map(|(member, _)| Timer::Suspicion(*member))
        .chain(swim.relays.keys().copied().map(Timer::Relay))
        .chain(gossips.then_some(Timer::Gossip))
        .chain([Timer::Probe]);
    needed.clone().count() == armed.len() && needed.all(|timer| armed.contains(&timer))
}

/// The machine keeps state only for members of its roster, and a bounded amount for each.
pub fn is_bounded(swim: &Swim, config: &Config) -> bool {
    let is_peer = |member: &NodeId| swim.peers.contains_key(member);
    let mut accusers = swim.peers.values().map(|peer| peer.accusers.len());
    !is_peer(&config.id)
        && accusers.all(|count| count <= ACCUSERS_MAX)
        && swim.relays.keys().chain(swim.relays.values()).all(is_peer)
        && swim.rumors.keys().all(|it| is_peer(it) || *it == config.id)
        && swim.probe.iter().all(|probe| is_peer(&probe.target))
        && swim.strain <= config.tuning.strain_max
}

fn common_peers<'a>(
    before: &'a Swim,
    after: &'a Swim,
) -> impl Iterator<Item = (&'a Peer, &'a Peer)> {
    let peers = before.peers.iter();
    peers.filter_map(|(member, peer)| Some((peer, after.peers.get(member)?)))
}
