//! The initial situation and the bounds of one configuration.

use crate::events::{Entry, Situation};
use crate::member::Flaw;
use crate::store::{Number, Store};
use quorate_model::{Bound, Bounds};
use quorate_raft::Durable;
use quorate_replicated::{Index, Payload, Replicated, SessionId, Snapshot, Term};
use quorate_stored::{Answer, Notes, Ordered};
use std::sync::Arc;

/// An operation of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Op {
    Write(u32),
    Read,
}

/// The session of a client. Its number is beyond any index within the bounds.
pub(crate) fn session(client: usize) -> SessionId {
    SessionId(1000 + client as u64)
}

/// The command of an earlier term: client 0 has written 1. An entry without a command follows it.
pub(crate) const EARLIER: Entry = Entry {
    index: Index(1),
    session: SessionId(1000),
    number: Number(1),
};

/// How much of the two entries of the earlier term a member has at first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Initial {
    pub(crate) last: u64,
    pub(crate) marker: u64,
    /// The index of the store, or `None` if it has no notes.
    pub(crate) store: Option<u64>,
}

impl Initial {
    /// A founder at its first start, or one that has missed the earlier term.
    pub(crate) const EMPTY: Initial = Initial::new(0, 0, Some(0));
    /// A member that has both entries in its log, and has applied neither.
    pub(crate) const LOGGED: Initial = Initial::new(2, 0, Some(0));
    /// A member that has replaced both entries by a marker.
    pub(crate) const CUT: Initial = Initial::new(2, 2, Some(2));
    /// A member that was restored from one with a marker.
    pub(crate) const RESTORED: Initial = Initial::new(2, 2, None);
    /// A member with neither a log nor notes, as after joining.
    pub(crate) const JOINED: Initial = Initial::new(0, 0, None);

    const fn new(last: u64, marker: u64, store: Option<u64>) -> Self {
        Initial {
            last,
            marker,
            store,
        }
    }

    pub(crate) fn log(self, genesis: &Replicated<Ordered<Number>>) -> Durable<Number> {
        let write = Payload::Write {
            session: EARLIER.session,
            sequence: 0,
            command: EARLIER.number,
        };
        let payloads = &[write, Payload::Noop][..self.last as usize];
        let mut disk = Durable::default();
        if self.last > 0 {
            let term = Term(1);
            let entries = payloads.iter().cloned();
            let entries = entries.map(|payload| quorate_replicated::Entry { term, payload });
            disk.log.splice(Index(0), entries);
            disk.term = term;
        }
        if self.marker > 0 {
            let mut state = genesis.clone();
            for (index, payload) in (1..=self.marker).zip(payloads) {
                state.execute(Index(index), payload);
            }
            let (at, parts) = (
                disk.log.position(Index(self.marker)),
                state.save(usize::MAX),
            );
            disk.log.begin_after(at);
            disk.saved.snapshot = Some(Arc::new(Snapshot { at, parts }));
        }
        disk
    }

    pub(crate) fn store(self) -> Option<Store> {
        let index = Index(self.store?);
        let mut store = Store::initial();
        if index >= EARLIER.index {
            let response = store.append(EARLIER.number);
            let answer = Answer::new(EARLIER.session, EARLIER.index, response);
            store.notes = Notes::new(index, [answer]);
        }
        Some(store)
    }
}

/// One configuration. The counts are those of a whole run, on all members together.
#[derive(Clone, Debug)]
pub(crate) struct Limits {
    /// The members `n1`, `n2` and so on.
    pub(crate) members: Vec<Initial>,
    /// The number of members, at the end of the list, that never run.
    pub(crate) absent: usize,
    /// The number of members, from the beginning of the list, that stand for election.
    pub(crate) candidates: u32,
    /// The number of terms after the initial one.
    pub(crate) elections: u64,
    pub(crate) heartbeats: bool,
    pub(crate) scripts: Vec<Vec<Op>>,
    pub(crate) retries: u8,
    /// Calls of `Applier::hurry_cut`.
    pub(crate) cuts: u8,
    /// Requests for an image.
    pub(crate) fetches: u8,
    /// Calls of `Applier::forget_offer`.
    pub(crate) forgotten_offers: u8,
    pub(crate) crashes: u8,
    pub(crate) duplications: u8,
    /// Members that lose their log and their store.
    pub(crate) lost_disks: u8,
    /// Starts with an empty store or with the initial one, and with the log intact.
    pub(crate) lost_stores: u8,
    /// Calls of `Applier::discard`.
    pub(crate) discards: u8,
    pub(crate) in_flight: usize,
    pub(crate) unsynced: usize,
    pub(crate) applier: quorate_stored::Limits,
    pub(crate) is_store_slow: bool,
    /// The situations that the search must reach. Others are not recorded, because that would add states.
    pub(crate) reaches: Vec<Situation>,
    pub(crate) flaw: Option<Flaw>,
}

impl Limits {
    /// One election that `n1` wins, and neither clients nor faults.
    pub(crate) fn of(members: &[Initial]) -> Self {
        Limits {
            members: members.to_vec(),
            absent: 0,
            candidates: 1,
            elections: 1,
            heartbeats: false,
            scripts: Vec::new(),
            retries: 0,
            cuts: 0,
            fetches: 0,
            forgotten_offers: 0,
            crashes: 0,
            duplications: 0,
            lost_disks: 0,
            lost_stores: 0,
            discards: 0,
            in_flight: 2,
            unsynced: 1,
            applier: quorate_stored::Limits::default(),
            is_store_slow: false,
            reaches: Vec::new(),
            flaw: None,
        }
    }

    /// Whether the run begins after the earlier term.
    pub(crate) fn has_earlier_term(&self) -> bool {
        self.members.iter().any(|member| member.last > 0)
    }

    pub(crate) fn last_term(&self) -> Term {
        Term(self.elections + u64::from(self.has_earlier_term()))
    }

    pub(crate) fn bounds(&self) -> Bounds {
        let operations: usize = self.scripts.iter().map(Vec::len).sum();
        Bounds {
            crashes: self.crashes,
            duplications: self.duplications,
            in_flight: self.in_flight,
            unsynced: self.unsynced,
            own: vec![
                ("absent members", self.absent as u64),
                ("candidates", self.candidates.into()),
                ("elections", self.elections),
                ("heartbeats", self.heartbeats.into()),
                ("operations", operations as u64),
                ("retries", self.retries.into()),
                ("cuts", self.cuts.into()),
                ("fetches", self.fetches.into()),
                ("forgotten offers", self.forgotten_offers.into()),
                ("lost disks", self.lost_disks.into()),
                ("lost stores", self.lost_stores.into()),
                ("discarded stores", self.discards.into()),
            ],
        }
    }

    /// Changes the limit that reports print as `name`, and returns whether that is possible.
    pub(crate) fn set(&mut self, name: &str, limit: u64) -> bool {
        match name {
            "crashes" => Bound::assign(&mut self.crashes, limit),
            "duplications" => Bound::assign(&mut self.duplications, limit),
            "messages in flight" => Bound::assign(&mut self.in_flight, limit),
            "unsynced batches a node" => Bound::assign(&mut self.unsynced, limit),
            "candidates" => Bound::assign(&mut self.candidates, limit),
            "elections" => Bound::assign(&mut self.elections, limit),
            "retries" => Bound::assign(&mut self.retries, limit),
            "cuts" => Bound::assign(&mut self.cuts, limit),
            "fetches" => Bound::assign(&mut self.fetches, limit),
            "forgotten offers" => Bound::assign(&mut self.forgotten_offers, limit),
            "lost disks" => Bound::assign(&mut self.lost_disks, limit),
            "lost stores" => Bound::assign(&mut self.lost_stores, limit),
            "discarded stores" => Bound::assign(&mut self.discards, limit),
            _ => false,
        }
    }
}
