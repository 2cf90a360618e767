//! The mapping from the machine of two-phase commit to its rules: one instance of them for each transaction.

use crate::mapping::Mapped;
use crate::members::{Members, value};
use crate::paxos::{follow_message, follow_record};
use crate::synod::{ABORT, Ballots, COMMIT, Synod, Transaction, World};
use crate::{Departure, Mapping};
use quorate_commit::{Commit, Decision, Durable, Message, Mode, Outcome, Output, Record, TxnId};
use quorate_machine::NodeId;
use quorate_paxos as paxos;
use quorate_proof::{Execution, Interpretation, Rules};
use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

static RULES: LazyLock<Rules> = LazyLock::new(quorate_rules::commit);

#[derive(Clone, Hash)]
pub(crate) struct CommitMapping {
    members: Members,
    /// Transactions without a step yet. After a crash their coordinator may use their ids for others.
    begun: BTreeMap<TxnId, Transaction>,
    transactions: BTreeMap<TxnId, Synod>,
    /// The transactions that each node has completed and forgotten.
    forgotten: BTreeSet<(NodeId, TxnId)>,
}

fn encode(decision: &Decision) -> u64 {
    match decision {
        Decision::Commit => COMMIT,
        Decision::Abort => ABORT,
    }
}

impl CommitMapping {
    fn synod(&mut self, txn: TxnId) -> Result<&mut Synod, Departure> {
        Ok(match self.transactions.entry(txn) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(place) => {
                let unknown = || Departure::Unmapped(format!("{txn} was never begun"));
                let mut world = World::new(&self.members, Ballots::RoundAndNode);
                world.transaction = Some(self.begun.remove(&txn).ok_or_else(unknown)?);
                place.insert(Synod::new(&RULES, world))
            }
        })
    }

    /// A node stores a decision, passes it to its resource, or reports it to the caller.
    fn decide(&mut self, node: NodeId, txn: TxnId, decision: Decision) -> Mapped {
        let (n, coordinator) = (value(node), value(txn.coordinator));
        let synod = self.synod(txn)?;
        // The steps that can justify the decision are tried in turn, and the rules refuse those that have not happened.
        let _ = synod.learn(n, &[], encode(&decision));
        if decision == Decision::Commit {
            return synod.take("commit", &[n]);
        }
        synod.take("abort", &[n]).or_else(|_| {
            // From now on the rules refuse the coordinator's record of a commit.
            let _ = synod.take("give up", &[coordinator]);
            synod.take("abort", &[n])
        })
    }

    fn follow(&mut self, node: NodeId, record: &Record) -> Mapped {
        let n = value(node);
        match record {
            Record::Voted { txn, .. } => self.synod(*txn)?.take("vote yes", &[n]),
            Record::Refused(txn) => self.synod(*txn)?.take("refuse", &[n]),
            Record::Committed { txn, .. } => self.synod(*txn)?.take("record", &[n]),
            Record::Decided { txn, decision } => self.decide(node, *txn, *decision),
            Record::Abandoned(txn) => self.decide(node, *txn, Decision::Abort),
            Record::Forgotten(txn) => {
                self.forgotten.insert((node, *txn));
                Ok(())
            }
            // The key of a release need not be that of a transaction.
            Record::Consensus(paxos::Record::Released { .. }) => Ok(()),
            Record::Consensus(record) => {
                follow_record(self.synod(*record.key())?, n, record, encode)
            }
            Record::Epoch(_) | Record::Ended { .. } => Ok(()),
        }
    }
}

impl Mapping for CommitMapping {
    type Machine = Commit<()>;

    fn new(members: &[NodeId], _: &[NodeId]) -> Self {
        CommitMapping {
            members: Members::new(members),
            begun: BTreeMap::new(),
            transactions: BTreeMap::new(),
            forgotten: BTreeSet::new(),
        }
    }

    fn synced(&mut self, node: NodeId, records: &[Record], _: &Durable) -> Mapped {
        records.iter().try_for_each(|one| self.follow(node, one))
    }

    fn stepped(&mut self, node: NodeId, machine: &Commit<()>) -> Mapped {
        let coordinator = machine.coordinator();
        if let Some(txn) = coordinator.last(node)
            && !self.transactions.contains_key(&txn)
            && let Some((_, open)) = coordinator.open().find(|(one, _)| *one == txn)
        {
            let transaction = Transaction {
                coordinator: value(node),
                participants: open.participants.iter().copied().map(value).collect(),
                is_blocking: open.mode == Mode::Blocking,
            };
            self.begun.insert(txn, transaction);
        }
        Ok(())
    }

    fn sent(&mut self, node: NodeId, message: &Message<()>) -> Mapped {
        match message {
            Message::Consensus(message) => {
                follow_message(self.synod(*message.key())?, value(node), message, encode)
            }
            _ => Ok(()),
        }
    }

    fn output(&mut self, node: NodeId, output: &Output<()>) -> Mapped {
        match *output {
            // A resource that repeats its vote very late is told to abort, and has nothing to undo by then.
            Output::Abort { txn } if self.forgotten.contains(&(node, txn)) => Ok(()),
            Output::Abort { txn }
            | Output::Finished {
                txn,
                outcome: Outcome::Aborted(_),
                ..
            } => self.decide(node, txn, Decision::Abort),
            Output::Commit { txn }
            | Output::Finished {
                txn,
                outcome: Outcome::Committed,
                ..
            } => self.decide(node, txn, Decision::Commit),
            _ => Ok(()),
        }
    }

    fn instances(&self) -> impl Iterator<Item = (&Execution<'static>, &dyn Interpretation)> {
        self.transactions.values().map(Synod::instance)
    }
}
