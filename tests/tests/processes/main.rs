//! Three members as processes of the real binary, on real disks and loopback ports, and what happens to
//! them.

// What helpers of tests unwrap fails the test, as it should; what they print is shown if it fails.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

mod backups;
mod clients;
mod collector;
mod collector_crashes;
mod collector_odd;
mod collector_open;
mod collector_page;
mod collector_tls;
mod commands;
mod configuration;
mod conform;
mod coordination;
mod crashes;
mod discovery;
mod disks;
mod endurance;
mod feed;
mod following;
mod founding;
mod histories;
mod hostile;
mod limits;
mod local;
mod lost_writes;
mod membership;
mod monitoring;
mod process;
mod python_client;
mod rebuilt;
mod registers;
mod retention;
mod returning;
mod sagas;
mod sdks;
mod security;
mod signals;
mod slow_links;
mod snapshots;
mod status;
mod store;
mod transactions;
mod upgrade;
