//! Membership changes, checked around four protocols: notes that a majority keeps (`notes.rs`), the smallest protocol
//! that can lose data; Paxos, as registers run it; causal broadcast, as the feed does; and two-phase commit.
//!
//! Each view is given to one node, at any moment, and spreads from the nodes that know it. Data that a majority had
//! before a change must be at every member that continues after it.

#[cfg(feature = "entry")]
mod entry;
pub mod feed;
mod notes;
pub mod registers;
mod scopes;
pub mod transactions;

#[cfg(feature = "entry")]
pub use entry::ENTRY;
pub use notes::{Config, Held, Message, Notes};
pub use scopes::{liveness, scope};

use quorate_machine::{Machine, NodeId};
use quorate_model::{Bounds, Scenario, Seen, State};
use quorate_views::{Command, Config as Within, Output, View, Views, invariants};
use std::collections::BTreeMap;

/// Promises of one node that wait for its disk: it speaks to all others in one step, and answers one.
const PROMISES_MAX: usize = 6;

/// Names of the same number are so far apart.
const RENAMED: u32 = 100;

/// Notes among members that change.
pub type Member = Views<Notes>;

/// A view, as configurations name it.
pub(crate) fn view(number: u64, members: &[u32]) -> View {
    View::new(number, members.iter().copied().map(NodeId))
}

/// Views that follow each other and on `founders`, with these members. A member that comes back has another name.
pub(crate) fn views(founders: &[u32], sets: &[Vec<u32>]) -> Vec<View> {
    let mut present: Vec<u32> = founders.to_vec();
    let mut names: BTreeMap<NodeId, NodeId> = present
        .iter()
        .map(|id| (NodeId(*id), NodeId(*id)))
        .collect();
    let views = (1..).zip(sets).map(|(number, members)| {
        for id in members.iter().filter(|id| !present.contains(id)) {
            let earlier = names.get(&NodeId(*id)).map(|name| NodeId(name.0 + RENAMED));
            names.insert(NodeId(*id), earlier.unwrap_or(NodeId(*id)));
        }
        present.clone_from(members);
        let renamed = names.iter().filter(|(member, name)| member != name);
        let renamed = renamed.map(|(member, name)| (*member, *name));
        view(number, members).with_names(renamed)
    });
    views.collect()
}

/// The errors of [`invariants::step`] and [`invariants::node`].
const STEP_PROPERTIES: [&str; 6] = [
    "a node runs the protocol if it is a member",
    "the next view is a later one",
    "a node enters views of which it is a member",
    "views do not go back",
    "a node that has stopped for a view change keeps its protocol state unchanged",
    "a node that has stopped for a view change does not resume in the old view",
];

/// Nodes that run a protocol within views, with the invariants of [`Views`].
pub(crate) fn group<M: Machine>(
    name: &str,
    nodes: u32,
    config: impl Fn(NodeId, &[NodeId]) -> Within<M>,
) -> Scenario<Views<M>> {
    Scenario::new(name, nodes, config)
        .promises(PROMISES_MAX)
        .each_step_named(&STEP_PROPERTIES, |config, before, after| {
            invariants::step(before, after)?;
            invariants::node(config, after)
        })
}

/// Nodes that keep notes, of which the first ones are members at first. One client tells of the `views`, another makes a note, and a third
/// one makes another.
pub(crate) fn notes(
    name: &'static str,
    founders: &'static [u32],
    views: Vec<View>,
    made: &'static [u8],
    bounds: Bounds,
) -> Scenario<Member> {
    let last = views.iter().flat_map(|view| &view.members).max();
    let nodes = last.map_or(0, |last| last.0).max(founders.len() as u32);
    let members = founders.iter().copied().map(NodeId);
    let config = move |id, _: &[NodeId]| Within {
        piece_records: 1,
        ..Within::new(id, members.clone(), move |view: &View| Config {
            id,
            view: view.number,
            members: view.members.clone(),
        })
    };
    let scenario = group::<Notes>(name, nodes, config).bounds(bounds);
    let scenario = tellers(scenario, views, false);
    let scenario = made.iter().fold(scenario, |scenario, note| {
        scenario.client([Command::Part(*note)])
    });
    scenario
        .always_because(
            "a new view has the records of a majority of the old one",
            known,
        )
        .sometimes("a note is held before a change", |state| {
            held(state).any(|held| held.view == 0)
        })
        .sometimes("a note is held after a change", |state| {
            held(state).any(|held| held.view > 0)
        })
        .sometimes("all members of a later view have entered it", |state| {
            latest(state).is_some_and(|later| later.number > 0 && entered(state, later))
        })
        .leads_to(
            "a change ends",
            |state| state.machines().any(|node| node.next().is_some()),
            |state| !state.machines().any(|node| node.next().is_some()),
        )
}

/// Clients that each tell of one view, once a majority of the members has entered the one before; again and again if they insist.
pub(crate) fn tellers<M: Machine>(
    scenario: Scenario<Views<M>>,
    views: Vec<View>,
    insists: bool,
) -> Scenario<Views<M>> {
    let mut before: Option<View> = None;
    views.into_iter().fold(scenario, |scenario, view| {
        let before = before.replace(view.clone());
        scenario.client_fn(move |client, _| {
            let has_settled = |before: &View| {
                let settled = Output::Settled(before.number);
                client.outputs().any(|output| *output == settled)
            };
            let may = match client.request() {
                Some(_) => insists,
                None => before.as_ref().is_none_or(has_settled),
            };
            may.then(|| Command::Enter(view.clone()))
        })
    })
}

/// Forgets what was asked or told before in the same words: clients that insist would have histories without an end.
pub(crate) fn repeated<M: Machine>(seen: &mut Vec<Seen<M>>) {
    if let Some(last) = seen.pop() {
        seen.retain(|one| *one != last);
        seen.push(last);
    }
}

/// The latest view that any node has entered.
pub(crate) fn latest<M: Machine>(state: &State<Scenario<Views<M>>>) -> Option<&View> {
    let views = state.machines().map(Views::view);
    views.max_by_key(|view| view.number)
}

/// Whether all members of `view` go on in it.
pub(crate) fn entered<M: Machine>(state: &State<Scenario<Views<M>>>, view: &View) -> bool {
    let runs = |node: &&Views<M>| node.view() == view && node.machine().is_some();
    state.machines().filter(runs).count() == view.members.len()
}

fn held(state: &State<Scenario<Member>>) -> impl Iterator<Item = Held> {
    state.clients().seen().iter().filter_map(|seen| match seen {
        Seen::Told {
            output: Output::Part(held),
            ..
        } => Some(*held),
        _ => None,
    })
}

fn known(state: &State<Scenario<Member>>) -> Result<(), String> {
    for Held { note, view } in held(state) {
        for (id, node) in (1..).map(NodeId).zip(state.nodes()) {
            let Some(node) = node.machine().filter(|node| node.view().number > view) else {
                continue;
            };
            let goes_on = node.next().is_none();
            let lacks = |notes: &Notes| !notes.kept.contains(&note);
            if goes_on && node.machine().is_some_and(lacks) {
                return Err(format!(
                    "a majority of view {view} had note {note}, and {id} is in {:?} without it",
                    node.view()
                ));
            }
        }
    }
    Ok(())
}
