//! The operations test: an operator follows the manual on real processes, while circumstances interfere.
//!
//! A [`Deployment`] lists its kinds of data, its procedures and its circumstances. Each round of [`play`] writes data, begins
//! a circumstance, performs a procedure and ends the circumstance. The operator takes each step as soon as the status allows
//! it. The four [checks](Check) are the same for every deployment, and are made by [`Operator`].

mod operator;
mod script;

pub use operator::Operator;
pub use script::{Check, Script};

use quorate_lockstep::Host;
use std::fmt::Debug;
use std::process::Command;
use std::time::Duration;

/// The result of asking one node for the acknowledged data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Reading {
    /// The answers have everything.
    Complete,
    /// An answer lacks this, and has a warning or is an error.
    Partial(String),
    /// An answer is wrong in this way, and does not say so.
    Wrong(String),
}

/// A cluster of real processes, and the record of what it has acknowledged. Nodes are identified by an index.
///
/// An `Err` describes a condition that does not hold yet.
pub trait Deployment: Sized {
    /// A kind of data.
    type Data: Copy + Debug + 'static;
    /// A procedure of the manual.
    type Procedure: Copy + Debug + 'static;
    /// Something that happens during a procedure.
    type Circumstance: Copy + Debug + 'static;

    /// All kinds of data.
    const DATA: &[Self::Data];
    /// All procedures.
    const PROCEDURES: &[Self::Procedure];
    /// All circumstances.
    const CIRCUMSTANCES: &[Self::Circumstance];
    /// The command that shows the status, for the transcript.
    const STATUS_COMMAND: &str;
    /// The virtual time after the loss of a node from which on the others must answer in full.
    const FAILOVER: Duration;

    /// The dice and the transcript of this run.
    fn script(&mut self) -> &mut Script;

    /// The host on which the operator runs a command: that of a node if the command works on its data directory.
    fn host_for(&self, command: &Command) -> Host;

    /// Writes new data until it is acknowledged.
    fn write(&mut self, data: Self::Data);

    /// Performs a procedure, with the waits and commands of [`Operator`].
    fn perform(&mut self, procedure: Self::Procedure);

    /// Begins a circumstance.
    fn begin(&mut self, circumstance: Self::Circumstance);

    /// Ends the present circumstance, if there is one.
    fn end(&mut self);

    /// Handles processes that have exited, as their last message advises.
    fn supervise(&mut self) -> Result<(), String>;

    /// Whether the status of every node is green.
    fn status(&mut self) -> Result<(), String>;

    /// Does what the status asks of the operator, if it asks for anything.
    fn follow_advice(&mut self);

    /// Whether all data has arrived that the product delivers in the background.
    fn delivered(&mut self) -> Result<(), String>;

    /// The nodes that run and may be asked.
    fn running(&self) -> Vec<usize>;

    /// Asks a node for the acknowledged data, apart from losses that the manual admits.
    fn read(&mut self, node: usize) -> Reading;

    /// Kills a node.
    fn kill(&mut self, node: usize);

    /// Starts a node that was killed.
    fn start(&mut self, node: usize);
}

/// A procedure, and the circumstance in which it is performed.
pub type Round<D> = (
    <D as Deployment>::Procedure,
    <D as Deployment>::Circumstance,
);

/// Draws a round.
pub fn draw<D: Deployment>(deployment: &mut D) -> Round<D> {
    let script = deployment.script();
    (script.pick(D::PROCEDURES), script.pick(D::CIRCUMSTANCES))
}

/// Plays a round on a deployment whose status is green, and leaves it green.
///
/// # Panics
///
/// If a [`Check`] fails.
pub fn play<D: Deployment>(deployment: &mut D, (procedure, circumstance): Round<D>) {
    let title = format!("ROUND: {procedure:?} with {circumstance:?}");
    deployment.script().note(&title);
    D::DATA.iter().for_each(|data| deployment.write(*data));
    deployment.begin(circumstance);
    deployment.check_answers();
    deployment.perform(procedure);
    let data = deployment.script().pick(D::DATA);
    deployment.write(data);
    deployment.check_answers();
    deployment.end();
    deployment.wait_until_green();
    deployment.check_green();
}
