//! The configurations that have no actor model. The engine `actors` leaves them out, and stateright's page refuses them.

use crate::Protocol;
use crate::system::faults::crashing;

/// The reason why the actor model cannot check a configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ActorObstacle {
    /// An `ActorModel` has no step that changes a disk.
    #[error("the actor model cannot lose or damage a disk")]
    LosesDisks,
    /// The actor model has no monitors, so it cannot follow a machine with its rules.
    #[error("the actor model cannot be compared with proved rules")]
    Linked,
    /// An `ActorModel` fires any armed timer.
    #[error("the actor model ignores the durations of timers")]
    Timed,
    /// The configuration has no nodes.
    #[error("a plain model has no actor model")]
    NoProtocol,
    /// A refutation may depend on reordering, and a liveness search has only one network.
    #[error("the actor model checks it only with --network unordered")]
    OtherNetwork,
}

impl ActorObstacle {
    /// The obstacle to a safety search of `protocol`, on any network.
    pub(crate) fn of_safety<P: Protocol>(protocol: &P) -> Option<Self> {
        let has_disk_faults = protocol.lost_disks() > 0 || protocol.damaged_records() > 0;
        let loses_disks = has_disk_faults && !crashing(protocol).0.is_empty();
        Self::of_liveness(protocol).or(loses_disks.then_some(ActorObstacle::LosesDisks))
    }

    /// The obstacle to a liveness search, which has no faults of disks in either model.
    pub(crate) fn of_liveness<P: Protocol>(protocol: &P) -> Option<Self> {
        let timed = protocol.orders_timers().then_some(ActorObstacle::Timed);
        timed.or(protocol.is_monitored().then_some(ActorObstacle::Linked))
    }
}
