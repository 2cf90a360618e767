//! The log of a run: line by line for people and as a digest to compare two runs with, and event by event for diagrams.

use crate::Time;
use quorate_machine::NodeId;
use std::collections::VecDeque;
use xxhash_rust::xxh3::Xxh3;

/// How much of a run's log is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Keep {
    /// Nothing is written: the fastest.
    #[default]
    Nothing,
    /// At most this many of the latest lines, and as many events.
    Last(usize),
    /// All lines, and the latest thousand events.
    All,
}

/// The events that [`Keep::All`] keeps.
const EVENTS_MAX: usize = 1_000;

/// The text of the [timeout](Cause::Timeout) by which the driver has a machine compact its log.
pub const COMPACTION: &str = "(the driver compacts the log)";

/// An event of a node, with its effects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoggedEvent {
    /// Number in the run, from 1.
    pub number: u64,
    /// Time of the event.
    pub at: Time,
    /// The node.
    pub node: NodeId,
    /// Cause of the event.
    pub cause: Cause,
    /// Effects, in order.
    pub effects: Vec<Consequence>,
}

/// Cause of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Start from the disk.
    Start,
    /// Client request.
    Command {
        /// The client.
        client: u64,
        /// The command.
        command: String,
    },
    /// Arrival of a message.
    Receive {
        /// The sender.
        from: NodeId,
        /// The message.
        message: String,
        /// The number of the event in which it was sent.
        sent_in: u64,
    },
    /// Timer that fires, or [`COMPACTION`].
    Timeout(String),
    /// End of a sync.
    Sync,
    /// Crash: the memory is lost.
    Crash,
    /// Loss of the disk.
    LoseDisk,
}

/// Effect of an event.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Consequence {
    /// Record that is written.
    Persisted(String),
    /// Record that has become durable.
    Durable(String),
    /// Message that is sent.
    Sent {
        /// The receiver.
        to: NodeId,
        /// The message.
        message: String,
    },
    /// Output to the application.
    Output(String),
}

/// A log that is being written. The generic methods are compiled for each caller, so they leave their work to others.
pub(crate) struct Journal {
    keep: Keep,
    lines: VecDeque<String>,
    digest: Xxh3,
    events: VecDeque<LoggedEvent>,
    /// The number of the latest event.
    number: u64,
}

impl Journal {
    pub(crate) fn new(keep: Keep) -> Self {
        Journal {
            keep,
            lines: VecDeque::new(),
            digest: Xxh3::new(),
            events: VecDeque::new(),
            number: 0,
        }
    }

    /// The number of lines or events that are wanted.
    #[inline]
    fn most(&self) -> Option<usize> {
        match self.keep {
            Keep::Nothing => None,
            Keep::Last(most) => Some(most.max(1)),
            Keep::All => Some(usize::MAX),
        }
    }

    /// Logs an event of a node. `cause` is called only if there is a log.
    pub(crate) fn event(&mut self, at: Time, node: NodeId, cause: impl FnOnce() -> Cause) {
        if let Some(most) = self.most() {
            self.add_event(most, at, node, cause());
        }
    }

    fn add_event(&mut self, most: usize, at: Time, node: NodeId, cause: Cause) {
        let most = if self.keep == Keep::All {
            EVENTS_MAX
        } else {
            most
        };
        if self.events.len() >= most {
            self.events.pop_front();
        }
        self.number += 1;
        self.events.push_back(LoggedEvent {
            number: self.number,
            at,
            node,
            cause,
            effects: Vec::new(),
        });
    }

    /// Logs an effect of the node's latest event.
    pub(crate) fn effect(&mut self, node: NodeId, effect: impl FnOnce() -> Consequence) {
        if self.most().is_some()
            && let Some(effects) = self.latest_effects(node)
        {
            effects.push(effect());
        }
    }

    fn latest_effects(&mut self, node: NodeId) -> Option<&mut Vec<Consequence>> {
        let mut events = self.events.iter_mut().rev();
        Some(&mut events.find(|event| event.node == node)?.effects)
    }

    /// The number of a node's latest event; 0 if it is not in the log.
    pub(crate) fn latest(&self, node: NodeId) -> u64 {
        let mut events = self.events.iter().rev();
        let event = events.find(|event| event.node == node);
        event.map_or(0, |event| event.number)
    }

    /// Adds a line, which is not even made if nobody wants it.
    pub(crate) fn note(&mut self, now: Time, line: impl FnOnce() -> String) {
        if let Some(most) = self.most() {
            self.add_line(most, now, line());
        }
    }

    fn add_line(&mut self, most: usize, now: Time, line: String) {
        let line = format!("{now:>14}  {line}");
        self.digest.update(line.as_bytes());
        self.digest.update(b"\n");
        if self.lines.len() >= most {
            self.lines.pop_front();
        }
        self.lines.push_back(line);
    }

    /// The lines and events that were kept, and the digest of all lines; without a digest if nothing was written.
    pub(crate) fn finish(self) -> (Vec<String>, Vec<LoggedEvent>, Option<u64>) {
        let digest = (self.keep != Keep::Nothing).then(|| self.digest.digest());
        (self.lines.into(), self.events.into(), digest)
    }
}
