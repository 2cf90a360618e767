//! Runs as a web page: an overview, the failures, and for each protocol its properties, diagrams and configurations.

use crate::conclusion::{extent, verdict};
use crate::matrix::{counted, grouped, rows};
use crate::table::{bounds, coverage};
use crate::write::slug;
use crate::{Evidence, Finding, Outputs, Run, passed, undecided};
use quorate_model::{Verdict, escape};
use std::fmt::Write;
use std::time::{SystemTime, UNIX_EPOCH};

const STYLE: &str = include_str!("html.css");

/// The files and texts that go with a finding. Paths are relative to the page.
pub(crate) struct Attachments {
    pub(crate) diagram: Option<String>,
    /// The file of the counterexample.
    pub(crate) file: Option<String>,
    /// The command that replays that file.
    pub(crate) replay: Option<String>,
    /// The description of a known-bad design that the finding refutes.
    pub(crate) mistake: Option<String>,
}

type AttachmentsOf<'a> = &'a dyn Fn(&Run, &Finding) -> Attachments;

/// Appends a line to the page. Writing to a string cannot fail.
macro_rules! put {
    ($out:expr, $($format:tt)*) => {
        let _ = writeln!($out, $($format)*);
    };
}

/// The outputs as one page, written at the moment `now`.
pub(crate) fn html(
    title: &str,
    now: SystemTime,
    outputs: &Outputs<'_>,
    attached: AttachmentsOf<'_>,
) -> String {
    let (mut out, runs) = (String::new(), outputs.runs);
    let (title, date, version) = (escape(title), date(now), env!("CARGO_PKG_VERSION"));
    put!(
        out,
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head><meta charset=\"utf-8\"/>\
         <meta name=\"viewport\" content=\"width=device-width\"/><title>{title}</title>\
         <style>{STYLE}</style></head>\n<body>\n<h1>{title}</h1>\n\
         <p class=\"soft\">{date} · Quorate {version} · also as <a href=\"report.json\">JSON</a>, \
         <a href=\"junit.xml\">JUnit XML</a> and <a href=\"table.md\">Markdown</a></p>\n\
         <p class=\"verdict\"><span class=\"{}\">{}</span>; {}</p>",
        class(runs),
        verdict(runs),
        extent(runs),
    );
    for line in crate::covered(runs).lines() {
        put!(out, "<p>{}</p>", escape(line));
    }
    left_out(&mut out, outputs);
    assumptions(&mut out, runs);
    let protocols = || runs.chunk_by(|one, other| one.protocol == other.protocol);
    out.push_str("<nav>\n");
    for runs in protocols() {
        let name = &runs[0].protocol;
        put!(
            out,
            "<a class=\"{}\" href=\"#{}\"><b>{}</b><span>{}</span><span class=\"soft\">{}</span></a>",
            class(runs),
            slug(name),
            escape(name),
            verdict(runs),
            extent(runs),
        );
    }
    out.push_str("</nav>\n");
    failures(&mut out, runs, attached);
    for runs in protocols() {
        let name = &runs[0].protocol;
        put!(out, "<h2 id=\"{}\">{}</h2>", slug(name), escape(name));
        if protocols().nth(1).is_some() {
            assumptions(&mut out, runs);
        }
        properties(&mut out, runs);
        gallery(&mut out, runs, attached);
        out.push_str("<h3>Configurations</h3>\n");
        for run in runs {
            configuration(&mut out, run, attached);
        }
    }
    out.push_str("</body>\n</html>\n");
    out
}

/// A folded list for each protocol and reason.
fn left_out(out: &mut String, outputs: &Outputs<'_>) {
    for group in outputs.groups() {
        put!(
            out,
            "<details><summary>left out of {}: {} ({})</summary><ul>",
            escape(group.protocol),
            counted(group.checks.len() as u64, "checks"),
            escape(group.reason),
        );
        for check in group.checks {
            let engine = check.engine.text();
            put!(out, "<li>{engine}: {}</li>", escape(&check.part));
        }
        out.push_str("</ul></details>\n");
    }
}

fn assumptions(out: &mut String, runs: &[Run]) {
    for line in crate::assumptions(runs).lines() {
        put!(out, "<p class=\"soft\">{}</p>", escape(line));
    }
}

/// The style of a verdict on `runs`.
fn class(runs: &[Run]) -> &'static str {
    let mut findings = runs.iter().flat_map(|run| &run.findings);
    style(passed(runs), findings.any(Finding::has_failed))
}

fn style(has_passed: bool, has_failed: bool) -> &'static str {
    match (has_passed, has_failed) {
        (true, _) => "good",
        (false, true) => "bad",
        (false, false) => "open",
    }
}

fn failures(out: &mut String, runs: &[Run], attached: AttachmentsOf<'_>) {
    for run in runs {
        for finding in run.findings.iter().filter(|one| one.has_failed()) {
            put!(
                out,
                "<h2><span class=\"bad\">{}: {}</span> <span class=\"soft\">{}, {}</span></h2>",
                finding.verdict.text(),
                escape(&finding.property),
                escape(&run.title()),
                run.engine.text(),
            );
            let attachments = attached(run, finding);
            if let Some(file) = attachments.file {
                put!(
                    out,
                    "<p><a href=\"{file}\">The counterexample's file</a> opens in the explorer.</p>"
                );
            }
            if let Some(command) = attachments.replay {
                put!(out, "<pre>{}</pre>", escape(&command));
            }
            if let Some(file) = attachments.diagram {
                put!(out, "<img src=\"{file}\" alt=\"the steps as a diagram\"/>");
            }
            if let Some(evidence) = &finding.evidence {
                let text = evidence.text();
                put!(
                    out,
                    "<details><summary>The steps as text</summary><pre>{}</pre></details>",
                    escape(&text)
                );
            }
        }
    }
    let open = undecided(runs);
    if !open.is_empty() {
        put!(
            out,
            "<h2 class=\"open\">Undecided</h2>\n<pre>{}</pre>",
            escape(&open)
        );
    }
}

/// The table of properties. Those that only had to be reached or refuted, and were, are folded away.
fn properties(out: &mut String, runs: &[Run]) {
    let is_evidence = |verdicts: &[(&str, Verdict)]| {
        let mut verdicts = verdicts.iter();
        verdicts.all(|(_, verdict)| matches!(verdict, Verdict::Found | Verdict::Refuted))
    };
    let rows = rows(runs).into_iter();
    let (evidence, claims): (Vec<_>, Vec<_>) = rows.partition(|row| is_evidence(&row.verdicts));
    for (rows, is_folded) in [(claims, false), (evidence, true)] {
        if rows.is_empty() {
            continue;
        }
        if is_folded {
            let count = counted(rows.len() as u64, "checks");
            put!(
                out,
                "<details><summary>Reached or refuted as expected: {count}</summary>"
            );
        }
        out.push_str(
            "<div class=\"wide\"><table><tr><th>property</th><th>engine</th><th class=\"number\">looked at</th>\
             <th>verdict</th></tr>\n",
        );
        for row in rows {
            put!(
                out,
                "<tr><td>{}</td><td>{}</td><td class=\"number\">{}</td><td class=\"{}\">{}</td></tr>",
                escape(row.property),
                row.engine.text(),
                row.looked_at(),
                style(row.passed(), row.has_failed()),
                escape(&row.verdict()),
            );
        }
        out.push_str(if is_folded {
            "</table></div></details>\n"
        } else {
            "</table></div>\n"
        });
    }
}

/// The diagrams of everything that was refuted as expected, and the first example of each `sometimes` property.
fn gallery(out: &mut String, runs: &[Run], attached: AttachmentsOf<'_>) {
    let mut figures = String::new();
    let mut shown: Vec<&str> = Vec::new();
    for run in runs {
        for finding in &run.findings {
            let is_new = match finding.verdict {
                Verdict::Found => !shown.contains(&finding.property.as_str()),
                verdict => verdict == Verdict::Refuted,
            };
            let Attachments {
                diagram, mistake, ..
            } = attached(run, finding);
            let Some(file) = diagram.filter(|_| is_new) else {
                continue;
            };
            shown.push(&finding.property);
            let mistake = mistake.map(|text| format!("<span>{}</span>", escape(&text)));
            put!(
                figures,
                "<figure><figcaption>{}<span class=\"soft\">{} · {}</span>{}</figcaption>\
                 <a href=\"{file}\"><img loading=\"lazy\" src=\"{file}\" alt=\"the steps as a diagram\"/></a></figure>",
                escape(&finding.property),
                outcome(finding),
                escape(&run.part),
                mistake.unwrap_or_default(),
            );
        }
    }
    if !figures.is_empty() {
        put!(
            out,
            "<h3>Examples and expected counterexamples</h3>\n<div class=\"gallery\">{figures}</div>"
        );
    }
}

fn configuration(out: &mut String, run: &Run, attached: AttachmentsOf<'_>) {
    let sizes = run
        .sizes()
        .map(|count| format!("{} {}", grouped(count.value), count.name));
    put!(
        out,
        "<details><summary>{}: {}: <span class=\"{}\">{}</span> <span class=\"soft\">{}, {:.1} s</span></summary>\n<table>",
        run.engine.text(),
        escape(&run.part),
        class(std::slice::from_ref(run)),
        escape(&run.summary()),
        escape(&Vec::from_iter(sizes).join(", ")),
        run.seconds,
    );
    let setting = [
        ("within", bounds(&run.within)),
        ("assuming", run.assumptions()),
        ("on disk", Vec::from_iter(run.checkpoint_notes()).join("; ")),
    ];
    let covered = coverage(run)
        .into_iter()
        .map(|(category, counts)| (category.text(), counts));
    for (label, text) in setting.into_iter().chain(covered) {
        if !text.is_empty() {
            put!(out, "<tr><th>{label}</th><td>{}</td></tr>", escape(&text));
        }
    }
    out.push_str("</table>\n<ul>\n");
    for finding in &run.findings {
        let line = format!("{}: {}", escape(&finding.property), outcome(finding));
        let evidence = match (attached(run, finding).diagram, &finding.evidence) {
            (Some(file), _) => {
                format!("<img loading=\"lazy\" src=\"{file}\" alt=\"the steps as a diagram\"/>")
            }
            (None, Some(Evidence::Text(text))) => format!("<pre>{}</pre>", escape(text)),
            (None, _) => {
                put!(out, "<li>{line}</li>");
                continue;
            }
        };
        put!(
            out,
            "<li><details><summary>{line}</summary>{evidence}</details></li>"
        );
    }
    out.push_str("</ul></details>\n");
}

/// The verdict, with the length of its evidence.
fn outcome(finding: &Finding) -> String {
    let verdict = finding.verdict.text();
    match finding.listed_steps() {
        Some(steps) => format!("{verdict} in {}", counted(steps as u64, "steps")),
        None => verdict.to_owned(),
    }
}

/// A moment in UTC. A calendar library would lengthen the build of every protocol's checks for this one line.
fn date(moment: SystemTime) -> String {
    let seconds = moment
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default()
        .as_secs();
    let (mut day, minutes) = (seconds / 86_400, seconds % 86_400 / 60);
    let (mut year, mut month) = (1970_u64, 1);
    loop {
        let is_leap =
            year.is_multiple_of(4) && (!year.is_multiple_of(100) || year.is_multiple_of(400));
        let days = match month {
            2 => 28 + u64::from(is_leap),
            4 | 6 | 9 | 11 => 30,
            _ => 31,
        };
        if day < days {
            let (day, hour, minute) = (day + 1, minutes / 60, minutes % 60);
            return format!("{year}-{month:02}-{day:02} {hour:02}:{minute:02} UTC");
        }
        day -= days;
        (year, month) = (year + month / 12, month % 12 + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn dates_are_those_of_the_calendar() {
        let at = |seconds| date(UNIX_EPOCH + Duration::from_secs(seconds));
        assert_eq!(at(0), "1970-01-01 00:00 UTC");
        assert_eq!(at(951_868_799), "2000-02-29 23:59 UTC");
        assert_eq!(at(4_107_542_400), "2100-03-01 00:00 UTC");
    }
}
