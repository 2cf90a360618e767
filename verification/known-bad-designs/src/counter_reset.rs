//! A hybrid logical clock that resets its counter when its own last timestamp was the maximum.
//!
//! The counter is there for events that physical time does not tell apart. It is reset when physical time has moved on,
//! and it is tempting to reset it whenever no *message* was ahead. But if the clock's own last timestamp is the
//! maximum, the next timestamp is then not after it. The rule of Kulkarni et al. 2014 (figure 5) increments the counter
//! instead; [`quorate_clocks::HybridClock`] follows that rule.

use quorate_clocks::{HybridClock, HybridTime};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Explained, KnownBadDesign, Scenario};

/// The property that the design violates.
pub const ONLY_GROWS: &str = "the timestamps of a process only grow";

const DESCRIPTION: &str = "A hybrid logical clock: the physical time, and a counter for events in the same millisecond. The mistake: \
     the counter begins anew whenever no message was ahead, also if physical time stands still (the right rule is in Kulkarni et al., \
     2014, figure 5). Look at the timestamps of a process with two events at the same time.";

/// Ahead of the readings below by more than they differ.
const AHEAD_MAX_MS: u64 = 10;

/// The setup of a process: its peers, and which of the two counter rules it follows.
#[derive(Clone, Debug)]
pub struct Rule {
    others: Vec<NodeId>,
    counts_on: bool,
}

/// A process with a hybrid logical clock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Process {
    /// What its physical clock says, in milliseconds.
    reading_ms: u64,
    /// The timestamps of its events.
    timestamps: Vec<HybridTime>,
}

/// A local event at this reading of the physical clock.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EventAt {
    clock_ms: u64,
}

/// A message with the timestamp of an event at another process.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Happened {
    at: HybridTime,
}

impl Machine for Process {
    type Config = Rule;
    type Command = EventAt;
    type Message = Happened;
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(_: &Rule, (): &(), _: &mut Effects<Self>) -> Self {
        Process::default()
    }

    fn step(&mut self, rule: &Rule, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(EventAt { clock_ms }) => {
                self.reading_ms = clock_ms;
                if let Some(at) = self.happens(rule, None) {
                    for other in &rule.others {
                        fx.send(*other, Happened { at });
                    }
                }
            }
            Event::Receive { message, .. } => {
                self.happens(rule, Some(message.at));
            }
            Event::Timeout(()) => {}
        }
    }

    fn backed(_: NodeId, _: &Happened, (): &()) -> bool {
        true // clocks are in memory, and nobody crashes here
    }
}

impl Process {
    fn happens(&mut self, rule: &Rule, sent: Option<HybridTime>) -> Option<HybridTime> {
        let last = self.timestamps.last().copied().unwrap_or_default();
        let time = if rule.counts_on {
            let mut clock = HybridClock::resume(last, AHEAD_MAX_MS);
            let given = match sent {
                Some(sent) => clock.observe(self.reading_ms, sent),
                None => clock.tick(self.reading_ms),
            };
            given.ok()?
        } else {
            resetting(last, self.reading_ms, sent.unwrap_or_default())
        };
        self.timestamps.push(time);
        Some(time)
    }
}

/// The wrong rule.
fn resetting(last: HybridTime, reading_ms: u64, sent: HybridTime) -> HybridTime {
    let greatest_ms = last.physical_ms().max(reading_ms).max(sent.physical_ms());
    let is_the_messages = greatest_ms > last.physical_ms() && greatest_ms == sent.physical_ms();
    let counter = match is_the_messages {
        true => u64::from(sent.counter()) + 1,
        false => 0,
    };
    HybridTime::from_bits(greatest_ms << 16 | counter)
}

/// Two processes, on whose clocks three readings appear in any order.
pub fn scenario(counts_on: bool) -> Scenario<Process> {
    let name = match counts_on {
        true => "a hybrid clock that keeps its counter",
        false => "a hybrid clock that resets its counter",
    };
    let rule = move |me: NodeId, nodes: &[NodeId]| Rule {
        others: nodes.iter().copied().filter(|node| *node != me).collect(),
        counts_on,
    };
    Scenario::new(name, 2, rule)
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .client([EventAt { clock_ms: 1 }])
        .client([EventAt { clock_ms: 1 }])
        .client([EventAt { clock_ms: 2 }])
        .always(ONLY_GROWS, |state| {
            let goes_back =
                |process: &Process| process.timestamps.windows(2).any(|pair| pair[0] > pair[1]);
            !state.machines().any(goes_back)
        })
        .sometimes("a message is ahead of its receiver's clock", |state| {
            state.machines().any(|process: &Process| {
                let times = &process.timestamps;
                times
                    .last()
                    .is_some_and(|last| last.physical_ms() > process.reading_ms)
            })
        })
}

/// The design that resets the counter.
pub fn design() -> Explained<KnownBadDesign<Scenario<Process>>> {
    Explained {
        configuration: KnownBadDesign {
            protocol: scenario(false),
            breaks: ONLY_GROWS,
        },
        description: DESCRIPTION,
    }
}
