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

/// How each of a machine's timers was last armed.
pub(crate) struct Armings<T> {
    timers: Vec<(T, Arming)>,
    /// The sender of the message that is being stepped, if the event is a message.
    pub(crate) sender: Option<NodeId>,
}

#[derive(Clone, Copy)]
struct Arming {
    at: Instant,
    duration: Duration,
    sender: Option<NodeId>,
}

impl<T: Copy + Eq> Armings<T> {
    pub(crate) fn new() -> Self {
        Armings {
            timers: Vec::new(),
            sender: None,
        }
    }

    /// Records that the machine has armed `timer`.
    pub(crate) fn arm(&mut self, timer: T, at: Instant, duration: Duration) {
        let arming = Arming {
            at,
            duration,
            sender: self.sender,
        };
        match self.timers.iter_mut().find(|(armed, _)| *armed == timer) {
            Some(entry) => entry.1 = arming,
            None => self.timers.push((timer, arming)),
        }
    }

    /// Lets `timer` fire when it is due, whatever the links are like.
    pub(crate) fn forget(&mut self, timer: T) {
        self.timers.retain(|(armed, _)| *armed != timer);
    }

    /// The new deadline of `timer`, which is due at `now`; `None` if it fires. `slow` returns the peers with slow
    /// links, and `waits_for` whether the timer waits for the given nodes.
    pub(crate) fn restart(
        &self,
        timer: T,
        now: Instant,
        own: NodeId,
        slow: impl FnOnce() -> Vec<NodeId>,
        waits_for: impl FnOnce(Vec<NodeId>) -> bool,
    ) -> Option<Instant> {
        let (_, arming) = self.timers.iter().find(|(armed, _)| *armed == timer)?;
        if arming.duration.is_zero() || now >= arming.at + WAIT_MAX {
            return None;
        }
        let mut delayed = slow();
        if delayed.is_empty() {
            return None;
        }
        // A timer that a peer's message has armed, such as a follower's election timer, expects that peer's next
        // message. This node is late in receiving it, so it counts as delayed itself, but for no other peer's sake.
        if arming
            .sender
            .is_some_and(|sender| delayed.contains(&sender))
        {
            delayed.push(own);
        }
        waits_for(delayed).then(|| now + arming.duration)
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
        let mut armings = Armings::new();
        armings.sender = Some(LEADER);
        armings.arm('e', start, SECOND);
        let restart = |armings: &Armings<char>, after, slow: &[NodeId]| {
            let follower = |delayed: Vec<NodeId>| delayed.contains(&OWN);
            armings.restart('e', start + after, OWN, || slow.to_vec(), follower)
        };
        let again = Some(start + 2 * SECOND);
        assert_eq!(restart(&armings, SECOND, &[LEADER]), again);
        assert_eq!(restart(&armings, SECOND, &[OTHER]), None);
        assert_eq!(restart(&armings, SECOND, &[]), None);
        assert_eq!(restart(&armings, WAIT_MAX, &[LEADER]), None);
        armings.forget('e');
        assert_eq!(restart(&armings, SECOND, &[LEADER]), None);
    }
}
