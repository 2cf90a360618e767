//! One member: the production protocol and applier, in a shell that makes the same calls as the runtime.

use crate::events::{
    Command, Entry, Layer, Message, Output, Part, ProtocolCommand, ProtocolOutput, Situation, Timer,
};
use crate::images::Download;
use crate::store::{Number, Store, index_of};
use quorate_machine::{
    Checkpoint, Effects, Event, Machine, NodeId, Outline, Promise, Remains, Repair, Ticks,
    TimerEffect,
};
use quorate_replicated::{Consensus, Contents, Index, Outcome, Payload, SessionId};
use quorate_stored::invariants::Mark;
use quorate_stored::{Applier, Batch, Notes, Ordered, Work};
use std::collections::VecDeque;
use std::hash::Hasher;

/// The protocol's id of a read also names the member that runs it.
const READERS_MAX: u64 = 16;

/// A consensus protocol whose disk the properties can read.
pub trait Ordering: Consensus<Ordered<Number>> {
    /// The index after which the log begins.
    fn marker(disk: &Self::Durable) -> Index;

    /// The log's entry at `index`.
    fn stored(disk: &Self::Durable, index: Index) -> Option<&Payload<Number>>;
}

/// A mistake in the shell or in the application's store, which the checks must find.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Flaw {
    ImportWithoutSync,
    StartWithoutSync,
    PartsWithoutId,
    IndexWrittenApart,
    AnswersWrittenApart,
    ReadWithoutWaiting,
    OneSource,
}

/// The configuration of a member.
pub struct Config {
    pub(crate) protocol: quorate_replicated::Config<Ordered<Number>>,
    pub(crate) applier: quorate_stored::Limits,
    /// The other members that ever run. Messages to the rest are lost at once, which saves states.
    pub(crate) peers: Vec<NodeId>,
    /// Whether other events can happen between the beginning and the end of the store's work.
    pub(crate) is_store_slow: bool,
    /// The delay of the store's steps in a simulation.
    pub(crate) store_ticks: Ticks,
    pub(crate) flaw: Option<Flaw>,
}

impl Config {
    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }
}

/// A member of a group whose state machine is on disk.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Member<M: Ordering> {
    /// The member has read its log, and waits for its store.
    Opening(M::Durable),
    /// The member runs.
    Running(Box<Shell<M>>),
}

/// A running member.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Shell<M: Ordering> {
    pub(crate) protocol: M,
    pub(crate) applier: Applier<Number, Number>,
    /// The latest version, durable or not.
    pub(crate) store: Option<Store>,
    /// The work that a slow store has begun.
    work: Option<Work<Number>>,
    /// The applier's commands that have not reached the protocol yet.
    commands: VecDeque<ProtocolCommand>,
    /// The requests that wait until the store has reached an index.
    waiting: Vec<(Index, Waiter)>,
    download: Download,
    /// The position in the list of peers of the last source that was asked.
    source: usize,
    /// The index of the last imported image, only to report [`Situation`]s.
    imported: Index,
    armed: Vec<Timer>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Waiter {
    Write {
        session: SessionId,
        number: Number,
        is_retry: bool,
    },
    Read(u64),
    Export(NodeId),
}

type Fx<M> = Effects<Member<M>>;

impl<M: Ordering> Member<M> {
    pub(crate) fn running(&self) -> Option<&Shell<M>> {
        match self {
            Member::Opening(_) => None,
            Member::Running(shell) => Some(shell),
        }
    }
}

impl<M: Ordering> Machine for Member<M> {
    type Config = Config;
    type Command = Command<M::Message>;
    type Message = Layer<M::Message, Message>;
    type Timer = Layer<M::Timer, Timer>;
    type Record = M::Record;
    type Durable = M::Durable;
    type Output = Output<M::Message>;

    const ALLOWS_TRIALS: bool = M::ALLOWS_TRIALS;

    fn apply(durable: &mut M::Durable, record: &M::Record) {
        M::apply(durable, record);
    }

    fn start(_: &Config, durable: &M::Durable, _: &mut Fx<M>) -> Self {
        Member::Opening(durable.clone())
    }

    fn step(&mut self, config: &Config, event: Event<Self>, fx: &mut Fx<M>) {
        match (&mut *self, event) {
            (Member::Opening(log), Event::Command(Command::OpenStore(store))) => {
                *self = Member::Running(Box::new(Shell::open(config, log, store, fx)));
            }
            (Member::Opening(_), _) => {}
            (Member::Running(shell), event) => shell.step(config, event, fx),
        }
        if let Member::Running(shell) = self {
            shell.serve_waiters(config, fx);
            shell.commands.extend(shell.applier.commands());
            shell.set_timers(config, fx);
        }
    }

    fn checkpoint(record: &M::Record) -> Option<Checkpoint> {
        M::checkpoint(record)
    }

    fn compact(&self, config: &Config, last: Option<&M::Record>) -> Vec<M::Record> {
        let compact = |shell: &Shell<M>| shell.protocol.compact(&config.protocol, last);
        self.running().map(compact).unwrap_or_default()
    }

    fn waits_for(&self, config: &Config, timer: Self::Timer, delayed: &[NodeId]) -> bool {
        let (Some(shell), Layer::Protocol(timer)) = (self.running(), timer) else {
            return false;
        };
        shell.protocol.waits_for(&config.protocol, timer, delayed)
    }

    fn split(message: &Self::Message) -> Option<[Self::Message; 2]> {
        match message {
            Layer::Protocol(message) => Some(M::split(message)?.map(Layer::Protocol)),
            Layer::Shell(_) => None,
        }
    }

    fn split_record(record: &M::Record) -> Option<[M::Record; 2]> {
        M::split_record(record)
    }

    fn hash_retransmitted(message: &Self::Message, hasher: &mut impl Hasher) -> bool {
        matches!(message, Layer::Protocol(message) if M::hash_retransmitted(message, hasher))
    }

    fn backed(to: NodeId, message: &Self::Message, sender: &M::Durable) -> bool {
        match message {
            Layer::Protocol(message) => M::backed(to, message, sender),
            Layer::Shell(_) => true,
        }
    }

    /// A restore copies the log and the marker, but no image.
    fn restore(config: &Config, own: &M::Durable, peer: &M::Durable) -> Option<Vec<M::Record>> {
        M::restore(&config.protocol, own, peer)
    }

    fn outline(&self) -> Option<Outline> {
        self.running()?.protocol.outline()
    }

    fn repair(
        config: &Config,
        own: Remains<'_, M::Record>,
        peers: Vec<Remains<'_, M::Record>>,
    ) -> Repair<M::Record> {
        M::repair(&config.protocol, own, peers)
    }
}

impl<M: Ordering> Shell<M> {
    fn open(config: &Config, log: &M::Durable, store: Option<Store>, fx: &mut Fx<M>) -> Self {
        fx.output_before_sync(Output::StoreOpened {
            store: store.clone(),
            marker: M::marker(log),
        });
        if !config.has(Flaw::StartWithoutSync) {
            fx.output_before_sync(Output::StoreSynced);
        }
        let mut effects = Effects::new();
        let protocol = M::start(&config.protocol, log, &mut effects);
        forward(config, &effects, fx);
        if index_of(store.as_ref()) > protocol.last_index() {
            report(Situation::CrashBeforeInstall, fx);
        }
        let notes = store.as_ref().map(|store| store.notes.clone());
        Shell {
            protocol,
            applier: Applier::new(config.applier.clone(), notes),
            store,
            work: None,
            commands: VecDeque::new(),
            waiting: Vec::new(),
            download: Download::default(),
            source: 0,
            imported: Index(0),
            armed: Vec::new(),
        }
    }

    /// The index after which the log begins.
    pub(crate) fn marker(&self) -> Index {
        let marker = self.protocol.snapshot();
        marker.map_or(Index(0), |marker| marker.at.index)
    }

    pub(crate) fn mark(&self) -> Mark {
        Mark::of(&self.protocol, &self.applier)
    }

    pub(crate) fn store_index(&self) -> Index {
        index_of(self.store.as_ref())
    }

    fn step(&mut self, config: &Config, event: Event<Member<M>>, fx: &mut Fx<M>) {
        match event {
            Event::Command(command) => self.on_command(config, command, fx),
            Event::Receive { from, message } => match message {
                Layer::Protocol(message) => self.on_protocol_message(config, from, message, fx),
                Layer::Shell(message) => self.on_message(config, from, message, fx),
            },
            Event::Timeout(Layer::Protocol(timer)) => self.drive(config, Event::Timeout(timer), fx),
            Event::Timeout(Layer::Shell(timer)) => {
                self.armed.retain(|armed| *armed != timer);
                self.on_timer(config, timer, fx);
            }
        }
    }

    fn drive(&mut self, config: &Config, event: Event<M>, fx: &mut Fx<M>) {
        let mut effects = Effects::new();
        self.protocol.step(&config.protocol, event, &mut effects);
        forward(config, &effects, fx);
    }

    fn on_command(&mut self, config: &Config, command: Command<M::Message>, fx: &mut Fx<M>) {
        let command = match command {
            Command::OpenStore(_) => return,
            Command::OpenSession(nonce) => ProtocolCommand::Open { nonce },
            Command::Write {
                session,
                sequence,
                number,
            } => ProtocolCommand::Write {
                session,
                sequence,
                command: number,
            },
            Command::Read(id) => {
                if let Some(leader) = self.protocol.leader() {
                    send(leader, Message::AskReadIndex(id), fx);
                }
                return;
            }
            Command::Cut => return self.applier.hurry_cut(),
            Command::ForgetOffer => return self.applier.forget_offer(),
            Command::Discard => {
                (self.store, self.work) = (None, None);
                return self.applier.discard(Index(0));
            }
            Command::RepeatOffer { from, message } => {
                return self.on_protocol_message(config, from, message, fx);
            }
        };
        self.drive(config, Event::Command(command), fx);
    }

    fn on_protocol_message(
        &mut self,
        config: &Config,
        from: NodeId,
        message: M::Message,
        fx: &mut Fx<M>,
    ) {
        let is_own = from == config.protocol.id;
        if !is_own && !self.applier.admits(&self.protocol, &message) {
            match M::contents(&message) {
                Contents::Snapshot(_) => {
                    fx.output_before_sync(Output::OfferDropped { from, message });
                }
                Contents::Entries if self.applier.backlog_bytes() > 0 => {
                    report(Situation::EntriesDropped, fx);
                }
                _ => {}
            }
            return;
        }
        let marker = self.marker();
        self.drive(config, Event::Receive { from, message }, fx);
        let is_reply =
            |promise: &Promise<_>| matches!(promise, Promise::Send { to, .. } if *to == from);
        if !is_own
            && self.store_index() < marker
            && fx.promises().chain(fx.immediate()).any(is_reply)
        {
            fx.output_before_sync(Output::RepliedWithoutData(marker));
        }
    }

    fn on_message(&mut self, config: &Config, from: NodeId, message: Message, fx: &mut Fx<M>) {
        match message {
            Message::Observe(output) => self.observe(&output, fx),
            Message::AskReadIndex(id) => {
                let id = id * READERS_MAX + u64::from(from.0);
                let read = ProtocolCommand::Read { id, query: () };
                self.drive(config, Event::Command(read), fx);
            }
            Message::ReadIndex { id, index } => {
                let waits = !config.has(Flaw::ReadWithoutWaiting);
                self.wait(if waits { index } else { Index(0) }, Waiter::Read(id));
            }
            Message::Fetch(needed) => {
                let last = self.protocol.replicated().state.last();
                self.applier.advance(last, self.protocol.commit());
                self.wait(needed, Waiter::Export(from));
            }
            Message::Image(index, part) => {
                if !config.has(Flaw::PartsWithoutId) {
                    self.download.select(from, index);
                }
                self.download.add(part);
            }
        }
    }

    fn observe(&mut self, output: &ProtocolOutput, fx: &mut Fx<M>) {
        // No log loses committed entries here, so a contradiction would stop a healthy member.
        assert_eq!(
            self.applier.contradiction(output),
            None,
            "the store contradicts the log"
        );
        self.applier.observe(output);
        match *output {
            ProtocolOutput::Applied {
                session,
                command: number,
                outcome: ref outcome @ (Outcome::Applied(index) | Outcome::Repeated(index)),
                ..
            } => {
                let is_retry = matches!(outcome, Outcome::Repeated(_));
                if !is_retry && index <= self.store_index() {
                    report(Situation::Skipped, fx);
                }
                // A caller may wait at any member, so every member answers every command.
                let waiter = Waiter::Write {
                    session,
                    number,
                    is_retry,
                };
                self.wait(index, waiter);
            }
            ProtocolOutput::Answered { id, response } => {
                let reader = NodeId((id % READERS_MAX) as u32);
                let (id, index) = (id / READERS_MAX, response);
                send(reader, Message::ReadIndex { id, index }, fx);
            }
            ProtocolOutput::Opened { nonce, session } => {
                fx.output_before_sync(Output::SessionOpened { nonce, session });
            }
            ProtocolOutput::Installed { at, .. } if self.imported > at.index => {
                report(Situation::ImageAhead, fx);
            }
            ProtocolOutput::Saved { .. } => report(Situation::Cut, fx),
            _ => {}
        }
    }

    fn wait(&mut self, index: Index, waiter: Waiter) {
        self.waiting.retain(|(_, earlier)| *earlier != waiter);
        self.waiting.push((index, waiter));
    }

    fn serve_waiters(&mut self, config: &Config, fx: &mut Fx<M>) {
        let (Some(notes), Some(store)) = (self.applier.notes(), &self.store) else {
            return;
        };
        let is_due = |(index, _): &mut (Index, Waiter)| *index <= notes.applied();
        for (index, waiter) in self.waiting.extract_if(.., is_due) {
            match waiter {
                Waiter::Write {
                    session,
                    number,
                    is_retry,
                } => {
                    let response = notes.response(index).copied();
                    if is_retry && response.is_some() && index <= self.imported {
                        report(Situation::RetryFromImage, fx);
                    }
                    fx.output_before_sync(Output::Written {
                        session,
                        number,
                        response,
                    });
                }
                Waiter::Read(id) => {
                    if self.protocol.leader() != Some(config.protocol.id) {
                        report(Situation::FollowerRead, fx);
                    }
                    let response = store.len();
                    fx.output_before_sync(Output::Read { id, response });
                }
                Waiter::Export(to) => {
                    let index = store.notes.applied();
                    send(
                        to,
                        Message::Image(index, Part::List(store.list.clone())),
                        fx,
                    );
                    send(
                        to,
                        Message::Image(index, Part::Notes(store.notes.clone())),
                        fx,
                    );
                }
            }
        }
    }

    /// The work that the store can complete now.
    fn current_work(&self, config: &Config) -> Option<Work<Number>> {
        match config.is_store_slow {
            true => self.work.clone(),
            false => self.applier.work(),
        }
    }

    fn on_timer(&mut self, config: &Config, timer: Timer, fx: &mut Fx<M>) {
        match timer {
            Timer::Begin => self.work = self.applier.work(),
            Timer::Finish => self.finish(config, usize::MAX, fx),
            Timer::FinishFirst => self.finish(config, 1, fx),
            Timer::Submit => {
                if let Some(command) = self.commands.pop_front() {
                    self.drive(config, Event::Command(command), fx);
                }
            }
            Timer::Fetch => self.fetch(config, fx),
            Timer::Import => self.import(config, fx),
        }
    }

    fn finish(&mut self, config: &Config, commands_max: usize, fx: &mut Fx<M>) {
        match self.current_work(config) {
            Some(Work::Apply(batch)) => self.apply(config, &batch, commands_max, fx),
            Some(Work::Sync) => {
                fx.output_before_sync(Output::StoreSynced);
                self.applier.synced();
            }
            other => unreachable!("the store cannot do {other:?}"),
        }
        self.work = None;
    }

    fn apply(
        &mut self,
        config: &Config,
        batch: &Batch<Number>,
        commands_max: usize,
        fx: &mut Fx<M>,
    ) {
        let store = self
            .store
            .as_mut()
            .expect("only a store with notes has work");
        let commands = batch.commands.iter().take(commands_max);
        let responses = commands.map(|one| store.append(one.command)).collect();
        let update = self.applier.update(batch, responses);
        let update = update.expect("the store has applied at least the first command");
        let earlier_transaction = match config.flaw {
            Some(Flaw::IndexWrittenApart) => Some(store.notes.clone()),
            Some(Flaw::AnswersWrittenApart) => {
                Some(Notes::new(update.applied, store.notes.answers().cloned()))
            }
            _ => None,
        };
        if let Some(notes) = earlier_transaction {
            let list = store.list.clone();
            fx.output_before_sync(Output::StoreWritten(Store { list, notes }));
        }
        store.notes.commit(update.clone());
        fx.output_before_sync(Output::StoreWritten(store.clone()));
        self.applier.applied(update);
    }

    /// Asks the peers in turn, from the last to the first.
    fn fetch(&mut self, config: &Config, fx: &mut Fx<M>) {
        let Some(needed) = self.applier.needed_image() else {
            return;
        };
        if !config.has(Flaw::OneSource) {
            self.source = self.source.checked_sub(1).unwrap_or(config.peers.len() - 1);
        }
        send(config.peers[self.source], Message::Fetch(needed), fx);
        report(Situation::Fetched, fx);
    }

    fn import(&mut self, config: &Config, fx: &mut Fx<M>) {
        let image = std::mem::take(&mut self.download).into_image();
        let is_accepted = |image: &Store| self.applier.accepts_image(image.notes.applied());
        let Some(image) = image.filter(is_accepted) else {
            return;
        };
        fx.output_before_sync(Output::StoreWritten(image.clone()));
        if !config.has(Flaw::ImportWithoutSync) {
            fx.output_before_sync(Output::StoreSynced);
        }
        report(Situation::Imported, fx);
        self.applier.imported(image.notes.clone());
        self.imported = image.notes.applied();
        self.store = Some(image);
    }

    /// Arms the timers of the steps that are possible now. An armed timer keeps its deadline.
    fn set_timers(&mut self, config: &Config, fx: &mut Fx<M>) {
        let work = self.current_work(config);
        let is_long = matches!(&work, Some(Work::Apply(batch)) if batch.commands.len() > 1);
        let is_idle = self.work.is_none();
        let needs_image = self.applier.needed_image().is_some() && !config.peers.is_empty();
        let wanted = [
            (Timer::Begin, work.is_none() && self.applier.has_work()),
            (Timer::Finish, work.is_some()),
            (Timer::FinishFirst, is_long),
            (Timer::Submit, !self.commands.is_empty()),
            (Timer::Fetch, needs_image),
            (Timer::Import, is_idle && self.download.is_complete()),
        ];
        let before = std::mem::take(&mut self.armed);
        for (timer, is_wanted) in wanted {
            let ticks = match timer {
                Timer::Fetch => config.protocol.election_ticks.clone(),
                _ => config.store_ticks.clone(),
            };
            match (before.contains(&timer), is_wanted) {
                (false, true) => fx.arm(Layer::Shell(timer), ticks),
                (true, false) => fx.disarm(Layer::Shell(timer)),
                _ => {}
            }
            self.armed.extend(is_wanted.then_some(timer));
        }
    }
}

fn report<M: Ordering>(situation: Situation, fx: &mut Fx<M>) {
    fx.output_before_sync(Output::Reached(situation));
}

/// The shell's messages do not wait for the disk of the log.
fn send<M: Ordering>(to: NodeId, message: Message, fx: &mut Fx<M>) {
    fx.send_before_sync(to, Layer::Shell(message));
}

/// Takes over the effects of the protocol, in their order. An output becomes a message of the member to itself.
///
/// Such a message waits for all earlier records, whereas in production an applied entry does not wait for the records of later
/// entries. The applier still receives the same outputs in the same order, each backed by the member's log; the protocols' own
/// models check both. And a store that has applied an entry while a later one is lost in a crash occurs here too, whenever
/// the later entry arrives after the output.
fn forward<M: Ordering>(config: &Config, effects: &Effects<M>, fx: &mut Fx<M>) {
    let me = config.protocol.id;
    let translated = |promise: &Promise<M>| match promise.clone() {
        Promise::Send { to, message } => {
            (to == me || config.peers.contains(&to)).then_some((to, Layer::Protocol(message)))
        }
        Promise::Output(output) => Some((me, Layer::Shell(Message::Observe(output)))),
    };
    let mut records = effects.records().iter().cloned();
    let mut written = 0;
    for (before, promise) in effects.promises_after_records() {
        let preceding = records.by_ref().take(before - written);
        preceding.for_each(|record| fx.persist(record));
        written = before;
        if let Some((to, message)) = translated(promise) {
            fx.send(to, message);
        }
        // The properties learn of a commit at once, even if the applier does so later.
        if let Promise::Output(ProtocolOutput::Applied {
            session,
            command: number,
            outcome: Outcome::Applied(index),
            ..
        }) = *promise
        {
            fx.output_before_sync(Output::Committed(Entry {
                index,
                session,
                number,
            }));
        }
    }
    records.for_each(|record| fx.persist(record));
    for (to, message) in effects.immediate().iter().filter_map(translated) {
        fx.send_before_sync(to, message);
    }
    for effect in effects.timers() {
        match effect.clone() {
            TimerEffect::Arm(timer, ticks) => fx.arm(Layer::Protocol(timer), ticks),
            TimerEffect::Disarm(timer) => fx.disarm(Layer::Protocol(timer)),
        }
    }
}
