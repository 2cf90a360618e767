//! Elections: who leads which term.

use crate::{
    Config, Index, Leader, Members, Message, Output, Position, Raft, Record, Refusal, Request,
    Role, StateMachine, Term, Timer,
};
use quorate_machine::{Effects, NodeId};

/// How many times as long as others a candidate waits. Its own disk must have its vote before it asks, and then the
/// voters' disks theirs: with syncs as long as the election timeout, candidates would give up for ever.
const CANDIDACY: u32 = 3;

impl<S: StateMachine> Raft<S> {
    /// The timer fires twice: first the leader is forgotten, which frees this node to vote for
    /// another; then, a random time later, it stands itself. So a node whose leader is well neither
    /// votes nor stands, and two that lost theirs rarely stand at once.
    pub(crate) fn on_election_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        if self.is_leader() {
            return;
        }
        if self.leader.take().is_some() {
            let (start, end) = (*config.election_ticks.start(), *config.election_ticks.end());
            fx.arm(Timer::Election, 1..=end.saturating_sub(start).max(1));
        } else if !self.members().has_vote(config.id) {
            // A member without a vote does not stand. The leader that makes it a voter arms the timer.
        } else if self.is_bound(config.id) {
            // A node that keeps its vote for another cannot vote for itself either.
            fx.arm(Timer::Election, config.election_ticks.clone());
        } else if config.pre_vote {
            self.ask_for_pre_votes(config, fx);
        } else {
            self.stand(config, fx);
        }
    }

    fn ask_for_pre_votes(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        self.role = Role::PreCandidate(vec![config.id]);
        fx.arm(Timer::Election, config.election_ticks.clone());
        if self.members().decide(|member| member == config.id) {
            return self.stand(config, fx);
        }
        for peer in self.voters_to_ask(config) {
            let message = Message::RequestPreVote {
                term: self.term.next(),
                last: self.log.last(),
            };
            fx.send(peer, message);
        }
    }

    pub(crate) fn stand(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        if self.term.next() == self.term {
            return; // there are no more terms: never vote twice in the last one
        }
        self.role = Role::Candidate(Vec::new());
        self.leader = None;
        self.enter(self.term.next(), Some(config.id), fx);
        let (least, most) = (config.election_ticks.start(), config.election_ticks.end());
        let timeout = least.saturating_mul(CANDIDACY)..=most.saturating_mul(CANDIDACY);
        fx.arm(Timer::Election, timeout);
        for peer in self.voters_to_ask(config) {
            let message = Message::RequestVote {
                term: self.term,
                last: self.log.last(),
            };
            fx.send(peer, message);
        }
        // Its own vote counts like any other's: once it is on disk.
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

    pub(crate) fn enter(&mut self, term: Term, vote: Option<NodeId>, fx: &mut Effects<Self>) {
        self.term = term;
        self.vote = vote;
        fx.persist(Record::Vote { term, vote });
    }

    /// Somebody is ahead: enter their term, and follow whoever leads it.
    pub(crate) fn catch_up_with(&mut self, config: &Config<S>, term: Term, fx: &mut Effects<Self>) {
        self.follow(config, None, fx);
        self.enter(term, None, fx);
    }

    /// Becomes, or stays, a follower in the current term.
    pub(crate) fn follow(
        &mut self,
        config: &Config<S>,
        leader: Option<NodeId>,
        fx: &mut Effects<Self>,
    ) {
        let role = std::mem::replace(&mut self.role, Role::Follower);
        self.leader = leader;
        if let Role::Leader(deposed) = role {
            Self::resign(deposed, leader, fx);
        }
        if leader.is_some() {
            let timeout = *config.election_ticks.start();
            fx.arm(Timer::Election, timeout..=timeout);
        } else {
            fx.arm(Timer::Election, config.election_ticks.clone());
        }
    }

    /// Stops a deposed leader's timers and refuses the requests that it has not begun.
    fn resign(deposed: Leader<S>, leader: Option<NodeId>, fx: &mut Effects<Self>) {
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

    /// Whether this node believes that its term's leader is alive. If so, it does not help to depose the leader
    /// (dissertation, section 4.2.3).
    fn has_live_leader(&self) -> bool {
        self.leader.is_some()
    }

    /// A log that ends here may lead: it has every entry that this node knows to be durable anywhere.
    fn up_to_date(&self, last: Position) -> bool {
        last >= self.log.last()
    }

    pub(crate) fn on_request_pre_vote(
        &mut self,
        from: NodeId,
        term: Term,
        last: Position,
        fx: &mut Effects<Self>,
    ) {
        let granted = term > self.term && !self.has_live_leader() && self.up_to_date(last);
        // A refusal carries the voter's own term, so that a candidate left behind can catch up with
        // it and ask again: otherwise a later term at a node with a shorter log would block elections.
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
                self.catch_up_with(config, term, fx);
            }
            return;
        }
        if term != self.term.next() {
            return; // an answer to an earlier question
        }
        let members = &self.members.latest().1;
        if let Role::PreCandidate(granted) = &mut self.role
            && decide(members, granted, from)
        {
            self.stand(config, fx);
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
        // A removed member does not hear the leader, and asks until it is stopped (dissertation, section 4.2.3).
        let undisturbed = config.pre_vote || config.check_quorum || self.members_at().0 > Index(0);
        let successor = match &self.role {
            Role::Leader(leader) => leader.successor,
            _ => None,
        };
        if undisturbed && self.has_live_leader() && successor != Some(from) && term > self.term {
            return;
        }
        let ahead = term > self.term;
        if ahead {
            self.follow(config, None, fx);
            self.term = term;
            self.vote = None;
        }
        let free = self.vote.is_none_or(|vote| vote == from);
        let granted = term == self.term && free && self.leader.is_none() && self.up_to_date(last);
        let newly = granted && self.vote.is_none();
        if newly {
            self.vote = Some(from);
            fx.arm(Timer::Election, config.election_ticks.clone());
        }
        if ahead || newly {
            self.enter(self.term, self.vote, fx);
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
            return self.catch_up_with(config, term, fx);
        }
        if term < self.term || !granted {
            return; // an answer to an earlier question, or no
        }
        let members = &self.members.latest().1;
        if let Role::Candidate(votes) = &mut self.role
            && decide(members, votes, from)
        {
            self.lead(config, fx);
        }
    }

    fn lead(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        self.role = Role::Leader(Leader::new(self.members(), self.log.last().index));
        self.leader = Some(config.id);
        fx.disarm(Timer::Election);
        if config.check_quorum {
            Self::expect_quorum(config, fx);
        }
        // The first entry, of no effect, goes out at once: it announces the leader, and committing
        // it commits what earlier terms left (section 5.4.2).
        self.on_replicate(config, fx);
        self.expect_learners(config, fx);
        fx.arm(
            Timer::Heartbeat,
            config.heartbeat_ticks..=config.heartbeat_ticks,
        );
    }

    /// A leader that a majority does not answer may have been replaced without knowing: it steps
    /// down, so that its clients look elsewhere (dissertation, section 6.2).
    pub(crate) fn on_quorum_timeout(&mut self, config: &Config<S>, fx: &mut Effects<Self>) {
        let Role::Leader(leader) = &mut self.role else {
            return;
        };
        let gives_way = leader.gives_way();
        if !leader.check_quorum(&self.members.latest().1, config.id) {
            self.follow(config, None, fx);
        } else if gives_way {
            // A check that follows at once has heard no follower, so it ends the leader's office.
            fx.arm(Timer::Quorum, 0..=0);
        } else {
            Self::expect_quorum(config, fx);
        }
    }

    /// Followers answer when their disks have what they were sent before, so a leader that hears nobody waits for the
    /// longest election timeout.
    fn expect_quorum(config: &Config<S>, fx: &mut Effects<Self>) {
        let timeout = *config.election_ticks.end();
        fx.arm(Timer::Quorum, timeout..=timeout);
    }
}

/// Adds a voter once; whether they are a majority now.
fn decide(members: &Members, voters: &mut Vec<NodeId>, voter: NodeId) -> bool {
    if let Err(slot) = voters.binary_search(&voter) {
        voters.insert(slot, voter);
    }
    members.decide(|member| voters.binary_search(&member).is_ok())
}
