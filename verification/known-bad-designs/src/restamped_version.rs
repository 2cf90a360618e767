//! Regions that replicate traces, and store a received trace through the path of local writes.
//!
//! That path counts the write in the trace's version vector and queues the trace for the other regions. The vector is
//! then later than the sender's, so the sender accepts the trace as an update, counts it, and sends it back. A receiver
//! must merge the vectors without counting a write of its own.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario, State, ensure};
use std::collections::BTreeSet;

/// The safety property that the design violates.
pub const NO_ECHO: &str = "a region does not send an unchanged trace again";

/// The liveness property that the design violates.
pub const TRAFFIC_STOPS: &str = "the traffic between the regions stops";

const DESCRIPTION: &str = "Two regions replicate traces with version vectors. The mistake: a region stamps a received \
     version as its own write, so the version is new to its sender. Look at how the same spans return with a larger vector; \
     every further hop does the same, so they circulate for ever.";

/// A span that a client sends to a region.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Span(&'static str);

/// A version of the trace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Trace {
    /// The number of writes of each region.
    vector: [usize; 2],
    spans: BTreeSet<Span>,
}

/// A region, which stores one trace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Region(Trace);

impl Region {
    /// Counts a write of this region, and replicates the trace.
    fn write(&mut self, me: NodeId, fx: &mut Effects<Self>) {
        self.0.vector[me.0 as usize - 1] += 1;
        fx.send(NodeId(3 - me.0), self.0.clone());
    }
}

impl Machine for Region {
    /// The region, and whether it stamps received versions.
    type Config = (NodeId, bool);
    type Command = Span;
    type Message = Trace;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(_: &Self::Config, (): &(), _: &mut Effects<Self>) -> Self {
        Region::default()
    }

    fn step(&mut self, &(me, stamps): &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(span) => {
                self.0.spans.insert(span);
                self.write(me, fx);
            }
            Event::Receive { message, .. } => {
                let merged = [0, 1].map(|at| self.0.vector[at].max(message.vector[at]));
                if merged != self.0.vector {
                    self.0.vector = merged;
                    self.0.spans.extend(message.spans);
                    if stamps {
                        self.write(me, fx);
                    }
                }
            }
            Event::Timeout(()) => {}
        }
    }

    fn backed(_: NodeId, _: &Trace, (): &()) -> bool {
        true
    }
}

/// Two regions, of which one receives a span. `stamps` selects the known-bad design.
pub fn scenario(stamps: bool) -> Scenario<Region> {
    let name = match stamps {
        true => "a region that stamps a received trace as its own write",
        false => "regions that merge version vectors",
    };
    Scenario::<Region>::new(name, 2, move |me, _| (me, stamps))
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .client([Span("root")])
        .always_because(NO_ECHO, |state| {
            // A region sends the trace once for each write that it counts.
            state.machines().try_for_each(|Region(trace)| {
                let sent = trace.vector[0].max(trace.vector[1]);
                ensure(sent <= trace.spans.len(), || {
                    format!("{:?} was sent {sent} times by one region", trace.spans)
                })
            })
        })
        .sometimes("both regions have the trace", |state| {
            state.machines().all(|region| !region.0.spans.is_empty())
        })
        .eventually_always(TRAFFIC_STOPS, |state| state.network().len() == 0)
        .with_liveness(|liveness| {
            liveness.modulo("the writes that both regions have counted", |_, state| {
                without_common_writes(state)
            })
        })
}

/// Returns the state with all vectors relative to the writes that both regions have. Regions only compare vectors, so
/// this keeps their behaviour, and the endless exchange becomes a cycle.
fn without_common_writes(state: &State<Scenario<Region>>) -> impl std::hash::Hash + use<> {
    let stored = || state.machines().map(|region| (None, &region.0));
    let common = [0, 1].map(|at| stored().map(|(_, trace)| trace.vector[at]).min());
    let sent = state.network().map(|sent| (Some(sent.to), &sent.message));
    let relative = stored().chain(sent).map(|(to, trace)| {
        let vector = [0, 1].map(|at| trace.vector[at].saturating_sub(common[at].unwrap_or(0)));
        (to, vector, trace.spans.clone())
    });
    (Vec::from_iter(relative), state.clients().clone())
}

/// The design that stamps received versions.
pub fn design() -> Explained<KnownBadDesign<Scenario<Region>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(true),
            breaks: NO_ECHO,
        },
        description: DESCRIPTION,
    }
}
