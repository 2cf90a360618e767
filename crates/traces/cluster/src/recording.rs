//! The event log of the ledger machine, which `quorate conform` validates.
//!
//! The journal deletes released entries, so its contents at a start cannot be rebuilt from the recorded records. Each
//! file therefore begins with an empty machine and a [`Command::Recover`], and can be replayed by itself.

use quorate::protocol::driver::{Fingerprint, Recorder};
use quorate::protocol::{Effects, Event};
use quorate::{GroupId, NodeId};
use quorate_ledger::{Command, Durable, Ledgers};
use std::io;
use std::path::Path;

/// The group in the names of the files. The table's Raft group is number 1.
const LEDGERS: GroupId = GroupId(2);

/// The event log of one start. It has positions, but not the bytes of entries.
pub(crate) struct Recording {
    recorder: Recorder,
    /// The records that have become durable since the start.
    synced: u64,
}

impl Recording {
    /// Begins a new file in `folder`.
    pub(crate) fn create(folder: &Path, node: NodeId) -> io::Result<Self> {
        let recorder = Recorder::create(folder, node, LEDGERS, Fingerprint::default())?;
        Ok(Recording {
            recorder,
            synced: 0,
        })
    }

    /// Records what the machine was started from. Must follow the effects of the start.
    pub(crate) fn recovered(&mut self, durable: &Durable) {
        self.event(&Event::Command(Command::Recover(durable.clone())));
        self.effects(&Effects::new());
    }

    pub(crate) fn event(&mut self, event: &Event<Ledgers>) {
        self.recorder.event(event);
    }

    /// Completes a step, before any of its effects is carried out.
    pub(crate) fn effects(&mut self, effects: &Effects<Ledgers>) {
        self.recorder.effects(effects);
        self.recorder.flush();
    }

    /// Records that one more record is durable, before anything that waits for it is released.
    pub(crate) fn synced(&mut self) {
        self.synced += 1;
        self.recorder.durable(self.synced);
        self.recorder.flush();
    }
}
