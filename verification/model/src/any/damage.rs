//! Damaged records and their repair, for a protocol with [`Protocol::damaged_records`].
//!
//! The disk of an [`AnyMachine`] then also has a [`StepLog`]. Damage and repair are requests that replace it. A damaged
//! node is [`Stopped`] until it is repaired. The protocol's properties see it as a node that is down, with the disk that it
//! had before the damage, so they state what the repair has to bring back.
//!
//! A repair reads all logs in one step. The simulator also covers answers that are given at different times.

use super::machine::{AnyDurable, AnyRecord};
use super::{AnyMachine, AnyProtocol, AnyValue};
use crate::damage::{DiskFault, REPAIRABLE, REPAIRED, Repairs};
use crate::{Property, Protocol, Request, State};
use quorate_machine::{Effects, Machine, NodeId, Outline, Remains, Repair, StepLog};
use std::fmt::{self, Debug};
use std::ops::Range;
use std::sync::Arc;

/// The client number in traces of the steps that damage and repair.
const CLIENT: u8 = u8::MAX;

type Any = State<AnyProtocol>;
type RecordOf<P> = <<P as Protocol>::Machine as Machine>::Record;

/// The machine of a node whose log is damaged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Stopped;

/// The command of a request that damages or repairs.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Change<R> {
    Damage {
        steps: Range<usize>,
        /// The number of steps that the node's outline covers, unless earlier damage has decided that.
        outlined: usize,
        /// The records of the first of these steps, for traces.
        lost: Vec<R>,
    },
    Repair {
        records: Vec<R>,
        absent: Option<NodeId>,
    },
}

impl<R> Change<R> {
    pub(super) fn fault(&self) -> DiskFault {
        match self {
            Change::Damage { .. } => DiskFault::Damage,
            Change::Repair { absent: None, .. } => DiskFault::RepairFromAll,
            Change::Repair { .. } => DiskFault::RepairFromSome,
        }
    }
}

impl<R: Debug> Debug for Change<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Damage { steps, .. } if steps.len() > 1 => f.write_str("DamageRecords(all)"),
            Change::Damage {
                steps,
                outlined,
                lost,
            } => {
                let age = if *outlined < steps.end {
                    "before"
                } else {
                    "after"
                };
                let step = steps.end;
                write!(
                    f,
                    "DamageRecords(write {step}: {lost:?}, outline from {age} it)"
                )
            }
            Change::Repair {
                records,
                absent: None,
            } => write!(f, "RepairRecords({records:?})"),
            Change::Repair {
                records,
                absent: Some(absent),
            } => {
                write!(f, "RepairRecords({records:?}, without {absent})")
            }
        }
    }
}

/// The record that ends a step, and adds the step's other records to the log.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Written<R>(Vec<R>, Option<Outline>);

impl<R> Debug for Written<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            Some(outline) => write!(f, "Outline({outline:?})"),
            None => f.write_str("EndOfStep"),
        }
    }
}

/// The record of a repair: the new log, with the outline after it.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Replaced<R>(Vec<R>, Option<Outline>);

impl<R> Debug for Replaced<R> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RepairedLog")
    }
}

fn log<M: Machine>(durable: &AnyDurable) -> &StepLog<M::Record> {
    durable.log.as_ref().expect("a log for every disk").get()
}

fn change_log<M: Machine>(durable: &mut AnyDurable, change: impl FnOnce(&mut StepLog<M::Record>)) {
    let mut log = log::<M>(durable).clone();
    change(&mut log);
    durable.log = Some(AnyValue::new(log));
}

fn applied<M: Machine>(records: &[M::Record]) -> M::Durable {
    let mut durable = M::Durable::default();
    records
        .iter()
        .for_each(|record| M::apply(&mut durable, record));
    durable
}

pub(super) fn is_damaged<M: Machine>(durable: &AnyDurable) -> bool {
    durable.log.is_some() && log::<M>(durable).is_damaged()
}

/// The log of an initial disk. One that is not empty is written as by a repair, or else by a compaction.
pub(super) fn initial_log<M: Machine>(
    id: NodeId,
    config: &M::Config,
    disk: &M::Durable,
) -> AnyValue {
    let mut log = StepLog::default();
    if *disk == M::Durable::default() {
        return AnyValue::new(log);
    }
    let machine = M::start(config, disk, &mut Effects::new());
    let mut records = Vec::new();
    loop {
        let next = machine.compact(config, records.last());
        if next.is_empty() {
            break;
        }
        records.extend(next);
    }
    assert!(
        applied::<M>(&records) == *disk,
        "to damage the initial disk of {id}, `Machine::compact` must return its records"
    );
    log.push(&records, machine.outline());
    match M::repair(config, log.remains(id), Vec::new()) {
        Repair::Complete(records) if applied::<M>(&records) == *disk => {
            AnyValue::new(StepLog::repaired(&records, machine.outline()))
        }
        _ => AnyValue::new(log),
    }
}

/// The record that must follow these `records` of one step, if there are any.
pub(super) fn end_of_step<M: Machine>(records: &[M::Record], machine: &M) -> Option<AnyRecord> {
    (!records.is_empty()).then(|| AnyRecord {
        value: AnyValue::new(Written(records.to_vec(), machine.outline())),
        function: |durable, record| {
            let Written(records, outline) = record.get();
            change_log::<M>(durable, |log| {
                log.push(records, *outline);
                log.delete(log.released::<M>());
            });
        },
    })
}

/// Carries out the [`Change`] in `command`. Returns its record and, after a repair, the machine that has started with `fx`.
pub(super) fn carry_out<M: Machine>(
    config: &M::Config,
    command: &AnyValue,
    fx: &mut Effects<M>,
) -> (AnyRecord, Option<M>) {
    let Change::<M::Record>::Repair { records, .. } = command.get() else {
        let record = AnyRecord {
            value: command.clone(),
            function: |durable, record| {
                if let Change::<M::Record>::Damage {
                    steps, outlined, ..
                } = record.get()
                {
                    change_log::<M>(durable, |log| log.damage(steps.clone(), *outlined));
                }
            },
        };
        return (record, None);
    };
    let machine = M::start(config, &applied::<M>(records), fx);
    let outline = machine.outline().filter(|_| fx.records().is_empty());
    let record = AnyRecord {
        value: AnyValue::new(Replaced(records.clone(), outline)),
        function: |durable, record| {
            let Replaced::<M::Record>(records, outline) = record.get();
            *durable = AnyDurable::new(applied::<M>(records));
            durable.log = Some(AnyValue::new(StepLog::repaired(records, *outline)));
        },
    };
    (record, Some(machine))
}

/// The logs of all nodes in one state.
struct Logs<'a, P: Protocol> {
    protocol: &'a P,
    state: &'a Any,
    logs: Vec<&'a StepLog<RecordOf<P>>>,
}

impl<'a, P: Protocol> Logs<'a, P> {
    fn new(protocol: &'a P, state: &'a Any) -> Self {
        let logs = state.nodes().map(|node| log::<P::Machine>(node.durable()));
        Logs {
            protocol,
            state,
            logs: logs.collect(),
        }
    }

    fn damaged(&self) -> impl Iterator<Item = usize> + use<'_, 'a, P> {
        (0..self.logs.len()).filter(|node| self.logs[*node].is_damaged())
    }

    /// A node answers, or is damaged, only when its records are durable. A crash before that is a separate step.
    fn is_synced(&self, node: usize) -> bool {
        let up = self.state.nodes[node].up();
        up.is_none_or(|up| up.unsynced.is_empty())
    }

    /// The result of repairing `node`; `None` if a peer other than the `absent` one cannot answer yet.
    fn repair(&self, node: usize, absent: Option<usize>) -> Option<Repair<RecordOf<P>>> {
        let ids = self.protocol.nodes();
        let remains = |peer: usize| match Some(peer) == absent {
            true => Some(Remains::absent(ids[peer])),
            false => (self.is_synced(peer)).then(|| self.logs[peer].remains(ids[peer])),
        };
        let peers = (0..ids.len()).filter(|peer| *peer != node).map(remains);
        let (own, peers) = (remains(node)?, peers.collect::<Option<_>>()?);
        Some(P::Machine::repair(
            self.protocol.config(ids[node]),
            own,
            peers,
        ))
    }

    /// The complete repairs of `node`, with all peers or with one of them absent.
    fn repairs(&self, node: usize) -> impl Iterator<Item = Change<RecordOf<P>>> + use<'_, 'a, P> {
        let peers = (0..self.logs.len()).filter(move |peer| *peer != node);
        let choices = std::iter::once(None).chain(peers.map(Some));
        choices.filter_map(move |absent| match self.repair(node, absent)? {
            Repair::Complete(records) => {
                let absent = absent.map(|peer| self.protocol.nodes()[peer]);
                Some(Change::Repair { records, absent })
            }
            _ => None,
        })
    }

    /// Damage to each step of `node`, with an exact outline and with one from just before that step.
    fn damages(&self, node: usize, add: &mut impl FnMut(Change<RecordOf<P>>)) {
        let log = self.logs[node];
        let mut add = |steps: Range<usize>, outlined| {
            let lost = log.intact(steps.start).unwrap_or_default().to_vec();
            add(Change::Damage {
                steps,
                outlined,
                lost,
            });
        };
        for step in (0..log.steps()).filter(|step| log.intact(*step).is_some()) {
            add(step..step + 1, log.steps());
            if !log.is_damaged() {
                add(step..step + 1, step);
            }
        }
        if self.protocol.lost_disks() > 0 && log.steps() > 1 && !log.is_damaged() {
            add(0..log.steps(), 0);
        }
    }

    fn check_repairable(&self) -> Result<(), String> {
        let has_copies = || self.logs.iter().all(|log| log.has_copies_in(&self.logs));
        let is_alone = self.logs.len() > 1 && self.damaged().count() == 1;
        let repairs = self.protocol.repairs();
        let is_due = is_alone || repairs == Repairs::FromAnyCopy && has_copies();
        self.damaged().try_for_each(|node| {
            let id = self.protocol.nodes()[node];
            match self.repair(node, None) {
                Some(Repair::NeedsAll) => Err(format!("{id} waits although all have answered")),
                Some(Repair::Lost { what, .. }) if is_due && repairs != Repairs::Optionally => {
                    Err(format!("{id} reports the loss of {what}"))
                }
                _ => Ok(()),
            }
        })
    }
}

/// Adds the requests that damage and repair in `state`.
pub(super) fn requests<P: Protocol>(protocol: &P, state: &Any, out: &mut Vec<Request<AnyMachine>>) {
    let logs = Logs::new(protocol, state);
    let limit = protocol
        .damaged_records()
        .saturating_add(protocol.lost_disks());
    for (node, id) in protocol.nodes().iter().enumerate() {
        let mut add = |change| {
            let (client, node, command) = (CLIENT, *id, AnyValue::new(change));
            out.push(Request {
                client,
                node,
                command,
            });
        };
        if logs.logs[node].is_damaged() {
            logs.repairs(node).for_each(&mut add);
        }
        if state.spent.lost_disks < limit && logs.is_synced(node) {
            logs.damages(node, &mut add);
        }
    }
}

/// The built-in properties of repairs.
pub(super) fn properties<P: Protocol>(protocol: &Arc<P>) -> Vec<Property<AnyProtocol>> {
    let sometimes = |name, holds: fn(&Logs<'_, P>) -> bool| {
        let protocol = Arc::clone(protocol);
        Property::sometimes(name, move |state, _| holds(&Logs::new(&*protocol, state)))
    };
    let checked = Arc::clone(protocol);
    let mut all = vec![
        Property::always_because(REPAIRABLE, move |state, _| {
            Logs::new(&*checked, state).check_repairable()
        }),
        sometimes(REPAIRED, |logs| {
            logs.state.spent.lost_disks > 0 && logs.damaged().count() == 0
        }),
    ];
    if protocol.repairs() != Repairs::FromAnyCopy {
        return all;
    }
    all.push(sometimes(
        "a repair completes while a node is absent",
        |logs| {
            let mut repairs = logs.damaged().flat_map(|node| logs.repairs(node));
            repairs.any(|repair| repair.fault() == DiskFault::RepairFromSome)
        },
    ));
    if protocol.damaged_records() > 1 {
        all.push(sometimes(
            "as many nodes as possible are damaged, and each can be repaired",
            |logs| {
                let most = logs.logs.len().min(logs.protocol.damaged_records().into());
                logs.damaged().count() == most
                    && logs
                        .damaged()
                        .all(|node| logs.repairs(node).next().is_some())
            },
        ));
        all.push(sometimes("a repair reports a loss", |logs| {
            let mut results = logs.damaged().map(|node| logs.repair(node, None));
            results.any(|result| matches!(result, Some(Repair::Lost { .. })))
        }));
    }
    all
}
