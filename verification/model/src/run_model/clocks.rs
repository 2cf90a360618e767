//! The clocks of a run in which none jumps.
//!
//! With clocks, each step keeps its time. A timer fires neither before its least number of ticks nor after its greatest,
//! unless its node is paused. So removing steps cannot make one timer overtake another, and a replay follows the durations
//! of the present code.

use crate::system::any::{AnyMachine, AnyProtocol, AnyTimer};
use crate::system::step::Observer;
use crate::{Action, State};
use quorate_machine::Ticks;
use std::ops::Range;

/// The longest wait for a node's turn in the simulator. Events that arrive meanwhile precede a timer that is due.
pub(super) const TURN_MICROS: u64 = 30;
/// The length of a tick without drift, in thousandths.
const NORMAL_RATE: u64 = 1000;

/// The length of a tick, and the drifts and pauses of a run. Times are in microseconds, and nodes are given by index.
#[derive(Clone, Debug)]
pub struct Clocks {
    tick_micros: u64,
    drifts: Vec<(usize, Range<u64>, u64)>,
    pauses: Vec<(usize, Range<u64>)>,
}

/// The times between which an armed timer becomes due.
#[derive(Clone, Copy)]
pub(super) struct Deadline {
    node: usize,
    timer: AnyTimer,
    earliest: u64,
    latest: u64,
}

/// The timers that a step arms, in order.
#[derive(Default)]
pub(super) struct Armed(pub(super) Vec<(AnyTimer, Ticks)>);

impl Observer<AnyMachine> for Armed {
    fn armed(&mut self, timer: &AnyTimer, ticks: &Ticks) {
        self.0.push((*timer, ticks.clone()));
    }
}

impl Clocks {
    /// Clocks that neither drift nor pause.
    pub fn new(tick_micros: u64) -> Self {
        Clocks {
            tick_micros,
            drifts: Vec::new(),
            pauses: Vec::new(),
        }
    }

    /// Makes the ticks of the timers that `node` arms during this time take `rate` thousandths of their length.
    pub fn drift(&mut self, node: usize, during: Range<u64>, rate: u64) {
        self.drifts.push((node, during, rate));
    }

    /// Keeps `node` from taking events and timers during this time.
    pub fn pause(&mut self, node: usize, during: Range<u64>) {
        self.pauses.push((node, during));
    }

    /// As in the simulator, the latest drift applies until any drift of the node ends.
    fn rate(&self, node: usize, at: u64) -> u64 {
        let own = self.drifts.iter().filter(|one| one.0 == node);
        let begun = own.filter(|(_, during, _)| during.start <= at);
        let ends = begun.clone().map(|(_, during, _)| during.end);
        let ended = ends.filter(|end| *end <= at).max();
        let latest = begun.max_by_key(|(_, during, _)| during.start);
        let active = latest.filter(|(_, during, _)| ended.is_none_or(|end| end <= during.start));
        active.map_or(NORMAL_RATE, |(.., rate)| *rate)
    }

    /// The first time from `at` on at which `node` runs. As in the simulator, a pause replaces an earlier one.
    fn resumes(&self, node: usize, mut at: u64) -> u64 {
        loop {
            let own = self.pauses.iter().filter(|one| one.0 == node);
            let own = own.map(|(_, during)| during);
            let begun = own.clone().filter(|during| during.start <= at);
            let latest = begun.max_by_key(|during| during.start);
            let Some(pause) = latest.filter(|during| at < during.end) else {
                return at;
            };
            let later = own.map(|during| during.start).filter(|start| *start > at);
            at = later.fold(pause.end, u64::min);
        }
    }

    /// Whether `node` can take `action` at this time.
    pub(super) fn allow(
        &self,
        deadlines: &[Deadline],
        node: usize,
        action: &Action<AnyMachine>,
        at: u64,
    ) -> bool {
        let is_running = || self.resumes(node, at) == at;
        match action {
            Action::Timeout(..) => due(deadlines, action, at).is_some() && is_running(),
            Action::Request(_) | Action::Deliver(_) | Action::Duplicate(_) => is_running(),
            _ => true,
        }
    }

    /// The first timeout that must precede the action `next` at this time, and its own time.
    pub(super) fn overdue(
        &self,
        deadlines: &[Deadline],
        next: Option<&Action<AnyMachine>>,
        at: u64,
    ) -> Option<(Action<AnyMachine>, u64)> {
        let next = next.and_then(|action| due(deadlines, action, at));
        let passed = deadlines.iter().filter(|one| one.latest <= at);
        let passed = passed.map(|one| (one, self.resumes(one.node, one.latest)));
        let overdue = passed.filter(|(one, fires)| {
            // The timers of one node keep their order, even after a pause.
            let is_earlier = |next: &Deadline| next.node == one.node && one.latest < next.earliest;
            fires.saturating_add(TURN_MICROS) < at || (*fires <= at && next.is_some_and(is_earlier))
        });
        let (first, fires) = overdue.min_by_key(|(one, fires)| (*fires, one.latest))?;
        Some((Action::Timeout(first.node, first.timer), fires))
    }

    /// Updates the deadlines after a step of `node` that has led to `state`.
    pub(super) fn update(
        &self,
        deadlines: &mut Vec<Deadline>,
        state: &State<AnyProtocol>,
        node: usize,
        armed: Armed,
        at: u64,
    ) {
        for (timer, ticks) in armed.0 {
            let tick = self.tick_micros.saturating_mul(self.rate(node, at));
            let after =
                |ticks: u32| at.saturating_add(tick.saturating_mul(ticks.into()) / NORMAL_RATE);
            deadlines.retain(|one| (one.node, one.timer) != (node, timer));
            deadlines.push(Deadline {
                node,
                timer,
                earliest: after(*ticks.start()),
                latest: after(*ticks.start().max(ticks.end())),
            });
        }
        let up = state.nodes[node].up();
        deadlines
            .retain(|one| one.node != node || up.is_some_and(|up| up.timers.contains(&one.timer)));
    }
}

/// The deadline of the timer that `action` fires, if that timer can be due at this time.
fn due<'a>(
    deadlines: &'a [Deadline],
    action: &Action<AnyMachine>,
    at: u64,
) -> Option<&'a Deadline> {
    let Action::Timeout(node, timer) = action else {
        return None;
    };
    let mut deadlines = deadlines.iter();
    deadlines.find(|one| (one.node, one.timer) == (*node, *timer) && one.earliest <= at)
}
