//! Damaged records and their repair, for a protocol with [`Protocol::damaged_records`](crate::Protocol::damaged_records).
//!
//! The disk of an [`AnyMachine`] then also has a [`StepLog`]. Damage and repair are requests that replace it. A damaged
//! node is [`Stopped`] until it is repaired. The protocol's properties see it as a node that is down, with the disk that it
//! had before the damage, so they define what the repair must restore.
//!
//! A repair reads all logs in one step. The simulator also covers answers that are given at different times.

use super::machine::{AnyConfig, AnyDurable, AnyRecord, RecordFunctions, Rules};
use super::{AnyMachine, AnyProtocol, AnyValue};
use crate::system::damage::{DiskFault, REPAIRABLE, REPAIRED, Repairs};
use crate::{Property, Request, State};
use quorate_machine::{Effects, Event, NodeId, Outline, Remains, Repair, StepLog};
use std::convert::identity;
use std::fmt::{self, Debug};
use std::ops::Range;
use std::sync::Arc;

/// The client number in traces of the steps that damage and repair.
const CLIENT: u8 = u8::MAX;

type Any = State<AnyProtocol>;
type Log = StepLog<AnyRecord>;

/// The damage that a protocol allows.
pub(super) struct Damage {
    pub(super) nodes: Vec<NodeId>,
    /// The nodes that never crash, so that they are not damaged either.
    pub(super) stable: Vec<NodeId>,
    pub(super) configs: Vec<AnyConfig>,
    pub(super) damaged_records: u8,
    pub(super) lost_disks: u8,
    pub(super) repairs: Repairs,
}

/// The machine of a node whose log is damaged.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Stopped;

/// The command of a request that damages or repairs.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) enum Change {
    Damage {
        steps: Range<usize>,
        /// The number of steps that the node's outline covers. This is ignored if the log is already damaged.
        outlined: usize,
        /// The records of the first of these steps, for traces.
        lost: Vec<AnyRecord>,
    },
    Repair {
        records: Vec<AnyRecord>,
        absent: Option<NodeId>,
    },
}

impl Change {
    pub(super) fn fault(&self) -> DiskFault {
        match self {
            Change::Damage { .. } => DiskFault::Damage,
            Change::Repair { absent: None, .. } => DiskFault::RepairFromAll,
            Change::Repair { .. } => DiskFault::RepairFromSome,
        }
    }
}

impl Debug for Change {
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
struct Written(Vec<AnyRecord>, Option<Outline>);

impl Debug for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.1 {
            Some(outline) => write!(f, "Outline({outline:?})"),
            None => f.write_str("EndOfStep"),
        }
    }
}

/// The record of a repair: the new log, with the outline and the durable state after it.
#[derive(Clone, PartialEq, Eq, Hash)]
struct Replaced(Vec<AnyRecord>, Option<Outline>, AnyDurable);

impl Debug for Replaced {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("RepairedLog")
    }
}

fn log(durable: &AnyDurable) -> &Log {
    durable.log.as_ref().expect("a log for every disk").get()
}

fn change_log(durable: &mut AnyDurable, change: impl FnOnce(&mut Log)) {
    let mut log = log(durable).clone();
    change(&mut log);
    durable.log = Some(AnyValue::new(log));
}

/// A record that the checker adds to those of the protocol. `apply` is its effect on the disk.
fn own_record(value: AnyValue, apply: fn(&mut AnyDurable, &AnyValue)) -> AnyRecord {
    let checkpoint = |_: &AnyValue| None;
    let function = RecordFunctions { apply, checkpoint };
    AnyRecord { value, function }
}

/// Starts a node that keeps a log.
pub(super) fn start(
    rules: &dyn Rules,
    durable: &AnyDurable,
    fx: &mut Effects<AnyMachine>,
) -> AnyMachine {
    if durable.log.is_some() && log(durable).is_damaged() {
        return AnyMachine(AnyValue::new(Stopped));
    }
    let mut own = Effects::new();
    let machine = rules.start(durable, &mut own);
    end_step(rules, &machine, &mut own, fx);
    machine
}

/// Steps a node that keeps a log.
pub(super) fn step(
    rules: &dyn Rules,
    machine: &mut AnyMachine,
    event: Event<AnyMachine>,
    fx: &mut Effects<AnyMachine>,
) {
    match event {
        Event::Command(command) if command.try_get::<Change>().is_some() => {
            *machine = carry_out(rules, command, fx);
        }
        _ if machine.is_stopped() => {}
        event => {
            let mut own = Effects::new();
            rules.step(machine, event, &mut own);
            end_step(rules, machine, &mut own, fx);
        }
    }
}

/// Moves the effects of a start or step from `own` to `fx`. Each batch of records gets a final [`Written`] record, which adds
/// the batch to the log.
fn end_step(
    rules: &dyn Rules,
    machine: &AnyMachine,
    own: &mut Effects<AnyMachine>,
    fx: &mut Effects<AnyMachine>,
) {
    let (records, ends) = (own.records().to_vec(), Vec::from_iter(own.batch_ends()));
    let (mut start, mut passed, mut repeated) = (0, 0, 0);
    own.split_records(|record| {
        // `split_records` also calls this closure for the two replacements, which must not be counted.
        if repeated > 0 {
            repeated -= 1;
            return None;
        }
        passed += 1;
        if passed == records.len() || !ends.contains(&passed) {
            return None;
        }
        let batch = records[start..passed].to_vec();
        (start, repeated) = (passed, 2);
        // The machine has no outline of the state between two batches.
        Some([record.clone(), written(batch, None)])
    });
    fx.enclose_transparently(own, identity, identity, identity, identity);
    if !records.is_empty() {
        // This record changes no entry, so it must not delay an output that the step's own records do not delay.
        let written = written(records[start..].to_vec(), rules.outline(machine));
        fx.persist_entries(u64::MAX, written);
    }
}

/// The record that adds a batch to the log.
fn written(batch: Vec<AnyRecord>, outline: Option<Outline>) -> AnyRecord {
    own_record(AnyValue::new(Written(batch, outline)), |durable, record| {
        let Written(records, outline) = record.get();
        change_log(durable, |log| {
            log.push(records, *outline);
            log.delete(log.released::<AnyMachine>());
        });
    })
}

/// Carries out the [`Change`] in `command`, and returns the node's machine after it.
fn carry_out(rules: &dyn Rules, command: AnyValue, fx: &mut Effects<AnyMachine>) -> AnyMachine {
    let Change::Repair { records, .. } = command.get() else {
        fx.persist(own_record(command, |durable, record| {
            if let Change::Damage {
                steps, outlined, ..
            } = record.get()
            {
                change_log(durable, |log| log.damage(steps.clone(), *outlined));
            }
        }));
        return AnyMachine(AnyValue::new(Stopped));
    };
    let (durable, mut own) = (rules.applied(records), Effects::new());
    let machine = rules.start(&durable, &mut own);
    let outline = rules.outline(&machine).filter(|_| own.records().is_empty());
    let replaced = AnyValue::new(Replaced(records.clone(), outline, durable));
    fx.persist(own_record(replaced, |durable, record| {
        let Replaced(records, outline, repaired) = record.get();
        *durable = repaired.clone();
        durable.log = Some(AnyValue::new(StepLog::repaired(records, *outline)));
    }));
    end_step(rules, &machine, &mut own, fx);
    machine
}

/// The logs of all nodes in one state.
struct Logs<'a> {
    damage: &'a Damage,
    state: &'a Any,
    logs: Vec<&'a Log>,
}

impl<'a> Logs<'a> {
    fn new(damage: &'a Damage, state: &'a Any) -> Self {
        let logs = state.nodes().map(|node| log(node.durable()));
        Logs {
            damage,
            state,
            logs: logs.collect(),
        }
    }

    fn damaged(&self) -> impl Iterator<Item = usize> {
        (0..self.logs.len()).filter(|node| self.logs[*node].is_damaged())
    }

    /// A node answers, or is damaged, only when its records are durable. A crash before that is a separate step.
    fn is_synced(&self, node: usize) -> bool {
        let up = self.state.nodes[node].up();
        up.is_none_or(|up| up.unsynced.is_empty())
    }

    /// The result of repairing `node`; `None` if a peer other than the `absent` one cannot answer yet.
    fn repair(&self, node: usize, absent: Option<usize>) -> Option<Repair<AnyRecord>> {
        let ids = &self.damage.nodes;
        let remains = |peer: usize| match Some(peer) == absent {
            true => Some(Remains::absent(ids[peer])),
            false => (self.is_synced(peer)).then(|| self.logs[peer].remains(ids[peer])),
        };
        let peers = (0..ids.len()).filter(|peer| *peer != node).map(remains);
        let (own, peers) = (remains(node)?, peers.collect::<Option<_>>()?);
        Some(self.damage.configs[node].rules.repair(own, peers))
    }

    /// The complete repairs of `node`, with all peers or with one of them absent.
    fn repairs(&self, node: usize) -> impl Iterator<Item = Change> {
        let peers = (0..self.logs.len()).filter(move |peer| *peer != node);
        let choices = std::iter::once(None).chain(peers.map(Some));
        choices.filter_map(move |absent| match self.repair(node, absent)? {
            Repair::Complete(records) => {
                let absent = absent.map(|peer| self.damage.nodes[peer]);
                Some(Change::Repair { records, absent })
            }
            _ => None,
        })
    }

    /// Adds the possible damage to `node`: to each intact step, with a current outline and with one from just before that step,
    /// and to the whole log if disks may be lost.
    fn damages(&self, node: usize, add: &mut impl FnMut(Change)) {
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
        if self.damage.lost_disks > 0 && log.steps() > 1 && !log.is_damaged() {
            add(0..log.steps(), 0);
        }
    }

    fn check_repairable(&self) -> Result<(), String> {
        let has_copies = || self.logs.iter().all(|log| log.has_copies_in(&self.logs));
        let is_alone = self.logs.len() > 1 && self.damaged().count() == 1;
        let repairs = self.damage.repairs;
        let is_due = is_alone || repairs == Repairs::FromAnyCopy && has_copies();
        self.damaged().try_for_each(|node| {
            let id = self.damage.nodes[node];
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

impl Damage {
    /// The log of an initial disk. If the disk is not empty, the log has the records of [`Rules::compact`], in the form that a
    /// repair writes if that yields the same disk.
    pub(super) fn initial_log(&self, id: NodeId, disk: &AnyDurable) -> AnyValue {
        let mut log = Log::default();
        if *disk == AnyDurable::default() {
            return AnyValue::new(log);
        }
        let node = self.nodes.iter().position(|node| *node == id);
        let rules = &self.configs[node.expect("a node of this protocol")].rules;
        let machine = rules.start(disk, &mut Effects::new());
        let mut records = Vec::new();
        loop {
            let next = rules.compact(&machine, records.last());
            if next.is_empty() {
                break;
            }
            records.extend(next);
        }
        assert!(
            rules.applied(&records) == *disk,
            "to damage the initial disk of {id}, `Machine::compact` must return its records"
        );
        let outline = rules.outline(&machine);
        log.push(&records, outline);
        match rules.repair(log.remains(id), Vec::new()) {
            Repair::Complete(records) if rules.applied(&records) == *disk => {
                AnyValue::new(StepLog::repaired(&records, outline))
            }
            _ => AnyValue::new(log),
        }
    }

    /// Removes the requests to stopped nodes, and adds those that damage and repair in `state`.
    pub(super) fn requests(&self, state: &Any, out: &mut Vec<Request<AnyMachine>>) {
        for (id, node) in self.nodes.iter().zip(state.nodes()) {
            if node.machine().is_some_and(AnyMachine::is_stopped) {
                out.retain(|request| request.node != *id);
            }
        }
        let logs = Logs::new(self, state);
        let limit = self.damaged_records.saturating_add(self.lost_disks);
        for (node, id) in self.nodes.iter().enumerate() {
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
            if state.spent.lost_disks < limit && logs.is_synced(node) && !self.stable.contains(id) {
                logs.damages(node, &mut add);
            }
        }
    }

    /// The built-in properties of repairs.
    pub(super) fn properties(self: &Arc<Self>) -> Vec<Property<AnyProtocol>> {
        let sometimes = |name, holds: fn(&Logs<'_>) -> bool| {
            let damage = Arc::clone(self);
            Property::sometimes(name, move |state, _| holds(&Logs::new(&damage, state)))
        };
        let checked = Arc::clone(self);
        let mut all = vec![
            Property::always_because(REPAIRABLE, move |state, _| {
                Logs::new(&checked, state).check_repairable()
            }),
            sometimes(REPAIRED, |logs| {
                logs.state.spent.lost_disks > 0 && logs.damaged().count() == 0
            }),
        ];
        if self.repairs != Repairs::FromAnyCopy {
            return all;
        }
        all.push(sometimes(
            "a repair completes while a node is absent",
            |logs| {
                let mut repairs = logs.damaged().flat_map(|node| logs.repairs(node));
                repairs.any(|repair| repair.fault() == DiskFault::RepairFromSome)
            },
        ));
        if self.damaged_records > 1 {
            all.push(sometimes(
                "as many nodes as possible are damaged, and each can be repaired",
                |logs| {
                    let most = logs.logs.len().min(logs.damage.damaged_records.into());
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
}
