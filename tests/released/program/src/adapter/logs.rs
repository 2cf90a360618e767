//! Since commit 9a33a786: further properties of a log, budgets of steps, and the counterexample of a scrambled run.

use super::scenario;
use crate::models::run;
use crate::{Failure, ensure};
use quorate::checking::adapter::LogProperties;
use quorate::checking::simulator::fault::Kind;
use quorate::checking::{Checks, SimulatedModel, command_line};
use std::fs;
use std::path::Path;
use std::process::ExitCode;

fn all() -> Vec<Checks> {
    let progress = Checks::new("progress").simulation("under load", |_| {
        let log = scenario(true, 5).no_duplicate_decisions().always(
            "no disk is ahead of the leader's",
            |state| {
                let mut disks = state.disks().flatten().map(Vec::len);
                let leader = disks.next();
                disks.all(|length| Some(length) <= leader)
            },
        );
        SimulatedModel::new(log)
            .without_repairs()
            .without_faults([Kind::Jump])
            .decides_again(0)
    });
    // The leader decides an entry before the follower has it.
    let minority = Checks::new("minority").simulation("under load", |_| {
        let log = scenario(true, 5).stored_by_majority(|disk| disk.clone());
        SimulatedModel::new(log).without_repairs()
    });
    vec![progress.step_budget(10_000), minority]
}

pub fn commands() -> Result<(), Failure> {
    let status = std::thread::spawn(|| command_line(|_| all())).join().ok();
    let code = (0..=u8::MAX).find(|code| Some(ExitCode::from(*code)) == status);
    std::process::exit(code.map_or(101, i32::from))
}

pub fn check() -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    for (line, expected) in [
        ("simulate progress --runs 2", 0),
        ("simulate progress --scrambled --runs 2", 0),
        ("check minority --step-budget 0", 1),
    ] {
        let (status, said) = run(dir.path(), &Vec::from_iter(line.split(' ')))?;
        ensure(
            status == Some(expected),
            &format!("`{line}` exits with {expected}: {said}"),
        )?;
    }
    Ok(())
}

/// Leaves the steps of a scrambled run that has failed.
pub fn write(data: &Path) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let line = ["simulate", "minority", "--scrambled", "--diagrams", "."];
    let (status, _) = run(dir.path(), &line)?;
    ensure(status == Some(1), "a simulation finds the early decision")?;
    let mut files = fs::read_dir(dir.path())?.flatten().map(|file| file.path());
    let steps = files.find(|path| path.extension().is_some_and(|it| it == "txt"));
    fs::create_dir_all(data)?;
    fs::copy(steps.ok_or("no counterexample")?, data.join("steps"))?;
    Ok(())
}

/// Replays what `write` has written, now or with an earlier release.
pub fn read(data: &Path) -> Result<(), Failure> {
    let (status, said) = run(data, &["check", "minority", "--replay", "steps"])?;
    ensure(
        status == Some(1) && said.contains("stored by a majority"),
        &format!("a scrambled run's counterexample is replayed: {said}"),
    )
}
