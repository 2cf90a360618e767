//! The edges of read committed, read atomic and the session guarantees.
//!
//! Each level makes some writes visible to a read. Every visible write to the key must precede the write that the read
//! returned.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::sources::Source;
use super::{Graph, Reason, Sources};
use crate::Level;
use crate::budget::{Budget, Exhausted};
use crate::encoded::Key;
use crate::transaction::{Transaction, sessions};

pub(super) fn add_edges(
    graph: &mut Graph,
    transactions: &[Transaction],
    sources: &Sources,
    level: Level,
    budget: &mut Budget,
) -> Result<(), Exhausted> {
    let mut rules = Rules {
        graph,
        transactions,
        sources,
        budget,
    };
    let sessions = sessions(transactions);
    match level {
        Level::ReadCommitted => {
            (0..transactions.len()).try_for_each(|it| rules.earlier_reads(&[it]))
        }
        Level::MonotonicReads => sessions.iter().try_for_each(|it| rules.earlier_reads(it)),
        Level::ReadYourWrites => sessions.iter().try_for_each(|it| rules.own_writes(it)),
        Level::ReadAtomic => {
            sessions.iter().try_for_each(|it| rules.own_writes(it))?;
            (0..transactions.len()).try_for_each(|it| rules.all_reads(it))
        }
        _ => {
            let dependencies = Dependencies::new(level, &sessions, transactions, sources);
            sessions
                .iter()
                .try_for_each(|it| rules.dependencies(it, &dependencies))
        }
    }
}

struct Rules<'a> {
    graph: &'a mut Graph,
    transactions: &'a [Transaction],
    sources: &'a Sources,
    budget: &'a mut Budget,
}

impl<'a> Rules<'a> {
    /// Makes the last write of the session to each key visible. The session's order covers the earlier ones.
    fn own_writes(&mut self, session: &[usize]) -> Result<(), Exhausted> {
        let mut last: HashMap<Key, usize> = HashMap::new();
        for &reader in session {
            for source in &self.sources.reads[reader] {
                if let Some(&own) = last.get(&source.key) {
                    self.order(own, reader, source);
                }
            }
            let transaction = &self.transactions[reader];
            if transaction.is_committed {
                last.extend(
                    transaction
                        .effects
                        .iter()
                        .map(|effect| (effect.key, reader)),
                );
            }
        }
        self.graph.charge(session.len(), self.budget)
    }

    /// Makes the transactions that `readers` have read from visible to their later reads.
    fn earlier_reads(&mut self, readers: &[usize]) -> Result<(), Exhausted> {
        let mut view = self.view(readers);
        for &reader in readers {
            for source in &self.sources.reads[reader] {
                self.read(&mut view, reader, source)?;
                if self.transactions[reader].is_committed {
                    source.writers.iter().for_each(|&writer| view.show(writer));
                }
            }
        }
        Ok(())
    }

    /// Makes the transactions that `reader` reads from visible to all its reads.
    fn all_reads(&mut self, reader: usize) -> Result<(), Exhausted> {
        let (mut view, reads) = (self.view(&[reader]), &self.sources.reads[reader]);
        reads
            .iter()
            .flat_map(|it| &it.writers)
            .for_each(|&writer| view.show(writer));
        reads
            .iter()
            .try_for_each(|source| self.read(&mut view, reader, source))
    }

    /// Makes the dependencies of each write that the session has read visible to its later reads.
    fn dependencies(&mut self, session: &[usize], all: &Dependencies) -> Result<(), Exhausted> {
        let mut view = self.view(session);
        // For each writing session, how many of its dependencies are visible.
        let mut shown: HashMap<usize, usize> = HashMap::new();
        // For each key and writing session, the latest write that this session has read from.
        let mut latest: HashMap<Key, BTreeMap<usize, usize>> = HashMap::new();
        let mut observed = HashSet::from([self.sources.initial]);
        for &reader in session {
            for source in &self.sources.reads[reader] {
                self.read(&mut view, reader, source)?;
                for (&session, &writer) in latest.get(&source.key).into_iter().flatten() {
                    if all
                        .since
                        .get(&(session, source.writer()))
                        .is_some_and(|&since| since <= writer)
                    {
                        self.order(writer, reader, source);
                    }
                }
                if !self.transactions[reader].is_committed {
                    continue;
                }
                for &writer in source.writers.iter().filter(|&&it| observed.insert(it)) {
                    let session = self.transactions[writer].session;
                    for key in view.keys_written_by(writer) {
                        let latest = latest.entry(key).or_default().entry(session).or_default();
                        *latest = writer.max(*latest);
                    }
                    let shown = shown.entry(session).or_default();
                    let new = all.by_session[&session][*shown..].iter();
                    for &(_, dependency) in new.take_while(|&&(since, _)| since <= writer) {
                        view.show(dependency);
                        *shown += 1;
                    }
                }
            }
        }
        Ok(())
    }

    fn view(&self, readers: &[usize]) -> View<'a> {
        let reads = readers
            .iter()
            .flat_map(|&reader| &self.sources.reads[reader]);
        View {
            transactions: self.transactions,
            keys: reads
                .map(|source| (source.key, Visible::default()))
                .collect(),
            shown: HashSet::new(),
            work: 0,
        }
    }

    /// Orders the visible writes before the one that `source` returned.
    fn read(
        &mut self,
        view: &mut View<'_>,
        reader: usize,
        source: &Source,
    ) -> Result<(), Exhausted> {
        let (returned, visible) = (source.writer(), view.keys.entry(source.key).or_default());
        let count = visible.writers.len();
        let from = visible
            .ordered
            .insert(returned, count)
            .unwrap_or(0)
            .max(visible.superseded);
        for &writer in &visible.writers[from..] {
            self.order(writer, reader, source);
        }
        if view.shown.contains(&returned) {
            visible.superseded = count;
            visible.writers.push(returned);
        }
        let work = 1 + count - from + std::mem::take(&mut view.work);
        self.graph.charge(work, self.budget)
    }

    fn order(&mut self, visible: usize, reader: usize, source: &Source) {
        if visible != source.writer() {
            self.graph.add(
                visible,
                source.writer(),
                Reason::Visible {
                    key: source.key,
                    reader,
                },
            );
        }
    }
}

/// The writes that the writes of each session depend on: the session's earlier writes for monotonic writes, and the
/// writes that it has read for writes-follow-reads.
#[derive(Default)]
struct Dependencies {
    /// Pairs of the first transaction that has the dependency, and the dependency. They are sorted.
    by_session: HashMap<usize, Vec<(usize, usize)>>,
    /// The same, by session and dependency.
    since: HashMap<(usize, usize), usize>,
}

impl Dependencies {
    fn new(
        level: Level,
        sessions: &[Vec<usize>],
        transactions: &[Transaction],
        sources: &Sources,
    ) -> Self {
        let mut all = Dependencies::default();
        for &index in sessions.iter().flatten() {
            let session = transactions[index].session;
            let list = all.by_session.entry(session).or_default();
            let mut add = |since, dependency| {
                all.since.entry((session, dependency)).or_insert_with(|| {
                    list.push((since, dependency));
                    since
                });
            };
            match level {
                _ if !transactions[index].is_committed => {}
                Level::MonotonicWrites => add(index + 1, index),
                _ => {
                    let writers = sources.reads[index].iter().flat_map(|it| &it.writers);
                    writers
                        .filter(|&&it| it != sources.initial)
                        .for_each(|&writer| add(index, writer));
                }
            }
        }
        all
    }
}

/// The writes that are visible to a transaction or session, for the keys that it reads.
struct View<'a> {
    transactions: &'a [Transaction],
    keys: HashMap<Key, Visible>,
    shown: HashSet<usize>,
    /// Work that has not been charged yet.
    work: usize,
}

/// The visible writers of one key. The two counts avoid edges that other edges imply.
#[derive(Default)]
struct Visible {
    writers: Vec<usize>,
    /// The first so many writers precede a later element of `writers`.
    superseded: usize,
    /// For each write that was read, the first so many writers precede it.
    ordered: HashMap<usize, usize>,
}

impl View<'_> {
    fn show(&mut self, writer: usize) {
        // The initial state precedes every write anyway.
        if writer == self.transactions.len() || !self.shown.insert(writer) {
            return;
        }
        for key in self.keys_written_by(writer) {
            let visible = self.keys.entry(key).or_default();
            let ordered = visible.ordered.get(&writer).copied().unwrap_or(0);
            visible.superseded = visible.superseded.max(ordered);
            visible.writers.push(writer);
        }
    }

    /// Iterates over the smaller of the two sets, because one transaction may initialise every key.
    fn keys_written_by(&mut self, writer: usize) -> Vec<Key> {
        let writer = &self.transactions[writer];
        self.work += 1 + writer.effects.len().min(self.keys.len());
        if writer.effects.len() <= self.keys.len() {
            let keys = writer.effects.iter().map(|effect| effect.key);
            keys.filter(|key| self.keys.contains_key(key)).collect()
        } else {
            self.keys
                .keys()
                .copied()
                .filter(|&key| writer.writes(key))
                .collect()
        }
    }
}
