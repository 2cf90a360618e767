//! The applications of a history, which record their commands and check every output.

use super::group::{Group, Parcel, fits_batch, size};
use super::promises::{
    Checked, FULL_IN_BYTES, LOST_NUMBER_REUSED, REPORTED_LOST, SKIPS_A_CAUSE, WAITS_FOR_ITSELF,
    require,
};
use quorate_broadcast::{Clock, Delivery, Output, Refusal};
use quorate_machine::NodeId;
use std::collections::{BTreeMap, VecDeque};
use std::ops::RangeInclusive;
use std::sync::Arc;

/// A set of messages, with one bit for each index in [`Group::sent`]. A history therefore has at most 128 messages.
pub(super) type Messages = u128;

pub(super) fn set_of<'a>(payloads: impl IntoIterator<Item = &'a Parcel>) -> Messages {
    payloads.into_iter().fold(0, |set, it| set | 1 << it.id)
}

pub(super) fn ids(set: Messages) -> Vec<usize> {
    (0..128).filter(|id| set >> id & 1 == 1).collect()
}

/// A message that an application has submitted.
#[derive(Clone)]
pub(super) struct Sent {
    pub(super) sender: NodeId,
    parcel: Parcel,
    /// The sequence number, or 0 unless the message was accepted.
    pub(super) number: u64,
    /// The messages that the sender's application had broadcast, received or skipped when the message was accepted.
    pub(super) causes: Messages,
    /// The message and its causes as a vector clock.
    pub(super) clock: Clock,
    /// The same, merged with the clocks of the sender's earlier messages. It is higher only if the sender has lost a former
    /// member's message in a recovery. A delivery may or may not count such a message.
    pub(super) highest_clock: Clock,
}

/// A broadcast command that is not answered yet.
#[derive(Clone)]
struct Open {
    id: u64,
    payloads: Vec<Parcel>,
    /// The refusal that the documentation demands. Its `waiting_for` is arbitrary.
    refusal: Option<Refusal>,
}

/// The state of an application, which survives the restarts of its member. A recovery with new positions replaces it.
#[derive(Clone, Default)]
pub(super) struct Application {
    /// The messages that a recovery has skipped. The application has them from a copy of another one's state.
    pub(super) skipped: Messages,
    /// The skipped and the delivered messages, as a set and as a vector clock.
    pub(super) known: Messages,
    pub(super) seen: Clock,
    /// The messages that were reported as lost to this application, or to any before this member copied records.
    pub(super) lost: Messages,
    /// The position before the first delivery.
    pub(super) base: u64,
    deliveries: Vec<Arc<Delivery<Parcel>>>,
    /// The number of deliveries that the running member has output or counts as consumed.
    output: usize,
    /// The number of deliveries that the running member must count as consumed, and that its log must.
    consumed: usize,
    durable: usize,
    /// The number of deliveries that the application has ever consumed.
    processed: usize,
    /// The highest position before the latest recovery, and the most messages that the group had at any recovery.
    pub(super) earlier: Option<(u64, u64)>,
    /// The number of own messages that the running member knows to be stable.
    stable: u64,
    /// The number of own messages that each peer has acknowledged to the running member.
    acknowledged: BTreeMap<NodeId, u64>,
    /// Whether a supply may have been lost, so that the member requests nothing before its next repair timer.
    pub(super) may_await_supply: bool,
    open: VecDeque<Open>,
}

fn messages_of(deliveries: &[Arc<Delivery<Parcel>>]) -> Messages {
    set_of(deliveries.iter().flat_map(|it| &it.batch.payloads))
}

impl Application {
    /// The position of the last delivered message.
    pub(super) fn position(&self) -> u64 {
        self.deliveries.last().map_or(self.base, |it| it.last())
    }

    /// The highest position that the application has ever received.
    pub(super) fn highest(&self) -> u64 {
        let earlier = self.earlier.map_or(0, |(highest, _)| highest);
        earlier.max(self.position())
    }

    /// The messages that the application has consumed or skipped.
    pub(super) fn finished(&self) -> Messages {
        self.skipped | messages_of(&self.deliveries[..self.processed])
    }

    /// Consumes all but the last `except` messages. Returns the position to report, and the consumed messages.
    pub(super) fn consume(&mut self, except: u64) -> (u64, Messages) {
        let position = self.position().saturating_sub(except);
        let count = self.deliveries.partition_point(|it| it.last() <= position);
        self.consumed = self.consumed.max(count);
        self.processed = self.processed.max(count);
        (position, messages_of(&self.deliveries[..count]))
    }

    pub(super) fn consumed_is_durable(&mut self) {
        self.durable = self.consumed;
    }

    pub(super) fn is_consumed_durably(&self) -> bool {
        self.durable == self.deliveries.len()
    }

    /// Allows the member to deliver consumed messages again, because damage may have covered their records.
    pub(super) fn forget_consumed(&mut self) {
        self.durable = 0;
    }

    /// Notes a start of the member `id`, which will deliver the messages after the position `consumed`.
    pub(super) fn restarted(&mut self, id: NodeId, stable: u64, consumed: u64) -> Checked {
        let count = self.deliveries.partition_point(|it| it.last() <= consumed);
        let (least, most) = (self.durable, self.consumed);
        require!(
            REDELIVERY,
            (least..=most).contains(&count),
            "{id} omits {count} deliveries, instead of {least} to {most}"
        );
        (self.output, self.consumed, self.durable) = (count, count, count);
        (self.stable, self.may_await_supply) = (stable, false);
        self.acknowledged.clear();
        Ok(())
    }

    pub(super) fn check_redelivered(&self, id: NodeId) -> Checked {
        let missing = &self.deliveries[self.output..];
        require!(REDELIVERY, missing.is_empty(), "{id} omits {missing:?}");
        Ok(())
    }

    pub(super) fn check_answered(&self, id: NodeId) -> Checked {
        let open = self.open.len();
        require!(ANSWERS, open == 0, "{id} has not answered {open} commands");
        Ok(())
    }

    pub(super) fn acknowledge(&mut self, peer: NodeId, count: u64) {
        self.acknowledged
            .insert(peer, count.max(self.acknowledged(peer)));
    }

    pub(super) fn acknowledged(&self, peer: NodeId) -> u64 {
        self.acknowledged.get(&peer).copied().unwrap_or(0)
    }
}

impl Group {
    /// The latest message that was accepted with this number.
    pub(super) fn message(&self, sender: NodeId, number: u64) -> Option<usize> {
        let mut sent = self.sent.iter();
        sent.rposition(|it| (it.sender, it.number) == (sender, number) && number > 0)
    }

    pub(super) fn parcels(&self, sender: NodeId, numbers: RangeInclusive<u64>) -> Vec<Parcel> {
        let ids = numbers.map_while(|number| self.message(sender, number));
        ids.map(|id| self.sent[id].parcel).collect()
    }

    /// The messages that `clock` counts.
    pub(super) fn counted(&self, clock: &Clock) -> Messages {
        let each = clock.iter();
        each.fold(0, |set, (sender, count)| {
            set | set_of(&self.parcels(sender, 1..=count))
        })
    }

    /// Records a command with payloads of these sizes, and returns its id and its payloads.
    pub(super) fn submit(&mut self, at: NodeId, sizes: &[u8]) -> (u64, Vec<Parcel>) {
        let numbered = (self.sent.len() as u8..).zip(sizes);
        let payloads = Vec::from_iter(numbered.map(|(id, &units)| Parcel { id, units }));
        let (id, refusal) = (self.sent.len() as u64, self.refusal(at, &payloads));
        self.sent.extend(payloads.iter().map(|parcel| Sent {
            sender: at,
            parcel: *parcel,
            number: 0,
            causes: 0,
            clock: Clock::new(),
            highest_clock: Clock::new(),
        }));
        self.member(at).application.open.push_back(Open {
            id,
            payloads: payloads.clone(),
            refusal,
        });
        (id, payloads)
    }

    fn refusal(&mut self, at: NodeId, payloads: &[Parcel]) -> Option<Refusal> {
        let member = &self.members[&at];
        let (config, application) = (&member.config, &member.application);
        if payloads.is_empty() {
            return Some(Refusal::Empty);
        }
        if !fits_batch(config, size(payloads)) {
            return Some(Refusal::TooLarge);
        }
        let consumed = messages_of(&application.deliveries[..application.consumed]);
        let stable = set_of(&self.parcels(at, 1..=application.stable));
        let done = stable & (consumed | application.skipped);
        let own = self.parcels(at, 1..=member.stored.get(at));
        let kept = own.iter().filter(|it| done >> it.id & 1 == 0);
        let queued = application.open.iter().flat_map(|open| &open.payloads);
        let (messages, bytes) = size(kept.chain(queued).chain(payloads));
        let is_full = (
            messages > config.window_messages,
            bytes > config.window_bytes,
        );
        self.note(FULL_IN_BYTES, is_full == (false, true));
        (is_full != (false, false)).then_some(Refusal::Full { waiting_for: at })
    }

    pub(super) fn check_refused_at_once(&self, at: NodeId) -> Checked {
        let last = self.members[&at].application.open.back();
        let due = last.and_then(|open| open.refusal);
        require!(REFUSALS, due.is_none(), "{at} does not answer {due:?}");
        Ok(())
    }

    pub(super) fn output(&mut self, at: NodeId, output: &Output<Parcel>) -> Checked {
        match output {
            Output::Accepted { id, first } => self.accepted(at, *id, *first),
            Output::Refused { id, refusal } => self.refused(at, *id, *refusal),
            Output::Delivered(delivery) => self.delivered(at, delivery),
            Output::Stable { sequence } => self.stable(at, *sequence),
            Output::Lost { sender, first } => self.reported_lost(at, *sender, *first),
        }
    }

    fn accepted(&mut self, at: NodeId, id: u64, first: u64) -> Checked {
        let open = self.member(at).application.open.pop_front();
        let payloads = open.filter(|open| open.id == id).map(|open| open.payloads);
        require!(ANSWERS, payloads.is_some(), "{at} accepts the command {id}");
        let holder = self
            .peers(at)
            .find(|it| self.members[it].stored.get(at) >= first);
        require!(NUMBERS, holder.is_none(), "{holder:?} has {at}#{first}");
        let earlier = self.message(at, first);
        self.note(
            LOST_NUMBER_REUSED,
            earlier.is_some_and(|id| self.lost >> id & 1 == 1),
        );
        for (number, parcel) in (first..).zip(payloads.unwrap_or_default()) {
            let application = &self.members[&at].application;
            let (mut causes, mut clock) = (application.known, application.seen.clone());
            clock.set(at, number);
            let mut highest = clock.clone();
            if let Some(previous) = self.message(at, number.saturating_sub(1)) {
                causes |= 1 << previous;
                highest.merge(&self.sent[previous].highest_clock);
            }
            let sent = &mut self.sent[usize::from(parcel.id)];
            (sent.number, sent.causes) = (number, causes);
            (sent.clock, sent.highest_clock) = (clock, highest);
        }
        Ok(())
    }

    fn refused(&mut self, at: NodeId, id: u64, refusal: Refusal) -> Checked {
        let open = self.member(at).application.open.pop_back();
        let due = open.filter(|open| open.id == id).map(|open| open.refusal);
        require!(ANSWERS, due.is_some(), "{at} refuses the command {id}");
        let (Refusal::Full { waiting_for }, Some(Refusal::Full { .. })) = (refusal, due.flatten())
        else {
            let is_due = due.flatten() == Some(refusal);
            require!(
                REFUSALS,
                is_due,
                "{at} answers {refusal:?}, not {:?}",
                due.flatten()
            );
            return Ok(());
        };
        let member = &self.members[&at];
        let application = &member.application;
        let has = |peer| application.acknowledged(peer).max(application.stable);
        let fewest = self.peers(at).map(has).min();
        let is_right = match fewest.filter(|fewest| *fewest < member.stored.get(at)) {
            Some(fewest) => self
                .peers(at)
                .any(|it| it == waiting_for && has(it) == fewest),
            None => waiting_for == at,
        };
        let acknowledged = &application.acknowledged;
        require!(
            WAITING_FOR,
            is_right,
            "{at} waits for {waiting_for}, with the acknowledgements {acknowledged:?}"
        );
        self.note(WAITS_FOR_ITSELF, waiting_for == at);
        Ok(())
    }

    fn delivered(&mut self, at: NodeId, delivery: &Arc<Delivery<Parcel>>) -> Checked {
        let member = self.member(at);
        let application = &mut member.application;
        application.output += 1;
        if let Some(earlier) = application.deliveries.get(application.output - 1) {
            let is_same = earlier.messages().eq(delivery.messages());
            require!(
                POSITIONS,
                is_same,
                "{at} repeats {earlier:?} as {delivery:?}"
            );
            return self.check_clocks(at, delivery);
        }
        let (payloads, last) = (&delivery.batch.payloads, application.position());
        let fits = fits_batch(&member.config, size(payloads));
        require!(SIZES, fits, "{at} delivers {delivery:?}");
        if let Some(next) = application
            .open
            .front()
            .filter(|_| delivery.batch.sender == at)
        {
            let fits = fits_batch(&member.config, size(payloads.iter().chain(&next.payloads)));
            require!(BATCHING, !fits, "{delivery:?} omits {:?}", next.payloads);
        }
        for (position, message) in (last + 1..).zip(delivery.messages()) {
            require!(
                POSITIONS,
                message.position == position,
                "{at} delivers {delivery:?} after @{last}"
            );
            let id = usize::from(message.payload.id);
            let is_accepted = self.message(message.sender, message.sequence) == Some(id);
            require!(ACCEPTED, is_accepted, "{at} delivers {delivery:?}");
            let causes = self.sent[id].causes;
            let application = &mut self.member(at).application;
            require!(
                ONCE,
                application.known >> id & 1 == 0,
                "{at} repeats {delivery:?}"
            );
            let missing = causes & !application.known & !application.lost;
            require!(
                CAUSAL,
                missing == 0,
                "{at} delivers {delivery:?} before the ids {:?}",
                ids(missing)
            );
            application.known |= 1 << id;
            application.seen.set(message.sender, message.sequence);
            let skipped = causes & application.skipped;
            self.note(SKIPS_A_CAUSE, skipped != 0);
        }
        let (end, application) = (
            last + payloads.len() as u64,
            &mut self.member(at).application,
        );
        require!(
            POSITIONS,
            delivery.last() == end,
            "{delivery:?} ends at @{}",
            delivery.last()
        );
        application.deliveries.push(delivery.clone());
        self.check_clocks(at, delivery)
    }

    fn check_clocks(&self, at: NodeId, delivery: &Delivery<Parcel>) -> Checked {
        let first = delivery.messages().take(1);
        let first = first.map(|message| (message, delivery.clock.clone()));
        let each = delivery
            .messages()
            .map(|it| (it, delivery.clock_of(it.sequence)));
        for (message, clock) in first.chain(each) {
            let sent = &self.sent[usize::from(message.payload.id)];
            let recorded = &sent.clock;
            require!(
                CLOCK,
                *recorded <= clock && clock <= sent.highest_clock,
                "{at} delivers {}#{} with the clock {clock:?}, not {recorded:?}",
                message.sender,
                message.sequence
            );
        }
        Ok(())
    }

    fn stable(&mut self, at: NodeId, sequence: u64) -> Checked {
        let mut members = self.members.iter();
        let lacking = members.find(|(_, member)| member.stored.get(at) < sequence);
        let lacking = lacking.map(|(id, _)| id);
        require!(
            STABLE,
            lacking.is_none(),
            "{lacking:?} lacks {at}#{sequence}"
        );
        let earlier = std::mem::replace(&mut self.member(at).application.stable, sequence);
        require!(
            STABLE,
            earlier < sequence,
            "{at} reports {sequence} after {earlier}"
        );
        Ok(())
    }

    pub(super) fn check_stable_is_reported(&self, at: NodeId) -> Checked {
        let application = &self.members[&at].application;
        let fewest = self
            .peers(at)
            .map(|peer| application.acknowledged(peer))
            .min();
        let (due, stable) = (fewest.unwrap_or(0), application.stable);
        require!(STABLE, stable >= due, "{at} has reported {stable} of {due}");
        Ok(())
    }

    fn reported_lost(&mut self, at: NodeId, sender: NodeId, first: u64) -> Checked {
        let stored = self.stored().get(sender);
        let lost = set_of(&self.parcels(sender, first..=u64::from(u8::MAX)));
        require!(
            LOST,
            first == stored + 1 && lost != 0 && !self.members.contains_key(&sender),
            "{at} reports {sender}#{first} as lost, and the members have {stored} of that sender"
        );
        self.lost |= lost;
        self.member(at).application.lost |= lost;
        self.note(REPORTED_LOST, true);
        Ok(())
    }
}
