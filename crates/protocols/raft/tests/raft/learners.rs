//! Tests that the leader does not abandon adding a new member while that member keeps replying. The member may need a
//! long time to receive a large state.

use crate::nothing::Nothing;
use quorate_machine::{Effects, Event, Machine, NodeId, TimerEffect};
use quorate_raft::{Command, Config, Durable, Index, Message, Raft, Term, Timer};

const OWN: NodeId = NodeId(1);
const NEW: NodeId = NodeId(2);

#[test]
fn each_answer_gives_a_new_member_more_time() {
    let config = Config::new(OWN, [OWN], Nothing);
    let mut fx = Effects::new();
    let mut raft = Raft::start(&config, &Durable::default(), &mut fx);
    let mut gives_time = |event| {
        let mut fx = Effects::new();
        raft.step(&config, event, &mut fx);
        let mut timers = fx.timers().iter();
        timers.any(|timer| matches!(timer, TimerEffect::Arm(Timer::Learners, _)))
    };
    let term = Term(1);
    let receive = |from, message| Event::Receive { from, message };
    let acknowledge = |from, matched| {
        let message = Message::Appended {
            term,
            matched: Index(matched),
            round: 0,
        };
        receive(from, message)
    };
    gives_time(Event::Timeout(Timer::Election));
    let granted = true;
    gives_time(receive(OWN, Message::Voted { term, granted }));
    gives_time(acknowledge(OWN, 1));
    let change = Command::ChangeMembers {
        after: Index(0),
        voters: vec![OWN, NEW],
        context: Default::default(),
    };
    assert!(gives_time(Event::Command(change)));
    assert!(!gives_time(acknowledge(OWN, 2)), "it has not said anything");
    assert!(gives_time(acknowledge(NEW, 0)));
}
