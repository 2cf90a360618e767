//! Steps that keep their meaning when earlier ones are removed.
//!
//! Removing a step changes the terms, indices and counters in later messages. So a delivery names its message by the
//! step that has sent it, and disappears with that step (Scott et al., "Minimizing Faulty Executions of Distributed
//! Systems", NSDI 2016).

use super::Goal;
use super::clocks::{Armed, Clocks, Deadline, TURN_MICROS};
use crate::search::replay::{Syncs, closest};
use crate::system::any::{AnyMachine, AnyProtocol};
use crate::system::pool::Parts;
use crate::system::record::{PathStep, describe};
use crate::system::step::{self, node_index};
use crate::text::line;
use crate::{Action, Cached, Effect, Envelope, Node, Protocol, Request, State, TraceStep, What};
use std::rc::Rc;

type AnyAction = Action<AnyMachine>;
type Message = Cached<Envelope<AnyMachine>>;

/// The id of the start of all nodes, as the origin of a message.
const START: usize = 0;
/// The most timeouts that the clocks add to the steps of a run or a file. A timer of zero ticks can fire for ever.
pub(super) const ADDED_TIMEOUTS_MAX: usize = 10_000;

/// An action, with the others that it needs or implies: losses before it on an ordered link, and syncs after it.
#[derive(Clone)]
pub(super) struct Step {
    /// The step's number in the original run.
    id: usize,
    pub(super) action: AnyAction,
    /// For a delivery, the id of the step that has sent the message.
    origin: usize,
    /// Whether the node's records become durable at once.
    pub(super) syncs: bool,
    /// The time in microseconds; 0 without clocks.
    pub(super) at: u64,
}

/// The system after a step.
struct Position {
    state: State<AnyProtocol>,
    /// The messages that have not arrived, oldest first, each with the id of the step that has sent it.
    flight: Vec<(Message, usize)>,
    /// The actions of the step, each with the state before it.
    path: Vec<PathStep<AnyProtocol>>,
    is_violated: bool,
    /// The armed timers; none without clocks.
    deadlines: Vec<Deadline>,
}

impl Position {
    /// The position at the beginning of the next step.
    fn next(&self) -> Self {
        Position {
            state: self.state.clone(),
            flight: self.flight.clone(),
            path: Vec::new(),
            is_violated: false,
            deadlines: self.deadlines.clone(),
        }
    }
}

/// Steps from the initial state, which end at the first violation.
pub(super) struct Walk {
    pub(super) steps: Vec<Step>,
    /// The position before each step, and after the last.
    positions: Vec<Rc<Position>>,
}

impl Walk {
    fn end(&self) -> &Position {
        &self.positions[self.steps.len()]
    }

    pub(super) fn is_violated(&self) -> bool {
        self.end().is_violated
    }

    fn push(&mut self, (step, position): (Step, Position)) {
        self.steps.push(step);
        self.positions.push(Rc::new(position));
    }

    pub(super) fn path(&self) -> Vec<PathStep<AnyProtocol>> {
        let steps = self.positions.iter().flat_map(|one| one.path.clone());
        steps.chain([(self.end().state.clone(), None)]).collect()
    }
}

/// Takes steps, and counts them.
pub(super) struct Walker<'a> {
    goal: &'a Goal,
    protocol: &'a AnyProtocol,
    parts: Parts<AnyProtocol>,
    pub(super) clocks: Option<&'a Clocks>,
    pub(super) steps_taken: usize,
    /// Whether a delivery takes a similar message of another step if its own was not sent.
    pub(super) substitutes: bool,
}

impl<'a> Walker<'a> {
    pub(super) fn new(goal: &'a Goal, clocks: Option<&'a Clocks>) -> Self {
        Walker {
            goal,
            protocol: goal.system.protocol(),
            parts: Parts::default(),
            clocks,
            steps_taken: 0,
            substitutes: false,
        }
    }

    /// The time of each action of `walk`; none without clocks.
    pub(super) fn times(&self, walk: &Walk) -> Vec<u64> {
        let steps = walk.steps.iter().zip(&walk.positions[1..]);
        let times = steps.flat_map(|(step, after)| after.path.iter().map(|_| step.at));
        times.filter(|_| self.clocks.is_some()).collect()
    }

    /// The walk without steps.
    fn start(&self) -> Walk {
        let (state, sent) = step::start(self.protocol, &self.parts);
        let start = Position {
            is_violated: self.goal.is_violated(&state),
            flight: Vec::from_iter(sent.into_iter().flatten().map(|one| (one, START))),
            path: Vec::new(),
            deadlines: self.first_deadlines(&state),
            state,
        };
        Walk {
            steps: Vec::new(),
            positions: vec![Rc::new(start)],
        }
    }

    /// The deadlines in the `initial` state. A state has no durations, so each node is started once more.
    fn first_deadlines(&self, initial: &State<AnyProtocol>) -> Vec<Deadline> {
        let Some(clocks) = self.clocks else {
            return Vec::new();
        };
        let mut deadlines = Vec::new();
        for node in 0..initial.nodes.len() {
            let (mut down, mut armed) = (initial.clone(), Armed::default());
            let durable = initial.nodes[node].durable_handle();
            down.nodes[node] = Cached::new(Node::Down { durable });
            let start = Action::Recover(node);
            step::take_turn(self.protocol, &self.parts, &down, &start, &mut armed);
            clocks.update(&mut deadlines, initial, node, armed, 0);
        }
        deadlines
    }

    /// Takes the steps of a run as far as they are possible. With `is_lenient`, a similar message stands for one that
    /// the model has not sent, such as a half of a split one.
    pub(super) fn follow(&mut self, steps: &[TraceStep], is_lenient: bool) -> Option<Walk> {
        let mut walk = self.start();
        for (id, step) in (START + 1..).zip(steps) {
            if walk.is_violated() {
                break;
            }
            let is_durable = |effect: &&Effect| matches!(effect, Effect::Durable(_));
            let records = step.effects.iter().filter(is_durable).count();
            let Some(step) = self.parse(walk.end(), id, step, is_lenient) else {
                continue;
            };
            let length_max = walk.steps.len() + ADDED_TIMEOUTS_MAX;
            if !self.wait(&mut walk, Some(&step.action), step.at, length_max) {
                break;
            }
            if matches!(step.action, Action::Sync(_)) {
                let records = if records == 0 { usize::MAX } else { records };
                self.sync(&mut walk, &step, records);
            } else if let Some(taken) = self.take(walk.end(), step) {
                walk.push(taken);
            }
        }
        walk.is_violated().then_some(walk)
    }

    /// Takes those steps of a file that are possible, each at its time. Also returns the index of the first that is not.
    pub(super) fn replay(&mut self, steps: &[(u64, &str)], syncs: Syncs) -> (Walk, Option<usize>) {
        let (mut walk, mut prevented) = (self.start(), None);
        let length_max = steps.len() + ADDED_TIMEOUTS_MAX;
        for (index, (at, text)) in steps.iter().enumerate() {
            if self
                .replay_step(&mut walk, *at, text, syncs, length_max)
                .is_none()
            {
                prevented.get_or_insert(index);
            }
        }
        // The code may now defer the last step's work to a timer of zero ticks.
        let end = steps.last().map_or(0, |(at, _)| *at);
        self.wait(
            &mut walk,
            None,
            end.saturating_add(TURN_MICROS + 1),
            length_max,
        );
        (walk, prevented)
    }

    /// Takes the action that is most like `text`; `None` if there is none at this time.
    fn replay_step(
        &mut self,
        walk: &mut Walk,
        at: u64,
        text: &str,
        syncs: Syncs,
        length_max: usize,
    ) -> Option<()> {
        self.wait(walk, None, at, length_max).then_some(())?;
        let mut offers = Vec::new();
        let system = &self.goal.system;
        system.unbounded_actions(&walk.end().state, &mut offers);
        let offers = offers.into_iter().map(|action| {
            let text = line(&describe(self.protocol, &action));
            (action, text)
        });
        let step = self.new_step(closest(text, offers.collect())?, at);
        let can_continue = self.wait(walk, Some(&step.action), at, length_max);
        (can_continue && self.is_in_time(walk.end(), &step)).then_some(())?;
        // A step that changes nothing has been taken.
        while let Some(taken) = self.take_alone(walk.end(), step.clone()) {
            walk.push(taken);
            let continues =
                syncs == Syncs::WholeStep && step.action.leaves_batches(&walk.end().state);
            if !continues || walk.is_violated() {
                break;
            }
        }
        Some(())
    }

    /// Fires the timers that the clocks require before the action `next` at this time. Returns false if the walk ends
    /// there, at the violation or because it would have more than `length_max` steps.
    fn wait(
        &mut self,
        walk: &mut Walk,
        next: Option<&AnyAction>,
        at: u64,
        length_max: usize,
    ) -> bool {
        while !walk.is_violated() && walk.steps.len() < length_max {
            let end = walk.end();
            let overdue = self
                .clocks
                .filter(|_| !end.state.nodes().any(Node::has_failed));
            let Some((timeout, due)) =
                overdue.and_then(|one| one.overdue(&end.deadlines, next, at))
            else {
                return true;
            };
            let now = walk.steps.last().map_or(0, |last| last.at);
            match self.take_alone(end, self.new_step(timeout, due.max(now))) {
                Some(taken) => walk.push(taken),
                None => break,
            }
        }
        false
    }

    /// A step that the original run does not have.
    fn new_step(&self, action: AnyAction, at: u64) -> Step {
        Step {
            id: usize::MAX - self.steps_taken,
            action,
            origin: START,
            syncs: false,
            at,
        }
    }

    fn is_in_time(&self, from: &Position, step: &Step) -> bool {
        let both = self.clocks.zip(step.action.node(self.protocol));
        both.is_none_or(|(clocks, node)| clocks.allow(&from.deadlines, node, &step.action, step.at))
    }

    /// Syncs the batches of a node's oldest unsynced step, until that step or this many records are durable.
    fn sync(&mut self, walk: &mut Walk, step: &Step, mut records: usize) -> Option<()> {
        let node = step.action.node(self.protocol)?;
        loop {
            let batch = walk.end().state.nodes[node].up()?.unsynced.front()?;
            records = records.saturating_sub(batch.len());
            walk.push(self.take(walk.end(), step.clone())?);
            let end = walk.end();
            if records == 0 || end.is_violated || !step.action.leaves_batches(&end.state) {
                return Some(());
            }
        }
    }

    /// Takes the first `kept` steps of `walk`, and then those of `rest` that are possible; `None` unless the violation
    /// occurs within `length_max` steps.
    pub(super) fn vary(
        &mut self,
        walk: &Walk,
        kept: usize,
        rest: Vec<Step>,
        length_max: usize,
    ) -> Option<Walk> {
        // A pool that lasted for all attempts would keep every state of them.
        self.parts = Parts::default();
        let mut varied = Walk {
            steps: walk.steps[..kept].to_vec(),
            positions: walk.positions[..=kept].to_vec(),
        };
        for step in rest {
            if !self.wait(&mut varied, Some(&step.action), step.at, length_max) {
                break;
            }
            if let Some(taken) = self.take(varied.end(), step) {
                varied.push(taken);
            }
        }
        varied.is_violated().then_some(varied)
    }

    fn parse(&self, at: &Position, id: usize, step: &TraceStep, is_lenient: bool) -> Option<Step> {
        let named = |name: &str| {
            let mut nodes = self.protocol.nodes().iter();
            nodes.position(|node| node.to_string() == name)
        };
        let (node, mut origin) = (named(&step.node)?, START);
        let to = self.protocol.nodes()[node];
        let action = match &step.what {
            What::Request { label, .. } => {
                let mut offers = self.requests(&at.state);
                offers.retain(|offer| offer.node == to);
                // A script may be at an earlier command here, because the model loses no request.
                let texts = offers.iter().map(|offer| format!("{:?}", offer.command));
                Action::Request(offers.swap_remove(most_similar(label, texts, Numbers::Count)?.0))
            }
            What::Deliver {
                from,
                message,
                sent_in,
                stays,
            } => {
                let link = (self.protocol.nodes()[named(from)?], to);
                let mut sent = self.on_link(at, link);
                if sent.iter().any(|(_, sender)| sender <= sent_in) {
                    sent.retain(|(_, sender)| sender <= sent_in);
                }
                let texts = sent.iter().map(|(one, _)| format!("{:?}", one.message));
                let (place, is_equal) = most_similar(message, texts, Numbers::Count)?;
                let envelope = (is_equal || is_lenient).then(|| sent[place].0.clone())?;
                origin = sent[place].1;
                // The model has only a few of equal messages, and the run may deliver more.
                let kept = at.state.network.iter().filter(|one| **one == envelope);
                let equal = sent.iter().filter(|(one, _)| *one == envelope);
                let is_last = kept.count() == 1 && equal.count() > self.protocol.copies();
                match *stays || is_last {
                    true => Action::Duplicate(envelope),
                    false => Action::Deliver(envelope),
                }
            }
            What::Timeout { timer } => {
                let mut timers = at.state.nodes[node].up()?.timers.iter();
                Action::Timeout(node, *timers.find(|one| format!("{one:?}") == *timer)?)
            }
            What::Sync => Action::Sync(node),
            What::Crash { .. } => Action::Crash(node),
            What::Recover => Action::Recover(node),
            What::LoseDisk => Action::LoseDisk(node),
            What::Lose { .. } | What::Readmit { .. } | What::Restore { .. } => return None,
        };
        Some(Step {
            id,
            action,
            origin,
            syncs: false,
            at: self.clocks.and_then(|_| step.micros()).unwrap_or(0),
        })
    }

    fn requests(&self, state: &State<AnyProtocol>) -> Vec<Request<AnyMachine>> {
        let mut requests = Vec::new();
        self.protocol.requests(state, &mut requests);
        requests
    }

    /// The messages on a link, the likeliest to arrive first. On an unordered link, old ones have probably been lost.
    fn on_link<'b>(
        &self,
        at: &'b Position,
        link: (quorate_machine::NodeId, quorate_machine::NodeId),
    ) -> Vec<&'b (Message, usize)> {
        let flight = at.flight.iter();
        let mut sent = Vec::from_iter(flight.filter(|(one, _)| (one.from, one.to) == link));
        if !self.protocol.is_ordered() {
            sent.reverse();
        }
        sent
    }

    /// The message in flight that stands for `wanted`, which the step `origin` has sent in an earlier walk.
    fn message(&self, at: &Position, wanted: &Message, origin: usize) -> Option<(Message, usize)> {
        let sent = self.on_link(at, (wanted.from, wanted.to));
        let mut own = sent.clone();
        own.retain(|(_, sender)| *sender == origin);
        let is_equal = |one: &&&(Message, usize)| *one.0 == **wanted;
        let similar = |all: &[&(Message, usize)]| match all {
            [] => None,
            [only] => Some((*only).clone()),
            _ => {
                let texts = all.iter().map(|(one, _)| format!("{:?}", one.message));
                let (place, _) =
                    most_similar(&format!("{:?}", wanted.message), texts, Numbers::Ignored)?;
                Some(all[place].clone())
            }
        };
        let equal = |all: &[&(Message, usize)]| all.iter().find(is_equal).map(|one| (*one).clone());
        equal(&own)
            .or_else(|| similar(&own))
            .or_else(|| equal(&sent))
            .or_else(|| self.substitutes.then(|| similar(&sent)).flatten())
    }

    /// `step` as it can be taken at `from`, and the position after it; `None` if it is impossible or changes nothing.
    fn take(&mut self, from: &Position, mut step: Step) -> Option<(Step, Position)> {
        let node = step.action.node(self.protocol)?;
        let (present, spent) = (&*from.state.nodes[node], from.state.spent);
        let is_possible = match (&mut step.action, present) {
            (Action::Request(request), Node::Up(_)) => {
                let offers = self.requests(&from.state);
                let is_own = |offer: &&Request<_>| {
                    (offer.client, offer.node) == (request.client, request.node)
                };
                if !offers.contains(request) {
                    *request = offers.iter().find(is_own)?.clone();
                }
                true
            }
            (Action::Deliver(message) | Action::Duplicate(message), Node::Up(_)) => {
                (*message, step.origin) = self.message(from, message, step.origin)?;
                from.state.network.contains(message)
            }
            (Action::Timeout(_, timer), Node::Up(up)) => up.timers.contains(timer),
            (Action::Sync(_), Node::Up(up)) => !up.unsynced.is_empty(),
            (Action::LoseDisk(_), _) => spent.lost_disks < self.protocol.lost_disks(),
            (Action::Crash(_), Node::Up(_)) => true,
            (Action::Recover(_), Node::Down { .. } | Node::Lost { .. }) => true,
            _ => false,
        };
        if !is_possible || !self.is_in_time(from, &step) || from.state.nodes().any(Node::has_failed)
        {
            return None;
        }
        let mut at = from.next();
        while let Some(action) = self.prerequisite(&at.state, &step.action) {
            self.act(&mut at, action, &step)?;
            if at.is_violated {
                return Some((step, at));
            }
        }
        self.act(&mut at, step.action.clone(), &step)?;
        let is_writing = |at: &Position| {
            let up = at.state.nodes[node].up();
            !at.is_violated && up.is_some_and(|up| !up.unsynced.is_empty())
        };
        // A machine may answer each sync with another write.
        for _ in 0..SYNCS_MAX {
            if step.syncs && is_writing(&at) {
                self.act(&mut at, Action::Sync(node), &step)?;
            }
        }
        Some((step, at))
    }

    /// Takes the action of `step`, which must be possible, and no other; `None` if it changes nothing.
    fn take_alone(&mut self, from: &Position, step: Step) -> Option<(Step, Position)> {
        let mut at = from.next();
        self.act(&mut at, step.action.clone(), &step)?;
        Some((step, at))
    }

    /// An action that must precede `action`: the loss of a message before it on its link, or a part of a restore.
    fn prerequisite(&self, state: &State<AnyProtocol>, action: &AnyAction) -> Option<AnyAction> {
        match action {
            Action::Deliver(message) | Action::Duplicate(message) if self.protocol.is_ordered() => {
                let mut network = state.network.iter();
                let first = network.find(|one| (one.from, one.to) == (message.from, message.to))?;
                (first != message).then(|| Action::Lose(first.clone()))
            }
            Action::Recover(node) if state.nodes[*node].is_lost() => {
                let mut offers = Vec::new();
                self.goal.system.unbounded_actions(state, &mut offers);
                offers.into_iter().find(|offer| match offer {
                    Action::Readmit { node: lost, .. } | Action::Restore { node: lost, .. } => {
                        lost == node
                    }
                    other => matches!(other, Action::Sync(_)),
                })
            }
            _ => None,
        }
    }

    /// Takes one action of `step`; `None` if it is impossible or changes nothing.
    fn act(&mut self, at: &mut Position, action: AnyAction, step: &Step) -> Option<()> {
        self.steps_taken += 1;
        let (mut next, sent) = match &action {
            Action::Lose(_) if !self.protocol.loses_messages() => return None,
            Action::Lose(message) => (step::lose(&at.state, message), Vec::new()),
            _ => {
                let mut armed = Armed::default();
                let outcome =
                    step::take_turn(self.protocol, &self.parts, &at.state, &action, &mut armed)?;
                let next = match step::apply(self.protocol, &at.state, &outcome) {
                    Some(next) => next,
                    // The state has no deadlines, so it misses that a timer is restarted.
                    None if self.clocks.is_some() && !armed.0.is_empty() => at.state.clone(),
                    None => return None,
                };
                if let Some(clocks) = self.clocks {
                    clocks.update(&mut at.deadlines, &next, outcome.node, armed, step.at);
                }
                (next, outcome.sent)
            }
        };
        if let Action::Deliver(gone) | Action::Lose(gone) = &action {
            let position = |origin: Option<usize>| {
                let mut flight = at.flight.iter();
                flight
                    .position(|(one, sender)| one == gone && origin.is_none_or(|id| id == *sender))
            };
            if let Some(place) = position(Some(step.origin)).or_else(|| position(None)) {
                at.flight.remove(place);
            }
        }
        let sent = sent.into_iter();
        let sent = sent.filter(|one| node_index(self.protocol, one.to).is_some());
        at.flight.extend(sent.map(|one| (one, step.id)));
        // A run can have more duplicates than a state counts.
        next.spent.duplications = next.spent.duplications.min(u8::MAX - 1);
        at.is_violated = self.goal.is_violated(&next);
        at.path
            .push((std::mem::replace(&mut at.state, next), Some(action)));
        Some(())
    }
}

/// The most syncs that one step implies.
const SYNCS_MAX: usize = 8;

/// Whether digits count in the comparison of two texts. After steps were removed, most numbers differ.
#[derive(Clone, Copy, PartialEq)]
enum Numbers {
    Count,
    Ignored,
}

/// The index of the first of `texts` that equals `wanted`, or else of the first that begins most like it; and whether it
/// is equal.
fn most_similar(
    wanted: &str,
    texts: impl Iterator<Item = String>,
    numbers: Numbers,
) -> Option<(usize, bool)> {
    let counts = |byte: &u8| numbers == Numbers::Count || !byte.is_ascii_digit();
    let mut best: Option<(usize, usize)> = None;
    for (place, text) in texts.enumerate() {
        if text == wanted {
            return Some((place, true));
        }
        let pairs = wanted
            .bytes()
            .filter(counts)
            .zip(text.bytes().filter(counts));
        let length = pairs.take_while(|(one, other)| one == other).count();
        if best.is_none_or(|(_, longest)| length > longest) {
            best = Some((place, length));
        }
    }
    best.map(|(place, _)| (place, false))
}
