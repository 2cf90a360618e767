//! The spans of members, replicas and clients, as a collector receives them.
//!
//! A simulated test is a process of its own, so it can set the global subscriber.

mod backends;
mod failures;
mod python;
mod root_causes;
mod services;
mod stored;
mod waits;

use quorate::spans::{TARGET, TraceContext};
use quorate_coordination::Session;
use quorate_kv::proto::{GetRequest, kv_client::KvClient};
use quorate_otlp::{Export, Options};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::collector::Collector;
use quorate_tests::wait::{DEADLINE, eventually};
use quorate_tests::{http, simulated};
use quorate_transactions::{Mode, Operation, Outcome, Share};
use serde_json::Value;
use std::time::Duration;
use std::{fmt, fs};
use tracing::{Instrument, Level};
use tracing_subscriber::filter::Targets;
use tracing_subscriber::layer::SubscriberExt;

const TRACE: &str = "4bf92f3577b34da6a3ce929d0e0e4736";

/// The windows leave time for the spans of the test itself, which are exported when it ends its export.
async fn collector() -> Collector {
    Collector::with("[assembly]\nquiet = \"1s\"\ndeadline = \"5m\"\n").await
}

fn variables(endpoint: &str, protocol: &str) -> [(&'static str, String); 3] {
    [
        ("OTEL_EXPORTER_OTLP_ENDPOINT", format!("http://{endpoint}")),
        ("OTEL_EXPORTER_OTLP_PROTOCOL", protocol.to_owned()),
        ("OTEL_BSP_SCHEDULE_DELAY", "100".to_owned()),
    ]
}

fn exporting_members(variables: &[(&'static str, String)]) -> Cluster {
    start_exporting(Cluster::create(Setup::default()), variables, "")
}

/// `sections` are appended to each member's configuration.
fn start_exporting(
    mut cluster: Cluster,
    variables: &[(&'static str, String)],
    sections: &str,
) -> Cluster {
    let metrics = cluster.more_addresses::<3>();
    for (id, [address, _]) in (1..).zip(metrics) {
        cluster.write_config(id, |text| {
            format!("metrics = {address:?}\n{text}{sections}")
        });
        for (name, value) in variables {
            cluster.set_variable(id, name, value.clone());
        }
        cluster.start_member(id);
    }
    cluster
}

/// Exports the spans of this process.
fn export_to(collector: &Collector) -> Export {
    let mut options = Options::new("test");
    options.grpc_endpoint = Some(format!("http://{}", collector.grpc));
    options.sampled_share = Some(1.0);
    let export = Export::start(options).unwrap();
    let only_ours = Targets::new().with_target(TARGET, Level::DEBUG);
    let subscriber = tracing_subscriber::registry().with(export.layer());
    tracing::subscriber::set_global_default(subscriber.with(only_ours)).unwrap();
    export
}

/// Does `work` in a new trace, and returns the id of that trace.
async fn traced(work: impl Future<Output = ()>) -> String {
    let span = tracing::debug_span!(target: TARGET, "test");
    let context = TraceContext::of(&span).unwrap();
    work.instrument(span).await;
    context.traceparent.split('-').nth(1).unwrap().to_owned()
}

/// The spans of a trace in Jaeger's format, each with the names on the path from its root.
struct Trace(Vec<(String, Value)>);

impl Trace {
    async fn complete(collector: &Collector, id: &str) -> Self {
        let completeness = &collector.sealed(id).await["summary"]["completeness"];
        assert_eq!(completeness["verdict"], "complete", "{completeness}");
        Trace::sealed(collector, id).await
    }

    /// A trace in which a call may lack its server's span.
    async fn sealed(collector: &Collector, id: &str) -> Self {
        collector.sealed(id).await;
        Trace::received(collector, id)
    }

    /// The spans that have arrived. A trace whose call has found no server is sealed only after minutes.
    fn received(collector: &Collector, id: &str) -> Self {
        let answer = collector.json(&format!("/api/traces/{id}")).unwrap();
        assert!(!answer.to_string().contains("secret"), "{answer:#}");
        Trace::of(&answer["data"][0])
    }

    fn of(trace: &Value) -> Self {
        let spans = trace["spans"].as_array().unwrap();
        let path = |span| {
            let parent = |span: &&Value| {
                let id = &span["references"][0]["spanID"];
                spans.iter().find(|it| it["spanID"] == *id)
            };
            let ancestors = std::iter::successors(Some(span), parent);
            let names = ancestors.map(|it| it["operationName"].as_str().unwrap());
            let path = names.fold(String::new(), |path, name| format!(" > {name}{path}"));
            (path, span.clone())
        };
        Trace(spans.iter().map(path).collect())
    }

    /// The spans whose path ends with `path`.
    fn spans(&self, path: &str) -> impl Iterator<Item = &(String, Value)> {
        let ending = format!(" > {path}");
        self.0.iter().filter(move |(it, _)| it.ends_with(&ending))
    }

    /// The sum of the durations of those [spans](Trace::spans) that have no children.
    fn time_without_children(&self, path: &str) -> Duration {
        let parents = Vec::from_iter(self.0.iter().map(|(_, it)| &it["references"][0]["spanID"]));
        let leaves = (self.spans(path)).filter(|(_, it)| !parents.contains(&&it["spanID"]));
        Duration::from_micros(leaves.map(|(_, it)| it["duration"].as_u64().unwrap()).sum())
    }

    /// Like [`Trace::tags`], but there must be such a span.
    #[track_caller]
    fn values(&self, path: &str, attribute: &str) -> Vec<String> {
        assert!(
            self.spans(path).next().is_some(),
            "no span {path} in\n{self}"
        );
        self.tags(path, attribute)
    }

    /// The values of `attribute` in the spans whose path ends with `path`.
    fn tags(&self, path: &str, attribute: &str) -> Vec<String> {
        let tags = (self.spans(path)).flat_map(|(_, span)| span["tags"].as_array().unwrap());
        let values = tags.filter(|tag| tag["key"] == attribute);
        values
            .map(|tag| tag["value"].to_string().replace('"', ""))
            .collect()
    }

    #[track_caller]
    fn assert_stages_of_write(&self, parent: &str) {
        for stage in ["batch", "sync", "apply"] {
            let errors = self.values(&format!("{parent} > write > {stage}"), "error.type");
            assert_eq!(errors, [""; 0]);
        }
        let members = self.values(&format!("{parent} > write > majority"), "quorate.members");
        assert_eq!(members[0].split(',').count(), 2, "{members:?}");
    }
}

impl fmt::Display for Trace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(path, span)| {
            let mut tags = span["tags"].as_array().into_iter().flatten();
            let error = tags.find(|tag| tag["key"] == "error.type");
            let error = error.and_then(|tag| tag["value"].as_str()).unwrap_or("");
            writeln!(f, "{path}: {} µs {error}", span["duration"])
        })
    }
}

#[simulated]
async fn each_service_shows_its_stages_below_the_span_of_its_client() {
    let collector = collector().await;
    let cluster = exporting_members(&variables(&collector.grpc, "grpc"));
    let leader = cluster.leader().await;
    let store = cluster.retrying_client();
    let session = Session::open(&store, Duration::from_secs(60)).await;
    let session = session.unwrap();
    let options = quorate_client::ClientOptions {
        timeout: DEADLINE,
        attempt_timeout: DEADLINE,
    };
    let registers = quorate_register::Client::new(cluster.endpoints(), options).unwrap();
    let transactions = quorate_transactions::Client::new(cluster.endpoints(), options).unwrap();
    let feed = quorate_feed::Client::new(cluster.endpoints(), options).unwrap();
    let shares = [1, 2].map(|member| Share {
        member: quorate::NodeId(member),
        operations: vec![Operation::add("secret", 1)],
    });
    let commit = async || {
        let id = transactions.new_id(None).await.unwrap();
        let outcome = transactions.run(id, &shares, Mode::Blocking).await;
        (outcome.unwrap() == Outcome::Committed).then_some(())
    };
    eventually("the members are connected", commit).await;

    let export = export_to(&collector);
    let put = async |key| _ = store.put(key, "secret").await.unwrap();
    // These two share a stream.
    let writes = tokio::join!(traced(put("secret 1")), traced(put("secret 2")));
    let others = traced(async {
        store.get("secret 1").await.unwrap().unwrap();
        registers.propose("secret", "secret").await.unwrap();
        commit().await.unwrap();
        feed.publish("secret", ["secret"]).await.unwrap();
        session.lock("secret").await.unwrap();
    });
    let others = others.await;
    drop(export);

    for id in [writes.0, writes.1] {
        let trace = Trace::complete(&collector, &id).await;
        let client = "test > quorate.kv.v1.Kv/Write";
        let call = &*format!("{client} > quorate.kv.v1.Kv/Write");
        trace.assert_stages_of_write(call);
        // The client may also have been redirected.
        for path in [client, call] {
            for (attribute, value) in [
                ("rpc.system.name", "grpc"),
                ("rpc.method", "quorate.kv.v1.Kv/Write"),
                ("rpc.status_code", "OK"),
                ("rpc.system", "grpc"),
            ] {
                let values = trace.values(path, attribute);
                assert_eq!(values.len(), trace.spans(path).count(), "{attribute}");
                assert!(values.iter().any(|it| it == value), "{path}: {values:?}");
            }
        }
        assert_eq!(trace.values(call, "rpc.service"), ["quorate.kv.v1.Kv"]);
        assert_eq!(trace.values(call, "rpc.grpc.status_code"), ["0"]);
        assert_eq!(trace.values(call, "span.kind"), ["server"]);
        let members = trace.values(&format!("{call} > write"), "quorate.member");
        assert_eq!(members, [leader.id.to_string()]);
    }
    let trace = Trace::complete(&collector, &others).await;
    let levels = trace.values("quorate.kv.v1.Kv/Get > read", "quorate.level");
    assert_eq!(levels, ["linearizable"]);
    for path in ["read > confirm leader", "wait for lock"] {
        assert_eq!(trace.values(path, "error.type"), [""; 0], "{path}");
    }
    for path in ["read", "paxos", "transaction", "broadcast"] {
        assert_eq!(trace.values(path, "error.type"), [""; 0], "{path}");
        assert!(!trace.values(path, "quorate.member").is_empty(), "{path}");
    }
    let ballots = trace.values("paxos > prepare", "quorate.ballot");
    assert_eq!(trace.values("paxos > accept", "quorate.ballot"), ballots);
    assert_eq!(ballots.len(), 1);
    let votes = trace.values("transaction > vote", "quorate.vote");
    assert_eq!(votes, ["yes", "yes"]);
    let decisions = trace.values("transaction > decision", "quorate.decision");
    assert_eq!(decisions, ["commit"]);
    assert_eq!(trace.values("broadcast", "quorate.messages"), ["1"]);
    let granted = trace.values("test > wait for lock", "quorate.granted");
    assert_eq!(granted, ["true"]);

    let found = collector.json("/api/traces?service=quorate&operation=election&limit=50");
    let elections = found.unwrap()["data"].as_array().unwrap().clone();
    let describe = |trace| {
        let names = ["quorate.result", "quorate.candidate", "quorate.term"];
        let values = names.map(|name| Trace::of(trace).values("election", name).concat());
        values.join(" ")
    };
    let elections = Vec::from_iter(elections.iter().map(describe));
    let won = format!("won {} {}", leader.id, leader.term);
    assert!(elections.contains(&won), "{won} is not in {elections:?}");
    cluster.finish().await;
}

#[simulated]
async fn a_saga_passes_its_context_to_each_step_and_compensation() {
    let collector = collector().await;
    let cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    let note = "['sh', '-c', 'echo $TRACEPARENT >> seen']";
    let steps =
        format!("[[step]]\ndo = {note}\nundo = {note}\n[[step]]\ndo = ['false']\nundo = []\n");
    fs::write(cluster.dir().join("saga.toml"), steps).unwrap();
    let mut saga = Cluster::quorate();
    saga.args(["saga", "run", "secret", "saga.toml"])
        .env("QUORATE_ENDPOINTS", cluster.endpoints().join(","))
        .envs(variables(&collector.http, "http/protobuf"));
    let output = saga.current_dir(cluster.dir()).output().unwrap();
    let seen = fs::read_to_string(cluster.dir().join("seen")).unwrap();
    let parents = Vec::from_iter(seen.lines().map(|line| Vec::from_iter(line.split('-'))));
    assert_eq!(parents.len(), 2, "{output:?}");

    let trace = Trace::complete(&collector, parents[0][1]).await;
    assert_eq!(trace.values("saga > step", "error.type"), ["refused"]);
    assert_eq!(trace.values("step > attempt", "error.type"), ["refused"]);
    assert_eq!(trace.values("saga", "error.type"), ["undone"]);
    assert_eq!(trace.values("compensation", "error.type"), [""; 0]);
    for (parent, path) in parents.iter().zip([
        " > saga > step > attempt",
        " > saga > compensation > attempt",
    ]) {
        let named = trace.0.iter().find(|(_, span)| span["spanID"] == parent[2]);
        assert_eq!(named.unwrap().0, path);
    }
    cluster.finish().await;
}

/// Reads at member `id`, as a client in another language would.
async fn get(cluster: &Cluster, id: u32, traceparent: &str) {
    let address = format!("http://{}", cluster.client_address(id));
    let channel = tonic::transport::Endpoint::from_shared(address).unwrap();
    let mut request = tonic::Request::new(GetRequest { key: "key".into() });
    (request.metadata_mut()).insert("traceparent", traceparent.parse().unwrap());
    let mut member = KvClient::new(channel.connect_lazy());
    member.get(request).await.unwrap();
}

fn spans_of(cluster: &Cluster, id: u32, fate: &str) -> u64 {
    let config = fs::read_to_string(cluster.config(id)).unwrap();
    let url = format!("http://{}/metrics", config.split('"').nth(1).unwrap());
    let mut response = http::agent().get(url).call().unwrap();
    let text = response.body_mut().read_to_string().unwrap();
    let name = format!("quorate_own_spans_{fate}_total ");
    let count = text.lines().find_map(|line| line.strip_prefix(&name));
    count.expect(&text).parse().unwrap()
}

#[simulated]
async fn the_caller_decides_on_sampling_and_a_bad_header_or_backend_costs_only_spans() {
    let mut collector = collector().await;
    let mut variables = variables(&collector.http, "http/protobuf").to_vec();
    variables.push(("OTEL_TRACES_SAMPLER", "parentbased_always_off".to_owned()));
    variables.push(("OTEL_BSP_MAX_QUEUE_SIZE", "8".to_owned()));
    let cluster = exporting_members(&variables);
    let leader = cluster.leader().await.id;
    let sampled = format!("00-{TRACE}-00f067aa0ba902b7-01");
    let malformed = [
        "",
        "00-",
        &sampled[..54],
        &sampled.replace("4bf", "xyz"),
        &sampled.repeat(9),
    ];
    for header in malformed {
        get(&cluster, leader, header).await;
    }
    get(&cluster, leader, &sampled.replace("-01", "-00")).await;
    get(&cluster, leader, &sampled).await;
    let count = |fate| spans_of(&cluster, leader, fate);
    let is_exported = || async { (count("exported") > 0).then_some(()) };
    eventually("spans are exported", is_exported).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    // The call, the read, and its wait for the confirmation.
    assert_eq!((count("exported"), count("dropped")), (3, 0));

    // The backend first hangs, and then refuses connections.
    collector.signal(rustix::process::Signal::STOP);
    let began = tokio::time::Instant::now();
    for _ in 0..10 {
        get(&cluster, leader, &sampled).await;
    }
    assert!(began.elapsed() < Duration::from_secs(1));
    assert!(count("dropped") >= 30 - 2 * 8);
    collector.kill();
    let is_counted = || async { (count("dropped") == 30).then_some(()) };
    eventually("all spans are counted as dropped", is_counted).await;
    assert_eq!(count("exported"), 3);
    let reason = format!("accepts them again: {}/v1/traces: ", collector.http);
    cluster.says(leader, &reason).await;
    cluster.finish().await;
}

#[simulated]
async fn elections_are_kept_and_name_their_member_although_no_request_is_sampled() {
    let collector = collector().await;
    let mut variables = variables(&collector.grpc, "grpc").to_vec();
    variables.push(("OTEL_TRACES_SAMPLER", "parentbased_traceidratio".to_owned()));
    variables.push(("OTEL_TRACES_SAMPLER_ARG", "0".to_owned()));
    let cluster = exporting_members(&variables);
    let leader = cluster.leader().await.id;
    get(&cluster, leader, "").await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    let found = collector
        .json("/api/traces?service=quorate&limit=50")
        .unwrap();
    let mut winners = Vec::new();
    for found in found["data"].as_array().unwrap() {
        let trace = Trace::of(found);
        let candidate = trace.values("election", "quorate.candidate").concat();
        assert_eq!(instances(found), [format!("test/{candidate}")]);
        if trace.values("election", "quorate.result") == ["won"] {
            winners.push(candidate);
        }
    }
    assert!(winners.contains(&leader.to_string()), "{found:#}");
    cluster.finish().await;
}

#[simulated]
async fn a_member_that_is_cut_off_exports_one_election_for_all_its_pre_votes() {
    let collector = collector().await;
    let cluster = exporting_members(&variables(&collector.grpc, "grpc"));
    let follower = cluster.others(cluster.leader().await.id)[0];
    let elections = async || {
        tokio::time::sleep(Duration::from_secs(5)).await;
        let found = collector.json("/api/traces?service=quorate&operation=election&limit=50");
        found.unwrap()["data"].as_array().unwrap().len()
    };
    let before = elections().await;
    assert!(before > 0, "the first election is exported");
    cluster.partition(follower, true);
    tokio::time::sleep(Duration::from_secs(10)).await;
    cluster.partition(follower, false);
    // A member of ZAB does not become a candidate without a majority.
    let expected = usize::from(Setup::default().consensus != Some("zab"));
    assert_eq!(elections().await - before, expected);
    cluster.finish().await;
}

/// The values of `service.instance.id` in a trace in Jaeger's format.
fn instances(trace: &Value) -> Vec<&str> {
    let processes = trace["processes"].as_object().unwrap().values();
    let tags = processes.flat_map(|it| it["tags"].as_array().unwrap());
    let ids = tags.filter(|tag| tag["key"] == "service.instance.id");
    ids.map(|tag| tag["value"].as_str().unwrap()).collect()
}

/// Calls `method` at member `id` with an empty request, in the trace [`TRACE`].
async fn refusal(cluster: &Cluster, id: u32, method: &str) -> tonic::Code {
    let address = format!("http://{}", cluster.client_address(id));
    let channel = tonic::transport::Endpoint::from_shared(address).unwrap();
    let mut member = tonic::client::Grpc::new(channel.connect_lazy());
    let mut request = tonic::Request::new(());
    let parent = format!("00-{TRACE}-00f067aa0ba902b7-01").parse().unwrap();
    request.metadata_mut().insert("traceparent", parent);
    member.ready().await.unwrap();
    let path = format!("/{method}").parse().unwrap();
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    member.unary(request, path, codec).await.unwrap_err().code()
}

/// Waits until the trace [`TRACE`] has `count` spans.
async fn trace_with_spans(collector: &Collector, count: usize) -> Value {
    let found = || async {
        let found = collector.json(&format!("/api/traces/{TRACE}"))?["data"][0].take();
        (found["spans"].as_array()?.len() == count).then_some(found)
    };
    eventually("the spans arrive", found).await
}

#[simulated]
async fn a_call_that_access_rules_refuse_names_its_method_if_that_exists() {
    let collector = collector().await;
    let cluster = Cluster::create_founded(Setup::default());
    let rules = cluster.dir().join("access.toml");
    fs::write(&rules, "[anonymous]\n").unwrap();
    let access = format!("[access]\nrules = {rules:?}\n");
    let cluster = start_exporting(cluster, &variables(&collector.grpc, "grpc"), &access);
    cluster.leader().await;
    let (known, unknown) = ("quorate.kv.v1.Kv/Get", "quorate.kv.v1.Kv/user-17");
    let code = refusal(&cluster, 1, known).await;
    assert_eq!(refusal(&cluster, 1, unknown).await, code);
    let trace = Trace::of(&trace_with_spans(&collector, 2).await);
    assert_eq!(trace.values(known, "rpc.method"), [known]);
    assert_eq!(trace.values(known, "rpc.status_code"), ["UNAUTHENTICATED"]);
    assert_eq!(trace.values("grpc", "rpc.method_original"), [unknown]);
    cluster.finish().await;
}

#[simulated]
async fn each_member_has_an_identity_and_an_unknown_method_names_no_span() {
    let collector = collector().await;
    let cluster = exporting_members(&variables(&collector.grpc, "grpc"));
    cluster.leader().await;
    let methods = ["shop.Cart/user-17", "quorate.kv.v1.Kv/user-17", "user-17"];
    for (id, method) in (1..).zip(methods) {
        assert_eq!(
            refusal(&cluster, id, method).await,
            tonic::Code::Unimplemented
        );
    }
    let found = trace_with_spans(&collector, 3).await;
    let mut members = instances(&found);
    members.sort();
    assert_eq!(members, ["test/1", "test/2", "test/3"]);
    let trace = Trace::of(&found);
    assert_eq!(trace.values("grpc", "rpc.method"), ["_OTHER"; 3]);
    assert_eq!(
        trace.values("grpc", "rpc.status_code"),
        ["UNIMPLEMENTED"; 3]
    );
    assert_eq!(trace.values("grpc", "rpc.service"), [""; 0]);
    let originals = trace.values("grpc", "rpc.method_original");
    assert!(
        methods.iter().all(|it| originals.contains(&it.to_string())),
        "{originals:?}"
    );
    cluster.finish().await;
}

#[simulated]
async fn a_new_trace_gets_the_id_by_which_it_was_sampled() {
    let collector = collector().await;
    let mut variables = variables(&collector.http, "http/protobuf").to_vec();
    variables.push(("OTEL_TRACES_SAMPLER", "traceidratio".to_owned()));
    variables.push(("OTEL_TRACES_SAMPLER_ARG", "0.25".to_owned()));
    let cluster = exporting_members(&variables);
    let leader = cluster.leader().await.id;
    for _ in 0..80 {
        get(&cluster, leader, "").await;
    }
    tokio::time::sleep(Duration::from_secs(2)).await;
    let found = collector.json("/api/traces?service=quorate&operation=read&limit=80");
    let traces = found.unwrap()["data"].as_array().unwrap().clone();
    assert!((4..=40).contains(&traces.len()), "{}", traces.len());
    // This sampler takes a trace if the second half of its id is small.
    for id in traces.iter().map(|it| it["traceID"].as_str().unwrap()) {
        assert!(&id[id.len() - 16..] < "4", "{id}");
    }
    cluster.finish().await;
}

#[simulated(or_real_time)]
fn a_variable_that_the_sdk_would_ignore_gives_a_warning() {
    for wrong in [
        "OTEL_TRACES_SAMPLER=parent_based_traceidratio",
        "OTEL_TRACES_SAMPLER_ARG=0,01 OTEL_TRACES_SAMPLER=parentbased_traceidratio",
        "OTEL_TRACES_SAMPLER_ARG=0.01",
        "OTEL_EXPORTER_OTLP_HEADERS=Authorization:secret",
        "OTEL_EXPORTER_OTLP_TRACES_TIMEOUT=10s",
        "OTEL_EXPORTER_OTLP_COMPRESSION=brotli",
        "OTEL_BSP_SCHEDULE_DELAY=0",
        "OTEL_TRACES_EXPORTER=zipkin",
    ] {
        let variables = Vec::from_iter(wrong.split(' ').flat_map(|it| it.split_once('=')));
        let mut node = Cluster::quorate();
        node.args(["node", "config", "print"]);
        node.env("OTEL_TRACES_EXPORTER", "otlp");
        let output = node.envs(variables.clone()).output().unwrap();
        let said = String::from_utf8(output.stderr).unwrap();
        let warning = format!("warning: cannot export spans: {} ", variables[0].0);
        assert!(output.status.success() && said.contains(&warning), "{said}");
        assert!(!said.contains("secret"), "{said}");
    }
}
