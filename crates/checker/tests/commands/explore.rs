//! The explorer as a browser sees it.

use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

/// An explorer, ended when it is dropped.
pub(crate) struct Explorer {
    process: Child,
    address: String,
}

impl Drop for Explorer {
    fn drop(&mut self) {
        // It runs until it is killed.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

impl Explorer {
    pub(crate) fn start(arguments: &[&str]) -> Explorer {
        let program = Path::new(env!("CARGO_BIN_EXE_quorate-checker"));
        Explorer::start_in(program, arguments).expect("the explorer opens")
    }

    /// Starts the explorer of `program`; `None` if that refuses the arguments.
    pub(crate) fn start_in(program: &Path, arguments: &[&str]) -> Option<Explorer> {
        let mut command = Command::new(program);
        command.arg("explore").args(arguments);
        let command = command.args(["--address", "127.0.0.1:0"]);
        let mut process = command.stdout(Stdio::piped()).spawn().unwrap();
        let mut told = String::new();
        let mut lines = BufReader::new(process.stdout.take().unwrap());
        lines.read_line(&mut told).unwrap();
        let Some((_, address)) = told.split_once("http://") else {
            assert_eq!(process.wait().unwrap().code(), Some(2), "{arguments:?}");
            return None;
        };
        let address = address.split(' ').next().unwrap().to_owned();
        Some(Explorer { process, address })
    }

    /// The status line and the body.
    pub(crate) fn ask(&self, method: &str, path: &str, body: &str) -> (String, String) {
        let mut stream = TcpStream::connect(&self.address).unwrap();
        let length = body.len();
        let head = format!("{method} {path} HTTP/1.0\r\nContent-Length: {length}\r\n\r\n");
        write!(stream, "{head}{body}").unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        let (head, body) = answer.split_once("\r\n\r\n").unwrap();
        (head.lines().next().unwrap().to_owned(), body.to_owned())
    }

    pub(crate) fn post(&self, path: &str, body: &str) -> Value {
        let (status, answer) = self.ask("POST", path, body);
        assert!(status.contains(" 200 "), "{path}: {status}");
        serde_json::from_str(&answer).unwrap()
    }

    /// The state after these steps.
    fn after(&self, configuration: &str, steps: &[Value]) -> Value {
        self.by("/state", configuration, steps)
    }

    /// The result of a search, once it has ended.
    pub(crate) fn search(&self, title: &str) -> Value {
        loop {
            let searched = self.post("/search", title);
            if searched["done"] == true {
                return searched;
            }
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// The answer of the route `path` for these steps.
    pub(crate) fn by(&self, path: &str, configuration: &str, steps: &[Value]) -> Value {
        let steps: Vec<&str> = steps.iter().filter_map(Value::as_str).collect();
        let head = format!("configuration: {configuration}\nviolates: nothing\n");
        let place = self.post(path, &(head + &steps.join("\n")));
        assert_eq!(place["wrong"], Value::Null);
        place
    }
}

#[test]
fn states_are_walked_and_examples_found() {
    let explorer = Explorer::start(&["paxos", "--configuration", "two nodes"]);
    assert!(explorer.ask("GET", "/", "").1.contains("<title>"));
    for file in [
        "/style.css",
        "/main.js",
        "/walk.js",
        "/show.js",
        "/table.js",
        "/run.js",
        "/properties.js",
    ] {
        assert!(explorer.ask("GET", file, "").0.contains(" 200 "), "{file}");
    }
    let start = explorer.post("/state", "");
    assert!(start["before"].is_null());
    let choices = start["now"]["choices"].as_array().unwrap();
    assert!(!choices.is_empty(), "{start}");
    let title = start["title"].as_str().unwrap();
    let next = explorer.after(title, &[choices[0]["step"].clone()]);
    assert_eq!(next["steps"].as_array().unwrap().len(), 1);
    assert_ne!(next["now"], next["before"]);
    assert!(next["svg"].as_str().unwrap().starts_with("<svg"));
    assert!(explorer.ask("GET", "/other", "").0.contains(" 404 "));

    let searched = explorer.search(title);
    let properties = start["now"]["properties"].as_array().unwrap();
    let found = searched["found"].as_array().unwrap();
    for (number, (property, steps)) in properties.iter().zip(found).enumerate() {
        let name = &property["name"];
        let sometimes = property["expectation"] == "sometimes";
        assert_eq!(steps.is_array(), sometimes, "{name}");
        if let Some(steps) = steps.as_array() {
            let there = explorer.after(title, steps);
            assert_eq!(there["now"]["properties"][number]["holds"], true, "{name}");
            assert_eq!(there["beyond"], false, "{name}");
        }
    }
}

#[test]
fn raft_opens_with_three_nodes_and_a_client() {
    let explorer = Explorer::start(&["raft"]);
    let start = explorer.post("/state", "");
    let mut bounds = start["bounds"].as_array().unwrap().iter();
    assert!(bounds.any(|bound| bound["name"] == "operations" && bound["limit"] != 0));
    assert_eq!(start["now"]["nodes"].as_array().unwrap().len(), 3);
    let other = start["titles"][1].as_str().unwrap();
    assert_eq!(explorer.after(other, &[])["title"], other);
}

#[test]
fn the_first_state_that_exceeds_a_bound_is_still_judged() {
    let explorer = Explorer::start(&["raft"]);
    let is_beyond = |steps: &[&str]| {
        let steps = Vec::from_iter(steps.iter().copied().map(Value::from));
        explorer.after("a command and two leaders", &steps)["beyond"].clone()
    };
    // The second election exceeds the bound of one unsynced batch.
    let (election, sync) = ("n1 timer fires: Election", "n1 disk has synced");
    assert_eq!(is_beyond(&[election, election]), false);
    assert_eq!(is_beyond(&[election, election, sync]), true);
}

#[test]
fn properties_of_steps_are_listed() {
    let start = Explorer::start(&["zab"]).post("/state", "");
    let mut properties = start["now"]["properties"].as_array().unwrap().iter();
    assert!(properties.any(|property| property["name"] == "local primary order"));
}

#[test]
fn a_known_bad_design_has_a_mistake_to_show() {
    let explorer = Explorer::start(&["Known-bad-designs"]);
    let start = explorer.post("/state", "");
    assert!(start["about"].as_str().unwrap().contains("The mistake: "));
    let mut properties = start["now"]["properties"].as_array().unwrap().iter();
    assert!(properties.any(|property| property["name"] == start["breaks"]));

    // Links of earlier releases, in which commands and messages had other names.
    let design = "configuration: an expiring lock without a token\nviolates: unknown\n";
    let steps = "client 0 asks n2: ()\nn2 → n1: Acquire\nn1 timer fires: ()\n";
    let place = explorer.post("/state", &format!("{design}{steps}"));
    assert_eq!(place["wrong"], Value::Null);
    assert_eq!(place["steps"][2], "n1 timer fires: LockExpires");
}

/// Needs Node.js, the npm registry and Chromium, as `tests/web/explorer.mjs` says.
#[test]
#[ignore = "needs Node.js and Chromium; run with --ignored"]
fn in_a_browser_states_are_walked_and_examples_found() {
    let explorers = [
        &["raft"][..],
        &["known-bad-designs"],
        &["raft", "--stateright"],
    ]
    .map(Explorer::start);
    let folder = tempfile::tempdir().unwrap();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/web");
    for file in ["package.json", "explorer.mjs"] {
        fs::copy(source.join(file), folder.path().join(file)).unwrap();
    }
    let [raft, designs, stateright] = explorers
        .each_ref()
        .map(|one| format!("http://{}", one.address));
    let walk = ["explorer.mjs", &raft, &designs, &stateright, "explorer.png"];
    for (program, arguments) in [
        ("npm", &["install", "--no-audit", "--no-fund"][..]),
        ("node", &walk),
    ] {
        let mut command = Command::new(program);
        let ran = command.args(arguments).current_dir(&folder).output();
        let ran = ran.unwrap_or_else(|error| panic!("{program} cannot be run: {error}"));
        let words = String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.success(), "{program}: {words}");
    }
}
