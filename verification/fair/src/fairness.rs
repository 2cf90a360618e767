//! Fairness assumptions for classes of actions, and the reasons why a cycle satisfies them.

use std::fmt;

/// The fairness assumption for a class of actions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Fairness {
    /// No fairness: the class need never be taken, however often it is enabled.
    None,
    /// Weak fairness: a class that stays enabled from some moment on is eventually taken.
    Weak,
    /// Strong fairness: a class that is enabled infinitely often, even with interruptions, is eventually taken.
    Strong,
}

impl fmt::Display for Fairness {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Fairness::None => "none",
            Fairness::Weak => "weak",
            Fairness::Strong => "strong",
        })
    }
}

/// Why a lasso is fair to one class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Argument<C> {
    /// The class.
    pub class: C,
    /// The fairness assumed for the class.
    pub fairness: Fairness,
    /// The reason why the cycle satisfies the assumption.
    pub reason: Reason,
}

/// Why a cycle is fair to a class. Steps are counted from 1 at the beginning of the lasso; a cycle in
/// which nothing happens any more has no steps, and its only state is the one after the stem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The class is taken in this step of the cycle.
    Taken {
        /// The step.
        step: usize,
    },
    /// The class is disabled in the state after this step, which recurs infinitely often: enough for weak fairness.
    NotEnabled {
        /// The step; 0 for the initial state.
        after: usize,
    },
    /// This step of the cycle [restarts](crate::Explorer::restarting) the class: enough for weak fairness.
    Restarted {
        /// The step.
        step: usize,
    },
    /// The class is enabled nowhere in the cycle.
    NeverEnabled,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::Taken { step } => write!(f, "taken in step {step}"),
            Reason::NotEnabled { after: 0 } => write!(f, "not enabled in the initial state"),
            Reason::NotEnabled { after } => write!(f, "not enabled after step {after}"),
            Reason::Restarted { step } => write!(f, "restarted in step {step}"),
            Reason::NeverEnabled => write!(f, "enabled nowhere in the cycle"),
        }
    }
}
