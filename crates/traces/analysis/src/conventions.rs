//! OpenTelemetry's semantic conventions: the meaning of an attribute, under its current name and its earlier ones.
//!
//! SDKs adopt a new name at different times, and some send both. All code that interprets an attribute reads it here, so
//! that no answer depends on the version of an SDK. `docs/collector/conventions.md` lists the names, and a test compares
//! the two. Keys that a user writes, in a query, a sampling policy or a pattern, are not translated.
//!
//! The sources are the schema files and the registry of deprecated attributes of the conventions, up to version 1.45.

mod callee;

use std::borrow::Cow;
use std::fmt;
use std::sync::LazyLock;

use memchr::memmem::Finder;
use quorate_process::spans::GRPC_STATUS_NAMES;
use quorate_trace::wire::{Span, Value};

use crate::report::quoted;

pub(crate) use callee::after_scheme;
pub use callee::{Address, Callee, CalleeKind, without_credentials};

/// The meaning of an attribute of a span.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Key {
    PeerService,
    ServerAddress,
    ServerPort,
    /// The address of the connection, which may be that of a proxy or of one instance.
    SocketAddress,
    SocketPort,
    Url,
    /// Under its earlier names, the path may include the query.
    UrlPath,
    UrlQuery,
    Route,
    /// The name that Envoy's configuration gives to the callee.
    ProxyCluster,
    HttpMethod,
    HttpStatus,
    Retries,
    RpcSystem,
    RpcService,
    RpcMethod,
    RpcStatus,
    Database,
    DatabaseSystem,
    DatabaseCollection,
    DatabaseOperation,
    DatabaseProcedure,
    DatabaseQuery,
    DatabaseStatus,
    MessagingSystem,
    MessagingOperation,
    Destination,
    DestinationTemplate,
    DestinationIsTemporary,
    DestinationIsAnonymous,
    RoutingKey,
    ErrorType,
    ErrorMessage,
}

/// The attributes with a result code, the most specific first.
pub(crate) const CODES: [Key; 3] = [Key::RpcStatus, Key::HttpStatus, Key::DatabaseStatus];

const KEYS: usize = Key::ErrorMessage as usize + 1;
/// The rank of the names of [`Key::RpcStatus`] that always have a code of gRPC.
const GRPC_RANK: u8 = 2;
/// The rank of the name of [`Key::RpcStatus`] that always has a code of JSON-RPC.
const JSON_RPC_RANK: u8 = 4;

/// The meaning of a name, and its rank. Of two names on one span, the one with the lower rank counts.
pub(crate) fn meaning(name: &[u8]) -> Option<(Key, u8)> {
    Some(match name {
        b"service.peer.name" => (Key::PeerService, 0),
        b"peer.service" => (Key::PeerService, 1),
        b"server.address" => (Key::ServerAddress, 0),
        b"net.peer.name" => (Key::ServerAddress, 1),
        b"http.host" => (Key::ServerAddress, 2),
        b"server.port" => (Key::ServerPort, 0),
        b"net.peer.port" => (Key::ServerPort, 1),
        b"network.peer.address" => (Key::SocketAddress, 0),
        b"net.sock.peer.addr" | b"net.peer.ip" => (Key::SocketAddress, 1),
        b"network.peer.port" => (Key::SocketPort, 0),
        b"net.sock.peer.port" => (Key::SocketPort, 1),
        b"url.full" => (Key::Url, 0),
        b"http.url" => (Key::Url, 1),
        b"url.path" => (Key::UrlPath, 0),
        b"http.target" | b"http.path" => (Key::UrlPath, 1),
        b"url.query" => (Key::UrlQuery, 0),
        b"url.template" => (Key::Route, 0),
        b"http.route" => (Key::Route, 1),
        b"upstream_cluster" => (Key::ProxyCluster, 0),
        b"http.request.method" => (Key::HttpMethod, 0),
        b"http.method" => (Key::HttpMethod, 1),
        b"http.response.status_code" => (Key::HttpStatus, 0),
        b"http.status_code" => (Key::HttpStatus, 1),
        b"http.request.resend_count" => (Key::Retries, 0),
        b"http.resend_count" | b"http.retry_count" | b"retry.count" => (Key::Retries, 1),
        b"rpc.system.name" => (Key::RpcSystem, 0),
        b"rpc.system" => (Key::RpcSystem, 1),
        b"rpc.service" => (Key::RpcService, 0),
        b"rpc.method" => (Key::RpcMethod, 0),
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
        b"db.collection.name" => (Key::DatabaseCollection, 0),
        b"db.sql.table" | b"db.mongodb.collection" => (Key::DatabaseCollection, 1),
        b"db.cassandra.table" | b"db.cosmosdb.container" => (Key::DatabaseCollection, 1),
        b"db.operation.name" => (Key::DatabaseOperation, 0),
        b"db.operation" => (Key::DatabaseOperation, 1),
        b"db.stored_procedure.name" => (Key::DatabaseProcedure, 0),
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
        b"messaging.source.template" => (Key::DestinationTemplate, 1),
        b"messaging.destination.temporary" => (Key::DestinationIsTemporary, 0),
        b"messaging.temp_destination" | b"messaging.source.temporary" => {
            (Key::DestinationIsTemporary, 1)
        }
        b"messaging.destination.anonymous" => (Key::DestinationIsAnonymous, 0),
        b"messaging.source.anonymous" => (Key::DestinationIsAnonymous, 1),
        b"messaging.rabbitmq.destination.routing_key" => (Key::RoutingKey, 0),
        b"messaging.rabbitmq.routing_key" => (Key::RoutingKey, 1),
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

    fn is_true(&self, key: Key) -> bool {
        self.value(key).is_some_and(is_true)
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

/// The number of a code's name. Connect has the same names in lower case, but spells one differently.
pub(crate) fn grpc_code(name: &str) -> Option<usize> {
    let name = match name.eq_ignore_ascii_case("canceled") {
        true => "CANCELLED",
        false => name,
    };
    (GRPC_STATUS_NAMES.iter()).position(|known| known.eq_ignore_ascii_case(name))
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
    pub(crate) const NOT_FOUND: Self = RpcStatus::Grpc(5);

    /// Whether the status is one that gRPC never generates by itself, or that refuses the caller. HTTP has 4xx for these.
    pub(crate) fn is_rejection(&self) -> bool {
        matches!(self, RpcStatus::Grpc(3 | 5..=7 | 9..=11 | 16))
    }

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
            RpcStatus::Grpc(code) => match GRPC_STATUS_NAMES.get(*code) {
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
    ERROR_KEY.find(span.bytes()).is_some() && span.attribute("error").as_ref().is_some_and(is_true)
}

fn is_true(value: &Value<'_>) -> bool {
    matches!(value, Value::Bool(true) | Value::String("true" | "True"))
}

/// Every name of [`Key::Retries`] contains one of these. Every sealed span is searched for them, as for [`ERROR_KEY`].
static RETRIES_KEYS: LazyLock<[Finder<'static>; 2]> =
    LazyLock::new(|| [Finder::new(b"retry"), Finder::new(b"resend_count")]);

/// The number of retries that the span has counted itself.
pub(crate) fn retries(span: &Span<'_>) -> Option<u32> {
    (RETRIES_KEYS.iter()).find_map(|key| key.find(span.bytes()))?;
    let count = Known::of(span).number(Key::Retries)?;
    Some(count.clamp(0, u32::MAX.into()) as u32)
}

/// The span may have handled the earlier ones.
pub(crate) fn last_exception<'a>(span: &Span<'a>) -> Option<quorate_trace::wire::Event<'a>> {
    span.events().filter(|it| it.name == "exception").last()
}

/// The type and the message of the span's last exception.
pub(crate) fn exception<'a>(span: &Span<'a>) -> Option<(Option<&'a str>, Option<&'a str>)> {
    let event = last_exception(span)?;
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
    let is_failure = |key: &Key| match key {
        Key::RpcStatus => known.rpc_status() != Some(RpcStatus::OK),
        Key::HttpStatus => known.number(*key).is_none_or(|code| code >= 400),
        _ => true,
    };
    // `_OTHER` stands for a type that the instrumentation does not know.
    let kind = || text(Key::ErrorType).filter(|kind| kind != "_OTHER");
    let Some(reason) = text(Key::ErrorMessage).or_else(kind) else {
        return CODES.into_iter().find_map(code);
    };
    // The stable conventions repeat the code in `error.type`.
    if let Some(key) = (CODES.into_iter()).find(|key| text(*key).as_ref() == Some(&reason)) {
        return code(key);
    }
    Some(match CODES.into_iter().filter(is_failure).find_map(code) {
        Some(code) => format!("{} ({code})", quoted(&reason)),
        None => quoted(&reason).into_owned(),
    })
}

/// The span's [`Callee`] with its address, such as "payments", "redis at carts:6379" or "10.0.0.7:8080".
pub fn callee(span: &Span<'_>) -> Option<String> {
    Some(Callee::of(&Known::of(span))?.to_string())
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
