//! The monitoring endpoints `/metrics`, `/healthz` and `/readyz`, and the two text formats of metrics.
//!
//! The formats have the same samples but differ in their declarations. [OpenMetrics] declares a counter without its
//! suffix `_total`, and has the type `info`, units and an end marker. Prometheus's text format 0.0.4 declares every
//! counter by the name of its samples, and has none of the rest.
//!
//! [OpenMetrics]: https://prometheus.io/docs/specs/om/open_metrics_spec/

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::http::{HeaderMap, StatusCode, header};
use axum::routing::get;

use crate::metrics::STARTED;

/// A text format of metrics.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Format {
    /// Prometheus's text format 0.0.4.
    Prometheus,
    /// OpenMetrics 1.0.
    OpenMetrics,
}

/// The process that the endpoints report on.
pub trait Monitored: Send + Sync + 'static {
    /// The format for a request without an `Accept` header.
    const DEFAULT_FORMAT: Format;

    /// All metrics, without an end marker. Each may be declared as in either format.
    fn metrics(self: Arc<Self>) -> impl Future<Output = String> + Send;

    /// The body of `/readyz`: `Ok` for status 200, and `Err` with the reason for status 503.
    fn readiness(&self) -> Result<String, String>;
}

/// The routes `/metrics`, `/healthz` and `/readyz`.
pub fn router<M: Monitored>(monitored: Arc<M>) -> Router {
    LazyLock::force(&STARTED);
    let scraped = monitored.clone();
    let metrics = async move |request: HeaderMap| {
        let format = Format::negotiate(&request).unwrap_or(M::DEFAULT_FORMAT);
        let text = format.render(&scraped.metrics().await);
        ([(header::CONTENT_TYPE, format.content_type())], text)
    };
    let ready = async move || match monitored.readiness() {
        Ok(text) => (StatusCode::OK, format!("{}\n", text.trim_end())),
        Err(why) => (StatusCode::SERVICE_UNAVAILABLE, format!("{why}\n")),
    };
    Router::new()
        .route("/metrics", get(metrics))
        .route("/healthz", get(async || "alive\n"))
        .route("/readyz", get(ready))
}

impl Format {
    /// The format that a request prefers; `None` if it has no `Accept` header.
    fn negotiate(request: &HeaderMap) -> Option<Format> {
        request.get(header::ACCEPT)?;
        let values = request.get_all(header::ACCEPT).iter();
        let values = values.filter_map(|value| value.to_str().ok());
        let (mut open_metrics, mut text) = (0.0_f32, 0.0_f32);
        for range in values.flat_map(|value| value.split(',')) {
            let mut parts = range.split(';').map(str::trim);
            let media_type = parts.next().unwrap_or_default().to_ascii_lowercase();
            let quality = parts.find_map(|part| part.strip_prefix("q=")?.parse().ok());
            let best = match media_type.as_str() {
                "application/openmetrics-text" => &mut open_metrics,
                "text/plain" | "text/*" | "*/*" => &mut text,
                _ => continue,
            };
            *best = best.max(quality.unwrap_or(1.0));
        }
        Some(match open_metrics > 0.0 && open_metrics >= text {
            true => Format::OpenMetrics,
            false => Format::Prometheus,
        })
    }

    fn content_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Prometheus => "text/plain; version=0.0.4; charset=utf-8",
        }
    }

    /// Rewrites the declarations in `text` for this format.
    fn render(self, text: &str) -> String {
        let declared = |line| str::strip_prefix(line, "# TYPE ")?.split_once(' ');
        let types: HashMap<&str, &str> = text.lines().filter_map(declared).collect();
        let mut out = String::with_capacity(text.len() + text.len() / 8);
        for line in text.lines() {
            let comment = line.strip_prefix("# ").and_then(|comment| {
                let (keyword, rest) = comment.split_once(' ')?;
                Some((keyword, rest.split_once(' ')?))
            });
            match comment {
                Some((keyword, (name, value))) => {
                    let kind = types.get(name).copied().unwrap_or_default();
                    self.declare(&mut out, keyword, name, kind, value);
                }
                None => out.extend([line, "\n"]),
            }
        }
        if self == Format::OpenMetrics {
            out.push_str("# EOF\n");
        }
        out
    }

    /// Writes the line `# KEYWORD NAME VALUE` of a metric whose type is `kind`.
    fn declare(self, out: &mut String, keyword: &str, name: &str, kind: &str, value: &str) {
        let (family, suffix) = match kind {
            "counter" => (name.strip_suffix("_total").unwrap_or(name), "_total"),
            "info" => (name, "_info"),
            _ => (name, ""),
        };
        let mut line = |suffix, value| {
            out.extend(["# ", keyword, " ", family, suffix, " ", value, "\n"]);
        };
        match (self, keyword, kind) {
            (Format::OpenMetrics, ..) => line("", value),
            (_, "UNIT", _) => {}
            (_, "TYPE", "info") => line(suffix, "gauge"),
            _ => line(suffix, value),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Declarations in the styles of both formats.
    const MIXED: &str = "\
# HELP a_total Calls in_total now.
# TYPE a_total counter
a_total{b=\"x_total y\"} 1
# HELP b_bytes Size.
# TYPE b_bytes counter
# UNIT b_bytes bytes
b_bytes_total 2
# HELP build Release.
# TYPE build info
build_info{version=\"1\"} 1
";

    #[test]
    fn format_0_0_4_declares_metrics_by_the_names_of_their_samples() {
        let expected = "\
# HELP a_total Calls in_total now.
# TYPE a_total counter
a_total{b=\"x_total y\"} 1
# HELP b_bytes_total Size.
# TYPE b_bytes_total counter
b_bytes_total 2
# HELP build_info Release.
# TYPE build_info gauge
build_info{version=\"1\"} 1
";
        assert_eq!(Format::Prometheus.render(MIXED), expected);
    }

    #[test]
    fn open_metrics_declares_counters_without_their_suffix() {
        let expected = MIXED.replace(" a_total ", " a ") + "# EOF\n";
        assert_eq!(Format::OpenMetrics.render(MIXED), expected);
    }

    #[test]
    fn the_accept_header_chooses_the_format() {
        assert_eq!(Format::negotiate(&HeaderMap::new()), None);
        let prometheus_2 = "application/openmetrics-text;version=1.0.0,application/openmetrics-text;version=0.0.1;q=0.75,\
                            text/plain;version=0.0.4;q=0.5,*/*;q=0.1";
        for (accept, format) in [
            (prometheus_2, Format::OpenMetrics),
            ("*/*", Format::Prometheus),
            ("text/html", Format::Prometheus),
            ("application/openmetrics-text;q=0", Format::Prometheus),
            (
                "text/plain, application/openmetrics-text; q=0.5",
                Format::Prometheus,
            ),
        ] {
            let request = HeaderMap::from_iter([(header::ACCEPT, accept.parse().unwrap())]);
            assert_eq!(Format::negotiate(&request), Some(format), "{accept}");
        }
    }
}
