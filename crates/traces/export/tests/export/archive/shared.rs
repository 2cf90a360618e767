//! An archive that several writers share.

use std::error::Error;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use opentelemetry_proto::tonic::common::v1::AnyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value;
use opentelemetry_proto::tonic::trace::v1::TracesData;
use prost::Message;
use quorate_export::Source;
use quorate_export::archive::{Archive, Layout, Sealed};
use quorate_trace::TraceId;
use tokio::runtime::Handle;

use crate::archive::support::{Place, SEALED_AT, config, offer, spans_of, trace};

struct NoStore;

impl Source for NoStore {
    fn spans(&self, _: TraceId, _: u32) -> Result<Option<Bytes>, Box<dyn Error + Send + Sync>> {
        Ok(None)
    }
}

/// An archive whose files end only when it is flushed.
pub(crate) fn open(place: &Place, layout: Layout, writer: &str) -> Archive {
    let url = format!("file://{}", place.files().display());
    let (dir, runtime) = (place.queue().join(writer), Handle::current());
    Archive::open_as(layout, &dir, &url, config(), Arc::new(NoStore), &runtime).unwrap()
}

pub(crate) fn of_service(id: u128, service: &str) -> Sealed {
    let mut trace = trace(id);
    let mut data = TracesData::decode(trace.spans).unwrap();
    let resource = data.resource_spans[0].resource.as_mut().unwrap();
    let value = Some(Value::StringValue(service.to_owned()));
    resource.attributes[0].value = Some(AnyValue { value });
    trace.spans = data.encode_to_vec().into();
    trace
}

#[tokio::test(flavor = "multi_thread")]
async fn two_writers_of_the_same_trace_do_not_overwrite_each_other() {
    let place = Place::new();
    for (writer, second) in [("a", 2), ("b", 3)] {
        let archive = open(&place, Layout::Shared, writer);
        offer(&archive, &[trace(1), trace(second)]);
        archive.flush().await;
    }
    let names = place.names();
    assert_eq!(names.len(), 2);
    // Readers of a single collector's archive find these files too.
    assert!(names.iter().all(|name| name.matches('/').count() == 2));
    assert_eq!(place.spans().len(), 8);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_service_gets_a_file_whatever_its_name() {
    let place = Place::new();
    let archive = open(&place, Layout::SharedByService, "a");
    let long = "x".repeat(5000);
    let services = ["cart", "../up", &long, "cart", &format!("{long}y")];
    let traces = (1..).zip(services).map(|(id, it)| of_service(id, it));
    offer(&archive, &traces.collect::<Vec<_>>());
    archive.flush().await;
    let names = place.names();
    let partitions: Vec<_> = names
        .iter()
        .map(|it| it.split('/').nth(2).unwrap())
        .collect();
    assert_eq!(partitions[..2], ["service=..%2Fup", "service=cart"]);
    assert!(partitions[2] != partitions[3] && partitions[3].contains(&long[..200]));
    assert_eq!(place.spans(), spans_of(1..=5));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_flush_includes_what_was_queued_before_a_restart() {
    let place = Place::new();
    for id in 1..=2 {
        let archive = open(&place, Layout::SharedByService, "a");
        offer(&archive, &[trace(id)]);
        archive.close().await;
    }
    let archive = open(&place, Layout::SharedByService, "a");
    archive.flush().await;
    assert_eq!(place.spans(), spans_of(1..=2));
    archive.close().await;

    // The queue is empty now, and its batches are numbered on.
    let archive = open(&place, Layout::SharedByService, "a");
    archive.flush().await;
    offer(&archive, &[trace(3)]);
    archive.flush().await;
    assert_eq!(place.spans(), spans_of(1..=3));

    let time = UNIX_EPOCH + Duration::from_secs(SEALED_AT);
    archive.mark(time, "_SUCCESS", Bytes::new()).await.unwrap();
    assert!(
        place
            .files()
            .join("date=2026-11-21/hour=13/_SUCCESS")
            .exists()
    );
}
