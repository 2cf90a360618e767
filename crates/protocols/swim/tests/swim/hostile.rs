//! Any events and any bytes: the machine does not panic, keeps its invariants, and sends only valid messages.

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use quorate_machine::{
    Effects, Event, Machine, NodeId, Piece, Promise, Remains, Repair, TimerEffect,
};
use quorate_swim::{
    ACCUSERS_MAX, Belief, Command, Config, Generation, Kind, Message, REPORTS_MAX, Report, Status,
    Swim, Timer, Tuning, invariants,
};
use quorate_wire::{Bytes, BytesMut, Wire};

fn node() -> impl Strategy<Value = NodeId> {
    prop_oneof![8 => 0..5u32, 2 => 0..14u32, 1 => Just(u32::MAX)].prop_map(NodeId)
}

fn generation() -> impl Strategy<Value = Generation> {
    prop_oneof![30 => 0..3u64, 1 => u64::MAX - 1..=u64::MAX].prop_map(Generation)
}

fn message() -> impl Strategy<Value = Message> {
    let status = prop::sample::select(&[Status::Alive, Status::Suspected, Status::Dead]);
    let report = (node(), generation(), status, vec(node(), 0..ACCUSERS_MAX)).prop_map(
        |(member, generation, status, accusers)| {
            Report::new(member, Belief::new(generation, status), accusers)
        },
    );
    let kind = (0..6usize, node()).prop_map(|(kind, target)| {
        let about = [Kind::PingRequest, Kind::IndirectAck, Kind::Nack].map(|kind| kind(target));
        [[Kind::Ping, Kind::Ack, Kind::Gossip], about].concat()[kind]
    });
    (kind, generation(), vec(report, 0..4))
        .prop_map(|(kind, generation, reports)| Message::new(kind, generation, reports))
}

fn event() -> impl Strategy<Value = Event<Swim>> {
    prop_oneof![
        6 => (node(), message()).prop_map(|(from, message)| Event::Receive { from, message }),
        3 => Just(Event::Timeout(Timer::Probe)),
        1 => Just(Event::Timeout(Timer::Gossip)),
        1 => node().prop_map(|id| Event::Timeout(Timer::Relay(id))),
        3 => node().prop_map(|id| Event::Timeout(Timer::Suspicion(id))),
        1 => btree_set(node(), 0..10).prop_map(|ids| Event::Command(Command::Roster(ids))),
    ]
}

fn tuning() -> impl Strategy<Value = Tuning> {
    let ticks = || prop_oneof![0..200u32, Just(u32::MAX)];
    let count = || prop_oneof![0..4u8, Just(u8::MAX)];
    let odd = (
        [ticks(), ticks(), ticks()],
        [count(), count(), count(), count(), count()],
    );
    let odd = odd.prop_map(|([period, ack, max], counts)| {
        let mut it = Tuning::with_period(period);
        (it.ack_ticks, it.suspicion_max_ticks) = (ack, max);
        [
            it.helpers,
            it.confirmations,
            it.strain_max,
            it.fanout,
            it.retransmissions,
        ] = counts;
        it
    });
    prop_oneof![Just(Tuning::with_period(100)), odd]
}

fn encoded(message: &Message) -> Bytes {
    let mut bytes = BytesMut::new();
    message.encode(&mut bytes);
    bytes.freeze()
}

proptest! {
    #[test]
    fn no_event_breaks_an_invariant(tuning in tuning(), events in vec(event(), 0..60)) {
        let mut config = Config::new(NodeId(1), tuning);
        config.members.extend((0..12).map(NodeId));
        let mut fx = Effects::new();
        let mut swim = Swim::start(&config, &Generation(0), &mut fx);
        let mut armed = Vec::new();
        for event in events {
            for effect in fx.drain_timers() {
                let (TimerEffect::Arm(timer, _) | TimerEffect::Disarm(timer)) = effect;
                armed.retain(|other| *other != timer);
                armed.extend(matches!(effect, TimerEffect::Arm(..)).then_some(timer));
            }
            prop_assert!(invariants::timers_match(&swim, &config, &armed), "{armed:?}");
            if let Event::Timeout(timer) = event {
                armed.retain(|other| *other != timer);
            }
            let before = swim.clone();
            fx = Effects::new();
            swim.step(&config, event, &mut fx);
            prop_assert!(invariants::beliefs_advance(&before, &swim));
            prop_assert!(invariants::deaths_follow_suspicions(&before, &swim));
            prop_assert!(invariants::suspicions_start_afresh(&before, &swim));
            prop_assert!(invariants::is_bounded(&swim, &config));
            for promise in fx.promises() {
                if let Promise::Send { to, message } = promise {
                    prop_assert!(swim.status(*to).is_some());
                    prop_assert_eq!(Message::decode(encoded(message)), Ok(message.clone()));
                }
            }
        }
    }

    #[test]
    fn damaged_bytes_are_refused_or_decoded_within_the_limits(
        message in message(),
        changes in vec(any::<(prop::sample::Index, u8)>(), 1..4),
    ) {
        let mut bytes = encoded(&message).to_vec();
        for (position, byte) in changes {
            *position.get_mut(&mut bytes) = byte;
        }
        if let Ok(decoded) = Message::decode(bytes.into()) {
            prop_assert!(decoded.reports.iter().all(|it| it.accusers.len() <= ACCUSERS_MAX));
            prop_assert_eq!(Message::decode(encoded(&decoded)), Ok(decoded));
        }
    }
}

#[test]
fn the_longest_valid_message_is_accepted_and_longer_ones_are_refused() {
    let decoded = |reports: usize, accusers: usize| {
        let (id, generation) = (NodeId(u32::MAX), Generation(u64::MAX));
        let accusers = (0..accusers as u32).map(|below| NodeId(u32::MAX - below));
        let report = Report::new(id, Belief::new(generation, Status::Suspected), accusers);
        let message = Message::new(Kind::Nack(id), generation, vec![report; reports]);
        Message::decode(encoded(&message)).map_err(|error| error.to_string())
    };
    assert!(decoded(REPORTS_MAX, ACCUSERS_MAX).is_ok());
    assert!(decoded(REPORTS_MAX + 1, 0).is_err_and(|why| why.contains("64 reports")));
    assert!(decoded(1, ACCUSERS_MAX + 1).is_err_and(|why| why.contains("8 accusers")));
    assert!(decoded(1000, 0).is_err_and(|why| why.contains("bytes in a message")));
}

#[test]
fn the_encoding_of_a_message_is_stable() {
    let belief = Belief::new(Generation(5), Status::Suspected);
    let report = Report::new(NodeId(3), belief, [NodeId(9)]);
    let message = Message::new(Kind::PingRequest(NodeId(3)), Generation(7), vec![report]);
    assert_eq!(encoded(&message)[..], [2, 3, 7, 1, 3, 5, 1, 1, 9]);
}

#[test]
fn a_damaged_member_keeps_its_highest_intact_generation_without_any_peer() {
    let config = Config::new(NodeId(1), Tuning::with_period(10));
    let [first, third] = [1, 3].map(|number| Piece::Record(Generation(number)));
    let own = Remains::of(NodeId(1), vec![first, Piece::Gap, third, Piece::Gap]);
    let repaired = Swim::repair(&config, own, vec![Remains::absent(NodeId(2))]);
    assert_eq!(repaired, Repair::Complete(vec![Generation(3)]));
}
