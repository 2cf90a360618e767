//! The addresses of the collectors, and their HTTP APIs.

use crate::world::Node;
use serde_json::Value;
use std::time::Duration;
use ureq::http::Response;
use ureq::{Agent, Body};

pub(super) const GRPC_PORT: u16 = 4317;
pub(super) const INTAKE_PORT: u16 = 4318;
pub(super) const PEER_PORT: u16 = 7401;
pub(super) const QUERY_PORT: u16 = 16686;

/// The ports for gRPC, for HTTP and for queries.
pub(super) const CLIENT_PORTS: [u16; 3] = [GRPC_PORT, INTAKE_PORT, QUERY_PORT];

/// Longer than the eight seconds for which a request waits for its owners.
const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) fn address(node: Node, port: u16) -> String {
    format!("10.0.0.{}:{port}", node + 1)
}

/// A status code and a body, or the reason why there is no answer.
pub(super) type Answer = Result<(u16, String), String>;

pub(super) struct Api(Agent);

impl Api {
    pub(super) fn new() -> Self {
        // A connection that is kept would stay silent after a power failure, and so delay the next request.
        let config = Agent::config_builder().max_idle_connections(0).proxy(None);
        let config = config.http_status_as_error(false);
        Api(config.timeout_global(Some(TIMEOUT)).build().into())
    }

    /// Asks the query port.
    pub(super) fn get(&self, node: Node, path: &str) -> Answer {
        let url = format!("http://{}{path}", address(node, QUERY_PORT));
        read(self.0.get(url).call())
    }

    /// Asks the query port. Any status other than 200 is an error.
    pub(super) fn json(&self, node: Node, path: &str) -> Result<Value, String> {
        match self.get(node, path)? {
            (200, text) => Ok(serde_json::from_str(&text).expect("an answer is JSON")),
            (status, text) => Err(format!("{path} is answered with {status}: {text}")),
        }
    }

    /// Sends an OTLP request.
    pub(super) fn export(&self, node: Node, request: &[u8]) -> Answer {
        let url = format!("http://{}/v1/traces", address(node, INTAKE_PORT));
        let post = self.0.post(url).content_type("application/x-protobuf");
        read(post.send(request))
    }
}

fn read(response: Result<Response<Body>, ureq::Error>) -> Answer {
    let mut response = response.map_err(|error| error.to_string())?;
    let body = response.body_mut().read_to_vec();
    let body = body.map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&body).into_owned();
    Ok((response.status().as_u16(), text))
}
