//! The properties of a replicated log.
//!
//! They read outputs and not views, because an output waits for the disk. A view can show a decision that rests on an
//! unsynced write, which a correct node may lose in a crash.

use quorate_machine::{Machine, NodeId, Value};
use quorate_model::{Scenario, Seen, ensure};
use std::fmt::{self, Debug};

/// A node's report of all the commands that it knows to be decided. A node outputs one whenever that changes.
#[derive(Clone, PartialEq, Eq, Hash)]
pub struct Log<T> {
    decided: Vec<T>,
    leads: Option<u64>,
    may_shrink: bool,
}

impl<T> Log<T> {
    /// The decided commands in order, from the first. Leave out the entries that the protocol adds itself, such as no-ops.
    pub fn new(decided: impl IntoIterator<Item = T>) -> Self {
        Log {
            decided: decided.into_iter().collect(),
            leads: None,
            may_shrink: false,
        }
    }

    /// Adds the term, view or ballot in which the node is the leader, if it is one.
    #[must_use]
    pub fn leading(mut self, term: Option<u64>) -> Self {
        self.leads = term;
        self
    }

    /// Allows this report to be shorter than the node's earlier ones, for a core that forgets how much is decided and learns
    /// it again. The commands must still be the same.
    #[must_use]
    pub fn may_shrink(mut self) -> Self {
        self.may_shrink = true;
        self
    }

    /// The decided commands.
    pub fn decided(&self) -> &[T] {
        &self.decided
    }
}

impl<T: Debug> Debug for Log<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "decided {:?}", self.decided)?;
        match self.leads {
            Some(term) => write!(f, ", leader of term {term}"),
            None => Ok(()),
        }
    }
}

/// An output that can be a [`Log`]. Implement it for an enum if a node has other outputs too.
pub trait AsLog<T> {
    /// Returns the log, if this output is one.
    fn as_log(&self) -> Option<&Log<T>>;
}

impl<T> AsLog<T> for Log<T> {
    fn as_log(&self) -> Option<&Log<T>> {
        Some(self)
    }
}

/// Adds properties to a [`Scenario`] whose nodes output a [`Log`] of their commands.
pub trait LogProperties {
    /// Adds these properties:
    ///
    /// - A decided entry never changes or vanishes, even in a restart.
    /// - Decided logs agree: of any two that were ever reported, one is a prefix of the other.
    /// - Only proposed entries are decided.
    /// - Sometimes an entry is decided.
    ///
    /// Clients should propose distinct commands, because equal ones hide differences. This method calls
    /// [`Scenario::forget`], to remove the logs that later ones extend.
    #[must_use]
    fn replicated_log(self) -> Self;

    /// Adds the property that no two nodes ever [lead](Log::leading) the same term, and that some node does lead.
    #[must_use]
    fn one_leader_per_term(self) -> Self;
}

impl<M: Machine<Output: AsLog<M::Command>>> LogProperties for Scenario<M> {
    fn replicated_log(self) -> Self {
        self.forget(forget_extended)
            .always_because("a decided entry never changes or vanishes", |state| {
                never_change(&reports(state.clients().seen()))
            })
            .always_because("decided logs agree", |state| {
                agree(&reports(state.clients().seen()))
            })
            .always_because("only proposed entries are decided", |state| {
                let seen = state.clients().seen();
                let proposed = seen.iter().filter_map(|seen| match seen {
                    Seen::Asked { command, .. } => Some(command),
                    Seen::Told { .. } => None,
                });
                are_proposed(&reports(seen), &Vec::from_iter(proposed))
            })
            .sometimes("an entry is decided", |state| {
                let reports = reports(state.clients().seen());
                reports.iter().any(|(_, log)| !log.decided.is_empty())
            })
    }

    fn one_leader_per_term(self) -> Self {
        self.always_because("a term has at most one leader", |state| {
            have_one_leader(&reports(state.clients().seen()))
        })
        .sometimes("a node leads", |state| {
            let reports = reports(state.clients().seen());
            reports.iter().any(|(_, log)| log.leads.is_some())
        })
    }
}

/// A log with the node that has output it.
type Report<'a, T> = (NodeId, &'a Log<T>);

fn report<M: Machine<Output: AsLog<M::Command>>>(seen: &Seen<M>) -> Option<Report<'_, M::Command>> {
    match seen {
        Seen::Told { node, output } => Some((*node, output.as_log()?)),
        Seen::Asked { .. } => None,
    }
}

/// All logs of a history, oldest first.
fn reports<M: Machine<Output: AsLog<M::Command>>>(seen: &[Seen<M>]) -> Vec<Report<'_, M::Command>> {
    seen.iter().filter_map(report).collect()
}

/// Removes the previous log of the node that has just output one, unless a property could still need it. Otherwise the cost of
/// a step would grow with the square of the length of the run.
fn forget_extended<M: Machine<Output: AsLog<M::Command>>>(seen: &mut Vec<Seen<M>>) {
    let Some((node, latest)) = seen.last().and_then(report) else {
        return;
    };
    let is_own = |seen: &Seen<M>| report(seen).is_some_and(|(other, _)| other == node);
    let Some(place) = seen[..seen.len() - 1].iter().rposition(is_own) else {
        return;
    };
    let is_implied = report(&seen[place]).is_some_and(|(_, previous)| {
        latest.decided.starts_with(&previous.decided)
            && (previous.leads.is_none() || previous.leads == latest.leads)
    });
    // One sync can release several logs before any property is evaluated, so a violation must not be removed.
    if is_implied && never_change(&reports(seen)).is_ok() {
        seen.remove(place);
    }
}

fn never_change<T: Value>(reports: &[Report<'_, T>]) -> Result<(), String> {
    let mut longest: Vec<Report<'_, T>> = Vec::new();
    for &(node, log) in reports {
        let Some((_, earlier)) = longest.iter_mut().find(|(other, _)| *other == node) else {
            longest.push((node, log));
            continue;
        };
        if log.decided.starts_with(&earlier.decided) {
            *earlier = log;
        } else if !(log.may_shrink && earlier.decided.starts_with(&log.decided)) {
            let (number, was, is) = first_difference(earlier, log);
            return Err(format!(
                "{node} had decided {was} as entry {number}, and now has {is}"
            ));
        }
    }
    Ok(())
}

fn longest<'a, T>(reports: &[Report<'a, T>]) -> Option<Report<'a, T>> {
    let reports = reports.iter().copied();
    reports.max_by_key(|(_, log)| log.decided.len())
}

fn agree<T: Value>(reports: &[Report<'_, T>]) -> Result<(), String> {
    let Some((one, longest)) = longest(reports) else {
        return Ok(());
    };
    reports.iter().try_for_each(|(other, log)| {
        ensure(longest.decided.starts_with(&log.decided), || {
            let (number, this, that) = first_difference(longest, log);
            format!("{one} has decided {this} as entry {number}, and {other} has decided {that}")
        })
    })
}

/// The number of the first entry that differs, from 1, and that entry of both logs as text.
fn first_difference<T: Value>(one: &Log<T>, other: &Log<T>) -> (usize, String, String) {
    let pairs = one.decided.iter().zip(&other.decided);
    let place = pairs.take_while(|(one, other)| one == other).count();
    let text = |log: &Log<T>| match log.decided.get(place) {
        Some(entry) => format!("{entry:?}"),
        None => "nothing".to_owned(),
    };
    (place + 1, text(one), text(other))
}

fn are_proposed<T: Value>(reports: &[Report<'_, T>], proposed: &[&T]) -> Result<(), String> {
    let Some(longest) = longest(reports) else {
        return Ok(());
    };
    let is_covered = |log: &Log<T>| longest.1.decided.starts_with(&log.decided);
    let others = reports.iter().filter(|(_, log)| !is_covered(log));
    // Most commands are decided in the order of their proposals, so each search continues where the previous one ended.
    let mut ring = proposed.iter().cycle();
    for (node, log) in others.chain([&longest]) {
        for entry in &log.decided {
            let is_proposed = ring.by_ref().take(proposed.len()).any(|one| *one == entry);
            ensure(is_proposed, || {
                format!("{node} has decided {entry:?}, which no client has proposed")
            })?;
        }
    }
    Ok(())
}

fn have_one_leader<T>(reports: &[Report<'_, T>]) -> Result<(), String> {
    let mut leaders: Vec<(NodeId, u64)> = Vec::new();
    for &(node, log) in reports {
        let Some(term) = log.leads else { continue };
        match leaders.iter().find(|(_, other)| *other == term) {
            Some(&(first, _)) => ensure(first == node, || {
                format!("{first} and {node} have both led term {term}")
            })?,
            None => leaders.push((node, term)),
        }
    }
    Ok(())
}
