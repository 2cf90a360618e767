//! Membership changes: retrying requests that the machine dropped, and counting messages that only this member has.

use crate::feed::{Member, ahead};
use crate::outputs::Shared;
use crate::post::{Origin, Post};
use quorate::NodeId;
use quorate::protocol::driver::Handle;
use quorate_broadcast::Clock;
use std::collections::HashSet;
use std::sync::Arc;
use tokio::sync::watch;

/// Has requests made again that were lost with a change: a machine that has stopped for it takes none, and forgets those that it had yet to
/// broadcast. `entered` changes whenever the member has followed a change.
///
/// The machine is looked at once it has stepped everything that it was handed before. So what it does not know then, it will never know.
pub(crate) async fn ask_again(
    handle: Handle<Member>,
    me: NodeId,
    shared: Arc<Shared>,
    mut entered: watch::Receiver<u64>,
) {
    while entered.changed().await.is_ok() {
        let asked = shared.state.lock().asked.clone();
        let Ok(taken) = handle.look(move |member| taken(member, me)).await else {
            return; // the group has stopped
        };
        for (id, origin) in asked {
            if !taken.contains(&origin) && shared.state.lock().asked.remove(&id).is_some() {
                shared.pending.answer(&origin, None);
            }
        }
    }
}

/// The requests of member `me` whose messages the machine has, broadcast or not yet.
fn taken(member: &Member, me: NodeId) -> HashSet<Origin> {
    let Some(machine) = member.machine() else {
        return HashSet::new();
    };
    let kept = machine.ledger().kept_after(member.view().name(me), 0);
    let broadcast = kept.flat_map(|batch| batch.payloads.iter());
    let posts = broadcast.chain(machine.outbox());
    posts.filter_map(Post::origin).collect()
}

/// The members but `me`, and what they are known to have.
pub(crate) fn others(member: &Member, me: NodeId) -> impl Iterator<Item = (NodeId, &Clock)> {
    let view = member.view();
    let rows = member
        .machine()
        .map_or(&[][..], |machine| machine.matrix_clock());
    let rows = view.names().into_iter().zip(rows);
    let rows = rows.filter_map(|(name, row)| Some((view.member(name)?, row)));
    rows.filter(move |(other, _)| *other != me)
}

/// How many messages no member but `me` has, as far as it is known. That includes those that it has yet to broadcast.
pub(crate) fn alone(member: &Member, me: NodeId) -> u64 {
    let Some(machine) = member.machine() else {
        return 0;
    };
    let ledger = machine.ledger();
    let mut elsewhere = ledger.stable().clone();
    for (_, row) in others(member, me) {
        elsewhere.merge(row);
    }
    ahead(ledger.received(), &elsewhere).saturating_add(machine.gathered() as u64)
}
