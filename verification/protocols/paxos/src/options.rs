//! The options that only the built-in configurations set.

use quorate_paxos::Config;

/// The private options of one model configuration.
#[derive(Clone, Debug, Default)]
pub(crate) struct Options {
    /// Whether each step of a node is compared with the promises of its documentation. A search ends at its first
    /// violation, and the audit notices most bugs before they do harm. So the configurations in which mutants show that
    /// harm have no audit.
    pub(crate) audited: bool,
    /// See [`Config::above_round`]. [`Limits::rounds`](crate::Limits::rounds) counts the rounds above this one.
    pub(crate) above_round: u64,
    /// Replaces [`Config::keys_max`]. An operator may then release the oldest key of each full node.
    pub(crate) keys_max: Option<usize>,
    /// Replaces both [`Config::open_max`] and [`Config::waiting_max`].
    pub(crate) requests_max: Option<u32>,
    /// Whether the last node considers itself a member, although the other nodes do not list it.
    pub(crate) stranger: bool,
    /// The nodes that never crash.
    pub(crate) steady: Vec<u32>,
    /// The number of operations at the end of each script that wait until the faults of a simulation are over. This must
    /// be 0 in a search.
    pub(crate) calm_operations: usize,
}

impl Options {
    /// Returns the default options with the audit enabled.
    pub(crate) fn audited() -> Self {
        Options {
            audited: true,
            ..Options::default()
        }
    }

    /// Applies the options that are settings of a node.
    pub(crate) fn configure(&self, config: &mut Config) {
        config.above_round = self.above_round;
        config.keys_max = self.keys_max.unwrap_or(config.keys_max);
        if let Some(limit) = self.requests_max {
            (config.open_max, config.waiting_max) = (limit, limit as usize);
        }
    }

    /// Returns the bounds that reports list after those of the limits.
    pub(crate) fn bounds(&self) -> impl Iterator<Item = (&'static str, u64)> {
        let keys = self.keys_max.map(|keys| ("keys of a node", keys as u64));
        let requests = (self.requests_max).map(|requests| ("requests of a node", requests.into()));
        keys.into_iter().chain(requests)
    }
}
