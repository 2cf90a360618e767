//! A server with etcd's v3 API, built on the crate `quorate`. `quorate-etcd-core` has the data model.
//!
//! A module depends only on those above it in this table, or before it in its row.
//!
//! | module | job |
//! |---|---|
//! | `ids`, `url`, `errors`, `services` | etcd's ids, URLs, errors and generated gRPC code |
//! | `dispatcher` | the events of all watchers |
//! | [`disk`], `role` | the [`Store`](quorate::stored::Store), which is the core's table in an LSM tree, at a voter or a learner |
//! | `flags`, `tls`, `auth`, `discovery`, `config` | etcd's command line, environment and configuration file; passwords and tokens |
//! | `deadline`, `metrics`, `peers` | the time that a request may wait, the counters, and the state of the other members |
//! | `identity` | the member's number and cluster, which are decided at its first start |
//! | `server` | the shared state: commands, reads, callers, keep-alives, watches, probes and alarms |
//! | `api` | the gRPC services, the JSON gateway and the other HTTP paths |
//! | `ports`, `chores` | the clients' ports, and background work |
//! | `refounding`, `offline` | `--force-new-cluster`, and the commands `restore` and `save` |
//! | `spans`, `run` | the export of spans, and the start and the stop of a member |
//!
//! To build a service of your own on `StoredReplica`, read `disk.rs`, then `run.rs` and `server.rs`.
//!
//! | the library provides | this program uses it for |
//! |---|---|
//! | `apply` at any member, exactly once across changes of the leader | all writes |
//! | `query`, `query_local` | linearizable and serializable reads |
//! | images, and the comparison of stores | members that are new, far behind or damaged |
//! | `StoredObserver` | learners |
//! | `while_leader` | expiring leases, sweeping, automatic compaction, and adding members |
//! | `change_members`, `hand_over`, TLS, further services on the peer port | `etcdctl member` and `move-leader` |
//!
//! Scans may use 16 of the 32 reads that run at a time, so a get never waits behind lists. A scan stops when its client
//! has gone.
//!
//! After each batch, the store's thread fills the queues of the watchers' streams. A stream with 1 MiB in its queue gets
//! nothing more: its watchers keep their position, and catch up from the disk later.

#![deny(clippy::print_stderr, reason = "a server uses `quorate_process::log`")]

mod api;
mod auth;
mod chores;
mod config;
mod deadline;
mod discovery;
pub mod disk;
mod dispatcher;
mod errors;
mod flags;
mod identity;
mod ids;
#[doc(hidden)]
pub mod internals;
mod metrics;
mod offline;
mod peers;
mod ports;
mod refounding;
mod role;
mod run;
mod server;
mod services;
mod spans;
mod tls;
mod url;

use flags::Flags;
use std::io::{Write, stdout};

/// The release of etcd whose behaviour this server has. Clients choose their features by this number.
const ETCD_VERSION: &str = "3.7.4";
const CLUSTER_VERSION: &str = "3.7.0";

/// An error that ends the program. It is only printed.
pub type Fatal = Box<dyn std::error::Error + Send + Sync>;

/// Runs the program with the arguments and the environment of this process.
pub fn main() -> Result<(), Fatal> {
    let arguments = std::env::args_os().skip(1).map(|it| it.into_string());
    let arguments: Result<Vec<_>, _> = arguments.collect();
    let mut arguments = arguments.map_err(|it| format!("the argument {it:?} is not UTF-8"))?;
    let command = arguments.first().cloned().unwrap_or_default();
    let mut flags = match command.as_str() {
        "restore" => Flags::parse(flags::RESTORE, arguments.split_off(1))?,
        "save" => Flags::parse(flags::SAVE, arguments.split_off(1))?,
        _ => Flags::parse(flags::SERVER, arguments)?,
    };
    if flags.is_on("help")? {
        return Ok(stdout().write_all(flags::help().as_bytes())?);
    }
    if flags.is_on("version")? {
        let own = env!("CARGO_PKG_VERSION");
        let text = format!("etcd Version: {ETCD_VERSION}\nquorate-etcd Version: {own}\n");
        return Ok(stdout().write_all(text.as_bytes())?);
    }
    match command.as_str() {
        "restore" => return offline::restore(&flags),
        "save" => return offline::save(&flags),
        _ => {}
    }
    let variables = std::env::vars_os();
    flags.add_environment(
        variables.filter_map(|(name, value)| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        }),
    )?;
    flags.use_file()?;
    let program = std::env::args_os().next().map(std::path::PathBuf::from);
    if program.is_some_and(|path| path.ends_with("etcd")) {
        flags.use_defaults_of_etcd();
    }
    let export = spans::export(&flags)?;
    run::start_logging(flags.get("log-level"), export.as_ref().map(|it| it.layer()))?;
    for warning in &flags.warnings {
        tracing::warn!("{warning}");
    }
    let config = config::Config::new(&flags)?;
    tokio::runtime::Runtime::new()?.block_on(run::serve(config))
}
