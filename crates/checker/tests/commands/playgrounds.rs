//! The first run of a newcomer in each protocol: from a request to its answer, on both pages.

use crate::explore::Explorer;
use serde_json::Value;

/// For each protocol, the clicks, and a part of the last state that shows the answer. *Run until quiet* follows each click.
const RUNS: &[(&str, &[&str], &str)] = &[
    (
        "raft",
        &["n1 timer fires: Election", "append 1"],
        "append 1 → 1",
    ),
    (
        "zab",
        &["n1 timer fires: Election", "append 1"],
        "append 1 → 1",
    ),
    ("paxos", &["propose value 7"], "→ value 7 is decided"),
    (
        "multi-paxos",
        &["n1 timer fires: Election", "append 1"],
        "append 1 → 1",
    ),
    (
        "stored",
        &["open the empty store", "Election", "append 1"],
        "store [1]",
    ),
    ("assembly", &["offers span 1"], "accepted: [1, 0, 0]"),
    (
        "broadcast",
        &["broadcast the message 0"],
        "n3: 0 sent, delivered [0]",
    ),
    (
        "commit",
        &["begin a transaction", "n2: vote yes", "n3: vote yes"],
        "r0 → committed",
    ),
    ("views", &["n1: Enter"], "n1 outputs: Settled(view 1)"),
    // The clients of a lock are nodes, whose timers make their requests.
    ("claims", &["n3 timer fires: Proceed"], "Holding"),
    ("saga", &["MakeRoom"], "n1 outputs: Done"),
    ("ledger", &["Accept(L1"], "acknowledged {span 0.0}"),
    (
        "ownership",
        &["n1 is down", "Plan", "Arrange"],
        "L4 {0, 1} on [n2, n3] Open",
    ),
    (
        "outbox",
        &["append an item", "was applied"],
        "deleted: { n1: 1 }",
    ),
    // A failure detector has no clients. Its request is a ping.
    ("swim", &["n1 timer fires: Probe"], "n2 → n1: Ack"),
    ("gossip", &["put x=a0"], "wrote {n1: 1}"),
    ("known-bad-designs", &["asks n2: WriteTrace"], "stored: 1"),
];

fn text(choice: &Value) -> &str {
    choice["text"].as_str().or(choice["step"].as_str()).unwrap()
}

/// The choice that contains `wanted`, and can be taken.
fn choice<'a>(place: &'a Value, wanted: &str) -> &'a Value {
    let mut choices = place["now"]["choices"].as_array().unwrap().iter();
    let found = choices.find(|one| one["not"].is_null() && text(one).contains(wanted));
    found.unwrap_or_else(|| panic!("no `{wanted}` in {}", place["now"]["choices"]))
}

/// The state after the clicks on our page.
fn play(explorer: &Explorer, clicks: &[&str]) -> Value {
    let mut place = explorer.post("/state", "");
    for click in clicks {
        let mut steps = place["steps"].as_array().unwrap().clone();
        steps.push(choice(&place, click)["step"].clone());
        place = explorer.by("/quiet", place["title"].as_str().unwrap(), &steps);
        assert!(
            place["notice"]
                .as_str()
                .unwrap()
                .to_lowercase()
                .contains("quiet"),
            "{place}"
        );
    }
    assert_eq!(place["bound"], Value::Null);
    place
}

/// The last step, the nodes and the clients, as stateright's page lists them.
fn summary(place: &Value) -> String {
    let nodes = place["now"]["nodes"].as_array().unwrap().iter();
    let nodes = nodes.map(|node| {
        format!(
            "{}: {}\n",
            node["name"].as_str().unwrap(),
            node["line"].as_str().unwrap()
        )
    });
    let step = place["details"][0].as_str().unwrap_or_default();
    format!("{step}\n{}", String::from_iter(nodes)) + place["now"]["clients"].as_str().unwrap()
}

#[test]
fn a_request_is_answered_without_a_fault_on_both_pages() {
    let names = quorate_suite::PROTOCOLS
        .iter()
        .map(|protocol| protocol.name);
    assert!(
        names.eq(RUNS.iter().map(|run| run.0)),
        "each protocol needs a run"
    );
    for (protocol, clicks, answer) in RUNS {
        let ours = Explorer::start(&[protocol]);
        assert!(
            !summary(&ours.post("/state", "")).contains(answer),
            "{protocol}"
        );
        let place = play(&ours, clicks);
        assert!(
            summary(&place).contains(answer),
            "{protocol}: {}",
            summary(&place)
        );

        let theirs = match *protocol {
            // These designs have no configuration called "playground".
            "known-bad-designs" => Explorer::start(&[protocol, "--stateright"]),
            _ => Explorer::start(&[protocol, "--stateright", "--configuration", "playground"]),
        };
        let (title, steps) = (
            place["title"].as_str().unwrap(),
            place["steps"].as_array().unwrap(),
        );
        assert!(steps.len() > 1, "{protocol}");
        let (mut path, mut state) = ("/.states/0".to_owned(), Value::Null);
        for taken in 1..=steps.len() {
            let details = ours.by("/state", title, &steps[..taken])["details"].clone();
            let step = details[0].clone();
            let next: Vec<Value> = serde_json::from_str(&theirs.ask("GET", &path, "").1).unwrap();
            let actions = Vec::from_iter(next.iter().map(|one| one["action"].to_string()));
            let same = next
                .iter()
                .find(|one| one["action"] == step && one["state"].is_string());
            // stateright has no step for a message that its receiver ignores.
            if same.is_none() && details[1] == "no effect" {
                continue;
            }
            let same = same.unwrap_or_else(|| panic!("{protocol}: no {step} in {actions:?}"));
            path += &format!("/{}", same["actionIndex"]);
            state = same["outcome"].clone();
        }
        assert!(
            state.as_str().unwrap().contains(answer),
            "{protocol}: {state}"
        );
    }
}

#[test]
fn a_participant_can_vote_no() {
    let explorer = Explorer::start(&["commit"]);
    let place = play(&explorer, &["begin", "n2: vote yes", "n3: vote no"]);
    assert!(summary(&place).contains("r0 → aborted"), "{place}");
    // A playground lists a `sometimes` property only where it is true.
    let has_timed_out = |place: &Value| {
        let mut properties = place["now"]["properties"].as_array().unwrap().iter();
        properties.any(|property| property["name"] == "a coordinator times out")
    };
    assert!(!has_timed_out(&place));
    assert!(has_timed_out(&play(
        &explorer,
        &["begin", "n1 timer fires"]
    )));
}

#[test]
fn requests_are_spelled_out_and_their_bounds_named() {
    let explorer = Explorer::start(&["raft"]);
    let place = play(&explorer, &["n1 timer fires: Election", "append 1"]);
    let log = &place["now"]["nodes"][2]["columns"]["parts"][5];
    assert_eq!(
        (&log["parts"][1]["name"], &log["parts"][1]["text"]),
        (&"i2".into(), &"t1:append 1".into())
    );
    assert!(
        !place["svg"].as_str().unwrap().contains("s1000#0"),
        "{place}"
    );
    let headlines = place["headlines"].to_string();
    assert!(
        headlines.contains("[t1:append 1]") && !headlines.contains("s1000#0"),
        "{headlines}"
    );
    assert_eq!(place["main_invariants"][0], "election safety");
    assert_eq!(choice(&place, "append 1")["is_repeated"], true);
    assert_eq!(choice(&place, "append 2")["is_repeated"], false);

    let explorer = Explorer::start(&["raft", "--configuration", "a command and two leaders"]);
    let place = play(&explorer, &["n1 timer fires: Election", "append 1"]);
    assert_eq!(place["now"]["exhausted"][0], "the bound “operations: 1”");
}

#[test]
fn bounds_apply_as_in_a_check() {
    let limit = |place: &Value, name: &str| {
        let mut bounds = place["bounds"].as_array().unwrap().iter();
        bounds.find(|bound| bound["name"] == name).unwrap()["limit"].clone()
    };
    // Paxos does not set this bound itself.
    let paxos = Explorer::start(&["paxos", "--bound", "in-flight=1"]);
    let start = paxos.post("/state", "");
    assert_eq!(start["title"], "two proposers");
    for title in start["titles"].as_array().unwrap() {
        let place = paxos.by("/state", title.as_str().unwrap(), &[]);
        assert_eq!(limit(&place, "messages in flight"), 1, "{title}");
    }
    // Configurations with initial disks refuse this one, but they are not selected.
    for selection in [&[][..], &["--configuration", "elections with a crash"]] {
        let raft = Explorer::start(&[&["raft", "--bound", "nodes=5"], selection].concat());
        assert_eq!(limit(&raft.post("/state", ""), "nodes"), 5);
    }
}

#[test]
fn figure_8_is_described() {
    let explorer = Explorer::start(&["raft", "--configuration", "Figure 8"]);
    let about = explorer.post("/state", "")["about"].clone();
    assert!(about.as_str().unwrap().contains("Figure 8 (b)"), "{about}");
}

/// Paxos discards the answers to a ballot that their receiver has left.
#[test]
fn a_discarded_message_keeps_its_line() {
    let place = play(&Explorer::start(&["paxos"]), &["propose value 7"]);
    let stub = "n3 → n1, has not arrived: Promised(key 1, b1.1";
    assert!(
        place["svg"].as_str().unwrap().contains(stub),
        "{}",
        place["svg"]
    );
    assert!(!place["now"]["choices"].to_string().contains("Promised"));
}

/// stateright's search has no memory limit, and that of a playground would not end.
#[test]
fn stateright_does_not_search_a_playground() {
    for (selection, is_searched) in [("playground", false), ("one node with crashes", true)] {
        let explorer = Explorer::start(&["paxos", "--stateright", "--configuration", selection]);
        let page = explorer.ask("GET", "/", "").1;
        assert_eq!(page.contains("Run to completion"), is_searched);
        let status = explorer.ask("GET", "/.status", "").1;
        assert_eq!(status.contains("agreement"), is_searched, "{status}");
        let status = explorer.ask("POST", "/.runtocompletion", "").0;
        assert_eq!(status.contains(" 200 "), is_searched, "{status}");
    }
}
