//! OpenTelemetry's semantic conventions: the meaning of an attribute, under its current name and its earlier ones.
//!
//! SDKs adopt a new name at different times, and some send both. All code that interprets an attribute reads it here, so
//! that no answer depends on the version of an SDK. `docs/collector/conventions.md` lists the names, and a test compares
//! the two. Keys that a user writes, in a query, a sampling policy or a pattern, are not translated.
//!
//! The sources are the schema files and the registry of deprecated attributes of the conventions, up to version 1.45.

use std::borrow::Cow;
use std::fmt;
use std::net::Ipv6Addr;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use quorate_trace::wire::{Span, Value};

use crate::report::quoted;

/// The meaning of an attribute of a span.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Key {
    PeerService,
    ServerAddress,
    ServerPort,
    Url,
    /// The name that Envoy's configuration gives to the callee.
    ProxyCluster,
    HttpStatus,
    RpcSystem,
    RpcStatus,
    Database,
    DatabaseSystem,
    DatabaseQuery,
    DatabaseStatus,
    MessagingSystem,
    MessagingOperation,
    Destination,
    DestinationTemplate,
    ErrorType,
    ErrorMessage,
}

const KEYS: usize = Key::ErrorMessage as usize + 1;
/// The rank of the names of [`Key::RpcStatus`] that always have a code of gRPC.
const GRPC_RANK: u8 = 2;
/// The rank of the name of [`Key::RpcStatus`] that always has a code of JSON-RPC.
const JSON_RPC_RANK: u8 = 4;

/// The meaning of a name, and its rank. Of two names on one span, the one with the lower rank counts.
fn meaning(name: &[u8]) -> Option<(Key, u8)> {
    Some(match name {
        b"service.peer.name" => (Key::PeerService, 0),
        b"peer.service" => (Key::PeerService, 1),
        b"server.address" => (Key::ServerAddress, 0),
        b"net.peer.name" => (Key::ServerAddress, 1),
        b"server.port" => (Key::ServerPort, 0),
        b"net.peer.port" => (Key::ServerPort, 1),
        b"url.full" => (Key::Url, 0),
        b"http.url" => (Key::Url, 1),
        b"upstream_cluster" => (Key::ProxyCluster, 0),
        b"http.response.status_code" => (Key::HttpStatus, 0),
        b"http.status_code" => (Key::HttpStatus, 1),
        b"rpc.system.name" => (Key::RpcSystem, 0),
        b"rpc.system" => (Key::RpcSystem, 1),
        b"rpc.status_code" => (Key::RpcStatus, 0),
        b"rpc.response.status_code" => (Key::RpcStatus, 1),
        b"rpc.grpc.status_code" | b"grpc.status_code" => (Key::RpcStatus, GRPC_RANK),
        b"rpc.connect_rpc.error_code" => (Key::RpcStatus, 3),
        b"rpc.jsonrpc.error_code" => (Key::RpcStatus, JSON_RPC_RANK),
        b"db.namespace" => (Key::Database, 0),
        b"db.name" | b"db.instance" => (Key::Database, 1),
        b"db.redis.database_index" | b"db.elasticsearch.cluster.name" => (Key::Database, 2),
        b"db.cassandra.keyspace" | b"db.hbase.namespace" => (Key::Database, 2),
        b"db.system.name" => (Key::DatabaseSystem, 0),
        b"db.system" => (Key::DatabaseSystem, 1),
        b"db.query.text" => (Key::DatabaseQuery, 0),
        b"db.statement" => (Key::DatabaseQuery, 1),
        b"db.response.status_code" => (Key::DatabaseStatus, 0),
        b"db.cosmosdb.status_code" => (Key::DatabaseStatus, 1),
        b"messaging.system" => (Key::MessagingSystem, 0),
        b"messaging.operation.type" => (Key::MessagingOperation, 0),
        b"messaging.operation" => (Key::MessagingOperation, 1),
        b"messaging.destination.name" => (Key::Destination, 0),
        b"messaging.destination" | b"messaging.source.name" => (Key::Destination, 1),
        b"messaging.destination.template" => (Key::DestinationTemplate, 0),
        b"error.type" => (Key::ErrorType, 0),
        b"error.message" => (Key::ErrorMessage, 0),
        b"grpc.error_message" | b"rpc.jsonrpc.error_message" => (Key::ErrorMessage, 1),
        _ => return None,
    })
}

/// The values of `db.system` that were renamed in `db.system.name`.
pub fn stable_database_system(name: &str) -> &str {
    match name {
        "adabas" => "softwareag.adabas",
        "cache" | "intersystems_cache" => "intersystems.cache",
        "cosmosdb" => "azure.cosmosdb",
        "db2" => "ibm.db2",
        "dynamodb" => "aws.dynamodb",
        "firebird" => "firebirdsql",
        "h2" => "h2database",
        "hanadb" => "sap.hana",
        "informix" => "ibm.informix",
        "ingres" => "actian.ingres",
        "maxdb" => "sap.maxdb",
        "mssql" => "microsoft.sql_server",
        "netezza" => "ibm.netezza",
        "oracle" => "oracle.db",
        "redshift" => "aws.redshift",
        "spanner" => "gcp.spanner",
        other => other,
    }
}

/// The attributes of a span, by their meaning. An empty text counts as absent.
pub struct Known<'a>([Option<(u8, Value<'a>)>; KEYS]);

impl<'a> Known<'a> {
    pub fn of(span: &Span<'a>) -> Self {
        let mut known = Known([const { None }; KEYS]);
        for (name, value) in span.attributes().unread() {
            let Some((key, rank)) = meaning(name) else {
                continue;
            };
            let (best, value) = (&mut known.0[key as usize], value.read());
            let is_better = best.as_ref().is_none_or(|(other, _)| rank <= *other);
            if is_better && !matches!(value, Value::Empty | Value::String("")) {
                *best = Some((rank, value));
            }
        }
        known
    }

    fn value(&self, key: Key) -> Option<&Value<'a>> {
        self.0[key as usize].as_ref().map(|(_, value)| value)
    }

    /// The value if it is a text, in its current spelling.
    pub fn text(&self, key: Key) -> Option<&'a str> {
        let text = self.value(key)?.as_str()?;
        Some(match key {
            Key::DatabaseSystem => stable_database_system(text),
            _ => text,
        })
    }

    /// The value as a text, for attributes that were numbers under an earlier name.
    pub fn text_or_number(&self, key: Key) -> Option<Cow<'a, str>> {
        self.value(key)?.to_text()
    }

    /// The value as a number. Envoy and Zipkin record numbers as text.
    pub fn number(&self, key: Key) -> Option<i64> {
        match self.value(key)? {
            Value::Int(number) => Some(*number),
            other => other.as_str()?.parse().ok(),
        }
    }

    pub(crate) fn rpc_status(&self) -> Option<RpcStatus<'a>> {
        let text = self.text_or_number(Key::RpcStatus)?;
        // The numbers of other systems, such as JSON-RPC, have other meanings.
        let is_grpc = match self.0[Key::RpcStatus as usize] {
            Some((GRPC_RANK, _)) => true,
            Some((JSON_RPC_RANK, _)) => false,
            _ => matches!(self.text(Key::RpcSystem), None | Some("grpc")),
        };
        let number = || text.parse().ok().filter(|_| is_grpc);
        Some(match grpc_code(&text).or_else(number) {
            Some(code) => RpcStatus::Grpc(code),
            None => RpcStatus::Other(text),
        })
    }
}

/// The names of gRPC's status codes, in the order of their numbers.
const GRPC_CODES: [&str; 17] = [
    "OK",
    "CANCELLED",
    "UNKNOWN",
    "INVALID_ARGUMENT",
    "DEADLINE_EXCEEDED",
    "NOT_FOUND",
    "ALREADY_EXISTS",
    "PERMISSION_DENIED",
    "RESOURCE_EXHAUSTED",
    "FAILED_PRECONDITION",
    "ABORTED",
    "OUT_OF_RANGE",
    "UNIMPLEMENTED",
    "INTERNAL",
    "UNAVAILABLE",
    "DATA_LOSS",
    "UNAUTHENTICATED",
];

/// The number of a code's name. Connect has the same names in lower case, but spells one differently.
fn grpc_code(name: &str) -> Option<usize> {
    let name = match name.eq_ignore_ascii_case("canceled") {
        true => "CANCELLED",
        false => name,
    };
    (GRPC_CODES.iter()).position(|known| known.eq_ignore_ascii_case(name))
}

/// The result of a remote procedure call.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum RpcStatus<'a> {
    Grpc(usize),
    Other(Cow<'a, str>),
}

impl RpcStatus<'_> {
    pub(crate) const OK: Self = RpcStatus::Grpc(0);
    pub(crate) const CANCELLED: Self = RpcStatus::Grpc(1);
    pub(crate) const DEADLINE_EXCEEDED: Self = RpcStatus::Grpc(4);

    /// Whether the status reports an error of the server, and not of the request.
    pub(crate) fn is_server_error(&self) -> bool {
        match self {
            RpcStatus::Grpc(code) => matches!(code, 2 | 4 | 12..=15),
            // JSON-RPC 2.0 reserves these codes for internal errors and server errors.
            RpcStatus::Other(text) => matches!(text.parse(), Ok(-32_603 | -32_099..=-32_000)),
        }
    }
}

impl fmt::Display for RpcStatus<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RpcStatus::Grpc(code) => match GRPC_CODES.get(*code) {
                Some(name) => write!(f, "gRPC status {name}"),
                None => write!(f, "gRPC status {code}"),
            },
            RpcStatus::Other(text) => write!(f, "RPC status {}", quoted(text)),
        }
    }
}

/// The protobuf encoding of the attribute key `error`. Every sealed span is checked for this attribute, and a
/// search in the span's bytes is several times faster than decoding its attributes.
static ERROR_KEY: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"\x0a\x05error"));

/// Whether the span has OpenTracing's attribute `error = true`.
pub(crate) fn has_error_flag(span: &Span<'_>) -> bool {
    ERROR_KEY.find(span.bytes()).is_some()
        && matches!(
            span.attribute("error"),
            Some(Value::Bool(true) | Value::String("true" | "True"))
        )
}

/// The type and the message of the span's first exception.
pub(crate) fn exception<'a>(span: &Span<'a>) -> Option<(Option<&'a str>, Option<&'a str>)> {
    let event = span.events().find(|event| event.name == "exception")?;
    let text = |wanted: &str| {
        let mut attributes = event.attributes.clone();
        attributes.find(|(key, _)| *key == wanted)?.1.as_str()
    };
    Some((text("exception.type"), text("exception.message")))
}

/// The reason that a failed span gives: its status, an exception, a message, the type of the error, or a code.
pub fn failure(span: &Span<'_>) -> Option<String> {
    let status = span.status_message();
    if !status.is_empty() {
        return Some(quoted(status).into_owned());
    }
    match exception(span) {
        Some((Some(kind), Some(message))) => {
            return Some(format!("{}: {}", quoted(kind), quoted(message)));
        }
        Some((Some(one), None) | (None, Some(one))) => return Some(quoted(one).into_owned()),
        _ => {}
    }
    let known = Known::of(span);
    let text = |key| known.text_or_number(key);
    let code = |key| match key {
        Key::RpcStatus => Some(known.rpc_status()?.to_string()),
        Key::HttpStatus => Some(format!("HTTP status {}", quoted(&text(key)?))),
        _ => Some(format!("database status {}", quoted(&text(key)?))),
    };
    let mut codes = [Key::RpcStatus, Key::HttpStatus, Key::DatabaseStatus].into_iter();
    match text(Key::ErrorMessage).or_else(|| text(Key::ErrorType)) {
        // The stable conventions repeat the code in `error.type`.
        Some(reason) => match codes.find(|key| text(*key).as_ref() == Some(&reason)) {
            Some(key) => code(key),
            None => Some(quoted(&reason).into_owned()),
        },
        None => codes.find_map(code),
    }
}

/// The callee that a span's attributes name, such as "payments", "redis at carts:6379" or "10.0.0.7:8080".
pub fn callee(span: &Span<'_>) -> Option<String> {
    let known = Known::of(span);
    // The number of a Redis database is no name.
    let database = (known.text(Key::Database)).filter(|_| known.number(Key::Database).is_none());
    let name = (known.text(Key::PeerService).or(database))
        .or(known.text(Key::DatabaseSystem))
        .map(quoted);
    let server = known.text(Key::ServerAddress).map(|host| {
        let host = quoted(host);
        match known.number(Key::ServerPort) {
            Some(port) if host.parse::<Ipv6Addr>().is_ok() => format!("[{host}]:{port}"),
            Some(port) => format!("{host}:{port}"),
            None => host.into_owned(),
        }
    });
    let server =
        server.or_else(|| Some(quoted(host_and_port(known.text(Key::Url)?)?).into_owned()));
    match (name, server) {
        (Some(name), Some(server)) => Some(format!("{name} at {server}")),
        (name, server) => name.map(Cow::into_owned).or(server),
    }
}

/// The host and the port, if any, in a URL or an address. Credentials are omitted.
pub(crate) fn host_and_port(text: &str) -> Option<&str> {
    let rest = text.split_once("://").map_or(text, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next()?;
    authority
        .rsplit('@')
        .next()
        .filter(|address| !address.is_empty())
}

/// The URL and the query of a call. HTTP clients name their spans after the method only.
pub fn request<'s>(span: &Span<'s>) -> [Option<&'s str>; 2] {
    let known = Known::of(span);
    [Key::Url, Key::DatabaseQuery].map(|key| known.text(key))
}

/// The place where a span was recorded, from the attributes of its resource.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Place<'a> {
    /// The id or the name of the host, whichever comes first.
    pub host: Option<&'a str>,
    pub host_name: Option<&'a str>,
    pub instance: Option<&'a str>,
    pub is_container: bool,
}

impl<'a> Place<'a> {
    pub fn of(span: &Span<'a>) -> Self {
        let mut place = Place::default();
        for (key, value) in span.resource_attributes() {
            match key {
                "host.id" => place.host = place.host.or(value.as_str()),
                "host.name" => {
                    place.host_name = value.as_str();
                    place.host = place.host.or(place.host_name);
                }
                "service.instance.id" => place.instance = value.as_str(),
                "container.id" | "k8s.pod.name" | "k8s.pod.uid" => place.is_container = true,
                _ => {}
            }
        }
        place
    }
}
