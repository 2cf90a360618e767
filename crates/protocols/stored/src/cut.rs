//! Cutting the log by a marker.
//!
//! The protocols keep no entries behind a snapshot, so a follower that is slightly behind a new marker would need a whole
//! image. A marker is therefore copied when the log has [`Limits::log_bytes`], but saved only when it has twice as many.

use crate::{Limits, Measured, Ordered};
use quorate_replicated::{Command, Index, Position, Snapshot, StateCopy};

/// The length of a marker's parts. A marker has about 40 bytes for each session.
const PART_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Stage<C: Measured> {
    Idle,
    /// The protocol was asked for a copy of its state.
    Requested,
    /// The copy waits for the store's sync, and for the log to grow.
    Copied(Position, StateCopy<Ordered<C>>),
    /// The protocol is writing this many parts.
    Saving(u64),
}

/// The length of the log, and the progress of the next marker.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Cut<C: Measured> {
    stage: Stage<C>,
    /// The committed entries after the saved marker.
    log_bytes: u64,
    /// The part of `log_bytes` that the next marker replaces.
    copied_bytes: u64,
    /// Whether the next marker is due however short the log is.
    is_urgent: bool,
}

impl<C: Measured> Cut<C> {
    pub(crate) fn new() -> Self {
        Cut {
            stage: Stage::Idle,
            log_bytes: 0,
            copied_bytes: 0,
            is_urgent: false,
        }
    }

    pub(crate) fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    pub(crate) fn grow(&mut self, bytes: u64) {
        self.log_bytes = self.log_bytes.saturating_add(bytes);
    }

    pub(crate) fn hurry(&mut self) {
        self.is_urgent = true;
    }

    pub(crate) fn copied(&mut self, at: Position, state: StateCopy<Ordered<C>>) {
        self.stage = Stage::Copied(at, state);
        self.copied_bytes = self.log_bytes;
    }

    pub(crate) fn saved(&mut self, part: u64) {
        if self.stage == Stage::Saving(part.saturating_add(1)) {
            self.log_bytes = self.log_bytes.saturating_sub(self.copied_bytes);
            self.abandon();
        }
    }

    pub(crate) fn abandon(&mut self) {
        (self.stage, self.copied_bytes, self.is_urgent) = (Stage::Idle, 0, false);
    }

    /// The index of the marker that waits to be saved.
    pub(crate) fn waiting(&self) -> Option<Index> {
        match &self.stage {
            Stage::Copied(at, _) => Some(at.index),
            _ => None,
        }
    }

    /// Whether [`Cut::commands`] returns any, for a store that is durable up to `durable`.
    pub(crate) fn is_due(&self, limits: &Limits, durable: Index) -> bool {
        let has = |bytes: u64| self.is_urgent || self.log_bytes >= bytes.max(1);
        match &self.stage {
            Stage::Idle => has(limits.log_bytes),
            Stage::Copied(at, _) => durable >= at.index && has(limits.log_bytes.saturating_mul(2)),
            Stage::Requested | Stage::Saving(_) => false,
        }
    }

    pub(crate) fn commands(&mut self, limits: &Limits, durable: Index) -> Vec<Command<Ordered<C>>> {
        if !self.is_due(limits, durable) {
            return Vec::new();
        }
        let Stage::Copied(at, state) = &self.stage else {
            self.stage = Stage::Requested;
            return vec![Command::Snapshot];
        };
        let (at, parts) = (*at, state.0.save(PART_BYTES));
        self.stage = Stage::Saving(parts.len() as u64);
        let marker = Snapshot { at, parts };
        let parts = marker.all_parts().map(Box::new);
        parts.map(Command::Save).collect()
    }
}
