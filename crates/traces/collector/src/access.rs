//! The access rules of the query port.

use axum::Router;
use quorate_access::{Access, Policy, Right, Rule};

/// Puts the routes of the query port behind their rules. `/metrics` needs a role because it names the services and
/// operations in the traces.
pub(crate) fn protect_queries(routes: Router, access: &Access) -> Router {
    let policy = Policy::default()
        .route("/healthz", Rule::OPEN)
        .route("/readyz", Rule::OPEN)
        .route("/readyz/queries", Rule::OPEN)
        .route("/readyz/caught-up", Rule::OPEN)
        .route("/tempo/ready", Rule::OPEN)
        .route("/api/quorate/cluster/nodes/{node}", Right::Admin)
        .route("/api/quorate/cluster/copies/{copies}", Right::Admin)
        .route("/api/quorate/regions/comparison", Right::Admin)
        .route("/api/quorate/regions/exchange/v1", Right::SendSpans)
        .route("/metrics", Right::ReadMetrics);
    let queries = [
        "/",
        "/{file}",
        "/api/quorate/findings",
        "/trace/{id}",
        "/api/{*rest}",
        "/jaeger/api/{*rest}",
        "/tempo/api/{*rest}",
        "/quorate.query.v1.Query/{method}",
        "/jaeger.storage.v2.TraceReader/{method}",
        "/jaeger.storage.v2.DependencyReader/{method}",
        "/jaeger.storage.v2.Capabilities/{method}",
        "/tempopb.StreamingQuerier/{method}",
    ];
    let add = |policy: Policy, pattern| policy.route(pattern, Right::QueryTraces);
    let policy = queries.into_iter().fold(policy, add);
    policy.audit(&routes, &[quorate_query::FILE_DESCRIPTOR_SET]);
    policy.enforce(access, routes)
}
