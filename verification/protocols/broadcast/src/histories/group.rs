//! A group of members with their logs and their network.

use super::application::{Application, Messages, Sent};
use super::promises::{Checked, OWN_WAITS, WAITS_FOR_SECOND_CAUSE, require};
use quorate_broadcast::{
    Batch, Broadcast, Clock, Command, Config, Ledger, Message, Payload, Record, Timer,
};
use quorate_machine::{Effects, Event, Machine, NodeId, Outline, Promise, TimerEffect};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

/// The unit of payload sizes. It is large enough that a compaction of a few messages needs several records.
pub(super) const UNIT_BYTES: usize = 1 << 18;

/// A step with more events than this counts as endless.
const EVENTS_MAX: usize = 1_000;

/// The rounds of repair timers in which a connected group must finish its work.
const HEALING_ROUNDS: usize = 8;

/// A payload that claims a size without taking up the memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Parcel {
    /// The index in [`Group::sent`].
    pub(super) id: u8,
    pub(super) units: u8,
}

impl Payload for Parcel {
    fn size_bytes(&self) -> usize {
        usize::from(self.units) * UNIT_BYTES
    }
}

pub(super) type Peer = Broadcast<Parcel>;

/// The records of one step of a machine.
#[derive(Clone)]
pub(super) struct Write {
    pub(super) records: Arc<[Record<Parcel>]>,
    pub(super) outline: Option<Outline>,
    /// Whether an event has caused the write, instead of a compaction or a recovery.
    pub(super) is_ordinary: bool,
}

#[derive(Clone)]
pub(super) struct Member {
    pub(super) config: Config,
    pub(super) machine: Peer,
    pub(super) log: Vec<Write>,
    /// The messages that the records have or skip.
    pub(super) stored: Clock,
    /// The messages that the records mark as stable.
    pub(super) stable: Clock,
    armed: Vec<Timer>,
    pub(super) application: Application,
}

impl Member {
    /// A member with an empty disk, which has not started yet.
    pub(super) fn new(id: NodeId) -> Self {
        let config = Config::new(id, [id]);
        Member {
            machine: Peer::start(&config, &Ledger::default(), &mut Effects::new()),
            config,
            log: Vec::new(),
            stored: Clock::new(),
            stable: Clock::new(),
            armed: Vec::new(),
            application: Application::default(),
        }
    }

    pub(super) fn write(&mut self, records: &[Record<Parcel>], is_ordinary: bool) {
        if records.is_empty() {
            return;
        }
        self.stored.merge(&counts_in(records));
        records.iter().for_each(|it| self.stable.merge(&it.floor));
        self.log.push(Write {
            records: records.into(),
            outline: self.machine.outline().filter(|_| is_ordinary),
            is_ordinary,
        });
    }

    pub(super) fn erase(&mut self) {
        (self.log, self.stored, self.stable) = Default::default();
    }

    pub(super) fn disk(&self) -> Ledger<Parcel> {
        replay(&self.log)
    }
}

/// The number of messages of each sender that `records` have or skip.
pub(super) fn counts_in<'a>(records: impl IntoIterator<Item = &'a Record<Parcel>>) -> Clock {
    let mut counts = Clock::new();
    for record in records {
        counts.merge(&record.floor);
        for batch in &record.batches {
            let last = batch.first + batch.payloads.len() as u64 - 1;
            counts.set(batch.sender, last.max(counts.get(batch.sender)));
        }
    }
    counts
}

pub(super) fn replay(log: &[Write]) -> Ledger<Parcel> {
    let mut ledger = Ledger::default();
    for record in log.iter().flat_map(|write| write.records.iter()) {
        Peer::apply(&mut ledger, record);
    }
    ledger
}

/// The number of `payloads`, and their size in bytes.
pub(super) fn size<'a>(payloads: impl IntoIterator<Item = &'a Parcel>) -> (usize, usize) {
    let sizes = payloads.into_iter().map(Parcel::size_bytes);
    sizes.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes))
}

pub(super) fn fits_batch(config: &Config, (messages, bytes): (usize, usize)) -> bool {
    messages <= config.batch_messages && bytes <= config.batch_bytes
}

#[derive(Clone, Default)]
pub(super) struct Group {
    /// The current members.
    pub(super) members: BTreeMap<NodeId, Member>,
    pub(super) changes: u64,
    /// Every message that an application has submitted.
    pub(super) sent: Vec<Sent>,
    /// The messages that were reported as lost to any application.
    pub(super) lost: Messages,
    /// The messages that any application has consumed.
    pub(super) consumed: Messages,
    /// Whether a message depends on one of a *current* member that no member has. That takes the loss of every copy of a
    /// message that had reached a peer, which the protocol does not survive. The history ends then.
    pub(super) has_unrecoverable_cause: bool,
    pub(super) reached: BTreeSet<&'static str>,
    in_flight: VecDeque<(NodeId, NodeId, Message<Parcel>)>,
}

impl Group {
    pub(super) fn found(&mut self, founders: u32) -> Checked {
        let ids = (1..=founders).map(NodeId);
        self.members.extend(ids.map(|id| (id, Member::new(id))));
        self.configure();
        self.ids().into_iter().try_for_each(|id| self.start(id))
    }

    pub(super) fn ids(&self) -> Vec<NodeId> {
        self.members.keys().copied().collect()
    }

    pub(super) fn peers(&self, of: NodeId) -> impl Iterator<Item = NodeId> {
        self.members.keys().copied().filter(move |id| *id != of)
    }

    pub(super) fn member(&mut self, id: NodeId) -> &mut Member {
        self.members.get_mut(&id).expect("steps name only members")
    }

    /// The messages that at least one member has.
    pub(super) fn stored(&self) -> Clock {
        let mut stored = Clock::new();
        self.members
            .values()
            .for_each(|it| stored.merge(&it.stored));
        stored
    }

    pub(super) fn note(&mut self, situation: &'static str, is_reached: bool) {
        self.reached.extend(is_reached.then_some(situation));
    }

    /// Gives each member the configuration for the current membership.
    pub(super) fn configure(&mut self) {
        let ids = self.ids();
        for (id, member) in &mut self.members {
            member.config = Config {
                batch_messages: 2,
                batch_bytes: 4 * UNIT_BYTES,
                window_messages: 4,
                window_bytes: 8 * UNIT_BYTES,
                ..Config::new(*id, ids.iter().copied()).after_changes(self.changes)
            };
        }
    }

    /// Starts a member from its log.
    pub(super) fn start(&mut self, id: NodeId) -> Checked {
        let (member, mut fx) = (self.member(id), Effects::new());
        member.machine = Peer::start(&member.config, &member.disk(), &mut fx);
        if let Some(last) = member.log.last_mut() {
            last.outline = member.machine.outline();
        }
        member.armed.clear();
        let highest = member.application.highest();
        let checked = member.machine.ledger().check_new_positions(highest);
        require!(
            NEW_POSITIONS,
            checked.is_ok() || member.application.earlier.is_some(),
            "{id} has kept its positions, and its check gives {checked:?}"
        );
        let consumed = member.machine.ledger().consumed();
        member
            .application
            .restarted(id, member.stable.get(id), consumed)?;
        self.perform(id, &fx)?;
        self.members[&id].application.check_redelivered(id)
    }

    fn step(&mut self, id: NodeId, event: Event<Peer>) -> Checked {
        let (member, mut fx) = (self.member(id), Effects::new());
        member.machine.step(&member.config, event, &mut fx);
        self.perform(id, &fx)
    }

    fn perform(&mut self, id: NodeId, fx: &Effects<Peer>) -> Checked {
        let member = self.member(id);
        member.write(fx.records(), true);
        for effect in fx.timers() {
            let (TimerEffect::Arm(timer, _) | TimerEffect::Disarm(timer)) = effect;
            member.armed.retain(|armed| armed != timer);
            let is_armed = matches!(effect, TimerEffect::Arm(..));
            member.armed.extend(is_armed.then_some(*timer));
        }
        for promise in fx.immediate().iter().chain(fx.promises()) {
            match promise {
                Promise::Output(output) => self.output(id, output)?,
                Promise::Send { to, message } => {
                    check_sizes(&self.members[&id].config, message)?;
                    self.in_flight.push_back((id, *to, message.clone()));
                }
            }
        }
        Ok(())
    }

    /// Fires `timer` if it is armed, and returns whether it was.
    fn fire(&mut self, id: NodeId, timer: Timer) -> Result<bool, super::Failure> {
        let armed = &mut self.member(id).armed;
        let Some(at) = armed.iter().position(|armed| *armed == timer) else {
            return Ok(false);
        };
        armed.remove(at);
        self.step(id, Event::Timeout(timer)).map(|()| true)
    }

    /// Delivers messages among the `connected` members and ends their turns, until nothing is left to do.
    fn run(&mut self, connected: &[NodeId], loses_supplies: bool) -> Checked {
        let mut events = 0;
        loop {
            events += 1;
            require!(HEALS, events < EVENTS_MAX, "the members never stop sending");
            if let Some((from, to, message)) = self.in_flight.pop_front() {
                let is_lost = loses_supplies && matches!(message, Message::Supply { .. });
                if connected.contains(&to) && !is_lost {
                    let acknowledged = message.received().get(to);
                    self.member(to).application.acknowledge(from, acknowledged);
                    self.step(to, Event::Receive { from, message })?;
                    self.check_stable_is_reported(to)?;
                }
                continue;
            }
            let mut has_flushed = false;
            for id in connected {
                has_flushed |= self.fire(*id, Timer::Flush)?;
            }
            if !has_flushed {
                return Ok(());
            }
        }
    }

    pub(super) fn broadcast(&mut self, at: NodeId, sizes: &[Vec<u8>], to: &[NodeId]) -> Checked {
        let before = self.members[&at].stored.get(at);
        let own_waits = self.members[&at].application.seen.get(at) < before;
        for sizes in sizes {
            let (id, payloads) = self.submit(at, sizes);
            self.step(at, Event::Command(Command::Broadcast { id, payloads }))?;
            self.check_refused_at_once(at)?;
        }
        self.run(&[to, &[at]].concat(), false)?;
        self.members[&at].application.check_answered(at)?;
        let sent = self.members[&at].stored.get(at);
        let delivered = self.members[&at].application.seen.get(at);
        require!(
            OWN,
            own_waits || delivered == sent,
            "{at} has delivered {delivered} of its {sent} messages"
        );
        self.note(OWN_WAITS, own_waits && sent > before);
        for peer in to.iter().filter(|_| sent > before) {
            self.check_caught_up(*peer, at, sent)?;
            let (member, newest) = (&self.members[peer], self.message(at, sent));
            let clock = newest.map(|id| &self.sent[id].clock).into_iter();
            let causes = clock.flat_map(Clock::iter).filter(|it| it.0 != at);
            let is_met = |(sender, number)| member.application.seen.get(sender) >= number;
            let waits = causes.map(is_met).take(2).eq([true, false]);
            self.note(WAITS_FOR_SECOND_CAUSE, waits);
        }
        Ok(())
    }

    /// Checks that `peer` has `count` messages of `sender`, and has acknowledged them, unless it may have no room.
    fn check_caught_up(&self, peer: NodeId, sender: NodeId, count: u64) -> Checked {
        let member = &self.members[&peer];
        let (messages, bytes) = size(&self.parcels(sender, 1..=count));
        let config = &member.config;
        let has_room = messages <= config.window_messages && bytes <= config.window_bytes;
        let stored = member.stored.get(sender);
        let acknowledged = self.members[&sender].application.acknowledged(peer);
        require!(
            PROMPT,
            !has_room || member.application.may_await_supply || acknowledged >= count,
            "{peer} has {stored} of {count} messages of {sender}, and has acknowledged {acknowledged}"
        );
        Ok(())
    }

    pub(super) fn exchange(&mut self, among: &[NodeId], loses_supplies: bool) -> Checked {
        for id in among {
            self.fire(*id, Timer::Repair)?;
            let application = &mut self.member(*id).application;
            application.consumed_is_durable();
            self.run(among, loses_supplies)?;
        }
        for id in among {
            self.member(*id).application.may_await_supply = loses_supplies;
        }
        Ok(())
    }

    pub(super) fn consume(&mut self, at: NodeId, except: u64) -> Checked {
        let (position, messages) = self.member(at).application.consume(except);
        self.consumed |= messages;
        self.step(at, Event::Command(Command::Consumed { position }))
    }

    pub(super) fn compact(&mut self, at: NodeId, deletes: bool) -> Checked {
        let member = self.member(at);
        let records = member.machine.compact(&member.config, None);
        for (index, last) in records.iter().enumerate() {
            let rest = member.machine.compact(&member.config, Some(last));
            require!(
                COMPACTION,
                rest == records[index + 1..],
                "{at} continues {records:?} after {last:?} with {rest:?}"
            );
        }
        if deletes {
            member.erase();
        }
        member.write(&records, false);
        if let Some(last) = member.log.last_mut() {
            last.outline = member.machine.outline();
        }
        member.application.consumed_is_durable();
        Ok(())
    }

    pub(super) fn heal(&mut self) -> Checked {
        let (ids, stored) = (self.ids(), self.stored());
        for _ in 0..HEALING_ROUNDS {
            ids.iter().try_for_each(|id| self.consume(*id, 0))?;
            self.exchange(&ids, false)?;
            if self.members.values().all(|it| it.is_done(&stored)) {
                break;
            }
        }
        for id in ids {
            let member = &self.members[&id];
            let (seen, stable) = (&member.application.seen, &member.stable);
            require!(
                HEALS,
                member.is_done(&stored),
                "of {stored:?}, {id} has delivered {seen:?} and recorded {stable:?} as stable"
            );
            let writes = member.log.len();
            let records = member.machine.compact(&member.config, None);
            let kept = Vec::from_iter(records.iter().flat_map(|record| &record.batches));
            require!(HEALS, kept.is_empty(), "{id} keeps {kept:?}");
            self.fire(id, Timer::Repair)?;
            let is_quiet = self.in_flight.is_empty() && self.members[&id].log.len() == writes;
            require!(
                HEALS,
                is_quiet,
                "{id} still writes, or sends {:?}",
                self.in_flight
            );
        }
        Ok(())
    }
}

impl Member {
    fn is_done(&self, stored: &Clock) -> bool {
        let mut peers = self.config.peers();
        let own = stored.get(self.config.id);
        self.application.seen == *stored
            && self.stable == *stored
            && self.application.is_consumed_durably()
            && peers.all(|peer| self.application.acknowledged(peer) >= own)
    }
}

/// A supply grows by one batch of each sender at a time, until it reaches a limit of a batch.
fn check_sizes(config: &Config, message: &Message<Parcel>) -> Checked {
    let batches = message.batches();
    let fits = |batch: &Arc<Batch<Parcel>>| fits_batch(config, size(&batch.payloads));
    require!(
        SIZES,
        batches.iter().all(fits),
        "a batch is too large in {message:?}"
    );
    let round = |batch: &Batch<Parcel>| {
        let earlier = |it: &&Arc<Batch<_>>| it.sender == batch.sender && it.first < batch.first;
        batches.iter().filter(earlier).count()
    };
    let last_round = batches.last().map_or(0, |batch| round(batch));
    let earlier = batches.iter().filter(|batch| round(batch) < last_round);
    let (messages, bytes) = size(earlier.flat_map(|batch| &batch.payloads));
    require!(
        SIZES,
        messages < config.batch_messages && bytes < config.batch_bytes,
        "{message:?} has too many batches"
    );
    Ok(())
}
