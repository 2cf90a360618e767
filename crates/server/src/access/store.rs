//! The rules of the key-value store: the rights that each command needs, and the ownership of sessions and leases.
//!
//! The ids of sessions and leases are easy to guess. With another client's lease a caller could release its locks, and
//! with its session it could make a write look like a repetition. So each belongs to the client that opened it,
//! which the replicated map stores.

use std::sync::Arc;

use axum::Router;
use axum::extract::Request;
use axum::middleware::map_request;
use bytes::Bytes;
use parking_lot::Mutex;
use quorate::replica::RoleName;
use quorate::{Index, Replica};
use quorate_access::{Caller, Denied, Policy, Right, Rule};
use quorate_claims::LeaseId;
use quorate_kv::owners::Identify;
use quorate_kv::proto::await_request::Subject;
use quorate_kv::proto::{self, claiming, command, compare_and_swap, pipeline_request, step};
use quorate_kv::{Admission, Map, PipelineFilter, Query};
use tonic::Status;

use super::owners::{Owner, Owners};
use super::{read_all, read_range};
use crate::spaces;

/// Adds the store's rules to `policy`, and the check of each request in a pipeline to `routes`.
pub(super) fn protect(policy: Policy, routes: Router, kv: &Replica<Map>) -> (Policy, Router) {
    let store = Arc::new(Store {
        kv: kv.clone(),
        sessions: Mutex::default(),
        leases: Mutex::default(),
    });
    let path = |method| format!("/{}/{method}", proto::kv_server::SERVICE_NAME);
    let get = |request: proto::GetRequest| vec![Right::Read(request.key)];
    let range = |request: proto::RangeRequest| vec![read_range(request.start, request.end)];
    let watch = |request: proto::WatchRequest| vec![read_range(request.start, request.end)];
    let policy = policy
        .route(path("OpenSession"), Right::WriteAny)
        .route(path("Write"), store.rule(Store::admit_write))
        .route(path("Get"), Rule::by_message(get))
        .route(path("Pipeline"), Right::Listed)
        .route(path("Range"), Rule::by_message(range))
        .route(path("Scan"), Rule::by_message(range))
        .route(path("Watch"), Rule::by_message(watch))
        .route(path("Snapshot"), read_all())
        .route(path("Status"), Right::Listed)
        .route(path("HandOver"), Right::Admin)
        .route(path("ChangeMembers"), Right::Admin)
        .route(path("KeepAlive"), store.rule(Store::admit_keep_alive))
        .route(path("Await"), Rule::by_message(await_needs));
    let path = |method| format!("/{}/{method}", proto::extensions_server::SERVICE_NAME);
    let policy = policy
        .route(path("DeletePrefix"), store.rule(Store::admit_delete_prefix))
        .route(path("Arrive"), store.rule(Store::admit_arrive))
        .route(path("ContinueAbove"), Right::Admin);
    let change_space = store.rule(Store::admit_change_space);
    let policy = spaces::protect(policy).route(spaces::path("ChangeSpace"), change_space);
    let add_filter = move |mut request: Request| {
        if let Some(caller) = request.extensions().get::<Caller>().cloned() {
            let (store, writer, named) = (store.clone(), caller.clone(), caller.clone());
            let identify = Identify::new(move || named.name().unwrap_or_default());
            request.extensions_mut().insert(identify);
            let may_write = move |key: &Bytes| Ok(writer.require(&Right::Write(key.clone()))?);
            let filter = quorate_kv::AvailableFilter::new(may_write);
            request.extensions_mut().insert(filter);
            let filter = PipelineFilter::new(move |one| store.admit_pipelined(&caller, one));
            request.extensions_mut().insert(filter);
        }
        std::future::ready(request)
    };
    (policy, routes.layer(map_request(add_filter)))
}

fn await_needs(request: proto::AwaitRequest) -> Vec<Right> {
    vec![match request.subject {
        Some(Subject::Party(party)) => Right::Read(party.name),
        Some(Subject::Holding(seen)) => Right::Read(seen.name),
        // The answer is a token or a position in a queue, without a name.
        Some(Subject::Claim(_)) | None => Right::WriteAny,
    }]
}

struct Store {
    kv: Replica<Map>,
    sessions: Mutex<Owners>,
    leases: Mutex<Owners>,
}

/// A check that either refuses at once, or may still have to wait for the store.
type Admit<M> = fn(&Arc<Store>, &Caller, &M) -> Result<Admission, Status>;

impl Store {
    fn rule<M: prost::Message + Default + 'static>(self: &Arc<Self>, admit: Admit<M>) -> Rule {
        let store = self.clone();
        Rule::by_check(move |caller, message: M| {
            let admission = admit(&store, &caller, &message);
            async move {
                if let Some(pending) = admission? {
                    pending.await?;
                }
                Ok(Vec::new())
            }
        })
    }

    fn admit_pipelined(
        self: &Arc<Self>,
        caller: &Caller,
        request: &proto::PipelineRequest,
    ) -> Admission {
        let admission = match &request.kind {
            Some(pipeline_request::Kind::Write(write)) => self.admit_write(caller, write),
            Some(pipeline_request::Kind::Get(get)) => {
                read(caller, &get.key).map(|()| None).map_err(Status::from)
            }
            None => Ok(None),
        };
        admission.unwrap_or_else(|refusal| Some(Box::pin(std::future::ready(Err(refusal)))))
    }

    fn admit_write(
        self: &Arc<Self>,
        caller: &Caller,
        request: &proto::WriteRequest,
    ) -> Result<Admission, Status> {
        caller.require(&Right::WriteAny)?;
        let mut leases = Vec::new();
        check_command(caller, request.command.as_ref(), &mut leases)?;
        Ok(self.admit_ids(caller, Some(request.session), leases))
    }

    fn admit_keep_alive(
        self: &Arc<Self>,
        caller: &Caller,
        request: &proto::KeepAliveRequest,
    ) -> Result<Admission, Status> {
        caller.require(&Right::WriteAny)?;
        Ok(self.admit_ids(caller, None, vec![request.lease]))
    }

    fn admit_delete_prefix(
        self: &Arc<Self>,
        caller: &Caller,
        request: &proto::DeletePrefixRequest,
    ) -> Result<Admission, Status> {
        // Rights are prefixes, so the right to this key includes all keys that begin with it.
        write(caller, &request.prefix)?;
        if let Some(guard) = &request.guard {
            read(caller, &guard.lock)?;
        }
        Ok(self.admit_ids(caller, Some(request.session), Vec::new()))
    }

    fn admit_change_space(
        self: &Arc<Self>,
        caller: &Caller,
        request: &proto::ChangeSpaceRequest,
    ) -> Result<Admission, Status> {
        caller.require(&Right::Admin)?;
        Ok(self.admit_ids(caller, Some(request.session), Vec::new()))
    }

    fn admit_arrive(
        self: &Arc<Self>,
        caller: &Caller,
        request: &proto::ArriveRequest,
    ) -> Result<Admission, Status> {
        let (lease, name) = match &request.kind {
            Some(proto::arrive_request::Kind::Attend(arrive)) => (arrive.lease, &arrive.name),
            Some(proto::arrive_request::Kind::Confirm(leave)) => (leave.lease, &leave.name),
            None => return Err(Status::invalid_argument("the kind of arrival is missing")),
        };
        write(caller, name)?;
        Ok(self.admit_ids(caller, Some(request.session), vec![lease]))
    }

    /// Only a leader executes writes, so only a leader gives an id to its first user.
    fn leads(&self) -> bool {
        self.kv.status().role == RoleName::Leader
    }

    /// Checks that a session and leases belong to the caller. Ids that were checked before are admitted at once.
    fn admit_ids(
        self: &Arc<Self>,
        caller: &Caller,
        session: Option<u64>,
        mut leases: Vec<u64>,
    ) -> Admission {
        let owner = Owner::of(caller);
        let is_own = |known: &Owner| known.client == owner.client;
        let session = session.filter(|id| !self.sessions.lock().get(*id).is_some_and(is_own));
        leases.retain(|id| self.leases.lock().get(*id) != Some(&owner));
        if session.is_none() && leases.is_empty() {
            return None;
        }
        let (store, caller) = (self.clone(), caller.clone());
        Some(Box::pin(async move {
            if let Some(session) = session {
                store.check_session(&caller, session).await?;
            }
            match leases.is_empty() {
                true => Ok(()),
                false => store.check_leases(&caller, leases).await,
            }
        }))
    }

    /// The map with all writes that were acknowledged before this call, also by an earlier leader.
    async fn latest_map(&self) -> Result<(Map, Index), Status> {
        let read = self.kv.read_here(Query::Get { key: Bytes::new() });
        read.await.map_err(unavailable)?;
        self.kv.state().await.map_err(unavailable)
    }

    async fn check_session(&self, caller: &Caller, session: u64) -> Result<(), Status> {
        let owner = Owner::of(caller);
        let (mut map, mut applied) = self.kv.state().await.map_err(unavailable)?;
        if !map.is_session_of(&owner.client, session) {
            (map, applied) = self.latest_map().await?;
        }
        if map.is_session_of(&owner.client, session) {
            self.sessions.lock().claim(session, owner);
            return Ok(());
        }
        // This code makes a client open a new session, also if its own has no owner or its name has changed.
        if session <= applied.0
            && !map.session_has_owner(session)
            && self.sessions.lock().get(session).is_none()
        {
            // The session is most likely the caller's own, so this is no denial to log and count.
            return Err(Status::not_found(format!(
                "session {session} has no recorded owner, as after an upgrade or a change of the access rules: open a new one"
            )));
        }
        let missing = format_args!("the ownership of session {session}");
        Err(Status::not_found(
            caller.refuse("owner", missing).to_string(),
        ))
    }

    /// Checks that the caller owns `leases` and may write all that they hold. The check is repeated after a change of the
    /// rules, so that a client cannot keep a lock that it may no longer take. An administrator may use any lease.
    async fn check_leases(&self, caller: &Caller, leases: Vec<u64>) -> Result<(), Status> {
        let owner = Owner::of(caller);
        let (map, _) = self.latest_map().await?;
        for lease in leases {
            if !map.claims().has(LeaseId(lease)) {
                continue;
            }
            let mut attached = map.claims().attached_to(LeaseId(lease));
            let mut known = self.leases.lock();
            let first_user = known.get(lease).map(|known| &known.client);
            let is_allowed = match map.owner_of_lease(LeaseId(lease)).or(first_user) {
                Some(client) if *client == owner.client => {
                    attached.try_for_each(|name| write(caller, name))?;
                    known.claim(lease, owner.clone());
                    true
                }
                Some(_) => caller.has(&Right::Admin),
                // The refusal must not name what another client's lease holds.
                None => {
                    attached.all(|name| caller.has(&Right::Write(name.clone())))
                        && (!self.leads() || known.claim(lease, owner.clone()))
                }
            };
            if !is_allowed {
                let missing = format_args!(
                    "the ownership of lease {lease}, or the right to write all that it holds"
                );
                return Err(caller.refuse("owner", missing).into());
            }
        }
        Ok(())
    }
}

fn unavailable(error: quorate::RequestError) -> Status {
    quorate_client::elsewhere(quorate_kv::error_text(&error), "")
}

fn read(caller: &Caller, key: &Bytes) -> Result<(), Denied> {
    caller.require(&Right::Read(key.clone()))
}

fn write(caller: &Caller, key: &Bytes) -> Result<(), Denied> {
    caller.require(&Right::Write(key.clone()))
}

/// Checks the keys and names of a command, and collects the leases that it uses. The service rejects incomplete commands.
fn check_command(
    caller: &Caller,
    command: Option<&proto::Command>,
    leases: &mut Vec<u64>,
) -> Result<(), Denied> {
    let Some(kind) = command.and_then(|command| command.kind.as_ref()) else {
        return Ok(());
    };
    match kind {
        command::Kind::Put(put) => write(caller, &put.key),
        command::Kind::Delete(delete) => write(caller, &delete.key),
        command::Kind::CompareAndSwap(swap) => match swap.expected {
            Some(compare_and_swap::Expected::Absent(_))
                if quorate_coordination::saga::is_new(&swap.new) =>
            {
                caller.require(&Right::Create(swap.key.clone()))
            }
            _ => write(caller, &swap.key),
        },
        command::Kind::Transaction(transaction) => check_transaction(caller, transaction),
        command::Kind::Claiming(claiming) => check_claiming(caller, claiming, leases),
        command::Kind::On(on) => {
            if let Some(guard) = &on.guard {
                read(caller, &guard.lock)?;
            }
            leases.extend((on.lease != 0).then_some(on.lease));
            check_command(caller, on.command.as_deref(), leases)
        }
    }
}

/// Both branches are checked, because the branch that runs is not known yet.
fn check_transaction(caller: &Caller, transaction: &proto::Transaction) -> Result<(), Denied> {
    for compare in &transaction.compare {
        read(caller, &compare.key)?;
    }
    let mut steps = transaction.then.iter().chain(&transaction.otherwise);
    steps.try_for_each(|step| match &step.kind {
        Some(step::Kind::Put(put)) => write(caller, &put.key),
        Some(step::Kind::Delete(delete)) => write(caller, &delete.key),
        Some(step::Kind::Get(get)) => read(caller, &get.key),
        None => Ok(()),
    })
}

fn check_claiming(
    caller: &Caller,
    claiming: &proto::Claiming,
    leases: &mut Vec<u64>,
) -> Result<(), Denied> {
    use claiming::Kind;
    let (lease, name) = match &claiming.kind {
        Some(Kind::OpenTtlMs(_)) | None => (None, None),
        Some(Kind::Reign(_) | Kind::Expire(_)) => return caller.require(&Right::Admin),
        Some(Kind::Close(lease)) => (Some(*lease), None),
        Some(Kind::Claim(claim)) => (claim.id.map(|id| id.lease), Some(&claim.name)),
        Some(Kind::Release(id)) => (Some(id.lease), None),
        Some(Kind::Proclaim(proclaim)) => (proclaim.id.map(|id| id.lease), None),
        Some(Kind::Arrive(arrive)) => (Some(arrive.lease), Some(&arrive.name)),
        Some(Kind::Leave(leave) | Kind::GiveUp(leave)) => (Some(leave.lease), Some(&leave.name)),
    };
    leases.extend(lease);
    name.map_or(Ok(()), |name| write(caller, name))
}
