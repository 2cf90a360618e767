//! A common beat for periodic work, so that a node wakes up once for all of it. The beat is slower in an idle cluster.

use crate::{Cluster, Health, Shared};
use parking_lot::Mutex;
use quorate::NodeId;
use quorate_ownership::Member;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// The period of the probes, and of the checks that use their results.
pub const BEAT: Duration = Duration::from_millis(200);

/// The shortest period in an idle cluster.
pub const IDLE_BEAT: Duration = Duration::from_secs(1);

/// The cluster is idle when nothing has happened for so long.
pub const IDLE_AFTER: Duration = Duration::from_secs(10);

/// The beat of a node's periodic work, which slows down while the cluster is idle.
pub struct Cadence {
    origin: Instant,
    active_at: Mutex<Instant>,
    is_idle: watch::Sender<bool>,
}

impl Default for Cadence {
    fn default() -> Cadence {
        Cadence::new()
    }
}

impl Cadence {
    /// Begins with the fast beat.
    pub fn new() -> Cadence {
        Cadence {
            origin: Instant::now(),
            active_at: Mutex::new(Instant::now()),
            is_idle: watch::Sender::new(false),
        }
    }

    /// Sleeps until the next multiple of `period`. While the cluster is idle, sleeps until its next beat or until it becomes
    /// active.
    pub async fn next(&self, period: Duration) {
        if !self.is_idle() || period >= IDLE_BEAT {
            return sleep_until(self.multiple_of(period)).await;
        }
        let mut is_idle = self.is_idle.subscribe();
        tokio::select! {
            () = sleep_until(self.multiple_of(IDLE_BEAT)) => {}
            _ = is_idle.wait_for(|is_idle| !is_idle) => {}
        }
    }

    fn multiple_of(&self, period: Duration) -> Instant {
        let periods = self.origin.elapsed().as_nanos() / period.as_nanos() + 1;
        self.origin + Duration::from_nanos_u128(periods * period.as_nanos())
    }

    pub(crate) fn is_idle(&self) -> bool {
        *self.is_idle.borrow()
    }

    /// Returns to the fast beat at once.
    pub fn note_activity(&self) {
        self.note(true);
    }

    /// Records activity, or becomes idle if there has been none for a while.
    pub fn note(&self, is_active: bool) {
        let mut active_at = self.active_at.lock();
        if is_active {
            *active_at = Instant::now();
        }
        let is_idle = active_at.elapsed() >= IDLE_AFTER;
        self.is_idle
            .send_if_modified(|was_idle| std::mem::replace(was_idle, is_idle) != is_idle);
    }
}

impl Shared {
    /// Chooses the beat from the table and the latest probes. The slow one does not delay the detection of a crash, which
    /// ends the stream of the probes.
    pub(crate) fn choose_beat(&self) {
        let is_at_rest = |(node, member): (&NodeId, &Member)| {
            let observation = self.monitor.observation(*node);
            let fit = observation.filter(|it| it.unfit_since.is_none());
            let report = fit.and_then(|it| it.answer.ok());
            member.health == Health::Up
                && !member.is_leaving
                && report.is_some_and(|it| {
                    it.load.open_bytes == 0 && it.load.export_bytes == 0 && it.copying.is_none()
                })
        };
        let table = self.table();
        let is_at_rest = table.is_founded() && table.members().iter().all(is_at_rest);
        self.cadence.note(!is_at_rest);
    }
}

impl Cluster {
    /// Sleeps for at most `period`, so that the caller wakes up together with the node's other periodic work. In an idle
    /// cluster, a period below a second is extended to one.
    ///
    /// # Panics
    ///
    /// If `period` is zero.
    #[doc(hidden)]
    pub async fn next_beat(&self, period: Duration) {
        self.0.cadence.next(period).await;
    }
}
