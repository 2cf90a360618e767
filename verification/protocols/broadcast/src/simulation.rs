//! The simulation of causal broadcast, which runs the model's applications and properties with many messages.
//!
//! The simulated applications sometimes broadcast several messages at once, and are slow to report deliveries as
//! consumed. This tests flow control, and the redelivery of messages after a restart.

use crate::{BroadcastModel, Limits, liveness};
use quorate_broadcast::{Broadcast, Output};
use quorate_check::{RunEvent, SimulatedModel};
use quorate_model::State;
use quorate_simulator::{Random, Time};

/// Returns the simulation of a group with a random size and configuration.
pub fn drawn(random: &mut Random) -> SimulatedModel<BroadcastModel> {
    let members = random.within(2..=5) as u32;
    let batch = random.within(1..=8) as usize;
    let repair_ticks = random.within(5..=40) as u32;
    let limits = Limits {
        broadcasts: (0..members).map(|_| random.within(0..=40) as u8).collect(),
        together: batch as u8,
        consumers: (1..=members).collect(),
        batch,
        window: batch + random.within(0..=24) as usize,
        replies: false,
        repairers: (1..=members).collect(),
        crashes: u8::MAX,
        lost_disks: u8::MAX,
        ..Limits::default()
    };
    let model = BroadcastModel::new("many messages", limits)
        .configured(|config| config.repair_ticks = repair_ticks)
        .with_liveness(liveness::eventual_delivery());
    // Allow more time for delivery when the repair interval is longer. Each member sends up to 40 messages, one window at
    // a time, and each window may need several repair intervals and round trips to reach all members.
    let repair_time = Time::millis(4_000 * u64::from(repair_ticks));
    SimulatedModel::new(model)
        .think(Time::millis(random.within(5..=100)))
        .liveness_timeout(Time::seconds(60) + repair_time)
        .count("messages broadcast", |state, model| {
            let slots = 0..model.nodes.len();
            slots.map(|slot| state.clients().highest_number(slot)).sum()
        })
        .count_events("messages delivered", deliveries(false))
        .count_events("delivered again", deliveries(true))
        .count_events("broadcasts refused", |_, _, event| {
            matches!(event, RunEvent::Output(_, Output::Refused { .. }))
        })
        .count_events("times held by all", |_, _, event| {
            matches!(event, RunEvent::Output(_, Output::Stable { .. }))
        })
        .count_events("steps with something pending", |_, model, event| {
            let RunEvent::Stepped(machine) = event else {
                return false;
            };
            let mut senders = model.nodes.iter();
            senders.any(|sender| machine.ledger().pending(*sender) > 0)
        })
}

/// Returns a function that counts the messages delivered in one simulation event. If `again` is true, the function counts
/// only redeliveries. Otherwise it counts only first deliveries.
fn deliveries(
    again: bool,
) -> impl Fn(&State<BroadcastModel>, &BroadcastModel, &RunEvent<'_, Broadcast<u8>>) -> u64 {
    move |state, _, event| match event {
        RunEvent::Output(node, Output::Delivered(delivery)) => {
            let known = state.clients().position(node.0 as usize - 1);
            let messages = delivery.messages();
            let counted = messages.filter(|message| (message.position <= known) == again);
            counted.count() as u64
        }
        _ => 0,
    }
}
