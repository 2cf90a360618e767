//! A leader's volatile state, and what it sends to each member.
//!
//! The leader sends each member two streams. New proposals are pipelined, up to a window. If an answer reveals a hole,
//! the missing slots are sent beside them, one batch at a time, or the snapshot if it has replaced those slots.
//!
//! A lagging member votes on new slots meanwhile, so it counts towards the majority before it has caught up. The leader
//! remembers one run of such votes for each member. It sends a batch while it writes the batch to its own disk, and
//! counts its own vote only after the sync.

use crate::{Accept, Accepted, Ballot, Message, Run, Slots};
use quorate_machine::{NodeId, committed_by_majority};
use quorate_replicated::batch::{self, Proposals};
use quorate_replicated::reads::Reads;
use quorate_replicated::slow_disks::DiskRace;
use quorate_replicated::transfer::{Silence, Transfer};
use quorate_replicated::{Config, Index, Payload, Request, StateMachine};

/// The leader's record of one member's progress. The leader also tracks itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Progress {
    /// The member.
    pub member: NodeId,
    /// The member has the leader's value in every slot up to this one, durably.
    pub through: Index,
    /// The latest run of votes beyond a hole, as the slot before it and its last slot. They count like any other.
    pub ahead: Option<(Index, Index)>,
    /// New proposals are sent up to this slot.
    pub sent: Index,
    /// The highest slot that an answer has named. The proposals up to it have arrived or are lost.
    pub answered: Index,
    /// The size of the commands between `answered` and `sent`.
    in_flight_bytes: usize,
    /// The slot after which a hole has been filled since the last heartbeat.
    pub repaired: Option<Index>,
    /// The snapshot that the member is receiving.
    pub transfer: Option<Transfer>,
    /// The latest read round that the member has answered.
    pub round: u64,
    /// Whether the member has answered since the last check of the quorum.
    pub is_active: bool,
}

impl Progress {
    /// The last slot up to which the member has voted in every slot after `after`.
    fn reach(&self, after: Index) -> Index {
        let reach = self.through.max(after);
        match self.ahead {
            Some((before, last)) if before <= reach => last.max(reach),
            _ => reach,
        }
    }

    /// Whether the member lacks a slot that is no longer in flight.
    pub(crate) fn has_hole(&self) -> bool {
        self.through < self.answered
    }

    /// Records an answer that names no slot beyond the leader's proposals.
    pub(crate) fn record<S: StateMachine>(&mut self, answer: Accepted, slots: &Slots<S::Command>) {
        let (after, last) = (answer.after, answer.last);
        self.is_active = true;
        self.round = self.round.max(answer.round);
        // An answer to the latest proposals is believed even if it reports less than before. The holes of a member whose
        // disk was replaced by an older copy are then filled again.
        self.through = match last >= self.answered {
            true => answer.through,
            false => answer.through.max(self.through),
        };
        let ahead = match self.ahead {
            _ if after == last => self.ahead,
            Some((before, end)) if before <= last && after <= end => {
                Some((before.min(after), end.max(last)))
            }
            Some((_, end)) if end > last => self.ahead,
            _ => Some((after, last)),
        };
        self.ahead = ahead.filter(|(_, end)| *end > self.through);
        self.repaired = self.repaired.filter(|after| *after == self.through);
        let before = self.answered;
        self.answered = before.max(last).max(self.through);
        self.sent = self.sent.max(self.answered);
        if self.answered == self.sent {
            self.in_flight_bytes = 0;
        } else {
            let landed = slots.after(before);
            let landed = landed.take_while(|(slot, _)| *slot <= self.answered);
            let bytes = landed.map(|(_, vote)| batch::payload_bytes::<S>(&vote.value));
            self.in_flight_bytes = bytes.fold(self.in_flight_bytes, usize::saturating_sub);
        }
    }

    /// The next new proposals up to `proposed` that fit into the member's window.
    pub(crate) fn next_proposals<S: StateMachine>(
        &mut self,
        config: &Config<S>,
        source: &Source<'_, S::Command>,
        proposed: Index,
    ) -> Option<Message<S::Command>> {
        self.sent = self.sent.max(source.slots.base());
        let in_flight = (self.sent.0 - self.answered.0) as usize;
        let room = config.window_entries.saturating_sub(in_flight);
        let last = proposed.min(self.sent.plus(room));
        let bytes_max = config.batch_bytes.saturating_mul(batch::WINDOW_BATCHES - 1);
        if last <= self.sent || self.in_flight_bytes > bytes_max {
            return None;
        }
        let accept = source.accept(config, self.sent, last);
        let bytes = accept.run.values.iter().map(batch::payload_bytes::<S>);
        self.in_flight_bytes = bytes.fold(self.in_flight_bytes, usize::saturating_add);
        self.sent = accept.run.last();
        (!accept.run.values.is_empty()).then_some(Message::Accept(accept))
    }
}

/// The state from which a leader builds its [`Accept`] messages.
pub(crate) struct Source<'a, C> {
    pub(crate) ballot: Ballot,
    pub(crate) slots: &'a Slots<C>,
    pub(crate) chosen: Index,
    pub(crate) round: u64,
}

impl<C: Clone> Source<'_, C> {
    /// Proposes the values after `after` and up to `last`, as many as fit into one message.
    ///
    /// Values that were chosen in earlier ballots are sent in this one too. Phase 1 would have found exactly them.
    pub(crate) fn accept<S>(&self, config: &Config<S>, after: Index, last: Index) -> Accept<C>
    where
        S: StateMachine<Command = C>,
    {
        let values = self.slots.contiguous(after).map(|vote| &vote.value);
        let room = last.0.saturating_sub(after.0) as usize;
        let values = batch::take_by(config, values, room, |one| batch::payload_bytes::<S>(one));
        Accept {
            run: Run::new(self.ballot, after, values.cloned().collect()),
            chosen: self.chosen,
            round: self.round,
        }
    }
}

/// The state of phase 2.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Leader<S: StateMachine> {
    /// One for each member, in ascending order.
    pub progress: Vec<Progress>,
    /// The other members' votes from phase 1, in the slots that are not proposed again yet.
    pub found: Slots<S::Command>,
    /// The last slot in which phase 1 has found a vote. Earlier ballots cannot have chosen anything beyond it.
    pub recovered: Index,
    /// The last slot that this leader has proposed, or that it knew to be chosen before.
    pub proposed: Index,
    /// The commands that have no slot yet.
    pub queue: Proposals<S>,
    /// The reads that wait for their round.
    pub reads: Reads<S>,
    /// The latest read round that was sent.
    pub round: u64,
    pub(crate) race: DiskRace,
    pub(crate) silence: Silence,
}

impl<S: StateMachine> Leader<S> {
    pub(crate) fn new(
        config: &Config<S>,
        chosen: Index,
        found: Slots<S::Command>,
        recovered: Index,
    ) -> Self {
        let progress = config.members.iter().map(|&member| Progress {
            member,
            through: if member == config.id {
                chosen
            } else {
                Index(0)
            },
            ahead: None,
            sent: chosen,
            answered: chosen,
            in_flight_bytes: 0,
            repaired: None,
            transfer: None,
            round: 0,
            is_active: true,
        });
        Leader {
            progress: progress.collect(),
            found,
            recovered,
            proposed: chosen,
            queue: Proposals::default(),
            reads: Reads::default(),
            round: 0,
            race: DiskRace::default(),
            silence: Silence::default(),
        }
    }

    pub(crate) fn of(&mut self, member: NodeId) -> Option<&mut Progress> {
        self.progress.iter_mut().find(|of| of.member == member)
    }

    /// The leader itself, and the members that have answered since the last check of the quorum.
    pub(crate) fn heard(&self, own: NodeId) -> impl Iterator<Item = NodeId> {
        let heard = self.progress.iter();
        let heard = heard.filter(move |of| of.is_active || of.member == own);
        heard.map(|of| of.member)
    }

    /// The highest `value` that a majority of the members has reached.
    pub(crate) fn of_majority<T: Copy + Default + Ord>(&self, value: impl Fn(&Progress) -> T) -> T {
        let mut values: Vec<T> = self.progress.iter().map(value).collect();
        committed_by_majority(&mut values).unwrap_or_default()
    }

    /// Extends the chosen prefix by the slots that have the votes of a majority. Each slot may have another majority.
    pub(crate) fn chosen_after(&self, mut chosen: Index) -> Index {
        loop {
            let reached = self.of_majority(|of| of.reach(chosen));
            if reached == chosen || reached == self.proposed {
                return reached;
            }
            chosen = reached;
        }
    }

    /// Whether a value is waiting for a slot, and the window of slots that are not chosen yet has room.
    pub(crate) fn can_propose(&self, config: &Config<S>, chosen: Index) -> bool {
        let is_waiting = self.proposed < self.recovered || !self.queue.is_empty();
        is_waiting && self.proposed < chosen.plus(config.window_entries)
    }

    /// The requests that have had no effect yet.
    pub(crate) fn waiting(&self) -> impl Iterator<Item = Request> {
        let queued = self.queue.as_slice().iter();
        let queued = queued.filter_map(|payload| match *payload {
            Payload::Open { nonce, .. } => Some(Request::Open { nonce }),
            Payload::Write {
                session, sequence, ..
            } => Some(Request::Write { session, sequence }),
            Payload::Noop | Payload::Members(_) => None,
        });
        queued.chain(self.reads.all().map(|read| Request::Read { id: read.id }))
    }

    /// Counts a heartbeat interval in the race between this member's disk and those of the others.
    pub(crate) fn compare_disks(&mut self, config: &Config<S>) {
        let target = self.race.target();
        let there = || self.progress.iter().filter(|of| of.through >= target);
        let own = there().any(|of| of.member == config.id);
        let others = there().count() - usize::from(own) >= config.majority();
        self.race.on_heartbeat(config, own, others, self.proposed);
    }
}
