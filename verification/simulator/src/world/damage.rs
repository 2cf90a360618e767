//! Damaged records and their [repair](Machine::repair), for a subject that [has them](Subject::damages_records) or
//! [allows them](Subject::tries_repairs).
//!
//! A damaged node first tries a repair with some of its peers. Otherwise it asks all of them twice, as after a lost disk.
//! Each peer answers at another time, and may be damaged or repaired in between.
//!
//! Unlike in the model, a gap can cover several steps or a whole log, and released records can be left over. After a
//! reported loss, the simulator undoes the damage and continues.

use super::{Step, World};
use crate::fault::Kind;
use crate::node::{Answer, Repairing, Returning};
use crate::queue::What;
use crate::subject::{Happened, Subject, Violation};
use crate::{Random, Time};
use quorate_machine::{Machine, NodeId, Piece, Remains, Repair, StepLog};
use std::ops::Range;

/// The property that a repair completes unless a peer is damaged too.
const REPAIRABLE: &str = "a damaged node can be repaired";

/// The most steps by which a stored outline lags behind its log.
const OUTLINE_LAG_STEPS: u64 = 4;

type Record<S> = <<S as Subject>::Machine as Machine>::Record;

/// The reason why a run damages records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Damage {
    None,
    /// The subject [asks for it](Subject::damages_records).
    Asked,
    /// The subject [allows it](Subject::tries_repairs), and its machine has a repair.
    Tried,
}

/// The outcomes of the repairs in one run.
#[derive(Default)]
pub(crate) struct Repairs {
    complete: u64,
    with_absent_peers: u64,
    with_damaged_peers: u64,
    lost: u64,
}

impl Repairs {
    pub(crate) fn coverage(&self) -> [(&'static str, u64); 4] {
        [
            ("repairs completed", self.complete),
            ("repairs with an absent peer", self.with_absent_peers),
            ("repairs with a damaged peer", self.with_damaged_peers),
            ("repairs that report a loss", self.lost),
        ]
    }
}

/// Draws the damaged steps of a log that has `steps`, at least one, and the number of steps that its outline covers.
fn draw(random: &mut Random, steps: u64) -> (Range<usize>, usize) {
    if random.percent(5) {
        return (0..steps as usize, 0);
    }
    // Recent steps are the ones that other nodes may lack.
    let reach = if random.percent(50) {
        steps.min(4)
    } else {
        steps
    };
    let first = steps - 1 - random.below(reach);
    let length = if random.percent(70) {
        1
    } else {
        random.within(1..=8)
    };
    let outlined = match random.below(10) {
        0 => 0,
        1..=3 => steps.saturating_sub(random.within(1..=OUTLINE_LAG_STEPS)),
        _ => steps,
    };
    (
        first as usize..steps.min(first + length) as usize,
        outlined as usize,
    )
}

impl<S: Subject> World<S> {
    /// Decides before the first step whether the run damages records.
    pub(super) fn choose_damage(&mut self) {
        let mut kinds = self.faults.iter().map(|injected| injected.fault.kind());
        let is_allowed = self.driver.tries_repairs
            && self.subject.tries_repairs()
            && self.subject.tolerates(Kind::Crash)
            && kinds.any(|kind| kind == Kind::LostDisk);
        self.damages = match self.subject.damages_records() {
            true => Damage::Asked,
            false if is_allowed && self.has_repair() => Damage::Tried,
            false => return,
        };
        for node in &mut self.nodes {
            node.disk.log = Some(StepLog::default());
        }
    }

    /// Whether the machine can take back a node that has lost all records, while its peers have none yet.
    fn has_repair(&self) -> bool {
        let Some((first, others)) = self.nodes.split_first() else {
            return false;
        };
        let own = Remains::of(first.id, vec![Piece::Gap]);
        let peers = others.iter().map(|peer| Remains::of(peer.id, Vec::new()));
        let repair = S::Machine::repair(self.subject.config(0), own, peers.collect());
        !matches!(repair, Repair::Unsupported)
    }

    /// Whether a node was repaired although the subject has not asked for damage.
    pub(crate) fn has_tried_repair(&self) -> bool {
        self.damages == Damage::Tried && self.repairs.complete > 0
    }

    /// Damages `first`. If the subject has asked for damage, other nodes are often damaged with it.
    pub(super) fn damage(&mut self, first: usize) -> Step {
        let others = match self.damages {
            Damage::Asked => self.random.disks.pick(&[0, 30, 100]).unwrap_or(0),
            _ if self.nodes.iter().any(|node| node.repairing.is_some()) => return Ok(()),
            _ if self.is_other_lost(first) => return Ok(()),
            _ => 0,
        };
        for node in 0..self.nodes.len() {
            let disk = &mut self.nodes[node].disk;
            if disk.log.as_ref().is_some_and(|log| !log.is_damaged()) {
                // The storage deletes released records by the file, so some may be left.
                let released = disk.released() as u64;
                disk.delete(self.random.disks.within(0..=2 * released).min(released) as usize);
            }
            if node == first || self.random.disks.percent(others) {
                self.damage_node(node)?;
            }
        }
        Ok(())
    }

    fn damage_node(&mut self, node: usize) -> Step {
        let log = self.nodes[node].disk.log.as_ref();
        if log.is_none_or(|log| log.steps() == 0) || !self.subject.may_crash(node) {
            return Ok(());
        }
        let kept = self.random.disks.below(101);
        self.crash(node, kept)?;
        let answers = self.no_answers();
        let state = &mut self.nodes[node];
        if let Some(log) = &mut state.disk.log {
            let (id, all) = (state.id, log.steps());
            let (steps, outlined) = draw(&mut self.random.disks, all as u64);
            self.journal.note(self.now, || {
                let first = log.intact(steps.start).unwrap_or_default();
                format!("of the {all} steps of {id}, {steps:?} are damaged from {first:?}; the outline covers {outlined}")
            });
            log.damage(steps, outlined);
        }
        state.repairing.get_or_insert(Repairing {
            round: None,
            answers,
        });
        if state.down == 0 {
            let delay = Time(self.random.disks.within(0..=500_000));
            self.queue.push(self.now + delay, What::Learn(node));
        }
        // A subject that loses disks knows how its clients forget what a repair may not bring back.
        state.is_lost = self.damages == Damage::Tried && self.subject.loses_disks();
        match state.is_lost {
            true => self.check(node, Happened::LostDisk),
            false => self.check(node, Happened::Crashed),
        }
    }

    /// Continues the repair of `node` with the peers that have nothing to write at the moment.
    pub(super) fn repair(&mut self, node: usize) -> Step {
        let Some(mut repairing) = self.nodes[node].repairing.take() else {
            return Ok(());
        };
        let peers = (0..self.nodes.len()).filter(|peer| *peer != node);
        let mut idle = Vec::from_iter(peers.filter(|peer| self.is_idle(*peer)));
        if repairing.round.is_none() {
            self.random.disks.shuffle(&mut idle);
            idle.truncate(self.random.disks.below(self.nodes.len().max(2) as u64 - 1) as usize);
            let mut some = self.no_answers();
            for peer in idle.drain(..) {
                some[peer] = self.nodes[peer].disk.log.clone();
            }
            if let Repair::Complete(records) = self.attempt(node, &some) {
                return self.complete(node, &records, &some);
            }
            self.nodes[node].disks += 1;
        }
        let round = repairing.round.get_or_insert_default();
        for peer in idle {
            match (round.add(peer), round.learns) {
                (true, true) => repairing.answers[peer] = self.nodes[peer].disk.log.clone(),
                (true, false) => self.fence(node, peer),
                (false, _) => {}
            }
        }
        if round.answered.len() + 1 == self.nodes.len() {
            if round.learns {
                return self.decide(node, &repairing.answers);
            }
            *round = Returning {
                learns: true,
                ..Returning::default()
            };
        }
        self.nodes[node].repairing = Some(repairing);
        self.queue.push(self.now + Time(500), What::Learn(node));
        Ok(())
    }

    fn no_answers(&self) -> Vec<Answer<S::Machine>> {
        vec![None; self.nodes.len()]
    }

    fn attempt(&self, node: usize, answers: &[Answer<S::Machine>]) -> Repair<Record<S>> {
        let remains = |at: usize| {
            let (id, own) = (self.nodes[at].id, self.nodes[at].disk.log.as_ref());
            let log = if at == node {
                own
            } else {
                answers[at].as_ref()
            };
            log.map_or_else(|| Remains::absent(id), |log| log.remains(id))
        };
        let peers = (0..self.nodes.len()).filter(|peer| *peer != node);
        S::Machine::repair(
            self.subject.config(node),
            remains(node),
            peers.map(remains).collect(),
        )
    }

    /// Repairs `node` with the answers of all peers. After a loss the damage is undone, so that the run can continue.
    fn decide(&mut self, node: usize, answers: &[Answer<S::Machine>]) -> Step {
        let id = self.nodes[node].id;
        let (peers, is_any_damaged) = self.answerers(answers);
        let are_peers_intact = !peers.is_empty() && !is_any_damaged;
        let what = match self.attempt(node, answers) {
            Repair::Complete(records) => return self.complete(node, &records, answers),
            Repair::NeedsAll => {
                let reason = format!("{id} waits although all have answered");
                return Err(Violation::new(REPAIRABLE, reason));
            }
            Repair::Lost { what, .. } => {
                let is_due = are_peers_intact
                    && self.damages == Damage::Asked
                    && self.subject.repairs_from_intact_peers();
                Violation::unless(!is_due, REPAIRABLE, || {
                    format!("{id} reports the loss of {what}")
                })?;
                what
            }
            _ => "its records".to_owned(),
        };
        self.repairs.lost += 1;
        self.journal.note(self.now, || {
            format!("{id} reports the loss of {what}, and its damage is undone")
        });
        if let Some(log) = &mut self.nodes[node].disk.log {
            log.undo_damage();
        }
        self.resume(node)
    }

    fn complete(
        &mut self,
        node: usize,
        records: &[Record<S>],
        answers: &[Answer<S::Machine>],
    ) -> Step {
        self.repairs.complete += 1;
        let (id, (peers, is_any_damaged)) = (self.nodes[node].id, self.answerers(answers));
        self.repairs.with_absent_peers += u64::from(peers.len() + 1 < self.nodes.len());
        self.repairs.with_damaged_peers += u64::from(is_any_damaged);
        self.journal.note(self.now, || {
            format!("{id} is repaired from {peers:?}: {records:?}")
        });
        self.nodes[node].disk.replace(records, &mut self.driver)?;
        self.resume(node)
    }

    /// The nodes that have answered, and whether one of their logs is damaged.
    fn answerers(&self, answers: &[Answer<S::Machine>]) -> (Vec<NodeId>, bool) {
        let (mut peers, mut is_any_damaged) = (Vec::new(), false);
        for (peer, answer) in answers.iter().enumerate() {
            if let Some(log) = answer {
                peers.push(self.nodes[peer].id);
                is_any_damaged |= log.is_damaged();
            }
        }
        (peers, is_any_damaged)
    }

    fn resume(&mut self, node: usize) -> Step {
        match self.nodes[node].down == 0 || self.calm.is_some() {
            true => self.start(node),
            false => Ok(()),
        }
    }
}
