//! The text of the tour. No line is wider than 100 columns.

use super::protocols::{MainProperty, Protocol};
use quorate_check::{Engine, Run, conclusion, grouped};
use quorate_commands::Failure;
use quorate_model::note::Note;
use quorate_model::{Trace, Verdict, What};

/// The commands with which the tour ends.
pub(super) const NEXT: &str = "
Next:  cargo run -p four-protocols -- explore raft    step through Raft in a browser
       cargo run -p inventory -- failover             run Raft in three processes, kill the leader
       cargo run --release -p four-protocols          the full check, with larger bounds (minutes)
";

/// The fields of a node whose changes explain the counterexample.
const SHOWN_FIELDS: [&str; 2] = ["role: ", "voted_for: "];

/// The introduction, and the head of the table.
pub(super) fn header() -> String {
    let introduction = "\
Model-checking the code that runs in production, in every order of events that the bounds allow.
Safety also allows any message to be lost. Liveness has only the faults in the table, and assumes
fair scheduling and no premature timeouts.";
    let head = line(
        "",
        "states in Quorate's model",
        "in stateright's ActorModel",
    );
    format!("{introduction}\n\n{head}")
}

fn line(property: &str, own: &str, actors: &str) -> String {
    format!("{property:<46}{own:>25}  {actors:>26}\n")
}

/// The protocol's title, and a line for each main property. `own` and `actors` are the runs of the two models.
///
/// # Errors
///
/// If a model has no verdict that a main property holds.
pub(super) fn rows(protocol: &Protocol, own: &[Run], actors: &[Run]) -> Result<String, Failure> {
    let mut text = format!("{}\n", protocol.title);
    let properties = [
        (Engine::Safety, &protocol.safety),
        (Engine::Liveness, &protocol.liveness),
    ];
    for (engine, MainProperty { label, name }) in properties {
        let cell = |runs: &[Run]| {
            let mut runs = runs.iter().filter(|run| run.engine == engine);
            let run = runs.find(|run| holds(run, name));
            run.map(extent).ok_or_else(|| {
                let protocol = protocol.name;
                Failure::Fault(format!("no search of {protocol} shows that `{name}` holds"))
            })
        };
        let property = format!("  ok  {:<8}  {label}", engine.text());
        text += &line(&property, &cell(own)?, &cell(actors)?);
    }
    Ok(text)
}

fn holds(run: &Run, property: &str) -> bool {
    let finding = run.finding(property);
    finding.is_some_and(|finding| finding.verdict == Verdict::Holds)
}

/// The nodes and faults of a search, and the number of its states.
fn extent(run: &Run) -> String {
    let limit = |name: &str| {
        let bound = run.within.iter().find(|bound| bound.name == name);
        bound.map_or(0, |bound| bound.limit)
    };
    let mut notes = run.assumed.iter().map(|text| Note::read(text));
    let losses = notes.find_map(|note| note.losses_max()).unwrap_or(0);
    let mut bounds = format!("{} nodes", limit("nodes"));
    for (count, fault) in [(limit("crashes"), "crash"), (losses.into(), "loss")] {
        match count {
            0 => {}
            1 => bounds += &format!(", 1 {fault}"),
            _ => bounds += &format!(", {count} {fault}es"),
        }
    }
    let states = grouped(run.count(run.engine.unit()).unwrap_or(0));
    format!("{bounds:<17}{states:>7}")
}

/// The verdict on all properties, including those that the table does not name.
pub(super) fn verdict(runs: &[Run]) -> String {
    format!(
        "\n{}\nThese bounds are small, so that the tour takes seconds. `tour -v` lists all bounds and properties.\n",
        conclusion(runs)
    )
}

/// The steps to two leaders, one in each line.
pub(super) fn counterexample(trace: &Trace) -> String {
    let mut text = "\nWhat a bug looks like: a simplified Raft that does not save its vote elects two leaders in a term.\n"
        .to_owned();
    // No write is lost in this trace, so its syncs explain nothing.
    let steps = trace.steps.iter().filter(|step| step.what != What::Sync);
    for (number, step) in (1..).zip(steps) {
        let fields = step.now.iter().flat_map(|now| now.split(", "));
        let is_shown = |field: &&str| SHOWN_FIELDS.iter().any(|name| field.starts_with(name));
        let changes = Vec::from_iter(fields.filter(is_shown).filter(|field| field.contains('→')));
        let mut line = format!("{number:>4}. {:<36}", step.headline());
        if !changes.is_empty() {
            line += &format!("{}  {}", step.node, changes.join(", "));
        }
        text += line.trim_end();
        text.push('\n');
    }
    text
}
