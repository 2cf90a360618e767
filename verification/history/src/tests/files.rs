//! Writes random histories in every format and dialect, and compares the verdicts on the files with the definitions.

use rand::rngs::SmallRng;
use rand::seq::{IndexedRandom, SliceRandom};
use rand::{Rng, SeedableRng};

use super::{STORES, cases, definitions, history};
use crate::plan::{Finding, Plan, Request};
use crate::{
    EmptyReads, Format, History, Keys, Level, Operation, Order, Outcome, Parsed, ReadOptions, Step,
    Value,
};

/// How Jepsen's events name their keys.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Workload {
    Register,
    /// A single register whose values are pairs.
    Versions,
    KeyField,
    Independent,
    /// `[KEY EXPECTED NEW]` for a compare-and-set, and nil for the invocation of a read.
    Flat,
    Transactions,
}

/// A history, the text that records it, and the options that say how the text is meant.
struct File {
    history: History,
    text: String,
    options: ReadOptions,
}

/// Replaces the steps that transactions in other tools do not have.
fn plain_steps(step: &Step) -> Vec<Step> {
    match step.clone() {
        Step::Cas { key, expected, new } => {
            vec![Step::read(key.clone(), expected), Step::write(key, new)]
        }
        Step::Mismatch { key, expected } => vec![Step::read(key, expected)],
        other => vec![other],
    }
}

/// Returns the step as one of the single register, with `convert` applied to its values.
fn on_register(step: &Step, convert: impl Fn(&Value) -> Value) -> Step {
    match step {
        Step::Write { value, .. } => Step::write(0, convert(value)),
        Step::Append { value, .. } => Step::append(0, convert(value)),
        Step::Cas { expected, new, .. } => Step::cas(0, convert(expected), convert(new)),
        _ => Step::read(0, convert(step.parts().1)),
    }
}

/// Restricts a history to what the workload can express.
fn restrict(history: &mut History, workload: Workload) {
    let convert = |value: &Value| match (workload, value) {
        (Workload::Versions, Value::Int(1..)) => vec![value.clone(), "v".into()].into(),
        _ => value.clone(),
    };
    if matches!(workload, Workload::Register | Workload::Versions) {
        history
            .operations
            .retain(|it| *it.steps[0].key() == Value::Int(0));
    }
    for operation in &mut history.operations {
        let first = &operation.steps[0];
        operation.steps = match (workload, first) {
            (Workload::Transactions, _) => operation.steps.iter().flat_map(plain_steps).collect(),
            (Workload::Register | Workload::Versions, _) => vec![on_register(first, convert)],
            (_, Step::Mismatch { .. }) => plain_steps(first),
            _ => vec![first.clone()],
        };
    }
}

/// Returns the function and the value of an invocation or a completion.
fn content(operation: &Operation, workload: Workload, has_results: bool) -> (&'static str, Value) {
    let argument = |step: &Step| match step.parts() {
        ("read", ..) if !has_results => Value::Nil,
        (_, old, Some(new)) => vec![old.clone(), new.clone()].into(),
        (_, value, None) => value.clone(),
    };
    let step = &operation.steps[0];
    let (key, (name, old, new)) = (step.key().clone(), step.parts());
    let value = match (workload, new) {
        (Workload::Transactions, _) => {
            let steps = operation.steps.iter().map(|it| {
                let name = it.parts().0.replace("read", "r").replace("write", "w");
                vec![name.into(), it.key().clone(), argument(it)]
            });
            return ("txn", steps.collect::<Vec<_>>().into());
        }
        (Workload::Flat, Some(new)) => vec![key, old.clone(), new.clone()].into(),
        (Workload::Flat, None) if name == "read" && !has_results => Value::Nil,
        (Workload::Flat | Workload::Independent, _) => vec![key, argument(step)].into(),
        _ => argument(step),
    };
    (name, value)
}

fn jepsen(mut history: History, format: Format, rng: &mut SmallRng) -> File {
    use Workload::*;
    let mut workloads = vec![Register, Independent, Flat, Transactions];
    workloads.extend((format != Format::JepsenLog).then_some(KeyField));
    workloads.extend((!history.has_appends()).then_some(Versions));
    let workload = *workloads.choose(rng).unwrap();
    restrict(&mut history, workload);
    // A process has one open request at a time, and is replaced after an unknown outcome. Times become distinct.
    let mut events = Vec::new();
    let mut processes: Vec<(Value, u64)> = Vec::new();
    for (index, operation) in (0..).zip(&mut history.operations) {
        let start = 20 * operation.start.unwrap() + index;
        let answer = operation
            .end
            .filter(|_| operation.outcome != Outcome::Unknown);
        let end = answer.map_or(start + 5000, |it| 20 * it + 10 + index);
        let idle = |it: &(Value, u64)| it.0 == operation.session && it.1 < start;
        let process = processes.iter().position(idle).unwrap_or(processes.len());
        processes.resize(processes.len().max(process + 1), Default::default());
        processes[process] = (operation.session.clone(), end);
        (operation.session, operation.start, operation.end) =
            (process.into(), Some(start), Some(end));
        events.push((start, process, "invoke", operation.clone()));
        match operation.outcome {
            Outcome::Ok => events.push((end, process, "ok", operation.clone())),
            Outcome::Failed => events.push((end, process, "fail", operation.clone())),
            Outcome::Unknown if rng.random() => {
                events.push((end, process, "info", operation.clone()))
            }
            Outcome::Unknown => {}
        }
    }
    let mut orders = vec![Order::Lines, Order::Time];
    orders.extend((format != Format::JepsenLog).then_some(Order::Index));
    let order = *orders.choose(rng).unwrap();
    match order {
        Order::Lines => events.sort_by_key(|it| it.0),
        // The logs of the clients are joined.
        _ if rng.random_bool(0.7) => events.sort_by_key(|it| (std::cmp::Reverse(it.1), it.0)),
        _ => events.shuffle(rng),
    }
    let skew = *[0, 90].choose(rng).unwrap();
    let lines = events.into_iter().map(|(at, process, kind, operation)| {
        // If the order is not that of the times, the clocks of the clients may be wrong.
        let time = at
            + if order == Order::Time {
                0
            } else {
                skew * process as u64
            };
        let (function, value) = content(&operation, workload, kind == "ok");
        let mut fields = vec![
            ("process", process.into()),
            ("type", kind.into()),
            ("f", function.into()),
            ("value", value.clone()),
            ("time", time.into()),
        ];
        fields.extend((order == Order::Index).then(|| ("index", at.into())));
        fields.extend((workload == KeyField).then(|| ("key", operation.steps[0].key().clone())));
        let map = |field: &dyn Fn(&(&str, Value)) -> String| {
            format!(
                "{{{}}}\n",
                fields.iter().map(field).collect::<Vec<_>>().join(", ")
            )
        };
        match format {
            Format::JepsenJson => map(&|(name, value)| format!("\"{name}\": {value}")),
            Format::JepsenEdn => {
                map(&|(name, value)| format!(":{name} {value}")).replace("null", "nil")
            }
            _ => format!(
                "2026-01-01 10:00:00,{time:06} INFO - {process} :{kind} :{function} {value}\n"
            )
            .replace("null", "nil"),
        }
    });
    let mut text: String = lines.collect();
    let keys = match workload {
        Register | Versions | Transactions => Keys::None,
        KeyField => Keys::Field,
        Independent | Flat => Keys::Value,
    };
    let mut options = ReadOptions {
        order: Some(order),
        keys: Some(keys),
        ..ReadOptions::default()
    };
    if workload == KeyField && format == Format::JepsenJson && rng.random() {
        text = text.replace("null", "\"\"");
        options.empty_reads = Some(EmptyReads::Absent);
    }
    File {
        history,
        text,
        options,
    }
}

/// The formats without times have only reads and writes of integers, and no unknown outcomes.
fn untimed(mut history: History, format: Format) -> File {
    if format == Format::Plume {
        history.initial = 0.into();
    }
    let absent = if format == Format::Awdit {
        0.into()
    } else {
        history.initial.clone()
    };
    history.initial = absent.clone();
    let number = |value: &Value| {
        if *value == Value::Nil {
            absent.clone()
        } else {
            value.clone()
        }
    };
    let operations = &mut history.operations;
    operations.retain(|it| {
        it.outcome == Outcome::Ok || (it.outcome == Outcome::Failed && format != Format::Awdit)
    });
    operations.sort_by_key(|it| it.session.clone());
    let mut sessions = vec![Vec::new(); 3];
    for (index, operation) in operations.iter_mut().enumerate() {
        let steps = operation.steps.iter().flat_map(plain_steps);
        operation.steps = steps
            .map(|it| match it.parts() {
                ("read", value, _) => Step::read(it.key().clone(), number(value)),
                (_, Value::Nil, _) => Step::write(it.key().clone(), 1),
                _ => it,
            })
            .collect();
        let (session, is_ok) = (&operation.session, operation.outcome == Outcome::Ok);
        let steps = operation.steps.iter().map(|step| {
            let (key, (name, value, _)) = (step.key(), step.parts());
            let letter = &name[..1];
            match (format, name) {
                (Format::Awdit, _) => format!("{letter} {key} {value}\n"),
                (Format::Plume, _) if is_ok => {
                    format!("{letter}({key},{value},{session},{index})\n")
                }
                (Format::Plume, _) => format!("{letter}({key},{value},{session},-1)\n"),
                (Format::DbcopText, "read") => format!("k{key}=={value} ").replace("null", "?"),
                (Format::DbcopText, _) => format!("k{key}:={value} "),
                _ => format!(
                    r#"{{"{}{}": {{"variable": {key}, "version": {value}}}}}"#,
                    letter.to_uppercase(),
                    &name[1..]
                ),
            }
        });
        let steps: Vec<String> = steps.collect();
        sessions[session.to_string().parse::<usize>().unwrap()].push(match format {
            Format::DbcopJson => format!(
                r#"{{"events": [{}], "committed": {is_ok}}}"#,
                steps.join(",")
            ),
            Format::DbcopText => format!("[{}]{}", steps.concat(), if is_ok { "" } else { "!" }),
            _ => steps.concat(),
        });
    }
    sessions.retain(|it| !it.is_empty());
    let join = |inner, outer| {
        sessions
            .iter()
            .map(|it| it.join(inner))
            .collect::<Vec<_>>()
            .join(outer)
    };
    let text = match format {
        Format::Awdit => join("-----\n", "=====\n"),
        Format::Plume => join("", ""),
        Format::DbcopText => join(" ", "\n---\n"),
        _ => format!("[[{}]]", join(",", "],[")),
    };
    let options = ReadOptions::default();
    File {
        history,
        text,
        options,
    }
}

/// Returns whether the level holds, or `None` if the file has no verdict.
fn verdict(text: &str, options: &ReadOptions, level: Level) -> Option<bool> {
    let request = Request {
        levels: vec![level],
        options: options.clone(),
        ..Request::default()
    };
    let plan = Plan::new(Parsed::readings(text, options).ok()?, request);
    plan.run();
    match plan.findings("panicked").remove(0).1 {
        Finding::Holds => Some(true),
        Finding::Violated(_) => Some(false),
        Finding::Undecided(why) => panic!("{why}: {text}"),
        _ => None,
    }
}

/// With the options that describe a file, its verdict is right. Without them, it is right or the file has none.
fn compare(format: Format) {
    let has_times = format == Format::Json || format.is_jepsen();
    let levels = &Level::ALL[usize::from(!has_times)..];
    // With and without options: how often the result was nothing, violated and holds.
    let mut counts = [[0; 3]; 2];
    for seed in 0..cases() {
        let rng = &mut SmallRng::seed_from_u64(!seed);
        let stores = if has_times {
            &STORES[..]
        } else {
            &[STORES[0], STORES[2]]
        };
        let history = history(*stores.choose(rng).unwrap(), seed);
        let File {
            mut history,
            text,
            mut options,
        } = match format {
            Format::Json => File {
                text: history.to_json(),
                history,
                options: ReadOptions::default(),
            },
            _ if format.is_jepsen() => jepsen(history, format, rng),
            _ => untimed(history, format),
        };
        let level = match rng.random() {
            true => levels[0],
            false => *levels.choose(rng).unwrap(),
        };
        options.format = Some(format);
        options.initial = Some(history.initial.clone());
        options.ignore_nil_reads = rng.random_bool(0.1);
        if options.ignore_nil_reads {
            history.remove_nil_reads();
        }
        // The initial value is a fact about the store, which no file needs to show.
        let defaults = ReadOptions {
            initial: options.initial.clone().filter(|it| *it != Value::Nil),
            ignore_nil_reads: options.ignore_nil_reads,
            ..ReadOptions::default()
        };
        let context = format!("{level}, seed {seed}, {options:?}:\n{text}");
        // A read of a list that no step builds is refused, because it looks like the read of a set.
        if Parsed::readings(&text, &options)
            .is_err_and(|it| it.to_string().contains("returns a collection"))
        {
            continue;
        }
        let expected = definitions::holds(&history, level);
        let verdicts = [&options, &defaults].map(|it| verdict(&text, it, level));
        let has_verdict = history.has_observation() && crate::check(&history, level).is_ok();
        assert_eq!(verdicts[0], has_verdict.then_some(expected), "{context}");
        assert_ne!(verdicts[1], Some(!expected), "{context}");
        for (counts, holds) in counts.iter_mut().zip(verdicts) {
            counts[holds.map_or(0, |it| 1 + usize::from(it))] += 1;
        }
    }
    for [_, violated, holds] in counts {
        assert!(violated.min(holds) > cases() / 14, "{format}: {counts:?}");
    }
}

#[test]
fn verdicts_on_jepsen_files_agree_with_the_definitions() {
    Format::ALL
        .iter()
        .copied()
        .filter(|it| it.is_jepsen())
        .for_each(compare);
}

#[test]
fn verdicts_on_other_files_agree_with_the_definitions() {
    Format::ALL
        .iter()
        .copied()
        .filter(|it| !it.is_jepsen())
        .for_each(compare);
}
