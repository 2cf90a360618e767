//! Tests that a restarted node applies a long log in many short steps. A leader can send heartbeats only between steps,
//! so one long step would delay them.

use crate::nothing::Nothing;
use quorate_machine::{Effects, Event, Host, ManualEnvironment, NodeId};
use quorate_raft::{Config, Durable, Entry, Index, Payload, Raft, SessionId, Term, Timer};

#[test]
fn a_long_log_is_applied_in_many_steps() {
    let entry = |sequence| Entry {
        term: Term(1),
        payload: Payload::Write {
            session: SessionId(1),
            sequence,
            command: (),
        },
    };
    let mut disk = Durable::default();
    disk.log.splice(Index(0), (1..=500_000).map(entry));
    let config = Config::new(NodeId(1), [NodeId(1)], Nothing);
    let mut env = ManualEnvironment::default();
    let mut host = Host::<Raft<Nothing>>::start(NodeId(1), &config, &disk, &mut env);
    let mut fx = Effects::new();
    let mut longest = 0;
    let mut timer = Timer::Election;
    loop {
        let before = host.machine.commit().0;
        if let Some(records) = env.write_oldest(&mut disk) {
            host.synced(records.len() as u64, &mut env);
        } else if env.take_timer(timer) {
            host.step(&config, Event::Timeout(timer), &mut fx, &mut env);
            timer = Timer::Replicate;
        } else if let Some(event) = host.next_own() {
            host.step(&config, event, &mut fx, &mut env);
        } else {
            break;
        }
        longest = longest.max(host.machine.commit().0 - before);
    }
    assert_eq!(host.machine.commit(), host.machine.log().last().index);
    assert!(host.machine.commit().0 > 500_000, "with the leader's own");
    assert!(longest < 150_000, "{longest} entries in one step");
}
