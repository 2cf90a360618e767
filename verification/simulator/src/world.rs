//! The simulated world: what each event in virtual time does.
//!
//! A node works in turns, by the rules of the production driver: it learns what has become durable, takes
//! the events before it, fires the timers that are due, then those of zero ticks, hands its records to the
//! disk, and sends what is due. It steps a message to itself before any other event. All effects pass through the same
//! [`Gate`](quorate_machine::Gate). What a step releases is judged with the step, before the next event.

pub(crate) mod aimed;
mod clients;
mod damage;
mod faults;
mod housekeeping;
mod network;

use self::aimed::Aimed;
use self::damage::Damage;
use self::network::LinkTimes;
use crate::clock::Timeouts;
use crate::disk::Disk;
use crate::driver::Driver;
use crate::durations::Durations;
use crate::fault::{Fault, Injected};
use crate::journal::{Cause, Consequence, Journal};
use crate::node::{Collected, INBOX_MAX, Node, NodeEnvironment, Returning, UNSYNCED_MAX, Up};
use crate::queue::{Delivery, Queue, What};
use crate::report::Counts;
use crate::stated::Stated;
use crate::stepping::Stepping;
use crate::subject::{Happened, Subject, View, Violation};
use crate::time::Moment;
use crate::{Random, Time};
use quorate_machine::{Effects, Event, Host, Machine, NodeId, Turn};
use quorate_model::BACKED;

/// Steps of a run, at most: a machine that talks to itself for ever is stopped here.
const STEPS_MAX: u64 = 20_000_000;

/// The name of the property that a run settles after its last fault.
pub const PROGRESS: &str = "progress resumes after the last fault";

/// One stream of random numbers for each that draws.
pub(crate) struct Streams {
    pub(crate) network: Random,
    pub(crate) disks: Random,
    pub(crate) timers: Random,
    pub(crate) turns: Random,
    pub(crate) clients: Random,
    pub(crate) core: Random,
}

pub(crate) struct World<S: Subject> {
    pub(crate) subject: S,
    nodes: Vec<Node<S::Machine>>,
    queue: Queue<S::Machine>,
    pub(crate) now: Time,
    pub(crate) steps: u64,
    faults: Vec<Injected>,
    /// The faults that are on, by their place in `faults`.
    active: Vec<usize>,
    /// For each fault, whether it is a failing sync that has failed.
    failed: Vec<bool>,
    /// Messages that will come again.
    kept: Vec<Delivery<S::Machine>>,
    pub(crate) aimed: Aimed<S::Machine>,
    /// When each link with limited bandwidth has sent what is queued on it, by sender and receiver.
    busy_until: LinkTimes,
    /// For each ordered link, the time at which its latest message arrives.
    latest_arrivals: LinkTimes,
    random: Streams,
    pub(crate) counts: Counts,
    pub(crate) repairs: damage::Repairs,
    pub(crate) journal: Journal,
    pub(crate) driver: Driver<S::Machine>,
    damages: Damage,
    /// The requests that clients have made and no machine has stepped.
    requests_missing: u64,
    /// Since when there are no faults any more.
    calm: Option<Time>,
    /// The time at which the last message arrives that a fault has delayed.
    delayed_until: Time,
    /// Whether the subject has found that the run has settled.
    pub(crate) has_settled: bool,
    /// The nodes outside the core.
    pub(crate) stayed_down: Vec<NodeId>,
    done: bool,
}

type Step = Result<(), Violation>;

fn check_backing<S: Subject>(
    subject: &S,
    from: NodeId,
    to: NodeId,
    message: &<S::Machine as Machine>::Message,
    disk: &<S::Machine as Machine>::Durable,
) -> Step {
    let is_backed = !subject.checks_backing() || S::Machine::backed(to, message, disk);
    Violation::unless(is_backed, BACKED, || {
        format!("{from} → {to}: {message:?} is sent, but the disk of {from} has {disk:?}")
    })
}

impl<S: Subject> World<S> {
    pub(crate) fn new(
        subject: S,
        faults: Vec<Injected>,
        random: Streams,
        aimed: Aimed<S::Machine>,
        journal: Journal,
        driver: Driver<S::Machine>,
    ) -> Self {
        World {
            nodes: subject.nodes().iter().copied().map(Node::new).collect(),
            queue: Queue::new(),
            now: Time(0),
            steps: 0,
            failed: vec![false; faults.len()],
            faults,
            active: Vec::new(),
            kept: Vec::new(),
            aimed,
            busy_until: LinkTimes::new(),
            latest_arrivals: LinkTimes::new(),
            random,
            counts: Counts::default(),
            repairs: damage::Repairs::default(),
            journal,
            driver,
            damages: Damage::None,
            requests_missing: 0,
            calm: None,
            delayed_until: Time(0),
            has_settled: false,
            stayed_down: Vec::new(),
            done: false,
            subject,
        }
    }

    /// Faults until `end`, then calm until everything is done.
    pub(crate) fn run(&mut self, end: Time, stated: &Stated) -> Step {
        self.choose_damage();
        let is_drift_stated = self.subject.drift_percent().is_some();
        for (fault, injected) in self.faults.iter().enumerate() {
            self.queue.push(injected.from, What::Begin(fault));
            if !stated.is_final(injected, end) {
                self.queue.push(injected.until, What::End(fault));
            }
            // The nodes arm their first timers before any fault begins.
            if let (Fault::Drift(node, rate), Time(0), true) =
                (&injected.fault, injected.from, is_drift_stated)
            {
                self.nodes[*node].rate = *rate;
            }
        }
        for client in 0..self.subject.clients() {
            self.queue.push(Time(0), What::Client(client));
        }
        // No model has a state in which only some nodes have started, so the subject does not see one.
        for node in 0..self.nodes.len() {
            self.boot(node);
        }
        for node in 0..self.nodes.len() {
            self.judge_start(node)?;
        }
        while !self.done && !self.aimed.trials.is_spoiled {
            if self.calm.is_none() && self.queue.next_at().is_none_or(|at| at > end) {
                self.now = end;
                self.heal()?;
                continue;
            }
            let Some((at, what)) = self.queue.pop() else {
                break;
            };
            self.now = at;
            self.happen(what)?;
            Violation::unless(self.steps < STEPS_MAX, "no step goes on for ever", || {
                format!("the run has not ended after {STEPS_MAX} steps")
            })?;
        }
        Ok(())
    }

    /// The durations of a measured run that has ended without a failure. Its machines must not be used afterwards.
    pub(crate) fn take_durations(&mut self) -> Option<Durations> {
        let mut log = self.driver.timers.take()?;
        for (index, node) in self.nodes.iter_mut().enumerate() {
            let Some(up) = &mut node.up else { continue };
            for timer in up.turn.timers.armed() {
                let config = self.subject.config(index);
                let _stepping = Stepping::begin(node.id);
                log.probe(node.id, timer, &mut up.host.machine, config);
            }
        }
        Some(log.finish())
    }

    fn happen(&mut self, what: What<S::Machine>) -> Step {
        match what {
            What::Deliver(Delivery {
                from,
                to,
                disks,
                message,
                sent_in,
            }) => {
                if self.is_void(from, to, disks) {
                    self.counts.undelivered += 1;
                    return Ok(());
                }
                let from = self.nodes[from].id;
                self.arrive(to, Event::Receive { from, message }, sent_in);
            }
            What::Command(to, client, command) => {
                self.arrive(to, Event::Command(command), client as u64);
            }
            What::Client(client) => self.client(client),
            What::Turn(node, life) if self.nodes[node].life == life => return self.turn(node),
            What::Wake(node, life) if self.nodes[node].life == life => self.wake(node),
            What::Synced(node, life) if self.nodes[node].life == life => return self.synced(node),
            What::Turn(..) | What::Wake(..) | What::Synced(..) => {}
            What::Begin(fault) if self.calm.is_none() => return self.begin(fault),
            What::End(fault) => return self.end(fault),
            What::Begin(_) => {}
            What::Learn(node) if self.damages != Damage::None => return self.repair(node),
            What::Learn(node) => return self.learn(node),
            What::Probe => return self.probe(),
        }
        Ok(())
    }

    // Nodes: starts, turns, crashes.

    fn start(&mut self, node: usize) -> Step {
        if self.nodes[node].repairing.is_some() {
            self.queue.push(self.now, What::Learn(node));
            return Ok(());
        }
        if self.nodes[node].returning.is_some() {
            let (config, disk) = (self.subject.config(node), &self.nodes[node].disk.durable);
            if S::Machine::restore(config, disk, disk).is_some() {
                self.queue.push(self.now, What::Learn(node));
            }
            return Ok(());
        }
        self.boot(node);
        self.judge_start(node)
    }

    /// Starts the machine from its disk.
    fn boot(&mut self, node: usize) {
        let id = self.nodes[node].id;
        self.journal.note(self.now, || format!("{id} starts"));
        self.journal.event(self.now, id, || Cause::Start);
        let durable = self
            .subject
            .recovered(self.nodes[node].disk.durable.clone());
        self.nodes[node].life += 1;
        self.nodes[node].is_lost = false;
        self.nodes[node].paused = None;
        let mut turn = Collected::default();
        let state = &mut self.nodes[node];
        let mut env = NodeEnvironment {
            id,
            now: self.now,
            tick: self.subject.tick(),
            rate: state.rate,
            random: &mut self.random.timers,
            journal: &mut self.journal,
            disk: &mut state.disk,
            turn: &mut turn,
            driver: &mut self.driver,
        };
        let _stepping = Stepping::begin(id);
        let host = Host::start(id, self.subject.config(node), &durable, &mut env);
        state.disk.outline(&host.machine);
        let fx = self.driver.effects(false);
        state.up = Some(Up::new(host, turn, fx, self.now, self.subject.tick()));
        self.schedule_turn(node);
        self.log_released(node);
    }

    fn judge_start(&mut self, node: usize) -> Step {
        self.check(node, Happened::Started)?;
        self.judge_released(node, 0)
    }

    /// The node loses everything but its disk, and of what was not synced `kept` parts of a hundred stay.
    fn crash(&mut self, node: usize, kept: u64) -> Step {
        let state = &mut self.nodes[node];
        if state.up.take().is_none() {
            return Ok(());
        }
        let waiting = state.disk.waiting() as u64;
        let kept = (waiting * kept / 100) as usize;
        let id = state.id;
        self.journal.event(self.now, id, || Cause::Crash);
        self.report_durable(node, kept);
        let state = &mut self.nodes[node];
        let lost = state.disk.crash(kept, &mut self.driver, &|one, other| {
            self.subject.restarts_alike(node, one, other)
        })?;
        if let Some(age) = self.subject.rollback(node) {
            state.disk.roll_back(self.now - age);
            self.journal.note(self.now, || {
                format!("the disk of {id} is replaced by a copy that is {age:?} old")
            });
        }
        self.counts.crashes += 1;
        self.counts.lost_writes += lost as u64;
        self.journal.note(self.now, || {
            format!("{id} crashes: of {waiting} unsynced steps {lost} are lost")
        });
        self.check(node, Happened::Crashed)
    }

    /// The node loses its disk, unless another is about to return from that.
    fn lose_disk(&mut self, node: usize) -> Step {
        let one_is_lost = self.nodes.iter().any(|node| node.returning.is_some());
        if !self.subject.loses_disks() || one_is_lost || self.is_other_lost(node) {
            return Ok(());
        }
        self.crash(node, 0)?;
        let state = &mut self.nodes[node];
        state.disk = Disk::new(false);
        state.disks += 1;
        state.is_lost = true;
        state.returning = Some(Returning::default());
        let id = state.id;
        self.journal
            .note(self.now, || format!("{id} has lost its disk"));
        self.journal.event(self.now, id, || Cause::LoseDisk);
        self.check(node, Happened::LostDisk)
    }

    /// Whether the subject sees a node other than `node` without its disk.
    fn is_other_lost(&self, node: usize) -> bool {
        (0..self.nodes.len()).any(|other| other != node && self.nodes[other].is_lost)
    }

    /// A node without memory asks those others that have nothing to write at the moment.
    fn learn(&mut self, node: usize) -> Step {
        let Some(mut returning) = self.nodes[node].returning.take() else {
            return Ok(());
        };
        for from in (0..self.nodes.len()).filter(|from| *from != node) {
            if self.is_idle(from) && returning.add(from) {
                self.answer(node, from, returning.learns)?;
            }
        }
        if returning.answered.len() + 1 == self.nodes.len() {
            if returning.learns {
                self.counts.restored += 1;
                let may_start = self.nodes[node].down == 0 || self.calm.is_some();
                return if may_start { self.start(node) } else { Ok(()) };
            }
            returning = Returning {
                learns: true,
                answered: Vec::new(),
            };
        }
        self.nodes[node].returning = Some(returning);
        self.queue.push(self.now + Time(500), What::Learn(node));
        Ok(())
    }

    /// Whether the node has processed and synced everything that it has received, so that it can answer a peer.
    fn is_idle(&self, node: usize) -> bool {
        let busy = |up: &Up<S::Machine>| !up.inbox.is_empty() || up.synced > 0;
        self.nodes[node].disk.waiting() == 0 && !self.nodes[node].up.as_ref().is_some_and(busy)
    }

    fn answer(&mut self, node: usize, from: usize, learns: bool) -> Step {
        let (id, other) = (self.nodes[node].id, self.nodes[from].id);
        if !learns {
            self.journal.note(self.now, || {
                format!("{other} drops messages of {id}'s previous incarnation")
            });
            self.fence(node, from);
            return Ok(());
        }
        let config = self.subject.config(node);
        let (disk, peer) = (
            &self.nodes[node].disk.durable,
            &self.nodes[from].disk.durable,
        );
        let records = S::Machine::restore(config, disk, peer).unwrap_or_default();
        self.journal.note(self.now, || {
            format!("{id} restores from {other}: {records:?}")
        });
        let disk = &mut self.nodes[node].disk;
        disk.learn(&records, &mut self.driver).map(drop)
    }

    /// Hands `peer` the last message of the earlier process of `node`, if the protocol [has one](Machine::fence_message).
    fn fence(&mut self, node: usize, peer: usize) {
        if let Some(message) = S::Machine::fence_message() {
            let from = self.nodes[node].id;
            self.arrive(peer, Event::Receive { from, message }, 0);
        }
    }

    /// Whether a message was sent by or to a node that has lost its disk since. One that it sent arrives until the
    /// receiver has been asked; no connection outlives that.
    fn is_void(&self, from: usize, to: usize, disks: u32) -> bool {
        let (sender, receiver) = (&self.nodes[from], &self.nodes[to]);
        let asked = |returning: &Returning| returning.learns || returning.answered.contains(&to);
        let repairing = || sender.repairing.as_ref()?.round.as_ref();
        let round = sender.returning.as_ref().or_else(repairing);
        sender.disks + receiver.disks != disks && round.is_none_or(asked)
    }

    fn arrive(&mut self, node: usize, event: Event<S::Machine>, origin: u64) {
        let Some(up) = &mut self.nodes[node].up else {
            self.counts.undelivered += 1;
            return;
        };
        if up.inbox.len() >= INBOX_MAX {
            self.counts.undelivered += 1;
            return;
        }
        up.inbox.push_back((event, origin));
        self.schedule_turn(node);
    }

    /// Lets the node have a turn soon, unless it has one anyway or stands still.
    fn schedule_turn(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        let (life, paused) = (state.life, state.paused.is_some());
        let Some(up) = &mut state.up else { return };
        if up.turn_at.is_none() && !paused {
            let at = self.now + Time(self.random.turns.within(1..=30));
            up.turn_at = Some(at);
            self.queue.push(at, What::Turn(node, life));
        }
    }

    fn wake(&mut self, node: usize) {
        if let Some(up) = &mut self.nodes[node].up {
            up.wake_at = None;
            if up.turn.timers.earliest().is_some_and(|at| at.0 <= self.now) {
                self.schedule_turn(node);
            } else {
                self.schedule_wake(node);
            }
        }
    }

    fn schedule_wake(&mut self, node: usize) {
        let life = self.nodes[node].life;
        let Some(up) = &mut self.nodes[node].up else {
            return;
        };
        let Some(Moment(at)) = up.turn.timers.earliest() else {
            return;
        };
        // A deadline that moved away costs one look that finds nothing.
        if up.wake_at.is_none_or(|earlier| at < earlier) {
            let at = at.max(self.now);
            up.wake_at = Some(at);
            self.queue.push(at, What::Wake(node, life));
        }
    }

    fn turn(&mut self, node: usize) -> Step {
        let room = self.nodes[node].disk.waiting() < UNSYNCED_MAX;
        let paused = self.nodes[node].paused.is_some();
        let Some(up) = &mut self.nodes[node].up else {
            return Ok(());
        };
        up.turn_at = None;
        if paused {
            return Ok(());
        }
        let synced = up.synced;
        let mut turn = Turn::new(Moment(self.now), &up.turn.timers);
        self.begin_turn(node, synced);
        while self.count(node, |up| usize::from(up.synced > 0)) > 0 {
            self.step_own(node, &mut turn)?;
            let mut left = self.take(node, |up| Some(up.synced)).unwrap_or(0);
            self.with(node, |host, _, _, env| {
                left = host.synced_until_own(left, env)
            });
            self.take(node, |up| Some(std::mem::replace(&mut up.synced, left)));
            self.release(node)?;
        }
        let events = if room {
            self.count(node, |up| up.inbox.len())
        } else {
            0
        };
        for _ in 0..events {
            self.step_own(node, &mut turn)?;
            if let Some((event, origin)) = self.take(node, |up| up.inbox.pop_front()) {
                self.step(node, event, origin)?;
            }
        }
        let Some(up) = &self.nodes[node].up else {
            return Ok(());
        };
        let before = (self.nodes[node].disk.waiting(), up.turn.sent.len());
        let has_timeout = up.turn.timers.earliest().is_some_and(|at| at.0 <= self.now);
        while let Some(event) = self.take(node, |up| turn.next(&mut up.host, &mut up.turn.timers)) {
            self.step(node, event, 0)?;
        }
        if self.nodes[node].clock.is_on {
            let sent = self.count(node, |up| up.turn.sent.len());
            let timeouts = match before == (self.nodes[node].disk.waiting(), sent) {
                _ if !has_timeout => Timeouts::None,
                true => Timeouts::Tick,
                false => Timeouts::WithEffect,
            };
            self.jump_erratically(node, timeouts);
        }
        self.compact(node)?;
        self.leave(node)
    }

    fn step_own(&mut self, node: usize, turn: &mut Turn<Moment>) -> Step {
        while let Some(own) = self.take(node, |up| turn.next_own(&mut up.host)) {
            self.step(node, own, 0)?;
        }
        Ok(())
    }

    fn count(&self, node: usize, of: impl Fn(&Up<S::Machine>) -> usize) -> usize {
        self.nodes[node].up.as_ref().map_or(0, of)
    }

    fn take<T>(
        &mut self,
        node: usize,
        from: impl FnOnce(&mut Up<S::Machine>) -> Option<T>,
    ) -> Option<T> {
        self.nodes[node].up.as_mut().and_then(from)
    }

    fn step(&mut self, node: usize, event: Event<S::Machine>, origin: u64) -> Step {
        let state = &self.nodes[node];
        if state.up.is_none() {
            return Ok(());
        }
        let id = state.id;
        if let Event::Receive { from, message } = &event
            && !self.subject.admits(View(&self.nodes), node, *from, message)
        {
            return Ok(());
        }
        self.steps += 1;
        if let Event::Command(command) = &event {
            self.requests_missing -= 1;
            self.subject.commanded(node, command);
        }
        self.journal.note(self.now, || match &event {
            Event::Command(command) => format!("{id} receives the command {command:?}"),
            Event::Receive { from, message } => format!("{id} receives from {from}: {message:?}"),
            Event::Timeout(timer) => format!("{id}: timer {timer:?}"),
        });
        self.journal.event(self.now, id, || match &event {
            Event::Command(command) => Cause::Command {
                client: origin,
                command: format!("{command:?}"),
            },
            Event::Receive { from, message } => Cause::Receive {
                from: *from,
                message: format!("{message:?}"),
                sent_in: origin,
            },
            Event::Timeout(timer) => Cause::Timeout(format!("{timer:?}")),
        });
        if let Some(up) = &mut self.nodes[node].up {
            self.driver.begin_step(&mut up.time);
        }
        if let Some(log) = &mut self.driver.timers {
            log.begin_step(id, &event, self.now);
        }
        self.with(node, |host, config, fx, env| {
            host.step(config, event, fx, env);
        });
        if let Some(log) = &mut self.driver.timers {
            log.end_step();
        }
        self.check(node, Happened::Stepped)?;
        self.release(node)
    }

    /// Judges what the latest event has released. Messages leave with the node's turn.
    fn release(&mut self, node: usize) -> Step {
        let judged = self.count(node, |up| up.turn.sent_in.len());
        self.log_released(node);
        self.judge_released(node, judged)
    }

    fn log_released(&mut self, node: usize) {
        let id = self.nodes[node].id;
        let Some(up) = &mut self.nodes[node].up else {
            return;
        };
        let turn = &mut up.turn;
        let number = self.journal.latest(id);
        for (to, message) in &turn.sent[turn.sent_in.len()..] {
            self.journal
                .note(self.now, || format!("{id} sends {to}: {message:?}"));
            self.journal.effect(id, || Consequence::Sent {
                to: *to,
                message: format!("{message:?}"),
            });
        }
        turn.sent_in.resize(turn.sent.len(), number);
        for output in &turn.told {
            self.journal
                .note(self.now, || format!("{id} outputs {output:?}"));
            if self.subject.shows_output(output) {
                self.journal
                    .effect(id, || Consequence::Output(format!("{output:?}")));
            }
        }
    }

    /// Passes the outputs of the turn to the subject, and its messages after the first `judged`.
    fn judge_released(&mut self, node: usize, judged: usize) -> Step {
        let state = &mut self.nodes[node];
        let (id, disk) = (state.id, &state.disk.durable);
        let Some(up) = &mut state.up else {
            return Ok(());
        };
        for (to, message) in &up.turn.sent[judged..] {
            check_backing(&self.subject, id, *to, message, disk)?;
            self.subject.sent(node, *to, message);
        }
        for output in std::mem::take(&mut up.turn.told) {
            self.subject.told(node, self.now, &output)?;
        }
        self.subject.event_ended(View(&self.nodes), node)
    }

    /// Does something with a running node and its environment. Nothing leaves the node here.
    fn with(
        &mut self,
        node: usize,
        act: impl FnOnce(
            &mut Host<S::Machine>,
            &<S::Machine as Machine>::Config,
            &mut Effects<S::Machine>,
            &mut NodeEnvironment<'_, S::Machine>,
        ),
    ) {
        let state = &mut self.nodes[node];
        let Some(up) = &mut state.up else { return };
        let mut env = NodeEnvironment {
            id: state.id,
            now: self.now,
            tick: self.subject.tick(),
            rate: state.rate,
            random: &mut self.random.timers,
            journal: &mut self.journal,
            disk: &mut state.disk,
            turn: &mut up.turn,
            driver: &mut self.driver,
        };
        let config = self.subject.config(node);
        let _stepping = Stepping::begin(state.id);
        act(&mut up.host, config, &mut up.time.fx, &mut env);
        state.disk.outline(&up.host.machine);
    }

    /// The end of a turn: the disk gets the records, others what is due.
    fn leave(&mut self, node: usize) -> Step {
        self.start_sync(node);
        let Some(up) = &mut self.nodes[node].up else {
            return Ok(());
        };
        let mut sent = std::mem::take(&mut up.turn.sent);
        let mut sent_in = std::mem::take(&mut up.turn.sent_in);
        let more = up.is_restless();
        let weight = std::mem::take(&mut up.turn.weight);
        if weight > 0 {
            self.shift_partition(node, weight);
        }
        let mut previous = None;
        for ((to, message), sent_in) in sent.drain(..).zip(sent_in.drain(..)) {
            self.send(node, to, message, sent_in, &mut previous)?;
        }
        if let Some(up) = &mut self.nodes[node].up {
            // The next turn uses the same buffers.
            (up.turn.sent, up.turn.sent_in) = (sent, sent_in);
        }
        self.subject.turn_ended(View(&self.nodes), node)?;
        if more {
            self.schedule_turn(node);
        }
        self.schedule_wake(node);
        if weight > 0 {
            // A trial can spoil the run, so nothing is judged after it.
            self.replay_to(node);
        }
        Ok(())
    }

    fn check(&mut self, node: usize, what: Happened) -> Step {
        self.subject.check(View(&self.nodes), node, what)
    }

    // The disk.

    fn start_sync(&mut self, node: usize) {
        let state = &mut self.nodes[node];
        if state.disk.syncing > 0 || state.disk.waiting() == 0 {
            return;
        }
        state.disk.begin_sync();
        let life = state.life;
        let mut takes = Time(match self.has_settled {
            true => self.random.disks.within(100..=500),
            false => 100 + self.random.disks.heavy_tail(400),
        });
        for fault in &self.active {
            if let Fault::SlowDisk(at, least) = self.faults[*fault].fault
                && at == node
            {
                takes = takes + least;
            }
        }
        self.queue.push(self.now + takes, What::Synced(node, life));
        if self.subject.disks_lie() {
            let state = &mut self.nodes[node];
            let records = state.disk.promise();
            if let Some(up) = &mut state.up {
                up.synced += records;
            }
            self.schedule_turn(node);
        }
    }

    fn synced(&mut self, node: usize) -> Step {
        if self.nodes[node].up.is_none() {
            return Ok(()); // the crash has decided what the disk has
        }
        let life = self.nodes[node].life;
        for place in 0..self.active.len() {
            let at = self.active[place];
            match self.faults[at].fault {
                Fault::StalledDisk(stalled) if stalled == node => {
                    let until = self.faults[at].until + Time(1);
                    self.queue.push(until, What::Synced(node, life));
                    return Ok(());
                }
                Fault::SyncError(failing) if failing == node && !self.failed[at] => {
                    self.failed[at] = true;
                    // The process stops and does not try again: what the disk has, nobody knows.
                    self.nodes[node].down += 1;
                    let kept = self.random.disks.below(101);
                    return self.crash(node, kept);
                }
                _ => {}
            }
        }
        let lie = self.subject.disks_lie();
        let state = &mut self.nodes[node];
        let id = state.id;
        let steps = std::mem::take(&mut state.disk.syncing);
        self.journal.event(self.now, id, || Cause::Sync);
        self.report_durable(node, steps);
        let state = &mut self.nodes[node];
        let records = state.disk.sync(steps, &mut self.driver, &|one, other| {
            self.subject.restarts_alike(node, one, other)
        })?;
        if let Some(age) = self.subject.rollback(node) {
            state.disk.keep_copy(self.now, age);
        }
        self.journal
            .note(self.now, || format!("{id} has synced {records} records"));
        if lie {
            state.disk.promised = state.disk.promised.saturating_sub(steps);
        } else if let Some(up) = &mut state.up {
            up.synced += records;
        }
        self.schedule_turn(node);
        self.start_sync(node);
        self.check(node, Happened::Synced)
    }

    /// Passes the oldest unsynced `steps`, which are about to become durable, to the subject and the journal.
    fn report_durable(&mut self, node: usize, steps: usize) {
        let state = &self.nodes[node];
        for records in state.disk.oldest(steps) {
            self.subject.synced(node, records);
            for record in records {
                self.journal
                    .effect(state.id, || Consequence::Durable(format!("{record:?}")));
            }
        }
    }
}
