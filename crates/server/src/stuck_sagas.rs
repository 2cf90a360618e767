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
use quorate::{Bytes, Replica};
use quorate_coordination::saga::{AFTER, PREFIX, needs_operator};
use quorate_kv::{Map, Matches};

use crate::Service;

/// The pause between two counts.
const COUNT_PAUSE: Duration = Duration::from_secs(5);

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
    // Finished sagas stay in the store, so a leader reads them once and then follows the changes.
    let range = Bytes::from(PREFIX)..Bytes::from(AFTER);
    let mut sagas = Matches::new(kv.clone(), range, needs_operator);
    loop {
        sagas.follow(COUNT_PAUSE).await;
        if kv.status().role != RoleName::Leader {
            sagas.unsubscribe();
            stuck.store(0, Ordering::Relaxed);
        } else if let Some(count) = sagas.count().await {
            stuck.store(count, Ordering::Relaxed);
        }
    }
}
