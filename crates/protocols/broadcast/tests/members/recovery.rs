//! Restores, repairs and membership changes: the clocks, the positions and the order of the deliveries that follow them.

use quorate_broadcast::{Batch, Broadcast, Clock, Command, Config, Ledger, Output, Record, Timer};
use quorate_machine::{Effects, Event, Machine, NodeId, Piece, Promise, Remains, Repair};
use std::collections::VecDeque;
use std::sync::Arc;

type Member = Broadcast<u8>;

struct Node {
    config: Config,
    machine: Member,
    log: Vec<Record<u8>>,
    outputs: Vec<Output<u8>>,
}

/// Members whose writes are durable at once. Each function that sends messages takes the members that are connected.
struct Group(Vec<Node>);

fn replayed(log: &[Record<u8>]) -> Ledger<u8> {
    let mut ledger = Ledger::default();
    for record in log {
        Member::apply(&mut ledger, record);
    }
    ledger
}

fn clock(entries: &[(u32, u64)]) -> Clock {
    Clock::from_entries(entries.iter().map(|(id, count)| (NodeId(*id), *count)))
        .expect("a valid clock")
}

impl Group {
    fn new(size: u32) -> Self {
        let nodes = (1..=size).map(|id| {
            let config = Config::new(NodeId(id), (1..=size).map(NodeId));
            Node {
                machine: Member::start(&config, &Ledger::default(), &mut Effects::new()),
                config,
                log: Vec::new(),
                outputs: Vec::new(),
            }
        });
        Group(nodes.collect())
    }

    fn node(&mut self, id: u32) -> &mut Node {
        &mut self.0[id as usize - 1]
    }

    fn step(&mut self, id: u32, event: Event<Member>, connected: &[u32]) {
        let mut events = VecDeque::from([(id, event)]);
        while let Some((id, event)) = events.pop_front() {
            let (node, mut fx) = (self.node(id), Effects::new());
            node.machine.step(&node.config, event, &mut fx);
            node.log.extend_from_slice(fx.records());
            for promise in fx.immediate().iter().chain(fx.promises()).cloned() {
                match promise {
                    Promise::Output(output) => node.outputs.push(output),
                    Promise::Send { to, message } if connected.contains(&to.0) => {
                        let from = NodeId(id);
                        events.push_back((to.0, Event::Receive { from, message }));
                    }
                    Promise::Send { .. } => {}
                }
            }
        }
    }

    fn broadcast(&mut self, id: u32, payload: u8, connected: &[u32]) {
        let payloads = vec![payload];
        let command = Command::Broadcast { id: 0, payloads };
        self.step(id, Event::Command(command), connected);
        self.step(id, Event::Timeout(Timer::Flush), connected);
    }

    fn consume(&mut self, id: u32) {
        let position = u64::MAX;
        self.step(id, Event::Command(Command::Consumed { position }), &[]);
        self.step(id, Event::Timeout(Timer::Repair), &[]);
    }

    fn settle(&mut self, connected: &[u32]) {
        for id in connected.repeat(3) {
            self.step(id, Event::Timeout(Timer::Repair), connected);
        }
    }

    fn restart(&mut self, id: u32) {
        let (node, mut fx) = (self.node(id), Effects::new());
        node.machine = Member::start(&node.config, &replayed(&node.log), &mut fx);
        let promises = fx.immediate().iter().chain(fx.promises());
        let outputs = promises.filter_map(|promise| match promise {
            Promise::Output(output) => Some(output.clone()),
            Promise::Send { .. } => None,
        });
        node.outputs = outputs.collect();
    }

    fn change_members(&mut self, members: &[u32]) {
        for id in members {
            let config = Config::new(NodeId(*id), members.iter().copied().map(NodeId));
            self.node(*id).config = config.after_changes(1);
            self.restart(*id);
        }
    }

    fn restore(&mut self, id: u32, peers: &[u32]) {
        self.node(id).log.clear();
        for peer in peers {
            let peer = replayed(&self.node(*peer).log);
            let node = self.node(id);
            let records = Member::restore(&node.config, &replayed(&node.log), &peer);
            node.log.extend(records.expect("broadcast can be restored"));
        }
        self.restart(id);
    }

    /// Repairs a member whose whole log is damaged.
    fn repair(&mut self, id: u32, peers: &[u32]) {
        let peers = peers.iter().map(|peer| {
            let pieces = self.node(*peer).log.iter().cloned().map(Piece::Record);
            Remains::of(NodeId(*peer), pieces.collect())
        });
        let (peers, own) = (peers.collect(), Remains::of(NodeId(id), vec![Piece::Gap]));
        let Repair::Complete(records) = Member::repair(&self.node(id).config, own, peers) else {
            panic!("the repair is not complete");
        };
        self.node(id).log = records;
        self.restart(id);
    }

    /// Takes the position, payload and clock of each message that a member has delivered since the last call or restart.
    fn delivered(&mut self, id: u32) -> Vec<(u64, u8, Clock)> {
        let outputs = self.node(id).outputs.drain(..);
        let deliveries = outputs.filter_map(|output| match output {
            Output::Delivered(it) => Some((it.position, it.batch.payloads[0], it.clock.clone())),
            _ => None,
        });
        deliveries.collect()
    }

    fn payloads(&mut self, id: u32) -> Vec<u8> {
        self.delivered(id).iter().map(|it| it.1).collect()
    }

    fn clocks(&mut self, id: u32) -> Vec<Clock> {
        self.delivered(id).into_iter().map(|it| it.2).collect()
    }
}

type Recovery = fn(&mut Group, u32, &[u32]);

const RECOVERIES: [Recovery; 2] = [Group::restore, Group::repair];

#[test]
fn a_recovered_member_computes_the_senders_clock() {
    for recover in RECOVERIES {
        let (mut group, all) = (Group::new(3), [1, 2, 3]);
        group.broadcast(3, 1, &all);
        group.broadcast(1, 2, &all);
        group.settle(&all);
        all.into_iter().for_each(|id| group.consume(id));
        recover(&mut group, 2, &[1, 3]);
        group.broadcast(1, 3, &all);
        assert_eq!(group.clocks(2), [clock(&[(1, 2), (3, 1)])]);
    }
}

/// The sender, the number and the timestamp of a batch.
type Written = (u32, u64, &'static [(u32, u64)]);

fn record(batches: &[Written], floor: Clock, consumed: u64) -> Record<u8> {
    let batches = batches.iter().map(|(sender, first, after)| Batch {
        sender: NodeId(*sender),
        first: *first,
        after: clock(after),
        payloads: [0].into(),
    });
    Record {
        batches: batches.map(Arc::new).collect(),
        floor,
        consumed,
        causes: Vec::new(),
        lost: Clock::new(),
    }
}

/// Releases before 0.9 leave the entries that have not grown out of a batch.
#[test]
fn a_recovered_member_completes_the_compressed_clocks_of_earlier_releases() {
    for (recover, compacts) in RECOVERIES
        .into_iter()
        .flat_map(|it| [(it, false), (it, true)])
    {
        let mut group = Group::new(3);
        let batches: [Written; 5] = [
            (3, 1, &[]),
            (1, 1, &[(3, 1)]),
            (1, 2, &[]),
            (3, 2, &[(1, 2)]),
            (1, 3, &[(3, 2)]),
        ];
        group.node(1).log = vec![record(&batches, clock(&[(1, 1), (3, 1)]), 5)];
        group.restart(1);
        let peer = group.node(1);
        if compacts {
            peer.log = peer.machine.compact(&peer.config, None);
        }
        recover(&mut group, 2, &[1]);
        let expected = [[(1, 2), (3, 1)], [(1, 2), (3, 2)], [(1, 3), (3, 2)]];
        assert_eq!(group.clocks(2), expected.map(|it| clock(&it)));
    }
}

#[test]
fn a_compressed_batch_follows_the_causes_of_a_skipped_one() {
    for recover in RECOVERIES {
        let mut group = Group::new(3);
        let batches: [Written; 3] = [(3, 1, &[]), (1, 1, &[(3, 1)]), (1, 2, &[])];
        group.node(1).log = vec![record(&batches, clock(&[(1, 1)]), 3)];
        recover(&mut group, 2, &[1]);
        assert_eq!(
            group.clocks(2),
            [clock(&[(3, 1)]), clock(&[(1, 2), (3, 1)])]
        );
    }
}

/// The last batch is from release 0.9, so it repeats the cause that the skipped batch has named.
#[test]
fn a_compressed_batch_follows_its_causes_if_a_later_batch_repeats_them() {
    for recover in RECOVERIES {
        let mut group = Group::new(3);
        let batches: [Written; 4] = [
            (3, 1, &[]),
            (1, 1, &[(3, 1)]),
            (1, 2, &[]),
            (1, 3, &[(3, 1)]),
        ];
        group.node(1).log = vec![record(&batches, clock(&[(1, 1)]), 4)];
        recover(&mut group, 2, &[1]);
        assert_eq!(group.clocks(2)[0], clock(&[(3, 1)]));
    }
}

/// The peers answer at different times, so member 3 has discarded a message that member 1 had not received yet.
#[test]
fn a_restore_skips_the_messages_that_a_later_peer_has_discarded() {
    let mut group = Group::new(4);
    let batches: [Written; 2] = [(3, 1, &[(1, 1)]), (4, 1, &[(3, 2)])];
    group.node(1).log = vec![record(&batches, Clock::new(), 0)];
    group.node(3).log = vec![record(&[], clock(&[(1, 1), (3, 2)]), 3)];
    group.restore(2, &[1, 3]);
    assert_eq!(group.clocks(2), [clock(&[(3, 2), (4, 1)])]);
    let ledger = group.node(2).machine.ledger();
    assert_eq!(ledger.kept_after(NodeId(3), 0).count(), 0);
}

#[test]
fn a_compaction_keeps_the_deliveries_before_the_messages_that_a_restore_has_skipped() {
    let mut group = Group::new(3);
    let batches: [Written; 3] = [(3, 1, &[]), (3, 2, &[]), (1, 1, &[(3, 3)])];
    group.node(1).log = vec![record(&batches, Clock::new(), 0)];
    group.node(3).log = vec![
        record(&[], clock(&[(3, 3)]), 3),
        record(&[(3, 4, &[])], Clock::new(), 3),
    ];
    group.restore(2, &[1, 3]);
    let delivered = group.delivered(2);
    assert_eq!(delivered.len(), 4);
    let node = group.node(2);
    node.log = node.machine.compact(&node.config, None);
    group.restart(2);
    assert_eq!(group.delivered(2), delivered);

    // The skipped message 3 stays consumed when the application consumes message 1.
    let mut ledger = replayed(&group.node(2).log);
    ledger.consume(ledger.consumed() + 1);
    assert_eq!(ledger.consumed_of_each().get(NodeId(3)), 3);
}

#[test]
fn the_check_of_positions_passes_at_a_restart_of_a_member_that_has_kept_its_log() {
    let mut group = Group::new(2);
    group.broadcast(1, 1, &[1, 2]);
    let ledger = replayed(&group.node(2).log);
    assert_eq!(ledger.check_new_positions(1), Ok(()));
    assert!(ledger.check_new_positions(2).is_err());
}

#[test]
fn damage_before_a_compaction_is_repaired_without_peers() {
    let mut group = Group::new(2);
    group.broadcast(1, 1, &[1, 2]);
    let node = group.node(2);
    let records = node.machine.compact(&node.config, None);
    let intact = records.iter().cloned().map(Piece::Record);
    let own = Remains::of(NodeId(2), [Piece::Gap].into_iter().chain(intact).collect());
    let repair = Member::repair(&node.config, own, vec![Remains::absent(NodeId(1))]);
    assert_eq!(repair, Repair::Complete(records));
}

#[test]
fn a_repair_skips_a_message_that_a_record_after_the_gap_shows_as_consumed() {
    let pieces = vec![
        Piece::Record(record(&[(1, 1, &[])], Clock::new(), 0)),
        Piece::Gap,
        Piece::Record(record(&[(1, 3, &[])], clock(&[(1, 2)]), 2)),
    ];
    let config = Config::new(NodeId(2), [1, 2].map(NodeId));
    let peers = vec![Remains::of(NodeId(1), vec![Piece::Gap])];
    let repair = Member::repair(&config, Remains::of(NodeId(2), pieces), peers);
    let Repair::Complete(records) = repair else {
        panic!("{repair:?}");
    };
    let ledger = replayed(&records);
    assert!(ledger.unconsumed().map(|it| it.batch.first).eq([3]));
}

/// The peer has discarded a message between the restores, and has received none.
#[test]
fn a_second_restore_without_new_messages_keeps_the_positions_and_reports_their_reuse() {
    let mut group = Group::new(2);
    group.broadcast(1, 1, &[1, 2]);
    group.settle(&[1, 2]);
    group.broadcast(1, 2, &[1]);
    group.restore(2, &[1]);
    let first = group.delivered(2);
    group.consume(1);
    group.restore(2, &[1]);
    assert_eq!(group.delivered(2), first[1..]);
    let ledger = group.node(2).machine.ledger();
    assert_eq!(ledger.check_new_positions(first[0].0), Ok(()));
    let reused = ledger.check_new_positions(first[1].0).unwrap_err();
    assert_eq!((reused.first, reused.processed), (first[1].0, first[1].0));
}

/// A compaction by a release before 0.9 stores the clock of a sender's last consumed batch, even if it keeps earlier ones.
#[test]
fn an_earlier_releases_compaction_adds_no_false_causes() {
    for recover in RECOVERIES {
        let (mut group, floor) = (Group::new(3), clock(&[(1, 1)]));
        let causes = vec![(NodeId(1), clock(&[(3, 1)])), (NodeId(3), clock(&[(1, 2)]))];
        let batches: [Written; 3] = [(1, 2, &[]), (1, 3, &[(3, 1)]), (3, 1, &[(1, 2)])];
        group.node(1).log = vec![
            Record {
                causes,
                ..record(&[], floor.clone(), 1)
            },
            record(&batches, floor.clone(), 0),
            record(&[], floor, 4),
        ];
        recover(&mut group, 2, &[1]);
        let expected: [&[_]; 3] = [&[(1, 2)], &[(1, 2), (3, 1)], &[(1, 3), (3, 1)]];
        assert_eq!(group.clocks(2), expected.map(clock));
    }
}

/// Member 2 misses three messages, is recovered, receives a fourth, and is recovered again.
#[test]
fn an_application_that_remembers_its_position_misses_nothing_after_two_recoveries() {
    for (first, second) in RECOVERIES
        .into_iter()
        .flat_map(|a| RECOVERIES.map(|b| (a, b)))
    {
        let (mut group, mut last, mut processed) = (Group::new(2), 0, Vec::new());
        for payload in 1..=8 {
            group.broadcast(1, payload, if payload <= 3 { &[1] } else { &[1, 2] });
            if payload == 3 {
                first(&mut group, 2, &[1]);
            }
            for (position, payload, _) in group.delivered(2) {
                if position > last {
                    last = position;
                    processed.push(payload);
                }
            }
            if payload >= 3 {
                group.step(2, Event::Timeout(Timer::Flush), &[1, 2]);
            }
            group.consume(1);
            if payload == 4 {
                second(&mut group, 2, &[1]);
            }
        }
        assert_eq!(processed, [1, 2, 3, 4, 5, 6, 7, 8]);
    }
}

/// Members 3 and 4 are removed. Message 2 of member 4 depends on message 1 of member 3, which no other member has.
fn group_with_a_lost_message() -> Group {
    let mut group = Group::new(4);
    group.broadcast(3, 1, &[3, 4]);
    group.broadcast(4, 2, &[1, 2, 4]);
    group.change_members(&[1, 2]);
    group.settle(&[1, 2]);
    let (sender, first) = (NodeId(3), 1);
    assert_eq!(group.node(1).outputs[0], Output::Lost { sender, first });
    group
}

#[test]
fn a_member_that_returns_after_a_lost_message_is_delivered_in_causal_order() {
    let mut group = group_with_a_lost_message();
    group.change_members(&[1, 2, 3]);
    group.restore(3, &[1, 2]);
    group.broadcast(3, 7, &[2, 3]);
    group.broadcast(2, 8, &[1, 2]);
    group.settle(&[1, 2, 3]);
    let delivered = group.delivered(1);
    assert_eq!(Vec::from_iter(delivered.iter().map(|it| it.1)), [2, 7, 8]);

    // Message 2 names the lost message as a cause, and message 7 has the lost message's number and depends on message 2.
    let node = group.node(1);
    node.log = node.machine.compact(&node.config, None);
    group.restart(1);
    assert_eq!(group.delivered(1), delivered);
    for recover in RECOVERIES {
        recover(&mut group, 2, &[1, 3]);
        assert_eq!(group.payloads(2), [2, 7, 8]);
    }
}

#[test]
fn a_message_is_reported_lost_after_the_last_member_that_had_it_is_removed() {
    let mut group = Group::new(4);
    group.broadcast(3, 1, &[2, 3, 4]);
    group.broadcast(3, 2, &[3, 4]);
    group.broadcast(4, 3, &[1, 4]);
    group.change_members(&[1, 2]);
    // Member 1 learns that member 2 has the first message, but does not receive it.
    let holds = clock(&[(3, 1)]);
    let (from, message) = (NodeId(2), quorate_broadcast::Message::Offer { holds });
    group.step(1, Event::Receive { from, message }, &[1]);
    group.settle(&[1]);
    group.change_members(&[1]);
    group.settle(&[1]);
    assert_eq!(group.payloads(1), [3]);
}

#[test]
fn a_message_with_a_lost_cause_follows_the_surviving_ones_after_a_return() {
    for recover in RECOVERIES {
        let mut group = Group::new(4);
        group.broadcast(4, 1, &[1, 2, 3, 4]);
        group.broadcast(4, 2, &[3, 4]);
        group.broadcast(3, 3, &[1, 2, 3]);
        group.change_members(&[1, 2]);
        group.settle(&[1, 2]);
        group.change_members(&[1, 2, 4]);
        group.restore(4, &[1, 2]);
        group.settle(&[1, 2, 4]);
        recover(&mut group, 2, &[1, 4]);
        assert_eq!(group.payloads(2), [1, 3]);
    }
}

#[test]
fn a_restored_member_delivers_its_own_messages_once_their_cause_is_lost() {
    let mut group = Group::new(3);
    group.broadcast(3, 1, &[2, 3]);
    group.broadcast(2, 2, &[1, 2]);
    group.change_members(&[1, 2]);
    group.restore(2, &[1]);
    group.broadcast(2, 3, &[1, 2]);
    let accepted = Output::Accepted { id: 0, first: 2 };
    assert!(group.node(2).outputs.contains(&accepted));
    assert_eq!(group.payloads(2), []);
    group.settle(&[1, 2]);
    for id in [1, 2] {
        let clocks = [clock(&[(2, 1), (3, 1)]), clock(&[(2, 2), (3, 1)])];
        assert_eq!(group.clocks(id), clocks);
    }
}
