//! A client that runs transactions, retries safely and never guesses.
//!
//! A transaction gets its id before it is sent ([`Client::new_id`]), so it can be retried at its coordinator until that
//! returns the outcome. After a timeout the outcome is [unknown](ClientError::Unknown), and can be queried later by the
//! id ([`Client::transaction_status`]).
//!
//! A client stays with the cluster that issued its first id. A rebuilt cluster refuses it, because it would run an old id again.

use crate::callers::{Outcome, TransactionStatus};
use crate::proto::contradictions_client::ContradictionsClient;
use crate::proto::transactions_client::TransactionsClient;
use crate::service::LACKS_ROOM;
use crate::work;
use crate::{MESSAGE_BYTES_MAX, Share, TransactionId, proto};
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::NodeId;
use quorate::task::Boxed;
use quorate_client::{Channel, Deadline, Members, Tried, cluster_id, silence};
use quorate_commit::{Mode, TxnId};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Response, Status};

pub use quorate_client::{ClientError, ClientOptions, Credentials, ErrorKind, KeyPair, Tls, Token};

/// The pause before the endpoints are asked again.
const PAUSE: Duration = Duration::from_millis(100);

type Stub = TransactionsClient<Channel>;

fn stub(channel: Channel) -> Stub {
    TransactionsClient::new(channel)
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX)
}

/// A client of a cluster. Cheap to clone; the clones share connections.
#[derive(Clone)]
pub struct Client(Arc<Inner>);

struct Inner {
    options: ClientOptions,
    /// Only grows, so an index stays valid.
    endpoints: Mutex<Vec<Arc<Endpoint>>>,
    /// Learns the members that are not among the endpoints.
    directory: Members<Stub>,
    credentials: Credentials,
    /// The endpoint of each member, as far as it is known.
    members: Mutex<BTreeMap<NodeId, usize>>,
    cluster: cluster_id::Pinned,
}

struct Endpoint {
    address: String,
    stub: Members<Stub>,
}

impl Endpoint {
    fn new(address: String, credentials: &Credentials) -> Result<Arc<Self>, ClientError> {
        let stub = Members::with_credentials([&address], credentials.clone(), stub)?;
        Ok(Arc::new(Endpoint { address, stub }))
    }
}

impl Client {
    /// A client of the cluster whose members are at `endpoints`, each `host:port`. Makes no connection yet; must be
    /// called within a tokio runtime.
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
        let addresses: Vec<String> = endpoints.into_iter().map(Into::into).collect();
        let directory = Members::with_credentials(&addresses, credentials.clone(), stub)?;
        let endpoints = addresses.into_iter();
        let endpoints = endpoints.map(|address| Endpoint::new(address, &credentials));
        Ok(Client(Arc::new(Inner {
            options,
            endpoints: Mutex::new(endpoints.collect::<Result<_, _>>()?),
            directory: directory.discovering(),
            credentials,
            members: Mutex::default(),
            cluster: cluster_id::Pinned::default(),
        })))
    }

    /// A new id for a transaction coordinated by `coordinator`, or by any reachable member if that is `None`. A member that
    /// is short of disk space or memory is then chosen only if no other one answers.
    ///
    /// # Errors
    ///
    /// If the member does not answer in time.
    pub async fn new_id(&self, coordinator: Option<NodeId>) -> Result<TransactionId, ClientError> {
        let deadline = self.deadline();
        let cluster = &self.0.cluster;
        let ask = |mut stub: Stub| async move {
            cluster.learn(stub.new_id(cluster.request(proto::NewIdRequest {})).await)
        };
        let last_resort = &Mutex::new(None);
        let ask_with_room = |stub| async move {
            let response = ask(stub).await?;
            if !response.metadata().contains_key(LACKS_ROOM) {
                return Ok(response);
            }
            *last_resort.lock() = Some(response.into_inner());
            Err(Status::unavailable("the member lacks room"))
        };
        let answer = match coordinator {
            Some(member) => self.call(member, deadline, ask).await?,
            None => {
                let round = || async move {
                    let answer = self.call_in_turn(deadline, ask_with_room).await;
                    answer.or_else(|error| last_resort.lock().take().ok_or(error))
                };
                deadline.retry(PAUSE, round, Result::is_ok).await?
            }
        };
        let id = answer.id;
        id.map(Into::into)
            .ok_or_else(|| ClientError::Unexpected("an id is missing".to_owned()))
    }

    /// Runs a transaction to its outcome, on the member that `id` names. It takes effect once at most, however often it
    /// is run.
    ///
    /// # Errors
    ///
    /// [`ClientError::Unknown`] if it may or may not take effect: run it again with the same id, or ask for its
    /// [status](Client::transaction_status). After any other error it has no effect.
    pub async fn run(
        &self,
        id: TransactionId,
        shares: &[Share],
        mode: Mode,
    ) -> Result<Outcome, ClientError> {
        let deadline = self.deadline();
        let shares: Vec<proto::Share> = shares.iter().cloned().map(Into::into).collect();
        work::shares(shares.clone()).map_err(|why| ClientError::Invalid(why.to_string()))?;
        let mode = match mode {
            Mode::Blocking => proto::Mode::Blocking,
            Mode::NonBlocking => proto::Mode::NonBlocking,
        };
        let request = proto::RunRequest {
            id: Some(id.into()),
            shares,
            mode: mode.into(),
        };
        let endpoint = self.endpoint(id.coordinator(), deadline).await?;
        let attempt_timeout = self.0.options.timeout;
        let answer = endpoint
            .stub
            .call(deadline.instant(), attempt_timeout, |mut stub| {
                let request = self.0.cluster.request(request.clone());
                async move { stub.run(request).await }
            });
        let answer = match answer.await {
            Ok(answer) => answer,
            // Too old to be known: this attempt did not happen, but an earlier one may have.
            Err(failed) if failed.code == Some(Code::FailedPrecondition) => {
                let tried = failed.tried;
                return Err(ClientError::Unknown { tried });
            }
            Err(failed) => return Err(failed.of_write()),
        };
        match from_proto(answer.outcome(), answer.reason) {
            TransactionStatus::Ended(outcome) => Ok(outcome),
            other => Err(ClientError::Unexpected(format!("{other:?}"))),
        }
    }

    /// The status of a transaction. All members are asked, since a participant may know an outcome that the coordinator
    /// cannot report. Only the coordinator can confirm that a transaction does not exist.
    ///
    /// # Errors
    ///
    /// If no member that answers knows it, and its coordinator does not answer or is not among the endpoints.
    pub async fn transaction_status(
        &self,
        id: TransactionId,
    ) -> Result<TransactionStatus, ClientError> {
        let (deadline, coordinator) = (self.deadline(), id.coordinator());
        let request = proto::OutcomeRequest {
            id: Some(id.into()),
        };
        let ask =
            |mut stub: Stub| async move { stub.outcome(self.0.cluster.request(request)).await };
        loop {
            // A client that has asked for nothing else does not know yet which endpoint the coordinator is.
            let was_known = self.known(coordinator).is_some();
            let identify = async {
                if !was_known {
                    self.look_around(Some(coordinator), deadline).await;
                }
            };
            let answers: Boxed<_> = Box::pin(self.ask_all(deadline, ask, |_| false));
            let (answers, ()) = tokio::join!(answers, identify);
            let at = self.known(coordinator);
            let (mut ended, mut best, mut tried) = (None, None, Vec::new());
            let mut heard = Vec::new();
            for (endpoint, answer) in answers {
                let is_coordinator = at.as_ref().is_some_and(|it| it.address == endpoint);
                match answer {
                    Ok(answer) => {
                        let status = from_proto(answer.outcome(), answer.reason);
                        heard.push((status == TransactionStatus::Open, is_coordinator));
                        // Without that knowledge, it takes an outcome from any member, also one that the coordinator has not kept.
                        let is_taken = !was_known && matches!(status, TransactionStatus::Ended(_));
                        match is_taken {
                            true => ended = better(ended, (status, false)),
                            false => best = better(best, (status, is_coordinator)),
                        }
                    }
                    Err(answer) => tried.push(Tried { endpoint, answer }),
                }
            }
            let has_coordinator = heard.iter().any(|(_, is_coordinator)| *is_coordinator);
            match ended.or(best) {
                Some((TransactionStatus::Ended(Outcome::Aborted { .. }), false))
                    if !has_coordinator && self.discover(deadline).await => {}
                Some((TransactionStatus::Ended(Outcome::Aborted { .. }), false))
                    if may_still_commit(&heard, tried.len()) =>
                {
                    return Ok(TransactionStatus::Open);
                }
                Some((status, true)) => return Ok(status),
                // Only the coordinator can say that there is none.
                Some((status, false)) if status != TransactionStatus::NotKnown => {
                    return Ok(status);
                }
                Some(_) if self.discover(deadline).await => {}
                _ if tried.is_empty() => {
                    return Err(ClientError::Invalid(format!(
                        "member {}, which coordinates transaction {id}, is not among the endpoints",
                        coordinator.0
                    )));
                }
                _ => return Err(ClientError::Unavailable { tried }),
            }
        }
    }

    /// The value of `key` at `member`, including every transaction that was reported as committed before this call.
    ///
    /// # Errors
    ///
    /// If the member does not answer in time, the key stays in doubt for that long, or the key is invalid.
    pub async fn get(
        &self,
        member: NodeId,
        key: impl Into<Bytes>,
    ) -> Result<crate::Read, ClientError> {
        let request = proto::GetRequest { key: key.into() };
        let answer = self
            .call(member, self.deadline(), |mut stub: Stub| {
                let request = request.clone();
                async move { stub.get(request).await }
            })
            .await?;
        Ok(crate::Read {
            value: answer.value,
            locked_by: answer.locked_by.map(Into::into),
        })
    }

    /// All keys and values of `member` at one moment, including every transaction that was reported as committed before this
    /// call.
    ///
    /// # Errors
    ///
    /// If the member does not answer in time, or a key stays in doubt for that long.
    pub async fn list(&self, member: NodeId) -> Result<Vec<(Bytes, Bytes)>, ClientError> {
        let (all, end) = self.list_readable(member).await;
        end.map(|()| all)
    }

    /// Like [`Client::list`], and also returns the keys that were read before an error. A damaged store lists what it has
    /// left, and any store the keys that are not in doubt, before it fails.
    #[doc(hidden)]
    pub async fn list_readable(
        &self,
        member: NodeId,
    ) -> (Vec<(Bytes, Bytes)>, Result<(), ClientError>) {
        let mut all = Vec::new();
        let scan: Boxed<_> = Box::pin(self.scan_into(member, &mut all));
        let end = scan.await;
        (all, end)
    }

    async fn scan_into(
        &self,
        member: NodeId,
        all: &mut Vec<(Bytes, Bytes)>,
    ) -> Result<(), ClientError> {
        let (deadline, options) = (self.deadline(), &self.0.options);
        let endpoint = self.endpoint(member, deadline).await?;
        let open = |mut stub: Stub| async move { stub.scan(proto::ListRequest::default()).await };
        let mut doubt = None;
        loop {
            let opened = endpoint
                .stub
                .call(deadline.instant(), options.attempt_timeout, open);
            let mut pages = match opened.await {
                Ok(pages) => pages,
                // A member of 0.9 lacks the method, and its access rules do not allow it.
                Err(failed)
                    if let Some(Code::Unimplemented | Code::PermissionDenied) = failed.code =>
                {
                    return self.list_into(member, all).await;
                }
                Err(failed) => return Err(doubt.unwrap_or_else(|| failed.into())),
            };
            all.clear();
            let status = loop {
                match tokio::time::timeout(options.timeout, pages.message()).await {
                    Ok(Ok(Some(proto::ListResponse { items, more }))) => {
                        all.extend(items.into_iter().map(|item| (item.key, item.value)));
                        if !more {
                            return Ok(());
                        }
                    }
                    Ok(Ok(None)) => break Status::unavailable("the list was cut short"),
                    Ok(Err(status)) => break status,
                    Err(_) => break Status::unavailable(silence(options.timeout)),
                }
            };
            let (endpoint, answer) = (endpoint.address.clone(), status.message().to_owned());
            if status.code() == Code::FailedPrecondition {
                return Err(ClientError::Unexpected(answer));
            }
            let tried = vec![Tried { endpoint, answer }];
            let error = ClientError::Unavailable { tried };
            if status.code() != Code::Aborted || deadline.has_passed() {
                return Err(error);
            }
            doubt = Some(error);
        }
    }

    /// Fetches the keys page by page, each of another moment.
    async fn list_into(
        &self,
        member: NodeId,
        all: &mut Vec<(Bytes, Bytes)>,
    ) -> Result<(), ClientError> {
        loop {
            // The first key after the last one.
            let start = all
                .last()
                .map_or_else(Bytes::new, |(key, _)| [&key[..], &[0]].concat().into());
            let request = proto::ListRequest {
                start,
                ..proto::ListRequest::default()
            };
            let page = self
                .call(member, self.deadline(), |mut stub: Stub| {
                    let request = request.clone();
                    async move { stub.list(request).await }
                })
                .await?;
            let is_empty = page.items.is_empty();
            all.extend(page.items.into_iter().map(|item| (item.key, item.value)));
            if !page.more || is_empty {
                return Ok(());
            }
        }
    }

    /// The status of every member.
    pub async fn status(&self) -> Vec<(String, Result<proto::StatusResponse, String>)> {
        self.statuses(None, self.deadline()).await
    }

    /// Prepares the removal of `member`, see [`Transactions::hand_over`](crate::Transactions::hand_over). Returns the
    /// number of open transactions that it coordinates.
    ///
    /// # Errors
    ///
    /// If the member does not answer in time.
    pub async fn hand_over(&self, member: NodeId) -> Result<u64, ClientError> {
        let ask = |mut stub: Stub| async move { stub.hand_over(proto::HandOverRequest {}).await };
        Ok(self.call(member, self.deadline(), ask).await?.open)
    }

    /// Removes the finding of `member` about `txn`; see
    /// [`Transactions::clear_contradiction`](crate::Transactions::clear_contradiction). Returns `false` if it has none.
    ///
    /// # Errors
    ///
    /// If the member does not answer in time, or the client lacks the role `admin`. The call may always be repeated.
    pub async fn clear_contradiction(
        &self,
        member: NodeId,
        txn: TxnId,
    ) -> Result<bool, ClientError> {
        let (deadline, credentials) = (self.deadline(), self.0.credentials.clone());
        let endpoint = self.endpoint(member, deadline).await?;
        let stub =
            Members::with_credentials([&endpoint.address], credentials, ContradictionsClient::new)?;
        let ask = |mut stub: ContradictionsClient<Channel>| async move {
            let txn = txn.to_string();
            stub.clear(proto::ClearRequest { txn }).await
        };
        let answer = stub.call(deadline.instant(), self.0.options.attempt_timeout, ask);
        Ok(answer.await?.existed)
    }

    /// The ids of the members that answer now.
    pub async fn members(&self) -> Vec<NodeId> {
        let silent = self.look_around(None, self.deadline()).await;
        let mut members = self.0.members.lock().clone();
        let endpoints = self.endpoints();
        members.retain(|_, index| {
            let address = &endpoints[*index].address;
            silent.iter().all(|tried| tried.endpoint != *address)
        });
        members.into_keys().collect()
    }

    fn endpoints(&self) -> Vec<Arc<Endpoint>> {
        self.0.directory.mark_used();
        self.0.endpoints.lock().clone()
    }

    /// Adds the members of the cluster to the endpoints, and returns whether any was new.
    fn discover(&self, deadline: Deadline) -> Boxed<'_, bool> {
        Box::pin(async move {
            // After a timeout, the members that were learned earlier still count.
            let _ = tokio::time::timeout_at(deadline.instant(), self.0.directory.discover()).await;
            let mut endpoints = self.0.endpoints.lock();
            let before = endpoints.len();
            for (address, _) in self.0.directory.all() {
                let is_at = |it: &Arc<Endpoint>| it.address.rsplit("://").next() == Some(&address);
                if !endpoints.iter().any(is_at) {
                    endpoints.extend(Endpoint::new(address, &self.0.credentials).ok());
                }
            }
            endpoints.len() > before
        })
    }

    fn deadline(&self) -> Deadline {
        Deadline::after(self.0.options.timeout)
    }

    /// Asks one member once.
    async fn attempt<T, F>(
        endpoint: &Endpoint,
        max_wait: Duration,
        ask: impl FnMut(Stub) -> F,
    ) -> Result<T, String>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let answer = endpoint.stub.each(max_wait, ask).await.pop();
        answer.map_or_else(|| Err(silence(max_wait)), |(_, answer)| answer)
    }

    /// Asks all endpoints at once, until one answer `is_enough`. Returns their addresses with the answers, in their order.
    async fn ask_all<T, F>(
        &self,
        deadline: Deadline,
        ask: impl Fn(Stub) -> F + Copy,
        is_enough: impl Fn(&T) -> bool,
    ) -> Vec<(String, Result<T, String>)>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let (endpoints, max_wait) = (
            self.endpoints(),
            deadline.limit(self.0.options.attempt_timeout),
        );
        let mut asked = Vec::new();
        for endpoint in &endpoints {
            asked.push(Self::attempt(endpoint, max_wait, ask));
        }
        let is_enough = |answer: &Result<T, String>| answer.as_ref().is_ok_and(&is_enough);
        let answers = Deadline::after(max_wait).gather(asked, is_enough).await;
        let mut all = Vec::new();
        for (endpoint, answer) in endpoints.iter().zip(answers) {
            let answer = answer.unwrap_or_else(|| Err(silence(max_wait)));
            all.push((endpoint.address.clone(), answer));
        }
        all
    }

    /// Asks `member` until it answers.
    async fn call<T, F>(
        &self,
        member: NodeId,
        deadline: Deadline,
        ask: impl FnMut(Stub) -> F,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let endpoint = self.endpoint(member, deadline).await?;
        let attempt_timeout = self.0.options.attempt_timeout;
        Ok(endpoint
            .stub
            .call(deadline.instant(), attempt_timeout, ask)
            .await?)
    }

    /// Asks each member once, until one answers.
    async fn call_in_turn<T, F>(
        &self,
        deadline: Deadline,
        ask: impl Fn(Stub) -> F + Copy,
    ) -> Result<T, ClientError>
    where
        F: Future<Output = Result<Response<T>, Status>>,
    {
        let mut tried = Vec::new();
        // Discovery appends to the endpoints, so the round continues with the new ones.
        loop {
            let Some(endpoint) = self.endpoints().get(tried.len()).cloned() else {
                match self.discover(deadline).await {
                    true => continue,
                    false => return Err(ClientError::Unavailable { tried }),
                }
            };
            let max_wait = deadline.limit(self.0.options.attempt_timeout);
            match Self::attempt(&endpoint, max_wait, ask).await {
                Ok(answer) => return Ok(answer),
                Err(answer) => tried.push(Tried {
                    endpoint: endpoint.address.clone(),
                    answer,
                }),
            }
            if deadline.has_passed() {
                return Err(ClientError::Unavailable { tried });
            }
        }
    }

    /// Finds the endpoint of `member`.
    async fn endpoint(
        &self,
        member: NodeId,
        deadline: Deadline,
    ) -> Result<Arc<Endpoint>, ClientError> {
        match self.known(member) {
            Some(endpoint) => Ok(endpoint),
            None => self.search(member, deadline).await,
        }
    }

    fn search(
        &self,
        member: NodeId,
        deadline: Deadline,
    ) -> Boxed<'_, Result<Arc<Endpoint>, ClientError>> {
        let round = move || async move {
            loop {
                let silent = self.look_around(Some(member), deadline).await;
                match self.known(member) {
                    Some(endpoint) => return Ok(endpoint),
                    None if self.discover(deadline).await => {}
                    None if silent.is_empty() => {
                        return Err(ClientError::Invalid(format!(
                            "member {} is not among the endpoints, nor a reachable member of their cluster",
                            member.0
                        )));
                    }
                    None => return Err(ClientError::Unavailable { tried: silent }),
                }
            }
        };
        let is_final = |found: &_| !matches!(found, Err(ClientError::Unavailable { .. }));
        Box::pin(deadline.retry(PAUSE, round, is_final))
    }

    /// Learns which member answers at each endpoint, until `wanted` has answered. Returns the endpoints without an answer.
    fn look_around(&self, wanted: Option<NodeId>, deadline: Deadline) -> Boxed<'_, Vec<Tried>> {
        Box::pin(async move {
            let mut silent = Vec::new();
            let answers = self.statuses(wanted, deadline).await;
            for (index, (endpoint, answer)) in answers.into_iter().enumerate() {
                match answer {
                    Ok(status) => {
                        self.0.members.lock().insert(NodeId(status.id), index);
                    }
                    Err(answer) => silent.push(Tried { endpoint, answer }),
                }
            }
            silent
        })
    }

    fn statuses(
        &self,
        wanted: Option<NodeId>,
        deadline: Deadline,
    ) -> Boxed<'_, Vec<(String, Result<proto::StatusResponse, String>)>> {
        let ask = |mut stub: Stub| async move { stub.status(proto::StatusRequest {}).await };
        let is_wanted = move |status: &proto::StatusResponse| Some(NodeId(status.id)) == wanted;
        Box::pin(self.ask_all(deadline, ask, is_wanted))
    }

    fn known(&self, member: NodeId) -> Option<Arc<Endpoint>> {
        let index = self.0.members.lock().get(&member).copied()?;
        Some(self.endpoints()[index].clone())
    }
}

fn from_proto(outcome: proto::Outcome, reason: String) -> TransactionStatus {
    match outcome {
        proto::Outcome::Committed => TransactionStatus::Ended(Outcome::Committed),
        proto::Outcome::Aborted => TransactionStatus::Ended(Outcome::Aborted { reason }),
        proto::Outcome::Open => TransactionStatus::Open,
        proto::Outcome::NotKnown => TransactionStatus::NotKnown,
        proto::Outcome::Forgotten => TransactionStatus::Forgotten,
    }
}

/// Whether a transaction that one participant has aborted could commit at others, if that participant and the coordinator
/// are removed. Each of `heard` says whether a member has it open, and whether that member is the coordinator.
fn may_still_commit(heard: &[(bool, bool)], silent: usize) -> bool {
    match heard.iter().find(|(_, is_coordinator)| *is_coordinator) {
        Some((is_open, _)) => *is_open,
        None => silent > 1 || heard.iter().any(|(is_open, _)| *is_open),
    }
}

/// The better of two answers, each with whether the coordinator gave it: a commit from any member, then the
/// coordinator's answer, then any other member's.
fn better(
    one: Option<(TransactionStatus, bool)>,
    other: (TransactionStatus, bool),
) -> Option<(TransactionStatus, bool)> {
    let worth = |(status, is_coordinator): &(TransactionStatus, bool)| match status {
        TransactionStatus::Ended(Outcome::Committed) => (3, *is_coordinator),
        _ if *is_coordinator => (2, true),
        TransactionStatus::NotKnown | TransactionStatus::Forgotten => (0, false),
        TransactionStatus::Open | TransactionStatus::Ended(_) => {
            (1, matches!(status, TransactionStatus::Ended(_)))
        }
    };
    match one {
        Some(one) if worth(&one) >= worth(&other) => Some(one),
        _ => Some(other),
    }
}

#[cfg(test)]
mod tests;
