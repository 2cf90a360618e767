//! The simulated machine of a member. Without the feature `simulation`, a stand-in that is never simulated.

#[cfg(feature = "simulation")]
pub(super) use quorate_lockstep::{Host, is_simulated};

#[cfg(not(feature = "simulation"))]
pub(super) fn is_simulated() -> bool {
    false
}

#[cfg(not(feature = "simulation"))]
#[derive(Clone, Copy)]
pub(super) struct Host;

#[cfg(not(feature = "simulation"))]
impl Host {
    pub(super) fn named(_: &str) -> Self {
        Host
    }

    pub(super) fn enter(self) {}

    pub(super) fn cut(self, _: Host, _: bool) {}

    pub(super) fn slow_disk(self, _: std::time::Duration) {}

    pub(super) fn reset_connections(self, _: Host) {}

    pub(super) fn copy_files(self, _: &std::path::Path, _: &std::path::Path, _: bool) {}
}
