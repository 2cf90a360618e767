//! The explorer, over HTTP.

mod automatic;
mod bounds;
mod pages;
mod plain;
mod searches;
mod table;

use crate::toys::*;
use quorate_model::actors::{ActorNetwork, explore_in_stateright_as};
use quorate_model::{Explorable, Protocol, RecordedRun, Scenario, explore, explore_all};
use serde_json::{Value, json};
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::mpsc;
use std::thread;
use std::time::Duration;

/// Asks until the explorer listens: it announces its address a moment before.
fn ask(address: SocketAddr, method: &str, path: &str, body: &str) -> String {
    for _ in 0..30_000 {
        if let Ok(mut stream) = TcpStream::connect(address) {
            let length = body.len();
            let request = format!(
                "{method} {path} HTTP/1.0\r\nHost: localhost\r\nContent-Length: {length}\r\n\r\n{body}"
            );
            stream.write_all(request.as_bytes()).expect("sent");
            let mut response = String::new();
            stream.read_to_string(&mut response).expect("text");
            return response;
        }
        thread::sleep(Duration::from_millis(20));
    }
    panic!("no explorer at {address}");
}

fn body(response: &str) -> Value {
    let (_, body) = response.split_once("\r\n\r\n").expect("a head");
    serde_json::from_str(body).expect(response)
}

/// The answer of the route `path` for these steps of a configuration.
fn after(address: SocketAddr, path: &str, title: &str, steps: &[&str]) -> Value {
    let file = format!(
        "configuration: {title}\nviolates: unknown\n{}",
        steps.join("\n")
    );
    body(&ask(address, "POST", path, &file))
}

fn texts(list: &Value) -> Vec<&str> {
    let list = list.as_array().expect("a list");
    list.iter().filter_map(Value::as_str).collect()
}

/// The rows of a state, as `name: value`.
fn rows(look: &Value) -> Vec<String> {
    let text = |value: &Value| value.as_str().expect("a text").to_owned();
    let rows = look["nodes"].as_array().expect("a list").iter();
    rows.map(|row| format!("{}: {}", text(&row["name"]), text(&row["line"])))
        .collect()
}

#[test]
fn the_explorer_shows_actions_effects_and_diagrams() {
    let (tell, address) = mpsc::channel();
    thread::spawn(move || {
        let toy = Toy::<Register<false>>::new(2).script(vec![(N1, 1)]);
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
        explore(toy, anywhere, move |address| tell.send(address).unwrap()).unwrap();
    });
    let address = address.recv().unwrap();

    assert!(ask(address, "GET", "/", "").contains("<html"));
    let at = |steps: &str| {
        let file = format!("configuration: toy\nviolates: something\n{steps}");
        ask(address, "POST", "/state", &file)
    };
    let start = ask(address, "POST", "/state", "");
    assert!(start.contains("client 1 asks n1: 1"), "{start}");
    let first = at("client 1 asks n1: 1\n");
    assert!(first.contains("persists: 1"), "{first}");
    assert!(first.contains("<svg"), "{first}");
    let steps = "\"steps\":[\"client 1 asks n1: 1\"],\"wrong\":null,\"beyond\":false";
    assert!(first.contains(steps), "{first}");

    // The bounds leave out crashes; a walk does not.
    let crashed = at("client 1 asks n1: 1\nn2 crashes\n");
    assert!(crashed.contains("\"beyond\":true"), "{crashed}");
    assert!(crashed.contains("down, recovers as: "), "{crashed}");
    let further = at("n2 crashes\nn2 crashes\n");
    let wrong = "\"steps\":[\"n2 crashes\"],\"wrong\":\"Step 2 is not possible here: n2 crashes\"";
    assert!(further.contains(wrong), "{further}");
}

#[test]
fn a_search_is_stopped_and_begun_anew() {
    let (tell, address) = mpsc::channel();
    thread::spawn(move || {
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let ready = move |address| tell.send(address).unwrap();
        explore(Toy::<Endless>::new(1), anywhere, ready).unwrap();
    });
    let address = address.recv().unwrap();
    let title = Toy::<Endless>::new(1).name().to_owned();

    let nothing = ask(address, "POST", "/stop", &title);
    assert!(nothing.contains(" 404 "), "{nothing}");
    for _ in 0..2 {
        let begun = ask(address, "POST", "/search", &title);
        assert!(
            begun.contains("\"done\":false,\"stopped\":false"),
            "{begun}"
        );
        let stopped = ask(address, "POST", "/stop", &title);
        assert!(
            stopped.contains("\"done\":true,\"stopped\":true"),
            "{stopped}"
        );
    }
}

#[test]
fn an_address_in_use_is_an_error() {
    let taken = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let outcome = explore(Toy::<Inert>::new(1), taken.local_addr().unwrap(), |_| {
        panic!("ready at an address in use")
    });
    assert_eq!(outcome.unwrap_err().kind(), std::io::ErrorKind::AddrInUse);
}

fn serve(configurations: fn() -> Vec<Explorable>) -> SocketAddr {
    let (tell, address) = mpsc::channel();
    thread::spawn(move || {
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let ready = move |address| tell.send(address).expect("the test waits");
        explore_all("toys", configurations(), anywhere, ready).expect("a port");
    });
    address.recv().expect("an address")
}

#[test]
fn crash_loses_records_only_after_the_crash() {
    let address = serve(|| {
        vec![Explorable::new(
            Toy::<Register<false>>::new(1)
                .crashes(1)
                .script(vec![(N1, 1)]),
        )]
    });
    let holds = |steps: &str| {
        let page = ask(
            address,
            "POST",
            "/state",
            &format!("configuration: toy\nviolates: x\n{steps}"),
        );
        let (now, _) = page.split_once("\"before\":").unwrap();
        now.contains("loses unsynced records\",\"expectation\":\"sometimes\",\"holds\":true")
    };
    assert!(!holds("client 1 asks n1: 1"));
    assert!(holds("client 1 asks n1: 1\nn1 crashes"));
    assert!(!holds(
        "client 1 asks n1: 1\nn1 disk has synced\nn1 crashes"
    ));
}

#[test]
fn liveness_configuration_shows_its_lasso() {
    let address = serve(|| {
        let alarm = || {
            let group = |me, all: &[_]| Group {
                me,
                all: all.to_vec(),
            };
            Scenario::<Alarm>::new("alarm", 1, group).eventually("never", |_| false)
        };
        vec![Explorable::new(alarm()), Explorable::for_liveness(alarm())]
    });
    let page = ask(
        address,
        "POST",
        "/state",
        "configuration: alarm (liveness)\nviolates: x",
    );
    assert!(page.contains("\"promises\":[\"never\"]"), "{page}");
    let searched = search(address, "alarm (liveness)");
    assert!(
        searched.contains("\"found\":[[\"n1 timer fires: ()\"]]"),
        "{searched}"
    );
    assert!(
        searched.contains("violated: nothing has to happen after step 1"),
        "{searched}"
    );
}

#[test]
fn lasso_has_its_cycle_after_a_search_or_from_a_file() {
    let configurations = || {
        let group = |me, all: &[_]| Group {
            me,
            all: all.to_vec(),
        };
        let bounds = quorate_model::Bounds {
            crashes: 0,
            ..Default::default()
        };
        let blinker = || {
            Scenario::<automatic::Blinker>::new("blinker", 1, group)
                .bounds(bounds.clone())
                .eventually("never", |_| false)
        };
        vec![
            Explorable::new(blinker()),
            Explorable::for_liveness(blinker()),
        ]
    };
    let (address, title) = (serve(configurations), "blinker (liveness)");
    let searched = body(&search(address, title));
    let steps = texts(&searched["found"][0]);
    let place = after(address, "/state", title, &steps);
    assert_eq!(place["cycle"]["after"], steps.len() - 2, "{place}");
    assert!(
        place["cycle"]["closing"]
            .as_str()
            .unwrap()
            .starts_with("Back to ")
    );
    assert!(!texts(&place["cycle"]["fairness"]).is_empty());
    assert!(
        place["svg"]
            .as_str()
            .unwrap()
            .contains("<rect class=\"cycle\"")
    );
    assert!(after(address, "/state", title, &steps[..1])["cycle"].is_null());

    // The file has the name that the configuration for safety has too.
    let file = format!(
        "configuration: blinker\nviolates: never\n{}",
        steps.join("\n")
    );
    let opened = body(&ask(serve(configurations), "POST", "/state", &file));
    assert_ne!(opened["started"], place["started"]);
    for part in ["title", "steps", "cycle"] {
        assert_eq!(opened[part], place[part]);
    }
    assert!(opened["wrong"].is_null(), "{opened}");
    let changed = body(&ask(address, "POST", "/state", &(file + "\nnonsense")));
    assert!(changed["wrong"].to_string().contains("other steps"));
}

#[test]
fn lasso_keeps_a_delivery_that_its_receiver_ignores() {
    let configurations = || {
        let group = |me, all: &[_]| Group {
            me,
            all: all.to_vec(),
        };
        let bounds = Toy::<Inert>::new(2).bounds;
        let deaf = Scenario::<Greeter<true>>::new("deaf", 2, group).bounds(bounds);
        vec![Explorable::for_liveness(
            deaf.eventually("never", |_| false),
        )]
    };
    let (address, delivery) = (serve(configurations), "n1 → n2: ()");
    assert_eq!(
        texts(&body(&search(address, "deaf"))["found"][0]),
        [delivery]
    );
    let file = format!("configuration: deaf\nviolates: never\n{delivery}");
    for place in [
        after(address, "/state", "deaf", &[delivery]),
        body(&ask(serve(configurations), "POST", "/state", &file)),
    ] {
        assert_eq!(texts(&place["steps"]), [delivery]);
        assert_eq!(texts(&place["changes"]), ["no effect"]);
        assert_eq!(texts(&place["details"]), [delivery, "no effect"]);
        assert_eq!(place["cycle"]["after"], 1);
        assert_eq!(place["now"]["choices"], json!([]));
    }
}

#[test]
fn search_that_ends_at_its_limit_with_a_lasso_does_not_claim_all_states() {
    let address = serve(|| {
        let group = |me, all: &[_]| Group {
            me,
            all: all.to_vec(),
        };
        let blinkers = Scenario::<automatic::Blinker>::new("blinkers", 3, group)
            .eventually("never", |_| false);
        vec![Explorable::for_liveness(
            blinkers.with_liveness(|liveness| liveness.must_fail(20)),
        )]
    });
    let searched = body(&search(address, "blinkers"));
    assert_eq!(
        searched["reason"], "every property has its counterexample",
        "{searched}"
    );
}

#[test]
fn page_works_with_a_query_and_below_a_prefix() {
    let address = serve(|| vec![Explorable::new(Toy::<Inert>::new(1))]);
    assert!(ask(address, "GET", "/?x=1", "").contains("<html"));
    assert!(ask(address, "POST", "/state?x=1", "").contains("\"title\":\"toy\""));
    assert!(ask(address, "GET", "/walk.js", "").contains("fetch(`.${path}`"));
}

/// A connection that is kept alive can block another one for ever.
#[test]
fn browser_is_told_to_close_its_connection() {
    let address = serve(|| vec![Explorable::new(Toy::<Inert>::new(1))]);
    let mut stream = TcpStream::connect(address).unwrap();
    stream
        .write_all(b"GET / HTTP/1.1\r\nHost: localhost\r\n\r\n")
        .unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).unwrap();
    assert_eq!(&status, b"HTTP/1.0 200");
}

#[test]
fn search_names_a_bound_that_leaves_it_undecided() {
    let address = serve(|| {
        let mut toy = Toy::<Register<false>>::new(1).script(vec![(N1, 1)]);
        toy.bounds.unsynced = 0;
        vec![Explorable::new(toy)]
    });
    let searched = search(address, "toy");
    assert!(
        searched.contains("undecided: the bound `unsynced batches a node: 0`"),
        "{searched}"
    );
}

#[test]
fn menu_groups_configurations_by_engine_and_faults() {
    let address = serve(|| {
        let alarm = |name: &str, crashes, duplications| {
            let group = |me, all: &[_]| Group {
                me,
                all: all.to_vec(),
            };
            let bounds = quorate_model::Bounds {
                crashes,
                duplications,
                ..Default::default()
            };
            Scenario::<Alarm>::new(name, 1, group).bounds(bounds)
        };
        vec![
            Explorable::new(alarm("a", 1, 1)),
            Explorable::for_liveness(alarm("a", 1, 0)),
            Explorable::new(alarm("b", 0, 0)),
            Explorable::new(alarm("c", 0, 1)),
            Explorable::new(alarm("d", 1, 0)),
        ]
    });
    let start = body(&ask(address, "POST", "/state", ""));
    let groups = json!([
        {"name": "Safety, without crashes or duplicates", "titles": ["b"]},
        {"name": "Safety, with duplicated messages", "titles": ["c"]},
        {"name": "Safety, with crashes", "titles": ["a", "d"]},
        {"name": "Liveness", "titles": ["a (liveness)"]},
    ]);
    assert_eq!(start["groups"], groups);
    assert_eq!(
        texts(&start["titles"]),
        ["a", "a (liveness)", "b", "c", "d"]
    );
    assert_eq!(start["title"], "a");
}

#[test]
fn recorded_run_shows_its_facts_by_relation() {
    let address = serve(|| {
        let facts = |facts: &[&str]| Vec::from_iter(facts.iter().map(|fact| fact.to_string()));
        let mut run = RecordedRun::default();
        (run.title, run.violates) = ("run".to_owned(), "one holder".to_owned());
        run.given = facts(&["owner = a"]);
        run.first = facts(&["holds(a)", "waits(b)"]);
        run.steps = vec![("take(b)".to_owned(), facts(&["holds(a)", "holds(b)"]))];
        vec![run.into()]
    });
    let start = after(address, "/state", "run", &[]);
    assert_eq!(start["now"]["choices"][0]["step"], "take(b)");
    assert_eq!(start["now"]["properties"][0]["holds"], true);
    assert_eq!(body(&search(address, "run"))["found"], json!([["take(b)"]]));

    let end = after(address, "/state", "run", &["take(b)", "take(c)"]);
    let facts = [
        "holds: holds(a)\nholds(b)",
        "waits: ",
        "owner (given): owner = a",
    ];
    assert_eq!(rows(&end["now"]), facts);
    assert_eq!(end["before"], start["now"]);
    assert_eq!(texts(&end["changes"]), ["adds holds(b); removes waits(b)"]);
    assert_eq!(end["now"]["properties"][0]["holds"], false);
    assert_eq!(end["wrong"], "Step 2 is not possible here: take(c)");
}

#[test]
fn stateright_page_has_the_protocol_name_and_opens_on_the_steps() {
    let (tell, address) = mpsc::channel();
    thread::spawn(move || {
        let toy = Explorable::new(Toy::<Register<false>>::new(2).script(vec![(N1, 1)]));
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let ready = move |address| tell.send(address).unwrap();
        explore_in_stateright_as("a<b", &toy, ActorNetwork::Unordered, anywhere, ready).unwrap();
    });
    let address = address.recv().unwrap();
    let page = ask(address, "GET", "/", "");
    assert!(page.contains(" – a&lt;b: toy</title>"), "{page}");
    assert!(page.contains(">a&lt;b: toy</a></h1>"), "{page}");
    // The added script relies on these parts of stateright's page.
    let (before, _) = page.split_once("<script src=\"app.js\">").unwrap();
    for part in [
        "\"#/steps/0\"",
        "<nav",
        "<h2>Path of Actions</h2>",
        "<h2>Next Action Choices</h2>",
    ] {
        assert!(before.contains(part), "{part}");
    }
    assert_eq!(ask(address, "GET", "/?x=1", "").len(), page.len());
    let script = ask(address, "GET", "/app.js", "");
    let relative = script.matches("fetch('.").count() + script.matches("fetch(`.").count();
    assert_eq!((script.matches("fetch(").count(), relative), (3, 3));
    assert_eq!(
        body(&ask(address, "GET", "/.status", ""))["model"],
        "a<b: toy"
    );
    let initial = body(&ask(address, "GET", "/.states", ""))[0].clone();
    let has = |field: &str, text| initial[field].as_str().unwrap().contains(text);
    assert!(has("outcome", "n2: ") && !has("outcome", "in full") && has("state", "in full"));
    let steps = body(&ask(address, "GET", "/.states/0", ""));
    assert_eq!(steps[0]["action"], "client 1 asks n1: 1");
    assert!(ask(address, "POST", "/.runtocompletion", "").contains(" 200 "));
    assert!(ask(address, "GET", "/.states/x", "").contains(" 404 "));
}

/// The result of a search, once it has ended.
fn search(address: SocketAddr, title: &str) -> String {
    loop {
        let searched = ask(address, "POST", "/search", title);
        if searched.contains("\"done\":true") {
            return searched;
        }
        thread::sleep(Duration::from_millis(5));
    }
}
