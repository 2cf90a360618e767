//! The concurrent shell: open traces in shards by the hash of their identifier, each behind a lock of
//! its own. Many threads insert; the sealer takes the traces that are due and reports the outcome.
//!
//! A trace changes only under its shard's lock, and slow work is done without it: reading the store,
//! judging, storing, freeing. While the sealer has a trace, [`Due`] and then [`Sealing`] stand for it:
//! tokens that are not copied and are used up by the next step, so that no trace is sealed twice at once.

use std::sync::Arc;

use quorate_trace::{Completeness, TraceId};

use crate::judge::{Decision, decide, decide_late, lacks_only_quiet};
use crate::lifecycle::{Phase, Shared};
use crate::shard::{Shard, Taken};
use crate::sync::{AtomicU64, Mutex, Ordering, ShardHasher};
use crate::{Arrival, Base, Cause, Config, Millis, OpenSpan, Outline};

/// The open traces of a node. See the [crate's introduction](crate).
pub struct Assembly<S> {
    config: Config,
    shards: Box<[Mutex<Shard<S>>]>,
    hasher: ShardHasher,
    /// Memory of all spans, those with the sealer included.
    held_bytes: AtomicU64,
    /// Counts calls of [`Assembly::take_due`]: each begins with another shard.
    turn: AtomicU64,
}

/// The result of inserting spans.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Inserted {
    /// Number of new spans.
    pub fresh: usize,
    /// Number of spans discarded as duplicates of open spans.
    pub duplicates: usize,
}

/// A trace to be judged: ask the store for its [`Base`], then [`Assembly::judge`] it, or give it back
/// with [`Assembly::put_back`].
#[must_use = "if this is dropped, the trace stays in the sealing phase forever"]
pub struct Due<S>(Taken<S>);

/// The result of judging a trace.
#[must_use = "if this is dropped, a trace to be sealed stays in the sealing phase forever"]
pub enum Judgement<S> {
    /// Store this, then call [`Assembly::sealed`], or [`Assembly::failed`].
    Seal(Sealing<S>),
    /// The trace stays open: its root or a parent is missing, or its quiet window is not over.
    Waits,
    /// All spans are already stored.
    Nothing {
        /// Number of spans discarded as duplicates of stored spans.
        duplicates: usize,
    },
}

/// A revision of a trace that is in flight to the store.
#[must_use = "if this is dropped, the trace stays in the sealing phase forever"]
pub struct Sealing<S> {
    taken: Taken<S>,
    new: Shared<S>,
    /// The revision, counted from 1.
    pub revision: u32,
    /// The verdict on the whole trace.
    pub completeness: Completeness,
    /// The previously stored spans; `None` if there are none, or if the trace was judged from an outline.
    pub base: Option<Base>,
}

/// A snapshot of an open trace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenTrace<S> {
    /// The current phase.
    pub phase: Phase,
    /// When the first of its spans arrived.
    pub began: Millis,
    /// The spans that are not known to be stored.
    pub spans: Vec<OpenSpan<S>>,
}

/// Statistics of the open traces.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Number of traces that are receiving spans.
    pub active: usize,
    /// Number of quiet traces that lack their root or a parent.
    pub collecting: usize,
    /// Number of traces being sealed.
    pub sealing: usize,
    /// Number of spans in all open traces.
    pub spans: usize,
    /// Memory of these spans.
    pub bytes: u64,
    /// Age of the oldest trace in milliseconds.
    pub oldest_ms: u64,
}

impl Figures {
    /// Number of open traces.
    pub fn traces(&self) -> usize {
        self.active + self.collecting + self.sealing
    }
}

impl<S> Due<S> {
    pub fn trace(&self) -> TraceId {
        self.0.trace
    }

    /// The reason why the trace is due.
    pub fn cause(&self) -> Cause {
        self.0.cause
    }

    /// The trace's open spans.
    pub fn spans(&self) -> &[OpenSpan<S>] {
        &self.0.spans
    }
}

impl<S> Sealing<S> {
    pub fn trace(&self) -> TraceId {
        self.taken.trace
    }

    /// The reason why the trace was judged.
    pub fn cause(&self) -> Cause {
        self.taken.cause
    }

    /// The spans that the store does not have.
    pub fn spans(&self) -> &[OpenSpan<S>] {
        &self.new
    }

    /// When the first of its spans arrived.
    pub fn began(&self) -> Millis {
        self.taken.began
    }

    /// Number of spans discarded as duplicates of stored spans.
    pub fn duplicates(&self) -> usize {
        self.taken.spans.len() - self.new.len()
    }
}

impl<S> Assembly<S> {
    /// An assembly without open traces.
    pub fn new(config: Config) -> Self {
        let count = config.shards.clamp(1, 1 << 16).next_power_of_two();
        let shard = |_| Mutex::new(Shard::new(&config));
        Assembly {
            shards: (0..count).map(shard).collect(),
            config,
            hasher: ShardHasher::new(),
            held_bytes: AtomicU64::new(0),
            turn: AtomicU64::new(0),
        }
    }

    /// Inserts spans that have become durable. Each shard is locked once.
    pub fn insert(&self, now: Millis, arrivals: Vec<Arrival<S>>) -> Inserted {
        const NONE: u32 = u32::MAX;
        let all = arrivals.len();
        // Chains by shard: `heads` has the first of each, `next` what follows.
        let mut heads = vec![NONE; self.shards.len()];
        let mut next = vec![NONE; all];
        for (at, arrival) in arrivals.iter().enumerate().rev() {
            let head = &mut heads[self.shard_of(&arrival.trace)];
            next[at] = *head;
            *head = at as u32;
        }
        let mut arrivals: Vec<Option<Arrival<S>>> = arrivals.into_iter().map(Some).collect();
        let mut fresh = 0;
        for (shard, head) in self.shards.iter().zip(heads) {
            if head == NONE {
                continue;
            }
            let mut at = head;
            let chain = std::iter::from_fn(|| {
                let arrival = arrivals.get_mut(at as usize)?.take();
                at = next[at as usize];
                arrival
            });
            let mut shard = shard.lock();
            let added = shard.insert(&self.config, now, chain);
            // Once the lock is released, a sealer may take these spans and subtract their memory.
            self.held_bytes.fetch_add(added.bytes, Ordering::Relaxed);
            fresh += added.fresh;
        }
        Inserted {
            fresh,
            duplicates: all - fresh,
        }
    }

    /// Takes up to `max` traces for the sealer: those whose window or deadline is over, those that
    /// outgrew [`Config::trace_bytes`], and the oldest while memory is short. Call it often, until it
    /// returns fewer than `max`.
    pub fn take_due(&self, now: Millis, max: usize) -> Vec<Due<S>> {
        self.take_due_within(now, max, self.config.memory_bytes)
    }

    /// As [`Assembly::take_due`], with `memory_bytes` in place of [`Config::memory_bytes`]: for a caller whose payloads
    /// keep more in memory than their spans at the moment.
    pub fn take_due_within(&self, now: Millis, max: usize, memory_bytes: u64) -> Vec<Due<S>> {
        let mut taken = Vec::new();
        let mut open_bytes = 0;
        // If a sealer does not keep up, one shard alone may have `max`; none may wait for the others to
        // have nothing.
        let first = self.turn.fetch_add(1, Ordering::Relaxed) as usize % self.shards.len();
        let (later, sooner) = self.shards.split_at(first);
        // Equal shares first: traces then leave in about the order of their arrival, and free whole requests.
        for share in [max.div_ceil(self.shards.len()), max] {
            let mut has_more = false;
            open_bytes = 0;
            for shard in sooner.iter().chain(later) {
                let mut shard = shard.lock();
                let limit = taken.len().saturating_add(share).min(max);
                shard.take_due(&self.config, now, limit, &mut taken);
                has_more |= taken.len() == limit;
                open_bytes += shard.open_bytes();
            }
            if !has_more || taken.len() == max {
                break;
            }
        }
        let excess = open_bytes.saturating_sub(memory_bytes / 4 * 3);
        if excess > 0 {
            self.evict(now, max, excess, &mut taken);
        }
        taken.into_iter().map(Due).collect()
    }

    /// Takes the oldest traces of all shards until `excess` bytes are with the sealer.
    fn evict(&self, now: Millis, max: usize, mut excess: u64, taken: &mut Vec<Taken<S>>) {
        let oldest = |shard: &Mutex<Shard<S>>| shard.lock().oldest();
        let mut ages: Vec<Option<Millis>> = self.shards.iter().map(oldest).collect();
        while taken.len() < max && excess > 0 {
            let known = ages.iter().enumerate();
            let known = known.filter_map(|(at, age)| age.map(|age| (age, at)));
            let Some((_, at)) = known.min() else {
                return;
            };
            let mut shard = self.shards[at].lock();
            if let Some(evicted) = shard.take_oldest(&self.config, now) {
                excess = excess.saturating_sub(evicted.bytes);
                taken.push(evicted);
            }
            ages[at] = shard.oldest();
        }
    }

    /// Takes every trace that is not with the sealer, for a shutdown that leaves nothing open.
    pub fn drain(&self, now: Millis) -> Vec<Due<S>> {
        let mut taken = Vec::new();
        for shard in &self.shards {
            shard.lock().take_all(&self.config, now, &mut taken);
        }
        taken.into_iter().map(Due).collect()
    }

    /// Reports that this revision is durably stored. Its spans are freed, and spans that arrived meanwhile
    /// begin the next revision.
    pub fn sealed(&self, sealing: Sealing<S>) {
        self.finish(&sealing.taken);
    }

    fn finish(&self, taken: &Taken<S>) {
        let shard = &self.shards[self.shard_of(&taken.trace)];
        let spans = shard.lock().sealed(&self.config, taken.trace);
        self.held_bytes.fetch_sub(taken.bytes, Ordering::Relaxed);
        // Freed here, without the lock.
        drop(spans);
    }

    /// Memory of all open spans, including those being sealed. The caller should refuse new spans when this
    /// reaches [`Config::memory_bytes`], because the sealer is not keeping up; clients resend refused spans.
    pub fn bytes(&self) -> u64 {
        self.held_bytes.load(Ordering::Relaxed)
    }

    /// Whether a trace has more than [`Config::trace_bytes`] of spans besides those that are being sealed.
    pub fn is_outgrown(&self, trace: &TraceId) -> bool {
        self.shards[self.shard_of(trace)].lock().bytes_of(trace) > self.config.trace_bytes
    }

    /// Replaces the payload of each span of a trace for which `new` returns one, unless the trace is being
    /// sealed. Meant for a trace that stays open for long and whose payloads retain too much memory.
    pub fn exchange(&self, trace: &TraceId, new: impl FnMut(&OpenSpan<S>) -> Option<S>) {
        let gone = self.shards[self.shard_of(trace)]
            .lock()
            .exchange(trace, new);
        // Freed here, without the lock.
        drop(gone);
    }

    /// Statistics of the open traces. The cost does not grow with their number.
    pub fn figures(&self, now: Millis) -> Figures {
        let mut figures = Figures {
            bytes: self.bytes(),
            ..Figures::default()
        };
        for shard in &self.shards {
            shard.lock().count(now, &mut figures);
        }
        figures
    }

    /// Up to `max` traces that were opened at or before `before`: first those in phase `Collecting`, then the
    /// others, each group newest first. Walks over all open traces.
    pub fn waiting(&self, before: Millis, max: usize) -> Vec<TraceId> {
        let mut waiting = Vec::new();
        for shard in &self.shards {
            shard.lock().list(before, &mut waiting);
            waiting.sort_unstable();
            waiting.truncate(max);
        }
        waiting.into_iter().map(|(_, _, trace)| trace).collect()
    }

    fn shard_of(&self, trace: &TraceId) -> usize {
        // A power of two.
        (self.hasher.hash_one(trace) as usize) & (self.shards.len() - 1)
    }
}

impl<S: Clone> Assembly<S> {
    /// Judges a trace together with its stored spans.
    pub fn judge(&self, due: Due<S>, base: Option<Base>) -> Judgement<S> {
        let Due(taken) = due;
        let decision = decide(&taken.spans, base.as_ref(), taken.cause, taken.quiet);
        let revision = base.as_ref().map_or(0, |base| base.revision) + 1;
        self.conclude(taken, decision, revision, base)
    }

    /// Judges a large trace, of which the store provides only an outline. [`Sealing::base`] is `None` then.
    pub fn judge_late(&self, due: Due<S>, outline: &Outline) -> Judgement<S> {
        let Due(taken) = due;
        let decision = decide_late(&taken.spans, outline, taken.cause, taken.quiet);
        self.conclude(taken, decision, outline.revision + 1, None)
    }

    fn conclude(
        &self,
        taken: Taken<S>,
        decision: Decision,
        revision: u32,
        base: Option<Base>,
    ) -> Judgement<S> {
        match decision {
            Decision::Wait => {
                self.wait(taken);
                Judgement::Waits
            }
            Decision::Known => {
                self.finish(&taken);
                Judgement::Nothing {
                    duplicates: taken.spans.len(),
                }
            }
            // It is not quiet any more.
            Decision::Seal { .. } if taken.cause == Cause::Quiet && self.has_waiting(&taken) => {
                self.wait(taken);
                Judgement::Waits
            }
            Decision::Seal { completeness, new } => {
                let taken = match lacks_only_quiet(&completeness) {
                    true => self.extend(taken),
                    false => Some(taken),
                };
                let Some(taken) = taken else {
                    return Judgement::Waits;
                };
                let new = match new {
                    None => Arc::clone(&taken.spans),
                    Some(new) => {
                        let new = new.iter().map(|at| taken.spans[*at as usize].clone());
                        Arc::new(new.collect())
                    }
                };
                Judgement::Seal(Sealing {
                    taken,
                    new,
                    revision,
                    completeness,
                    base,
                })
            }
        }
    }

    fn wait(&self, taken: Taken<S>) {
        let shard = &self.shards[self.shard_of(&taken.trace)];
        shard.lock().wait(&self.config, taken);
    }

    fn extend(&self, taken: Taken<S>) -> Option<Taken<S>> {
        let shard = &self.shards[self.shard_of(&taken.trace)];
        shard.lock().extend(&self.config, taken)
    }

    fn has_waiting(&self, taken: &Taken<S>) -> bool {
        let shard = &self.shards[self.shard_of(&taken.trace)];
        shard.lock().has_waiting(&taken.trace)
    }

    /// Reports that storing failed. Nothing is lost, and the trace is judged again after a quiet window.
    pub fn failed(&self, now: Millis, sealing: Sealing<S>) {
        let Sealing { taken, new, .. } = sealing;
        drop(new);
        self.give_back(now, taken);
    }

    /// Returns a trace whose stored spans could not be read. It is judged again after a quiet window.
    pub fn put_back(&self, now: Millis, due: Due<S>) {
        self.give_back(now, due.0);
    }

    fn give_back(&self, now: Millis, taken: Taken<S>) {
        let shard = &self.shards[self.shard_of(&taken.trace)];
        shard.lock().failed(&self.config, now, taken);
    }

    /// A snapshot of a trace; `None` if it is not open. Spans are removed only after they are stored, so a
    /// reader that calls this first and reads the store afterwards misses none, but may see some twice.
    pub fn open(&self, trace: &TraceId) -> Option<OpenTrace<S>> {
        self.shards[self.shard_of(trace)].lock().open(trace)
    }
}
