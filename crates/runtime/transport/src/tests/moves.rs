//! Members whose configured or announced address is out of date.

use super::*;
use crate::frame::Frame;
use crate::{Address, Identity, Incarnation, Joiner, Membership, Origin, Roster, Stage};
use crate::{FoundingError, MembershipStatus};
use std::io::ErrorKind;
use std::sync::atomic::{AtomicBool, Ordering};

fn address(peer: &str) -> Address {
    Address {
        peer: peer.to_owned(),
        ..Address::default()
    }
}

/// Members 1 and 2, at these addresses.
fn roster(origin: Origin, addresses: [&str; 2]) -> Roster {
    let mut roster = Roster::default();
    for (member, peer) in [N1, N2].into_iter().zip(addresses) {
        roster.admit(Joiner {
            member,
            incarnation: Incarnation::random(),
            address: address(peer),
        });
    }
    roster.seats.values_mut().for_each(|it| it.origin = origin);
    roster
}

/// A member that has started at `peer`, and has not recorded that.
fn membership(member: NodeId, roster: &Roster, peer: &str) -> Membership {
    Membership {
        identity: Identity {
            cluster: "test".to_owned(),
            member,
            incarnation: roster.incarnation(member).unwrap(),
            stage: Stage::Founded(roster.clone()),
        },
        keep: Box::new(|_| Ok(())),
        address: address(peer),
        joins: false,
        awaits_init: None,
    }
}

fn start(own: Membership, peers: &[(NodeId, &str)], listener: TcpListener) -> Transport {
    let peers = BTreeMap::from_iter(peers.iter().map(|(id, it)| (*id, (*it).to_owned())));
    let transport = Transport::of_member(config(own.identity.member, &peers), own, None);
    let router = crate::server().add_service(transport.service());
    let incoming = crate::incoming(listener);
    task::spawn_in_test(crate::serve(router, incoming, None, std::future::pending()));
    transport.dial();
    transport
}

/// An address at which every connection is closed at once.
async fn abandoned() -> String {
    let (listener, address) = listener().await;
    task::spawn_in_test(async move { while listener.accept().await.is_ok() {} });
    address
}

async fn until(holds: impl Fn() -> bool) {
    soon(async {
        while !holds() {
            sleep(Duration::from_millis(5)).await;
        }
    })
    .await;
}

#[tokio::test]
async fn a_peer_is_reached_if_either_of_its_addresses_is_right() {
    for origin in [Origin::Founder, Origin::Newcomer] {
        for is_listed_right in [false, true] {
            let ((first, one), (second, two)) = (listener().await, listener().await);
            let old = abandoned().await;
            let (listed, announced) = match is_listed_right {
                true => (&two, &old),
                false => (&old, &two),
            };
            let roster = roster(origin, [&one, announced]);
            let n1 = start(membership(N1, &roster, &one), &[(N2, listed)], first);
            let n2 = start(membership(N2, &roster, announced), &[(N1, &one)], second);
            until(|| n1.stats()[&N2].connected).await;
            assert_eq!(n1.dial_error(N2), None);
            [n1, n2].iter().for_each(Transport::shutdown);
        }
    }
}

#[tokio::test]
async fn the_error_of_a_dial_names_both_addresses() {
    let ((first, one), listed, announced) =
        (listener().await, abandoned().await, abandoned().await);
    let roster = roster(Origin::Founder, [&one, &announced]);
    let n1 = start(membership(N1, &roster, &one), &[(N2, &listed)], first);
    until(|| n1.dial_error(N2).is_some()).await;
    let error = n1.dial_error(N2).unwrap();
    assert!(
        error.contains(&listed) && error.contains(&announced),
        "{error}"
    );
    n1.shutdown();
}

#[tokio::test]
async fn a_member_that_has_moved_on_a_full_disk_announces_it_once_there_is_space() {
    let ((first, one), (second, two)) = (listener().await, listener().await);
    let roster = roster(Origin::Newcomer, [&one, &abandoned().await]);
    let n1 = start(membership(N1, &roster, &one), &[], first);
    let [has_space, has_tried] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let mut moved = membership(N2, &roster, &two);
    let (space, tried) = (has_space.clone(), has_tried.clone());
    moved.keep = Box::new(move |_| {
        tried.store(true, Ordering::SeqCst);
        let written = space.load(Ordering::SeqCst).then_some(());
        written.ok_or(ErrorKind::StorageFull.into())
    });
    let n2 = start(moved, &[], second);
    until(|| has_tried.load(Ordering::SeqCst)).await;
    assert_eq!(
        n2.roster(),
        Some(roster),
        "an unwritten start is not announced"
    );
    has_space.store(true, Ordering::SeqCst);
    until(|| n1.stats()[&N2].connected).await;
    [n1, n2].iter().for_each(Transport::shutdown);
}

/// Node 3 lists member 2, and member 1 at a former address or not at all. Only member 1 learns that node 3 is added.
async fn joins_through_member_1(is_listed: bool) {
    let ((first, one), (second, two)) = (listener().await, listener().await);
    let ((third, three), former) = (listener().await, abandoned().await);
    let mut roster = roster(Origin::Founder, [&one, &two]);
    let n1 = start(membership(N1, &roster, &one), &[(N2, &two)], first);
    let n2 = start(membership(N2, &roster, &two), &[(N1, &one)], second);
    let mut new = membership(N1, &roster, &three);
    new.identity.member = NodeId(3);
    new.identity.incarnation = Incarnation::random();
    new.identity.stage = Stage::Fresh;
    new.joins = true;
    let mut listed = vec![(N2, two.as_str())];
    listed.extend(is_listed.then_some((N1, former.as_str())));
    let n3 = start(new, &listed, third);

    until(|| !n1.joiners().is_empty()).await;
    n2.shutdown();
    roster.admit(n1.joiners().remove(0));
    n1.decide(roster.seats);
    until(|| n3.stats().get(&N1).is_some_and(|it| it.connected)).await;
    [n1, n3].iter().for_each(Transport::shutdown);
}

#[tokio::test]
async fn a_new_node_asks_a_member_that_its_configuration_lacks() {
    joins_through_member_1(false).await;
}

#[tokio::test]
async fn a_new_node_asks_a_member_that_has_moved() {
    joins_through_member_1(true).await;
}

/// `roster` after `member` was accepted by `accept`, has started at `peer`, and has met the others.
fn after(accept: fn(Identity) -> Identity, roster: &Roster, member: NodeId, peer: &str) -> Roster {
    let accepted = accept(membership(member, roster, peer).identity).started(address(peer));
    roster.merged(accepted.stage.roster().unwrap())
}

fn rehearse(identity: Identity) -> Identity {
    identity.accepted("", true).unwrap()
}

fn recover_in_place(identity: Identity) -> Identity {
    let roster = identity.stage.roster().unwrap();
    let peer = roster.peer_address(identity.member).unwrap().to_owned();
    identity.accepted(&peer, false).unwrap()
}

fn recover_elsewhere(identity: Identity) -> Identity {
    identity.accepted("", false).unwrap()
}

/// Members 1 and 2, whose first starts are confirmed. Their announced addresses are dialled before the configured ones.
fn snapshot(addresses: [&str; 2]) -> Roster {
    let mut roster = roster(Origin::Newcomer, addresses);
    for entry in roster.seats.values_mut() {
        (entry.start.number, entry.start.nonce) = (1, 1);
    }
    roster
}

/// Starts member 1 with `earlier`, and member 2 with `later` and a configuration that leads to member 1. Returns whether
/// member 1 is ended by the call. Otherwise it has refused the call.
async fn is_ended_by_call(
    (earlier, first): (&Roster, TcpListener),
    (later, second): (&Roster, TcpListener),
) -> bool {
    let [one, two] = [&first, &second].map(|it| it.local_addr().unwrap().to_string());
    let n1 = start(membership(N1, earlier, &one), &[], first);
    let n2 = start(membership(N2, later, &two), &[(N1, &one)], second);
    let status = n1.membership_status();
    let (member, peer) = (N1, N2);
    let outdated = MembershipStatus::Refused(FoundingError::Outdated { member, peer });
    let is_separate = |error: String| error.contains("different copies");
    until(|| *status.borrow() == outdated || n2.dial_error(N1).is_some_and(is_separate)).await;
    let is_ended = *status.borrow() != MembershipStatus::Founded;
    [n1, n2].iter().for_each(Transport::shutdown);
    is_ended
}

/// A lone founder is accepted by `accept`, and adds member 2, which calls the founder's earlier directory.
async fn is_ended_by_newcomer(accept: fn(Identity) -> Identity, has_moved: bool) -> bool {
    let ((first, one), (second, two)) = (listener().await, listener().await);
    let mut alone = snapshot([&one, &two]);
    alone.seats.remove(&N2);
    let announced = if has_moved { abandoned().await } else { one };
    let mut later = after(accept, &alone, N1, &announced);
    later.admit(Joiner {
        member: N2,
        incarnation: Incarnation::random(),
        address: address(&two),
    });
    is_ended_by_call((&alone, first), (&later, second)).await
}

/// Both members are accepted by `accept`, and member 2 moves. It calls the earlier directory of member 1.
async fn is_ended_by_moved_peer(accept: fn(Identity) -> Identity, has_original: bool) -> bool {
    let ((first, one), (second, two)) = (listener().await, listener().await);
    let (former_listener, former) = listener().await;
    let earlier = snapshot([&one, &former]);
    let later = after(accept, &after(accept, &earlier, N1, &one), N2, &two);
    let original =
        has_original.then(|| start(membership(N2, &earlier, &former), &[], former_listener));
    let is_ended = is_ended_by_call((&earlier, first), (&later, second)).await;
    original.iter().for_each(Transport::shutdown);
    is_ended
}

#[tokio::test]
async fn a_volume_from_before_a_recovery_is_refused_by_a_member_that_was_added_later() {
    assert!(is_ended_by_newcomer(recover_in_place, false).await);
}

#[tokio::test]
async fn a_volume_from_before_a_recovery_is_refused_by_a_member_that_has_moved() {
    for accept in [recover_in_place, recover_elsewhere] {
        assert!(is_ended_by_moved_peer(accept, false).await);
    }
}

#[tokio::test]
async fn the_newcomer_of_a_rehearsal_ends_no_original_at_whichever_address_its_copy_announces() {
    for has_moved in [false, true] {
        assert!(!is_ended_by_newcomer(rehearse, has_moved).await);
    }
}

#[tokio::test]
async fn the_newcomer_of_a_recovery_elsewhere_ends_only_a_volume_at_the_new_address() {
    for has_moved in [false, true] {
        let is_ended = is_ended_by_newcomer(recover_elsewhere, has_moved).await;
        assert_eq!(is_ended, !has_moved);
    }
}

#[tokio::test]
async fn a_restarted_member_without_peers_has_a_rival_whichever_side_dials() {
    for is_dialled in [false, true] {
        let ((first, one), (second, two)) = (listener().await, listener().await);
        let down = abandoned().await;
        let earlier = snapshot([&down, &down]);
        let later = after(recover_elsewhere, &earlier, N1, &abandoned().await);
        let later = after(recover_elsewhere, &later, N2, &two);
        let mut reverted = membership(N1, &earlier, &one);
        reverted.identity = reverted.identity.started(address(&one));
        let (to_first, to_second) = ([(N1, one.as_str())], [(N2, two.as_str())]);
        let n1 = start(reverted, if is_dialled { &[] } else { &to_second }, first);
        let listed = if is_dialled { &to_first[..] } else { &[] };
        let n2 = start(membership(N2, &later, &two), listed, second);
        until(|| n1.rival() == Some(N2)).await;
        assert_eq!(n2.rival(), None);
        [n1, n2].iter().for_each(Transport::shutdown);
    }
}

#[tokio::test]
async fn a_rehearsed_copy_ends_no_member_while_its_original_is_down() {
    assert!(!is_ended_by_moved_peer(rehearse, false).await);
}

#[tokio::test]
async fn an_unmarked_copy_ends_no_member_while_its_original_runs() {
    assert!(!is_ended_by_moved_peer(recover_in_place, true).await);
}

#[tokio::test]
async fn a_refused_volume_that_still_listens_does_not_shield_another_one() {
    let ((first, one), (second, two)) = (listener().await, listener().await);
    let ((former_listener, former), (witness_listener, witness)) =
        (listener().await, listener().await);
    let earlier = snapshot([&one, &former]);
    let accept = recover_in_place;
    let later = after(accept, &after(accept, &earlier, N1, &one), N2, &two);

    // The earlier directory of member 2 dials the recovered member 1, which then stops.
    let mut dialling = earlier.clone();
    dialling.seats.get_mut(&N1).unwrap().address = Some(address(&witness));
    let moved = after(accept, &later, N1, &witness);
    let recovered = start(membership(N1, &moved, &witness), &[], witness_listener);
    let refused = start(membership(N2, &dialling, &former), &[], former_listener);
    let status = refused.membership_status();
    until(|| matches!(*status.borrow(), MembershipStatus::Refused(_))).await;
    recovered.shutdown();

    assert!(is_ended_by_call((&earlier, first), (&later, second)).await);
    refused.shutdown();
}

#[tokio::test]
async fn an_unmarked_copy_that_has_met_a_marked_one_exchanges_no_packets_with_an_original() {
    let ((first, one), (third, three)) = (listener().await, listener().await);
    // The originals of members 1 and 2 are down, so no call back finds them.
    let (down, n3) = (abandoned().await, NodeId(3));
    let mut earlier = snapshot([&down, &down]);
    earlier.admit(Joiner {
        member: n3,
        incarnation: Incarnation::random(),
        address: address(&three),
    });
    let marked = after(rehearse, &earlier, N2, &down);
    let mixed = after(recover_in_place, &earlier, N1, &one).merged(&marked);
    let original = start(membership(n3, &earlier, &three), &[], third);
    let copy = start(membership(N1, &mixed, &one), &[(n3, &three)], first);

    // The hello is sent by hand, because the copy's dial error also reports its refused introduction.
    let hello = Frame::Hello(copy.0.hello(n3));
    let client = PeerClient::connect(format!("http://{three}")).await;
    let frames = tokio_stream::once(proto::Frame::from(hello));
    let answer = soon(client.unwrap().exchange(frames)).await;
    let refusal = answer.expect_err("the original must refuse the hello");
    assert!(refusal.message().contains("different copies"), "{refusal}");
    assert!(!original.stats()[&N1].connected);
    [original, copy].iter().for_each(Transport::shutdown);
}
