//! The choices that the production driver makes by sizes and durations, drawn here from the seed.
//!
//! The driver compacts a log that is large, splits values that are long, and denies time to an application that is slow.
//! A simulated run has none of these, so each run draws how often it happens anyway. The draws have a stream of their
//! own: a machine that implements none of these methods has the same run with and without them.

use crate::durations::TimerLog;
use crate::encoding::{ENCODED, Encoding};
use crate::scramble::{Aim, Tempo};
use crate::{Random, Violation};
use quorate_machine::{Allowance, Effects, Machine};

/// The share of turns in which a run that feigns panics has them.
const PANIC_PERCENT: u64 = 10;

/// The names of the [coverage](crate::Subject::coverage) counters for the driver's actions. A run reports only those above zero.
// The order is that of the variants of `Deed`.
pub const DRIVER_COUNTERS: [&str; 6] = [
    "logs compacted",
    "checkpoints completed",
    "messages split",
    "records split",
    "retransmissions dropped",
    "steps that were denied time",
];

/// An action of the driver that a run counts.
#[derive(Clone, Copy)]
pub(crate) enum Deed {
    Compaction,
    Checkpoint,
    SplitMessage,
    SplitRecord,
    DroppedCopy,
    Denial,
}

/// The behaviour of the driver in one run.
pub(crate) struct Driver<M: Machine> {
    pub(crate) random: Random,
    /// Whether the subject allows any of this.
    pub(crate) is_varied: bool,
    pub(crate) compacts: bool,
    /// How often a message or record and its pieces are split, if they can be.
    pub(crate) split_depth: u32,
    /// Whether every message counts as large, so that copies of it are limited.
    pub(crate) limits_copies: bool,
    /// The calls of each kind that a turn has time for; `None` if all are granted.
    calls: Option<u32>,
    feigns_panics: bool,
    /// Whether the run may damage records although its subject does not ask for that.
    pub(crate) tries_repairs: bool,
    /// Present if the run is scrambled.
    pub(crate) tempo: Option<Tempo>,
    /// Present if the run is measured.
    pub(crate) timers: Option<TimerLog<M>>,
    encoding: Option<Encoding<M>>,
    encoded: u64,
    deeds: [u64; DRIVER_COUNTERS.len()],
}

impl<M: Machine> Driver<M> {
    pub(crate) fn draw(
        mut random: Random,
        is_varied: bool,
        encoding: Option<Encoding<M>>,
        tempo: Option<Tempo>,
    ) -> Self {
        let mut half = || random.percent(50) && is_varied;
        let (compacts, splits, limits_copies) = (half(), half(), half());
        let (is_slow, feigns_panics, tries_repairs) = (half(), half(), half());
        Driver {
            split_depth: random.pick(&[1, 3]).filter(|_| splits).unwrap_or(0),
            calls: random.pick(&[1, 1, 2, 5]).filter(|_| is_slow),
            feigns_panics: feigns_panics && is_slow,
            random,
            is_varied,
            compacts,
            limits_copies,
            tries_repairs,
            tempo,
            timers: None,
            encoding,
            encoded: 0,
            deeds: Default::default(),
        }
    }

    /// Present if the run is aimed.
    pub(crate) fn aim(&self) -> Option<Aim> {
        self.tempo?.aim
    }

    pub(crate) fn count(&mut self, deed: Deed) {
        self.deeds[deed as usize] += 1;
    }

    /// The effects for a node that starts.
    pub(crate) fn effects(&self, feigns_panics: bool) -> Effects<M> {
        let allowance = |calls| Allowance::simulated(calls, feigns_panics);
        self.calls
            .map(allowance)
            .map_or_else(Effects::new, Effects::with_allowance)
    }

    /// Renews the time of a node. Events seldom share a simulated turn, although they do under load. So a turn that
    /// `may_continue` the previous one sometimes has only the time that is left of that.
    pub(crate) fn begin_turn(&mut self, time: &mut TurnTime<M>, may_continue: bool, is_calm: bool) {
        if self.calls.is_none() {
            return;
        }
        let feigns_panics = self.feigns_panics && !is_calm && self.random.percent(PANIC_PERCENT);
        if feigns_panics != std::mem::replace(&mut time.feigns_panics, feigns_panics) {
            time.fx = self.effects(feigns_panics);
        } else if !may_continue || self.random.percent(50) {
            time.fx.begin_turn();
        }
    }

    /// Sometimes renews the time before a step that follows a denial, because a turn of the driver can end at any step.
    pub(crate) fn begin_step(&mut self, time: &mut TurnTime<M>) {
        if self.calls.is_some() && time.fx.is_out_of_time() && self.random.percent(50) {
            time.fx.begin_turn();
        }
    }

    pub(crate) fn is_encoding(&self) -> bool {
        self.encoding.is_some()
    }

    /// The message as its receiver decodes it. `previous` is the one that the node has sent before it in this turn.
    pub(crate) fn encode_message(
        &mut self,
        message: M::Message,
        previous: &mut Option<M::Message>,
    ) -> Result<M::Message, Violation> {
        let Some(encoding) = &self.encoding else {
            return Ok(message);
        };
        self.encoded += 1;
        let decoded = (encoding.message)(&message, previous.as_ref());
        *previous = Some(message);
        decoded
    }

    /// The record as a restart decodes it.
    pub(crate) fn encode_record(&mut self, record: M::Record) -> Result<M::Record, Violation> {
        let Some(encoding) = &self.encoding else {
            return Ok(record);
        };
        self.encoded += 1;
        (encoding.record)(&record)
    }

    pub(crate) fn coverage(&self) -> Vec<(&'static str, u64)> {
        counters(self.deeds, self.is_encoding().then_some(self.encoded))
    }
}

/// Outside of [`Driver`], the iterators are compiled only once.
fn counters(deeds: [u64; DRIVER_COUNTERS.len()], encoded: Option<u64>) -> Vec<(&'static str, u64)> {
    let deeds = DRIVER_COUNTERS.into_iter().zip(deeds);
    let deeds = deeds.filter(|(_, count)| *count > 0);
    deeds.chain(encoded.map(|count| (ENCODED, count))).collect()
}

/// A node's buffer for effects, which has the time that is left in its turn.
pub(crate) struct TurnTime<M: Machine> {
    pub(crate) fx: Effects<M>,
    feigns_panics: bool,
}

impl<M: Machine> TurnTime<M> {
    pub(crate) fn new(fx: Effects<M>) -> Self {
        TurnTime {
            fx,
            feigns_panics: false,
        }
    }
}
