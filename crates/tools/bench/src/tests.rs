//! Tests of argument parsing and its error messages.

use clap::{CommandFactory, FromArgMatches, Parser};

use super::*;

#[derive(Debug, Parser)]
struct Line {
    #[command(flatten)]
    args: KvArgs,
}

fn parse(words: &str) -> Result<KvArgs, String> {
    // The user's own variables must not set options.
    Line::command()
        .mut_args(|arg| arg.env(None))
        .try_get_matches_from(["kv"].into_iter().chain(words.split_whitespace()))
        .and_then(|matches| Line::from_arg_matches(&matches))
        .map(|line| line.args)
        .map_err(|error| error.to_string())
}

/// The message for a line that is right but for these words.
fn complaint(words: &str) -> String {
    let line = format!("--target etcd --endpoints 127.0.0.1:2379 {words}");
    parse(&line).unwrap_err()
}

#[test]
fn the_defaults_are_the_published_measurement() {
    let args = parse("--target etcd --endpoints 127.0.0.1:2379").unwrap();
    assert_eq!(args.target, Target::Etcd);
    let load = args.load.shape;
    assert_eq!(load.clients, [1, 16, 64, 256]);
    assert_eq!(load.value_bytes, 256);
    assert!(matches!(load.limit(), Limit::Time(length) if length == Duration::from_secs(10)));
}

#[test]
fn lists_are_separated_by_commas() {
    let args = parse(
        "--target etcd --endpoints 127.0.0.1:1,http://localhost:2 --clients 1,8 --pids 10,11,12 --operations 5",
    )
    .unwrap();
    let args = args.load;
    let endpoints = endpoint::open(&args.endpoints, &args.tls).unwrap();
    let endpoints: Vec<_> = endpoints.iter().map(ToString::to_string).collect();
    assert_eq!(endpoints, ["http://127.0.0.1:1/", "http://localhost:2/"]);
    assert_eq!(args.shape.clients, [1, 8]);
    assert_eq!(args.pids, [10, 11, 12]);
    assert!(matches!(args.shape.limit(), Limit::Operations(5)));
}

#[test]
fn target_and_endpoints_are_required() {
    let message = parse("").unwrap_err();
    assert!(message.contains("--target <TARGET>"), "{message}");
    assert!(message.contains("--endpoints <ENDPOINTS>"), "{message}");
}

#[test]
fn an_unknown_target_is_answered_with_the_known_ones() {
    let message = parse("--target zookeeper --endpoints 127.0.0.1:1").unwrap_err();
    assert!(message.contains("invalid value 'zookeeper'"), "{message}");
    assert!(
        message.contains("possible values: quorate, etcd"),
        "{message}"
    );
}

#[test]
fn a_wrong_endpoint_is_told_what_is_wrong() {
    for (endpoint, complaint) in [
        ("127.0.0.1", "a port is missing; write host:port"),
        (
            "ftp://127.0.0.1:2379",
            "only http:// and https:// are supported",
        ),
        (
            "127.0.0.1:2379/v3",
            "an address has no path; write host:port",
        ),
        ("127.0.0.1:port", "a port is missing; write host:port"),
        ("127.0.0.1:1,,127.0.0.1:2", "not an address:"),
    ] {
        let message = parse(&format!("--target etcd --endpoints {endpoint}")).unwrap_err();
        assert!(message.contains(complaint), "{endpoint}: {message}");
    }
}

#[test]
fn a_password_in_an_endpoint_is_refused_and_not_quoted() {
    let args = parse("--target etcd --endpoints http://user:horse@127.0.0.1:1").unwrap();
    let refused = endpoint::open(&args.load.endpoints, &args.load.tls).err();
    let said = refused.unwrap().to_string();
    assert!(said.contains(":1") && !said.contains("horse"), "{said}");
}

#[test]
fn a_password_in_an_otlp_endpoint_is_dropped() {
    let uri = crate::otlp::parse_plain("http://user:horse@127.0.0.1:1").unwrap();
    assert_eq!(uri.to_string(), "http://127.0.0.1:1/");
}

#[test]
fn https_needs_a_ca() {
    let args = parse("--target etcd --endpoints https://127.0.0.1:2379").unwrap();
    let refused = endpoint::open(&args.load.endpoints, &args.load.tls).err();
    let said = refused.unwrap().to_string();
    assert!(said.contains("--tls-ca"), "{said}");
}

#[test]
fn numbers_out_of_range_are_refused_with_the_range() {
    for (words, range) in [
        ("--clients 1,0", "0 is not in 1..=4096"),
        ("--clients 5000", "5000 is not in 1..=4096"),
        ("--connections 0", "0 is not in 1..=4096"),
        ("--value-bytes 1048577", "1048577 is not in 0..=1048576"),
        ("--keys 0", "0 is not in 1..=1000000000000"),
        ("--operations 0", "0 is not in 1..=1000000000"),
        ("--seconds 0", "0 is not in 1..=86400"),
        ("--pids 0", "0 is not in 1..=4194304"),
        ("--max-pause-ms 0", "0 is not in 1..=60000"),
        ("--max-pause-ms 60001", "60001 is not in 1..=60000"),
    ] {
        let message = complaint(words);
        assert!(message.contains(range), "{words}: {message}");
    }
}

#[test]
fn clients_of_both_targets_pause_only_if_asked_to() {
    for target in ["quorate", "etcd"] {
        for (words, pause_ms) in [("", None), ("--max-pause-ms 40", Some(40))] {
            let args = parse(&format!("--target {target} --endpoints a:1 {words}")).unwrap();
            let workload = args.load.shape.workload(args.requests);
            assert_eq!(workload.longest_pause, pause_ms.map(Duration::from_millis));
            let json = serde_json::to_value(args.requests).unwrap();
            let reported = pause_ms.map(serde_json::Value::from);
            assert_eq!(json.get("max_pause_ms"), reported.as_ref());
        }
    }
}

#[test]
fn a_pause_must_be_shorter_than_a_timed_run() {
    for (words, is_accepted) in [
        ("--seconds 2 --max-pause-ms 1999", true),
        ("--seconds 2 --max-pause-ms 2000", false),
        ("--operations 5 --max-pause-ms 60000", true),
    ] {
        let args = parse(&format!("--target etcd --endpoints a:1 {words}")).unwrap();
        let checked = args.load.shape.check_pauses(args.requests);
        assert_eq!(checked.is_ok(), is_accepted, "{words}");
    }
}

#[test]
fn a_pause_is_a_whole_number_of_milliseconds() {
    for value in ["-1", "0.5", "5ms", ""] {
        let message = complaint(&format!("--max-pause-ms={value}"));
        let expected = format!("invalid value '{value}' for '--max-pause-ms <MS>'");
        assert!(message.contains(&expected), "{message}");
    }
}

#[test]
fn a_run_is_limited_by_time_or_by_operations_but_not_both() {
    let message = complaint("--seconds 5 --operations 100");
    assert!(
        message.contains("'--seconds <SECONDS>' cannot be used with '--operations <OPERATIONS>'"),
        "{message}"
    );
}

#[test]
fn the_report_is_written_as_json() {
    let args = parse("--target etcd --endpoints 127.0.0.1:2379 --keys 7").unwrap();
    let endpoints = endpoint::open(&args.load.endpoints, &args.load.tls).unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("report.json");
    Report::new(args.target, &endpoints, &args.load)
        .write_json(&path)
        .unwrap();
    let text = std::fs::read_to_string(&path).unwrap();
    let json: serde_json::Value = serde_json::from_str(&text).unwrap();
    assert_eq!(json["target"], "etcd");
    assert_eq!(json["endpoints"][0], "http://127.0.0.1:2379/");
    assert_eq!(json["keys"], 7);
    assert_eq!(json["levels"], serde_json::json!([]));
}

#[test]
fn a_report_that_cannot_be_written_names_its_file() {
    let args = parse("--target etcd --endpoints 127.0.0.1:2379").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("missing/report.json");
    let failure = Report::new(args.target, &[], &args.load)
        .write_json(&path)
        .unwrap_err();
    let beginning = format!("writing {}: ", path.display());
    assert!(failure.to_string().starts_with(&beginning), "{failure}");
    assert_eq!(failure.outcome(), Outcome::Local);
}
