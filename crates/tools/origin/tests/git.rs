//! The build script's questions to git, in each kind of checkout.

#[path = "../build/git.rs"]
mod git;

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;

fn run(directory: &Path, line: &str) -> String {
    let output = Command::new("git")
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .args(["-c", "user.name=Test", "-c", "user.email=test@example.com"])
        .args(line.split(' '))
        .current_dir(directory)
        .output()
        .expect("git is installed");
    assert!(output.status.success(), "git {line}: {output:?}");
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn repository() -> TempDir {
    let root = tempfile::tempdir().expect("a temporary directory");
    run(root.path(), "init");
    run(root.path(), "commit --allow-empty -m first");
    root
}

fn assert_next_commit_is_noticed(root: &Path) {
    let files = git::watched_files(root);
    let contents = || Vec::from_iter(files.iter().map(|file| fs::read(file).ok()));
    let before = contents();
    run(root, "commit --allow-empty -m next");
    assert_ne!(contents(), before, "{files:?}");
    let commit = git::commit(root).expect("a commit");
    assert_eq!(commit, run(root, "rev-parse HEAD")[..10]);
}

#[test]
fn commits_are_noticed_on_loose_packed_and_detached_heads() {
    if !quorate_skip::has_program("git", "the commit of a checkout") {
        return;
    }
    let root = repository();
    for preparation in ["status", "pack-refs --all", "checkout --detach"] {
        run(root.path(), preparation);
        assert_next_commit_is_noticed(root.path());
    }
}

#[test]
fn a_worktree_has_its_own_commit() {
    if !quorate_skip::has_program("git", "the commit of a checkout") {
        return;
    }
    let root = repository();
    run(root.path(), "worktree add other");
    let other = root.path().join("other");
    assert_next_commit_is_noticed(&other);
    assert_ne!(git::commit(&other), git::commit(root.path()));
}

#[test]
fn a_copy_inside_another_repository_has_no_commit() {
    if !quorate_skip::has_program("git", "the commit of a checkout") {
        return;
    }
    let root = repository();
    let vendored = root.path().join("vendored");
    fs::create_dir(&vendored).unwrap();
    assert_eq!(git::commit(&vendored), None);
}
