//! Access control on the client port: the rule of every built-in method.

mod owners;
mod store;

use std::future::ready;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;

use axum::Router;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate::Replica;
use quorate_access::{Access, Caller, Policy, Right, Rule};
use quorate_kv::Map;
use quorate_register::proto as register;
use quorate_transactions::proto as transactions;
use quorate_transactions::proto::operation::Kind;
use tonic::Status;
use tonic::service::Routes;

use self::owners::{Owner, Owners};
use crate::Service;
use crate::built_in::KV_NAME;

/// Puts the routes of a service behind its rules.
pub(crate) fn protect(mut service: Service, access: &Access, kv: &Replica<Map>) -> Service {
    let mut policy = std::mem::take(&mut service.policy);
    if service.name == KV_NAME {
        (policy, service.routes) = store::protect(policy, service.routes, kv);
    }
    policy.audit(&service.routes, &service.descriptors);
    service.routes = policy.enforce(access, service.routes);
    service
}

/// The service that follows the rules file and reports refusals.
pub(crate) fn upkeep(access: Access) -> Service {
    let watched = access.clone();
    Service::new("access control")
        .metrics(move |metrics| access.metrics(metrics))
        .stops_with(async move { match watched.watch().await {} })
}

/// Load balancers and supervisors check health without an identity. Reflection shows which services a member has, so it
/// needs one.
pub(crate) fn protect_standard_services(routes: Router, access: &Access) -> Router {
    let policy = Policy::default()
        .route("/grpc.health.v1.Health/{*method}", Rule::OPEN)
        .route(
            "/grpc.reflection.v1.ServerReflection/{*method}",
            Right::Listed,
        )
        .route(
            "/grpc.reflection.v1alpha.ServerReflection/{*method}",
            Right::Listed,
        );
    policy.audit(&routes, &[tonic_health::pb::FILE_DESCRIPTOR_SET]);
    // Newer clients rely on `UNIMPLEMENTED` for a service that this member lacks, so that answer needs no rule.
    let unknown = Routes::default().into_axum_router();
    unknown.merge(policy.enforce(access, routes).reset_fallback())
}

fn read_all() -> Right {
    read_range(Default::default(), Default::default())
}

fn read_range(start: Bytes, end: Bytes) -> Right {
    Right::ReadRange { start, end }
}

pub(crate) fn registers() -> Policy {
    let path = |method| format!("/{}/{method}", register::registers_server::SERVICE_NAME);
    let propose = |request: register::ProposeRequest| vec![Right::Write(request.key)];
    let read = |request: register::ReadRequest| vec![Right::Read(request.key)];
    Policy::default()
        .route(path("Propose"), Rule::by_message(propose))
        .route(path("Read"), Rule::by_message(read))
        .route(path("List"), read_all())
        .route(path("Status"), Right::Listed)
}

pub(crate) fn feed() -> Policy {
    let service = quorate_feed::proto::feed_server::SERVICE_NAME;
    let path = |method| format!("/{service}/{method}");
    Policy::default()
        .route(path("Publish"), Right::WriteFeed)
        .route(path("Follow"), Right::ReadFeed)
        .route(path("Status"), Right::Listed)
        .route(path("HandOver"), Right::Admin)
}

pub(crate) fn transactions() -> Policy {
    let service = transactions::transactions_server::SERVICE_NAME;
    let contradictions = transactions::contradictions_server::SERVICE_NAME;
    let path = |method| format!("/{service}/{method}");
    let get = |request: transactions::GetRequest| vec![Right::Read(request.key)];
    let list = |request: transactions::ListRequest| vec![read_range(request.start, request.end)];
    // The status shows the ids of transactions in doubt, and the reason for an abort can quote a value. Only the
    // coordinator has that reason, and only in memory, so the owners need not be stored elsewhere.
    let owners = Arc::new(Mutex::new(Owners::default()));
    let (runners, hasher) = (owners.clone(), RandomState::new());
    let key = move |id: Option<transactions::Id>| hasher.hash_one(id.map(|id| id.encode_to_vec()));
    let key_of_run = key.clone();
    let run = move |caller: Caller, request: transactions::RunRequest| {
        let (key, rights) = (key_of_run(request.id), run_needs(request));
        // A request that is refused for its rights must not take an id.
        let is_own = !rights.iter().all(|right| caller.has(right))
            || runners.lock().claim(key, Owner::of(&caller));
        ready(require_owner(&caller, is_own).map(|()| rights))
    };
    let outcome = move |caller: Caller, request: transactions::OutcomeRequest| {
        let owner = owners.lock().get(key(request.id)).cloned();
        let is_own = owner.is_none_or(|owner| Some(owner.client) == caller.name());
        ready(
            require_owner(&caller, is_own || caller.has(&read_all())).map(|()| vec![Right::Listed]),
        )
    };
    Policy::default()
        .route(path("NewId"), Right::Listed)
        .route(path("Run"), Rule::by_check(run))
        .route(path("Outcome"), Rule::by_check(outcome))
        .route(path("Get"), Rule::by_message(get))
        .route(path("List"), Rule::by_message(list))
        .route(path("Scan"), Rule::by_message(list))
        .route(format!("/{contradictions}/Clear"), Right::Admin)
        .route(path("Status"), Right::Listed)
        .route(path("HandOver"), Right::Admin)
}

fn require_owner(caller: &Caller, is_own: bool) -> Result<(), Status> {
    let refuse = || caller.refuse("owner", "the ownership of this transaction");
    is_own.then_some(()).ok_or_else(|| refuse().into())
}

fn run_needs(request: transactions::RunRequest) -> Vec<Right> {
    let operations = request
        .shares
        .into_iter()
        .flat_map(|share| share.operations);
    let rights = operations.map(|operation| match operation.kind {
        Some(Kind::Expect(_) | Kind::Absent(_)) => Right::Read(operation.key),
        _ => Right::Write(operation.key),
    });
    // A transaction locks keys and writes to the log even if it only compares.
    rights.chain([Right::WriteAny]).collect()
}
