//! The leader's background work. A former leader that still does some of it causes no harm.

use crate::config::Retention;
use crate::server::{Reply, Server};
use futures_util::future::join_all;
use quorate::MembersChange;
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

pub(crate) async fn run(server: &Server) {
    let work = |_term| async move {
        tokio::join!(
            expire_leases(server),
            sweep(server),
            compact(server),
            add_members(server)
        );
    };
    server.replica.while_leader(work).await;
}

fn report<T>(chore: &str, result: Reply<T>) {
    if let Err(status) = result {
        tracing::warn!(error = status.message(), "cannot {chore} now");
    }
}

async fn expire_leases(server: &Server) {
    // Clients could not renew their leases while there was no leader.
    sleep(3 * server.config.election_timeout).await;
    loop {
        let due: Vec<_> = {
            let deadlines = server.shared.deadlines.lock();
            (deadlines.due(server.shared.now()).take(EXPIRIES_MAX)).collect()
        };
        let results = join_all(due.iter().map(|it| server.apply(Kind::Expire(*it)))).await;
        let result: Reply<Vec<_>> = results.into_iter().collect();
        if due.len() < EXPIRIES_MAX || result.is_err() {
            sleep(POLL).await;
        }
        report("revoke expired leases", result);
    }
}

async fn sweep(server: &Server) {
    loop {
        let compacted = server.summary().compacted;
        sleep(SWEEP_DELAY).await;
        report("delete compacted history", server.sweep(compacted).await);
    }
}

/// Automatic compaction.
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
        if target > summary.compacted.max(1) {
            report("compact", server.apply(Kind::Compact(target)).await);
        }
        sleep(interval).await;
    }
}

/// Gives a vote to each node that asks for one and that `etcdctl member add` has announced, once it has the data.
async fn add_members(server: &Server) {
    loop {
        sleep(POLL).await;
        for joiner in server.replica.node().joiners() {
            let id = u64::from(joiner.member.0);
            let members = server.read(false, |view| view.members()).await;
            let mut members = members.iter().flatten();
            if !members.any(|member| member.id == id && member.name.is_empty()) {
                continue;
            }
            let mut change = MembersChange::default();
            change.add.push(joiner);
            if let Err(error) = server.replica.log().change_members(&change).await {
                tracing::warn!(%error, "cannot add member {id:x} now");
                sleep(server.config.election_timeout).await;
            }
        }
    }
}
