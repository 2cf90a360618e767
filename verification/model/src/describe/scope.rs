//! How much of a protocol's state space a check explores.

/// How much of the state space a check explores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Scope {
    /// About a minute for all protocols.
    #[default]
    Quick,
    /// A few minutes.
    Ci,
    /// Hours.
    Deep,
}
