//! `cargo xtask mutants --pages`: generates the manual's lists of mutants from the headers of their patches.

use crate::children;
use crate::mutants::{self, Finding, Mutant};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

/// The folder of the generated pages. It contains nothing else.
const FOLDER: &str = "docs/verification/mutants";

/// The relative link from [`FOLDER`] to the root of the workspace.
const TO_ROOT: &str = "../../..";

/// The hand-written page that must link to every generated one.
const OVERVIEW: &str = "docs/verification/mutants.md";

const COMMAND: &str = "cargo xtask mutants --pages";

/// Writes a page for each protocol, and removes the pages of protocols that have no mutants.
pub(crate) fn write(root: &Path) -> Result<(), String> {
    let (mutants, invalid) = mutants::all(root);
    if !invalid.is_empty() {
        return Err(invalid.join("\n"));
    }
    let failed = |path: &Path, error| format!("{}: {error}", path.display());
    let folder = root.join(FOLDER);
    fs::create_dir_all(&folder).map_err(|error| failed(&folder, error))?;
    let pages = pages(root, &mutants);
    for file in obsolete(root, &pages) {
        fs::remove_file(&file).map_err(|error| failed(&file, error))?;
    }
    for (name, text) in pages {
        let file = folder.join(name);
        fs::write(&file, text).map_err(|error| failed(&file, error))?;
    }
    Ok(())
}

/// Reports pages that differ from what [`write()`] would produce, or that the overview does not link to.
pub(crate) fn check(root: &Path, complaints: &mut Vec<String>) {
    // `mutants::apply_to` reports invalid headers.
    let (mutants, _) = mutants::all(root);
    let pages = pages(root, &mutants);
    let read = |file: PathBuf| fs::read_to_string(file).unwrap_or_default();
    let overview = read(root.join(OVERVIEW));
    for (name, text) in &pages {
        if read(root.join(FOLDER).join(name)) != *text {
            complaints.push(format!("{FOLDER}/{name}: out of date; run `{COMMAND}`"));
        }
        if !overview.contains(&format!("(mutants/{name})")) {
            complaints.push(format!("{OVERVIEW}: no link to mutants/{name}"));
        }
    }
    for file in obsolete(root, &pages) {
        let name = file.strip_prefix(root).unwrap_or(&file).display();
        complaints.push(format!("{name}: has no mutants; run `{COMMAND}`"));
    }
}

/// The existing pages that are not among `pages`.
fn obsolete(root: &Path, pages: &BTreeMap<String, String>) -> Vec<PathBuf> {
    let mut files = children(&root.join(FOLDER));
    files.retain(|file| {
        let is_page = file.extension().is_some_and(|extension| extension == "md");
        is_page && !pages.keys().any(|name| file.ends_with(name))
    });
    files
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
        "<!-- Generated from the patches by `{COMMAND}`. Do not edit. -->\n\n\
         # Mutants: {protocol}\n\n\
         `cargo xtask mutants {protocol}` tries the mutants on this page ({} in total). Each row links to its patch.\n\
         [Mutants](../mutants.md) explains the method and the columns.\n",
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
            "| [A bug](../../../{PATCH}) | Uses `\\|` for `&`. | safety (step) | two nodes | 4 |\n"
        );
        assert!(page.ends_with(&row), "{page}");
    }

    #[test]
    fn check_reports_missing_stale_unlinked_and_obsolete_pages() {
        let root = std::env::temp_dir().join(format!("xtask-pages-{}", std::process::id()));
        let complaints = || {
            let mut complaints = Vec::new();
            check(&root, &mut complaints);
            complaints.join("\n")
        };
        let file = root.join(PATCH);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(&file, patch(HEADER)).unwrap();
        assert!(complaints().contains("toy.md: out of date"));

        write(&root).unwrap();
        assert!(complaints().contains("no link to mutants/toy.md"));
        fs::write(root.join(OVERVIEW), "[Toy](mutants/toy.md)").unwrap();
        assert_eq!(complaints(), "");

        fs::write(&file, patch(&HEADER.replace("steps: 4", "steps: 5"))).unwrap();
        assert!(complaints().contains("toy.md: out of date"));

        fs::remove_file(&file).unwrap();
        assert!(complaints().contains("toy.md: has no mutants"));
        write(&root).unwrap();
        assert_eq!(complaints(), "");
        fs::remove_dir_all(&root).unwrap();
    }
}
