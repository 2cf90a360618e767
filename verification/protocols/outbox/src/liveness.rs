//! The liveness properties and their assumptions.
//!
//! No timing is assumed: a retry may come at any moment. Any number of messages is lost, as long as one that is sent for
//! ever arrives at last. Applications complete their batches, and fail a bounded number of times.

use crate::clients::{APPLICATION, SENDER};
use crate::limits::{Limits, Progress};
use crate::{OutboxModel, disk, machine};
use quorate_model::{Fairness, Liveness, Pattern, State};
use quorate_outbox::Timer;

const DELIVERED: &str = "every accepted item reaches every replica that is up";
const ACCEPTED: &str = "every item is accepted in the end";
const IDLE: &str = "the outboxes become empty and the retries stop";

pub(crate) fn properties(limits: &Limits) -> Liveness<OutboxModel> {
    let applications = || Pattern::requests_of(APPLICATION);
    let delivery = Liveness::default()
        .losses(0)
        .eventually_always(DELIVERED, is_delivered)
        .lossy(Pattern::deliveries())
        .fair(applications(), Fairness::Strong);
    let complete = |delivery: Liveness<OutboxModel>| {
        delivery
            .eventually_always(IDLE, is_idle)
            .eventually(ACCEPTED, is_accepted)
            .fair(Pattern::requests_of(SENDER), Fairness::Strong)
    };
    let none = Fairness::None;
    match limits.progress {
        Progress::Without(replica) => delivery
            .fair(Pattern::recoveries().at(replica), none)
            // Fairness is per kind of timer, so retries to this replica would otherwise satisfy it for the others.
            .timely(
                "retries come at any moment, but not to a replica that is down",
                0,
                move |moment| {
                    moment.timer != Timer::Retry(replica)
                        || machine(moment.state, replica).is_some()
                },
            ),
        Progress::OfAccepted => delivery.eventually_always(IDLE, is_idle),
        Progress::Complete => complete(delivery),
        Progress::CompleteWithWitnesses => complete(delivery)
            .without("retries", DELIVERED, Pattern::timers(), none)
            .without(
                "an application that answers",
                DELIVERED,
                applications(),
                none,
            )
            .without("restarts", DELIVERED, Pattern::recoveries(), none)
            .without(
                "acknowledgements",
                IDLE,
                Pattern::deliveries_of("Acknowledge"),
                none,
            ),
    }
}

fn is_delivered(state: &State<OutboxModel>, model: &OutboxModel) -> bool {
    let clients = state.clients();
    model.limits.links().all(|(source, replica)| {
        machine(state, replica).is_none()
            || clients.stored((source, replica)) >= clients.accepted(source)
    })
}

fn is_accepted(state: &State<OutboxModel>, model: &OutboxModel) -> bool {
    let mut links = model.limits.links();
    links.all(|(source, _)| state.clients().accepted(source) == model.limits.items)
}

fn is_idle(state: &State<OutboxModel>, model: &OutboxModel) -> bool {
    let clients = state.clients();
    let mut sources = model.limits.links().map(|(source, _)| source);
    let mut running = state.nodes().filter_map(|node| node.up());
    // A crash can suppress `Output::Released`, so the disk decides.
    let released = |source| disk(state, source).map(|disk| disk.progress().released);
    sources.all(|source| released(source) >= Some(clients.accepted(source)))
        && running.all(|up| up.timers.is_empty())
}
