//! The configuration file.

use quorate_etcd::internals::parse;

#[test]
fn sections_lists_and_durations_become_flags() {
    let text = "name: 'a'\ndata-dir:\ncipher-suites: [x, y]\nwatch-progress-notify-interval: 5000\n\
                client-transport-security:\n  cert-file: c\n  allowed-hostname: [h]\n\
                peer-transport-security:\n  client-cert-auth: true\n  allowed-cn: n\n";
    let flags = parse(text)
        .unwrap()
        .into_iter()
        .map(|(name, value)| format!("{name}={value}"));
    let expected = "name=a cipher-suites=x,y watch-progress-notify-interval=5000ns cert-file=c \
                    client-cert-allowed-hostname=h peer-client-cert-auth=true peer-cert-allowed-cn=n";
    assert_eq!(Vec::from_iter(flags).join(" "), expected);
    for text in [
        "- a",
        "name: {a: b}",
        "name: [",
        "peer-transport-security: x",
        "client-transport-security:\n  data-dir: d",
        "  name: a\ndata-dir: d",
        "wal-dir: {a: b}",
        "a: &a [*a]",
    ] {
        assert!(parse(text).is_err(), "{text}");
    }
}

#[test]
fn files_are_read_by_the_rules_of_etcd() {
    for (text, expected) in [
        ("", ""),
        ("Data-Dir: d", "data-dir=d"),
        ("data-dir: d\nDATA-DIR: e", "data-dir=d"),
        ("data-dir: d\ndata-dir: e", "data-dir=e"),
        ("data-dir: d\r\n---\r\ndata-dir: e", "data-dir=d"),
        (r#"{"data-dir": "d", "name": null}"#, "data-dir=d"),
        (
            "x: &x {data-dir: d, name: a}\n<<: *x\nname: b",
            "x={} data-dir=d name=b",
        ),
        ("<<: [{name: a}, {name: b}]", "name=a"),
        (
            "auto-tls: yes\nenable-v2: Off\nname: no",
            "auto-tls=true enable-v2=false name=no",
        ),
        (
            "quota-backend-bytes: 8.589934592e+09",
            "quota-backend-bytes=8589934592",
        ),
        (
            "quota-backend-bytes: -1\nmax-txn-ops: 1_024",
            "quota-backend-bytes=-1 max-txn-ops=1024",
        ),
        ("max-txn-ops: 010\nname: 010", "max-txn-ops=8 name=10"),
        ("max-txn-ops: 1.5\nname: 1e3", "max-txn-ops=1.5 name=1e3"),
        (
            "grpc-keepalive-interval: 7.2e+12",
            "grpc-keepalive-interval=7200000000000ns",
        ),
        ("grpc-keepalive-timeout: 20s", "grpc-keepalive-timeout=20s"),
        (
            "socket-options:\n  reuse-port: true",
            "socket-reuse-port=true",
        ),
        (
            "discovery-config: {token: t, client: {endpoints: [e], secure: {key: k}, auth: {username: u}}}",
            "discovery-token=t discovery-endpoints=e discovery-key=k discovery-user=u",
        ),
    ] {
        let flags = parse(text)
            .unwrap()
            .into_iter()
            .map(|(name, value)| format!("{name}={value}"));
        assert_eq!(Vec::from_iter(flags).join(" "), expected, "{text}");
    }
}
