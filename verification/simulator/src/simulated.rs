//! A named simulation, for command lines and reports.

use crate::report::RunReport;
use crate::run::Plan;

/// A simulation with a name.
#[derive(Clone, Copy)]
pub struct Simulated {
    /// The simulation's name on the command line.
    pub name: &'static str,
    /// One line on the nodes and clients.
    pub about: &'static str,
    /// Whether this is a mutant, in which the simulator must find a violation.
    pub is_mutant: bool,
    /// The function that executes one run.
    pub run: fn(&Plan) -> RunReport,
}
