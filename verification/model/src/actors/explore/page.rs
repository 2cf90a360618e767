//! The changes to stateright's page, its script and its answers.
//!
//! The page names the model by its Rust type, and opens before the initial state, with the steps below all properties. It also
//! shows verdicts that nothing has computed:
//!
//! - *Current state?* and *Per-state?* never evaluate a property. They say "Safety holds" of every state that is not on the path
//!   of a counterexample, so both boxes are removed.
//! - Every property is "Searching" before the search has begun, and for ever if there is no search.
//! - Every invariant "holds" after a search that has panicked, or that had no initial state.
//! - A property has a verdict although `check` leaves it undecided, as when a bound removes a kind of step.

use crate::explorer::{Answer, content};
use crate::search::actors::{IN_FULL, QuorateProtocol};
use crate::{Verdict, escape};
use serde_json::{Map, Value, json};
use tiny_http::Response;

/// The script that rearranges stateright's page. It must run before stateright's own.
const OPEN_ON_STEPS: &str = include_str!("open_on_steps.js");
const THEIR_SCRIPT: &str = "<script src=\"app.js\">";

/// The button that starts stateright's search, which can be paused, but neither ended nor limited in memory.
const THEIR_SEARCH: &str =
    r#"<button type="submit" onclick="runToCompletion()">Run to completion</button>"#;

/// The reason why no invariant holds if [`crate::System::hidden_violation`] finds one.
const HIDDEN: &str = "`check` finds a violation that depends on a field which `Eq` and `Hash` omit";

/// Each text of stateright's script with its replacement.
const SCRIPT_EDITS: [(&str, &str); 6] = [
    // With relative addresses, the page also works behind a proxy that adds a prefix.
    ("fetch('/.", "fetch('."),
    ("fetch(`/.", "fetch(`."),
    ("console.log({json});", "window.hasBegun = json.has_begun;"),
    (
        "return '🔎 Searching: '",
        "return window.hasBegun ? '🔎 Searching: ' : 'Not checked yet: '",
    ),
    (
        "status.recentPath =",
        "status.properties.unshift(...arguments[0].undecided ?? []); status.recentPath =",
    ),
    ("(refreshStatus, 5000)", "(refreshStatus, 1000)"),
];

/// The page of one configuration.
pub(super) struct Page {
    /// Shares its counts with the model that stateright searches.
    pub(super) model: QuorateProtocol,
    pub(super) title: String,
    /// The reason why the configuration is not searched, if it is not.
    pub(super) no_search: Option<&'static str>,
    /// The invariants that are listed before the others.
    pub(super) main_invariants: Vec<&'static str>,
    /// Whether the search was started.
    pub(super) has_begun: bool,
    /// Whether code of the protocol has panicked, which ends the search.
    pub(super) has_panicked: bool,
}

impl Page {
    /// stateright's answer `body` for `url`, with the changes.
    pub(super) fn adapted(&self, url: &str, body: String) -> Answer {
        match url {
            "/" => {
                let html = content("text/html; charset=utf-8");
                Response::from_data(self.html(body)).with_header(html)
            }
            "/app.js" => {
                let edits = SCRIPT_EDITS.iter();
                Response::from_data(edits.fold(body, |script, (old, new)| script.replace(old, new)))
            }
            "/.status" => edited(body, "", |status| self.edit_status(status)),
            // An initial state has no outcome of a step, and stateright would show all its fields instead.
            "/.states" => edited(body, "/0", |initial| {
                let state = initial.get("state").and_then(Value::as_str);
                let lines = state.unwrap_or_default().lines();
                let outcome = Vec::from_iter(lines.take_while(|line| !line.contains(IN_FULL)));
                initial.insert("outcome".to_owned(), outcome.join("\n").into());
            }),
            _ => Response::from_data(body),
        }
    }

    fn html(&self, mut page: String) -> String {
        let heading = match self.no_search {
            Some(_) => "",
            None => "<h2>Properties within the bounds</h2>",
        };
        replace_between(&mut page, "<h2>Properties</h2>", "</div>", heading);
        let of_state = "<!-- ko if: showCurrentStateProperties -->";
        replace_between(&mut page, of_state, "<h2>Path of Actions", "");
        let title = escape(&self.title);
        let script = format!("<script>{OPEN_ON_STEPS}</script>{THEIR_SCRIPT}");
        page.replacen(THEIR_SEARCH, self.no_search.unwrap_or(THEIR_SEARCH), 1)
            .replacen("<h3>Global</h3>", "", 1)
            .replacen(THEIR_SCRIPT, &script, 1)
            .replacen("href=\"/\"", "href=\".\"", 1)
            .replacen("Stateright Explorer</a>", &format!("{title}</a>"), 1)
            .replacen("</title>", &format!(" – {title}</title>"), 1)
    }

    fn edit_status(&self, status: &mut Map<String, Value>) {
        let failure = if self.has_panicked {
            Some("the search has ended with a panic; see the terminal")
        } else {
            let is_empty = status.get("unique_state_count") == Some(&0.into());
            is_empty.then_some("the initial state is not within the bounds")
        };
        let is_done = status.get("done") == Some(&true.into());
        let generated = status.get("state_count").and_then(Value::as_u64);
        let mut undecided = Vec::new();
        if let Some(Value::Array(properties)) = status.get_mut("properties") {
            // A property is its expectation, its name, and the path to an example or a counterexample.
            let has_path = |property: &Value| property[2].is_string();
            if failure.is_some() || self.no_search.is_some() {
                properties.retain(has_path);
            }
            let generated = usize::try_from(generated.unwrap_or(0)).unwrap_or(usize::MAX);
            undecided = self.withdraw(properties, is_done.then_some(generated));
            // Violations come first, then the main invariants, the examples and the rest.
            properties.sort_by_key(|property| {
                let is_invariant = property[0] == "Always";
                let is_main = self.main_invariants.iter().any(|name| property[1] == *name);
                (
                    !(is_invariant && has_path(property)),
                    !is_main,
                    is_invariant,
                )
            });
        }
        let model = match failure {
            Some(failure) => format!("{} ({failure})", self.title),
            None => self.title.clone(),
        };
        status.insert("model".to_owned(), model.into());
        status.insert("has_begun".to_owned(), self.has_begun.into());
        status.insert("undecided".to_owned(), undecided.into());
    }

    /// Removes the properties whose verdicts a check would not accept, and returns their lines for the page. A search that
    /// has ended gives the number of states that it has `generated`.
    fn withdraw(&self, properties: &mut Vec<Value>, generated: Option<usize>) -> Vec<Value> {
        let hidden = generated.and_then(|states| self.model.watched().hidden_violation(states));
        let mut lines = Vec::new();
        properties.retain(|property| {
            let name = property[1].as_str().unwrap_or_default();
            let verdict = match (property[0] == "Always", property[2].is_string()) {
                (true, true) => Verdict::Violated,
                (false, true) => Verdict::Found,
                _ if generated.is_none() => Verdict::Undecided,
                (true, false) => Verdict::Holds,
                (false, false) => Verdict::NotFound,
            };
            let is_hidden = verdict == Verdict::Holds && hidden.is_some();
            let reason = self.model.objection(name, verdict);
            let Some(reason) = reason.or_else(|| is_hidden.then(|| HIDDEN.to_owned())) else {
                return true;
            };
            let name = format!("{name} ({reason})");
            lines.push(
                json!({ "summary": "⚠️ Undecided: ", "expectation": property[0], "name": name }),
            );
            false
        });
        lines
    }
}

/// Replaces the text from the first `start` up to the next `end`, which stays.
fn replace_between(text: &mut String, start: &str, end: &str, replacement: &str) {
    if let Some(from) = text.find(start)
        && let Some(length) = text[from..].find(end)
    {
        text.replace_range(from..from + length, replacement);
    }
}

/// The JSON text `body` after a change of the object at `pointer`, if it has one.
fn edited(body: String, pointer: &str, edit: impl FnOnce(&mut Map<String, Value>)) -> Answer {
    let Ok(mut json) = serde_json::from_str::<Value>(&body) else {
        return Response::from_data(body);
    };
    if let Some(Value::Object(object)) = json.pointer_mut(pointer) {
        edit(object);
    }
    Response::from_data(json.to_string())
}
