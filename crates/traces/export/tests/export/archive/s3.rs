//! An S3 that refuses parts, answers none, and tells nothing to credentials that may only write.

use quorate_process::task;
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, Query, State};
use axum::http::{Method, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use object_store::aws::AmazonS3Builder;
use quorate_export::Reference;
use quorate_export::archive::{Archive, Config, Sealed};
use quorate_trace::TraceId;
use tokio::net::TcpListener;
use tokio::runtime::Handle;

use crate::archive::support::{
    Place, config, full_span, hasty, offer, sealed, trace, until, until_archived,
};

/// What it says to the next part.
#[derive(Clone, Copy)]
enum Part {
    Refuse,
    Stall,
}

#[derive(Default)]
struct Bucket {
    /// Lengths of objects by key.
    objects: BTreeMap<String, usize>,
    /// Parts by upload.
    uploads: BTreeMap<String, Vec<usize>>,
    begun: usize,
    next_part: Option<Part>,
    /// The next request with this method gets no answer.
    stalled: Option<Method>,
}

#[derive(Clone, Default)]
struct S3(Arc<Mutex<Bucket>>);

impl S3 {
    /// Serves on a free port, and opens an archive in it with credentials that may only write.
    async fn archive(&self, place: &Place, config: Config) -> Archive {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let router = Router::new()
            .route("/traces/{*key}", any(answer))
            .layer(DefaultBodyLimit::disable())
            .with_state(self.clone());
        task::spawn_in_test(async move { axum::serve(listener, router).await });
        let store = AmazonS3Builder::new()
            .with_bucket_name("traces")
            .with_endpoint(endpoint)
            .with_allow_http(true)
            .with_access_key_id("writer")
            .with_secret_access_key("secret")
            .build()
            .unwrap();
        let (dir, runtime) = (place.queue(), Handle::current());
        Archive::open_on(&dir, Arc::new(store), "".into(), config, &runtime).unwrap()
    }

    fn look<T>(&self, at: impl FnOnce(&mut Bucket) -> T) -> T {
        at(&mut self.0.lock().unwrap())
    }
}

async fn answer(
    State(s3): State<S3>,
    method: Method,
    Path(key): Path<String>,
    Query(query): Query<HashMap<String, String>>,
    body: Bytes,
) -> Response {
    if s3.look(|bucket| bucket.stalled.take_if(|it| *it == method).is_some()) {
        return std::future::pending().await;
    }
    let upload = query.get("uploadId").cloned();
    let part = if query.contains_key("partNumber") {
        s3.look(|bucket| bucket.next_part.take())
    } else {
        None
    };
    match part {
        Some(Part::Refuse) => return StatusCode::BAD_REQUEST.into_response(),
        Some(Part::Stall) => std::future::pending().await,
        None => {}
    }
    let tag = [("etag", "\"tag\"")];
    s3.look(|bucket| match (method.as_str(), upload) {
        ("PUT", Some(upload)) => match bucket.uploads.get_mut(&upload) {
            Some(parts) => {
                parts.push(body.len());
                tag.into_response()
            }
            None => StatusCode::NOT_FOUND.into_response(),
        },
        ("PUT", None) => {
            bucket.objects.insert(key, body.len());
            tag.into_response()
        }
        ("POST", None) => {
            bucket.begun += 1;
            let id = bucket.begun.to_string();
            bucket.uploads.insert(id.clone(), Vec::new());
            let bucket = "<InitiateMultipartUploadResult><Bucket>traces</Bucket>";
            format!(
                "{bucket}<Key>{key}</Key><UploadId>{id}</UploadId></InitiateMultipartUploadResult>"
            )
            .into_response()
        }
        ("POST", Some(upload)) => {
            let parts = bucket.uploads.remove(&upload).unwrap_or_default();
            bucket.objects.insert(key, parts.iter().sum());
            "<CompleteMultipartUploadResult><ETag>tag</ETag></CompleteMultipartUploadResult>"
                .into_response()
        }
        ("DELETE", Some(upload)) => {
            bucket.uploads.remove(&upload);
            StatusCode::NO_CONTENT.into_response()
        }
        _ => StatusCode::FORBIDDEN.into_response(),
    })
}

/// A file ends when it has half of what the queue may hold: here more than one part of an upload.
fn in_parts() -> Config {
    Config {
        queue_bytes: 26 << 20,
        ..config()
    }
}

/// More than half of that queue. Compression makes it shorter by a quarter.
fn long() -> Vec<Sealed> {
    let mut state = 1_u64;
    let mut letter = || {
        state = state
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1);
        char::from(b'0' + (state >> 58) as u8)
    };
    let mut traces = Vec::new();
    for id in 1..=15_u128 {
        let mut span = full_span();
        span.trace_id = id.to_be_bytes().to_vec();
        span.status.as_mut().unwrap().message = (0..1_000_000).map(|_| letter()).collect();
        traces.push(sealed(vec![span]));
    }
    traces
}

#[tokio::test(flavor = "multi_thread")]
async fn credentials_that_may_only_write_are_enough() {
    let (place, s3) = (Place::new(), S3::default());
    let archive = s3.archive(&place, hasty()).await;
    offer(&archive, &[trace(1), trace(2)]);
    until_archived(&archive).await;
    let figures = archive.figures();
    assert_eq!((figures.files, figures.failures), (1, 0));
    let lengths: Vec<usize> = s3.look(|bucket| bucket.objects.values().copied().collect());
    assert_eq!(lengths, [figures.bytes as usize]);
}

/// Queues a reference to trace 2, which the archive does not find, as if it had expired.
fn refer_to_expired(archive: &Archive) {
    let reference = Reference {
        trace: TraceId::new(2_u128.to_be_bytes()).unwrap(),
        revision: 1,
        bytes: 100,
    };
    let queued = archive.refer(&[(trace(2), reference)]).unwrap();
    queued.wait().unwrap();
}

/// Both queues have the same batches, as after a crash that follows the upload.
#[tokio::test(flavor = "multi_thread")]
async fn a_file_without_its_expired_traces_does_not_replace_one_that_cannot_be_read() {
    let (before, after, s3) = (Place::new(), Place::new(), S3::default());
    let archive = s3.archive(&before, config()).await;
    offer(&archive, &[trace(1)]);
    offer(&archive, &[trace(2)]);
    archive.flush().await;
    let (name, bytes) = s3.look(|bucket| bucket.objects.clone().pop_first().unwrap());

    let archive = s3.archive(&after, config()).await;
    offer(&archive, &[trace(1)]);
    refer_to_expired(&archive);
    archive.flush().await;
    let objects = s3.look(|bucket| bucket.objects.clone());
    assert_eq!((objects[&name], objects.len()), (bytes, 2));
    let stem = name.strip_suffix(".parquet").unwrap();
    assert!(objects.keys().all(|it| it.starts_with(stem)), "{objects:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_archive_stops_while_the_store_does_not_answer() {
    for (method, traces, has_expired) in [
        (Method::HEAD, vec![trace(1)], true),
        (Method::HEAD, vec![trace(1)], false),
        (Method::POST, long(), false),
    ] {
        let (place, s3) = (Place::new(), S3::default());
        s3.look(|bucket| bucket.stalled = Some(method));
        let archive = s3.archive(&place, in_parts()).await;
        offer(&archive, &traces);
        if has_expired {
            refer_to_expired(&archive);
        }
        tokio::select! {
            () = archive.flush() => panic!("the store has answered"),
            () = until("a request", || s3.look(|bucket| bucket.stalled.is_none())) => {}
        }
        let closed = tokio::time::timeout(Duration::from_secs(20), archive.close());
        closed.await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_fails_leaves_no_parts() {
    let (place, s3) = (Place::new(), S3::default());
    s3.look(|bucket| bucket.next_part = Some(Part::Refuse));
    let archive = s3.archive(&place, in_parts()).await;
    offer(&archive, &long());
    until("a file", || archive.figures().files == 1).await;
    let figures = archive.figures();
    assert_eq!((figures.files, figures.failures), (1, 1));
    s3.look(|bucket| {
        assert_eq!((bucket.begun, bucket.uploads.len()), (2, 0));
        let lengths: Vec<usize> = bucket.objects.values().copied().collect();
        assert_eq!(lengths, [figures.bytes as usize]);
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_that_is_stopped_leaves_no_parts() {
    let (place, s3) = (Place::new(), S3::default());
    s3.look(|bucket| bucket.next_part = Some(Part::Stall));
    let archive = s3.archive(&place, in_parts()).await;
    offer(&archive, &long());
    until("a part", || {
        s3.look(|bucket| bucket.begun == 1 && bucket.next_part.is_none())
    })
    .await;
    let closed = tokio::time::timeout(Duration::from_secs(60), archive.close());
    closed.await.unwrap();
    s3.look(|bucket| assert!(bucket.uploads.is_empty() && bucket.objects.is_empty()));
}
