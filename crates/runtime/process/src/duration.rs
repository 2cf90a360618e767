//! Durations as people write them, in configurations, on the command line and in queries.

use std::time::Duration;

/// A text that is not a duration.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("'{text}' is not a duration such as 10ms, 1.5s or 1h30m{}", if *.overflows { ": it has too many digits for its unit" } else { "" })]
pub struct InvalidDuration {
    text: String,
    /// Whether the syntax is right, but a number is too large or too precise.
    overflows: bool,
}

/// Parses numbers with units: `100us`, `1.5s`, `1h30m`, `5min`, `2 days`. Only `0` needs no unit.
///
/// # Errors
///
/// If the text does not have the syntax of the `humantime` crate.
pub fn parse(text: &str) -> Result<Duration, InvalidDuration> {
    humantime::parse_duration(text).map_err(|error| InvalidDuration {
        text: text.to_owned(),
        overflows: error == humantime::DurationError::NumberOverflow,
    })
}

/// Like [`parse`], in nanoseconds.
///
/// # Errors
///
/// Also if the duration exceeds `i64::MAX` nanoseconds (292 years).
pub fn parse_nanos(text: &str) -> Result<u64, InvalidDuration> {
    let nanos = i64::try_from(parse(text)?.as_nanos());
    nanos.map(i64::cast_unsigned).map_err(|_| InvalidDuration {
        text: text.to_owned(),
        overflows: true,
    })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inexact_fraction_is_named_as_the_cause() {
        let message = |text| parse(text).unwrap_err().to_string();
        assert!(message("0.30000000000000004s").ends_with("too many digits for its unit"));
        assert!(message("soon").ends_with("1h30m"));
    }

    #[test]
    fn durations_of_people_and_of_go_programs_are_accepted() {
        for (text, nanos) in [
            ("0", 0),
            ("7ns", 7),
            ("100us", 100_000),
            ("3µs", 3_000),
            ("10ms", 10_000_000),
            ("1.234µs", 1_234),
            ("1h0m0.000000001s", 3_600_000_000_001),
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
}
