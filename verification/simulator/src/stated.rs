//! The faults that follow from a subject's statements about crashes and clocks, and the counters that record them.
//!
//! A subject without such statements gets none of these faults, and they are drawn from a stream of their own. So its
//! seeds keep their runs.

use crate::fault::{Fault, Injected, Kind, by_beginning, numbered};
use crate::report::counter;
use crate::trial::SHARED;
use crate::{Campaign, Random, Subject, Time};
use quorate_machine::NodeId;
use quorate_model::note::Note;
use std::fmt::Display;

/// The length of a normal tick, in the unit of [`Fault::Drift`].
const NORMAL: u64 = 1_000;
/// The longest time for which a changing clock keeps its rate.
const RATE_MAX: Time = Time::seconds(8);

// The names of coverage counters, each of which counts runs. A number takes the place of `#`.
const DRIFT: &str = "runs within # % of drift";
const DOWN: &str = "runs with # down for ever";
const TOO_FEW_CRASHES: &str = "runs that cannot have # down";
const NEVER_CRASHES: &str = "runs without a crash of n#";
const SCRIPTED: &str = "runs with scripted faults";

/// The statements of a subject.
pub(crate) struct Stated {
    /// For each node, whether it may crash.
    may_crash: Vec<bool>,
    drift_percent: Option<u32>,
    /// The nodes outside the core, if the subject states that some may stay down.
    staying_down: Vec<usize>,
    /// The stated number of nodes that may stay down, if fewer can crash.
    uncovered: Option<usize>,
}

impl Stated {
    /// `core` is a copy of the stream from which the run will draw its core.
    pub(crate) fn of<S: Subject>(subject: &S, mut core: Random) -> Self {
        let nodes = 0..subject.nodes().len();
        let core = (subject.nodes_staying_down() > 0).then(|| subject.core(&mut core));
        let is_outside = |node: &usize| core.as_ref().is_some_and(|core| !core.contains(node));
        let crashing = nodes.clone().filter(|node| subject.may_crash(*node));
        let covered = crashing.count().min(subject.nodes_staying_down());
        Stated {
            uncovered: Some(subject.stated_nodes_staying_down()).filter(|stated| covered < *stated),
            may_crash: nodes.clone().map(|node| subject.may_crash(node)).collect(),
            drift_percent: subject.drift_percent(),
            staying_down: nodes.filter(is_outside).collect(),
        }
    }

    /// Whether the statements allow `fault`.
    pub(crate) fn allows(&self, fault: &Fault) -> bool {
        match fault {
            Fault::Crash(node, _) | Fault::SyncError(node) | Fault::LostDisk(node) => {
                self.may_crash.get(*node) != Some(&false)
            }
            Fault::Jump(..) => self.drift_percent.is_none(),
            _ => true,
        }
    }

    /// Whether `injected` is a crash from which its node does not restart, in a run whose faults last until `end`.
    pub(crate) fn is_final(&self, injected: &Injected, end: Time) -> bool {
        matches!(injected.fault, Fault::Crash(node, _) if self.staying_down.contains(&node))
            && injected.until >= end
    }

    /// The `drawn` faults of a run that lasts until `end`, with the stated drift and the crashes of the nodes that stay down.
    pub(crate) fn schedule(
        &self,
        drawn: Vec<Injected>,
        random: &mut Random,
        end: Time,
    ) -> Vec<Injected> {
        let mut faults = Vec::from_iter(
            drawn
                .into_iter()
                .map(|one| (one.from, one.until, one.fault)),
        );
        if let Some(percent) = self.drift_percent {
            faults.retain(|(.., fault)| fault.kind() != Kind::Drift);
            for node in (0..self.may_crash.len()).filter(|_| percent > 0) {
                drift(&mut faults, random, node, percent, end);
            }
        }
        for node in &self.staying_down {
            // Every order of magnitude is equally likely, because a short script is over within milliseconds.
            let latest = end.0 >> random.below(16);
            let at = Time(random.below(latest));
            faults.push((at, end, Fault::Crash(*node, random.within(0..=100))));
        }
        numbered(by_beginning(faults))
    }

    /// The counters from which [`Campaign::assumptions`] learns of the statements. `down` nodes have stayed down.
    pub(crate) fn coverage(
        &self,
        ids: &[NodeId],
        down: usize,
        is_scripted: bool,
    ) -> Vec<(&'static str, u64)> {
        let named = |name: &str, number: &dyn Display| name.replace('#', &number.to_string());
        let stable = ids.iter().zip(&self.may_crash).filter(|(_, may)| !**may);
        let mut names = Vec::from_iter(stable.map(|(id, _)| named(NEVER_CRASHES, &id.0)));
        names.extend(self.drift_percent.map(|percent| named(DRIFT, &percent)));
        names.extend((down > 0).then(|| named(DOWN, &down)));
        names.extend(self.uncovered.map(|nodes| named(TOO_FEW_CRASHES, &nodes)));
        names.extend(is_scripted.then(|| SCRIPTED.to_owned()));
        names.iter().map(|name| (counter(name), 1)).collect()
    }
}

/// Adds the rates of one clock. Half of all clocks keep their rate, and most rates are at a limit, where a margin is tightest.
fn drift(
    faults: &mut Vec<(Time, Time, Fault)>,
    random: &mut Random,
    node: usize,
    percent: u32,
    end: Time,
) {
    assert!(
        percent < 100,
        "a drift of {percent} percent lets a clock stand still; it must be below 100"
    );
    // The lengths of a tick are rounded towards the normal one, so that they stay within the statement.
    let shortest = (100 * NORMAL).div_ceil(100 + u64::from(percent));
    let longest = 100 * NORMAL / (100 - u64::from(percent));
    let (is_steady, mut from) = (random.percent(50), Time(0));
    while from < end {
        let until = match is_steady {
            true => end,
            false => end.min(from + Time(1 + random.below(RATE_MAX.0))),
        };
        let length = match random.below(5) {
            0 | 1 => shortest,
            2 | 3 => longest,
            _ => random.within(shortest..=longest),
        };
        faults.push((from, until, Fault::Drift(node, length)));
        from = until;
    }
}

/// Draws the [core](Subject::core) of a run: all nodes in half of the runs, and otherwise `size` of them. It includes the
/// nodes that never crash.
#[doc(hidden)]
pub fn draw_core<S: Subject + ?Sized>(subject: &S, size: usize, random: &mut Random) -> Vec<usize> {
    let mut nodes = Vec::from_iter(0..subject.nodes().len());
    random.shuffle(&mut nodes);
    let (crashing, mut core): (Vec<_>, Vec<_>) =
        (nodes.into_iter()).partition(|node| subject.may_crash(*node));
    let missing = match random.percent(50) {
        true => size.saturating_sub(core.len()),
        false => crashing.len(),
    };
    core.extend(crashing.into_iter().take(missing));
    core
}

impl Campaign {
    /// The limits on the faults that the runs had.
    #[doc(hidden)]
    pub fn assumptions(&self) -> Vec<Note> {
        let has = |kind| {
            self.counts
                .faults
                .get(&kind)
                .is_some_and(|count| *count > 0)
        };
        let is_drawn = !self.coverage.contains_key(SCRIPTED);
        let most = |name| self.values(name).map(|(number, _)| number as usize).max();
        let mut notes = Vec::new();
        if self.counts.crashes > 0 {
            let stable = self
                .values(NEVER_CRASHES)
                .filter(|(_, runs)| *runs >= self.runs);
            let stable = Vec::from_iter(stable.map(|(id, _)| NodeId(id)));
            notes.extend((!stable.is_empty()).then(|| Note::never_crashing(&stable)));
            // Only progress depends on restarts.
            if !self.judged_liveness().is_empty() {
                notes.push(most(DOWN).map_or(Note::Restarts, |nodes| Note::StayingDown { nodes }));
            }
        }
        // The seed may decide which nodes can crash, so other runs may have covered the statement.
        let uncovered = most(TOO_FEW_CRASHES).filter(|nodes| most(DOWN) < Some(*nodes));
        notes.extend(uncovered.map(|nodes| Note::TooFewCrashes { nodes }));
        let bounded: u64 = self.values(DRIFT).map(|(_, runs)| runs).sum();
        // A script has its own drift, whatever the statement says.
        let is_bounded = is_drawn && bounded >= self.runs;
        match most(DRIFT) {
            Some(percent) if is_bounded && (percent == 0 || has(Kind::Drift)) => {
                notes.push(Note::Drift { percent });
            }
            _ if is_drawn && has(Kind::Drift) => notes.push(Note::DefaultDrift),
            _ => {}
        }
        notes.extend((is_drawn && self.counts.total_faults() > 0).then_some(Note::FaultsEnd));
        notes.extend((self.counts.restored > 0).then_some(Note::OneLostDisk));
        notes.extend(
            self.coverage
                .contains_key(SHARED)
                .then_some(Note::SharedState),
        );
        notes
    }

    /// The numbers in the names of the counters that fit `name`, each with its count of runs.
    fn values(&self, name: &'static str) -> impl Iterator<Item = (u32, u64)> {
        self.coverage.iter().filter_map(move |(counter, runs)| {
            let (before, after) = name.split_once('#')?;
            let number = counter.strip_prefix(before)?.strip_suffix(after)?;
            Some((number.parse().ok()?, *runs))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn campaign(counters: &[&'static str]) -> Campaign {
        Campaign {
            runs: 1,
            coverage: counters.iter().map(|name| (*name, 1)).collect(),
            ..Campaign::default()
        }
    }

    #[test]
    fn scripted_drift_does_not_cover_the_stated_range() {
        let claims_range = |counters: &[&'static str]| {
            let mut runs = campaign(counters);
            runs.counts.add_fault(Kind::Drift);
            runs.assumptions().contains(&Note::Drift { percent: 5 })
        };
        let stated = "runs within 5 % of drift";
        assert!(claims_range(&[stated]));
        assert!(!claims_range(&[stated, SCRIPTED]));
    }

    #[test]
    fn a_restore_assumes_answers_of_peers_that_are_down() {
        let mut runs = campaign(&[]);
        runs.counts.restored = 1;
        let text = runs.assumptions()[0].to_string();
        assert!(text.contains("peers that are down answer"), "{text}");
    }
}
