//! Acceptors: phases 1b and 2b.
//!
//! An acceptor's answers depend only on its durable state. Its promised ballot never decreases, it accepts no proposal
//! below that ballot, and accepting a ballot also promises it. Each answer is sent only after its record is durable.

use crate::effects::persist_for_key;
use crate::{Acceptor, Ballot, Config, Instance, Message, Paxos, Proposal, Record};
use quorate_machine::{Effects, NodeId, Value};

impl<K: Value + Ord, V: Value> Paxos<K, V> {
    /// Phase 1b: promises `ballot` and reports the last accepted proposal, unless a higher ballot was promised.
    pub(crate) fn on_prepare(
        &mut self,
        config: &Config,
        from: NodeId,
        key: K,
        ballot: Ballot,
        fx: &mut Effects<Self>,
    ) {
        let Some(acceptor) = self.acceptor_for(config, from, &key, ballot, fx) else {
            return;
        };
        let accepted = acceptor.accepted.clone();
        if ballot > acceptor.promised {
            acceptor.promised = ballot;
            let key = key.clone();
            persist_for_key(fx, Record::Promised { key, ballot });
        }
        let answer = Message::Promised {
            key: key.clone(),
            ballot,
            accepted,
        };
        fx.send(from, answer);
        self.back_off_if_preempted(config, &key, ballot, fx);
    }

    /// Phase 2b: accepts `proposal`, unless a higher ballot was promised.
    pub(crate) fn on_accept(
        &mut self,
        config: &Config,
        from: NodeId,
        key: K,
        proposal: Proposal<V>,
        fx: &mut Effects<Self>,
    ) {
        let ballot = proposal.ballot;
        let Some(acceptor) = self.acceptor_for(config, from, &key, ballot, fx) else {
            return;
        };
        let known = acceptor.accepted.as_ref().map(|known| known.ballot);
        if known != Some(ballot) {
            // Accepting a ballot also promises it. Otherwise an acceptor that has missed the `Prepare` could accept a
            // lower ballot afterwards.
            acceptor.promised = ballot;
            acceptor.accepted = Some(proposal.clone());
            let key = key.clone();
            persist_for_key(fx, Record::Accepted { key, proposal });
        }
        let answer = Message::Accepted {
            key: key.clone(),
            ballot,
        };
        fx.send(from, answer);
        self.back_off_if_preempted(config, &key, ballot, fx);
    }

    /// Returns the acceptor's state for `key` if the acceptor may promise or accept `ballot`. Otherwise returns `None`:
    /// - with a reply to `from`, if the key is released, the key is decided, or a higher ballot was promised;
    /// - without a reply, if the ballot is invalid, or storing the key would exceed `keys_max`.
    fn acceptor_for(
        &mut self,
        config: &Config,
        from: NodeId,
        key: &K,
        ballot: Ballot,
        fx: &mut Effects<Self>,
    ) -> Option<&mut Acceptor<V>> {
        if ballot.node != from || ballot.round == 0 {
            return None; // A proposer may use only its own ballots, and rounds start at 1.
        }
        let key = key.clone();
        if self.state.is_released(&key) {
            fx.send(from, Message::Released { key });
            return None;
        }
        if !self.has_room(config, &key) {
            return None;
        }
        match self.state.instances.entry(key.clone()).or_default() {
            Instance::Decided(value) => {
                let value = value.clone();
                fx.send(from, Message::Decided { key, value });
                None
            }
            Instance::Open(acceptor) if ballot < acceptor.promised => {
                let promised = acceptor.promised;
                let refusal = Message::Refused {
                    key,
                    ballot,
                    promised,
                };
                fx.send(from, refusal);
                None
            }
            Instance::Open(acceptor) => Some(acceptor),
        }
    }
}
