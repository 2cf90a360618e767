//! The attributes that describe this process.
//!
//! The SDK's own detectors let `OTEL_RESOURCE_ATTRIBUTES` override `OTEL_SERVICE_NAME`, and do not decode its values.

use crate::Options;
use crate::variables::variable;
use opentelemetry::KeyValue;
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use percent_encoding::percent_decode_str;

pub(crate) fn resource(options: Options) -> Resource {
    let attribute = |(key, value): (&'static str, String)| KeyValue::new(key, value);
    let decode = |text: &str| {
        percent_decode_str(text.trim())
            .decode_utf8_lossy()
            .into_owned()
    };
    let listed = variable("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
    let listed = listed.split(',').filter_map(|pair| pair.split_once('='));
    let listed = listed.map(|(key, value)| KeyValue::new(decode(key), decode(value)));
    // A template with an unset variable gives an empty value, which must not replace a default.
    let (empty, listed): (Vec<_>, Vec<_>) = listed.partition(|it| it.value.as_str().is_empty());
    let service = variable("OTEL_SERVICE_NAME").map(|name| attribute(("service.name", name)));
    // Later attributes replace earlier ones.
    Resource::builder_empty()
        .with_attributes(empty)
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_service_name(options.default_service)
        .with_attributes(options.default_attributes.into_iter().map(attribute))
        .with_attributes(listed)
        .with_attributes(service)
        .with_attributes(options.attributes.into_iter().map(attribute))
        .build()
}
