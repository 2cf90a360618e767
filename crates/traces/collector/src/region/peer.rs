//! The client of another region.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use axum::http::{self, StatusCode, Uri};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate_http_client::HttpClient;
use quorate_trace_client::connect;

use super::call::{Call, Difference, PATH, Reply, Request, decode, encode};
use super::{Region, RegionPeer};
use crate::pipeline::Pipeline;
use quorate_process::secrets::public_url;

/// The most characters of another region's error that are passed on.
const PROBLEM_CHARACTERS_MAX: usize = 300;

pub(super) struct Peer {
    pub(super) settings: RegionPeer,
    timeout: Duration,
    /// The index of the endpoint in use, and its client and URL once it has answered.
    endpoint: Mutex<(usize, Option<(HttpClient, String)>)>,
    /// Why the latest call failed, if it did.
    pub(super) problem: Mutex<Option<String>>,
    /// Spans that were sent because a comparison found them missing.
    pub(super) repaired_spans: AtomicU64,
}

impl Peer {
    pub(super) fn new(settings: RegionPeer, timeout: Duration) -> Self {
        // The nodes of a cluster spread over the endpoints.
        let first = rand::random_range(0..settings.endpoints.len().max(1));
        Peer {
            settings,
            timeout,
            endpoint: Mutex::new((first, None)),
            problem: Mutex::new(None),
            repaired_spans: AtomicU64::new(0),
        }
    }

    /// Makes one attempt. After a failure, the next one goes to the next endpoint with newly read credentials.
    async fn put(&self, body: Bytes) -> Result<Reply, String> {
        let (at, client) = self.endpoint.lock().clone();
        let url = &self.settings.endpoints[at];
        let exchange = async {
            let client = match client {
                Some(client) => client,
                None => self.connect(url).await?,
            };
            Ok::<_, String>((exchange(&client, body).await?, client))
        };
        let (reply, endpoint) = match exchange.await {
            Ok((reply, client)) => (Ok(reply), (at, Some(client))),
            Err(problem) => (
                Err(format!("{}: {problem}", public_url(url))),
                ((at + 1) % self.settings.endpoints.len(), None),
            ),
        };
        *self.endpoint.lock() = endpoint;
        *self.problem.lock() = reply.as_ref().err().cloned();
        reply
    }

    async fn connect(&self, url: &str) -> Result<(HttpClient, String), String> {
        let uri = url.parse::<Uri>().map_err(|it| it.to_string())?;
        let credentials = self.settings.credentials()?;
        connect(&uri, &credentials, self.timeout)
            .await
            .map_err(|it| it.to_string())
    }
}

async fn exchange((client, base): &(HttpClient, String), body: Bytes) -> Result<Reply, String> {
    let request = http::Request::put(format!("{base}{PATH}")).body(body);
    let answer = client.send(request.map_err(|it| it.to_string())?).await;
    let answer = answer.map_err(|it| it.to_string())?;
    if answer.status == StatusCode::OK {
        return decode(&answer.body);
    }
    let error: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    Err(match error["error"]["message"].as_str() {
        Some(message) => message
            .chars()
            .filter(|it| !it.is_control())
            .take(PROBLEM_CHARACTERS_MAX)
            .collect(),
        None => format!(
            "HTTP status {}; is this the query port of a collector that knows regions?",
            answer.status
        ),
    })
}

impl Region {
    /// Calls another region once, and returns the differences if the request is a comparison.
    pub(super) async fn call(
        &self,
        pipeline: &Arc<Pipeline>,
        peer: &Peer,
        request: Request,
    ) -> Result<Vec<Difference>, String> {
        let call = Call {
            from: self.name.clone(),
            to: peer.settings.name.clone(),
            identity: self.identity(pipeline),
            request,
        };
        let reply = peer
            .put(super::nodes::blocking(move || encode(&call)).await?)
            .await?;
        self.met(pipeline, &peer.settings.name, reply.identity)
            .await;
        Ok(reply.differences)
    }
}
