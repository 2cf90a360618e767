//! The task that gets a member's store what it needs from the other members: their agreement, or an image.

use super::compared::Lineage;
use super::fetch::{POLL, Receiver, Sources};
use super::messages::{Channel, Question, Received, Reply};
use super::progress::Task;
use super::serve::KEEP_UNUSED;
use super::{Store, StoredReplica, hold, origin, rejection};
use crate::{Index, NodeId};
use std::path::Path;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The seconds of each wait for a reply, after which the question is repeated. Then another member is asked.
const REPLY_WAITS: [u64; 4] = [1, 2, 4, 8];

/// The election timeouts for which a member ignores its group after a failed attempt. The leader then takes it for absent
/// and cuts its log, so a member that cannot get an image does not make all commands wait.
const SILENT_TIMEOUTS: u32 = 3;

pub(super) struct Peers<'a> {
    pub(super) channel: &'a Channel,
    pub(super) replies: Received<Reply>,
}

impl Sources for Peers<'_> {
    async fn ask(&mut self, source: NodeId, question: Question) -> Result<Reply, String> {
        let asked = rand::random();
        for wait in REPLY_WAITS.map(Duration::from_secs) {
            self.channel.ask(source, asked, question);
            let reply = timeout(wait, async {
                loop {
                    let (from, number, reply) = self.replies.recv().await?;
                    if (from, number) == (source, asked) {
                        return Some(reply);
                    }
                }
            });
            if let Ok(Some(reply)) = reply.await {
                return Ok(reply);
            }
        }
        Err("it does not answer".to_owned())
    }

    async fn notify(&mut self, source: NodeId, message: Question) {
        self.channel.ask(source, 0, message);
    }
}

/// Returns only if there is no member to ask, or the store has failed. `dir` has the group's images.
pub(super) async fn run<S: Store>(
    replica: &StoredReplica<S>,
    dir: &Path,
    mut peers: Peers<'_>,
    first_voters: &[NodeId],
) {
    let (copy, node, channel) = (&replica.0.copy, replica.node(), peers.channel);
    let (progress, own) = (&copy.progress, copy.progress.origin());
    if let Some(data) = own.proposal() {
        origin::agree(own, first_voters, progress, channel, &mut peers.replies).await;
        progress.change(|state| state.request = Some(Task::Begin(data)));
        if progress.reach(Index(0)).await.is_err() {
            return;
        }
    }
    let mut receiver = Receiver {
        copy,
        dir: dir.join("fetched"),
        sources: peers,
        lineage: replica.0.has_checksum.then(|| Lineage::in_dir(dir)),
    };
    loop {
        let Some(needed) = progress.needed_image() else {
            if let Some(index) = progress.inspect(|state| state.rejection.undecided()) {
                let replies = &mut receiver.sources.replies;
                rejection::settle(index, node, progress, channel, replies).await;
            } else if (timeout(KEEP_UNUSED, progress.needs_peers.notified()).await).is_err() {
                receiver.discard().await;
            }
            continue;
        };
        if node.members().len() == 1 && node.check_founded().is_ok() {
            return progress.stop(Some(fault_of_sole_member(needed, progress.status().damage)));
        }
        let doubtful = receiver.lineage.as_ref().and_then(Lineage::source);
        let sources = sources(replica, receiver.partial_source().await, doubtful);
        if sources.is_empty() {
            receiver.report("no other member is connected".to_owned());
            sleep(POLL).await;
            continue;
        }
        let caught_up = async {
            receiver.attempt(sources, needed).await?;
            hold::catch_up_from_log(replica).await;
            Ok::<_, String>(())
        };
        if let Err(why) = hold::during(replica, channel, caught_up).await {
            tracing::warn!(node = %node.id(), why, "cannot fetch an image");
            receiver.report(format!("the last attempt failed: {why}"));
            progress.change(|state| state.is_silent = true);
            sleep(replica.log().election_timeout() * SILENT_TIMEOUTS).await;
            progress.change(|state| {
                state.is_silent = false;
                state.applier.forget_offer();
            });
        }
    }
}

fn fault_of_sole_member(needed: Index, damage: Option<String>) -> String {
    match damage {
        Some(why) => format!("{why}, and there is no other member to copy the data from"),
        None => format!(
            "the store lacks commands up to entry {needed}, which are no longer in the log, and there is no other member to \
             copy them from. The store was replaced by an older one, or its sync is not durable"
        ),
    }
}

/// The members to ask: the source of a `partial` image first, and the leader last, because an export is much work. The
/// source of an image that was never confirmed is `doubtful`.
fn sources<S: Store>(
    replica: &StoredReplica<S>,
    partial: Option<NodeId>,
    doubtful: Option<NodeId>,
) -> Vec<NodeId> {
    let (leader, wrong) = (replica.status().leader, replica.log().comparison().minority);
    let mut peers = replica.node().transport().stats();
    if peers.values().any(|peer| peer.connected) {
        peers.retain(|id, peer| peer.connected || Some(*id) == partial);
    } else {
        peers.clear();
    }
    // A member that was in the minority may have been repaired since. If not, it refuses to export.
    by_preference(peers.into_keys().collect(), &|id| {
        [
            wrong.contains(&id) || Some(id) == doubtful,
            Some(id) != partial,
            Some(id) == leader,
        ]
    })
}

/// Sorts `sources` by their drawbacks, of which the first weighs most. Without type parameters, so that the sort is
/// compiled once.
pub(super) fn by_preference(
    mut sources: Vec<NodeId>,
    drawbacks: &dyn Fn(NodeId) -> [bool; 3],
) -> Vec<NodeId> {
    sources.sort_by_key(|id| drawbacks(*id));
    sources
}
