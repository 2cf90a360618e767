//! Simple tokens.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use quorate_etcd::internals::Simple;
use quorate_etcd_core::log::Accounts;
use std::time::Duration;

fn with_secret(secret: &'static str) -> Accounts {
    Accounts {
        secret: secret.into(),
        ..Accounts::default()
    }
}

fn member() -> Simple {
    Simple::new(Duration::from_secs(10))
}

#[test]
fn a_token_lasts_while_a_member_sees_it() {
    let (accounts, at, first) = (with_secret("a"), Duration::from_secs, member());
    let token = Simple::issue("anna", 7, &accounts, at(100)).unwrap();
    for time in [109, 118, 127] {
        let caller = first.verify(&token, &accounts, at(time)).unwrap();
        assert_eq!((&caller.name[..], caller.revision), ("anna", 7));
    }
    assert_eq!(first.verify(&token, &accounts, at(137)), None);
    assert_eq!(member().verify(&token, &accounts, at(110)), None);
}

#[test]
fn a_changed_token_or_secret_is_refused() {
    let (accounts, now) = (with_secret("a"), Duration::ZERO);
    let token = Simple::issue("anna", 7, &accounts, now).unwrap();
    assert!(member().verify(&token, &accounts, now).is_some());
    for secret in ["", "b"] {
        assert_eq!(member().verify(&token, &with_secret(secret), now), None);
    }
    let bytes = BASE64.decode(&token).unwrap();
    for at in 0..bytes.len() {
        let mut changed = bytes.clone();
        changed[at] ^= 1;
        for bytes in [&changed, &bytes[..at]] {
            assert_eq!(member().verify(&BASE64.encode(bytes), &accounts, now), None);
        }
    }
}
