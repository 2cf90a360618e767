//! Tests of trace analysis through its public interface.

#![allow(clippy::unwrap_used)]

mod attempts;
mod evidence;
mod ids;
mod incident;
mod instrumentation;
mod kit;
mod latency;
mod properties;
mod reasons;
mod requests;
mod stories;
