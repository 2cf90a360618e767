//! stateright's own explorer on the actor model of a protocol.
//!
//! stateright's page has no settings: it names the model by its Rust type, and opens before the initial state, with the
//! steps below all properties. So stateright listens on a port of the loopback interface, and a small server in front of
//! it replaces the name, adds a script to the page and summarises the initial state. Other answers pass through unchanged.

mod pausable;

use self::pausable::Pausable;
use super::ActorNetwork;
use crate::explorer::{Answer, UNPOLLED_MAX, answer, content, path};
use crate::search::actors::IN_FULL;
use crate::{Explorable, escape};
use serde_json::{Map, Value};
use stateright::Model;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, RwLock};
use std::thread;
use std::time::{Duration, Instant};
use tiny_http::{Request, Response, Server};

/// How long stateright may take to begin listening.
const START_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The script that rearranges stateright's page. It must run before stateright's own.
const OPEN_ON_STEPS: &str = include_str!("open_on_steps.js");
const THEIR_SCRIPT: &str = "<script src=\"app.js\">";

/// The button that starts stateright's search, which can be paused, but neither ended nor limited in memory.
const THEIR_SEARCH: &str =
    r#"<button type="submit" onclick="runToCompletion()">Run to completion</button>"#;
const NO_SEARCH: &str = "To search, select another configuration with --configuration.";
/// The bounds of a liveness configuration rely on its assumptions, which the actor model lacks, so its search may not end.
const NO_LIVENESS: &str = "This page neither shows nor searches the liveness properties of this configuration. For those, run explore without --stateright.";

/// Serves stateright's explorer for the actor model of `configuration` at `address`, until the process ends.
///
/// `ready` is called with the address once it accepts connections; with port 0 it is the one that the system chose.
///
/// # Errors
///
/// If the configuration is a plain model, if the address cannot be bound, or if stateright's server ends.
pub fn explore_in_stateright(
    configuration: &Explorable,
    network: ActorNetwork,
    address: SocketAddr,
    ready: impl FnOnce(SocketAddr),
) -> io::Result<()> {
    explore_in_stateright_as(
        configuration.title(),
        configuration,
        network,
        address,
        ready,
    )
}

/// Like [`explore_in_stateright`], for a configuration of the protocol called `name`.
///
/// # Errors
///
/// As [`explore_in_stateright`].
pub fn explore_in_stateright_as(
    name: &str,
    configuration: &Explorable,
    network: ActorNetwork,
    address: SocketAddr,
    ready: impl FnOnce(SocketAddr),
) -> io::Result<()> {
    let listener = TcpListener::bind(address)?;
    let address = listener.local_addr()?;
    let gate = Arc::default();
    let stateright = start(configuration, network, Arc::clone(&gate))?;
    let heading = configuration.heading();
    let no_search = match heading.promises.is_empty() {
        true => heading.no_search.and(Some(NO_SEARCH)),
        false => Some(NO_LIVENESS),
    };
    let title = match configuration.title() {
        title if title == name => title.to_owned(),
        title => format!("{name}: {title}"),
    };
    let server = Server::from_listener(listener, None).map_err(io::Error::other)?;
    ready(address);
    loop {
        let request = next_request(&server, &gate)?;
        if let (Some(reason), "/.runtocompletion") = (no_search, path(&request)) {
            answer(request, Response::from_string(reason).with_status_code(409));
            continue;
        }
        // stateright's server ends only by a panic, which has printed its reason.
        let Ok((status, mut body)) = forward(&request, stateright) else {
            break;
        };
        if let (Some(reason), "/") = (no_search, path(&request)) {
            body = body.replacen(THEIR_SEARCH, reason, 1);
        }
        let response = adapted(path(&request), body, &title).with_status_code(status);
        answer(request, response);
    }
    Err(io::Error::other("stateright's explorer has stopped"))
}

/// Waits for a request. If none arrives for a while, the page has been closed, and the search pauses until the next one.
fn next_request(server: &Server, gate: &RwLock<()>) -> io::Result<Request> {
    if let Some(request) = server.recv_timeout(UNPOLLED_MAX)? {
        return Ok(request);
    }
    let _closed = gate.write();
    server.recv()
}

/// Starts stateright's server, and returns its address once it accepts connections.
fn start(
    configuration: &Explorable,
    network: ActorNetwork,
    gate: Arc<RwLock<()>>,
) -> io::Result<SocketAddr> {
    let model = configuration.actors(network);
    let model = model.ok_or_else(|| io::Error::other("a plain model has no actor model"))?;
    let model = Pausable { model, gate };
    // stateright panics if it cannot bind an address, and does not report the port that it got.
    let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let server = thread::spawn(move || drop(model.checker().serve(address)));
    let began = Instant::now();
    while let Err(error) = TcpStream::connect(address) {
        if server.is_finished() || began.elapsed() > START_MAX {
            return Err(error);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(address)
}

/// The status and the body of stateright's answer. None of its routes reads a request's headers or body, and an answer
/// in HTTP/1.0 is never chunked.
fn forward(request: &Request, stateright: SocketAddr) -> io::Result<(u16, String)> {
    let mut stream = TcpStream::connect(stateright)?;
    let (method, url) = (request.method(), path(request));
    stream.write_all(format!("{method} {url} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    let parts = text.split_once("\r\n\r\n").and_then(|(head, body)| {
        let status = head.split(' ').nth(1)?.parse().ok()?;
        Some((status, body.to_owned()))
    });
    parts.ok_or_else(|| io::ErrorKind::InvalidData.into())
}

/// stateright's answer for `url`, with the `title` of the configuration.
fn adapted(url: &str, body: String, title: &str) -> Answer {
    match url {
        "/" => {
            let title = escape(title);
            let script = format!("<script>{OPEN_ON_STEPS}</script>{THEIR_SCRIPT}");
            let page = body
                .replacen(THEIR_SCRIPT, &script, 1)
                .replacen("href=\"/\"", "href=\".\"", 1)
                .replacen("Stateright Explorer</a>", &format!("{title}</a>"), 1)
                .replacen("</title>", &format!(" – {title}</title>"), 1);
            Response::from_data(page).with_header(content("text/html; charset=utf-8"))
        }
        // With relative addresses, the page also works behind a proxy that adds a prefix.
        "/app.js" => {
            let script = body.replace("fetch('/.", "fetch('.");
            Response::from_data(script.replace("fetch(`/.", "fetch(`."))
        }
        "/.status" => edited(body, "", |status| {
            status.insert("model".to_owned(), title.into());
        }),
        // An initial state has no outcome of a step, and stateright would show all its fields instead.
        "/.states" => edited(body, "/0", |initial| {
            let state = initial
                .get("state")
                .and_then(Value::as_str)
                .unwrap_or_default();
            let lines = state.lines().take_while(|line| !line.contains(IN_FULL));
            let outcome = Vec::from_iter(lines).join("\n");
            initial.insert("outcome".to_owned(), outcome.into());
        }),
        _ => Response::from_data(body),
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
