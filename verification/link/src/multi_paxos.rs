//! The mapping from the machine of Multi-Paxos to its rules.

use crate::Mapping;
use crate::executed::Digest;
use crate::mapping::Mapped;
use crate::members::{Members, value};
use crate::synod::{Ballots, Synod, World};
use quorate_machine::NodeId;
use quorate_multi_paxos::{Durable, Message, MultiPaxos, Record, Run};
use quorate_proof::{Execution, Interpretation, Rules};
use quorate_replicated::{Consensus, Index, Payload};
use std::collections::BTreeMap;
use std::sync::LazyLock;

static RULES: LazyLock<Rules> = LazyLock::new(quorate_rules::multi_paxos);

#[derive(Clone, Hash)]
pub(crate) struct MultiPaxosMapping {
    synod: Synod,
    /// The payloads that have occurred in each slot. The rules never compare values of different slots, so a payload's
    /// value is its place in this list.
    payloads: BTreeMap<u64, Vec<Payload<u64>>>,
    executed: BTreeMap<NodeId, u64>,
}

impl MultiPaxosMapping {
    fn value(&mut self, slot: u64, payload: &Payload<u64>) -> u64 {
        let known = self.payloads.entry(slot).or_default();
        let place = known.iter().position(|one| one == payload);
        place.unwrap_or_else(|| {
            known.push(payload.clone());
            known.len() - 1
        }) as u64
    }

    /// Takes `step` for each slot of a run.
    fn for_each(
        &mut self,
        node: NodeId,
        run: &Run<u64>,
        step: fn(&mut Synod, u64, &[u64], u64, u64) -> Mapped,
    ) -> Mapped {
        for (slot, payload) in (run.after.0 + 1..).zip(&run.values) {
            let v = self.value(slot, payload);
            step(&mut self.synod, value(node), &[slot], run.ballot.0, v)?;
        }
        Ok(())
    }
}

impl Mapping for MultiPaxosMapping {
    type Machine = MultiPaxos<Digest>;

    fn new(members: &[NodeId], _: &[NodeId]) -> Self {
        MultiPaxosMapping {
            synod: Synod::new(&RULES, World::new(&Members::new(members), Ballots::InTurn)),
            payloads: BTreeMap::new(),
            executed: BTreeMap::new(),
        }
    }

    fn synced(&mut self, node: NodeId, records: &[Record<u64>], _: &Durable<u64>) -> Mapped {
        records.iter().try_for_each(|record| match record {
            Record::Promised { ballot, .. } => self.synod.promise(value(node), ballot.0),
            Record::Accepted { run, .. } => self.for_each(node, run, Synod::accept),
            _ => Ok(()),
        })
    }

    fn stepped(&mut self, node: NodeId, member: &MultiPaxos<Digest>) -> Mapped {
        let commit = member.commit().0;
        let before = self.executed.insert(node, commit).unwrap_or(0);
        // The slots that a snapshot has replaced have no payload.
        for slot in before.max(member.slots().base().0) + 1..=commit {
            if let Some(payload) = member.payload(Index(slot)) {
                let v = self.value(slot, payload);
                self.synod.learn(value(node), &[slot], v)?;
            }
        }
        Ok(())
    }

    fn sent(&mut self, node: NodeId, message: &Message<u64>) -> Mapped {
        match message {
            Message::Accept(accept) => self.for_each(node, &accept.run, Synod::propose),
            _ => Ok(()),
        }
    }

    fn instances(&self) -> impl Iterator<Item = (&Execution<'static>, &dyn Interpretation)> {
        std::iter::once(self.synod.instance())
    }
}
