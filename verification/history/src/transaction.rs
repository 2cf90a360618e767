//! Operations as other operations see them: what each needs from the store, and what it leaves behind.

use std::collections::{BTreeMap, HashMap};
use std::rc::Rc;

use crate::Outcome;
use crate::encoded::{Encoded, Entry, Key, Kind, Token};

/// An observation of a key's value, without the operation's own changes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Read {
    pub(crate) key: Key,
    pub(crate) tokens: Rc<[Token]>,
    /// The key held anything but `tokens`.
    pub(crate) is_negated: bool,
    /// The operation saw its own appends directly after `tokens`.
    pub(crate) precedes_own_append: bool,
}

/// The combined changes of an operation to one key.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Effect {
    pub(crate) key: Key,
    /// Whether `tokens` replace the value. Otherwise they are appended, and there is at least one.
    pub(crate) replaces: bool,
    pub(crate) tokens: Vec<Token>,
}

/// An operation that took effect or may have.
#[derive(Clone, Debug)]
pub(crate) struct Transaction {
    /// The index in [`Encoded::entries`].
    pub(crate) entry: usize,
    pub(crate) session: usize,
    /// False if the outcome is unknown.
    pub(crate) is_committed: bool,
    pub(crate) start: u64,
    pub(crate) end: u64,
    /// In program order.
    pub(crate) reads: Vec<Read>,
    /// Sorted by key.
    pub(crate) effects: Vec<Effect>,
    /// A key of which a read contradicts the operation's own earlier writes.
    pub(crate) contradiction: Option<Key>,
}

impl Transaction {
    fn new(index: usize, entry: &Entry) -> Self {
        let mut effects: BTreeMap<Key, Effect> = BTreeMap::new();
        let (mut reads, mut contradiction) = (Vec::new(), None);
        for access in &entry.accesses {
            let (key, tokens) = (access.key, &access.tokens);
            if access.kind.changes_key() {
                let effect = effects.entry(key).or_insert(Effect {
                    key,
                    replaces: false,
                    tokens: Vec::new(),
                });
                if access.kind == Kind::Write {
                    effect.replaces = true;
                    effect.tokens.clear();
                }
                effect.tokens.extend(tokens.iter());
                continue;
            }
            let is_negated = access.kind == Kind::Mismatch;
            let own = effects.get(&key);
            let outside = match own {
                None => Ok(tokens.clone()),
                Some(own) if own.replaces => Err(own.tokens[..] == tokens[..]),
                Some(own) => tokens
                    .strip_suffix(&own.tokens[..])
                    .map(Rc::from)
                    .ok_or(false),
            };
            match outside {
                Ok(tokens) => reads.push(Read {
                    key,
                    tokens,
                    is_negated,
                    precedes_own_append: own.is_some(),
                }),
                Err(is_equal) if is_equal == is_negated => {
                    contradiction = contradiction.or(Some(key))
                }
                Err(_) => {}
            }
        }
        Transaction {
            entry: index,
            session: entry.session,
            is_committed: entry.outcome == Outcome::Ok,
            start: entry.start,
            end: entry.end,
            reads,
            effects: effects.into_values().collect(),
            contradiction,
        }
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = Key> {
        let reads = self.reads.iter().map(|read| read.key);
        reads.chain(self.effects.iter().map(|effect| effect.key))
    }

    pub(crate) fn writes(&self, key: Key) -> bool {
        self.effects
            .binary_search_by_key(&key, |effect| effect.key)
            .is_ok()
    }
}

/// Returns the operations that can influence a verdict, in the order of the entries.
pub(crate) fn transactions(history: &Encoded) -> Vec<Transaction> {
    let entries = history.entries.iter().enumerate();
    entries
        .filter(|(_, entry)| entry.outcome != Outcome::Failed && !entry.accesses.is_empty())
        .map(|(index, entry)| Transaction::new(index, entry))
        .filter(|it| it.is_committed || (!it.effects.is_empty() && it.contradiction.is_none()))
        .collect()
}

/// Returns the indices of each session's transactions.
pub(crate) fn sessions(transactions: &[Transaction]) -> Vec<Vec<usize>> {
    let mut sessions: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (index, transaction) in transactions.iter().enumerate() {
        sessions.entry(transaction.session).or_default().push(index);
    }
    sessions.into_values().collect()
}

/// Splits transactions into groups that share no key and, if `by_session`, no session.
///
/// Each group can be checked alone (Horn and Kroening, "Faster linearizability checking via P-compositionality").
pub(crate) fn independent(
    transactions: Vec<Transaction>,
    by_session: bool,
) -> Vec<Vec<Transaction>> {
    fn root(parents: &mut [usize], mut index: usize) -> usize {
        while parents[index] != index {
            parents[index] = parents[parents[index]];
            index = parents[index];
        }
        index
    }
    let mut parents: Vec<usize> = (0..transactions.len()).collect();
    let (mut keys, mut sessions) = (HashMap::new(), HashMap::new());
    for (index, transaction) in transactions.iter().enumerate() {
        let session = by_session.then(|| *sessions.entry(transaction.session).or_insert(index));
        let others = transaction
            .keys()
            .map(|key| *keys.entry(key).or_insert(index));
        for other in others.chain(session) {
            let (a, b) = (root(&mut parents, index), root(&mut parents, other));
            parents[a.max(b)] = a.min(b);
        }
    }
    let mut groups: BTreeMap<usize, Vec<Transaction>> = BTreeMap::new();
    for (index, transaction) in transactions.into_iter().enumerate() {
        groups
            .entry(root(&mut parents, index))
            .or_default()
            .push(transaction);
    }
    groups.into_values().collect()
}
