//! The pauses between retries, and a node that gets arbitrary events. The model's peers follow the protocol; these do not.

use proptest::prelude::*;
use quorate_machine::{Effects, Event, Host, ManualEnvironment, NodeId, Promise, Ticks};
use quorate_machine::{Machine, TimerEffect};
use quorate_outbox::{Command, Config, Durable, Message, Outbox, Timer, invariants};

const REPLICA: NodeId = NodeId(2);

#[test]
fn pauses_double_up_to_the_limit_with_jitter_and_begin_again_after_success() {
    let mut config = Config::new([REPLICA]);
    (config.first_pause, config.longest_pause) = (10, 50);
    let mut outbox = Outbox::start(&config, &Durable::default(), &mut Effects::new());
    let mut pause_after = |event| -> Option<Ticks> {
        let mut fx = Effects::new();
        outbox.step(&config, event, &mut fx);
        fx.timers().iter().find_map(|effect| match effect {
            TimerEffect::Arm(_, ticks) => Some(ticks.clone()),
            TimerEffect::Disarm(_) => None,
        })
    };
    let append = || Event::Command(Command::Append { bytes: 1 });
    assert_eq!(pause_after(append()), Some(5..=10));
    for ticks in [10..=20, 20..=40].into_iter().chain(vec![25..=50; 100]) {
        assert_eq!(
            pause_after(Event::Timeout(Timer::Retry(REPLICA))),
            Some(ticks)
        );
    }
    assert_eq!(pause_after(append()), None, "a batch is in flight");
    let (from, message) = (REPLICA, Message::Acknowledge { last: 1 });
    assert_eq!(pause_after(Event::Receive { from, message }), Some(5..=10));
}

fn events() -> impl Strategy<Value = Event<Outbox>> {
    let node = || (2..6_u32).prop_map(NodeId);
    let position = || prop_oneof![8 => 0..6_u64, 1 => Just(u64::MAX)];
    let bytes = prop_oneof![8 => 0..4_u32, 1 => Just(u32::MAX)];
    let messages = prop_oneof![
        (position(), position()).prop_map(|(after, last)| Message::Batch { after, last }),
        position().prop_map(|last| Message::Acknowledge { last }),
    ];
    prop_oneof![
        3 => bytes.prop_map(|bytes| Event::Command(Command::Append { bytes })),
        2 => node().prop_map(|source| Event::Command(Command::Applied { source })),
        1 => node().prop_map(|source| Event::Command(Command::Failed { source })),
        1 => node().prop_map(|replica| Event::Timeout(Timer::Retry(replica))),
        6 => (node(), messages).prop_map(|(from, message)| Event::Receive { from, message }),
    ]
}

proptest! {
    #[test]
    fn arbitrary_events_keep_the_invariants_and_the_limits(events in prop::collection::vec(events(), 0..80)) {
        let mut config = Config::new([REPLICA, NodeId(3)]);
        (config.capacity_bytes, config.capacity_items) = (6, 3);
        (config.batch_bytes, config.sources_max) = (3, 2);
        let (mut disk, mut env) = (Durable::default(), ManualEnvironment::default());
        let mut host = Host::<Outbox>::start(NodeId(1), &config, &disk, &mut env);
        for event in events {
            let before = host.machine.clone();
            host.step(&config, event, &mut Effects::new(), &mut env);
            while let Some(records) = env.write_oldest(&mut disk) {
                host.synced(records.len() as u64, &mut env);
            }
            prop_assert_eq!(invariants::step(&config, &before, &host.machine), Ok(()));
            prop_assert_eq!(invariants::node(&config, &host.machine), Ok(()));
            prop_assert_eq!(host.machine.state(), &disk);
            prop_assert!(invariants::is_bounded(&config, &disk));
            prop_assert!(disk.progress().applied.len() <= config.sources_max);
            for promise in env.left.drain(..) {
                if let Promise::Send { to, message } = promise {
                    prop_assert!(Outbox::backed(to, &message, &disk), "{:?}", message);
                    prop_assert!(invariants::is_batch_bounded(&config, &message, &disk));
                }
            }
        }
    }
}
