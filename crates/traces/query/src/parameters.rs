//! Parameters of a query string, parsed once at the edge.
//!
//! No parameter is dropped in silence. A handler honours or [refuses](Parameters::refuse) those that its API defines.
//! Clients may send others, so [`track`] names them in a header of the response.

use std::convert::Infallible;
use std::str::FromStr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::extract::{FromRequestParts, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use quorate_trace::TraceId;

use crate::Error;
use crate::warnings::header_value;

/// The maximum number of parameters in a request.
const PARAMETERS_MAX: usize = 2_000;

/// The header that lists the parameters that had no effect.
const IGNORED: &str = "quorate-ignored-parameters";

/// Names and values in their order; names may repeat. An empty value is as good as none: forms send
/// them for fields that were not filled in.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parameters {
    pairs: Vec<(String, String)>,
    /// Whether each pair was read. All clones share these flags.
    used: Arc<[AtomicBool]>,
}

impl<S: Sync> FromRequestParts<S> for Parameters {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let parse = || Parameters::parse(parts.uri.query().unwrap_or_default());
        Ok(parts.extensions.get().cloned().unwrap_or_else(parse))
    }
}

/// Middleware that reports the parameters that the handler did not read.
pub(crate) async fn track(mut request: Request, next: Next) -> Response {
    let parameters = Parameters::parse(request.uri().query().unwrap_or_default());
    if parameters.pairs.len() > PARAMETERS_MAX {
        let reason = format!("a request may have at most {PARAMETERS_MAX} parameters");
        return (StatusCode::BAD_REQUEST, reason).into_response();
    }
    request.extensions_mut().insert(parameters.clone());
    let mut response = next.run(request).await;
    let pairs = parameters.pairs.iter().zip(&*parameters.used);
    let ignored = pairs.filter(|(_, used)| !used.load(Ordering::Relaxed));
    let ignored: Vec<_> = ignored.map(|((name, _), _)| name.as_str()).collect();
    if response.status().is_success() && !ignored.is_empty() {
        let names = header_value(&ignored.join(", "));
        response.headers_mut().insert(IGNORED, names);
    }
    response
}

impl Parameters {
    pub(crate) fn parse(query: &str) -> Self {
        Parameters::of(form_urlencoded::parse(query.as_bytes()).into_owned())
    }

    pub(crate) fn of(pairs: impl IntoIterator<Item = (impl Into<String>, String)>) -> Self {
        let given = pairs.into_iter().filter(|(_, value)| !value.is_empty());
        let pairs: Vec<_> = given.map(|(name, value)| (name.into(), value)).collect();
        let used = pairs.iter().map(|_| AtomicBool::new(false)).collect();
        Parameters { pairs, used }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// The parameters with the names of today, given pairs of an earlier name and that of today.
    pub(crate) fn renamed(mut self, names: &[(&str, &str)]) -> Self {
        for (name, _) in &mut self.pairs {
            if let Some((_, today)) = names.iter().find(|(earlier, _)| *earlier == name.as_str()) {
                *name = (*today).to_owned();
            }
        }
        self
    }

    /// The first value of this name.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        let at = self.pairs.iter().position(|(key, _)| key == name)?;
        Some(self.value(at))
    }

    /// All values of this name.
    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let positions = (0..self.pairs.len()).filter(move |at| self.pairs[*at].0 == name);
        positions.map(|at| self.value(at))
    }

    fn value(&self, at: usize) -> &str {
        self.used[at].store(true, Ordering::Relaxed);
        &self.pairs[at].1
    }

    /// Fails if a parameter is set that the API defines and this server does not implement. Each name comes with the
    /// value that is its default, which is accepted.
    pub(crate) fn refuse(&self, unsupported: &[(&'static str, &str)]) -> Result<(), Error> {
        for (name, default) in unsupported {
            if self.all(name).any(|value| value != *default) {
                let reason = "this parameter is not supported".to_owned();
                return Err(Error::Parameter { name, reason });
            }
        }
        Ok(())
    }

    /// The value of this name, which this function must be able to read.
    pub(crate) fn read<T>(
        &self,
        name: &'static str,
        read: impl FnOnce(&str) -> Result<T, String>,
    ) -> Result<Option<T>, Error> {
        let read = self.get(name).map(read).transpose();
        read.map_err(|reason| Error::Parameter { name, reason })
    }

    /// The number of this name.
    pub(crate) fn number<T: FromStr>(&self, name: &'static str) -> Result<Option<T>, Error> {
        self.read(name, |text| {
            let invalid = |_| format!("'{text}' is not a number in the valid range");
            text.parse().map_err(invalid)
        })
    }

    /// The parameter `limit`; at least one.
    pub(crate) fn limit(&self, default: usize) -> Result<usize, Error> {
        Ok(self.number("limit")?.unwrap_or(default).max(1))
    }

    /// The duration of this name in nanoseconds, such as `1.5s`.
    pub(crate) fn duration(&self, name: &'static str) -> Result<Option<u64>, Error> {
        self.read(name, duration_ns)
    }

    /// The flag of this name: `true` or `false`.
    pub(crate) fn flag(&self, name: &'static str) -> Result<bool, Error> {
        let read = |text: &str| match text {
            "true" | "1" => Ok(true),
            "false" | "0" => Ok(false),
            other => Err(format!("'{other}' is neither true nor false")),
        };
        Ok(self.read(name, read)?.unwrap_or(false))
    }
}

/// Nanoseconds of a duration such as `1h30m`, `1.5s` or `100us`. Jaeger and Tempo also accept `.5s` and a Greek `μs`, and
/// their pages pass these on as they were typed.
pub(crate) fn duration_ns(text: &str) -> Result<u64, String> {
    let zero = if text.starts_with('.') { "0" } else { "" };
    let text = format!("{zero}{}", text.replace('μ', "u"));
    quorate_process::duration::parse_nanos(&text).map_err(|error| error.to_string())
}

/// Nanoseconds since 1970 of a time in RFC 3339, or of a number of nanoseconds.
pub(crate) fn time_ns(text: &str) -> Result<u64, String> {
    if let Ok(number) = text.parse() {
        return Ok(number);
    }
    let invalid = || format!("'{text}' is neither nanoseconds since 1970 nor an RFC 3339 time");
    let time: jiff::Timestamp = text.parse().map_err(|_| invalid())?;
    u64::try_from(time.as_nanosecond()).map_err(|_| invalid())
}

/// Nanoseconds since 1970 of a number of units of so many nanoseconds. What is before 1970 is 1970; what
/// is after all time is the end of it.
pub(crate) fn scaled_ns(text: &str, unit_ns: u64) -> Result<u64, String> {
    let number: i64 = text
        .parse()
        .map_err(|_| format!("'{text}' is not a whole number"))?;
    Ok(u64::try_from(number).unwrap_or(0).saturating_mul(unit_ns))
}

/// A trace id in hexadecimal. Zeros at the front may be missing, as in what Jaeger's clients write, and there may be dashes,
/// as in logs that take it for a UUID.
pub(crate) fn trace_id(text: &str) -> Result<TraceId, Error> {
    let digits = text.trim().replace('-', "");
    let padded = format!("{digits:0>32}");
    let invalid = |reason| Error::Parameter {
        name: "trace id",
        reason: format!("'{text}' is not a trace id: {reason}"),
    };
    padded.parse().map_err(invalid)
}

/// Now, in nanoseconds since 1970.
pub(crate) fn now_ns() -> u64 {
    u64::try_from(jiff::Timestamp::now().as_nanosecond()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_numbers_or_rfc_3339() {
        assert_eq!(
            time_ns("1700000000000000000"),
            Ok(1_700_000_000_000_000_000)
        );
        assert_eq!(
            time_ns("2023-11-14T22:13:20Z"),
            Ok(1_700_000_000_000_000_000)
        );
        assert_eq!(
            time_ns("2023-11-15T00:13:20.5+02:00"),
            Ok(1_700_000_000_500_000_000)
        );
        assert!(time_ns("yesterday").is_err());
        assert!(time_ns("1960-01-01T00:00:00Z").is_err());
        assert_eq!(scaled_ns("-5", 1000), Ok(0));
        assert_eq!(scaled_ns("9223372036854775807", 1000), Ok(u64::MAX));
    }

    #[test]
    fn parameters_repeat_and_may_be_empty() {
        let parameters = Parameters::parse("tag=a%3Db&tag=c%3dd&service=&limit=7&x=%ff");
        assert_eq!(parameters.all("tag").collect::<Vec<_>>(), ["a=b", "c=d"]);
        assert_eq!(parameters.get("service"), None);
        assert_eq!(parameters.limit(20).unwrap(), 7);
        assert_eq!(Parameters::default().limit(20).unwrap(), 20);
        assert!(Parameters::parse("limit=many").limit(1).is_err());
        assert!(Parameters::parse("errors=maybe").flag("errors").is_err());
    }

    #[test]
    fn short_trace_ids_are_filled_up() {
        let id = trace_id("abc").unwrap();
        assert_eq!(id.to_string(), "00000000000000000000000000000abc");
        let uuid = trace_id(" 5B8EFFF7-9803-8103-d269-b633813fc60c ").unwrap();
        assert_eq!(uuid.to_string(), "5b8efff798038103d269b633813fc60c");
        for text in ["", "0", "xyz", "1234567890123456789012345678901234"] {
            assert!(trace_id(text).is_err(), "{text}");
        }
    }
}
