//! Scrambled runs, in which messages, syncs, timers and faults all take about equally long.
//!
//! In an ordinary run a message is a thousand times as fast as a timeout, so timeouts seldom overlap, and a node that
//! crashes misses all that was in flight. A search tries every order of these events, and a scrambled run samples such orders.
//!
//! A scrambled run is only another list of faults: delays, slow disks and jumping clocks set its pace. So it does nothing
//! that the subject does not [tolerate](crate::Subject::tolerates), and its failure is minimised like any other.
//!
//! An aimed run is a scrambled run with another pace: fast messages and disks, rare timeouts, and few faults apart from
//! those that [react to steps](crate::world::aimed).
//!
//! `examples/bug-benchmark` measures the effect of the numbers in this file. A change to them changes every scrambled run.

use crate::fault::{Fault, Injected, Kind, by_beginning, draw, numbered};
use crate::{Random, Time};

/// The first scrambled seed. All are below 2^53, so that programs which read JSON numbers as floats keep them.
const FIRST_SEED: u64 = 9_000_000_000_000_000;
/// The number of seeds of each kind with which a campaign can begin. As many again follow them.
const SEEDS: u64 = 1_000_000_000_000;
/// The first aimed seed, which follows the other scrambled ones.
const FIRST_AIMED_SEED: u64 = FIRST_SEED + 2 * SEEDS;

/// The name of the [coverage](crate::Subject::coverage) counter of the scrambled runs that are not aimed.
pub const SCRAMBLED: &str = "scrambled runs";
/// The name of the [coverage](crate::Subject::coverage) counter of aimed runs.
pub const AIMED: &str = "aimed runs";

/// The size of a [`Fault::Jump`] that stands for an [`ErraticClock`](crate::clock::ErraticClock). No ordinary run draws it.
pub(crate) const ERRATIC: i64 = i64::MIN;
/// The partition of an aimed run, whose sides are chosen while it is on. No other run draws it.
pub(crate) const SHIFTING: Fault = Fault::Partition(Vec::new());

// The limits of an ordinary run's faults, on which a subject may rely.
const FAULT_MIN: Time = Time::millis(1);
pub(crate) const FAULT_MAX: Time = Time::seconds(6);
const SYNC_MAX: Time = Time::millis(500);

/// The percentage of runs with erratic clocks. The others keep the proportions of the protocol's own timers.
const ERRATIC_PERCENT: u64 = 85;

/// An aimed run has most of [`FAULTS`] this many times less often.
const AIMED_RARER: u64 = 6;
/// The time between two partitions of an aimed run, in which all nodes can reach each other.
const HEALED: Time = Time::millis(100);

/// The faults that come and go: the percentage of runs that have the kind, and its longest pause and duration in units.
///
/// Denser faults find less, because the nodes then make too little progress that could be lost.
const FAULTS: [(Kind, u64, u64, u64); 14] = [
    // The node is back at once, so it receives what was sent to it before.
    (Kind::Crash, 50, 4, 0),
    (Kind::Crash, 15, 64, 32),
    (Kind::Partition, 70, 32, 32),
    (Kind::Clog, 30, 8, 16),
    (Kind::Loss, 30, 32, 32),
    (Kind::Duplication, 40, 32, 32),
    (Kind::Replay, 25, 64, 128),
    (Kind::OneWay, 15, 32, 32),
    (Kind::Ring, 10, 64, 32),
    (Kind::Pause, 15, 32, 32),
    (Kind::StalledDisk, 15, 16, 16),
    (Kind::SyncError, 10, 32, 8),
    (Kind::Drift, 25, 32, 64),
    (Kind::LostDisk, 25, 128, 8),
];

/// The seed of the [scrambled run](crate#scrambled-runs) that corresponds to `seed`. The seeds after it are scrambled too.
pub fn scrambled_seed(seed: u64) -> u64 {
    match is_scrambled(seed) {
        true => seed,
        false => FIRST_SEED + seed % SEEDS,
    }
}

/// The seed of the [aimed run](crate#aimed-runs) that corresponds to `seed`. The seeds after it are aimed too.
pub fn aimed_seed(seed: u64) -> u64 {
    match is_aimed(seed) {
        true => seed,
        false => FIRST_AIMED_SEED + seed % SEEDS,
    }
}

/// Whether the run of `seed` is scrambled, as aimed runs are too.
pub fn is_scrambled(seed: u64) -> bool {
    (FIRST_SEED..FIRST_AIMED_SEED).contains(&seed) || is_aimed(seed)
}

/// Whether the run of `seed` is aimed.
pub fn is_aimed(seed: u64) -> bool {
    (FIRST_AIMED_SEED..FIRST_AIMED_SEED + 2 * SEEDS).contains(&seed)
}

/// The pace of a scrambled run. Times are in microseconds.
#[derive(Clone, Copy)]
pub(crate) struct Tempo {
    /// The time in which all others are measured: about the delay of a slow message.
    pub(crate) unit: u64,
    /// The longest wait for a timer.
    pub(crate) timer: u64,
    /// The percentage of messages that are held back, so that whole rounds of fast ones overtake them; 0 if all are slow.
    stragglers: u64,
    /// The longest time for which a message is held back.
    held: u64,
    /// Present if the run is aimed.
    pub(crate) aim: Option<Aim>,
}

/// The density of the faults that [react to steps](crate::world::aimed).
#[derive(Clone, Copy)]
pub(crate) struct Aim {
    /// The chance of a new partition, in halves of the usual one.
    pub(crate) pace: u64,
    /// The percentage of turns with an effect after which an old message is sought.
    pub(crate) replay_percent: u64,
}

impl Tempo {
    pub(crate) fn draw(random: &mut Random, is_aimed: bool) -> Self {
        let unit = 5_000 << random.below(3);
        if is_aimed {
            return Tempo {
                unit,
                // Timeouts are rare, so that clients make several requests between two of them.
                timer: 2_000_000 << random.below(3),
                stragglers: 0,
                held: 0,
                aim: Some(Aim {
                    pace: 1 << random.below(3),
                    replay_percent: 15 << random.below(3),
                }),
            };
        }
        let timer = (32 * unit) << random.below(3);
        Tempo {
            unit,
            timer,
            stragglers: random.pick(&[0, 0, 15, 30]).unwrap_or(0),
            held: (timer / 8) << random.below(5),
            aim: None,
        }
    }

    /// The delay of a message under a [`Fault::Delay`] of this `scale`.
    pub(crate) fn delay(self, scale: Time, random: &mut Random) -> Time {
        Time(match random.percent(self.stragglers) {
            true => random.below(self.held),
            false => random.heavy_tail(scale.0),
        })
    }

    /// Draws the faults of a run over `nodes` nodes that lasts until `end`, in the order in which they begin.
    pub(crate) fn schedule(self, random: &mut Random, nodes: usize, end: Time) -> Vec<Injected> {
        let lasting = self.lasting_faults(random, nodes).into_iter();
        let mut drawn = Vec::from_iter(lasting.map(|fault| (Time(0), end, fault)));
        if self.aim.is_some() && nodes > 1 {
            drawn.extend(aimed_faults(random, end));
        }
        for (kind, share, pause, duration) in FAULTS {
            let scale = self.unit << random.below(4);
            let share = match (self.aim, kind) {
                // Only a subject that asks for it loses disks.
                (None, _) | (_, Kind::LostDisk) => share,
                (Some(_), Kind::Partition | Kind::Replay) => 0,
                (Some(_), _) => share / AIMED_RARER,
            };
            if !random.percent(share) || (kind.needs_network() && nodes < 2) {
                continue;
            }
            let mut at = Time(1 + random.below(pause * scale));
            while at < end {
                let length = Time(random.below(duration * scale)).clamp(FAULT_MIN, FAULT_MAX);
                drawn.push((at, at + length, draw(random, kind, nodes)));
                at = at + Time(1 + random.below(pause * scale));
            }
        }
        drawn.extend(opening_fault(random).filter(|_| nodes > 1));
        numbered(by_beginning(drawn))
    }

    /// The faults that set the pace.
    fn lasting_faults(self, random: &mut Random, nodes: usize) -> Vec<Fault> {
        let (delay, sync) = match self.stragglers {
            _ if self.aim.is_some() => (self.unit / 8, self.unit / 2),
            0 => (self.unit / 2, 16 * self.unit),
            _ => (self.unit / 20, 4 * self.unit),
        };
        let sync = (sync >> (2 * random.below(4))).min(SYNC_MAX.0);
        let mut faults = Vec::from_iter((nodes > 1).then_some(Fault::Delay(Time(delay))));
        faults.extend((0..nodes).map(|node| Fault::SlowDisk(node, Time(1 + random.below(sync)))));
        if random.percent(ERRATIC_PERCENT) || self.aim.is_some() {
            faults.extend((0..nodes).map(|node| Fault::Jump(node, ERRATIC)));
        }
        faults
    }
}

/// A fault for the messages that nodes send when they start, which have left before any other fault begins.
fn opening_fault(random: &mut Random) -> Option<(Time, Time, Fault)> {
    let percent = 50 << random.below(2);
    let fault = match random.below(6) {
        0 => Fault::Loss(percent),
        1 => Fault::Duplication(percent),
        _ => return None,
    };
    Some((Time(0), FAULT_MIN, fault))
}

/// The faults that react to steps, until `end`. Each partition ends within the limit of an outage, however its sides change.
fn aimed_faults(random: &mut Random, end: Time) -> Vec<(Time, Time, Fault)> {
    let mut faults = vec![(Time(0), end, Fault::Replay)];
    let (mut at, mut length) = (Time(0), Time(random.within(FAULT_MIN.0..=FAULT_MAX.0)));
    while at < end {
        faults.push((at, at + length, SHIFTING));
        (at, length) = (at + length + HEALED, FAULT_MAX);
    }
    faults
}
