//! Ranges of the table that are known to have no present entry.
//!
//! A scan steps over every deleted key until the tree has merged it away, which can take days. So a queue or a busy lock
//! would make each range of its prefix slow. Scans therefore report their slow stretches, and later ones seek over them.
//! Timing decides only which gaps are remembered, never what a scan returns.

use std::time::Duration;

/// A stretch that takes this long is reported. It is the time of about a thousand entries, or of many seeks.
pub const SLOW: Duration = Duration::from_micros(250);

/// The most gaps, and the most candidates. The oldest are forgotten.
const GAPS_MAX: usize = 32;

#[derive(Clone, Debug)]
struct Gap {
    first: Vec<u8>,
    end: Vec<u8>,
    /// No commit after this generation has added an entry.
    since: u64,
}

impl Gap {
    fn overlaps(&self, first: &[u8], end: &[u8]) -> bool {
        self.first[..] < *end && *first < self.end[..]
    }
}

/// A *generation* is the number of commits that have begun.
#[derive(Default)]
pub struct Gaps {
    generation: u64,
    /// Reported once. The scan may merely have been preempted, or may have read an outdated state.
    candidates: Vec<Gap>,
    /// Empty in each state from its generation on.
    confirmed: Vec<Gap>,
}

fn remember(gaps: &mut Vec<Gap>, gap: Gap) {
    if gap.first < gap.end {
        gaps.retain(|it| it.first < gap.first || it.end > gap.end);
        gaps.push(gap);
        gaps.drain(..gaps.len().saturating_sub(GAPS_MAX));
    }
}

impl Gaps {
    pub(super) fn generation(&self) -> u64 {
        self.generation
    }

    /// Must be called before each commit, with the keys of the present entries that it writes.
    pub fn begin_commit<'a>(&mut self, added: impl Iterator<Item = &'a [u8]>) {
        self.generation += 1;
        if self.candidates.is_empty() && self.confirmed.is_empty() {
            return;
        }
        for key in added {
            for gaps in [&mut self.candidates, &mut self.confirmed] {
                while let Some(at) = gaps
                    .iter()
                    .position(|it| it.first[..] <= *key && *key < it.end[..])
                {
                    let (mut before, mut after) = (gaps[at].clone(), gaps.remove(at));
                    (before.end, after.first) = (key.to_vec(), [key, &[0]].concat());
                    // The head of a queue has the deleted keys, and its tail is split again and again.
                    gaps.extend(Some(before).filter(|it| it.first < it.end));
                    gaps.extend(
                        Some(after).filter(|it| it.first < it.end && gaps.len() < GAPS_MAX / 2),
                    );
                }
            }
        }
    }

    /// A scan of `generation` has found no present entry from `first` to `end`, which took `time`.
    pub fn report(&mut self, first: &[u8], end: &[u8], generation: u64, time: Duration) {
        // A very slow stretch is not worth a second scan.
        if time > 16 * SLOW && generation == self.generation {
            let (first, end, since) = (first.to_vec(), end.to_vec(), generation);
            return remember(&mut self.confirmed, Gap { first, end, since });
        }
        let confirms = |it: &mut Gap| it.since <= generation && it.overlaps(first, end);
        let seen: Vec<_> = self.candidates.extract_if(.., confirms).collect();
        if seen.is_empty() {
            let (first, end, since) = (first.to_vec(), end.to_vec(), self.generation);
            return remember(&mut self.candidates, Gap { first, end, since });
        }
        for gap in seen {
            let gap = Gap {
                first: first.max(&gap.first).to_vec(),
                end: end.min(&gap.end).to_vec(),
                since: generation,
            };
            remember(&mut self.confirmed, gap);
        }
    }

    /// The ranges that a scan of `generation` may skip, in the order of their first keys. They may overlap.
    pub fn within(&self, first: &[u8], end: &[u8], generation: u64) -> Vec<(Vec<u8>, Vec<u8>)> {
        let applies = |it: &&Gap| it.since <= generation && it.overlaps(first, end);
        let gaps = self.confirmed.iter().filter(applies);
        let mut gaps: Vec<_> = gaps.map(|it| (it.first.clone(), it.end.clone())).collect();
        gaps.sort();
        gaps
    }
}
