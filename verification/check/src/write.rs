//! Runs as files.

use crate::html::{Attachments, html};
use crate::{Engine, Evidence, Finding, Outputs, Run};
use quorate_model::{Counterexample, Trace, Verdict};
use std::collections::HashSet;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

/// File systems allow 255 bytes in a name. The rest is left for the engine, a number and the extension.
const STEM_BYTES_MAX: usize = 220;

/// The folders of a report.
const DIAGRAMS: &str = "diagrams";
const COUNTEREXAMPLES: &str = "counterexamples";

/// Writes a sequence diagram of every counterexample into `directory`; returns the files.
///
/// # Errors
///
/// If the directory cannot be made or a file not written.
pub fn write_diagrams(runs: &[Run], directory: &Path) -> io::Result<Vec<PathBuf>> {
    draw(runs, directory, Finding::has_failed)
}

/// Writes the full report into `directory`: `index.html` with a diagram of every counterexample and example,
/// `report.json`, `junit.xml`, `table.md`, and each counterexample as a text that [`replay`](quorate_model::replay())
/// and the explorer read; returns the path of `index.html`. The diagrams and counterexamples of the directory's previous
/// report are removed.
///
/// # Errors
///
/// If the directory cannot be made or a file not written.
pub fn write_report(title: &str, runs: &[Run], directory: &Path) -> io::Result<PathBuf> {
    Outputs::new(runs, &[]).write_report(title, directory, &|_| None, &|_, _| None)
}

/// Removes the diagrams and counterexamples that belong to the `report.json` in `directory`. Other files may be the user's.
#[doc(hidden)]
pub fn remove_reported_files(directory: &Path) {
    let json = fs::read(directory.join("report.json")).unwrap_or_default();
    let runs: Vec<Run> = serde_json::from_slice(&json).unwrap_or_default();
    for named in named_traces(&runs) {
        // A directory that cannot be changed fails when the next report is written.
        let _ = fs::remove_file(directory.join(named.diagram()));
        if let Some(file) = named.counterexample() {
            let _ = fs::remove_file(directory.join(file));
        }
    }
}

impl Outputs<'_> {
    /// Like [`write_report`]. Each file also names the checks that were left out. The page has the `description` of
    /// each refuted design, and the command that can `replay` each counterexample's file.
    ///
    /// # Errors
    ///
    /// As [`write_report`].
    pub fn write_report(
        &self,
        title: &str,
        directory: &Path,
        description: &dyn Fn(&Run) -> Option<String>,
        replay: &dyn Fn(&Run, &Path) -> Option<String>,
    ) -> io::Result<PathBuf> {
        fs::create_dir_all(directory)?;
        remove_reported_files(directory);
        draw(self.runs, &directory.join(DIAGRAMS), |_| true)?;
        write_counterexamples(self.runs, &directory.join(COUNTEREXAMPLES))?;
        let traces = named_traces(self.runs);
        let attachments = |run: &Run, finding: &Finding| {
            let mut named = traces.iter();
            let named = named.find(|one| std::ptr::eq(one.finding, finding));
            let file = named.and_then(NamedTrace::counterexample);
            let is_design = run.engine == Engine::Safety && finding.verdict == Verdict::Refuted;
            Attachments {
                diagram: named.map(NamedTrace::diagram),
                replay: file
                    .as_ref()
                    .and_then(|file| replay(run, &directory.join(file))),
                file,
                mistake: is_design.then(|| description(run)).flatten(),
            }
        };
        let page = directory.join("index.html");
        fs::write(&page, html(title, SystemTime::now(), self, &attachments))?;
        fs::write(directory.join("junit.xml"), self.junit())?;
        fs::write(directory.join("table.md"), self.markdown())?;
        fs::write(directory.join("report.json"), self.json()?)?;
        Ok(page)
    }
}

fn draw(
    runs: &[Run],
    directory: &Path,
    wanted: impl Fn(&Finding) -> bool,
) -> io::Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for named in named_traces(runs).iter().filter(|one| wanted(one.finding)) {
        fs::create_dir_all(directory)?;
        let file = directory.join(format!("{}.svg", named.stem));
        fs::write(&file, named.trace.to_svg())?;
        files.push(file);
    }
    Ok(files)
}

/// A violation as a [`Counterexample`]: its steps, or the seed of its simulated run.
pub(crate) fn counterexample(run: &Run, finding: &Finding) -> Option<Counterexample> {
    let (Some(Evidence::Trace(trace)), Verdict::Violated) = (&finding.evidence, finding.verdict)
    else {
        return None;
    };
    match run.engine {
        Engine::Safety | Engine::Liveness => {
            Some(Counterexample::new(&run.part, &finding.property, trace))
        }
        Engine::Simulation => crate::simulation::counterexample(run, finding),
        Engine::SeededBugs => None,
    }
}

/// Writes a file for [`replay`](crate::replay()) for every violation into `directory`; returns the files.
///
/// # Errors
///
/// If the directory cannot be made or a file not written.
pub fn write_counterexamples(runs: &[Run], directory: &Path) -> io::Result<Vec<PathBuf>> {
    let files = write_counterexamples_with_runs(runs, directory)?;
    Ok(files.into_iter().map(|(_, file)| file).collect())
}

/// Like [`write_counterexamples`], but also returns the run that each file belongs to.
#[doc(hidden)]
pub fn write_counterexamples_with_runs<'a>(
    runs: &'a [Run],
    directory: &Path,
) -> io::Result<Vec<(&'a Run, PathBuf)>> {
    let mut files = Vec::new();
    for named in named_traces(runs) {
        if let Some(counterexample) = counterexample(named.run, named.finding) {
            fs::create_dir_all(directory)?;
            let file = directory.join(format!("{}.txt", named.stem));
            fs::write(&file, counterexample.to_string())?;
            files.push((named.run, file));
        }
    }
    Ok(files)
}

/// The trace of a finding, with the name of its files.
struct NamedTrace<'a> {
    run: &'a Run,
    finding: &'a Finding,
    trace: &'a Trace,
    stem: String,
}

impl NamedTrace<'_> {
    /// The path of the diagram within a report.
    fn diagram(&self) -> String {
        format!("{DIAGRAMS}/{}.svg", self.stem)
    }

    /// The path of the counterexample's file within a report, if the finding has one.
    fn counterexample(&self) -> Option<String> {
        counterexample(self.run, self.finding)
            .map(|_| format!("{COUNTEREXAMPLES}/{}.txt", self.stem))
    }
}

/// All traces. Names that differ only in punctuation, or only after the length limit, get a number, so that no file
/// replaces another.
fn named_traces(runs: &[Run]) -> Vec<NamedTrace<'_>> {
    let (mut all, mut taken) = (Vec::new(), HashSet::new());
    for run in runs {
        for finding in &run.findings {
            let Some(Evidence::Trace(trace)) = &finding.evidence else {
                continue;
            };
            let plain = file_stem(run, &finding.property);
            let (mut stem, mut number) = (plain.clone(), 1);
            while !taken.insert(stem.clone()) {
                number += 1;
                stem = format!("{plain}--{number}");
            }
            all.push(NamedTrace {
                run,
                finding,
                trace,
                stem,
            });
        }
    }
    all
}

/// Simulations say so in the name: the same property of the same configuration may have failed in a search, too.
fn file_stem(run: &Run, property: &str) -> String {
    let stem = stem(&[&run.protocol, &run.part, property]);
    match run.engine {
        Engine::Simulation => format!("{stem}--simulated"),
        _ => stem,
    }
}

/// The beginning of a file's name, within the limit on its length.
pub fn stem(names: &[&str]) -> String {
    let mut stem = Vec::from_iter(names.iter().map(|name| slug(name))).join("--");
    while stem.len() > STEM_BYTES_MAX {
        stem.pop();
    }
    stem
}

/// `name` as a part of a file's name.
pub(crate) fn slug(name: &str) -> String {
    let parts = name.split(|c: char| !c.is_alphanumeric());
    let parts: Vec<_> = parts.filter(|part| !part.is_empty()).collect();
    parts.join("-").to_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_become_file_names() {
        let name = "a released message is backed by its sender's disk";
        assert_eq!(
            slug(name),
            "a-released-message-is-backed-by-its-sender-s-disk"
        );
        assert_eq!(slug("raft: elections"), "raft-elections");
    }

    #[test]
    fn a_search_and_a_simulation_have_diagrams_of_their_own() {
        let name = |engine| {
            let run = Run {
                protocol: "paxos".to_owned(),
                engine,
                part: "two nodes".to_owned(),
                within: Vec::new(),
                assumed: Vec::new(),
                counts: Vec::new(),
                seconds: 0.0,
                peak_rss_bytes: None,
                initial_rss_bytes: None,
                stopped: None,
                findings: Vec::new(),
            };
            file_stem(&run, "agreement")
        };
        assert_eq!(name(Engine::Safety), "paxos--two-nodes--agreement");
        assert_ne!(name(Engine::Simulation), name(Engine::Safety));
    }
}
