//! Detection of vacuous passes: properties that hold only because the bounds have removed part of the protocol.
//!
//! A bound that cuts off some steps of a kind is normal. A bound that cuts off *every* step of a kind has removed a
//! behaviour, and with it every violation that needs this behaviour.
//!
//! Three kinds of restriction are taken as deliberate, and leave verdicts unchanged: the budgets of faults, a bound of
//! the protocol's own whose limit is 0, and timers that [`Protocol::fires`](crate::Protocol::fires) holds back.
//!
//! A protocol should implement `exceeded` rather than `within`, so that a reason can name the bound. Otherwise the reason lists
//! all of the protocol's bounds, and if one of them is 0, all their cuts count as deliberate.

use super::kind::{Cause, MESSAGE};
use super::tally::TIMER_RULE;
use super::{Category, Coverage, Shape, Tally};
use crate::Bounds;
use crate::note::Reason;
use crate::system::protocol::{IN_FLIGHT, UNNAMED_BOUND, UNSYNCED};

const IDLE: &str = "nothing happens in this model: no request, message or timer changes a state; does it have a client?";

/// How closely steps are compared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scrutiny {
    /// For safety: every kind of step must occur, and every kind of message must be sent.
    Kinds,
    /// For liveness, where a full network cuts a run off instead of losing a message: in addition, a step that sends to
    /// several nodes must occur with that many receivers.
    Effects,
}

/// The result of a search apart from its properties.
#[derive(Default)]
pub(crate) struct Observed {
    pub(crate) coverage: Coverage,
    /// One sentence for each kind of step that a bound makes impossible.
    pub(crate) impossible: Vec<String>,
    /// Whether the bound on messages in flight has ended a run, instead of making it lose messages.
    pub(crate) cuts_overfull: bool,
    /// The bounds that have cut off transitions, with their limits, as a list in a sentence.
    cutting: String,
}

impl Observed {
    /// `omitted` has the kinds of step that the model excludes on purpose.
    pub(crate) fn new(tally: &Tally, bounds: &Bounds, omitted: &[&str], by: Scrutiny) -> Self {
        let totals = tally.totals();
        let taken = totals.iter().filter(|(_, counts)| counts.taken() > 0);
        let taken: Vec<&Shape> = taken.map(|(shape, _)| shape).collect();
        let mut impossible = Vec::new();
        for (shape, counts) in &totals {
            for (bound, _) in &counts.cut {
                if is_deliberate(bounds, bound) {
                    continue;
                }
                let by_effect = by == Scrutiny::Effects && [IN_FLIGHT, UNSYNCED].contains(bound);
                if let Some(step) = missing(shape, &taken, omitted, by_effect) {
                    let bound = described(bounds, bound);
                    impossible.push(Reason::StepCutOff { bound, step }.into());
                }
            }
        }
        if bounds.in_flight == 0 {
            let sent = taken.iter().flat_map(|shape| &shape.sends);
            let sent = sent.map(|(kind, _)| format!("{MESSAGE} {kind}"));
            let lost = sent.filter(|step| !omitted.contains(&step.as_str()));
            for step in lost {
                let bound = described(bounds, IN_FLIGHT);
                impossible.push(Reason::MessageLost { bound, step }.into());
            }
        }
        let is_event =
            |shape: &&Shape| matches!(shape.cause, Cause::Request | Cause::Delivery | Cause::Timer);
        if impossible.is_empty() && !taken.iter().any(is_event) {
            impossible.push(IDLE.to_owned());
        }
        impossible.sort();
        impossible.dedup();
        let coverage = tally.coverage();
        let cutting = coverage.of(Category::CutOff);
        let cutting: Vec<_> = cutting.map(|(name, _)| described(bounds, name)).collect();
        let mut cuts = totals.iter().flat_map(|(_, counts)| &counts.cut);
        Observed {
            cuts_overfull: cuts.any(|(bound, _)| *bound == IN_FLIGHT),
            cutting: cutting.join(", "),
            coverage,
            impossible,
        }
    }

    /// Why no property of the search can count as holding, if that is so.
    pub(crate) fn vacuity(&self) -> Option<String> {
        (!self.impossible.is_empty()).then(|| self.impossible.join("\n"))
    }

    /// The reason for a property of which `finding` is true, with the bounds that may be responsible.
    pub(crate) fn blame(&self, finding: &str) -> String {
        let (finding, bounds) = (finding.to_owned(), self.cutting.clone());
        match bounds.is_empty() {
            true => Reason::Unbounded { finding }.into(),
            false => Reason::Bounded { finding, bounds }.into(),
        }
    }
}

/// The part of a cut-off step that no explored step has, to follow the word "every".
fn missing(cut: &Shape, taken: &[&Shape], omitted: &[&str], by_effect: bool) -> Option<String> {
    let step = cut.step();
    if omitted.contains(&step.as_str()) || cut.cause == Cause::Duplication {
        return None;
    }
    let alike: Vec<&Shape> = Vec::from_iter(taken.iter().copied().filter(|one| one.step() == step));
    if alike.is_empty() {
        return Some(format!("step of the kind `{step}`"));
    }
    let reach = |shapes: &[&Shape], kind: &str| {
        let sends = shapes.iter().flat_map(|shape| &shape.sends);
        let sends = sends.filter(|(other, _)| other == kind);
        sends.map(|(_, receivers)| *receivers).max().unwrap_or(0)
    };
    for (kind, receivers) in &cut.sends {
        let message = format!("{MESSAGE} {kind}");
        if omitted.contains(&message.as_str()) {
            return None;
        }
        if reach(taken, kind) == 0 {
            return Some(format!("step that sends a `{message}`"));
        }
        if by_effect && reach(&alike, kind) < *receivers {
            let nodes = if *receivers == 1 { "node" } else { "nodes" };
            return Some(format!(
                "step of the kind `{step}` that sends a `{message}` to {receivers} {nodes}"
            ));
        }
    }
    let others = if by_effect { &alike[..] } else { taken };
    let never_writes = cut.writes && !others.iter().any(|shape| shape.writes);
    (never_writes && !omitted.contains(&Cause::Sync.text()))
        .then(|| format!("step of the kind `{step}` that writes a record"))
}

/// A protocol that does not say which of its bounds was exceeded may mean any of them.
fn is_deliberate(bounds: &Bounds, bound: &str) -> bool {
    let mut own = bounds.own.iter();
    own.any(|(name, limit)| *limit == 0 && (*name == bound || bound == UNNAMED_BOUND))
}

/// A bound's name with its limit.
pub(crate) fn described(bounds: &Bounds, bound: &str) -> String {
    let listed = bounds.list(0);
    if let Some(listed) = listed.iter().find(|listed| listed.name == bound) {
        return format!("`{bound}: {}`", listed.limit);
    }
    let is_rule = bound.starts_with(TIMER_RULE);
    if bound != UNNAMED_BOUND && !is_rule || bounds.own.is_empty() {
        return format!("`{bound}`");
    }
    let own = bounds.own.iter();
    let own: Vec<_> = own
        .map(|(name, limit)| format!("`{name}: {limit}`"))
        .collect();
    match is_rule {
        true => format!("`{bound}` (which may apply {})", own.join(" or ")),
        false => own.join(" or "),
    }
}
