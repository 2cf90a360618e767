//! Re-exports of the verification engines, for protocol authors.
//!
//! A production build without the `check` feature has none of them, and does not compile the engines.

pub use quorate_check::{
    CheckError, Checks, Engine, Evidence, Finding, Markdown, Run, Settings, SimulatedModel, Table,
    Task, check_in_test, check_in_test_within, junit, passed, write_diagrams, write_report,
};
pub use quorate_commands as commands;
pub use quorate_commands::command_line;
pub use quorate_model as model;
pub use quorate_model::{
    Bounds, ClientView, Counterexample, Fairness, History, Options, Pattern, Property, Protocol,
    Report, Request, Scenario, Scope, Search, Seen, State, Verdict, check, explore,
};
pub use quorate_simulator as simulator;
