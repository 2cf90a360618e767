//! What a user of the command line meets: whole answers, watches that survive their member, and errors that say what
//! is wrong.

use quorate_kv::proto::{WatchRequest, kv_client::KvClient};
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::http;
use quorate_tests::simulated;
use quorate_tests::wait::{DEADLINE, until};
use serde_json::Value;
use std::fs::{self, File};
use std::io::Read;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::Duration;
use tokio::time::timeout;

/// The exit status, standard output and standard error of a command.
fn run(endpoints: &[String], words: &[&str]) -> (i32, String, String) {
    let output = quorate(endpoints, words).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap();
    let code = output.status.code().unwrap();
    (code, text(output.stdout), text(output.stderr))
}

fn quorate(endpoints: &[String], words: &[&str]) -> Command {
    let mut command = Cluster::quorate();
    command
        .args(words)
        .env("QUORATE_ENDPOINTS", endpoints.join(","))
        .env("QUORATE_LOG", "warn");
    command
}

fn lines(json: &str) -> Vec<Value> {
    json.lines()
        .map(|line| serde_json::from_str(line).unwrap())
        .collect()
}

fn revisions(json: &str) -> Vec<u64> {
    lines(json)
        .iter()
        .map(|line| line["revision"].as_u64().unwrap())
        .collect()
}

/// A command that goes on until it is dropped, with its output in a file.
struct Running(Child);

impl Running {
    fn start(endpoints: &[String], words: &[&str], output: &Path) -> Self {
        let output = File::create(output).unwrap();
        let mut command = quorate(endpoints, words);
        Running(
            command
                .stdout(output)
                .stderr(Stdio::inherit())
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().unwrap();
        self.0.wait().unwrap();
    }
}

#[simulated(or_real_time)]
async fn a_range_of_several_pages_is_printed_whole() {
    let cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    let keys = ["a", "b", "c", "d", "e"];
    for key in keys {
        client.put(key, vec![b'x'; 1 << 20]).await.unwrap();
    }
    let endpoints = cluster.endpoints();
    let printed = |words: &[&str]| -> Vec<String> {
        let (code, output, errors) = run(&endpoints, words);
        assert_eq!(code, 0, "{errors}");
        let keys = lines(&output).into_iter();
        keys.map(|line| line["key"].as_str().unwrap().to_owned())
            .collect()
    };
    assert_eq!(printed(&["kv", "range", "--json"]), keys);
    assert_eq!(
        printed(&["kv", "range", "--json", "--limit", "4"]),
        keys[..4]
    );
    // To go on repeats nothing.
    assert_eq!(
        printed(&["kv", "range", "--json", "--after", "d"]),
        keys[4..]
    );
    cluster.finish().await;
}

/// The range is larger than the buffers of a connection, and the reader of the output pauses after one byte.
#[simulated(or_real_time)]
async fn a_slow_reader_of_a_range_does_not_depend_on_the_members() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    for number in 0..16 {
        let (key, value) = (format!("k{number}"), vec![b'x'; 1 << 20]);
        client.put(key, value).await.unwrap();
    }
    let mut command = quorate(&cluster.endpoints(), &["kv", "range"]);
    let mut range = command.stdout(Stdio::piped()).spawn().unwrap();
    let pipe = range.stdout.as_mut().unwrap();
    pipe.read_exact(&mut [0]).unwrap();
    for id in cluster.ids() {
        cluster.kill(id);
    }
    let output = range.wait_with_output().unwrap();
    let keys = String::from_utf8_lossy(&output.stdout).lines().count();
    assert_eq!((output.status.code(), keys), (Some(0), 16));
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn a_watch_goes_on_over_restarts_with_each_change_once() {
    let mut cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    let endpoints = cluster.endpoints();
    client.put("k/old", "0").await.unwrap();
    let (_, output, errors) = run(&endpoints, &["kv", "range", "--revision"]);
    assert_eq!(errors, "", "a script takes it for a failure");
    let since = output.lines().last().unwrap();
    let since = since.strip_prefix("revision ").unwrap();

    let output = cluster.dir().join("watched");
    let words = [
        "kv",
        "watch",
        "--json",
        "--prefix",
        "k/",
        "--timeout",
        "60",
        "--since",
        since,
    ];
    let watch = Running::start(&endpoints, &words, &output);
    let mut written = Vec::new();
    for id in cluster.ids() {
        for number in 0..20 {
            let key = format!("k/{number}");
            written.push(client.put(key, "1").await.unwrap().revision);
            client.put("not watched", "1").await.unwrap();
        }
        cluster.kill(id);
        written.push(client.put("k/gone", "1").await.unwrap().revision);
        cluster.start_member(id);
    }
    written.push(client.delete("k/old").await.unwrap().revision);
    let watched = || revisions(&fs::read_to_string(&output).unwrap());
    until("the watch has reported the last change", || {
        watched().last() == written.last()
    })
    .await;
    assert_eq!(watched(), written);
    drop(watch);

    // A watch that begins now hears of nothing old, although this member has just read its log again.
    cluster.leader().await;
    let member = [cluster.client_address(1).to_owned()];
    let words = ["kv", "watch", "--json"];
    let watch = Running::start(&member, &words, &output);
    let mut last = 0;
    while watched().is_empty() {
        last = client.put("k/new", "1").await.unwrap().revision;
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(watched()[0] > written[written.len() - 1] && watched()[0] <= last);
    drop(watch);
    cluster.finish().await;
}

/// Members keep the latest changes up to 16 MiB.
#[simulated(or_real_time)]
async fn a_watch_from_changes_that_are_not_kept_is_refused() {
    let cluster = Cluster::start(Setup::default());
    let client = cluster.retrying_client();
    let first = client.put("a", "1").await.unwrap().revision;
    let mut last = first;
    for _ in 0..17 {
        last = client.put("b", vec![b'x'; 1 << 20]).await.unwrap().revision;
    }
    for id in cluster.ids() {
        cluster.caught_up(id, last).await;
    }
    let since = first.to_string();
    let words = ["kv", "watch", "--since", &since, "--timeout", "60"];
    let (code, output, errors) = run(&cluster.endpoints(), &words);
    assert_eq!((code, output.as_str()), (3, ""), "{errors}");
    assert!(errors.starts_with("quorate: compacted: "), "{errors}");
    cluster.finish().await;
}

#[simulated]
async fn a_member_without_a_majority_ends_its_watches_and_commands_say_why() {
    let mut cluster = Cluster::start(Setup::default());
    let endpoints = cluster.endpoints();
    cluster.retrying_client().put("a", "1").await.unwrap();
    let (code, output, _) = run(&endpoints, &["cluster", "status"]);
    assert_eq!(code, 0, "{output}");
    assert!(
        output.lines().count() == 4 && output.contains("3 of 3 members answer"),
        "{output}"
    );

    let mut member = KvClient::connect(format!("http://{}", endpoints[0]))
        .await
        .unwrap();
    let watch = member.watch(WatchRequest::default()).await;
    let mut watch = watch.unwrap().into_inner();
    cluster.kill(2);
    cluster.kill(3);
    let ended = timeout(DEADLINE, watch.message())
        .await
        .expect("the watch ends");
    let why = ended.unwrap_err();
    // The member says how long it has waited: one election timeout.
    assert!(why.message().contains("known no leader for 800ms"), "{why}");

    let lack = "no leader: 1 of 3 members answers, 2 are needed";
    for words in [
        &["kv", "get", "a"][..],
        &["kv", "put", "a", "2"],
        &["kv", "watch"],
    ] {
        let (code, _, errors) = run(&endpoints, &[words, &["--timeout", "1"]].concat());
        assert!(code == 3 && errors.contains(lack), "{words:?}: {errors}");
        assert!(errors.contains("member 2 at "), "{words:?}: {errors}");
        assert!(!errors.contains("does not lead"), "{words:?}: {errors}");
    }
    let (code, _, errors) = run(&endpoints, &["paxos", "read", "a", "--timeout", "1"]);
    let lack = "no majority: 1 of 3 members answers, 2 are needed";
    assert!(code == 3 && errors.contains(lack), "{errors}");
    // One endpoint is enough to know of all members.
    let (code, output, _) = run(&endpoints[..1], &["cluster", "status", "--json"]);
    let last = lines(&output).pop().unwrap();
    assert_eq!(
        (code, last["works"].clone(), last["members"].clone()),
        (3, false.into(), 3.into())
    );
    cluster.finish().await;
}

#[simulated]
async fn the_address_of_something_else_is_named() {
    let cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    let peer = [cluster.peer_address(1).to_owned()];
    for words in [
        &["kv", "get", "a"][..],
        &["kv", "put", "a", "1"],
        &["paxos", "propose", "a", "1"],
        &["txn", "get", "1/a"],
        &["broadcast", "send", "a"],
        &["cluster", "status"],
    ] {
        let (code, output, errors) = run(&peer, &[words, &["--timeout", "1"]].concat());
        let said = output + &errors;
        assert!(
            code == 3 && said.contains("is it the address for peers?"),
            "{words:?}: {said}"
        );
        assert!(!said.contains("may or may not"), "{words:?}: {said}");
    }
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn join_publishes_lines_as_bytes_and_names_the_limit_of_a_long_one() {
    let cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    let (endpoints, path) = (cluster.endpoints(), cluster.dir().join("lines"));
    let join = |input: &Path| {
        let mut command = quorate(&endpoints[..1], &["feed", "join", "--as", "anna"]);
        let output = command.stdin(File::open(input).unwrap()).output().unwrap();
        (
            output.status.code(),
            String::from_utf8(output.stderr).unwrap(),
        )
    };
    let [longest, longer, huge] = [64 << 10, (64 << 10) + 1, 5 << 20].map(|n| vec![b'a'; n]);
    let longest_of_windows = [&longest[..], b"\r"].concat();
    let input: [&[u8]; 6] = [&huge, b"\xff", b"", &longer, &longest_of_windows, b"last"];
    fs::write(&path, input.join(&b'\n')).unwrap();
    let (code, errors) = join(&path);
    let refused = Vec::from_iter(errors.lines().filter(|it| it.contains("not published")));
    let refusal = |line| format!("quorate: not published: line {line} has more than 65536 bytes");
    assert_eq!(refused, [1, 4].map(refusal));
    assert_eq!(code, Some(3));

    let words = ["feed", "follow", "--history", "--count", "3", "--json"];
    let messages = lines(&run(&endpoints, &words).1);
    assert_eq!(messages[1]["body"].as_str().unwrap().as_bytes(), longest);
    assert_eq!(messages[2]["body"], "last");

    // A directory cannot be read.
    let (code, errors) = join(cluster.dir());
    assert!(errors.contains("reading standard input"), "{errors}");
    assert_ne!(code, Some(0));
    cluster.finish().await;
}

#[simulated(or_real_time)]
async fn the_feed_client_names_its_limits_before_it_sends() {
    use quorate_feed::{Client, ClientError, ClientOptions};
    let nobody = quorate_process::ports::reserve().unwrap().to_string();
    let client = Client::new([nobody], ClientOptions::default()).unwrap();
    for (bodies, bytes, limit) in [(1, 5 << 20, "65536"), (80, 64 << 10, "524288")] {
        let refused = client.publish("", vec![vec![0; bytes]; bodies]).await;
        let is_named = matches!(&refused, Err(ClientError::Invalid(why)) if why.contains(limit));
        assert!(is_named, "{refused:?}");
    }
}

#[simulated(or_real_time)]
async fn options_are_not_published_and_unknown_transactions_are_not_committed() {
    let cluster = Cluster::start(Setup::default());
    cluster.leader().await;
    let endpoints = cluster.endpoints();
    let words = [
        "broadcast",
        "send",
        "hello",
        "--as",
        "anna",
        "--json",
        "--",
        "--json",
    ];
    assert_eq!(run(&endpoints, &words).0, 0);
    let (code, output, _) = run(&endpoints, &["broadcast", "send", "hello", "--help"]);
    assert!(code == 0 && output.contains("Usage:"), "{output}");
    let words = ["broadcast", "follow", "--history", "--count", "2", "--json"];
    let (_, output, _) = run(&endpoints, &words);
    assert!(
        output.contains("\"hello\"") && output.contains("\"--json\""),
        "{output}"
    );
    assert_eq!(output.matches("\"anna\"").count(), 2, "{output}");

    for coordinator in ["1", "2", "3"] {
        let (_, id, _) = run(&endpoints, &["txn", "id", "--coordinator", coordinator]);
        let (code, output, errors) = run(&endpoints, &["txn", "status", id.trim()]);
        let expected = "not known: it has not committed";
        assert!(code == 1 && output.contains(expected), "{output}{errors}");
    }
    cluster.finish().await;
}

#[simulated]
async fn a_member_serves_health_and_metrics() {
    let mut cluster = Cluster::create(Setup::default());
    let address = quorate_process::ports::reserve().unwrap();
    cluster.write_config(1, |config| format!("metrics = \"{address}\"\n{config}"));
    for id in cluster.ids() {
        cluster.start_member(id);
    }
    cluster.retrying_client().put("a", "1").await.unwrap();
    cluster.caught_up(1, cluster.applied().await).await;
    let get = |path: &str| {
        let response = http::agent().get(format!("http://{address}{path}")).call();
        let body = response.and_then(|mut response| response.body_mut().read_to_string());
        body.unwrap_or_else(|error| error.to_string())
    };
    assert_eq!(get("/healthz"), "alive\n");
    // One put shows neither that the other services are ready, nor that both peers are connected.
    let is_ready = || get("/readyz").starts_with("ready: member ");
    until("the member is ready", is_ready).await;
    let is_connected = || get("/metrics").contains("quorate_peer_connected{peer=\"2\"} 1");
    until("member 2 is connected", is_connected).await;
    let metrics = get("/metrics");
    for line in [
        "# TYPE quorate_raft_term gauge",
        "quorate_raft_has_leader 1",
        "quorate_peer_connected{peer=\"2\"} 1",
        "quorate_peer_messages_dropped_total{peer=\"3\",reason=\"queue_full\"} 0",
        "quorate_peer_queue_bytes{peer=\"3\"} ",
        "# TYPE quorate_log_syncs_total counter",
        "quorate_log_syncs_total ",
        "quorate_log_size_bytes ",
        "quorate_disk_free_bytes ",
        "quorate_disk_short 0",
        "process_start_time_seconds ",
    ] {
        assert!(
            metrics.lines().any(|one| one.starts_with(line)),
            "{line}: {metrics}"
        );
    }
    cluster.finish().await;
}
