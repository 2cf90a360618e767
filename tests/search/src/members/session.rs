//! A client on a host of its own, which runs `quorate kv` with session files.

use super::Members;
use crate::deployment::Check;
use fastrand::Rng;
use quorate_lockstep::Host;
use std::fs;

const HOST: &str = "client";

/// The number of sessions. Each has a file, which its first command creates.
const SESSIONS: u32 = 4;

impl Members {
    /// Writes a key in a session. The file must keep the token of that write, or a later read could miss the write.
    pub(super) fn put_in_session(&self, rng: &mut Rng) {
        let (host, directory) = (Host::named(HOST), self.world.directory().join(HOST));
        fs::create_dir_all(&directory).expect("the test's host has no faults");
        let name = format!("{}.session", rng.u32(0..SESSIONS));
        let line = format!(
            "kv put session x --level read-your-writes --session {HOST}/{name} --timeout 2"
        );
        let result = host.run(|| self.world.run(None, &mut self.command(&line)));
        if result.is_err() {
            return self.world.count("failed requests", "put in a session");
        }
        self.world.count("answered requests", "put in a session");
        let read = || fs::read_to_string(directory.join(&name)).unwrap_or_default();
        let token = read();
        self.world.finish_step("a put in a session", &[host]);
        let left = read();
        if left.is_empty() || left != token {
            let finding = format!("{name} had the token {token:?} after a put, and has {left:?}");
            self.world.fail(Check::Durability, &finding);
        }
    }
}
