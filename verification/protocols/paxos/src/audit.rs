//! A wrapper around [`quorate_paxos::Paxos`] that checks each step against the promises of the crate's documentation.
//!
//! The audit sees only what the driver sees: events, records, messages, outputs and timers. From these it derives which keys
//! the node stores and which requests wait, and so what the node owes in each step. The machine's accessors are compared
//! with that history, and never decide what is expected.
//!
//! For a correct machine, the audit's memory is a function of the machine's state, so it adds no states to a search.

mod history;
mod proposer;
mod step;

use crate::{Key, Member, PaxosModel};
use history::History;
use quorate_machine::{Effects, Event, Machine, NodeId, Outline, Remains, Repair};
use quorate_model::{Property, State};
use quorate_paxos::{Command, Config, Durable, Message, Output, Record, Timer};
use std::convert::identity;
use std::fmt;
use std::hash::Hasher;
use step::Step;

const ANSWERS: &str = "a request is answered once, as soon as its result is known";
const REFUSALS: &str = "a request is refused exactly for the documented reasons";
const LEARNED: &str = "a node reports each decision that it learns once";
const KEYS_MAX: &str = "a node at keys_max stores no further key";
const RELEASED: &str = "a release is stored, and ends all writes for its keys";
const REPLIES: &str = "an acceptor replies according to its records";
const BALLOTS: &str = "a new ballot exceeds every known round";
const REQUESTS: &str = "a proposer sends to exactly the peers that have not answered";
const TIMERS: &str = "only attempts have timers, with the configured durations";
const STRANGERS: &str = "messages from non-members are ignored";
const ACCESSORS: &str = "the accessors agree with the node's inputs and effects";

/// Returns one invariant for each promise that the audit checks.
pub(crate) fn properties() -> impl Iterator<Item = Property<PaxosModel>> {
    let names = [
        ANSWERS, REFUSALS, LEARNED, KEYS_MAX, RELEASED, REPLIES, BALLOTS, REQUESTS, TIMERS,
        STRANGERS, ACCESSORS,
    ];
    names.into_iter().map(|name| {
        Property::always_because(name, move |state: &State<PaxosModel>, _| {
            let mut violations = state.machines().filter_map(|node| node.violation.as_ref());
            let violation = violations.find(|violation| violation.property == name);
            violation.map_or(Ok(()), |violation| Err(violation.reason.clone()))
        })
    })
}

/// A broken promise.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Violation {
    property: &'static str,
    reason: String,
}

type Checked = Result<(), Violation>;

fn require(property: &'static str, holds: bool, reason: impl FnOnce() -> String) -> Checked {
    quorate_model::ensure(holds, reason).map_err(|reason| Violation { property, reason })
}

fn require_equal<T: PartialEq + fmt::Debug>(
    property: &'static str,
    actual: &T,
    expected: &T,
) -> Checked {
    require(property, actual == expected, || {
        format!("expected {expected:?}, but found {actual:?}")
    })
}

/// The configuration of an [`Audited`] node.
pub struct NodeConfig {
    pub(crate) paxos: Config,
    /// If false, the wrapper only forwards calls.
    pub(crate) is_audited: bool,
}

/// A Paxos node and its audit. It behaves and prints exactly as the node does.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Audited {
    paxos: Member,
    /// `None` if the node is not audited, and after a violation.
    history: Option<History>,
    violation: Option<Violation>,
}

impl Audited {
    /// The production machine.
    pub fn paxos(&self) -> &Member {
        &self.paxos
    }

    fn note(&mut self, config: &Config, checked: Checked) {
        if let Err(mut violation) = checked {
            violation.reason = format!("{}: {}", config.id, violation.reason);
            (self.history, self.violation) = (None, Some(violation));
        }
    }
}

/// Returns the production machines of the running nodes.
pub(crate) fn running(state: &State<PaxosModel>) -> impl Iterator<Item = &Member> {
    state.machines().map(Audited::paxos)
}

/// Returns the ids of the requests that an audited running node has received since it started, and has not answered.
pub(crate) fn unanswered(state: &State<PaxosModel>) -> impl Iterator<Item = u64> {
    let histories = state.machines().flat_map(|node| &node.history);
    histories.flat_map(History::unanswered)
}

impl fmt::Debug for Audited {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.paxos.fmt(f)
    }
}

impl Machine for Audited {
    type Config = NodeConfig;
    type Command = Command<Key, u8>;
    type Message = Message<Key, u8>;
    type Timer = Timer;
    type Record = Record<Key, u8>;
    type Durable = Durable<Key, u8>;
    type Output = Output<Key, u8>;

    fn start(config: &NodeConfig, durable: &Self::Durable, fx: &mut Effects<Self>) -> Self {
        let mut effects = Effects::new();
        let mut node = Audited {
            paxos: Member::start(&config.paxos, durable, &mut effects),
            history: config.is_audited.then(|| History::new(durable)),
            violation: None,
        };
        if let Some(history) = &node.history {
            let checked = history.check_start(&effects, &node.paxos);
            node.note(&config.paxos, checked);
        }
        fx.enclose_transparently(&mut effects, identity, identity, identity, identity);
        node
    }

    fn step(&mut self, config: &NodeConfig, event: Event<Self>, fx: &mut Effects<Self>) {
        let event = match event {
            Event::Command(command) => Event::Command(command),
            Event::Receive { from, message } => Event::Receive { from, message },
            Event::Timeout(timer) => Event::Timeout(timer),
        };
        let (config, mut effects) = (&config.paxos, Effects::new());
        self.paxos.step(config, event.clone(), &mut effects);
        if let Some(history) = &mut self.history {
            let step = Step {
                config,
                event: &event,
                effects: &effects,
            };
            let checked = history.follow(&step, &self.paxos);
            self.note(config, checked);
        }
        fx.enclose_transparently(&mut effects, identity, identity, identity, identity);
    }

    fn apply(durable: &mut Self::Durable, record: &Self::Record) {
        Member::apply(durable, record);
    }

    fn hash_retransmitted(message: &Self::Message, hasher: &mut impl Hasher) -> bool {
        Member::hash_retransmitted(message, hasher)
    }

    fn backed(to: NodeId, message: &Self::Message, sender: &Self::Durable) -> bool {
        Member::backed(to, message, sender)
    }

    fn compact(&self, config: &NodeConfig, last: Option<&Self::Record>) -> Vec<Self::Record> {
        self.paxos.compact(&config.paxos, last)
    }

    fn restore(
        config: &NodeConfig,
        durable: &Self::Durable,
        peer: &Self::Durable,
    ) -> Option<Vec<Self::Record>> {
        Member::restore(&config.paxos, durable, peer)
    }

    fn outline(&self) -> Option<Outline> {
        self.paxos.outline()
    }

    fn repair(
        config: &NodeConfig,
        own: Remains<'_, Self::Record>,
        peers: Vec<Remains<'_, Self::Record>>,
    ) -> Repair<Self::Record> {
        Member::repair(&config.paxos, own, peers)
    }
}
