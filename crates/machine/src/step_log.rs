//! A log in memory whose records can be damaged, for checking [`Machine::repair`].

use crate::{Checkpoint, Machine, NodeId, Outline, Piece, Remains};
use std::ops::Range;
use std::sync::Arc;

/// The records that one step has written.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Step<R> {
    records: Arc<[R]>,
    /// The outline after the step.
    outline: Option<Outline>,
    is_damaged: bool,
}

/// A node's durable records, by the step that wrote them. The model checker and the simulator keep one for each node in
/// a run with damage.
///
/// A damaged step keeps its records, so that a property can say what is lost. [`StepLog::remains`] does not show them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct StepLog<R> {
    steps: Vec<Step<R>>,
    /// In a damaged log, the number of steps that the stored outline covers.
    outlined: Option<usize>,
}

impl<R> Default for StepLog<R> {
    fn default() -> Self {
        StepLog {
            steps: Vec::new(),
            outlined: None,
        }
    }
}

impl<R: Clone + PartialEq> StepLog<R> {
    /// The log after a complete repair. The runtime may write the records in any number of batches, so each is a step.
    pub fn repaired(records: &[R], outline: Option<Outline>) -> Self {
        let mut log = StepLog::default();
        for (place, record) in records.iter().enumerate() {
            let outline = outline.filter(|_| place + 1 == records.len());
            log.push(std::slice::from_ref(record), outline);
        }
        log
    }

    /// Appends the records of a step, with the machine's outline after that step.
    pub fn push(&mut self, records: &[R], outline: Option<Outline>) {
        self.steps.push(Step {
            records: records.into(),
            outline,
            is_damaged: false,
        });
    }

    /// The number of steps.
    pub fn steps(&self) -> usize {
        self.steps.len()
    }

    /// The records of a step, unless it is damaged.
    pub fn intact(&self, step: usize) -> Option<&[R]> {
        let step = self.steps.get(step).filter(|step| !step.is_damaged)?;
        Some(&step.records)
    }

    /// The number of leading steps that the last complete checkpoint has released.
    pub fn released<M: Machine<Record = R>>(&self) -> usize {
        let has = |kind| {
            move |step: &Step<R>| {
                let mut records = step.records.iter();
                records.any(|record| M::checkpoint(record) == Some(kind))
            }
        };
        let complete = self.steps.iter().rposition(has(Checkpoint::Completes));
        let before = &self.steps[..complete.map_or(0, |step| step + 1)];
        before
            .iter()
            .rposition(has(Checkpoint::Begins))
            .unwrap_or(0)
    }

    /// Deletes the first `steps` of an undamaged log, which must be [released](StepLog::released).
    pub fn delete(&mut self, steps: usize) {
        self.steps.drain(..steps);
    }

    /// Damages these steps. The first damage stops the node, and leaves it the outline of its first `outlined` steps.
    pub fn damage(&mut self, steps: Range<usize>, outlined: usize) {
        self.outlined.get_or_insert(outlined);
        for step in &mut self.steps[steps] {
            step.is_damaged = true;
        }
    }

    /// Makes all steps readable again.
    pub fn undo_damage(&mut self) {
        self.outlined = None;
        for step in &mut self.steps {
            step.is_damaged = false;
        }
    }

    /// Whether any step has been damaged.
    pub fn is_damaged(&self) -> bool {
        self.outlined.is_some()
    }

    /// Whether the outline covers every step, and each damaged record equals an intact one in one of `logs`.
    pub fn has_copies_in(&self, logs: &[&Self]) -> bool {
        let steps = logs.iter().flat_map(|log| &log.steps);
        let intact = steps.filter(|step| !step.is_damaged);
        let has_copy = |record| intact.clone().any(|step| step.records.contains(record));
        let damaged = self.steps.iter().filter(|step| step.is_damaged);
        self.outlined.is_none_or(|steps| steps == self.steps.len())
            && damaged.flat_map(|step| step.records.iter()).all(has_copy)
    }

    /// The log as a repair reads it. An undamaged log ends with its outline.
    pub fn remains(&self, node: NodeId) -> Remains<'_, R> {
        let outlined = self.outlined.unwrap_or(self.steps.len());
        let pieces = (1..).zip(&self.steps).flat_map(move |(count, step)| {
            let records = step.records.iter().filter(|_| !step.is_damaged);
            let gap = step.is_damaged.then_some(Piece::Gap);
            let outline = step.outline.filter(|_| count == outlined);
            let records = records.cloned().map(Piece::Record);
            records.chain(gap).chain(outline.map(Piece::Outline))
        });
        Remains::new(node, self.is_damaged(), pieces)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn log() -> StepLog<u8> {
        let mut log = StepLog::default();
        log.push(&[1, 2], Some([2; 5]));
        log.push(&[3], Some([3; 5]));
        log
    }

    #[test]
    fn damage_replaces_a_step_by_a_gap_and_fixes_the_outline() {
        let mut log = log();
        log.damage(1..2, 1);
        let pieces = Vec::from_iter(log.remains(NodeId(1)).pieces);
        let (record, outline) = (Piece::Record, Piece::Outline([2; 5]));
        assert_eq!(pieces, [record(1), record(2), outline, Piece::Gap]);
        log.undo_damage();
        assert_eq!(log, self::log());
    }

    #[test]
    fn copies_must_be_intact_and_the_outline_exact() {
        let damaged = |step: usize, outlined| {
            let mut log = log();
            log.damage(step..step + 1, outlined);
            log
        };
        assert!(damaged(0, 2).has_copies_in(&[&damaged(1, 0)]));
        assert!(!damaged(0, 2).has_copies_in(&[&damaged(0, 2)]));
        assert!(!damaged(0, 1).has_copies_in(&[&log()]));
    }
}
