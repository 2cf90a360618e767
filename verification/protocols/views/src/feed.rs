//! Causal broadcast among members that change, as the feed runs it.

use crate::{entered, group, latest, tellers};
use quorate_broadcast::{self as broadcast, Broadcast, Ledger, invariants};
use quorate_check::SimulatedModel;
use quorate_machine::NodeId;
use quorate_model::{Scenario, State};
use quorate_simulator::{Random, Time};
use quorate_views::{Command, Config, View, Views};

/// The machine of the feed.
pub type Member = Views<Broadcast<u8>>;

type Found = State<Scenario<Member>>;

/// Nodes of which the founders are members at first. Each of so many messages is broadcast once, at any node and moment; a node that has
/// stopped does not take it.
fn feed(name: &str, founders: &[u32], views: Vec<View>, messages: u8) -> Scenario<Member> {
    let last = views.iter().flat_map(|view| &view.members).max();
    let last = last.map_or(0, |last| last.0);
    let nodes = founders.iter().copied().fold(last, u32::max);
    let first = founders;
    let founders: Vec<NodeId> = founders.iter().copied().map(NodeId).collect();
    let config = move |id, _: &[NodeId]| {
        Config::new(id, founders.clone(), move |view: &View| {
            broadcast::Config::new(view.name(id), view.names()).after_changes(view.number)
        })
    };
    let scenario = group::<Broadcast<u8>>(name, nodes, config);
    let scenario = tellers(scenario, views, true);
    let scenario = (1..=messages).fold(scenario, |scenario, payload| {
        scenario.client([Command::Part(broadcast::Command::Broadcast {
            id: payload.into(),
            payloads: vec![payload],
        })])
    });
    // Applications consume some of it, so that members drop what all have.
    let consumed = (1..=messages.div_ceil(3)).map(|position| {
        let position = position.into();
        Command::Part(broadcast::Command::Consumed { position })
    });
    let scenario = first.iter().fold(scenario, |scenario, id| {
        let (id, consumed) = (NodeId(*id), consumed.clone().collect::<Vec<_>>());
        scenario.client_fn(move |client, node| {
            let next = (node == id).then(|| consumed.get(client.requests().count()));
            next.flatten().cloned()
        })
    });
    scenario
        .forget(crate::repeated)
        .always_because("members hold the same messages", same)
        .always_because("a message that a member lacks is kept by another one", kept)
        .sometimes("a later member has a message of a former one", |state| {
            members(state).any(|(_, member, ledger)| {
                let mut delivered = ledger.delivered().iter();
                delivered.any(|(sender, _)| member.view().member(sender).is_none())
            })
        })
        .leads_to("all members receive the same", |state| !agree(state), agree)
}

/// The nodes that go on in the latest view.
fn members(state: &Found) -> impl Iterator<Item = (NodeId, &Member, &Ledger<u8>)> {
    let number = latest(state).map(|view| view.number);
    let nodes = (1..).map(NodeId).zip(state.nodes());
    nodes.filter_map(move |(id, node)| {
        let member = node.machine()?;
        let goes_on = member.next().is_none() && Some(member.view().number) == number;
        let ledger = member.machine().filter(|_| goes_on)?.ledger();
        Some((id, member, ledger))
    })
}

fn same(state: &Found) -> Result<(), String> {
    for (one, _, a) in members(state) {
        for (other, _, b) in members(state).filter(|(other, ..)| one < *other) {
            let mut senders = a.received().iter().map(|(sender, _)| sender);
            if let Some(sender) = senders.find(|sender| !invariants::same_messages(*sender, a, b)) {
                return Err(format!(
                    "{one} and {other} have different messages of {sender}"
                ));
            }
        }
    }
    Ok(())
}

fn kept(state: &Found) -> Result<(), String> {
    for (one, _, has) in members(state) {
        for (other, _, lacks) in members(state) {
            if let Some(sender) = invariants::dropped_too_early(has, lacks) {
                let received = lacks.received().get(sender);
                return Err(format!(
                    "{other} has {received} messages of {sender}, and {one} has dropped the next one"
                ));
            }
        }
    }
    Ok(())
}

/// Whether all members of the latest view have entered it, and have delivered the same.
fn agree(state: &Found) -> bool {
    let mut all = members(state);
    let Some((_, _, first)) = all.next() else {
        return false;
    };
    let is_same = |ledger: &Ledger<u8>| {
        ledger.received() == first.received() && ledger.delivered() == first.received()
    };
    latest(state).is_some_and(|latest| entered(state, latest))
        && is_same(first)
        && all.all(|(_, _, ledger)| is_same(ledger))
}

/// A long run: members join and leave, and some rejoin without their disks.
pub fn drawn(random: &mut Random) -> SimulatedModel<Scenario<Member>> {
    let (founders, views) = crate::registers::changes(random);
    let messages = random.within(1..=60) as u8;
    let feed = feed("random views", &founders, views, messages);
    SimulatedModel::new(feed)
        .think(Time::millis(random.within(20..=500)))
        .count("messages delivered", |state, _| {
            let delivered = members(state).map(|(_, _, ledger)| {
                let each = ledger.delivered().iter();
                each.map(|(_, count)| count).sum::<u64>()
            });
            delivered.max().unwrap_or(0)
        })
}
