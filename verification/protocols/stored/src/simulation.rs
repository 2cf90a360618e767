//! Long random runs of stores on Raft, Multi-Paxos and ZAB.
//!
//! The seed decides the protocol, the number of members, the speed of each store and the applier's limits. Logs are cut
//! every few commands. In half of the runs, members lose their disks, or restart with an empty or an old store.

use crate::events::{Command, Output, Situation};
use crate::history::History;
use crate::member::{Config, Member, Ordering, Shell};
use crate::model::Log;
use crate::properties::{Violated, check_durable, check_markers, check_store};
use crate::store::{Number, Store, StoreDisk};
use quorate_machine::{Effects, NodeId, majority};
use quorate_multi_paxos::MultiPaxos;
use quorate_replicated::{Index, Payload, RoleName, SessionId};
use quorate_simulator::{
    Happened, Plan, Random, RunReport, Subject, Time, View, Violation, Wake, run,
};
use quorate_stored::Ordered;
use quorate_stored::invariants::{self, Mark};
use quorate_zab::Zab;
use std::collections::BTreeMap;
use std::marker::PhantomData;

/// The operations that a client still begins after the faults have ended.
const LAST_OPERATIONS: u32 = 2;
/// The time after the last fault from which members forget their offers again, as the runtime does after each failed fetch.
/// Otherwise a member could wait for ever for an image that only a former leader has.
const STALLED: Time = Time::seconds(30);

const COUNTED: [Situation; 8] = [
    Situation::Skipped,
    Situation::ImageAhead,
    Situation::CrashBeforeInstall,
    Situation::RetryFromImage,
    Situation::Cut,
    Situation::Imported,
    Situation::EntriesDropped,
    Situation::FollowerRead,
];

/// Executes one run.
pub fn simulate(plan: &Plan) -> RunReport {
    match plan.seed % 3 {
        0 => run(plan, Group::<Log>::drawn),
        1 => run(plan, Group::<MultiPaxos<Ordered<Number>>>::drawn),
        _ => run(plan, Group::<Zab<Ordered<Number>>>::drawn),
    }
}

impl Ordering for MultiPaxos<Ordered<Number>> {
    fn marker(disk: &Self::Durable) -> Index {
        disk.slots.base()
    }

    fn stored(disk: &Self::Durable, index: Index) -> Option<&Payload<Number>> {
        disk.slots.get(index).map(|vote| &vote.value)
    }
}

impl Ordering for Zab<Ordered<Number>> {
    fn marker(disk: &Self::Durable) -> Index {
        disk.log.base().index
    }

    fn stored(disk: &Self::Durable, index: Index) -> Option<&Payload<Number>> {
        disk.log.get(index).map(|entry| &entry.payload)
    }
}

/// An operation, with a number that no other operation of the run has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Operation {
    OpenSession(u32),
    Write(SessionId, u32),
    Read(u32),
}

#[derive(Debug)]
struct Pending {
    operation: Operation,
    /// The lowest possible answer.
    lowest: Number,
    retry_at: Time,
    /// Whether the answers to the latest attempt are lost.
    loses_answer: bool,
}

#[derive(Debug, Default)]
struct Client {
    session: Option<SessionId>,
    pending: Option<Pending>,
    /// The number of operations that the client may still begin; no limit while there are faults.
    left: Option<u32>,
}

/// The environment of one run.
struct Group<M: Ordering> {
    ids: Vec<NodeId>,
    configs: Vec<Config>,
    history: History,
    clients: Vec<Client>,
    operations: u32,
    /// The member that has last been seen to lead.
    leader: usize,
    /// The store of each member that has started and has not opened it yet.
    unopened: BTreeMap<usize, Option<Store>>,
    /// Each running member after its last step.
    marks: Vec<Option<Mark>>,
    /// Whether a store has been written or a command committed since the last check.
    has_changed: bool,
    has_losses: bool,
    /// The time at which the faults have ended.
    calm_since: Option<Time>,
    random: Random,
    counts: BTreeMap<Situation, u64>,
    lost_stores: u64,
    protocol: PhantomData<M>,
}

fn violation((property, reason): Violated) -> Violation {
    Violation::new(property, reason)
}

impl<M: Ordering> Group<M> {
    fn drawn(random: &mut Random) -> Self {
        let ids = Vec::from_iter((1..=random.pick(&[3, 3, 3, 4, 5]).unwrap_or(3)).map(NodeId));
        let clients = random.within(2..=5) as usize;
        let election_ticks = random.within(10..=40) as u32;
        let protocol = quorate_replicated::Config {
            election_ticks: election_ticks..=election_ticks + random.within(5..=40) as u32,
            heartbeat_ticks: random.within(2..=u64::from(election_ticks / 3)) as u32,
            pre_vote: random.percent(70),
            check_quorum: random.percent(70),
            batch_entries: random.pick(&[1, 2, 1024]).unwrap_or(1),
            window_entries: random.pick(&[4, 1024]).unwrap_or(4),
            ..quorate_replicated::Config::new(ids[0], ids.clone(), Ordered::default())
        };
        let mut applier = quorate_stored::Limits::default();
        applier.log_bytes = random.pick(&[200, 600, 2000]).unwrap_or(200);
        applier.backlog_bytes = random.pick(&[200, 1000, 1 << 20]).unwrap_or(200);
        applier.batch_commands = random.pick(&[1, 3, 1024]).unwrap_or(1);
        let answers_expire = random.percent(20);
        if answers_expire {
            applier.answers = 2;
        }
        let configs = ids.iter().map(|id| Config {
            protocol: quorate_replicated::Config {
                id: *id,
                ..protocol.clone()
            },
            applier: applier.clone(),
            peers: ids.iter().copied().filter(|peer| peer != id).collect(),
            is_store_slow: true,
            store_ticks: 0..=random.pick(&[1, 1, 3, 15]).unwrap_or(1),
            flaw: None,
        });
        Group {
            configs: configs.collect(),
            history: History {
                stores: vec![StoreDisk::new(Some(Store::initial()), Index(0)); ids.len()],
                committed: Vec::new(),
                seen: Number(0),
                answers_expire,
            },
            clients: Vec::from_iter((0..clients).map(|_| Client::default())),
            operations: 0,
            leader: 0,
            unopened: BTreeMap::new(),
            marks: vec![None; ids.len()],
            has_changed: false,
            has_losses: random.percent(50),
            calm_since: None,
            random: Random::new(random.below(u64::MAX), 0),
            counts: BTreeMap::new(),
            lost_stores: 0,
            protocol: PhantomData,
            ids,
        }
    }

    /// Chooses the version of the store that has survived, or replaces the store.
    fn restart(&mut self, node: usize) {
        let has_run = !self.history.committed.is_empty();
        if has_run && self.loses_disks() && self.random.percent(20) {
            let replacement = self.random.percent(50).then(Store::initial);
            self.history.stores[node] = StoreDisk::replaced_by(replacement);
            self.lost_stores += 1;
        }
        let versions = Vec::from_iter(self.history.stores[node].versions());
        let found = self.random.pick(&versions).flatten().cloned();
        self.unopened.insert(node, found);
    }

    /// The operator opens the stores, and now and then hurries a cut or has an offer forgotten.
    fn operate(&mut self, now: Time, random: &mut Random) -> Wake<Member<M>> {
        let is_stalled = self.calm_since.is_some_and(|since| now - since > STALLED);
        let node = random.below(self.ids.len() as u64) as usize;
        let command = match self.unopened.get(&node) {
            Some(store) => Some(Command::OpenStore(store.clone())),
            None if is_stalled && random.percent(2) => Some(Command::ForgetOffer),
            None if self.calm_since.is_some() || random.percent(95) => None,
            None if random.percent(50) => Some(Command::Cut),
            None => Some(Command::ForgetOffer),
        };
        Wake {
            ask: command.map(|command| (node, command)),
            again: Some(Time::millis(random.within(1..=30))),
        }
    }

    fn begin_operation(&mut self, client: usize, random: &mut Random) {
        self.operations += 1;
        let client = &mut self.clients[client];
        client.left = client.left.map(|left| left - 1);
        let operation = match client.session {
            _ if random.percent(25) => Operation::Read(self.operations),
            Some(session) if random.percent(90) => Operation::Write(session, self.operations),
            _ => Operation::OpenSession(self.operations),
        };
        client.pending = Some(Pending {
            operation,
            lowest: (self.history).lowest(matches!(operation, Operation::Write(..))),
            retry_at: Time(0),
            loses_answer: false,
        });
    }

    /// Ends `operation` if a client waits for it, and returns the client and the lowest possible answer.
    fn end(&mut self, operation: Operation) -> Option<(&mut Client, Number)> {
        self.clients.iter_mut().find_map(|client| {
            let is_answered = |one: &mut Pending| one.operation == operation && !one.loses_answer;
            let lowest = client.pending.take_if(is_answered)?.lowest;
            Some((client, lowest))
        })
    }

    fn check_disks(&self, view: View<'_, Member<M>>) -> Result<(), Violated> {
        let logs = Vec::from_iter(view.disks());
        check_markers::<M>(&self.history, &logs)?;
        check_durable::<M>(&self.history, &logs)
    }
}

impl<M: Ordering> Subject for Group<M> {
    type Machine = Member<M>;

    fn nodes(&self) -> &[NodeId] {
        &self.ids
    }

    fn config(&self, node: usize) -> &Config {
        &self.configs[node]
    }

    /// A member keeps its whole log until its store is open, including an incomplete marker that the protocol then discards.
    fn restarts_alike(&self, node: usize, one: &M::Durable, other: &M::Durable) -> bool {
        let start = |log| {
            let mut fx = Effects::new();
            (M::start(&self.configs[node].protocol, log, &mut fx), fx)
        };
        start(one) == start(other)
    }

    /// The operator is the last client.
    fn clients(&self) -> usize {
        self.clients.len() + 1
    }

    /// A group survives the loss of one member's data. That loss lasts until the member has imported an image.
    fn loses_disks(&self) -> bool {
        let is_whole = |disk: &StoreDisk| disk.durable.is_some() && disk.lost_through == Index(0);
        self.has_losses && self.history.stores.iter().all(is_whole)
    }

    fn wake(&mut self, client: usize, now: Time, random: &mut Random) -> Wake<Member<M>> {
        let Some(state) = self.clients.get(client) else {
            return self.operate(now, random);
        };
        if state.pending.is_none() && state.left != Some(0) {
            self.begin_operation(client, random);
        }
        let pending = self.clients[client].pending.as_mut();
        let ask = pending.filter(|one| one.retry_at <= now).map(|pending| {
            pending.retry_at = now + Time::millis(random.within(200..=1_000));
            pending.loses_answer = self.calm_since.is_none() && random.percent(15);
            let any = random.below(self.ids.len() as u64) as usize;
            let leader = if random.percent(90) { self.leader } else { any };
            match pending.operation {
                Operation::OpenSession(nonce) => (leader, Command::OpenSession(nonce.into())),
                Operation::Read(id) => (any, Command::Read(id.into())),
                Operation::Write(session, number) => {
                    let write = Command::Write {
                        session,
                        sequence: number.into(),
                        number: Number(number),
                    };
                    (leader, write)
                }
            }
        });
        let again = Some(Time::millis(random.within(1..=300)));
        Wake { ask, again }
    }

    fn told(&mut self, node: usize, _: Time, output: &Output<M::Message>) -> Result<(), Violation> {
        self.history.observe(node, output).map_err(violation)?;
        let (operation, response) = match *output {
            Output::StoreOpened { .. } | Output::StoreWritten(_) | Output::Committed(_) => {
                self.unopened.remove(&node);
                self.has_changed = true;
                return Ok(());
            }
            Output::Reached(situation) => {
                *self.counts.entry(situation).or_default() += 1;
                return Ok(());
            }
            Output::SessionOpened { nonce, session } => {
                if let Some((client, _)) = self.end(Operation::OpenSession(nonce as u32)) {
                    client.session = Some(session);
                }
                return Ok(());
            }
            Output::Written {
                session,
                number,
                response,
            } => (Operation::Write(session, number.0), response),
            Output::Read { id, response } => (Operation::Read(id as u32), Some(response)),
            _ => return Ok(()),
        };
        match (self.end(operation), response) {
            (Some((_, lowest)), Some(response)) => {
                self.history.answered(lowest, response).map_err(violation)
            }
            _ => Ok(()),
        }
    }

    fn shows_output(&self, output: &Output<M::Message>) -> bool {
        !matches!(output, Output::Reached(_))
    }

    fn check(
        &mut self,
        view: View<'_, Member<M>>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation> {
        let shell = view.machine(node).and_then(Member::running);
        let after = shell.map(Shell::mark);
        let before = std::mem::replace(&mut self.marks[node], after);
        if let Some((before, after)) = before.zip(after) {
            let checked = invariants::step(&self.configs[node].applier, before, after);
            checked.map_err(|property| Violation::new(property, self.ids[node].to_string()))?;
        }
        if shell.is_some_and(|shell| shell.protocol.role_name() == RoleName::Leader) {
            self.leader = node;
        }
        match what {
            Happened::Started => self.restart(node),
            Happened::Crashed => drop(self.unopened.remove(&node)),
            Happened::LostDisk => self.history.stores[node] = StoreDisk::replaced_by(None),
            Happened::Synced => self.check_disks(view).map_err(violation)?,
            Happened::Stepped => {}
        }
        Ok(())
    }

    fn event_ended(&mut self, view: View<'_, Member<M>>, node: usize) -> Result<(), Violation> {
        if !std::mem::take(&mut self.has_changed) {
            return Ok(());
        }
        let shell = view.machine(node).and_then(Member::running);
        if let Some(store) = shell.and_then(|shell| shell.store.as_ref()) {
            check_store(&self.history, node, store).map_err(violation)?;
        }
        self.check_disks(view).map_err(violation)
    }

    /// A member that has lost its data does not vote until it has an image, so the others must make up a majority.
    fn core(&self, random: &mut Random) -> Vec<usize> {
        let mut nodes = Vec::from_iter(0..self.ids.len());
        if !self.has_losses && random.percent(50) {
            random.shuffle(&mut nodes);
            nodes.truncate(majority(self.ids.len()));
        }
        nodes
    }

    fn calm(&mut self, now: Time) {
        self.calm_since = Some(now);
        for client in &mut self.clients {
            client.left = Some(LAST_OPERATIONS);
        }
    }

    fn settled(&self, view: View<'_, Member<M>>) -> Result<(), String> {
        let is_busy = |client: &&Client| client.pending.is_some() || client.left != Some(0);
        if let Some(client) = self.clients.iter().find(is_busy) {
            return Err(format!("not done: {client:?}"));
        }
        for (node, member) in view.machines() {
            let is_complete = member.running().is_some_and(|shell| {
                let length = shell.store.as_ref().map(|store| store.list.len());
                length == Some(self.history.committed.len())
                    && shell.store_index() >= shell.marker()
            });
            if !is_complete {
                return Err(format!("the store of {} lacks commands", self.ids[node]));
            }
        }
        Ok(())
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        let count = |situation| self.counts.get(&situation).copied().unwrap_or_default();
        let mut counters = vec![
            ("committed commands", self.history.committed.len() as u64),
            ("stores lost without their logs", self.lost_stores),
        ];
        counters.extend(COUNTED.map(|situation| (situation.name(), count(situation))));
        counters
    }
}
