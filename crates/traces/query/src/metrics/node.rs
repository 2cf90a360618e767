//! The nodes of the service graph: their identity, and their names in reports.
//!
//! A name alone does not identify a node. Services in two namespaces can have one name, a database is often named after
//! its service, and every Redis server has a database 0. A node therefore also has a kind and qualifiers. Reports show
//! the plain name unless it is ambiguous.
//!
//! | node | distinguished by | example |
//! |---|---|---|
//! | service | `service.namespace` | `shop/api` |
//! | database | product, server and port | `stock (postgresql)`, `0 (redis at carts)` |
//! | queue | product, server and port; a Kafka topic only by its name | `jobs (rabbitmq at mq1)` |
//! | host | port; a loopback address also by the caller's host or service | `gateway:8080` |
//!
//! A host or a `service.peer.name` with the name of exactly one service is that service.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use quorate_analysis::conventions::{
    Address, Callee, CalleeKind, Place, stable_database_system, without_credentials,
};
use quorate_trace::wire::Span;
use serde::{Deserialize, Serialize};

use super::{OTHER, bounded};

/// Ports that some clients report and others omit because they are the default of their protocol.
const DEFAULT_PORTS: [u16; 12] = [
    80, 443, 1433, 1521, 3306, 5432, 5672, 6379, 9042, 9092, 11211, 27017,
];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Kind {
    /// A service that is known from its own spans.
    Service,
    /// A service of which only the name is known, for example from `service.peer.name`.
    Named,
    Database,
    Queue,
    Host,
}

impl Kind {
    pub(super) fn name(self) -> &'static str {
        match self {
            Kind::Service | Kind::Named => "service",
            Kind::Database => "database",
            Kind::Queue => "queue",
            Kind::Host => "host",
        }
    }
}

/// A caller or a callee. Qualifiers that are unknown are empty or zero.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(super) struct Node<'a> {
    pub(super) name: Cow<'a, str>,
    pub(super) kind: Kind,
    /// The namespace of a service, or the product of a database or queue.
    group: Cow<'a, str>,
    address: Cow<'a, str>,
    port: u16,
    /// The host or service that a loopback address is relative to.
    origin: Cow<'a, str>,
}

impl<'a> Node<'a> {
    pub(super) fn new(kind: Kind, name: &'a str) -> Self {
        Node {
            name: bounded(name).into(),
            kind,
            group: "".into(),
            address: "".into(),
            port: 0,
            origin: "".into(),
        }
    }

    /// The node that stands for everything beyond a limit.
    pub(super) fn other() -> Self {
        Node::new(Kind::Service, OTHER)
    }

    /// The service that made the span.
    pub(super) fn service(span: &Span<'a>) -> Self {
        Node {
            group: bounded(span.service_namespace()).into(),
            ..Node::new(Kind::Service, span.service)
        }
    }

    /// The other side of a client, producer or consumer span.
    pub(super) fn callee(callee: Callee<'a>, span: &Span<'a>) -> Self {
        let kind = match callee.kind {
            CalleeKind::Service => Kind::Named,
            CalleeKind::Database => Kind::Database,
            CalleeKind::Queue => Kind::Queue,
            CalleeKind::Host => Kind::Host,
        };
        let mut node = Node::new(kind, "");
        node.name = match callee.name {
            Cow::Borrowed(name) => bounded(name).into(),
            number => number,
        };
        node.group = bounded(callee.product).into();
        // The clients of a Kafka topic talk to different brokers.
        let has_server = kind != Kind::Named && callee.product != "kafka";
        if let Some(address) = callee.address.filter(|_| has_server) {
            node.address = bounded(address.host).into();
            node.port = unusual_port(address);
            if address.is_loopback() {
                node.origin = origin(span).into();
            }
        }
        node
    }

    pub(super) fn is_service(&self) -> bool {
        matches!(self.kind, Kind::Service | Kind::Named)
    }

    pub(super) fn to_static(&self) -> Node<'static> {
        let owned = |text: &str| Cow::Owned(bounded(text).to_owned());
        Node {
            name: owned(&self.name),
            kind: self.kind,
            group: owned(&self.group),
            address: owned(&self.address),
            port: self.port,
            origin: owned(&self.origin),
        }
    }

    /// Gives a database's product its current name. Release 0.7 saved the name that the span had, such as `mssql`.
    pub(super) fn with_stable_product(mut self) -> Self {
        if self.kind == Kind::Database {
            let product = stable_database_system(&self.group).to_owned();
            // A database without a name is named after its product.
            if self.name == self.group {
                self.name = product.clone().into();
            }
            self.group = product.into();
        }
        self
    }

    /// Removes the credentials, and separates the port from the host. Releases up to 0.8 saved the attributes unchanged.
    pub(super) fn with_parsed_address(mut self) -> Node<'static> {
        let address = Address::parse(&self.address);
        let host = address.map_or("", |address| address.host).to_owned();
        if let Some(address) = address.filter(|address| address.port.is_some()) {
            self.port = unusual_port(address);
        }
        let name = match self.kind {
            Kind::Service => Some(&*self.name),
            Kind::Host => Address::parse(&self.name).map(|address| address.host),
            _ => without_credentials(&self.name),
        };
        self.name = name.unwrap_or(OTHER).to_owned().into();
        self.address = host.into();
        self.to_static()
    }

    /// Whether `other` can be the same thing, described with more qualifiers.
    fn is_vague_form_of(&self, other: &Node<'_>) -> bool {
        let fits = |own: &str, others: &str| own.is_empty() || own == others;
        match (self.kind, other.kind) {
            _ if self == other => false,
            (Kind::Named, Kind::Service) => true,
            (Kind::Host, Kind::Service | Kind::Named) => self.origin.is_empty(),
            (Kind::Service | Kind::Named, _) => false,
            // A server without a port is on the default port, but a saved node may have lost both.
            (own, others) => {
                own == others
                    && own != Kind::Host
                    && self.address.is_empty()
                    && fits(&self.group, &other.group)
            }
        }
    }

    /// Names from the shortest to the most precise.
    fn names(&self) -> [String; 3] {
        let Node { name, group, .. } = self;
        let port = (self.port > 0).then(|| format!(":{}", self.port));
        let origin = (!self.origin.is_empty()).then(|| format!(" of {}", self.origin));
        let (port, origin) = (port.unwrap_or_default(), origin.unwrap_or_default());
        let plain = name.to_string();
        match self.kind {
            Kind::Service if group.is_empty() => [plain.clone(), plain.clone(), plain],
            Kind::Service => [plain, format!("{group}/{name}"), format!("{group}/{name}")],
            Kind::Named => {
                let named = format!("{name} (unknown namespace)");
                [plain, named.clone(), named]
            }
            Kind::Host => [
                plain,
                format!("{name}{port}{origin}"),
                format!("{name}{port}{origin} (host)"),
            ],
            Kind::Database | Kind::Queue => {
                let product = match group.is_empty() || group == name {
                    true => self.kind.name(),
                    false => group,
                };
                let precise = match &*self.address {
                    "" => format!("{name} ({product})"),
                    address => format!("{name} ({product} at {address}{port}{origin})"),
                };
                // The number of a Redis database means nothing without its server.
                match name.bytes().all(|byte| byte.is_ascii_digit()) {
                    true => [precise.clone(), precise.clone(), precise],
                    false => [plain, format!("{name} ({product})"), precise],
                }
            }
        }
    }
}

/// The port, or zero if it is unknown or a default.
fn unusual_port(address: Address<'_>) -> u16 {
    let port = address.port.filter(|port| !DEFAULT_PORTS.contains(port));
    port.unwrap_or(0)
}

/// The owner of the span's loopback interface. Containers change their host names, so their service stands for them.
fn origin<'a>(span: &Span<'a>) -> &'a str {
    let place = Place::of(span);
    let host = place.host_name.filter(|_| !place.is_container);
    bounded(host.unwrap_or(span.service))
}

/// A node as reports show it.
#[derive(Clone, Debug)]
pub(super) struct Shown<'n> {
    /// The name, which no other node of the report has.
    pub(super) label: String,
    pub(super) node: &'n Node<'static>,
}

impl Shown<'_> {
    /// The namespace of a service; empty for other nodes.
    pub(super) fn namespace(&self) -> &str {
        match self.node.kind {
            Kind::Service => &self.node.group,
            _ => "",
        }
    }
}

/// Names the nodes of a graph. A vague node is shown as the more precise node of its name, if there is exactly one.
pub(super) fn show<'n>(
    nodes: impl Iterator<Item = &'n Node<'static>>,
) -> BTreeMap<&'n Node<'static>, Shown<'n>> {
    let nodes = Vec::from_iter(BTreeSet::from_iter(nodes));
    let mut shown = BTreeMap::new();
    let mut labels = BTreeSet::new();
    for namesakes in nodes.chunk_by(|a, b| a.name == b.name) {
        let is_precise =
            |node: &&Node<'_>| !namesakes.iter().any(|other| node.is_vague_form_of(other));
        let precise: Vec<&Node<'_>> = namesakes.iter().copied().filter(is_precise).collect();
        let meant = |node: &'n Node<'static>| {
            let mut forms = precise.iter().filter(|other| node.is_vague_form_of(other));
            match (forms.next(), forms.next()) {
                (Some(only), None) => *only,
                _ => node,
            }
        };
        let distinct = BTreeSet::from_iter(namesakes.iter().map(|node| meant(node)));
        let names: Vec<[String; 3]> = distinct.iter().map(|node| node.names()).collect();
        let mut uses: BTreeMap<(usize, &str), usize> = BTreeMap::new();
        for name in names
            .iter()
            .flat_map(|own| own.iter().map(String::as_str).enumerate())
        {
            *uses.entry(name).or_default() += 1;
        }
        let services = distinct.iter().filter(|node| node.is_service()).count();
        for (node, own) in distinct.iter().zip(&names) {
            let is_free = |level: &usize| match (level, node.is_service()) {
                // A service keeps its plain name beside a database of that name.
                (0, true) => services == 1,
                (_, true) => true,
                (_, false) => uses[&(*level, own[*level].as_str())] == 1,
            };
            let name = &own[(0..2).find(is_free).unwrap_or(2)];
            let mut label = name.clone();
            let mut number = 1;
            while !labels.insert(label.clone()) {
                number += 1;
                label = format!("{name} #{number}");
            }
            shown.insert(*node, Shown { label, node });
        }
        for node in namesakes {
            shown.insert(*node, shown[meant(node)].clone());
        }
    }
    shown
}
