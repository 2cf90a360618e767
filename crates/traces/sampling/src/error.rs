//! Validation errors for policies that were parsed successfully.

use thiserror::Error;

/// An invalid policy configuration.
#[derive(Debug, Clone, PartialEq, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// A policy has an empty name, so it could not be identified in decisions.
    #[error("a sampling policy of type {kind} has an empty name")]
    NoName {
        /// The type of the policy.
        kind: &'static str,
    },
    /// Two policies in one list have the same name.
    #[error("two sampling policies are named {name:?}")]
    DuplicateName { name: String },
    /// An option has an invalid value.
    #[error("sampling policy {policy:?}: {problem}")]
    Invalid {
        /// The policy's name.
        policy: String,
        /// A description that names the option and the problem.
        problem: String,
    },
    /// A pattern is not a valid regular expression.
    #[error("sampling policy {policy:?}: invalid pattern in values: {source}")]
    Pattern {
        /// The policy's name.
        policy: String,
        /// The error from compiling the pattern.
        source: regex::Error,
    },
    /// Policies are nested too deeply.
    #[error("sampling policy {policy:?} is nested deeper than {limit} policies")]
    TooDeep {
        /// The policy's name.
        policy: String,
        /// The maximum nesting depth.
        limit: usize,
    },
}

impl ConfigError {
    pub(crate) fn invalid(policy: &str, problem: impl Into<String>) -> Self {
        ConfigError::Invalid {
            policy: policy.to_owned(),
            problem: problem.into(),
        }
    }
}
