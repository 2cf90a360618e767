//! An HTTP client for the servers that tests start.

/// A client that ignores `http_proxy` and similar variables, because a proxy cannot reach a test's servers. `ureq::get` and
/// `ureq::post` obey them, also for loopback addresses.
pub fn agent() -> ureq::Agent {
    ureq::Agent::config_builder().proxy(None).build().into()
}
