//! Asks git for the commit of a checkout.

use std::path::{Path, PathBuf};
use std::process::Command;

/// The abbreviated commit. `None` without git, or if `root` is only a directory within another project's repository.
pub(crate) fn commit(root: &Path) -> Option<String> {
    git(root, &["rev-parse", "--short=10", "HEAD"])
}

/// Files of which at least one changes when the commit does. All exist, because Cargo treats a missing file as changed.
pub(crate) fn watched_files(root: &Path) -> Vec<PathBuf> {
    let branch = git(root, &["symbolic-ref", "--quiet", "HEAD"]);
    let locate = |name: &str| {
        let file = git(root, &["rev-parse", "--git-path", name]);
        // If git is missing now, a later build may still find it.
        let file = root.join(file.unwrap_or_else(|| format!(".git/{name}")));
        file.exists().then_some(file)
    };
    // A packed branch has no file until its next commit. The reflog records that commit too, but can be turned off.
    let branch = branch.and_then(|branch| {
        locate(&branch)
            .or_else(|| locate("logs/HEAD"))
            .or_else(|| locate("refs/heads"))
    });
    let files = ["HEAD", "logs/HEAD", "reftable"].into_iter();
    files.filter_map(locate).chain(branch).collect()
}

fn git(root: &Path, arguments: &[&str]) -> Option<String> {
    let mut git = Command::new("git");
    // With `--git-dir`, git does not search the parent directories. In a worktree, `.git` is a file that git follows.
    git.current_dir(root).arg("--git-dir=.git").args(arguments);
    let output = git.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8(output.stdout).ok()?.trim().to_owned())
}
