//! The smallest protocol that can lose data: notes that a majority of the members has on its disks.

use quorate_machine::{Effects, Event, Machine, NodeId, majority};
use std::collections::{BTreeMap, BTreeSet};

/// One member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Notes {
    /// The notes that the member stores.
    pub kept: BTreeSet<u8>,
    /// Of the notes that were made here, who has them.
    had: BTreeMap<u8, BTreeSet<NodeId>>,
}

/// The configuration of one member in a view.
pub struct Config {
    pub(crate) id: NodeId,
    pub(crate) view: u64,
    pub(crate) members: Vec<NodeId>,
}

/// A message between members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A request to store this note.
    Keep(u8),
    /// An acknowledgement: the note is on the sender's disk.
    Kept(u8),
}

/// A majority has this note.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Held {
    /// The note.
    pub note: u8,
    /// The view in which a majority has the note.
    pub view: u64,
}

impl Notes {
    fn keep(&mut self, note: u8, fx: &mut Effects<Self>) {
        if self.kept.insert(note) {
            fx.persist(note);
        }
    }
}

impl Machine for Notes {
    type Config = Config;
    type Command = u8;
    type Message = Message;
    type Timer = ();
    type Record = u8;
    type Durable = BTreeSet<u8>;
    type Output = Held;

    fn apply(durable: &mut BTreeSet<u8>, note: &u8) {
        durable.insert(*note);
    }

    fn start(_: &Config, durable: &BTreeSet<u8>, _: &mut Effects<Self>) -> Self {
        Notes {
            kept: durable.clone(),
            had: BTreeMap::new(),
        }
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(note) => {
                self.keep(note, fx);
                self.had.insert(note, BTreeSet::new());
                for member in &config.members {
                    fx.send(
                        *member,
                        match *member == config.id {
                            true => Message::Kept(note),
                            false => Message::Keep(note),
                        },
                    );
                }
            }
            Event::Receive { from, message } => match message {
                Message::Keep(note) => {
                    self.keep(note, fx);
                    fx.send(from, Message::Kept(note));
                }
                Message::Kept(note) => {
                    let Some(had) = self.had.get_mut(&note) else {
                        return;
                    };
                    had.insert(from);
                    if had.len() >= majority(config.members.len()) {
                        self.had.remove(&note);
                        let view = config.view;
                        fx.output(Held { note, view });
                    }
                }
            },
            Event::Timeout(()) => {}
        }
    }

    fn compact(&self, _: &Config, last: Option<&u8>) -> Vec<u8> {
        let mut rest = self.kept.iter().copied();
        let next = rest.find(|note| last.is_none_or(|last| note > last));
        next.into_iter().collect()
    }

    fn backed(_: NodeId, message: &Message, sender: &BTreeSet<u8>) -> bool {
        let (Message::Keep(note) | Message::Kept(note)) = message;
        sender.contains(note)
    }

    fn restore(_: &Config, durable: &BTreeSet<u8>, peer: &BTreeSet<u8>) -> Option<Vec<u8>> {
        Some(peer.difference(durable).copied().collect())
    }
}
