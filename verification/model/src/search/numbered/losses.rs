//! The losses of an overfull network, chosen within the step that has overfilled it.
//!
//! In a [`System`](crate::System), a network with more messages than its bound loses them one by one, and nothing else happens
//! meanwhile. A safety search does not store these *transient* states. It continues directly with each network that can remain.
//!
//! Properties still see the transient states if they read the network. A transient state that decides a property is
//! handed to the search as a *witness*, which is neither expanded nor counted. Paths list every loss as a step.

use super::{Numbered, View};
use crate::system::links::distinct;
use std::borrow::Cow;
use std::sync::OnceLock;

/// An overfull state with more choices than this is stored. The choices of different states overlap, so finding each
/// through stored states is faster.
const CHOICES_MAX: usize = 256;
/// A search on disk has 16 bits for the index of a [`Choice`](super::Choice).
const INDEXES_MAX: usize = 1 << 16;
/// A set of losses has one bit for each message.
const MESSAGES_MAX: usize = u32::BITS as usize;

/// The sets of messages that an overfull network can lose, as values of [`View::lost`]. Smaller sets come first.
#[derive(Clone)]
pub(super) struct Losses {
    pub(super) sets: Vec<u32>,
    /// The position of the first set that brings the network within its bound.
    pub(super) first_sufficient: usize,
}

/// The losses of networks without equal messages, which depend only on the number of messages.
pub(super) struct LossTable {
    in_flight: usize,
    by_length: [OnceLock<Option<Losses>>; MESSAGES_MAX + 1],
}

impl LossTable {
    pub(super) fn new(in_flight: usize) -> Self {
        LossTable {
            in_flight,
            by_length: std::array::from_fn(|_| OnceLock::new()),
        }
    }

    /// The losses of an overfull network; `None` if there are too many.
    #[inline]
    fn get<T: PartialEq>(&self, messages: &[T], may_repeat: bool) -> Option<Cow<'_, Losses>> {
        let known = self.by_length.get(messages.len())?;
        let list = || Losses::of(messages, self.in_flight, CHOICES_MAX);
        match may_repeat && distinct(messages).count() < messages.len() {
            true => list().map(Cow::Owned),
            false => known.get_or_init(list).as_ref().map(Cow::Borrowed),
        }
    }
}

impl Losses {
    /// `None` if there are more than `sets_max` sets.
    fn of<T: PartialEq>(messages: &[T], in_flight: usize, sets_max: usize) -> Option<Losses> {
        let (mut sets, mut largest) = (Vec::with_capacity(16), 0);
        sets.push(0_u32);
        for _ in in_flight..messages.len() {
            let smaller = largest..sets.len();
            largest = sets.len();
            for at in smaller {
                let set = sets[at];
                let next = (u32::BITS - set.leading_zeros()) as usize;
                // Equal messages are lost in their order.
                let is_first = |at: &usize| {
                    (0..*at).all(|old| set >> old & 1 == 1 || messages[old] != messages[*at])
                };
                let added = (next..messages.len()).filter(is_first);
                sets.extend(added.map(|at| set | 1 << at));
                if sets.len() > sets_max {
                    return None;
                }
            }
        }
        Some(Losses {
            sets,
            first_sufficient: largest,
        })
    }

    /// Makes `view` the state after the losses at this position.
    #[inline]
    pub(super) fn choose(&self, position: usize, view: &mut View<'_>) {
        view.lost = self.sets[position];
        view.is_transient = position < self.first_sufficient;
    }
}

impl Numbered {
    /// The losses that follow a step to `next`, from a state that offers this many inputs. If there are any, `next` is transient.
    #[inline]
    pub(super) fn losses_after(
        &self,
        next: &mut View<'_>,
        inputs: usize,
    ) -> Option<Cow<'_, Losses>> {
        let rules = &self.rules;
        if next.messages.len() <= rules.in_flight || rules.stores_overfull || !rules.loses_excess {
            return None;
        }
        let may_repeat = rules.is_ordered || rules.copies > 1;
        let losses = self.losses.get(&next.messages, may_repeat);
        let losses = losses.filter(|losses| losses.sets.len() * inputs <= INDEXES_MAX)?;
        losses.choose(0, next);
        Some(losses)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_multiset_of_losses_is_listed_once() {
        let losses = Losses::of(&['a', 'b', 'b', 'c'], 2, 8).unwrap();
        let (transient, sufficient) = losses.sets.split_at(losses.first_sufficient);
        assert_eq!(transient, [0b0000, 0b0001, 0b0010, 0b1000]);
        assert_eq!(sufficient, [0b0011, 0b1001, 0b0110, 0b1010]);
        assert!(Losses::of(&['a', 'b', 'b', 'c'], 2, 7).is_none());
    }
}
