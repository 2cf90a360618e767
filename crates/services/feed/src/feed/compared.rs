//! The checksums of the messages that the members keep.
//!
//! Members deliver concurrent messages in different orders, but each sender's messages have the same numbers everywhere.
//! The coordinator names a range of numbers for each sender, and every member that keeps a whole range compares it.

use std::hash::Hash;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use quorate::checksums::{Checksums, Compared, Crc32, MembersOf, Sums};
use quorate::{GroupId, NodeId, Replica, StateMachine, Wire};
use quorate_broadcast::Delivery;

use super::Feed;
use crate::post::Post;

/// Senders are divided into this many parts, so that a finding about a part outlasts changes of the members.
const PARTS: usize = 16;

#[derive(Message)]
struct Ranges {
    #[prost(message, repeated, tag = "1")]
    ranges: Vec<Range>,
}

/// The messages of `sender` with the numbers after `after`, up to `last`.
#[derive(Message)]
struct Range {
    #[prost(uint32, tag = "1")]
    sender: u32,
    #[prost(uint64, tag = "2")]
    after: u64,
    #[prost(uint64, tag = "3")]
    last: u64,
}

struct ComparedFeed<S: StateMachine>(Feed, MembersOf<S>);

impl Feed {
    /// Starts comparing the kept messages of `group` between the members of `store`. Call it before the node connects.
    #[doc(hidden)]
    pub fn compare<S: StateMachine<Command: Wire, Query: Wire>>(
        &self,
        group: GroupId,
        store: &Replica<S>,
    ) -> Checksums {
        let (checksums, rounds) = Checksums::new(self.node().transport(), group, 0);
        let (feed, compared) = (
            self.clone(),
            ComparedFeed(self.clone(), MembersOf(store.clone())),
        );
        store.node().tasks().spawn("feed checksums", async move {
            tokio::select! {
                () = feed.stopped() => {}
                never = rounds.run(compared) => match never {},
            }
        });
        self.0.checksums.get_or_init(|| checksums.clone());
        checksums
    }

    /// The results of the comparisons, if they were started.
    pub(crate) fn checksums(&self) -> Option<&Checksums> {
        self.0.checksums.get()
    }
}

/// The checksum of each part; `None` for a part with a range that `kept` does not cover.
fn sums(kept: &[Arc<Delivery<Post>>], ranges: &[Range]) -> Sums {
    let mut parts = vec![Some(Crc32::new()); PARTS];
    for range in ranges {
        let batches = kept
            .iter()
            .map(|it| &it.batch)
            .filter(|it| it.sender.0 == range.sender);
        let numbered = batches.flat_map(|batch| (batch.first..).zip(&batch.payloads));
        let within = numbered.filter(|(number, _)| range.after < *number && *number <= range.last);
        let (part, mut count) = (&mut parts[range.sender as usize % PARTS], 0);
        for (_, post) in within {
            part.iter_mut().for_each(|hasher| post.hash(hasher));
            count += 1;
        }
        if count != range.last.saturating_sub(range.after) {
            *part = None;
        }
    }
    Vec::from_iter(parts.into_iter().map(|part| part.map(Crc32::finalize)))
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Compared for ComparedFeed<S> {
    type Prepared = ();

    fn members(&self) -> Vec<NodeId> {
        self.1.members()
    }

    fn is_coordinator(&self) -> bool {
        *self.0.0.shared.position.borrow() > 0 && self.1.is_coordinator()
    }

    async fn prepare(&self) -> Option<()> {
        Some(())
    }

    async fn position(&self) -> Option<Bytes> {
        let kept = &self.0.0.shared.state.lock().kept;
        let ranges = kept.delivered().iter().map(|(sender, last)| Range {
            sender: sender.0,
            // Once messages are discarded, the others may already lack the oldest ones that this member keeps.
            after: match kept.gone().get(sender) {
                0 => 0,
                gone => gone.midpoint(last),
            },
            last,
        });
        let ranges = ranges.collect();
        Some(Ranges { ranges }.encode_to_vec().into())
    }

    async fn checksums(&self, (): (), position: Bytes) -> Option<(Sums, Duration)> {
        let (Ranges { ranges }, began) = (Ranges::decode(position).ok()?, Instant::now());
        let kept = self
            .0
            .0
            .shared
            .state
            .lock()
            .kept
            .after(0, usize::MAX, usize::MAX);
        Some((sums(&kept, &ranges), began.elapsed()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::post::Origin;
    use quorate_broadcast::{Batch, Clock, Ledger};

    /// The checksums of the first two messages of the senders 1 and 2, at a member that has delivered `messages`.
    fn sums_of(messages: &[(u32, &'static str)]) -> Sums {
        let mut ledger = Ledger::default();
        for (sender, body) in messages {
            let (sender, origin) = (
                NodeId(*sender),
                Origin {
                    client: 1,
                    number: 1,
                },
            );
            assert!(
                ledger.take(Arc::new(Batch {
                    sender,
                    first: ledger.delivered().get(sender) + 1,
                    after: Clock::new(),
                    payloads: Post::of_request(origin, "", &[Bytes::from(*body)])
                        .unwrap()
                        .into(),
                }))
            );
        }
        let ranges = [1, 2].map(|sender| Range {
            sender,
            after: 0,
            last: 2,
        });
        sums(&Vec::from_iter(ledger.unconsumed().cloned()), &ranges)
    }

    #[test]
    fn only_other_contents_within_a_whole_range_change_its_checksum() {
        let own = sums_of(&[(1, "a"), (1, "b"), (2, "c"), (2, "d")]);
        assert_eq!(
            sums_of(&[(2, "c"), (1, "a"), (2, "d"), (1, "b"), (1, "later")]),
            own
        );
        let other = sums_of(&[(1, "a"), (1, "x"), (2, "c")]);
        assert!(other[1].is_some() && other[1] != own[1]);
        assert_eq!(other[2], None);
    }
}
