//! Membership changes and restores, and the checks that every recovery with new positions must pass.

use super::application::{Application, ids};
use super::group::{Group, Member, Peer};
use super::promises::{Checked, RAISED_TWICE, REUSE_REPORTED, require};
use quorate_broadcast::Clock;
use quorate_machine::{Machine, NodeId};
use std::sync::Arc;

pub(super) fn total(clock: &Clock) -> u64 {
    clock.iter().map(|(_, count)| count).sum()
}

/// The start of a member's deliveries after a recovery, as its new records show it.
pub(super) struct Beginning {
    /// The position before the first delivery.
    pub(super) position: u64,
    pub(super) skipped: Clock,
    /// The number of messages from which the position was computed, if the member's log gave no hint of it.
    pub(super) guessed_from: Option<u64>,
    /// Whether the position may be so high that a later restore needs one more message to overtake it.
    pub(super) has_margin: bool,
}

impl Group {
    pub(super) fn upgrade(&mut self) -> Checked {
        for id in self.ids() {
            let mut log = std::mem::take(&mut self.member(id).log);
            let records = log.iter_mut().flat_map(|it| Arc::make_mut(&mut it.records));
            for batch in records.flat_map(|record| &mut record.batches) {
                let batch = Arc::make_mut(batch);
                let previous = self.message(batch.sender, batch.first - 1);
                for (member, count) in previous.iter().flat_map(|id| self.sent[*id].clock.iter()) {
                    if batch.after.get(member) <= count {
                        batch.after.set(member, 0);
                    }
                }
            }
            self.member(id).log = log;
            self.start(id)?;
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, members: &[NodeId], learns: bool) -> Checked {
        self.members.retain(|id, _| !members.contains(id));
        self.changes += 1;
        self.configure();
        for id in self.ids() {
            if learns {
                // A member without any message begins like a new one.
                let is_empty = self.members[&id].stored.is_empty();
                let beginning = self.copy(id, &Vec::from_iter(self.peers(id)))?;
                if is_empty && beginning.position > self.members[&id].application.base {
                    self.begin_anew(id, &beginning)?;
                }
            }
            self.start(id)?;
        }
        self.look_for_unrecoverable_cause();
        Ok(())
    }

    /// Adds a member. A former member returns only once all members have delivered the same messages, as the
    /// documentation demands.
    pub(super) fn add(&mut self, id: NodeId) -> Checked {
        let others = self.ids();
        if self.sent.iter().any(|sent| sent.sender == id) {
            self.exchange(&others, false)?;
            self.exchange(&others, false)?;
            let stored = self.stored();
            if self
                .members
                .values()
                .any(|it| it.application.seen != stored)
            {
                self.heal()?;
            }
        }
        self.members.insert(id, Member::new(id));
        self.changes += 1;
        self.configure();
        others.into_iter().try_for_each(|other| self.start(other))?;
        self.restore(id, false)
    }

    pub(super) fn restore(&mut self, at: NodeId, descending: bool) -> Checked {
        let mut peers = Vec::from_iter(self.peers(at));
        if descending {
            peers.reverse();
        }
        self.member(at).erase();
        let beginning = self.copy(at, &peers)?;
        self.begin_anew(at, &beginning)?;
        self.start(at)?;
        self.look_for_unrecoverable_cause();
        Ok(())
    }

    /// Appends the records by which `at` learns from the disks of `peers`.
    fn copy(&mut self, at: NodeId, peers: &[NodeId]) -> Result<Beginning, super::Failure> {
        let mut totals = peers.iter().map(|peer| total(&self.members[peer].stored));
        let mut beginning = Beginning {
            position: 0,
            skipped: Clock::new(),
            guessed_from: Some(totals.find(|total| *total > 0).unwrap_or(0)),
            has_margin: false,
        };
        for peer in peers {
            let Member { stored, stable, .. } = &self.members[peer];
            let (stored, stable, disk) =
                (stored.clone(), stable.clone(), self.members[peer].disk());
            let member = self.member(at);
            let records = Peer::restore(&member.config, &member.disk(), &disk);
            for record in records.unwrap_or_default() {
                if record.consumed > 0 {
                    beginning.position = beginning.position.max(record.consumed);
                    beginning.skipped.merge(&record.floor);
                }
                member.write(&[record], false);
            }
            require!(
                RESTORED,
                stored <= member.stored && stable <= member.stable,
                "{peer} has {stored:?} with {stable:?} stable, and {at} has {:?} with {:?}",
                member.stored,
                member.stable
            );
        }
        self.member(at).application.lost = self.lost;
        Ok(beginning)
    }

    /// Checks that a recovered member may continue at `beginning`, and gives it a new application.
    pub(super) fn begin_anew(&mut self, at: NodeId, beginning: &Beginning) -> Checked {
        let skipped = self.counted(&beginning.skipped);
        let unconsumed = ids(skipped & !self.consumed);
        require!(
            SKIPPED,
            unconsumed.is_empty(),
            "{at} skips the ids {unconsumed:?}"
        );

        let member = &self.members[&at];
        let (highest, position) = (member.application.highest(), beginning.position);
        let earlier = member.application.earlier.map(|(_, messages)| messages);
        let may_reuse = beginning
            .guessed_from
            .is_some_and(|now| Some(now) <= earlier);
        let checked = member.disk().check_new_positions(highest);
        let reported = checked.err().map(|it| (it.first, it.processed));
        let reused = (position < highest).then_some((position + 1, highest));
        require!(
            NEW_POSITIONS,
            reported == reused && (may_reuse || reused.is_none()),
            "{at} continues after @{position}, had reached @{highest}, and its check gives {checked:?}"
        );
        self.note(REUSE_REPORTED, reused.is_some());
        self.note(RAISED_TWICE, earlier.is_some() && reused.is_none());

        // An application forgets its position if the check fails.
        let highest = highest.min(position);
        let messages =
            total(&self.stored()).max(earlier.unwrap_or(0)) + u64::from(beginning.has_margin);
        let mut application = Application::default();
        (application.skipped, application.known) = (skipped, skipped);
        (application.seen, application.lost) = (beginning.skipped.clone(), self.lost);
        (application.base, application.earlier) = (position, Some((highest, messages)));
        self.member(at).application = application;
        Ok(())
    }

    pub(super) fn look_for_unrecoverable_cause(&mut self) {
        let stored = self.counted(&self.stored());
        let causes = ids(stored).into_iter().map(|id| self.sent[id].causes);
        let missing = causes.fold(0, |all, causes| all | causes) & !stored;
        // A loss that was reported before its sender returned stays harmless while some log has the record of the return.
        let logs = self.members.values().flat_map(|member| &member.log);
        let mut records = logs.flat_map(|write| write.records.iter());
        let has_record = records.any(|record| {
            !record.lost.is_empty() || record.causes.iter().any(|(id, it)| it.get(*id) > 0)
        });
        let missing = if has_record {
            missing & !self.lost
        } else {
            missing
        };
        let mut senders = ids(missing).into_iter().map(|id| self.sent[id].sender);
        self.has_unrecoverable_cause = senders.any(|sender| self.members.contains_key(&sender));
    }
}
