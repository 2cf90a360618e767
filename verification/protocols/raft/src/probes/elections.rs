//! Probes of the rules that prevent needless elections, and of those that end a useless leadership.

use super::Probe;
use quorate_machine::{Event, NodeId};
use quorate_model::ensure;
use quorate_raft::{Config, Index, Message, Position, Raft, StateMachine, Timer};

pub(crate) const VOTES: &str =
    "a node supports only candidates that could win, and none against its leader";
pub(crate) const CHECK_QUORUM: &str = "a leader without replies from a majority steps down";

/// A candidate to which no node has made a promise. It may be a new member that the node does not know yet.
const STRANGER: NodeId = NodeId(98);

/// Checks the replies to requests for pre-votes and votes, with a log that is as long as the node's and with a shorter one.
pub(crate) fn votes<S: StateMachine>(config: &Config<S>, raft: &Raft<S>) -> Result<(), String> {
    let (own, next, last) = (raft.term(), raft.term().next(), raft.log().last());
    let shorter = Position {
        index: last.index.previous(),
        ..last
    };
    let (is_bound, is_led) = (raft.promise().is_some(), raft.leader().is_some());
    let protects = config.pre_vote || config.check_quorum || raft.members_at().0 > Index(0);
    let expect = |message: Message<_>, reply: Option<Message<_>>, writes: bool| {
        let (from, request) = (STRANGER, message.clone());
        let probe = Probe::new(config, raft, Event::Receive { from, message });
        let has_written = !probe.fx.records().is_empty();
        let is_granted = matches!(reply, Some(Message::Voted { granted: true, .. }));
        let has_right_vote = (probe.raft.vote() == Some(from)) == is_granted;
        ensure(
            probe.sent_to(from).eq(&reply) && has_written == writes && has_right_vote,
            || {
                let (id, sent) = (config.id, Vec::from_iter(probe.sent()));
                format!("{id} answers {request:?} with {sent:?}, and not with {reply:?}")
            },
        )
    };
    for (term, theirs) in [(next, last), (next, shorter), (own, last)] {
        let granted = term == next && theirs == last && !is_led;
        let reply = Message::PreVoted {
            term: if granted { next } else { own },
            granted,
        };
        let request = Message::RequestPreVote { term, last: theirs };
        expect(request, (!is_bound).then_some(reply), false)?;
    }
    for theirs in [last, shorter] {
        let (term, granted) = (next, theirs == last);
        let is_heard = !(is_bound || is_led && protects);
        let reply = is_heard.then_some(Message::Voted { term, granted });
        expect(Message::RequestVote { term, last: theirs }, reply, is_heard)?;
    }
    Ok(())
}

/// Checks that two quorum checks without a reply in between end a leadership, unless the leader alone is a majority.
/// `is_armed` says whether the node's `Timer::Quorum` is armed.
pub(crate) fn check_quorum<S: StateMachine>(
    config: &Config<S>,
    raft: &Raft<S>,
    is_armed: bool,
) -> Result<(), String> {
    let id = config.id;
    ensure(
        is_armed == (raft.is_leader() && config.check_quorum),
        || {
            format!(
                "{id} is {:?}, and its timer is armed: {is_armed}",
                raft.role()
            )
        },
    )?;
    if !is_armed || raft.members().decide(|member| member == id) {
        return Ok(());
    }
    let mut probe = Probe::new(config, raft, Event::Timeout(Timer::Quorum));
    if probe.arms(Timer::Quorum) {
        probe.step(Event::Timeout(Timer::Quorum));
    }
    ensure(
        !probe.raft.is_leader() && probe.arms(Timer::Election),
        || format!("{id} still leads, or will start no election"),
    )
}
