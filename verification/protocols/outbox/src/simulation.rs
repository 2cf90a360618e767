//! Long runs of nodes that replicate to each other, drawn from a seed.

use crate::OutboxModel;
use crate::clients::{FAILURE, SENDER};
use crate::limits::{Limits, Progress};
use crate::properties::{AHEAD, CONCURRENT, FULL, OVERLAP, REPEATED, SEVERAL};
use quorate_check::{RunEvent, SimulatedModel};
use quorate_outbox::{Outbox, Output};
use quorate_simulator::{Random, Time};

/// Two to five nodes with random links, sizes and limits. Some items are larger than a batch or the whole outbox.
pub fn drawn(random: &mut Random) -> SimulatedModel<OutboxModel> {
    let nodes = random.within(2..=5) as u32;
    let pairs = (1..=nodes).flat_map(|source| (1..=nodes).map(move |replica| (source, replica)));
    let is_linked = |(source, replica): &(u32, u32)| {
        (*source, *replica) == (1, nodes) || (source != replica && random.percent(40))
    };
    let limits = Limits {
        links: pairs.filter(is_linked).collect(),
        items: u64::MAX,
        sizes: (0..17).map(|_| random.within(0..=12) as u32).collect(),
        capacity_bytes: random.within(10..=60),
        capacity_items: random.within(2..=12) as usize,
        batch_bytes: random.within(8..=30),
        pauses: (20, 1000),
        failures: u32::MAX,
        crashes: u8::MAX,
        delays_requests: true,
        progress: Progress::OfAccepted,
        reaches: &[FULL, SEVERAL, OVERLAP, REPEATED, AHEAD, CONCURRENT],
        ..Limits::default()
    };
    SimulatedModel::new(OutboxModel::new("random links", limits))
        .think(Time::millis(10))
        .optional(|_, _, request| [SENDER, FAILURE].contains(&request.client))
        .count("failures to apply", |state, _| {
            state.clients().failures.into()
        })
        .count_events("items accepted", |_, _, event: &RunEvent<'_, Outbox>| {
            matches!(event, RunEvent::Output(_, Output::Accepted(_)))
        })
        .count_events("items refused", |_, _, event: &RunEvent<'_, Outbox>| {
            matches!(event, RunEvent::Output(_, Output::Full))
        })
}
