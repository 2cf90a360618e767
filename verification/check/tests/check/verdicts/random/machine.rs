//! Random table-driven machines, with their bounds and fairness.

use crate::verdicts::toy::{self, Config, Input, Message, Model, TICKS, Timer, Toy};
use quorate_machine::{Effects, Event, NodeId};
use quorate_model::{Bounds, Fairness, Pattern, Seen};
use quorate_simulator::Random;

pub(super) const PHASES: u8 = 3;
/// A count stays at this value, so a bound of this size cuts nothing off.
pub(super) const COUNT_MAX: u8 = 3;
pub(super) const COUNT: &str = "count";
/// The start, two commands, two messages and two timers.
const INPUTS: usize = 7;

pub(super) fn pick<T: Copy>(random: &mut Random, all: &[T]) -> T {
    random.pick(all).expect("there is a choice")
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Receiver {
    Peers,
    /// The sender of the message that is being handled; all peers for other inputs.
    Sender,
    Itself,
    /// This makes the nodes differ.
    FirstPeer,
}

#[derive(Clone, Copy, Debug)]
enum Operation {
    Enter(u8),
    Count,
    ResetCount,
    Persist,
    Send(Receiver, Message),
    Output,
    Arm(Timer),
    Disarm(Timer),
}

/// A machine and everything that the checker is told about it, apart from the properties.
#[derive(Clone, Debug)]
pub(super) struct Design {
    /// The operations for each phase and input.
    table: Vec<[Vec<Operation>; INPUTS]>,
    pub(super) nodes: u32,
    pub(super) script: Vec<u8>,
    pub(super) bounds: Bounds,
    pub(super) promises: usize,
    pub(super) copies: usize,
    pub(super) count_max: u8,
    /// Whether the bound on counts applies only to the first node.
    is_bound_lopsided: bool,
    pub(super) losses: u8,
    pub(super) is_lossy: bool,
    pub(super) deliveries: Fairness,
    pub(super) timers: Fairness,
    pub(super) requests: Fairness,
}

impl Design {
    pub(super) fn draw(random: &mut Random) -> Self {
        use Fairness::{None, Strong, Weak};
        let row = |random: &mut Random| {
            std::array::from_fn(|input| {
                let length = match input {
                    0 => pick(random, &[0, 0, 1]),
                    1 | 2 => pick(random, &[1, 2, 3]),
                    _ => pick(random, &[0, 1, 2, 3]),
                };
                Vec::from_iter((0..length).map(|_| operation(random, input == 0)))
            })
        };
        let requests = pick(random, &[1, 1, 2, 3]);
        Design {
            table: (0..PHASES).map(|_| row(random)).collect(),
            nodes: pick(random, &[1, 2, 2, 2, 3]),
            script: (0..requests).map(|_| pick(random, &[0, 1])).collect(),
            bounds: Bounds {
                crashes: pick(random, &[0, 0, 1]),
                duplications: pick(random, &[0, 0, 1]),
                in_flight: pick(random, &[1, 2, 4]),
                unsynced: pick(random, &[1, 2]),
                own: Vec::new(),
            },
            promises: pick(random, &[1, 2]),
            copies: pick(random, &[1, 1, 2]),
            count_max: pick(random, &[1, 1, 2, COUNT_MAX]),
            is_bound_lopsided: random.percent(25),
            losses: pick(random, &[0, 0, 1]),
            is_lossy: random.percent(15),
            deliveries: pick(random, &[Strong, Strong, Weak]),
            timers: pick(random, &[Weak, Weak, Weak, Strong, None]),
            requests: pick(random, &[Weak, Weak, Weak, None]),
        }
    }

    /// Whether every chain of messages ends. Other machines would flood a simulation, which has no bounds.
    pub(super) fn messages_die_out(&self) -> bool {
        let sends = |operations: &[Operation], wanted: &[Message]| {
            let mut all = operations.iter();
            all.any(|one| matches!(one, Operation::Send(_, sent) if wanted.contains(sent)))
        };
        !self.table.iter().any(|row| {
            sends(&row[3], &[Message::Ask]) || sends(&row[4], &[Message::Ask, Message::Answer])
        })
    }

    /// The number that the bound [`COUNT`] limits.
    fn measure(is_lopsided: bool, machines: impl Iterator<Item = Option<Toy>>) -> u8 {
        let bounded = machines.take(if is_lopsided { 1 } else { usize::MAX });
        bounded.flatten().map(|toy| toy.count).max().unwrap_or(0)
    }

    pub(super) fn exceeds_count(&self, machines: impl Iterator<Item = Option<Toy>>) -> bool {
        Self::measure(self.is_bound_lopsided, machines) > self.count_max
    }

    /// The model without properties. Its clients remember only the latest output.
    pub(super) fn model(&self) -> Model {
        let (table, is_lopsided) = (self.table.clone(), self.is_bound_lopsided);
        let step = move |toy: &mut Toy, config: &Config, input: Input, fx: &mut Effects<Toy>| {
            for operation in &table[usize::from(toy.phase)][column(&input)] {
                operation.apply(toy, config, &input, fx);
            }
        };
        let model = toy::model(self.nodes, step)
            .bounds(self.bounds.clone())
            .promises(self.promises)
            .copies(self.copies)
            .at_most(COUNT, self.count_max.into(), move |state| {
                let machines = state.nodes().map(|node| node.machine().copied());
                Self::measure(is_lopsided, machines).into()
            })
            .client(self.script.clone())
            .forget(|seen| {
                seen.retain(|one| matches!(one, Seen::Told { .. }));
                seen.drain(..seen.len().saturating_sub(1));
            })
            .losses(self.losses)
            .fair(Pattern::deliveries(), self.deliveries)
            .fair(Pattern::timers(), self.timers)
            .fair(Pattern::requests(), self.requests);
        match self.is_lossy {
            true => model.with_liveness(|liveness| liveness.lossy(Pattern::deliveries())),
            false => model,
        }
    }
}

fn column(input: &Input) -> usize {
    match input {
        None => 0,
        Some(Event::Command(command)) => 1 + usize::from(*command),
        Some(Event::Receive { message, .. }) => 3 + *message as usize,
        Some(Event::Timeout(timer)) => 5 + *timer as usize,
    }
}

fn operation(random: &mut Random, is_start: bool) -> Operation {
    use Receiver::{FirstPeer, Itself, Peers, Sender};
    let timer = pick(random, &[Timer::Retry, Timer::Retry, Timer::Tick]);
    let message = pick(random, &[Message::Ask, Message::Answer]);
    let receiver = pick(random, &[Peers, Peers, Sender, Sender, Itself, FirstPeer]);
    match random.below(20) {
        0..15 if is_start => Operation::Arm(timer),
        _ if is_start => Operation::Send(Peers, message),
        0..5 => Operation::Enter(random.below(PHASES.into()) as u8),
        5..8 => Operation::Count,
        8 => Operation::ResetCount,
        9..11 => Operation::Persist,
        11..15 => Operation::Send(receiver, message),
        15 => Operation::Output,
        16..19 => Operation::Arm(timer),
        _ => Operation::Disarm(timer),
    }
}

impl Operation {
    fn apply(self, toy: &mut Toy, config: &Config, input: &Input, fx: &mut Effects<Toy>) {
        match self {
            Operation::Enter(phase) => toy.phase = phase,
            Operation::Count => toy.count = COUNT_MAX.min(toy.count + 1),
            Operation::ResetCount => toy.count = 0,
            Operation::Persist => fx.persist(toy.phase),
            Operation::Output => fx.output(toy.phase),
            Operation::Arm(timer) => fx.arm(timer, TICKS),
            Operation::Disarm(timer) => fx.disarm(timer),
            Operation::Send(receiver, message) => {
                let receivers: &[NodeId] = match (receiver, input) {
                    (Receiver::Sender, Some(Event::Receive { from, .. })) => &[*from],
                    (Receiver::Itself, _) => &[config.me],
                    (Receiver::FirstPeer, _) => &config.peers[..config.peers.len().min(1)],
                    _ => &config.peers,
                };
                receivers.iter().for_each(|to| fx.send(*to, message));
            }
        }
    }
}
