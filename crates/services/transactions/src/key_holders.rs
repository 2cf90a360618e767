//! Which other members have keys in their stores, so that a backup can tell whether it lacks those of an absent member.
//!
//! A transaction at one member leaves no trace at the others. So each member reports to its peers whether it may have keys, and
//! a peer keeps that in a file. Without a file nothing is known, as of a member that has been down since it ran release 0.9.

use crate::Store;
use bytes::Bytes;
use quorate::protocol::transport::{Inbound, MembershipStatus, Stage, Transport};
use quorate::{GroupId, Malformed, Node, NodeId, task};
use quorate_process::disk;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::sleep;

/// The interval at which a member checks its connections.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);

/// The store is read at every so many checks, because that copies its recent changes under its lock. A peer has as long for
/// its first report.
const CHECKS_PER_READ: u64 = 20;

/// The interval at which a failed change of a file is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// The contents of the file of a peer without keys.
const NO_KEYS: &[u8] = b"none\n";

/// The state of a peer's store.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    /// The cluster has just been founded, and the peer has yet to report.
    NoneAtFounding,
    None,
    Possible,
}

/// The latest state of each peer.
struct Reports(watch::Sender<BTreeMap<NodeId, Keys>>);

impl Reports {
    /// Suspects those of `peers` that have sent no report. They run release 0.9, which accepts keys.
    fn suspect_silent(&self, peers: impl Iterator<Item = NodeId>) {
        for peer in peers {
            self.0.send_if_modified(|reports| {
                let is_silent = matches!(reports.get(&peer), None | Some(Keys::NoneAtFounding));
                if is_silent {
                    reports.insert(peer, Keys::Possible);
                }
                is_silent
            });
        }
    }
}

impl Inbound for Reports {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let keys = match payload[..] {
            [0] => Keys::None,
            [1] => Keys::Possible,
            _ => return Err(Malformed::new("a report on stored keys is not 0 or 1")),
        };
        self.0.send_modify(|reports| {
            reports.insert(from, keys);
        });
        Ok(())
    }
}

fn file(data: &Path, NodeId(member): NodeId) -> PathBuf {
    data.join(format!("keys-at-{member}"))
}

/// Whether the peer with this file may have keys; `None` if that is unknown.
fn read(path: &Path) -> Option<bool> {
    std::fs::read(path).ok().map(|contents| contents != NO_KEYS)
}

/// Whether each peer may have keys, for those of which that is known.
pub(crate) fn known(node: &Node) -> impl Iterator<Item = (u32, bool)> {
    let members = node.members().into_keys();
    members.filter_map(|member| Some((member.0, read(&file(&node.options().data, member))?)))
}

/// Exchanges the reports on stored keys as `group`. `store` is `None` if the member has lost it. Call this after
/// [`Store::refuse_writes`], and before [`Node::connect`].
#[doc(hidden)]
pub fn report_keys(node: &Node, group: GroupId, store: Option<Store>) {
    let (reports, received) = watch::channel(BTreeMap::new());
    let (reports, transport) = (Arc::new(Reports(reports)), node.transport());
    transport.register(group, reports.clone());
    let is_new_founder = transport.identity().stage == Stage::Fresh && !node.has_joined();
    // If this member accepts keys, so may the others, even before their first reports.
    if is_new_founder && store.as_ref().is_some_and(|it| it.refusal().is_some()) {
        let noted = note_founding(transport.clone(), node.founders(), reports.clone());
        node.tasks().spawn("keys at the founding", noted);
    }
    let sent = send_reports(store, transport.clone(), group, reports);
    node.tasks().spawn("reports on keys", sent);
    let kept = keep_reports(node.options().data.clone(), received);
    node.tasks().spawn("key holders", kept);
}

/// Notes that the stores of a new cluster are empty. A founder may stop before its first report, or never start.
async fn note_founding(transport: Transport, founders: Vec<NodeId>, reports: Arc<Reports>) {
    let mut status = transport.membership_status();
    let founded = status.wait_for(|it| *it == MembershipStatus::Founded);
    if founded.await.is_err() {
        return;
    }
    reports.0.send_modify(|reports| {
        for peer in founders.into_iter().filter(|it| *it != transport.me()) {
            reports.entry(peer).or_insert(Keys::NoneAtFounding);
        }
    });
}

impl Store {
    fn may_have_keys(&self) -> bool {
        let all = Bytes::new();
        // The keys of a committed transaction are in doubt until the decision arrives, so that check comes first.
        self.refusal().is_none()
            || self.in_doubt(0).1 > 0
            || !(self.snapshot(&all, &all).page(1)).is_ok_and(|(items, _)| items.is_empty())
    }
}

/// Sends a report when it changes or may have been lost. It is not periodic, because release 0.9 logs a warning for each one.
async fn send_reports(
    store: Option<Store>,
    transport: Transport,
    group: GroupId,
    reports: Arc<Reports>,
) {
    let (mut may_have_keys, mut sent) = (store.is_some(), BTreeMap::new());
    let mut were_connected = BTreeSet::new();
    for check in 0_u64.. {
        // A store that refuses writes stays empty.
        if let Some(store) = &store
            && may_have_keys
            && check.is_multiple_of(CHECKS_PER_READ)
        {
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
        were_connected.retain(|peer| sent.contains_key(peer));
        if check.is_multiple_of(CHECKS_PER_READ) {
            reports.suspect_silent(were_connected.into_iter());
            were_connected = sent.keys().copied().collect();
        }
        sleep(CHECK_INTERVAL).await;
    }
}

async fn keep_reports(data: PathBuf, mut received: watch::Receiver<BTreeMap<NodeId, Keys>>) {
    while received.changed().await.is_ok() {
        let (reports, mut has_failed) = (received.borrow_and_update().clone(), false);
        for (peer, keys) in reports {
            let (path, may_have_keys) = (file(&data, peer), keys == Keys::Possible);
            let kept = task::spawn_blocking(move || match (may_have_keys, read(&path)) {
                // A missing file says as little, and a removal needs no space.
                (true, Some(false)) => disk::replace(&path, &[]).or_else(|_| disk::remove(&path)),
                (true, None) => disk::replace(&path, &[]),
                (false, None | Some(true)) => disk::replace(&path, NO_KEYS),
                _ => Ok(()),
            });
            if let Ok(Err(error)) = kept.await {
                tracing::warn!(%peer, %error, "cannot record whether a peer has keys of transactions");
                has_failed = true;
            }
        }
        if has_failed {
            sleep(RETRY_INTERVAL).await;
            received.mark_changed();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_peers_without_a_report_are_suspected() {
        let known = [(NodeId(1), Keys::None), (NodeId(2), Keys::NoneAtFounding)];
        let reports = Reports(watch::Sender::new(known.into()));
        reports.suspect_silent([1, 2, 3].map(NodeId).into_iter());
        let expected = [Keys::None, Keys::Possible, Keys::Possible];
        assert!(reports.0.borrow().values().eq(&expected));
    }
}
