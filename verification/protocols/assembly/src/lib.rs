//! Trace assembly, checked.
//!
//! One node runs [`quorate_assembly::machine::Assembler`], around the same lifecycle and judgement as production.
//! Senders offer spans in any order, some of them twice, at any moment of a trace's lifecycle; quiet windows and
//! deadlines end at any moment, traces are evicted, and the node crashes with part of its writes not yet on disk.
//!
//! The properties are stated on the disk, by definitions that know nothing of lifecycles
//! ([`quorate_assembly::invariants`]), and on the answers to senders.
//!
//! Some configurations exist for one mutant. `complete-without-a-root` needs spans that refer to each other, because otherwise
//! the topmost span refers to a missing parent. `two-seals-of-a-trace-in-flight` needs the eviction of a trace during its seal.
//!
//! Two changes look like bugs but are safe, and so have no patches:
//!
//! - A trace is sealed although spans have arrived between its becoming due and its judgement. The trace was quiet when it
//!   became due, and the new spans form the next revision.
//! - A span enters its trace before it is in the log. Records become durable in order, so its revision is never durable
//!   before the span, and the sender is acknowledged later.

mod clients;
#[cfg(all(feature = "entry", not(test)))]
mod entry;
mod limits;
mod properties;
mod scopes;
pub mod simulation;

pub use clients::Senders;
#[cfg(all(feature = "entry", not(test)))]
pub use entry::ENTRY;
pub use limits::Limits;
pub use scopes::scope;

use limits::bounds;
use quorate_assembly::invariants;
use quorate_assembly::machine::{Assembler, Command, NodeConfig, Offered, Output};
use quorate_machine::{NodeId, Ticks};
use quorate_model::{
    Bound, Bounds, Fairness, Liveness, Node, Pattern, Property, Protocol, Request, State, Up,
};
use quorate_trace::{SpanId, SpanKey, TraceId};

const NODE: NodeId = NodeId(1);

/// A model of assembly: the spans that exist, and bounds.
pub struct AssemblyModel {
    name: String,
    config: NodeConfig,
    /// In the order in which [`Senders`] counts them.
    spans: Vec<Offered>,
    limits: Limits,
    bounds: Bounds,
}

impl AssemblyModel {
    /// A model with these limits.
    pub fn new(name: impl Into<String>, limits: Limits) -> Self {
        AssemblyModel {
            name: name.into(),
            config: NodeConfig {
                id: NODE,
                quiet: 1..=1,
                deadline: 1..=1,
            },
            bounds: bounds(&limits),
            spans: spans(&limits).collect(),
            limits,
        }
    }

    /// Sets the lengths of quiet windows and deadlines, for engines in which time passes.
    #[must_use]
    pub fn with_ticks(mut self, quiet: Ticks, deadline: Ticks) -> Self {
        self.config = NodeConfig {
            id: NODE,
            quiet,
            deadline,
        };
        self
    }
}

fn spans(limits: &Limits) -> impl Iterator<Item = Offered> {
    limits.spans.iter().filter_map(|&(trace, span, parent)| {
        Some(Offered {
            trace: TraceId::new([trace; 16])?,
            span: SpanKey {
                id: span_id(span % 10)?,
                content: u64::from(span / 10),
            },
            parent: span_id(parent),
        })
    })
}

fn span_id(number: u8) -> Option<SpanId> {
    SpanId::new([0, 0, 0, 0, 0, 0, 0, number])
}

/// No trace stays open for ever.
pub const SEALED: &str = "an open trace is sealed";

/// A span is eventually accepted if its sender keeps retrying.
pub const ACCEPTED: &str = "an offered span is accepted";

/// The node, if it is up.
fn running(state: &State<AssemblyModel>) -> Option<&Up<Assembler>> {
    state.nodes().find_map(Node::up)
}

impl Protocol for AssemblyModel {
    type Machine = Assembler;
    type Clients = Senders;

    fn name(&self) -> &str {
        &self.name
    }

    fn nodes(&self) -> &[NodeId] {
        &[NODE]
    }

    fn config(&self, _: NodeId) -> &NodeConfig {
        &self.config
    }

    fn bounds(&self) -> &Bounds {
        &self.bounds
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let limits = &mut self.limits;
        let is_set = match name {
            "crashes" => Bound::assign(&mut limits.crashes, limit),
            "spans offered again" => Bound::assign(&mut limits.duplicates, limit),
            "evictions" => Bound::assign(&mut limits.evictions, limit),
            _ => false,
        };
        self.bounds = bounds(limits);
        is_set
    }

    fn is_consumed(&self, _: &State<Self>, _: &quorate_model::Envelope<Self::Machine>) -> bool {
        false
    }

    fn clients(&self) -> Senders {
        Senders {
            offered: vec![0; self.limits.spans.len()],
            accepted: vec![0; self.limits.spans.len()],
            evictions: 0,
        }
    }

    fn requests(&self, state: &State<Self>, out: &mut Vec<Request<Assembler>>) {
        let Some(up) = running(state) else {
            return;
        };
        let senders = state.clients();
        let request = |command| Request {
            client: 0,
            node: NODE,
            command,
        };
        let again = senders.offered.iter().map(|times| times.saturating_sub(1));
        let again: usize = again.map(usize::from).sum();
        let may_repeat = again < self.limits.duplicates.into();
        let mut waiting = 0;
        for (at, span) in self.spans.iter().enumerate() {
            let is_new = senders.offered[at] == 0;
            let waits = senders.accepted[at] == 0;
            waiting += usize::from(waits);
            let is_due = waits && waiting <= self.limits.at_once;
            if is_due && (is_new || self.limits.insists) || !is_new && may_repeat {
                out.push(request(Command::Offer(*span)));
            }
        }
        if senders.evictions < self.limits.evictions {
            let open = up.machine.traces();
            out.extend(open.map(|trace| request(Command::Evict(trace))));
        }
    }

    fn requested(&self, senders: &mut Senders, request: &Request<Assembler>) {
        match &request.command {
            Command::Offer(span) => {
                if let Some(at) = self.position(span) {
                    senders.offered[at] = senders.offered[at].saturating_add(1);
                }
            }
            Command::Evict(_) => senders.evictions += 1,
        }
    }

    fn output(&self, senders: &mut Senders, _: NodeId, output: &Output) {
        let Output::Accepted(span) = output;
        if let Some(at) = self.position(span) {
            senders.accepted[at] = senders.accepted[at].saturating_add(1);
        }
    }

    fn stepped(
        &self,
        _: &Senders,
        _: NodeId,
        before: &Assembler,
        after: &Assembler,
    ) -> Result<Option<Senders>, &'static str> {
        invariants::step(before, after).map_err(properties::broken_by)?;
        Ok(None)
    }

    fn step_properties(&self) -> Vec<&'static str> {
        properties::OF_STEPS.to_vec()
    }

    fn properties(&self) -> Vec<Property<Self>> {
        let mut all = properties::safety();
        all.extend(properties::reachable(&self.limits));
        all
    }

    /// An open trace waits only for its timers and the disk, since senders eventually stop. Acceptance of a span is
    /// guaranteed only to senders that keep retrying.
    fn liveness(&self) -> Liveness<Self> {
        let open = |state: &State<Self>| {
            let up = running(state);
            up.map(|up| up.machine.traces().next().is_some())
        };
        let promises = Liveness::default().losses(0);
        let promises = match self.limits.insists {
            true => promises.eventually(ACCEPTED, |state: &State<Self>, _| {
                let mut accepted = state.clients().accepted.iter();
                accepted.all(|times| *times > 0)
            }),
            false => promises,
        };
        promises
            .leads_to(
                SEALED,
                move |state, _| open(state) == Some(true),
                move |state, _| open(state) == Some(false),
            )
            .without(
                "timers that fire",
                SEALED,
                Pattern::timers(),
                Fairness::None,
            )
    }

    fn about(&self) -> String {
        "Senders offer the spans of traces to one node, which stores a trace when all of it has come, or when it has waited long enough.".to_owned()
    }

    /// The id of a trace repeats its number in every byte.
    fn spellings(&self) -> Vec<(String, String)> {
        let words = |trace: u8| (format!("{trace:02x}").repeat(16), format!("trace {trace}"));
        (1..=9).map(words).collect()
    }

    fn label(&self, request: &Request<Assembler>) -> String {
        match &request.command {
            Command::Offer(Offered {
                trace,
                span,
                parent,
            }) => {
                let child = match parent {
                    Some(parent) => format!("child of {}", last(parent.bytes())),
                    None => "a root".to_owned(),
                };
                let (trace, content) = (last(trace.bytes()), span.content);
                let span = last(span.id.bytes());
                match content {
                    0 => format!("offers span {span} of trace {trace}, {child}"),
                    _ => format!("offers another span {span} of trace {trace}, {child}"),
                }
            }
            Command::Evict(trace) => format!("evicts trace {}", last(trace.bytes())),
        }
    }
}

fn last(bytes: &[u8]) -> u8 {
    bytes.last().copied().unwrap_or_default()
}
