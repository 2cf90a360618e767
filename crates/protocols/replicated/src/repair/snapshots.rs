//! The latest snapshot that can be assembled from the parts in damaged logs.
//!
//! A snapshot covers only committed entries, so that of any member will do. Copies that lack different parts are combined
//! if they have an intact part in common, agree in all such parts, and the result can be decoded.

use crate::{Index, Part, Position, Replicated, Snapshot, StateMachine};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::marker::PhantomData;

/// The intact parts of one member's copy of a snapshot.
#[derive(Debug)]
struct Fragment {
    at: Position,
    parts: BTreeMap<u64, Bytes>,
    /// The number of the last part, if that part is intact.
    last: Option<u64>,
    /// Whether the parts were written as one sequence, without a gap between them.
    is_unbroken: bool,
}

impl Fragment {
    fn is_complete(&self) -> bool {
        let highest = self.parts.keys().next_back().copied();
        self.last.is_some() && self.last == highest && highest == Some(self.parts.len() as u64 - 1)
    }

    /// Whether both split the same bytes at the same places. Members may choose different sizes for their parts, so at
    /// least one part must be common to both.
    fn agrees_with(&self, other: &Fragment) -> bool {
        let parts = self.parts.iter();
        let common = parts.filter_map(|(number, data)| Some(other.parts.get(number)? == data));
        let mut common = common.peekable();
        self.at == other.at && common.peek().is_some() && common.all(|is_equal| is_equal)
    }
}

/// Collects snapshot parts, and keeps only those of the latest complete snapshot and of later incomplete ones.
///
/// A snapshot covers only committed entries, so any member may use any other member's snapshot.
#[derive(Debug)]
pub struct Snapshots<S> {
    latest: Option<Snapshot>,
    incomplete: Vec<Fragment>,
    /// The copy that is being read.
    current: Option<Fragment>,
    state: PhantomData<fn() -> S>,
}

impl<S> Default for Snapshots<S> {
    fn default() -> Self {
        Snapshots {
            latest: None,
            incomplete: Vec::new(),
            current: None,
            state: PhantomData,
        }
    }
}

impl<S: StateMachine> Snapshots<S> {
    /// The latest complete snapshot.
    pub fn latest(&self) -> Option<&Snapshot> {
        self.latest.as_ref()
    }

    /// The position of the latest complete snapshot, or the start of the log.
    pub fn base(&self) -> Position {
        self.latest.as_ref().map(|of| of.at).unwrap_or_default()
    }

    /// The last entry of the latest snapshot that has any intact part.
    pub fn highest(&self) -> Index {
        let ends = self.incomplete.iter().map(|fragment| fragment.at.index);
        ends.fold(self.base().index, Index::max)
    }

    /// Adds the next part of the log that is being read.
    pub fn add(&mut self, part: Part) {
        let continues = |fragment: &Fragment| {
            fragment.at == part.at && fragment.parts.range(part.number..).next().is_none()
        };
        if !self.current.as_ref().is_some_and(continues) {
            self.end_copy();
        }
        if part.at.index <= self.base().index {
            return;
        }
        let fragment = self.current.get_or_insert_with(|| Fragment {
            at: part.at,
            parts: BTreeMap::new(),
            last: None,
            is_unbroken: true,
        });
        fragment.parts.insert(part.number, part.data);
        if part.last {
            fragment.last = Some(part.number);
            self.end_copy();
        }
    }

    /// Notes a gap in the log that is being read.
    pub fn skip_gap(&mut self) {
        if let Some(fragment) = &mut self.current {
            fragment.is_unbroken = false;
        }
    }

    /// Ends the copy that is being read. Call this when another snapshot begins, and at the end of each log.
    pub fn end_copy(&mut self) {
        let Some(mut fragment) = self.current.take() else {
            return;
        };
        while !fragment.is_complete()
            && let Some(place) = self
                .incomplete
                .iter()
                .position(|f| f.agrees_with(&fragment))
        {
            let other = self.incomplete.swap_remove(place);
            fragment.parts.extend(other.parts);
            fragment.last = fragment.last.or(other.last);
            fragment.is_unbroken = false;
        }
        if !fragment.is_complete() {
            return self.incomplete.push(fragment);
        }
        let (at, parts) = (fragment.at, Vec::from_iter(fragment.parts.into_values()));
        if fragment.is_unbroken || Replicated::<S>::load(&parts).is_some() {
            self.incomplete.retain(|other| other.at.index > at.index);
            self.latest = Some(Snapshot { at, parts });
        }
    }
}
