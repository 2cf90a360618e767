//! Probing: direct pings, pings on behalf of others, and the local health multiplier.

use crate::{Belief, Config, Generation, Kind, Report, Status, Swim, Timer};
use quorate_machine::{Effects, NodeId};
use std::collections::BTreeSet;

/// A probe that has no answer yet.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Probe {
    /// The peer that is probed.
    pub target: NodeId,
    /// The target's generation when the probe began. A failure says nothing about a later one.
    pub generation: Generation,
    /// Whether the direct ping has timed out, and helpers have been asked.
    pub is_indirect: bool,
    /// The helpers that have not sent a nack.
    pub helpers: BTreeSet<NodeId>,
}

impl Swim {
    pub(crate) fn advance_probe(&mut self, config: &Config, fx: &mut Effects<Self>) {
        match self.probe.take() {
            Some(probe) if !probe.is_indirect => self.ask_helpers(config, probe, fx),
            Some(probe) => {
                self.probe_failed(config, &probe, fx);
                self.start_probe(config, fx);
            }
            None => self.start_probe(config, fx),
        }
    }

    fn start_probe(&mut self, config: &Config, fx: &mut Effects<Self>) {
        let Some((target, generation)) = self.choose_target(config) else {
            return self.arm_probe(config.tuning.period_ticks, fx);
        };
        self.probe = Some(Probe {
            target,
            generation,
            is_indirect: false,
            helpers: BTreeSet::new(),
        });
        self.send(config, target, Kind::Ping, fx);
        self.arm_probe(config.tuning.ack_ticks, fx);
    }

    /// Chooses the next peer to probe. Dead members are probed too; otherwise the two sides of a healed partition would
    /// never find each other again.
    fn choose_target(&mut self, config: &Config) -> Option<(NodeId, Generation)> {
        let extra = self.is_extra_turn.then(|| self.extra_target(config));
        self.is_extra_turn = config.tuning.extra_probes && !self.is_extra_turn;
        let target = extra.flatten().or_else(|| {
            let target = *self.order.get(self.next_target)?;
            self.next_target = (self.next_target + 1) % self.order.len();
            Some(target)
        })?;
        Some((target, self.peers.get(&target)?.belief.generation))
    }

    /// The next suspect by id that this member has not accused yet, or else the next member that is alive.
    fn extra_target(&self, config: &Config) -> Option<NodeId> {
        let ring = || {
            let above = self.peers.range(config.id..);
            above.chain(self.peers.range(..config.id))
        };
        let suspect = ring().find(|(_, peer)| {
            peer.belief.status == Status::Suspected && !peer.accusers.contains(&config.id)
        });
        let successor = || ring().find(|(_, peer)| peer.belief.status == Status::Alive);
        suspect.or_else(successor).map(|(member, _)| *member)
    }

    fn ask_helpers(&mut self, config: &Config, mut probe: Probe, fx: &mut Effects<Self>) {
        let target = probe.target;
        let can_help = |member, status| member != target && status == Status::Alive;
        for helper in self.partners(config.tuning.helpers, can_help) {
            probe.helpers.insert(helper);
            self.send(config, helper, Kind::PingRequest(target), fx);
        }
        // Also ping the target again directly. For a member without helpers, this is the only retry.
        self.send(config, target, Kind::Ping, fx);
        probe.is_indirect = true;
        self.probe = Some(probe);
        let tuning = &config.tuning;
        self.arm_probe(tuning.period_ticks.saturating_sub(tuning.ack_ticks), fx);
    }

    fn probe_failed(&mut self, config: &Config, probe: &Probe, fx: &mut Effects<Self>) {
        // A helper answers whether or not the target does, so its silence points to a fault of this member.
        if !probe.helpers.is_empty() {
            self.add_strain(config);
        }
        let belief = Belief::new(probe.generation, Status::Suspected);
        self.learn(config, &Report::new(probe.target, belief, [config.id]), fx);
    }

    /// Ends the probe of `target`. An acknowledgement does not lift a suspicion; only a later generation does.
    pub(crate) fn acknowledged(&mut self, config: &Config, target: NodeId, fx: &mut Effects<Self>) {
        let Some(probe) = self.probe.take_if(|probe| probe.target == target) else {
            return;
        };
        self.strain = self.strain.saturating_sub(1);
        // In the indirect phase, the timer already runs to the end of the period.
        if !probe.is_indirect {
            self.arm_probe(config.tuning.period_ticks, fx);
        }
    }

    pub(crate) fn note_nack(&mut self, helper: NodeId, target: NodeId) {
        if let Some(probe) = self.probe.as_mut().filter(|probe| probe.target == target) {
            probe.helpers.remove(&helper);
        }
    }

    pub(crate) fn add_strain(&mut self, config: &Config) {
        self.strain = self.strain.saturating_add(1).min(config.tuning.strain_max);
    }

    fn arm_probe(&self, ticks: u32, fx: &mut Effects<Self>) {
        let ticks = ticks.max(1).saturating_mul(u32::from(self.strain) + 1);
        fx.arm(Timer::Probe, ticks..=ticks);
    }

    /// Pings `target` on behalf of `origin`. A member has one probe at a time, so this replaces its earlier request.
    pub(crate) fn relay(
        &mut self,
        config: &Config,
        origin: NodeId,
        target: NodeId,
        fx: &mut Effects<Self>,
    ) {
        if target == origin || !self.peers.contains_key(&target) {
            return;
        }
        self.relays.insert(origin, target);
        self.send(config, target, Kind::Ping, fx);
        let ticks = config.tuning.ack_ticks;
        fx.arm(Timer::Relay(origin), ticks..=ticks);
    }

    pub(crate) fn forward_ack(&mut self, config: &Config, from: NodeId, fx: &mut Effects<Self>) {
        let answered = self.relays.extract_if(.., |_, target| *target == from);
        for (origin, target) in answered.collect::<Vec<_>>() {
            fx.disarm(Timer::Relay(origin));
            self.send(config, origin, Kind::IndirectAck(target), fx);
        }
    }

    pub(crate) fn give_up_relay(
        &mut self,
        config: &Config,
        origin: NodeId,
        fx: &mut Effects<Self>,
    ) {
        if let Some(target) = self.relays.remove(&origin) {
            self.send(config, origin, Kind::Nack(target), fx);
        }
    }
}
