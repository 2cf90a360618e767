//! Counterexamples have only the steps that they need, and show what each step changes.

use crate::checked;
use crate::toys::*;
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::*;

fn counterexample(report: &Report) -> &Trace {
    let violated = report.violations().next().expect("a violation");
    violated.trace.as_ref().expect("a trace")
}

/// Node 1 tells four others, but the network has room for one message.
fn crowded() -> Toy<Register<false>> {
    Toy::new(5)
        .in_flight(1)
        .script(vec![(N1, 1)])
        .properties(|| {
            vec![Of::<Register<false>>::always(
                "n2 has nothing on disk",
                |state, _| machine(state, N2).is_none_or(|register| register.durable == 0),
            )]
        })
}

#[test]
fn forced_losses_are_removed_and_the_file_still_replays() {
    let options = Options {
        threads: 1,
        shorten_states_max: 0,
        ..Options::default()
    };
    let raw = check(crowded(), options).unwrap();
    assert_eq!(counterexample(&raw).steps.len(), 7);
    let short = checked(crowded());
    let trace = counterexample(&short);
    let steps = Vec::from_iter(trace.steps.iter().map(TraceStep::headline));
    assert_eq!(
        steps,
        [
            "client 1 asks n1: 1",
            "n1 disk has synced",
            "n1 → n2: 1",
            "n2 disk has synced"
        ]
    );
    for report in [&raw, &short] {
        let file = Counterexample::new("toy", "n2 has nothing on disk", counterexample(report));
        assert!(!replay(crowded(), &file).unwrap().passed());
    }
}

#[test]
fn text_and_diagram_fold_syncs_into_their_writes() {
    let report = checked(crowded());
    let trace = counterexample(&report);
    assert_eq!(trace.listed_steps(), 2);
    let text = trace.to_string();
    assert!(
        text.contains("   2. n1 → n2: 1  [sent in 1]\n        persists: 1  [synced]\n"),
        "{text}"
    );
    assert_eq!(text.matches("in flight: ").count(), 3, "{text}");
    assert!(!text.contains("   3. "), "{text}");
    assert_eq!(trace.to_svg().matches("data-step=").count(), 2);
}

#[test]
fn depth_first_detours_are_removed() {
    let options = Options {
        search: Search::Dfs,
        shorten_states_max: 1,
        ..Options::default()
    };
    let report = check(crowded().crashes(2).in_flight(4), options).unwrap();
    assert_eq!(counterexample(&report).steps.len(), 4);
}

/// Keeps a log in memory. Each command sends the same message to node 2, which appends to its log.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Log {
    log: Vec<u8>,
}

impl Machine for Log {
    type Config = ();
    type Command = bool;
    type Message = ();
    type Timer = ();
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}
    fn start((): &(), (): &(), _: &mut Effects<Self>) -> Self {
        Log { log: Vec::new() }
    }
    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(true) => fx.send(N2, ()),
            Event::Command(false) if !self.log.is_empty() => {
                self.log.clear();
                fx.output(());
            }
            Event::Receive { .. } => self.log.push(1),
            _ => {}
        }
    }
    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

fn log(script: [bool; 2]) -> Scenario<Log> {
    Scenario::new("log", 2, |_, _| ()).client_fn(move |me, node| {
        let command = *script.get(me.requests().count())?;
        (node == if command { N1 } else { N2 }).then_some(command)
    })
}

#[test]
fn second_of_two_equal_messages_has_its_own_sending_step() {
    let scenario = log([true, true]).duplicating(0).always("short", |state| {
        state.machines().all(|one| one.log.len() < 2)
    });
    let report = check(scenario, Options::default()).unwrap();
    let sent = counterexample(&report)
        .steps
        .iter()
        .filter_map(|step| match step.what {
            What::Deliver { sent_in, .. } => Some(sent_in),
            _ => None,
        });
    assert_eq!(Vec::from_iter(sent), [1, 2]);
}

#[test]
fn field_that_becomes_empty_is_shown() {
    let cleared = log([true, false]).always("kept", |state| state.clients().outputs().count() == 0);
    let report = check(cleared, Options::default()).unwrap();
    let text = counterexample(&report).to_string();
    assert!(text.contains("now: log: [1] → []"), "{text}");

    let forgotten =
        |state: &State<Scenario<Log>>| state.spent().crashes > 0 && state.machines().count() == 2;
    let has_arrived = |state: &State<Scenario<Log>>| {
        state.clients().seen().len() == 1 && state.network().len() == 0
    };
    let scenario = log([true, false]).always("remembered", move |state| {
        !(has_arrived(state) && forgotten(state) && state.machines().all(|one| one.log.is_empty()))
    });
    let text = counterexample(&check(scenario, Options::default()).unwrap()).to_string();
    assert!(
        text.contains("n2 recovers\n        now: log: [1] → []"),
        "{text}"
    );
}
