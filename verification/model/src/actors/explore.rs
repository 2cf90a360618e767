//! stateright's own explorer on the actor model of a protocol.
//!
//! stateright's page has no settings, and its server answers any web page. So a small server has the same [routes](routes), and
//! [changes](page) some of the answers.

mod files;
mod page;
mod routes;
mod served;

use self::page::Page;
use self::served::{Control, Served};
use super::ActorNetwork;
use crate::Explorable;
use crate::explorer::{UNPOLLED_MAX, admitted, answer, not_found, path};
use quorate_process::pages::{Hosts, PageGuard};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::sync::{Arc, RwLock};
use tiny_http::{Request, Response, Server};

const NO_SEARCH: &str = "To search, select another configuration with --configuration.";
/// The bounds of a liveness configuration rely on its assumptions, which the actor model lacks, so its search may not end.
const NO_LIVENESS: &str = "This page neither shows nor searches the liveness properties of this configuration. For those, run explore without --stateright.";

/// Serves stateright's explorer for the actor model of `configuration` at `address`, until the process ends.
///
/// `ready` is called with the address once it accepts connections; with port 0 it is the one that the system chose.
///
/// stateright would serve a file such as `./ui/app.js` in place of its own. If there is one, the process has another working
/// directory for a moment, before `ready` is called.
///
/// # Errors
///
/// If the actor model cannot check the configuration, as with a plain model or lost disks, if the address cannot be bound,
/// or if the protocol panics while the page shows a state.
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
    let served = Served::new(model.clone(), Arc::clone(&control));
    let respond = routes::routes(served, files::fetch()?);
    let guard = PageGuard::new(address, Hosts::Local);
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
        let Some(request) = admitted(guard, next_request(&server, &control.gate)?) else {
            continue;
        };
        let is_search = path(&request) == "/.runtocompletion";
        if let (Some(reason), true) = (no_search, is_search) {
            answer(request, Response::from_string(reason).with_status_code(409));
            continue;
        }
        // A panic has printed its reason.
        let body = AssertUnwindSafe(|| respond(request.method(), path(&request)));
        let Ok(body) = catch_unwind(body) else {
            break;
        };
        let Some(body) = body else {
            answer(request, not_found());
            continue;
        };
        page.has_begun |= is_search;
        // This is read after the status, so it is set whenever a panic has made that status "done".
        page.has_panicked = control.has_panicked.load(Ordering::SeqCst);
        let response = page.adapted(path(&request), body);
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
