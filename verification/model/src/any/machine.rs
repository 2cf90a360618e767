//! A machine of any type.

use super::AnyValue;
use super::value::WithFunction;
use crate::Protocol;
use quorate_machine::{Effects, Event, Machine, NodeId, Value};
use std::collections::HashSet;
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

/// A machine whose types are known only to its [`AnyConfig`].
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct AnyMachine(pub(super) AnyValue);

pub(crate) type AnyMessage = WithFunction<fn(NodeId, &AnyValue, &AnyDurable) -> bool>;
pub(crate) type AnyRecord = WithFunction<fn(&mut AnyDurable, &AnyValue)>;

/// A durable state; `None` for the one that `Default` makes, which has no type.
#[derive(Clone, Default)]
pub(crate) struct AnyDurable {
    value: Option<AnyValue>,
    is_written: bool,
}

/// A timer. Timers must be `Copy`, so each distinct one is kept until the process ends.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct AnyTimer(&'static AnyValue);

/// The configuration of a node, with the functions of its machine.
pub(crate) struct AnyConfig(Box<dyn Rules>);

trait Rules: Send + Sync {
    fn start(&self, durable: &AnyDurable, fx: &mut Effects<AnyMachine>) -> AnyMachine;
    fn step(
        &self,
        machine: &mut AnyMachine,
        event: Event<AnyMachine>,
        fx: &mut Effects<AnyMachine>,
    );
    fn restore(&self, durable: &AnyDurable, peer: &AnyDurable) -> Option<Vec<AnyRecord>>;
}

impl Machine for AnyMachine {
    type Config = AnyConfig;
    type Command = AnyValue;
    type Message = AnyMessage;
    type Timer = AnyTimer;
    type Record = AnyRecord;
    type Durable = AnyDurable;
    type Output = AnyValue;

    fn apply(durable: &mut AnyDurable, record: &AnyRecord) {
        (record.function)(durable, &record.value);
    }

    fn start(config: &AnyConfig, durable: &AnyDurable, fx: &mut Effects<Self>) -> Self {
        config.0.start(durable, fx)
    }

    fn step(&mut self, config: &AnyConfig, event: Event<Self>, fx: &mut Effects<Self>) {
        config.0.step(self, event, fx);
    }

    fn backed(to: NodeId, message: &AnyMessage, sender: &AnyDurable) -> bool {
        (message.function)(to, &message.value, sender)
    }

    fn restore(
        config: &AnyConfig,
        durable: &AnyDurable,
        peer: &AnyDurable,
    ) -> Option<Vec<AnyRecord>> {
        config.0.restore(durable, peer)
    }
}

impl AnyConfig {
    pub(super) fn new<P: Protocol>(protocol: Arc<P>, node: NodeId) -> Self {
        AnyConfig(Box::new(NodeOf(protocol, node)))
    }
}

struct NodeOf<P>(Arc<P>, NodeId);

impl<M: Machine, P: Protocol<Machine = M>> Rules for NodeOf<P> {
    fn start(&self, durable: &AnyDurable, fx: &mut Effects<AnyMachine>) -> AnyMachine {
        let mut own = Effects::new();
        let machine = durable.read(|durable| M::start(self.0.config(self.1), durable, &mut own));
        enclose(fx, &mut own);
        AnyMachine(AnyValue::new(machine))
    }

    fn step(&self, any: &mut AnyMachine, event: Event<AnyMachine>, fx: &mut Effects<AnyMachine>) {
        let event = match event {
            Event::Command(command) => Event::Command(command.cloned()),
            Event::Receive { from, message } => Event::Receive {
                from,
                message: message.value.cloned(),
            },
            Event::Timeout(timer) => Event::Timeout(timer.get()),
        };
        let (mut machine, mut own) = (any.0.cloned::<M>(), Effects::new());
        machine.step(self.0.config(self.1), event, &mut own);
        enclose(fx, &mut own);
        any.0 = AnyValue::new(machine);
    }

    fn restore(&self, durable: &AnyDurable, peer: &AnyDurable) -> Option<Vec<AnyRecord>> {
        let config = self.0.config(self.1);
        let records = durable.read(|own| peer.read(|peer| M::restore(config, own, peer)))?;
        Some(records.into_iter().map(record::<M>).collect())
    }
}

fn enclose<M: Machine>(fx: &mut Effects<AnyMachine>, own: &mut Effects<M>) {
    fx.enclose(own, record::<M>, message::<M>, AnyTimer::new, AnyValue::new);
}

fn message<M: Machine>(message: M::Message) -> AnyMessage {
    WithFunction {
        value: AnyValue::new(message),
        function: |to, message, sender| sender.read(|sender| M::backed(to, message.get(), sender)),
    }
}

fn record<M: Machine>(record: M::Record) -> AnyRecord {
    WithFunction {
        value: AnyValue::new(record),
        function: |any, record| {
            let mut durable = any.read(M::Durable::clone);
            M::apply(&mut durable, record.get());
            *any = AnyDurable::new(durable);
        },
    }
}

impl AnyDurable {
    pub(super) fn new<T: Value + Default>(durable: T) -> Self {
        AnyDurable {
            is_written: durable != T::default(),
            value: Some(AnyValue::new(durable)),
        }
    }

    pub(super) fn read<T: Value + Default, R>(&self, read: impl FnOnce(&T) -> R) -> R {
        let empty;
        read(match &self.value {
            Some(value) => value.get(),
            None => {
                empty = T::default();
                &empty
            }
        })
    }

    /// The value that identifies the state, so that an empty disk is the same with and without its type.
    fn written(&self) -> Option<&AnyValue> {
        self.value.as_ref().filter(|_| self.is_written)
    }
}

impl PartialEq for AnyDurable {
    fn eq(&self, other: &Self) -> bool {
        self.written() == other.written()
    }
}

impl Eq for AnyDurable {}

impl Hash for AnyDurable {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.written().hash(hasher);
    }
}

impl AnyTimer {
    pub(crate) fn new<T: Value>(timer: T) -> Self {
        Self::kept(AnyValue::new(timer))
    }

    fn kept(timer: AnyValue) -> Self {
        static ALL: LazyLock<RwLock<HashSet<&'static AnyValue, ahash::RandomState>>> =
            LazyLock::new(RwLock::default);
        let known = ALL.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(timer) = known.get(&timer) {
            return AnyTimer(timer);
        }
        drop(known);
        let timer = Box::leak(Box::new(timer));
        ALL.write()
            .unwrap_or_else(PoisonError::into_inner)
            .insert(timer);
        AnyTimer(timer)
    }

    pub(crate) fn get<T: Value + Copy>(self) -> T {
        *self.0.get()
    }
}

impl Debug for AnyMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Debug for AnyTimer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl Debug for AnyDurable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.value {
            Some(value) => value.fmt(f),
            None => f.write_str("Empty"),
        }
    }
}
