//! Detection of a slow link, from frames that take long to arrive.
//!
//! The receiver of such a frame knows that its peer is alive and that further messages wait behind the frame. The
//! sender sees nothing of this, because the kernel has taken its bytes at once, so the receiver sends it notices. They
//! also keep the sender's HTTP/2 from sending a ping, which would wait behind the same bytes and time out.

use quorate_machine::GroupId;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// A frame is slow if it arrives for this long. Notices have this interval, too.
const SLOW: Duration = Duration::from_millis(100);

/// How long a sign of a slow link counts. A piece of a frame, 32 KiB, takes a quarter of it at 1 Mbit/s.
const VALID: Duration = Duration::from_secs(1);

/// The signs of a slow link on one connection.
#[derive(Default)]
pub(crate) struct Pace {
    /// When the first and the latest piece of an incomplete frame arrived.
    incomplete: Option<(Instant, Instant)>,
    /// When a slow frame was last completed, or the peer's notice of one arrived.
    slow: Option<Instant>,
    notified: Option<Instant>,
    /// When the peer last reported a long step of each group.
    busy: BTreeMap<GroupId, Instant>,
}

impl Pace {
    /// A piece has arrived that does not complete its frame. Returns whether the peer is due a notice.
    pub(crate) fn piece(&mut self, now: Instant) -> bool {
        let first = self.incomplete.map_or(now, |(first, _)| first);
        self.incomplete = Some((first, now));
        let is_due = now >= self.notified.map_or(first, |then| then.max(first)) + SLOW;
        if is_due {
            self.notified = Some(now);
        }
        is_due
    }

    /// The last piece of a frame has arrived.
    pub(crate) fn complete(&mut self, now: Instant) {
        if self
            .incomplete
            .take()
            .is_some_and(|(first, _)| now >= first + SLOW)
        {
            self.slow = Some(now);
        }
    }

    /// The peer has reported that a frame of this node arrives slowly.
    pub(crate) fn notice(&mut self, now: Instant) {
        self.slow = Some(now);
    }

    /// The peer has reported that its machine of `group` is in a long step.
    pub(crate) fn notice_busy(&mut self, group: GroupId, now: Instant) {
        self.busy.retain(|_, latest| now < *latest + VALID);
        self.busy.insert(group, now);
    }

    /// Whether the peer's machine of `group` is in a long step. `None` stands for any group.
    pub(crate) fn is_busy(&self, group: Option<GroupId>, now: Instant) -> bool {
        let latest = match group {
            Some(group) => self.busy.get(&group),
            None => self.busy.values().max(),
        };
        latest.is_some_and(|latest| now < *latest + VALID)
    }

    /// Whether messages in either direction may be waiting behind a frame that is still making progress.
    pub(crate) fn is_slow(&self, now: Instant) -> bool {
        let latest = self.incomplete.map(|(_, latest)| latest).max(self.slow);
        latest.is_some_and(|latest| now < latest + VALID)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_is_slow_only_while_a_frame_makes_slow_progress() {
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut pace = Pace::default();
        assert_eq!([0, 1, 2].map(|ms| pace.piece(at(ms))), [false; 3]);
        pace.complete(at(3));
        assert!(!pace.is_slow(at(3)), "a fast frame leaves no trace");

        let notices = [500, 550, 600, 650, 700].map(|ms| pace.piece(at(ms)));
        assert_eq!(notices, [false, false, true, false, true]);
        assert!(pace.is_slow(at(1_699)));
        assert!(!pace.is_slow(at(1_700)), "the peer may have vanished");
        pace.complete(at(2_000));
        assert!(pace.is_slow(at(2_999)) && !pace.is_slow(at(3_000)));
        pace.notice(at(4_000));
        assert!(pace.is_slow(at(4_999)) && !pace.is_slow(at(5_000)));
    }
}
