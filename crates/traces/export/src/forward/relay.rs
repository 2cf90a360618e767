//! Single requests with metrics or logs, whose sender waits for the backend's answer.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, Response, StatusCode};

use super::client::{Client, Paths};
use super::{Config, ForwardError};

/// A client for one signal of an OTLP backend, without a queue and without retries. Of a [`Config`] it uses the endpoint, the
/// protocol, the compression, the headers and the timeout.
#[derive(Debug)]
pub struct Relay {
    client: Client,
    timeout: Duration,
}

impl Relay {
    /// A client for metrics. Over HTTP, the path defaults to `/v1/metrics`.
    ///
    /// # Errors
    ///
    /// If the endpoint or a header cannot be used.
    pub fn of_metrics(config: &Config) -> Result<Self, ForwardError> {
        let grpc = "/opentelemetry.proto.collector.metrics.v1.MetricsService/Export";
        Relay::new(config, grpc, "/v1/metrics")
    }

    /// A client for logs. Over HTTP, the path defaults to `/v1/logs`.
    ///
    /// # Errors
    ///
    /// If the endpoint or a header cannot be used.
    pub fn of_logs(config: &Config) -> Result<Self, ForwardError> {
        let grpc = "/opentelemetry.proto.collector.logs.v1.LogsService/Export";
        Relay::new(config, grpc, "/v1/logs")
    }

    fn new(config: &Config, grpc: &'static str, http: &'static str) -> Result<Self, ForwardError> {
        Ok(Relay {
            client: Client::with_paths(config, Paths { grpc, http })?,
            timeout: config.timeout,
        })
    }

    /// A text to append to a report of a response with this status. It is empty unless the endpoint may lack OTLP's path.
    pub fn advice(&self, status: StatusCode) -> String {
        self.client.advice(status)
    }

    /// Sends a message, and returns the response with its trailers among the headers. Configured headers take precedence
    /// over `headers`, except for the content type.
    ///
    /// # Errors
    ///
    /// If no response arrives within the timeout.
    pub async fn send(&self, message: Bytes, headers: HeaderMap) -> io::Result<Response<Bytes>> {
        let exchange = self.client.exchange(message, headers);
        let late = |_| {
            io::Error::new(
                io::ErrorKind::TimedOut,
                format!("no answer within {:?}", self.timeout),
            )
        };
        tokio::time::timeout(self.timeout, exchange)
            .await
            .map_err(late)?
    }
}
