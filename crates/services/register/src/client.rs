//! A client that uses any reachable member, and retries safely.
//!
//! A decided register never changes, so reads and proposals are idempotent. [`ClientError::Unknown`] is returned when
//! the outcome of a proposal cannot be determined in time; its value may still be decided later. Propose the same value
//! again to learn the outcome.

use crate::proto::registers_client::RegistersClient;
use crate::{Held, Invalid, Key, MESSAGE_BYTES_MAX, Value, proto};
use bytes::Bytes;
use quorate_client::{Channel, Failed, Members};
use std::sync::Arc;
use tokio::time::Instant;
use tonic::{Response, Status};

pub use quorate_client::{ClientError, ClientOptions, Credentials, KeyPair, Tls, Token, Tried};

type Stub = RegistersClient<Channel>;

fn stub(channel: Channel) -> Stub {
    RegistersClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

impl From<Invalid> for ClientError {
    fn from(invalid: Invalid) -> Self {
        ClientError::Invalid(invalid.to_string())
    }
}

/// A client of a cluster. Cheap to clone; the clones share connections and what they know of the members. There is
/// one connection to each member, made when it is first needed.
#[derive(Clone)]
pub struct Client(Arc<Inner>);

struct Inner {
    options: ClientOptions,
    members: Members<Stub>,
}

impl Client {
    /// A client of the cluster to which `endpoints`, each `host:port`, belong; the first is asked as long as it
    /// answers. Makes no connection yet; must be called within a tokio runtime.
    ///
    /// # Errors
    ///
    /// If an endpoint is not a valid address, or none is given.
    pub fn new<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
    ) -> Result<Self, ClientError> {
        Self::with_tls(endpoints, options, None)
    }

    /// [`Client::new`] with `tls`, see [`Tls::of_client`], or in plain text if it is `None`.
    ///
    /// # Errors
    ///
    /// As [`Client::new`].
    pub fn with_tls<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
        tls: Option<Tls>,
    ) -> Result<Self, ClientError> {
        Self::with_credentials(endpoints, options, Credentials::new(tls, None))
    }

    /// [`Client::with_tls`] for a client that may also have a token, for members with access rules.
    ///
    /// # Errors
    ///
    /// As [`Client::new`].
    pub fn with_credentials<E: Into<String>>(
        endpoints: impl IntoIterator<Item = E>,
        options: ClientOptions,
        credentials: Credentials,
    ) -> Result<Self, ClientError> {
        let members = Members::with_credentials(endpoints, credentials, stub)?;
        Ok(Client(Arc::new(Inner { options, members })))
    }

    /// Proposes `value` for the register `key`, and returns the decision, which is final.
    ///
    /// # Errors
    ///
    /// If the key or value is too long, no member can be reached, or the outcome of the proposal is unknown.
    pub async fn propose(
        &self,
        key: impl AsRef<[u8]>,
        value: impl AsRef<[u8]>,
    ) -> Result<Held, ClientError> {
        let (key, value) = (Key::new(key.as_ref())?, Value::new(value.as_ref())?);
        let (key, value) = (key.into(), value.into());
        let request = proto::ProposeRequest { key, value };
        let proposed = self
            .call(|mut stub| {
                let request = request.clone();
                async move { stub.propose(request).await }
            })
            .await
            .map_err(Failed::of_write)?;
        Ok(proposed.other.map_or(Held::Proposed, Held::Other))
    }

    /// The value of the register `key`; `None` if it was undecided when the read began. Linearizable.
    ///
    /// # Errors
    ///
    /// If the key is too long, or no member that reaches a majority answers.
    pub async fn read(&self, key: impl AsRef<[u8]>) -> Result<Option<Bytes>, ClientError> {
        let key = Key::new(key.as_ref())?.into();
        let request = proto::ReadRequest { key };
        let read = self
            .call(|mut stub| {
                let request = request.clone();
                async move { stub.read(request).await }
            })
            .await?;
        Ok(read.value)
    }

    /// The status of every known member.
    pub async fn status(&self) -> Vec<(String, Result<proto::StatusResponse, String>)> {
        let attempt_timeout = self.0.options.attempt_timeout;
        let ask = |mut stub: Stub| async move { stub.status(proto::StatusRequest {}).await };
        self.0.members.each(attempt_timeout, ask).await
    }

    async fn call<T, F>(&self, attempt: impl FnMut(Stub) -> F) -> Result<T, Failed>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let options = &self.0.options;
        let deadline = Instant::now() + options.timeout;
        let members = &self.0.members;
        members
            .call(deadline, options.attempt_timeout, attempt)
            .await
    }
}
