//! Decides a level by combining the graph and the search.

use std::fmt;

use crate::budget::{Budget, Exhausted};
use crate::encoded::Encoded;
use crate::graph::{Ambiguity, Analysis, Anomaly, Graph, analyse};
use crate::minimise::minimise;
use crate::search::has_legal_order;
use crate::transaction::{Transaction, independent, sessions, transactions};
use crate::{History, Level, Limit, Limits, Value, Violation};

/// The result of a check.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Verdict {
    /// The history satisfies the level.
    Holds,
    /// The history violates the level.
    Violated(Box<Violation>),
    /// The check reached a limit. The history may or may not satisfy the level.
    Undecided(Limit),
}

impl Verdict {
    /// Returns whether the level is known to hold.
    pub fn holds(&self) -> bool {
        matches!(self, Verdict::Holds)
    }

    /// Returns whether the level is known to be violated.
    pub fn is_violated(&self) -> bool {
        self.violation().is_some()
    }

    /// Returns the violation, if one was found.
    pub fn violation(&self) -> Option<&Violation> {
        match self {
            Verdict::Violated(violation) => Some(violation),
            _ => None,
        }
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Holds => f.write_str("holds"),
            Verdict::Violated(violation) => violation.fmt(f),
            Verdict::Undecided(limit) => write!(f, "undecided: {limit}"),
        }
    }
}

/// Why a level cannot be checked on a history. Each `operation` is an index into [`History::operations`].
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
#[expect(missing_docs, reason = "the fields are described by the messages")]
pub enum CheckError {
    /// Linearizability needs times.
    #[error("linearizability needs the start and end of every operation, but {} has none", place(*.operation, *.line))]
    MissingTime {
        operation: usize,
        line: Option<usize>,
    },
    /// An operation's times are reversed.
    #[error("{} ends before it starts", place(*.operation, *.line))]
    EndsBeforeStart {
        operation: usize,
        line: Option<usize>,
    },
    /// The source of a read is not unique.
    #[error(
        "{} reads {} = {value}, which several writes can explain; this level needs a distinct value for each write to a key",
        place(*.operation, *.line), .key.to_name()
    )]
    AmbiguousRead {
        operation: usize,
        line: Option<usize>,
        key: Value,
        value: Value,
    },
    /// A [`Step::Mismatch`](crate::Step::Mismatch) does not identify the write that it saw.
    #[error(
        "{} is a refused compare-and-set of {}; this level needs the value that it found, recorded as a read",
        place(*.operation, *.line), .key.to_name()
    )]
    UnknownValue {
        operation: usize,
        line: Option<usize>,
        key: Value,
    },
    /// The order of a key's versions cannot be derived.
    #[error("the key {} is both written and appended to; this level needs one or the other", .key.to_name())]
    WrittenAndAppended { key: Value },
}

fn place(operation: usize, line: Option<usize>) -> String {
    match line {
        Some(line) => format!("the operation at line {line}"),
        None => format!("operation {operation}"),
    }
}

/// Checks `history` against `level` within the default [`Limits`].
///
/// # Errors
///
/// See [`check_within`].
pub fn check(history: &History, level: Level) -> Result<Verdict, CheckError> {
    check_within(history, level, &Limits::default())
}

/// Checks `history` against `level`, and minimises a violation.
///
/// # Errors
///
/// Fails if the history lacks information that the level needs. Linearizability needs times. The levels below
/// sequential consistency need to know which write each read saw, unless the other reads already violate the level or
/// the history is sequentially consistent.
pub fn check_within(
    history: &History,
    level: Level,
    limits: &Limits,
) -> Result<Verdict, CheckError> {
    for (operation, it) in history.operations.iter().enumerate() {
        if it.start.zip(it.end).is_some_and(|(start, end)| end < start) {
            return Err(CheckError::EndsBeforeStart {
                operation,
                line: it.line,
            });
        }
        if level == Level::Linearizable && !it.is_timed() {
            return Err(CheckError::MissingTime {
                operation,
                line: it.line,
            });
        }
    }
    let mut budget = Budget::new(limits);
    let encoded = Encoded::new(history);
    match decide(&encoded, level, u64::MAX, &mut budget) {
        Ok(Decision::Holds) => Ok(Verdict::Holds),
        Ok(Decision::Violated(evidence)) => {
            let (small, is_minimal) = minimise(encoded, evidence, level, &mut budget);
            let violation = Violation::new(history, &small, level, is_minimal);
            Ok(Verdict::Violated(Box::new(violation)))
        }
        Ok(Decision::Ambiguous(ambiguity)) => {
            match decide(&encoded, Level::Sequential, FALLBACK_WORK, &mut budget) {
                Ok(Decision::Holds) => Ok(Verdict::Holds),
                Err(Exhausted::Limit(limit)) => Ok(Verdict::Undecided(limit)),
                _ => Err(ambiguity_error(history, &encoded, ambiguity)),
            }
        }
        Err(Exhausted::Limit(limit)) => Ok(Verdict::Undecided(limit)),
        // Work without a bound can only end by time.
        Err(Exhausted::Share) => Ok(Verdict::Undecided(Limit::Time)),
    }
}

/// The work for proving a stronger level in place of the requested one. It takes about a second.
const FALLBACK_WORK: u64 = 50_000_000;

fn ambiguity_error(history: &History, encoded: &Encoded, ambiguity: Ambiguity) -> CheckError {
    let (transactions, names) = (transactions(encoded), &encoded.names);
    let locate = |reader: usize| {
        let operation = encoded.entries[transactions[reader].entry].origin;
        (operation, history.operations[operation].line)
    };
    let name = |key: usize| names.keys[key].name.clone();
    match ambiguity {
        Ambiguity::Duplicate { reader, read } => {
            let ((operation, line), read) = (locate(reader), &transactions[reader].reads[read]);
            let (key, value) = (name(read.key), names.value(read.key, &read.tokens));
            CheckError::AmbiguousRead {
                operation,
                line,
                key,
                value,
            }
        }
        Ambiguity::Mismatch { reader, key } => {
            let (operation, line) = locate(reader);
            CheckError::UnknownValue {
                operation,
                line,
                key: name(key),
            }
        }
        Ambiguity::Mixed(key) => CheckError::WrittenAndAppended { key: name(key) },
    }
}

/// Independent transactions that violate a level, with the proof if the graph gave one.
pub(crate) struct Evidence {
    pub(crate) transactions: Vec<Transaction>,
    pub(crate) anomaly: Option<Anomaly>,
}

pub(crate) enum Decision {
    Holds,
    Violated(Evidence),
    /// The unambiguous reads satisfy the level. The ambiguity refers to [`transactions`] of the history.
    Ambiguous(Ambiguity),
}

/// Decides `level` in attempts of at most `work_max` units each.
pub(crate) fn decide(
    history: &Encoded,
    level: Level,
    work_max: u64,
    budget: &mut Budget,
) -> Result<Decision, Exhausted> {
    let transactions = transactions(history);
    if !level.needs_legal_order() {
        budget.grant(work_max);
        return Ok(
            match analyse(&transactions, &history.names, level, budget)? {
                Analysis::Violated(anomaly) => Decision::Violated(Evidence {
                    transactions,
                    anomaly: Some(anomaly),
                }),
                Analysis::Acyclic(_, None) => Decision::Holds,
                Analysis::Acyclic(_, Some(ambiguity)) => Decision::Ambiguous(ambiguity),
            },
        );
    }
    // Linearizability is much easier to show, because real time leaves few orders and keys are independent.
    if level == Level::Sequential && history.is_timed && sessions_follow_real_time(&transactions) {
        let work = work_max.min(first_share(&transactions) * 16);
        if let Ok(Decision::Holds) = decide(history, Level::Linearizable, work, budget) {
            return Ok(Decision::Holds);
        }
    }
    let groups = independent(transactions, level == Level::Sequential).into_iter();
    let mut open: Vec<Group> = groups.map(|it| Group::new(it, level)).collect();
    let mut abandoned = None;
    // The groups take turns with growing shares, so that a hard one does not hide a violation in another.
    while !open.is_empty() {
        for mut group in std::mem::take(&mut open) {
            group.share = group.share.min(work_max);
            match group.attempt(history, level, budget) {
                Ok(true) => {}
                Ok(false) => {
                    return Ok(Decision::Violated(Evidence {
                        transactions: group.transactions,
                        anomaly: group.anomaly,
                    }));
                }
                Err(Exhausted::Share) if group.share < work_max => {
                    group.share = group.share.saturating_mul(4);
                    open.push(group);
                }
                Err(time @ Exhausted::Limit(Limit::Time)) => return Err(time),
                Err(other) => abandoned = Some(other),
            }
        }
    }
    abandoned.map_or(Ok(Decision::Holds), Err)
}

fn sessions_follow_real_time(transactions: &[Transaction]) -> bool {
    sessions(transactions)
        .iter()
        .flat_map(|it| it.windows(2))
        .all(|pair| {
            let (earlier, later) = (&transactions[pair[0]], &transactions[pair[1]]);
            !earlier.is_committed || earlier.end < later.start
        })
}

/// Returns enough work for a search that seldom backtracks.
fn first_share(transactions: &[Transaction]) -> u64 {
    10_000 + 200 * transactions.len() as u64
}

/// Transactions whose legal order is independent of all others.
struct Group {
    transactions: Vec<Transaction>,
    graph: Graph,
    is_analysed: bool,
    anomaly: Option<Anomaly>,
    share: u64,
}

impl Group {
    fn new(transactions: Vec<Transaction>, level: Level) -> Self {
        Group {
            graph: Graph::new(&transactions, level),
            is_analysed: false,
            anomaly: None,
            share: first_share(&transactions),
            transactions,
        }
    }

    /// Searches for a legal order. If that is hard, derives further edges, which refute the level or guide the search.
    fn attempt(
        &mut self,
        history: &Encoded,
        level: Level,
        budget: &mut Budget,
    ) -> Result<bool, Exhausted> {
        budget.grant(self.share);
        let found = has_legal_order(&self.transactions, &history.names, &self.graph, budget);
        if found.is_ok() || self.is_analysed {
            return found;
        }
        budget.grant(self.share.saturating_mul(4));
        match analyse(&self.transactions, &history.names, level, budget) {
            Ok(Analysis::Violated(anomaly)) => {
                self.anomaly = Some(anomaly);
                return Ok(false);
            }
            Ok(Analysis::Acyclic(graph, _)) => self.graph = graph,
            Err(Exhausted::Limit(Limit::Memory)) => {}
            Err(other) => return Err(other),
        }
        self.is_analysed = true;
        budget.grant(self.share);
        has_legal_order(&self.transactions, &history.names, &self.graph, budget)
    }
}
