//! Which other members have keys in their stores, so that a backup can tell whether it lacks those of an absent member.
//!
//! A transaction at one member leaves no trace at the others. So each member reports to its peers whether it may have keys, and
//! a peer keeps that as an empty file. A peer that accepts keys itself needs no files, because a backup then suspects every
//! absent member.

use crate::Store;
use bytes::Bytes;
use quorate::protocol::transport::{Inbound, Transport};
use quorate::{GroupId, Malformed, Node, NodeId, task};
use quorate_process::disk;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The interval at which a member checks its connections.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The store is read at every so many checks, because that copies its recent changes under its lock.
const CHECKS_PER_READ: u64 = 20;

/// The interval at which a failed change of a file is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The latest report of each peer.
struct Reports(watch::Sender<BTreeMap<NodeId, bool>>);

impl Inbound for Reports {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let [may_have_keys @ (0 | 1)] = payload[..] else {
            return Err(Malformed::new("a report on stored keys is not 0 or 1"));
        };
        self.0.send_modify(|reports| {
            reports.insert(from, may_have_keys == 1);
        });
        Ok(())
    }
}

fn file(data: &Path, NodeId(member): NodeId) -> PathBuf {
    data.join(format!("keys-at-{member}"))
}

/// Whether another member has last reported that it may have keys.
pub(crate) fn exist(node: &Node) -> bool {
    let mut members = node.members().into_keys();
    members.any(|member| file(&node.options().data, member).exists())
}

impl Store {
    /// Exchanges the reports on stored keys as `group`. Call it after [`Store::refuse_writes`], and before [`Node::connect`].
    #[doc(hidden)]
    pub fn report_keys(&self, node: &Node, group: GroupId) {
        let (reports, received) = watch::channel(BTreeMap::new());
        node.transport().register(group, Arc::new(Reports(reports)));
        let sent = send_reports(self.clone(), node.transport().clone(), group);
        node.tasks().spawn("reports on keys", sent);
        if self.refusal().is_some() {
            let kept = keep_reports(node.options().data.clone(), received);
            node.tasks().spawn("key holders", kept);
        }
    }

    fn may_have_keys(&self) -> bool {
        let all = Bytes::new();
        // The keys of a committed transaction are in doubt until the decision arrives, so that check comes first.
        self.refusal().is_none()
            || self.in_doubt(0).1 > 0
            || !(self.snapshot(&all, &all).page(1)).is_ok_and(|(items, _)| items.is_empty())
    }
}

/// Sends a report when it changes or may have been lost. It is not periodic, because release 0.9 logs a warning for each one.
async fn send_reports(store: Store, transport: Transport, group: GroupId) {
    let (mut may_have_keys, mut sent) = (true, BTreeMap::new());
    for check in 0_u64.. {
        // A store that refuses writes stays empty.
        if may_have_keys && check.is_multiple_of(CHECKS_PER_READ) {
            let store = store.clone();
            let read = task::spawn_blocking(move || store.may_have_keys());
            may_have_keys = read.await.unwrap_or(true);
        }
        let earlier = std::mem::take(&mut sent);
        let peers = transport.stats().into_iter();
        for (peer, link) in peers.filter(|(_, link)| link.connected) {
            let state = (may_have_keys, link.reconnects, link.dropped_full);
            if earlier.get(&peer) != Some(&state) {
                transport.send(peer, group, vec![may_have_keys.into()].into());
            }
            sent.insert(peer, state);
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn keep_reports(data: PathBuf, mut received: watch::Receiver<BTreeMap<NodeId, bool>>) {
    while received.changed().await.is_ok() {
        let reports = received.borrow_and_update().clone();
        for (peer, may_have_keys) in reports {
            let path = file(&data, peer);
            let kept = task::spawn_blocking(move || match (may_have_keys, path.exists()) {
                (true, false) => disk::replace(&path, &[]),
                (false, true) => disk::remove(&path),
                _ => Ok(()),
            });
            if let Ok(Err(error)) = kept.await {
                tracing::warn!(%peer, %error, "cannot record whether a peer has keys of transactions");
                sleep(RETRY_INTERVAL).await;
                received.mark_changed();
            }
        }
    }
}
