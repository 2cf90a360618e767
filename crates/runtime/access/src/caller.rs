//! The sender of a request, and the refusal of a request.

use std::fmt::Display;
use std::net::SocketAddr;
use std::sync::Arc;

use axum::http::header::AUTHORIZATION;
use axum::http::{HeaderValue, StatusCode, request};
use parking_lot::Mutex;
use tonic::transport::server::{TcpConnectInfo, TlsConnectInfo};
use tonic::{Code, Status};

use crate::identity::{TokenHash, presented_token};
use crate::rules::Client;
use crate::{Access, CertificateNames, Right};

/// The sender of a request. It is checked against the rules in force at each call, so it may be kept for as long as a
/// stream is open. Cheap to clone.
///
/// A [`Policy`](crate::Policy) puts it into the extensions of each request that it has checked.
#[derive(Clone)]
pub struct Caller(Arc<Inner>);

struct Inner {
    access: Access,
    presented: Presented,
    address: Option<SocketAddr>,
    /// A version of the rules, and the client that it lists for this caller.
    found: Mutex<(u64, Option<Arc<Client>>)>,
}

/// A token takes precedence, so that a proxy with a certificate can pass on the tokens of its users.
enum Presented {
    /// `None` if the header is malformed.
    Token(Option<TokenHash>),
    /// Without names if there is no certificate.
    Certificate(CertificateNames),
}

impl Presented {
    fn find(&self, access: &Access) -> (u64, Option<Arc<Client>>) {
        // The version is read first: if the rules change in between, the next check looks again.
        let (version, rules) = (access.version(), access.rules());
        let client = match self {
            Presented::Token(token) => token.as_ref().and_then(|token| rules.by_token(token)),
            Presented::Certificate(names) => rules.by_certificate(names),
        };
        (version, client.cloned())
    }
}

impl Caller {
    /// A caller with the value of its header `authorization` and the names in its certificate. `address` is for the log.
    pub fn new(
        access: &Access,
        authorization: Option<&HeaderValue>,
        names: CertificateNames,
        address: Option<SocketAddr>,
    ) -> Self {
        let presented = match authorization {
            Some(header) => Presented::Token(presented_token(header)),
            None => Presented::Certificate(names),
        };
        Caller(Arc::new(Inner {
            access: access.clone(),
            found: Mutex::new(presented.find(access)),
            presented,
            address,
        }))
    }

    /// The sender of a request. The connection is described in its extensions, by tonic's transport or by a
    /// [`CertificateNames`] and a [`SocketAddr`].
    pub fn of(access: &Access, head: &request::Parts) -> Self {
        let (extensions, authorization) = (&head.extensions, head.headers.get(AUTHORIZATION));
        let tls = extensions.get::<TlsConnectInfo<TcpConnectInfo>>();
        let tcp = tls.map(TlsConnectInfo::get_ref).or(extensions.get());
        let address = tcp.and_then(TcpConnectInfo::remote_addr);
        let address = address.or(extensions.get().copied());
        let names = match tls.and_then(TlsConnectInfo::peer_certs) {
            Some(chain) if authorization.is_none() => {
                chain.first().map(|own| CertificateNames::of(own))
            }
            _ => extensions.get().cloned(),
        };
        Caller::new(access, authorization, names.unwrap_or_default(), address)
    }

    fn with_client<T>(&self, inspect: impl FnOnce(&Client) -> T) -> Option<T> {
        let mut found = self.0.found.lock();
        if found.0 != self.0.access.version() {
            *found = self.0.presented.find(&self.0.access);
        }
        found.1.as_deref().map(inspect)
    }

    /// The rules that this caller is checked against.
    pub fn access(&self) -> &Access {
        &self.0.access
    }

    /// The client's name in the rules, or `anonymous`; `None` if the rules do not list it.
    pub fn name(&self) -> Option<Arc<str>> {
        self.with_client(|client| client.name.clone())
    }

    /// Whether the caller has a right. Nothing is logged.
    pub fn has(&self, right: &Right) -> bool {
        self.with_client(|client| client.grants.allow(right)) == Some(true)
    }

    /// Checks that the caller has a right.
    ///
    /// # Errors
    ///
    /// If it does not. The refusal has been logged and counted.
    pub fn require(&self, right: &Right) -> Result<(), Denied> {
        match self.has(right) {
            true => Ok(()),
            false => Err(self.refuse(right.label(), right)),
        }
    }

    /// Logs and counts a refusal because the caller lacks `missing`. `label` is its name in the metrics.
    pub fn refuse(&self, label: &'static str, missing: impl Display) -> Denied {
        let name = self.name();
        let is_identified = name
            .as_deref()
            .is_some_and(|it| it != crate::rules::ANONYMOUS);
        let who = match (&name, &self.0.presented) {
            (Some(name), _) if is_identified => format!("client {name}"),
            (_, Presented::Token(Some(_))) => "a client with an unknown token".to_owned(),
            (_, Presented::Token(None)) => {
                "a client whose authorization is neither Bearer nor Basic".to_owned()
            }
            (_, Presented::Certificate(names)) => match names.0.first() {
                Some(name) => format!("a client with an unlisted certificate for {name:?}"),
                None => "a client without a token or a certificate".to_owned(),
            },
        };
        let denied = Denied {
            reason: format!("{who} lacks {missing}"),
            label: if name.is_some() { label } else { "identity" },
            is_identified,
        };
        self.0.access.record(&denied, self.0.address);
        denied
    }
}

/// A refusal by the access rules. Its message names the client and the missing right.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("access denied: {reason}")]
pub struct Denied {
    reason: String,
    pub(crate) label: &'static str,
    is_identified: bool,
}

impl Denied {
    /// `PERMISSION_DENIED`, or `UNAUTHENTICATED` if the rules do not list the caller by name.
    pub fn code(&self) -> Code {
        match self.is_identified {
            true => Code::PermissionDenied,
            false => Code::Unauthenticated,
        }
    }

    /// 403, or 401 if the rules do not list the caller by name.
    pub fn http_status(&self) -> StatusCode {
        match self.is_identified {
            true => StatusCode::FORBIDDEN,
            false => StatusCode::UNAUTHORIZED,
        }
    }
}

impl From<Denied> for Status {
    fn from(denied: Denied) -> Self {
        Status::new(denied.code(), denied.to_string())
    }
}
