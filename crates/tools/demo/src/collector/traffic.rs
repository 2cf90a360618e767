//! A client that sends traces to a collector cluster, and remembers which were acknowledged.

use quorate_process::task;
use std::ops::Range;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use http::{Request, StatusCode, header};
use quorate_http_client::HttpClient;
use quorate_tool_support::Failure;
use quorate_trace::TraceId;
use serde_json::{Value, json};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::nodes::{COUNT, Nodes};
use crate::STEP_TIMEOUT;

/// Each trace has one span of each service. The first is its root.
const SERVICES: [(&str, &str); 3] = [
    ("shop", "POST /order"),
    ("stock", "reserve"),
    ("payment", "charge"),
];

/// The traces of one request: enough that every request has spans for every node.
const TRACES: u128 = 20;

const INTERVAL: Duration = Duration::from_millis(200);

/// The running client.
pub(super) struct Traffic {
    /// The number of traces whose spans are all acknowledged.
    acknowledged: watch::Receiver<u128>,
    task: JoinHandle<()>,
}

/// The traces from 1 to this number are acknowledged.
pub(super) struct Sent(u128);

impl Traffic {
    pub(super) fn start(endpoints: Vec<String>) -> Self {
        let (count, acknowledged) = watch::channel(0);
        let task = task::spawn(async move {
            let client = HttpClient::new(Duration::from_secs(10));
            for first in (1..).step_by(TRACES as usize) {
                for service in (0..SERVICES.len()).rev() {
                    send(
                        &client,
                        &endpoints,
                        service,
                        request(service, first..first + TRACES),
                    )
                    .await;
                }
                count.send_replace(first + TRACES - 1);
                sleep(INTERVAL).await;
            }
        });
        Traffic { acknowledged, task }
    }

    /// Waits until further traces are acknowledged, and returns how long that took.
    pub(super) async fn until_acknowledged(&self) -> Result<Duration, Failure> {
        let (begun, mut count) = (Instant::now(), self.acknowledged.clone());
        count.mark_unchanged();
        match timeout(STEP_TIMEOUT, count.changed()).await {
            Ok(Ok(())) => Ok(begun.elapsed()),
            _ => Err(Failure::Cluster(format!(
                "no spans were acknowledged within {STEP_TIMEOUT:?}"
            ))),
        }
    }

    pub(super) async fn finish(self) -> Sent {
        // The client then rests, so it leaves no trace unfinished. After an error fewer traces count as acknowledged.
        let _ = self.until_acknowledged().await;
        Sent(*self.acknowledged.borrow())
    }
}

impl Drop for Traffic {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Sent {
    pub(super) fn traces(&self) -> u128 {
        self.0
    }

    pub(super) fn spans(&self) -> u128 {
        self.0 * SERVICES.len() as u128
    }

    /// Reads each trace from the next node in turn. Returns how many do not have each of their spans once.
    pub(super) async fn compare(&self, nodes: &Nodes) -> Result<usize, Failure> {
        let mut clients = Vec::new();
        for place in 0..COUNT {
            clients.push(nodes.client(place).await?);
        }
        let traces = (1..=self.0).filter_map(|number| TraceId::new(number.to_be_bytes()));
        let mut wrong = 0;
        for (trace, client) in traces.zip(clients.iter().cycle()) {
            let found = client.spans(trace).await;
            let found = found.map_err(|error| Failure::Cluster(error.to_string()))?;
            let spans = found.iter().flat_map(|batch| batch.spans());
            let mut ids: Vec<u64> = spans
                .map(|span| u64::from_be_bytes(*span.span_id.bytes()))
                .collect();
            ids.sort_unstable();
            wrong += usize::from(!ids.into_iter().eq(1..=SERVICES.len() as u64));
        }
        Ok(wrong)
    }
}

/// Sends a request to one node after the other, beginning with `first`, until one acknowledges it.
async fn send(client: &HttpClient, endpoints: &[String], first: usize, body: String) {
    for endpoint in endpoints.iter().cycle().skip(first) {
        let request = Request::post(format!("{endpoint}/v1/traces"))
            .header(header::CONTENT_TYPE, "application/json");
        if let Ok(request) = request.body(body.clone().into())
            && client
                .send(request)
                .await
                .is_ok_and(|answer| answer.status == StatusCode::OK)
        {
            return;
        }
        sleep(INTERVAL / 20).await;
    }
}

/// The spans of one service in some traces, as OTLP in JSON.
fn request(service: usize, traces: Range<u128>) -> String {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let (name, operation) = SERVICES[service];
    // The root is sent last, and begins a second earlier than its children.
    let duration = Duration::from_millis(if service == 0 { 1_000 } else { 5 });
    let span = |trace: u128| {
        json!({
            "traceId": format!("{trace:032x}"),
            "spanId": format!("{:016x}", service + 1),
            "parentSpanId": if service == 0 { "" } else { "0000000000000001" },
            "name": operation,
            "kind": 2,
            "startTimeUnixNano": now.saturating_sub(duration).as_nanos().to_string(),
            "endTimeUnixNano": now.as_nanos().to_string(),
        })
    };
    let resource = json!({"attributes": [{"key": "service.name", "value": {"stringValue": name}}]});
    let spans: Vec<Value> = traces.map(span).collect();
    json!({"resourceSpans": [{"resource": resource, "scopeSpans": [{"spans": spans}]}]}).to_string()
}
