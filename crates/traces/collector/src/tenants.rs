//! The header `X-Scope-OrgID`. A collector has one store and does not separate tenants, so it reports or refuses a second one.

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

/// The tenants that requests have named since the start.
pub struct Tenants {
    /// The configured tenant, or else the first that a request has named.
    first: OnceLock<Box<[u8]>>,
    refuses_others: bool,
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
            first: only.map_or_else(OnceLock::new, |id| OnceLock::from(Box::from(id.as_bytes()))),
            refuses_others: only.is_some(),
            warning: OnceLock::new(),
        })
    }

    /// Records the tenant of a request, and returns whether the request is served.
    pub(crate) fn serves(&self, tenant: &[u8]) -> bool {
        if tenant.is_empty() {
            return true;
        }
        let first = self.first.get_or_init(|| tenant.into());
        if **first == *tenant {
            return true;
        }
        self.warning.get_or_init(|| {
            let [first, other] = [first, tenant].map(|id| id[..id.len().min(ID_BYTES_MAX)].escape_ascii());
            let warning = match self.refuses_others {
                true => format!("requests with the X-Scope-OrgID \"{other}\" were refused, because tenant.id is \"{first}\""),
                false => format!(
                    "requests name different tenants in X-Scope-OrgID (\"{first}\" and \"{other}\"), and each can read the \
                     traces of the other: run one collector for each tenant, and set tenant.id to refuse the others"
                ),
            };
            tracing::warn!("{warning}");
            warning
        });
        !self.refuses_others
    }

    /// Set once a request has named a second tenant.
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
    const REASON: &str =
        "this collector stores the traces of another tenant than that in X-Scope-OrgID";
    let headers = request.headers();
    if (headers.get_all(TENANT).iter()).all(|tenant| pipeline.tenants.serves(tenant.as_bytes())) {
        return next.run(request).await;
    }
    let content_type = headers.get(CONTENT_TYPE);
    if content_type.is_some_and(|value| value.as_bytes().starts_with(b"application/grpc")) {
        // The status is PERMISSION_DENIED.
        return [
            ("content-type", "application/grpc"),
            ("grpc-status", "7"),
            ("grpc-message", REASON),
        ]
        .into_response();
    }
    (StatusCode::FORBIDDEN, REASON).into_response()
}
