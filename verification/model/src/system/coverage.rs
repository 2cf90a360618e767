//! What a search has covered: the kinds of step that occurred, and the transitions that each bound cut off.
//!
//! The *kind* of a message, timer or command is the name with which its debug output begins, which for an enum is the
//! name of the variant.
//!
//! A step that changes nothing is not counted. Reports list these causes of a cut:
//!
//! | cut off by | counts |
//! |---|---|
//! | `crashes`, `duplications` | faults that were not tried because the budget was spent |
//! | `messages in flight` | steps that overfill the network; a safety search counts each choice of losses as one step `loss` |
//! | `unsynced batches a node`, or a bound of the protocol | steps that lead to a state beyond the bound |
//! | `waiting promises before a step` | events that a node did not take while it waited for its disk |
//! | `the rule for timer X` | armed timers that `Protocol::fires` or a timing assumption held back |

mod kind;
mod tally;
mod vacuity;

pub(crate) use kind::{Shape, ShapeId, name};
pub use tally::TIMER_RULE;
pub(crate) use tally::{Counter, SavedTally, Tally, Withheld};
pub(crate) use vacuity::{Observed, Scrutiny, described};

use std::fmt;

/// A report with the coverage of its search.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Covered<R> {
    /// The report.
    pub report: R,
    /// The coverage.
    pub coverage: Coverage,
    /// Remarks on how the states were searched, such as the symmetry that was used.
    pub notes: Vec<String>,
    /// The assumptions of a safety search that the protocol has not asked for.
    #[doc(hidden)]
    pub implicit: Vec<String>,
}

/// A report without coverage.
impl<R> From<R> for Covered<R> {
    fn from(report: R) -> Self {
        Covered {
            report,
            coverage: Coverage::default(),
            notes: Vec::new(),
            implicit: Vec::new(),
        }
    }
}

/// Counts of transitions, by category and name.
///
/// A step that changes nothing, such as the delivery of a message that its receiver ignores, is not counted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Coverage(Vec<(Category, String, u64)>);

/// What an entry of a [`Coverage`] counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub enum Category {
    /// Steps, by what starts them: `request`, `delivery`, `timer`, `sync`, `crash` and so on.
    Step,
    /// Client requests, by kind of command.
    Request,
    /// Messages sent, by kind.
    Sent,
    /// Messages delivered, by kind.
    Delivered,
    /// Timers that fired, by kind.
    Timer,
    /// Transitions that were not explored, by the name of the bound.
    CutOff,
    /// Requests, deliveries and timers in runs with an earlier crash, by a name such as `timer Election`.
    AfterCrash,
    /// The same in runs with a duplicated message.
    AfterDuplication,
    /// The same in runs with a lost disk.
    AfterLostDisk,
    /// Faults that a simulation injected, by kind.
    Fault,
    /// The counters that a simulated protocol defines.
    Reached,
}

impl Category {
    /// All categories, in the order in which reports list them.
    pub const ALL: &[Category] = &[
        Category::Step,
        Category::Request,
        Category::Sent,
        Category::Delivered,
        Category::Timer,
        Category::CutOff,
        Category::AfterCrash,
        Category::AfterDuplication,
        Category::AfterLostDisk,
        Category::Fault,
        Category::Reached,
    ];

    /// The categories that combine a kind of step with a fault.
    pub const AFTER_FAULTS: &[Category] = &[
        Category::AfterCrash,
        Category::AfterDuplication,
        Category::AfterLostDisk,
    ];

    /// The category's label in reports.
    pub fn text(self) -> &'static str {
        match self {
            Category::Step => "steps",
            Category::Request => "requests",
            Category::Sent => "sent",
            Category::Delivered => "delivered",
            Category::Timer => "timers",
            Category::CutOff => "cut off by",
            Category::AfterCrash => "after a crash",
            Category::AfterDuplication => "after a duplication",
            Category::AfterLostDisk => "after a lost disk",
            Category::Fault => "faults",
            Category::Reached => "reached",
        }
    }

    /// The name under which [`Category::AFTER_FAULTS`] count a request, delivery or timer, such as `timer Election`;
    /// `None` for other categories. `value` is the kind, or the whole debug output.
    pub fn step(self, value: &str) -> Option<String> {
        let word = match self {
            Category::Request => kind::REQUEST,
            Category::Delivered => kind::MESSAGE,
            Category::Timer => kind::TIMER,
            _ => return None,
        };
        let name = name(&format_args!("{value}"));
        Some(format!("{word} {name}"))
    }
}

impl fmt::Display for Category {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.text())
    }
}

impl Coverage {
    /// Adds `count` to an entry. A count of 0 creates the entry, to show something that could have occurred.
    pub fn add(&mut self, category: Category, name: &str, count: u64) {
        let key = (category, name);
        let entries = &mut self.0;
        match entries.binary_search_by(|(category, name, _)| (*category, name.as_str()).cmp(&key)) {
            Ok(at) => entries[at].2 += count,
            Err(at) => entries.insert(at, (category, name.to_owned(), count)),
        }
    }

    /// The count of an entry; 0 if there is none.
    pub fn count(&self, category: Category, name: &str) -> u64 {
        let found = self.of(category).find(|(other, _)| *other == name);
        found.map_or(0, |(_, count)| count)
    }

    /// The names and counts of one category, sorted by name.
    pub fn of(&self, category: Category) -> impl Iterator<Item = (&str, u64)> {
        let entries = self.iter().filter(move |(other, ..)| *other == category);
        entries.map(|(_, name, count)| (name, count))
    }

    /// All entries, sorted by category and name.
    pub fn iter(&self) -> impl Iterator<Item = (Category, &str, u64)> {
        let entries = self.0.iter();
        entries.map(|(category, name, count)| (*category, name.as_str(), *count))
    }
}
