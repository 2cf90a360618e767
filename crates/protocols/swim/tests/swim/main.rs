//! Scenarios of SWIM, and its handling of invalid messages.

mod hostile;
mod scenarios;
