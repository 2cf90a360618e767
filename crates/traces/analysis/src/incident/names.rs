//! The services and operations of a comparison, numbered in the order of their appearance.

use std::borrow::Cow;

use hashbrown::HashMap;
use quorate_trace::wire::{Span, SpanKind};

use crate::conventions::{Callee, CalleeKind, Known};
use crate::report::quoted;
use crate::{OPERATIONS_MAX, quota};

/// A word of this many hexadecimal digits is an identifier.
const IDENTIFIER_DIGITS: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct ServiceId(u32);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct OperationId(u32);

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Operation {
    pub(super) service: ServiceId,
    pub(super) name: String,
    pub(super) kind: SpanKind,
    /// The target of a call. HTTP clients give all their spans the same few names.
    pub(super) peer: Option<String>,
}

#[derive(Debug)]
struct Service {
    name: String,
    namespace: String,
    operations: usize,
}

#[derive(Debug, Default)]
pub(super) struct Names {
    services: Vec<Service>,
    /// The services of a name, by their namespace.
    service_ids:
        HashMap<String, HashMap<String, ServiceId, ahash::RandomState>, ahash::RandomState>,
    operations: Vec<Operation>,
    operation_ids: HashMap<Operation, OperationId, ahash::RandomState>,
    is_full: bool,
}

impl Names {
    /// The operation of a span; `None` if it is new and its service has too many.
    pub(super) fn of(&mut self, span: &Span<'_>) -> Option<OperationId> {
        let (service, namespace) = (quoted(span.service), quoted(span.service_namespace()));
        let namesakes = self.service_ids.get(service.as_ref());
        let known = namesakes
            .and_then(|ids| ids.get(namespace.as_ref()))
            .copied();
        let operation = Operation {
            service: known.unwrap_or(ServiceId(self.services.len() as u32)),
            name: without_identifiers(&quoted(span.name)).into_owned(),
            kind: span.kind,
            peer: peer(span),
        };
        if let Some(id) = self.operation_ids.get(&operation) {
            return Some(*id);
        }
        let own = known.map_or(0, |id| self.services[id.0 as usize].operations);
        if !quota::admits(own, self.operations.len(), OPERATIONS_MAX) {
            self.is_full = true;
            return None;
        }
        if known.is_none() {
            let namesakes = self.service_ids.entry(service.to_string()).or_default();
            namesakes.insert(namespace.to_string(), operation.service);
            self.services.push(Service {
                name: service.into_owned(),
                namespace: namespace.into_owned(),
                operations: 0,
            });
        }
        self.services[operation.service.0 as usize].operations += 1;
        let id = OperationId(self.operations.len() as u32);
        self.operations.push(operation.clone());
        self.operation_ids.insert(operation, id);
        Some(id)
    }

    /// Whether an operation was refused.
    pub(super) fn is_full(&self) -> bool {
        self.is_full
    }

    pub(super) fn operation(&self, id: OperationId) -> &Operation {
        &self.operations[id.0 as usize]
    }

    /// The service's name, as `namespace/name` if another service has the same name.
    pub(super) fn service(&self, id: ServiceId) -> String {
        let Service {
            name, namespace, ..
        } = &self.services[id.0 as usize];
        match self.service_ids[name].len() > 1 && !namespace.is_empty() {
            true => format!("{namespace}/{name}"),
            false => name.clone(),
        }
    }

    pub(super) fn service_of(&self, id: OperationId) -> ServiceId {
        self.operation(id).service
    }

    /// "`GET /cart` of frontend", or "`SELECT` of cart to postgresql".
    pub(super) fn describe(&self, id: OperationId) -> String {
        let operation = self.operation(id);
        let (name, service) = (&operation.name, self.service(operation.service));
        match &operation.peer {
            Some(peer) => format!("`{name}` of {service} to {peer}"),
            None => format!("`{name}` of {service}"),
        }
    }
}

fn peer(span: &Span<'_>) -> Option<String> {
    if span.kind != SpanKind::Client {
        return None;
    }
    let callee = Callee::of(&Known::of(span))?;
    // IP addresses change whenever a container restarts.
    let is_ip = callee.kind == CalleeKind::Host && callee.address.is_some_and(|it| it.is_ip());
    (!is_ip).then(|| without_identifiers(&quoted(callee.title())).into_owned())
}

/// Replaces numbers, UUIDs and other hexadecimal identifiers by `*`. Instrumentation that does not know the route
/// names a span after its path, which would make every request an operation of its own.
fn without_identifiers(name: &str) -> Cow<'_, str> {
    if !name.contains(|c: char| c.is_ascii_digit()) {
        return Cow::Borrowed(name);
    }
    let is_separator = |c: char| !(c.is_alphanumeric() || matches!(c, '-' | '_' | '.'));
    let parts = name.split_inclusive(is_separator).flat_map(|part| {
        let word = part.trim_end_matches(is_separator);
        let is_hexadecimal = word.len() >= IDENTIFIER_DIGITS
            && word.bytes().all(|c| c.is_ascii_hexdigit() || c == b'-');
        let is_identifier = word.contains(|c: char| c.is_ascii_digit())
            && (is_hexadecimal || word.bytes().all(|c| c.is_ascii_digit()));
        [if is_identifier { "*" } else { word }, &part[word.len()..]]
    });
    Cow::Owned(parts.collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identifiers_are_replaced_and_versions_are_not() {
        let table = [
            ("GET /api/v1/users/4711/cart", "GET /api/v1/users/*/cart"),
            ("/o/5b8efff7-9803-8103-d269-b633813fc60c", "/o/*"),
            ("GET /größe?page=2", "GET /größe?page=*"),
            ("s3.PutObject", "s3.PutObject"),
            ("decade-face 7", "decade-face *"),
        ];
        for (name, expected) in table {
            assert_eq!(without_identifiers(name), expected);
        }
    }
}
