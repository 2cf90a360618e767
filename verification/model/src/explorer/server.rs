//! The explorer's HTTP routes.
//!
//! | route | body | answer |
//! |---|---|---|
//! | `POST /state` | the text of a [`Counterexample`], or nothing | the state after its steps |
//! | `POST /sync` | as for `/state` | the state once all disks have synced |
//! | `POST /quiet` | as for `/state` | the state once all messages have arrived too |
//! | `POST /search`, `POST /stop` | a configuration's title | the progress of its search |
//! | `POST /pause` | nothing | `null`, once it is time to poll again |

use super::menu::{Group, Section, sections};
use super::{Explorable, Heading, Route, Settle, View};
use crate::text::{line, panic_text};
use crate::{Counterexample, Expectation};
use quorate_process::pages::{Hosts, PageGuard};
use serde::Serialize;
use std::io::{self, Cursor, Read, Write};
use std::net::TcpListener;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::thread;
use std::time::{Duration, Instant, SystemTime};
use tiny_http::{HTTPVersion, Header, Method, Request, Response, Server};

/// The files of the page: address, type and content.
const FILES: [(&str, &str, &str); 8] = [
    (
        "/",
        "text/html; charset=utf-8",
        include_str!("page/index.html"),
    ),
    (
        "/style.css",
        "text/css; charset=utf-8",
        include_str!("page/style.css"),
    ),
    ("/main.js", SCRIPT, include_str!("page/main.js")),
    ("/walk.js", SCRIPT, include_str!("page/walk.js")),
    ("/show.js", SCRIPT, include_str!("page/show.js")),
    ("/table.js", SCRIPT, include_str!("page/table.js")),
    ("/run.js", SCRIPT, include_str!("page/run.js")),
    ("/properties.js", SCRIPT, include_str!("page/properties.js")),
];

const SCRIPT: &str = "text/javascript; charset=utf-8";

/// The end of the title of a liveness configuration that has the name of another one.
const LIVENESS: &str = " (liveness)";

/// The largest request that is read.
const REQUEST_BYTES_MAX: u64 = 1 << 20;

/// The time between two polls of a page. The server measures it, because a browser delays the timers of a hidden tab by up to a
/// minute, and the search would then end as if its page had been closed.
const PAUSE: Duration = Duration::from_millis(250);

/// How often the server looks for abandoned searches while no request arrives.
const IDLE_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) type Answer = Response<Cursor<Vec<u8>>>;

pub(super) fn serve(
    name: &str,
    mut configurations: Vec<Explorable>,
    run: &dyn Fn(&str) -> Option<Explorable>,
    listener: TcpListener,
) -> io::Result<()> {
    // A title identifies a configuration in links, and safety and liveness may use the same one.
    let safety = configurations
        .iter()
        .filter(|one| one.group != Group::Liveness);
    let safety: Vec<String> = safety.map(|one| one.title.clone()).collect();
    for one in &mut configurations {
        if one.group == Group::Liveness && safety.contains(&one.title) {
            one.title += LIVENESS;
        }
    }
    number_equal_titles(&mut configurations);
    let guard = PageGuard::new(listener.local_addr()?, Hosts::Local);
    let server = Server::from_listener(listener, None).map_err(io::Error::other)?;
    let mut explorer = Explorer {
        name,
        started: format!("{:?}", SystemTime::now()),
        titles: configurations.iter().map(|one| one.title.clone()).collect(),
        groups: sections(&configurations),
        configurations,
        run,
    };
    loop {
        let waiting_since = Instant::now();
        let request = server.recv_timeout(IDLE_INTERVAL)?;
        // The interval is exceeded if the process was suspended, and pages could not poll in that time.
        explorer.end_abandoned_searches(waiting_since.elapsed().min(IDLE_INTERVAL));
        let Some(mut request) = request.and_then(|request| admitted(guard, request)) else {
            continue;
        };
        if (request.method(), path(&request)) == (&Method::Post, "/pause") {
            thread::spawn(move || {
                thread::sleep(PAUSE);
                answer(request, json(&()));
            });
            continue;
        }
        // A panic in the user's model fails one request, and the other states can still be explored.
        let response = catch_unwind(AssertUnwindSafe(|| explorer.respond(&mut request)));
        let response = response.unwrap_or_else(|panic| {
            let text = format!("The model has panicked: {}", panic_text(&*panic));
            Response::from_string(text).with_status_code(500)
        });
        answer(request, response);
    }
}

/// Numbers each title that an earlier configuration has too. The later one could not be selected otherwise.
fn number_equal_titles(configurations: &mut [Explorable]) {
    let mut taken = Vec::new();
    for one in configurations {
        let (title, mut number) = (one.title.clone(), 1);
        while taken.contains(&line(&one.title)) {
            number += 1;
            one.title = format!("{title} ({number})");
        }
        taken.push(line(&one.title));
    }
}

struct Explorer<'a> {
    name: &'a str,
    started: String,
    titles: Vec<String>,
    groups: Vec<Section>,
    configurations: Vec<Explorable>,
    run: &'a dyn Fn(&str) -> Option<Explorable>,
}

/// Everything that the page shows of a state.
#[derive(Serialize)]
struct Place<'a> {
    /// The protocol.
    name: &'a str,
    /// The start of this program. After a restart, the page discards what it knows of the earlier model.
    started: &'a str,
    /// All configurations.
    titles: &'a [String],
    /// All configurations, as the menu groups them.
    groups: &'a [Section],
    /// The configuration of this state.
    title: &'a str,
    #[serde(flatten)]
    heading: &'a Heading,
    #[serde(flatten)]
    view: View,
    /// The cycle, if the steps are a lasso.
    cycle: Option<CycleText<'a>>,
    /// The property that the request names as violated, if its steps do not violate it.
    unreached: Option<String>,
    /// Whether the request is no counterexample of these configurations, so that this is only the first state.
    is_refused: bool,
}

#[derive(Serialize)]
struct CycleText<'a> {
    /// The number of steps before the cycle.
    after: usize,
    closing: String,
    fairness: &'a [String],
    /// For each liveness property, whether the run is known to violate it.
    violates: Vec<bool>,
}

impl Explorer<'_> {
    fn respond(&mut self, request: &mut Request) -> Answer {
        let mut text = String::new();
        let mut body = request.as_reader().take(REQUEST_BYTES_MAX);
        if let Err(error) = body.read_to_string(&mut text) {
            return Response::from_string(error.to_string()).with_status_code(400);
        }
        match (request.method(), path(request)) {
            (Method::Get, url) => {
                let mut files = FILES.into_iter();
                let file = files.find(|(address, ..)| *address == url);
                file.map_or_else(not_found, |(_, kind, text)| {
                    Response::from_string(text).with_header(content(kind))
                })
            }
            (Method::Post, "/state") => json(&self.open(&text, None)),
            (Method::Post, "/sync") => json(&self.open(&text, Some(Settle::Disks))),
            (Method::Post, "/quiet") => json(&self.open(&text, Some(Settle::Quiet))),
            (Method::Post, "/search") => match self.position(&text) {
                Some(place) => match self.configurations[place].heading.no_search {
                    Some(reason) => Response::from_string(reason).with_status_code(409),
                    None => json(&self.configurations[place].search()),
                },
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

    fn end_abandoned_searches(&mut self, waited: Duration) {
        for one in &mut self.configurations {
            one.search
                .take_if(|search| search.is_abandoned_after(waited));
        }
    }

    fn position(&self, title: &str) -> Option<usize> {
        self.titles.iter().position(|one| line(one) == line(title))
    }

    /// Adds the simulated run with this title to the configurations, and returns its position.
    fn add_run(&mut self, title: &str) -> Option<usize> {
        let run = (self.run)(title)?;
        self.titles.push(run.title.clone());
        self.configurations.push(run);
        self.groups = sections(&self.configurations);
        Some(self.titles.len() - 1)
    }

    /// The state after the steps of a [`Counterexample`], as far as they are possible; without one, the first state.
    fn open(&mut self, text: &str, settle: Option<Settle>) -> Place<'_> {
        if text.is_empty() {
            return self.place(
                0,
                &Route {
                    settle,
                    ..Route::default()
                },
            );
        }
        let mut counterexample: Counterexample = match text.parse() {
            Ok(counterexample) => counterexample,
            Err(error) => return self.refusal(error.to_string()),
        };
        let steps = counterexample.untimed_steps().into_iter();
        counterexample.steps = steps.map(str::to_owned).collect();
        let title = &counterexample.configuration;
        let Some(configuration) = self.position(title).or_else(|| self.add_run(title)) else {
            return self.refusal(format!("There is no configuration “{title}” here."));
        };
        let configuration = self.for_property(configuration, &counterexample.violates);
        let (own, mut is_replaced) = (&mut self.configurations[configuration], false);
        if promises(own, &counterexample.violates)
            && let Some(lasso) = own.subject.lasso(&counterexample)
        {
            own.remember(&lasso);
            is_replaced = counterexample.steps != lasso.steps;
            counterexample.steps = lasso.steps;
        }
        let own = &self.configurations[configuration];
        let lassos = own.lassos.iter().filter(|_| settle.is_none());
        let lassos = Vec::from_iter(lassos.filter(|lasso| lasso.steps == counterexample.steps));
        let violates = |name: &str| lassos.iter().any(|one| one.violates == Some(line(name)));
        let lasso = lassos.first().copied();
        let route = Route {
            steps: &counterexample.steps,
            violates: &counterexample.violates,
            cycle: lasso.map(|lasso| &lasso.cycle),
            may_be_renamed: own.group == Group::KnownBad,
            settle,
        };
        let mut place = self.place(configuration, &route);
        place.cycle = lasso.map(|lasso| CycleText {
            after: lasso.cycle.after,
            closing: lasso.cycle.closing(lasso.steps.len()),
            fairness: &lasso.cycle.fairness,
            violates: Vec::from_iter(own.heading.promises.iter().map(|name| violates(name))),
        });
        let mut properties = place.view.now.properties.iter();
        let is_reached = violates(&counterexample.violates)
            || properties.any(|one| {
                line(&one.name) == counterexample.violates
                    && one.holds != (one.expectation == Expectation::Always)
            });
        if is_replaced {
            let remark =
                "This run violates the file's property, but has other steps than the file.";
            place.view.wrong = Some(remark.to_owned());
        }
        place.unreached = (!is_reached).then(|| counterexample.violates.clone());
        place
    }

    /// The liveness configuration that shares its name with `configuration`, if `property` is one of its own.
    fn for_property(&self, configuration: usize, property: &str) -> usize {
        let twin = self.position(&format!("{}{LIVENESS}", self.titles[configuration]));
        let twin = twin.filter(|twin| promises(&self.configurations[*twin], property));
        twin.unwrap_or(configuration)
    }

    /// The first state of the first configuration, with the reason why the requested one is not shown.
    fn refusal(&self, reason: String) -> Place<'_> {
        let mut place = self.place(0, &Route::default());
        place.view.wrong = Some(reason);
        place.is_refused = true;
        place
    }

    fn place(&self, configuration: usize, route: &Route<'_>) -> Place<'_> {
        let configuration = &self.configurations[configuration];
        Place {
            name: self.name,
            started: &self.started,
            titles: &self.titles,
            groups: &self.groups,
            title: &configuration.title,
            heading: &configuration.heading,
            view: configuration.view(route),
            cycle: None,
            unreached: None,
            is_refused: false,
        }
    }
}

fn promises(configuration: &Explorable, property: &str) -> bool {
    let mut promises = configuration.heading.promises.iter();
    promises.any(|name| line(name) == property)
}

/// Returns `request`, unless a page from another site may have sent it. It is then refused.
pub(crate) fn admitted(guard: PageGuard, request: Request) -> Option<Request> {
    let headers = request.headers();
    let checked = guard.check(request.method().as_str(), |name| {
        let header = headers.iter().find(|header| header.field.equiv(name));
        header.map(|header| header.value.as_str())
    });
    let Err(page) = checked else {
        return Some(request);
    };
    let refusal = Response::from_string(page.to_string());
    answer(request, refusal.with_status_code(403));
    None
}

/// The request's address without its query, which browsers inside editors add.
pub(crate) fn path(request: &Request) -> &str {
    let url = request.url();
    url.split_once('?').map_or(url, |(path, _)| path)
}

/// Sends `response` in HTTP/1.0, so that the browser closes the connection. tiny_http 0.12 can queue a new connection behind
/// those that are kept alive, and the page then never loads.
pub(crate) fn answer(request: Request, response: Answer) {
    let is_head = *request.method() == Method::Head;
    let mut writer = request.into_writer();
    let printed = response.raw_print(&mut writer, HTTPVersion(1, 0), &[], is_head, None);
    // The browser may have closed the connection.
    let _ = printed.and_then(|()| writer.flush());
}

pub(crate) fn not_found() -> Answer {
    Response::from_string("not found").with_status_code(404)
}

pub(crate) fn content(kind: &str) -> Header {
    Header::from_bytes("Content-Type", kind).expect("the header is ASCII")
}

fn json(value: &impl Serialize) -> Answer {
    match serde_json::to_vec(value) {
        Ok(bytes) => Response::from_data(bytes).with_header(content("application/json")),
        Err(error) => Response::from_string(error.to_string()).with_status_code(500),
    }
}
