//! Leader election (section 5.2), with pre-vote and check-quorum.

use crate::{
    Config, Index, Leader, Members, Message, Output, Position, Raft, Record, Refusal, Request,
    Role, StateMachine, Term, Timer,
};
use quorate_machine::{Effects, NodeId};

/// The factor by which a candidate's election timeout is longer than a follower's. An election needs two syncs in a
/// row: the candidate's, and then the voters'. Without this factor, no election could finish if a sync took as long as
/// the election timeout.
const CANDIDATE_TIMEOUT_FACTOR: u32 = 3;

impl<S: StateMachine> Raft<S> {
    /// Handles the election timeout, which has two stages. First the node forgets its leader, so it no longer ignores
    /// other nodes' requests for votes. After a random delay, the timer fires again and the node starts an election.
    /// The random delay makes it rare that two nodes become candidates at the same time.
    pub(crate) fn on_election_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        if self.is_leader() {
            return;
        }
        if self.leader.take().is_some() {
            let (start, end) = (*config.election_ticks.start(), *config.election_ticks.end());
            fx.arm(Timer::Election, 1..=end.saturating_sub(start).max(1));
        } else if !self.members().has_vote(config.id) {
            // A node that is not a voter starts no election, and leaves the timer unarmed. If it becomes a voter, the
            // AppendEntries request with the new configuration arms the timer again.
        } else if self.is_vote_blocked(config.id) {
            // Wait for another timeout: this node may have promised a leader not to vote for any other node, including
            // itself.
            fx.arm(Timer::Election, config.election_ticks.clone());
        } else if config.pre_vote {
            self.ask_for_pre_votes(config, fx);
        } else {
            self.become_candidate(config, fx);
        }
    }

    fn ask_for_pre_votes(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        self.role = Role::PreCandidate(vec![config.id]);
        fx.arm(Timer::Election, config.election_ticks.clone());
        if self.members().decide(|member| member == config.id) {
            return self.become_candidate(config, fx);
        }
        for peer in self.voters_to_ask(config) {
            let message = Message::RequestPreVote {
                term: self.term.next(),
                last: self.log.last(),
            };
            fx.send(peer, message);
        }
    }

    pub(crate) fn become_candidate(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        if self.term.next() == self.term {
            // The term has reached its maximum and cannot be incremented. Start no election, because this node could
            // then vote twice in the same term.
            return;
        }
        self.role = Role::Candidate(Vec::new());
        self.leader = None;
        self.set_term_and_vote(self.term.next(), Some(config.id), fx);
        let (least, most) = (config.election_ticks.start(), config.election_ticks.end());
        let timeout = least.saturating_mul(CANDIDATE_TIMEOUT_FACTOR)
            ..=most.saturating_mul(CANDIDATE_TIMEOUT_FACTOR);
        fx.arm(Timer::Election, timeout);
        for peer in self.voters_to_ask(config) {
            let message = Message::RequestVote {
                term: self.term,
                last: self.log.last(),
            };
            fx.send(peer, message);
        }
        // The candidate sends its own vote to itself, so that the vote counts only once it is durable.
        let message = Message::Voted {
            term: self.term,
            granted: true,
        };
        fx.send(config.id, message);
    }

    fn voters_to_ask(&self, config: &Config<S>) -> Vec<NodeId> {
        let members = self.members();
        let others = members.all().into_iter();
        let others = others.filter(|member| *member != config.id && members.has_vote(*member));
        others.collect()
    }

    pub(crate) fn set_term_and_vote(
        &mut self,
        term: Term,
        vote: Option<NodeId>,
        fx: &mut Effects<Self>,
    ) {
        self.term = term;
        self.vote = vote;
        fx.persist(Record::Vote { term, vote });
    }

    /// Adopts a higher term that a reply has reported, and becomes a follower without a known leader.
    pub(crate) fn step_down_to_term(
        &mut self,
        config: &Config<S>,
        term: Term,
        fx: &mut Effects<Self>,
    ) {
        self.become_follower(config, None, fx);
        self.set_term_and_vote(term, None, fx);
    }

    /// Becomes a follower of `leader` in the current term, and restarts the election timer. `None` means that the
    /// leader is unknown.
    pub(crate) fn become_follower(
        &mut self,
        config: &Config<S>,
        leader: Option<NodeId>,
        fx: &mut Effects<Self>,
    ) {
        let role = std::mem::replace(&mut self.role, Role::Follower);
        self.leader = leader;
        if let Role::Leader(deposed) = role {
            Self::clean_up_leader(deposed, leader, fx);
        }
        if leader.is_some() {
            let timeout = *config.election_ticks.start();
            fx.arm(Timer::Election, timeout..=timeout);
        } else {
            fx.arm(Timer::Election, config.election_ticks.clone());
        }
    }

    /// Stops a deposed leader's timers, and refuses its pending reads and the commands that it has not appended.
    fn clean_up_leader(deposed: Leader<S>, leader: Option<NodeId>, fx: &mut Effects<Self>) {
        let timers = [
            Timer::Heartbeat,
            Timer::Quorum,
            Timer::Replicate,
            Timer::HandOver,
            Timer::Learners,
            Timer::Lease,
        ];
        for timer in timers {
            fx.disarm(timer);
        }
        let leader = leader.or(deposed.successor);
        let proposals = deposed
            .proposals
            .as_slice()
            .iter()
            .filter_map(|payload| match *payload {
                crate::Payload::Noop | crate::Payload::Members(_) => None,
                crate::Payload::Open { nonce, .. } => Some(Request::Open { nonce }),
                crate::Payload::Write {
                    session, sequence, ..
                } => Some(Request::Write { session, sequence }),
            });
        let reads = deposed
            .reads
            .all()
            .map(|read| Request::Read { id: read.id });
        for request in proposals.chain(reads) {
            let refusal = Refusal::NotLeader { leader };
            fx.output(Output::Refused { request, refusal });
        }
    }

    /// Whether this node knows a live leader of its term. If so, it rejects pre-votes and may ignore RequestVote, so
    /// that it does not help to depose that leader (dissertation, section 4.2.3).
    fn has_live_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// Whether a log that ends at `last` is at least as up to date as this node's log (section 5.4.1). Positions are
    /// ordered by term, and then by index.
    fn is_up_to_date(&self, last: Position) -> bool {
        last >= self.log.last()
    }

    pub(crate) fn on_request_pre_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last: Position,
        fx: &mut Effects<Self>,
    ) {
        let granted = term > self.term && !self.has_live_leader() && self.is_up_to_date(last);
        // A rejection carries this node's own term, so that a requester with an older term can adopt it and retry.
        // Otherwise two nodes could reject each other's pre-votes forever: one has the older term, and the other has
        // the shorter log.
        let term = if granted { term } else { self.term };
        fx.send(from, Message::PreVoted { term, granted });
    }

    pub(crate) fn on_pre_voted(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        granted: bool,
        fx: &mut Effects<Self>,
    ) {
        if !granted {
            if term > self.term {
                self.step_down_to_term(config, term, fx);
            }
            return;
        }
        if term != self.term.next() {
            // The reply belongs to an earlier pre-vote.
            return;
        }
        let members = &self.members.latest().1;
        if let Role::PreCandidate(granted) = &mut self.role
            && add_vote(members, granted, from)
        {
            self.become_candidate(config, fx);
        }
    }

    pub(crate) fn on_request_vote(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        last: Position,
        fx: &mut Effects<Self>,
    ) {
        // Protect a live leader by ignoring a RequestVote with a higher term (dissertation, section 4.2.3). The
        // protection applies if pre-vote or check-quorum is on. It also applies after any membership change, because a
        // removed member gets no heartbeats and keeps requesting votes.
        let protects_leader =
            config.pre_vote || config.check_quorum || self.members_at().0 > Index(0);
        let successor = match &self.role {
            Role::Leader(leader) => leader.successor,
            _ => None,
        };
        if protects_leader && self.has_live_leader() && successor != Some(from) && term > self.term
        {
            return;
        }
        let ahead = term > self.term;
        if ahead {
            self.become_follower(config, None, fx);
            self.term = term;
            self.vote = None;
        }
        let free = self.vote.is_none_or(|vote| vote == from);
        let granted =
            term == self.term && free && self.leader.is_none() && self.is_up_to_date(last);
        let newly = granted && self.vote.is_none();
        if newly {
            self.vote = Some(from);
            fx.arm(Timer::Election, config.election_ticks.clone());
        }
        if ahead || newly {
            self.set_term_and_vote(self.term, self.vote, fx);
        }
        let term = self.term;
        fx.send(from, Message::Voted { term, granted });
    }

    pub(crate) fn on_voted(
        &mut self,
        config: &Config<S>,
        from: NodeId,
        term: Term,
        granted: bool,
        fx: &mut Effects<Self>,
    ) {
        if term > self.term {
            return self.step_down_to_term(config, term, fx);
        }
        if term < self.term || !granted {
            // The reply belongs to an earlier election, or the vote was denied.
            return;
        }
        let members = &self.members.latest().1;
        if let Role::Candidate(votes) = &mut self.role
            && add_vote(members, votes, from)
        {
            self.become_leader(config, fx);
        }
    }

    fn become_leader(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        self.role = Role::Leader(Leader::new(self.members(), self.log.last().index));
        self.leader = Some(config.id);
        fx.disarm(Timer::Election);
        if config.check_quorum {
            Self::arm_quorum_timer(config, fx);
        }
        // Send the new leader's no-op entry at once. It announces the leader, and committing it also commits the
        // entries of earlier terms (section 5.4.2).
        self.on_replicate(config, fx);
        self.arm_learners_timer(config, fx);
        fx.arm(
            Timer::Heartbeat,
            config.heartbeat_ticks..=config.heartbeat_ticks,
        );
    }

    /// Steps down if no majority has replied since the last check. Another leader may have been elected, and stepping
    /// down makes the clients look for that leader (dissertation, section 6.2).
    pub(crate) fn on_quorum_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let is_too_slow = leader.is_too_slow();
        if !leader.check_quorum(&self.members.latest().1, config.id) {
            self.become_follower(config, None, fx);
        } else if is_too_slow {
            // Step down because this leader's disk is too slow. To do so, repeat the quorum check at once:
            // `check_quorum` has just marked all followers as inactive, so the repeated check fails.
            fx.arm(Timer::Quorum, 0..=0);
        } else {
            Self::arm_quorum_timer(config, fx);
        }
    }

    /// Schedules the next quorum check after the longest election timeout. With a shorter interval, the leader could
    /// step down while healthy followers are still syncing their disks before they reply.
    fn arm_quorum_timer(config: &Config<S>, fx: &mut Effects<Self>) {
        let timeout = *config.election_ticks.end();
        fx.arm(Timer::Quorum, timeout..=timeout);
    }
}

/// Adds `voter` to the sorted list `voters` unless it is there already, and returns whether the list is now a quorum.
fn add_vote(members: &Members, voters: &mut Vec<NodeId>, voter: NodeId) -> bool {
    if let Err(slot) = voters.binary_search(&voter) {
        voters.insert(slot, voter);
    }
    members.decide(|member| voters.binary_search(&member).is_ok())
}
