//! An observer: a copy of a replicated state that follows the committed log, and takes no part in consensus.
//!
//! ```text
//! observer                                     source (any member)
//!    │ ── Pull { after: 7 } ─────────────────────► │
//!    │ ◄─ Entries { after: 7, [8, 9] } ─────────── │   if its log still has entry 8
//!    │ ◄─ Part 0 of the snapshot at 20 ─────────── │   otherwise
//! ```
//!
//! The [`Observer`] asks one member at a time, and turns to the next when that one makes no progress. A member answers
//! with [`Source::answer`], which only reads. Members keep nothing about observers and never wait for them, so an
//! observer cannot affect a quorum. Committed entries are the same on all members, whichever protocol has chosen them.
//!
//! An observer is not a member. The alternative is a roster entry without a vote, which founding, restores, readiness, upgrades
//! and every majority would have to skip. It would also need a change of members, which only Raft has. The cost of this design
//! is that members do not list their observers, and keep no log for them.
//!
//! # Guarantees
//!
//! - The observer's state is the result of a prefix of the committed log.
//! - That prefix never shrinks while the observer runs. The observer stores nothing, so it starts again with no entries.
//! - The observer catches up as long as one of its sources has the entries and answers in time.
//!
//! `tests/model` checks these properties.
//!
//! The model has two members that commit, take snapshots, crash or are cut off, on a network that delays, loses and duplicates
//! messages. It also checks that the parts of different snapshots are never mixed. It replaces consensus by its guarantee of
//! one committed log, and has no TLA+ specification. Linearizable reads and forwarded commands are only tested, on clusters.

#![warn(missing_docs)]

mod source;

pub use source::Source;

use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_replicated::{
    Index, Output, Part, Payload, Position, Replicated, Snapshot, StateMachine, Term, versions,
};

/// The configuration of an observer.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config<S> {
    /// The state before the first command, the same as on the members.
    pub genesis: S,
    /// The member to ask first.
    pub first_source: NodeId,
    /// The members to ask in turn.
    pub sources: Vec<NodeId>,
    /// The time without a useful answer after which the observer asks the next source.
    pub timeout_ticks: u32,
}

impl<S> Config<S> {
    /// A configuration with these fields.
    pub fn new(genesis: S, first_source: NodeId, sources: Vec<NodeId>, timeout_ticks: u32) -> Self {
        Config {
            genesis,
            first_source,
            sources,
            timeout_ticks,
        }
    }
}

/// An observer's request for what follows its state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Pull {
    /// The last entry that the observer has applied.
    pub after: Index,
    /// The snapshot that the observer is receiving from this source, and the number of the part that it needs next.
    pub resume: Option<(Position, u64)>,
}

/// A message between an observer and a source. `C` is the application's command.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message<C> {
    /// The observer's request.
    Pull(Pull),
    /// Consecutive committed entries. Without any, the source has nothing new.
    Entries {
        /// The index before the first entry.
        after: Index,
        /// The entries.
        payloads: Vec<Payload<C>>,
    },
    /// A part of the source's snapshot.
    Part(Part),
}

/// Replaces the members that the observer asks, after the membership has changed.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct SetSources(pub Vec<NodeId>);

/// The observer's only timer: the source has not answered usefully in time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Silence;

/// The observer's state machine. Its outputs are [`Output::Opened`], [`Output::Applied`], [`Output::Installed`] and
/// [`Output::Unreadable`], with the same meaning as on a member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Observer<S: StateMachine> {
    replicated: Replicated<S>,
    applied: Index,
    sources: Vec<NodeId>,
    source: NodeId,
    /// The parts received from `source` so far.
    incoming: Option<Snapshot>,
}

impl<S: StateMachine> Observer<S> {
    /// The replicated state as of [`Observer::applied`].
    pub fn replicated(&self) -> &Replicated<S> {
        &self.replicated
    }

    /// The last entry that the state reflects.
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The member that the observer is asking.
    pub fn source(&self) -> NodeId {
        self.source
    }

    fn pull(&self, config: &Config<S>, fx: &mut Effects<Self>) {
        let incoming = self.incoming.as_ref();
        let pull = Pull {
            after: self.applied,
            resume: incoming.map(|snapshot| (snapshot.at, snapshot.parts.len() as u64)),
        };
        fx.send(self.source, Message::Pull(pull));
        fx.arm(Silence, config.timeout_ticks..=config.timeout_ticks);
    }

    /// Returns whether the entries answer the latest request, and this program can execute them.
    fn on_entries(
        &mut self,
        after: Index,
        payloads: &[Payload<S::Command>],
        fx: &mut Effects<Self>,
    ) -> bool {
        if after != self.applied {
            return false;
        }
        self.incoming = None;
        for payload in payloads {
            // The index must not pass the change, or reads would take the old state for the current one.
            if versions::in_payloads([payload]) > S::version() {
                let (term, index) = (Term(0), self.applied.next());
                let at = Position { term, index };
                fx.output(Output::Unreadable { at });
                return false;
            }
            self.applied = self.applied.next();
            if let Some(output) = self.replicated.execute(self.applied, payload) {
                fx.output(output);
            }
        }
        true
    }

    /// Returns whether the part was of use.
    fn on_part(&mut self, part: &Part, fx: &mut Effects<Self>) -> bool {
        // A late answer can bring a snapshot that entries have overtaken.
        if part.at.index <= self.applied {
            return false;
        }
        let (at, parts) = (part.at, Vec::new());
        // The source starts again with part 0 when it has replaced its snapshot.
        if part.number == 0 && self.incoming.as_ref().is_none_or(|old| old.at != at) {
            self.incoming = Some(Snapshot { at, parts });
        }
        if !self.incoming.as_mut().is_some_and(|it| it.add(part)) {
            return false;
        }
        match self.incoming.take_if(|_| part.last) {
            Some(snapshot) => self.install(&snapshot, fx),
            None => true,
        }
    }

    fn install(&mut self, snapshot: &Snapshot, fx: &mut Effects<Self>) -> bool {
        let at = snapshot.at;
        let Some(replicated) = Replicated::load(&snapshot.parts) else {
            fx.output(Output::Unreadable { at });
            return false;
        };
        let applied = replicated.latest();
        (self.replicated, self.applied) = (replicated, at.index);
        fx.output(Output::Installed { at, applied });
        true
    }

    fn switch_source(&mut self) {
        let current = self.sources.iter().position(|id| *id == self.source);
        let next = current.and_then(|current| self.sources.get(current + 1));
        let next = *next.or(self.sources.first()).unwrap_or(&self.source);
        if next != self.source {
            // Two members may split the same state into different parts.
            (self.source, self.incoming) = (next, None);
        }
    }
}

impl<S: StateMachine> Machine for Observer<S> {
    type Config = Config<S>;
    type Command = SetSources;
    type Message = Message<S::Command>;
    type Timer = Silence;
    type Record = ();
    type Durable = ();
    type Output = Output<S>;

    fn apply((): &mut (), (): &()) {}

    fn start(config: &Config<S>, (): &(), fx: &mut Effects<Self>) -> Self {
        let observer = Observer {
            replicated: Replicated::new(config.genesis.clone()),
            applied: Index(0),
            sources: config.sources.clone(),
            source: config.first_source,
            incoming: None,
        };
        observer.pull(config, fx);
        observer
    }

    fn step(&mut self, config: &Config<S>, event: Event<Self>, fx: &mut Effects<Self>) {
        let pulls_again = match event {
            // The current source is kept until it fails, which a removed member does.
            Event::Command(SetSources(sources)) => {
                self.sources = sources;
                false
            }
            Event::Receive { from, .. } if from != self.source => false,
            Event::Receive { message, .. } => match message {
                Message::Entries { after, payloads } => self.on_entries(after, &payloads, fx),
                Message::Part(part) => self.on_part(&part, fx),
                Message::Pull(_) => false,
            },
            Event::Timeout(Silence) => {
                self.switch_source();
                true
            }
        };
        if pulls_again {
            self.pull(config, fx);
        }
    }

    /// An observer promises nothing.
    fn backed(_: NodeId, _: &Self::Message, (): &()) -> bool {
        true
    }
}
