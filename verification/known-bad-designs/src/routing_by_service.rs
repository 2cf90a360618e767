//! Collectors that divide spans among themselves by service.
//!
//! Partitioning by service suits a storage layout, since most searches name a service. For assembly it is wrong: a
//! trace crosses services, so each collector sees a part, and takes a sampling decision of its own. The same happens
//! with a partitioning by time. Only a function of the trace id brings all spans of a trace to one owner.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario, ensure};
use std::collections::BTreeMap;

/// The property that the design violates.
pub const ONE_DECISION: &str = "a revision of a trace has one sampling decision";

const DESCRIPTION: &str = "Spans are routed to collectors by their service, and each collector keeps the traces that have an \
     error. The mistake: a trace crosses services, so two collectors each decide on a part of it. Look at how one drops the \
     root while the other keeps its failed child.";

const COLLECTORS: u32 = 2;

/// The field of a span that chooses its collector.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Key {
    /// The service: the known-bad design.
    Service,
    /// The trace id.
    Trace,
}

/// A span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Span {
    trace: u32,
    service: u32,
    is_error: bool,
}

/// The timer that fires when a trace has had no new span for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Quiet(u32);

/// A sampling decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Decision {
    trace: u32,
    revision: u8,
    is_kept: bool,
}

/// A collector. For each trace it has the number of its latest revision, and whether it has seen an error.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Collector {
    traces: BTreeMap<u32, Decision>,
}

impl Machine for Collector {
    type Config = Key;
    type Command = Span;
    type Message = Span;
    type Timer = Quiet;
    type Record = ();
    type Durable = ();
    type Output = Decision;

    fn apply((): &mut (), (): &()) {}

    fn start(_: &Key, (): &(), _: &mut Effects<Self>) -> Self {
        Collector::default()
    }

    fn step(&mut self, key: &Key, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(span) => {
                let hash = match key {
                    Key::Service => span.service,
                    Key::Trace => span.trace,
                };
                fx.send(NodeId(hash % COLLECTORS + 1), span);
            }
            Event::Receive { message: span, .. } => {
                let decision = self.traces.entry(span.trace).or_insert(Decision {
                    trace: span.trace,
                    revision: 0,
                    is_kept: false,
                });
                decision.is_kept |= span.is_error;
                fx.arm(Quiet(span.trace), 5..=5);
            }
            Event::Timeout(Quiet(trace)) => {
                if let Some(decision) = self.traces.get_mut(&trace) {
                    decision.revision += 1;
                    fx.output(*decision);
                }
            }
        }
    }

    fn backed(_: NodeId, _: &Span, (): &()) -> bool {
        true
    }
}

/// A root in one service and its failed child in another, each sent to any collector.
pub fn scenario(key: Key) -> Scenario<Collector> {
    let name = match key {
        Key::Service => "spans routed by service",
        Key::Trace => "spans routed by trace id",
    };
    let span = |service, is_error| Span {
        trace: 7,
        service,
        is_error,
    };
    Scenario::<Collector>::new(name, COLLECTORS, move |_, _| key)
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .client([span(0, false)])
        .client([span(1, true)])
        .always_because(ONE_DECISION, |state| {
            let decisions = || state.clients().outputs();
            decisions().try_for_each(|one| {
                let mut same =
                    decisions().filter(|it| (it.trace, it.revision) == (one.trace, one.revision));
                ensure(same.all(|other| other == one), || {
                    format!("revision {} is both kept and dropped", one.revision)
                })
            })
        })
        .sometimes("two decisions are taken", |state| {
            state.clients().outputs().count() > 1
        })
}

/// The design that routes by service.
pub fn design() -> Explained<KnownBadDesign<Scenario<Collector>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(Key::Service),
            breaks: ONE_DECISION,
        },
        description: DESCRIPTION,
    }
}
