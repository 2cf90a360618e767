//! Anti-entropy, transfers in parts, and tombstones.

use super::*;

#[test]
fn a_partition_costs_only_the_versions_that_differ() {
    let mut net = Network::new(3);
    for n in 0..300 {
        net.put(n % 3 + 1, &format!("key {n}"), "old", 0);
    }
    net.settle();
    net.isolated = Some(1);
    for n in 0..5 {
        net.put(1, &format!("key {n}"), "overwritten", 1);
        net.put(1, &format!("key {n}"), "minority", 2);
        net.put(2, &format!("key {}", 100 + n), "majority", 2);
    }
    net.round();
    net.delivered.clear();
    net.heal();
    assert_eq!(net.agreed(&LWW, "key 4"), ["minority"]);
    assert_eq!(net.agreed(&LWW, "key 104"), ["majority"]);
    // Each of the three replicas lacked five versions.
    assert_eq!(net.delivered_versions(), 15);

    net.delivered.clear();
    net.round();
    assert_eq!(net.delivered.len(), 6);
    let is_digest = |message| matches!(message, &Message::Digest(_));
    assert!(net.delivered.iter().all(is_digest));
}

#[test]
fn writes_pass_through_a_third_replica() {
    let mut net = Network::new(3);
    net.isolated = Some(3);
    net.put(1, "k", "v", 0);
    net.round();
    net.isolated = Some(1);
    net.round();
    assert_eq!(net.agreed(&LWW, "k"), ["v"]);
}

#[test]
fn every_member_gets_a_digest_despite_a_small_fanout_and_suspicions() {
    let mut net = Network::with(6, |config| config.fanout = 1);
    net.command(1, Command::Unreachable(vec![NodeId(2), NodeId(3)]));
    (0..3).for_each(|_| net.fire(1, Timer::Round));
    let receivers = Vec::from_iter(net.in_flight.iter().map(|(_, to, _)| *to));
    assert_eq!(receivers, [4, 2, 5, 3, 6, 2]);
}

#[test]
fn a_transfer_is_invisible_until_complete_and_resumes_after_a_loss() {
    let mut net = Network::with(2, |config| config.part_bytes = 1);
    for n in 0..10 {
        net.put(1, &format!("key {n}"), "v", 0);
    }
    net.fire(1, Timer::Push);
    while net.delivered_versions() < 6 {
        assert!(net.deliver());
    }
    assert_eq!(net.machine(2).status().keys, 0);
    net.in_flight.clear();
    net.settle();
    assert_eq!(net.machine(2).status().keys, 10);
    assert_eq!(net.delivered_versions(), 10);
}

#[test]
fn a_transfer_ends_although_its_sender_keeps_writing() {
    let mut net = Network::with(2, |config| config.part_bytes = 1);
    for n in 0..5 {
        net.put(1, &format!("key {n}"), "v", 0);
    }
    net.fire(1, Timer::Round);
    for n in 0..20 {
        net.deliver();
        net.put(1, &format!("later {n}"), "v", 0);
    }
    assert_eq!(net.agreed(&LWW, "key 4"), ["v"]);
}

#[test]
fn a_restart_discards_an_incomplete_transfer() {
    let mut net = Network::with(2, |config| config.part_bytes = 1);
    net.put(1, "a", "1", 0);
    net.put(1, "b", "1", 0);
    net.fire(1, Timer::Push);
    while !net.machine(2).store().has_staged_parts() {
        assert!(net.deliver());
    }
    net.restart(2);
    assert!(!net.machine(2).store().has_staged_parts());
    net.settle();
    assert_eq!(net.agreed(&LWW, "a"), ["1"]);
}

#[test]
fn a_tombstone_stays_until_every_member_has_it() {
    let mut net = Network::new(3);
    net.put(1, "k", "v", 0);
    net.settle();
    net.isolated = Some(3);
    net.delete(1, &LWW, "k", 1);
    (0..100).for_each(|_| net.round());
    assert_eq!(net.machine(1).status().tombstones, 1);
    assert_eq!(net.machine(2).status().tombstones, 1);
    net.heal();
    for id in net.ids() {
        let status = net.machine(id).status();
        assert_eq!((status.keys, status.size_bytes), (0, 0));
    }
}

#[test]
fn a_returning_member_loses_purged_keys_and_keeps_its_own_writes() {
    let mut net = Network::with(3, |config| config.part_bytes = 1);
    for key in ["deleted", "kept", "also kept"] {
        net.put(1, key, "v", 0);
    }
    net.settle();
    net.isolated = Some(3);
    net.put(3, "own", "v", 1);
    net.delete(1, &LWW, "deleted", 1);
    (1..=2).for_each(|id| net.set_members(id, &[1, 2]));
    net.settle();
    assert_eq!(net.machine(1).status().tombstones, 0);
    (1..=2).for_each(|id| net.set_members(id, &[1, 2, 3]));
    net.heal();
    assert!(net.agreed(&LWW, "deleted").is_empty());
    assert_eq!(net.agreed(&LWW, "kept"), ["v"]);
    assert_eq!(net.agreed(&LWW, "own"), ["v"]);
}

#[test]
fn more_tombstones_than_one_step_handles_are_purged() {
    let mut net = Network::new(1);
    for n in 0..1500 {
        net.delete(1, &LWW, &n.to_string(), 0);
    }
    net.fire(1, Timer::Round);
    assert_eq!(net.machine(1).status().tombstones, 1500 - 1024);
    net.fire(1, Timer::Purge);
    assert_eq!(net.machine(1).status().tombstones, 0);
}

#[test]
fn a_removed_member_refuses_writes_and_hands_over_its_own() {
    let mut net = Network::new(2);
    net.isolated = Some(2);
    net.put(2, "k", "v", 0);
    (1..=2).for_each(|id| net.set_members(id, &[1]));
    assert_eq!(net.write(2, put("k", "w", 1)), Err(Refusal::NotMember));
    assert_eq!(net.machine(2).status().unreplicated, 1);
    net.heal();
    assert_eq!(net.agreed(&LWW, "k"), ["v"]);
    assert_eq!(net.machine(2).status().unreplicated, 0);
}

#[test]
fn a_replica_without_members_is_idle() {
    let mut fx = Effects::new();
    Gossip::start(&Config::new(NodeId(1), [], 7), &Store::default(), &mut fx);
    assert!(fx.is_empty());
}

#[test]
fn writes_after_a_lost_disk_are_not_mistaken_for_old_ones() {
    let mut net = Network::new(2);
    net.put(1, "old", "v", 0);
    net.settle();
    let peer = net.machine(2).store().clone();
    let replica = net.replica(1);
    replica.log = Gossip::restore(&replica.config, &Store::default(), &peer).unwrap();
    net.restart(1);
    net.put(1, "new", "v", 1);
    net.settle();
    assert_eq!(net.agreed(&LWW, "old"), ["v"]);
    assert_eq!(net.agreed(&LWW, "new"), ["v"]);
}

#[test]
fn a_replica_on_an_old_copy_of_its_disk_becomes_another_actor() {
    let mut net = Network::new(2);
    net.put(1, "in the copy", "v", 0);
    let copy = net.replica(1).log.clone();
    net.put(1, "after the copy", "v", 1);
    net.settle();
    net.replica(1).log = copy;
    net.restart(1);
    net.fire(2, Timer::Round);
    net.deliver();
    net.put(1, "new", "v", 2);
    net.settle();
    assert_eq!(net.agreed(&LWW, "after the copy"), ["v"]);
    assert_eq!(net.agreed(&LWW, "new"), ["v"]);
}

#[test]
fn parts_are_discarded_when_their_sender_has_lost_its_disk() {
    let mut net = Network::with(2, |config| config.part_bytes = 1);
    net.put(1, "a", "v", 0);
    net.put(1, "b", "v", 0);
    net.fire(1, Timer::Push);
    while !net.machine(2).store().has_staged_parts() {
        assert!(net.deliver());
    }
    net.replica(1).log.clear();
    net.restart(1);
    net.settle();
    assert!(!net.machine(2).store().has_staged_parts());
}
