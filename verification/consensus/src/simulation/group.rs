//! A group in one run: its clients, its operator and the shared invariants.

use super::calm::{Calm, Steady};
use super::clients::Client;
use super::history::History;
use super::outputs::Outputs;
use super::releases::Releases;
use super::{Ledger, MachineOf, Mutant, Setup, Simulate, probes};
use crate::committed::disagreement;
use crate::inspect::{is_leader, snapshot_index, waiting_outputs};
use crate::properties::{AGREEMENT, DURABLE, MEMORY};
use crate::{Committed, Inspect};
use quorate_machine::{Machine, NodeId, majority};
use quorate_replicated::{Command, Consensus, Index, Output, Refusal, Snapshot, Term};
use quorate_simulator::{
    Happened, Random, Subject, Time, Trials, View, Violation, Wake, draw_core,
};
use std::collections::{BTreeSet, VecDeque};

/// The size of a snapshot's parts; small, so that a snapshot has several.
const PART_BYTES: usize = 96;

/// The number of turns, of any node, between two probes. It is prime, so that probes do not follow a periodic exchange.
const PROBE_TURNS: u64 = 101;

type Disk<P> = <MachineOf<P> as Machine>::Durable;

/// A group in one run.
pub struct Group<P: Simulate> {
    ids: Vec<NodeId>,
    setup: Setup<MachineOf<P>>,
    mutant: Mutant,
    clients: Vec<Client>,
    history: History,
    outputs: Outputs,
    releases: Vec<Releases>,
    calm: Calm,
    turns: u64,
    committed: Committed<<P::Protocol as Inspect<Ledger>>::Entry>,
    /// The commit index and the snapshot index of each running node, when it was last checked.
    checked: Vec<Option<(Index, Index)>>,
    /// The terms in which a node has led.
    terms: BTreeSet<Term>,
    /// The parts of snapshots that the operator has yet to pass to their nodes.
    saving: VecDeque<(usize, Command<Ledger>)>,
    snapshots: u64,
    /// Whether the present event has released a copy of its node's state.
    has_copied: bool,
    installed: u64,
    is_calm: bool,
    /// The number of nodes that stay down after the last fault, in half of the runs.
    staying_down: usize,
    damages_records: bool,
    own: P,
}

impl<P: Simulate> Group<P> {
    const HAS_DURABLE_OUTPUTS: bool = <P::Protocol as Inspect<Ledger>>::HAS_DURABLE_OUTPUTS;

    /// A group with a random size and configuration.
    pub fn drawn(random: &mut Random, mutant: Mutant) -> Self {
        let (own, setup) = P::draw(random, mutant);
        Self::new(own, setup, mutant, random)
    }

    /// A group with this setup, in place of one from [`Simulate::draw`]. Only the pace of its clients is random.
    pub fn new(own: P, setup: Setup<MachineOf<P>>, mutant: Mutant, random: &mut Random) -> Self {
        let nodes = setup.configs.len();
        // Logs are compared as a whole, so runs are many rather than long: some 200 operations each.
        let think = Time::millis(random.within(20..=200) * setup.clients as u64);
        let clients = (0..setup.clients).map(|number| Client::new(number, think));
        Group {
            ids: (1..=nodes as u32).map(NodeId).collect(),
            clients: clients.collect(),
            history: History::default(),
            outputs: Outputs::new(nodes, setup.strict_outputs),
            releases: (0..nodes).map(|_| Releases::default()).collect(),
            calm: Calm::default(),
            turns: 0,
            committed: Committed::new(Vec::new()),
            checked: vec![None; nodes],
            terms: BTreeSet::new(),
            saving: VecDeque::new(),
            snapshots: 0,
            has_copied: false,
            installed: 0,
            is_calm: false,
            staying_down: match setup.joins {
                0 => nodes - majority(nodes),
                _ => 0,
            },
            damages_records: false,
            setup,
            mutant,
            own,
        }
    }

    /// As [`Group::drawn`], but half of the groups without a mutant have [damaged records](Subject::damages_records) in
    /// place of lost disks.
    pub fn drawn_with_damage(random: &mut Random, mutant: Mutant) -> Self {
        let mut group = Self::drawn(random, mutant);
        group.damages_records = mutant == Mutant::None && random.percent(50);
        group
    }

    /// Lets this many nodes stay down in half of the runs, in place of the largest minority.
    #[must_use]
    pub fn staying_down(mut self, nodes: usize) -> Self {
        self.staying_down = nodes;
        self
    }

    /// Replaces the protocol's [bound on the drift](field@Setup::drift_percent), to show that it needs that bound.
    #[must_use]
    pub fn drifting(mut self, percent: u32) -> Self {
        self.setup.drift_percent = Some(percent);
        self
    }

    /// The next action of a client, or the operator's in its place. With `trials`, half of the requests go to any node that
    /// they would change, so that a deposed leader gets as many of those as its successor.
    fn request(
        &mut self,
        client: usize,
        now: Time,
        random: &mut Random,
        trials: Option<&mut Trials<'_, MachineOf<P>>>,
    ) -> Wake<MachineOf<P>> {
        let Some(client) = self.clients.get_mut(client) else {
            return self.snapshot(random);
        };
        let mut wake = client.wake(now, self.ids.len(), &mut self.history, random);
        let Some((node, command)) = wake.ask.as_mut().filter(|_| !self.is_calm) else {
            return wake;
        };
        if let Some(trials) = trials.filter(|_| random.percent(50)) {
            let mut nodes = Vec::from_iter(0..self.ids.len());
            random.shuffle(&mut nodes);
            let is_changed =
                |node: &usize| trials.accepts(*node, &self.setup.configs[*node], command);
            *node = nodes.into_iter().find(is_changed).unwrap_or(*node);
            client.redirect(*node);
        }
        if let Some(instead) = self.own.operate(*node, random) {
            *command = instead;
        }
        wake
    }

    /// The operator writes the next part of a snapshot, or now and then requests a new one.
    fn snapshot(&mut self, random: &mut Random) -> Wake<MachineOf<P>> {
        let ask = self.saving.pop_front().or_else(|| {
            let is_due = !self.is_calm && random.percent(5);
            let node = random.below(self.ids.len() as u64) as usize;
            is_due.then_some((node, Command::Snapshot))
        });
        let again = Some(Time::millis(random.within(1..=100)));
        Wake { ask, again }
    }

    /// The members that are up. Nodes that have left, or have not joined, receive no entries.
    fn running_members<'a>(
        &self,
        view: View<'a, MachineOf<P>>,
    ) -> impl Iterator<Item = (usize, &'a MachineOf<P>)> {
        let members = self.committed.members::<Ledger, P::Protocol>();
        view.machines().filter(move |(node, _)| match members {
            Some((_, members)) => members.contains(self.ids[*node]),
            None => *node < self.ids.len() - self.setup.joins,
        })
    }

    /// The leader and the members, if the group has settled, all members know that leader, and no sync is outstanding.
    fn steady(&self, view: View<'_, MachineOf<P>>) -> Result<Steady, String> {
        self.settled(view)?;
        let members = || self.running_members(view);
        let leader = members().find(|(_, machine)| is_leader(*machine));
        let (leader, leading) = leader.ok_or("no member leads")?;
        let expected = (leading.term(), Some(self.ids[leader]));
        for (node, machine) in members() {
            let id = self.ids[node];
            if (machine.term(), machine.leader()) != expected {
                return Err(format!("{id} does not follow {}", self.ids[leader]));
            }
            if view.unsynced(node).next().is_some() {
                return Err(format!("{id} is still writing"));
            }
        }
        let members = members().map(|(node, _)| node).collect();
        Ok(Steady { leader, members })
    }

    /// Checks the group at the end of its calm period.
    fn check_idle(&self, view: View<'_, MachineOf<P>>, leader: usize) -> Result<(), Violation> {
        self.outputs.check_idle(leader, self.committed.last())?;
        if !self.setup.probes {
            return Ok(());
        }
        let running = Vec::from_iter(view.machines().map(|(node, _)| self.ids[node]));
        let mut machines = view.machines();
        machines.try_for_each(|(node, machine)| {
            probes::idle(machine, &self.setup.configs[node], &running)
        })
    }

    /// Checks the entries that a node has committed, if they have changed.
    fn check_agreement(
        &mut self,
        view: View<'_, MachineOf<P>>,
        node: usize,
        machine: &MachineOf<P>,
    ) -> Result<(), Violation> {
        let now = (machine.commit(), snapshot_index(machine));
        let before = self.checked[node].replace(now);
        if before == Some(now) {
            return Ok(());
        }
        let (id, (before, _)) = (self.ids[node], before.unwrap_or_default());
        let checked = self.committed.check::<Ledger, P::Protocol>(before, machine);
        checked.map_err(|reason| {
            let property = reason.split(':').next().unwrap_or(reason);
            Violation::new(property, format!("{id} has committed up to {}", now.0))
        })?;
        // The entries of all nodes equal the recorded ones, so only the states remain to be compared.
        let peers = view.machines();
        for (other, peer) in peers.filter(|(at, peer)| *at != node && peer.commit() == now.0) {
            if let Some(how) = disagreement::<Ledger, P::Protocol>(machine, peer) {
                let reason = format!("{id} and {} {how}", self.ids[other]);
                return Err(Violation::new(AGREEMENT, reason));
            }
        }
        if now.0 > self.committed.last() {
            self.committed.record::<Ledger, P::Protocol>(machine);
            self.check_durable(view)?;
        }
        Ok(())
    }

    fn check_durable(&self, view: View<'_, MachineOf<P>>) -> Result<(), Violation> {
        if view.is_disk_lost() {
            // The node will restore its state from the others before it restarts.
            return Ok(());
        }
        let founders = &self.ids[..self.ids.len() - self.setup.joins];
        let stores = |id: NodeId, has: &dyn Fn(&Disk<P>) -> bool| {
            view.durable(id.0 as usize - 1).is_some_and(has)
        };
        let committed = &self.committed;
        match committed.first_volatile::<Ledger, P::Protocol>(founders, stores) {
            None => Ok(()),
            Some((index, entry)) => Err(Violation::new(
                DURABLE,
                format!("{entry:?} is committed at {index}, but not on a quorum of disks"),
            )),
        }
    }
}

impl<P: Simulate> Subject for Group<P> {
    type Machine = MachineOf<P>;

    fn nodes(&self) -> &[NodeId] {
        &self.ids
    }

    fn config(&self, node: usize) -> &<MachineOf<P> as Machine>::Config {
        &self.setup.configs[node]
    }

    fn loses_disks(&self) -> bool {
        self.setup.loses_disks
    }

    fn damages_records(&self) -> bool {
        self.damages_records
    }

    fn clocks_jump(&self) -> bool {
        self.setup.clocks_jump && self.setup.drift_percent.is_none()
    }

    fn drift_percent(&self) -> Option<u32> {
        self.setup.drift_percent
    }

    fn admits(
        &mut self,
        view: View<'_, MachineOf<P>>,
        node: usize,
        from: NodeId,
        message: &<MachineOf<P> as Machine>::Message,
    ) -> bool {
        self.own.receives(view, node, from, message);
        if let Some(machine) = view.machine(node).filter(|_| self.setup.strict_outputs) {
            self.outputs.receives(node, machine, message);
            self.calm
                .observe_message(node, MachineOf::<P>::contents(message));
        }
        true
    }

    /// The operator that takes snapshots is the last client.
    fn clients(&self) -> usize {
        self.clients.len() + usize::from(self.setup.snapshots)
    }

    fn wake(&mut self, client: usize, now: Time, random: &mut Random) -> Wake<MachineOf<P>> {
        self.request(client, now, random, None)
    }

    fn wake_aimed(
        &mut self,
        client: usize,
        now: Time,
        random: &mut Random,
        trials: &mut Trials<'_, MachineOf<P>>,
    ) -> Wake<MachineOf<P>> {
        self.request(client, now, random, Some(trials))
    }

    fn commanded(&mut self, node: usize, command: &Command<Ledger>) {
        self.outputs.commanded(node, command);
    }

    fn told(&mut self, node: usize, _: Time, output: &Output<Ledger>) -> Result<(), Violation> {
        if Self::HAS_DURABLE_OUTPUTS {
            self.releases[node].released(node, output)?;
        }
        self.history.told(output)?;
        self.outputs.released(node, output)?;
        self.calm.observe(node, output);
        self.own.told(node, output);
        match output {
            Output::Refused { request, refusal } => {
                let hint = match refusal {
                    Refusal::NotLeader { leader } => {
                        self.ids.iter().position(|id| Some(*id) == *leader)
                    }
                    Refusal::Busy | Refusal::QueryPanicked => None,
                };
                for client in &mut self.clients {
                    client.refused(node, *request, hint);
                }
            }
            Output::Copied { at, state } => {
                let (at, parts) = (*at, state.0.save(PART_BYTES));
                let snapshot = Snapshot { at, parts };
                let parts = (0..).map_while(|number| snapshot.part(number));
                let commands = parts.map(|part| (node, Command::Save(Box::new(part))));
                self.saving.extend(commands);
                self.snapshots += 1;
                self.has_copied = true;
            }
            Output::Installed { .. } => self.installed += 1,
            _ => {
                for client in &mut self.clients {
                    client.told(output, &mut self.history)?;
                }
            }
        }
        Ok(())
    }

    fn check(
        &mut self,
        view: View<'_, MachineOf<P>>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation> {
        self.own.check(view, node, what)?;
        self.outputs.happened(view, node, what);
        if what == Happened::Started {
            self.releases[node] = Releases::default();
        }
        if matches!(what, Happened::Crashed | Happened::LostDisk) {
            self.checked[node] = None;
            self.saving.retain(|(of, _)| *of != node);
            return self.check_durable(view);
        }
        let Some(machine) = view.machine(node) else {
            return Ok(());
        };
        if is_leader(machine) {
            self.terms.insert(machine.term());
        }
        if what == Happened::Started && self.damages_records {
            self.check_durable(view)?;
        }
        if what == Happened::Synced {
            self.check_durable(view)?;
            let matches = |disk| P::Protocol::matches_disk(machine, disk);
            let agrees =
                view.unsynced(node).next().is_some() || view.durable(node).is_none_or(matches);
            Violation::unless(agrees, MEMORY, || self.ids[node].to_string())?;
        }
        self.check_agreement(view, node, machine)
    }

    fn event_ended(&mut self, view: View<'_, MachineOf<P>>, node: usize) -> Result<(), Violation> {
        // The copy overtakes the outputs that wait for a sync. A peer that installs it can output later writes before any
        // node has output those, and the history needs all writes in their order.
        let has_copied = std::mem::take(&mut self.has_copied);
        if let Some(host) = view.host(node).filter(|_| has_copied) {
            waiting_outputs(host).try_for_each(|output| self.history.told(output))?;
        }
        if Self::HAS_DURABLE_OUTPUTS {
            self.releases[node].event_ended::<P::Protocol>(view, node, &self.committed)?;
        }
        let config = &self.setup.configs[node];
        self.outputs.event_ended(view, node, config, self.is_calm)
    }

    fn turn_ended(&mut self, view: View<'_, MachineOf<P>>, node: usize) -> Result<(), Violation> {
        self.turns += 1;
        let is_probed = self.setup.probes && self.turns.is_multiple_of(PROBE_TURNS);
        if let Some(machine) = view.machine(node).filter(|_| is_probed) {
            probes::any_state(machine, &self.setup.configs[node])?;
        }
        self.own.turn_ended(view, node)
    }

    /// The other nodes crash only when the faults end. With `nodes_staying_down` they would crash earlier, and a bare
    /// majority cannot have the rival leaders that the invariants need.
    fn core(&self, random: &mut Random) -> Vec<usize> {
        let size = self.ids.len().saturating_sub(self.staying_down);
        draw_core(self, size, random)
    }

    fn calm(&mut self, now: Time) {
        self.is_calm = true;
        for client in &mut self.clients {
            client.calm(now);
        }
    }

    fn settled(&self, view: View<'_, MachineOf<P>>) -> Result<(), String> {
        if let Some(client) = self.clients.iter().find(|client| !client.is_done()) {
            return Err(format!("not done: {client:?}"));
        }
        let members = self.committed.members::<Ledger, P::Protocol>();
        if let Some((_, members)) = members.filter(|(_, members)| !members.is_settled()) {
            return Err(format!("a change has not ended: {members:?}"));
        }
        let mut machines = self.running_members(view);
        let Some((first, one)) = machines.next() else {
            return Err("all nodes are down".to_owned());
        };
        for (other, machine) in machines {
            let is_same = one.commit() == machine.commit()
                && one.replicated() == machine.replicated()
                && P::have_converged(one, machine);
            if !is_same {
                let (first, other) = (self.ids[first], self.ids[other]);
                return Err(format!("{first} and {other} differ"));
            }
        }
        if one.commit() != one.last_index() {
            return Err(format!("committed up to {} only", one.commit()));
        }
        Ok(())
    }

    fn extends_calm(&mut self, view: View<'_, MachineOf<P>>, now: Time) -> Result<bool, Violation> {
        if !self.setup.calm_period {
            return Ok(false);
        }
        let (steady, tick) = (self.steady(view), self.tick());
        let config = &self.setup.configs[0];
        self.calm
            .advance(steady, &mut self.clients, config, tick, now)?;
        match self.calm.completed_under() {
            Some(leader) => self.check_idle(view, leader).map(|()| false),
            None => Ok(true),
        }
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        let sum = |of: fn(&Client) -> u64| self.clients.iter().map(of).sum();
        let mut counters = vec![
            ("terms with a leader", self.terms.len() as u64),
            ("committed entries", self.committed.last().0),
            ("writes answered", sum(|client| client.writes)),
            ("reads answered", sum(|client| client.reads)),
            ("requests repeated", sum(|client| client.repeats)),
            ("sessions expired", sum(|client| client.expired)),
        ];
        if self.setup.snapshots {
            counters.push(("snapshots begun", self.snapshots));
            counters.push(("snapshots installed or loaded", self.installed));
        }
        if self.setup.calm_period {
            let completed = self.calm.completed_under().is_some();
            counters.push(("calm periods completed", completed.into()));
        }
        counters.extend(self.own.coverage());
        counters
    }

    fn recovered(&self, mut durable: Disk<P>) -> Disk<P> {
        if self.mutant == Mutant::Amnesia {
            P::forget(&mut durable);
        }
        durable
    }

    fn disks_lie(&self) -> bool {
        self.mutant == Mutant::LyingDisks
    }
}
