//! The counterexamples of a scrambled run and of an aimed one.

use super::scenario;
use crate::models::run;
use crate::{Failure, ensure};
use quorate::checking::adapter::LogProperties;
use quorate::checking::{Checks, SimulatedModel, command_line};
use std::fs;
use std::path::Path;
use std::process::ExitCode;

fn all() -> Vec<Checks> {
    // The leader decides an entry before the follower has it.
    let minority = Checks::new("minority").simulation("under load", |_| {
        let log = scenario(true, 5).stored_by_majority(|disk| disk.clone());
        SimulatedModel::new(log).without_repairs()
    });
    vec![minority]
}

pub fn commands() -> Result<(), Failure> {
    let status = std::thread::spawn(|| command_line(|_| all())).join().ok();
    let code = (0..=u8::MAX).find(|code| Some(ExitCode::from(*code)) == status);
    std::process::exit(code.map_or(101, i32::from))
}

/// Leaves the steps of a run that has failed. `kind` is the option that selects the runs.
pub fn write(data: &Path, kind: &str) -> Result<(), Failure> {
    let dir = tempfile::tempdir()?;
    let line = ["simulate", "minority", kind, "--diagrams", "."];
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
        &format!("the run's counterexample is replayed: {said}"),
    )
}
