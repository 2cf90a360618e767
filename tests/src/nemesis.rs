//! A cluster in which one member at a time is killed, paused or partitioned, or has its clocks jump.
//!
//! A test injects a fault, waits until its clients have made progress, and heals it. So no verdict depends on the speed of the machine.

use crate::cluster::{Cluster, Setup};
use crate::namespaces::Namespaces;
use quorate_skip::skip;
use rand::Rng;
use rand::rngs::StdRng;
use rustix::process::Signal;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// A fault of one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// SIGKILL.
    Kill,
    /// SIGSTOP.
    Pause,
    /// The member reaches clients but no other member. Without network namespaces it is a pause, which is reported as a skip.
    Partition,
    /// All clocks of the member jump an hour ahead, the monotonic one too: a leader then expires every lease early.
    ClockJump,
}

/// All faults.
pub const FAULTS: [Fault; 4] = [
    Fault::Kill,
    Fault::Pause,
    Fault::Partition,
    Fault::ClockJump,
];

/// The time for which libfaketime caches the offset. Without the cache it opens a file for each reading of the clock.
pub const JUMP_DELAY: Duration = Duration::from_secs(2);

/// The clock of a process under libfaketime.
pub struct Clock {
    library: PathBuf,
    file: PathBuf,
    offset_seconds: i64,
}

impl Clock {
    /// A clock whose offset is in `file`. If libfaketime is not installed, reports a skip and returns `None`.
    pub fn new(file: &Path) -> Option<Self> {
        Clock::new_or_skip(file, "clock jumps")
    }

    /// Like [`Clock::new`], for a test that injects another fault instead, which `skipped` must name.
    pub fn new_or_skip(file: &Path, skipped: &str) -> Option<Self> {
        let folders = fs::read_dir("/usr/lib").into_iter().flatten().flatten();
        let mut libraries = folders.map(|folder| folder.path().join("faketime/libfaketimeMT.so.1"));
        let Some(library) = libraries.find(|library| library.exists()) else {
            skip(skipped, "libfaketime is not installed");
            return None;
        };
        let mut clock = Clock {
            library,
            file: file.to_owned(),
            offset_seconds: 0,
        };
        clock.jump(0);
        Some(clock)
    }

    /// The environment of a process with this wall clock. If its `monotonic` clock follows, all jumps must be forward.
    pub fn variables(&self, monotonic: bool) -> [(&'static str, String); 4] {
        [
            ("LD_PRELOAD", self.library.display().to_string()),
            ("FAKETIME_TIMESTAMP_FILE", self.file.display().to_string()),
            ("FAKETIME_CACHE_DURATION", "1".to_owned()),
            (
                "FAKETIME_DONT_FAKE_MONOTONIC",
                u8::from(!monotonic).to_string(),
            ),
        ]
    }

    /// Moves the clock. The process sees the jump within [`JUMP_DELAY`].
    pub fn jump(&mut self, hours: i64) {
        self.shift(hours * 3600);
    }

    /// Like [`Clock::jump`], by seconds.
    pub fn shift(&mut self, seconds: i64) {
        self.offset_seconds += seconds;
        let next = self.file.with_extension("next");
        let written = fs::write(&next, format!("{:+}\n", self.offset_seconds));
        written
            .and_then(|()| fs::rename(next, &self.file))
            .expect("the offset can be written");
    }
}

/// Three running members, and the means to inject faults.
pub struct Nemesis {
    /// The members.
    pub cluster: Cluster,
    /// Empty without libfaketime.
    clocks: Vec<Clock>,
    injected: usize,
}

impl Nemesis {
    /// Starts the members.
    pub fn start() -> Self {
        Self::start_with(Setup::default())
    }

    /// Starts the members with `setup`.
    pub fn start_with(setup: Setup) -> Self {
        let mut cluster = match Namespaces::create("partitions (members are paused instead)") {
            Some(network) => Cluster::create_in(setup, network),
            None => Cluster::create(setup),
        };
        let clock = |id: u32| Clock::new(&cluster.dir().join(format!("clock{id}")));
        let clocks: Vec<Clock> = cluster.ids().into_iter().map_while(clock).collect();
        for id in cluster.ids() {
            if let Some(clock) = clocks.get(id as usize - 1) {
                for (name, value) in clock.variables(true) {
                    cluster.set_variable(id, name, value);
                }
            }
            cluster.start_member(id);
        }
        Nemesis {
            cluster,
            clocks,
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
        if fault == Fault::ClockJump {
            tokio::time::sleep(JUMP_DELAY).await;
        }
        progress.await;
        self.set(fault, id, false);
        self.cluster
            .caught_up(id, self.cluster.applied().await)
            .await;
    }

    fn set(&mut self, fault: Fault, id: u32, active: bool) {
        match (fault, self.cluster.network()) {
            (Fault::Kill, _) if active => self.cluster.kill(id),
            (Fault::Kill, _) => self.cluster.start_member(id),
            (Fault::Partition, Some(network)) => {
                for other in self.cluster.others(id) {
                    network.deafen(id, other, active);
                    network.deafen(other, id, active);
                }
            }
            (Fault::Pause | Fault::Partition, _) => self
                .cluster
                .signal(id, if active { Signal::STOP } else { Signal::CONT }),
            (Fault::ClockJump, _) => {
                if let Some(clock) = self.clocks.get_mut(id as usize - 1) {
                    clock.jump(active.into());
                }
            }
        }
    }
}
