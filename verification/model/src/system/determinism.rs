//! The test that every step of a machine has one result.
//!
//! A search takes a step once and assumes that it has seen all that the step can do. A step that iterates over a
//! `HashSet`, or reads a clock, has other results that the search never sees. So each distinct step is taken at least
//! twice, and a difference makes its node fail.

use crate::hash::fixed_hash;
use crate::system::record::describe;
use crate::system::step::TurnOutcome;
use crate::watchdog::Activities;
use crate::{Action, Cached, Node, Protocol, State, System, system::step};
use quorate_machine::Machine;
use std::collections::{HashMap, HashSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The first distinct steps of a search are taken more often, because two results can be equal by chance and a small
/// model has few steps in which to notice a difference.
const EARLY_STEPS: usize = 256;
const EARLY_TIMES: usize = 20;
/// Of the later steps, one in this many has its values [audited](System::audit_values).
const AUDIT_INTERVAL: usize = 256;
const SHARDS: usize = 64;

/// The steps that were repeated, by the hash of their node and action.
pub(crate) struct Repeated {
    shards: Vec<Mutex<Shard>>,
    count: AtomicUsize,
    pub(crate) activities: Arc<Activities>,
}

#[derive(Default)]
struct Shard {
    deterministic: HashSet<u64, ahash::RandomState>,
    /// A step that has failed must always fail, or the path to it could not be followed again.
    failed: HashMap<u64, Arc<str>, ahash::RandomState>,
}

impl Repeated {
    pub(crate) fn new() -> Self {
        Repeated {
            shards: (0..SHARDS).map(|_| Mutex::default()).collect(),
            count: AtomicUsize::new(0),
            activities: Arc::default(),
        }
    }

    fn shard(&self, key: u64) -> MutexGuard<'_, Shard> {
        let shard = &self.shards[key as usize % SHARDS];
        shard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The result of an earlier test of this step, if there was one.
    fn result(&self, key: u64) -> Option<Result<(), Arc<str>>> {
        let shard = self.shard(key);
        match shard.deterministic.contains(&key) {
            true => Some(Ok(())),
            false => shard.failed.get(&key).cloned().map(Err),
        }
    }

    /// Calls `difference`, which takes the step again, as often as the step is to be repeated, and `audit` for a sample.
    fn test(
        &self,
        key: u64,
        difference: &dyn Fn() -> Option<String>,
        audit: &dyn Fn() -> Option<String>,
    ) -> Result<(), Arc<str>> {
        let number = self.count.fetch_add(1, Ordering::Relaxed);
        let is_early = number < EARLY_STEPS;
        let times = if is_early { EARLY_TIMES } else { 2 };
        let is_audited = is_early || number.is_multiple_of(AUDIT_INTERVAL);
        let found = is_audited.then(audit).flatten();
        let found = found.or_else(|| (1..times).find_map(|_| difference()));
        let mut shard = self.shard(key);
        let Some(reason) = found else {
            shard.deterministic.insert(key);
            return Ok(());
        };
        Err(Arc::clone(shard.failed.entry(key).or_insert(reason.into())))
    }
}

impl<P: Protocol> System<P> {
    /// Takes the turn of the node at index `node`. A new turn is repeated, and the node fails if the results differ.
    pub(crate) fn checked_turn(
        &self,
        state: &State<P>,
        node: usize,
        action: &Action<P::Machine>,
    ) -> Option<TurnOutcome<P>> {
        let take_turn = || step::take_turn(self.protocol(), &self.parts, state, action, &mut ());
        let key = fixed_hash(&(&state.nodes[node], action));
        let (mut outcome, result) = match self.repeated.result(key) {
            Some(result) => (take_turn()?, result),
            None => {
                let (protocol, action) = (Arc::clone(&self.protocol), action.clone());
                let describe = move || format!("the step `{}`", describe(&*protocol, &action));
                let _activity = self.repeated.activities.begin(Box::new(describe));
                let first = take_turn()?;
                if first.after.0.has_failed() {
                    return Some(first);
                }
                let again = || self.difference(&first, &take_turn()?);
                let audit = || self.audit_values(state, &first);
                let result = self.repeated.test(key, &again, &audit);
                (first, result)
            }
        };
        if let Err(reason) = result {
            outcome.after = (
                self.failed(&outcome.before.0, reason),
                state.clients.clone(),
            );
            outcome.sent.clear();
        }
        Some(outcome)
    }

    /// The initial state, in which a node has failed if it starts in two ways.
    pub(crate) fn initial(&self) -> State<P> {
        let describe = Box::new(|| "the start of a node".to_owned());
        let _activity = self.repeated.activities.begin(describe);
        let start = || step::initial(self.protocol(), &self.parts);
        let mut first = start();
        for node in 0..first.nodes.len() {
            if first.nodes().any(Node::has_failed) {
                break;
            }
            let id = self.protocol.nodes()[node];
            let outcome = |state: &State<P>| TurnOutcome {
                action: Action::Recover(node),
                node,
                shape: Default::default(),
                restarted: Vec::new(),
                before: (state.nodes[node].clone(), first.clients.clone()),
                after: (state.nodes[node].clone(), first.clients.clone()),
                sent: Vec::from_iter(state.network.iter().filter(|one| one.from == id).cloned()),
            };
            let again = || self.difference(&outcome(&first), &outcome(&start()));
            let key = fixed_hash(&node);
            let known = self.repeated.result(key);
            if let Err(reason) = known.unwrap_or_else(|| self.repeated.test(key, &again, &|| None))
            {
                first.nodes[node] = self.failed(&first.nodes[node], reason);
                first.network.clear();
            }
        }
        first
    }

    fn failed(&self, node: &Node<P::Machine>, reason: Arc<str>) -> Cached<Node<P::Machine>> {
        let durable = node.durable_handle();
        self.parts.nodes.share(Node::Failed { durable, reason })
    }

    /// A description of both results, if they differ.
    fn difference(&self, one: &TurnOutcome<P>, other: &TurnOutcome<P>) -> Option<String> {
        let in_network = |outcome: &TurnOutcome<P>| {
            let mut sent = outcome.sent.clone();
            crate::system::links::sort(&mut sent, self.protocol.is_ordered());
            sent
        };
        let has_same_messages = one.sent == other.sent || in_network(one) == in_network(other);
        if one.after == other.after && has_same_messages {
            return None;
        }
        let parts = |outcome: &TurnOutcome<P>| {
            let mut parts = node_parts(&outcome.after.0);
            parts.push(format!("sends {:?}", outcome.sent));
            parts.push(format!("clients {:?}", outcome.after.1));
            parts
        };
        Some(two_results(&parts(one), &parts(other)))
    }
}

fn node_parts<M: Machine>(node: &Node<M>) -> Vec<String> {
    let Some(up) = node.up() else {
        return vec![format!("{node:?}")];
    };
    vec![
        format!("{:?}", up.machine),
        format!("timers {:?}", up.timers),
        format!("unsynced {:?}", up.unsynced),
        format!("waiting {:?}", up.gate()),
        format!("disk {:?}", up.durable),
    ]
}

fn two_results(one: &[String], other: &[String]) -> String {
    let only = |these: &[String], those: &[String]| {
        let differing = these.iter().filter(|part| !those.contains(part));
        Vec::from_iter(differing.map(String::as_str)).join("; ")
    };
    format!(
        "the step is not deterministic; does it read a HashMap, a HashSet, a clock or a random number?\n\
         one result:     {}\nanother result: {}",
        only(one, other),
        only(other, one)
    )
}
