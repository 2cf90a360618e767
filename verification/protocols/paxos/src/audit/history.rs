//! The audit of one node: what it has stored and received since it started, and the checks of each step.

use super::proposer::{Owed, Proposer};
use super::step::{Sent, Step};
use super::{
    ACCESSORS, ANSWERS, Checked, KEYS_MAX, LEARNED, REFUSALS, RELEASED, REPLIES, REQUESTS,
    STRANGERS, TIMERS, require, require_equal,
};
use crate::{Key, Member};
use quorate_machine::{Effects, Event, Machine, TimerEffect};
use quorate_paxos::{
    Acceptor, Command, Config, Durable, Instance, Message, Output, Record, Refusal, Timer,
};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The outline is compared only while a node has at most this many keys, because the comparison hashes them all.
const OUTLINED_KEYS_MAX: usize = 2;

/// The expected state of a node, derived from its events and effects.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct History {
    /// The disk at the start with all later records, synced or not. Most steps write nothing, so copies share it.
    stored: Arc<Durable<Key, u8>>,
    /// One for each key with unanswered requests.
    proposers: BTreeMap<Key, Proposer>,
}

impl History {
    pub(super) fn new(disk: &Durable<Key, u8>) -> Self {
        History {
            stored: Arc::new(disk.clone()),
            proposers: BTreeMap::new(),
        }
    }

    pub(super) fn unanswered(&self) -> impl Iterator<Item = u64> {
        let requests = self.proposers.values().flat_map(|one| &one.requests);
        requests.map(|(request, _)| *request)
    }

    /// Checks that a node is idle when it starts.
    pub(super) fn check_start(&self, effects: &Effects<Member>, paxos: &Member) -> Checked {
        require_equal(TIMERS, effects, &Effects::new())?;
        self.check_accessors(None, paxos)
    }

    /// Checks a step, after which the machine is `paxos`, and adds it to the history.
    pub(super) fn follow(&mut self, step: &Step<'_>, paxos: &Member) -> Checked {
        if let Event::Receive { from, .. } = step.event
            && !step.config.members.contains(from)
        {
            require_equal(STRANGERS, step.effects, &Effects::new())?;
            return self.check_accessors(None, paxos);
        }
        let (key, armed) = (self.key_of(step.event), self.timers());
        let (reply, mut owed) = (self.reply(step), Owed::default());
        if let Some(key) = key {
            self.follow_key(step, key, &mut owed)?;
        }
        check_learned(step, key.zip(owed.learned))?;
        self.store(step)?;
        self.end_attempts(&mut owed);
        check_answers(step, &owed)?;
        match reply {
            Some(reply) => require_equal(REPLIES, &step.sent(), &Vec::from_iter(reply))?,
            None => require_equal(REQUESTS, &step.sent(), &owed.sent)?,
        }
        self.follow_timers(step, key, armed, &owed)?;
        self.check_accessors(key, paxos)?;
        self.check_outline(step.config, paxos)
    }

    fn key_of(&self, event: &Event<Member>) -> Option<Key> {
        match event {
            Event::Command(Command::Propose { key, .. } | Command::Read { key, .. }) => Some(*key),
            Event::Command(Command::Release { .. }) => None,
            Event::Receive { message, .. } => Some(*message.key()),
            Event::Timeout(timer) => {
                let mut all = self.proposers.iter();
                all.find_map(|(key, one)| (one.timer == Some(*timer)).then_some(*key))
            }
        }
    }

    fn decided(&self, key: Key) -> Option<u8> {
        match self.stored.instances.get(&key) {
            Some(Instance::Decided(value)) => Some(*value),
            _ => None,
        }
    }

    fn acceptor(&self, key: Key) -> Acceptor<u8> {
        match self.stored.instances.get(&key) {
            Some(Instance::Open(acceptor)) => acceptor.clone(),
            _ => Acceptor::default(),
        }
    }

    fn is_released(&self, key: Key) -> bool {
        Some(key) < self.stored.released
    }

    /// A restore or a repair merges the keys of all nodes, so a node can start with more than `keys_max` keys.
    fn has_room(&self, config: &Config, key: Key) -> bool {
        let instances = &self.stored.instances;
        instances.len() < config.keys_max || instances.contains_key(&key)
    }

    /// If the event is a `Prepare` or an `Accept`, returns the reply that is owed. A full node owes none.
    fn reply(&self, step: &Step<'_>) -> Option<Option<Sent>> {
        let Event::Receive { from, message } = step.event else {
            return None;
        };
        let (Message::Prepare { key, ballot } | Message::Accept { key, ballot, .. }) = *message
        else {
            return None;
        };
        let Acceptor { promised, accepted } = self.acceptor(key);
        let reply = match (self.decided(key), message) {
            _ if self.is_released(key) => Message::Released { key },
            _ if !self.has_room(step.config, key) => return Some(None),
            (Some(value), _) => Message::Decided { key, value },
            _ if ballot < promised => Message::Refused {
                key,
                ballot,
                promised,
            },
            (None, Message::Prepare { .. }) => Message::Promised {
                key,
                ballot,
                accepted,
            },
            (None, _) => Message::Accepted { key, ballot },
        };
        Some(Some((*from, reply)))
    }

    /// Follows an event that concerns `key`.
    fn follow_key(&mut self, step: &Step<'_>, key: Key, owed: &mut Owed) -> Checked {
        let config = step.config;
        match *step.event {
            Event::Command(Command::Propose { request, value, .. }) => {
                (owed.answers).extend(self.admit(config, request, key, Some(value)));
            }
            Event::Command(Command::Read { request, .. }) => {
                owed.answers.extend(self.admit(config, request, key, None));
            }
            Event::Receive {
                message: Message::Decided { value, .. },
                ..
            } => {
                let is_new = self.decided(key).is_none() && !self.is_released(key);
                owed.learned = (is_new && self.has_room(config, key)).then_some(value);
            }
            _ => {}
        }
        let promised = self.acceptor(key).promised;
        match (self.proposers.get_mut(&key), step.event) {
            (
                Some(proposer),
                Event::Receive {
                    message: Message::Released { .. },
                    ..
                },
            ) => proposer.refuse(Refusal::Released, owed),
            (Some(proposer), _) => proposer.follow(step, promised, owed)?,
            (None, _) => {}
        }
        Ok(())
    }

    /// Returns the immediate answer that a request must get. If there is none, the request waits.
    fn admit(
        &mut self,
        config: &Config,
        request: u64,
        key: Key,
        value: Option<u8>,
    ) -> Option<Output<Key, u8>> {
        if let Some(value) = self.decided(key) {
            return Some(Output::Decided { request, value });
        }
        let refusal = match self.proposers.get(&key).map(|one| &one.requests) {
            _ if self.is_released(key) => Refusal::Released,
            Some(waiting) if waiting.iter().any(|(id, _)| *id == request) => return None,
            Some(waiting) if waiting.len() >= config.waiting_max => Refusal::Busy,
            None if !self.has_room(config, key) => Refusal::Full,
            None if self.proposers.len() >= config.open_max as usize => Refusal::Busy,
            _ => {
                let proposer = self.proposers.entry(key);
                (proposer.or_insert_with(|| Proposer::new(key))).add(request, value);
                return None;
            }
        };
        Some(Output::Refused { request, refusal })
    }

    /// Checks and applies the step's records.
    fn store(&mut self, step: &Step<'_>) -> Checked {
        let mut bound = self.stored.released;
        if let Event::Command(Command::Release { below }) = step.event {
            bound = bound.max(Some(*below));
        }
        for record in step.effects.records() {
            if !matches!(record, Record::Released { .. }) {
                let key = *record.key();
                require(RELEASED, !self.is_released(key), || {
                    format!("it writes {record:?} for a released key")
                })?;
                require(KEYS_MAX, self.has_room(step.config, key), || {
                    let (keys, limit) = (self.stored.instances.len(), step.config.keys_max);
                    format!("it writes {record:?} with {keys} other keys, and keys_max is {limit}")
                })?;
            }
            Member::apply(Arc::make_mut(&mut self.stored), record);
        }
        require_equal(RELEASED, &self.stored.released, &bound)
    }

    /// Expects the answers for the keys that are decided or released now, and drops the proposers without requests.
    fn end_attempts(&mut self, owed: &mut Owed) {
        let mut proposers = std::mem::take(&mut self.proposers);
        proposers.retain(|key, proposer| {
            if let Some(value) = self.decided(*key) {
                proposer.answer(value, owed);
            } else if self.is_released(*key) {
                proposer.refuse(Refusal::Released, owed);
            }
            !proposer.requests.is_empty()
        });
        self.proposers = proposers;
    }

    /// The timer of each proposer, in ascending order.
    fn timers(&self) -> Vec<Timer> {
        let mut timers = Vec::from_iter(self.proposers.values().filter_map(|one| one.timer));
        timers.sort_unstable();
        timers
    }

    /// Checks that each proposer has a timer of its own after the step, and that no other timer is armed. `armed` are the
    /// timers before the step.
    fn follow_timers(
        &mut self,
        step: &Step<'_>,
        key: Option<Key>,
        mut armed: Vec<Timer>,
        owed: &Owed,
    ) -> Checked {
        if let Event::Timeout(fired) = step.event {
            armed.retain(|timer| timer != fired);
        }
        let mut duration = None;
        for effect in step.effects.timers() {
            let (TimerEffect::Arm(timer, _) | TimerEffect::Disarm(timer)) = effect;
            armed.retain(|other| other != timer);
            if let TimerEffect::Arm(_, ticks) = effect {
                armed.push(*timer);
                duration = Some(ticks.clone());
                if let Some(proposer) = key.and_then(|key| self.proposers.get_mut(&key)) {
                    proposer.timer = Some(*timer);
                }
            }
        }
        armed.sort_unstable();
        require_equal(TIMERS, &duration, &owed.ticks)?;
        require_equal(TIMERS, &armed, &self.timers())
    }

    /// Compares the accessors of `paxos` with the history. `key` is the key of the latest event.
    fn check_accessors(&self, key: Option<Key>, paxos: &Member) -> Checked {
        require_equal(ACCESSORS, paxos.state(), &self.stored)?;
        if let Some(key) = key {
            require_equal(ACCESSORS, &paxos.decided(&key).copied(), &self.decided(key))?;
            let is_released = paxos.state().is_released(&key);
            require_equal(ACCESSORS, &is_released, &self.is_released(key))?;
        }
        let (attempts, open) = (paxos.attempts(), self.proposers.keys());
        require(ACCESSORS, attempts.keys().eq(open.clone()), || {
            format!("requests wait for the keys {open:?}, but the node has {attempts:?}")
        })?;
        let mut pairs = self.proposers.values().zip(attempts.values());
        pairs.try_for_each(|(proposer, attempt)| proposer.check_accessors(attempt))
    }

    /// Checks that the outline depends only on the records: a node that starts from them has the same one.
    fn check_outline(&self, config: &Config, paxos: &Member) -> Checked {
        if self.stored.instances.len() > OUTLINED_KEYS_MAX {
            return Ok(());
        }
        let restarted = Member::start(config, &self.stored, &mut Effects::new());
        require_equal(ACCESSORS, &paxos.outline(), &restarted.outline())
    }
}

/// Checks that the step reports and stores the decision that it `learned`, and no other.
fn check_learned(step: &Step<'_>, learned: Option<(Key, u8)>) -> Checked {
    let reported = step.outputs(|output| matches!(output, Output::Learned { .. }));
    let expected = learned.map(|(key, value)| Output::Learned { key, value });
    require_equal(LEARNED, &reported, &Vec::from_iter(expected))?;
    let records = step.effects.records().iter();
    let stored = records.filter(|record| matches!(record, Record::Decided { .. }));
    let expected = learned.map(|(key, value)| Record::Decided { key, value });
    require_equal(LEARNED, &Vec::from_iter(stored), &Vec::from_iter(&expected))
}

fn check_answers(step: &Step<'_>, owed: &Owed) -> Checked {
    let compare = |property, wanted: fn(&Output<Key, u8>) -> bool| {
        let expected = owed.answers.iter().filter(|output| wanted(output)).cloned();
        require_equal(property, &step.outputs(wanted), &expected.collect())
    };
    compare(REFUSALS, |output| matches!(output, Output::Refused { .. }))?;
    compare(ANSWERS, |output| {
        matches!(output, Output::Decided { .. } | Output::Undecided { .. })
    })?;
    require(ANSWERS, !step.delays_decision(), || {
        "an answer waits for the record of the learned value".to_owned()
    })
}
