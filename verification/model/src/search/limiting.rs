//! The names of the bounds that keep a search from a step, for the explorers.

use crate::system::BUSY;
use crate::system::protocol::{CRASHES, DUPLICATIONS, IN_FLIGHT, SCRIPTS, UNNAMED_BOUND};
use crate::system::record::describe;
use crate::{Action, Protocol, State, System};

impl<P: Protocol> System<P> {
    /// The bound with this name, and its limit if the protocol lists it.
    pub(crate) fn bound(&self, name: &str) -> String {
        let all = self.bounds.list(self.protocol().nodes().len());
        match all.iter().find(|bound| bound.name == name) {
            Some(bound) => format!("the bound “{name}: {}”", bound.limit),
            None if [UNNAMED_BOUND, SCRIPTS].contains(&name) => name.to_owned(),
            None => format!("the bound “{name}”"),
        }
    }

    /// The bound that keeps a search from taking `action` in `state`, or from continuing after it.
    pub(crate) fn bound_on(&self, state: &State<P>, action: &Action<P::Machine>) -> Option<String> {
        let name = match action {
            _ if !self.leaves_out(state, action) => {
                self.exceeded(&self.successor(state, action)?)?
            }
            Action::Crash(_) => CRASHES,
            Action::Duplicate(_) if state.spent.duplications >= self.bounds.duplications => {
                DUPLICATIONS
            }
            Action::Timeout(node, _)
                if self.takes_events(state, self.protocol().nodes()[*node]) =>
            {
                // The step that a timer is held back from often shows the reason.
                let next = self.successor(state, action);
                let exceeded = next.and_then(|next| self.exceeded(&next));
                if self.protocol().orders_timers() {
                    return Some("the durations of the timers".to_owned());
                }
                exceeded.unwrap_or(UNNAMED_BOUND)
            }
            _ => BUSY,
        };
        Some(self.bound(name))
    }

    /// Sentences on the steps that the bounds force or hide in `state`, for a page that offers only a search's steps.
    pub(crate) fn limitations(&self, state: &State<P>) -> Vec<String> {
        let messages = state.network.len();
        if messages > self.bounds.in_flight {
            let bound = self.bound(IN_FLIGHT);
            return vec![format!(
                "The next step must lose a message, because of {bound}. The option --bound in-flight={messages} admits these messages."
            )];
        }
        let mut actions = Vec::new();
        self.unbounded_actions(state, &mut actions);
        let mut groups: Vec<(String, Vec<String>)> = Vec::new();
        for action in actions {
            let Some(bound) = self.bound_on(state, &action) else {
                continue;
            };
            let step = match action {
                Action::Crash(_) => "crashes".to_owned(),
                Action::Duplicate(_) => "duplicates".to_owned(),
                _ => describe(self.protocol(), &action),
            };
            match groups.iter_mut().find(|(other, _)| *other == bound) {
                Some((_, steps)) if steps.contains(&step) => {}
                Some((_, steps)) => steps.push(step),
                None => groups.push((bound, vec![step])),
            }
        }
        for name in self.protocol().exhausted(state) {
            groups.push((self.bound(name), vec!["further requests".to_owned()]));
        }
        let sentence = |(mut bound, steps): (String, Vec<String>)| {
            if bound == UNNAMED_BOUND {
                let own = self.bounds.own.iter();
                let own = own.map(|(name, limit)| format!("{name}: {limit}"));
                bound += &format!(" ({})", Vec::from_iter(own).join(", "));
            }
            format!("Left out by {bound}: {}", steps.join("; "))
        };
        groups.into_iter().map(sentence).collect()
    }
}
