//! The results of `prove` as text, JSON and JUnit XML.

use quorate_model::escape;
use quorate_proof::{Claim, Finding, Proof, Verdict};
use serde_json::{Value, json};
use std::time::Duration;

/// The proof of one protocol.
pub(super) struct Proved {
    pub(super) protocol: String,
    /// The note that the rules have no link; empty if they have one.
    pub(super) unlinked: String,
    pub(super) proof: Proof,
    pub(super) duration: Duration,
}

fn count(findings: &[&Finding], is_counted: impl Fn(&Finding) -> bool) -> usize {
    findings.iter().filter(|one| is_counted(one)).count()
}

/// The overall verdict, in the words of `check`.
fn verdict(findings: &[&Finding]) -> &'static str {
    let has = |verdict| findings.iter().any(|one| one.verdict == verdict);
    match (has(Verdict::Failed), has(Verdict::Undecided)) {
        (true, _) => "FAILED",
        (false, true) => "undecided",
        (false, false) => "passed",
    }
}

/// The table, what is not proved and why, and the conclusion.
pub(super) fn text(results: &[Proved], version: &str, has_details: bool) -> String {
    let mut text = match has_details {
        true => details(results) + "\n" + &summary(results),
        false => summary(results),
    };
    for Proved {
        protocol, proof, ..
    } in results
    {
        let open = proof.findings.iter();
        let open = Vec::from_iter(open.filter(|one| one.verdict != Verdict::Proved));
        let mut reasons = Vec::new();
        for finding in &open {
            // A reason that leaves many claims undecided is printed once.
            let is_same = |other: &Finding| other.evidence == finding.evidence;
            let others = match finding.verdict {
                Verdict::Undecided if reasons.contains(&&finding.evidence) => continue,
                Verdict::Undecided => count(&open, is_same) - 1,
                _ => 0,
            };
            reasons.push(&finding.evidence);
            let (verdict, claim) = (finding.verdict.text(), finding.claim.text());
            text += &format!("\n{verdict}: {} ({protocol}, {claim})", finding.name);
            text += &match others {
                0 => "\n".to_owned(),
                1 => ", and 1 more claim\n".to_owned(),
                others => format!(", and {others} more claims\n"),
            };
            let lines = finding.evidence.iter().flat_map(|text| text.lines());
            text.extend(lines.map(|line| format!("  {line}\n")));
        }
    }
    let unlinked = String::from_iter(results.iter().map(|one| one.unlinked.as_str()));
    if !unlinked.is_empty() {
        text += &format!("\n{unlinked}");
    }
    let findings = Vec::from_iter(results.iter().flat_map(|one| &one.proof.findings));
    for result in results {
        let notes = result.proof.notes.iter();
        text.extend(notes.map(|note| format!("\nnote: in {}, {note}\n", result.protocol)));
    }
    let duration: Duration = results.iter().map(|one| one.duration).sum();
    text + &format!(
        "\n{}: {}; {version}, {:.0} s\n",
        verdict(&findings),
        conclusion(results, &findings),
        duration.as_secs_f64()
    )
}

/// The number of proved properties with their extent, and the claims that spoil an otherwise complete proof.
fn conclusion(results: &[Proved], findings: &[&Finding]) -> String {
    let properties = count(findings, |one| one.claim == Claim::Property);
    let proved = count(findings, |one| {
        one.claim == Claim::Property && one.verdict == Verdict::Proved
    });
    let limits = results
        .iter()
        .filter_map(|one| Some((one.proof.nodes_max?, &one.protocol)));
    let limits =
        Vec::from_iter(limits.map(|(most, name)| format!("at most {most} nodes in {name}")));
    let extent = match limits.join(" and ") {
        _ if proved == 0 => String::new(),
        _ if limits.is_empty() => " for any number of nodes".to_owned(),
        limits => format!(" for the nodes that the axioms allow: {limits}"),
    };
    let text = format!("{proved} of {properties} properties of the rules proved{extent}");
    match count(findings, |one| one.verdict != Verdict::Proved) {
        open @ 1.. if proved == properties => {
            format!(
                "{open} of {} claims not proved, although {text}",
                findings.len()
            )
        }
        _ => text,
    }
}

/// One row for each protocol.
fn summary(results: &[Proved]) -> String {
    let head = "protocol,properties,invariants,actions,guards,obligations,seconds,verdict";
    let rows = results.iter().map(|result| {
        let findings = Vec::from_iter(&result.proof.findings);
        let of = |claim| count(&findings, |one| one.claim == claim);
        let obligations: usize = findings.iter().map(|one| one.obligations).sum();
        vec![
            result.protocol.clone(),
            of(Claim::Property).to_string(),
            of(Claim::Invariant).to_string(),
            // The start is a step, but not an action.
            (of(Claim::Possible) - 1).to_string(),
            of(Claim::Needed).to_string(),
            obligations.to_string(),
            format!("{:.1}", result.duration.as_secs_f64()),
            verdict(&findings).to_owned(),
        ]
    });
    table(head, rows.collect(), 1)
}

/// One row for each claim.
fn details(results: &[Proved]) -> String {
    let rows = results.iter().flat_map(|result| {
        result.proof.findings.iter().map(|finding| {
            vec![
                result.protocol.clone(),
                finding.claim.text().to_owned(),
                finding.name.clone(),
                finding.obligations.to_string(),
                format!("{:.1}", finding.duration.as_secs_f64()),
                finding.verdict.text().to_owned(),
            ]
        })
    });
    let head = "protocol,claim,name,obligations,seconds,verdict";
    table(head, rows.collect(), 3)
}

/// The first `names` columns and the last one are text. The others are numbers, and are aligned to the right.
fn table(head: &str, mut rows: Vec<Vec<String>>, names: usize) -> String {
    rows.insert(0, head.split(',').map(str::to_owned).collect());
    let width = |column: usize| rows.iter().map(|row| row[column].chars().count()).max();
    let widths = Vec::from_iter((0..rows[0].len()).filter_map(width));
    let line = |row: &Vec<String>| {
        let cells = row.iter().zip(&widths).enumerate();
        let cells = cells.map(|(column, (cell, width))| match column {
            _ if column < names => format!("{cell:<width$}  "),
            _ if column + 1 < row.len() => format!("{cell:>width$}  "),
            _ => format!("{cell}\n"),
        });
        String::from_iter(cells)
    };
    rows.iter().map(line).collect()
}

pub(super) fn json(results: &[Proved], version: &str) -> String {
    let finding = |finding: &Finding| {
        json!({
            "claim": finding.claim.text(),
            "name": finding.name,
            "verdict": finding.verdict.text(),
            "obligations": finding.obligations,
            "seconds": finding.duration.as_secs_f64(),
            "evidence": finding.evidence,
        })
    };
    let protocols = results.iter().map(|result| {
        json!({
            "protocol": result.protocol,
            "solver": version,
            "passed": result.proof.passed(),
            "linked": result.unlinked.is_empty(),
            "seconds": result.duration.as_secs_f64(),
            "findings": Value::from_iter(result.proof.findings.iter().map(finding)),
        })
    });
    format!("{:#}", Value::from_iter(protocols))
}

/// A suite for each protocol, and a case for each claim. An undecided claim is an error, because CI systems count a
/// skipped test as a pass.
pub(super) fn junit(results: &[Proved]) -> String {
    let mut out = String::from("<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<testsuites>\n");
    for result in results {
        let findings = Vec::from_iter(&result.proof.findings);
        let with = |verdict| count(&findings, |one| one.verdict == verdict);
        let title = format!("{}, proof", result.protocol);
        let title = escape(&title);
        out += &format!(
            "  <testsuite name=\"{title}\" tests=\"{}\" failures=\"{}\" errors=\"{}\" skipped=\"0\" time=\"{:.3}\">\n",
            findings.len(),
            with(Verdict::Failed),
            with(Verdict::Undecided),
            result.duration.as_secs_f64()
        );
        for finding in findings {
            let name = format!("{}: {}", finding.claim.text(), finding.name);
            let (name, time) = (escape(&name), finding.duration.as_secs_f64());
            out +=
                &format!("    <testcase classname=\"{title}\" name=\"{name}\" time=\"{time:.3}\"");
            let evidence = escape(finding.evidence.as_deref().unwrap_or_default());
            let verdict = finding.verdict.text();
            let element =
                |tag| format!("><{tag} message=\"{verdict}\">\n{evidence}</{tag}></testcase>\n");
            out += &match finding.verdict {
                Verdict::Proved => "/>\n".to_owned(),
                Verdict::Failed => element("failure"),
                _ => element("error"),
            };
        }
        out += "  </testsuite>\n";
    }
    out + "</testsuites>\n"
}
