//! The statements of a scenario about crashes and time.

use super::Scenario;
use crate::system::faults::awaited;
use crate::{Pattern, State};
use quorate_machine::{Machine, NodeId};

/// The statements. By default every node can crash and then restarts, and nothing is promised about clocks.
#[derive(Default)]
pub(super) struct Faults {
    pub(super) staying_down: usize,
    pub(super) never_crashing: Vec<NodeId>,
    pub(super) drift_percent: Option<u32>,
    /// The timers that wait, each with those that they wait for.
    pub(super) timer_waits: Vec<(Pattern, Pattern)>,
}

impl<M: Machine> Scenario<M> {
    /// Lets up to this many crashed nodes stay down for ever, while the others restart. By default every node restarts.
    /// Liveness properties and [`no_deadlock`](Scenario::no_deadlock) must then hold without those nodes.
    ///
    /// A search needs as many [crashes](crate::Bounds::crashes); with fewer, those properties are undecided.
    /// See [`Protocol::nodes_staying_down`](crate::Protocol::nodes_staying_down).
    ///
    /// # Panics
    ///
    /// If the scenario has fewer nodes.
    #[track_caller]
    pub fn staying_down(mut self, nodes: usize) -> Self {
        assert!(
            nodes <= self.nodes.len(),
            "`staying_down({nodes})` exceeds the scenario's number of nodes, which is {}",
            self.nodes.len()
        );
        self.faults.staying_down = nodes;
        self
    }

    /// Declares that these nodes never crash, in any engine. Nor are their disks lost or damaged. A simulation can still
    /// pause them. A later call adds further nodes.
    ///
    /// # Panics
    ///
    /// If the scenario does not have one of the nodes.
    #[track_caller]
    pub fn never_crashing(mut self, nodes: impl IntoIterator<Item = NodeId>) -> Self {
        for node in nodes {
            assert!(
                self.nodes.contains(&node),
                "`never_crashing` names {node}, but the scenario has nodes 1 to {}",
                self.nodes.len()
            );
            self.faults.never_crashing.push(node);
        }
        self
    }

    /// Declares that the rate of every clock is within `percent` of true time, and that no clock jumps. By default a
    /// simulated clock runs at half to twice its speed, and jumps.
    ///
    /// Only simulations have clocks. For a search, state the resulting order with [`Scenario::timer_waits_for`]. Without
    /// that, a simulation with an invariant that no search has is undecided unless its faults and its requests last three
    /// times as long as each timer that is neither periodic nor [omitted](Scenario::omit). Its own runs must then also
    /// reach every `sometimes` property and premise.
    ///
    /// # Panics
    ///
    /// If `percent` is 100 or more, because a clock could then stand still.
    #[track_caller]
    pub fn drifting(mut self, percent: u32) -> Self {
        assert!(
            percent < 100,
            "`drifting({percent})` lets a clock stand still; the drift must be below 100 percent"
        );
        self.faults.drift_percent = Some(percent);
        self
    }

    /// Assumes in searches that one of `timers` fires only while none of `others` is armed, on any node. Timers that both
    /// patterns name are not waited for. The verdict prints the assumption.
    ///
    /// Searches ignore durations, so a lease needs this: the grantor's timer waits for those of the holders, as in
    /// `timer_waits_for(Pattern::timers_of("Grant"), Pattern::timers_of("Lease"))` or
    /// `timer_waits_for(Pattern::timers().at(NodeId(1)), Pattern::timers())`.
    ///
    /// A timer also waits for one that was armed after it. Simulations ignore the assumption, and so test whether the
    /// durations justify it. A simulation is undecided unless its faults and its requests last three times as long as these
    /// timers, and its own runs reach every `sometimes` property and premise. A search is undecided if it arms no timer of a
    /// named kind, unless [`Scenario::omit`] names it.
    ///
    /// In a liveness search, a timer need not fire while those that it waits for are armed again and again.
    ///
    /// Timers that no pattern names may outlast a simulated run, and the verdict names them. A pattern without a name stands
    /// for its longest timer that is not *periodic*, or else for its shortest one. A timer is periodic if its timeout arms it
    /// again.
    ///
    /// Each simulation is judged alone. So the number of requests is not checked if you add several, and nothing checks that
    /// your load has the search's properties. These rules also cannot see a duration that a machine counts in several timeouts,
    /// or an unnamed lease whose timers are periodic. So keep a `sometimes` property that needs a lease to expire.
    ///
    /// # Panics
    ///
    /// If a pattern names other steps than timers.
    #[track_caller]
    pub fn timer_waits_for(mut self, timers: Pattern, others: Pattern) -> Self {
        for pattern in [&timers, &others] {
            assert!(
                pattern.is_of_timers(),
                "`timer_waits_for` takes patterns of timers, not `{pattern}`"
            );
        }
        self.faults.timer_waits.push((timers, others));
        self
    }

    /// Whether [`Scenario::timer_waits_for`] holds back this timer of `node`.
    pub(super) fn is_waiting(&self, state: &State<Self>, node: NodeId, timer: M::Timer) -> bool {
        awaited(self, state, node, timer).is_some()
    }
}
