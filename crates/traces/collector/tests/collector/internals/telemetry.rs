//! The collector's traces of its own work.

use opentelemetry_proto::tonic::trace::v1::span::SpanKind;
use quorate_collector::internals::{Tracer, unix_nanos};
use quorate_trace::wire::{Batch, Limits};

#[test]
fn an_operation_is_a_trace_with_its_steps() {
    let tracer = Tracer::new(1);
    let mut recording = tracer.begin("seal", SpanKind::Internal).unwrap();
    recording.step("store", unix_nanos());
    recording.attribute("traces", 3);
    let batch = Batch::scan(recording.end(), &Limits::default()).unwrap();
    assert_eq!(batch.refused().total(), 0);
    let spans: Vec<_> = batch.spans().collect();
    assert_eq!(spans.len(), 2);
    assert_eq!(spans[0].parent, Some(spans[1].span_id));
    assert_eq!(spans[1].parent, None);
    assert_eq!(spans[1].service, "quorate-collector");
}

#[test]
fn no_more_are_recorded_than_are_wanted() {
    assert!(Tracer::new(0).begin("seal", SpanKind::Internal).is_none());
    let tracer = Tracer::new(1);
    assert!(tracer.begin("seal", SpanKind::Internal).is_some());
    assert!(tracer.begin("seal", SpanKind::Internal).is_none());
}
