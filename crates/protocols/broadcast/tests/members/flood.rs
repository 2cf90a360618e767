//! Tests that a member keeps only a limited number of messages, even if their sender ignores its window.

use proptest::prelude::*;
use quorate_broadcast::{Batch, Broadcast, Clock, Command, Config, Ledger, Message};
use quorate_machine::{Effects, Event, Machine, NodeId};
use std::sync::Arc;

const SENDER: NodeId = NodeId(1);
const ME: NodeId = NodeId(2);
/// A third member that never acknowledges a message. No message becomes stable, so the tested member cannot discard any.
const ABSENT: NodeId = NodeId(3);

const WINDOW: usize = 6;

/// Sends batches of the given sizes to a member, and returns the number of messages that it keeps. Asserts that it never
/// keeps more than `2 * WINDOW` messages.
fn kept_after_flood(batches: &[usize], consumes: bool) -> usize {
    let config = Config {
        batch_messages: 3,
        window_messages: WINDOW,
        ..Config::new(ME, [SENDER, ME, ABSENT])
    };
    let mut fx = Effects::new();
    let mut member = Broadcast::<u64>::start(&config, &Ledger::default(), &mut fx);
    let mut first = 1;
    for messages in batches {
        let payloads = vec![7; *messages];
        let batch = Batch {
            sender: SENDER,
            first,
            after: Clock::new(),
            payloads: payloads.into(),
        };
        let mut holds = Clock::new();
        holds.set(SENDER, first + *messages as u64 - 1);
        let message = Message::Update {
            holds,
            news: Some(Arc::new(batch)),
        };
        let from = SENDER;
        member.step(&config, Event::Receive { from, message }, &mut fx);
        let held = member.ledger().received().get(SENDER);
        if held >= first {
            first = held + 1;
        }
        if consumes {
            let position = member.ledger().position();
            member.step(
                &config,
                Event::Command(Command::Consumed { position }),
                &mut fx,
            );
        }
        assert!(member.ledger().kept(SENDER).0 <= 2 * WINDOW);
    }
    member.ledger().kept(SENDER).0
}

proptest! {
    #[test]
    fn a_flood_fills_two_windows_and_no_more(
        batches in proptest::collection::vec(1_usize..=3, 12..64),
        consumes: bool,
    ) {
        // The flood must fill the member to within 2 messages of its limit, `2 * WINDOW`. With room for 3 messages, the
        // member would have accepted another batch, because no batch is larger than that.
        prop_assert!(kept_after_flood(&batches, consumes) > 2 * WINDOW - 3);
    }
}
