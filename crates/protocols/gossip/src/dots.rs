//! A set of dots that, unlike a version vector, can have holes.

use crate::{Dot, Token};
use std::collections::BTreeMap;

/// Disjoint ranges that do not touch: the first dot of each, and the count of its last one.
#[derive(Default)]
pub(crate) struct Dots(BTreeMap<Dot, u64>);

impl Dots {
    pub(crate) fn contains(&self, dot: Dot) -> bool {
        let before = self.0.range(..=dot).next_back();
        before.is_some_and(|(first, last)| first.process == dot.process && dot.count <= *last)
    }

    /// Adds the dots of one actor from `first` to the count `last`.
    pub(crate) fn insert(&mut self, mut first: Dot, mut last: u64) {
        while let Some((&other, &end)) = self
            .0
            .range(
                ..=Dot {
                    count: last.saturating_add(1),
                    ..first
                },
            )
            .next_back()
            && other.process == first.process
            && end.saturating_add(1) >= first.count
        {
            self.0.remove(&other);
            (first, last) = (first.min(other), last.max(end));
        }
        self.0.insert(first, last);
    }

    /// Returns the vector of the dots before each actor's first hole.
    pub(crate) fn vector(&self) -> Token {
        let mut vector = Token::default();
        for (first, last) in self.0.iter().filter(|(first, _)| first.count <= 1) {
            vector.insert(Dot {
                count: *last,
                ..*first
            });
        }
        vector
    }
}
