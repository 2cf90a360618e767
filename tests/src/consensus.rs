//! The process tests that every consensus protocol must pass under the key-value store.
//!
//! [`consensus_suite!`](crate::consensus_suite) declares them as a module of tests. Each starts three members as
//! processes in a simulation, and injects faults while clients work. It then checks that no acknowledged write is lost, and that the
//! history of the clients is linearizable.
//!
//! ```ignore
//! quorate_tests::consensus_suite!(mine, None);
//! ```
//!
//! The members are processes of [`binary::quorate`](crate::binary::quorate). For your own protocol, set `QUORATE_BIN` to a
//! program that calls `quorate_server::Server::open_on`; the documentation of that function has one.

// A helper that unwraps fails the test, as it should.
#![allow(clippy::unwrap_used)]

pub mod crashes;
pub mod locks;
pub mod recovery;
pub mod slow_disks;

use crate::chance;
use crate::cluster::Cluster;
use crate::history::Recording;
use crate::linearizability::check;
use crate::load::{Load, all_there};
use quorate_kv::{Client, ClientOptions};
use std::time::Duration;

/// Declares the module `$name` with all tests of [`consensus`](crate::consensus). `$consensus` is the value of the
/// members' key `consensus`, or `None` to leave it out. The calling crate needs `tokio` with its macros.
///
/// The tests in the inner module `$rest` depend least on the protocol. They get the attributes that precede its name.
#[macro_export]
macro_rules! consensus_suite {
    ($name:ident, $consensus:expr) => {
        $crate::consensus_suite!($name, $consensus, service);
    };
    ($name:ident, $consensus:expr, $(#[$attribute:meta])? $rest:ident) => {
        mod $name {
            use $crate::{quorate_lockstep, quorate_skip};

            fn setup() -> $crate::cluster::Setup {
                $crate::cluster::Setup {
                    consensus: $consensus,
                    ..Default::default()
                }
            }

            $crate::consensus_suite! { @tests []
                crashes::a_partitioned_or_paused_member_serves_no_stale_read,
                recovery::a_follower_behind_the_log_receives_a_snapshot or_real_time,
                recovery::a_restored_member_has_what_only_it_and_the_leader_had or_real_time
            }

            #[$crate::simulated]
            #[ignore = "a hundred thousand writes take a while"]
            async fn a_follower_a_hundred_thousand_entries_behind_catches_up_while_writes_go_on() {
                $crate::consensus::recovery::catch_up(setup(), 100_000, 64).await;
            }

            mod $rest {
                use super::{quorate_lockstep, quorate_skip, setup};

                $crate::consensus_suite! { @tests [$($attribute)?]
                    crashes::a_killed_leader_takes_nothing_with_it_and_returns,
                    crashes::all_members_killed_at_once_have_everything_when_they_return or_real_time,
                    crashes::a_rolling_restart_under_load_loses_nothing or_real_time,
                    recovery::a_follower_far_behind_catches_up_while_writes_go_on,
                    recovery::a_leader_is_restored_under_load or_real_time,
                    slow_disks::a_leader_with_the_only_slow_disk_is_replaced,
                    slow_disks::disks_slower_than_the_election_timeout_still_elect_and_serve
                }

                #[$crate::simulated]
                $(#[$attribute])?
                async fn the_store_accepts_no_older_token_after_a_newer_one() {
                    $crate::consensus::locks::hand_over_under_faults(setup(), module_path!()).await;
                }

                #[tokio::test]
                #[ignore = "the client process of another test"]
                async fn holder() {
                    $crate::consensus::locks::holder().await;
                }
            }
        }
    };
    (@tests $attribute:tt $($module:ident :: $test:ident $($fallback:ident)?),*) => {$(
        $crate::consensus_suite! { @test $attribute $module::$test $($fallback)? }
    )*};
    (@test [$($attribute:meta)?] $module:ident :: $test:ident $($fallback:ident)?) => {
        #[$crate::simulated($($fallback)?)]
        $(#[$attribute])?
        async fn $test() {
            $crate::consensus::$module::$test(setup()).await;
        }
    };
}

/// Writers of distinct keys, and clients that record a history on a few shared keys.
struct Workload {
    load: Load,
    recording: Recording,
}

impl Workload {
    fn start(cluster: &Cluster) -> Self {
        let patient = ClientOptions {
            timeout: Duration::from_secs(30),
            attempt_timeout: Duration::from_millis(500),
            ..ClientOptions::default()
        };
        // This client leaves operations with an unknown outcome behind.
        let hasty = ClientOptions {
            timeout: Duration::from_millis(150),
            attempt_timeout: Duration::from_millis(100),
            ..patient
        };
        // One client begins at each member, so a member that is cut off is still asked.
        let at_member = |first| {
            let mut endpoints = cluster.endpoints();
            endpoints.rotate_left(first);
            Client::new(endpoints, patient).expect("the members have valid addresses")
        };
        let clients = (0..cluster.ids().len())
            .map(at_member)
            .chain([cluster.client(hasty)]);
        Workload {
            load: Load::start(&cluster.retrying_client(), "load", 4),
            recording: Recording::start(clients.collect(), 5),
        }
    }

    /// Waits for `count` further acknowledged writes, and for half as many further recorded operations. [`chance::scale`]
    /// multiplies both.
    async fn more(&self, count: usize) {
        let count = count * chance::scale();
        tokio::join!(self.load.more(count), self.recording.more(count / 2));
    }

    /// Stops the clients, and checks the history and the acknowledged writes.
    async fn verify(self, cluster: &Cluster) {
        let (acknowledged, history) = tokio::join!(self.load.stop(), self.recording.stop());
        check(&history).unwrap_or_else(|refused| panic!("{refused}"));
        all_there(&cluster.retrying_client(), &acknowledged).await;
    }
}
