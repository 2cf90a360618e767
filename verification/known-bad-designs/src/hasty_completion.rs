//! A trace that is complete as soon as every parent that its spans name has arrived.
//!
//! This rule has a race: a lone root names no parent, so the trace closes with it, and the children that are still in
//! flight are refused. No span says how many children it has; only a quiet period suggests that all have arrived, and
//! even then a late span must be accepted.

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario};
use std::collections::BTreeMap;

/// The property that the design violates.
pub const ALL_ACCEPTED: &str = "every span of the trace is accepted";

const DESCRIPTION: &str = "A trace is taken for complete as soon as every parent that its spans name has arrived. The mistake: a \
     root names no parent, so the trace completes with the root alone, and its child is refused. It sounds like a definition, \
     and is a race. Look at what happens when the root arrives first.";

/// A span and its parent, by their numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Span {
    id: u8,
    parent: Option<u8>,
}

/// One trace, which is declared complete too early.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Hasty {
    spans: BTreeMap<u8, Option<u8>>,
    complete: bool,
}

/// The answer to a sender.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// The span is in the trace.
    Accepted(Span),
    /// The span is refused because the trace is already complete.
    Refused(Span),
}

/// The durable state: the spans, and whether the trace is sealed.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Disk {
    spans: BTreeMap<u8, Option<u8>>,
    complete: bool,
}

/// One durable write.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// A span.
    Span(Span),
    /// The trace is complete.
    TraceComplete,
}

impl Machine for Hasty {
    type Config = ();
    type Command = Span;
    type Message = ();
    type Timer = ();
    type Record = Record;
    type Durable = Disk;
    type Output = Answer;

    fn apply(disk: &mut Disk, record: &Record) {
        match record {
            Record::Span(Span { id, parent }) => {
                disk.spans.insert(*id, *parent);
            }
            Record::TraceComplete => disk.complete = true,
        }
    }

    fn start((): &(), disk: &Disk, _: &mut Effects<Self>) -> Self {
        Hasty {
            spans: disk.spans.clone(),
            complete: disk.complete,
        }
    }

    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        let Event::Command(span) = event else {
            return;
        };
        if self.complete {
            fx.output(Answer::Refused(span));
            return;
        }
        self.spans.insert(span.id, span.parent);
        fx.persist(Record::Span(span));
        fx.output(Answer::Accepted(span));
        let mut parents = self.spans.values().flatten();
        let rooted = self.spans.values().any(Option::is_none);
        if rooted && parents.all(|parent| self.spans.contains_key(parent)) {
            self.complete = true;
            fx.persist(Record::TraceComplete);
        }
    }

    fn backed(_: NodeId, (): &(), _: &Disk) -> bool {
        true
    }
}

/// A root and its child, from two services.
pub fn design() -> Explained<KnownBadDesign<Scenario<Hasty>>> {
    let protocol = Scenario::new(
        "a trace completed once all named parents have arrived",
        1,
        |_, _| (),
    )
    .bounds(Bounds {
        crashes: 0,
        duplications: 0,
        ..Bounds::default()
    })
    .client([Span {
        id: 1,
        parent: None,
    }])
    .client([Span {
        id: 2,
        parent: Some(1),
    }])
    .always(ALL_ACCEPTED, |state| {
        let mut answers = state.clients().outputs();
        !answers.any(|answer| matches!(answer, Answer::Refused(_)))
    });
    Explained {
        configuration: KnownBadDesign {
            protocol,
            breaks: ALL_ACCEPTED,
        },
        description: DESCRIPTION,
    }
}
