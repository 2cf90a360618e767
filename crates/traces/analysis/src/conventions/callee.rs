//! The name of a span's callee, for the service graph, metrics, reports and incidents.
//!
//! Names become labels of metrics, which can be read without any right to traces. So a name has no credentials, and is
//! never a generated destination. The service graph names the callee of every call, so names borrow from their span.

use std::borrow::Cow;
use std::fmt;
use std::net::{Ipv4Addr, Ipv6Addr};

use super::{Key, Known};
use crate::report::quoted;

/// The sort of thing that a span calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CalleeKind {
    Service,
    Database,
    Queue,
    /// Only the address is known.
    Host,
}

/// The other side of a client, producer or consumer span.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Callee<'a> {
    pub kind: CalleeKind,
    /// Owned only for a database whose name was recorded as an integer.
    pub name: Cow<'a, str>,
    /// The product of a database or a queue, or empty.
    pub product: &'a str,
    pub address: Option<Address<'a>>,
}

impl<'a> Callee<'a> {
    /// The callee, if the attributes name one. Their order is that of Tempo's service graph.
    pub fn of(known: &Known<'a>) -> Option<Self> {
        let service = name(known, Key::PeerService).and_then(without_path);
        let product = name(known, Key::DatabaseSystem);
        let callee = |kind, name, address| Callee {
            kind,
            name,
            product: product.unwrap_or_default(),
            address,
        };
        let database = name(known, Key::Database);
        if let Some(fallback) = database.or(product) {
            let number = || Some(known.number(Key::Database)?.to_string().into());
            let name = service.or(database).map(Cow::from).or_else(number);
            let name = name.unwrap_or(fallback.into());
            return Some(callee(CalleeKind::Database, name, server(known)));
        }
        // A proxy's URL has the host that its client asked for, and not the one that it chose.
        let cluster =
            || name(known, Key::ProxyCluster).filter(|_| known.text(Key::ServerAddress).is_none());
        if let Some(service) = service.or_else(cluster)
            && known.text(Key::MessagingSystem).is_none()
        {
            return Some(callee(CalleeKind::Service, service.into(), server(known)));
        }
        Self::queue(known).or_else(|| {
            // The address of the socket is that of one instance, so it must not split a callee that has a name.
            let socket = || address(known, Key::SocketAddress, Key::SocketPort);
            let address = server(known).or_else(socket)?;
            Some(callee(CalleeKind::Host, address.host.into(), Some(address)))
        })
    }

    /// The queue or topic that a span sends to or receives from. A generated one is named after its product.
    pub fn queue(known: &Known<'a>) -> Option<Self> {
        let is_generated = known.is_true(Key::DestinationIsTemporary)
            || known.is_true(Key::DestinationIsAnonymous);
        let destination = name(known, Key::Destination).filter(|_| !is_generated);
        let (template, product) = (
            name(known, Key::DestinationTemplate),
            name(known, Key::MessagingSystem),
        );
        Some(Callee {
            kind: CalleeKind::Queue,
            name: template.or(destination).or(product)?.into(),
            product: product.unwrap_or_default(),
            address: server(known),
        })
    }

    /// The name for a sentence. The number of a Redis database means nothing there, so its product stands for it.
    pub(crate) fn title(&self) -> &str {
        let is_number = self.kind == CalleeKind::Database && self.name.parse::<i64>().is_ok();
        match is_number && !self.product.is_empty() {
            true => self.product,
            false => &self.name,
        }
    }
}

/// Writes "payments", "redis at carts:6379" or "10.0.0.7:8080".
impl fmt::Display for Callee<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.kind, self.address) {
            (CalleeKind::Host, Some(address)) => write!(f, "{address}"),
            (_, Some(address)) => write!(f, "{} at {address}", quoted(self.title())),
            (_, None) => f.write_str(&quoted(self.title())),
        }
    }
}

fn name<'a>(known: &Known<'a>, key: Key) -> Option<&'a str> {
    without_credentials(known.text(key)?)
}

/// The name of a service, or its host if it is a web URL. The path of a webhook is its secret.
fn without_path(service: &str) -> Option<&str> {
    let scheme = service.split_once("://").map_or("", |(scheme, _)| scheme);
    let web = ["http", "https", "ws", "wss"];
    match web.iter().any(|it| scheme.eq_ignore_ascii_case(it)) {
        true => Some(Address::parse(service)?.host),
        false => Some(service),
    }
}

fn address<'a>(known: &Known<'a>, host: Key, port: Key) -> Option<Address<'a>> {
    Some(Address::parse(known.text(host)?)?.or_port(known.number(port)))
}

/// The server that the caller has asked for.
fn server<'a>(known: &Known<'a>) -> Option<Address<'a>> {
    address(known, Key::ServerAddress, Key::ServerPort).or_else(|| {
        let address = Address::of_url(known.text(Key::Url)?)?;
        Some(address.or_port(known.number(Key::ServerPort)))
    })
}

/// The name itself, unless it is a URL or a connection string with room for credentials. Only its host is used then.
pub fn without_credentials(name: &str) -> Option<&str> {
    // Oracle has `user/password@host`, and libpq has `password=secret`.
    let has_login = name.contains('@') && name.contains([':', '/']);
    match has_login || name.contains('=') {
        true => Some(Address::parse(name)?.host),
        false => Some(name),
    }
}

/// A host and a port.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Address<'a> {
    /// A name, an IP address without brackets, or the path of a Unix socket.
    pub host: &'a str,
    pub port: Option<u16>,
}

impl<'a> Address<'a> {
    /// Reads `host`, `host:port`, a URL, a target of gRPC or the path of a socket. Of a list, the first entry counts.
    ///
    /// Returns `None` if the text is none of these, or if what looks like its host may be a part of the credentials.
    pub fn parse(text: &'a str) -> Option<Self> {
        let socket = text.strip_prefix("unix://").or(text.strip_prefix("unix:"));
        let path = socket.unwrap_or(text);
        if path.starts_with('/') && !path.starts_with("//") {
            let (host, port) = (path, None);
            let is_path = path.chars().all(|c| c == '/' || is_of_host(c));
            return is_path.then_some(Address { host, port });
        }
        // gRPC also has `dns:stock:443`, but `dns:53` is a host and a port.
        let mut targets = ["dns:", "ipv4:", "ipv6:"].into_iter();
        let target = targets.find_map(|scheme| text.strip_prefix(scheme));
        let text = (target.filter(|rest| rest.parse::<u16>().is_err())).unwrap_or(text);
        let url = after_scheme(text);
        // The targets of gRPC have an empty authority, as in `dns:///stock:443`.
        let rest = url.map_or(text, |rest| rest.strip_prefix('/').unwrap_or(rest));
        let end = rest.find(['/', '?', '#', ';']).unwrap_or(rest.len());
        let (authority, tail) = rest.split_at(end);
        // In `app:12/34@host`, an unescaped password looks like a port and a path. Only a parameter's value is clearly none.
        let is_plain = tail.starts_with('/') && !authority.contains('@');
        let query = tail.find('?').filter(|_| is_plain).unwrap_or(tail.len());
        let value = tail[query..].find('=').map_or(tail.len(), |at| query + at);
        if tail[..value].contains('@') && (url.is_none() || authority.contains([':', '@'])) {
            return None;
        }
        Self::of_authority(authority.rsplit('@').next()?.split(',').next()?)
    }

    /// Like [`Address::parse`], but a relative URL has no address.
    fn of_url(url: &'a str) -> Option<Self> {
        let is_absolute = after_scheme(url).is_some_and(|rest| !rest.starts_with('/'));
        Self::parse(url).filter(|address| is_absolute || address.port.is_some())
    }

    fn of_authority(text: &'a str) -> Option<Self> {
        let (host, port) = match text.rsplit_once(':') {
            Some((host, port)) if !text.ends_with(']') && !is_ipv6(text) => {
                (host, Some(port.parse().ok()?))
            }
            _ => (text, None),
        };
        let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let host = bare.unwrap_or(host);
        let is_host = !host.is_empty() && host.chars().all(is_of_host) || is_ipv6(host);
        is_host.then_some(Address { host, port })
    }

    fn or_port(self, port: Option<i64>) -> Self {
        let port = self.port.or(port.and_then(|port| port.try_into().ok()));
        Address { port, ..self }
    }

    /// Whether the host is an IP address, which identifies an instance and not a service.
    pub(crate) fn is_ip(&self) -> bool {
        self.host.contains(':') || self.host.parse::<Ipv4Addr>().is_ok()
    }

    pub fn is_loopback(&self) -> bool {
        matches!(self.host, "localhost" | "::1") || self.host.starts_with("127.")
    }
}

impl fmt::Display for Address<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let host = quoted(self.host);
        match self.port {
            Some(port) if host.contains(':') => write!(f, "[{host}]:{port}"),
            Some(port) => write!(f, "{host}:{port}"),
            None => f.write_str(&host),
        }
    }
}

/// The text after `scheme://` or `//`, if it begins so. The schemes of JDBC have colons.
pub(crate) fn after_scheme(text: &str) -> Option<&str> {
    let is_of_scheme = |c: char| c.is_ascii_alphanumeric() || matches!(c, '+' | '-' | '.' | ':');
    let rest = text.trim_start_matches(is_of_scheme);
    let scheme = &text[..text.len() - rest.len()];
    (rest.strip_prefix("//")).filter(|_| scheme.is_empty() || scheme.ends_with(':'))
}

/// SQL Server's instances have a backslash.
fn is_of_host(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '-' | '.' | '_' | '\\')
}

fn is_ipv6(text: &str) -> bool {
    let (address, zone) = text.split_once('%').unwrap_or((text, ""));
    address.parse::<Ipv6Addr>().is_ok() && zone.chars().all(is_of_host)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn addresses_have_a_host_and_a_port() {
        for (text, expected) in [
            ("api", "api"),
            ("api:8080", "api:8080"),
            ("fe80::1%eth0", "fe80::1%eth0"),
            ("[::1]", "::1"),
            ("http://[::1]:80/a", "[::1]:80"),
            ("//api/a", "api"),
            ("dns:///stock:443", "stock:443"),
            ("dns:stock:443", "stock:443"),
            ("ipv4:10.0.0.1:443", "10.0.0.1:443"),
            ("dns:53", "dns:53"),
            ("/run/redis.sock", "/run/redis.sock"),
            ("unix:///run/redis.sock", "/run/redis.sock"),
            ("mongodb://app:a,b@one:1,two:2/db", "one:1"),
            ("jdbc:sqlserver://db;password=p@ss", "db"),
            ("https://npm.example/@scope/a", "npm.example"),
            ("http://api:8080/a?to=ada@example.com", "api:8080"),
            ("", ""),
            ("app:secret", ""),
            ("scott/tiger@db", ""),
            ("Server=db;Password=secret", ""),
            ("https://app:12/34@host", ""),
            ("https://app:12?3=4@host", ""),
            ("https://app:p@ss/word@host", ""),
        ] {
            let found = Address::parse(text).map(|address| address.to_string());
            assert_eq!(found.unwrap_or_default(), expected, "{text}");
        }
    }

    #[test]
    fn a_connection_string_is_no_name() {
        for name in ["scott/tiger@db", "host=db password=a", "Password=a"] {
            assert_eq!(without_credentials(name), None, "{name}");
        }
        for name in ["cart@v2", "persistent://shop/orders", "arn:aws:sns:a"] {
            assert_eq!(without_credentials(name), Some(name));
        }
    }

    #[test]
    fn relative_urls_have_no_address() {
        for url in ["/a", "cart/items", "file:///etc/a", "/a?b=http://c/"] {
            assert_eq!(Address::of_url(url), None, "{url}");
        }
    }

    proptest! {
        #[test]
        fn no_part_of_a_password_is_an_address(scheme in "(redis://)?", password in r"[a1é/?#;,:@%\[\]]{0,8}") {
            let text = format!("{scheme}app:{password}@host:7/x");
            let found = Address::parse(&text).map(|address| address.to_string());
            prop_assert!(matches!(found.as_deref(), None | Some("host:7")), "{found:?}");
        }
    }
}
