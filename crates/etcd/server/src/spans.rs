//! etcd's flags for distributed tracing.

use crate::Fatal;
use crate::flags::Flags;
use quorate_otlp::{Export, Options};

const RATE: &str = "distributed-tracing-sampling-rate";

/// Starts the export if the flags ask for it. As in etcd, OpenTelemetry's variables alone do not.
pub(crate) fn export(flags: &Flags) -> Result<Option<Export>, Fatal> {
    if !flags.is_on("enable-distributed-tracing")? {
        return Ok(None);
    }
    let is_set = |name: &str| std::env::var_os(name).is_some_and(|it| !it.is_empty());
    let has_endpoint =
        is_set("OTEL_EXPORTER_OTLP_ENDPOINT") || is_set("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT");
    let mut options = Options::new("etcd");
    let address = flags.optional("distributed-tracing-address");
    let address = address.or((!has_endpoint).then_some("localhost:4317"));
    options.grpc_endpoint = address.map(|it| match it.contains("://") {
        true => it.to_owned(),
        false => format!("http://{it}"),
    });
    options.sampled_share = match flags.optional(RATE) {
        Some(_) => Some(f64::from(flags.number::<u32>(RATE)?) / 1e6),
        None => (!is_set("OTEL_TRACES_SAMPLER")).then_some(0.0),
    };
    options.default_attributes = vec![("service.instance.id", flags.get("name").to_owned())];
    for (attribute, flag) in [
        ("service.name", "distributed-tracing-service-name"),
        ("service.instance.id", "distributed-tracing-instance-id"),
    ] {
        let given = flags
            .optional(flag)
            .map(|value| (attribute, value.to_owned()));
        options.attributes.extend(given);
    }
    Ok(Some(Export::start(options)?))
}
