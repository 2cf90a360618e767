//! Records and messages stay within their limits although the state machine does not state its sizes.

use super::{Call, Cluster, Count, DEADLINE, Opaque, QUICK, apply_at_once, on_each_protocol};
use quorate::protocol::driver::{DrivenMachine, encode_record};
use quorate::protocol::raft::{self, Raft};
use quorate::protocol::replicated::batch::is_small_log;
use quorate::protocol::replicated::{Command, Config, Payload};
use quorate::protocol::{Effects, Event, Machine};
use quorate::replica::{Consensus, RoleName, SessionId};
use quorate::{Bytes, NodeId, Wire};
use quorate_multi_paxos::MultiPaxos;
use quorate_test_macros::simulated;
use quorate_zab::Zab;
use std::collections::VecDeque;

const MEBIBYTE: usize = 1 << 20;

/// Together these commands are longer than a record of 16 MiB, and than two messages.
const COMMANDS: usize = 20;

fn data() -> Bytes {
    vec![0; MEBIBYTE].into()
}

#[test]
fn a_command_without_a_size_is_measured_by_its_hash() {
    let payload = Payload::Write {
        session: SessionId(1),
        sequence: 1,
        command: Call::Data(data()),
    };
    let is_small = |count| is_small_log::<Count>(None, std::iter::repeat_n(&payload, count));
    assert!(is_small(15) && !is_small(16));
}

/// The only member of a group, with a disk that syncs at once.
struct Alone<M: DrivenMachine> {
    config: M::Config,
    machine: M,
    durable: M::Durable,
}

impl<M: Consensus<Count> + DrivenMachine> Alone<M> {
    fn elected() -> Self {
        let config = Config::new(NodeId(1), [NodeId(1)], Count::default());
        let durable = M::Durable::default();
        let machine = M::start(&config, &durable, &mut Effects::new());
        let mut alone = Alone {
            config,
            machine,
            durable,
        };
        while alone.machine.role_name() != RoleName::Leader {
            alone.step([Event::Timeout(alone.machine.election_timer().unwrap())]);
        }
        alone
    }

    /// Steps `events`, and then the messages and timers of zero ticks that follow. Returns all records.
    fn step(&mut self, events: impl IntoIterator<Item = Event<M>>) -> Vec<M::Record> {
        use quorate::protocol::machine::{Promise, TimerEffect};
        let (mut events, mut records) = (VecDeque::from_iter(events), Vec::new());
        while let Some(event) = events.pop_front() {
            let mut fx = Effects::new();
            self.machine.step(&self.config, event, &mut fx);
            records.extend_from_slice(fx.records());
            events.extend(fx.promises().filter_map(|promise| match promise.clone() {
                Promise::Send { to: from, message } => Some(Event::Receive { from, message }),
                Promise::Output(_) => None,
            }));
            events.extend(fx.timers().iter().filter_map(|effect| match effect {
                TimerEffect::Arm(timer, ticks) if *ticks.end() == 0 => Some(Event::Timeout(*timer)),
                _ => None,
            }));
        }
        for record in &records {
            M::apply(&mut self.durable, record);
        }
        records
    }
}

/// Checks that some of `records` are split, that all pieces fit, and that they apply to `before` as the records do.
fn assert_split<M: DrivenMachine>(before: &M::Durable, records: &[M::Record]) {
    let pieces: Vec<_> = records.iter().flat_map(encode_record::<M>).collect();
    assert!(pieces.len() > records.len());
    assert!(pieces.iter().all(|piece| piece.len() <= 16 * MEBIBYTE));
    let (mut whole, mut split) = (before.clone(), before.clone());
    for record in records {
        M::apply(&mut whole, record);
    }
    for piece in pieces {
        M::apply(&mut split, &M::Record::decode(piece).unwrap());
    }
    assert!(whole == split);
}

fn proposal_compaction_and_restore_are_split<M: Consensus<Count> + DrivenMachine>() {
    let mut alone = Alone::<M>::elected();
    let (empty, elected) = (M::Durable::default(), alone.durable.clone());
    let writes = (1..=COMMANDS as u64).map(|sequence| {
        Event::Command(Command::Write {
            session: SessionId(1),
            sequence,
            command: Call::Opaque(Opaque(data())),
        })
    });
    assert_split::<M>(&elected, &alone.step(writes));
    assert_split::<M>(&empty, &alone.machine.compact(&alone.config, None));
    let restored = M::restore(&alone.config, &empty, &alone.durable);
    assert_split::<M>(&empty, &restored.unwrap());
}

#[test]
fn long_records_are_split_by_their_encoded_length() {
    proposal_compaction_and_restore_are_split::<Raft<Count>>();
    proposal_compaction_and_restore_are_split::<MultiPaxos<Count>>();
    proposal_compaction_and_restore_are_split::<Zab<Count>>();
}

#[test]
fn a_snapshot_waits_until_one_step_can_write_the_entries_after_it() {
    let config = Config::new(NodeId(1), [NodeId(1), NodeId(2)], Count::default());
    let payload = Payload::Write {
        session: SessionId(1),
        sequence: 1,
        command: Call::Data(data()),
    };
    let (term, mut fx) = (raft::Term(1), Effects::new());
    let mut follower = Raft::start(&config, &Default::default(), &mut fx);
    for (commit, begins) in [(1, false), (50, true)] {
        let message = raft::Message::Append {
            term,
            prev: raft::Position::default(),
            entries: vec![
                raft::Entry {
                    term,
                    payload: payload.clone()
                };
                70
            ],
            commit: raft::Index(commit),
            round: 0,
        };
        let from = NodeId(2);
        for event in [
            Event::Receive { from, message },
            Event::Command(Command::Snapshot),
        ] {
            follower.step(&config, event, &mut fx);
        }
        assert_eq!(follower.incoming_snapshot().is_some(), begins);
    }
}

/// The commands arrive at once, so they share records and messages. One member catches up, and one is restored.
#[simulated(flavor = "current_thread")]
async fn members_replicate_catch_up_and_are_restored() {
    on_each_protocol(async |protocol| {
        let mut cluster = Cluster::new(protocol, 2);
        cluster.tuning.max_waiting_bytes = 64 * MEBIBYTE;
        // Encoding these commands takes long in a build without optimization.
        cluster.tuning.election_ticks = 300..=600;
        let mut cluster = cluster.start().await;
        let leader = cluster.with_role(RoleName::Leader).await;
        let away = cluster.with_role(RoleName::Follower).await.id();
        let away = cluster.stop_member(away).await;
        apply_at_once(&[leader], COMMANDS, &Call::Opaque(Opaque(data()))).await;
        for restores in [false, true] {
            let returned = cluster.start_member(away.clone(), restores).await;
            returned.ready(DEADLINE).await.unwrap();
            assert_eq!(returned.query(QUICK).await, Ok(COMMANDS as u64));
            cluster.stop_member(away.id).await;
            std::fs::remove_dir_all(&away.data).unwrap();
        }
        cluster.stop().await;
    })
    .await;
}
