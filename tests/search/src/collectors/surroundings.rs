//! The faults that change the addresses, names, settings and backend of collectors, and what the status must say of a fault.

use super::{Collectors, http};
use crate::faults::Kind;
use crate::world::{Node, Rot};
use quorate_lockstep::set_names;
use std::thread::sleep;
use std::time::Duration;

/// More nodes than a simulated run adds.
const NAMES: usize = 16;

/// The other nodes learn of a deletion with their next probe.
const NEWS_TIME: Duration = Duration::from_secs(3);

/// Makes the names of all machines known or unknown.
pub(super) fn resolve_names(are_known: bool) {
    let lines = (1..=NAMES)
        .filter(|_| are_known)
        .map(|it| format!("10.0.0.{it} c{it}\n"));
    set_names(&String::from_iter(lines));
}

impl Collectors {
    pub(super) fn peer_address(&self, node: Node) -> String {
        let machine = self.settings.lock().exchanged.get(&node).copied();
        self.world.address(machine.unwrap_or(node), http::PEER_PORT)
    }

    pub(super) fn switch_fault(&self, kind: Kind, nodes: &[Node], is_on: bool) {
        let is_new = |node: &Node| !self.world.data(*node).join("cluster.json").exists();
        match (kind, nodes) {
            // A new directory at a member's address replaces that member, so such nodes only restart.
            (Kind::ExchangedAddresses, _) if nodes.iter().any(is_new) => {}
            (Kind::LateNames, _) => resolve_names(!is_on),
            (Kind::StuckBackend, _) => self.backend.iter().for_each(|it| it.hang(is_on)),
            (Kind::ExchangedAddresses, &[one, other]) => {
                let exchanged = &mut self.settings.lock().exchanged;
                let [first, second] = [one, other].map(|it| *exchanged.get(&it).unwrap_or(&it));
                exchanged.extend([(one, second), (other, first)]);
            }
            (Kind::NewAddresses, _) => {
                let exchanged = self.settings.lock().exchanged.clone();
                for node in nodes {
                    self.world
                        .with(*exchanged.get(node).unwrap_or(node), |it| it.moves += 1);
                }
            }
            (Kind::SmallStore, &[node]) => {
                // The deletions must leave a copy of every trace.
                let is_intact = self.world.casualty().is_none() && self.world.lost().is_empty();
                let mut traces = self.traces.lock();
                let is_small = is_on && is_intact && traces.casualties.is_empty();
                if is_small {
                    traces.casualties.insert(node);
                    traces.lose_exports();
                    // Further damage hits this node, until the status is green.
                    self.world.with(node, |it| it.rot = Some(Rot::Seen));
                }
                drop(traces);
                let mut settings = self.settings.lock();
                settings.small_store = is_small.then_some(node);
                settings.had_small_store |= is_small;
            }
            _ => unreachable!("collectors have no {kind} of {nodes:?}"),
        }
        nodes.iter().for_each(|node| self.configure(*node));
    }

    pub(super) fn metric(&self, node: Node, name: &str) -> Result<u64, String> {
        let (_, text) = self.api.get(node, "/metrics")?;
        let value = text
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(' ')?.parse().ok());
        value.ok_or_else(|| format!("there is no metric {name}"))
    }

    /// Whether another node's status names the fault of `target`.
    pub(super) fn is_reported(&self, kind: Kind, target: Node) -> Result<(), String> {
        let words = match kind {
            Kind::VerySlowDisk => "ms for a sync",
            Kind::LastingFullDisk => "its disk is full",
            Kind::ClockAhead => " s ahead of",
            Kind::ExchangedAddresses => "answers at its address",
            Kind::SmallStore => {
                sleep(NEWS_TIME);
                self.check_partial_answers();
                return Ok(());
            }
            _ => return Ok(()),
        };
        let others = self.world.others(Some(target)).into_iter();
        let statuses = Vec::from_iter(others.map(|it| {
            self.status_at(it)
                .map_or_else(|error| error, |it| it.to_string())
        }));
        let is_named = statuses.iter().any(|it| it.contains(words));
        is_named
            .then_some(())
            .ok_or_else(|| format!("no status says {words:?}: {statuses:?}"))
    }
}
