//! The files of stateright's page, which only its own server provides.
//!
//! That server answers any caller and cannot be stopped. So it gets a model without states, and its port reveals nothing.
//!
//! If the user's project has a file such as `./ui/app.js`, that server would send it instead of its built-in one.

use stateright::Model;
use std::env;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

const PATHS: [&str; 4] = ["/", "/app.css", "/app.js", "/knockout-3.5.0.js"];

/// How long stateright may take to begin listening.
const START_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The path and the text of each file.
pub(super) type Files = Vec<(&'static str, String)>;

struct Empty;

impl Model for Empty {
    type State = ();
    type Action = ();

    fn init_states(&self) -> Vec<()> {
        Vec::new()
    }

    fn actions(&self, _: &(), _: &mut Vec<()>) {}

    fn next_state(&self, _: &(), _: ()) -> Option<()> {
        None
    }
}

/// Leaves the working directory meanwhile, if the server would read a file from there.
pub(super) fn fetch() -> io::Result<Files> {
    static DIRECTORY: Mutex<()> = Mutex::new(());
    let _directory = DIRECTORY.lock().unwrap_or_else(PoisonError::into_inner);
    if !has_page_file(Path::new(".")) {
        return fetch_here();
    }
    let (working, temporary) = (env::current_dir()?, env::temp_dir());
    let own = working.join("ui");
    let mut others = own.ancestors().chain([temporary.as_path()]);
    let other = others.find(|other| !has_page_file(other));
    let missing = || io::Error::other("stateright would serve the files in ./ui as its page");
    env::set_current_dir(other.ok_or_else(missing)?)?;
    let files = fetch_here();
    env::set_current_dir(working)?;
    files
}

fn has_page_file(directory: &Path) -> bool {
    let mut names = PATHS.iter().map(|path| match &path[1..] {
        "" => "index.htm",
        name => name,
    });
    names.any(|name| directory.join("ui").join(name).exists())
}

fn fetch_here() -> io::Result<Files> {
    let address = start()?;
    let files = PATHS.into_iter();
    files.map(|path| Ok((path, get(address, path)?))).collect()
}

/// Starts stateright's server, and returns its address once it accepts connections.
fn start() -> io::Result<SocketAddr> {
    // stateright panics if it cannot bind an address, and does not report the port that it got.
    let address = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
    let server = thread::spawn(move || drop(Empty.checker().serve(address)));
    let began = Instant::now();
    while let Err(error) = TcpStream::connect(address) {
        if server.is_finished() || began.elapsed() > START_MAX {
            return Err(error);
        }
        thread::sleep(POLL_INTERVAL);
    }
    Ok(address)
}

/// The body of the response. In HTTP/1.0 it is never chunked.
fn get(address: SocketAddr, path: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
    let mut text = String::new();
    stream.read_to_string(&mut text)?;
    match text.split_once("\r\n\r\n") {
        Some((_, body)) => Ok(body.to_owned()),
        None => Err(io::ErrorKind::InvalidData.into()),
    }
}
