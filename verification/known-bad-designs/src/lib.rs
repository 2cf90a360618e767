//! Known-bad designs, kept to show why they are wrong. Each is a small machine of its own, is checked like any
//! protocol, and must violate one named property. The check passes if it finds that violation; if it does not, the
//! checker can no longer detect the mistake.

pub mod arrival_set;
pub mod biased_merge;
pub mod blind_comparison;
pub mod careless_saga;
pub mod counter_reset;
pub mod election_without_zxids;
pub mod expiring_lock;
pub mod forgotten_decision;
pub mod hasty_completion;
pub mod limited_retries;
pub mod local_read;
pub mod naive_broadcast;
pub mod naive_paxos;
pub mod restamped_version;
pub mod restored_copy;
pub mod routing_by_service;

use careless_saga::Flaw;
use naive_paxos::Rule;
use quorate_check::Entry;
use quorate_model::Configuration;

/// All known-bad designs.
pub fn all() -> Vec<Box<dyn Configuration>> {
    vec![
        Box::new(hasty_completion::design()),
        Box::new(expiring_lock::design()),
        Box::new(forgotten_decision::in_memory()),
        Box::new(forgotten_decision::taken_for_failure()),
        Box::new(counter_reset::design()),
        Box::new(blind_comparison::design()),
        Box::new(naive_broadcast::counting()),
        Box::new(naive_broadcast::repeating()),
        Box::new(naive_broadcast::keeping()),
        Box::new(naive_paxos::design(Rule::PromisesTellBallots)),
        Box::new(naive_paxos::design(Rule::BallotsAreOwned)),
        Box::new(naive_paxos::design(Rule::AcceptingPromises)),
        Box::new(election_without_zxids::design()),
        Box::new(careless_saga::design(Flaw::SwallowsFailure)),
        Box::new(careless_saga::design(Flaw::ForgetsProgress)),
        Box::new(arrival_set::design(false)),
        Box::new(arrival_set::design(true)),
        Box::new(local_read::design(local_read::Anomaly::Stale)),
        Box::new(local_read::design(local_read::Anomaly::Phantom)),
        Box::new(limited_retries::design()),
        Box::new(restored_copy::design()),
        Box::new(routing_by_service::design()),
        Box::new(biased_merge::keeping_own()),
        Box::new(biased_merge::preferring_second()),
        Box::new(restamped_version::design()),
    ]
}

/// The entry through which engines and commands find the known-bad designs.
pub static ENTRY: Entry = Entry {
    name: "known-bad-designs",
    promise: "designs that are known to be wrong: each must violate its named property",
    tour: "an expiring lock without a token",
    configurations: |_| all(),
    liveness: |_| Vec::new(),
    simulations: &[],
    refinement: None,
};
