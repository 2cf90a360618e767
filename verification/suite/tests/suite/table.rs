//! The table of protocols is complete, and the manual agrees with it.

mod steps;

use quorate_check::Engine;
use quorate_model::Scope;
use quorate_suite::{PROTOCOLS, checks};

#[test]
fn every_protocol_has_more_than_one_engine() {
    for protocol in PROTOCOLS {
        let checks = protocol.checks(Scope::Quick, |_| true);
        let mut engines: Vec<Engine> = checks.tasks().iter().map(|task| task.engine()).collect();
        engines.sort_unstable();
        engines.dedup();
        let expected = if protocol.name == "known-bad-designs" {
            1
        } else {
            2
        };
        assert!(engines.len() >= expected, "{}: {engines:?}", protocol.name);
    }
}

#[test]
fn mutants_are_tried_beyond_the_quick_scope() {
    let tries_mutants = |scope| {
        let all = checks(scope);
        let raft = all.iter().find(|checks| checks.is_called("raft")).unwrap();
        let mut engines = raft.tasks().iter().map(|task| task.engine());
        engines.any(|engine| engine == Engine::SeededBugs)
    };
    assert!(!tries_mutants(Scope::Quick));
    assert!(tries_mutants(Scope::Ci));
}

#[test]
fn every_declared_property_has_a_task_in_every_scope() {
    for scope in [Scope::Quick, Scope::Ci, Scope::Deep] {
        for checks in checks(scope) {
            let unchecked = checks.planned().split_off(checks.tasks().len());
            assert_eq!(unchecked, [], "{scope:?}");
        }
    }
}

/// Whether the default scope has a search of the protocol's own model in which each of these bounds is at least as given.
fn searches_by_default(protocol: &str, wanted: &[(&str, u64)]) -> bool {
    let entries = PROTOCOLS.iter().filter(|entry| entry.name == protocol);
    let mut configurations = entries.flat_map(|entry| (entry.configurations)(Scope::Quick));
    configurations.any(|configuration| {
        let bounds = configuration.into_check().limits();
        wanted.iter().all(|(name, least)| {
            let mut bounds = bounds.iter();
            bounds.any(|bound| bound.name == *name && bound.limit >= *least)
        })
    })
}

#[test]
fn the_default_scope_has_three_nodes_a_request_two_terms_and_a_crash() {
    for (protocol, terms) in [
        ("raft", "terms"),
        ("paxos", "rounds"),
        ("multi-paxos", "ballots"),
        ("zab", "new epochs"),
    ] {
        let plain = [("nodes", 3), ("operations", 1), (terms, 2), ("crashes", 1)];
        assert!(searches_by_default(protocol, &plain), "{protocol}");
    }
}

#[test]
fn the_default_scope_has_a_request_under_the_options_of_production() {
    let options = [("pre-vote", 1), ("check-quorum", 1)];
    let wanted = [[("nodes", 3), ("operations", 1)], options].concat();
    assert!(searches_by_default("raft", &wanted));
}

#[test]
fn linearizability_is_declared_only_where_clients_make_requests() {
    let logs = ["raft", "multi-paxos", "zab"];
    for entry in PROTOCOLS.iter().filter(|entry| logs.contains(&entry.name)) {
        for configuration in (entry.configurations)(Scope::Ci) {
            let configuration = configuration.into_check();
            let mut bounds = configuration.limits().into_iter();
            let has_requests = bounds.any(|bound| bound.name == "operations" && bound.limit > 0);
            let mut declared = configuration.declared().safety.into_iter();
            let is_declared = declared.any(|name| name.contains("linearizable"));
            assert_eq!(is_declared, has_requests, "{}", configuration.title());
        }
    }
}

#[test]
fn earlier_titles_lead_to_present_configurations() {
    let raft = checks(Scope::Deep).remove(0);
    let present = raft.present_title("Figure 8 with a crash and a command");
    assert!(raft.tasks().iter().any(|task| task.part() == present));
}

#[test]
fn every_mapping_to_a_specification_is_in_the_table_with_configurations_for_ci() {
    let exists = |path: String| std::path::Path::new(&path).exists();
    for protocol in PROTOCOLS {
        let name = protocol.name;
        let is_mapped = exists(format!("../protocols/{name}/src/refinement.rs"));
        let ci = protocol.refinement.map_or(&[][..], |compared| compared.ci);
        assert_eq!(!ci.is_empty(), is_mapped, "{name}");
        for configuration in ci {
            let file = format!("../../specs/{name}/{configuration}.cfg");
            assert!(exists(file), "{configuration}");
        }
    }
}

#[test]
fn the_manual_lists_every_protocol() {
    let overview = std::fs::read_to_string("../../docs/README.md").unwrap();
    for name in PROTOCOLS.iter().map(|protocol| protocol.name) {
        let is_listed = overview.contains(&format!("\n| `{name}` |"));
        assert!(is_listed || name == "known-bad-designs", "{name}");
    }
}
