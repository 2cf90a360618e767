//! The spans of requests that fail, or whose callers stop waiting.

use super::root_causes::replicas;
use super::services::{AT_ALL, AVAILABLE, Case, Services, case};
use super::{Trace, collector, export_to, exporting_members, traced, variables};
use crate::levels::client_at;
use crate::sagas::requests::participant;
use quorate_client::ClientOptions;
use quorate_coordination::Session;
use quorate_tests::process::free_addresses;
use quorate_tests::simulated;
use quorate_tests::wait::DEADLINE;
use quorate_transactions::{Operation, Outcome};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const DESCRIPTION: &str = "otel.status_description";

/// Waits for less than the time after which a leader without a majority steps down.
async fn abandon(request: impl Future) {
    let result = tokio::time::timeout(Duration::from_millis(100), request).await;
    assert!(result.is_err(), "the request was answered");
}

/// The paths of the spans that must fail, their `error.type`, and the case. Without a type, they must not fail.
type Row<'a> = (&'static [&'static str], Option<&'static str>, Case<'a>);

/// Traces a request that must not succeed, for longer than a member waits for a session's writes or for a quorum.
async fn refused<T, E>(request: impl Future<Output = Result<T, E>>) -> String {
    traced(async {
        let result = tokio::time::timeout(SECOND * 5 / 4, request).await;
        assert!(!matches!(result, Ok(Ok(_))), "the request has succeeded");
    })
    .await
}

fn of_one_member(it: &Services) -> Vec<Row<'_>> {
    let abort = move |near, far| {
        traced(async move { assert_ne!(it.transact(near, far).await, Outcome::Committed) })
    };
    let add = || Operation::add("secret", 1);
    let cut_off = || it.cluster.partition(it.far, true);
    vec![
        (
            &["transaction", "transaction > vote"],
            Some("timed out"),
            case(async move {
                cut_off();
                abort(add(), add()).await
            }),
        ),
        // The "no" of one member makes the other's vote needless.
        (
            &[
                "transaction",
                "transaction > vote",
                "transaction > decision",
            ],
            None,
            case(async move {
                cut_off();
                abort(Operation::expect("secret", "other secret"), add()).await
            }),
        ),
        (
            &["wait for quorum"],
            Some("timed out"),
            case(async move {
                cut_off();
                refused(it.store.put(AT_ALL, "secret")).await
            }),
        ),
        (
            &["quorate.kv.v1.Levels/WriteAvailable > catch up"],
            Some("UNAVAILABLE"),
            case(async move {
                cut_off();
                refused(it.after_write(AVAILABLE).await.put(AVAILABLE, "secret")).await
            }),
        ),
        (
            &["read", "read > catch up"],
            Some("UNAVAILABLE"),
            case(async move {
                cut_off();
                refused(it.after_write(AVAILABLE).await.get(AVAILABLE)).await
            }),
        ),
        (
            &["read", "read > catch up"],
            Some("UNAVAILABLE"),
            case(async move {
                cut_off();
                refused(it.after_write("secret").await.get("secret")).await
            }),
        ),
    ]
}

fn of_abandoned_requests(it: &Services) -> Vec<Row<'_>> {
    let slow_links = || it.slow_links(it.leader, SECOND / 10);
    vec![
        (
            &["paxos > prepare"],
            Some("cancelled"),
            case(async move {
                slow_links();
                traced(abandon(it.registers.propose("secret", "secret"))).await
            }),
        ),
        (
            &["paxos > poll"],
            Some("cancelled"),
            case(async move {
                slow_links();
                traced(abandon(it.registers.read("other secret"))).await
            }),
        ),
        (
            &["transaction", "transaction > vote"],
            Some("cancelled"),
            case(async move {
                slow_links();
                traced(abandon(it.add())).await
            }),
        ),
        (
            &["broadcast", "broadcast > sync"],
            Some("cancelled"),
            case(async {
                it.slow_disks(&[it.leader], SECOND / 5);
                let id = traced(abandon(it.feed.publish("secret", ["secret"]))).await;
                // The cancellation must reach the member before the disk is healed, which ends the sync at once.
                tokio::time::sleep(SECOND / 20).await;
                id
            }),
        ),
        (
            &["wait for lock", "wait for turn"],
            Some("cancelled"),
            case(async {
                let _hold = it.sessions[0].lock("secret").await.unwrap();
                traced(abandon(it.sessions[1].lock("secret"))).await
            }),
        ),
    ]
}

/// The pause before a retry is no failure. These pauses are too short or too random for the table of waits.
fn of_retries(it: &Services) -> Vec<Row<'_>> {
    let options = ClientOptions {
        timeout: DEADLINE,
        attempt_timeout: DEADLINE,
    };
    vec![
        // The higher ballot reaches the other proposer before that one has a majority.
        (
            &["paxos > back off"],
            None,
            case(async move {
                let at_far = [it.cluster.client_address(it.far)];
                let at_far = quorate_register::Client::new(at_far, options).unwrap();
                it.cluster.all_links().delay(SECOND / 20);
                traced(async {
                    let [one, other] = [&it.registers, &at_far]
                        .map(|client| client.propose("contended secret", "secret"));
                    tokio::try_join!(one, other).unwrap();
                })
                .await
            }),
        ),
        (
            &["test > back off"],
            None,
            case(async move {
                let [[unused, _]] = free_addresses();
                let endpoints = [&*unused, it.cluster.client_address(it.leader)];
                let options = ClientOptions {
                    attempt_timeout: SECOND / 5,
                    ..options
                };
                let feed = quorate_feed::Client::new(endpoints, options).unwrap();
                traced(async { _ = feed.publish("secret", ["secret"]).await.unwrap() }).await
            }),
        ),
    ]
}

fn of_sagas(it: &Services) -> Vec<Row<'_>> {
    let saga = move |address: String, responses: &'static str| async move {
        traced(it.saga(&format!("http://{address}/{responses}"), SECOND)).await
    };
    let answered = move |responses| async move { saga(participant().await.0, responses).await };
    let [[unused, _]] = free_addresses();
    vec![
        (&["step > attempt"], Some("503"), case(answered("503,200"))),
        (
            &["step > attempt"],
            Some("timed out"),
            case(answered("never,200")),
        ),
        (
            &["step > attempt"],
            Some("unreachable"),
            case(saga(unused, "200")),
        ),
    ]
}

#[simulated]
async fn each_failure_of_a_service_has_an_error_type() {
    let collector = collector().await;
    let it = &Services::start(&collector).await;
    let mut rows = of_one_member(it);
    rows.extend(of_abandoned_requests(it));
    rows.extend(of_retries(it));
    rows.extend(of_sagas(it));
    rows.push((
        &["write", "write > majority"],
        Some("outcome unknown"),
        case(async {
            let store = client_at(&it.cluster, it.leader, 2 * SECOND);
            store.put("secret", "secret").await.unwrap();
            it.cluster.partition(it.leader, true);
            traced(async { drop(store.put("secret", "secret").await) }).await
        }),
    ));
    rows.push((
        &["wait for member"],
        Some("timed out"),
        case(async {
            let [[unused, _]] = free_addresses();
            let options = ClientOptions {
                timeout: SECOND,
                attempt_timeout: SECOND,
            };
            let registers = quorate_register::Client::new([unused], options).unwrap();
            traced(async { drop(registers.read("secret").await.unwrap_err()) }).await
        }),
    ));

    let export = export_to(&collector);
    let mut ids = Vec::new();
    for (paths, expected, case) in rows {
        ids.push((paths, expected, case.await));
        it.heal().await;
    }
    drop(export);
    tokio::time::sleep(SECOND).await;
    let is_vote = |paths: &[&str]| paths.contains(&"transaction > vote");
    let (.., timed_out) = ids
        .iter()
        .find(|it| is_vote(it.0) && it.1 == Some("timed out"))
        .unwrap();
    let missing_vote = Trace::received(&collector, timed_out).values("vote", DESCRIPTION);
    assert_eq!(
        missing_vote,
        [format!("no vote from member {} (timed out)", it.far)]
    );
    let mut wrong = Vec::new();
    for (row, (paths, expected, id)) in ids.into_iter().enumerate() {
        let trace = Trace::received(&collector, &id);
        for path in paths {
            let types = trace.tags(path, "error.type");
            let is_right = match expected {
                Some(expected) => types.iter().any(|it| it == expected),
                None => types.is_empty() && trace.spans(path).next().is_some(),
            };
            if !is_right || trace.tags(path, "error").len() != types.len() {
                wrong.push(format!(
                    "row {row}: {path} should have {expected:?}:\n{trace}"
                ));
            }
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[simulated]
async fn each_attempt_of_a_saga_names_its_participant_and_its_result() {
    let collector = collector().await;
    let it = Services::start(&collector).await;
    let (address, requests) = participant().await;
    let export = export_to(&collector);
    let url = format!("http://user:secret@{address}/503,503,503,200?secret");
    let id = traced(it.saga(&url, SECOND)).await;
    // The caller has no CA, so these attempts fail before they resolve a name or connect.
    let ambiguous = traced(it.saga("https://db:1234/rest@db.example", SECOND)).await;
    let program = traced(it.saga_of(r#"["sh", "-c", "exit 75 # secret"]"#, SECOND)).await;
    let ipv6 = traced(it.saga("https://[::1]:1/", SECOND)).await;
    drop(export);
    tokio::time::sleep(SECOND).await;

    // `1234` may be the start of a password whose `/` lacks percent-encoding.
    let trace = Trace::received(&collector, &ambiguous);
    assert_eq!(trace.values("attempt", "http.request.method"), ["POST"; 4]);
    for attribute in ["server.address", "server.port"] {
        assert_eq!(trace.values("attempt", attribute), [""; 0], "{attribute}");
    }
    let reasons = Trace::received(&collector, &program).values("attempt", DESCRIPTION);
    assert_eq!(reasons, ["exit status: 75"; 4]);
    let trace = Trace::received(&collector, &ipv6);
    assert_eq!(trace.values("attempt", "server.address"), ["::1"; 4]);
    assert_eq!(trace.values("attempt", "server.port"), ["1"; 4]);

    let trace = Trace::received(&collector, &id);
    let values = |attribute| trace.values("saga > step > attempt", attribute);
    let (host, port) = address.split_once(':').unwrap();
    assert_eq!(values("server.address"), [host; 4]);
    assert_eq!(values("server.port"), [port; 4]);
    assert_eq!(values("span.kind"), ["client"; 4]);
    assert_eq!(values("error.type"), ["503"; 3]);
    assert!(values("http.response.status_code").contains(&"200".to_owned()));
    assert_eq!(trace.values("saga > step", "error.type"), [""; 0]);
    for (_, span) in trace.spans("attempt") {
        let parent = format!("00-{id}-{}-01", span["spanID"].as_str().unwrap());
        let has_it = |(_, headers, _): &(_, http::HeaderMap, _)| headers["traceparent"] == parent;
        assert!(requests.lock().iter().any(has_it), "{parent}");
    }
}

#[simulated]
async fn a_replica_without_a_majority_exports_the_stage_that_has_failed() {
    let collector = collector().await;
    let export = export_to(&collector);
    let cluster = replicas().await;
    let leader = cluster.leader().await.unwrap();
    let followers = Vec::from_iter(cluster.ids().into_iter().filter(|id| *id != leader));
    let (replica, follower) = (&cluster[leader], &cluster[followers[0]]);
    replica.apply(0).await.unwrap();
    follower.apply(0).await.unwrap();
    let answered = traced(async {
        follower.query(()).await.unwrap();
        follower.latest_state().await.unwrap();
        replica.as_leader().query(()).await.unwrap();
    });
    let answered = answered.await;
    let refused =
        traced(async { _ = follower.as_leader().open_session().await.unwrap_err() }).await;

    for id in &followers {
        cluster.delay(leader, *id, Duration::from_secs(3600));
    }
    let confirmation = "read > confirm leader";
    let abandoned = [
        (traced(abandon(replica.apply(0))).await, "write > majority"),
        (traced(abandon(follower.apply(0))).await, "write > forward"),
        (traced(abandon(follower.query(()))).await, confirmation),
        (traced(abandon(follower.latest_state())).await, confirmation),
        (
            traced(abandon(replica.as_leader().read(()))).await,
            confirmation,
        ),
    ];
    // The follower's query is still queued. Its spans would be lost if they were still open.
    drop(export);

    let trace = Trace::complete(&collector, &answered).await;
    for path in ["read", confirmation, "read > catch up"] {
        assert_eq!(trace.values(path, "error.type"), [""; 0], "{path}");
    }
    assert_eq!(trace.0.len(), 1 + 3 * 3);
    let trace = Trace::complete(&collector, &refused).await;
    assert_eq!(trace.values("test > write", "error.type"), ["not leader"]);
    assert_eq!(trace.0.len(), 2, "a refused write has no stages");
    for (id, stage) in abandoned {
        let trace = Trace::sealed(&collector, &id).await;
        for path in [stage, stage.split(" > ").next().unwrap()] {
            assert_eq!(trace.values(path, "error.type"), ["cancelled"], "{path}");
        }
    }
}

#[simulated]
async fn a_call_fails_at_the_member_when_its_client_stops_waiting() {
    let collector = collector().await;
    let mut cluster = exporting_members(&variables(&collector.grpc, "grpc"));
    let leader = cluster.leader().await.id;
    let store = cluster.retrying_client();
    let open = async || {
        Session::open(&store, Duration::from_secs(60))
            .await
            .unwrap()
    };
    let (holder, waiter) = (open().await, open().await);
    let _hold = holder.lock("secret").await.unwrap();
    let address = vec![cluster.client_address(leader).to_owned()];
    let registers = quorate_register::Client::new(address, ClientOptions::default()).unwrap();
    registers.propose("decided", "secret").await.unwrap();

    let export = export_to(&collector);
    let lock = traced(abandon(waiter.lock("secret"))).await;
    for id in cluster.others(leader) {
        cluster.kill(id);
    }
    let proposal = traced(abandon(registers.propose("secret", "secret"))).await;
    let read = traced(abandon(registers.read("other secret"))).await;
    drop(export);

    let trace = Trace::sealed(&collector, &lock).await;
    assert_eq!(trace.values("wait for lock", "error.type"), ["cancelled"]);
    for (id, method) in [(proposal, "Propose"), (read, "Read")] {
        let trace = Trace::complete(&collector, &id).await;
        let call = format!("quorate.register.v1.Registers/{method}");
        let (client, server) = (format!("test > {call}"), format!("{call} > {call}"));
        for path in [&client, &server, "paxos"] {
            assert_eq!(trace.values(path, "error.type"), ["cancelled"], "{path}");
        }
        assert_eq!(trace.values(&server, "rpc.grpc.status_code"), ["1"]);
        for path in [&client, &server] {
            assert_eq!(trace.values(path, "rpc.method"), [call.as_str()], "{path}");
            assert_eq!(
                trace.values(path, "rpc.status_code"),
                ["CANCELLED"],
                "{path}"
            );
        }
        assert_eq!(
            trace.values("paxos", "quorate.member"),
            [leader.to_string()]
        );
    }
}
