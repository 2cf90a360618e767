//! An aimed run replays no message across the restore of a lost disk.

use super::log_of;
use quorate_check::SimulatedModel;
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::Scenario;
use quorate_simulator::fault::Kind;
use quorate_simulator::{Cause, LoggedEvent, aimed_seed};

/// Sends a message to both peers every half second, counts those that it receives, and can be restored.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Restorable(u32);

impl Machine for Restorable {
    type Config = NodeId;
    type Command = ();
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(_: &NodeId, (): &(), fx: &mut Effects<Self>) -> Self {
        fx.arm((), 1..=50);
        Restorable(0)
    }

    fn step(&mut self, me: &NodeId, event: Event<Self>, fx: &mut Effects<Self>) {
        self.0 += 1;
        if let Event::Timeout(()) = event {
            for peer in (1..=3).map(NodeId).filter(|peer| peer != me) {
                fx.send(peer, ());
            }
            fx.arm((), 50..=50);
        }
    }

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }

    fn restore(_: &NodeId, (): &(), (): &()) -> Option<Vec<()>> {
        Some(Vec::new())
    }
}

/// Whether `node` has lost its disk and started again within `events`.
fn is_restored(node: NodeId, events: &[LoggedEvent]) -> bool {
    let own = events.iter().filter(|event| event.node == node);
    let mut after_loss = own.skip_while(|event| event.cause != Cause::LoseDisk);
    after_loss.any(|event| event.cause == Cause::Start)
}

#[test]
fn no_message_outlives_the_restore_of_its_sender_or_its_receiver() {
    let mut restored = 0;
    for seed in aimed_seed(0)..aimed_seed(16) {
        let scenario = Scenario::<Restorable>::new("restorable", 3, |me, _| me).losing_disks(1);
        let kinds = [Kind::LostDisk, Kind::Replay];
        let others = Kind::ALL.into_iter().filter(|kind| !kinds.contains(kind));
        let report = log_of(seed, SimulatedModel::new(scenario).without_faults(others));
        restored += report.counts.restored;
        for (index, event) in report.events.iter().enumerate() {
            if let Cause::Receive { from, sent_in, .. } = event.cause {
                let meanwhile = &report.events[sent_in as usize..index];
                let is_void = is_restored(from, meanwhile) || is_restored(event.node, meanwhile);
                assert!(!is_void, "seed {seed}: {event:?}");
            }
        }
    }
    assert!(restored > 10, "{restored}");
}
