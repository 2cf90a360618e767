//! Walking through the states by hand, in a browser.
//!
//! Everything that can happen can be chosen; the bounds are those of the search, which looks for examples and
//! counterexamples when it is asked to. The page's address has the configuration and the steps that lead to the state, in the
//! notation of a [`Counterexample`]: a link brings somebody else to the same state, also when the order of choices has changed.

mod brief;
mod lassos;
mod look;
mod search;

pub(crate) use brief::{changes, changes_only, fields};

use self::lassos::{Decide, Lassos};
use self::look::Look;
use self::search::Searched;
use crate::actors::{ActorNetwork, QuorateProtocol};
use crate::any::AnyProtocol;
use crate::counterexample::line;
use crate::trace::{COPY, PathStep};
use crate::{Bound, CRASH_LOSES, Counterexample, Protocol, State, System, Trace, Tuning, What};
use serde::Serialize;
use stateright::Model;
use std::io::{self, Cursor, Read};
use std::net::{SocketAddr, TcpListener};
use std::sync::Arc;
use tiny_http::{Header, Method, Request, Response, Server};

/// The files of the page: address, type and content.
const FILES: [(&str, &str, &str); 6] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_str!("explore/page/index.html"),
    ),
    (
        "/style.css",
        "text/css; charset=utf-8",
        include_str!("explore/page/style.css"),
    ),
    ("/main.js", SCRIPT, include_str!("explore/page/main.js")),
    ("/walk.js", SCRIPT, include_str!("explore/page/walk.js")),
    ("/show.js", SCRIPT, include_str!("explore/page/show.js")),
    (
        "/properties.js",
        SCRIPT,
        include_str!("explore/page/properties.js"),
    ),
];

type AnySystem = System<AnyProtocol>;
type AnyAction = <AnySystem as Model>::Action;

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// Serves a page for `protocol` at `address`, until the process ends: the states, step by step, as one chooses.
///
/// `ready` is called with the address once it is bound; with port 0 it is the one that the system chose.
///
/// # Errors
///
/// If the address cannot be bound.
///
/// # Panics
///
/// As [`System::new`].
pub fn explore<P: Protocol>(
    protocol: P,
    address: SocketAddr,
    ready: impl FnOnce(SocketAddr),
) -> io::Result<()> {
    let name = protocol.name().to_owned();
    explore_all(&name, vec![Explorable::new(protocol)], address, ready)
}

/// Serves a page for all `configurations` of the protocol called `name`, as [`explore`] does for one. The page opens
/// with the first one.
///
/// # Errors
///
/// If the address cannot be bound, or if there is no configuration.
pub fn explore_all(
    name: &str,
    configurations: Vec<Explorable>,
    address: SocketAddr,
    ready: impl FnOnce(SocketAddr),
) -> io::Result<()> {
    if configurations.is_empty() {
        return Err(io::Error::other("no configuration to explore"));
    }
    let listener = TcpListener::bind(address)?;
    ready(listener.local_addr()?);
    serve(name, configurations, listener)
}

fn serve(name: &str, mut configurations: Vec<Explorable>, listener: TcpListener) -> io::Result<()> {
    // A title identifies a configuration in links, and safety and liveness may use the same one.
    let safety = configurations.iter().filter(|one| one.decide.is_none());
    let safety: Vec<String> = safety.map(|one| one.title.clone()).collect();
    for one in &mut configurations {
        if one.decide.is_some() && safety.contains(&one.title) {
            one.title += " (liveness)";
        }
    }
    let server = Server::from_listener(listener, None).map_err(io::Error::other)?;
    let mut explorer = Explorer {
        name,
        titles: configurations.iter().map(|one| one.title.clone()).collect(),
        configurations,
    };
    for mut request in server.incoming_requests() {
        let response = explorer.respond(&mut request);
        // Whoever has gone does not read it.
        let _ = request.respond(response);
    }
    Ok(())
}

/// A configuration for [`explore_all`], without the types of its protocol.
pub struct Explorable {
    title: String,
    about: String,
    notation: &'static [(&'static str, &'static str)],
    /// The property that a known-bad design breaks.
    breaks: Option<&'static str>,
    bounds: Vec<Bound>,
    pub(crate) system: Arc<AnySystem>,
    /// The titles of the liveness properties, and their check, if the configuration is explored for those.
    promises: Vec<String>,
    decide: Option<Decide>,
    search: Option<Box<dyn Searching>>,
}

/// A search in the background.
trait Searching {
    fn progress(&mut self) -> Searched;
    /// Ends the search, and returns how far it was.
    fn stop(self: Box<Self>) -> Searched;
}

struct Explorer<'a> {
    name: &'a str,
    titles: Vec<String>,
    configurations: Vec<Explorable>,
}

/// A state, how it was come to, and what may happen next.
#[derive(Serialize)]
struct Place<'a> {
    /// The protocol.
    name: &'a str,
    /// All configurations.
    titles: &'a [String],
    /// The configuration of this state.
    title: &'a str,
    /// See [`Protocol::about`].
    about: &'a str,
    /// See [`Protocol::notation`].
    notation: &'a [(&'a str, &'a str)],
    /// The property that a known-bad design breaks.
    breaks: Option<&'a str>,
    bounds: &'a [Bound],
    /// The liveness properties, which the page shows instead of those of `now`.
    promises: &'a [String],
    /// The steps before it, as a [`Counterexample`] has them.
    steps: Vec<String>,
    /// Why these are not all that were asked for.
    wrong: Option<String>,
    /// See [`Walk::beyond`].
    beyond: bool,
    now: Look,
    /// The same one step before.
    before: Option<Look>,
    svg: String,
}

/// The largest request that is read.
const REQUEST_BYTES_MAX: u64 = 1 << 20;

type Answer = Response<Cursor<Vec<u8>>>;

impl Explorer<'_> {
    fn respond(&mut self, request: &mut Request) -> Answer {
        let mut text = String::new();
        let mut body = request.as_reader().take(REQUEST_BYTES_MAX);
        if let Err(error) = body.read_to_string(&mut text) {
            return Response::from_string(error.to_string()).with_status_code(400);
        }
        match (request.method(), request.url()) {
            (Method::Get, url) => {
                let mut files = FILES.into_iter();
                let file = files.find(|(address, ..)| *address == url);
                file.map_or_else(not_found, |(_, kind, text)| {
                    Response::from_string(text).with_header(content(kind))
                })
            }
            (Method::Post, "/state") => json(&self.open(&text)),
            (Method::Post, "/search") => match self.position(&text) {
                Some(place) => json(&self.configurations[place].search()),
                None => not_found(),
            },
            (Method::Post, "/stop") => {
                let search = self.position(&text);
                let search = search.and_then(|place| self.configurations[place].search.take());
                search.map_or_else(not_found, |search| json(&search.stop()))
            }
            _ => not_found(),
        }
    }

    fn position(&self, title: &str) -> Option<usize> {
        self.titles.iter().position(|one| line(one) == line(title))
    }

    /// The state after the steps of a [`Counterexample`], as far as they are possible; without one, the first state.
    fn open(&self, text: &str) -> Place<'_> {
        if text.is_empty() {
            return self.place(0, &[], None);
        }
        let counterexample: Counterexample = match text.parse() {
            Ok(counterexample) => counterexample,
            Err(error) => return self.place(0, &[], Some(error.to_string())),
        };
        let title = &counterexample.configuration;
        match self.position(title) {
            Some(configuration) => self.place(configuration, &counterexample.steps, None),
            None => {
                let wrong = format!("There is no configuration “{title}” here.");
                self.place(0, &[], Some(wrong))
            }
        }
    }

    fn place(&self, configuration: usize, steps: &[String], wrong: Option<String>) -> Place<'_> {
        let Explorable {
            title,
            about,
            notation,
            breaks,
            bounds,
            promises,
            system,
            ..
        } = &self.configurations[configuration];
        let Walk {
            mut path,
            at,
            prevented,
            beyond,
        } = walk(system, steps, breaks.is_some());
        let impossible = |step| format!("Step {} is not possible here: {step}", path.len() + 1);
        let (now, before) = (system.look(&at), path.last());
        let taken = path.iter().flat_map(|(_, action)| action);
        let taken = taken.map(|action| text(system, action));
        let mut place = Place {
            name: self.name,
            titles: &self.titles,
            title,
            about,
            notation,
            breaks: *breaks,
            bounds,
            promises,
            steps: taken.collect(),
            wrong: wrong.or(prevented.map(impossible)),
            beyond,
            now,
            before: before.map(|(state, _)| system.look(state)),
            svg: String::new(),
        };
        path.push((at, None));
        let mut trace = Trace::new(system.protocol(), &path);
        trace.reason = place.now.violation().filter(|_| !beyond);
        // A search finds this property one step early, in the state in which a crash would lose records.
        let mut properties = place.now.properties.iter_mut();
        if let Some(property) = properties.find(|property| property.name == CRASH_LOSES) {
            let mut steps = trace.steps.iter();
            property.holds =
                steps.any(|step| matches!(&step.what, What::Crash { lost } if !lost.is_empty()));
        }
        Place {
            svg: trace.to_unfolded_svg(),
            ..place
        }
    }
}

/// Where steps lead.
struct Walk<'a> {
    path: Vec<PathStep<AnyProtocol>>,
    /// The state after them.
    at: State<AnyProtocol>,
    /// The first step that is not possible.
    prevented: Option<&'a str>,
    /// Whether the steps go further than a search does, so that an invariant may be false without a check failing. A
    /// search still evaluates the first state that exceeds a bound. The bound on messages in flight does not count,
    /// because it limits only how many of them ever arrive.
    beyond: bool,
}

/// Takes steps as long as they are possible; if steps may have been `renamed`, also those that only begin as one that is possible.
fn walk<'a>(system: &AnySystem, steps: &'a [String], renamed: bool) -> Walk<'a> {
    let mut walk = Walk {
        path: Vec::new(),
        at: system.init_states().swap_remove(0),
        prevented: None,
        beyond: false,
    };
    for step in steps {
        let mut offers = Vec::new();
        system.unbounded_actions(&walk.at, &mut offers);
        let mut actions = offers.iter();
        let action = actions.find(|action| text(system, action) == *step);
        let action = action.or_else(|| earlier(system, &offers, step).filter(|_| renamed));
        let action = action.cloned();
        let next = action.and_then(|action| {
            let next = system.next_state(&walk.at, action.clone())?;
            Some((action, next))
        });
        let Some((action, next)) = next else {
            walk.prevented = Some(step);
            break;
        };
        walk.beyond |= system.exceeded(&walk.at).is_some() || system.leaves_out(&walk.at, &action);
        let before = std::mem::replace(&mut walk.at, next);
        walk.path.push((before, Some(action)));
    }
    walk
}

impl Explorable {
    /// See [`explore_all`].
    ///
    /// # Panics
    ///
    /// As [`System::new`].
    pub fn new<P: Protocol>(protocol: P) -> Self {
        Explorable::of(&AnyProtocol::shared(Arc::new(protocol)))
    }

    /// A configuration whose page shows the liveness properties, and searches for their lassos.
    ///
    /// # Panics
    ///
    /// As [`System::new`].
    pub fn for_liveness<P: Protocol>(protocol: P) -> Self {
        Explorable::with_liveness(AnyProtocol::undamaged(Arc::new(protocol)))
    }

    pub(crate) fn with_liveness(protocol: Arc<AnyProtocol>) -> Self {
        let explorable = Explorable::of(&protocol);
        Explorable {
            promises: protocol.liveness().titles(),
            decide: Some(Arc::new(move |options| {
                let decided =
                    crate::liveness::decide_any(Arc::clone(&protocol), options, &Tuning::default());
                decided.map(|covered| covered.report)
            })),
            ..explorable
        }
    }

    /// The configuration's name.
    pub fn title(&self) -> &str {
        &self.title
    }

    pub(crate) fn of(protocol: &Arc<AnyProtocol>) -> Self {
        Explorable {
            title: protocol.name().to_owned(),
            about: protocol.about(),
            notation: protocol.notation(),
            breaks: None,
            bounds: protocol.bounds().list(protocol.nodes().len()),
            system: Arc::new(System::new(Arc::clone(protocol))),
            promises: Vec::new(),
            decide: None,
            search: None,
        }
    }

    /// The same with this description.
    pub(crate) fn described(self, about: &str) -> Self {
        Explorable {
            about: about.to_owned(),
            ..self
        }
    }

    /// The same, known to break a property.
    pub(crate) fn refuted_by(self, breaks: &'static str) -> Self {
        Explorable {
            breaks: Some(breaks),
            ..self
        }
    }

    /// The progress of the search, which the first call begins.
    fn search(&mut self) -> Searched {
        let begin = || -> Box<dyn Searching> {
            match &self.decide {
                Some(decide) => Box::new(Lassos::begin(decide, Arc::clone(&self.system))),
                None => search::begin(Arc::clone(&self.system.protocol)),
            }
        };
        self.search.get_or_insert_with(begin).progress()
    }
}

impl AnySystem {
    /// The same protocol within the same bounds, as an actor model.
    pub(crate) fn actors(&self, network: ActorNetwork) -> QuorateProtocol {
        let system = System::bounded(Arc::clone(&self.protocol), self.bounds.clone());
        QuorateProtocol::new(system, network)
    }
}

/// The action that an earlier release called `step`: messages and commands of known-bad designs have had other names. It is the
/// only one that the same node takes, with a message from the same sender or a command of the same client.
fn earlier<'a>(system: &AnySystem, offers: &'a [AnyAction], step: &str) -> Option<&'a AnyAction> {
    let (head, _) = step.split_once(": ")?;
    let begins = |action: &&AnyAction| {
        let text = text(system, action);
        let begins = text
            .split_once(": ")
            .is_some_and(|(other, _)| other == head);
        begins && text.ends_with(COPY) == step.ends_with(COPY)
    };
    let mut alike = offers.iter().filter(begins);
    alike.next().filter(|_| alike.next().is_none())
}

/// An action as a [`Counterexample`] has it.
fn text(system: &AnySystem, action: &AnyAction) -> String {
    line(&system.format_action(action))
}

fn not_found() -> Answer {
    Response::from_string("not found").with_status_code(404)
}

fn content(kind: &str) -> Header {
    Header::from_bytes("Content-Type", kind).expect("the header is ASCII")
}

fn json(value: &impl Serialize) -> Answer {
    match serde_json::to_vec(value) {
        Ok(bytes) => Response::from_data(bytes).with_header(content("application/json")),
        Err(error) => Response::from_string(error.to_string()).with_status_code(500),
    }
}
