//! A server with etcd's v3 API, built only on the public API of `quorate`. `quorate-etcd-core` has the data model.
//!
//! | module | job |
//! |---|---|
//! | `flags`, `config`, `tls` | etcd's command line, environment and configuration file |
//! | `identity`, `discovery` | the member's number and cluster, which are decided at its first start |
//! | [`disk`] | the [`Store`](quorate::stored::Store): the core's table in an LSM tree |
//! | `run`, `role`, `ports` | start and stop a voter or a learner, and its ports |
//! | `server`, `deadline`, `errors` | commands and reads, the time that they may wait, and etcd's errors |
//! | `api` | the gRPC services, the JSON gateway and the other HTTP paths |
//! | `auth` | passwords, tokens and certificates |
//! | `dispatcher`, `renewals` | the events of all watchers, and the keep-alives of all clients |
//! | `peers`, `alarms`, `metrics` | the condition of this member and of the others |
//! | `chores` | background work |
//! | `offline`, `refounding` | the commands `restore` and `save`, and `--force-new-cluster` |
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

mod alarms;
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
#[doc(hidden)]
pub mod internals;
mod metrics;
mod offline;
mod peers;
mod ports;
mod refounding;
mod renewals;
mod role;
mod run;
mod server;
mod tls;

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
    run::start_logging(flags.get("log-level"))?;
    for warning in &flags.warnings {
        tracing::warn!("{warning}");
    }
    let config = config::Config::new(&flags)?;
    tokio::runtime::Runtime::new()?.block_on(run::serve(config))
}
