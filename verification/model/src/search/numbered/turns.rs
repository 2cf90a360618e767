//! The table of turns. A machine is deterministic, so the same node, clients and input always have the same result.

use super::inputs::Input;
use super::numbers::{Id, Numbers};
use super::{Numbered, State, View};
use crate::Spent;
use crate::hash::mix;
use crate::system::coverage::ShapeId;
use crate::system::record::describe;
use crate::system::step::{self, Closed};
use std::borrow::Cow;
use std::sync::atomic::{AtomicU32, Ordering};

/// The number of turns that are found without a lock.
const RECENT: usize = 1 << 16;

/// The result of one input at a node: its next state, the clients' next value, and the messages sent.
#[derive(Clone)]
pub(super) struct Turn {
    key: Key,
    pub(super) node: Id,
    pub(super) clients: Id,
    pub(super) sent: Box<[Id]>,
    pub(super) shape: ShapeId,
    /// The connections that the turn closes, so that their messages are gone.
    pub(super) closes: Option<Closed>,
    /// Whether the turn sends nothing, and leaves the node and the clients as they are.
    pub(super) is_idle: bool,
    /// Whether the turn counts as a fault.
    pub(super) is_fault: bool,
    pub(super) changes_disk: bool,
    pub(super) sends_unbacked: bool,
}

/// The input, and the numbers of its node and the clients.
#[derive(Clone, Copy, PartialEq)]
struct Key(u64, Input);

impl Key {
    #[inline]
    fn hash(self) -> u64 {
        let input = match self.1 {
            Input::Offer(id) => u64::from(id) << 2,
            Input::Deliver(id) => u64::from(id) << 2 | 1,
            Input::Duplicate(id) => u64::from(id) << 2 | 2,
            Input::Lose(id) => u64::from(id) << 2 | 3,
        };
        mix(self.0 ^ input.wrapping_mul(0x9e37_79b9_7f4a_7c15))
    }
}

pub(super) struct Turns {
    all: Numbers<Turn>,
    /// The numbers of recent turns plus one, by the hashes of their keys.
    recent: Box<[AtomicU32; RECENT]>,
}

impl Turns {
    pub(super) fn new() -> Self {
        let recent = Box::from_iter((0..RECENT).map(|_| AtomicU32::new(0)));
        Turns {
            all: Numbers::new(),
            recent: recent.try_into().expect("the length of the array"),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    #[inline]
    fn find(&self, key: Key) -> Option<&Turn> {
        let hash = key.hash();
        let slot = &self.recent[hash as usize % RECENT];
        if let Some(id) = slot.load(Ordering::Acquire).checked_sub(1)
            && let turn = self.all.get(id)
            && turn.key == key
        {
            return Some(turn);
        }
        let turn = self.all.find(hash, |turn| turn.key == key).ok()?;
        slot.store(turn.id + 1, Ordering::Release);
        Some(turn)
    }

    fn insert(&self, turn: Turn) -> &Turn {
        let key = turn.key;
        self.all
            .number(key.hash(), |other| other.key == key, || turn)
    }
}

impl Numbered {
    /// The turn of the node that takes `input`; `None` if the input is not possible.
    #[inline]
    pub(super) fn turn(&self, view: &View<'_>, input: Input) -> Option<Cow<'_, Turn>> {
        let (index, key) = self.key(view, input)?;
        match self.turns.find(key) {
            Some(turn) => Some(Cow::Borrowed(turn)),
            None => self.new_turn(view, index, key),
        }
    }

    /// The index of the node that takes `input`, and the key of its turn.
    #[inline]
    fn key(&self, view: &View<'_>, input: Input) -> Option<(usize, Key)> {
        let index = match input {
            Input::Offer(id) => self.offers.get(id).node,
            Input::Deliver(id) | Input::Duplicate(id) => self.messages.get(id).facts.to?,
            Input::Lose(_) => return None,
        };
        let parts = u64::from(view.nodes[index].id) << 32 | u64::from(view.clients.id);
        Some((index, Key(parts, input)))
    }

    /// Computes a turn, also under every permutation, and adds all these turns to the table unless they can read other nodes.
    #[cold]
    fn new_turn(&self, view: &View<'_>, index: usize, key: Key) -> Option<Cow<'_, Turn>> {
        let action = self.action(key.1);
        let mut turns = vec![self.compute_turn(view, &self.load(view), index, key)?];
        if self.group.is_reduced() && self.mirror(view, &mut turns).is_none() {
            let step = describe(self.system.protocol(), &action);
            self.refute(|| format!("other nodes do not react in the same way to `{step}`"));
            turns.truncate(1);
        }
        let (node, mut sent) = (self.nodes.get(turns[0].node), turns[0].sent.iter());
        let sends_unbacked = sent.any(|id| !self.is_backed(self.messages.get(*id), node));
        for turn in &mut turns {
            turn.sends_unbacked = sends_unbacked;
        }
        let own = turns.swap_remove(0);
        if !action.is_local() {
            return Some(Cow::Owned(own));
        }
        for image in turns {
            self.turns.insert(image);
        }
        Some(Cow::Borrowed(self.turns.insert(own)))
    }

    /// Appends the images of the turn in `turns`, and records their results. `None` if they contradict the symmetry.
    fn mirror(&self, view: &View<'_>, turns: &mut Vec<Turn>) -> Option<()> {
        for by in 1..self.group.len() {
            let image = self.view_image(view, by)?;
            let (index, key) = self.key(&image, self.input_image(turns[0].key.1, by)?)?;
            turns.push(self.compute_turn(&image, &self.load(&image), index, key)?);
        }
        let results = turns.iter().map(|turn| (turn.node, &turn.sent[..]));
        self.record_results(&Vec::from_iter(results))?;
        self.record_clients(&Vec::from_iter(turns.iter().map(|turn| turn.clients)))
    }

    fn compute_turn(&self, view: &View<'_>, state: &State, index: usize, key: Key) -> Option<Turn> {
        let (protocol, action) = (self.system.protocol(), self.action(key.1));
        let outcome = self.system.counted_turn(state, index, &action)?;
        let (before, sent) = (view.nodes[index], outcome.sent.iter());
        let node = match outcome.after.0.is(&before.value) {
            true => before,
            false => self.number_node(index, &outcome.after.0),
        };
        let clients = match outcome.after.1.is(&view.clients.value) {
            true => view.clients,
            false => self.number_clients(&outcome.after.1),
        };
        Some(Turn {
            key,
            node: node.id,
            clients: clients.id,
            sent: sent.map(|one| self.number_message(one).id).collect(),
            shape: outcome.shape,
            closes: step::closed(protocol, &outcome),
            is_idle: outcome.is_idle(),
            is_fault: step::spent_after(protocol, Spent::default(), &action) != Spent::default(),
            changes_disk: node.facts.disk != before.facts.disk,
            sends_unbacked: false,
        })
    }
}
