//! Invariants of a member, of a step, and of a whole group.
//!
//! The checks in this module correspond to the TLA+ properties in `specs/broadcast`. The model checker evaluates them in
//! every state, and debug builds evaluate [`node`] after every step.

use crate::{Broadcast, Clock, Config, Ledger, Payload};
use quorate_machine::NodeId;

/// Checks the invariants of a single member.
///
/// # Errors
///
/// The violated invariant.
pub fn node<P: Payload>(config: &Config, member: &Broadcast<P>) -> Result<(), &'static str> {
    let ledger = member.ledger();
    ledger.consistent()?;
    let own = ledger.received().get(config.id);
    if member
        .matrix_clock()
        .iter()
        .any(|row| row.get(config.id) > own)
    {
        return Err("no member has a message before its sender does");
    }
    // A restore can copy an own message whose cause no peer has. That message and the later ones wait until it is lost.
    if ledger.pending(config.id) > 0 && !ledger.is_recovered() {
        return Err("own messages are delivered at once");
    }
    Ok(())
}

/// Whether every entry of `more` is at least as large as that of `less`.
fn covers(more: &Clock, less: &Clock) -> bool {
    less <= more
}

/// Checks a step of one member: no receipt, delivery or consumption of a message is undone.
///
/// # Errors
///
/// The violated invariant.
pub fn step<P: Payload>(before: &Broadcast<P>, after: &Broadcast<P>) -> Result<(), &'static str> {
    let (was, is) = (before.ledger(), after.ledger());
    if !covers(is.received(), was.received()) {
        return Err("the count of received messages never decreases");
    }
    if !covers(is.delivered(), was.delivered()) || is.position() < was.position() {
        return Err("the count of delivered messages never decreases");
    }
    if is.consumed() < was.consumed() || !covers(is.stable(), was.stable()) {
        return Err("the counts of consumed and of stable messages never decrease");
    }
    let old = was.delivered_after(is.consumed());
    if !old.eq(is
        .unconsumed()
        .take(was.delivered_after(is.consumed()).count()))
    {
        return Err("the order of delivered messages never changes");
    }
    Ok(())
}

/// Checks that a step respects the limits on kept messages. A member's own messages must fit into its window, and the
/// messages of each peer must fit into `hold_messages` and `hold_bytes`.
///
/// A member may be above a limit, as long as the step does not increase the excess. This exception is needed after a lost
/// disk, when the restored member copies the messages of all peers.
///
/// # Errors
///
/// The violated invariant.
pub fn window<P: Payload>(
    config: &Config,
    before: &Broadcast<P>,
    after: &Broadcast<P>,
) -> Result<(), &'static str> {
    let within = |sender: NodeId, messages: usize, bytes: usize| {
        let (had, had_bytes) = before.ledger().kept(sender);
        let (kept, kept_bytes) = after.ledger().kept(sender);
        kept <= messages.max(had) && kept_bytes <= bytes.max(had_bytes)
    };
    if !within(config.id, config.window_messages, config.window_bytes) {
        return Err("own messages are within the window");
    }
    let one_batch = |sender| after.ledger().kept_after(sender, 0).nth(1).is_none();
    let (messages, bytes) = (config.hold_messages(), config.hold_bytes());
    let mut peers = config.peers();
    match peers.all(|sender| within(sender, messages, bytes) || one_batch(sender)) {
        true => Ok(()),
        false => Err("the messages of a sender are within the limit"),
    }
}

/// Checks garbage collection: the messages that member `id` considers `stable` must be on the disk of every other
/// member.
pub fn stable_is_durable<'a, P: Payload>(
    id: NodeId,
    stable: &Clock,
    disks: impl IntoIterator<Item = (NodeId, &'a Ledger<P>)>,
) -> bool {
    let mut others = disks.into_iter().filter(|(member, _)| *member != id);
    others.all(|(_, disk)| covers(disk.received(), stable))
}

/// Checks that `holder` has not discarded a message that `other` still needs. Returns the sender of a message that was
/// discarded too early, or `None` if the check passes.
pub fn dropped_too_early<P: Payload>(holder: &Ledger<P>, other: &Ledger<P>) -> Option<NodeId> {
    holder.received().iter().find_map(|(sender, number)| {
        let received = other.received().get(sender);
        let supplies = || {
            let next = holder.kept_after(sender, received).next();
            next.is_some_and(|batch| batch.first == received + 1)
        };
        (received < number && !supplies()).then_some(sender)
    })
}

/// Returns a member whose disk lacks the message of `sender` with the sequence number `number`, or `None` if all `disks`
/// have received that message.
pub fn member_without<'a, P: Payload>(
    sender: NodeId,
    number: u64,
    disks: impl IntoIterator<Item = (NodeId, &'a Ledger<P>)>,
) -> Option<NodeId> {
    let mut disks = disks.into_iter();
    disks.find_map(|(id, disk)| (disk.received().get(sender) < number).then_some(id))
}

/// Checks agreement: if both ledgers keep a batch of `sender` with the same sequence number, the two batches are equal.
pub fn same_messages<P: Payload>(sender: NodeId, one: &Ledger<P>, other: &Ledger<P>) -> bool {
    let shared = one.received().get(sender).min(other.received().get(sender));
    // Both ledgers keep their batches in order, so one pass finds all pairs with the same number.
    let mut theirs = other.kept_after(sender, 0).peekable();
    let mine = one.kept_after(sender, 0);
    mine.take_while(|batch| batch.first <= shared).all(|batch| {
        while theirs.next_if(|it| it.first < batch.first).is_some() {}
        let same_place = theirs.peek().filter(|it| it.first == batch.first);
        same_place.is_none_or(|it| *it == batch)
    })
}

/// A violation of causal delivery.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Misdelivery {
    /// A message was delivered before one of its causes.
    CauseMissing,
    /// A message was delivered after a later message of the same sender.
    OutOfOrder,
    /// A message was delivered at two positions.
    Twice,
    /// A position was used for two different messages, or was skipped.
    OrderChanged,
}

/// Checks the delivery of `message` to an application, and returns the violations.
///
/// `history` lists the messages that the application has received so far. `at` is the index in `history` that corresponds
/// to the delivery's position: an existing index for a redelivery, or `history.len()` for a new message. A new message is
/// appended to `history`.
///
/// `is_later` must be true for the messages that the same sender broadcast after `message`.
pub fn delivery<N: PartialEq>(
    history: &mut Vec<N>,
    at: usize,
    message: N,
    mut causes: impl Iterator<Item = N>,
    is_later: impl Fn(&N) -> bool,
) -> Vec<Misdelivery> {
    if history.get(at) == Some(&message) {
        return Vec::new();
    }
    if at != history.len() {
        return vec![Misdelivery::OrderChanged];
    }
    if history.contains(&message) {
        return vec![Misdelivery::Twice];
    }
    let mut violations = Vec::new();
    if !causes.all(|cause| history.contains(&cause)) {
        violations.push(Misdelivery::CauseMissing);
    }
    if history.iter().any(is_later) {
        violations.push(Misdelivery::OutOfOrder);
    }
    history.push(message);
    violations
}
