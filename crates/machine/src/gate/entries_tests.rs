//! Tests of outputs that do not wait for later entries.

use crate::inert::Inert;
use crate::{Effects, Gate, NodeId, Promise};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};

#[derive(Clone, Copy, Debug)]
enum Call {
    Persist,
    Entries {
        after: u64,
    },
    Send,
    Output,
    OutputUpTo(u64),
    EndStep,
    /// Ends the step, and makes the oldest batch durable.
    Sync,
}
use Call::*;

/// A gate beside a direct statement of its rule, which keeps every record and promise.
#[derive(Clone, Default)]
struct Compared {
    gate: Gate<Inert>,
    fx: Effects<Inert>,
    /// Each record's step, and the index after which its entries begin.
    records: Vec<(usize, Option<u64>)>,
    /// Each promise's call, with the number of records before it.
    promises: Vec<(Call, usize)>,
    steps: usize,
    durable: usize,
    released: Vec<u8>,
}

impl Compared {
    fn after(calls: &[Call]) -> Self {
        let mut compared = Compared::default();
        calls.iter().for_each(|call| compared.call(*call));
        compared
    }

    fn call(&mut self, call: Call) {
        let number = self.promises.len() as u8;
        match call {
            Persist => self.fx.persist(0),
            Entries { after } => self.fx.persist_entries(after, 0),
            Send => self.fx.send(NodeId(2), number),
            Output => self.fx.output(number),
            OutputUpTo(index) => self.fx.output_up_to(index, number),
            EndStep | Sync => {}
        }
        match call {
            Persist => self.records.push((self.steps, None)),
            Entries { after } => self.records.push((self.steps, Some(after))),
            Send | Output | OutputUpTo(_) => self.promises.push((call, self.records.len())),
            EndStep => self.end_step(false),
            Sync => self.end_step(true),
        }
    }

    fn end_step(&mut self, syncs: bool) {
        self.gate.absorb(&mut self.fx).for_each(drop);
        assert_eq!(self.fx, Effects::new());
        self.steps += 1;
        if let Some((step, _)) = self.records.get(self.durable).filter(|_| syncs) {
            let batch = self.records.iter().filter(|(other, _)| other == step);
            let records = batch.count();
            self.gate.synced(records as u64);
            self.durable += records;
        }
        self.gate.release_all(|promise| {
            let (Promise::Send { message: it, .. } | Promise::Output(it)) = promise;
            self.released.push(it);
        });
    }

    /// Whether a promise relies on a record that is not durable.
    fn is_unbacked(&self, (call, records_before): (Call, usize)) -> bool {
        let mut unsynced = self.records[..records_before].iter().skip(self.durable);
        unsynced.any(|(_, after)| match (call, after) {
            (OutputUpTo(index), Some(after)) => *after < index,
            _ => true,
        })
    }

    fn check_safety(&self, calls: &[Call]) {
        for is_message in [true, false] {
            let has_kind = |it: &usize| matches!(self.promises[*it].0, Send) == is_message;
            let released = self.released.iter().map(|it| usize::from(*it));
            let promised = (0..self.promises.len()).filter(has_kind);
            let mut pairs = released.filter(has_kind).zip(promised);
            assert!(pairs.all(|(one, other)| one == other), "order: {calls:?}");
        }
        let mut released = self.released.iter().map(|it| self.promises[*it as usize]);
        assert!(!released.any(|it| self.is_unbacked(it)), "early: {calls:?}");
        let waiting = self.gate.waiting().len();
        assert_eq!(self.released.len() + waiting, self.promises.len());
    }

    /// With one call in each step, the first waiting output must have a reason to wait.
    fn check_promptness(&self, calls: &[Call]) {
        let first = self.gate.waiting().find_map(|promise| match promise {
            Promise::Output(number) => Some(self.promises[*number as usize]),
            Promise::Send { .. } => None,
        });
        assert!(
            first.is_none_or(|it| self.is_unbacked(it)),
            "late: {calls:?}"
        );
    }
}

const CALLS: [Call; 8] = [
    Persist,
    Entries { after: 0 },
    Entries { after: 1 },
    Send,
    Output,
    OutputUpTo(0),
    OutputUpTo(1),
    Sync,
];

/// Visits every sequence of up to `depth` more choices, each of which may be several calls.
fn explore(
    from: &Compared,
    calls: &mut Vec<Call>,
    choices: &[Vec<Call>],
    depth: usize,
    check: fn(&Compared, &[Call]),
) {
    for choice in choices.iter().filter(|_| depth > 0) {
        let mut next = from.clone();
        choice.iter().for_each(|call| next.call(*call));
        calls.extend(choice);
        if matches!(calls.last(), Some(EndStep | Sync)) {
            check(&next, calls);
        }
        explore(&next, calls, choices, depth - 1, check);
        calls.truncate(calls.len() - choice.len());
    }
}

#[test]
fn no_promise_leaves_early_or_out_of_order() {
    let choices = Vec::from_iter(CALLS.into_iter().chain([EndStep]).map(|call| vec![call]));
    let mut calls = vec![Entries { after: 1 }, Send, EndStep];
    let start = Compared::after(&calls);
    explore(&start, &mut calls, &choices, 5, Compared::check_safety);
}

#[test]
fn an_output_waits_only_for_its_records_and_for_earlier_outputs() {
    let choices = CALLS.map(|call| vec![call, EndStep]);
    let check = |compared: &Compared, calls: &[Call]| {
        compared.check_safety(calls);
        compared.check_promptness(calls);
    };
    explore(&Compared::default(), &mut Vec::new(), &choices, 5, check);
}

#[test]
fn an_output_overtakes_the_acknowledgement_of_later_entries() {
    let first = [Entries { after: 0 }, Send, EndStep];
    let second = [Entries { after: 1 }, Send, OutputUpTo(1), OutputUpTo(2)];
    let mut compared = Compared::after(&[&first[..], &second].concat());
    compared.call(Sync);
    assert_eq!(compared.released, [0, 2]);
    compared.call(Sync);
    assert_eq!(compared.released, [0, 2, 1, 3]);
}

#[test]
fn gates_differ_by_their_unsynced_entries_and_by_no_others() {
    let gate = |calls: &[Call]| Compared::after(calls).gate;
    let hash = |gate: &Gate<Inert>| BuildHasherDefault::<DefaultHasher>::default().hash_one(gate);
    let one = gate(&[Entries { after: 1 }, EndStep]);
    for other in [Persist, Entries { after: 2 }] {
        assert_ne!(gate(&[other, EndStep]), one);
        assert_ne!(hash(&gate(&[other, EndStep])), hash(&one));
    }
    for durable in [Persist, Entries { after: 0 }, Entries { after: 2 }] {
        let same = gate(&[durable, EndStep, Entries { after: 1 }, Sync]);
        assert_eq!((&same, hash(&same)), (&one, hash(&one)));
    }
    assert_eq!(gate(&[Entries { after: 1 }, Sync]), Gate::new());
}

/// The number of promises that are due at once if `wrap` takes over a later entry and an output about an earlier one.
fn due_when_wrapped(wrap: fn(&mut Effects<Inert>, &mut Effects<Inert>)) -> usize {
    let (mut inner, mut outer, mut gate) = (Effects::new(), Effects::new(), Gate::new());
    inner.persist_entries(1, 0);
    inner.send(NodeId(2), 0);
    inner.output_up_to(1, 0);
    wrap(&mut outer, &mut inner);
    assert_eq!(inner, Effects::new());
    gate.absorb(&mut outer).for_each(drop);
    std::iter::from_fn(|| gate.release()).count()
}

#[test]
fn a_transparently_enclosed_output_waits_only_for_the_records_of_the_wrapper() {
    let after_a_message = due_when_wrapped(|outer, inner| {
        outer.send(NodeId(3), 0);
        outer.enclose_transparently(inner, |r| r, |m| m, |t| t, |o| o);
    });
    assert_eq!(after_a_message, 2);
    let after_a_record = due_when_wrapped(|outer, inner| {
        outer.persist(0);
        outer.enclose_transparently(inner, |r| r, |m| m, |t| t, |o| o);
    });
    assert_eq!(after_a_record, 0);
}

#[test]
fn an_enclosed_output_waits_for_all_records() {
    let due = due_when_wrapped(|outer, inner| outer.enclose(inner, |r| r, |m| m, |t| t, |o| o));
    assert_eq!(due, 0);
}

#[test]
fn the_entries_of_an_embedded_part_are_ordinary_records() {
    let due = due_when_wrapped(|outer, part| {
        outer.embed(part, |r| r, |m| m, |t| t, drop);
        outer.output_up_to(0, 0);
    });
    assert_eq!(due, 0);
}
