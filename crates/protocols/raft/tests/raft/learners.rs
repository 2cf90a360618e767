//! Tests of the timeout after which a leader abandons adding members. A member may need a long time to receive a large
//! state, so the timeout restarts as long as all new members keep replying.

use crate::nothing::Nothing;
use quorate_machine::{Effects, Event, Machine, NodeId, Promise, TimerEffect};
use quorate_raft::{Command, Config, Durable, Index, Message, Output, Raft, Request, Term, Timer};

const OWN: NodeId = NodeId(1);
const NEW: NodeId = NodeId(2);
const OTHER: NodeId = NodeId(3);
const TERM: Term = Term(1);

/// The leader of a group of one.
struct Leader {
    config: Config<Nothing>,
    raft: Raft<Nothing>,
}

impl Leader {
    /// Elects the leader, and asks it to change to `voters`.
    fn changing_to(voters: &[NodeId]) -> Self {
        let config = Config::new(OWN, [OWN], Nothing);
        let raft = Raft::start(&config, &Durable::default(), &mut Effects::new());
        let mut leader = Leader { config, raft };
        leader.restarts_timeout(Event::Timeout(Timer::Election));
        let (term, granted) = (TERM, true);
        let (from, message) = (OWN, Message::Voted { term, granted });
        leader.restarts_timeout(Event::Receive { from, message });
        leader.restarts_timeout(acknowledgement(OWN, 1));
        assert!(leader.restarts_timeout(change_to(voters)));
        leader
    }

    /// Handles `event`, and returns whether that has armed `Timer::Learners`.
    fn restarts_timeout(&mut self, event: Event<Raft<Nothing>>) -> bool {
        let mut fx = Effects::new();
        self.raft.step(&self.config, event, &mut fx);
        let mut timers = fx.timers().iter();
        timers.any(|timer| matches!(timer, TimerEffect::Arm(Timer::Learners, _)))
    }

    /// Handles `event`, and returns whether that has refused a change.
    fn refuses(&mut self, event: Event<Raft<Nothing>>) -> bool {
        let mut fx = Effects::new();
        self.raft.step(&self.config, event, &mut fx);
        let refusal = Promise::Output(Output::busy(Request::ChangeMembers));
        fx.promises().any(|promise| *promise == refusal)
    }
}

fn change_to(voters: &[NodeId]) -> Event<Raft<Nothing>> {
    Event::Command(Command::ChangeMembers {
        after: Index(0),
        voters: voters.to_vec(),
        context: Default::default(),
    })
}

fn acknowledgement(from: NodeId, matched: u64) -> Event<Raft<Nothing>> {
    let message = Message::Appended {
        term: TERM,
        matched: Index(matched),
        round: 0,
    };
    Event::Receive { from, message }
}

#[test]
fn each_answer_gives_a_new_member_more_time() {
    let mut leader = Leader::changing_to(&[OWN, NEW]);
    assert!(!leader.restarts_timeout(acknowledgement(OWN, 2)));
    assert!(leader.restarts_timeout(acknowledgement(NEW, 0)));
    assert!(leader.restarts_timeout(acknowledgement(NEW, 0)));
}

#[test]
fn answers_of_one_new_member_give_no_time_to_another() {
    let mut leader = Leader::changing_to(&[OWN, NEW, OTHER]);
    for _ in 0..2 {
        assert!(!leader.restarts_timeout(acknowledgement(NEW, 0)));
        assert!(!leader.restarts_timeout(acknowledgement(NEW, 0)));
        assert!(leader.restarts_timeout(acknowledgement(OTHER, 0)));
    }
}

#[test]
fn the_retry_of_an_abandoned_change_is_refused_only_with_the_commit() {
    let mut leader = Leader::changing_to(&[OWN, NEW]);
    assert!(!leader.refuses(acknowledgement(OWN, 2)));
    assert!(!leader.refuses(Event::Timeout(Timer::Learners)));
    assert!(!leader.refuses(change_to(&[OWN, NEW])));
    assert!(leader.refuses(change_to(&[OWN, OTHER])), "another change");
    assert!(leader.refuses(acknowledgement(OWN, 3)));
    assert!(leader.refuses(change_to(&[OWN, NEW])), "its base is old");
}
