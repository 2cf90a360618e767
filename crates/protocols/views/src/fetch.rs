//! State transfer: one member sends its records to another, a piece at a time.

use crate::{Config, Message, Timer, View, Views};
use quorate_machine::{Effects, Machine, NodeId};
use std::fmt;

/// Some of a member's records, see [`Message::Piece`].
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Piece<M: Machine> {
    /// The number of the view that the receiver is to enter.
    pub next: u64,
    /// The view that the records are from: the one before, in which the sender has stopped, or already the next one. A
    /// sender that has missed the one before names the latest that it has entered, and sends no records.
    pub of: View,
    /// The record that is before these.
    pub after: Option<M::Record>,
    pub records: Vec<M::Record>,
    /// Whether these are the last ones.
    pub is_last: bool,
    /// Whether the next ones come without being asked for.
    pub is_followed: bool,
}

impl<M: Machine> Piece<M> {
    /// Two pieces that say the same.
    pub(crate) fn split(&self) -> Option<[Self; 2]> {
        let (first, second) = self.records.split_at(self.records.len() / 2);
        let last = first.last()?.clone();
        let first = Piece {
            records: first.to_vec(),
            is_last: false,
            is_followed: true,
            ..self.clone()
        };
        let second = Piece {
            after: Some(last),
            records: second.to_vec(),
            ..self.clone()
        };
        Some([first, second])
    }
}

impl<M: Machine> fmt::Debug for Piece<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Piece {
            next, of, records, ..
        } = self;
        write!(f, "Piece(for view {next}, of {of:?}: {records:?}")?;
        f.write_str(if self.is_last { ")" } else { ", …)" })
    }
}

/// The records received from another member.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Source<M: Machine> {
    /// The view that they are from.
    pub of: View,
    /// The durable state that the records produce.
    pub(crate) durable: M::Durable,
    last: Option<M::Record>,
    /// Whether all are there.
    pub is_complete: bool,
}

impl<M: Machine> fmt::Debug for Source<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = if self.is_complete { "all" } else { "some" };
        write!(f, "{all} of {:?}: {:?}", self.of, self.durable)
    }
}

impl<M: Machine> Views<M> {
    /// Asks all that may know something for their records.
    pub(crate) fn fetch(&mut self, config: &Config<M>, fx: &mut Effects<Self>) {
        let Some(next) = &self.next else {
            return;
        };
        let mut asked = [&next.members[..], &self.view.members].concat();
        asked.sort_unstable();
        asked.dedup();
        // A member that has missed the view before may have entered the next one since.
        let is_complete = |node: &NodeId| {
            let source = self.sources.get(node);
            source.is_some_and(|source| source.is_complete && source.of.number + 1 >= next.number)
        };
        asked.retain(|node| *node != config.id && !is_complete(node));
        for node in asked {
            self.fetch_from(node, fx);
        }
        fx.arm(Timer::Fetch, config.retry_ticks.clone());
    }

    fn fetch_from(&self, node: NodeId, fx: &mut Effects<Self>) {
        if let Some(next) = self.next.clone() {
            let source = self.sources.get(&node);
            let after = source.and_then(|source| source.last.clone());
            fx.send(node, Message::Fetch { next, after });
        }
    }

    /// Discards the records that a peer has sent before its restore or repair. They are on no disk, so the peer may return
    /// without some of them, and reuse their numbers. The timer fetches its records again.
    pub(crate) fn discard_records_of(&mut self, peer: NodeId) {
        self.sources.remove(&peer);
    }

    /// A peer is to enter `next`. From now on, the records that it is sent of an earlier view do not grow.
    pub(crate) fn on_fetch(
        &mut self,
        config: &Config<M>,
        from: NodeId,
        next: View,
        after: Option<M::Record>,
        fx: &mut Effects<Self>,
    ) {
        if !next.has(from) {
            return; // only members have a say
        }
        let number = next.number;
        self.on_next(config, next, fx);
        if self.view.number + 1 < number {
            // A member that has missed the view before will never enter it.
            let piece = Piece {
                next: number,
                of: self.view.clone(),
                after: None,
                records: Vec::new(),
                is_last: true,
                is_followed: false,
            };
            return fx.send(from, Message::Piece(piece));
        }
        // In a later view this one has ended.
        let Some(part) = self.part.as_ref().filter(|_| self.view.number <= number) else {
            return;
        };
        let (mut records, mut is_last) = (Vec::new(), false);
        while !is_last && records.len() < config.piece_records {
            let last = records.last().or(after.as_ref());
            let more = part.machine.compact(&part.config, last);
            is_last = more.is_empty();
            records.extend(more);
        }
        let piece = Piece {
            next: number,
            of: self.view.clone(),
            after,
            records,
            is_last,
            is_followed: false,
        };
        fx.send(from, Message::Piece(piece));
    }

    pub(crate) fn on_piece(
        &mut self,
        config: &Config<M>,
        from: NodeId,
        piece: Piece<M>,
        fx: &mut Effects<Self>,
    ) {
        let next = self.next.as_ref().map(|next| next.number);
        if next != Some(piece.next) {
            return;
        }
        let known = self.sources.get(&from);
        if known.is_none_or(|known| known.of.number < piece.of.number) {
            let source = Source {
                of: piece.of.clone(),
                durable: M::Durable::default(),
                last: None,
                is_complete: false,
            };
            self.sources.insert(from, source);
        }
        let Some(source) = self.sources.get_mut(&from) else {
            return;
        };
        if source.is_complete || source.of != piece.of {
            return;
        }
        if source.last == piece.after {
            for record in &piece.records {
                M::apply(&mut source.durable, record);
            }
            source.last = piece.records.into_iter().next_back().or(piece.after);
            source.is_complete = piece.is_last;
        }
        if source.is_complete {
            self.enter_if_known(config, fx);
        } else if !piece.is_followed {
            self.fetch_from(from, fx);
        }
    }
}
