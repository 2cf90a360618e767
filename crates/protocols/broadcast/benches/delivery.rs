//! Measures the CPU cost of the machine alone. Members broadcast batches to each other, with disks and a network in
//! memory that never fail.
//!
//! Run it with `cargo bench -p quorate-broadcast`. The results are deliveries per second of all members together, and
//! include applying the records to the durable state.

use divan::Bencher;
use divan::counter::ItemsCount;
use quorate_broadcast::{Batch, Broadcast, Clock, Command, Config, Ledger, Message, Output, Timer};
use quorate_machine::{Effects, Event, Host, ManualEnvironment, NodeId, Promise};
use std::collections::VecDeque;
use std::sync::Arc;

type Payload = Arc<[u8]>;

fn main() {
    divan::main();
}

struct Member {
    config: Config,
    host: Host<Broadcast<Payload>>,
    disk: Ledger<Payload>,
    env: ManualEnvironment<Broadcast<Payload>>,
    fx: Effects<Broadcast<Payload>>,
}

struct Group {
    members: Vec<Member>,
    network: VecDeque<(NodeId, NodeId, Message<Payload>)>,
    delivered: usize,
}

impl Group {
    fn new(size: u32) -> Self {
        let ids = (1..=size).map(NodeId);
        let members = ids.clone().map(|id| {
            let config = Config::new(id, ids.clone());
            let (disk, mut env) = (Ledger::default(), ManualEnvironment::default());
            Member {
                host: Host::start(id, &config, &disk, &mut env),
                config,
                disk,
                env,
                fx: Effects::new(),
            }
        });
        Group {
            members: members.collect(),
            network: VecDeque::new(),
            delivered: 0,
        }
    }

    fn step(&mut self, at: usize, event: Event<Broadcast<Payload>>) {
        let Member {
            config,
            host,
            disk,
            env,
            fx,
        } = &mut self.members[at];
        host.step(config, event, fx, env);
        while let Some(records) = env.write_oldest(disk) {
            host.synced(records.len() as u64, env);
        }
        let mut consumed = None;
        for promise in env.left.drain(..) {
            match promise {
                Promise::Send { to, message } => {
                    self.network.push_back((config.id, to, message));
                }
                Promise::Output(Output::Delivered(delivery)) => {
                    self.delivered += delivery.batch.payloads.len();
                    consumed = Some(delivery.last());
                }
                Promise::Output(_) => {}
            }
        }
        if let Some(position) = consumed {
            self.step(at, Event::Command(Command::Consumed { position }));
        }
    }

    /// Each member broadcasts one batch of `messages` messages, and the group runs until the network is empty.
    fn round(&mut self, messages: usize, payload: &Payload) {
        for at in 0..self.members.len() {
            let payloads = vec![payload.clone(); messages];
            self.step(at, Event::Command(Command::Broadcast { id: 0, payloads }));
            self.step(at, Event::Timeout(Timer::Flush));
        }
        while !self.network.is_empty() {
            while let Some((from, to, message)) = self.network.pop_front() {
                self.step(to.0 as usize - 1, Event::Receive { from, message });
            }
            for at in 0..self.members.len() {
                self.step(at, Event::Timeout(Timer::Flush));
            }
        }
    }
}

/// The arguments are the size of the group and the number of 64-byte messages in a batch.
#[divan::bench(args = [(3, 1), (3, 10), (3, 100), (16, 1), (16, 100)])]
fn deliveries(bencher: Bencher<'_, '_>, (size, messages): (u32, usize)) {
    let payload: Payload = vec![7_u8; 64].into();
    let mut group = Group::new(size);
    let deliveries = size as usize * size as usize * messages;
    bencher
        .counter(ItemsCount::new(deliveries))
        .bench_local(|| group.round(messages, &payload));
    assert!(group.delivered > 0, "nothing was measured");
}

/// Measures the delivery of one message while `pending` other messages wait for a cause. The time should not depend on
/// `pending`.
#[divan::bench(args = [0, 100, 10_000])]
fn beside_pending(bencher: Bencher<'_, '_>, pending: u64) {
    let batch = |sender: u32, first: u64, after: &[(u32, u64)]| {
        let after = after
            .iter()
            .map(|(member, count)| (NodeId(*member), *count));
        Arc::new(Batch {
            sender: NodeId(sender),
            first,
            after: Clock::from_entries(after).unwrap_or_default(),
            payloads: vec![Payload::from([7_u8; 64])].into(),
        })
    };
    let mut ledger = Ledger::default();
    for first in 1..=pending {
        // Member 3 never broadcasts, so these batches stay pending.
        ledger.take(batch(2, first, &[(3, 1)]));
    }
    let mut first = 0;
    bencher.bench_local(|| {
        first += 1;
        let taken = ledger.take(batch(1, first, &[]));
        ledger.consume(first);
        assert!(taken, "the next message is taken");
    });
}
