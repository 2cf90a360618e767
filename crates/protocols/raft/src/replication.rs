//! Log replication (section 5.3): the leader appends commands, sends them with AppendEntries, and commits them.

use crate::{
    Command, Config, Entry, Flow, Index, Leader, Log, Members, Message, Output, Payload, Position,
    Progress, Raft, Record, Refusal, Request, Role, StateMachine, Term, Timer,
};
use quorate_machine::{Effects, NodeId, Work};
pub(crate) use quorate_replicated::batch::take as batch;
use quorate_replicated::batch::{APPLIED_MAX, WINDOW_BATCHES, size_bytes};

/// The fields of a [`Message::Append`], the paper's AppendEntries request.
pub(crate) struct Append<C> {
    pub(crate) term: Term,
    pub(crate) prev: Position,
    pub(crate) entries: Vec<Entry<C>>,
    pub(crate) commit: Index,
    pub(crate) round: u64,
}

/// The size limit, in bytes, for the entries in a repeated probe. A probe is an AppendEntries request that searches for
/// the point where a follower's log matches the leader's. The leader repeats it at every heartbeat until the follower
/// answers.
///
/// If the entries exceed this limit, the repeated probe omits them, because the first probe may still be in transit on
/// a slow link. If the first probe was lost, the leader sends the entries after the follower has answered the empty
/// one.
const REPEATED_BYTES_MAX: usize = 4 << 10;

/// The approximate size of an encoded entry without its command.
const ENTRY_OVERHEAD_BYTES: usize = 16;

impl<S: StateMachine> Raft<S> {
    pub(crate) fn on_command(
        &mut self,
        config: &Config<S>,
        command: Command<S>,
        fx: &mut Effects<Self>,
    ) {
        let request = command.request();
        let leader = self.leader;
        let Role::Leader(leading) = &mut self.role else {
            let refusal = Refusal::NotLeader { leader };
            return fx.output_up_to(0, Output::Refused { request, refusal });
        };
        if let Request::Read { id } = request {
            return self.on_read(config, id, command.into_query(), fx);
        }
        let payload = match command {
            Command::HandOver { to } => return self.on_hand_over(config, to, fx),
            Command::ChangeMembers {
                after,
                voters,
                context,
            } => {
                let target = Members::new(voters, context);
                return self.on_change_members(config, after, target, fx);
            }
            // These commands are handled above, or in `step`.
            Command::Read { .. }
            | Command::ReadIndex { .. }
            | Command::Snapshot
            | Command::Save(_) => return,
            Command::Open { nonce } => Payload::Open {
                nonce,
                limit: config.max_sessions,
            },
            Command::Write {
                session,
                sequence,
                command,
            } => Payload::Write {
                session,
                sequence,
                command,
            },
        };
        if !leading.propose(config, payload) {
            let refusal = Refusal::Busy;
            fx.output_up_to(0, Output::Refused { request, refusal });
        } else if leading.successor.is_none() {
            fx.arm(Timer::Replicate, 0..=0);
        }
    }

    /// Appends all queued commands as one record, and sends them to the followers. This runs at the end of the driver's
    /// turn. It also runs immediately when a node becomes the leader, appends a configuration or begins a leadership
    /// transfer.
    pub(crate) fn on_replicate(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let announce = leader.begin_round(config);
        // Append nothing during a leadership transfer, so that the successor can catch up with the log.
        if leader.successor.is_none() && !leader.proposals.is_empty() {
            let term = self.term;
            let after = self.log.last().index;
            let proposals = leader.proposals.drain();
            let entries: Vec<_> = proposals.map(|payload| Entry { term, payload }).collect();
            self.log.splice(after, entries.iter().cloned());
            if self.members.splice(after, &entries) {
                leader.track_members(&self.members.latest().1, config.id, after.next());
            }
            fx.persist_entries(after.0, Record::Append { after, entries });
            // The leader acknowledges the entries to itself. The message arrives once the record is durable, so the
            // leader counts towards a majority only from then on.
            let message = Message::Appended {
                term,
                matched: self.log.last().index,
                round: 0,
            };
            fx.send(config.id, message);
        }
        self.send_appends(config, announce, fx);
        self.advance_commit(fx);
        self.answer_reads(fx);
    }

    pub(crate) fn on_heartbeat_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        if let Role::Leader(leader) = &mut self.role {
            let members = &self.members.latest().1;
            leader.compare_disks(config, members, self.log.last().index);
            self.count_snapshot_wait();
            self.expire_silent_receivers(config);
            self.send_appends(config, true, fx);
            self.schedule_lease_request(config, fx);
            // During a leadership transfer, send `HandOver` again after each heartbeat. A heartbeat makes the followers
            // recognise this leader again, and a follower that knows a leader would not vote for the successor.
            self.send_hand_over_if_ready(config, fx);
            fx.arm(
                Timer::Heartbeat,
                config.heartbeat_ticks..=config.heartbeat_ticks,
            );
        }
    }

    fn send_appends(&mut self, config: &Config<S>, announce: bool, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &self.role else {
            return;
        };
        for peer in leader.peers(config.id) {
            self.send_append(config, peer, announce, fx);
        }
    }

    /// Sends `peer` as many entries as its [`Flow`] allows. If `announce` is set and no entries can be sent, sends a
    /// heartbeat.
    fn send_append(
        &mut self,
        config: &Config<S>,
        peer: NodeId,
        announce: bool,
        fx: &mut Effects<Self>,
    ) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let round = leader.round;
        let Some(progress) = leader.of_mut(peer) else {
            return;
        };
        if progress.next <= self.log.base().index {
            return self.send_snapshot(peer, announce, fx);
        }
        let last = self.log.last().index;
        let mut must_send = announce;
        let mut in_flight_bytes = match progress.flow {
            Flow::Stream if progress.next <= last => in_flight_bytes::<S>(&self.log, progress),
            _ => 0,
        };
        // Limit the unacknowledged data to about `WINDOW_BATCHES` requests of `batch_bytes` each. The leader stops
        // sending once more than `full_bytes` are unacknowledged, because one more full request would exceed the limit.
        let full_bytes = config.batch_bytes.saturating_mul(WINDOW_BATCHES - 1);
        loop {
            let in_flight = progress
                .next
                .previous()
                .0
                .saturating_sub(progress.matched.0);
            let room = match progress.flow {
                Flow::Probe { awaiting: true } if !must_send => 0,
                Flow::Probe { .. } | Flow::Snapshot { .. } => config.batch_entries,
                Flow::Stream if in_flight_bytes > full_bytes => 0,
                Flow::Stream => config.window_entries.saturating_sub(in_flight as usize),
            };
            if !must_send && (room == 0 || progress.next > last) {
                return;
            }
            let prev = self.log.position(progress.next.previous());
            let mut entries = batch(config, self.log.after(prev.index), room);
            if progress.flow == (Flow::Probe { awaiting: true }) && is_large::<S>(&entries) {
                entries.clear();
            }
            in_flight_bytes = in_flight_bytes.saturating_add(size_bytes::<S>(&entries));
            match progress.flow {
                Flow::Stream => progress.next = progress.next.plus(entries.len()),
                Flow::Probe { .. } | Flow::Snapshot { .. } => {
                    progress.flow = Flow::Probe { awaiting: true };
                }
            }
            must_send = false;
            let message = Message::Append {
                term: self.term,
                prev,
                entries,
                commit: self.commit,
                round,
            };
            // Send without waiting for this node's disk, so that the follower's sync runs in parallel with the leader's
            // (dissertation, section 10.2.1). This is safe because the request depends only on the leader's term, which
            // was durable before the election.
            fx.send_before_sync(peer, message);
        }
    }

    pub(crate) fn on_append(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        append: Append<S::Command>,
        fx: &mut Effects<Self>,
    ) {
        let Append {
            term,
            prev,
            entries,
            commit,
            round,
        } = append;
        let well_formed = Log::accepts(prev, &entries, term);
        if !well_formed || from == config.id || (self.is_leader() && term == self.term) {
            // Ignore a request that no correct leader sends: one that is malformed, comes from this node itself, or
            // claims a term in which this node is the leader.
            return;
        }
        if term < self.term {
            // The rejection carries the current term, which makes the old leader step down.
            return self.reject_stale_term(from, prev.index, round, fx);
        }
        self.become_follower(config, Some(from), fx);
        if term > self.term {
            self.set_term_and_vote(term, None, fx);
        }
        if !self.log.contains(prev) {
            return self.reject_mismatch(from, prev, round, fx);
        }
        let matched = prev.index.plus(entries.len());
        let known = self.log.matching(prev, &entries);
        let after = prev.index.plus(known);
        if known < entries.len() {
            if after < self.commit {
                // Never replace a committed entry, even if a faulty leader asks for it.
                return;
            }
            let news = entries.into_iter().skip(known);
            let entries: Vec<_> = news.collect();
            self.log.splice(after, entries.iter().cloned());
            self.members.splice(after, &entries);
            fx.persist_entries(after.0, Record::Append { after, entries });
        }
        let message = Message::Appended {
            term: self.term,
            matched,
            round,
        };
        fx.send(from, message);
        self.commit_to(commit.min(matched), fx);
    }

    pub(crate) fn reject_stale_term(
        &self,
        to: NodeId,
        refused: Index,
        round: u64,
        fx: &mut Effects<Self>,
    ) {
        let message = Message::Conflicted {
            term: self.term,
            refused,
            hint: Position::default(),
            round,
        };
        fx.send(to, message);
    }

    fn reject_mismatch(&self, to: NodeId, prev: Position, round: u64, fx: &mut Effects<Self>) {
        let message = Message::Conflicted {
            term: self.term,
            refused: prev.index,
            // The hint tells the leader where to retry: it is this log's last entry that may match the leader's log.
            // That entry has a lower index than `prev`, and a term of at most `prev.term`.
            hint: self.log.last_at_most(prev.index.previous(), prev.term),
            round,
        };
        fx.send(to, message);
    }

    pub(crate) fn on_appended(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        matched: Index,
        round: u64,
        fx: &mut Effects<Self>,
    ) {
        let last = self.log.last().index;
        let Some(leader) = self.record_reply(config, from, term, round, fx) else {
            return;
        };
        let is_successor = leader.successor == Some(from);
        let Some(progress) = leader.of_mut(from) else {
            return;
        };
        if matched > last {
            // Ignore an acknowledgement beyond the end of the leader's log.
            return;
        }
        if round < progress.since {
            return self.probe_after_snapshot(config, from, fx);
        }
        let has_advanced = matched > progress.matched;
        progress.matched = progress.matched.max(matched);
        progress.next = progress.next.max(progress.matched.next());
        if matched.next() >= progress.next {
            progress.flow = Flow::Stream;
        }
        if from == config.id {
            leader.race.on_own_sync(matched);
        }
        self.advance_commit(fx);
        if from != config.id {
            self.send_append(config, from, false, fx);
        }
        if has_advanced && is_successor {
            self.send_hand_over_if_ready(config, fx);
        }
        self.answer_reads(fx);
        self.advance_membership_change(config, fx);
    }

    /// If the leader is sending a snapshot to `member`, sends an AppendEntries request to find out whether the member
    /// has installed the snapshot.
    ///
    /// A newly added member cannot report the installation in any other way. The leader ignores its replies whose
    /// `round` is below `Progress::since`, and the acknowledgement of a snapshot always has round 0. A reply to
    /// AppendEntries repeats the leader's current round, so the leader accepts that reply.
    fn probe_after_snapshot(&mut self, config: &Config<S>, member: NodeId, fx: &mut Effects<Self>) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.of_mut(member)
            && let Flow::Snapshot { at, .. } = progress.flow
        {
            progress.next = at.index.next();
            progress.flow = Flow::Probe { awaiting: false };
            self.send_append(config, member, true, fx);
        }
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of the message")]
    pub(crate) fn on_conflicted(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        refused: Index,
        hint: Position,
        round: u64,
        fx: &mut Effects<Self>,
    ) {
        let agree = self.log.last_at_most(hint.index, hint.term).index;
        let Some(leader) = self.record_reply(config, from, term, round, fx) else {
            return;
        };
        let Some(progress) = leader.of_mut(from) else {
            return;
        };
        let predates_membership = round < progress.since;
        let stale = refused <= progress.matched || refused >= progress.next || predates_membership;
        if !stale {
            let lowest = progress.matched.next();
            progress.next = agree.next().min(refused).max(lowest);
            progress.flow = Flow::Probe { awaiting: false };
            self.send_append(config, from, false, fx);
        }
        self.answer_reads(fx);
    }

    /// Records that a member has replied, and steps down if the reply has a higher term. Returns the leader's state, or
    /// `None` if the reply must be ignored, for example because this node is not the leader of `term`.
    pub(crate) fn record_reply(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        round: u64,
        fx: &mut Effects<Self>,
    ) -> Option<&mut Leader<S>> {
        if term > self.term {
            self.step_down_to_term(config, term, fx);
        }
        if self.members().learners().any(|learner| learner == from) {
            self.on_learner_reply(config, from, fx);
        }
        let Role::Leader(leader) = &mut self.role else {
            return None;
        };
        if term < self.term || round > leader.round {
            return None;
        }
        let progress = leader.of_mut(from)?;
        if round >= progress.since {
            progress.active = true;
            progress.round = progress.round.max(round);
            leader.silence.on_reply(from);
        }
        Some(leader)
    }

    /// Commits up to the highest index that a majority has stored. Commits nothing if the entry at that index is from
    /// an earlier term, because another leader could still replace it (section 5.4.2, Figure 8).
    fn advance_commit(&mut self, fx: &mut Effects<Self>) {
        if let Role::Leader(leader) = &self.role {
            let durable = leader.durable_on_majority(&self.members.latest().1);
            if self.log.term_at(durable) == Some(self.term) {
                self.commit_to(durable, fx);
                if self.commit < durable {
                    fx.arm(Timer::Replicate, 0..=0);
                }
            }
        }
    }

    /// Applies the committed entries that an earlier step had no time to apply.
    pub(crate) fn apply_postponed(&mut self, fx: &mut Effects<Self>) {
        if let Some(commit) = self.postponed.take() {
            self.commit_to(commit, fx);
        }
    }

    /// Applies the entries up to `commit` in log order. One call applies at most `APPLIED_MAX` entries, and later calls
    /// apply the rest.
    fn commit_to(&mut self, commit: Index, fx: &mut Effects<Self>) {
        let commit = commit.min(self.commit.plus(APPLIED_MAX));
        let count = commit.0.saturating_sub(self.commit.0) as usize;
        // The log may end before `commit`. The loop then stops at the last entry, and a later call applies the entries
        // that arrive afterwards.
        for entry in self.log.after(self.commit).take(count) {
            let index = self.commit.next();
            if !fx.has_time_for(Work::Command) {
                self.postponed = self.postponed.max(Some(commit));
                return fx.arm(Timer::Replicate, 0..=0);
            }
            if let Payload::Members(_) = entry.payload {
                self.members.commit(index);
            }
            if let Some(output) = self.replicated.execute(index, &entry.payload) {
                fx.output_up_to(index.0, output);
            }
            self.commit = index;
        }
    }
}

/// The total size, in bytes, of the commands that were sent to a follower and are not acknowledged yet.
fn in_flight_bytes<S: StateMachine>(log: &Log<S::Command>, progress: &Progress) -> usize {
    let matched = progress.matched.max(log.base().index);
    let count = progress.next.previous().0.saturating_sub(matched.0);
    size_bytes::<S>(log.after(matched).take(count as usize))
}

fn is_large<S: StateMachine>(entries: &[Entry<S::Command>]) -> bool {
    let overhead = entries.len().saturating_mul(ENTRY_OVERHEAD_BYTES);
    size_bytes::<S>(entries).saturating_add(overhead) > REPEATED_BYTES_MAX
}
