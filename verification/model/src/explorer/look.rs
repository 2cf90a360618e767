//! A state as the explorer shows it: the fields of each node, and the steps that may come next.

use crate::search::state_text::Judged;
use crate::system::record::describe;
use crate::system::state::{Node, State};
use crate::system::step::{Action, node_index};
use crate::text::{Field, Spelling, fields, line};
use crate::{Protocol, System};
use serde::Serialize;
use stateright::Model;
use std::mem::discriminant;

/// The data from which the page displays a state.
#[derive(Default, Serialize)]
pub(crate) struct Look {
    pub(crate) nodes: Vec<NodeLook>,
    pub(crate) clients: String,
    /// The steps that may come next, except for faults.
    pub(crate) choices: Vec<Choice>,
    /// The bounds that keep clients from further requests, with their limits.
    pub(crate) exhausted: Vec<String>,
    pub(crate) properties: Vec<Judged>,
}

/// A node, or another named part of a state.
#[derive(Default, Serialize)]
pub(crate) struct NodeLook {
    pub(crate) name: String,
    pub(crate) line: String,
    /// The debug output of a plain model's state.
    pub(crate) details: String,
    /// The columns of the machine; for a node that is down, of the machine that it would recover.
    pub(crate) columns: Option<Field>,
    /// Every field of the machine, the timers and the disk.
    pub(crate) all: Option<Field>,
    pub(crate) is_down: bool,
    /// The number of records that are not durable yet.
    pub(crate) unsynced: usize,
    pub(crate) faults: Vec<Fault>,
}

/// A step that may come next; for every message in flight there is one.
#[derive(Default, Serialize)]
pub(crate) struct Choice {
    /// The step, as a [`Counterexample`](crate::Counterexample) has it.
    pub(crate) step: String,
    /// The step in the protocol's [spelling](Protocol::spellings), if that differs.
    pub(crate) text: Option<String>,
    /// Whether the step is a request that its client has made before.
    pub(crate) is_repeated: bool,
    /// Why it cannot be taken.
    pub(crate) not: Option<String>,
    /// The bound that keeps a search from taking it.
    pub(crate) bound: Option<String>,
    /// The faults that may happen to the message instead of its delivery.
    pub(crate) faults: Vec<Fault>,
}

/// A fault of a node or of the network.
#[derive(Serialize)]
pub(crate) struct Fault {
    pub(crate) name: &'static str,
    /// The step, as a [`Counterexample`](crate::Counterexample) has it.
    pub(crate) step: String,
    /// The bound that keeps a search from injecting it.
    pub(crate) bound: Option<String>,
}

impl NodeLook {
    /// A part of a state that has only a name and a value.
    pub(crate) fn part(name: &str, line: &str) -> Self {
        NodeLook {
            name: name.to_owned(),
            line: line.to_owned(),
            ..NodeLook::default()
        }
    }
}

impl Look {
    /// Applies `spelling` to all displayed texts. Each step also keeps its original text, which links contain.
    pub(crate) fn spelled(mut self, spelling: &Spelling) -> Self {
        let spell = |text: &str| spelling.of(text);
        for node in &mut self.nodes {
            node.line = spell(&node.line);
            let tables = node.columns.iter_mut().chain(&mut node.all);
            tables.for_each(|fields| fields.rewrite(&spell));
        }
        for choice in &mut self.choices {
            choice.text = Some(spell(&choice.step)).filter(|text| *text != choice.step);
        }
        self.clients = spell(&self.clients);
        self
    }
}

impl<P: Protocol> System<P> {
    pub(crate) fn look(&self, state: &State<P>) -> Look {
        let protocol = self.protocol();
        let nodes = protocol.nodes().iter().enumerate().map(|(index, id)| {
            let mut node = NodeLook::part(&id.to_string(), &self.line(index, state));
            self.add_fields(&mut node, index, state);
            node.faults = self.node_faults(index, state);
            node
        });
        let exhausted = protocol.exhausted(state).into_iter();
        Look {
            nodes: nodes.collect(),
            clients: protocol.display_clients(state.clients()),
            choices: self.choices(state),
            exhausted: exhausted.map(|name| self.bound(name)).collect(),
            properties: self.judged(state),
        }
    }

    fn add_fields(&self, look: &mut NodeLook, index: usize, state: &State<P>) {
        let node = &*state.nodes[index];
        let mut all = Vec::new();
        if let Some(up) = node.up() {
            let records = Vec::from_iter(up.unsynced.iter().flatten());
            look.unsynced = records.len();
            all.push(Field::of("machine", &format!("{:?}", up.machine)));
            all.push(Field::new("armed timers", &format!("{:?}", up.timers)));
            all.push(Field::of("unsynced records", &format!("{records:?}")));
        }
        all.push(Field::of("disk", &format!("{:?}", node.durable())));
        look.all = Some(Field::list("", all));
        look.is_down = matches!(node, Node::Down { .. });
        let recovered = look.is_down.then(|| self.recovered(index, state)).flatten();
        let machine = node.machine().or(recovered.as_ref());
        look.columns = machine.map(|machine| self.columns(machine));
    }

    fn columns(&self, machine: &P::Machine) -> Field {
        let protocol = self.protocol();
        let (own, line) = (protocol.columns(machine), protocol.display_machine(machine));
        let debug = format!("{machine:?}");
        let columns = match own.is_empty() {
            false => Field::list("", own),
            // The default line omits empty fields, which have columns too.
            true if line == fields(&debug) => Field::machine(&debug),
            true => Field::machine(&line),
        };
        match protocol.application(machine) {
            Some(state) => columns.after(Field::of("(application)", &state)),
            None => columns,
        }
    }

    /// Every step except faults, regardless of the bounds. The steps of a normal run come first, and timers last.
    fn choices(&self, state: &State<P>) -> Vec<Choice> {
        let mut actions = Vec::new();
        self.unbounded_actions(state, &mut actions);
        if actions.is_empty() {
            return Vec::new();
        }
        // A message to a node that is down has no action, but the page lists it too.
        actions.retain(|action| !matches!(action, Action::Deliver(_)));
        actions.extend(state.network.iter().cloned().map(Action::Deliver));
        let order = |action: &Action<P::Machine>| match action {
            Action::Sync(_) => Some(0),
            Action::Deliver(_) => Some(1),
            Action::Request(_) => Some(2),
            Action::Recover(_) | Action::Readmit { .. } | Action::Restore { .. } => Some(3),
            Action::Timeout(..) => Some(4),
            Action::Duplicate(_) | Action::Lose(_) | Action::Crash(_) | Action::LoseDisk(_) => None,
        };
        actions.retain(|action| order(action).is_some());
        actions.sort_by_key(order);
        // On an ordered link, a message waits for the one before it, even if the two are equal.
        let mut link = None;
        let choices = actions.into_iter().map(|action| {
            if let Action::Deliver(sent) = &action
                && link.replace((sent.from, sent.to)) == Some((sent.from, sent.to))
                && self.protocol().is_ordered()
            {
                return Choice {
                    step: self.step(state, &action),
                    not: Some("behind an earlier message".to_owned()),
                    ..Choice::default()
                };
            }
            let not = self.obstacle(state, &action);
            Choice {
                step: self.step(state, &action),
                bound: self.bound_on(state, &action).filter(|_| not.is_none()),
                faults: self.message_faults(state, &action, not.is_none()),
                not,
                ..Choice::default()
            }
        });
        choices.collect()
    }

    /// Why an action cannot be chosen.
    fn obstacle(&self, state: &State<P>, action: &Action<P::Machine>) -> Option<String> {
        if let Action::Deliver(envelope) = action {
            let receiver = node_index(self.protocol(), envelope.to)?;
            if state.nodes[receiver].up().is_none() {
                return Some(format!("{} is down", envelope.to));
            }
        }
        let next = self.next_state(state, action.clone());
        next.is_none().then(|| "changes nothing".to_owned())
    }

    fn message_faults(
        &self,
        state: &State<P>,
        action: &Action<P::Machine>,
        arrives: bool,
    ) -> Vec<Fault> {
        let Action::Deliver(envelope) = action else {
            return Vec::new();
        };
        let twice = (arrives && !self.protocol().keeps_delivered())
            .then(|| ("duplicate", Action::Duplicate(envelope.clone())));
        let lost = self
            .can_lose()
            .then(|| ("lose", Action::Lose(envelope.clone())));
        self.faults(state, twice.into_iter().chain(lost))
    }

    fn node_faults(&self, node: usize, state: &State<P>) -> Vec<Fault> {
        let mut actions = Vec::new();
        self.unbounded_actions(state, &mut actions);
        let faults = actions.into_iter().filter_map(|action| match action {
            Action::Crash(index) if index == node => Some(("crash", action)),
            Action::LoseDisk(index) if index == node => Some(("lose disk", action)),
            _ => None,
        });
        self.faults(state, faults)
    }

    fn faults(
        &self,
        state: &State<P>,
        actions: impl Iterator<Item = (&'static str, Action<P::Machine>)>,
    ) -> Vec<Fault> {
        let faults = actions.map(|(name, action)| Fault {
            name,
            step: self.step(state, &action),
            bound: self.bound_on(state, &action),
        });
        faults.collect()
    }

    /// The text of `action` in links. If a debug output omits a field, so that an earlier action has the same text, a number follows.
    pub(crate) fn step(&self, state: &State<P>, action: &Action<P::Machine>) -> String {
        let protocol = self.protocol();
        let text = line(&describe(protocol, action));
        let mut actions = Vec::new();
        self.unbounded_actions(state, &mut actions);
        actions.dedup();
        let place = actions.iter().position(|other| other == action);
        let is_alike = |other: &&Action<_>| {
            discriminant(*other) == discriminant(action)
                && other.node(protocol) == action.node(protocol)
                && line(&describe(protocol, other)) == text
        };
        match actions[..place.unwrap_or(0)]
            .iter()
            .filter(is_alike)
            .count()
        {
            0 => text,
            earlier => format!("{text} ({})", earlier + 1),
        }
    }
}
