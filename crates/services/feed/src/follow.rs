//! Reading the feed.

use crate::outputs::{Shared, report_consumed};
use crate::post::Post;
use bytes::Bytes;
use quorate::NodeId;
use quorate::node::MembershipStatus;
use quorate::protocol::View;
use quorate_broadcast::{Clock, Delivery, Ledger};
use std::sync::Arc;
use tokio::sync::watch;

/// Messages that a reader takes at a time, and bytes of them; the last batch may go beyond.
const MESSAGES_AT_ONCE: usize = 4096;
const BYTES_AT_ONCE: usize = 1 << 20;

/// The starting point of a reader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum From {
    /// The next message to be delivered.
    Now,
    /// The oldest retained message.
    Kept,
    /// The first message that this clock does not cover. A reader that reconnects, to any member, resumes with the
    /// clock of the messages it has [seen](News::seen).
    After(Clock),
}

/// Messages were discarded before a slow or disconnected reader got them. Reading continues after them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{missed} messages are not kept any more and were missed")]
pub struct Missed {
    /// The number of missed messages.
    pub missed: u64,
}

/// A saved clock counts messages that this member has published and then lost with its disk, before another member had them.
///
/// The member gives their numbers to its next messages, which the reader would skip. The saved state also has effects that no
/// other member will have. Replace the state and the clock with a recent copy from another member.
///
/// Two other causes make the clocks of all members too high. The restore of a backup publishes the messages again under new
/// numbers, so every reader must start without its earlier state and clock. A member whose data directory was replaced by an
/// older copy must be restored.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the reader's saved clock counts {saved} messages of this member, but the feed has only {published}. If the member was \
     restored, start with a recent copy of another member's state and clock. If the cluster was restored from a backup, start \
     without them"
)]
#[non_exhaustive]
pub struct ReaderAhead {
    /// The number of this member's messages that the saved clock counts.
    pub saved: u64,
    /// The number of this member's messages that it has in its log, or has discarded from it.
    pub published: u64,
}

impl ReaderAhead {
    /// Compares `saved` with the `view` and the `ledger` that member `me` has recovered from its disk.
    ///
    /// A message is durable at its sender before any reader gets it, so only a loss explains a higher count of the member's own
    /// messages. The counts of other members may be higher, because this one can still be catching up.
    pub(crate) fn find(
        saved: &Clock,
        me: NodeId,
        view: &View,
        ledger: &Ledger<Post>,
    ) -> Option<Self> {
        // A node that has yet to join has no name. Messages under its number are those of a former member.
        let name = view.has(me).then(|| view.name(me))?;
        let (saved, published) = (saved.get(name), ledger.received().get(name));
        (saved > published).then_some(ReaderAhead { saved, published })
    }
}

/// A reader of the feed that returns each message once, in causal order.
pub struct News {
    shared: Arc<Shared>,
    told: watch::Receiver<u64>,
    membership: watch::Receiver<MembershipStatus>,
    /// How many messages of each member it has seen, or begun after.
    seen: Clock,
    /// How far it is in the order of this member.
    position: u64,
}

impl News {
    pub(crate) fn new(
        shared: Arc<Shared>,
        membership: watch::Receiver<MembershipStatus>,
        from: From,
    ) -> Self {
        let told = shared.position.clone();
        let (seen, position) = {
            let state = shared.state.lock();
            match from {
                From::Now => (state.kept.delivered().clone(), state.kept.position()),
                From::Kept => (state.kept.gone().clone(), state.kept.gone_to()),
                From::After(seen) => (state.without_lost(seen), 0),
            }
        };
        News {
            shared,
            told,
            membership,
            seen,
            position,
        }
    }

    /// The vector clock of the messages that this reader has read or skipped.
    pub fn seen(&self) -> &Clock {
        &self.seen
    }

    /// The next messages, as soon as there are any; `None` once the group has stopped. Waits while the member has the finding
    /// `second_cluster`.
    ///
    /// # Errors
    ///
    /// If messages were discarded before they were read; reading continues after them.
    pub async fn next(&mut self) -> Option<Result<Vec<MessageBatch>, Missed>> {
        loop {
            let is_decided = |status: &_| !matches!(status, MembershipStatus::Waiting(_));
            tokio::select! {
                biased;
                decided = self.membership.wait_for(is_decided) => drop(decided.ok()?),
                _stopped = self.told.wait_for(|_| false) => return None,
            }
            self.told.mark_unchanged();
            let deliveries = match self.deliveries() {
                Ok(deliveries) => deliveries,
                Err(missed) => return Some(Err(missed)),
            };
            if deliveries.is_empty() {
                self.told.changed().await.ok()?;
            }
            let unseen = deliveries.into_iter().filter_map(|delivery| {
                self.position = delivery.last();
                self.unseen(delivery)
            });
            let told: Vec<MessageBatch> = unseen.collect();
            if !told.is_empty() {
                return Some(Ok(told));
            }
        }
    }

    fn deliveries(&mut self) -> Result<Vec<Arc<Delivery<Post>>>, Missed> {
        let state = self.shared.state.lock();
        let missed = state.kept.missed(&self.seen);
        if missed > 0 {
            self.seen.merge(state.kept.gone());
            return Err(Missed { missed });
        }
        Ok(state
            .kept
            .after(self.position, MESSAGES_AT_ONCE, BYTES_AT_ONCE))
    }

    /// The messages of a delivery that were not seen yet.
    fn unseen(&mut self, delivery: Arc<Delivery<Post>>) -> Option<MessageBatch> {
        let batch = &delivery.batch;
        let (sender, last) = (batch.sender, batch.last()?);
        let seen = self.seen.get(sender);
        if seen >= last {
            return None;
        }
        self.seen.set(sender, last);
        let first = batch.first.max(seen.saturating_add(1));
        Some(MessageBatch { delivery, first })
    }
}

/// A reader that acknowledges; see [`Feed::start_with_reader`](crate::Feed::start_with_reader).
///
/// Its member keeps every message until the reader has acknowledged it, also across restarts. So a reader that stops
/// acknowledging, or is dropped, eventually stops all members from publishing, as a member that is down does.
pub struct Reader {
    news: News,
    consume: watch::Sender<u64>,
}

impl Reader {
    pub(crate) fn new(news: News, consume: watch::Sender<u64>) -> Self {
        Reader { news, consume }
    }

    /// The next messages, as soon as there are any; `None` once the group has stopped.
    ///
    /// # Errors
    ///
    /// If the member no longer had some messages after the saved clock when it started. That happens to a member that has
    /// joined later or was restored, unless it starts with a recent copy of another member's state and clock. Reading
    /// continues after those messages.
    pub async fn next(&mut self) -> Option<Result<Vec<MessageBatch>, Missed>> {
        self.news.next().await
    }

    /// The vector clock of the messages that this reader has read or missed. Store it atomically with the state that results
    /// from them.
    pub fn seen(&self) -> &Clock {
        self.news.seen()
    }

    /// Allows the member to discard all messages that were read so far. Call it once their effect is durable.
    pub fn acknowledge(&self) {
        let kept = &mut self.news.shared.state.lock().kept;
        kept.acknowledge(self.seen());
        report_consumed(kept, &self.consume);
    }
}

/// A batch of consecutive messages from one member.
#[derive(Clone, Debug)]
pub struct MessageBatch {
    delivery: Arc<Delivery<Post>>,
    first: u64,
}

/// A message of the feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The member that it was published at.
    pub sender: NodeId,
    /// The sequence number among the sender's messages.
    pub sequence: u64,
    /// The position in the delivery order of the member that serves the reader. Other members may order concurrent
    /// messages differently.
    pub position: u64,
    /// The vector time: how many messages of each member happened before this one, itself included.
    pub clock: Clock,
    /// The author's name.
    pub author: String,
    pub body: Bytes,
}

impl MessageBatch {
    /// The member that they were published at.
    pub fn sender(&self) -> NodeId {
        self.delivery.batch.sender
    }

    /// The sequence number of the first message.
    pub fn first(&self) -> u64 {
        self.first
    }

    /// How many are left out: they were seen before.
    fn skipped(&self) -> u64 {
        self.first.saturating_sub(self.delivery.batch.first)
    }

    /// The position of the first message.
    pub fn position(&self) -> u64 {
        self.delivery.position.saturating_add(self.skipped())
    }

    /// The vector time of the first message.
    pub fn clock(&self) -> Clock {
        self.delivery.clock_of(self.first)
    }

    /// The messages as they were published.
    pub fn posts(&self) -> &[Post] {
        let skipped = usize::try_from(self.skipped()).unwrap_or(usize::MAX);
        self.delivery
            .batch
            .payloads
            .get(skipped..)
            .unwrap_or_default()
    }

    pub fn messages(&self) -> impl ExactSizeIterator<Item = Message> {
        let (first, position) = (self.first, self.position());
        self.posts().iter().enumerate().map(move |(at, post)| {
            let sequence = first.saturating_add(at as u64);
            Message {
                sender: self.sender(),
                sequence,
                position: position.saturating_add(at as u64),
                clock: self.delivery.clock_of(sequence),
                author: post.author().to_owned(),
                body: post.body(),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_member_that_reuses_a_number_is_compared_under_its_own_name() {
        let (me, name) = (NodeId(2), NodeId(102));
        let view = View::new(2, [NodeId(1), me]).with_names([(me, name)]);
        let find = |saved: &Clock| ReaderAhead::find(saved, me, &view, &Ledger::default());
        let mut saved = Clock::new();
        saved.set(me, 3);
        assert_eq!(find(&saved), None);
        saved.set(name, 1);
        assert_eq!(find(&saved).map(|ahead| ahead.saved), Some(1));
    }
}
