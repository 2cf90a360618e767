//! The results of a proof.

use crate::Example;
use std::time::Duration;

/// The result of [`prove`](crate::prove()).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Proof {
    /// One finding for each claim, with the properties first.
    pub findings: Vec<Finding>,
    /// The number of nodes that the axioms allow, if they set a limit.
    pub nodes_max: Option<usize>,
    /// Assumptions that the rules do not state, each as a sentence.
    pub notes: Vec<String>,
}

/// The result for one claim.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Finding {
    /// The kind of claim.
    pub claim: Claim,
    /// The property, invariant, action or guard.
    pub name: String,
    /// The verdict.
    pub verdict: Verdict,
    /// The number of questions that the claim consists of.
    pub obligations: usize,
    /// The time that the solver took for them.
    pub duration: Duration,
    /// The counterexample, or the reason why the claim is undecided.
    pub evidence: Option<String>,
    /// The counterexample of the evidence, for programs that display it.
    pub example: Option<Example>,
}

/// A kind of claim. All but the first two exclude proofs that hold for the wrong reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Claim {
    /// A [property](crate::Rules::property) is true in every reachable state.
    Property,
    /// An [invariant](crate::Rules::invariant) is true in every reachable state.
    Invariant,
    /// A run from the start takes an action. For the start itself: the axioms do not contradict each other.
    Possible,
    /// The proof fails without a guard.
    Needed,
    /// The axioms allow several values of every sort, and do not limit the number of nodes by accident.
    Room,
    /// A property is false in some state, so it is not true merely by its form.
    Falsifiable,
    /// A run from the start makes each premise of a property true.
    Premise,
}

impl Claim {
    /// The claim's name in reports.
    pub fn text(self) -> &'static str {
        match self {
            Claim::Property => "property",
            Claim::Invariant => "invariant",
            Claim::Possible => "step is possible",
            Claim::Needed => "guard is needed",
            Claim::Room => "axioms leave room",
            Claim::Falsifiable => "property can be false",
            Claim::Premise => "premise is reached",
        }
    }
}

/// Whether a claim is true.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Verdict {
    /// The solver has confirmed the claim.
    Proved,
    /// The solver has refuted the claim. For an invariant this means that it is not inductive: the state before the
    /// step need not be reachable.
    Failed,
    /// The solver gave no answer, a bounded search found no run, or the claim depends on one that is not proved.
    Undecided,
}

impl Verdict {
    /// The verdict's name in reports.
    pub fn text(self) -> &'static str {
        match self {
            Verdict::Proved => "proved",
            Verdict::Failed => "failed",
            Verdict::Undecided => "undecided",
        }
    }
}
