//! Locks, semaphores, elections, barriers and counters, checked as whole systems: clients, the service and the protected resource.
//!
//! The service runs the production [`Claims`](quorate_claims::Claims) on a durable log. A lease can expire at any moment, whatever
//! its client believes, so a paused client needs no special case. Smaller models add what this one leaves out: [`leases`] has time
//! and a change of leader, [`starvation`] has clients that never stop, [`attendance`] has parties that are killed, and [`rebuilt`] has
//! a client that outlives its cluster.

pub mod attendance;
mod clients;
mod counter;
#[cfg(feature = "entry")]
mod entry;
pub mod leases;
mod properties;
pub mod rebuilt;
mod scopes;
pub mod simulation;
pub mod starvation;
mod system;

#[cfg(feature = "entry")]
pub use entry::ENTRY;
pub use scopes::{liveness_scenarios, scope};
pub use system::Node;

use quorate_model::{LivenessCheck, Scope};

/// The configurations for liveness, of all three models.
pub fn liveness(scope: Scope) -> Vec<Box<dyn LivenessCheck>> {
    let mut all = quorate_model::liveness_checks(liveness_scenarios(scope));
    all.extend(quorate_model::liveness_checks(starvation::all()));
    all.extend(quorate_model::liveness_checks(vec![leases::scenario()]));
    all
}
