//! One property along a recorded run, and the rules for what the logs can say about it.
//!
//! The merged order is a run of the scenario if its timers and its clients may act at any moment. A violation along it
//! is then one of the machine. The logs prove the real order of requests and outputs only if each happened after the
//! one before it. Otherwise a property of the history is also evaluated in other orders.

use super::judgement::{Finding, Unjudged, Verdict, Violation};
use super::run::Run;
use quorate_driver::DrivenMachine;
use quorate_model::reads::{Reads, track, track_history};
use quorate_model::{Expectation, Property, Protocol, Scenario, Seen, State, panic_text};
use std::panic::{AssertUnwindSafe, catch_unwind};

/// The work that one property of the history may take, in visits of a request or an output.
#[derive(Clone, Copy)]
pub(super) struct Effort {
    pub(super) initial: u64,
    pub(super) per_step: u64,
    /// The limit for the evaluation of the last state, which is not taken from the other two.
    pub(super) last: u64,
}

impl Effort {
    pub(super) const DEFAULT: Effort = Effort {
        initial: 100_000_000,
        per_step: 100,
        last: 200_000_000,
    };

    pub(super) const UNLIMITED: Effort = Effort {
        initial: u64::MAX,
        per_step: 0,
        last: u64::MAX,
    };
}

/// How often a property is called again to tell whether it reads the state on another thread.
const CALLS_MAX: usize = 50;

/// A property with all that is known about it so far.
pub(super) struct Invariant<M: DrivenMachine> {
    property: Property<Scenario<M>>,
    /// A copy of the property, for altered histories. A property remembers whether a history was ambiguous.
    probe: Property<Scenario<M>>,
    effort: Effort,
    spent: u64,
    /// The parts that the latest evaluation has read.
    reads: Reads,
    /// The parts that any evaluation has read.
    all_reads: Reads,
    reads_order: bool,
    /// The parts that have changed since the latest evaluation.
    changed: Reads,
    /// The states in which an evaluation was due and too costly.
    skipped: u64,
    /// The first of those since the latest evaluation.
    skipped_since: Option<u64>,
    has_applied: bool,
    end: Option<End>,
}

/// The reason why a property is not evaluated any more.
enum End {
    Unjudged(Unjudged),
    False {
        violation: Violation,
        is_false_in_other_orders: bool,
    },
}

impl<M: DrivenMachine> Invariant<M> {
    pub(super) fn all(scenario: &Scenario<M>, effort: Effort) -> Vec<Self> {
        let pairs = scenario.properties().into_iter().zip(scenario.properties());
        let all = pairs.map(|(property, probe)| Invariant {
            end: match property.expectation() {
                _ if property.needs_network() => Some(End::Unjudged(Unjudged::Network)),
                Expectation::Sometimes => Some(End::Unjudged(Unjudged::Reachability)),
                Expectation::Always => None,
            },
            property,
            probe,
            effort,
            spent: 0,
            reads: Reads::ALL,
            all_reads: Reads::NONE,
            reads_order: false,
            changed: Reads::ALL,
            skipped: 0,
            skipped_since: None,
            has_applied: false,
        });
        all.collect()
    }

    pub(super) fn reads_history(&self) -> bool {
        self.all_reads.overlaps(Reads::CLIENTS)
    }

    /// Evaluates the property after a step that has `changed` these parts, if that is due and affordable.
    pub(super) fn follow(&mut self, run: &Run<'_, M>, changed: Reads) {
        self.changed = self.changed | changed;
        if !self.is_due(run) {
            return;
        }
        let allowed = (self.effort.initial).saturating_add(self.effort.per_step * run.steps);
        let spent = self.spent.saturating_add(self.cost(run));
        if spent > allowed {
            self.skipped += 1;
            self.skipped_since.get_or_insert(run.steps);
            return;
        }
        self.spent = spent;
        self.end = self.evaluate(run).err();
    }

    fn is_due(&self, run: &Run<'_, M>) -> bool {
        // A function that seems to read nothing must have another source.
        let is_affected = self.reads.overlaps(self.changed) || self.reads == Reads::NONE;
        self.end.is_none() && is_affected && run.is_between_steps()
    }

    /// A test of linearizability compares each output with all requests.
    fn cost(&self, run: &Run<'_, M>) -> u64 {
        let length = run.state.history_length() as u64;
        match self.reads.overlaps(Reads::CLIENTS) {
            true if self.reads_order => length.saturating_mul(length.div_ceil(8)),
            true => length,
            false => 0,
        }
    }

    fn evaluate(&mut self, run: &Run<'_, M>) -> Result<(), End> {
        let (state, scenario) = (&run.state, run.scenario);
        let (result, used) = track_history(|| self.call(state, scenario));
        self.all_reads = self.all_reads | self.reads;
        self.reads_order |= used.reads_order;
        self.changed = Reads::NONE;
        let first_candidate = self.skipped_since.take().unwrap_or(run.steps);
        let reads_nodes = self.reads.overlaps(Reads::NODES | Reads::DISKS);
        let unjudged = match result {
            _ if self.reads.overlaps(Reads::NETWORK) => Unjudged::Network,
            _ if reads_nodes && scenario.drift_percent().is_some() => Unjudged::Clocks,
            _ if run.forgets_by_client && self.reads_history() => Unjudged::ClientNumbers,
            _ if used.gave_up => Unjudged::TooManyOrders,
            _ if self.property.is_undecided() => Unjudged::Ambiguous,
            Err(panic) => Unjudged::Panicked(panic),
            // Without a proved order, a property of the order cannot pass in any case.
            Ok(is_true)
                if used.reads_order
                    && (run.is_history_ordered || !is_true)
                    && self.probe(run, number_requests) != Some(is_true) =>
            {
                Unjudged::ClientNumbers
            }
            Ok(true) => return Ok(()),
            Ok(false) => {
                return Err(End::False {
                    violation: Violation {
                        steps: first_candidate..=run.steps,
                        reason: self.property.reason(state, scenario),
                    },
                    is_false_in_other_orders: self.is_the_same_in_other_orders(run, false),
                });
            }
        };
        Err(End::Unjudged(unjudged))
    }

    /// The value of the property, or the text of its panic.
    fn call(&mut self, state: &State<Scenario<M>>, scenario: &Scenario<M>) -> Result<bool, String> {
        let mut call = || {
            catch_unwind(AssertUnwindSafe(|| {
                self.has_applied = self.has_applied || self.property.applies(state, scenario);
                self.property.is_true(state, scenario)
            }))
        };
        // A read on another thread counts as a read of everything. It may belong to another check of the test program, unless it
        // accompanies every call.
        let mut tracked = track(&mut call);
        for _ in 0..CALLS_MAX {
            if tracked.1 == Reads::ALL {
                tracked = track(&mut call);
            }
        }
        let (result, reads) = tracked;
        self.reads = reads;
        result.map_err(|payload| panic_text(&*payload).to_string())
    }

    /// The value of the property after `change` was applied to the history; `None` if it has none.
    fn probe(&self, run: &Run<'_, M>, change: fn(&mut [Seen<M>])) -> Option<bool> {
        let state = run.state.with_history(change);
        let call = AssertUnwindSafe(|| self.probe.is_true(&state, run.scenario));
        let (result, used) = track_history(|| catch_unwind(call));
        result.ok().filter(|_| !used.gave_up)
    }

    /// Whether the property still has `value` if all requests overlap, and the nodes' outputs come in other orders.
    fn is_the_same_in_other_orders(&self, run: &Run<'_, M>, value: bool) -> bool {
        let orders: [fn(&mut [Seen<M>]); 2] = [
            |history| history.sort_by_key(output_node),
            |history| history.sort_by_key(|seen| output_node(seen).map(|node| !node)),
        ];
        let mut orders = orders.into_iter();
        !self.reads.overlaps(Reads::CLIENTS)
            || orders.all(|order| self.probe(run, order) == Some(value))
    }

    /// The verdict at the end of the run, apart from gaps in the logs.
    pub(super) fn conclude(mut self, run: &Run<'_, M>) -> Finding {
        if self.skipped_since.is_some() && self.is_due(run) && self.cost(run) <= self.effort.last {
            self.skipped -= 1;
            self.end = self.evaluate(run).err();
        }
        let is_ordered = run.is_history_ordered && run.gap.is_none();
        let is_open = self.reads_history() && !is_ordered;
        // A client that waits for an answer orders steps in a way that no log shows.
        let may_be_excluded = run.scenario.has_waiting_clients() && !is_ordered;
        let verdict = match self.end.take() {
            Some(End::Unjudged(reason)) => reason.into(),
            _ if is_open && run.scenario.drift_percent().is_some() => Unjudged::Clocks.into(),
            _ if self.reads_history() && !run.has_compared_outputs() => Unjudged::Outputs.into(),
            Some(End::False {
                violation,
                is_false_in_other_orders,
            }) => match may_be_excluded || is_open && !is_false_in_other_orders {
                true => Verdict::Suspected(violation),
                false => Verdict::Violated(violation),
            },
            None if run.gap.is_some() => Unjudged::Incomplete.into(),
            None if is_open && self.reads_order => Unjudged::RealTime.into(),
            // A violation can be brief, as that of an answer which comes before the sync.
            None if self.skipped > 0 => Unjudged::Skipped(self.skipped).into(),
            None if is_open && !self.is_the_same_in_other_orders(run, true) => {
                Unjudged::RealTime.into()
            }
            None if !self.has_applied => Unjudged::Vacuous.into(),
            None => Verdict::Holds,
        };
        Finding::new(self.property.name(), verdict)
    }
}

fn output_node<M: DrivenMachine>(seen: &Seen<M>) -> Option<u32> {
    match seen {
        Seen::Told { node, .. } => Some(node.0),
        _ => None,
    }
}

/// Gives each request to another client than those around it. A replay gives all to client 0.
fn number_requests<M: DrivenMachine>(history: &mut [Seen<M>]) {
    let mut number = 0_u8;
    for seen in history {
        if let Seen::Asked { client, .. } = seen {
            *client = number;
            number = number.wrapping_add(1);
        }
    }
}
