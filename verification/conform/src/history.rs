//! The invariants of a group's whole history, checked step by step.
//!
//! The properties are those of [`quorate_raft::invariants`]. Logs are long here, so each step checks only what it has changed.
//! Log matching has a form of its own for that: an index and a term determine the entry there and the term before it, so every
//! entry that any member ever wrote is looked up once. [`History::survey`] checks the state as a whole.

use crate::RaftLike;
use crate::member::{Action, Member, Step};
use quorate_machine::NodeId;
use quorate_raft::invariants::{self, Mark};
use quorate_raft::{Entry, Index, Raft, Record, Term};
use std::collections::HashMap;

/// The history so far.
pub(crate) struct History<C> {
    pub(crate) past: invariants::History<C>,
    /// By index and term: the entry, and the term of the one before.
    entries: HashMap<(Index, Term), (Entry<C>, Term)>,
    /// Each member before its latest step.
    marks: Vec<Option<Mark>>,
    disk_votes: Vec<(Term, Option<NodeId>)>,
    /// Whether all members' disks are known.
    all_disks: bool,
}

type Held = Result<(), String>;

impl<C: Clone + Eq + std::fmt::Debug> History<C> {
    pub(crate) fn new(founders: &[NodeId], members: usize, all_disks: bool) -> Self {
        History {
            past: invariants::History::new(founders.iter().copied()),
            entries: HashMap::new(),
            marks: vec![None; members],
            disk_votes: vec![(Term(0), None); members],
            all_disks,
        }
    }

    /// Takes a step of the member at `at` into the history.
    pub(crate) fn observe<M, S>(
        &mut self,
        members: &[Member<'_, M>],
        at: usize,
        step: &Step<M>,
    ) -> Held
    where
        S: quorate_raft::StateMachine<Command = C>,
        M: RaftLike<State = S>,
    {
        let member = &members[at];
        let id = member.id();
        let mut held = Ok(());
        if let Action::Sync(_) = step.action {
            let now = (member.disk().term, member.disk().vote);
            let before = std::mem::replace(&mut self.disk_votes[at], now);
            held = invariants::vote(before, now).map_err(|broken| {
                format!("{id}: {broken}, but its disk has {before:?} and then {now:?}")
            });
        }
        let Some(raft) = member.machine().map(RaftLike::raft) else {
            self.marks[at] = None;
            return held;
        };
        held = held.and(
            invariants::node(raft).map_err(|broken| format!("{id}: invariant violated: {broken}")),
        );
        let now = Mark::of(raft);
        let before = self.marks[at].replace(now);
        let batch = member
            .unsynced()
            .last()
            .filter(|_| step.wrote)
            .unwrap_or_default();
        if let Some(before) = before {
            let begins = |record: &Record<C>| matches!(record, Record::SnapshotBegun { .. });
            // Entries that are written anew stay what they were: the log matches the others'.
            let rewrites_log = matches!(step.action, Action::Compact) || batch.iter().any(begins);
            let cuts = |upto| {
                batch
                    .iter()
                    .any(|record| matches!(record, Record::Append { after, .. } if *after < upto))
            };
            let stepped = before.step(raft, |upto| rewrites_log || !cuts(upto));
            held = held.and(stepped.map_err(|broken| {
                format!("{id}: {broken}, but it goes from {before:?} to {now:?}")
            }));
        }
        held = held.and(self.wrote(id, raft, batch));

        let mut agrees = self
            .past
            .check(id, raft, before.map_or(Index(0), |before| before.commit));
        if before.is_none_or(|before| before.leads != now.leads) {
            agrees = agrees.and(self.past.check_leader(id, raft, Index(0)));
        }
        let known = self.past.commit();
        self.past.record(id, raft);
        let disk = |id| Some(&members.iter().find(|member| member.id() == id)?.disk().log);
        let voters = self.past.members();
        if self.all_disks
            && voters
                .voters
                .iter()
                .chain(&voters.outgoing)
                .all(|id| disk(*id).is_some())
        {
            agrees = agrees.and(self.past.check_disks(disk, known));
        }
        held.and(agrees.map_err(|found| found.to_string()))
            .and(self.leaders(members, known))
    }

    /// Leader completeness of all members, for the entries after an index.
    fn leaders<M, S>(&self, members: &[Member<'_, M>], after: Index) -> Held
    where
        S: quorate_raft::StateMachine<Command = C>,
        M: RaftLike<State = S>,
    {
        let mut alive = members
            .iter()
            .filter_map(|member| Some((member.id(), member.machine()?.raft())));
        alive
            .try_for_each(|(id, raft)| self.past.check_leader(id, raft, after))
            .map_err(|found| found.to_string())
    }

    /// Log matching of what was written.
    fn wrote<S>(&mut self, id: NodeId, raft: &Raft<S>, batch: &[Record<C>]) -> Held
    where
        S: quorate_raft::StateMachine<Command = C>,
    {
        for record in batch {
            let Record::Append { after, entries } = record else {
                continue;
            };
            // Within one step a later record may replace what an earlier one wrote; both were in the log.
            let mut previous = raft.log().term_at(*after).unwrap_or_default();
            for (entry, offset) in entries.iter().zip(1..) {
                let index = after.plus(offset);
                let key = (index, entry.term);
                let (known, follows) = self
                    .entries
                    .entry(key)
                    .or_insert_with(|| (entry.clone(), previous));
                if known != entry || *follows != previous {
                    return Err(format!(
                        "log matching: at {index} {id} has {entry:?} after {previous}, another log has \
                         {known:?} after {follows}"
                    ));
                }
                previous = entry.term;
            }
        }
        Ok(())
    }

    /// The machine's own invariants of the state as a whole.
    pub(crate) fn survey<M, S>(&self, members: &[Member<'_, M>]) -> Held
    where
        S: quorate_raft::StateMachine<Command = C>,
        M: RaftLike<State = S>,
    {
        let alive = || members.iter().filter_map(Member::machine).map(M::raft);
        if !invariants::election_safety(alive()) {
            return Err("election safety: two members lead in one term".into());
        }
        let disks = members.iter().map(|member| &member.disk().log);
        let logs: Vec<_> = alive().map(Raft::log).chain(disks).collect();
        for (place, one) in logs.iter().enumerate() {
            for other in &logs[place + 1..] {
                if !invariants::log_matching(one, other) {
                    return Err(
                        "log matching: two logs share a position and differ before it".into(),
                    );
                }
            }
        }
        for one in alive() {
            if !alive().all(|other| invariants::state_machine_safety(one, other)) {
                return Err("state-machine safety: two members committed different entries".into());
            }
        }
        self.leaders(members, Index(0))
    }
}
