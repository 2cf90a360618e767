//! Which searches the explorer starts, and how they end.

use super::{after, ask, body, search, serve, texts};
use crate::toys::{Endless, Group, N1, Toy, machine};
use quorate_machine::NodeId;
use quorate_model::actors::{ActorNetwork, explore_in_stateright};
use quorate_model::{Bounds, Explorable, ModelScenario, Property, Protocol};
use quorate_model::{Request, RunModel, Scenario, State};
use serde_json::json;
use std::cell::RefCell;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock, mpsc};
use std::thread;
use std::time::{Duration, Instant};

fn endless(name: &str) -> Scenario<Endless> {
    let group = |me, all: &[_]| Group {
        me,
        all: all.to_vec(),
    };
    Scenario::new(name, 1, group).bounds(Toy::<Endless>::new(1).bounds)
}

/// A plain model that counts without end, and calls its function in each state.
struct Numbers(fn() -> bool);

impl stateright::Model for Numbers {
    type State = u64;
    type Action = ();

    fn init_states(&self) -> Vec<u64> {
        vec![0]
    }
    fn actions(&self, _: &u64, actions: &mut Vec<()>) {
        actions.push(());
    }
    fn next_state(&self, number: &u64, (): ()) -> Option<u64> {
        Some(number + 1)
    }
    fn properties(&self) -> Vec<stateright::Property<Self>> {
        let call = |model: &Self, _: &u64| model.0();
        vec![stateright::Property::always("true", call)]
    }
}

fn wait_until(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + Duration::from_secs(120);
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {what}");
        thread::sleep(Duration::from_millis(200));
    }
}

fn serve_in_stateright(configuration: fn() -> Explorable) -> SocketAddr {
    let (sender, address) = mpsc::channel();
    thread::spawn(move || {
        let anywhere = SocketAddr::from(([127, 0, 0, 1], 0));
        let ready = move |address| sender.send(address).expect("the test waits");
        explore_in_stateright(&configuration(), ActorNetwork::Unordered, anywhere, ready)
            .expect("a port");
    });
    address.recv().expect("an address")
}

#[test]
fn search_ends_when_no_page_polls_it() {
    // Each thread that works for a search holds a reference to that search's token until it exits.
    static TOKENS: LazyLock<[Arc<()>; 4]> = LazyLock::new(Default::default);
    thread_local!(static HELD: RefCell<Option<Arc<()>>> = const { RefCell::new(None) });
    fn work(search: usize) -> bool {
        HELD.set(Some(Arc::clone(&TOKENS[search])));
        // An endless search would otherwise use a whole core.
        thread::sleep(Duration::from_millis(1));
        true
    }
    let is_running = |search: usize| Arc::strong_count(&TOKENS[search]) > 1;
    let address = serve(|| {
        let plain = ModelScenario::new("plain", Numbers(|| work(3))).for_safety();
        let mut all = vec![
            Explorable::new(endless("polled").always("true", |_| work(0))),
            Explorable::new(endless("safety").always("true", |_| work(1))),
            Explorable::for_liveness(endless("liveness").eventually("false", |_| !work(2))),
        ];
        all.extend(plain.safety_explorable());
        all
    });
    let poll = |title| body(&ask(address, "POST", "/search", title));
    for (search, title) in ["polled", "safety", "liveness", "plain"]
        .into_iter()
        .enumerate()
    {
        wait_until("the search runs", || {
            poll(title)["done"] == false && is_running(search)
        });
    }

    // A search that began again would have fewer states than before.
    let mut states = 0;
    wait_until("only the polled search runs", || {
        let now = poll("polled")["states"].as_u64().unwrap();
        assert!(now >= std::mem::replace(&mut states, now));
        assert!(body(&ask(address, "POST", "/pause", "")).is_null());
        !(1..4).any(is_running)
    });
    assert!(ask(address, "POST", "/stop", "safety").contains(" 404 "));
    assert!(ask(address, "POST", "/stop", "polled").contains(" 200 "));
    wait_until("the stopped search ends", || !is_running(0));
}

#[test]
fn stateright_search_pauses_until_its_page_returns() {
    static STATES: AtomicUsize = AtomicUsize::new(0);
    let address = serve_in_stateright(|| {
        Explorable::new(endless("endless").always("true", |_| {
            STATES.fetch_add(1, Ordering::Relaxed);
            thread::sleep(Duration::from_millis(20));
            true
        }))
    });
    let states = || STATES.load(Ordering::Relaxed);
    assert!(ask(address, "POST", "/.runtocompletion", "").contains(" 200 "));
    wait_until("the search runs", || states() > 10);
    let mut before = 0;
    wait_until("the search pauses", || {
        std::mem::replace(&mut before, states()) == before
    });
    assert_eq!(body(&ask(address, "GET", "/.status", ""))["done"], false);
    wait_until("the search continues", || states() > before + 10);
}

#[test]
fn stateright_page_says_that_it_lacks_the_liveness_properties() {
    let address = serve_in_stateright(|| {
        Explorable::for_liveness(endless("endless").eventually("false", |_| false))
    });
    let page = ask(address, "GET", "/", "");
    assert!(page.contains("the liveness properties") && !page.contains("Run to completion"));
    assert!(ask(address, "POST", "/.runtocompletion", "").contains(" 409 "));
    let status = body(&ask(address, "GET", "/.status", ""));
    assert_eq!(status["properties"], json!([]));
}

#[test]
fn stateright_page_has_no_verdicts_on_single_states() {
    let address = serve_in_stateright(|| Explorable::new(endless("endless")));
    let page = ask(address, "GET", "/", "");
    assert!(page.contains("data: status().properties"));
    for removed in [
        "showCurrentStateProperties",
        "checked: showPerStateProperties",
    ] {
        assert!(!page.contains(removed), "{removed}");
    }
    let script = ask(address, "GET", "/app.js", "");
    assert!(script.contains("json.has_begun") && script.contains("Not checked yet"));
    assert_eq!(
        body(&ask(address, "GET", "/.status", ""))["has_begun"],
        false
    );
}

/// The status of stateright's page after *Run to completion* has ended, or has panicked.
fn completed_in_stateright(configuration: fn() -> Explorable) -> serde_json::Value {
    let address = serve_in_stateright(configuration);
    assert!(ask(address, "POST", "/.runtocompletion", "").contains(" 200 "));
    let status = || body(&ask(address, "GET", "/.status", ""));
    wait_until("the search ends", || {
        let status = status();
        status["done"] == true || status["model"].to_string().contains("panic")
    });
    status()
}

#[test]
fn stateright_page_has_no_verdicts_after_a_panic() {
    let status = completed_in_stateright(|| {
        // A panic in a property or a step is a violation, and does not end the search.
        Explorable::new(endless("endless").bound("count", 3, |state| {
            assert!(state.machines().all(|Endless(count)| *count < 3));
            true
        }))
    });
    assert_eq!(status["properties"], json!([]));
    assert!(
        status["model"].as_str().unwrap().contains("panic"),
        "{status}"
    );
}

#[test]
fn stateright_page_has_no_verdicts_that_a_check_leaves_undecided() {
    let status = completed_in_stateright(|| {
        let counter = endless("counter").at_most("count", 3, |state| {
            state.machines().map(|Endless(count)| *count).sum()
        });
        Explorable::new(counter.whenever("untested", |_| false, |_| true))
    });
    let (decided, undecided) = (
        status["properties"].to_string(),
        status["undecided"].to_string(),
    );
    assert!(
        decided.contains("no step panics") && !decided.contains("untested"),
        "{status}"
    );
    assert!(
        undecided.contains("untested (the premise holds in no state"),
        "{status}"
    );
}

#[test]
fn stateright_search_expands_each_state_once() {
    static STEPS: AtomicUsize = AtomicUsize::new(0);
    let status = completed_in_stateright(|| {
        Explorable::new(endless("counter").at_most("count", 100, |state| {
            STEPS.fetch_add(1, Ordering::Relaxed);
            state.machines().map(|Endless(count)| *count).sum()
        }))
    });
    assert!(
        status["unique_state_count"].as_u64() > Some(100),
        "{status}"
    );
    // Taking the path to each state again would need over 5 000 steps.
    let steps = STEPS.load(Ordering::Relaxed);
    assert!(steps < 1_000, "{steps}");
}

fn counter() -> Toy<Endless> {
    Toy::new(1).properties(|| {
        vec![
            Property::sometimes("one", |state, _| machine(state, N1) == Some(&Endless(1))),
            Property::always("true", |_, _| true),
        ]
    })
}

#[test]
fn configuration_that_no_check_searches_offers_no_search_and_no_example() {
    let address = serve(|| {
        vec![
            Explorable::new(counter()).playground("playground", ""),
            RunModel::new(counter()).explorable("seed 1"),
        ]
    });
    for title in ["playground", "seed 1"] {
        let lists_example = |steps: &[&str]| {
            let place = after(address, "/state", title, steps);
            let mut properties = place["now"]["properties"].as_array().unwrap().iter();
            properties.any(|property| property["name"] == "one")
        };
        assert!(!lists_example(&[]), "{title}");
        assert!(lists_example(&["n1 timer fires: ()"]), "{title}");
        let refusal = ask(address, "POST", "/search", title);
        let reason = after(address, "/state", title, &[])["no_search"].clone();
        assert!(refusal.contains(" 409 "), "{refusal}");
        assert!(refusal.ends_with(reason.as_str().unwrap()), "{refusal}");
    }
}

#[test]
fn invariants_that_the_model_declares_first_are_the_main_ones() {
    let address = serve(|| {
        let mut nodes = endless("nodes").sometimes("example", |_| true);
        for name in ["a", "b", "c", "d"] {
            nodes = nodes.always(name, |_| true);
        }
        let plain = ModelScenario::new("plain", Numbers(|| true)).for_safety();
        let plain = plain.safety_explorable().unwrap();
        vec![Explorable::new(nodes), plain]
    });
    let main = |title| after(address, "/state", title, &[])["main_invariants"].clone();
    assert_eq!(texts(&main("nodes")), ["a", "b", "c"]);
    assert_eq!(texts(&main("plain")), ["true"]);
}

/// A counter whose function for requests panics in the third state. A search catches only the panics of steps and properties.
struct Panicking(Toy<Endless>);

impl Protocol for Panicking {
    type Machine = Endless;
    type Clients = ();

    fn name(&self) -> &str {
        "panicking"
    }
    fn nodes(&self) -> &[NodeId] {
        self.0.nodes()
    }
    fn config(&self, node: NodeId) -> &Group {
        self.0.config(node)
    }
    fn bounds(&self) -> &Bounds {
        self.0.bounds()
    }
    fn clients(&self) {}
    fn requests(&self, state: &State<Self>, _: &mut Vec<Request<Endless>>) {
        assert!(state.machines().all(|count| count.0 < 2), "too many");
    }
    fn requested(&self, (): &mut (), _: &Request<Endless>) {}
    fn output(&self, (): &mut (), _: NodeId, (): &()) {}
    fn properties(&self) -> Vec<Property<Self>> {
        Vec::new()
    }
}

#[test]
fn search_reports_a_worker_that_panics_and_claims_no_verdict() {
    let address = serve(|| vec![Explorable::new(Panicking(Toy::new(1)))]);
    let searched = body(&search(address, "panicking"));
    let reason = "a worker of the search panicked: too many";
    assert_eq!(
        (&searched["stopped"], &searched["reason"]),
        (&json!(true), &json!(reason))
    );
}
