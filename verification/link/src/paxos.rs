//! The mapping from the machine of Paxos to its rules: one instance of them for each key.

use crate::mapping::Mapped;
use crate::members::{Members, value};
use crate::synod::{Ballots, Synod, World};
use crate::{Departure, Mapping};
use quorate_machine::NodeId;
use quorate_paxos::{Ballot, Durable, Message, Output, Paxos, Record};
use quorate_proof::{Execution, Interpretation, Rules};
use std::collections::BTreeMap;
use std::sync::LazyLock;

static RULES: LazyLock<Rules> = LazyLock::new(quorate_rules::paxos);

#[derive(Clone, Hash)]
pub(crate) struct PaxosMapping {
    members: Members,
    keys: BTreeMap<u64, Synod>,
}

/// See [`Ballots::RoundAndNode`].
fn number(ballot: Ballot) -> Result<u64, Departure> {
    let round = u32::try_from(ballot.round);
    let round =
        round.map_err(|_| Departure::Unmapped(format!("the round of {ballot} is too high")))?;
    Ok(u64::from(round) << 32 | value(ballot.node))
}

/// Follows a durable record of the key that `synod` decides. `encode` gives the number of a value.
pub(crate) fn follow_record<K, V>(
    synod: &mut Synod,
    n: u64,
    record: &Record<K, V>,
    encode: fn(&V) -> u64,
) -> Mapped {
    match record {
        Record::Promised { ballot, .. } => synod.promise(n, number(*ballot)?),
        Record::Accepted { proposal, .. } => {
            synod.accept(n, &[], number(proposal.ballot)?, encode(&proposal.value))
        }
        Record::Decided { value, .. } => synod.learn(n, &[], encode(value)),
        // The node takes no further step for the released keys.
        Record::Released { .. } => Ok(()),
    }
}

/// Follows a message about the key that `synod` decides.
pub(crate) fn follow_message<K, V>(
    synod: &mut Synod,
    n: u64,
    message: &Message<K, V>,
    encode: fn(&V) -> u64,
) -> Mapped {
    match message {
        Message::Accept { ballot, value, .. } => {
            synod.propose(n, &[], number(*ballot)?, encode(value))
        }
        Message::Decided { value, .. } => synod.learn(n, &[], encode(value)),
        _ => Ok(()),
    }
}

impl PaxosMapping {
    fn synod(&mut self, key: u64) -> &mut Synod {
        let new = || Synod::new(&RULES, World::new(&self.members, Ballots::RoundAndNode));
        self.keys.entry(key).or_insert_with(new)
    }
}

impl Mapping for PaxosMapping {
    type Machine = Paxos<u64, u64>;

    fn new(members: &[NodeId], _: &[NodeId]) -> Self {
        PaxosMapping {
            members: Members::new(members),
            keys: BTreeMap::new(),
        }
    }

    fn synced(
        &mut self,
        node: NodeId,
        records: &[Record<u64, u64>],
        _: &Durable<u64, u64>,
    ) -> Mapped {
        for record in records {
            follow_record(self.synod(*record.key()), value(node), record, |v| *v)?;
        }
        Ok(())
    }

    fn sent(&mut self, node: NodeId, message: &Message<u64, u64>) -> Mapped {
        follow_message(self.synod(*message.key()), value(node), message, |v| *v)
    }

    fn output(&mut self, node: NodeId, output: &Output<u64, u64>) -> Mapped {
        match output {
            Output::Learned { key, value: v } => self.synod(*key).learn(value(node), &[], *v),
            _ => Ok(()),
        }
    }

    fn instances(&self) -> impl Iterator<Item = (&Execution<'static>, &dyn Interpretation)> {
        self.keys.values().map(Synod::instance)
    }
}
