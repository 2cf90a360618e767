//! Puts the proof of a violation into words.
//!
//! The proof is about a reduced history, whose lists have lost the elements that do not matter. The sentences must
//! also be true of the recorded history, so they quote recorded values, and name the elements that a list lacks.

use crate::budget::Budget;
use crate::diagram::{self, Arrow};
use crate::encoded::{Access, Encoded, Key, Kind, Shape, Token};
use crate::graph::{Analysis, Anomaly, Edge, Reason, Sources, analyse};
use crate::transaction::{Transaction, transactions};
use crate::{History, Level, Limits, Outcome, Value};

/// The work for explaining a violation. A minimised history needs far less.
const EXPLANATION_WORK: u64 = 10_000_000;

/// The length in characters at which a sentence cuts a value.
const VALUE_LENGTH_MAX: usize = 200;

/// Returns the reasons why `small`, a part of `original`, violates `level`, and the arrows of its diagram.
pub(super) fn explain(
    original: &History,
    small: &Encoded,
    level: Level,
) -> (Vec<String>, Vec<Arrow>) {
    let transactions = transactions(small);
    let mut explainer = Explainer {
        original,
        small,
        transactions: &transactions,
        level,
        arrows: Vec::new(),
    };
    explainer.add_reads_from();
    let mut budget = Budget::new(&Limits::default());
    budget.grant(EXPLANATION_WORK);
    let reasons = match analyse(&transactions, &small.names, level, &mut budget) {
        Ok(Analysis::Violated(anomaly)) => explainer.explain(anomaly),
        _ => vec![format!(
            "No order of these operations respects {} and explains every value that was read.",
            if level == Level::Linearizable {
                "real time"
            } else {
                "the order of each session"
            }
        )],
    };
    (reasons, explainer.arrows)
}

struct Explainer<'a> {
    original: &'a History,
    small: &'a Encoded,
    transactions: &'a [Transaction],
    level: Level,
    arrows: Vec<Arrow>,
}

impl Explainer<'_> {
    fn add_reads_from(&mut self) {
        let Ok(sources) = Sources::find(self.transactions, &self.small.names) else {
            return;
        };
        for (reader, reads) in sources.reads.iter().enumerate() {
            for &writer in reads.iter().flat_map(|read| &read.writers) {
                self.add_arrow(writer, reader, false);
            }
        }
    }

    fn add_arrow(&mut self, from: usize, to: usize, is_in_cycle: bool) {
        if let (Some(from), Some(to)) = (self.transactions.get(from), self.transactions.get(to)) {
            self.arrows.push(Arrow {
                from: from.entry,
                to: to.entry,
                is_in_cycle,
            });
        }
    }

    fn node(&self, node: usize) -> String {
        match self.transactions.get(node) {
            Some(transaction) => format!("#{}", transaction.entry + 1),
            None => "the initial state".to_owned(),
        }
    }

    fn key(&self, key: Key) -> String {
        self.small.names.keys[key].name.to_name()
    }

    fn is_register(&self, key: Key) -> bool {
        self.small.names.keys[key].shape == Shape::Register
    }

    /// Returns the accesses in which a node found a value of `key`.
    fn reads(&self, node: usize, key: Key) -> impl Iterator<Item = &Access> {
        let accesses = self.small.entries[self.transactions[node].entry]
            .accesses
            .iter();
        accesses.filter(move |it| it.key == key && matches!(it.kind, Kind::Read | Kind::Compare))
    }

    /// Returns a single element without the brackets of its list.
    fn elements(&self, key: Key, tokens: &[Token]) -> String {
        let text = match self.small.names.value(key, tokens) {
            Value::List(list) if list.len() == 1 => list[0].to_string(),
            value => value.to_string(),
        };
        diagram::cut(text, VALUE_LENGTH_MAX)
    }

    /// Returns the elements that `writer` adds to a list or string, if a read by `reader` lacks them.
    fn lacking(&self, reader: usize, key: Key, writer: usize) -> Option<String> {
        let effects = &self.transactions.get(writer)?.effects;
        let added = &effects.iter().find(|it| it.key == key)?.tokens[..];
        let lacks = |read: &Access| !read.tokens.windows(added.len()).any(|it| it == added);
        (!self.is_register(key) && !added.is_empty() && self.reads(reader, key).any(lacks))
            .then(|| self.elements(key, added))
    }

    fn explain(&mut self, anomaly: Anomaly) -> Vec<String> {
        vec![match anomaly {
            Anomaly::Cycle(cycle) => return self.cycle(cycle),
            Anomaly::Internal { reader, key } => {
                format!(
                    "{} reads a value of {} that contradicts its own writes.",
                    self.node(reader),
                    self.key(key)
                )
            }
            Anomaly::Diverged {
                readers: [a, b],
                key,
            } if a == b => {
                format!(
                    "{} reads {} with repeated or reordered elements.",
                    self.node(a),
                    self.key(key)
                )
            }
            Anomaly::Diverged {
                readers: [a, b],
                key,
            } => format!(
                "{} and {} read values of {} that no single order of its appends produces.",
                self.node(a),
                self.node(b),
                self.key(key)
            ),
            Anomaly::Unwritten { reader, read } => self.unwritten(reader, read),
        }]
    }

    fn unwritten(&self, reader: usize, read: usize) -> String {
        let (own, read) = (
            self.transactions[reader].entry,
            &self.transactions[reader].reads[read],
        );
        let entries = self.small.entries.iter().enumerate();
        let mut writers = entries.filter(|(_, entry)| {
            let mut writes = entry
                .accesses
                .iter()
                .filter(|it| it.kind.changes_key() && it.key == read.key);
            writes.any(|it| match it.tokens.last() {
                Some(token) => read.tokens.contains(token),
                None => read.tokens.is_empty(),
            })
        });
        let failed = writers
            .clone()
            .find(|(_, entry)| entry.outcome == Outcome::Failed);
        let is_written = |token: &&Token| {
            let mut writes = self
                .small
                .accesses()
                .filter(|(_, it)| it.kind.changes_key());
            self.small.names.keys[read.key].initial.contains(token)
                || writes.any(|(_, it)| it.tokens.contains(token))
        };
        let is_list = self.small.names.keys[read.key].shape == Shape::List;
        let invented = read.tokens.iter().find(|it| is_list && !is_written(it));
        let cause = match failed.or(writers.next_back()) {
            _ if invented.is_some() => format!(
                "no operation wrote {}",
                self.elements(read.key, invented.copied().as_slice())
            ),
            None if !self.is_register(read.key) => {
                "no sequence of changes produces it from the initial value".to_owned()
            }
            None => "no operation wrote it, and it is not the initial value".to_owned(),
            Some((index, _)) if failed.is_some() => {
                format!("#{} failed and so had no effect", index + 1)
            }
            Some((index, _)) if index == own => "it writes that value only afterwards".to_owned(),
            Some((index, _)) => format!(
                "that is not a value that #{} left behind when it committed",
                index + 1
            ),
        };
        // A transaction's own appends are not part of `read`.
        let reads = self.reads(reader, read.key);
        let matching = reads.filter(|it| it.tokens.starts_with(&read.tokens));
        let steps = &self.original.operations[self.small.entries[own].origin].steps;
        let value = matching
            .min_by_key(|it| it.tokens.len())
            .map(|it| steps[it.step].parts().1);
        let value = diagram::cut(value.unwrap_or(&Value::Nil).to_string(), VALUE_LENGTH_MAX);
        format!(
            "{} reads {} = {value}, but {cause}.",
            self.node(reader),
            self.key(read.key)
        )
    }

    fn cycle(&mut self, mut cycle: Vec<Edge>) -> Vec<String> {
        if let Some(reason) = cycle.iter().find_map(|&edge| self.missed_change(edge)) {
            return vec![reason];
        }
        // Begin at the first operation, and skip the points in time between operations.
        let first = (0..cycle.len()).min_by_key(|&index| cycle[index].from);
        cycle.rotate_left(first.unwrap_or(0));
        cycle.dedup_by(|next, edge| {
            let continues = next.from > self.transactions.len()
                || (edge.reason == Reason::Session && next.reason == Reason::Session);
            if continues {
                edge.to = next.to;
            }
            continues
        });
        let mut reasons = vec!["These requirements form a cycle:".to_owned()];
        for edge in cycle {
            let (from, to) = (self.node(edge.from), self.node(edge.to));
            reasons.push(format!("- {from} precedes {to}, {}.", self.because(edge)));
            self.add_arrow(edge.from, edge.to, true);
        }
        reasons
    }

    fn because(&self, edge: Edge) -> String {
        let to = self.node(edge.to);
        match edge.reason {
            Reason::Initial => "as it precedes every operation".to_owned(),
            Reason::Session => "because it is earlier in the same session".to_owned(),
            Reason::RealTime => format!("because it ended before {to} started"),
            Reason::ReadFrom(key) => format!("because {to} reads {} from it", self.key(key)),
            Reason::Listed { key, reader } => {
                format!(
                    "because {} reads their changes to {} in that order",
                    self.node(reader),
                    self.key(key)
                )
            }
            Reason::Unlisted(key) => {
                let mut readers = 0..self.transactions.len();
                let lacking = readers.find_map(|reader| {
                    let has_earlier = self.lacking(reader, key, edge.from).is_none();
                    Some((
                        reader,
                        self.lacking(reader, key, edge.to).filter(|_| has_earlier)?,
                    ))
                });
                let key = self.key(key);
                match lacking {
                    Some((reader, elements)) => format!(
                        "because {} reads {key} with its change, but that read lacks {elements} from {to}",
                        self.node(reader)
                    ),
                    None => {
                        format!("because {key} is read with its change but without that of {to}")
                    }
                }
            }
            Reason::Overwritten { key, source } => {
                let (name, source) = (self.key(key), self.node(source));
                match self.lacking(edge.from, key, edge.to) {
                    Some(elements) => {
                        format!("because its read of {name} lacks {elements}, which {to} adds")
                    }
                    None if self.is_register(key) => {
                        format!("because it reads {name} from {source}, which {to} overwrites")
                    }
                    None => format!("because it reads {name} without the change of {to}"),
                }
            }
            Reason::Visible { key, reader } => {
                let relation = self.visibility(edge.from, reader);
                let lacking = self.lacking(reader, key, edge.from);
                let (name, reader) = (self.key(key), self.node(reader));
                match lacking {
                    Some(elements) => format!(
                        "because {reader} reads {name} with the change of {to}, but that read lacks {elements} although {relation}"
                    ),
                    None if self.is_register(key) => format!(
                        "because both write {name}, and {reader} reads it from {to} although {relation}"
                    ),
                    None => format!(
                        "because both change {name}, and {reader} reads the change of {to} as the later one although {relation}"
                    ),
                }
            }
        }
    }

    /// Explains an edge that would put a change of a list before the initial state. No further edge is needed.
    fn missed_change(&self, edge: Edge) -> Option<String> {
        let Reason::Visible { key, reader } = edge.reason else {
            return None;
        };
        if edge.to != self.transactions.len() || self.is_register(key) {
            return None;
        }
        let elements = self.lacking(reader, key, edge.from);
        Some(format!(
            "{} reads a value of {} that lacks {} from {}, although {}.",
            self.node(reader),
            self.key(key),
            elements.as_deref().unwrap_or("the change"),
            self.node(edge.from),
            self.visibility(edge.from, reader)
        ))
    }

    /// Returns why the level makes the node `from` visible to `reader`.
    fn visibility(&self, from: usize, reader: usize) -> String {
        let (from, reader) = (self.node(from), self.node(reader));
        match self.level {
            Level::Linearizable | Level::Sequential => format!("{from} precedes {reader}"),
            Level::Causal => format!("{from} causally precedes {reader}"),
            Level::ReadAtomic => {
                format!("{reader} reads from {from} or follows it in its session")
            }
            Level::ReadCommitted => format!("{reader} has already read from {from}"),
            Level::ReadYourWrites => {
                format!("{from} is earlier in the session of {reader}")
            }
            Level::MonotonicReads => format!("its session has already read from {from}"),
            Level::MonotonicWrites => {
                format!("its session has read from {from} or a later write of that session")
            }
            Level::WritesFollowReads => {
                format!("its session has read from {from} or a write that depends on {from}")
            }
        }
    }
}
