//! The rules in force: following the file, and logging and counting refusals.

use quorate_process::task;
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::fmt;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_process::metrics::Metrics;
use tokio::sync::watch;

use crate::rules::Rules;
use crate::{Denied, RulesError};

/// The interval at which the file is read.
const WATCH_EVERY: Duration = Duration::from_secs(1);

/// At most [`WARNINGS_MAX`] refusals are logged as warnings in this time.
const WARNING_PERIOD: Duration = Duration::from_secs(10);
const WARNINGS_MAX: u32 = 10;

/// The access rules of one server. Cheap to clone; the clones share the rules and the counters.
#[derive(Clone)]
pub struct Access(Arc<Shared>);

struct Shared {
    path: PathBuf,
    rules: watch::Sender<Arc<Rules>>,
    /// Incremented after `rules` has changed. Reading it costs a request less than the lock of `rules`.
    version: AtomicU64,
    /// The text that was read last, or the error. Locked while the file is read.
    seen: Mutex<Result<String, String>>,
    refusals: Mutex<Refusals>,
    is_stale: AtomicBool,
}

#[derive(Default)]
struct Refusals {
    by_right: BTreeMap<&'static str, u64>,
    period_start: Option<Instant>,
    warnings: u32,
    /// The refusals since the last warning.
    unlogged: u64,
}

impl fmt::Debug for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Access").field(&self.0.path).finish()
    }
}

impl Access {
    /// Reads a rules file. Blocks on the disk.
    ///
    /// # Errors
    ///
    /// See [`RulesError`].
    pub fn open(path: &Path) -> Result<Self, RulesError> {
        let text = read(path)?;
        Ok(Access(Arc::new(Shared {
            path: path.to_owned(),
            rules: watch::Sender::new(parse(path, &text)?),
            version: AtomicU64::new(0),
            seen: Mutex::new(Ok(text)),
            refusals: Mutex::default(),
            is_stale: false.into(),
        })))
    }

    /// Reads the file now, on a thread for blocking work. Must be called within a tokio runtime.
    pub fn reload(&self) {
        let access = self.clone();
        task::spawn_blocking(move || access.refresh());
    }

    /// Reads the file once a second, and applies it when it has changed. Never ends.
    pub async fn watch(self) -> Infallible {
        loop {
            tokio::time::sleep(WATCH_EVERY).await;
            let access = self.clone();
            task::spawn_blocking(move || access.refresh())
                .finish()
                .await;
        }
    }

    /// A file that cannot be used is reported once, and changes nothing.
    fn refresh(&self) {
        let shared = &*self.0;
        let mut seen = shared.seen.lock();
        let text = read(&shared.path).map_err(|error| error.to_string());
        if *seen == text {
            return;
        }
        let rules = text.clone();
        let rules = rules.and_then(|text| parse(&shared.path, &text).map_err(|it| it.to_string()));
        // After a panic of the parser, the file must not count as applied.
        *seen = text;
        shared.is_stale.store(rules.is_err(), Ordering::Relaxed);
        match rules {
            Ok(rules) => {
                // The version changes under the lock, so a task that the change wakes sees the new version.
                shared.rules.send_modify(|current| {
                    *current = rules;
                    shared.version.fetch_add(1, Ordering::Release);
                });
                tracing::info!("changed access rules are in use");
            }
            Err(error) => tracing::warn!(
                "changed access rules cannot be used, the earlier ones stay in use: {error}"
            ),
        }
    }

    /// A number that changes whenever the rules do.
    pub fn version(&self) -> u64 {
        self.0.version.load(Ordering::Acquire)
    }

    /// A checksum of the rules in force, which is never 0. Comments, layout and the order of clients do not change it.
    pub fn checksum(&self) -> u32 {
        self.0.rules.borrow().checksum
    }

    pub(crate) fn rules(&self) -> Arc<Rules> {
        self.0.rules.borrow().clone()
    }

    pub(crate) fn changes(&self) -> watch::Receiver<Arc<Rules>> {
        self.0.rules.subscribe()
    }

    /// Counts and logs a refusal.
    pub(crate) fn record(&self, denied: &Denied, address: Option<SocketAddr>) {
        let from = address.map(tracing::field::display);
        let unlogged = self.0.refusals.lock().count(denied.label, Instant::now());
        match unlogged {
            Some(0) => tracing::warn!(from, "{denied}"),
            Some(unlogged) => tracing::warn!(
                from,
                "{denied} ({unlogged} earlier refusals were not logged)"
            ),
            None => tracing::debug!(from, "{denied}"),
        }
    }

    /// Adds the number of refusals, and whether the file is in force.
    pub fn metrics(&self, metrics: &mut Metrics) {
        let mut counts = self.0.refusals.lock().by_right.clone();
        // A counter that exists from the start lets a query tell "none" from "not scraped".
        counts.entry("identity").or_default();
        let counts = counts.into_iter();
        metrics.counters(
            "quorate_access_denied",
            "Requests that the access rules refused, by the missing right",
            counts.map(|(right, count)| ([("right", right.to_owned())], count)),
        );
        metrics.gauge(
            "quorate_access_rules_stale",
            "1 if the rules file cannot be used and earlier rules are in force",
            self.0.is_stale.load(Ordering::Relaxed),
        );
    }
}

impl Refusals {
    /// Counts a refusal. If it may be logged, returns the number of refusals before it that were not.
    fn count(&mut self, label: &'static str, now: Instant) -> Option<u64> {
        *self.by_right.entry(label).or_default() += 1;
        if self
            .period_start
            .is_none_or(|start| now >= start + WARNING_PERIOD)
        {
            (self.period_start, self.warnings) = (Some(now), 0);
        }
        if self.warnings == WARNINGS_MAX {
            self.unlogged += 1;
            return None;
        }
        self.warnings += 1;
        Some(std::mem::take(&mut self.unlogged))
    }
}

fn read(path: &Path) -> Result<String, RulesError> {
    quorate_process::text::read(path).map_err(|source| RulesError::Unreadable {
        path: path.to_owned(),
        source,
    })
}

fn parse(path: &Path, text: &str) -> Result<Arc<Rules>, RulesError> {
    let invalid = |reason| RulesError::Invalid {
        path: path.to_owned(),
        reason,
    };
    Rules::parse(text).map(Arc::new).map_err(invalid)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Caller, CertificateNames, Right};

    #[test]
    fn warnings_are_limited_but_every_refusal_is_counted() {
        let (mut refusals, start) = (Refusals::default(), Instant::now());
        let logged = (0..25).filter_map(|_| refusals.count("read", start));
        assert_eq!(logged.count(), 10);
        assert_eq!(refusals.count("read", start + WARNING_PERIOD), Some(15));
        assert_eq!(refusals.by_right["read"], 26);
    }

    #[test]
    fn an_existing_caller_follows_valid_changes_only() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "[anonymous]\nroles = ['send-spans']").unwrap();
        let access = Access::open(file.path()).unwrap();
        let caller = Caller::new(&access, None, CertificateNames::default(), None);
        for (text, is_allowed) in [("", true), ("[anonymous", true), ("[anonymous]", false)] {
            std::fs::write(&file, text).unwrap();
            access.refresh();
            assert_eq!(caller.has(&Right::SendSpans), is_allowed, "{text}");
        }
    }
}
