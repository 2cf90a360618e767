//! The routes that stateright's page calls, answered from stateright's on-demand checker.
//!
//! | route | answer |
//! |---|---|
//! | `GET /.status` | the progress of the search, and the paths that it has found |
//! | `GET /.states` | the initial states |
//! | `GET /.states/0/2/1` | the steps that follow a path: the position of an initial state, and then of each action |
//! | `POST /.runtocompletion` | nothing; the search begins |

use super::files::Files;
use super::served::{Served, Visited};
use serde_json::{Value, json};
use stateright::{Checker, Model, Path};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use tiny_http::Method;

type Action = <Served as Model>::Action;

/// A path that the search has visited lately, which the page shows as its progress.
#[derive(Default)]
struct Recent {
    is_wanted: AtomicBool,
    actions: Mutex<Option<String>>,
}

/// Returns a function from the method and path of a request to the body of its answer, if there is one.
pub(super) fn routes(model: Served, files: Files) -> impl Fn(&Method, &str) -> Option<String> {
    let recent = Arc::<Recent>::default();
    let visited = Arc::clone(&recent);
    let visit = move |path: Path<Visited, Action>| {
        if visited.is_wanted.swap(false, Ordering::Relaxed) {
            let actions = Some(format!("{:?}", path.into_actions()));
            *(visited.actions.lock()).unwrap_or_else(PoisonError::into_inner) = actions;
        }
    };
    let checker = model.checker().visitor(visit).spawn_on_demand();
    move |method: &Method, path: &str| match (method, path) {
        (Method::Post, "/.runtocompletion") => {
            checker.run_to_completion();
            Some(String::new())
        }
        (Method::Get, "/.status") => Some(status(&checker, &recent).to_string()),
        (Method::Get, _) => match path.strip_prefix("/.states") {
            Some(positions) => steps(checker.model(), positions).map(|it| it.to_string()),
            None => files.iter().find(|it| it.0 == path).map(|it| it.1.clone()),
        },
        _ => None,
    }
}

fn status(checker: &impl Checker<Served>, recent: &Recent) -> Value {
    // This is read first, so that a search that is reported as done has all its results.
    let is_done = checker.is_done();
    let model = checker.model();
    let properties = Vec::from_iter(model.properties().into_iter().map(|property| {
        let path = checker.discovery(property.name);
        let path = path.map(|path| path.encode(model));
        json!([property.expectation, property.name, path])
    }));
    recent.is_wanted.store(true, Ordering::Relaxed);
    let recent_path = recent.actions.lock().ok().and_then(|it| (*it).clone());
    json!({
        "done": is_done,
        "state_count": checker.state_count(),
        "unique_state_count": checker.unique_state_count(),
        "max_depth": checker.max_depth(),
        "properties": properties,
        "recent_path": recent_path,
    })
}

/// The steps that are possible after the path with these `positions`, if the model has that path.
fn steps(model: &Served, positions: &str) -> Option<Value> {
    let positions = positions.split('/').filter(|it| !it.is_empty());
    let positions: Option<Vec<usize>> = positions.map(|it| it.parse().ok()).collect();
    let (positions, initial_states) = (positions?, model.init_states());
    let Some((first, later)) = positions.split_first() else {
        let initial_states = initial_states.into_iter().enumerate();
        let views = initial_states.map(|(position, it)| view(model, position, &[], Some(it)));
        return Some(Value::Array(views.collect()));
    };
    let offered = |state: &Visited| {
        let mut actions = Vec::new();
        model.actions(state, &mut actions);
        actions
    };
    let (mut state, mut taken) = (initial_states.get(*first)?.clone(), Vec::new());
    for position in later {
        let action = offered(&state).into_iter().nth(*position)?;
        let next = model.next_state(&state, action.clone())?;
        taken.push((state, action));
        state = next;
    }
    let mut views = Vec::new();
    for (position, action) in offered(&state).into_iter().enumerate() {
        let next = model.next_state(&state, action.clone());
        taken.push((state.clone(), action.clone()));
        let mut step = view(model, position, &taken, next);
        taken.pop();
        step["action"] = json!(model.format_action(&action));
        if let Some(outcome) = model.format_step(&state, action) {
            step["outcome"] = json!(outcome);
        }
        views.push(step);
    }
    Some(Value::Array(views))
}

/// The last of the steps `taken`. It has no `next` state if the model ignores its action.
fn view(
    model: &Served,
    position: usize,
    taken: &[(Visited, Action)],
    next: Option<Visited>,
) -> Value {
    // The page would show these properties only in the boxes that are removed from it.
    let mut view = json!({ "actionIndex": position, "properties": [] });
    if let Some(next) = next {
        view["state"] = json!(format!("{next:#?}"));
        if let Some(svg) = model.diagram(taken, &next) {
            view["svg"] = json!(svg);
        }
    }
    view
}
