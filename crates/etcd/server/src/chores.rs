//! Background work. Most of it is the leader's; a former leader that still does some of it causes no harm.

use crate::config::Retention;
use crate::disk::Disk;
use crate::errors::Reply;
use crate::ids::member_id;
use crate::server::Server;
use futures_util::future::join_all;
use quorate::protocol::storage::Shortage;
use quorate::replica::MembersChange;
use quorate::stored::StoredReplica;
use quorate_etcd_core::Revision;
use quorate_etcd_core::log::command::Kind;
use std::collections::VecDeque;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const POLL: Duration = Duration::from_millis(100);

/// The least time for which compacted history is kept for running watchers and unfinished responses.
const SWEEP_DELAY: Duration = Duration::from_secs(5);

/// The number of leases that are revoked concurrently.
const EXPIRIES_MAX: usize = 64;

/// The growth of the files that is always tolerated.
const WASTE_BYTES: f64 = (128 << 20) as f64;

/// The space below which the disk counts as full for that purpose, apart from the room for a copy of the store.
const SPARE_BYTES: u64 = 128 << 20;

pub(crate) async fn run(server: &Server) {
    let Some(replica) = server.role.voter() else {
        return manage_space(server).await;
    };
    let work = |_term| async move {
        tokio::join!(
            expire_leases(server, replica),
            sweep(server),
            add_members(server, replica)
        );
    };
    tokio::join!(
        replica.while_leader(work),
        compact(server),
        manage_space(server)
    );
}

fn report<T>(chore: &str, result: Reply<T>) {
    if let Err(status) = result {
        tracing::warn!(error = status.message(), "cannot {chore} now");
    }
}

/// Reports a full store, and defragments this member's files. The tree would keep deleted values until it happens to
/// merge their keys, which are a small part of the data.
async fn manage_space(server: &Server) {
    // The length of the files for each byte of history. It is measured, because short values need more.
    let (mut was_full, mut overhead) = (false, 1.0);
    // The revision up to which the history was deleted before the latest defragmentation.
    let (mut defragmented, mut has_failed) = (0, false);
    loop {
        sleep(10 * POLL).await;
        let (used, is_full) = (server.summary().size_bytes as f64, server.is_full());
        match (std::mem::replace(&mut was_full, is_full), is_full) {
            (false, true) => tracing::warn!(
                "puts are refused if they need this member, because the quota is reached or its disk is nearly full. The history has {used} bytes"
            ),
            (true, false) => tracing::info!("this member has room for puts again"),
            _ => {}
        }
        let (files, swept) = (server.database_bytes() as f64, server.summary().swept);
        let is_due = files > 1.5 * overhead * used + WASTE_BYTES
            || swept > defragmented && is_crowded(server);
        if !is_due {
            continue;
        }
        let result = server.defragment().await;
        if result.is_ok() {
            let files = server.database_bytes() as f64;
            overhead = (files / (server.summary().size_bytes as f64 + WASTE_BYTES / 2.0)).max(1.0);
            defragmented = swept;
        }
        // A defragmentation that does not fit is attempted every second.
        if !std::mem::replace(&mut has_failed, result.is_err()) {
            report("defragment", result);
        }
    }
}

/// Whether a sweep has ended, and the files may have more deleted history than there is space left for puts.
fn is_crowded(server: &Server) -> bool {
    let summary = server.summary();
    let waste = server.database_bytes().saturating_sub(summary.size_bytes);
    let needed = server.copy_bytes().unwrap_or(0) + SPARE_BYTES;
    let headroom = server.free_bytes().saturating_sub(needed);
    summary.swept >= summary.compacted && waste > headroom.max(Shortage::HELD_BACK_BYTES)
}

async fn expire_leases(server: &Server, replica: &StoredReplica<Disk>) {
    // The outage began before this member noticed it, and clients need time to reconnect.
    sleep(3 * server.config.election_timeout).await;
    loop {
        let now = server.shared.now();
        if server.shared.deadlines.lock().due(now).next().is_some() {
            replica.log().wait_for_earlier_callers().await;
            report("revoke expired leases", expire_due(server, now).await);
        }
        sleep(POLL).await;
    }
}

/// Revokes all leases that were due at `now`.
async fn expire_due(server: &Server, now: Duration) -> Reply<()> {
    loop {
        let due: Vec<_> = (server.shared.deadlines.lock().due(now).take(EXPIRIES_MAX)).collect();
        let results = join_all(due.iter().map(|it| server.apply(Kind::Expire(*it)))).await;
        results.into_iter().try_for_each(|it| it.map(drop))?;
        if due.len() < EXPIRIES_MAX {
            return Ok(());
        }
    }
}

async fn sweep(server: &Server) {
    loop {
        let compacted = server.summary().compacted;
        sleep(SWEEP_DELAY).await;
        report("delete compacted history", server.sweep(compacted).await);
    }
}

/// Automatic compaction. Every member samples the revisions, so that a new leader does not begin again.
async fn compact(server: &Server) {
    let interval = match server.config.retention {
        Retention::All => return,
        Retention::Time(time) => (time / 10).clamp(POLL, Duration::from_secs(360)),
        Retention::Revisions(_) => Duration::from_secs(300),
    };
    let mut samples = VecDeque::<(Instant, Revision)>::new();
    loop {
        let summary = server.summary();
        let mut target = 0;
        match server.config.retention {
            Retention::Time(time) => {
                samples.push_back((Instant::now(), summary.revision));
                while let Some((_, old)) = samples.pop_front_if(|(at, _)| at.elapsed() >= time) {
                    target = old;
                }
            }
            Retention::Revisions(count) => target = summary.revision - count,
            Retention::All => {}
        }
        if target > summary.compacted.max(1) && server.is_leader() {
            report("compact", server.apply(Kind::Compact(target)).await);
        }
        sleep(interval).await;
    }
}

/// Gives a vote to each node that asks for one, once it has the data. It must be announced, or a learner that was promoted.
async fn add_members(server: &Server, replica: &StoredReplica<Disk>) {
    loop {
        sleep(POLL).await;
        for joiner in replica.node().joiners() {
            let (id, members) = (member_id(joiner.member), server.state().members);
            if !members
                .iter()
                .any(|it| it.id == id && (it.name.is_empty() || it.is_learner))
            {
                continue;
            }
            let mut change = MembersChange::default();
            change.add.push(joiner);
            if let Err(error) = replica.as_leader().change_members(&change).await {
                tracing::warn!(%error, "cannot add member {id:x} now");
                sleep(server.config.election_timeout).await;
            }
        }
    }
}
