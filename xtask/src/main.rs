//! Maintenance tasks of the workspace. Each task has its own module:
//!
//! - `tidy` checks the rules that the compiler cannot check, including those in `crate_lists`, `layers`, `systems`, `test_rules`
//!   and `threads`.
//! - `mutants` inserts known bugs and checks that each is detected.
//! - `generated` (`mutants --generated`) counts the mechanical changes of the protocols that the default check detects.
//! - `link_mutants` (`mutants --link`) counts the bugs that the proved rules detect alone.
//! - `mutant_pages` (`mutants --pages`) writes lists of these bugs into `target`.
//! - `mirror` keeps the copies of the source tree in which mutants are built.
//! - `simulate` searches for faults of the real programs in the simulation.
//! - `dist` builds the archive and the Debian package of a program.

#![allow(clippy::print_stdout, reason = "a command-line tool")]

mod crate_lists;
mod dist;
mod generated;
mod layers;
mod link_mutants;
mod mirror;
mod mutant_pages;
mod mutants;
mod simulate;
mod systems;
mod test_rules;
mod threads;
mod tidy;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

const USAGE: &str = "\
usage: cargo xtask tidy
       cargo xtask mutants [PROTOCOL] [--quick | --sample] [--actors] [--only PART-OF-A-NAME] [--tsv]
       cargo xtask mutants --generated [CRATE]... [--sample COUNT] [--seed N] [--only NUMBER|FILE[:LINE],...] [--tests] [--jobs N] [--build]
       cargo xtask mutants --link [PROTOCOL] [--quick] [--only PART-OF-A-NAME]
       cargo xtask mutants --pages
       cargo xtask simulate [DEPLOYMENT]... [--seed N] [--seeds COUNT | --minutes M] [--help]
       cargo xtask dist [--program quorate | quorate-etcd] [--binary FILE] [--out DIR]";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let xtask = Path::new(env!("CARGO_MANIFEST_DIR"));
    let root = xtask.parent().unwrap_or(xtask).to_owned();
    match arguments.split_first() {
        Some((task, [])) if task == "tidy" => tidy::run(&root),
        Some((task, [flag])) if task == "mutants" && flag == "--pages" => {
            finish(mutant_pages::write(&root).map(|folder| println!("{}", folder.display())))
        }
        Some((task, which))
            if task == "mutants" && which.iter().any(|one| one == "--generated") =>
        {
            match generated::Options::parse(which) {
                Ok(options) => finish(generated::run(&root, &options)),
                Err(why) => finish(Err(format!("{why}\n{USAGE}"))),
            }
        }
        Some((task, which)) if task == "mutants" => match mutants::Selection::parse(which) {
            Some(selection) => mutate(&root, &selection),
            None => usage(),
        },
        Some((task, options)) if task == "simulate" => {
            simulate::run(&root, options).unwrap_or_else(|why| finish(Err(why)))
        }
        Some((task, options)) if task == "dist" => match dist::Options::parse(options) {
            Some(options) => pack(&root, &options),
            None => usage(),
        },
        _ => usage(),
    }
}

fn usage() -> ExitCode {
    println!("{USAGE}");
    ExitCode::from(2)
}

/// Prints the error of a task, if any, and returns the exit status.
fn finish(result: Result<(), String>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(why) => {
            println!("{why}");
            ExitCode::from(2)
        }
    }
}

fn mutate(root: &Path, selection: &mutants::Selection) -> ExitCode {
    match mutants::run(root, selection) {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(why) => {
            println!("{why}");
            ExitCode::from(2)
        }
    }
}

fn pack(root: &Path, options: &dist::Options) -> ExitCode {
    match dist::run(root, options) {
        Ok(files) => {
            for file in files {
                println!("{}", file.display());
            }
            ExitCode::SUCCESS
        }
        Err(why) => {
            println!("{why}");
            ExitCode::from(2)
        }
    }
}

/// The entries of a folder in sorted order; empty if the folder cannot be read.
fn children(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut children: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    children.sort();
    children
}
