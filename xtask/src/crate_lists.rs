//! Checks the lists of public and internal crates in `Cargo.toml` against the workspace and the manual, and checks that
//! each crate has what a registry shows.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use crate::children;
use crate::dist::LICENSES;

const PAGE: &str = "docs/library/crates.md";
const TABLE: &str = "[workspace.metadata.crates]";
const DOCS_RS: &str = "\n[package.metadata.docs.rs]\nall-features = true";

/// The key of each list, and the heading of its section in [`PAGE`].
const LISTS: [(&str, &str); 3] = [
    ("main", "Main crates"),
    ("specialised", "Specialised crates"),
    ("internal", "Internal crates"),
];

/// The directory of each publishable crate, by its name.
type Crates = BTreeMap<String, String>;

pub(crate) fn check(root: &Path, complaints: &mut Vec<String>) {
    let read = |file: &str| fs::read_to_string(root.join(file)).unwrap_or_default();
    let mut crates = Crates::new();
    for folder in ["crates", "verification", "examples", "tests"] {
        find_crates(root, &root.join(folder), &mut crates);
    }
    complaints.extend(compare(&crates, &read("Cargo.toml"), &read(PAGE)));
    for (name, directory) in &crates {
        complaints.extend(package(name, directory, &read));
    }
}

/// Every crate has the licence texts, a public one documents all its features, and a main one has a README and keywords.
/// `read` returns a file of the workspace, or an empty text.
fn package(name: &str, directory: &str, read: &dyn Fn(&str) -> String) -> Vec<String> {
    let mut complaints = Vec::new();
    let own = |file: &str| read(&format!("{directory}/{file}"));
    for file in LICENSES {
        // `cargo package` follows the link. In a checkout without symbolic links, the file contains the link's target.
        let target = "../".repeat(Path::new(directory).iter().count()) + file;
        if own(file) != read(file) && own(file) != target {
            complaints.push(format!(
                "{directory}/{file}: must be a symbolic link to {target}"
            ));
        }
    }
    let (workspace, manifest) = (read("Cargo.toml"), own("Cargo.toml"));
    let is = |kind| list(&workspace, kind).contains(&name);
    if !is("internal") && manifest.contains("\n[features]") && !manifest.contains(DOCS_RS) {
        complaints.push(format!(
            "{directory}/Cargo.toml: a public crate with features needs{DOCS_RS}"
        ));
    }
    if is("main") && own("README.md").is_empty() {
        complaints.push(format!("{directory}: a main crate needs a README.md"));
    }
    if is("main") && !manifest.contains("\nkeywords = [\"") {
        complaints.push(format!(
            "{directory}/Cargo.toml: a main crate needs keywords"
        ));
    }
    complaints
}

fn find_crates(root: &Path, folder: &Path, crates: &mut Crates) {
    let manifest = fs::read_to_string(folder.join("Cargo.toml")).unwrap_or_default();
    let name = manifest
        .lines()
        .find_map(|line| line.strip_prefix("name = "));
    if let Some(name) = name.filter(|_| !manifest.contains("\npublish = false")) {
        let directory = folder.strip_prefix(root).unwrap_or(folder).display();
        crates.insert(name.trim_matches('"').to_owned(), directory.to_string());
    }
    for child in children(folder) {
        if child.is_dir()
            && !["target", "node_modules", "vendor"]
                .iter()
                .any(|name| child.ends_with(name))
        {
            find_crates(root, &child, crates);
        }
    }
}

fn compare(crates: &Crates, manifest: &str, page: &str) -> Vec<String> {
    let mut complaints = Vec::new();
    let listed = LISTS.map(|(key, _)| list(manifest, key)).concat();
    for name in crates.keys() {
        if listed.iter().filter(|one| *one == name).count() != 1 {
            complaints.push(format!(
                "Cargo.toml: {name} must be in exactly one list of {TABLE}"
            ));
        }
    }
    for name in listed.iter().filter(|name| !crates.contains_key(**name)) {
        complaints.push(format!(
            "Cargo.toml: {TABLE} lists {name}, which is not a publishable crate"
        ));
    }
    for (key, heading) in LISTS {
        let public = list(manifest, key)
            .into_iter()
            .filter(|_| key != "internal");
        let row = |name| Some(format!("| `{name}` | `{}` |", crates.get(name)?));
        let wanted: Vec<String> = public.filter_map(row).collect();
        let rows = rows(page, heading);
        for start in &wanted {
            if !rows.iter().any(|row| row.starts_with(start)) {
                complaints.push(format!("{PAGE}: \"{heading}\" lacks the row {start}"));
            }
        }
        for row in rows {
            if !wanted.iter().any(|start| row.starts_with(start)) {
                complaints.push(format!("{PAGE}: \"{heading}\" must not have the row {row}"));
            }
        }
    }
    complaints
}

/// The names in the array `key` of [`TABLE`].
fn list<'a>(manifest: &'a str, key: &str) -> Vec<&'a str> {
    let (_, table) = manifest.split_once(TABLE).unwrap_or_default();
    let (_, array) = table
        .split_once(&format!("\n{key} = ["))
        .unwrap_or_default();
    let (array, _) = array.split_once(']').unwrap_or_default();
    array.split('"').skip(1).step_by(2).collect()
}

/// The table rows that name a crate, in the section with this heading.
fn rows<'a>(page: &'a str, heading: &str) -> Vec<&'a str> {
    let section = page
        .split("\n### ")
        .find(|section| section.starts_with(heading));
    let lines = section.unwrap_or_default().lines();
    lines.filter(|line| line.starts_with("| `")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANIFEST: &str =
        "[workspace.metadata.crates]\nmain = [\"a\"]\nspecialised = []\ninternal = [\n\"b\",\n]\n";
    const MANUAL: &str =
        "## Crates\n### Main crates\n| `a` | `crates/a` | use |\n### Internal crates\n";

    fn complaints(names: &[&str], manifest: &str, page: &str) -> String {
        let crates = names
            .iter()
            .map(|name| (name.to_string(), format!("crates/{name}")));
        compare(&crates.collect(), manifest, page).join("\n")
    }

    #[test]
    fn the_workspace_and_the_manual_agree() {
        let mut complaints = Vec::new();
        check(
            &Path::new(env!("CARGO_MANIFEST_DIR")).join(".."),
            &mut complaints,
        );
        assert_eq!(complaints.join("\n"), "");
    }

    #[test]
    fn every_crate_is_in_exactly_one_list() {
        assert_eq!(complaints(&["a", "b"], MANIFEST, MANUAL), "");
        assert!(
            complaints(&["a", "b", "c"], MANIFEST, MANUAL).contains("c must be in exactly one")
        );
        assert!(complaints(&["a"], MANIFEST, MANUAL).contains("lists b, which is not"));
        let twice = MANIFEST.replace("[]", "[\"b\"]");
        assert!(complaints(&["a", "b"], &twice, MANUAL).contains("b must be in exactly one"));
    }

    #[test]
    fn a_package_needs_its_texts_and_settings() {
        let complete = format!("\nkeywords = [\"raft\"]{DOCS_RS}\n[features]");
        let with = |name, changed: &str, text: &str| {
            let read = |file: &str| match file {
                _ if file == changed => text.to_owned(),
                "Cargo.toml" => MANIFEST.to_owned(),
                "x/y/Cargo.toml" => complete.clone(),
                _ => "text".to_owned(),
            };
            package(name, "x/y", &read).join("\n")
        };
        assert_eq!(with("a", "x/y/LICENSE-MIT", "../../LICENSE-MIT"), "");
        for text in ["", "another text"] {
            assert!(with("b", "x/y/LICENSE-MIT", text).contains("link to ../../LICENSE-MIT"));
        }
        for (file, text, wanted) in [
            ("x/y/README.md", "", "README"),
            ("x/y/Cargo.toml", "", "keywords"),
            ("x/y/Cargo.toml", "\n[features]", "all-features"),
        ] {
            assert!(with("a", file, text).contains(wanted), "{wanted}");
            assert_eq!(with("b", file, text), "");
        }
    }

    #[test]
    fn the_page_has_the_public_crates_and_no_others() {
        let moved = MANUAL.replace("crates/a", "elsewhere");
        assert!(
            complaints(&["a", "b"], MANIFEST, &moved)
                .contains("lacks the row | `a` | `crates/a` |")
        );
        let internal = format!("{MANUAL}| `b` | `crates/b` | use |\n");
        assert!(
            complaints(&["a", "b"], MANIFEST, &internal).contains("must not have the row | `b`")
        );
    }
}
