//! `cargo xtask mutants --pages`: writes a list of each protocol's mutants, from the headers of their patches.

use crate::mutants::{self, Finding, Mutant};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The folder of the generated pages. It contains nothing else.
const FOLDER: &str = "target/mutant-pages";

/// The relative link from [`FOLDER`] to the root of the workspace.
const TO_ROOT: &str = "../..";

const COLUMNS: &str = "\
- *detected by* is the violated property, the `sometimes` property that is no longer reached, or the failing test. \
\"(step)\" marks a property of a step. A model that does not list it in `step_properties` reports it as \
\"no step panics or goes on for ever\".
- *configuration* is the model, or the module of a loom test.
- *steps* is the length of the shortest counterexample or lasso, in a breadth-first search with one thread.
- *link* says whether the link to the proved rules detects the bug alone.
";

/// Replaces the folder of pages, and returns its path.
pub(crate) fn write(root: &Path) -> Result<PathBuf, String> {
    let (mutants, invalid) = mutants::all(root);
    if !invalid.is_empty() {
        return Err(invalid.join("\n"));
    }
    let failed = |path: &Path, error| format!("{}: {error}", path.display());
    let folder = root.join(FOLDER);
    if folder.exists() {
        fs::remove_dir_all(&folder).map_err(|error| failed(&folder, error))?;
    }
    fs::create_dir_all(&folder).map_err(|error| failed(&folder, error))?;
    for (name, text) in pages(root, &mutants) {
        let file = folder.join(name);
        fs::write(&file, text).map_err(|error| failed(&file, error))?;
    }
    fs::canonicalize(&folder).map_err(|error| failed(&folder, error))
}

/// The text of every page, by file name.
fn pages(root: &Path, mutants: &[Mutant]) -> BTreeMap<String, String> {
    let mut protocols: BTreeMap<&str, Vec<&Mutant>> = BTreeMap::new();
    for mutant in mutants {
        protocols.entry(&mutant.protocol).or_default().push(mutant);
    }
    let protocols = protocols.into_iter();
    protocols
        .map(|(protocol, own)| (format!("{protocol}.md"), page(root, protocol, &own)))
        .collect()
}

/// One table for each topic. Mutants without a topic come first, without a heading.
fn page(root: &Path, protocol: &str, mutants: &[&Mutant]) -> String {
    let mut topics: BTreeMap<Option<&str>, Vec<&Mutant>> = BTreeMap::new();
    for mutant in mutants {
        let topic = mutant.topic.as_deref();
        topics.entry(topic).or_default().push(mutant);
    }
    let mut text = format!(
        "# Mutants: {protocol}\n\n\
         `cargo xtask mutants {protocol}` tries the mutants on this page ({} in total). Each row links to its patch.\n\
         The [manual]({TO_ROOT}/docs/internals/evidence.md) explains the method.\n\n{COLUMNS}",
        mutants.len()
    );
    for (topic, mutants) in topics {
        if let Some(topic) = topic {
            text += &format!("\n## {topic}\n");
        }
        text += match has_rules(protocol) {
            true => {
                "\n| bug | description | detected by | configuration | steps | link |\n|---|---|---|---|--:|---|\n"
            }
            false => {
                "\n| bug | description | detected by | configuration | steps |\n|---|---|---|---|--:|\n"
            }
        };
        text.extend(mutants.into_iter().map(|mutant| row(root, mutant)));
    }
    text
}

fn has_rules(protocol: &str) -> bool {
    crate::link_mutants::PROTOCOLS.contains(&protocol)
}

fn row(root: &Path, mutant: &Mutant) -> String {
    let configuration = mutant.configuration.as_str();
    let (detected_by, configuration, steps) = match &mutant.finding {
        Finding::Violates { reason, steps } if mutant.is_step_property => {
            (format!("{reason} (step)"), configuration, Some(steps))
        }
        Finding::Violates { reason, steps } => (reason.clone(), configuration, Some(steps)),
        Finding::Unreached(_) => (mutant.finding.to_string(), configuration, None),
        Finding::Fails(test) if test.is_loom => {
            (format!("loom test `{}`", test.name), configuration, None)
        }
        Finding::Fails(test) => (format!("test `{}`", test.name), "–", None),
    };
    let patch = mutant.patch.strip_prefix(root).unwrap_or(&mutant.patch);
    let cells = [
        &format!("[{}]({TO_ROOT}/{})", mutant.title, patch.display()),
        &mutant.description,
        &detected_by,
        configuration,
        &steps.map_or("–".to_owned(), usize::to_string),
    ];
    let cells = cells.map(|cell| cell.replace('|', "\\|"));
    let link = match (has_rules(&mutant.protocol), mutant.breaks_link) {
        (false, _) => "",
        (true, true) => " detects |",
        (true, false) => " misses |",
    };
    format!("| {} |{link}\n", cells.join(" | "))
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATCH: &str = "verification/protocols/toy/mutants/bug.patch";
    const HEADER: &str = "A bug\n\nUses `|`\nfor `&`.\n\ntopic: Votes\nviolates: safety\n\
                          step-property\nconfiguration: two nodes\nsteps: 4\nquick\n";

    fn patch(header: &str) -> String {
        format!("{header}\n--- a/lib.rs\n")
    }

    #[test]
    fn page_lists_header_fields_under_the_topic() {
        let root = Path::new("root");
        let mutant = mutants::parse(&root.join(PATCH), &patch(HEADER)).unwrap();
        let page = &pages(root, &[mutant])["toy.md"];
        assert!(page.contains("\n## Votes\n"), "{page}");
        let row = format!(
            "| [A bug](../../{PATCH}) | Uses `\\|` for `&`. | safety (step) | two nodes | 4 |\n"
        );
        assert!(page.ends_with(&row), "{page}");
    }

    #[test]
    fn the_page_of_a_protocol_goes_with_its_last_mutant() {
        let root = std::env::temp_dir().join(format!("xtask-pages-{}", std::process::id()));
        let file = root.join(PATCH);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, patch(HEADER)).unwrap();
        assert!(write(&root).unwrap().join("toy.md").exists());

        fs::remove_file(&file).unwrap();
        assert!(!write(&root).unwrap().join("toy.md").exists());
        fs::remove_dir_all(&root).unwrap();
    }
}
