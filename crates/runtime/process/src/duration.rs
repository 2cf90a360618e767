//! Durations as people write them, in configurations, on the command line and in queries.

use std::time::Duration;

const SECOND_NS: f64 = 1e9;

/// A text that is not a duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{0}' is not a duration such as 10ms, 1.5s or 1h30m")]
pub struct InvalidDuration(String);

/// Parses numbers with units: `100us`, `1.5s`, `1h30m`, `5min`, `2 days`. Only `0` needs no unit.
///
/// This accepts the syntax of Go, which Jaeger's and Tempo's clients send, and that of the `humantime` crate.
///
/// # Errors
///
/// If the text has neither syntax.
pub fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    let parsed = go_syntax(text).or_else(|| humantime::parse_duration(text).ok());
    parsed.ok_or_else(|| InvalidDuration(text.to_owned()))
}

/// Like [`parse`], in nanoseconds.
///
/// # Errors
///
/// Also if the duration exceeds `i64::MAX` nanoseconds (292 years).
pub fn parse_nanos(text: &str) -> Result<u64, InvalidDuration> {
    let nanos = i64::try_from(parse(text)?.as_nanos());
    nanos
        .map(i64::cast_unsigned)
        .map_err(|_| InvalidDuration(text.to_owned()))
}

/// Like [`parse`], but a number without a unit is in seconds.
///
/// # Errors
///
/// If the text is neither a duration nor a non-negative number.
pub fn parse_or_seconds(text: &str) -> Result<Duration, InvalidDuration> {
    let seconds = text.parse().ok();
    let seconds = seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok());
    seconds.map_or_else(|| parse(text), Ok)
}

/// Go's `time.ParseDuration` without a sign, and with Jaeger's unit `d`. Unlike `humantime`, Go accepts `.5s` and
/// fractions of a nanosecond.
fn go_syntax(text: &str) -> Option<Duration> {
    if text == "0" {
        return Some(Duration::ZERO);
    }
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let (mut rest, mut nanos) = (text, 0.0);
    while !rest.is_empty() {
        let (number, after) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, after) = after.split_at(after.find(is_numeric).unwrap_or(after.len()));
        let scale = match unit {
            "ns" => 1.0,
            "us" | "µs" | "μs" => 1e3,
            "ms" => 1e6,
            "s" => SECOND_NS,
            "m" | "min" => 60.0 * SECOND_NS,
            "h" => 3600.0 * SECOND_NS,
            "d" => 86400.0 * SECOND_NS,
            _ => return None,
        };
        nanos += number.parse::<f64>().ok()? * scale;
        rest = after;
    }
    let is_valid = !text.is_empty() && nanos <= i64::MAX as f64;
    is_valid.then(|| Duration::from_nanos(nanos.round() as u64))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    #[test]
    fn both_syntaxes_are_accepted() {
        for (text, nanos) in [
            ("0", 0),
            ("7ns", 7),
            ("100us", 100_000),
            ("3µs", 3_000),
            ("10ms", 10_000_000),
            (".5s", 500_000_000),
            ("1.5s", 1_500_000_000),
            ("5min", 300_000_000_000),
            ("1h30m", 5_400_000_000_000),
            ("1h 30m", 5_400_000_000_000),
            ("1d", 86_400_000_000_000),
            ("2 days", 172_800_000_000_000),
        ] {
            assert_eq!(parse_nanos(text), Ok(nanos), "{text}");
        }
    }

    #[test]
    fn invalid_durations_are_refused() {
        for text in ["", "5", "ms", "1x", "-1s", "1..2s", "9999999999h", "1e3s"] {
            assert!(parse_nanos(text).is_err(), "{text}");
        }
    }

    #[test]
    fn a_bare_number_can_mean_seconds() {
        assert_eq!(parse_or_seconds("0.5"), Ok(Duration::from_millis(500)));
        assert_eq!(parse_or_seconds("2m"), Ok(Duration::from_secs(120)));
        for text in ["-1", "nan", "inf", "soon"] {
            assert!(parse_or_seconds(text).is_err(), "{text}");
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 4096, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

        /// Released configurations were read by `humantime`, and must keep their meaning.
        #[test]
        fn durations_agree_with_humantime(text in "([0-9]{0,3}\\.?[0-9]{0,2} ?(ns|us|µs|ms|s|m|M|min|h|d|days|é)?){0,3}") {
            let ours = parse(&text);
            if let Ok(expected) = humantime::parse_duration(&text) {
                prop_assert!(ours.unwrap().abs_diff(expected) < Duration::from_micros(1));
            }
        }
    }
}
