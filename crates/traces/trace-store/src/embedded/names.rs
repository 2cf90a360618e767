//! The names of the stored services and operations.
//!
//! All names are kept in memory, and on disk to survive a restart. A name stays until the last partition in which it
//! was used is removed.
//!
//! The table is bounded. A name that it does not take leaves a [`Gap`] in the partition of its trace, so a list is known
//! to be incomplete for as long as that trace is stored.
//!
//! ```text
//! keyspace "names"        service, zero, kind, operation → the partition, 4 bytes big-endian
//! keyspace "partition-N"  g, kind of gap, service        → nothing
//! ```

use ahash::{HashMap, HashSet};
use fjall::{Keyspace, OwnedWriteBatch};
use quorate_analysis::quota::admits;
use quorate_trace::wire::SpanKind;
use std::collections::BTreeMap;

use super::partition::Partition;
use crate::plain;
use crate::{Fragment, ServiceSummary, StoreError, Summary};

/// Names that are kept: services, operations of one of them, and operations of all. A service that puts
/// identifiers into the names of its spans must not fill the memory; what is beyond is found by a search but not
/// listed.
const SERVICES_MAX: usize = 10_000;
const OPERATIONS_MAX: usize = 2_000;
const NAMES_MAX: usize = 50_000;
/// The longest name that is listed, in bytes: with all names there are, some 60 MB.
const NAME_BYTES_MAX: usize = 512;

/// The first byte of a gap's key.
const GAP: u8 = b'g';

/// The table of names. Each `u32` in it is the last partition to which something applies, or 0 for none.
#[derive(Debug, Default)]
pub(crate) struct Names {
    services: BTreeMap<String, Service>,
    /// Operations of all services.
    count: usize,
    /// See [`Gap::TooManyServices`].
    too_many_services: u32,
    /// See [`Gap::UnfitService`].
    unfit_service: u32,
}

#[derive(Debug, Default)]
struct Service {
    /// For each operation, its last use as each kind.
    operations: HashMap<String, [u32; KINDS]>,
    /// See [`Gap::Operations`].
    gap: u32,
}

/// The reason why the table lacks a name of a stored trace.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Gap {
    /// An operation of this service was left out. The service itself is listed.
    Operations(String),
    /// A service was left out because the table was full. It may be added later, without its earlier operations.
    TooManyServices,
    /// A service was left out because its name does not [fit](fits).
    UnfitService,
}

/// The changes that one put makes to the table.
#[derive(Default)]
pub(crate) struct News {
    used: HashSet<Used>,
    /// Each gap with its partition.
    gaps: HashSet<(Gap, u32)>,
    /// Services and operations that the table does not have yet. They count towards its limits.
    added: HashMap<String, HashSet<String>>,
    added_services: usize,
    added_operations: usize,
}

/// Numbers of OTLP.
const KINDS: usize = SpanKind::Consumer as usize + 1;

/// A name that was not known, or not as used so recently.
#[derive(Debug, PartialEq, Eq, Hash)]
struct Used {
    service: String,
    operation: String,
    kind: u8,
    partition: u32,
}

impl Names {
    pub(crate) fn open(keyspace: &Keyspace, partitions: &[Partition]) -> Result<Names, StoreError> {
        let mut names = Names::default();
        for item in keyspace.iter() {
            let (key, value) = item.into_inner()?;
            let partition = value.first_chunk().map(|bytes| u32::from_be_bytes(*bytes));
            let (Some(used), Some(partition)) = (parse(&key), partition) else {
                return Err(StoreError::damaged(
                    "the name of an operation cannot be read",
                ));
            };
            names.add(Used { partition, ..used });
        }
        for partition in partitions {
            for item in partition.keyspace.prefix([GAP]) {
                names.add_gap(Gap::parse(&item.key()?), partition.number);
            }
        }
        Ok(names)
    }

    /// Adds a fragment's names that are not known yet to `news`.
    pub(crate) fn news(&self, fragment: &Fragment, partition: u32, news: &mut News) {
        let services = &fragment.summary.services;
        for summary in services {
            let operations = summary.operations.iter();
            let operations = operations.map(|(name, kind)| (name.as_str(), *kind));
            self.offer(&summary.service, operations, partition, news);
        }
        // A full summary may omit names. Unreadable spans are stored nevertheless, and scans report the damage.
        let is_full = |one: &ServiceSummary| one.operations.len() >= Summary::OPERATIONS_MAX;
        if (services.len() >= Summary::SERVICES_MAX || services.iter().any(is_full))
            && let Ok(batch) = plain::parse(fragment.spans.clone())
        {
            for span in batch.spans() {
                self.offer(span.service, [(span.name, span.kind)], partition, news);
            }
        }
    }

    /// Adds operations of one service to `news`, or a gap for those that exceed a limit.
    fn offer<'a>(
        &self,
        service: &str,
        operations: impl IntoIterator<Item = (&'a str, SpanKind)>,
        partition: u32,
        news: &mut News,
    ) {
        let known = self.services.get(service);
        if known.is_none() && !news.added.contains_key(service) {
            if !fits(service) {
                news.gaps.insert((Gap::UnfitService, partition));
                return;
            }
            if self.services.len() + news.added_services >= SERVICES_MAX {
                news.gaps.insert((Gap::TooManyServices, partition));
                return;
            }
            news.added.insert(service.to_owned(), HashSet::default());
            news.added_services += 1;
        }
        let own = known.map_or(0, |known| known.operations.len());
        for (operation, kind) in operations {
            match known.and_then(|known| known.operations.get(operation)) {
                Some(last) if last[kind as usize] >= partition => {}
                None if !news.admit(service, operation, own, self.count) => {
                    if known.is_none_or(|known| known.gap < partition) {
                        let gap = Gap::Operations(service.to_owned());
                        news.gaps.insert((gap, partition));
                    }
                }
                _ => {
                    news.used.insert(Used {
                        service: service.to_owned(),
                        operation: operation.to_owned(),
                        kind: kind as u8,
                        partition,
                    });
                }
            }
        }
    }

    /// Takes over the changes of a put that is durable.
    pub(crate) fn apply(&mut self, news: News) {
        news.used.into_iter().for_each(|used| self.add(used));
        for (gap, partition) in news.gaps {
            self.add_gap(gap, partition);
        }
    }

    fn add_gap(&mut self, gap: Gap, partition: u32) {
        let last = match gap {
            Gap::Operations(service) => &mut self.services.entry(service).or_default().gap,
            Gap::TooManyServices => &mut self.too_many_services,
            Gap::UnfitService => &mut self.unfit_service,
        };
        *last = partition.max(*last);
    }

    fn add(&mut self, used: Used) {
        let operations = &mut self.services.entry(used.service).or_default().operations;
        let before = operations.len();
        let last = operations.entry(used.operation).or_default();
        if let Some(last) = last.get_mut(used.kind as usize) {
            *last = used.partition.max(*last);
        }
        self.count += operations.len() - before;
    }

    /// Forgets the names and the gaps that were last used before partition `oldest`.
    pub(crate) fn expire(&mut self, oldest: u32, batch: &mut OwnedWriteBatch, keyspace: &Keyspace) {
        let expire = |gap: &mut u32| *gap = if *gap < oldest { 0 } else { *gap };
        expire(&mut self.too_many_services);
        expire(&mut self.unfit_service);
        self.services
            .retain(|service, Service { operations, gap }| {
                expire(gap);
                operations.retain(|operation, last| {
                    for (kind, last) in (0..).zip(last.iter_mut()) {
                        if (1..oldest).contains(last) {
                            batch.remove(keyspace, key(service, kind, operation));
                            *last = 0;
                        }
                    }
                    last.iter().any(|last| *last > 0)
                });
                !operations.is_empty() || *gap > 0
            });
        let services = self.services.values();
        self.count = services.map(|service| service.operations.len()).sum();
    }

    /// How many there are, of all services.
    pub(crate) fn len(&self) -> usize {
        self.count
    }

    pub(crate) fn services(&self) -> Vec<String> {
        self.services.keys().cloned().collect()
    }

    pub(crate) fn operations(
        &self,
        service: &str,
        kind: Option<SpanKind>,
    ) -> Vec<(String, SpanKind)> {
        let mut found = Vec::new();
        let known = self.services.get(service).into_iter();
        for (name, last) in known.flat_map(|known| &known.operations) {
            let used = (0..).zip(last).filter(|(_, last)| **last > 0);
            let kinds = used.map(|(number, _)| SpanKind::from_number(number));
            let wanted = kinds.filter(|used| kind.is_none_or(|kind| kind == *used));
            found.extend(wanted.map(|kind| (name.clone(), kind)));
        }
        found.sort();
        found
    }

    pub(crate) fn lacks_services(&self) -> bool {
        self.too_many_services > 0 || self.unfit_service > 0
    }

    pub(crate) fn lacks_operations(&self, service: &str) -> bool {
        match fits(service) {
            true => self.too_many_services > 0 || self.gap_of(service) > 0,
            false => self.unfit_service > 0,
        }
    }

    fn gap_of(&self, service: &str) -> u32 {
        self.services.get(service).map_or(0, |known| known.gap)
    }
}

/// Whether a service's name can be in the table. A zero byte would end it early in a key.
fn fits(service: &str) -> bool {
    service.len() <= NAME_BYTES_MAX && !service.contains('\0')
}

impl News {
    pub(crate) fn is_empty(&self) -> bool {
        self.used.is_empty() && self.gaps.is_empty()
    }

    /// Reserves room for an operation that the table lacks. The table has `own` operations of the service, and `total`.
    fn admit(&mut self, service: &str, operation: &str, own: usize, total: usize) -> bool {
        let added = self.added.get(service);
        if added.is_some_and(|added| added.contains(operation)) {
            return true;
        }
        let own = own + added.map_or(0, HashSet::len);
        let has_room = operation.len() <= NAME_BYTES_MAX
            && own < OPERATIONS_MAX
            && admits(own, total + self.added_operations, NAMES_MAX);
        if has_room {
            let added = self.added.entry(service.to_owned()).or_default();
            added.insert(operation.to_owned());
            self.added_operations += 1;
        }
        has_room
    }

    /// Adds the names to the batch.
    pub(crate) fn write_names(&self, batch: &mut OwnedWriteBatch, keyspace: &Keyspace) {
        for used in &self.used {
            let key = key(&used.service, used.kind, &used.operation);
            batch.insert(keyspace, key, used.partition.to_be_bytes());
        }
    }

    /// Adds the gaps of one partition to the batch.
    pub(crate) fn write_gaps(&self, batch: &mut OwnedWriteBatch, partition: &Partition) {
        for (gap, _) in self.gaps.iter().filter(|(_, of)| *of == partition.number) {
            batch.insert(&partition.keyspace, gap.key(), []);
        }
    }
}

impl Gap {
    fn key(&self) -> Vec<u8> {
        match self {
            Gap::Operations(service) => [&[GAP, b'o'], service.as_bytes()].concat(),
            Gap::TooManyServices => vec![GAP, b's'],
            Gap::UnfitService => vec![GAP, b'u'],
        }
    }

    /// An unknown kind of gap is read as the one that affects every list.
    fn parse(key: &[u8]) -> Gap {
        match key {
            [GAP, b'o', service @ ..] => Gap::Operations(String::from_utf8_lossy(service).into()),
            [GAP, b'u'] => Gap::UnfitService,
            _ => Gap::TooManyServices,
        }
    }
}

/// The longest key of the tree, less what is not text.
const KEY_BYTES_MAX: usize = 60_000;

/// Texts that are too long for a key share a key with others that begin alike.
fn key(service: &str, kind: u8, operation: &str) -> Vec<u8> {
    let service = &service.as_bytes()[..service.len().min(KEY_BYTES_MAX / 2)];
    let operation = &operation.as_bytes()[..operation.len().min(KEY_BYTES_MAX / 2)];
    [service, &[0, kind], operation].concat()
}

/// The name of this key, of no partition.
fn parse(key: &[u8]) -> Option<Used> {
    let end = key.iter().position(|byte| *byte == 0)?;
    let (service, rest) = key.split_at(end);
    let (kind, operation) = rest.get(1..)?.split_first()?;
    Some(Used {
        service: String::from_utf8_lossy(service).into_owned(),
        operation: String::from_utf8_lossy(operation).into_owned(),
        kind: *kind,
        partition: 0,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn used(service: usize, operation: usize) -> Used {
        Used {
            service: format!("service {service}"),
            operation: format!("operation {operation}"),
            kind: 0,
            partition: 1,
        }
    }

    #[test]
    fn names_are_counted_as_they_come_and_go() {
        let mut names = Names::default();
        for (service, operation) in [(1, 1), (1, 2), (1, 1), (2, 1)] {
            names.add(used(service, operation));
        }
        assert_eq!(names.len(), 3);
        let temp = tempfile::tempdir().unwrap();
        let db = fjall::Database::builder(temp.path()).open().unwrap();
        let options = fjall::KeyspaceCreateOptions::default;
        let keyspace = db.keyspace("names", options).unwrap();
        names.add(Used {
            partition: 2,
            ..used(2, 1)
        });
        names.expire(2, &mut db.batch(), &keyspace);
        assert_eq!(names.len(), 1);
        assert_eq!(names.services(), ["service 2"]);
    }

    /// Offers the pairs of services and operations in one put.
    fn put(names: &mut Names, pairs: impl Iterator<Item = (usize, usize)>) {
        let mut news = News::default();
        for (service, operation) in pairs {
            let Used {
                service, operation, ..
            } = used(service, operation);
            names.offer(&service, [(&*operation, SpanKind::Server)], 1, &mut news);
        }
        names.apply(news);
    }

    #[test]
    fn only_the_service_that_exceeds_its_limit_lacks_operations() {
        let mut names = Names::default();
        put(
            &mut names,
            (0..OPERATIONS_MAX).flat_map(|at| [(1, at), (2, at), (2, at)]),
        );
        assert!(!names.lacks_operations("service 1"));
        put(&mut names, [(1, OPERATIONS_MAX), (2, 0)].into_iter());
        assert_eq!(names.len(), 2 * OPERATIONS_MAX);
        assert!(names.lacks_operations("service 1"));
        assert!(!names.lacks_operations("service 2") && !names.lacks_services());
    }

    #[test]
    fn a_short_list_lacks_operations_when_other_services_fill_the_table() {
        let mut names = Names::default();
        let all = |service| (0..OPERATIONS_MAX).map(move |at| (service, at));
        put(&mut names, (0..30).flat_map(all));
        assert!(names.len() <= NAMES_MAX);
        assert!(names.operations("service 29", None).len() < OPERATIONS_MAX / 2);
        assert!(names.lacks_operations("service 29") && !names.lacks_operations("service 0"));
    }

    #[test]
    fn services_beyond_the_limit_leave_a_gap() {
        let mut names = Names::default();
        put(&mut names, (0..SERVICES_MAX).map(|at| (at, 0)));
        assert!(!names.lacks_services());
        put(&mut names, [(SERVICES_MAX, 0)].into_iter());
        assert_eq!(names.services().len(), SERVICES_MAX);
        assert!(names.lacks_services() && names.lacks_operations("service 10000"));
    }
}
