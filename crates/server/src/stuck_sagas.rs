//! The finding `saga_stuck`.
//!
//! The leader counts the sagas that need an operator in the background, so a request for the status or the metrics only
//! reads a number. It need not be a worker, because any client can run sagas. Followers report nothing, or each saga
//! would raise one alert for every member.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate::node::{Finding, Severity};
use quorate::replica::RoleName;
use quorate::{Bytes, Replica, StateMachine};
use quorate_coordination::saga::{AFTER, PREFIX, needs_operator};
use quorate_kv::client::key_after;
use quorate_kv::{Map, Query, Response};
use tokio::time::sleep;

use crate::Service;

/// The pause between two counts.
const COUNT_PAUSE: Duration = Duration::from_secs(5);

/// Finished sagas stay in the store, so a count reads at most 20 000 keys a second.
const PAGE_KEYS: usize = 500;
const PAGE_PAUSE: Duration = Duration::from_millis(25);

pub(crate) fn service(kv: &Replica<Map>) -> Service {
    let (kv, stuck) = (kv.clone(), Arc::new(AtomicUsize::new(0)));
    let reported = Arc::clone(&stuck);
    Service::new("sagas")
        .findings(move || Vec::from_iter(finding(reported.load(Ordering::Relaxed))))
        .stops_with(async move { keep_counting(&kv, &stuck).await })
}

/// The level is the lowest, because the members are healthy, and a higher one would stop a rolling restart. The message
/// has no names, because a client that may see the status need not have the right to read sagas.
fn finding(stuck: usize) -> Option<Finding> {
    let verb = match stuck {
        0 => return None,
        1 => "needs",
        _ => "need",
    };
    let message = format!("{stuck} {verb} an operator: see `quorate saga list`");
    Some(Finding::new("saga_stuck", Severity::Notice, message))
}

/// Never returns. The key-value store reports it if the replica stops.
async fn keep_counting(kv: &Replica<Map>, stuck: &AtomicUsize) {
    let mut counted_at = None;
    loop {
        sleep(COUNT_PAUSE).await;
        let status = kv.status();
        if status.role != RoleName::Leader {
            counted_at = None;
            stuck.store(0, Ordering::Relaxed);
        } else if counted_at != Some(status.applied)
            && let Some(count) = count(kv).await
        {
            counted_at = Some(status.applied);
            stuck.store(count, Ordering::Relaxed);
        }
    }
}

/// Returns `None` if the replica has stopped.
async fn count(kv: &Replica<Map>) -> Option<usize> {
    let (mut start, mut stuck) = (Bytes::from(PREFIX), 0);
    loop {
        let (end, limit) = (Bytes::from(AFTER), PAGE_KEYS);
        // A copy that is kept during the pauses would make writes copy the pages that they change.
        let page = (kv.state().await.ok()?.0).query(&Query::Range { start, end, limit });
        let Response::Items { items, more } = page else {
            return None;
        };
        stuck += items.iter().filter(|it| needs_operator(&it.value)).count();
        match items.last() {
            Some(last) if more => start = key_after(&last.key),
            _ => return Some(stuck),
        }
        sleep(PAGE_PAUSE).await;
    }
}
