//! Learners: recording decided values, which never change.

use crate::effects::{persist_for_key, report};
use crate::{Config, Instance, Output, Paxos, Record, Refusal, Waiting};
use quorate_machine::{Effects, Value};

impl<K: Value + Ord, V: Value> Paxos<K, V> {
    pub(crate) fn on_decided(&mut self, config: &Config, key: K, value: V, fx: &mut Effects<Self>) {
        if !self.state.is_released(&key) && self.has_room(config, &key) {
            self.learn(key, value, fx);
        }
    }

    /// Answers the waiting requests and records the decided value. The value is already durable on a majority, so the
    /// outputs do not wait for this node's record.
    pub(crate) fn learn(&mut self, key: K, value: V, fx: &mut Effects<Self>) {
        if self.decided(&key).is_some() {
            return;
        }
        for Waiting { request, .. } in self.end_attempt(&key, fx) {
            let value = value.clone();
            report(fx, Output::Decided { request, value });
        }
        let learned = Output::Learned {
            key: key.clone(),
            value: value.clone(),
        };
        report(fx, learned);
        let record = Record::Decided {
            key: key.clone(),
            value: value.clone(),
        };
        persist_for_key(fx, record);
        self.state.instances.insert(key, Instance::Decided(value));
    }

    /// Permanently drops all keys below `below`, and refuses the requests that wait for them.
    pub(crate) fn on_release(&mut self, below: K, fx: &mut Effects<Self>) {
        if self
            .state
            .released
            .as_ref()
            .is_some_and(|released| *released >= below)
        {
            return;
        }
        self.state.release(&below);
        let record = Record::Released {
            below: below.clone(),
        };
        fx.persist(record);
        let attempts = self.attempts.range(..below);
        let abandoned: Vec<K> = attempts.map(|(key, _)| key.clone()).collect();
        for key in abandoned {
            self.abandon_attempt(&key, Refusal::Released, fx);
        }
    }
}
