//! A simulated cluster in which one member at a time is killed, paused or partitioned, loses power, or has its clocks jump.
//!
//! A test injects a fault, waits until its clients have made progress, and heals it.

use crate::cluster::{Cluster, Setup};
use rand::Rng;
use rand::rngs::StdRng;
use rustix::process::Signal;
use std::time::Duration;

/// A fault of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// [`Cluster::kill`].
    Kill,
    /// [`Cluster::lose_power`].
    PowerFailure,
    /// SIGSTOP.
    Pause,
    /// The member reaches clients but no other member.
    Partition,
    /// All clocks of the member jump an hour ahead, the monotonic one too: a leader then expires every lease early.
    ClockJump,
}

/// All faults.
pub const FAULTS: [Fault; 5] = [
    Fault::Kill,
    Fault::PowerFailure,
    Fault::Pause,
    Fault::Partition,
    Fault::ClockJump,
];

/// Three running members, and the means to inject faults.
pub struct Nemesis {
    /// The members.
    pub cluster: Cluster,
    injected: usize,
}

impl Nemesis {
    /// Starts the members.
    pub fn start() -> Self {
        Self::start_with(Setup::default())
    }

    /// Starts the members with `setup`.
    pub fn start_with(setup: Setup) -> Self {
        Nemesis {
            cluster: Cluster::start(setup),
            injected: 0,
        }
    }

    /// Runs `progress` during the next fault. At first each of [`FAULTS`] hits the leader; later faults and members are random.
    pub async fn during_fault(&mut self, dice: &mut StdRng, progress: impl Future<Output = ()>) {
        let leader = self.cluster.leader().await.id;
        let (fault, id) = match FAULTS.get(self.injected) {
            Some(fault) => (*fault, leader),
            None => (
                FAULTS[dice.random_range(0..FAULTS.len())],
                if dice.random() {
                    leader
                } else {
                    dice.random_range(1..=3)
                },
            ),
        };
        self.injected += 1;
        eprintln!("{fault:?} of member {id}; the leader is {leader}");
        self.during(fault, id, progress).await;
    }

    /// Runs `progress` while member `id` has `fault`, and then waits until the member has caught up.
    pub async fn during(&mut self, fault: Fault, id: u32, progress: impl Future<Output = ()>) {
        self.set(fault, id, true);
        progress.await;
        self.set(fault, id, false);
        self.cluster
            .caught_up(id, self.cluster.applied().await)
            .await;
    }

    fn set(&mut self, fault: Fault, id: u32, active: bool) {
        let cluster = &mut self.cluster;
        match (fault, active) {
            (Fault::Kill, true) => cluster.kill(id),
            (Fault::PowerFailure, true) => cluster.lose_power(id),
            (Fault::Kill | Fault::PowerFailure, false) => cluster.start_member(id),
            (Fault::Pause, true) => cluster.signal(id, Signal::STOP),
            (Fault::Pause, false) => cluster.signal(id, Signal::CONT),
            (Fault::Partition, _) => cluster.partition(id, active),
            (Fault::ClockJump, true) => cluster.host(id).advance_clocks(Duration::from_secs(3600)),
            (Fault::ClockJump, false) => {}
        }
    }
}
