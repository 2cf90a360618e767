//! The export of this process's own spans.

use crate::commands::Command;
use quorate_process::log::SpanLayer;
use std::any::Any;

/// Starts the export if `command` has spans and OpenTelemetry's variables ask for it. It lasts as long as the first result.
///
/// The variables may be meant for other programs, so a value that cannot be used does not stop this one.
pub(crate) fn export(command: &Command) -> (Option<Box<dyn Any>>, Option<SpanLayer>) {
    let service = match command {
        Command::Node(_) => "quorate",
        Command::Saga(_) => "quorate-saga",
        _ => return (None, None),
    };
    let started = start(service).inspect_err(|why| note!("quorate: warning: {why}"));
    started.ok().flatten().unzip()
}

type Started = Result<Option<(Box<dyn Any>, SpanLayer)>, String>;

#[cfg(feature = "otlp")]
fn start(service: &str) -> Started {
    use quorate_otlp::{Export, Options};
    if !Export::is_configured() {
        return Ok(None);
    }
    let mut options = Options::new(service);
    (options.default_attributes).push(("service.version", env!("CARGO_PKG_VERSION").to_owned()));
    let export = Export::start(options).map_err(|error| error.to_string())?;
    let layer = export.layer();
    Ok(Some((Box::new(export), layer)))
}

#[cfg(not(feature = "otlp"))]
fn start(_: &str) -> Started {
    match std::env::var_os("OTEL_EXPORTER_OTLP_ENDPOINT") {
        Some(_) => {
            Err("this build exports no spans, because it lacks the feature `otlp`".to_owned())
        }
        None => Ok(None),
    }
}
