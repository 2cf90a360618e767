//! The division of a worker's capacity among participants.

use quorate_coordination::internals::{SAGAS_MAX, Slot, Slots};
use quorate_coordination::saga::StoredSaga;
use quorate_saga::Saga;
use std::sync::Arc;

fn saga(participant: &str) -> StoredSaga {
    StoredSaga {
        steps: vec![participant.to_owned()],
        progress: Saga::new(1),
        stuck: None,
    }
}

fn slots(has_one_participant: bool) -> Arc<Slots> {
    Slots::new(16, has_one_participant, |saga| saga.steps[0].clone())
}

/// Admits as many sagas of `participant` as possible.
fn fill(slots: &Arc<Slots>, participant: &str) -> Vec<Slot> {
    std::iter::from_fn(|| slots.admit(&saga(participant))).collect()
}

fn sending(sagas: &mut [Slot]) -> usize {
    sagas
        .iter_mut()
        .map(Slot::try_acquire)
        .map(usize::from)
        .sum()
}

#[test]
fn participants_that_hang_leave_room_for_others() {
    let slots = slots(false);
    let mut first = fill(&slots, "first");
    assert_eq!((first.len(), sending(&mut first)), (500, 12));
    assert!(slots.admit(&saga("healthy")).unwrap().try_acquire());
    let mut second = fill(&slots, "second");
    assert_eq!((second.len(), sending(&mut second)), (250, 4));
    let mut healthy = slots.admit(&saga("healthy")).unwrap();
    assert!(!healthy.try_acquire());
    first[0].release();
    assert!(healthy.try_acquire());
}

#[test]
fn the_only_participant_gets_the_whole_worker() {
    let mut all = fill(&slots(true), "only");
    assert_eq!((all.len(), sending(&mut all)), (SAGAS_MAX, 16));
}

#[test]
fn a_saga_is_released_if_the_participant_of_its_next_step_has_too_many() {
    let slots = slots(false);
    let mut hung = fill(&slots, "hung");
    let mut slot = slots.admit(&saga("healthy")).unwrap();
    assert!(slot.follow(&saga("other")) && slot.try_acquire());
    assert!(!slot.follow(&saga("hung")));
    assert!(hung[0].follow(&saga("hung")));
    drop(hung);
    assert_eq!(fill(&slots, "hung").len(), 500);
}
