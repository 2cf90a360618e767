//! Links between the hosts of a simulation.

use quorate_lockstep::Host;
use std::time::Duration;

/// A set of links, whose methods affect both directions. Each direction of each link has its own rate.
///
/// # Panics
///
/// Outside a simulation, all methods but the constructors panic.
#[derive(Clone, Debug)]
pub struct Links {
    directions: Vec<(Host, Host)>,
}

impl Links {
    /// The links from each of `some` to each of `others`. The two must have no host in common.
    pub fn between(some: &[Host], others: &[Host]) -> Self {
        let both = |one: Host| others.iter().flat_map(move |&it| [(one, it), (it, one)]);
        Links {
            directions: some.iter().copied().flat_map(both).collect(),
        }
    }

    /// The links between any two of `hosts`.
    pub fn among(hosts: &[Host]) -> Self {
        let to_later = |at| Links::between(&hosts[at..=at], &hosts[at + 1..]).directions;
        Links {
            directions: (0..hosts.len()).flat_map(to_later).collect(),
        }
    }

    /// Cuts or heals the links. The bytes that are sent during a cut arrive after it.
    pub fn cut(&self, is_cut: bool) {
        for (from, to) in &self.directions {
            from.cut(*to, is_cut);
        }
    }

    /// Closes the connections on the links.
    pub fn reset(&self) {
        for (from, to) in &self.directions {
            from.reset_connections(*to);
        }
    }

    /// Limits the rate; `None` removes the limit.
    pub fn limit(&self, kbit_per_second: Option<u64>) {
        for (from, to) in &self.directions {
            from.limit_rate(*to, kbit_per_second.map(|rate| rate * 1000));
        }
    }

    /// Adds `delay` to the latency.
    pub fn delay(&self, delay: Duration) {
        for (from, to) in &self.directions {
            from.delay(*to, delay);
        }
    }

    /// The number of bytes that have passed.
    pub fn bytes(&self) -> u64 {
        let sent = |(from, to): &(Host, Host)| from.bytes_sent(*to);
        self.directions.iter().map(sent).sum()
    }
}
