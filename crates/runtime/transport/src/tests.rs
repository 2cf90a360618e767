//! Transports that talk over loopback.
//!
//! All run on one thread, so a burst of sends without an await is a burst.

use crate::config::Place;
use crate::dial::causes;
use crate::net::Way;
use crate::proto::peer_client::PeerClient;
use crate::proto::{self, Packet};
use crate::{Address, Identity, Incarnation, Joiner, Membership, Roster, RosterEntry, Stage};
use crate::{Backoff, Inbound, Limits, Malformed, PeerConfig, PeerStats, PeerTls, Transport};
use bytes::Bytes;
use quorate_certificates::Authority;
use quorate_machine::{GroupId, NodeId};
use quorate_process::task;
use quorate_tls::{KeyPair, Tls};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

mod moves;

const GROUP: GroupId = GroupId(7);
const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);
const N3: NodeId = NodeId(3);

/// Hands messages to the test; takes "bad" for one that does not parse.
struct Mailbox(UnboundedSender<(NodeId, Bytes)>);

impl Inbound for Mailbox {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        if payload == "bad" {
            return Err(Malformed::new("it is bad"));
        }
        let _ = self.0.send((from, payload));
        Ok(())
    }
}

/// A member of a founded cluster of the nodes in `config`. The incarnation of each is its id.
fn founded(config: &PeerConfig) -> Membership {
    let incarnation = |id: NodeId| Incarnation::new(id.0.into());
    let seat = |&id: &NodeId| {
        let entry = RosterEntry {
            incarnation: incarnation(id),
            ..RosterEntry::default()
        };
        (id, entry)
    };
    let roster = Roster {
        cluster_id: 1,
        seats: config.peers.keys().chain([&config.me]).map(seat).collect(),
    };
    Membership {
        identity: Identity {
            cluster: config.cluster.clone(),
            member: config.me,
            incarnation: incarnation(config.me).unwrap(),
            stage: Stage::Founded(roster),
        },
        keep: Box::new(|_| Ok(())),
        address: Address {
            peer: config.peers.get(&config.me).cloned().unwrap_or_default(),
            ..Address::default()
        },
        joins: false,
        awaits_init: None,
    }
}

/// A running node.
struct Node {
    config: PeerConfig,
    transport: Transport,
    mail: UnboundedReceiver<(NodeId, Bytes)>,
    server: JoinHandle<()>,
    stop: oneshot::Sender<()>,
}

impl Node {
    fn start(config: PeerConfig, listener: TcpListener) -> Node {
        Node::start_by(None, config, listener)
    }

    fn start_by(tls: Option<PeerTls>, config: PeerConfig, listener: TcpListener) -> Node {
        let own = tls.as_ref().map(|peers| peers.tls.clone());
        let transport = Transport::of_member(config.clone(), founded(&config), tls);
        let (sender, mail) = unbounded_channel();
        transport.register(GROUP, Arc::new(Mailbox(sender)));
        let (stop, stopped) = oneshot::channel();
        let router = crate::server().add_service(transport.service());
        let serving = crate::serve(router, crate::incoming(listener), own, async {
            let _ = stopped.await;
        });
        let server = task::spawn(async move { serving.await.unwrap() });
        transport.dial();
        Node {
            config,
            transport,
            mail,
            server,
            stop,
        }
    }

    /// Ends as a killed process does: its sockets are closed.
    async fn kill(self) {
        self.transport.shutdown();
        self.server.abort();
        let _ = self.server.await;
    }

    fn send(&self, to: NodeId, text: &str) {
        let payload = Bytes::copy_from_slice(text.as_bytes());
        self.transport.send(to, GROUP, payload);
    }

    async fn receive(&mut self) -> (NodeId, String) {
        let (from, payload) = soon(self.mail.recv()).await.unwrap();
        (from, String::from_utf8(payload.to_vec()).unwrap())
    }

    fn stats(&self, peer: NodeId) -> PeerStats {
        self.transport.stats()[&peer]
    }

    async fn until(&self, peer: NodeId, holds: impl Fn(&PeerStats) -> bool) {
        soon(async {
            while !holds(&self.stats(peer)) {
                sleep(Duration::from_millis(1)).await;
            }
        })
        .await;
    }

    async fn connected(&self, peer: NodeId) {
        self.until(peer, |stats| stats.connected).await;
    }
}

/// Fails a test that hangs.
async fn soon<T>(future: impl Future<Output = T>) -> T {
    timeout(Duration::from_secs(120), future)
        .await
        .expect("soon")
}

async fn listener() -> (TcpListener, String) {
    let listener = TcpListener::bind(quorate_process::ports::reserve().unwrap())
        .await
        .unwrap();
    let address = listener.local_addr().unwrap().to_string();
    (listener, address)
}

fn config(me: NodeId, peers: &BTreeMap<NodeId, String>) -> PeerConfig {
    PeerConfig {
        backoff: Backoff {
            first: Duration::from_millis(5),
            longest: Duration::from_millis(50),
        },
        ..PeerConfig::new("test", me, peers.clone())
    }
}

/// Nodes 1, 2, … of one cluster, connected, with configurations altered by `alter`.
async fn cluster<const N: usize>(alter: impl Fn(&mut PeerConfig)) -> [Node; N] {
    let mut listeners = Vec::new();
    let mut peers = BTreeMap::new();
    for id in (1..).map(NodeId).take(N) {
        let (listener, address) = listener().await;
        listeners.push((id, listener));
        peers.insert(id, address);
    }
    let nodes = listeners.into_iter().map(|(id, listener)| {
        let mut config = config(id, &peers);
        alter(&mut config);
        Node::start(config, listener)
    });
    let nodes: Vec<Node> = nodes.collect();
    for node in &nodes {
        for &peer in node.transport.stats().keys() {
            node.connected(peer).await;
        }
    }
    nodes.try_into().map_err(|_| ()).unwrap()
}

#[tokio::test]
async fn messages_arrive_in_order_both_ways_between_all() {
    let mut nodes: [Node; 3] = cluster(|_| ()).await;
    for from in &nodes {
        for number in 0..1000 {
            for &to in from.transport.stats().keys() {
                from.send(to, &format!("{} {number}", from.transport.me()));
            }
        }
    }
    for node in &mut nodes {
        let mut next = BTreeMap::from_iter(node.transport.stats().keys().map(|&peer| (peer, 0)));
        for _ in 0..2000 {
            let (from, text) = node.receive().await;
            let number = next.get_mut(&from).unwrap();
            assert_eq!(text, format!("{from} {number}"));
            *number += 1;
        }
    }
    assert_eq!(nodes[0].stats(N2).sent, 1000);
    assert_eq!(nodes[0].stats(N2).received, 1000);
}

#[tokio::test]
async fn a_restarted_peer_is_connected_again_and_old_messages_are_not_resent() {
    for restarted in [0, 1] {
        let [n1, n2] = cluster(|_| ()).await;
        let (stays, goes) = if restarted == 0 { (n2, n1) } else { (n1, n2) };
        let (mut stays, peer) = (stays, goes.transport.me());
        let config = goes.config.clone();
        let address = config.peers[&peer].clone();
        goes.kill().await;
        stays.until(peer, |stats| !stats.connected).await;
        stays.send(peer, "lost");
        assert_eq!(stays.stats(peer).dropped_disconnected, 1);

        let listener = TcpListener::bind(&address).await.unwrap();
        let mut back = Node::start(config, listener);
        stays.connected(peer).await;
        back.connected(stays.transport.me()).await;
        stays.send(peer, "fresh");
        back.send(stays.transport.me(), "hello again");
        assert_eq!(back.receive().await.1, "fresh");
        assert_eq!(stays.receive().await.1, "hello again");
        assert_eq!(stays.stats(peer).reconnects, 1);
    }
}

/// A node with id 2 that knows n1, and what it answers to a hello.
async fn answer_to(hello: proto::Hello) -> Status {
    let (listener, address) = listener().await;
    let peers = BTreeMap::from([(N1, "127.0.0.1:1".to_string())]);
    let node = Node::start(config(N2, &peers), listener);
    let mut client = PeerClient::connect(format!("http://{address}"))
        .await
        .unwrap();
    let frame = proto::Frame {
        hello: Some(hello),
        packets: Vec::new(),
    };
    let status = soon(client.exchange(tokio_stream::once(frame)))
        .await
        .unwrap_err();
    assert!(!node.stats(N1).connected);
    status
}

fn n1_to_n2() -> proto::Hello {
    proto::Hello {
        cluster: "test".into(),
        from: 1,
        to: 2,
        // Release 0.9 announces these versions.
        oldest_version: 1,
        newest_version: 6,
        incarnation: 1,
        ..proto::Hello::default()
    }
}

#[tokio::test]
async fn hellos_that_do_not_fit_are_refused_with_both_values() {
    let cases = [
        (
            proto::Hello {
                cluster: "other".into(),
                ..n1_to_n2()
            },
            r#"n1 belongs to cluster "other", n2 to "test""#,
        ),
        (
            proto::Hello {
                oldest_version: 8,
                newest_version: 9,
                ..n1_to_n2()
            },
            "n1 speaks protocol versions 8..=9, n2 speaks 6..=6",
        ),
        (
            proto::Hello {
                to: 3,
                ..n1_to_n2()
            },
            "n1 expected to reach n3, but reached n2",
        ),
        (
            proto::Hello {
                from: 9,
                ..n1_to_n2()
            },
            "n9 is not a peer of n2",
        ),
    ];
    for (hello, expected) in cases {
        let status = answer_to(hello).await;
        assert_eq!(status.code(), Code::FailedPrecondition);
        assert_eq!(status.message(), expected);
    }
    let backwards = proto::Hello {
        oldest_version: 7,
        ..n1_to_n2()
    };
    assert_eq!(answer_to(backwards).await.code(), Code::InvalidArgument);
}

#[tokio::test]
async fn a_peer_or_a_joiner_below_version_6_is_refused() {
    let expected = "runs a release before 0.8";
    for (newest_version, incarnation) in [(5, 1), (1, 0)] {
        let hello = proto::Hello {
            newest_version,
            incarnation,
            ..n1_to_n2()
        };
        let refused = answer_to(hello).await;
        assert!(refused.message().contains(expected), "{refused}");
    }

    let [n1] = cluster(|_| ()).await;
    let mut joiner = founded(&config(N2, &BTreeMap::new())).identity;
    joiner.stage = Stage::Fresh;
    let introduction = |version| proto::Introduction {
        sender: Some(joiner.clone().into()),
        to: N1.0,
        joins: true,
        version,
        ..Default::default()
    };
    let address = format!("http://{}", n1.config.peers[&N1]);
    let mut client = PeerClient::connect(address).await.unwrap();
    let refused = client.meet(introduction(5)).await.unwrap_err();
    assert!(refused.message().contains(expected), "{refused}");
    assert_eq!(n1.transport.joiners(), []);
    client.meet(introduction(6)).await.unwrap();
    assert_eq!(n1.transport.joiners().len(), 1);
}

#[tokio::test]
async fn packets_before_a_hello_are_refused() {
    let [_n1, n2] = cluster(|_| ()).await;
    let address = n2.config.peers[&N2].clone();
    let mut client = PeerClient::connect(format!("http://{address}"))
        .await
        .unwrap();
    let frame = proto::Frame {
        hello: None,
        packets: vec![Packet::default()],
    };
    let status = client
        .exchange(tokio_stream::once(frame))
        .await
        .unwrap_err();
    assert_eq!(status.code(), Code::InvalidArgument);
    assert_eq!(n2.stats(N1).received, 0);
}

#[tokio::test]
async fn an_address_reused_by_another_node_gets_no_messages() {
    let (listener, address) = listener().await;
    let peers = BTreeMap::from([(N1, "127.0.0.1:1".into()), (N2, address.clone())]);
    let n3 = Node::start(config(N3, &peers), listener);
    let (unused, _) = self::listener().await;
    let n1 = Node::start(config(N1, &peers), unused);
    n1.until(N2, |stats| stats.failures >= 2).await; // refused, and refused again
    n1.send(N2, "not for n3");
    assert!(!n1.stats(N2).connected);
    assert_eq!(n1.stats(N2).dropped_disconnected, 1);
    assert_eq!(n3.stats(N1).received, 0);
}

#[tokio::test]
async fn garbage_on_the_port_disturbs_nobody() {
    let [n1, mut n2] = cluster(|_| ()).await;
    let address = n2.config.peers[&N2].clone();
    for garbage in [
        &b"\0\xff\xfe garbage"[..],
        b"GET / HTTP/1.1\r\n\r\n",
        &[0x16; 4096],
    ] {
        let mut stream = TcpStream::connect(&address).await.unwrap();
        // The node may have hung up already.
        let _ = stream.write_all(garbage).await;
    }
    n1.send(N2, "still here");
    assert_eq!(n2.receive().await, (N1, "still here".into()));
    assert_eq!(n2.stats(N1).reconnects, 0);
}

#[tokio::test]
async fn a_full_queue_drops_and_counts() {
    let [n1, mut n2] = cluster(|config| config.limits.queue_messages = 4).await;
    for number in 0..10 {
        n1.send(N2, &number.to_string());
    }
    assert_eq!(n1.stats(N2).dropped_full, 6);
    for number in 0..4 {
        assert_eq!(n2.receive().await.1, number.to_string());
    }
}

#[tokio::test]
async fn oversize_messages_are_not_sent_and_not_accepted() {
    // n1 may send more than n2 takes.
    let [n1, mut n2] = cluster(|config| {
        config.limits = Limits {
            message_bytes: if config.me == N1 { 3000 } else { 1000 },
            frame_bytes: 1000,
            ..config.limits
        };
    })
    .await;
    n1.send(N2, &"x".repeat(3001));
    assert_eq!(n1.stats(N2).dropped_oversize, 1);
    n1.send(N2, &"x".repeat(1010)); // fits n2's frame, not its message
    n2.until(N1, |stats| stats.malformed == 1).await;
    n1.send(N2, &"x".repeat(3000)); // not even its frame: the connection ends
    n2.until(N1, |stats| stats.malformed == 2).await;
    n1.until(N2, |stats| stats.reconnects == 1).await;
    n1.send(N2, "small");
    assert_eq!(n2.receive().await.1, "small");
}

#[tokio::test]
async fn malformed_messages_and_unknown_groups_are_counted_and_harm_nothing() {
    let [n1, mut n2] = cluster(|_| ()).await;
    n1.send(N2, "bad");
    n1.transport.send(N2, GroupId(99), Bytes::new());
    n1.send(N2, "good");
    assert_eq!(n2.receive().await, (N1, "good".into()));
    assert_eq!(n2.stats(N1).malformed, 1);
    assert_eq!(n2.stats(N1).unknown_group, 1);
    n2.transport.unregister(GROUP);
    n1.send(N2, "nobody home");
    n2.until(N1, |stats| stats.unknown_group == 2).await;
}

#[tokio::test]
async fn a_peer_learns_of_a_slow_disk() {
    let [n1, mut n2] = cluster(|_| ()).await;
    let valid = Duration::from_secs(60);
    assert_eq!(n2.transport.delayed(valid), []);
    n1.transport.notify_delay(N2);
    n1.send(N2, "later");
    n2.receive().await;
    assert_eq!(n2.transport.delayed(valid), [N1]);
    assert_eq!(n2.transport.delayed(Duration::ZERO), []);
    assert_eq!(n1.transport.delayed(valid), []);
    assert_eq!(n2.stats(N1).unknown_group, 0);
}

#[tokio::test]
async fn a_second_connection_of_a_peer_replaces_the_first() {
    let [mut n1, n2] = cluster(|_| ()).await;
    let address = n2.config.peers[&N2].clone();
    let mut client = PeerClient::connect(format!("http://{address}"))
        .await
        .unwrap();
    let frame = proto::Frame {
        hello: Some(n1_to_n2()),
        packets: Vec::new(),
    };
    let stream = tokio_stream::StreamExt::chain(
        tokio_stream::once(frame),
        tokio_stream::pending::<proto::Frame>(),
    );
    let response = client.exchange(stream).await.unwrap();
    // n1 notices that it was replaced, and returns.
    n1.until(N2, |stats| stats.reconnects == 1).await;
    drop(response);
    n2.connected(N1).await;
    n2.send(N1, "welcome back");
    assert_eq!(n1.receive().await.1, "welcome back");
}

#[tokio::test]
async fn shutdown_ends_the_connections_and_lets_the_server_stop() {
    let [n1, n2] = cluster(|_| ()).await;
    n2.transport.shutdown();
    n2.stop.send(()).unwrap();
    soon(n2.server).await.unwrap(); // it waits for its streams
    n1.until(N2, |stats| !stats.connected && stats.failures > 0)
        .await;
    n2.transport.send(N1, GROUP, Bytes::new());
    assert_eq!(n2.transport.stats()[&N1].dropped_disconnected, 1);
}

/// The TLS of a member with the certificate of `owner`; every member's certificate has the member's name, such as `n1`.
fn tls_of(ca: &Authority, owner: NodeId) -> PeerTls {
    let name = owner.to_string();
    let issued = ca.issue(&name, &[&name]);
    let own = KeyPair {
        cert: issued.cert,
        key: issued.key,
    };
    PeerTls {
        tls: Tls::of_member(ca.cert(), own).unwrap(),
        names: [N1, N2, N3].map(|id| (id, id.to_string())).into(),
    }
}

/// Nodes 1 and 2, each with the TLS that it is given.
async fn pair(tls: [Option<PeerTls>; 2]) -> [Node; 2] {
    let [(first, a1), (second, a2)] = [listener().await, listener().await];
    let peers = BTreeMap::from([(N1, a1), (N2, a2)]);
    let [one, two] = tls;
    [
        Node::start_by(one, config(N1, &peers), first),
        Node::start_by(two, config(N2, &peers), second),
    ]
}

#[tokio::test]
async fn members_exchange_messages_by_tls() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let [n1, mut n2] = pair([N1, N2].map(|id| Some(tls_of(&ca, id)))).await;
    n1.connected(N2).await;
    n2.connected(N1).await;
    for number in 0..100 {
        n1.send(N2, &number.to_string());
    }
    for number in 0..100 {
        assert_eq!(n2.receive().await, (N1, number.to_string()));
    }
}

/// Why `caller`, which says that it is n1, is refused by n2.
async fn refusal(ca: &Authority, caller: Option<PeerTls>) -> String {
    let (listener, address) = listener().await;
    let peers = BTreeMap::from([(N1, "127.0.0.1:1".to_owned()), (N2, address)]);
    let n2 = Node::start_by(Some(tls_of(ca, N2)), config(N2, &peers), listener);
    let config = config(N1, &peers);
    let frame = proto::Frame {
        hello: Some(n1_to_n2()),
        packets: Vec::new(),
    };
    let place = Place::listed(&config, caller.as_ref(), N2);
    let way = Way::new(&place, caller.as_ref()).unwrap();
    let mut client = PeerClient::new(way.connect_lazy());
    let status = soon(client.exchange(tokio_stream::once(frame))).await;
    assert!(!n2.stats(N1).connected);
    causes(&status.unwrap_err())
}

#[tokio::test]
async fn a_member_is_who_its_certificate_names() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let why = refusal(&ca, Some(tls_of(&ca, N3))).await;
    let expected = "n1 is refused: its certificate is for n3, not for n1";
    assert!(why.contains(expected), "{why}");

    let other = Authority::new(dir.path(), "other");
    let mut stranger = tls_of(&other, N1);
    let own = KeyPair {
        cert: dir.path().join("n1.crt"),
        key: dir.path().join("n1.key"),
    };
    stranger.tls = Tls::of_member(ca.cert(), own).unwrap();
    let why = refusal(&ca, Some(stranger)).await;
    assert!(why.contains("it does not know its CA"), "{why}");
}

#[tokio::test]
async fn a_member_in_plain_text_learns_that_it_needs_tls() {
    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let why = refusal(&ca, None).await;
    assert!(why.contains("this member speaks TLS here"), "{why}");
}

#[tokio::test(start_paused = true)]
async fn a_full_disk_delays_a_change_of_the_identity_and_other_errors_refuse_it() {
    use crate::MembershipStatus;
    use std::io::ErrorKind;
    use std::sync::atomic::{AtomicU32, Ordering};

    for error in [ErrorKind::StorageFull, ErrorKind::PermissionDenied] {
        let writes = AtomicU32::new(0);
        let membership = Membership {
            identity: Identity {
                cluster: "test".to_owned(),
                member: N1,
                incarnation: Incarnation::random(),
                stage: Stage::Fresh,
            },
            keep: Box::new(move |_| match writes.fetch_add(1, Ordering::Relaxed) {
                0..3 => Err(error.into()),
                _ => Ok(()),
            }),
            address: Default::default(),
            joins: false,
            awaits_init: None,
        };
        let transport = Transport::of_member(config(N1, &BTreeMap::new()), membership, None);
        assert_eq!(transport.roster(), None);
        transport.dial();
        let mut status = transport.membership_status();
        let decided = status.wait_for(|it| !matches!(it, MembershipStatus::Waiting(_)));
        let decided = timeout(Duration::from_secs(60), decided).await.unwrap();
        let is_founded = *decided.unwrap() == MembershipStatus::Founded;
        assert_eq!(is_founded, error == ErrorKind::StorageFull);
    }
}

#[tokio::test]
async fn with_tls_only_a_listed_newcomer_can_report_its_own_addition() {
    use crate::members::Members;

    let dir = tempfile::tempdir().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let address = |name: NodeId| Address {
        certificate_name: name.to_string(),
        ..Address::default()
    };
    let admit = |roster: &mut Roster, member| {
        let (incarnation, address) = (Incarnation::random(), address(member));
        roster.admit(Joiner {
            member,
            incarnation,
            address,
        });
    };
    let membership = |member, roster: Roster, name| Membership {
        identity: Identity {
            cluster: "test".to_owned(),
            member,
            incarnation: roster.incarnation(member).unwrap(),
            stage: Stage::Founded(roster),
        },
        keep: Box::new(|_| Ok(())),
        address: address(name),
        joins: false,
        awaits_init: None,
    };
    for (is_listed, has_left, name, refusal) in [
        (true, false, N2, None),
        (true, false, N3, Some("its certificate is for n3")),
        (false, false, N2, Some("member 2 in its configuration")),
        (true, true, N2, Some("needs a member that it knows")),
    ] {
        let mut old = Roster::default();
        admit(&mut old, N1);
        if has_left {
            admit(&mut old, N2);
            old.seats.insert(N2, old.seats[&N2].marked_as_left());
        }
        let mut new = old.clone();
        admit(&mut new, N2);
        let ((listener, first), (_silent, second)) = (listener().await, listener().await);
        let mut peers = BTreeMap::from([(N1, first), (N2, second)]);
        peers.retain(|id, _| is_listed || *id == N1);
        let (own, tls) = (membership(N1, old, N1), Some(tls_of(&ca, N1)));
        let stale = Transport::of_member(config(N1, &peers), own, tls);
        let router = crate::server().add_service(stale.service());
        let (incoming, tls) = (crate::incoming(listener), Some(tls_of(&ca, N1).tls));
        let server = task::spawn(crate::serve(router, incoming, tls, std::future::pending()));
        stale.dial();

        let newcomer = Members::new(membership(N2, new, name), [N1].into(), Arc::default());
        let tls = tls_of(&ca, name);
        let place = Place::listed(&config(N2, &peers), Some(&tls), N1);
        let way = Way::new(&place, Some(&tls)).unwrap();
        let mut client = PeerClient::new(way.connect_lazy());
        let introduction = || newcomer.introduction(N1);
        let status = soon(client.meet(introduction())).await.unwrap_err();
        match refusal {
            Some(why) => assert!(status.message().contains(why), "{status}"),
            None => {
                let is_answered = async {
                    while client.meet(introduction()).await.is_err() {
                        sleep(Duration::from_millis(5)).await;
                    }
                };
                soon(is_answered).await;
            }
        }
        assert_eq!(stale.roster().unwrap().has(N2), refusal.is_none());
        stale.shutdown();
        server.abort();
    }
}

/// A member that repairs its log serves before it dials.
#[tokio::test]
async fn a_member_that_does_not_dial_learns_the_address_of_a_peer_on_its_roster() {
    use crate::members::Members;

    let mut roster = Roster::default();
    for member in [N1, N2] {
        roster.admit(Joiner {
            member,
            incarnation: Incarnation::random(),
            address: Address::default(),
        });
    }
    let moved = Address {
        certificate_name: "moved".to_owned(),
        ..Address::default()
    };
    let membership = |member, address: Address| {
        let identity = Identity {
            cluster: "test".to_owned(),
            member,
            incarnation: roster.incarnation(member).unwrap(),
            stage: Stage::Founded(roster.clone()),
        };
        Membership {
            identity: identity.started(address.clone()),
            keep: Box::new(|_| Ok(())),
            address,
            joins: false,
            awaits_init: None,
        }
    };
    let (listener, own) = listener().await;
    let peers = BTreeMap::from([(N1, own)]);
    let repairing =
        Transport::of_member(config(N1, &peers), membership(N1, Address::default()), None);
    let router = crate::server().add_service(repairing.service());
    let incoming = crate::incoming(listener);
    let server = task::spawn(crate::serve(router, incoming, None, std::future::pending()));

    let peer = Members::new(membership(N2, moved.clone()), [N1].into(), Arc::default());
    let way = Way::new(&Place::listed(&config(N2, &peers), None, N1), None).unwrap();
    let mut client = PeerClient::new(way.connect_lazy());
    soon(client.meet(peer.introduction(N1))).await.unwrap();
    assert_eq!(repairing.latest_address(N2), Some(moved));
    server.abort();
}
