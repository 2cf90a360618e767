//! Tokens, limits, listings and backups.

use super::*;
use crate::Exported;

fn get(id: u64, after: &Token) -> Command {
    let (key, after) = (bytes("k"), after.clone());
    Command::Get { id, key, after }
}

fn refused(id: u64, reason: Refusal) -> Option<Output> {
    Some(Output::Refused { id, reason })
}

#[test]
fn a_request_fetches_the_writes_of_its_token_without_a_round() {
    let mut net = Network::new(2);
    let token = net.put(1, "k", "v", 0);
    assert_eq!(net.command(2, get(7, &token)), None);
    while net.deliver() {}
    let [Output::Got { id: 7, entry, .. }] = &net.outputs[..] else {
        panic!("{:?}", net.outputs);
    };
    assert_eq!(LWW.resolve(entry), ["v"]);
}

#[test]
fn waiting_requests_are_limited_and_can_be_cancelled() {
    let mut net = Network::with(2, |config| config.waiting_max = 1);
    let mut write = put("k", "cancelled", 1);
    write.after = net.put(1, "k", "v", 0);
    let second = get(2, &write.after);
    assert_eq!(net.command(2, Command::Write { id: 1, write }), None);
    assert_eq!(net.command(2, second), refused(2, Refusal::TooManyWaiting));
    let cancel = || Command::Cancel { id: 1 };
    assert_eq!(net.command(2, cancel()), refused(1, Refusal::Cancelled));
    assert_eq!(net.command(2, cancel()), None);
    net.settle();
    assert_eq!(net.agreed(&LWW, "k"), ["v"]);
}

#[test]
fn writes_beyond_a_limit_are_refused_without_effect() {
    let mut net = Network::with(1, |config| {
        (config.key_bytes_max, config.value_bytes_max) = (2, 3);
        (config.size_bytes_max, config.siblings_max) = (150, 1);
    });
    net.put(1, "k1", "abc", 0);
    let token = net.put(1, "k2", "abc", 0);
    let mut blind = put("k1", "v", 0);
    blind.context = Some(Token::default());
    for (write, reason) in [
        (put("key", "", 0), "the key has 3 bytes, and the limit is 2"),
        (put("k1", "abcd", 0), "the value has 4 bytes"),
        (put("k3", "", 0), "their limit of 150 bytes"),
        (blind, "more than 1 siblings"),
    ] {
        let refusal = net.write(1, write).unwrap_err().to_string();
        assert!(refusal.contains(reason), "{refusal}");
    }
    assert_eq!(*net.machine(1).store().data().token(), token);
    // A full replica still accepts writes that do not grow it.
    net.put(1, "k1", "xyz", 0);
    net.delete(1, &LWW, "k2", 0);
}

#[test]
fn the_maximum_lag_counts_only_unconfirmed_writes_after_a_restart() {
    let mut net = Network::new(2);
    let mut write = put("k", "v", 0);
    write.max_lag = Some(2);
    for _ in 0..5 {
        net.write(1, write.clone()).unwrap();
        net.round();
    }
    net.isolated = Some(2);
    net.write(1, write.clone()).unwrap();
    net.restart(1);
    net.write(1, write.clone()).unwrap();
    let (peer, lag, max_lag) = (NodeId(2), 2, 2);
    let lagging = Refusal::Lagging { peer, lag, max_lag };
    assert_eq!(net.write(1, write.clone()), Err(lagging));
    net.heal();
    net.write(1, write).unwrap();
}

#[test]
fn a_listing_is_ordered_and_skips_deleted_keys() {
    let mut net = Network::new(1);
    for key in ["b/3", "a", "b/1", "c", "b/2"] {
        net.put(1, key, "v", 0);
    }
    net.delete(1, &LWW, "b/2", 0);
    let data = net.machine(1).store().data();
    let list = |after: Option<&[u8]>| Vec::from_iter(data.list(b"b/", after).map(|(key, _)| key));
    assert_eq!(list(None), ["b/1", "b/3"]);
    assert_eq!(list(Some(b"")), ["b/1", "b/3"]);
    assert_eq!(list(Some(b"b/1")), ["b/3"]);
    assert!(list(Some(b"z")).is_empty());
}

#[test]
fn a_backup_restores_siblings_and_can_be_imported_twice() {
    let mut old = Network::new(2);
    old.put(1, "k", "a", 2);
    old.put(2, "k", "b", 1);
    old.delete(1, &LWW, "deleted", 0);
    old.round();
    let exported = old.machine(1).store().data().export();
    let decoded = |value: Exported| Exported::from_bytes(&value.to_bytes()).unwrap();
    let values = Vec::from_iter(exported.map(decoded));

    let mut net = Network::new(2);
    for id in net.ids() {
        let values = values.clone();
        let answer = net.command(id, Command::Import { id: 0, values });
        assert!(matches!(answer, Some(Output::Written { .. })));
        net.settle();
    }
    assert_eq!(net.agreed(&Policy::KeepSiblings, "k"), ["b", "a"]);
    assert!(net.machine(2).store().data().export().eq(values));
}
