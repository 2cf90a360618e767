//! The model's applications: their requests to causal broadcast, and the outputs that they receive.

use quorate_broadcast::invariants::{Misdelivery, delivery};
use quorate_broadcast::{Clock, Delivered};
use quorate_machine::NodeId;

/// A violation of the protocol's guarantees, found in the outputs that an application received.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Violation {
    Delivery(Misdelivery),
    /// A message was delivered that its sender never broadcast.
    Created,
    /// Two messages of one sender have the same sequence number.
    NumberReused,
    /// A message was delivered with a vector clock that differs from its causes.
    WrongClock,
    /// A message was reported as lost, although this model has no former members.
    ReportedLost,
}

/// A set of messages. Each message of the model has a unique one-byte payload, so the set has one bit per payload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Payloads([u64; 4]);

impl Payloads {
    fn with(mut self, payloads: &[u8]) -> Self {
        for payload in payloads {
            self.0[usize::from(payload / 64)] |= 1 << (payload % 64);
        }
        self
    }

    fn union(mut self, other: &Payloads) -> Self {
        for (one, other) in self.0.iter_mut().zip(other.0) {
            *one |= other;
        }
        self
    }

    /// The payloads that are not in `other`.
    fn without(self, other: Self) -> impl Iterator<Item = u8> {
        let mut words: [u64; 4] = std::array::from_fn(|at| self.0[at] & !other.0[at]);
        std::iter::from_fn(move || {
            let (at, word) = (0..).zip(&mut words).find(|(_, word)| **word != 0)?;
            let bit = word.trailing_zeros() as u8;
            *word &= *word - 1;
            Some(at * 64 + bit)
        })
    }

    fn contains(&self, payload: u8) -> bool {
        self.0[usize::from(payload / 64)] >> (payload % 64) & 1 == 1
    }

    fn is_subset(&self, of: &Payloads) -> bool {
        self.without(*of).next().is_none()
    }

    pub(super) fn len(&self) -> u32 {
        self.0.iter().map(|part| part.count_ones()).sum()
    }
}

impl<'a> FromIterator<&'a u8> for Payloads {
    fn from_iter<I: IntoIterator<Item = &'a u8>>(payloads: I) -> Self {
        let payloads = payloads.into_iter();
        payloads.fold(Payloads::default(), |set, payload| {
            set.with(std::slice::from_ref(payload))
        })
    }
}

/// The state of one application, which survives the crashes of its member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Application {
    /// The payloads of the delivered messages, in the order of delivery.
    told: Vec<u8>,
    /// The payloads of `told` as a set. It is cached because properties read it after every step.
    told_set: Payloads,
    /// `Some((offset, existed))` if the member has lost its disk.
    ///
    /// `offset` is the delivery position just before the member's first delivery after the loss, or `None` until that
    /// delivery. `existed` has the messages that any member had accepted or delivered before the loss. The restored
    /// member may skip the messages in `existed`, so they are never reported as missing causes.
    renewed: Option<(Option<u64>, Payloads)>,
    /// The causes of each message that this application has broadcast: the messages that the application had received
    /// before that broadcast.
    causes: Vec<Payloads>,
    /// The payloads of this member's messages, in the order of their sequence numbers. An entry is `None` until some
    /// application is notified that the message was accepted or delivered.
    numbers: Vec<Option<u8>>,
    /// The payloads of `numbers` as a set, which is cached like `told_set`.
    numbered: Payloads,
    /// The vector clocks with which this member's messages were first delivered, in the order of their sequence numbers.
    /// Each has one count for each member. All counts are 0 until the message is delivered.
    clocks: Vec<u8>,
    /// The highest sequence number that was reported to this application as stable.
    stable: u64,
}

/// All applications, and the violations found in the outputs that they received.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Applications {
    each: Vec<Application>,
    wrong: Vec<Violation>,
    redelivered: bool,
}

impl Applications {
    pub(super) fn new(members: usize) -> Self {
        Applications {
            each: vec![Application::default(); members],
            wrong: Vec::new(),
            redelivered: false,
        }
    }

    /// The number of messages that the application at `slot` has broadcast.
    pub(super) fn broadcast_count(&self, slot: usize) -> u8 {
        self.each[slot].causes.len() as u8
    }

    /// The payloads that were delivered to the application at `slot`, in the order of delivery.
    pub fn told(&self, slot: usize) -> &[u8] {
        &self.each[slot].told
    }

    pub(super) fn has_deliveries(&self, slot: usize) -> bool {
        !self.each[slot].told.is_empty()
    }

    pub(super) fn record_broadcast(&mut self, slot: usize, messages: usize) {
        let application = &mut self.each[slot];
        let asked = application.causes.len() + messages;
        application.causes.resize(asked, application.told_set);
    }

    /// Removes a refused broadcast request from the history, so that the application can submit the same payloads again.
    /// Does nothing if the application has made another request since. `messages` is the number of messages in the
    /// refused request, and `nth` is the number of messages submitted before it.
    pub(super) fn refused(&mut self, slot: usize, nth: u8, messages: usize) {
        let causes = &mut self.each[slot].causes;
        if usize::from(nth) + messages == causes.len() {
            causes.truncate(nth.into());
        }
    }

    pub(super) fn stable(&mut self, slot: usize, sequence: u64) {
        let stable = &mut self.each[slot].stable;
        *stable = sequence.max(*stable);
    }

    /// The highest sequence number that was reported as stable to the application at `slot`.
    pub(super) fn reported_stable(&self, slot: usize) -> u64 {
        self.each[slot].stable
    }

    /// The highest sequence number that the member at index `slot` is known to have used. A number becomes known when its
    /// message is accepted, or is delivered to any application.
    pub(super) fn highest_number(&self, slot: usize) -> u64 {
        self.each[slot].numbers.len() as u64
    }

    /// Records that the member at index `slot` has lost its disk. Other members have copies of its first `surviving`
    /// broadcast messages. Its later messages are lost, so the member may reuse their sequence numbers.
    pub(super) fn disk_lost(&mut self, slot: usize, surviving: u64) {
        let named = self.each.iter().flat_map(|one| &one.numbers);
        let told = self.each.iter().flat_map(|one| &one.told);
        let existing: Payloads = named.flatten().chain(told).collect();
        // Collect in `existed` every message that was ever accepted or delivered. A disk loss erases a part of
        // an application's history, so also include the messages that were saved at earlier losses.
        let earlier = self.each.iter().filter_map(|one| one.renewed.as_ref());
        let existed = earlier.fold(existing, |all, (_, existed)| all.union(existed));
        let members = self.each.len();
        let application = &mut self.each[slot];
        application.numbers.truncate(surviving as usize);
        application.numbered = application.numbers.iter().flatten().collect();
        application.clocks.truncate(surviving as usize * members);
        application.told.clear();
        application.told_set = Payloads::default();
        application.renewed = Some((None, existed));
    }

    /// Whether the member at `slot` has ever lost its disk.
    pub(super) fn has_lost_disk(&self, slot: usize) -> bool {
        self.each[slot].renewed.is_some()
    }

    /// The position of the last message that was delivered to the application at `slot`.
    pub(super) fn position(&self, slot: usize) -> u64 {
        let application = &self.each[slot];
        let before = application.renewed.and_then(|(before, _)| before);
        before.unwrap_or(0) + application.told.len() as u64
    }

    pub(super) fn accepted(&mut self, slot: usize, number: u64, payload: u8) {
        self.record_number(slot, number, payload);
    }

    fn record_number(&mut self, sender: usize, number: u64, payload: u8) {
        let numbers = &mut self.each[sender].numbers;
        let at = number as usize - 1;
        numbers.resize(numbers.len().max(at + 1), None);
        if *numbers[at].get_or_insert(payload) != payload {
            return self.record_violation(Violation::NumberReused);
        }
        self.each[sender].numbered = self.each[sender].numbered.with(&[payload]);
    }

    /// Checks and records the delivery of `message` to the application at `slot`.
    ///
    /// Each payload is assigned to one application. `owner` is that application's slot and the payload's index among its
    /// messages, or `None` if no application has this payload.
    pub(super) fn delivered(
        &mut self,
        slot: usize,
        message: &Delivered<'_, u8>,
        owner: Option<(usize, u8)>,
    ) {
        let (payload, sender) = (*message.payload, message.sender.0 as usize - 1);
        let Some((_, nth)) =
            owner.filter(|(owner, nth)| *owner == sender && *nth < self.broadcast_count(sender))
        else {
            return self.record_violation(Violation::Created);
        };
        self.record_number(sender, message.sequence, payload);
        let mut before = 0;
        let mut excused = Payloads::default();
        if let Some((first, existed)) = &mut self.each[slot].renewed {
            before = *first.get_or_insert(message.position - 1);
            excused = *existed;
        }
        // Only the causes that were not delivered matter, and the set finds them faster than `delivery` would.
        let met = excused.union(&self.each[slot].told_set);
        let causes = self.each[sender].causes[usize::from(nth)].without(met);
        // `later` has the payloads of this message and of all later messages of its sender. They form a range, because
        // each application uses consecutive numbers as payloads.
        let later = payload..payload - nth + self.broadcast_count(sender);
        let told = &mut self.each[slot].told;
        let at = (message.position - 1 - before) as usize;
        self.redelivered |= told.get(at) == Some(&payload);
        for violation in delivery(told, at, payload, causes, |other| later.contains(other)) {
            self.record_violation(Violation::Delivery(violation));
        }
        let application = &mut self.each[slot];
        let last = application.told.last().copied();
        application.told_set = application.told_set.with(last.as_slice());
    }

    /// Checks the vector clock of a `message` that was just [delivered](Self::delivered) to the application at `slot`. The
    /// message is the `nth` that its sender's application has submitted.
    ///
    /// At its sender, the clock must count exactly the messages that the application has received up to this one. Every
    /// other delivery must have the same clock.
    pub(super) fn check_clock(
        &mut self,
        slot: usize,
        message: &Delivered<'_, u8>,
        nth: u8,
        clock: &Clock,
    ) {
        let (sender, members) = (message.sender.0 as usize - 1, self.each.len());
        let counts = (1..=members as u32).map(|id| clock.get(NodeId(id)).min(255) as u8);
        let counts = Vec::from_iter(counts);
        let start = (message.sequence as usize - 1) * members;
        let clocks = &mut self.each[sender].clocks;
        clocks.resize(clocks.len().max(start + members), 0);
        let first = &mut clocks[start..start + members];
        let is_right = if first[sender] > 0 {
            first == counts
        } else {
            first.copy_from_slice(&counts);
            slot != sender || self.counts_causes(slot, *message.payload, nth, &counts)
        };
        if !is_right {
            self.record_violation(Violation::WrongClock);
        }
    }

    /// Whether `counts` is the right clock for `payload`, the `nth` message of the application at `slot`.
    ///
    /// After a lost disk, the application does not know which messages its member has skipped or reordered. The messages
    /// that it had received before its request are then only a lower bound. The module `histories` checks the exact clock.
    fn counts_causes(&self, slot: usize, payload: u8, nth: u8, counts: &[u8]) -> bool {
        let application = &self.each[slot];
        let mut causes = Payloads::default().with(&[payload]);
        if let Some((_, existed)) = application.renewed {
            let requested = application.causes.get(usize::from(nth)).copied();
            causes = causes.with(&Vec::from_iter(
                requested.unwrap_or_default().without(existed),
            ));
        } else {
            let earlier = application.told.iter().take_while(|it| **it != payload);
            causes = causes.union(&earlier.collect());
        }
        self.each.iter().zip(counts).all(|(member, count)| {
            let mut numbers = member.numbers.iter();
            let last = numbers.rposition(|it| it.is_some_and(|it| causes.contains(it)));
            let (last, count) = (last.map_or(0, |at| at + 1), usize::from(*count));
            count == last || (application.renewed.is_some() && count > last)
        })
    }

    pub(super) fn record_violation(&mut self, wrong: Violation) {
        if !self.wrong.contains(&wrong) {
            self.wrong.push(wrong);
        }
    }

    pub(super) fn is_free_of(&self, wrong: Violation) -> bool {
        !self.wrong.contains(&wrong)
    }

    /// Whether any message was delivered again at the same position.
    pub(super) fn redelivered(&self) -> bool {
        self.redelivered
    }

    /// Whether two applications received two messages in different orders.
    pub(super) fn orders_differ(&self) -> bool {
        let mut all = self.each.iter();
        all.clone().any(|one| {
            let place = |payload: &u8| one.told.iter().position(|told| told == payload);
            all.any(|other| {
                let places: Vec<usize> = other.told.iter().filter_map(place).collect();
                !places.is_sorted()
            })
        })
    }

    /// Whether any application has broadcast a message after receiving a message from another member.
    pub(super) fn has_answer(&self) -> bool {
        let answers = |application: &Application| {
            let mut causes = application.causes.iter();
            causes.any(|causes| !causes.is_subset(&application.numbered))
        };
        self.each.iter().any(answers)
    }

    /// Whether all applications have received every message that any member has accepted or delivered. The check skips
    /// members that have lost their disks, because they cannot fetch messages that all peers have discarded.
    pub(super) fn all_delivered(&self) -> bool {
        let each = self.each.iter();
        let known = each.fold(Payloads::default(), |all, one| all.union(&one.numbered));
        let mut sets = self.delivered_sets().enumerate();
        sets.all(|(slot, told)| self.has_lost_disk(slot) || known.is_subset(&told))
    }

    /// For each application, the set of messages that were delivered to it.
    pub(super) fn delivered_sets(&self) -> impl Iterator<Item = Payloads> {
        self.each.iter().map(|application| application.told_set)
    }
}
