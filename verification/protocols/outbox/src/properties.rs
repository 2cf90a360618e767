//! The safety properties, and the situations that a configuration must reach.

use crate::clients::{Link, applying};
use crate::{Limits, OutboxModel, disk, machine};
use quorate_model::{Property, Protocol, State, ensure};
use quorate_outbox::{Message, invariants};

const KEPT: &str = "an accepted item is at the replica or in the outbox";
const ORDER: &str = "a replica applies the items of a source in order";
const ONCE: &str = "an item is applied once, unless a crash interrupts it";
const UNIQUE: &str = "a position is accepted once";
const BOUNDED: &str = "the outbox and its batches stay within their limits";
const CONSISTENT: &str = "a node's bookkeeping is consistent";
const SYNCED: &str = "memory and disk agree once synced";

pub(crate) const ALL_RELEASED: &str = "all items are released";
pub(crate) const FULL: &str = "an item waits for room";
pub(crate) const SEVERAL: &str = "a batch has several items";
pub(crate) const OVERLAP: &str = "a batch arrives of which a part is applied";
pub(crate) const REPEATED: &str = "an item is applied again after a crash";
pub(crate) const AHEAD: &str = "one replica is ahead of another";
pub(crate) const CONCURRENT: &str = "two batches are applied at the same time";

type Condition = fn(&State<OutboxModel>, &OutboxModel) -> bool;

/// Checks one source with one of its replicas.
type LinkCheck = fn(&State<OutboxModel>, Link) -> Result<(), String>;

pub(crate) fn safety(limits: &Limits) -> Vec<Property<OutboxModel>> {
    let on_links = |name, check: LinkCheck| {
        Property::always_because(name, move |state, model: &OutboxModel| {
            model.limits.links().try_for_each(|link| check(state, link))
        })
    };
    let mut all = vec![
        on_links(KEPT, kept),
        on_links(ORDER, in_order),
        on_links(ONCE, once),
        Property::always_because(UNIQUE, |state: &State<OutboxModel>, _| {
            let reused = state.clients().reused;
            reused.map_or(Ok(()), |(source, position)| {
                Err(format!("{source} accepts another item as {position}"))
            })
        }),
        Property::always(BOUNDED, is_bounded),
        Property::always_because(CONSISTENT, consistent),
        Property::always(SYNCED, |state: &State<OutboxModel>, _| {
            state.nodes().all(|node| {
                let synced = node.up().filter(|up| up.unsynced.is_empty());
                synced.is_none_or(|up| up.machine.state() == node.durable())
            })
        }),
    ];
    let situations: [(&str, Condition); 7] = [
        (ALL_RELEASED, all_released),
        (FULL, is_full),
        (SEVERAL, has_several),
        (OVERLAP, overlaps),
        (REPEATED, repeats),
        (AHEAD, is_ahead),
        (CONCURRENT, is_concurrent),
    ];
    let wanted = situations.into_iter();
    let wanted = wanted.filter(|(name, _)| limits.reaches.contains(name));
    all.extend(wanted.map(|(name, condition)| Property::sometimes(name, condition)));
    all
}

/// An outbox has one copy, so the items of a source whose disk is lost are exempt.
fn kept(state: &State<OutboxModel>, (source, replica): Link) -> Result<(), String> {
    let (clients, Some(disk)) = (state.clients(), disk(state, source)) else {
        return Ok(());
    };
    let stored = clients.stored((source, replica));
    let deleted = (clients.deleted(source) > stored).then_some(stored + 1);
    let lost = invariants::lost_item(disk, clients.accepted(source), replica, stored);
    lost.or(deleted).map_or(Ok(()), |item| {
        Err(format!(
            "{replica} lacks item {item} of {source}, which will not send it"
        ))
    })
}

fn in_order(state: &State<OutboxModel>, link: Link) -> Result<(), String> {
    let ((source, replica), stored) = (link, state.clients().stored(link));
    let Some((after, last)) = applying(state, link) else {
        return Ok(());
    };
    ensure(after <= stored, || {
        format!("{replica} has {stored} items of {source}, and continues after item {after}")
    })?;
    let exists = disk(state, source).is_none_or(|disk| last <= disk.last());
    ensure(exists, || {
        format!("{replica} applies item {last}, which is not on the disk of {source}")
    })
}

/// A crash may repeat only the items that neither disk has recorded as applied.
fn once(state: &State<OutboxModel>, link: Link) -> Result<(), String> {
    let (source, replica) = link;
    let Some((after, _)) = applying(state, link) else {
        return Ok(());
    };
    let recorded = disk(state, replica).map(|disk| disk.applied(source));
    let acknowledged = disk(state, source).map(|disk| disk.acknowledged(replica));
    let done = match state.spent().crashes {
        0 => state.clients().stored(link),
        _ => recorded.max(acknowledged).unwrap_or(0),
    };
    ensure(after >= done, || {
        format!("{replica} applies item {} of {source} again", after + 1)
    })
}

fn is_bounded(state: &State<OutboxModel>, model: &OutboxModel) -> bool {
    let mut nodes = model.nodes.iter().zip(state.nodes());
    let mut sent = state.network();
    nodes.all(|(id, node)| invariants::is_bounded(model.config(*id), node.durable()))
        && sent.all(|sent| {
            let config = model.config(sent.from);
            let sender = disk(state, sent.from);
            sender.is_none_or(|disk| invariants::is_batch_bounded(config, &sent.message, disk))
        })
}

fn consistent(state: &State<OutboxModel>, model: &OutboxModel) -> Result<(), String> {
    model.nodes.iter().try_for_each(|id| {
        let checked = machine(state, *id).map(|outbox| invariants::node(model.config(*id), outbox));
        checked
            .unwrap_or(Ok(()))
            .map_err(|rule| format!("{id}: {rule}"))
    })
}

fn all_released(state: &State<OutboxModel>, model: &OutboxModel) -> bool {
    let mut links = model.limits.links();
    links.all(|(source, _)| state.clients().deleted(source) == model.limits.items)
}

fn is_full(state: &State<OutboxModel>, model: &OutboxModel) -> bool {
    model.limits.links().any(|(source, _)| {
        machine(state, source).is_some_and(|outbox| {
            let next = model.limits.size_after(outbox.state().last());
            next.is_some_and(|bytes| !outbox.has_room(model.config(source), bytes))
        })
    })
}

fn has_several(state: &State<OutboxModel>, model: &OutboxModel) -> bool {
    let mut batches = model
        .limits
        .links()
        .filter_map(|link| applying(state, link));
    batches.any(|(after, last)| last > after + 1)
}

fn overlaps(state: &State<OutboxModel>, _: &OutboxModel) -> bool {
    state.network().any(|sent| {
        let applied = machine(state, sent.to).map_or(0, |it| it.state().applied(sent.from));
        matches!(sent.message, Message::Batch { after, last } if after < applied && applied < last)
    })
}

fn repeats(state: &State<OutboxModel>, model: &OutboxModel) -> bool {
    model.limits.links().any(|link| {
        applying(state, link).is_some_and(|(after, _)| after < state.clients().stored(link))
    })
}

fn is_ahead(state: &State<OutboxModel>, _: &OutboxModel) -> bool {
    let mut disks = state.nodes().map(|node| node.durable());
    disks.any(|disk| !disk.progress().acknowledged.is_empty())
}

fn is_concurrent(state: &State<OutboxModel>, model: &OutboxModel) -> bool {
    let mut batches = model
        .limits
        .links()
        .filter_map(|link| applying(state, link));
    batches.nth(1).is_some()
}

/// The reasons for which `quorate_outbox::invariants` refuses a step. A test compares them with its source.
pub(crate) const OF_STEPS: &[&str] = &[
    "a source's positions never decrease",
    "an item keeps its position",
    "an acknowledgement is never taken back",
    "a replica applies one batch of a source at a time",
    "a replica's applied position never decreases",
];
