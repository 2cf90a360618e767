//! What participants receive, what their responses and exit statuses mean, and what their outages do.

use super::{quorate, settled};
use axum::extract::{Path, State};
use axum::response::{IntoResponse, Response};
use axum::{Router, routing};
use http::{HeaderMap, StatusCode};
use parking_lot::Mutex;
use quorate_certificates::Authority;
use quorate_coordination::saga::{End, begin};
use quorate_process::task;
use quorate_tests::cluster::{Cluster, Setup};
use quorate_tests::process::Process;
use quorate_tests::simulated;
use quorate_tests::wait::until;
use serde_json::json;
use std::fs;
use std::sync::Arc;
use std::time::Instant;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::crypto::aws_lc_rs;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio_rustls::rustls::{ServerConfig, version};

pub(crate) type Requests = Arc<Mutex<Vec<(String, HeaderMap, Instant)>>>;

/// Answers with the responses that the path lists, one for each request, and then repeats the last one. `429+2` has
/// `Retry-After: 2`, and `never` is no response.
async fn respond(
    State(requests): State<Requests>,
    Path(path): Path<String>,
    headers: HeaderMap,
) -> Response {
    let earlier = requests
        .lock()
        .iter()
        .filter(|(to, ..)| *to == path)
        .count();
    requests
        .lock()
        .push((path.clone(), headers, Instant::now()));
    let response = path.split(',').take(earlier + 1).last().unwrap();
    let status = |text: &str| text.parse::<StatusCode>().unwrap();
    match response.split_once('+') {
        Some((code, after)) => (
            status(code),
            [("retry-after", after.replace('_', " ").replace(';', ","))],
        )
            .into_response(),
        None if response == "never" => std::future::pending().await,
        None => status(response).into_response(),
    }
}

pub(super) struct Scene {
    pub(super) cluster: Cluster,
    pub(super) address: String,
    pub(super) requests: Requests,
}

/// Starts a participant. Returns its address and its requests.
pub(crate) async fn participant() -> (String, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let requests = Requests::default();
    let router = Router::new().route("/{path}", routing::post(respond));
    task::spawn_in_test(axum::serve(listener, router.with_state(requests.clone())).into_future());
    (address, requests)
}

impl Scene {
    pub(super) async fn start() -> Self {
        let (address, requests) = participant().await;
        let cluster = Cluster::start(Setup::default());
        cluster.leader().await;
        Scene {
            cluster,
            address,
            requests,
        }
    }

    pub(super) fn step(&self, responses: &str) -> String {
        format!(
            "do = 'http://{0}/{responses}'\nundo = 'http://{0}/204'\n",
            self.address
        )
    }

    /// Runs a saga of one step. Returns the exit status and all output.
    fn run(&self, name: &str, step: &str, options: &str) -> (i32, String) {
        fs::write(
            self.cluster.dir().join("saga.toml"),
            format!("[[step]]\n{step}"),
        )
        .unwrap();
        self.command(&format!("run {name} saga.toml --ttl 60 {options}"))
    }

    pub(super) fn command(&self, words: &str) -> (i32, String) {
        let mut command = quorate(&self.cluster);
        command
            .args(words.split_whitespace())
            .current_dir(self.cluster.dir());
        let output = command.env("QUORATE_LOG", "debug,h2=off").output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }

    fn worker(&self, options: &str) -> Process {
        let mut command = quorate(&self.cluster);
        command.arg("work").args(options.split(' '));
        Process::start(&mut command, &self.cluster.dir().join("worker.log"))
    }

    pub(super) async fn submit(&self, name: &str, responses: &str) {
        let step = json!({ "do": format!("http://{}/{responses}", self.address), "undo": [] });
        let store = self.cluster.retrying_client();
        assert!(begin(&store, name, vec![step.to_string()]).await.unwrap());
    }

    /// Forgets the requests so far, and returns one header of each.
    fn take(&self, header: &str) -> Vec<String> {
        let requests = std::mem::take(&mut *self.requests.lock());
        let values = requests
            .iter()
            .map(|(_, headers, _)| headers[header].to_str().unwrap().to_owned());
        values.collect()
    }
}

#[simulated]
async fn retry_after_is_obeyed_and_uses_no_attempts() {
    let scene = Scene::start().await;
    let (status, said) = scene.run("a", &scene.step("429+2,200"), "--attempts 1");
    assert_eq!(status, 0, "{said}");
    let times: Vec<Instant> = scene
        .requests
        .lock()
        .iter()
        .map(|request| request.2)
        .collect();
    let pause = times[1] - times[0];
    assert!((2.0..3.0).contains(&pause.as_secs_f64()), "{pause:?}");

    let far = scene.step("503+Fri;_31_Dec_9999_23:59:59_GMT");
    let (status, said) = scene.run("b", &far, "");
    assert!(
        status == 3 && said.contains("more than 3600 seconds"),
        "{said}"
    );
}

#[simulated]
async fn a_step_that_may_still_be_running_is_not_undone() {
    let scene = Scene::start().await;
    let keys = || scene.take("idempotency-key");
    assert_eq!(scene.run("a", &scene.step("503,409"), "").0, 1);
    assert_eq!(keys(), ["\"a/0/do\"", "\"a/0/do\"", "\"a/0/undo\""]);

    let unanswered = scene.step("never,409,200");
    assert_eq!(scene.run("b", &unanswered, "--participant-timeout 2").0, 0);
    assert!(keys().iter().all(|key| key == "\"b/0/do\""));

    let accepted = scene.step("202,202,200");
    assert_eq!(scene.run("c", &accepted, "").0, 0);
    assert_eq!(keys().len(), 1);
    let accepted = accepted + "accepted = 'ask-again'";
    assert_eq!(scene.run("d", &accepted, "--attempts 1").0, 0);
    assert_eq!(keys().len(), 3);

    // The earlier request was sent before the saga was stuck.
    let stuck = scene.step("503,409,200");
    assert_eq!(scene.run("stuck", &stuck, "--attempts 1").0, 3);
    assert_eq!(scene.command("retry stuck --ttl 60").0, 0);
    assert_eq!(keys(), ["\"stuck/0/do\""; 3]);

    // The request without an answer was that of another worker.
    scene.submit("e", "never,409,200").await;
    let first = scene.worker("--ttl 60 --participant-timeout 600");
    until("the request arrives", || !scene.requests.lock().is_empty()).await;
    first.signal(rustix::process::Signal::TERM);
    let _second = scene.worker("--ttl 60");
    let saga = settled(&scene.cluster.retrying_client(), "e").await;
    assert_eq!(saga.progress.next(), Err(End::Done));
}

#[simulated(or_real_time)]
async fn a_saga_that_waits_frees_its_slot() {
    let scene = Scene::start().await;
    for (name, responses) in [("asked", "429+3000"), ("failing", "500")] {
        scene.submit(name, responses).await;
    }
    let _worker = scene.worker("--concurrency 1 --attempts 1000 --ttl 60");
    until("a saga is retried", || scene.requests.lock().len() >= 3).await;
    scene.submit("healthy", "200").await;
    let saga = settled(&scene.cluster.retrying_client(), "healthy").await;
    assert_eq!(saga.progress.next(), Err(End::Done));
}

#[simulated]
async fn a_compensation_outlasts_an_outage_of_its_participant() {
    let scene = Scene::start().await;
    let (address, outage) = (&scene.address, "503,".repeat(8));
    let step = format!("do = 'http://{address}/422'\nundo = 'http://{address}/{outage}200'");
    let (status, said) = scene.run("order", &step, "");
    assert!(status == 1 && said.contains("order  undone"), "{said}");
}

#[simulated(or_real_time)]
async fn a_participant_that_hangs_does_not_hold_up_the_sagas_of_others() {
    let scene = Scene::start().await;
    let store = scene.cluster.retrying_client();
    let (healthy, _) = participant().await;
    let step = |url: String| json!({ "do": url, "undo": [] }).to_string();
    let works = step(format!("http://{healthy}/200"));
    let hangs = step(format!("http://{}/never", scene.address));
    for number in 0..4 {
        scene.submit(&format!("first-{number}"), "never").await;
        let steps = vec![works.clone(), hangs.clone()];
        assert!(
            begin(&store, &format!("second-{number}"), steps)
                .await
                .unwrap()
        );
    }
    let _worker = scene.worker("--concurrency 4 --participant-timeout 600 --ttl 60");
    until("requests hang", || scene.requests.lock().len() >= 3).await;
    assert!(begin(&store, "healthy", vec![works]).await.unwrap());
    let saga = settled(&store, "healthy").await;
    assert_eq!(saga.progress.next(), Err(End::Done));

    // The worker holds this saga, which waits for its turn at the second step.
    let waits = || scene.command("list").1.contains("second-3  1 of 2");
    until("the first step is done", waits).await;
    assert_eq!(scene.command("undo second-3 --detach").0, 0);
    let saga = settled(&store, "second-3").await;
    assert_eq!(saga.progress.next(), Err(End::Undone));
    assert_eq!(scene.requests.lock().len(), 3);
}

#[simulated]
async fn a_saga_that_waits_to_retry_can_be_undone() {
    let scene = Scene::start().await;
    scene.submit("order", "429+3000").await;
    let _worker = scene.worker("--ttl 60");
    until("the request arrives", || !scene.requests.lock().is_empty()).await;
    let (mut undo, log) = (
        quorate(&scene.cluster),
        scene.cluster.dir().join("undo.log"),
    );
    let undo = Process::start(undo.args(["undo", "order"]), &log);
    let saga = settled(&scene.cluster.retrying_client(), "order").await;
    assert_eq!(saga.progress.next(), Err(End::Undone));
    assert_eq!(undo.ended().await.code, Some(0));
}

#[simulated]
async fn sagas_that_need_an_operator_are_a_finding_that_fails_no_status() {
    let scene = Scene::start().await;
    let store = scene.cluster.retrying_client();
    // The other sagas come after the first page of a count, which ends at 2 MiB.
    for number in 0..3 {
        let value = vec![b' '; 1 << 20];
        store.put(format!("saga/{number}"), value).await.unwrap();
    }
    assert_eq!(scene.run("done", &scene.step("200"), "").0, 0);
    assert_eq!(scene.run("stuck", &scene.step("503"), "--attempts 1").0, 3);
    let url = |responses| format!("http://{}/{responses}", scene.address);
    let step = json!({ "do": url("422"), "undo": url("503+4000,200") });
    assert!(begin(&store, "late", vec![step.to_string()]).await.unwrap());
    let worker = scene.worker("--ttl 60");
    let status = || {
        let mut command = Cluster::quorate();
        command.env("QUORATE_ENDPOINTS", scene.cluster.endpoints().join(","));
        let output = command
            .args(["cluster", "status", "--all"])
            .output()
            .unwrap();
        (
            output.status.success(),
            String::from_utf8(output.stdout).unwrap(),
        )
    };
    until("the status warns once, and succeeds", || {
        let (works, said) = status();
        works && said.matches("sagas: 2 need an operator").count() == 1
    })
    .await;
    let (_, listed) = scene.command("list");
    assert!(
        listed.contains("overdue and still retried: step 0 cannot be undone"),
        "{listed}"
    );

    // The next worker obeys the stored pause, which is an hour long.
    worker.signal(rustix::process::Signal::TERM);
    let _next = scene.worker("--ttl 60");
    assert_eq!(scene.command("retry late --detach").0, 0);
    assert_eq!(
        settled(&store, "late").await.progress.next(),
        Err(End::Undone)
    );
    assert_eq!(scene.command("undo stuck").0, 0);
    until("the warning ends", || {
        let (works, said) = status();
        works && !said.contains("sagas")
    })
    .await;
}

#[simulated(or_real_time)]
async fn secrets_in_a_url_are_sent_but_never_printed() {
    let scene = Scene::start().await;
    let step = |scheme| {
        format!(
            "do = '{scheme}://shop:horse@{}/401?token=horse'\nundo = []",
            scene.address
        )
    };
    let mut outputs = vec![scene.run("a", &step("http"), "--attempts 1")];
    assert_eq!(scene.take("authorization"), ["Basic c2hvcDpob3JzZQ=="]);
    outputs.push(scene.run("b", &step("https"), "--attempts 1"));
    outputs.push(scene.run("c", &step("ftp"), ""));
    outputs.extend(["retry b", "list", "list --json"].map(|words| scene.command(words)));
    for ((status, said), expected) in outputs.into_iter().zip([3, 3, 2, 2, 0, 0]) {
        assert!(
            status == expected
                && said.contains(&scene.address.to_string())
                && !said.contains("horse")
                && !said.contains("/401"),
            "{said}"
        );
    }
}

#[simulated(or_real_time)]
async fn a_worker_runs_programs_only_if_its_operator_asks() {
    let scene = Scene::start().await;
    let (file, ran) = (
        scene.cluster.dir().join("it"),
        scene.cluster.dir().join("ran"),
    );
    fs::write(
        &file,
        format!("[[step]]\ndo = ['touch', {ran:?}]\nundo = []"),
    )
    .unwrap();
    assert_eq!(scene.command(&format!("submit it {}", file.display())).0, 0);
    let log = scene.cluster.dir().join("default.log");
    let mut default = super::quorate(&scene.cluster);
    let _default = Process::start(default.arg("work").env("QUORATE_LOG", "warn"), &log);
    let is_skipped = || fs::read_to_string(&log).is_ok_and(|it| it.contains("--run-programs"));
    until("the worker decides", || is_skipped() || ran.exists()).await;
    assert!(!ran.exists());
    let _asked = scene.worker("--run-programs");
    until("the program runs", || ran.exists()).await;
}

#[simulated(or_real_time)]
async fn a_program_gets_large_input_and_a_missing_command_is_retried() {
    let scene = Scene::start().await;
    let input = "a".repeat(200_000);
    let step =
        format!("do = ['sh', '-c', 'cat >input; exit 1']\nundo = ['true']\ninput = '{input}'\n");
    let (status, said) = scene.run("large", &step, "");
    assert!(status == 2 && said.contains("stdin = true"), "{said}");
    assert_eq!(scene.run("large", &(step + "stdin = true"), "").0, 1);
    let received = fs::read_to_string(scene.cluster.dir().join("input")).unwrap();
    assert!(received == format!("\"{input}\""));

    for (name, command) in [("missing", "./missing"), ("not-executable", "./input")] {
        let step = format!("do = ['sh', '-c', '{command}']\nundo = []");
        let (status, said) = scene.run(name, &step, "--attempts 2");
        assert!(status == 3 && said.contains("cannot be done"), "{said}");
    }
}

#[simulated(or_real_time)]
async fn a_participant_may_speak_only_tls_1_2() {
    let scene = Scene::start().await;
    let issued = Authority::new(scene.cluster.dir(), "ca").issue("shop", &["127.0.0.1"]);
    let cert = CertificateDer::from_pem_file(issued.cert).unwrap();
    let config = ServerConfig::builder_with_provider(Arc::new(aws_lc_rs::default_provider()))
        .with_protocol_versions(&[&version::TLS12])
        .unwrap()
        .with_no_client_auth()
        .with_single_cert(
            vec![cert],
            PrivateKeyDer::from_pem_file(issued.key).unwrap(),
        );
    let acceptor = TlsAcceptor::from(Arc::new(config.unwrap()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let step = format!(
        "do = 'https://{}/'\nundo = []",
        listener.local_addr().unwrap()
    );
    task::spawn_in_test(async move {
        let (stream, _) = listener.accept().await.unwrap();
        let mut stream = acceptor.accept(stream).await.unwrap();
        stream.read_u8().await.unwrap();
        stream
            .write_all(b"HTTP/1.1 204 No Content\r\n\r\n")
            .await
            .unwrap();
        let _ = stream.read_to_end(&mut Vec::new()).await;
    });
    let (status, said) = scene.run("a", &step, "--participant-ca ca.crt --attempts 1");
    assert_eq!(status, 0, "{said}");
}
