//! The Markdown pages of the repository: their code blocks and their links.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The files of the repository, without build output and data directories.
fn files() -> Vec<PathBuf> {
    let (mut found, mut folders) = (Vec::new(), vec![root()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder of the repository") {
            let entry = entry.expect("an entry of a folder");
            let (path, name) = (
                entry.path(),
                entry.file_name().to_string_lossy().into_owned(),
            );
            let is_generated = ["target", "node_modules", "report", "vendor"]
                .contains(&name.as_str())
                || path.join("CACHEDIR.TAG").exists()
                || path.ends_with("released/data")
                || path == root().join("data");
            let is_hidden = name.starts_with('.') && ![".ci", ".cargo"].contains(&name.as_str());
            if !path.is_dir() {
                found.push(path);
            } else if !is_generated && !is_hidden {
                folders.push(path);
            }
        }
    }
    found
}

/// The path and the text of every page.
pub fn pages() -> Vec<(PathBuf, String)> {
    let is_page = |path: &PathBuf| path.extension().is_some_and(|extension| extension == "md");
    let read = |path: PathBuf| {
        let text = fs::read_to_string(&path).expect("a page in UTF-8");
        (path, text)
    };
    files().into_iter().filter(is_page).map(read).collect()
}

fn events(page: &str) -> Parser<'_> {
    Parser::new_ext(page, Options::ENABLE_TABLES)
}

/// The lines of all blocks of shell code and of blocks without a language. Continued lines are joined.
pub fn code_lines(page: &str) -> Vec<String> {
    let (mut code, mut is_shell) = (String::new(), false);
    for event in events(page) {
        match event {
            Event::Start(Tag::CodeBlock(CodeBlockKind::Fenced(language))) => {
                is_shell = ["", "sh", "bash"].contains(&&*language);
            }
            Event::Start(Tag::CodeBlock(CodeBlockKind::Indented)) => is_shell = true,
            Event::End(TagEnd::CodeBlock) => is_shell = false,
            Event::Text(text) if is_shell => code.push_str(&text),
            _ => {}
        }
    }
    code.replace("\\\n", " ")
        .lines()
        .map(str::to_owned)
        .collect()
}

/// The anchors that GitHub gives the headings of a page.
fn anchors(page: &str) -> BTreeSet<String> {
    let (mut anchors, mut heading) = (BTreeSet::new(), String::new());
    for event in events(page) {
        match event {
            Event::Start(Tag::Heading { .. }) => heading.clear(),
            Event::Text(text) | Event::Code(text) => heading.push_str(&text),
            Event::End(TagEnd::Heading(_)) => {
                let mut slug = heading.to_lowercase().replace(' ', "-");
                slug.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
                let repeats = (1..).map(|number| format!("{slug}-{number}"));
                let mut candidates = [slug.clone()].into_iter().chain(repeats);
                anchors.extend(candidates.find(|one| !anchors.contains(one)));
            }
            _ => {}
        }
    }
    anchors
}

/// The file and the anchor of every link from the page at `path` into this repository.
fn links(path: &Path, page: &str) -> Vec<(PathBuf, String)> {
    let targets = events(page).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => Some(dest_url),
        _ => None,
    });
    let resolve = |target: pulldown_cmark::CowStr<'_>| {
        let (file, anchor) = target.split_once('#').unwrap_or((&target, ""));
        let file = match file {
            _ if file.contains("://") => return None,
            "" => path.to_owned(),
            _ => path.parent()?.join(file),
        };
        Some((file, anchor.to_owned()))
    };
    targets.filter_map(resolve).collect()
}

/// Whether the file exists, and has the anchor unless that is empty.
fn exists(file: &Path, anchor: &str) -> bool {
    match anchor {
        "" => file.exists(),
        _ => fs::read_to_string(file).is_ok_and(|page| anchors(&page).contains(anchor)),
    }
}

/// A message for each link of a page that leads to no file or no heading.
pub fn broken_links(path: &Path, page: &str) -> Vec<String> {
    let is_broken = |(file, anchor): &(PathBuf, String)| !exists(file, anchor);
    let broken = links(path, page).into_iter().filter(is_broken);
    let describe =
        |(file, anchor): (PathBuf, _)| format!("{}: {}#{anchor}", path.display(), file.display());
    broken.map(describe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_in_the_manual_lead_to_files_and_headings() {
        let pages = pages();
        let broken = pages
            .iter()
            .flat_map(|(path, page)| broken_links(path, page));
        assert_eq!(broken.collect::<Vec<_>>().join("\n"), "");
    }

    /// The canonical path of the manual's folder, and its pages.
    fn manual() -> (PathBuf, Vec<(PathBuf, String)>) {
        let folder = root().join("docs");
        let mut pages = pages();
        pages.retain(|(path, _)| path.starts_with(&folder));
        assert!(!pages.is_empty());
        (folder.canonicalize().unwrap(), pages)
    }

    /// The canonical paths of the existing files to which a page links.
    fn targets(path: &Path, page: &str) -> BTreeSet<PathBuf> {
        let files = links(path, page).into_iter();
        files
            .filter_map(|(file, _)| file.canonicalize().ok())
            .collect()
    }

    /// The book has only the manual's own files.
    #[test]
    fn no_link_leaves_the_manual() {
        let (folder, pages) = manual();
        for (path, page) in &pages {
            for target in targets(path, page) {
                assert!(target.starts_with(&folder), "{path:?} links to {target:?}");
            }
        }
    }

    #[test]
    fn every_page_of_the_manual_is_in_its_summary() {
        let (folder, pages) = manual();
        let summary = folder.join("SUMMARY.md");
        let listed = targets(&summary, &fs::read_to_string(&summary).unwrap());
        for (path, _) in &pages {
            let path = path.canonicalize().unwrap();
            let is_listed = listed.contains(&path) || path == summary;
            assert!(is_listed, "SUMMARY.md lacks {path:?}");
        }
    }

    /// The paths into the manual that a text names, with their anchors. Parts of URLs do not count.
    fn named_paths(text: &str) -> Vec<&str> {
        let is_outside = |c: char| !c.is_ascii_alphanumeric() && !"/._-#".contains(c);
        let lines = text.lines().filter(|line| line.contains("docs/"));
        let words = lines.flat_map(|line| line.split(is_outside));
        let paths = words.map(|word| word.trim_start_matches(['.', '/']).trim_end_matches('.'));
        paths.filter(|path| path.starts_with("docs/")).collect()
    }

    #[test]
    fn paths_of_the_manual_in_comments_messages_and_scripts_exist() {
        let (mut missing, mut count) = (Vec::new(), 0);
        for file in files() {
            // A file that is not text names no path.
            let text = fs::read_to_string(&file).unwrap_or_default();
            for named in named_paths(&text) {
                let (path, anchor) = named.split_once('#').unwrap_or((named, ""));
                if !exists(&root().join(path), anchor) {
                    missing.push(format!("{}: {named}", file.display()));
                }
                count += 1;
            }
        }
        assert_eq!(missing.join("\n"), "");
        assert!(count > 50, "only {count} paths were found");
    }

    #[test]
    fn paths_are_found_in_prose_and_code_but_not_in_urls() {
        let text = "See docs/limits.md. (\"../../docs/README.md#protocols\") https://example.com/docs/a.md";
        let expected = ["docs/limits.md", "docs/README.md#protocols"];
        assert_eq!(named_paths(text), expected);
    }

    #[test]
    fn a_missing_file_or_heading_is_reported() {
        let page = "[a](README.md#quorate) [b](README.md#nothing) [c](none.md) [d](https://example.com/a.md)";
        assert_eq!(broken_links(&root().join("page.md"), page).len(), 2);
    }
}
