//! The checks that compare a protocol's machine with its proved rules.

use quorate_check::{
    CheckError, Checks, Count, Engine, Evidence, Finding, LinkedSimulation, Run, Settings, Task,
};
use quorate_link::{Bounds, Ending, LINKED, Linked, PROPERTY, Searched};
use quorate_model::{Bound, Scope, Stop, Verdict};
use std::time::Instant;

/// The titles of the searches that every scope has.
const SMALLER: &str = "the proved rules, with 2 nodes";
const LARGE_STEPS: &str = "the proved rules, in large steps";

/// A search in large steps must reach this, or its bounds are too small to exercise a change of leader.
const SECOND_LEADER: &str = "a second leader commits after the first one has";

/// Adds the protocol's rules and the checks against them, if it has rules.
pub(super) fn add(checks: Checks, scope: Scope) -> Checks {
    let Some(linked) = LINKED.iter().find(|one| one.protocol == checks.name()) else {
        return checks;
    };
    let mut checks = checks.rules(linked.rules).linked(LinkedSimulation {
        name: linked.simulation,
        about: "the proved rules, with 2 to 7 nodes",
        property: PROPERTY,
        rules: linked.rules,
        run: linked.simulate,
    });
    let larger =
        (scope != Scope::Quick).then_some(("the proved rules, with 3 nodes", linked.bounds[1]));
    let large_steps = linked.large_steps.map(|mut bounds| {
        bounds.steps += u8::from(scope == Scope::Deep);
        (LARGE_STEPS, bounds)
    });
    let searches = [Some((SMALLER, linked.bounds[0])), larger, large_steps];
    for (title, bounds) in searches.into_iter().flatten() {
        checks = checks.task(Search {
            linked,
            title,
            bounds,
            needs_second_leader: bounds.has_large_steps,
        });
    }
    checks
}

struct Search {
    linked: &'static Linked,
    title: &'static str,
    bounds: Bounds,
    /// False once the user has set a bound, which may exclude a second leader on purpose.
    needs_second_leader: bool,
}

fn named(bounds: &mut Bounds) -> Vec<(&'static str, &mut u8)> {
    let mut named = vec![
        ("nodes", &mut bounds.nodes),
        ("requests", &mut bounds.requests),
        ("timeouts", &mut bounds.timeouts),
        ("crashes", &mut bounds.crashes),
    ];
    match bounds.has_large_steps {
        true => named.extend([
            ("changes", &mut bounds.changes),
            ("large_steps", &mut bounds.steps),
        ]),
        false => named.push(("steps", &mut bounds.steps)),
    }
    named
}

impl Search {
    /// The command that repeats this search. Its order is fixed, so it finds the same violation again.
    fn command(&self) -> String {
        let bounds = self.within().into_iter();
        let bounds = Vec::from_iter(bounds.map(|bound| format!("{}={}", bound.name, bound.limit)));
        let title = if self.bounds.has_large_steps {
            LARGE_STEPS
        } else {
            SMALLER
        };
        format!(
            "quorate-checker check {} --engine safety --configuration '{title}' --bound {}",
            self.linked.protocol,
            bounds.join(",")
        )
    }

    fn second_leader(&self, searched: &Searched) -> Option<Finding> {
        let verdict = match (searched.leaders > 1, &searched.ending) {
            (true, _) => Verdict::Found,
            (false, Ending::Complete) => Verdict::NotFound,
            (false, _) => Verdict::Undecided,
        };
        self.needs_second_leader.then(|| Finding {
            property: SECOND_LEADER.to_owned(),
            verdict,
            length: None,
            evidence: None,
        })
    }
}

impl Task for Search {
    fn engine(&self) -> Engine {
        Engine::Safety
    }

    fn part(&self) -> &str {
        self.title
    }

    fn within(&self) -> Vec<Bound> {
        let bound = |(name, limit): (&str, &mut u8)| Bound {
            name: name.to_owned(),
            limit: (*limit).into(),
        };
        Vec::from_iter(named(&mut self.bounds.clone()).into_iter().map(bound))
    }

    fn set_bound(&mut self, name: &str, limit: u64) -> bool {
        let is_possible = name != "nodes" || (2..=7).contains(&limit);
        let mut bounds = named(&mut self.bounds).into_iter();
        let is_set =
            is_possible && bounds.any(|(own, field)| own == name && Bound::assign(field, limit));
        self.needs_second_leader &= !is_set;
        is_set
    }

    fn run(self: Box<Self>, settings: &Settings) -> Result<Run, CheckError> {
        let begun = Instant::now();
        let is_late = || {
            settings
                .timeout
                .is_some_and(|limit| begun.elapsed() >= limit)
        };
        let searched =
            (self.linked.search)(&self.bounds, &|| settings.is_interrupted() || is_late());
        let second_leader = self.second_leader(&searched);
        let mut finding = Finding {
            property: PROPERTY.to_owned(),
            verdict: Verdict::Undecided,
            length: None,
            evidence: None,
        };
        let stopped = match searched.ending {
            Ending::Complete if searched.steps == 0 => {
                let reason = "the bounds allow no step of the rules".to_owned();
                finding.evidence = Some(Evidence::Text(reason));
                None
            }
            Ending::Complete => {
                finding.verdict = Verdict::Holds;
                None
            }
            Ending::Stopped if settings.is_interrupted() => Some(Stop::Interrupted),
            Ending::Stopped => Some(Stop::Time),
            Ending::Full => Some(Stop::States),
            Ending::Departure { reason, events } => {
                let lines = events.iter().zip(1..);
                let lines = lines.map(|(event, number)| format!("{number:>4}  {event}\n"));
                let lines = String::from_iter(lines);
                let text = format!("  {reason}\n{lines}  repeat: {}\n", self.command());
                finding.verdict = Verdict::Violated;
                finding.length = Some(events.len());
                finding.evidence = Some(Evidence::Text(text));
                Some(Stop::Violation)
            }
        };
        let counts = [
            ("states", searched.transitions),
            ("unique", searched.states),
        ];
        let counts = counts.map(|(name, value)| Count {
            name: name.to_owned(),
            value,
        });
        Ok(Run {
            protocol: String::new(),
            engine: Engine::Safety,
            part: self.title.to_owned(),
            within: self.within(),
            assumed: Vec::new(),
            counts: counts.into(),
            seconds: begun.elapsed().as_secs_f64(),
            peak_rss_bytes: None,
            initial_rss_bytes: None,
            stopped,
            findings: [finding].into_iter().chain(second_leader).collect(),
        })
    }
}
