//! Trace assembly, simulated: the model's senders and properties, over random trees of spans.
//!
//! Spans come in any order and over any length of time, so that windows end between them; some never come.

use crate::{AssemblyModel, Limits, scopes};
use quorate_assembly::machine::{Command, Fragment};
use quorate_check::SimulatedModel;
use quorate_model::{Node, State};
use quorate_simulator::{Random, Time};
use quorate_trace::Verdict;

/// A node and senders with a random configuration.
pub fn drawn(random: &mut Random) -> SimulatedModel<AssemblyModel> {
    let traces = random.within(2..=12) as u8;
    let mut spans: Vec<_> = (1..=traces).flat_map(|trace| tree(random, trace)).collect();
    spans.retain(|_| random.percent(93));
    if random.percent(50) {
        random.shuffle(&mut spans);
    }
    let quiet = random.within(5..=200) as u32;
    let deadline = quiet * random.within(1..=8) as u32;
    let limits = Limits {
        spans,
        at_once: random.within(1..=4) as usize,
        insists: true,
        duplicates: u8::MAX,
        evictions: random.within(0..=5) as u8,
        crashes: u8::MAX,
        ..scopes::base()
    };
    let model = AssemblyModel::new("random traces", limits);
    let model = model.with_ticks(quiet..=quiet + 20, deadline..=deadline);
    // A trace is open for a deadline, waits once more if something came meanwhile, and again for a duplicate.
    let deadline = Time::millis(10 * u64::from(deadline));
    SimulatedModel::new(model)
        .think(Time::millis(random.within(10..=800)))
        .liveness_timeout(Time::seconds(60) + deadline + deadline + deadline + deadline)
        .optional(|state, model, request| match &request.command {
            Command::Offer(span) => model.accepted(state.clients()).any(|one| one == span),
            Command::Evict(_) => true,
        })
        .count("spans offered", |state, _| {
            let offered = state.clients().offered.iter();
            offered.filter(|times| **times > 0).count() as u64
        })
        .count("spans accepted", |state, model| {
            model.accepted(state.clients()).count() as u64
        })
        .count("evictions", |state, _| state.clients().evictions.into())
        .count(
            "traces complete",
            stored(|revisions| has_verdict(revisions, Verdict::Complete)),
        )
        .count(
            "traces incomplete",
            stored(|revisions| has_verdict(revisions, Verdict::Incomplete)),
        )
        .count("traces amended", stored(|revisions| revisions.len() > 1))
}

/// Counts the stored traces whose revisions are like this.
fn stored(like: fn(&[Fragment]) -> bool) -> impl Fn(&State<AssemblyModel>, &AssemblyModel) -> u64 {
    move |state, _| {
        let disks = state.nodes().map(Node::durable);
        let traces = disks.flat_map(|disk| disk.store.values());
        traces.filter(|revisions| like(revisions)).count() as u64
    }
}

/// Whether the latest revision has this verdict.
fn has_verdict(revisions: &[Fragment], verdict: Verdict) -> bool {
    let latest = revisions.last();
    latest.is_some_and(|latest| latest.completeness.verdict == verdict)
}

/// The spans of a trace, parents first. Few share an identifier and say different things.
fn tree(random: &mut Random, trace: u8) -> Vec<(u8, u8, u8)> {
    let size = random.within(1..=8) as u8;
    let mut spans = Vec::new();
    for number in 1..=size {
        let parent = random.below(u64::from(number) - 1) as u8 + u8::from(number > 1);
        let other = 10 * u8::from(random.percent(5));
        spans.push((trace, number + other, parent));
    }
    spans
}
