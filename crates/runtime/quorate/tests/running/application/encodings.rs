//! How often three members encode a command.

use super::{Call, Count, Protocol, QUICK};
use quorate::raft::Raft;
use quorate::testing::Cluster;
use quorate::{BytesMut, Tuning};
use quorate_multi_paxos::MultiPaxos;
use quorate_test_macros::simulated;
use quorate_zab::Zab;
use std::sync::atomic::{AtomicU32, Ordering};

const COMMANDS: usize = 21;

/// For each protocol and command.
static ENCODINGS: [AtomicU32; 3 * COMMANDS] = [const { AtomicU32::new(0) }; 3 * COMMANDS];

pub(super) fn count(number: u8, out: &BytesMut) {
    assert!(out.is_empty(), "applications may rely on an empty buffer");
    ENCODINGS[usize::from(number)].fetch_add(1, Ordering::Relaxed);
}

#[simulated(flavor = "current_thread")]
async fn a_command_is_encoded_for_each_log_and_once_for_all_followers() {
    let starts = [
        Protocol::of::<Raft<Count>>().start,
        Protocol::of::<MultiPaxos<Count>>().start,
        Protocol::of::<Zab<Count>>().start,
    ];
    for (protocol, counters) in ENCODINGS.chunks(COMMANDS).enumerate() {
        let start = starts[protocol];
        let cluster = Cluster::start(3, move |node, _dir| Ok(start(node, Tuning::default())));
        let cluster = cluster.await.unwrap();
        let leader = cluster.leader().await.unwrap();
        // A follower that is still joining its leader would get the first command separately.
        for (_, member) in cluster.running() {
            member.query(QUICK).await.unwrap();
        }
        for number in 0..COMMANDS {
            let command = Call::Counted((protocol * COMMANDS + number) as u8);
            cluster[leader].apply(command).await.unwrap();
            for (_, member) in cluster.running() {
                member.query(QUICK).await.unwrap();
            }
        }
        let counts = Vec::from_iter(counters.iter().map(|it| it.load(Ordering::Relaxed)));
        assert_eq!(counts, [4; COMMANDS], "protocol {protocol}");
    }
}
