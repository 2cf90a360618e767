//! Timers of a counterexample that fire in another order than their durations suggest.
//!
//! Without `drifting`, searches ignore durations, so a protocol that relies on them has counterexamples that no correct clock produces.

use crate::system::pool::Parts;
use crate::system::record::PathStep;
use crate::system::step::{self, Observer};
use crate::{Action, Node, Property, Protocol, State, System};
use quorate_machine::{Machine, Ticks};

type Timer<P> = <<P as Protocol>::Machine as Machine>::Timer;

/// An armed timer of the node at index `node`.
#[derive(Clone)]
struct Armed<T> {
    node: usize,
    timer: T,
    ticks: Ticks,
    /// The step that has armed it; 0 for the start of its node.
    step: usize,
}

impl<T> Armed<T> {
    /// Whether this timer is due before `other` on any clocks of equal speed.
    fn precedes(&self, other: &Self) -> bool {
        let (longest, shortest) = (*self.ticks.end(), *other.ticks.start());
        (self.step <= other.step && longest < shortest)
            || (self.step < other.step && longest == shortest && shortest > 0)
    }
}

/// A timer that fires in `step`, while the `earlier` one is still armed.
struct Overtaking<T> {
    step: usize,
    fired: Armed<T>,
    earlier: Armed<T>,
}

/// The timers that one step arms.
struct Arming<M: Machine>(Vec<(M::Timer, Ticks)>);

impl<M: Machine> Observer<M> for Arming<M> {
    fn armed(&mut self, timer: &M::Timer, ticks: &Ticks) {
        self.0.push((*timer, ticks.clone()));
    }
}

impl<P: Protocol> System<P> {
    /// A remark on the first timer of `path` that overtakes another, if the violation of `property` needs that order.
    pub(crate) fn needed_overtaking(
        &self,
        path: &[PathStep<P>],
        property: &Property<P>,
    ) -> Option<String> {
        let mut all = self.overtakings(path).into_iter();
        let needed = all.find(|one| !self.is_violated_in_order(path, one, property))?;
        Some(self.describe_overtaking(&needed))
    }

    /// A remark on the first timer that overtakes another after the first `skipped` steps of `path`.
    pub(crate) fn overtaking_after(&self, path: &[PathStep<P>], skipped: usize) -> Option<String> {
        let first = self
            .overtakings(path)
            .into_iter()
            .find(|one| one.step > skipped)?;
        Some(self.describe_overtaking(&first))
    }

    fn overtakings(&self, path: &[PathStep<P>]) -> Vec<Overtaking<Timer<P>>> {
        let protocol = self.protocol();
        let is_timeout = |(_, action): &PathStep<P>| matches!(action, Some(Action::Timeout(..)));
        // The author of an application does not choose the timers of the protocol that replicates it.
        let has_application = |(state, _): &PathStep<P>| {
            (state.machines()).any(|machine| protocol.application(machine).is_some())
        };
        if !path.iter().any(is_timeout) || path.first().is_some_and(has_application) {
            return Vec::new();
        }
        // A node's first start arms the same timers as a recovery from its initial disk.
        let (mut armed, mut stopped) = (Vec::new(), path[0].0.clone());
        for node in &mut stopped.nodes {
            let durable = node.durable_handle();
            *node = self.parts.nodes.share(Node::Down { durable });
        }
        for node in 0..stopped.nodes.len() {
            self.record_arming(&mut armed, 0, &stopped, &Action::Recover(node));
        }
        let mut found = Vec::new();
        for (step, (state, action)) in (1..).zip(path) {
            let Some(action) = action else { break };
            armed.retain(|one| {
                let up = state.nodes[one.node].up();
                up.is_some_and(|up| up.timers.contains(&one.timer))
            });
            let mut timers = armed.iter();
            if let Some(fired) = timers.find(|one| *action == Action::Timeout(one.node, one.timer))
            {
                // A timer that the model holds back is left out on purpose.
                let earlier = armed.iter().filter(|one| {
                    one.precedes(fired)
                        && protocol.fires(state, protocol.nodes()[one.node], one.timer)
                });
                found.extend(earlier.map(|earlier| Overtaking {
                    step,
                    fired: fired.clone(),
                    earlier: earlier.clone(),
                }));
            }
            self.record_arming(&mut armed, step, state, action);
        }
        found
    }

    /// Adds the timers that `action` arms, in place of their earlier entries.
    fn record_arming(
        &self,
        armed: &mut Vec<Armed<Timer<P>>>,
        step: usize,
        state: &State<P>,
        action: &Action<P::Machine>,
    ) {
        let Some(node) = action.node(self.protocol()) else {
            return;
        };
        let mut arming = Arming(Vec::new());
        step::take_turn(
            self.protocol(),
            &Parts::default(),
            state,
            action,
            &mut arming,
        );
        for (timer, ticks) in arming.0 {
            armed.retain(|one| (one.node, one.timer) != (node, timer));
            armed.push(Armed {
                node,
                timer,
                ticks,
                step,
            });
        }
    }

    /// Whether the steps of `path` still violate `property` if the earlier timer fires first.
    fn is_violated_in_order(
        &self,
        path: &[PathStep<P>],
        overtaking: &Overtaking<Timer<P>>,
        property: &Property<P>,
    ) -> bool {
        let (rest, Armed { node, timer, .. }) = (&path[overtaking.step - 1..], &overtaking.earlier);
        let mut state = rest[0].0.clone();
        // Records of the added step would otherwise take the place of those that the later syncs are for.
        let is_synced = state.nodes[*node]
            .up()
            .is_some_and(|up| up.unsynced.is_empty());
        let added = [Action::Timeout(*node, *timer)].into_iter();
        let added = added.chain(is_synced.then_some(Action::Sync(*node)));
        let mut actions = added.chain(rest.iter().filter_map(|(_, action)| action.clone()));
        actions.any(|action| {
            let mut offered = Vec::new();
            self.unbounded_actions(&state, &mut offered);
            let next = offered
                .contains(&action)
                .then(|| self.successor(&state, &action));
            next.flatten().is_some_and(|next| {
                state = next;
                !property.holds(&state, self.protocol())
            })
        })
    }

    fn describe_overtaking(&self, overtaking: &Overtaking<Timer<P>>) -> String {
        let [fired, earlier] = [&overtaking.fired, &overtaking.earlier].map(|one| {
            let ticks = match (one.ticks.start(), one.ticks.end()) {
                (least, most) if least == most => least.to_string(),
                (least, most) => format!("{least} to {most}"),
            };
            let node = self.protocol().nodes()[one.node];
            format!("timer {:?} of {node} ({ticks} ticks)", one.timer)
        });
        let remark = match self.protocol().orders_timers() {
            true => "the drift of the clocks, or a pause of the node, allows this order",
            false => {
                "this search ignores durations; if the protocol relies on them, bound the drift of clocks with `drifting`"
            }
        };
        format!("{fired} overtakes {earlier}, which is due earlier\n{remark}")
    }
}
