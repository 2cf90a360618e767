//! Replay of a [`Counterexample`].
//!
//! A step is found by its text. If its values have changed (a field more, another number), the most similar enabled
//! action of the same kind is taken instead. Where a step is not enabled any more, the protocol does something else
//! now; so the states around the path are searched before the counterexample counts as refuted. Every invariant is
//! evaluated there, because a wrong fix can violate another one.

use crate::report::trace::COPY;
use crate::system::any::{AnyMachine, AnyProtocol};
use crate::text::line;
use crate::{Action, Bounds, Counterexample, Expectation, Protocol, State, System, Trace, Tuning};
use stateright::Model;
use std::collections::{HashSet, VecDeque};
use std::fmt;
use std::sync::Arc;

/// States that are searched around the steps that can still be taken.
pub(crate) const STATES_MAX: usize = 10_000;

/// The beginning of the reason of a violation that is not the counterexample's. The property's name ends the line.
const INSTEAD: &str = "another property is violated: ";

/// The outcome of a replay.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Replay {
    /// A property is violated; with the steps as they are now. It is the counterexample's property, unless
    /// [`Replay::violated_instead`] names another.
    Violated(Trace),
    /// The violation is gone, and the replay has found no other.
    Passed {
        /// The number of steps that were replayed.
        taken: usize,
        /// The first step that is not possible any more.
        prevented: Option<String>,
        /// The number of states on the path and around it that were searched for the violation.
        states: usize,
    },
}

/// The reason why a counterexample does not fit a protocol.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReplayMismatch {
    /// Another configuration.
    #[error("the counterexample is of configuration `{0}`, not of `{1}`")]
    Configuration(String, String),
    /// No such property.
    #[error("the counterexample violates `{0}`, which is no property of the protocol")]
    Property(String),
    /// No such message, timer, node or other kind of step.
    #[error(
        "step {number} does not fit the protocol: nothing like `{step}` happens in {states} nearby states"
    )]
    Step {
        /// The step, numbered from 1.
        number: usize,
        /// The step's text.
        step: String,
        /// The number of states that were searched for a similar one.
        states: usize,
    },
    /// A step beyond the bounds, where no states are explored.
    #[error("step {number} does not fit the configuration: `{step}` leads beyond its bounds")]
    Bounds {
        /// The step, numbered from 1.
        number: usize,
        /// The step's text.
        step: String,
    },
}

impl Replay {
    /// Whether the violation is gone, and the replay has found no other.
    pub fn passed(&self) -> bool {
        matches!(self, Replay::Passed { .. })
    }

    /// The violated property, if it is not the one that the counterexample names. The first line of the trace's reason
    /// then names it too.
    pub fn violated_instead(&self) -> Option<&str> {
        match self {
            Replay::Violated(trace) => trace.reason.as_ref()?.lines().next()?.strip_prefix(INSTEAD),
            Replay::Passed { .. } => None,
        }
    }

    /// The outcome of a replay of `counterexample` in which `trace` violates `property`.
    #[doc(hidden)]
    pub fn violation(counterexample: &Counterexample, property: &str, mut trace: Trace) -> Self {
        let property = line(property);
        if property != counterexample.violates {
            trace.reason = Some(match trace.reason {
                Some(reason) => format!("{INSTEAD}{property}\n{reason}"),
                None => format!("{INSTEAD}{property}"),
            });
        }
        Replay::Violated(trace)
    }
}

impl fmt::Display for Replay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (taken, prevented, states) = match self {
            // The trace begins with the line that names the property.
            Replay::Violated(trace) if self.violated_instead().is_some() => {
                return f.write_str(trace.to_string().trim_start());
            }
            Replay::Violated(trace) => return write!(f, "still violated:\n{trace}"),
            Replay::Passed {
                taken,
                prevented,
                states,
            } => (taken, prevented, states),
        };
        match prevented {
            None => write!(f, "passed: all {taken} steps replayed")?,
            Some(step) => {
                let number = taken + 1;
                write!(
                    f,
                    "passed: step {number} is not possible any more (`{step}`)"
                )?;
            }
        }
        write!(
            f,
            "; no violation in {states} states on the path and around it"
        )
    }
}

/// Replays the steps of `counterexample`, in a fraction of the time of a search, and evaluates every invariant.
///
/// ```
/// # use quorate_machine::{Effects, Event, Machine, NodeId};
/// # #[derive(Clone, Debug, PartialEq, Eq, Hash)]
/// # struct Echo;
/// # impl Machine for Echo {
/// #     type Config = ();
/// #     type Command = u8;
/// #     type Message = ();
/// #     type Timer = ();
/// #     type Record = ();
/// #     type Durable = ();
/// #     type Output = u8;
/// #     fn apply(_: &mut (), _: &()) {}
/// #     fn start(_: &(), _: &(), _: &mut Effects<Self>) -> Self {
/// #         Echo
/// #     }
/// #     fn step(&mut self, _: &(), event: Event<Self>, fx: &mut Effects<Self>) {
/// #         if let Event::Command(word) = event {
/// #             fx.output(word);
/// #         }
/// #     }
/// #     fn backed(_: NodeId, _: &(), _: &()) -> bool {
/// #         true
/// #     }
/// # }
/// use quorate_model::{Scenario, replay};
///
/// let echo = |most| {
///     Scenario::<Echo>::new("echo", 2, |_me, _nodes| ())
///         .client([7])
///         .always("answers are small", move |state| state.clients().outputs().all(|word| *word < most))
/// };
/// let kept = "configuration: echo\nviolates: answers are small\nclient 0 asks n2: 7".parse()?;
/// assert!(!replay(echo(7), &kept)?.passed());
/// assert!(replay(echo(8), &kept)?.passed());
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
///
/// # Errors
///
/// A [`ReplayMismatch`] if the counterexample does not apply to this protocol, or no longer does.
///
/// # Panics
///
/// As [`System::new`].
pub fn replay<P: Protocol>(
    protocol: P,
    counterexample: &Counterexample,
) -> Result<Replay, ReplayMismatch> {
    let protocol = AnyProtocol::shared(Arc::new(protocol));
    replay_except(protocol, counterexample, &Tuning::default(), None)
}

/// A replay that ignores the property `broken`, which is violated by design, unless the counterexample is about it.
pub(crate) fn replay_except(
    protocol: Arc<AnyProtocol>,
    counterexample: &Counterexample,
    tuning: &Tuning,
    broken: Option<&str>,
) -> Result<Replay, ReplayMismatch> {
    let name = line(protocol.name());
    if name != counterexample.configuration {
        return Err(ReplayMismatch::Configuration(
            counterexample.configuration.clone(),
            name,
        ));
    }
    let original = protocol.original();
    let mut walk = Walk::new(protocol, tuning);
    let listed = &walk.listed;
    let is_violated = |(name, _): &(&str, Expectation)| line(name) == counterexample.violates;
    let Some(slot) = listed.iter().position(is_violated) else {
        return Err(ReplayMismatch::Property(counterexample.violates.clone()));
    };
    let others =
        (0..listed.len()).filter(|other| *other != slot && Some(listed[*other].0) != broken);
    let others = Vec::from_iter(others);
    match (walk.judge(counterexample, slot, &others), original) {
        // The steps of the model that the protocol was converted from have other texts.
        (Err(ReplayMismatch::Step { number: 1, .. }), Some(original)) => {
            original.replay_safety(counterexample)
        }
        (result, _) => result,
    }
}

/// An invariant that is violated on `steps` or around them, with its trace.
pub(crate) fn violated_invariant(
    protocol: Arc<AnyProtocol>,
    steps: &[String],
    tuning: &Tuning,
) -> Option<(&'static str, Trace)> {
    let mut walk = Walk::new(protocol, tuning);
    let slots = Vec::from_iter(0..walk.listed.len());
    walk.follow(steps, Syncs::OneBatch);
    walk.search(&slots).map(|found| walk.violation(found))
}

/// The index of a reached state, and the slot of a property that it violates.
type Found = (usize, usize);

/// States around the steps of a counterexample.
struct Walk {
    system: System<AnyProtocol>,
    /// The properties, by slot.
    listed: Vec<(&'static str, Expectation)>,
    nodes: Vec<String>,
    reached: Vec<Reached>,
    seen: HashSet<State<AnyProtocol>>,
    /// The kinds of steps that were offered so far, whatever their nodes and values.
    kinds: HashSet<String>,
}

/// A state that was reached, with the place of the one before it and the action between them.
struct Reached {
    state: State<AnyProtocol>,
    by: Option<(usize, Action<AnyMachine>)>,
}

/// Where steps end, with the number of those that were taken.
enum End {
    /// The next step is not offered; or there is none.
    Here(usize),
    /// The next step leads beyond the bounds.
    Bounds(usize),
}

/// The records that a sync in a counterexample covers. Up to release 0.6, the writes of an adapter's step were one batch.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Syncs {
    OneBatch,
    WholeStep,
}

impl Walk {
    fn new(protocol: Arc<AnyProtocol>, tuning: &Tuning) -> Self {
        // A counterexample leaves messages in flight that a search would lose, so their number is not bounded here.
        let bounds = Bounds {
            in_flight: usize::MAX,
            ..tuning.applied_to(&protocol.resolved_bounds())
        };
        let nodes = protocol.nodes().iter().map(ToString::to_string).collect();
        let system = System::bounded(protocol, bounds);
        Walk {
            listed: system.listed(),
            system,
            nodes,
            reached: Vec::new(),
            seen: HashSet::new(),
            kinds: HashSet::new(),
        }
    }

    /// Looks for a violation of the property in `slot`, and then for one of the `others`.
    fn judge(
        &mut self,
        counterexample: &Counterexample,
        slot: usize,
        others: &[usize],
    ) -> Result<Replay, ReplayMismatch> {
        let steps = &counterexample.steps;
        let end = self.follow(steps, Syncs::OneBatch);
        let has_batches = self.reached.iter().any(|one| {
            let by = one.by.as_ref();
            by.is_some_and(|(_, action)| action.leaves_batches(&one.state))
        });
        let mut found = self.search(&[slot]).map(|found| self.violation(found));
        let states = self.reached.len();
        let other = found.is_none().then(|| self.first_violation(others));
        let other = other.flatten().map(|found| self.violation(found));
        if found.is_none() && has_batches {
            self.follow(steps, Syncs::WholeStep);
            found = self.search(&[slot]).map(|found| self.violation(found));
        }
        let (End::Here(taken) | End::Bounds(taken)) = end;
        let is_unknown = |step: &String| !self.kinds.contains(&kind(step, &self.nodes));
        // A file whose first step is unknown is of another model, unless a failure has prevented all steps.
        let is_foreign = taken == 0 && states > 1 && steps.first().is_some_and(is_unknown);
        if let Some((name, trace)) = found.or(other.filter(|_| !is_foreign)) {
            return Ok(Replay::violation(counterexample, name, trace));
        }
        if self.system.slots[slot].property.is_undecided() {
            let reason = format!("undecided: {}", crate::note::Reason::AmbiguousOutput);
            return Ok(Replay::Violated(Trace::undecided(reason)));
        }
        let number = taken + 1;
        match (end, steps.get(taken).cloned()) {
            (End::Bounds(_), Some(step)) => Err(ReplayMismatch::Bounds { number, step }),
            (_, Some(step)) if is_unknown(&step) => Err(ReplayMismatch::Step {
                number,
                step,
                states,
            }),
            (_, prevented) => Ok(Replay::Passed {
                taken,
                prevented,
                states,
            }),
        }
    }

    /// Takes steps as long as they are offered.
    fn follow(&mut self, steps: &[String], syncs: Syncs) -> End {
        let start = self.system.init_states().into_iter().take(1);
        self.reached = start.map(|state| Reached { state, by: None }).collect();
        for (taken, step) in steps.iter().enumerate() {
            let Some(mut state) = self.reached.last().map(|last| last.state.clone()) else {
                return End::Here(taken);
            };
            let offers = self.offers(&state, false);
            let Some(action) = closest(step, offers) else {
                // The network need not lose anything: a message may as well stay in flight.
                match step.starts_with(LOST) {
                    true => continue,
                    false => return End::Here(taken),
                }
            };
            // A step that changes nothing has been taken.
            while let Some(next) = self.system.next_state(&state, action.clone()) {
                if !self.system.within_boundary(&next) {
                    return End::Bounds(taken);
                }
                state = next;
                self.reached.push(Reached {
                    state: state.clone(),
                    by: Some((self.reached.len() - 1, action.clone())),
                });
                if syncs == Syncs::OneBatch || !action.leaves_batches(&state) {
                    break;
                }
            }
        }
        End::Here(steps.len())
    }

    /// The first of the reached states that violates a property in `slots`.
    fn first_violation(&self, slots: &[usize]) -> Option<Found> {
        (0..self.reached.len()).find_map(|at| self.violation_at(at, slots))
    }

    /// Looks for a violation of a property in `slots`: in the states that were reached, in their order, and then in those
    /// around them, beginning with the last.
    fn search(&mut self, slots: &[usize]) -> Option<Found> {
        let path = self.reached.len();
        if let Some(found) = self.first_violation(slots) {
            return Some(found);
        }
        self.seen = self.reached.iter().map(|one| one.state.clone()).collect();
        let mut open: VecDeque<usize> = (0..path).rev().collect();
        while let Some(from) = open.pop_front() {
            let state = self.reached[from].state.clone();
            for (action, _) in self.offers(&state, true) {
                if self.reached.len() >= STATES_MAX {
                    return None;
                }
                let next = self.system.next_state(&state, action.clone());
                let next = next.filter(|next| self.system.within_boundary(next));
                let Some(next) = next.filter(|next| self.seen.insert(next.clone())) else {
                    continue;
                };
                let at = self.reached.len();
                self.reached.push(Reached {
                    state: next,
                    by: Some((from, action)),
                });
                if let Some(found) = self.violation_at(at, slots) {
                    return Some(found);
                }
                open.push_back(at);
            }
        }
        None
    }

    /// The actions that are possible in `state`, each with its text. Unless `bounded`, those beyond the bounds are included.
    fn offers(
        &mut self,
        state: &State<AnyProtocol>,
        bounded: bool,
    ) -> Vec<(Action<AnyMachine>, String)> {
        let mut offers = Vec::new();
        match bounded {
            true => self.system.actions(state, &mut offers),
            false => self.system.unbounded_actions(state, &mut offers),
        }
        // The order of timers is no bound, so it also applies beyond the bounds.
        let protocol = self.system.protocol();
        offers.retain(|action| match action {
            Action::Timeout(node, timer) if protocol.orders_timers() => {
                protocol.fires(state, protocol.nodes()[*node], *timer)
            }
            _ => true,
        });
        let offers = offers.into_iter().map(|action| {
            let text = line(&self.system.format_action(&action));
            (action, text)
        });
        let offers = Vec::from_iter(offers);
        let kinds = offers.iter().map(|(_, text)| kind(text, &self.nodes));
        self.kinds.extend(kinds);
        offers
    }

    fn violation_at(&self, at: usize, slots: &[usize]) -> Option<Found> {
        let state = &self.reached[at].state;
        let is_violated = |slot: &&usize| match self.listed[**slot] {
            (_, Expectation::Always) => !self.system.slots[**slot]
                .property
                .holds(state, self.system.protocol()),
            // Such a property fails in a state only by a panic.
            (name, Expectation::Sometimes) => self.system.reason(name, state).is_some(),
        };
        Some((at, *slots.iter().find(is_violated)?))
    }

    /// The name of the violated property, and the path to the state.
    fn violation(&self, (at, slot): Found) -> (&'static str, Trace) {
        let mut path = vec![(self.reached[at].state.clone(), None)];
        let mut before = &self.reached[at].by;
        while let Some((from, action)) = before {
            path.push((self.reached[*from].state.clone(), Some(action.clone())));
            before = &self.reached[*from].by;
        }
        path.reverse();
        let (name, _) = self.listed[slot];
        let trace = Trace {
            reason: self.system.reason(name, &self.reached[at].state),
            ..Trace::new(self.system.protocol(), &path)
        };
        (name, trace)
    }
}

/// How a step begins in which a message is lost.
pub(crate) const LOST: &str = "lost, ";

/// The offer with the text of `step`; if there is none, of those of its kind, by the same nodes, the one most like it.
pub(crate) fn closest<A>(step: &str, offers: Vec<(A, String)>) -> Option<A> {
    let alike = |text: &str| {
        let ahead = step.bytes().zip(text.bytes());
        let behind = step.bytes().rev().zip(text.bytes().rev());
        let ahead = ahead.take_while(|(a, b)| a == b).count();
        ahead + behind.take_while(|(a, b)| a == b).count()
    };
    let same = kind(step, &[]);
    let mut best: Option<(usize, A)> = None;
    for (action, text) in offers {
        if text == step {
            return Some(action);
        }
        let likeness = alike(&text);
        if kind(&text, &[]) == same && best.as_ref().is_none_or(|(most, _)| likeness > *most) {
            best = Some((likeness, action));
        }
    }
    best.map(|(_, action)| action)
}

/// A step without its values, and without the names of `nodes`: `n → n: Copy` of `n1 → n2: Copy { view: 3 }`.
pub(crate) fn kind(step: &str, nodes: &[String]) -> String {
    let (head, value) = step.split_once(": ").unwrap_or((step, ""));
    let anonymous = |word: &str| {
        let name = word.trim_end_matches("'s");
        let is_node = nodes.iter().any(|node| node == name);
        if is_node { "n" } else { name }.to_owned()
    };
    let head: Vec<String> = head.split(' ').map(anonymous).collect();
    let end = value.find(|c: char| !(c.is_alphanumeric() || c == '_'));
    let name = &value[..end.unwrap_or(value.len())];
    let name = if name.starts_with(char::is_alphabetic) {
        name
    } else {
        ""
    };
    let copy = if step.ends_with(COPY) { COPY } else { "" };
    format!("{}: {name}{copy}", head.join(" "))
}
