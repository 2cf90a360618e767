//! The gRPC service over a member's [`Transactions`] and its embedded [`Store`].

use crate::callers::{Outcome, RunError, TransactionStatus};
use crate::proto::transactions_server::{Transactions as Rpc, TransactionsServer};
use crate::store::Snapshot;
use crate::work::{self, Invalid};
use crate::{
    InDoubt, MESSAGE_BYTES_MAX, RetiredStore, Share, Store, StoreError, TransactionId,
    Transactions, proto,
};
use quorate::{Node, task};
use quorate_client::cluster_id;
use quorate_client::reason::NO_ROOM;
use quorate_commit::{Decision, Mode};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status};

/// How long a caller is kept waiting for an outcome. A transaction that can be decided has been by then.
const OUTCOME_TIMEOUT: Duration = Duration::from_secs(15);

/// How long a query waits for a restarted coordinator to confirm its earlier aborts: a few rounds and syncs.
const CONFIRM_TIMEOUT: Duration = Duration::from_millis(300);

/// How long a read waits for the outcome of a transaction: longer than the votes may take, and shorter than a client's attempt.
const READ_TIMEOUT: Duration = Duration::from_millis(1800);

/// How long a reader may leave a page of a scan unread. The scan keeps replaced files on the disk.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);

/// The most items of a page.
const PAGE_ITEMS_MAX: usize = 1000;

/// Transactions in doubt that a status names.
const IN_DOUBT_SHOWN: usize = 100;

/// The metadata that marks a new id from a member that would refuse a transaction which stores something.
pub(crate) const LACKS_ROOM: &str = "quorate-lacks-room";

/// One member's service. Cheap to clone.
#[derive(Clone)]
pub struct TransactionsService {
    node: Node,
    part: Part,
    store: Store,
}

/// The member's part in transactions.
#[derive(Clone)]
enum Part {
    Running(Transactions),
    /// The member only serves reads, and answers other requests with this status.
    Retired(Arc<RetiredStore>, Status),
}

impl TransactionsService {
    /// A service over `transactions`, and over the embedded store that takes part in them.
    pub fn new(transactions: Transactions, store: Store) -> Self {
        TransactionsService {
            node: transactions.node().clone(),
            part: Part::Running(transactions),
            store,
        }
    }

    /// A service that only reads `store`, and answers requests for transactions with `refusal`.
    #[doc(hidden)]
    pub fn retired(node: &Node, store: RetiredStore, refusal: Status) -> Self {
        TransactionsService {
            node: node.clone(),
            store: store.store.clone(),
            part: Part::Retired(Arc::new(store), refusal),
        }
    }

    fn transactions(&self) -> Result<&Transactions, Status> {
        match &self.part {
            Part::Running(transactions) => Ok(transactions),
            Part::Retired(_, refusal) => Err(refusal.clone()),
        }
    }

    /// Fails if the store may lack changes. A list does not show locks, so for it that includes transactions in doubt, whose
    /// decisions a retired store never learns.
    fn check_complete(&self, is_list: bool) -> Result<(), Status> {
        match &self.part {
            Part::Retired(store, _)
                if !store.is_complete || (is_list && self.store.in_doubt(0).1 > 0) =>
            {
                Err(Status::failed_precondition(format!(
                    "member {} lost records of transactions to damage. It lists the keys that it has left, but \
                 some may be missing or have older values",
                    self.node.id().0
                )))
            }
            _ => Ok(()),
        }
    }

    /// The keys that a list reads. A retired store learns no outcomes, so it shows the last values that it has.
    async fn snapshot(&self, request: &proto::ListRequest) -> Snapshot {
        let proto::ListRequest { start, end, .. } = request;
        match self.part {
            Part::Running(_) => self.store.scan(start, end, READ_TIMEOUT).await,
            Part::Retired(..) => self.store.snapshot(start, end),
        }
    }

    /// The next page of `snapshot`. If keys may be missing, the page after the last key fails, so that no client takes the
    /// list for whole.
    fn page(&self, snapshot: &mut Snapshot, limit: u32) -> Result<proto::ListResponse, Status> {
        let limit = match limit as usize {
            0 => PAGE_ITEMS_MAX,
            limit => limit.min(PAGE_ITEMS_MAX),
        };
        let (items, more) = snapshot.page(limit).map_err(|it| fault(&it))?;
        let doubt = snapshot.doubt.as_ref().map(fault);
        let more = match doubt.or(self.check_complete(true).err()) {
            Some(incomplete) if items.is_empty() => return Err(incomplete),
            incomplete => more || incomplete.is_some(),
        };
        let items = items.into_iter();
        let items = items.map(|(key, value)| proto::Item { key, value });
        let items = items.collect();
        Ok(proto::ListResponse { items, more })
    }

    /// The service with its limits, to be added to a server of one's own.
    pub fn into_server(self) -> TransactionsServer<Self> {
        TransactionsServer::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(MESSAGE_BYTES_MAX)
    }

    fn check_founded(&self) -> Result<(), Status> {
        quorate_client::check_founded(self.node.check_founded())
    }

    /// Checks that the cluster is founded, and that the request is not meant for another one.
    fn check_cluster<T>(&self, request: &Request<T>) -> Result<(), Status> {
        self.check_founded()?;
        cluster_id::check(request, self.node.cluster_id())
    }

    /// Refuses to begin a transaction that stores something, if the store takes no writes or there is little space.
    fn check_writes(&self, id: TransactionId, shares: &[Share]) -> Result<(), Status> {
        if !shares.iter().any(|share| work::stores(&share.operations)) {
            return Ok(());
        }
        let refusal = match self.store.refusal() {
            Some(reason) => {
                Status::invalid_argument(format!("member {}: {reason}", self.node.id().0))
            }
            None => match self.node.check_room() {
                Err(full) => NO_ROOM.status(Code::ResourceExhausted, full),
                Ok(()) => return Ok(()),
            },
        };
        // A repeated request must get its outcome, because a refusal promises that there was no effect.
        match self.transactions()?.transaction_status(id) {
            TransactionStatus::NotKnown => Err(refusal),
            _ => Ok(()),
        }
    }

    /// The status of a transaction at this member, as its coordinator or as a participant.
    fn transaction_status(&self, id: TransactionId) -> Result<TransactionStatus, Status> {
        let status = self.transactions()?.transaction_status(id);
        if status != TransactionStatus::NotKnown {
            return Ok(status);
        }
        Ok(match self.store.transaction_status(id) {
            Some(Some(Decision::Commit)) => TransactionStatus::Ended(Outcome::Committed),
            Some(Some(Decision::Abort)) => TransactionStatus::Ended(Outcome::Aborted {
                reason: "it was aborted here".to_owned(),
            }),
            Some(None) => TransactionStatus::Open,
            None => TransactionStatus::NotKnown,
        })
    }
}

fn id(id: Option<proto::Id>) -> Result<TransactionId, Status> {
    let id = id.ok_or(Invalid::Missing("a transaction's id"));
    id.map(Into::into).map_err(invalid)
}

fn invalid(invalid: Invalid) -> Status {
    Status::invalid_argument(invalid.to_string())
}

fn refusal(error: RunError) -> Status {
    let text = error.to_string();
    match error {
        RunError::Busy => Status::resource_exhausted(text),
        RunError::Invalid | RunError::NotMine => Status::invalid_argument(text),
        RunError::Forgotten => Status::failed_precondition(text),
        RunError::Unknown => Status::aborted(text),
        RunError::Away => quorate_client::elsewhere(text, ""),
    }
}

fn fault(error: &StoreError) -> Status {
    match error {
        StoreError::InDoubt { .. } => Status::aborted(error.to_string()),
        StoreError::NotFounded => quorate_client::elsewhere(error.to_string(), ""),
        _ => Status::internal(error.to_string()),
    }
}

impl From<InDoubt> for proto::InDoubt {
    fn from(InDoubt { id, keys }: InDoubt) -> Self {
        proto::InDoubt {
            id: Some(id.into()),
            keys,
        }
    }
}

#[tonic::async_trait]
impl Rpc for TransactionsService {
    async fn new_id(
        &self,
        request: Request<proto::NewIdRequest>,
    ) -> Result<Response<proto::NewIdResponse>, Status> {
        self.check_cluster(&request)?;
        if self.transactions()?.is_away() {
            return Err(refusal(RunError::Away));
        }
        let id = Some(self.transactions()?.new_id().into());
        let cluster = self.node.cluster_id();
        let mut response = cluster_id::response(proto::NewIdResponse { id }, cluster);
        if self.node.check_room().is_err() {
            let mark = MetadataValue::from_static("1");
            response.metadata_mut().insert(LACKS_ROOM, mark);
        }
        Ok(response)
    }

    async fn run(
        &self,
        request: Request<proto::RunRequest>,
    ) -> Result<Response<proto::RunResponse>, Status> {
        self.check_cluster(&request)?;
        let request = request.into_inner();
        let mode = match request.mode() {
            proto::Mode::Blocking => Mode::Blocking,
            proto::Mode::NonBlocking => Mode::NonBlocking,
        };
        let id = id(request.id)?;
        let shares = work::shares(request.shares).map_err(invalid)?;
        let members = self.transactions()?.members();
        let stranger = shares.iter().find(|share| !members.has(share.member));
        if let Some(stranger) = stranger {
            return Err(invalid(Invalid::NotAMember(stranger.member)));
        }
        self.check_writes(id, &shares)?;
        let run = timeout(OUTCOME_TIMEOUT, self.transactions()?.run(id, shares, mode)).await;
        let outcome = run.unwrap_or(Err(RunError::Unknown)).map_err(refusal)?;
        let (outcome, reason) = to_proto(outcome);
        Ok(Response::new(proto::RunResponse {
            outcome: outcome.into(),
            reason,
        }))
    }

    async fn outcome(
        &self,
        request: Request<proto::OutcomeRequest>,
    ) -> Result<Response<proto::OutcomeResponse>, Status> {
        self.check_cluster(&request)?;
        let id = id(request.into_inner().id)?;
        // After the timeout, the transaction is reported as open.
        let _ = timeout(
            CONFIRM_TIMEOUT,
            self.transactions()?.await_earlier_aborts(id),
        )
        .await;
        let (outcome, reason) = match self.transaction_status(id)? {
            TransactionStatus::Ended(outcome) => to_proto(outcome),
            TransactionStatus::Open => (proto::Outcome::Open, String::new()),
            TransactionStatus::NotKnown => (proto::Outcome::NotKnown, String::new()),
            TransactionStatus::Forgotten => (proto::Outcome::Forgotten, String::new()),
        };
        Ok(Response::new(proto::OutcomeResponse {
            outcome: outcome.into(),
            reason,
        }))
    }

    async fn get(
        &self,
        request: Request<proto::GetRequest>,
    ) -> Result<Response<proto::GetResponse>, Status> {
        self.check_founded()?;
        self.check_complete(false)?;
        let key = work::key(request.into_inner().key).map_err(invalid)?;
        let read = self.store.read(&key, READ_TIMEOUT).await;
        let read = read.map_err(|it| fault(&it))?;
        Ok(Response::new(proto::GetResponse {
            value: read.value,
            locked_by: read.locked_by.map(Into::into),
        }))
    }

    async fn list(
        &self,
        request: Request<proto::ListRequest>,
    ) -> Result<Response<proto::ListResponse>, Status> {
        self.check_founded()?;
        let request = request.into_inner();
        let mut snapshot = self.snapshot(&request).await;
        // The request for the next page begins after the last key of this one, so it would not meet an omitted key.
        match &snapshot.doubt {
            Some(doubt) => Err(fault(doubt)),
            None => self.page(&mut snapshot, request.limit).map(Response::new),
        }
    }

    type ScanStream = ReceiverStream<Result<proto::ListResponse, Status>>;

    async fn scan(
        &self,
        request: Request<proto::ListRequest>,
    ) -> Result<Response<Self::ScanStream>, Status> {
        self.check_founded()?;
        let (service, request) = (self.clone(), request.into_inner());
        let mut snapshot = self.snapshot(&request).await;
        let (sender, pages) = mpsc::channel(1);
        task::spawn_for_request(async move {
            loop {
                let page = service.page(&mut snapshot, request.limit);
                let more = page.as_ref().is_ok_and(|page| page.more);
                // After a timeout, the reader sees a stream that ends with `more`.
                if sender.send_timeout(page, PAGE_TIMEOUT).await.is_err() || !more {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(pages)))
    }

    async fn hand_over(
        &self,
        _request: Request<proto::HandOverRequest>,
    ) -> Result<Response<proto::HandOverResponse>, Status> {
        let open = match &self.part {
            Part::Running(transactions) => transactions.hand_over().await,
            Part::Retired(..) => Some(0),
        };
        let open = open.ok_or_else(|| refusal(RunError::Unknown))?;
        Ok(Response::new(proto::HandOverResponse { open }))
    }

    async fn status(
        &self,
        _request: Request<proto::StatusRequest>,
    ) -> Result<Response<proto::StatusResponse>, Status> {
        let (in_doubt, total) = self.store.in_doubt(IN_DOUBT_SHOWN);
        let (node, running) = (&self.node, self.transactions().ok());
        Ok(Response::new(proto::StatusResponse {
            id: node.id().0,
            open: running.map_or(0, |it| it.open() as u64),
            in_doubt: in_doubt.into_iter().map(Into::into).collect(),
            in_doubt_total: total as u64,
            syncs: node.log().rounds(),
            messages_sent: running.map_or(0, Transactions::messages_sent),
            peers_may_have_keys: crate::key_holders::known(node).collect(),
        }))
    }
}

fn to_proto(outcome: Outcome) -> (proto::Outcome, String) {
    match outcome {
        Outcome::Committed => (proto::Outcome::Committed, String::new()),
        Outcome::Aborted { reason } => (proto::Outcome::Aborted, reason),
    }
}
