//! Every note and reason is read back as the value that printed it.

use super::*;
use crate::Pattern;

/// A value for a field of this type.
pub(super) trait Example {
    fn example() -> Self;
}

macro_rules! examples {
    ($($kind:ty = $value:expr;)+) => {
        $(impl Example for $kind {
            fn example() -> Self {
                $value
            }
        })+
    };
}

examples! {
    String = "größe".to_owned();
    u8 = 2;
    usize = 6;
    Fairness = Fairness::Weak;
    LossLimit = LossLimit { messages: 2, has_exceptions: false };
    Steps = Steps("timers".to_owned());
}

#[track_caller]
fn assert_round_trip(note: &Note) {
    assert_eq!(Note::read(&note.to_string()), *note);
}

#[test]
fn every_variant_is_read_back() {
    Note::examples().iter().for_each(assert_round_trip);
    for reason in Reason::examples() {
        assert_eq!(Reason::read(&reason.to_string()), reason);
    }
}

#[test]
fn every_limit_on_losses_is_read_back() {
    for (messages, has_exceptions) in (0..=u8::MAX).flat_map(|n| [(n, false), (n, true)]) {
        let limit = LossLimit {
            messages,
            has_exceptions,
        };
        assert_round_trip(&Note::Losses { limit });
    }
}

#[test]
fn every_kind_of_pattern_is_read_back() {
    for pattern in [
        Pattern::deliveries_of("Vote").from(NodeId(1)),
        Pattern::timers_of("Retry").at(NodeId(2)),
        Pattern::syncs(),
        Pattern::recoveries(),
        Pattern::requests_of(1),
    ] {
        for fairness in [Fairness::None, Fairness::Weak, Fairness::Strong] {
            let steps = Steps(pattern.to_string());
            assert_round_trip(&Note::Fair { steps, fairness });
        }
    }
}

const MISLEADING: [&str; 8] = [
    "the bound is reached",
    "clock drift: none",
    "no key is lost",
    "consistency: strong reads",
    "symmetry of the ring",
    "ordered links between sites",
    "leases expire at any moment",
    "at most 02 messages are lost",
];

#[test]
fn unknown_text_is_an_assumption_and_asks_for_no_wider_bounds() {
    for text in MISLEADING {
        let note = Note::read(text);
        assert_eq!(note, Note::Other(text.to_owned()));
        assert!(note.is_assumption());
        assert!(!Reason::read(text).lacks_steps(), "{text}");
    }
}

#[test]
fn a_name_does_not_change_the_variant() {
    let more = ["the checkpoint is written", "timers: none"];
    for text in MISLEADING.into_iter().chain(more) {
        let (text, fairness, untimely) = (|| text.to_owned(), Fairness::Weak, 0);
        let (name, rule) = (text(), text());
        assert_round_trip(&Note::FairGroup { name, fairness });
        assert_round_trip(&Note::Timely { rule, untimely });
        assert_round_trip(&Note::SameStates { but_for: text() });
        assert_round_trip(&Note::Narrowed { how: text() });
        assert_round_trip(&Note::EarlierResult { directory: text() });
    }
}

#[test]
fn the_public_constants_are_parts_of_the_texts() {
    let text = String::new;
    assert_eq!(Note::Ordered.to_string(), ORDERED);
    assert_eq!(Note::Duplicating.to_string(), DUPLICATING);
    assert_eq!(Note::OverfullCutOff.to_string(), OVERFULL_CUT_OFF);
    let earlier = Note::EarlierResult { directory: text() };
    assert!(earlier.to_string().ends_with(EARLIER_RESULT));
    let (directory, status) = (text(), text());
    for (note, beginning) in [
        (Note::OrderedWithoutLosses, ORDERED),
        (Note::Narrowed { how: text() }, NARROWED),
        (Note::NoSymmetry { why: text() }, NO_SYMMETRY),
        (Note::IncompleteHash { effect: text() }, INCOMPLETE_HASH),
        (Note::Checkpoint { directory, status }, CHECKPOINT),
        (earlier, CHECKPOINT),
    ] {
        assert!(note.to_string().starts_with(beginning), "{note}");
    }
}
