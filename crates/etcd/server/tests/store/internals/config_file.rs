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
    ] {
        assert!(parse(text).is_err(), "{text}");
    }
}
