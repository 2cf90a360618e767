//! The extent of a verdict, in a line for each protocol: nodes, requests, faults and the main properties.
//!
//! Only the runs in which some property holds count. The figures are those of the safety searches if there are any,
//! because liveness searches and simulations rest on more assumptions. Each figure is the largest of some configuration.

use crate::matrix::{counted, rows};
use crate::{Engine, Run};
use quorate_model::actors::SAME_STATES;
use quorate_model::note::Note;
use quorate_model::{BACKED, Category, DAMAGE_REQUESTS, NO_FAILURE, REPAIRABLE, Verdict};
use quorate_simulator::liveness_of;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// A list names this many invariants, kinds of request or simulated faults, and counts the others.
const NAMED_MAX: usize = 3;

/// The bounds by which a model can state the number of its clients' requests.
const REQUEST_BOUNDS: [&str; 2] = ["operations", "requests"];

/// The kind of a request whose debug output begins with no name.
const UNNAMED: &str = "unnamed";

/// The properties that the checker adds to every model. They say least about a protocol, so they are named last.
const BUILT_IN: [&str; 4] = [BACKED, NO_FAILURE, REPAIRABLE, SAME_STATES];

/// A line for each protocol of which some property holds.
///
/// An example is ``covered in paxos: 1 to 3 nodes; up to 3 requests; 1 crash, lost messages; `agreement` and 8 more
/// properties``. The invariants that a model declares first are named, and its first liveness property.
pub fn covered(runs: &[Run]) -> String {
    let protocols = runs.chunk_by(|one, other| one.protocol == other.protocol);
    protocols.filter_map(line).collect()
}

fn line(runs: &[Run]) -> Option<String> {
    let of = |engine| {
        let claims = runs.iter().filter(|run| run.has_claim());
        Vec::from_iter(claims.filter(|run| run.engine == engine))
    };
    let (safety, liveness) = (of(Engine::Safety), of(Engine::Liveness));
    let simulations = of(Engine::Simulation);
    let searches = if safety.is_empty() {
        &liveness
    } else {
        &safety
    };
    let mut parts = Vec::new();
    // A plain model has no nodes, and its requests and faults are actions like any other.
    if let Some(nodes) = nodes(searches) {
        parts.extend([nodes, requests(searches), faults(searches)]);
        parts.extend(overfull(searches));
    } else if searches.is_empty() {
        parts.push(simulated(&simulations));
    }
    parts.push(properties(runs, [&safety, &liveness, &simulations])?);
    parts.extend(progress(&simulations));
    let protocol = &runs.first()?.protocol;
    Some(format!("covered in {protocol}: {}\n", parts.join("; ")))
}

fn limit(run: &Run, name: &str) -> Option<u64> {
    let bound = run.within.iter().find(|bound| bound.name == name);
    bound.map(|bound| bound.limit)
}

/// The entries of a category that occurred in any of the runs.
fn occurred(runs: &[&Run], category: Category) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for coverage in runs.iter().map(|run| run.coverage()) {
        let entries = coverage.of(category).filter(|(_, count)| *count > 0);
        names.extend(entries.map(|(name, _)| name.to_owned()));
    }
    names
}

fn nodes(searches: &[&Run]) -> Option<String> {
    let counts = searches.iter().filter_map(|run| limit(run, "nodes"));
    let (least, most) = (counts.clone().min()?, counts.max()?);
    Some(match least == most {
        true => counted(most, "nodes"),
        false => format!("{least} to {most} nodes"),
    })
}

/// The number of requests if every search has such a bound, and otherwise their kinds.
fn requests(searches: &[&Run]) -> String {
    let bound = |run: &&Run| REQUEST_BOUNDS.iter().find_map(|name| limit(run, name));
    if let Some(limits) = searches.iter().map(bound).collect::<Option<Vec<_>>>()
        && let Some(most @ 1..) = limits.iter().copied().max()
    {
        let text = format!("up to {}", counted(most, "requests"));
        return match limits.iter().filter(|limit| **limit > 0).count() {
            all if all == limits.len() => text,
            some => format!("{text} in {some} of {} searches", limits.len()),
        };
    }
    let mut kinds = occurred(searches, Category::Request);
    kinds.retain(|kind| !DAMAGE_REQUESTS.contains(&kind.as_str()));
    match (kinds.remove(UNNAMED), kinds.is_empty()) {
        (false, true) => "no external requests".to_owned(),
        (true, true) => "requests".to_owned(),
        (_, false) => format!("requests {}", shortened(kinds)),
    }
}

fn faults(searches: &[&Run]) -> String {
    let steps = occurred(searches, Category::Step);
    let crashing = searches
        .iter()
        .filter(|run| !run.has_note(&Note::NoCrashes));
    let crashes = crashing.filter_map(|run| limit(run, "crashes"));
    let crashes = match crashes.max().unwrap_or(0) {
        0 => None,
        1 => Some("1 crash".to_owned()),
        most => Some(format!("up to {most} crashes")),
    };
    // A safety search of an unordered network needs no step for a loss, because a message may never arrive.
    let omits_deliveries = |run: &&Run| {
        run.engine == Engine::Safety
            && !run.notes().any(|note| note.is_ordered())
            && !occurred(&[run], Category::Sent).is_empty()
    };
    let loses = steps.contains("loss") || searches.iter().any(omits_deliveries);
    let damages = occurred(searches, Category::Request).contains(DAMAGE_REQUESTS[0]);
    let others = [
        (loses, "lost messages"),
        (steps.contains("duplication"), "duplicates"),
        (steps.contains("lost disk"), "lost disks"),
        (damages, "damaged records"),
    ];
    let others = others.into_iter().filter(|(occurs, _)| *occurs);
    let others = others.map(|(_, name)| name.to_owned());
    match Vec::from_iter(crashes.into_iter().chain(others)) {
        all if all.is_empty() => "no faults".to_owned(),
        all => all.join(", "),
    }
}

/// The lowest bound on messages in flight that has cut off runs. Such a bound can exclude concurrent broadcasts.
fn overfull(searches: &[&Run]) -> Option<String> {
    let is_cut = |run: &&&Run| run.notes().any(|note| note == Note::OverfullCutOff);
    let cut = searches.iter().filter(is_cut);
    let least = cut
        .filter_map(|run| limit(run, "messages in flight"))
        .min()?;
    let messages = counted(least, "messages");
    Some(format!("runs cut off beyond {messages} in flight"))
}

fn simulated(simulations: &[&Run]) -> String {
    match occurred(simulations, Category::Fault) {
        faults if faults.is_empty() => "only simulated runs, without faults".to_owned(),
        faults => format!("only simulated runs, with faults {}", shortened(faults)),
    }
}

/// The liveness properties that simulated runs have tested.
fn progress(simulations: &[&Run]) -> Option<String> {
    let counters = occurred(simulations, Category::Reached);
    let names = counters.iter().filter_map(|counter| liveness_of(counter));
    let names = BTreeSet::from_iter(names.map(|name| format!("`{name}`")));
    (!names.is_empty()).then(|| {
        format!(
            "simulated progress after the last fault: {}",
            shortened(names)
        )
    })
}

fn shortened(names: BTreeSet<String>) -> String {
    let more = names.len().saturating_sub(NAMED_MAX);
    let named = Vec::from_iter(names.into_iter().take(NAMED_MAX)).join(", ");
    match more {
        0 => named,
        _ => format!("{named} and {more} more"),
    }
}

/// The properties that hold wherever they are checked; `None` if there are none.
fn properties(runs: &[Run], [safety, liveness, simulations]: [&[&Run]; 3]) -> Option<String> {
    let rows = rows(runs);
    let holds = |name: &&str| {
        let mut rows = rows.iter().filter(|row| row.property == *name);
        rows.all(|row| row.passed())
    };
    let [invariants, progress, sampled] = [safety, liveness, simulations].map(|runs| {
        let mut names = ranked(runs);
        names.retain(holds);
        names
    });
    let all = BTreeSet::from_iter([&invariants, &progress, &sampled].into_iter().flatten());
    let is_own = |name: &&&str| !BUILT_IN.contains(name);
    let main = invariants.iter().filter(is_own).take(NAMED_MAX);
    let mut main = Vec::from_iter(main.chain(progress.iter().find(is_own)));
    if main.is_empty() {
        main.extend(sampled.iter().chain(&invariants).take(NAMED_MAX));
    }
    let named = Vec::from_iter(main.iter().map(|name| format!("`{name}`"))).join(", ");
    match all.len().saturating_sub(main.len()) {
        _ if main.is_empty() => None,
        0 => Some(named),
        1 => Some(format!("{named} and 1 more property")),
        more => Some(format!("{named} and {more} more properties")),
    }
}

/// The properties that hold in these runs, in the order of the configuration that has most of them.
fn ranked<'a>(runs: &[&'a Run]) -> Vec<&'a str> {
    let holding = |run: &&'a Run| {
        let findings = run.findings.iter();
        let findings = findings.filter(|finding| finding.verdict == Verdict::Holds);
        let mut names = Vec::from_iter(findings.map(|finding| finding.property.as_str()));
        // A search lists the properties of single steps before this one, and those of states after it.
        let of_steps = names.iter().position(|name| *name == NO_FAILURE);
        names.rotate_left(of_steps.unwrap_or(0));
        names
    };
    let mut lists = Vec::from_iter(runs.iter().map(holding));
    lists.sort_by_key(|names| Reverse(names.len()));
    let (mut names, mut known) = (lists.concat(), BTreeSet::new());
    names.retain(|name| known.insert(*name));
    names
}
