//! The model's applications: their requests to causal broadcast, and the outputs that they receive.

use quorate_broadcast::Delivered;
use quorate_broadcast::invariants::{Misdelivery, delivery};

/// A violation in the outputs to an application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Wrong {
    Delivery(Misdelivery),
    /// A message that its sender never broadcast.
    Created,
    /// Two messages with one number.
    NumberReused,
}

/// A set of messages, by payload.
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

    fn is_subset(&self, of: &Payloads) -> bool {
        self.without(*of).next().is_none()
    }

    /// How many messages there are.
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

/// One application; crashes of its member do not touch it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Application {
    /// What it was told, by position: payloads.
    told: Vec<u8>,
    /// The same as a set, which properties read after every step.
    told_set: Payloads,
    /// The position before the first of them, and what existed before: of a member that has lost its disk.
    renewed: Option<(Option<u64>, Payloads)>,
    /// What it had been told when it broadcast each of its messages.
    causes: Vec<Payloads>,
    /// The payload of each of its numbers, as far as anybody was told.
    numbers: Vec<Option<u8>>,
    /// The number up to which it was told that everybody has its messages.
    stable: u64,
}

/// All applications, and the violations found in the outputs that they received.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Applications {
    each: Vec<Application>,
    wrong: Vec<Wrong>,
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

    /// How many messages this application has broadcast.
    pub(super) fn asked(&self, slot: usize) -> u8 {
        self.each[slot].causes.len() as u8
    }

    /// The messages delivered to the application at `slot`, by position.
    pub fn told(&self, slot: usize) -> &[u8] {
        &self.each[slot].told
    }

    pub(super) fn was_told(&self, slot: usize) -> bool {
        !self.each[slot].told.is_empty()
    }

    pub(super) fn ask(&mut self, slot: usize, messages: usize) {
        let application = &mut self.each[slot];
        let asked = application.causes.len() + messages;
        application.causes.resize(asked, application.told_set);
    }

    /// The member has refused the messages from the `nth` on. They are broadcast later, unless others were since.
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

    /// How many of this application's messages everybody has, as it was told.
    pub(super) fn told_stable(&self, slot: usize) -> u64 {
        self.each[slot].stable
    }

    /// The highest number of this application's messages that anybody was told of.
    pub(super) fn numbered(&self, slot: usize) -> u64 {
        self.each[slot].numbers.len() as u64
    }

    /// The member of this application has lost its disk, and of its own messages nobody has more than `heard`.
    pub(super) fn disk_lost(&mut self, slot: usize, heard: u64) {
        let named = self.each.iter().flat_map(|one| &one.numbers);
        let told = self.each.iter().flat_map(|one| &one.told);
        let existing: Payloads = named.flatten().chain(told).collect();
        // Some have neither number nor listener any more: earlier lost disks had them.
        let earlier = self.each.iter().filter_map(|one| one.renewed.as_ref());
        let existed = earlier.fold(existing, |all, (_, existed)| all.union(existed));
        let application = &mut self.each[slot];
        application.numbers.truncate(heard as usize);
        application.told.clear();
        application.told_set = Payloads::default();
        application.renewed = Some((None, existed));
    }

    /// Whether the member of this application has lost its disk before.
    pub(super) fn is_renewed(&self, slot: usize) -> bool {
        self.each[slot].renewed.is_some()
    }

    /// The position of the last message that this application was told of.
    pub(super) fn position(&self, slot: usize) -> u64 {
        let application = &self.each[slot];
        let before = application.renewed.and_then(|(before, _)| before);
        before.unwrap_or(0) + application.told.len() as u64
    }

    pub(super) fn accepted(&mut self, slot: usize, number: u64, payload: u8) {
        self.number(slot, number, payload);
    }

    fn number(&mut self, sender: usize, number: u64, payload: u8) {
        let numbers = &mut self.each[sender].numbers;
        let at = number as usize - 1;
        numbers.resize(numbers.len().max(at + 1), None);
        if *numbers[at].get_or_insert(payload) != payload {
            self.is_wrong(Wrong::NumberReused);
        }
    }

    /// `slot` is told of a message, whose payload is the so-and-so-many-eth of `owner`.
    pub(super) fn delivered(
        &mut self,
        slot: usize,
        message: &Delivered<'_, u8>,
        owner: Option<(usize, u8)>,
    ) {
        let (payload, sender) = (*message.payload, message.sender.0 as usize - 1);
        let Some((_, nth)) =
            owner.filter(|(owner, nth)| *owner == sender && *nth < self.asked(sender))
        else {
            return self.is_wrong(Wrong::Created);
        };
        self.number(sender, message.sequence, payload);
        let mut before = 0;
        let mut excused = Payloads::default();
        if let Some((first, existed)) = &mut self.each[slot].renewed {
            before = *first.get_or_insert(message.position - 1);
            excused = *existed;
        }
        let causes = self.each[sender].causes[usize::from(nth)].without(excused);
        // Payloads of one sender grow.
        let later = payload..payload - nth + self.asked(sender);
        let told = &mut self.each[slot].told;
        let at = (message.position - 1 - before) as usize;
        self.redelivered |= told.get(at) == Some(&payload);
        for violation in delivery(told, at, payload, causes, |other| later.contains(other)) {
            self.is_wrong(Wrong::Delivery(violation));
        }
        self.each[slot].told_set = self.each[slot].told.iter().collect();
    }

    fn is_wrong(&mut self, wrong: Wrong) {
        if !self.wrong.contains(&wrong) {
            self.wrong.push(wrong);
        }
    }

    pub(super) fn never(&self, wrong: Wrong) -> bool {
        !self.wrong.contains(&wrong)
    }

    /// Whether something was delivered again.
    pub(super) fn redelivered(&self) -> bool {
        self.redelivered
    }

    /// Whether two applications were told of two messages in different orders.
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

    /// Whether a message was caused by another of another sender.
    pub(super) fn has_answer(&self) -> bool {
        let answers = |application: &Application| {
            let own = application.numbers.iter().flatten().collect();
            let mut causes = application.causes.iter();
            causes.any(|causes| !causes.is_subset(&own))
        };
        self.each.iter().any(answers)
    }

    /// Whether every application was told everything that is known to be broadcast, but for those whose members have
    /// lost their disks: what all others have forgotten by then does not come back.
    pub(super) fn all_told(&self) -> bool {
        let numbers = self
            .each
            .iter()
            .flat_map(|application| &application.numbers);
        let known: Payloads = numbers.flatten().collect();
        let mut sets = self.sets().enumerate();
        sets.all(|(slot, told)| self.is_renewed(slot) || known.is_subset(&told))
    }

    /// What each application was told, as sets.
    pub(super) fn sets(&self) -> impl Iterator<Item = Payloads> {
        self.each.iter().map(|application| application.told_set)
    }
}
