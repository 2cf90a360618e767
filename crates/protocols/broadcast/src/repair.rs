//! Repair of a member's damaged log from the logs of its peers, which may be damaged too.
//!
//! A *gap* is a place in a log where records are lost. The [*outline*](Machine::outline) is a short summary of the
//! member's `Ledger`, which the runtime stores separately from the records. The outline summarises the records up to some
//! point in the log. A gap is "before the outline" or "after the outline" if it is before or after that point. A repair
//! reads a log as a sequence of `Piece` values, each of which is an intact record, a gap or the outline.
//!
//! The repair replaces a lost batch with a copy from any log, because a batch is the same on every member. The order of
//! delivery is harder to recover, because it differs between members and no other log records it. The repair can
//! reconstruct the order if the log has a single gap whose lost batches all came from one sender. The reconstructed
//! ledger must match the stored summary (the outline). Otherwise the member delivers its messages again at new positions,
//! as it does after losing its disk.
//!
//! The member cannot restart if it needs one of its own messages and no log has an intact copy. The reason is that a
//! sender's sequence numbers must be consecutive.
//!
//! | damage | result |
//! |---|---|
//! | one gap before the outline, with messages of at most one sender | The member keeps all positions. Only a peer with a copy of those messages has to answer. |
//! | any other gap | The member uses new positions, and may deliver consumed messages again. All peers have to answer, unless the outline shows which messages the member had. |
//! | a message without any intact copy | The repair reports the sender and the sequence numbers, and the member does not start. |
//! | a message without any intact copy, which is stable and which some member has consumed | The member skips that message and the earlier ones of its sender, and continues. |
//!
//! The member keeps its positions only if the gap has no record of a compaction, a restore or a lost message, and the log
//! does not begin with the restore of a group without messages. A member without any intact record skips the messages
//! that all peers have discarded.
//!
//! The repair cannot always detect the loss of the member's latest broadcasts. It misses those that were written after
//! the stored summary (the outline) and had reached no other member. The member reuses their sequence numbers, as it does
//! after losing its disk. It also misses the loss of another member's last messages, unless an intact record marks them as
//! stable, or one of the member's own messages depends on them.

#[cfg(test)]
mod tests;

use crate::lost::{Returns, is_return};
use crate::positions::{self, total};
use crate::restore::{SkippedCauses, copy_order};
use crate::{Batch, Broadcast, Clock, Config, Ledger, Payload, Record};
use quorate_machine::{Machine, NodeId, Outline, Piece, Remains, Repair};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// See [`Machine::outline`]. Summarises the ledger of the member `own` in five numbers:
///
/// 1. the total number of received messages;
/// 2. a hash of the number of messages received from each sender;
/// 3. the last delivery position;
/// 4. the number of messages that `own` has broadcast;
/// 5. zero, which is reserved for `quorate-views`.
pub(crate) fn outline<P: Payload>(own: NodeId, ledger: &Ledger<P>) -> Outline {
    let received = ledger.received();
    let (position, own) = (ledger.position(), received.get(own));
    [total(received), hash(received), position, own, 0]
}

fn hash(clock: &Clock) -> u64 {
    let words = clock
        .iter()
        .flat_map(|(sender, count)| [sender.0.into(), count]);
    words.fold(0, |hash: u64, word| {
        (hash ^ word)
            .wrapping_mul(0x9e37_79b9_7f4a_7c15)
            .rotate_left(29)
    })
}

fn raise(clock: &mut Clock, sender: NodeId, number: u64) {
    clock.set(sender, number.max(clock.get(sender)));
}

/// Whether `record` is the first record of a compaction or of a restore. It replaces all earlier records of the log.
fn begins_compaction<P>(record: &Record<P>) -> bool {
    !record.causes.iter().all(is_return)
}

/// Whether `record` can be the first record of a log.
///
/// A complete log starts with a compaction, or with a record that has a sender's first batch and marks no message as
/// consumed. Any other start means that a later compaction has deleted the earlier records.
fn begins_log<P>(record: &Record<P>) -> bool {
    let is_first = record.batches.first().is_some_and(|batch| batch.first == 1);
    begins_compaction(record) || (is_first && record.consumed == 0)
}

/// The data from the intact records of all logs that the repair can read: this member's, and those of the peers that have
/// answered.
struct Pool<P> {
    /// The batches, indexed by their sender and their first sequence number.
    batches: BTreeMap<(NodeId, u64), Arc<Batch<P>>>,
    stable: Clock,
    /// For each sender, the number of messages that at least one member's application is known to have consumed.
    consumed: Clock,
    lost: Clock,
    returns: Returns,
    /// The vector timestamps of discarded batches, each with the number of its last message.
    timestamps: Vec<(u64, SkippedCauses)>,
}

/// The member's state before its log was damaged, as far as the intact parts of the log show it.
#[derive(Default)]
struct Evidence {
    /// For each sender, a lower bound for the number of messages that the member had received.
    received: Clock,
    /// Whether `received` has the exact counts instead of lower bounds. This is true if the counts match the stored
    /// summary of the ledger, and all records written after that summary are intact.
    is_exact: bool,
    /// For each sender, the number of messages that the member had discarded, according to the records before the first
    /// damaged place in its log.
    forgotten: Clock,
    /// The highest delivery position that occurs in the log.
    position: u64,
    /// Whether the records before the first damaged place have a message. A restore chooses its positions before that.
    has_beginning: bool,
}

/// See [`Machine::repair`].
pub(crate) fn repair<P: Payload>(
    config: &Config,
    own: Remains<'_, Record<P>>,
    peers: Vec<Remains<'_, Record<P>>>,
) -> Repair<Record<P>> {
    let have_all_answered = peers.iter().all(|peer| peer.has_answered);
    let mut pool = Pool {
        batches: BTreeMap::new(),
        stable: Clock::new(),
        consumed: Clock::new(),
        lost: Clock::new(),
        returns: Returns::default(),
        timestamps: Vec::new(),
    };
    let mut pieces = Vec::from_iter(own.pieces);
    let is_compaction =
        |piece: &Piece<_>| matches!(piece, Piece::Record(record) if begins_compaction(record));
    pieces.drain(..pieces.iter().rposition(is_compaction).unwrap_or(0));
    let mut evidence = pool.read(config, config.id, pieces.iter().cloned());
    let answered = peers.into_iter().filter(|peer| peer.has_answered);
    let peers = Vec::from_iter(answered.map(|peer| pool.read(config, peer.node, peer.pieces)));
    if let Some(ledger) = pool.replay(config, &pieces) {
        return Repair::Complete(ledger.compacted_after(None));
    }
    if !have_all_answered && !evidence.is_exact {
        return Repair::NeedsAll;
    }
    evidence.received.merge(&pool.stable);
    for peer in &peers {
        raise(
            &mut evidence.received,
            config.id,
            peer.received.get(config.id),
        );
    }
    if !pieces.iter().any(|piece| matches!(piece, Piece::Record(_))) {
        // This member's log has no intact record, so it does not show which messages the member had discarded. Skip the
        // messages that all answering peers have discarded.
        for (sender, _) in pool.stable.iter() {
            let forgotten = peers.iter().map(|peer| peer.forgotten.get(sender));
            evidence.forgotten.set(sender, forgotten.min().unwrap_or(0));
        }
    }
    if !evidence.is_exact && !evidence.has_beginning {
        // The lost records may have been those of a restore, which skips many positions.
        let mut received = evidence.received.clone();
        peers.iter().for_each(|peer| received.merge(&peer.received));
        let restored = positions::after_restore(config, &received, &evidence.forgotten);
        evidence.position = evidence.position.max(restored);
    }
    if !evidence.is_exact && (config.has_former || peers.is_empty()) {
        // The lost records may have had any number of messages that no other log shows.
        evidence.position = evidence.position.saturating_add(positions::STRIDE);
    }
    let (ledger, losses) = pool.rebuild(config, &evidence);
    let records = ledger.compacted_after(None);
    match losses.is_empty() {
        true => Repair::Complete(records),
        false if !have_all_answered => Repair::NeedsAll,
        false => Repair::Lost {
            what: losses.join(", and "),
            rest: records,
        },
    }
}

impl<P: Payload> Pool<P> {
    fn read(
        &mut self,
        config: &Config,
        node: NodeId,
        pieces: impl Iterator<Item = Piece<Record<P>>>,
    ) -> Evidence {
        let (mut evidence, mut prefix, mut has_gaps) =
            (Evidence::default(), Ledger::default(), false);
        // Apply the records before the first damaged place in the log to the ledger `prefix`. The remaining records
        // cannot be applied, but they help to find out which messages the application had consumed. So `later` gets a
        // tuple for each remaining record that has batches. The tuple has the number of messages received before the
        // record, the sender of its first batch, and the sequence number just before that batch.
        let (mut later, mut consumed, mut offset) = (Vec::new(), 0, None);
        for piece in pieces {
            match piece {
                Piece::Record(record) => {
                    self.add(config, &record, &mut evidence.received);
                    consumed = consumed.max(record.consumed);
                    if begins_compaction(&record) {
                        (prefix, has_gaps) = (Ledger::default(), false);
                    }
                    if !has_gaps {
                        Broadcast::apply(&mut prefix, &record);
                    } else if let Some(batch) = record.batches.first() {
                        let added = record
                            .batches
                            .iter()
                            .map(|batch| batch.payloads.len() as u64);
                        let count = total(&evidence.received).saturating_sub(added.sum());
                        later.push((count, batch.sender, batch.first - 1));
                    }
                }
                Piece::Outline([count, counts, position, own, _]) => {
                    raise(&mut evidence.received, node, own);
                    let received = &evidence.received;
                    evidence.is_exact = [total(received), hash(received)] == [count, counts];
                    evidence.position = position;
                    offset = (count > 0).then(|| position.saturating_sub(count));
                }
                _ => (has_gaps, evidence.is_exact) = (true, false),
            }
        }
        self.consumed.merge(prefix.consumed_of_each());
        // Compute `offset`, the number of delivery positions that a restore or an earlier repair has skipped. The n-th
        // delivered message has the position `n + offset`. Without that number, `consumed` says nothing about messages.
        evidence.has_beginning = !prefix.received().is_empty();
        let skipped = prefix.position().saturating_sub(total(prefix.delivered()));
        let offset = offset.max(evidence.has_beginning.then_some(skipped));
        for (count, sender, before) in later {
            if offset.is_some_and(|offset| count.saturating_add(offset) <= consumed) {
                raise(&mut self.consumed, sender, before);
            }
        }
        evidence.forgotten = prefix.discarded();
        for causes in prefix.skipped_causes() {
            let number = evidence.forgotten.get(causes.sender);
            self.timestamps.push((number, causes));
        }
        evidence.position = evidence.position.max(consumed).max(prefix.position());
        evidence
    }

    /// Adds the contents of `record` to the pool. Also raises `received` to include the messages that the member must
    /// have had when it wrote the record.
    fn add(&mut self, config: &Config, record: &Record<P>, received: &mut Clock) {
        self.stable.merge(&record.floor);
        self.lost.merge(&record.lost);
        for (member, clock) in record.causes.iter().filter(|entry| is_return(entry)) {
            self.returns.insert(*member, clock);
        }
        received.merge(&record.floor);
        if begins_compaction(record) {
            // In the first record of a compaction, `floor` counts the discarded messages. Count them as consumed, because
            // only consumed messages are discarded.
            self.consumed.merge(&record.floor);
        }
        for batch in &record.batches {
            raise(received, batch.sender, batch.last().unwrap_or(0));
            if batch.sender == config.id {
                let causes = batch.after.iter();
                for (sender, number) in causes.filter(|(sender, _)| config.slot(*sender).is_some())
                {
                    raise(received, sender, number);
                }
            }
            let key = (batch.sender, batch.first);
            self.batches.entry(key).or_insert_with(|| batch.clone());
        }
    }

    fn after(&self, sender: NodeId, number: u64) -> impl Iterator<Item = &Arc<Batch<P>>> {
        let range = (sender, number.saturating_add(1))..=(sender, u64::MAX);
        self.batches.range(range).map(|(_, batch)| batch)
    }

    /// The vector timestamp of the message `number` of `sender`, as far as the intact records show it.
    fn timestamp(&self, sender: NodeId, number: u64) -> SkippedCauses {
        let mut certain = Clock::new();
        for (_, batch) in self.batches.range((sender, 0)..=(sender, number)) {
            certain.merge(&batch.after);
        }
        let mut possible = certain.clone();
        for (last, causes) in &self.timestamps {
            if causes.sender == sender && *last <= number {
                certain.merge(&causes.certain);
                possible.merge(&causes.possible);
            }
        }
        SkippedCauses {
            sender,
            certain,
            possible,
        }
    }

    fn senders(&self) -> BTreeSet<NodeId> {
        self.batches.keys().map(|(sender, _)| *sender).collect()
    }

    /// Tries to reconstruct the member's ledger with the original delivery positions.
    ///
    /// The function makes one attempt per sender: it replays the log with that sender's batches in place of the lost
    /// records. Returns the first ledger that matches the summary stored with the log, or `None` if no attempt matches.
    fn replay(&self, config: &Config, pieces: &[Piece<Record<P>>]) -> Option<Ledger<P>> {
        let is_gap = |piece: &Piece<_>| matches!(piece, Piece::Gap);
        let first = pieces.iter().position(is_gap).unwrap_or(pieces.len());
        let mut prefix = Ledger::default();
        records(&pieces[..first]).for_each(|record| Broadcast::apply(&mut prefix, record));
        let Some(last) = pieces.iter().rposition(is_gap) else {
            return Some(prefix);
        };
        let is_truncated = records(&pieces[..first])
            .next()
            .is_some_and(|record| !begins_log(record));
        if is_truncated || records(&pieces[first..last]).any(|record| !record.batches.is_empty()) {
            return None;
        }
        // The outline does not show whether the gap had the return of a member, which changes the order of delivery.
        let is_marked = |(member, _)| prefix.lost().get(member) > 0;
        if !prefix.new_returns(config).is_empty() || self.returns.entries().any(is_marked) {
            return None;
        }
        let (at, expected) = pieces
            .iter()
            .enumerate()
            .skip(last)
            .find_map(|(at, piece)| match piece {
                Piece::Outline(outline) => Some((at, *outline)),
                _ => None,
            })?;
        let (between, rest) = (&pieces[last..at], &pieces[at..]);
        let batches = || records(between).flat_map(|record| &record.batches);
        let mut received = prefix.received().clone();
        batches().for_each(|batch| raise(&mut received, batch.sender, batch.last().unwrap_or(0)));
        let surplus = expected[0].saturating_sub(total(&received));
        self.senders()
            .into_iter()
            .chain([config.id])
            .find_map(|sender| {
                let had = prefix.received().get(sender);
                let next = batches().find(|batch| batch.sender == sender && batch.first > had);
                let end = next.map_or(had.saturating_add(surplus), |next| next.first - 1);
                let mut ledger = prefix.clone();
                for batch in self
                    .after(sender, had)
                    .take_while(|batch| batch.first <= end)
                {
                    ledger.take(batch.clone());
                }
                for record in records(between) {
                    let mut taken = record.batches.iter();
                    let fits = taken.all(|batch| {
                        batch.first <= ledger.received().get(batch.sender)
                            || ledger.take(batch.clone())
                    });
                    // Abandon the attempt for `sender` if `ledger` lacks a message that `record` marks as stable or
                    // consumed. Applying the record would skip the missing message, and its original delivery position
                    // would be lost.
                    let mut floor = record.floor.iter();
                    let is_within =
                        floor.all(|(sender, number)| number <= ledger.received().get(sender));
                    if !fits || !is_within || record.consumed > ledger.position() {
                        return None;
                    }
                    Broadcast::apply(&mut ledger, record);
                }
                (outline(config.id, &ledger) == expected).then(|| {
                    records(rest).for_each(|record| Broadcast::apply(&mut ledger, record));
                    ledger
                })
            })
    }

    /// Builds a ledger from the intact batches of all logs, with new delivery positions. Also returns descriptions of the
    /// messages that the member needs and that are missing from every log.
    fn rebuild(&self, config: &Config, own: &Evidence) -> (Ledger<P>, Vec<String>) {
        let mut senders = self.senders();
        senders.extend(own.received.iter().map(|(sender, _)| sender));
        senders.extend(&config.members);
        let (mut start, mut batches, mut losses) = (Clock::new(), Vec::new(), Vec::new());
        let mut position = own.position;
        for sender in senders {
            let (first, run, end) = self.run(sender, own.forgotten.get(sender));
            let needed = own.received.get(sender);
            if end < needed {
                let next = self.after(sender, end).next();
                let last = next.map_or(needed, |batch| batch.first - 1);
                losses.push(format!(
                    "messages {} to {last} of member {} (and so the later ones that depend on them)",
                    end + 1,
                    sender.0
                ));
            }
            start.set(sender, first);
            batches.extend(run);
            // Raise `position` so that the new delivery positions are above all old ones. Add an upper bound for the
            // messages of `sender` that the member has delivered: the count found in the logs, plus `window_messages`.
            let delivered = end
                .max(needed)
                .saturating_add(config.window_messages as u64);
            position = position.saturating_add(delivered);
        }
        let mut ledger = Ledger::default();
        ledger.mark_lost(&self.lost);
        let skipped = start.iter();
        let causes =
            skipped.map(|(sender, number)| (sender, self.timestamp(sender, number).certain));
        ledger.restore_causes(&Vec::from_iter(causes.chain(self.returns.entries())));
        ledger.skip_to(&start, position);
        let senders = self.senders().into_iter();
        let causes = senders.map(|sender| self.timestamp(sender, start.get(sender)));
        let order = copy_order(causes.collect(), &start);
        batches.sort_by_cached_key(|batch| order.iter().position(|it| *it == batch.sender));
        for batch in batches {
            ledger.take(batch.clone());
        }
        let mut stable = start;
        for (sender, number) in self.stable.iter() {
            raise(
                &mut stable,
                sender,
                number.min(ledger.received().get(sender)),
            );
        }
        ledger.collect(&stable);
        if losses.is_empty() && ledger.pending(config.id) > 0 {
            losses.push(
                "messages of other members on which this member's messages depend".to_owned(),
            );
        }
        (ledger, losses)
    }

    /// Finds consecutive batches of `sender` in the intact records. Returns `(start, batches, end)`, where `batches` has
    /// the messages with the sequence numbers `start + 1` to `end`.
    ///
    /// The search begins after the given `start`, and normally stops at the first missing message. However, a message
    /// that is both stable and consumed may be missing because members have discarded it. If the missing messages are
    /// stable and consumed, the search starts over after them, and returns a higher `start`.
    fn run(&self, sender: NodeId, mut start: u64) -> (u64, Vec<&Arc<Batch<P>>>, u64) {
        let discarded = self.consumed.get(sender).min(self.stable.get(sender));
        let (mut run, mut end) = (Vec::new(), start);
        for batch in self.after(sender, start) {
            if batch.first - 1 != end {
                if batch.first - 1 > discarded {
                    break;
                }
                (start, run) = (batch.first - 1, Vec::new());
            }
            end = batch.last().unwrap_or(end);
            run.push(batch);
        }
        match end < discarded {
            true => (discarded, Vec::new(), discarded),
            false => (start, run, end),
        }
    }
}

fn records<R>(pieces: &[Piece<R>]) -> impl Iterator<Item = &R> {
    pieces.iter().filter_map(|piece| match piece {
        Piece::Record(record) => Some(record),
        _ => None,
    })
}
