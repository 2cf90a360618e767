//! The successors of a numbered state. [`Numbered::step`] follows [`step::apply`].

use super::inputs::Input;
use super::judge::Position;
use super::losses::Losses;
use super::numbers::{Entry, Id};
use super::parts::Message;
use super::{Inputs, Numbered, Slots, View};
use crate::system::any::AnyProtocol;
use crate::system::coverage::{Counter, ShapeId};
use crate::system::protocol::IN_FLIGHT;
use crate::system::record::PathStep;
use crate::system::step;
use std::borrow::Cow;
use std::sync::atomic::Ordering;

/// One of the inputs of a state, and one of the sets of messages that can be lost after it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Choice {
    pub(crate) input: usize,
    /// The position of the set; 0 if nothing is lost.
    pub(crate) losses: usize,
}

/// The receiver of the successors of a state.
pub(crate) trait Frontier {
    /// Whether the successors of this transient state have certainly been added before.
    fn is_repeated(&mut self, transient: &View<'_>) -> bool;
    /// Adds a successor, which is a witness if it is transient. `earlier` counts the choices of all earlier inputs.
    fn add(&mut self, choice: Choice, earlier: usize, next: &View<'_>);
}

/// The expansion of one state.
struct Expansion<'a, F> {
    numbered: &'a Numbered,
    open: Slots,
    frontier: &'a mut F,
    counter: Counter<'a>,
    /// The position of the current input, and the number of choices of those before it.
    input: usize,
    earlier: usize,
    /// The number of states, including repetitions and the first transient one of each step.
    generated: usize,
}

impl Numbered {
    /// Counts the steps of a state, and adds the states that the search must visit to `frontier`. Returns the number of
    /// generated states. `open` has the properties that are not decided yet.
    pub(crate) fn expand<'a>(
        &'a self,
        view: &View<'a>,
        inputs: &Inputs<'_>,
        open: Slots,
        frontier: &mut impl Frontier,
    ) -> usize {
        let tally = self.system.tally.as_ref().expect("a counting system");
        let mut expansion = Expansion {
            numbered: self,
            open,
            frontier,
            counter: tally.expand(),
            input: 0,
            earlier: 0,
            generated: 0,
        };
        self.count_withheld(view, inputs, &mut expansion.counter);
        let (live, mut next) = (self.live(view), self.scratch(view));
        for input in &inputs.list {
            if let Some(shape) = self.step(view, &live, *input, &mut next) {
                let losses = self.losses_after(&mut next, inputs.len());
                expansion.arrive(&mut next, shape, losses.as_deref());
                expansion.earlier += losses.map_or(1, |losses| losses.sets.len());
            }
            expansion.input += 1;
        }
        expansion.generated
    }

    /// The state that `choice` leads to, without counting a step; `None` if there is no such choice.
    pub(crate) fn chosen<'a>(
        &'a self,
        view: &View<'a>,
        inputs: &Inputs<'_>,
        choice: Choice,
    ) -> Option<View<'a>> {
        let (input, mut next) = (*inputs.list.get(choice.input)?, self.scratch(view));
        self.step(view, &self.live(view), input, &mut next)?;
        match self.losses_after(&mut next, inputs.len()) {
            Some(losses) if choice.losses < losses.sets.len() => {
                losses.choose(choice.losses, &mut next);
            }
            None if choice.losses == 0 => {}
            _ => return None,
        }
        Some(next)
    }

    /// The path that makes these choices from the initial state, with a step for each loss. `None` unless the plain
    /// [`System`](crate::System) offers each of its steps, and reaches the same states by them.
    pub(crate) fn path(
        &self,
        choices: impl Iterator<Item = Choice>,
    ) -> Option<Vec<PathStep<AnyProtocol>>> {
        let (mut view, mut path) = (self.initial()?, Vec::new());
        for choice in choices {
            let inputs = self.inputs(&view);
            let mut next = self.chosen(&view, &inputs, choice)?;
            let action = self.action(inputs.list[choice.input]);
            path.push((self.load(&view), Some(action)));
            // Nothing happens after a node has failed, so the path ends there.
            let lost = std::mem::take(&mut next.lost);
            let lost = if next.has_failed_node() { 0 } else { lost };
            for at in (0..u32::BITS).filter(|at| lost >> at & 1 == 1) {
                let loss = self.action(Input::Lose(next.messages[at as usize].id));
                path.push((self.load(&next), Some(loss)));
                next.lost |= 1 << at;
            }
            view = next.settled();
        }
        path.push((self.load(&view), None));
        // No step can be repeated once a step has changed an earlier state. The verdict reports that.
        let is_mutated = self.system.parts.is_mutated.load(Ordering::Relaxed);
        (is_mutated || self.system.is_path(&path)).then_some(path)
    }

    /// Room for the successors of `view`.
    fn scratch<'a>(&self, view: &View<'a>) -> View<'a> {
        View {
            nodes: view.nodes.clone(),
            messages: Vec::with_capacity(view.messages.len() + 2 * self.rules.nodes),
            ..*view
        }
    }

    /// The messages of `view` that survive a step which changes no disk.
    fn live<'a, 'b>(&self, view: &'b View<'a>) -> Cow<'b, [&'a Entry<Message>]> {
        let is_live = |sent: &&Entry<Message>| self.is_live(sent, view);
        match view.messages.iter().all(is_live) {
            true => Cow::Borrowed(&view.messages),
            false => view.messages.iter().copied().filter(is_live).collect(),
        }
    }

    #[inline]
    fn is_live(&self, sent: &Entry<Message>, view: &View<'_>) -> bool {
        (sent.facts.to).is_some_and(|to| !self.is_dead(sent, view.nodes[to]))
    }

    /// Makes `next` the state after `input`, and returns the shape of that step; `None` if nothing worth exploring changes.
    #[inline]
    fn step<'a>(
        &'a self,
        view: &View<'a>,
        live: &[&'a Entry<Message>],
        input: Input,
        next: &mut View<'a>,
    ) -> Option<ShapeId> {
        if let Input::Lose(id) = input {
            next.reset(view, &view.messages);
            next.remove(id);
            return Some(ShapeId::LOSS);
        }
        let turn = self.turn(view, input)?;
        let delivered = match input {
            Input::Deliver(id) if !self.rules.keeps_delivered => Some(id),
            _ => None,
        };
        let is_consumed = |id| self.rules.is_ordered || self.is_consumed(view, id);
        if turn.is_idle && !delivered.is_some_and(is_consumed) {
            return None;
        }
        let node = self.nodes.get(turn.node);
        next.reset(view, live);
        next.nodes[node.facts.index] = node;
        next.clients = self.clients.get(turn.clients);
        next.may_be_unbacked = turn.changes_disk || turn.sends_unbacked;
        if turn.changes_disk {
            let mut messages = std::mem::take(&mut next.messages);
            messages.clone_from(&view.messages);
            messages.retain(|sent| self.is_live(sent, next));
            next.messages = messages;
        }
        if turn.is_fault {
            let protocol = self.system.protocol();
            next.spent = step::spent_after(protocol, view.spent, &self.action(input));
        }
        if let Some(closed) = turn.closes {
            next.messages.retain(|sent| !closed.has(sent.facts.link));
        }
        if let Some(id) = delivered {
            next.remove(id);
        }
        for id in &turn.sent {
            self.send(&mut next.messages, self.messages.get(*id));
        }
        Some(turn.shape)
    }

    #[inline]
    fn send<'a>(&self, network: &mut Vec<&'a Entry<Message>>, sent: &'a Entry<Message>) {
        let order = |one: &Message| (one.facts.link, one.facts.hash);
        if self.rules.is_ordered {
            let position = network.partition_point(|other| other.facts.link <= sent.facts.link);
            return network.insert(position, sent);
        }
        let position = network.partition_point(|other| order(other) < order(sent));
        let equal = network[position..].iter();
        if equal.take_while(|other| **other == sent).count() < self.rules.copies {
            network.insert(position, sent);
        }
    }
}

impl<'a> View<'a> {
    /// Makes this a copy of `view` with these messages. `view` must satisfy all invariants.
    #[inline]
    fn reset(&mut self, view: &View<'a>, messages: &[&'a Entry<Message>]) {
        self.nodes.copy_from_slice(&view.nodes);
        self.messages.clear();
        self.messages.extend_from_slice(messages);
        (self.clients, self.spent, self.lost) = (view.clients, view.spent, 0);
        (self.is_transient, self.may_be_unbacked) = (false, false);
    }

    /// Removes the oldest message with this number, if there is one.
    #[inline]
    fn remove(&mut self, id: Id) {
        if let Some(position) = self.messages.iter().position(|sent| sent.id == id) {
            self.messages.remove(position);
        }
    }
}

impl<F: Frontier> Expansion<'_, F> {
    fn add(&mut self, losses: usize, next: &View<'_>) {
        let input = self.input;
        (self.frontier).add(Choice { input, losses }, self.earlier, next);
    }

    /// Counts the step to `next`, and returns the position of that state.
    #[inline]
    fn count(&mut self, next: &View<'_>, shape: ShapeId) -> Position {
        let position = self.numbered.position(next);
        match position.exceeded {
            Some(bound) => self.counter.cut(shape, bound),
            None => self.counter.taken(shape, next.spent, 1),
        }
        position
    }

    /// Adds the result of a step. A state beyond the bounds is visited only if it violates an invariant.
    #[inline]
    fn arrive(&mut self, next: &mut View<'_>, shape: ShapeId, losses: Option<&Losses>) {
        let position = self.count(next, shape);
        if position.exceeded.is_some() && !self.numbered.is_violating(next) {
            return;
        }
        self.generated += 1;
        match losses.filter(|_| position.exceeded.is_none()) {
            Some(losses) => self.lose(next, losses, !position.reads_network),
            None => self.add(0, next),
        }
    }

    /// Adds the states that remain of the transient state `next`.
    fn lose(&mut self, next: &mut View<'_>, losses: &Losses, is_always_within: bool) {
        let sufficient = losses.first_sufficient..losses.sets.len();
        let is_ordered = self.numbered.rules.is_ordered;
        self.counter.withhold(IN_FLIGHT, 1);
        self.counter.omitted_losses(is_ordered, &next.messages);
        if is_always_within {
            (self.counter).taken(ShapeId::LOSS, next.spent, sufficient.len());
            self.generated += sufficient.len();
            if self.frontier.is_repeated(next) {
                return;
            }
        }
        self.add_witnesses(next, losses, is_always_within);
        for at in sufficient {
            losses.choose(at, next);
            if !is_always_within {
                let is_cut = self.count(next, ShapeId::LOSS).exceeded.is_some();
                if is_cut && !self.numbered.is_violating(next) {
                    continue;
                }
                self.generated += 1;
            }
            self.add(at, next);
        }
    }

    fn add_witnesses(&mut self, next: &mut View<'_>, losses: &Losses, is_always_within: bool) {
        let numbered = self.numbered;
        for at in 0..losses.first_sufficient {
            losses.choose(at, next);
            if !is_always_within && numbered.position(next).exceeded.is_some() {
                if numbered.is_violating(next) {
                    self.add(at, next);
                }
                continue;
            }
            let judgement = numbered.judge_transient(next, self.open);
            if judgement.decided != 0 {
                self.add(at, next);
            } else if at == 0 && is_always_within && !judgement.reads_network {
                // The smaller networks have the same core, and none but these messages.
                return;
            }
        }
    }
}
