//! stateright's own explorer on the actor model of a protocol.
//!
//! stateright's page has no settings. So stateright listens on a port of the loopback interface, and a small server in front of
//! it [changes](page) some of the answers.

mod page;
mod served;

use self::page::Page;
use self::served::{Control, Served};
use super::ActorNetwork;
use crate::Explorable;
use crate::explorer::{UNPOLLED_MAX, answer, path};
use stateright::Model;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::Ordering;
use std::sync::{Arc, RwLock};
use std::thread;
use std::time::{Duration, Instant};
use tiny_http::{Request, Response, Server};

/// How long stateright may take to begin listening.
const START_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

const NO_SEARCH: &str = "To search, select another configuration with --configuration.";
/// The bounds of a liveness configuration rely on its assumptions, which the actor model lacks, so its search may not end.
const NO_LIVENESS: &str = "This page neither shows nor searches the liveness properties of this configuration. For those, run explore without --stateright.";

/// Serves stateright's explorer for the actor model of `configuration` at `address`, until the process ends.
///
/// `ready` is called with the address once it accepts connections; with port 0 it is the one that the system chose.
///
/// # Errors
///
/// If the actor model cannot check the configuration, as with a plain model or lost disks, if the address cannot be bound,
/// or if stateright's server ends.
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
    let model = configuration.actors(network).map_err(io::Error::other)?;
    let listener = TcpListener::bind(address)?;
    let address = listener.local_addr()?;
    let control = Arc::<Control>::default();
    let stateright = start(Served::new(model.clone(), Arc::clone(&control)))?;
    let heading = configuration.heading();
    let no_search = match heading.promises.is_empty() {
        true => heading.no_search.and(Some(NO_SEARCH)),
        false => Some(NO_LIVENESS),
    };
    let title = match configuration.title() {
        title if title == name => title.to_owned(),
        title => format!("{name}: {title}"),
    };
    let mut page = Page {
        model,
        title,
        no_search,
        main_invariants: heading.main_invariants.clone(),
        has_begun: false,
        has_panicked: false,
    };
    let server = Server::from_listener(listener, None).map_err(io::Error::other)?;
    ready(address);
    loop {
        let request = next_request(&server, &control.gate)?;
        let is_search = path(&request) == "/.runtocompletion";
        if let (Some(reason), true) = (no_search, is_search) {
            answer(request, Response::from_string(reason).with_status_code(409));
            continue;
        }
        // stateright's server ends only by a panic, which has printed its reason.
        let Ok((status, body)) = forward(&request, stateright) else {
            break;
        };
        page.has_begun |= is_search && status == 200;
        // This is read after the status, so it is set whenever a panic has made that status "done".
        page.has_panicked = control.has_panicked.load(Ordering::SeqCst);
        let response = page.adapted(path(&request), body);
        answer(request, response.with_status_code(status));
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
fn start(model: Served) -> io::Result<SocketAddr> {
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
