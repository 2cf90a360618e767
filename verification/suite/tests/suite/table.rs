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
fn earlier_names_keep_working() {
    let all = checks(Scope::Quick);
    assert!(all.iter().any(|checks| checks.is_called("specimens")));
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
