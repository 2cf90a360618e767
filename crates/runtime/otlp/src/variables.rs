//! OpenTelemetry's variables. Its SDK silently replaces a value that it cannot use by a default, such as sampling every request.

use opentelemetry_sdk::trace::Sampler;
use std::collections::HashMap;

/// An empty variable counts as unset, as OpenTelemetry's specification says.
pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var(name).ok().filter(|value| !value.is_empty())
}

/// The variable `OTEL_EXPORTER_OTLP_TRACES_{name}`, or else the one for all signals.
pub(crate) fn setting(name: &str) -> Option<String> {
    variable(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
        .or_else(|| variable(&format!("OTEL_EXPORTER_OTLP_{name}")))
}

/// The error does not quote the value, which can be a secret.
fn require(name: &str, form: &str, is_valid: &dyn Fn(&str) -> bool) -> Result<(), String> {
    match variable(name) {
        Some(value) if !is_valid(&value) => Err(format!("{name} must be {form}")),
        _ => Ok(()),
    }
}

pub(crate) fn check_exporter() -> Result<(), String> {
    require("OTEL_TRACES_EXPORTER", "otlp or none", &|names| {
        let is = |name: &str, known| name.trim().eq_ignore_ascii_case(known);
        is(names, "none") || names.split(',').any(|name| is(name, "otlp"))
    })
}

/// The headers for the backend. Their values are percent-encoded.
pub(crate) fn headers() -> HashMap<String, String> {
    let listed = setting("HEADERS").unwrap_or_default();
    let pairs = listed.split(',').filter_map(|pair| pair.split_once('='));
    let pairs = pairs.map(|(name, value)| (name.trim().to_owned(), value.trim().to_owned()));
    pairs.filter(|(_, value)| !value.is_empty()).collect()
}

/// The sampler of the requests without a parent, and whether the others follow their parent.
pub(crate) fn sampler() -> Result<(Sampler, bool), String> {
    let (name, argument) = ("OTEL_TRACES_SAMPLER", "OTEL_TRACES_SAMPLER_ARG");
    let chosen = match (variable(name), variable(argument)) {
        (Some(chosen), _) => chosen.to_ascii_lowercase(),
        (None, None) => "parentbased_always_on".to_owned(),
        (None, Some(_)) => return Err(format!("{argument} needs {name}=parentbased_traceidratio")),
    };
    let for_roots = chosen.strip_prefix("parentbased_");
    let sampler = match for_roots.unwrap_or(&chosen) {
        "always_on" => Sampler::AlwaysOn,
        "always_off" => Sampler::AlwaysOff,
        "traceidratio" => match variable(argument).map_or(Ok(1.0), |it| it.parse()) {
            Ok(share) if (0.0..=1.0).contains(&share) => Sampler::TraceIdRatioBased(share),
            _ => {
                return Err(format!(
                    "{argument} must be a number from 0 to 1, such as 0.01"
                ));
            }
        },
        _ => {
            return Err(format!(
                "{name} must be always_on, always_off or traceidratio, each also with the prefix parentbased_"
            ));
        }
    };
    Ok((sampler, for_roots.is_some()))
}

pub(crate) fn check_export() -> Result<(), String> {
    let is_positive = |value: &str| value.parse().is_ok_and(|number: u32| number > 0);
    let milliseconds = "a number of milliseconds above 0";
    require("OTEL_BSP_SCHEDULE_DELAY", milliseconds, &is_positive)?;
    for name in ["OTEL_BSP_MAX_QUEUE_SIZE", "OTEL_BSP_MAX_EXPORT_BATCH_SIZE"] {
        require(name, "a number of spans from 1 to 1000000", &|it| {
            it.parse()
                .is_ok_and(|spans: u32| (1..=1_000_000).contains(&spans))
        })?;
    }
    for prefix in ["OTEL_EXPORTER_OTLP", "OTEL_EXPORTER_OTLP_TRACES"] {
        require(&format!("{prefix}_TIMEOUT"), milliseconds, &is_positive)?;
        require(&format!("{prefix}_COMPRESSION"), "gzip or none", &|it| {
            it.eq_ignore_ascii_case("gzip") || it.eq_ignore_ascii_case("none")
        })?;
        require(
            &format!("{prefix}_HEADERS"),
            "a list such as name=value,other=value",
            &|it| {
                it.split_terminator(',').all(|header| {
                    let name = header.split_once('=').map(|(name, _)| name.trim());
                    name.is_some_and(|name| http::HeaderName::try_from(name).is_ok())
                })
            },
        )?;
    }
    Ok(())
}
