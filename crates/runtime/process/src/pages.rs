//! Keeps the web pages of other sites from using an HTTP port through the operator's browser.
//!
//! A page has two ways to do that:
//!
//! - It sends a request to the port's own address. The browser hides the response, but the request has its effect. `Origin` and
//!   `Sec-Fetch-Site` reveal such a request, and a page can change neither.
//! - Its own name resolves to 127.0.0.1 after it was loaded (DNS rebinding). The port then has the page's origin, so the page
//!   also reads the responses. Only `Host` reveals this.

use std::net::{Ipv4Addr, SocketAddr};

/// The public DNS has no names below these. The last one is the default domain of Kubernetes.
const PRIVATE_SUFFIXES: [&str; 4] = [".localhost", ".localdomain", ".internal", ".cluster.local"];

/// The content types that a page may post to another origin without a preflight request (Fetch standard, "CORS-safelisted").
const FORM_TYPES: [&str; 3] = [
    "application/x-www-form-urlencoded",
    "multipart/form-data",
    "text/plain",
];

/// The host names under which a port on loopback answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Hosts {
    /// IP addresses, and names that no web site can have, such as `localhost`.
    #[default]
    Local,
    /// All names. This is for a port that has TLS or authenticates, or whose operator has declared its callers trusted.
    Any,
}

impl Hosts {
    /// [`Hosts::Any`] if `condition` holds, and otherwise `self`.
    #[must_use]
    pub fn or_any_if(self, condition: bool) -> Self {
        if condition { Hosts::Any } else { self }
    }
}

/// The reason why a request may be that of a page from another site. Answer it with status 403.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ForeignPage {
    /// The request names this host, which a web site can have.
    #[error(
        "this port is on loopback, and does not answer under the name {0:?}, which a web page could use: use localhost or an IP address"
    )]
    Host(String),
    /// The request can have an effect, and a page of another origin has sent it.
    #[error("web pages of other origins may not send this request")]
    Origin,
}

/// Decides which requests an HTTP port refuses because a page from another site may have sent them.
///
/// Requests of other clients than browsers pass, except a `GET`, `HEAD` or `OPTIONS` under a public name: a browser does not mark
/// those.
#[derive(Clone, Copy, Debug)]
pub struct PageGuard {
    checks_host: bool,
}

impl PageGuard {
    /// The guard of a port that listens on `address`. A port that is not on loopback answers under all names.
    pub fn new(address: SocketAddr, hosts: Hosts) -> Self {
        let checks_host = hosts == Hosts::Local && address.ip().to_canonical().is_loopback();
        PageGuard { checks_host }
    }

    /// The guard of a listener whose address may be unknown. The stricter rule applies then.
    #[doc(hidden)]
    pub fn of_listener(address: std::io::Result<SocketAddr>, hosts: Hosts) -> Self {
        PageGuard::new(address.unwrap_or((Ipv4Addr::LOCALHOST, 0).into()), hosts)
    }

    /// Checks a request with `method`. `header` returns the value of the header with a lowercase name.
    ///
    /// # Errors
    ///
    /// If the request must be refused.
    pub fn check<V: AsRef<[u8]>>(
        self,
        method: &str,
        header: impl Fn(&'static str) -> Option<V>,
    ) -> Result<(), ForeignPage> {
        let text = |name: &'static str| {
            header(name).map(|value| String::from_utf8_lossy(value.as_ref()).to_ascii_lowercase())
        };
        let only_reads = matches!(method, "GET" | "HEAD" | "OPTIONS");
        let (origin, site) = (text("origin"), text("sec-fetch-site"));
        // A browser adds `Origin` to every request with another method, so this is gRPC, an SDK or a script.
        if !only_reads && origin.is_none() && site.is_none() {
            return Ok(());
        }
        // A browser sends `Sec-Fetch-Site` to a public name only over TLS, where the certificate rules out rebinding.
        let is_from_tls_proxy =
            site.is_some() && text("x-forwarded-proto").is_some_and(|scheme| scheme == "https");
        let is_direct = self.checks_host && !is_from_tls_proxy;
        let host = text("host").unwrap_or_default();
        if is_direct && !is_private(&host) {
            return Err(ForeignPage::Host(host));
        }
        let is_same_origin = match (site, origin) {
            (Some(site), _) => site == "same-origin" || site == "none",
            (None, Some(origin)) => origin.split_once("://").is_some_and(|(_, of)| of == host),
            (None, None) => true,
        };
        if only_reads || is_same_origin {
            return Ok(());
        }
        // A browser sends the remaining requests only with consent, which a proxy in front of the port may have given.
        let is_form = |kind: String| FORM_TYPES.iter().any(|form| kind.contains(form));
        let needs_no_consent = method == "POST" && text("content-type").is_none_or(is_form);
        match is_direct || needs_no_consent {
            true => Err(ForeignPage::Origin),
            false => Ok(()),
        }
    }
}

/// Whether no web site can have the name in this lowercase value of `Host`.
fn is_private(host: &str) -> bool {
    let name = host.split_once(':').map_or(host, |(name, _)| name);
    let name = name.strip_suffix('.').unwrap_or(name);
    // This includes an IPv6 address, whose first part has no dot.
    !name.contains('.')
        || name.parse::<Ipv4Addr>().is_ok()
        || PRIVATE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a port serves a request, which is written as `METHOD|name=value|...`.
    fn serves(address: &str, hosts: Hosts, request: &str) -> bool {
        let (method, headers) = request.split_once('|').unwrap_or((request, ""));
        let header = |name: &'static str| {
            let mut headers = headers.split('|').filter_map(|it| it.split_once('='));
            headers.find(|it| it.0 == name).map(|it| it.1)
        };
        let guard = PageGuard::new(address.parse().unwrap(), hosts);
        guard.check(method, header).is_ok()
    }

    #[test]
    fn local_names_and_other_clients_than_browsers_are_served() {
        for request in [
            "GET",
            "GET|host=LOCALHOST.:80",
            "GET|host=127.0.0.1:80",
            "GET|host=10.1.2.3",
            "GET|host=[::ffff:127.0.0.1]:80",
            "GET|host=traces.localhost",
            "GET|host=host.docker.internal:80",
            "GET|host=collector.tracing.svc.cluster.local:80",
            "GET|host=localhost|sec-fetch-site=cross-site",
            "POST|host=otel.example.org",
            "POST|host=localhost:80|origin=http://localhost:80",
            "POST|host=127.0.0.1:80|origin=https://editor.example|sec-fetch-site=same-origin",
            "GET|host=traces.example|sec-fetch-site=none|x-forwarded-proto=https",
        ] {
            assert!(serves("127.0.0.1:80", Hosts::Local, request), "{request}");
        }
    }

    #[test]
    fn a_loopback_port_refuses_public_names_and_other_origins() {
        for request in [
            "GET|host=page.example:80",
            "GET|host=page.example.",
            "GET|host=127.0.0.1.page.example",
            "GET|host=localhost.page.example",
            "GET|host=page.example|x-forwarded-proto=https",
            "POST|host=page.example|origin=http://page.example",
            "PUT|host=localhost|origin=http://page.example",
            "POST|host=localhost|origin=http://page.example|content-type=application/json",
        ] {
            for address in ["127.0.0.1:80", "[::1]:80", "[::ffff:127.0.0.1]:80"] {
                assert!(!serves(address, Hosts::Local, request), "{request}");
            }
            assert!(serves("127.0.0.1:80", Hosts::Any, request), "{request}");
            assert!(serves("0.0.0.0:80", Hosts::Local, request), "{request}");
        }
    }

    #[test]
    fn every_port_refuses_the_forms_of_other_origins() {
        for request in [
            "POST|host=localhost|origin=null",
            "POST|host=localhost:80|origin=http://localhost:81",
            "POST|host=localhost|sec-fetch-site=same-site",
            "POST|host=localhost|origin=http://page.example|content-type=Text/Plain;a",
        ] {
            assert!(!serves("0.0.0.0:80", Hosts::Any, request), "{request}");
        }
    }
}
