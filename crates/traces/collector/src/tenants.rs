//! The header `X-Scope-OrgID`. A collector has one store and does not separate tenants, so it answers only for a
//! configured one.

use std::sync::{Arc, OnceLock};

use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use quorate_intake::TENANT;

use crate::config::ConfigError;
use crate::pipeline::Pipeline;

/// The limit of Tempo and Mimir for the id of a tenant.
const ID_BYTES_MAX: usize = 150;

/// The configured tenant.
pub struct Tenants {
    only: Option<String>,
    warning: OnceLock<String>,
}

impl Tenants {
    pub fn new(only: Option<&str>) -> Result<Self, ConfigError> {
        let is_valid = |id: &str| {
            (1..=ID_BYTES_MAX).contains(&id.len()) && id.bytes().all(|byte| byte.is_ascii_graphic())
        };
        if !only.is_none_or(is_valid) {
            return Err(ConfigError::Invalid(format!(
                "tenant.id must have 1 to {ID_BYTES_MAX} printable ASCII characters, without spaces"
            )));
        }
        Ok(Tenants {
            only: only.map(str::to_owned),
            warning: OnceLock::new(),
        })
    }

    /// Returns whether spans that name `tenant` are accepted, and records a refusal. Without a configured tenant all are.
    pub(crate) fn serves(&self, tenant: &[u8]) -> bool {
        let Some(only) = &self.only else {
            return true;
        };
        if tenant.is_empty() || only.as_bytes() == tenant {
            return true;
        }
        self.warning.get_or_init(|| {
            let other = tenant[..tenant.len().min(ID_BYTES_MAX)].escape_ascii();
            let warning = format!(
                "requests with the X-Scope-OrgID \"{other}\" were refused, because tenant.id is \"{only}\""
            );
            tracing::warn!("{warning}");
            warning
        });
        false
    }

    /// The reason why a query that names `tenant` is refused, if it is.
    fn objection(&self, tenant: &[u8]) -> Option<&'static str> {
        if self.only.is_none() && !tenant.is_empty() {
            return Some(
                "this collector does not separate tenants, so a query may have X-Scope-OrgID only if tenant.id is set",
            );
        }
        let reason =
            "this collector stores the traces of another tenant than that in X-Scope-OrgID";
        (!self.serves(tenant)).then_some(reason)
    }

    /// Set once a request has named another tenant than the configured one.
    pub(crate) fn warning(&self) -> Option<String> {
        self.warning.get().cloned()
    }
}

/// Middleware that checks the tenant of a query.
pub(crate) async fn check_query(
    State(pipeline): State<Arc<Pipeline>>,
    request: Request,
    next: Next,
) -> Response {
    let headers = request.headers();
    let objection = (headers.get_all(TENANT).iter())
        .find_map(|tenant| pipeline.tenants.objection(tenant.as_bytes()));
    let Some(reason) = objection else {
        return next.run(request).await;
    };
    let content_type = headers.get(CONTENT_TYPE);
    if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        // The status is PERMISSION_DENIED.
        return [
            ("content-type", "application/grpc"),
            ("grpc-status", "7"),
            ("grpc-message", reason),
        ]
        .into_response();
    }
    (StatusCode::FORBIDDEN, reason).into_response()
}
