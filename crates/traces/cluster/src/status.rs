//! The state of the cluster as one node sees it, for readiness, the command line and the page.

use crate::impairment::Impaired;
use crate::monitor::Stage;
use crate::{Cluster, Finding, Health, Shortfall, Slot, Slots, Table};
use quorate::NodeId;
use quorate::node::PeerState;
use quorate_ledger::Kind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Why a node cannot accept spans with all their copies.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum NotReady {
    /// The node has not been added yet, or the Raft group has no leader.
    #[error("waiting for a majority of the nodes: {0}")]
    Raft(quorate::replica::NotReady),
    /// The table has not recorded the node's start yet.
    #[error("the node is starting")]
    Starting,
    /// Fewer nodes are up than there are copies.
    #[error(
        "{copies} copies need {copies} nodes, but {up} of {members} can take spans. Start or add a node, or lower the \
         number with `quorate collector copies`"
    )]
    TooFewNodes {
        /// The nodes that can hold ledgers.
        up: usize,
        /// All nodes.
        members: usize,
        /// The number of copies.
        copies: u8,
    },
    /// The node has founded a cluster although an earlier one expects it. The text names the ways out.
    #[error("{0}")]
    SecondCluster(String),
    /// Some slots are getting a new owner or holder.
    #[error("{0} of 256 slots are being handed over")]
    HandOver(usize),
    /// A node that holds ledgers does not answer this one, although it is alive.
    #[error("this node cannot reach node {}, which holds ledgers and answers other nodes", .0.0)]
    BrokenLink(NodeId),
    /// Spans have recently waited for several seconds for a ledger of the named node.
    #[error("spans have waited for more than 4 s for node {}, or for the nodes that hold its copies", .0.0)]
    Stalled(NodeId),
}

/// The state of the cluster. In JSON with names in camelCase.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct Status {
    /// The name of the cluster.
    pub cluster: String,
    /// The node that answers.
    pub node: u32,
    /// The Raft leader, if there is one.
    pub leader: Option<u32>,
    /// The configured number of copies.
    pub copies: u8,
    /// Why the answering node cannot accept spans; absent if it can.
    pub not_ready: Option<String>,
    /// Whether all nodes are up, every trace has all its copies, and nothing is moving.
    pub settled: bool,
    /// The number of slots in which some stored trace has fewer reachable copies than configured.
    pub slots_under_replicated: usize,
    /// The number of slots in which some stored trace has no reachable copy.
    pub slots_unavailable: usize,
    /// For each slot, the fewest reachable copies of any of its stored traces. A store that is known to lack traces of
    /// the slot does not count.
    pub slot_copies: Vec<usize>,
    /// The members.
    pub nodes: Vec<NodeStatus>,
    /// The open ledgers, and the closed ones that are being taken over.
    pub ledgers: Vec<LedgerStatus>,
    /// The nodes that have stored traces to copy.
    pub moves: Vec<MoveStatus>,
    /// For each slot, the seconds since all its complete holders last compared their copies; `None` if one has not since
    /// its start.
    pub slot_compared_secs: Vec<Option<u64>>,
    /// The conditions that need an operator, such as differing settings or a damaged store.
    pub warnings: Vec<String>,
    /// Everything that is wrong, including the warnings.
    pub findings: Vec<Finding>,
}

/// One member.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct NodeStatus {
    /// The node's id.
    pub id: u32,
    /// Its peer address; empty until the Raft group has added it.
    pub peer: String,
    /// Its health in the table.
    pub health: Health,
    /// The verdict of the answering node's failure detector: `alive`, `suspected` or `dead`. A node that is alive but has
    /// a problem may be cut off from the answering node only. Absent for a node that has not joined yet.
    pub state: Option<String>,
    /// Whether it is being removed.
    pub leaving: bool,
    /// Why it cannot hold ledgers, as the answering node sees it.
    pub problem: Option<String>,
    /// The number of slots that it owns.
    pub owned_slots: usize,
    /// The number of slots for which it holds a copy of new spans, including those that it owns.
    pub held_slots: usize,
    /// Spans that it has accepted as their owner since its start.
    pub accepted_spans: u64,
    /// Memory of its open traces.
    pub open_bytes: u64,
    /// Bytes of acknowledged spans that are held up in its outbox, in AP mode.
    pub delayed_bytes: u64,
    /// Revisions that arrived with other spans than its store had for their number, since its start.
    pub conflicts: u64,
    /// `slow_disk`, `broken_link`, `suspended` or `damaged_store`, if it answers but should hold no ledgers.
    pub impairment: Option<String>,
    /// Its zone, if it has one.
    pub zone: Option<String>,
    /// The number of slots in which its store lacks traces that it was given.
    pub short_slots: usize,
    /// Traces that it has found missing and has copied again, since its start.
    pub repaired_traces: u64,
}

/// One ledger.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct LedgerStatus {
    /// The ledger's number, which is the epoch of its slots.
    pub id: u64,
    /// The node that writes it.
    pub owner: u32,
    /// The nodes that have a copy.
    pub holders: Vec<u32>,
    /// Its slots.
    pub slots: Vec<u8>,
    /// `adopting`, `draining`, `serving` or `closed`.
    pub phase: String,
}

/// Stored traces that a node has yet to copy.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[non_exhaustive]
pub struct MoveStatus {
    /// The node that lacks them.
    pub to: u32,
    /// The number of slots concerned.
    pub slots: usize,
    /// The node that it is copying from; absent while it waits.
    pub from: Option<u32>,
    /// Bytes that it has copied from that node.
    pub bytes: u64,
    /// How far it has come with that node, in per cent.
    pub percent: u8,
}

impl Cluster {
    /// Checks that this node may serve clients at all. Cheap.
    ///
    /// # Errors
    ///
    /// [`NotReady::SecondCluster`].
    pub fn check_not_second(&self) -> Result<(), NotReady> {
        let node = self.0.replica.node();
        let finding = node.second_cluster().filter(|_| node.members().len() == 1);
        finding.map_or(Ok(()), |it| Err(NotReady::SecondCluster(it.message)))
    }

    /// Whether a request has a chance to be accepted. If not, it can be refused at once.
    ///
    /// # Errors
    ///
    /// If the node is starting, or too few nodes are up.
    pub fn admits(&self) -> Result<(), NotReady> {
        self.check_not_second()?;
        let shared = &self.0;
        if *shared.stage.borrow() == Stage::Starting {
            return Err(match shared.replica.status().leader {
                None => NotReady::Raft(shared.replica.why_no_leader()),
                Some(_) => NotReady::Starting,
            });
        }
        let table = shared.table();
        let (members, copies) = (table.members().len(), table.copies());
        let nodes = table.members().keys();
        match nodes.filter(|node| shared.monitor.is_fit(**node)).count() {
            // Without a majority, neither a new node nor fewer copies would help.
            up if up < copies.into() && shared.replica.status().leader.is_none() => {
                Err(NotReady::Raft(shared.replica.why_no_leader()))
            }
            up if up < copies.into() => Err(NotReady::TooFewNodes {
                up,
                members,
                copies,
            }),
            _ => Ok(()),
        }
    }

    /// Whether this node can accept any span with the configured number of copies.
    ///
    /// # Errors
    ///
    /// See [`NotReady`].
    pub fn readiness(&self) -> Result<(), NotReady> {
        self.admits()?;
        let table = self.table();
        let ledgers = table.view().open().map(|(_, ledger)| ledger);
        let working = ledgers.filter(|it| it.holders.iter().all(|node| self.is_reachable(*node)));
        let missing = working.fold(Slots::ALL, |missing, ledger| missing - ledger.slots);
        match (missing.len(), self.0.replica.status().leader) {
            (0, _) => {
                let stalled = self.0.stalls.first(&table);
                let stalled = stalled.and_then(|ledger| table.view().ledgers.get(&ledger));
                stalled.map_or(Ok(()), |ledger| Err(NotReady::Stalled(ledger.owner)))
            }
            (_, None) => Err(NotReady::Raft(self.0.replica.why_no_leader())),
            (slots, Some(_)) => {
                let is_cut_off = |node: &&NodeId| {
                    let observation = self.0.monitor.observation(**node);
                    observation.is_some_and(|it| it.is_cut_off())
                };
                let mut holders = table.view().open().flat_map(|(_, it)| &it.holders);
                let cut_off = holders.find(is_cut_off);
                Err(cut_off.map_or(NotReady::HandOver(slots), |node| {
                    NotReady::BrokenLink(*node)
                }))
            }
        }
    }

    /// Waits until the node is [ready](Cluster::readiness). `report` is called with each reason that lasts for two
    /// seconds.
    pub async fn wait_until_ready(&self, report: impl Fn(&NotReady)) {
        let (mut reason, mut rounds) = (None, 0u32);
        while let Err(now) = self.readiness() {
            rounds = if reason.as_ref() == Some(&now) {
                rounds.saturating_add(1)
            } else {
                0
            };
            if rounds == 20 {
                report(&now);
            }
            reason = Some(now);
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    }

    /// The state of the cluster.
    pub fn status(&self) -> Status {
        let table = self.table();
        let (shortfall, impaired) = (self.shortfall(&table), self.0.impaired(&table));
        let copies = |slot| {
            table.redundancy(slot, |node| {
                self.is_reachable(node) && shortfall.counts(node, slot)
            })
        };
        let slot_copies: Vec<usize> = table.slots().map(copies).collect();
        let below = |least: usize| slot_copies.iter().filter(|it| **it < least).count();
        let (nodes, moves) = (
            self.nodes(&table, &shortfall, &impaired),
            self.moves(&table),
        );
        let not_ready = self.readiness().err().map(|reason| reason.to_string());
        let is_well =
            |it: &NodeStatus| it.health == Health::Up && !it.leaving && it.problem.is_none();
        let mut status = Status {
            cluster: self.name().to_owned(),
            node: self.id().0,
            leader: self.0.replica.status().leader.map(|leader| leader.0),
            copies: table.copies(),
            settled: not_ready.is_none()
                && nodes.iter().all(is_well)
                && moves.is_empty()
                && !self.0.is_zone_pending(&table)
                && below(table.copies().into()) == 0
                && table.view().pending(Kind::Spans).is_empty()
                && self.0.replica.voters().iter().eq(table.members().keys())
                && table.plan().is_none(),
            not_ready,
            slots_under_replicated: below(table.copies().into()),
            slots_unavailable: below(1),
            slot_copies,
            nodes,
            ledgers: ledgers(&table),
            moves,
            slot_compared_secs: table
                .slots()
                .map(|slot| self.compared_secs(&table, slot))
                .collect(),
            warnings: Vec::new(),
            findings: Vec::new(),
        };
        let findings = self.0.findings(&status, &table, &shortfall, &impaired);
        status.set_findings(findings.into_iter().map(Finding::from).collect());
        status
    }

    pub(crate) fn compared_secs(&self, table: &Table, slot: Slot) -> Option<u64> {
        let holders = table.history(slot).last()?.holders.iter();
        let complete = holders.filter(|node| table.is_complete(slot, **node));
        complete
            .map(|node| self.compared_secs_at(*node, slot))
            .collect::<Option<Vec<u64>>>()?
            .into_iter()
            .max()
    }

    /// How long ago a node compared its copy of a slot; `None` if it has not done so since its start.
    pub(crate) fn compared_secs_at(&self, node: NodeId, slot: Slot) -> Option<u64> {
        let received = self.0.monitor.received(node)?;
        let mut compared = received.details.compared.iter();
        let (_, secs) = compared.find(|(slots, _)| slots.contains(slot))?;
        Some(secs.saturating_add(received.at.elapsed().as_secs()))
    }

    fn nodes(&self, table: &Table, shortfall: &Shortfall, impaired: &Impaired) -> Vec<NodeStatus> {
        let addresses = self.0.peers.addresses();
        let mut states = self.0.replica.node().peer_states();
        states.insert(self.id(), PeerState::Alive);
        let members = table.members().iter();
        let mut members: BTreeMap<NodeId, _> = members
            .map(|(node, it)| (*node, (it.health, it.is_leaving)))
            .collect();
        // A node that starts without a majority has an old table, or an empty one, but it knows the roster.
        if *self.0.stage.borrow() == Stage::Starting {
            for node in addresses.keys() {
                members.entry(*node).or_insert((Health::Down, false));
            }
        }
        let status = members.iter().map(|(node, (health, is_leaving))| {
            let answer = self.0.monitor.observation(*node).map(|it| it.answer);
            let report = answer.clone().and_then(Result::ok);
            let load = report.map(|report| report.load).unwrap_or_default();
            let ledgers = table.view().open().map(|(_, ledger)| ledger);
            let held: Vec<_> = ledgers.filter(|it| it.holders.contains(node)).collect();
            let owned = held.iter().filter(|ledger| ledger.owner == *node);
            let left_out = impaired.left_out.get(node);
            let impairment = left_out.or(impaired.needed.get(node));
            NodeStatus {
                id: node.0,
                peer: addresses.get(node).cloned().unwrap_or_default(),
                health: *health,
                state: states.get(node).map(PeerState::to_string),
                leaving: *is_leaving,
                problem: match answer {
                    None if *health == Health::Joining => {
                        Some("it has asked to join. If it does not come up, remove it".to_owned())
                    }
                    None => Some("it has not been reached yet".to_owned()),
                    Some(Err(reason)) => Some(reason),
                    Some(Ok(report)) => match report.stage {
                        Stage::Starting => Some("it is starting".to_owned()),
                        Stage::Stopping => Some("it is stopping".to_owned()),
                        Stage::Running if states.get(node) == Some(&PeerState::Dead) => {
                            Some("it answers probes, but its Raft connections are down".to_owned())
                        }
                        Stage::Running if load.is_disk_full => Some("its disk is full".to_owned()),
                        Stage::Running => left_out.map(ToString::to_string),
                    },
                },
                owned_slots: owned.map(|ledger| ledger.slots.len()).sum(),
                held_slots: held.iter().map(|ledger| ledger.slots.len()).sum(),
                accepted_spans: load.accepted_spans,
                open_bytes: load.open_bytes,
                delayed_bytes: load.delayed_bytes,
                conflicts: report.map_or(0, |report| report.conflicts),
                impairment: impairment.map(|it| it.name().to_owned()),
                zone: table.zone(*node).map(str::to_owned),
                short_slots: shortfall.of(*node).len(),
                repaired_traces: self.0.monitor.details(*node).map_or(0, |it| it.repaired),
            }
        });
        status.collect()
    }

    fn moves(&self, table: &Table) -> Vec<MoveStatus> {
        let moves = table.members().keys().filter_map(|node| {
            let gaps = table.gaps(*node).into_iter();
            let slots: Slots = gaps.map(|(gap, _)| gap.slot).collect();
            let report = self
                .0
                .monitor
                .observation(*node)
                .and_then(|it| it.answer.ok());
            let progress = report.and_then(|report| report.copying);
            (!slots.is_empty()).then(|| MoveStatus {
                to: node.0,
                slots: slots.len(),
                from: progress.map(|progress| progress.source.0),
                bytes: progress.map_or(0, |progress| progress.bytes),
                percent: progress.map_or(0, |progress| progress.percent),
            })
        });
        moves.collect()
    }
}

fn ledgers(table: &Table) -> Vec<LedgerStatus> {
    let view = table.view();
    let ledgers = view.ledgers.iter().map(|(id, ledger)| {
        let has_sources = |kind| view.sources(*id, kind).next().is_some();
        let phase = match ledger.is_open() {
            false => "closed",
            true if has_sources(Kind::Sealed) => "adopting",
            true if has_sources(Kind::Spans) => "draining",
            true => "serving",
        };
        LedgerStatus {
            id: id.0,
            owner: ledger.owner.0,
            holders: ledger.holders.iter().map(|holder| holder.0).collect(),
            slots: ledger.slots.iter().collect(),
            phase: phase.to_owned(),
        }
    });
    ledgers.collect()
}
