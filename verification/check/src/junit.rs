//! Runs as JUnit XML, which continuous integration shows.

use crate::conclusion::narrowed;
use crate::left_out::Group;
use crate::{Finding, Outputs, Run};
use quorate_model::note::texts;
use quorate_model::{Stop, Verdict, escape};
use std::fmt::Write;

/// Runs as one JUnit XML file: a suite for each run, a case for each property.
///
/// A counterexample is the text of its failure; a property that could not be decided is an error, because CI systems
/// count a skipped test as a pass.
pub fn junit(runs: &[Run]) -> String {
    Outputs::new(runs, &[]).junit()
}

impl Outputs<'_> {
    /// Like [`junit()`]. Each check that was left out is a skipped case, in a suite for its protocol and reason.
    pub fn junit(&self) -> String {
        let mut out = String::from("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n");
        for run in self.runs {
            suite(&mut out, run);
        }
        for group in self.groups() {
            skipped_suite(&mut out, &group);
        }
        out.push_str("</testsuites>\n");
        out
    }
}

fn skipped_suite(out: &mut String, group: &Group<'_>) {
    let (protocol, reason) = (escape(group.protocol), escape(group.reason));
    let title = format!("{protocol}, left out: {reason}");
    let count = group.checks.len();
    // Writing to a string cannot fail.
    let _ = writeln!(
        out,
        "  <testsuite name=\"{title}\" tests=\"{count}\" failures=\"0\" errors=\"0\" skipped=\"{count}\" time=\"0\">"
    );
    for check in &group.checks {
        let (part, engine) = (escape(&check.part), check.engine.text());
        let _ = writeln!(
            out,
            "    <testcase classname=\"{title}\" name=\"{part}, {engine}\" time=\"0\"><skipped message=\"{reason}\"/></testcase>"
        );
    }
    out.push_str("  </testsuite>\n");
}

fn suite(out: &mut String, run: &Run) {
    let findings = &run.findings;
    let failures = findings.iter().filter(|one| one.has_failed()).count();
    let open = |one: &&Finding| one.verdict == Verdict::Undecided;
    let errors = findings.iter().filter(open).count();
    let title = format!("{}, {}", run.title(), run.engine.text());
    let title = escape(&title);
    // Writing to a string cannot fail.
    let _ = writeln!(
        out,
        "  <testsuite name=\"{title}\" tests=\"{}\" failures=\"{failures}\" errors=\"{errors}\" skipped=\"0\" time=\"{:.3}\">",
        findings.len(),
        run.seconds,
    );
    out.push_str("    <properties>\n");
    let counts = run.counts.iter().map(|c| (c.name.clone(), c.value));
    let bounds = run.within.iter().map(|b| match run.count(&b.name) {
        Some(_) => (format!("bound on {}", b.name), b.limit),
        None => (b.name.clone(), b.limit),
    });
    for (name, value) in counts.chain(bounds) {
        let name = escape(&name);
        let _ = writeln!(out, "      <property name=\"{name}\" value=\"{value}\"/>");
    }
    for premise in texts(run.premises()) {
        let premise = escape(&premise);
        let _ = writeln!(
            out,
            "      <property name=\"assumed\" value=\"{premise}\"/>"
        );
    }
    out.push_str("    </properties>\n");
    for finding in findings {
        case(out, &title, run, finding);
    }
    // Most CI systems show the output of a suite, but not its properties.
    let runs = std::slice::from_ref(run);
    let assumed = crate::assumptions(runs);
    let notes = narrowed(runs)
        .into_iter()
        .chain(assumed.lines().map(str::to_owned));
    let notes = Vec::from_iter(notes).join("\n");
    if !notes.is_empty() {
        let _ = writeln!(out, "    <system-out>{}</system-out>", escape(&notes));
    }
    out.push_str("  </testsuite>\n");
}

fn case(out: &mut String, suite: &str, run: &Run, finding: &Finding) {
    let name = escape(&finding.property);
    let _ = write!(
        out,
        "    <testcase classname=\"{suite}\" name=\"{name}\" time=\"0\""
    );
    let verdict = finding.verdict.text();
    let stop = run
        .stopped
        .filter(|_| finding.verdict == Verdict::Undecided);
    let reason = finding.reason().or(stop.map(Stop::text));
    let reason = reason.map(|reason| format!(": {reason}"));
    let reason = reason.unwrap_or_default();
    let reason = escape(&reason);
    let tag = match finding.verdict {
        Verdict::Undecided => "error",
        _ if finding.has_failed() => "failure",
        _ => return out.push_str("/>\n"),
    };
    let evidence = finding.evidence.as_ref().map(|evidence| evidence.text());
    let evidence = evidence.unwrap_or_default();
    let evidence = escape(&evidence);
    let _ = writeln!(
        out,
        "><{tag} message=\"{verdict}{reason}\">\n{evidence}</{tag}></testcase>"
    );
}
