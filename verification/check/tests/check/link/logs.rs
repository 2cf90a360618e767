//! Logs, registers, fixed symbols and two kinds of quorum, on nodes that only append to their own logs.

use super::{assert_broken, run};
use quorate_check::link::{AXIOMS_HOLD, Any, FOLLOWS_RULES, Mapping, Value};
use quorate_check::{Checks, Run, Table, passed};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::Scenario;
use quorate_proof::{Rules, equal, implies};

fn rules() -> Rules {
    let mut rules = Rules::new();
    let (node, logs) = (rules.nodes("Node"), rules.logs("Term"));
    let (read, _) = rules.quorum_kind("Read", "reads", node);
    let (write, _) = rules.quorum_kind("Write", "writes", node);
    rules.intersect("a read meets every write", read, write);
    let [n, m] = rules.variables(node, ["n", "m"]);
    let [t] = rules.variables(logs.term, ["t"]);
    let [old, new] = rules.variables(logs.log, ["old", "new"]);
    let owns = rules.fixed("owns", [node, logs.term]);
    rules.axiom(
        "a term has one owner",
        implies(owns([n, t]) & owns([m, t]), equal(n, m)),
    );
    let log = rules.register("log", [node, logs.log], logs.empty);
    let shown = rules.message("shown", [node, logs.log]);
    rules
        .action("append", [n, old, new])
        .guard(
            "the log gains one entry",
            log([n, old]) & (logs.extends)([new, old]),
        )
        .guard("terms do not fall", (logs.covers)([new, old]))
        .set(log([n, new]));
    rules
        .action("show", [n, new, old])
        .guard("the node has it", log([n, old]) & (logs.prefix)([new, old]))
        .insert(shown([n, new]));
    let is_kept = implies(shown([n, old]) & log([n, new]), (logs.prefix)([old, new]));
    rules.property("a node keeps what it has shown", is_kept);
    rules
}

type Entry = (u32, char);

/// Appends each command, and then outputs its log and sends it to itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Appender(Vec<Entry>);

impl Machine for Appender {
    type Config = NodeId;
    type Command = Entry;
    type Message = Vec<Entry>;
    type Timer = ();
    type Record = Entry;
    type Durable = Vec<Entry>;
    type Output = Vec<Entry>;

    fn apply(log: &mut Vec<Entry>, entry: &Entry) {
        log.push(*entry);
    }

    fn start(_: &NodeId, log: &Vec<Entry>, _: &mut Effects<Self>) -> Self {
        Appender(log.clone())
    }

    fn step(&mut self, me: &NodeId, event: Event<Self>, fx: &mut Effects<Self>) {
        if let Event::Command(entry) = event {
            self.0.push(entry);
            fx.persist(entry);
            fx.output(self.0.clone());
            fx.send(*me, self.0.clone());
        }
    }

    fn backed(_: NodeId, _: &Vec<Entry>, _: &Vec<Entry>) -> bool {
        true
    }
}

/// A mapping that does not define `owns`.
fn steps() -> Mapping<Appender> {
    Mapping::<Appender>::new()
        .on_sync(|link, node, before, after| {
            link.require("log", (node, before));
            link.take("append", (node, Any, after));
            let facts = link.facts("log", (node, Any));
            assert_eq!(facts, [[Value::from(node), after.into()]]);
            assert_eq!((*link.config(), link.disk()), (node, after));
        })
        .on_send(|link, node, _, log| link.take("show", (node, log, Any)))
}

fn mapping() -> Mapping<Appender> {
    steps().fixed("owns", |[node, term], nodes| {
        nodes[term.number() as usize % nodes.len()] == node.node()
    })
}

fn check(terms: [u32; 2], mapping: Mapping<Appender>) -> Vec<Run> {
    let model = move || Scenario::new("logs", 3, |me, _| me).client(terms.into_iter().zip('a'..));
    run(Checks::new("logs").rules(rules).link(model, mapping))
}

#[test]
fn logs_and_majorities_need_no_definitions() {
    let runs = check([1, 2], mapping());
    assert!(passed(&runs), "{}", Table(&runs));
}

#[test]
fn the_first_guard_that_no_choice_satisfies_is_named() {
    for run in check([2, 1], mapping()) {
        let expected =
            "old = any, new = [(2, 'a'), (1, 'b')]) violates the guard `terms do not fall`";
        assert_broken(&run, FOLLOWS_RULES, expected);
    }
}

#[test]
fn two_kinds_of_quorum_must_intersect() {
    let sizes = |read, write| {
        let mapping = mapping().quorums("Read", move |set, _| set.len() == read);
        check(
            [1, 2],
            mapping.quorums("Write", move |set, _| set.len() == write),
        )
    };
    assert!(passed(&sizes(1, 3)));
    for run in sizes(1, 2) {
        assert_broken(
            &run,
            AXIOMS_HOLD,
            "`a read meets every write` is false for q = {n",
        );
    }
}

#[test]
fn axioms_are_evaluated_on_the_values_that_a_run_gains() {
    let shared = || steps().fixed("owns", |[_, term], _| term.number() == 7);
    assert!(passed(&check([1, 2], shared())));
    for run in check([1, 7], shared()) {
        assert_broken(&run, AXIOMS_HOLD, "`a term has one owner` is false");
        assert_broken(&run, AXIOMS_HOLD, "t = 7");
    }
    let runs = check([1, 2], shared().values("Term", [7]));
    assert_broken(&runs[0], AXIOMS_HOLD, "t = 7");
}

#[test]
fn a_fixed_relation_needs_a_definition() {
    assert_broken(
        &check([1, 2], steps())[0],
        FOLLOWS_RULES,
        "no meaning to `owns(Node, Term)`; use `Mapping::fixed`",
    );
}

#[test]
fn a_step_is_seen_before_its_records_are_durable() {
    let early = mapping().on_step(|link, node, machine| link.require("log", (node, &machine.0)));
    for run in check([1, 2], early) {
        assert_broken(&run, FOLLOWS_RULES, "steps to Appender([(");
    }
}

/// The simulator syncs the records of several steps at once, and releases their messages only afterwards.
#[test]
fn a_message_is_seen_with_the_disk_that_it_has_waited_for() {
    let exact = mapping()
        .on_send(|link, node, _, log| link.require("log", (node, log)))
        .on_output(|link, node, log| link.require("log", (node, log)));
    let busy = || Scenario::new("logs", 1, |me, _| me).client([(1, 'a'); 12]);
    let runs = run(Checks::new("logs").rules(rules).link(busy, exact));
    assert!(passed(&runs), "{}", Table(&runs));
}

#[test]
fn terms_can_be_ballots_and_entries_can_have_any_type() {
    let ballots = |zero: (u32, NodeId)| {
        let value = |node: NodeId, log: &[Entry]| -> Value {
            let entry = |&(round, command): &Entry| ((round, node), Value::of(&[command]));
            log.iter().map(entry).collect()
        };
        Mapping::<Appender>::new()
            .constant("zero", zero)
            .fixed("owns", |[node, ballot], _| ballot.parts()[1] == *node)
            .on_sync(move |link, node, _, log| link.take("append", (node, Any, value(node, log))))
            .on_output(move |link, node, log| link.take("show", (node, value(node, log), Any)))
    };
    let runs = check([1, 2], ballots((0, NodeId(0))));
    assert!(passed(&runs), "{}", Table(&runs));
    let runs = check([1, 2], ballots((2, NodeId(0))));
    assert_broken(
        &runs[0],
        AXIOMS_HOLD,
        "`zero is the lowest term` is false for t = (1, n",
    );
}

#[test]
fn a_function_can_be_replaced() {
    let falling = mapping().function("last", |log, _| match log.parts().len() {
        0 => 0,
        length => 10 - length,
    });
    assert_broken(
        &check([1, 2], falling)[0],
        FOLLOWS_RULES,
        "`terms do not fall`",
    );
}

#[test]
fn values_are_equal_and_ordered_whatever_their_rust_types() {
    assert_eq!(Value::from(3_u8), Value::from(&3_usize));
    assert_eq!(Value::from(Some("a")), Value::from("a".to_owned()));
    assert_eq!(Value::from(vec![1, 2]), Value::from(&[1_u64, 2][..]));
    assert_ne!(Value::from(vec![1, 2]), Value::from((1, 2)));
    assert!(Value::from(None::<u8>) < Value::from(-1) && Value::from(9) < Value::from(10));
    assert!(Value::from((1, NodeId(3))) < Value::from((2, NodeId(1))));
}
