//! A stateright actor as a machine.

mod config;
mod types;

pub use config::ActorConfig;
pub use types::{ActorTimer, ClientMessage, PeerMessage, Saved};

use self::types::Due;
use crate::{Traffic, fixed_hash};
use quorate_machine::{Effects, Event, Machine, NodeId, Ticks};
use stateright::actor::{Actor, Command, Envelope, Id, Out, is_no_op};
use std::borrow::Cow;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};

/// The delay of each option of a random choice. The first option whose timer fires is chosen.
const CHOICE_TICKS: Ticks = 1..=16;

/// An actor that can be a machine: its types can be shared between threads, and its timers are `Copy`.
pub trait SharedActor:
    Actor<
        Msg: Send + Sync,
        State: Send + Sync,
        Timer: Copy + Send + Sync,
        Storage: Send + Sync,
        Random: Send + Sync,
    > + Send
    + Sync
    + 'static
{
}

impl<A> SharedActor for A where
    A: Actor<
            Msg: Send + Sync,
            State: Send + Sync,
            Timer: Copy + Send + Sync,
            Storage: Send + Sync,
            Random: Send + Sync,
        > + Send
        + Sync
        + 'static
{
}

/// The stateright actor `A` as a [`Machine`], which Quorate can check, simulate and run on a node.
///
/// | the actor | the machine |
/// |---|---|
/// | exchanges a message with an id of [`ActorConfig`]'s nodes | exchanges a [`PeerMessage`] with that node |
/// | exchanges a message with any other id | takes a command or makes an output, both a [`ClientMessage`] |
/// | calls `save` | persists a record; all messages of that handler and of later ones wait until it is durable |
/// | sets a timer | arms a timer, rounded up to whole ticks |
/// | sends a message to itself | arms a timer of zero ticks, so a checker tries every order |
/// | calls `choose_random` | arms a timer for each option; the first one to fire cancels the others |
///
/// A running node therefore delays a random choice by up to 16 ticks, and earlier options win ties. An actor that does
/// not call `save` restarts without memory.
///
/// To run on a node, the actor's `Msg`, `Timer` and `Storage` need serde's `Serialize` and `Deserialize`.
pub struct FromActor<A: Actor> {
    state: A::State,
    /// The argument of the latest `save`, which replaces all earlier records when the log is compacted.
    saved: Option<A::Storage>,
    /// The open random choices, sorted by key.
    choices: Vec<(String, Vec<A::Random>)>,
    /// Undelivered messages of the actor to itself: sorted by hash, or oldest first if their order is kept.
    own: Vec<A::Msg>,
}

/// Converts a message that the actor receives or sends into an output of the machine `M`, if `M` reports it.
pub(crate) type Report<A, M> =
    fn(&ActorConfig<A>, Traffic<&<A as Actor>::Msg>) -> Option<<M as Machine>::Output>;

/// A machine that differs from [`FromActor`] only in its commands and outputs.
pub(crate) trait Wraps<A: SharedActor>:
    Machine<Message = PeerMessage<A::Msg>, Timer = ActorTimer<A::Timer>, Record = Saved<A::Storage>>
{
    const REPORT: Report<A, Self>;
}

impl<A: Actor> FromActor<A> {
    /// The actor's state.
    pub fn state(&self) -> &A::State {
        &self.state
    }

    /// The random choices that are not made yet, by key.
    pub fn choices(&self) -> &[(String, Vec<A::Random>)] {
        &self.choices
    }

    /// The messages that the actor has sent to itself and not received yet.
    pub fn own_messages(&self) -> &[A::Msg] {
        &self.own
    }
}

impl<A: SharedActor> FromActor<A> {
    pub(crate) fn begin<M: Wraps<A>>(
        config: &ActorConfig<A>,
        durable: &Option<Saved<A::Storage>>,
        fx: &mut Effects<M>,
    ) -> Self {
        let saved = durable.clone().map(Saved::into_inner);
        let mut out = Out::new();
        let mut machine = FromActor {
            state: config.actor().on_start(config.id(), &saved, &mut out),
            saved,
            choices: Vec::new(),
            own: Vec::new(),
        };
        machine.persist(&out, fx);
        machine.send_and_arm(config, out, fx);
        machine
    }

    pub(crate) fn receive<M: Wraps<A>>(
        &mut self,
        config: &ActorConfig<A>,
        src: Id,
        msg: A::Msg,
        fx: &mut Effects<M>,
    ) {
        let dst = config.id();
        let report = M::REPORT(
            config,
            Traffic::Received(Envelope {
                src,
                dst,
                msg: &msg,
            }),
        );
        self.handle(config, report, fx, |state, out| {
            config.actor().on_msg(dst, state, src, msg, out);
        });
    }

    pub(crate) fn expire<M: Wraps<A>>(
        &mut self,
        config: &ActorConfig<A>,
        timer: ActorTimer<A::Timer>,
        fx: &mut Effects<M>,
    ) {
        let (actor, id) = (config.actor(), config.id());
        match timer.0 {
            Due::Timer(timer) => self.handle(config, None, fx, |state, out| {
                actor.on_timeout(id, state, &timer, out);
            }),
            Due::Choice { key, option } => {
                let mut options = self.withdraw_choice(key, fx).into_iter();
                if let Some(random) = options.nth(option as usize) {
                    self.handle(config, None, fx, |state, out| {
                        actor.on_random(id, state, &random, out);
                    });
                }
            }
            Due::OwnMessage(hash) => {
                let has_hash = |message: &A::Msg| fixed_hash(message) == hash;
                if let Some(place) = self.own.iter().position(has_hash) {
                    let message = self.own.remove(place);
                    let next = match config.is_ordered {
                        true => self.own.first(),
                        false => self.own.iter().find(|message| has_hash(message)),
                    };
                    if let Some(next) = next {
                        fx.arm(ActorTimer(Due::OwnMessage(fixed_hash(next))), 0..=0);
                    }
                    self.receive(config, id, message, fx);
                }
            }
        }
    }

    /// Runs one of the actor's handlers. `report` is output only if the handler does something, because `ActorModel`
    /// records no other delivery in its history, except on an ordered network.
    fn handle<M: Wraps<A>>(
        &mut self,
        config: &ActorConfig<A>,
        report: Option<M::Output>,
        fx: &mut Effects<M>,
        handler: impl FnOnce(&mut Cow<A::State>, &mut Out<A>),
    ) {
        let (mut state, mut out) = (Cow::Borrowed(&self.state), Out::new());
        handler(&mut state, &mut out);
        if is_no_op(&state, &out) && !config.is_ordered {
            return;
        }
        if let Cow::Owned(state) = state {
            self.state = state;
        }
        self.persist(&out, fx);
        if let Some(report) = report {
            fx.output(report);
        }
        self.send_and_arm(config, out, fx);
    }

    /// Persists the handler's last `save`. It must precede all sends of the handler, also those that the actor made
    /// before it, because `ActorModel` makes a handler atomic.
    fn persist<M: Wraps<A>>(&mut self, out: &Out<A>, fx: &mut Effects<M>) {
        let last = out.iter().rev().find_map(|command| match command {
            Command::Save(storage) => Some(storage),
            _ => None,
        });
        if let Some(storage) = last.filter(|storage| self.saved.as_ref() != Some(*storage)) {
            self.saved = Some(storage.clone());
            fx.persist(Saved::new(storage.clone()));
        }
    }

    fn send_and_arm<M: Wraps<A>>(
        &mut self,
        config: &ActorConfig<A>,
        out: Out<A>,
        fx: &mut Effects<M>,
    ) {
        for command in out {
            match command {
                Command::Send(dst, msg) => self.send(config, dst, msg, fx),
                Command::SetTimer(timer, after) => {
                    fx.arm(ActorTimer(Due::Timer(timer)), config.ticks(&after));
                }
                Command::CancelTimer(timer) => fx.disarm(ActorTimer(Due::Timer(timer))),
                Command::ChooseRandom(key, options) => self.offer_choice(key, options, fx),
                Command::Save(_) => {}
            }
        }
    }

    fn send<M: Wraps<A>>(
        &mut self,
        config: &ActorConfig<A>,
        dst: Id,
        msg: A::Msg,
        fx: &mut Effects<M>,
    ) {
        let src = config.id();
        if let Some(report) = M::REPORT(
            config,
            Traffic::Sent(Envelope {
                src,
                dst,
                msg: &msg,
            }),
        ) {
            fx.output(report);
        }
        if dst == src {
            // A machine's own messages overtake all others, which would hide orders that `ActorModel` explores.
            let hash = fixed_hash(&msg);
            let place = match config.is_ordered {
                true => self.own.len(),
                false => self.own.partition_point(|other| fixed_hash(other) <= hash),
            };
            self.own.insert(place, msg);
            if place == 0 || !config.is_ordered {
                fx.arm(ActorTimer(Due::OwnMessage(hash)), 0..=0);
            }
        } else if let Some(node) = config.node_of(dst) {
            fx.send(node, PeerMessage::new(msg));
        }
    }

    /// Replaces the open choice with this key. Without options, the choice is only withdrawn.
    fn offer_choice<M: Wraps<A>>(
        &mut self,
        name: String,
        options: Vec<A::Random>,
        fx: &mut Effects<M>,
    ) {
        let key = fixed_hash(&name);
        self.withdraw_choice(key, fx);
        if options.is_empty() {
            return;
        }
        for (option, _) in (0..).zip(&options) {
            fx.arm(ActorTimer(Due::Choice { key, option }), CHOICE_TICKS);
        }
        let place = self.choices.partition_point(|(other, _)| *other < name);
        self.choices.insert(place, (name, options));
    }

    /// Disarms the timers of a choice, and returns its options.
    fn withdraw_choice<M: Wraps<A>>(&mut self, key: u64, fx: &mut Effects<M>) -> Vec<A::Random> {
        let mut names = self.choices.iter().map(|(name, _)| name);
        let Some(place) = names.position(|name| fixed_hash(name) == key) else {
            return Vec::new();
        };
        let (_, options) = self.choices.remove(place);
        for (option, _) in (0..).zip(&options) {
            fx.disarm(ActorTimer(Due::Choice { key, option }));
        }
        options
    }
}

impl<A: SharedActor> Wraps<A> for FromActor<A> {
    const REPORT: Report<A, Self> = |config, traffic| match traffic {
        Traffic::Sent(Envelope { dst, msg, .. }) if config.node_of(dst).is_none() => {
            Some(ClientMessage::new(dst, msg.clone()))
        }
        _ => None,
    };
}

impl<A: SharedActor> Machine for FromActor<A> {
    type Config = ActorConfig<A>;
    type Command = ClientMessage<A::Msg>;
    type Message = PeerMessage<A::Msg>;
    type Timer = ActorTimer<A::Timer>;
    type Record = Saved<A::Storage>;
    type Durable = Option<Saved<A::Storage>>;
    type Output = ClientMessage<A::Msg>;

    fn apply(durable: &mut Self::Durable, record: &Self::Record) {
        *durable = Some(record.clone());
    }

    fn start(config: &ActorConfig<A>, durable: &Self::Durable, fx: &mut Effects<Self>) -> Self {
        Self::begin(config, durable, fx)
    }

    fn step(&mut self, config: &ActorConfig<A>, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            // The actor would take a client that uses a node's id for that node.
            Event::Command(command) if config.node_of(command.client).is_some() => {}
            Event::Command(command) => self.receive(config, command.client, command.message, fx),
            Event::Receive { from, message } => {
                if let Some(src) = config.id_of(from) {
                    self.receive(config, src, message.into_inner(), fx);
                }
            }
            Event::Timeout(timer) => self.expire(config, timer, fx),
        }
    }

    fn compact(&self, _: &ActorConfig<A>, last: Option<&Self::Record>) -> Vec<Self::Record> {
        let saved = self.saved.clone().filter(|_| last.is_none());
        saved.map(Saved::new).into_iter().collect()
    }

    /// An actor does not say what its messages claim about its storage.
    fn backed(_: NodeId, _: &Self::Message, _: &Self::Durable) -> bool {
        true
    }
}

// Derived implementations would require the same traits of the actor itself.

impl<A: Actor> Clone for FromActor<A> {
    fn clone(&self) -> Self {
        FromActor {
            state: self.state.clone(),
            saved: self.saved.clone(),
            choices: self.choices.clone(),
            own: self.own.clone(),
        }
    }
}

impl<A: Actor> PartialEq for FromActor<A> {
    fn eq(&self, other: &Self) -> bool {
        self.state == other.state
            && self.saved == other.saved
            && self.choices == other.choices
            && self.own == other.own
    }
}

/// stateright requires only `PartialEq` of a state, but it identifies states by their hashes, which assumes `Eq`.
impl<A: Actor> Eq for FromActor<A> {}

impl<A: Actor> Hash for FromActor<A> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        (&self.state, &self.saved, &self.choices, &self.own).hash(hasher);
    }
}

/// Prints the actor's state, followed by its open choices and its messages to itself if there are any.
impl<A: Actor> Debug for FromActor<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.choices.is_empty() && self.own.is_empty() {
            return self.state.fmt(f);
        }
        f.debug_struct("FromActor")
            .field("state", &self.state)
            .field("choices", &self.choices)
            .field("own", &self.own)
            .finish()
    }
}
