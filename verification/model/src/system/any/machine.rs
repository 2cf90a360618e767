//! A machine of any type.

use super::AnyValue;
use super::damage::{self, Stopped};
use super::value::WithFunction;
use crate::Protocol;
use quorate_machine::{
    Checkpoint, Effects, Event, Machine, NodeId, Outline, Remains, Repair, Value,
};
use std::cell::RefCell;
use std::collections::{HashSet, VecDeque};
use std::fmt::{self, Debug};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock, PoisonError, RwLock};

/// Most models have no more distinct timers than this.
const RECENT_TIMERS: usize = 8;

/// A machine whose types are known only to its [`AnyConfig`].
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct AnyMachine(pub(super) AnyValue);

pub(crate) type AnyMessage = WithFunction<fn(NodeId, &AnyValue, &AnyDurable) -> bool>;
pub(crate) type AnyRecord = WithFunction<RecordFunctions>;

/// [`Machine::apply`] and [`Machine::checkpoint`] for the value of a record.
#[derive(Clone)]
pub(crate) struct RecordFunctions {
    pub(super) apply: fn(&mut AnyDurable, &AnyValue),
    pub(super) checkpoint: fn(&AnyValue) -> Option<Checkpoint>,
}

/// A durable state; `None` for the one that `Default` makes, which has no type.
#[derive(Clone, Default)]
pub(crate) struct AnyDurable {
    value: Option<AnyValue>,
    is_written: bool,
    /// The records by step, only if they can be [damaged](super::damage).
    pub(super) log: Option<AnyValue>,
}

/// A timer. Timers must be `Copy`, so each distinct one is kept until the process ends.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct AnyTimer(&'static AnyValue);

/// The configuration of a node, with the functions of its machine.
pub(crate) struct AnyConfig {
    pub(super) rules: Box<dyn Rules>,
    /// Whether the node's records can be [damaged](super::damage).
    keeps_log: bool,
}

/// The functions of [`Machine`], for a node that is not stopped.
pub(super) trait Rules: Send + Sync {
    fn start(&self, durable: &AnyDurable, fx: &mut Effects<AnyMachine>) -> AnyMachine;
    fn step(
        &self,
        machine: &mut AnyMachine,
        event: Event<AnyMachine>,
        fx: &mut Effects<AnyMachine>,
    );
    fn restore(&self, durable: &AnyDurable, peer: &AnyDurable) -> Option<Vec<AnyRecord>>;
    /// The fold of `records`.
    fn applied(&self, records: &[AnyRecord]) -> AnyDurable;
    fn outline(&self, machine: &AnyMachine) -> Option<Outline>;
    fn compact(&self, machine: &AnyMachine, last: Option<&AnyRecord>) -> Vec<AnyRecord>;
    fn repair(
        &self,
        own: Remains<'_, AnyRecord>,
        peers: Vec<Remains<'_, AnyRecord>>,
    ) -> Repair<AnyRecord>;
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
        (record.function.apply)(durable, &record.value);
    }

    fn checkpoint(record: &AnyRecord) -> Option<Checkpoint> {
        (record.function.checkpoint)(&record.value)
    }

    fn start(config: &AnyConfig, durable: &AnyDurable, fx: &mut Effects<Self>) -> Self {
        match config.keeps_log {
            true => damage::start(&*config.rules, durable, fx),
            false => config.rules.start(durable, fx),
        }
    }

    fn step(&mut self, config: &AnyConfig, event: Event<Self>, fx: &mut Effects<Self>) {
        match config.keeps_log {
            true => damage::step(&*config.rules, self, event, fx),
            false => config.rules.step(self, event, fx),
        }
    }

    fn backed(to: NodeId, message: &AnyMessage, sender: &AnyDurable) -> bool {
        (message.function)(to, &message.value, sender)
    }

    fn restore(
        config: &AnyConfig,
        durable: &AnyDurable,
        peer: &AnyDurable,
    ) -> Option<Vec<AnyRecord>> {
        config.rules.restore(durable, peer)
    }
}

impl AnyMachine {
    /// Whether the node's log is damaged, so that it has no machine of the protocol.
    pub(super) fn is_stopped(&self) -> bool {
        self.0.try_get::<Stopped>().is_some()
    }
}

impl AnyConfig {
    pub(super) fn new<P: Protocol>(protocol: Arc<P>, node: NodeId, keeps_log: bool) -> Self {
        let rules = Box::new(NodeOf { protocol, node });
        AnyConfig { rules, keeps_log }
    }
}

struct NodeOf<P> {
    protocol: Arc<P>,
    node: NodeId,
}

impl<M: Machine, P: Protocol<Machine = M>> NodeOf<P> {
    fn config(&self) -> &M::Config {
        self.protocol.config(self.node)
    }
}

/// Takes over the effects of a start or step of `machine`.
fn finish<M: Machine>(
    machine: M,
    own: &mut Effects<M>,
    fx: &mut Effects<AnyMachine>,
) -> AnyMachine {
    fx.enclose_transparently(own, record::<M>, message::<M>, AnyTimer::new, AnyValue::new);
    AnyMachine(AnyValue::new(machine))
}

impl<M: Machine, P: Protocol<Machine = M>> Rules for NodeOf<P> {
    fn start(&self, durable: &AnyDurable, fx: &mut Effects<AnyMachine>) -> AnyMachine {
        let mut own = Effects::new();
        let machine = durable.read(|durable| M::start(self.config(), durable, &mut own));
        finish(machine, &mut own, fx)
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
        machine.step(self.config(), event, &mut own);
        *any = finish(machine, &mut own, fx);
    }

    fn restore(&self, durable: &AnyDurable, peer: &AnyDurable) -> Option<Vec<AnyRecord>> {
        let config = self.config();
        let records = durable.read(|own| peer.read(|peer| M::restore(config, own, peer)))?;
        Some(erased::<M>(records))
    }

    fn applied(&self, records: &[AnyRecord]) -> AnyDurable {
        let mut durable = M::Durable::default();
        for record in records {
            M::apply(&mut durable, record.value.get());
        }
        AnyDurable::new(durable)
    }

    fn outline(&self, machine: &AnyMachine) -> Option<Outline> {
        machine.0.get::<M>().outline()
    }

    fn compact(&self, machine: &AnyMachine, last: Option<&AnyRecord>) -> Vec<AnyRecord> {
        let last = last.map(|last| last.value.get());
        erased::<M>(machine.0.get::<M>().compact(self.config(), last))
    }

    fn repair(
        &self,
        own: Remains<'_, AnyRecord>,
        peers: Vec<Remains<'_, AnyRecord>>,
    ) -> Repair<AnyRecord> {
        let typed: fn(AnyRecord) -> M::Record = |record| record.value.cloned();
        let mut logs = Vec::new();
        for peer in peers {
            logs.push(peer.convert(typed));
        }
        M::repair(self.config(), own.convert(typed), logs).convert(erased::<M>)
    }
}

fn erased<M: Machine>(records: Vec<M::Record>) -> Vec<AnyRecord> {
    let mut erased = Vec::with_capacity(records.len());
    for one in records {
        erased.push(record::<M>(one));
    }
    erased
}

pub(super) fn message<M: Machine>(message: M::Message) -> AnyMessage {
    WithFunction {
        value: AnyValue::new(message),
        function: |to, message, sender| sender.read(|sender| M::backed(to, message.get(), sender)),
    }
}

fn record<M: Machine>(record: M::Record) -> AnyRecord {
    let function = RecordFunctions {
        apply: |any, record| {
            let mut durable = any.read(M::Durable::clone);
            M::apply(&mut durable, record.get());
            let log = any.log.take();
            *any = AnyDurable {
                log,
                ..AnyDurable::new(durable)
            };
        },
        checkpoint: |record| M::checkpoint(record.get()),
    };
    let value = AnyValue::new(record);
    WithFunction { value, function }
}

impl AnyDurable {
    pub(super) fn new<T: Value + Default>(durable: T) -> Self {
        AnyDurable {
            is_written: durable != T::default(),
            value: Some(AnyValue::new(durable)),
            log: None,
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
        self.written() == other.written() && self.log == other.log
    }
}

impl Eq for AnyDurable {}

impl Hash for AnyDurable {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.written().hash(hasher);
        if let Some(log) = &self.log {
            log.hash(hasher);
        }
    }
}

/// Both values in words, if `value` differs from its clone. For a value without its type, this tests the value inside.
pub(crate) fn clone_difference<T: Value>(value: &T) -> Option<String> {
    let any: &dyn std::any::Any = value;
    let inside = (any.downcast_ref::<AnyValue>())
        .or_else(|| Some(&any.downcast_ref::<AnyMachine>()?.0))
        .or_else(|| Some(&any.downcast_ref::<AnyMessage>()?.value))
        .or_else(|| Some(&any.downcast_ref::<AnyRecord>()?.value))
        .or_else(|| any.downcast_ref::<AnyDurable>()?.value.as_ref());
    match inside {
        Some(inside) => inside.clone_difference(),
        None => super::value::typed_clone_difference(value),
    }
}

/// Whether `durable` is an empty disk of an [`AnyMachine`], which prints differently with and without its type.
pub(crate) fn is_erased_empty(durable: &dyn std::any::Any) -> bool {
    let erased = durable.downcast_ref::<AnyDurable>();
    erased.is_some_and(|durable| durable.written().is_none())
}

impl AnyTimer {
    pub(crate) fn new<T: Value>(timer: T) -> Self {
        thread_local! {
            /// The latest timers of this thread. Finding one here needs no allocation and no lock.
            static RECENT: RefCell<VecDeque<AnyTimer>> = const { RefCell::new(VecDeque::new()) };
        }
        RECENT.with_borrow_mut(|recent| {
            if let Some(known) = recent.iter().find(|one| one.0.try_get() == Some(&timer)) {
                return *known;
            }
            let kept = Self::kept(AnyValue::new(timer));
            recent.truncate(RECENT_TIMERS - 1);
            recent.push_front(kept);
            kept
        })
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
