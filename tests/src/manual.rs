//! The Markdown pages of the repository: their code blocks and their links.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag, TagEnd};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// The path and the text of every page.
pub fn pages() -> Vec<(PathBuf, String)> {
    let (mut found, mut folders) = (Vec::new(), vec![root()]);
    while let Some(folder) = folders.pop() {
        for entry in fs::read_dir(folder).expect("a folder of the repository") {
            let entry = entry.expect("an entry of a folder");
            let (path, name) = (
                entry.path(),
                entry.file_name().to_string_lossy().into_owned(),
            );
            let is_generated = ["target", "node_modules", "report"].contains(&name.as_str());
            if path.is_dir() && !is_generated && !name.starts_with('.') {
                folders.push(path);
            } else if name.ends_with(".md") {
                let text = fs::read_to_string(&path).expect("a page in UTF-8");
                found.push((path, text));
            }
        }
    }
    found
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

/// A message for each link of a page that leads to no file or no heading.
pub fn broken_links(path: &Path, page: &str) -> Vec<String> {
    let is_broken = |(file, anchor): &(PathBuf, String)| match anchor.as_str() {
        "" => !file.exists(),
        _ => !fs::read_to_string(file).is_ok_and(|target| anchors(&target).contains(anchor)),
    };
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

    #[test]
    fn every_page_of_the_manual_is_linked_from_another_one() {
        let pages = pages();
        let linked = pages.iter().flat_map(|(path, page)| {
            let others = links(path, page)
                .into_iter()
                .filter(move |(file, _)| file != path);
            others.filter_map(|(file, _)| file.canonicalize().ok())
        });
        let linked: BTreeSet<PathBuf> = linked.collect();
        let manual = pages
            .iter()
            .filter(|(path, _)| path.starts_with(root().join("docs")));
        let paths = manual.map(|(path, _)| path.canonicalize().unwrap());
        let orphans: Vec<_> = paths.filter(|path| !linked.contains(path)).collect();
        assert!(orphans.is_empty(), "{orphans:?}");
    }

    #[test]
    fn a_missing_file_or_heading_is_reported() {
        let page = "[a](README.md#quorate) [b](README.md#nothing) [c](none.md) [d](https://example.com/a.md)";
        assert_eq!(broken_links(&root().join("page.md"), page).len(), 2);
    }
}
