//! Which ports may open. None of these tests opens one.

#![allow(clippy::unwrap_used)]

use super::*;
use crate::KeyPair;
use quorate_certificates::{Authority, Issued};
use std::fs;
use std::path::PathBuf;
use tempfile::TempDir;

fn server(issuer: &Authority, ca: Option<PathBuf>) -> Tls {
    let Issued { cert, key } = issuer.issue("server", &["server"]);
    Tls::of_server(KeyPair { cert, key }, ca).unwrap()
}

fn may_open(address: &str, tls: Option<&Tls>, callers: Callers<'_>) -> bool {
    let ports = [Port {
        address,
        tls,
        callers,
    }];
    check(&ports, true).expect("plain_text lifts the rule");
    check(&ports, false).is_ok()
}

#[test]
fn only_loopback_needs_no_authentication() {
    for host in "127.0.0.1 127.8.9.10 [::1] [::ffff:127.0.0.1] localhost".split(' ') {
        let address = format!("{host}:1");
        assert!(may_open(&address, None, Callers::Members), "{host}");
    }
    // The last name cannot be resolved, and needs no query to find that out.
    for host in "0.0.0.0 [::] 10.0.0.1 [::ffff:10.0.0.1] [fe80::1] [::127.0.0.1] a\0b".split(' ') {
        let address = format!("{host}:1");
        assert!(!may_open(&address, None, Callers::Members), "{host}");
    }
}

#[test]
fn clients_need_a_ca_or_both_tls_and_rules() {
    let dir = TempDir::new().unwrap();
    let ca = Authority::new(dir.path(), "ca");
    let (encrypted, mutual) = (server(&ca, None), server(&ca, Some(ca.cert())));
    for (tls, has_rules, expected) in [
        (None, false, false),
        (None, true, false),
        (Some(&encrypted), false, false),
        (Some(&encrypted), true, true),
        (Some(&mutual), false, true),
        (Some(&mutual), true, true),
    ] {
        let section = "clients";
        let opens = may_open("0.0.0.0:1", tls, Callers::Clients { section, has_rules });
        assert_eq!(opens, expected, "{tls:?}, rules: {has_rules}");
    }
    assert!(!may_open("0.0.0.0:1", Some(&encrypted), Callers::Members));
    assert!(may_open("0.0.0.0:1", Some(&mutual), Callers::Members));
}

#[test]
fn collectors_need_a_ca_that_accepts_no_clients() {
    let [dir, other_dir] = [(); 2].map(|()| TempDir::new().unwrap());
    let [ca, namesake] = [&dir, &other_dir].map(|dir| Authority::new(dir.path(), "ca"));
    let intermediate = ca.issue_as_ca("intermediate", &["intermediate"]).cert;
    let bundle = dir.path().join("bundle.crt");
    let both = [namesake.cert(), ca.cert()].map(|file| fs::read(file).unwrap());
    fs::write(&bundle, both.concat()).unwrap();
    for (of_peers, of_clients, expected) in [
        (ca.cert(), None, true),
        (ca.cert(), Some(namesake.cert()), true),
        (intermediate.clone(), Some(ca.cert()), true),
        (ca.cert(), Some(ca.cert()), false),
        (ca.cert(), Some(bundle.clone()), false),
        (bundle, Some(ca.cert()), false),
        (ca.cert(), Some(intermediate.clone()), false),
        (intermediate.clone(), Some(intermediate), false),
    ] {
        let case = format!("{of_peers:?} and {of_clients:?}");
        let (peers, query) = (server(&ca, Some(of_peers)), server(&ca, of_clients));
        let clients = &[("query", &query)];
        let opens = |address| may_open(address, Some(&peers), Callers::Collectors { clients });
        assert_eq!(opens("10.0.0.1:1"), expected, "{case}");
        assert!(opens("127.0.0.1:1"), "{case}");
    }
}
