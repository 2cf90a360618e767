//! The limits that all liveness models have, and their names in reports.

use crate::limits::ENTRIES;
use quorate_model::{Bound, Bounds};

/// Each command appends a digit of its own.
pub(super) const COMMANDS_MAX: u8 = 9;

/// The name of the bound that keeps crashed nodes down.
pub(super) const RESTARTS: &str = "restarts";

/// The limits of one configuration. Start from the default, and call the methods that are named after the fields.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Limits {
    /// The number of nodes, which are named `n1`, `n2` and so on.
    pub nodes: u32,
    /// The number of nodes, at the end of the list, that are not members at first.
    pub joins: u32,
    /// The number of commands, each of a client of its own; at most 9.
    pub commands: u8,
    /// The number of crashes, of all nodes together; 255 for any number.
    pub crashes: u8,
    /// Whether crashed nodes restart. If not, the others must make progress without them. Clients then submit
    /// commands only while the system is [at rest](super::Model::is_at_rest), which keeps the search small.
    pub restarts: bool,
    /// The number of messages that are lost.
    pub losses: u8,
    /// The number of timers that fire before they are due.
    pub untimely: u8,
    /// Runs with longer logs are cut off.
    pub entries: u64,
    /// Runs with more messages in flight are cut off.
    pub in_flight: usize,
    /// Runs in which a node has more unsynced steps are cut off.
    pub unsynced: usize,
}

impl Default for Limits {
    /// Three nodes without clients or faults.
    fn default() -> Self {
        Limits {
            nodes: 3,
            joins: 0,
            commands: 0,
            crashes: 0,
            restarts: true,
            losses: 0,
            untimely: 0,
            entries: 4,
            in_flight: 12,
            unsynced: 4,
        }
    }
}

impl Limits {
    setters! {
        nodes: u32,
        joins: u32,
        commands: u8,
        crashes: u8,
        restarts: bool,
        losses: u8,
        untimely: u8,
        entries: u64,
        in_flight: usize,
        unsynced: usize,
    }

    /// Changes the limit that reports print as `name`, and returns whether that is possible.
    pub fn set(&mut self, name: &str, limit: u64) -> bool {
        match name {
            "crashes" => Bound::assign(&mut self.crashes, limit),
            "unsynced batches a node" => Bound::assign(&mut self.unsynced, limit),
            "losses" => Bound::assign(&mut self.losses, limit),
            "premature timeouts" => Bound::assign(&mut self.untimely, limit),
            "commands" if limit <= COMMANDS_MAX.into() => Bound::assign(&mut self.commands, limit),
            ENTRIES => Bound::assign(&mut self.entries, limit),
            _ => false,
        }
    }

    /// The limits as the checker applies and prints them.
    pub fn bounds(&self) -> Bounds {
        Bounds {
            crashes: self.crashes,
            duplications: 0,
            in_flight: self.in_flight,
            unsynced: self.unsynced,
            own: vec![
                ("losses", self.losses.into()),
                ("premature timeouts", self.untimely.into()),
                ("commands", self.commands.into()),
                (ENTRIES, self.entries),
            ],
        }
    }
}
