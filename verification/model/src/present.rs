//! The results for people and programs: reports, traces, diagrams, counterexample files and the explorer.

pub(crate) mod counterexample;
pub(crate) mod explore;
pub(crate) mod replay;
pub(crate) mod report;
pub(crate) mod svg;
pub(crate) mod trace;
pub(crate) mod xml;
