//! Slow links: a timer that waits for a peer starts again while a long message to or from that peer is on its way.
//!
//! Messages to one peer keep their order, so heartbeats and answers wait behind a long message. The transport reports
//! such links, and the machine says which timers [wait for](quorate_machine::Machine::waits_for) delayed nodes. Only
//! durations change by this, so whatever a model checker has explored stays true.
//!
//! In Raft, these timers are a follower's election timer, if the link is that to its leader, and the leader's check for a
//! quorum. Heartbeats do not overtake long messages instead, because a follower would refuse them and the leader would
//! send the data again. A leader that vanishes in the middle of a message is noticed later by one election timeout, or by
//! one second if that is longer.

use quorate_machine::NodeId;
use std::time::Duration;
use tokio::time::Instant;

/// A timer fires after this time even if its peer's link is still slow: the link may be busy with other groups while
/// the peer sends nothing for this one. The longest message, 8 MiB, takes 67 s at 1 Mbit/s.
const WAIT_MAX: Duration = Duration::from_secs(90);

/// How a timer was last armed.
#[derive(Clone, Copy)]
pub(crate) struct Arming {
    pub(crate) at: Instant,
    pub(crate) duration: Duration,
    /// The peer whose message has armed the timer.
    pub(crate) sender: Option<NodeId>,
}

impl Arming {
    /// The arming of a timer that fires when it is due, whatever the links are like.
    pub(crate) fn without_restart(at: Instant) -> Self {
        Arming {
            at,
            duration: Duration::ZERO,
            sender: None,
        }
    }

    /// The new deadline of the timer, which is due at `now`; `None` if it fires. `slow` returns the peers with slow
    /// links, and `waits_for` whether the timer waits for the given nodes.
    pub(crate) fn restart(
        &self,
        now: Instant,
        own: NodeId,
        slow: impl FnOnce() -> Vec<NodeId>,
        waits_for: impl FnOnce(Vec<NodeId>) -> bool,
    ) -> Option<Instant> {
        if self.duration.is_zero() || now >= self.at + WAIT_MAX {
            return None;
        }
        let mut delayed = slow();
        if delayed.is_empty() {
            return None;
        }
        // A timer that a peer's message has armed, such as a follower's election timer, expects that peer's next
        // message. This node is late in receiving it, so it counts as delayed itself, but for no other peer's sake.
        if self.sender.is_some_and(|sender| delayed.contains(&sender)) {
            delayed.push(own);
        }
        waits_for(delayed).then(|| now + self.duration)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWN: NodeId = NodeId(1);
    const LEADER: NodeId = NodeId(2);
    const OTHER: NodeId = NodeId(3);
    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn timer_restarts_for_a_limited_time_and_only_for_the_peer_that_armed_it() {
        let start = Instant::now();
        let arming = Arming {
            at: start,
            duration: SECOND,
            sender: Some(LEADER),
        };
        let restart = |arming: Arming, after, slow: &[NodeId]| {
            let follower = |delayed: Vec<NodeId>| delayed.contains(&OWN);
            arming.restart(start + after, OWN, || slow.to_vec(), follower)
        };
        let again = Some(start + 2 * SECOND);
        assert_eq!(restart(arming, SECOND, &[LEADER]), again);
        assert_eq!(restart(arming, SECOND, &[OTHER]), None);
        assert_eq!(restart(arming, SECOND, &[]), None);
        assert_eq!(restart(arming, WAIT_MAX, &[LEADER]), None);
        let arming = Arming::without_restart(start);
        assert_eq!(restart(arming, SECOND, &[LEADER]), None);
    }
}
