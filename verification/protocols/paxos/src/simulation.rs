//! The randomized simulation of Paxos. It reuses the model checker's clients and properties, but each client runs many
//! more operations.
//!
//! A simulation has three or five nodes, whose limits and timeouts are chosen at random from the seed. Clients propose
//! and read increasing keys, and several clients use the same key at different nodes. Some simulations also release old
//! keys, and in some a node has room for only a few.
//!
//! A run ends with a *calm period* without faults, in which a majority is up and every client has further operations. In
//! the built-in simulations, a client then retries only a request that was refused, or that no running node has. So a retry
//! cannot hide a node that fails to answer.

use crate::clients::Answer;
use crate::{Audited, Key, Limits, Op, Options, PaxosModel};
use quorate_check::{RunEvent, SimulatedModel};
use quorate_machine::majority;
use quorate_model::State;
use quorate_paxos::{Output, Refusal};
use quorate_simulator::{Random, Time};
use std::ops::Range;

/// The number of consecutive keys from which a client picks the key of each operation.
const WINDOW: u64 = 4;

/// The number of operations that each client keeps for the calm period.
const CALM_OPERATIONS: u8 = 2;

/// The property that, in the calm period, each running node answers every request that it has received.
pub(crate) const WITHOUT_RETRY: &str = "a request is answered without a retry";

/// Returns a model for one simulation, with a random number of nodes, random client operations and random settings.
pub fn drawn(random: &mut Random) -> SimulatedModel<PaxosModel> {
    let nodes = if random.percent(60) { 3 } else { 5 };
    let clients = random.within(2..=8) as u8;
    let length = random.within(5..=60) as u8;
    // In some simulations, client 1 only reads. This tests a proposer that has no value of its own. That proposer must
    // still run phase 2 when phase 1 finds an accepted value.
    let reader = length.is_multiple_of(4).then_some(1);
    let mut limits = Limits {
        nodes,
        scripts: (0..clients)
            .map(|client| script(random, client, reader, 0..length))
            .collect(),
        homes: (0..clients)
            .map(|_| random.within(1..=nodes.into()) as u32)
            .collect(),
        retries: u32::MAX,
        releases: if random.percent(30) { u8::MAX } else { 0 },
        kept: WINDOW as Key + 1,
        crashes: u8::MAX,
        lost_disks: u8::MAX,
        ..Limits::default()
    };
    let retry_ticks = random.within(5..=40) as u32;
    let backoff = random.within(1..=20) as u32;
    let doublings_max = random.within(0..=6) as u8;
    let open_max = random.pick(&[1, 4, 1024]).unwrap_or(4);
    let waiting_max = random.pick(&[1, 4, 1024]).unwrap_or(4);
    let think = Time::millis(random.within(10..=200));
    for (client, operations) in (0..).zip(&mut limits.scripts) {
        let numbers = length..length + CALM_OPERATIONS;
        operations.extend(script(random, client, reader, numbers));
    }
    let options = Options {
        keys_max: random.percent(25).then(|| random.within(1..=6) as usize),
        calm_operations: CALM_OPERATIONS.into(),
        ..Options::audited()
    };
    let changes_of_members = random.within(0..=1);
    let releasing_client = clients;
    let model = PaxosModel::with_options("long scripts", limits, options).configured(|config| {
        config.retry_ticks = retry_ticks..=2 * retry_ticks;
        config.backoff_ticks = 1..=backoff + 1;
        config.doublings_max = doublings_max;
        config.open_max = open_max;
        config.waiting_max = waiting_max;
        *config = config.clone().after_changes(changes_of_members);
        assert_eq!(config.validate(), Ok(()));
    });
    // Report a liveness failure if a request stays unanswered for 120 simulated seconds. This leaves room for several
    // normal delays: repeated backoffs can take about 15 seconds, and a resend up to one second.
    SimulatedModel::new(model)
        .think(think)
        .liveness_timeout(Time::seconds(120))
        .core(majority(nodes as usize))
        .optional(move |_, _, request| request.client == releasing_client)
        .when_calm(|clients| clients.is_calm = true)
        .count_events("answers in the calm period", |state, _, event| {
            let is_answer = matches!(
                event,
                RunEvent::Output(_, Output::Decided { .. } | Output::Undecided { .. })
            );
            is_answer && state.clients().is_calm
        })
        .count_events("refusals by a busy node", |_, _, event| {
            is_refusal(event, Refusal::Busy)
        })
        .count_events("refusals by a full node", |_, _, event| {
            is_refusal(event, Refusal::Full)
        })
        .count("decisions", |state, _| state.clients().decided.len() as u64)
        .count(
            "proposals answered",
            answers(|op, answer| op.value().is_some() && is_decided(answer)),
        )
        .count(
            "another's value decided",
            answers(|op, answer| {
                let own = op.value().map(Answer::Decided);
                own.is_some_and(|own| own != answer) && is_decided(answer)
            }),
        )
        .count(
            "reads of a decision",
            answers(|op, answer| op.value().is_none() && is_decided(answer)),
        )
        .count(
            "reads of nothing",
            answers(|_, answer| answer == Answer::Undecided),
        )
        .count("requests repeated", |state, _| {
            state.clients().retries.into()
        })
        .count("keys released", |state, _| {
            let kept = state.nodes().filter_map(|node| node.durable().released);
            // Keys start at 1, so the number of released keys is one less than the lowest key that is kept.
            kept.max().map_or(0, |lowest| u64::from(lowest) - 1)
        })
}

/// Returns a function that counts the answered operations for which `like(operation, answer)` is true.
fn answers(like: fn(Op, Answer) -> bool) -> impl Fn(&State<PaxosModel>, &PaxosModel) -> u64 {
    move |state, model| {
        let clients = state.clients().clients.iter().zip(&model.limits.scripts);
        let answered = clients.flat_map(|(client, script)| script.iter().zip(&client.answers));
        answered.filter(|(op, answer)| like(**op, **answer)).count() as u64
    }
}

fn is_refusal(event: &RunEvent<'_, Audited>, reason: Refusal) -> bool {
    matches!(event, RunEvent::Output(_, Output::Refused { refusal, .. }) if *refusal == reason)
}

fn is_decided(answer: Answer) -> bool {
    matches!(answer, Answer::Decided(_))
}

/// Generates the operations of one client that have these `numbers`. All clients advance through the keys at the same
/// rate, so they compete for the same keys. No two proposals for a key have the same value. The `reader` only reads.
fn script(random: &mut Random, client: u8, reader: Option<u8>, numbers: Range<u8>) -> Vec<Op> {
    let is_reader = reader == Some(client);
    let ops = numbers.map(|number| {
        let key = number / 2 + random.within(1..=WINDOW) as Key;
        match random.percent(60) && !is_reader {
            true => Op::Propose(key, 32 * client + number % 32),
            false => Op::Read(key),
        }
    });
    ops.collect()
}
