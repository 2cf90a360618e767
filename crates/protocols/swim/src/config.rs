//! The configuration, and the orders and timeouts that follow from it.

use crate::{ACCUSERS_MAX, REPORTS_MAX};
use quorate_machine::NodeId;
use std::collections::BTreeSet;

/// One member's configuration.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// This member.
    pub id: NodeId,
    /// The roster at every start, until a [command](crate::Command::Roster) replaces it.
    pub members: BTreeSet<NodeId>,
    /// Chooses the member's [order](Config::order). Members may share a seed; their orders still differ.
    pub seed: u64,
    /// Durations and limits.
    pub tuning: Tuning,
}

/// Durations and limits. Members with different values work together.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tuning {
    /// The time from one probe to the next.
    pub period_ticks: u32,
    /// The time that a ping waits for its acknowledgement; less than half of the period.
    pub ack_ticks: u32,
    /// The number of members that are asked to ping a peer that has not answered.
    pub helpers: u8,
    /// Whether every second probe goes to a suspect, or else to the next member by id. This bounds the time until a crash
    /// is noticed and confirmed, which the order alone does only on average.
    pub extra_probes: bool,
    /// The timeout of a suspicion that has all its confirmations.
    pub suspicion_min_ticks: u32,
    /// The timeout of a suspicion that has no confirmation.
    pub suspicion_max_ticks: u32,
    /// The number of confirmations at which the timeout is shortest; less than [`ACCUSERS_MAX`].
    pub confirmations: u8,
    /// The limit of a member's [strain](crate::Swim::strain).
    pub strain_max: u8,
    /// The time between two rounds of gossip messages.
    pub gossip_ticks: u32,
    /// The number of members that get a gossip message in one round. With 0, changes travel only on probes.
    pub fanout: u8,
    /// The retransmission multiplier: a member sends each change `retransmissions * log2(members)` times.
    pub retransmissions: u8,
    /// The number of reports in one message, up to [`REPORTS_MAX`].
    pub reports_max: usize,
}

impl Tuning {
    /// The recommended values for a period of so many ticks. A period of less than five ticks is raised to five.
    pub fn with_period(period_ticks: u32) -> Self {
        let period_ticks = period_ticks.max(5);
        let fifth = period_ticks / 5;
        Tuning {
            period_ticks,
            ack_ticks: fifth * 2,
            helpers: 3,
            extra_probes: true,
            suspicion_min_ticks: period_ticks.saturating_mul(4),
            suspicion_max_ticks: period_ticks.saturating_mul(24),
            confirmations: 3,
            strain_max: 8,
            gossip_ticks: fifth,
            fanout: 3,
            retransmissions: 2,
            reports_max: REPORTS_MAX,
        }
    }

    /// The number of confirmations that a member with so many peers waits for. The suspect and the first accuser give
    /// none.
    pub(crate) fn confirmations_among(&self, peers: usize) -> usize {
        let wanted = usize::from(self.confirmations).min(ACCUSERS_MAX - 1);
        wanted.min(peers.saturating_sub(1))
    }

    /// The timeout of a suspicion with `confirmed` of `expected` confirmations. It falls logarithmically, as in section
    /// IV-B of the Lifeguard paper.
    pub(crate) fn suspicion_ticks(&self, confirmed: usize, expected: usize) -> u32 {
        if confirmed >= expected {
            return self.suspicion_min_ticks;
        }
        // Integers give the same result on every platform. The power keeps five bits of the logarithm's fraction.
        let log = |count: usize| u64::from((count as u128 + 1).pow(32).ilog2());
        let (min, max) = (self.suspicion_min_ticks, self.suspicion_max_ticks);
        let saved = u64::from(max.saturating_sub(min)) * log(confirmed) / log(expected);
        max.max(min) - saved as u32
    }

    /// How often a member with so many peers sends one change.
    pub(crate) fn transmissions(&self, peers: usize) -> u8 {
        let rounds = (peers + 1).ilog2().max(1) as u8;
        self.retransmissions.saturating_mul(rounds)
    }
}

impl Config {
    /// A configuration with an empty roster and the seed 0.
    pub fn new(id: NodeId, tuning: Tuning) -> Self {
        Config {
            id,
            members: BTreeSet::new(),
            seed: 0,
            tuning,
        }
    }

    /// The order in which this member probes `peers` and picks helpers and gossip partners. It is a pseudo-random
    /// permutation in which a change of the roster does not move the other peers.
    pub fn order(&self, peers: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
        let own = mix(mix(self.seed) ^ u64::from(self.id.0));
        let mut order = Vec::from_iter(peers);
        order.sort_unstable_by_key(|peer| mix(own ^ u64::from(peer.0)));
        order
    }
}

/// One step of SplitMix64. It is a bijection, so no two peers get the same key.
fn mix(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suspicion_timeouts_follow_the_formula_of_lifeguard() {
        let tuning = Tuning::with_period(100);
        let (min, max) = (tuning.suspicion_min_ticks, tuning.suspicion_max_ticks);
        for expected in 1..ACCUSERS_MAX {
            for confirmed in 0..=expected {
                let share = (confirmed as f64 + 1.0).ln() / (expected as f64 + 1.0).ln();
                let exact = f64::from(max) - f64::from(max - min) * share;
                let ticks = f64::from(tuning.suspicion_ticks(confirmed, expected));
                assert!((ticks - exact).abs() < f64::from(max) / 50.0, "{ticks}");
            }
        }
    }

    #[test]
    fn members_with_one_seed_begin_with_different_peers() {
        let first = |id| {
            let config = Config::new(NodeId(id), Tuning::with_period(100));
            config.order((1..=100).map(NodeId))[0]
        };
        assert!((1..=100).map(first).collect::<BTreeSet<_>>().len() > 50);
    }
}
