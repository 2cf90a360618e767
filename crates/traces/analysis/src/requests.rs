//! Which spans ask for the same thing. Retries, retry storms, equal attempts and the page's folding all use this.
//!
//! Two spans ask for the same if they have the same service, name and kind, and agree in the following:
//!
//! | protocol | compared |
//! |---|---|
//! | HTTP | the method, the route, the path, and the query without its signature; of a server with a route, only the first two |
//! | RPC | the service and the method |
//! | database | the product, the database, the collection, the operation, the procedure, the query and its parameters |
//! | messaging | the product, the destination, the routing key and the operation |
//! | work that is no call | the application's attributes, such as `item.id`, except those that vary between attempts |
//!
//! They must also be meant for the same service. An address does not show that, because a retry may go to another
//! instance. The evidence is the span that served a call, and the callee's name: that of a service, or the host name of an
//! HTTP request, which is a part of its URL. Either one suffices, since a call that fails to connect is not served.

use std::borrow::Cow;

use hashbrown::HashMap;
use quorate_trace::wire::{Span, SpanKind};

use crate::conventions::{Callee, CalleeKind, Key, Known, after_scheme, meaning};
use crate::{Graph, self_time};

/// The attributes that say what is asked for, besides the URL and the parameters of a query.
const ASKED: [Key; 15] = [
    Key::HttpMethod,
    Key::Route,
    Key::RpcService,
    Key::RpcMethod,
    Key::DatabaseSystem,
    Key::Database,
    Key::DatabaseCollection,
    Key::DatabaseOperation,
    Key::DatabaseProcedure,
    Key::DatabaseQuery,
    Key::MessagingSystem,
    Key::MessagingOperation,
    Key::Destination,
    Key::DestinationTemplate,
    Key::RoutingKey,
];

const QUERY_PARAMETER_PREFIX: &[u8] = b"db.query.parameter.";

/// Parts of the names of attributes that describe an attempt or its outcome, and not the work.
const OF_ATTEMPT: [&str; 7] = [
    "attempt", "retr", "thread.", "error", "duration", "_ns", "_ms",
];

/// The endings of the names of a URL's parameters that change with its signature, in lower case.
const SIGNED_ENDINGS: [&str; 7] = [
    "signature",
    "credential",
    "token",
    "-date",
    "expires",
    "timestamp",
    "nonce",
];
/// The whole names of such parameters.
const SIGNED_NAMES: [&str; 7] = ["sig", "date", "se", "st", "ts", "policy", "awsaccesskeyid"];

type Map<K> = HashMap<K, usize, ahash::RandomState>;

/// For each of `spans`, the position in `spans` of a span that asks for the same. Equal requests get the same position.
pub(crate) fn group(graph: &Graph<'_, '_>, spans: &[u32]) -> Vec<usize> {
    let mut requests = Map::default();
    let describe = |(position, at): (usize, &u32)| {
        let (span, known) = (graph.span(*at), Known::of(graph.span(*at)));
        let request = Request::of(span, &known);
        let name = callee_name(span, &known, &request);
        let server = self_time::callee(graph, *at).map(|server| {
            let server = graph.span(server);
            // A server that fails before it has found the route names its span differently, so this is the last resort.
            let operation = request.is_vague(&known).then_some(server.name);
            (server.service_namespace(), server.service, operation)
        });
        (*requests.entry(request).or_insert(position), name, server)
    };
    let calls = Vec::from_iter(spans.iter().enumerate().map(describe));

    let (mut by_name, mut by_server) = (Map::default(), Map::default());
    let mut groups = vec![None; spans.len()];
    for (position, (request, name, server)) in calls.iter().enumerate() {
        let Some(server) = server else { continue };
        // One callee serves many requests, so its name joins two calls only if their spans say what they ask for.
        let is_named = name.is_some() && server.2.is_none();
        let named = by_name.get(&(request, name)).copied().filter(|_| is_named);
        let served = by_server.entry((request, server));
        let served = *served.or_insert(named.unwrap_or(position));
        by_name.entry((request, name)).or_insert(served);
        groups[position] = Some(named.unwrap_or(served));
    }
    let unserved = |(position, (request, name, _))| {
        let group: Option<usize> = groups[position];
        group.unwrap_or_else(|| *by_name.entry((request, name)).or_insert(position))
    };
    let calls = calls.iter().map(|(request, name, _)| (request, name, ()));
    calls.enumerate().map(unserved).collect()
}

/// The request of a span, without the service to which it is sent.
#[derive(PartialEq, Eq, Hash)]
struct Request<'s> {
    operation: (&'s str, &'s str, &'s str, SpanKind),
    attributes: Vec<(Key, Cow<'s, str>)>,
    path: Option<&'s str>,
    query: Vec<&'s str>,
    parameters: Vec<(&'s [u8], Option<Cow<'s, str>>)>,
}

impl<'s> Request<'s> {
    fn of(span: &Span<'s>, known: &Known<'s>) -> Self {
        let attribute = |key: &Key| Some((*key, known.text_or_number(*key)?));
        let target = (known.text(Key::Url).map(path_and_query)).or(known.text(Key::UrlPath));
        let target = target.and_then(|target| target.split('#').next());
        let (path, query) = match target.and_then(|target| target.split_once('?')) {
            Some((path, query)) => (Some(path), Some(query)),
            None => (target, known.text(Key::UrlQuery)),
        };
        // A server that fails for every item of a route has one fault, and not one for each item.
        let is_routed = span.kind == SpanKind::Server && known.text(Key::Route).is_some();
        let (path, query) = if is_routed {
            (None, None)
        } else {
            (path, query)
        };
        let is_work = matches!(
            span.kind,
            SpanKind::Internal | SpanKind::Consumer | SpanKind::Unspecified
        );
        let is_of_attempt = |key: &[u8]| {
            OF_ATTEMPT
                .iter()
                .any(|part| String::from_utf8_lossy(key).contains(part))
        };
        let parameters = span.attributes().unread().filter(|(key, _)| {
            key.starts_with(QUERY_PARAMETER_PREFIX)
                || is_work && meaning(key).is_none() && !is_of_attempt(key)
        });
        let parameters = parameters.map(|(key, value)| (key, value.read().to_text()));
        let mut parameters = Vec::from_iter(parameters);
        parameters.sort_unstable();
        Request {
            operation: (span.service_namespace(), span.service, span.name, span.kind),
            attributes: ASKED.iter().filter_map(attribute).collect(),
            path,
            query: query.map(without_signature).unwrap_or_default(),
            parameters,
        }
    }

    /// Whether the span says nothing about its request but its name and perhaps a method of HTTP.
    fn is_vague(&self, known: &Known<'s>) -> bool {
        let method = usize::from(known.text(Key::HttpMethod).is_some());
        self.path.is_none() && self.attributes.len() <= method
    }
}

/// The name and the port of the service that a call is meant for, if the span has more than the address of an instance.
fn callee_name<'s>(
    span: &Span<'s>,
    known: &Known<'s>,
    request: &Request<'s>,
) -> Option<(Cow<'s, str>, Option<u16>)> {
    if matches!(span.kind, SpanKind::Server | SpanKind::Consumer) {
        return None;
    }
    let Some(callee) = Callee::of(known) else {
        // A host that may be a part of the credentials is no name. It can still be compared, because nothing displays it.
        let rest = after_scheme(known.text(Key::Url)?)?;
        return Some((rest.split(['/', '?', '#']).next()?.into(), None));
    };
    let is_http = request.path.is_some() || known.text(Key::HttpMethod).is_some();
    match (callee.kind, callee.address) {
        (CalleeKind::Host, Some(address)) => {
            // On a developer's machine, the port identifies the service.
            let is_instance = address.is_ip() && !address.is_loopback();
            let is_name = is_http && !is_instance && known.text(Key::RpcMethod).is_none();
            is_name.then_some((callee.name, address.port))
        }
        // The name of a service that is a URL has lost its port and path.
        (CalleeKind::Service, _) => Some((
            known.text(Key::PeerService).map_or(callee.name, Cow::from),
            None,
        )),
        _ => Some((callee.name, None)),
    }
}

fn path_and_query(url: &str) -> &str {
    after_scheme(url).map_or(url, |rest| {
        rest.trim_start_matches(|c| !matches!(c, '/' | '?' | '#'))
    })
}

/// The parameters of a URL's query. If it is signed, those that a new signature changes are omitted.
fn without_signature(query: &str) -> Vec<&str> {
    let name = |parameter: &str| {
        let name = parameter.split('=').next().unwrap_or_default();
        name.to_ascii_lowercase()
    };
    let mut parameters = Vec::from_iter(query.split('&'));
    let is_signature = |name: String| name == "sig" || name.ends_with("signature");
    if parameters.iter().any(|it| is_signature(name(it))) {
        parameters.retain(|parameter| {
            let name = name(parameter);
            !SIGNED_NAMES.contains(&&*name) && !SIGNED_ENDINGS.iter().any(|it| name.ends_with(it))
        });
    }
    parameters
}
