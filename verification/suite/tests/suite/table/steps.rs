//! The step properties that a model lists are the reasons for which its code can refuse a step.
//!
//! The protocols' own crates return these reasons as string literals, so the test reads them from the source.

use quorate_model::{Protocol, Scope};
use std::collections::BTreeSet;

/// A file below the repository's root, and the functions in it that check steps.
type Checks<'a> = (&'a str, &'a [&'a str]);

const SHARED_LOG: Checks<'_> = ("verification/consensus/src/committed.rs", &["check"]);
const OUTPUTS: Checks<'_> = (
    "verification/model/src/system/output_order.rs",
    &["check_order"],
);

/// The lines of all functions called `name` in formatted source, without comments.
fn body<'a>(source: &'a str, name: &str) -> Vec<&'a str> {
    let heads = [format!("fn {name}("), format!("fn {name}<")];
    let is_head = |line: &&str| heads.iter().any(|head| line.contains(head));
    let (mut lines, mut body) = (source.lines(), Vec::new());
    while let Some(head) = lines.find(is_head) {
        let end = format!("{}}}", &head[..head.len() - head.trim_start().len()]);
        body.extend(lines.by_ref().take_while(|line| *line != end));
    }
    assert!(!body.is_empty(), "there is no function `{name}`");
    body.retain(|line| !line.trim().starts_with("//"));
    body
}

/// The string literals of the functions, and the values of the file's string constants that they name.
fn reasons((file, functions): Checks<'_>) -> Vec<String> {
    let source = std::fs::read_to_string(format!("../../{file}")).expect(file);
    let mut reasons = Vec::new();
    for line in functions.iter().flat_map(|name| body(&source, name)) {
        reasons.extend(line.split('"').skip(1).step_by(2));
        let words = line.split(|c: char| !c.is_alphanumeric() && c != '_');
        reasons.extend(words.filter_map(|word| {
            let (_, value) = source.split_once(&format!("const {word}: &str ="))?;
            value.split('"').nth(1)
        }));
    }
    reasons.into_iter().map(str::to_owned).collect()
}

/// Compares the lists of all configurations with the source. A name may add words to a reason that describes the
/// violation and not the property.
fn assert_listed<P: Protocol>(scope: fn(Scope) -> Vec<P>, checks: &[Checks<'_>]) {
    let reasons = BTreeSet::from_iter(checks.iter().copied().flat_map(reasons));
    for model in [Scope::Ci, Scope::Deep].into_iter().flat_map(scope) {
        let (title, listed) = (model.name(), model.step_properties());
        for reason in &reasons {
            let is_listed = listed.iter().any(|name| name.contains(reason));
            assert!(is_listed, "{title}: `{reason}` is not listed");
        }
        let mut names = BTreeSet::from_iter(model.properties().iter().map(|one| one.name()));
        for name in listed {
            let is_checked = reasons.iter().any(|reason| name.contains(reason));
            assert!(is_checked, "{title}: no step is checked for `{name}`");
            assert!(names.insert(name), "{title}: `{name}` is listed twice");
        }
        // A search has 64 slots, of which built-in properties take up to five.
        assert!(names.len() <= 59, "{title}: {} properties", names.len());
    }
}

#[test]
fn replicated_logs_list_their_step_properties() {
    assert_listed(
        quorate_verify_raft::scope,
        &[
            SHARED_LOG,
            OUTPUTS,
            (
                "crates/protocols/raft/src/invariants.rs",
                &["node", "vote", "step"],
            ),
            (
                "verification/protocols/raft/src/steps.rs",
                &["check_leader", "check_disruption"],
            ),
        ],
    );
    let history = ["node", "observe", "begin", "propose", "deliver"];
    assert_listed(
        quorate_verify_zab::scope,
        &[
            SHARED_LOG,
            OUTPUTS,
            ("crates/protocols/zab/src/invariants.rs", &history),
        ],
    );
    let file = "crates/protocols/multi-paxos/src/invariants.rs";
    assert_listed(
        quorate_verify_multi_paxos::scope,
        &[SHARED_LOG, OUTPUTS, (file, &["node", "step"])],
    );
}

#[test]
fn other_protocols_list_their_step_properties() {
    let file = "crates/traces/assembly/src/invariants.rs";
    assert_listed(quorate_verify_assembly::scope, &[(file, &["step"])]);
    let file = "crates/protocols/broadcast/src/invariants.rs";
    assert_listed(
        quorate_verify_broadcast::scope,
        &[
            (file, &["node", "step", "window"]),
            ("crates/protocols/broadcast/src/ledger.rs", &["consistent"]),
        ],
    );
    let file = "crates/protocols/commit/src/invariants.rs";
    assert_listed(quorate_verify_commit::scope, &[(file, &["step"])]);
    let file = "verification/protocols/gossip/src/clients.rs";
    let functions = ["stepped", "check_timestamp"];
    assert_listed(quorate_verify_gossip::scope, &[(file, &functions)]);
    let file = "crates/protocols/outbox/src/invariants.rs";
    assert_listed(quorate_verify_outbox::scope, &[(file, &["step"])]);
    let file = "verification/protocols/ownership/src/properties.rs";
    assert_listed(
        quorate_verify_ownership::scope,
        &[(file, &["keeps_copies"])],
    );
    let file = "crates/protocols/views/src/invariants.rs";
    assert_listed(quorate_verify_views::scope, &[(file, &["node", "step"])]);
    let file = "crates/protocols/paxos/src/invariants.rs";
    let functions = ["node", "instance", "step"];
    assert_listed(quorate_verify_paxos::scope, &[(file, &functions)]);
    let file = "verification/protocols/swim/src/properties.rs";
    assert_listed(quorate_verify_swim::scope, &[(file, &["check_step"])]);
}
