//! The export of this process's own spans.

use crate::commands::Command;
use quorate_process::log::SpanLayer;
use quorate_server::Config;
use std::any::Any;
use std::hash::{BuildHasher, RandomState};

/// Starts the export if `command` has spans and OpenTelemetry's variables ask for it. It lasts as long as the first result.
///
/// The variables may be meant for other programs, so a value that cannot be used does not stop this one.
pub(crate) fn export(command: &mut Command) -> (Option<Box<dyn Any>>, Option<SpanLayer>) {
    let (service, instance) = match command {
        Command::Node(node) => ("quorate", node.read_config().map(member_instance)),
        // A worker has no name, and several can run on one host.
        Command::Saga(_) => {
            let random = RandomState::new().hash_one(());
            ("quorate-saga", Some(format!("{random:016x}")))
        }
        _ => return (None, None),
    };
    let started = start(service, instance).inspect_err(|why| note!("quorate: warning: {why}"));
    started.ok().flatten().unzip()
}

/// The default `service.instance.id` of a member.
fn member_instance(config: &Config) -> String {
    let node = config.node_options();
    format!("{}/{}", node.cluster, node.id.0)
}

type Started = Result<Option<(Box<dyn Any>, SpanLayer)>, String>;

#[cfg(feature = "otlp")]
fn start(service: &str, instance: Option<String>) -> Started {
    use quorate_otlp::{Export, Options};
    if !Export::is_configured() {
        return Ok(None);
    }
    let mut options = Options::new(service);
    (options.default_attributes).push(("service.version", env!("CARGO_PKG_VERSION").to_owned()));
    (options.default_attributes).extend(instance.map(|it| ("service.instance.id", it)));
    let export = Export::start(options).map_err(|error| error.to_string())?;
    let layer = export.layer();
    Ok(Some((Box::new(export), layer)))
}

#[cfg(not(feature = "otlp"))]
fn start(_: &str, _: Option<String>) -> Started {
    match std::env::var_os("OTEL_EXPORTER_OTLP_ENDPOINT").filter(|it| !it.is_empty()) {
        Some(_) => {
            Err("this build exports no spans, because it lacks the feature `otlp`".to_owned())
        }
        None => Ok(None),
    }
}
