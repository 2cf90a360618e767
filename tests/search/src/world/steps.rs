//! Power failures at the moment at which a step has been reported as complete.
//!
//! A missing sync at the end of a command is often covered by another sync a moment later, so faults at drawn times miss it.

use super::World;
use crate::faults::Kind;
use crate::transcript;
use quorate_lockstep::Host;

impl World {
    /// Reports that a command or a load has succeeded on these hosts, which lets [`Kind::PowerAfterStep`] cut their power.
    pub(crate) fn finish_step(&self, what: &str, hosts: &[Host]) {
        let mut state = self.state();
        let mut faults = state.step_faults.iter_mut();
        let Some(number) = faults.find_map(|(number, rng)| rng.bool().then_some(*number)) else {
            return;
        };
        let (prefix, kind) = (transcript::FAULT, Kind::PowerAfterStep);
        self.note(&format!(
            "{prefix}{number} ({kind}): power failure after {what}"
        ));
        hosts.iter().for_each(|host| host.lose_power());
        state.calm_since = self.now();
        drop(state);
        self.count("faults", "power-after-step that was reached");
    }

    /// Like [`World::finish_step`], for the hosts of all nodes.
    pub(crate) fn finish_step_on_all(&self, what: &str) {
        let hosts = self.nodes().into_iter().map(|node| self.host(node));
        self.finish_step(what, &Vec::from_iter(hosts));
    }
}
