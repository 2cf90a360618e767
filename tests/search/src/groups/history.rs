//! Checks that the answers of one group are those of a single list, in an order that agrees with real time.
//!
//! An append is answered with its position, and a read with the whole list, so no search for an order is needed.

use std::collections::{BTreeMap, BTreeSet};

#[derive(Debug, Default)]
pub(super) struct History {
    numbers: BTreeMap<usize, u64>,
    positions: BTreeMap<u64, usize>,
    refused: BTreeSet<u64>,
}

impl History {
    /// The length that the answers so far prove. Pass it on with the answer to a request that begins now.
    pub(super) fn length(&self) -> usize {
        self.numbers
            .last_key_value()
            .map_or(0, |(last, _)| last + 1)
    }

    pub(super) fn appended(
        &mut self,
        length: usize,
        number: u64,
        position: usize,
    ) -> Result<(), String> {
        if position < length {
            return Err(format!(
                "{number} was appended at {position}, but the list already had {length} numbers"
            ));
        }
        self.place(number, position)
    }

    /// Records that an append was answered with an error that rules out any effect.
    pub(super) fn refused(&mut self, number: u64) -> Result<(), String> {
        self.refused.insert(number);
        let position = self.positions.get(&number).copied();
        position.map_or(Ok(()), |position| self.place(number, position))
    }

    pub(super) fn read(&mut self, length: usize, numbers: &[u64]) -> Result<(), String> {
        if numbers.len() < length {
            return Err(format!(
                "a read returns {} numbers, but the list already had {length}",
                numbers.len()
            ));
        }
        let mut entries = numbers.iter().enumerate();
        entries.try_for_each(|(position, number)| self.place(*number, position))
    }

    fn place(&mut self, number: u64, position: usize) -> Result<(), String> {
        let known_number = *self.numbers.entry(position).or_insert(number);
        let known_position = *self.positions.entry(number).or_insert(position);
        if self.refused.contains(&number) {
            Err(format!("{number} was refused, but is at {position}"))
        } else if known_number != number {
            Err(format!(
                "position {position} had {known_number}, and now has {number}"
            ))
        } else if known_position != position {
            Err(format!("{number} is at {known_position} and at {position}"))
        } else {
            Ok(())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 7 is acknowledged at position 1, after an append with an unknown outcome.
    fn history() -> History {
        let mut history = History::default();
        history.appended(0, 7, 1).unwrap();
        history
    }

    #[test]
    fn unanswered_and_concurrent_appends_are_accepted() {
        let mut history = history();
        assert_eq!(history.read(0, &[5]), Ok(()));
        assert_eq!(history.read(history.length(), &[5, 7, 9]), Ok(()));
        assert_eq!(history.appended(2, 9, 2), Ok(()));
        assert_eq!(history.refused(8), Ok(()));
    }

    #[test]
    fn lost_replaced_repeated_and_reordered_appends_are_found() {
        assert!(history().read(2, &[5]).is_err());
        assert!(history().read(2, &[5, 6]).is_err());
        assert!(history().read(2, &[5, 7, 5]).is_err());
        assert!(history().appended(2, 5, 0).is_err());
    }

    #[test]
    fn refused_append_must_have_no_effect() {
        assert!(history().refused(7).is_err());
        let mut history = history();
        history.refused(5).unwrap();
        assert!(history.read(2, &[5, 7]).is_err());
    }
}
