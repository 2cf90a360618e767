//! Tests of the traits by which a search copies and recognises values: `Clone`, `Eq` and `Hash`.
//!
//! | a field is missing from | the search |
//! |---|---|
//! | `Hash` | tells the values apart by `Eq`; see [`Pool`](crate::system::pool::Pool). |
//! | `Eq` | tells them apart by `Hash`. |
//! | both | takes them for one, which is right for a cache. If their debug output differs, the verdict names that assumption, and a second, short search tells them apart by that output. |
//! | `Clone` | fails the step, because it steps copies where a real node steps the original. |

use crate::hash::{fixed_hash, text_hash};
use crate::system::any::{clone_difference, is_erased_empty};
use crate::system::pool::Parts;
use crate::system::step::TurnOutcome;
use crate::system::step::{self, Observer};
use crate::{Node, Protocol, State, System};
use quorate_machine::{Machine, NodeId};
use std::sync::atomic::Ordering;

/// The reason why no property holds if a value in the pool has changed.
pub(crate) const SHARED: &str = "a step has changed an earlier state; does `Clone` share mutable data, such as an `Arc<Mutex<_>>`?";

/// The first value of a step that differs from its clone.
struct Clones(Option<String>);

impl Clones {
    fn test(&mut self, value: &impl quorate_machine::Value) {
        self.0 = self.0.take().or_else(|| clone_difference(value));
    }

    fn test_node<M: Machine>(&mut self, node: &Node<M>) {
        node.machine().into_iter().for_each(|one| self.test(one));
        self.test(node.durable());
    }
}

impl<M: Machine> Observer<M> for Clones {
    fn persisted(&mut self, record: &M::Record) {
        self.test(record);
    }

    fn sent(&mut self, _: NodeId, message: &M::Message) {
        self.test(message);
    }

    fn emitted(&mut self, output: &M::Output) {
        self.test(output);
    }
}

impl<P: Protocol> System<P> {
    /// Takes the turn `shared` again without the pool, and returns the reason why the search's copies of its values are
    /// wrong, if they are. Records whether the pool has replaced a value with one that prints differently.
    pub(crate) fn audit_values(&self, state: &State<P>, shared: &TurnOutcome<P>) -> Option<String> {
        let (before, mut clones) = (&shared.before.0, Clones(None));
        let (protocol, parts) = (self.protocol(), Parts::unshared());
        let real = step::take_turn(protocol, &parts, state, &shared.action, &mut clones)?;
        clones.test_node(before);
        clones.test_node(&real.after.0);
        clones.test(&*real.after.1);
        // The gate of a node is left out, because it prints counters that it rightly does not compare.
        let text = |outcome: &TurnOutcome<P>| {
            let (node, clients) = &outcome.after;
            let unsynced = node.up().map(|up| &up.unsynced);
            let sent = outcome.sent.iter().map(|one| text_hash(one));
            let sent = sent.fold(0, u64::wrapping_add);
            let durable = Some(node.durable()).filter(|durable| !is_erased_empty(*durable));
            text_hash(&(node.machine(), unsynced, durable, clients, sent))
        };
        if !self.parts.has_lookalikes() && text(&real) != text(shared) {
            self.parts.note_lookalikes();
        }
        // No counterexample can show this, because the states on its path have changed too.
        if fixed_hash(&**before) != before.cached_hash() && self.parts.collision().is_none() {
            self.parts.is_mutated.store(true, Ordering::Relaxed);
        }
        clones.0
    }
}
