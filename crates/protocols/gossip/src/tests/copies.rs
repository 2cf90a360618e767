//! Restoring a replica, and comparing the contents of replicas.

use super::{LWW, Network, replayed};
use crate::{Gossip, Store, Token, invariants};
use quorate_machine::Machine;
use std::hash::DefaultHasher;
use std::num::NonZeroUsize;

#[test]
fn a_restored_replica_has_the_writes_and_deletes_of_all_peers_before_it_starts() {
    let mut net = Network::with(3, |config| config.part_bytes = 1);
    for key in ["a", "b", "deleted"] {
        net.put(1, key, "v", 0);
    }
    net.settle();
    net.put(2, "only on 2", "v", 1);
    net.put(3, "only on 3", "v", 1);
    net.delete(3, &LWW, "deleted", 1);

    for peers in [[2, 3], [3, 2]] {
        let mut log = Vec::new();
        for peer in peers {
            let (config, peer) = (&net.replicas[0].config, net.machine(peer).store());
            log.extend(Gossip::restore(config, &replayed(&log), peer).unwrap());
        }
        let restored: Store = replayed(&log);
        let keys = Vec::from_iter(restored.data().list(&[], None).map(|(key, _)| key.clone()));
        assert_eq!(keys, ["a", "b", "only on 2", "only on 3"]);
        assert!(invariants::is_well_formed(restored.data()) && !restored.has_staged_parts());
    }
}

/// Returns how many buckets of the replicas 1 and 2 are compared at `cut`, and how many of those differ.
fn compare(net: &Network, cut: &Token) -> (usize, usize) {
    let buckets = NonZeroUsize::new(64).unwrap();
    let [one, other] = [1, 2].map(|id| {
        net.machine(id)
            .store()
            .data()
            .checksums::<DefaultHasher>(cut, buckets)
    });
    let pairs = one.unwrap().into_iter().zip(other.unwrap());
    let pairs = Vec::from_iter(pairs.filter_map(|(one, other)| one.zip(other)));
    let differing = pairs.iter().filter(|(one, other)| one != other);
    (pairs.len(), differing.count())
}

#[test]
fn checksums_omit_the_buckets_of_later_writes() {
    let mut net = Network::new(2);
    net.put(1, "a", "v", 0);
    let cut = net.put(1, "b", "v", 0);
    net.settle();
    assert_eq!(compare(&net, &cut), (64, 0));
    net.put(1, "a", "later", 1);
    net.delete(2, &LWW, "b", 1);
    assert_eq!(compare(&net, &cut), (62, 0));
}

#[test]
fn checksums_differ_after_a_dot_was_issued_twice() {
    let mut net = Network::new(2);
    net.put(1, "in the copy", "v", 0);
    let copy = net.replica(1).log.clone();
    net.put(1, "key", "first", 1);
    net.settle();
    net.replica(1).log = copy;
    net.restart(1);
    let cut = net.put(1, "key", "second", 1);
    net.settle();
    assert_eq!(compare(&net, &cut), (64, 1));
}

#[test]
fn a_copy_from_before_the_first_write_issues_no_dot_twice() {
    let mut net = Network::new(2);
    let copy = net.replica(1).log.clone();
    net.put(1, "forgotten", "v", 0);
    net.settle();
    net.replica(1).log = copy;
    // A member draws this number at each start, and keeps it only with its first write.
    net.replica(1).config.disk_id = 7;
    net.restart(1);
    net.put(1, "later", "v", 1);
    net.settle();
    let data = net.machine(1).store().data();
    assert_eq!(data.list(&[], None).count(), 2);
    assert_eq!(compare(&net, data.token()), (64, 0));
}
