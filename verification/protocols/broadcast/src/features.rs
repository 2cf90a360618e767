//! The states in which each feature of causal broadcast is in progress. Some configurations require them to overlap.

use crate::BroadcastModel;
use quorate_broadcast::Broadcast;

pub(crate) type Feature = quorate_check::Feature<BroadcastModel>;

pub(crate) const CRASH: Feature = Feature::CRASH;
pub(crate) const TWO_UNSYNCED: Feature = Feature::TWO_UNSYNCED;

/// A member holds a message back until it has delivered the causes.
pub(crate) const HELD_BACK: Feature =
    Feature::new("a message that waits for its cause", |state, model| {
        let waits = |member: &Broadcast<u8>| {
            model
                .nodes
                .iter()
                .any(|sender| member.ledger().pending(*sender) > 0)
        };
        state.machines().any(waits)
    });

/// A member keeps a batch of several messages.
pub(crate) const BATCH: Feature = Feature::new("a batch of two messages", |state, model| {
    state.machines().any(|member| {
        let senders = model.nodes.iter();
        let mut kept = senders.flat_map(|sender| member.ledger().kept_after(*sender, 0));
        kept.any(|batch| batch.payloads.len() > 1)
    })
});

/// A member has asked for missing messages, and has not received them.
pub(crate) const REPAIR: Feature = Feature::new("repair", |state, _| {
    state.machines().any(Broadcast::is_asking)
});

/// One application has consumed a message, and another has consumed none.
pub(crate) const CONSUMPTION: Feature = Feature::new("consumption", |state, _| {
    let consumed = || state.machines().map(|member| member.ledger().consumed());
    consumed().min() == Some(0) && consumed().max() > Some(0)
});
