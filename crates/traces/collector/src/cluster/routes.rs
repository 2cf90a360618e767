//! The routes that show and change the cluster.
//!
//! Changes use `PUT` and `DELETE`, which a browser does not send to another site without that site's consent.

use std::sync::Arc;

use axum::extract::rejection::{PathRejection, QueryRejection};
use axum::extract::{Path, Query, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, put};
use axum::{Json, Router};
use quorate_cluster::{AdminError, Cluster, NodeId, Status};
use serde::Deserialize;
use serde_json::json;

use crate::findings;
use crate::pipeline::Pipeline;

pub(crate) fn router(pipeline: Arc<Pipeline>) -> Router {
    Router::new()
        .route("/api/quorate/cluster", get(status))
        .route("/api/quorate/cluster/nodes/{node}", delete(remove))
        .route("/api/quorate/cluster/copies/{copies}", put(set_copies))
        .with_state(pipeline)
}

/// An error, in the form of the other routes below `/api/quorate`.
pub(crate) struct Problem(pub(crate) StatusCode, pub(crate) String);

impl IntoResponse for Problem {
    fn into_response(self) -> Response {
        let Problem(status, message) = self;
        let error = json!({"error": {"code": status.as_u16(), "message": message}});
        (status, Json(error)).into_response()
    }
}

impl From<AdminError> for Problem {
    fn from(error: AdminError) -> Self {
        let status = match error {
            AdminError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::CONFLICT,
        };
        Problem(status, error.to_string())
    }
}

fn invalid(error: impl ToString) -> Problem {
    Problem(StatusCode::BAD_REQUEST, error.to_string())
}

fn cluster(pipeline: &Pipeline) -> Result<&Cluster, Problem> {
    let message = "this collector is not a node of a cluster: it was started without --peer";
    let single = || Problem(StatusCode::NOT_FOUND, message.to_owned());
    pipeline.cluster.get().ok_or_else(single)
}

async fn status(State(pipeline): State<Arc<Pipeline>>) -> Result<Json<Status>, Problem> {
    Ok(Json(findings::status(&pipeline, cluster(&pipeline)?)))
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Removal {
    #[serde(default)]
    force: bool,
}

async fn remove(
    State(pipeline): State<Arc<Pipeline>>,
    node: Result<Path<u32>, PathRejection>,
    removal: Result<Query<Removal>, QueryRejection>,
) -> Result<Json<Status>, Problem> {
    let (node, force) = (node.map_err(invalid)?.0, removal.map_err(invalid)?.force);
    let cluster = cluster(&pipeline)?;
    cluster.remove(NodeId(node), force).await?;
    Ok(Json(findings::status(&pipeline, cluster)))
}

async fn set_copies(
    State(pipeline): State<Arc<Pipeline>>,
    copies: Result<Path<u8>, PathRejection>,
) -> Result<Json<Status>, Problem> {
    let cluster = cluster(&pipeline)?;
    cluster.set_copies(copies.map_err(invalid)?.0).await?;
    Ok(Json(findings::status(&pipeline, cluster)))
}
