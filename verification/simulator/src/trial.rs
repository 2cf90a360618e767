//! Trial steps on a clone of a machine, from which an aimed run learns whether an event would have an effect.
//!
//! A trial draws no random number, logs nothing and is not shown to the subject. Its panics are silent.
//!
//! The cost of a clone is estimated from the bytes that the machine hashes, because a clock would make a run depend on the
//! computer. Each real step pays for some bytes. While a run is in debt, it assumes that every event has an effect.
//!
//! A trial can still change the run, if the clone shares mutable state with the machine or its configuration. So a run that
//! fails is [repeated](Account::for_repetition) with the recorded answers of its trials, and without any step of a clone.

use crate::node::Node;
use crate::quiet::quietly;
use crate::stepping::Stepping;
use quorate_machine::{Effects, Event, Machine};
use std::hash::{Hash, Hasher};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The name of the coverage counter of the runs that ended early because a trial changed the real machine.
pub(crate) const SHARED: &str = "runs ended by clones that share state";
/// The name of the coverage counter of the runs that took another course when they were repeated without trials.
pub(crate) const REPEATED: &str = "runs repeated because clones share state";
/// The name of the coverage counter of the runs in which the size of a machine has prevented a trial.
pub(crate) const LARGE: &str = "runs with fewer trials for a large machine";

/// The bytes that a run may try before its first step.
const INITIAL_BYTES: u64 = 64 << 10;
/// The bytes for which each real step pays.
const STEP_BYTES: u64 = 4 << 10;
/// The least cost of a trial. It limits their number, since a machine may hash only a part of what it clones.
const TRIAL_BYTES_MIN: u64 = 1 << 10;

/// The record of the trials of one run.
#[derive(Default)]
pub(crate) struct Account {
    spent_bytes: u64,
    /// Whether a trial has changed the hash of the real machine, after which the run proves nothing.
    pub(crate) is_spoiled: bool,
    /// Whether the machine of the latest trial has cost more than a step pays for.
    is_large: bool,
    /// Whether a trial was left out because of such a machine.
    pub(crate) was_too_large: bool,
    /// The results of [`Trials::first_effective`] so far.
    answers: Vec<Option<usize>>,
    /// The answers of an earlier run, which replace all trials.
    recorded: Option<std::vec::IntoIter<Option<usize>>>,
}

impl Account {
    /// The account for a run that makes the same choices without trials.
    pub(crate) fn for_repetition(self) -> Account {
        Account {
            recorded: Some(self.answers.into_iter()),
            was_too_large: self.was_too_large,
            ..Account::default()
        }
    }
}

/// Tries events on clones of the running machines.
pub struct Trials<'a, M: Machine> {
    pub(crate) nodes: &'a [Node<M>],
    /// The real steps of the run so far.
    pub(crate) steps: u64,
    pub(crate) account: &'a mut Account,
}

impl<M: Machine> Trials<'_, M> {
    /// Whether `node` is up, and `command` may change it.
    pub fn accepts(&mut self, node: usize, config: &M::Config, command: &M::Command) -> bool {
        let mut event = std::iter::once_with(|| Event::Command(command.clone()));
        self.first_effective(node, config, &mut event).is_some()
    }

    /// The index of the first of `events`, which must not be empty, that may change the memory or the disk of `node`. A panic
    /// counts as a change, so that a real step gets the chance to report it.
    pub(crate) fn first_effective(
        &mut self,
        node: usize,
        config: &M::Config,
        events: &mut dyn Iterator<Item = Event<M>>,
    ) -> Option<usize> {
        let machine = &self.nodes.get(node)?.up.as_ref()?.host.machine;
        if let Some(recorded) = &mut self.account.recorded {
            return recorded.next().unwrap_or(Some(0));
        }
        let _stepping = Stepping::begin(self.nodes[node].id);
        let answer = self.try_events(machine, config, events);
        self.account.answers.push(answer);
        answer
    }

    fn try_events(
        &mut self,
        machine: &M,
        config: &M::Config,
        events: &mut dyn Iterator<Item = Event<M>>,
    ) -> Option<usize> {
        let is_in_debt = self.account.spent_bytes > INITIAL_BYTES + self.steps * STEP_BYTES;
        self.account.was_too_large |= is_in_debt && self.account.is_large;
        if !M::ALLOWS_TRIALS || is_in_debt {
            return Some(0);
        }
        let Some(before) = quietly(|| Digest::of(machine)) else {
            return Some(0);
        };
        let mut ignored = 0;
        let has_effect = quietly(|| {
            // The clone can be used again for as long as it equals the machine.
            let mut clone = machine.clone();
            for event in events {
                let mut fx = Effects::new();
                clone.step(config, event, &mut fx);
                if !fx.records().is_empty() || clone != *machine {
                    return true;
                }
                ignored += 1;
            }
            false
        });
        let has_effect = has_effect.unwrap_or(true);
        let tried = ignored as u64 + u64::from(has_effect);
        self.account.spent_bytes += tried * before.bytes.max(TRIAL_BYTES_MIN);
        self.account.is_large = before.bytes > STEP_BYTES;
        self.account.is_spoiled |= quietly(|| Digest::of(machine)) != Some(before);
        has_effect.then_some(ignored)
    }
}

/// The hash of a value, and the number of bytes that went into it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Digest {
    hash: u64,
    bytes: u64,
}

impl Digest {
    fn of(value: &impl Hash) -> Self {
        let mut digest = Digest::default();
        value.hash(&mut digest);
        digest
    }

    #[inline]
    fn add(&mut self, word: u64, bytes: u64) {
        self.hash = (self.hash.rotate_left(23) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
        self.bytes += bytes;
    }
}

impl Hasher for Digest {
    fn finish(&self) -> u64 {
        self.hash
    }

    fn write(&mut self, bytes: &[u8]) {
        self.add(xxh3_64_with_seed(bytes, self.hash), bytes.len() as u64);
    }

    #[inline]
    fn write_u8(&mut self, word: u8) {
        self.add(word.into(), 1);
    }

    #[inline]
    fn write_u16(&mut self, word: u16) {
        self.add(word.into(), 2);
    }

    #[inline]
    fn write_u32(&mut self, word: u32) {
        self.add(word.into(), 4);
    }

    #[inline]
    fn write_u64(&mut self, word: u64) {
        self.add(word, 8);
    }

    /// Lengths and discriminants count as eight bytes on every platform.
    #[inline]
    fn write_usize(&mut self, word: usize) {
        self.add(word as u64, 8);
    }
}
