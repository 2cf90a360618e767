//! Finds the writes that each read saw, and the order of versions that lists reveal.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::{Anomaly, Edge, Reason};
use crate::encoded::{Key, Names, Shape, Token};
use crate::transaction::{Read, Transaction};

/// A read together with the nodes that it read from.
#[derive(Clone, Debug)]
pub(crate) struct Source {
    pub(crate) key: Key,
    /// The node that last replaced the value, followed by those that appended to it.
    pub(crate) writers: Vec<usize>,
}

impl Source {
    /// Returns the node that created the version.
    pub(crate) fn writer(&self) -> usize {
        self.writers[self.writers.len() - 1]
    }
}

/// A reason why the graph does not capture everything that a level demands.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Ambiguity {
    /// Several writes can be the source of read number `read`.
    Duplicate { reader: usize, read: usize },
    /// A refused compare-and-set does not tell which value it saw.
    Mismatch { reader: usize, key: Key },
    /// The key is both replaced and appended to, so its lists do not determine the order of its versions.
    Mixed(Key),
}

pub(crate) struct Sources {
    /// The node of the initial state.
    pub(crate) initial: usize,
    /// Whether a transaction is known to have taken effect: it committed, or such a transaction read from it.
    pub(crate) took_effect: Vec<bool>,
    /// For each transaction that took effect, its unambiguous reads in program order.
    pub(crate) reads: Vec<Vec<Source>>,
    pub(super) versions: Vec<Edge>,
    pub(crate) ambiguity: Option<Ambiguity>,
}

impl Sources {
    pub(crate) fn find(transactions: &[Transaction], names: &Names) -> Result<Self, Anomaly> {
        let writes = Writes::new(transactions, names);
        let mut sources = Sources {
            initial: transactions.len(),
            took_effect: transactions.iter().map(|it| it.is_committed).collect(),
            reads: vec![Vec::new(); transactions.len()],
            versions: Vec::new(),
            ambiguity: None,
        };
        let mut versions = Versions::default();
        let mut pending: Vec<usize> = (0..sources.initial)
            .rev()
            .filter(|&it| sources.took_effect[it])
            .collect();
        while let Some(reader) = pending.pop() {
            if let Some(key) = transactions[reader].contradiction {
                return Err(Anomaly::Internal { reader, key });
            }
            for (index, read) in transactions[reader].reads.iter().enumerate() {
                let key = read.key;
                if read.is_negated {
                    sources
                        .ambiguity
                        .get_or_insert(Ambiguity::Mismatch { reader, key });
                    continue;
                }
                let writers = match writes.explain(reader, read) {
                    Ok(writers) => writers,
                    Err(Candidates::None) => {
                        return Err(Anomaly::Unwritten {
                            reader,
                            read: index,
                        });
                    }
                    Err(Candidates::Several) => {
                        sources.ambiguity.get_or_insert(Ambiguity::Duplicate {
                            reader,
                            read: index,
                        });
                        continue;
                    }
                };
                for &writer in &writers {
                    if writer != sources.initial
                        && !std::mem::replace(&mut sources.took_effect[writer], true)
                    {
                        pending.push(writer);
                    }
                }
                let own = read.precedes_own_append.then_some(reader);
                for (&from, to) in writers.iter().zip(writers[1..].iter().copied().chain(own)) {
                    versions.link(key, from, to, reader)?;
                }
                sources.reads[reader].push(Source { key, writers });
            }
        }
        sources.add_unlisted(transactions, &mut versions);
        sources.versions = versions.edges;
        Ok(sources)
    }

    /// Orders the appends that no list shows after those that some list shows.
    fn add_unlisted(&mut self, transactions: &[Transaction], versions: &mut Versions) {
        let mut appenders: BTreeMap<Key, Vec<usize>> = BTreeMap::new();
        let mut replaced = HashSet::new();
        for (index, transaction) in transactions.iter().enumerate() {
            for effect in transaction
                .effects
                .iter()
                .filter(|_| self.took_effect[index])
            {
                match effect.replaces {
                    true => _ = replaced.insert(effect.key),
                    false => appenders.entry(effect.key).or_default().push(index),
                }
            }
        }
        for (key, appenders) in appenders {
            if replaced.contains(&key) {
                self.ambiguity.get_or_insert(Ambiguity::Mixed(key));
                continue;
            }
            let (mut listed, mut from) = (HashSet::new(), self.initial);
            while let Some(&(next, _)) = versions.next.get(&(key, from)) {
                if !listed.insert(next) {
                    break;
                }
                from = next;
            }
            for to in appenders.into_iter().filter(|it| !listed.contains(it)) {
                versions.edges.push(Edge {
                    from,
                    to,
                    reason: Reason::Unlisted(key),
                });
            }
        }
    }
}

/// The neighbours of each write in its key's order of versions, with the reader that saw them.
#[derive(Default)]
struct Versions {
    next: HashMap<(Key, usize), (usize, usize)>,
    previous: HashMap<(Key, usize), (usize, usize)>,
    edges: Vec<Edge>,
}

impl Versions {
    fn link(&mut self, key: Key, from: usize, to: usize, reader: usize) -> Result<(), Anomaly> {
        let conflict = match self.next.get(&(key, from)) {
            Some(&(known, _)) if known == to => return Ok(()),
            other => other.or(self.previous.get(&(key, to))),
        };
        if let Some(&(_, other)) = conflict {
            return Err(Anomaly::Diverged {
                readers: [other, reader],
                key,
            });
        }
        self.next.insert((key, from), (to, reader));
        self.previous.insert((key, to), (from, reader));
        self.edges.push(Edge {
            from,
            to,
            reason: Reason::Listed { key, reader },
        });
        Ok(())
    }
}

/// A number of possible sources other than one.
enum Candidates {
    None,
    Several,
}

#[derive(Clone, Copy)]
struct Write<'a> {
    node: usize,
    replaces: bool,
    tokens: &'a [Token],
}

/// All effects, by key and first token.
struct Writes<'a> {
    by_start: HashMap<(Key, Option<Token>), Vec<Write<'a>>>,
    names: &'a Names,
}

impl<'a> Writes<'a> {
    fn new(transactions: &'a [Transaction], names: &'a Names) -> Self {
        let mut by_start: HashMap<_, Vec<_>> = HashMap::new();
        let mut add = |key, node, replaces, tokens: &'a [Token]| {
            let writes = by_start.entry((key, tokens.first().copied())).or_default();
            writes.push(Write {
                node,
                replaces,
                tokens,
            });
        };
        let mut keys = HashSet::new();
        for (node, transaction) in transactions.iter().enumerate() {
            for key in transaction.keys().filter(|&key| keys.insert(key)) {
                add(key, transactions.len(), true, &names.keys[key].initial);
            }
            for effect in &transaction.effects {
                add(effect.key, node, effect.replaces, &effect.tokens);
            }
        }
        Writes { by_start, names }
    }

    /// Returns the only sequence of writes that produces the value of `read`.
    fn explain(&self, reader: usize, read: &Read) -> Result<Vec<usize>, Candidates> {
        let only = |rest: &[Token], may_replace: bool| {
            let writes = self.by_start.get(&(read.key, rest.first().copied()));
            let mut matching = writes.into_iter().flatten().filter(|write| {
                write.node != reader
                    && (may_replace || !write.replaces)
                    && rest.starts_with(write.tokens)
            });
            match (matching.next(), matching.next()) {
                (Some(write), None) => Ok(*write),
                (None, _) => Err(Candidates::None),
                _ => Err(Candidates::Several),
            }
        };
        let first = only(&read.tokens, true)?;
        let mut writers = match first.replaces {
            true => vec![first.node],
            false => vec![only(&[], true)?.node, first.node],
        };
        let mut rest = &read.tokens[first.tokens.len()..];
        debug_assert!(rest.is_empty() || self.names.keys[read.key].shape != Shape::Register);
        while !rest.is_empty() {
            let write = only(rest, false)?;
            writers.push(write.node);
            rest = &rest[write.tokens.len()..];
        }
        Ok(writers)
    }
}
