//! Metrics whose values are read at the time of a scrape.

use std::sync::atomic::AtomicU64;
use std::sync::{LazyLock, OnceLock};
use std::time::SystemTime;

use prometheus_client::encoding::text::encode_registry;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;

use crate::{descriptors, log, memory};

static COMMIT: OnceLock<&'static str> = OnceLock::new();

/// Adds the label `commit` to `quorate_build_info`. The program passes it in, so that a new commit rebuilds no library.
#[doc(hidden)]
pub fn set_commit(commit: &'static str) {
    COMMIT.get_or_init(|| commit);
}

/// The time at which the process first built its monitoring endpoints, which servers do when they start.
pub(crate) static STARTED: LazyLock<SystemTime> = LazyLock::new(SystemTime::now);

type Labels = Vec<(&'static str, String)>;

/// The answer to one scrape. Add each name once. Names and label names follow
/// [Prometheus's rules](https://prometheus.io/docs/concepts/data_model/), and a help text is one line.
#[derive(Debug, Default)]
pub struct Metrics(Registry);

impl Metrics {
    /// Adds a value that can rise and fall. A value that does not fit an `i64` is reported as `i64::MAX`.
    pub fn gauge(&mut self, name: &str, help: &str, value: impl TryInto<i64>) {
        let gauge = Gauge::<i64>::default();
        gauge.set(value.try_into().unwrap_or(i64::MAX));
        self.0.register(name, help, gauge);
    }

    /// Adds a count since the start of the process. The exposed name ends in `_total`.
    pub fn counter(&mut self, name: &str, help: &str, value: u64) {
        let counter = Counter::<u64>::default();
        counter.inc_by(value);
        self.0.register(without_total(name), help, counter);
    }

    /// Adds a gauge with one value for each set of labels.
    pub fn gauges<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = ([(&'static str, String); N], u64)>,
    ) {
        let family = Family::<Labels, Gauge>::default();
        for (labels, value) in values {
            let gauge = family.get_or_create_owned(&labels.into());
            gauge.set(value.try_into().unwrap_or(i64::MAX));
        }
        self.0.register(name, help, family);
    }

    /// Adds a counter with one value for each set of labels.
    pub fn counters<const N: usize>(
        &mut self,
        name: &str,
        help: &str,
        values: impl IntoIterator<Item = ([(&'static str, String); N], u64)>,
    ) {
        let family = Family::<Labels, Counter>::default();
        for (labels, value) in values {
            family.get_or_create(&labels.into()).inc_by(value);
        }
        self.0.register(without_total(name), help, family);
    }

    /// The underlying registry of the `prometheus-client` crate, for histograms and other kinds of metrics.
    pub fn registry(&mut self) -> &mut Registry {
        &mut self.0
    }

    /// The release and the resources of this process, under the names that Prometheus's own clients use. Values that the
    /// system does not report are omitted.
    pub fn of_process() -> Self {
        let mut metrics = Metrics::default();
        let mut labels = vec![("version", env!("CARGO_PKG_VERSION"))];
        labels.extend(COMMIT.get().map(|commit| ("commit", *commit)));
        let version = Info::new(labels);
        metrics.0.register("quorate_build", "The release", version);
        let started = STARTED.duration_since(SystemTime::UNIX_EPOCH);
        let seconds = Gauge::<f64, AtomicU64>::default();
        seconds.set(started.unwrap_or_default().as_secs_f64());
        let help = "Start of the process since the Unix epoch";
        metrics
            .0
            .register("process_start_time_seconds", help, seconds);
        for (name, help, value) in [
            (
                "process_resident_memory_bytes",
                "Physical memory of the process",
                memory::resident_bytes(),
            ),
            (
                "process_open_fds",
                "Open file descriptors",
                descriptors::open(),
            ),
            (
                "process_max_fds",
                "File descriptors that may be open",
                descriptors::limit(),
            ),
        ] {
            if let Some(value) = value {
                metrics.gauge(name, help, value);
            }
        }
        if let Some(lines) = log::dropped_lines() {
            let help = "Log lines that were dropped because standard error was full or too slow";
            metrics.counter("quorate_stderr_dropped_lines", help, lines);
        }
        for (name, help, count) in crate::spans::export_counters() {
            metrics.counter(name, help, count);
        }
        metrics
    }

    /// Adds the time at which certificates expire. Each item is the name of a port, a file and a time.
    pub fn certificates(
        &mut self,
        expiries: impl IntoIterator<Item = (&'static str, std::path::PathBuf, SystemTime)>,
    ) {
        let values = expiries.into_iter().map(|(port, file, expiry)| {
            let labels = [("port", port.into()), ("file", file.display().to_string())];
            let since_epoch = expiry.duration_since(SystemTime::UNIX_EPOCH);
            (labels, since_epoch.unwrap_or_default().as_secs())
        });
        self.gauges(
            "quorate_certificate_expiry_timestamp_seconds",
            "When the certificates of a file expire, since the Unix epoch",
            values,
        );
    }

    /// The metrics as OpenMetrics text without the end marker, so that more can be appended.
    pub fn text(&self) -> String {
        let mut text = String::new();
        // Writing to a string does not fail.
        let _ = encode_registry(&mut text, &self.0);
        text
    }
}

fn without_total(name: &str) -> &str {
    name.strip_suffix("_total").unwrap_or(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn label_values_are_escaped_and_counters_have_one_suffix() {
        let mut metrics = Metrics::default();
        metrics.counters("calls_total", "Calls", [([("to", "a\"\\\n".into())], 2)]);
        let expected = "calls_total{to=\"a\\\"\\\\\\n\"} 2\n";
        assert!(metrics.text().ends_with(expected), "{}", metrics.text());
    }
}
