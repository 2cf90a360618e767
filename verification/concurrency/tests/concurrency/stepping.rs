//! The task that steps a machine, the thread that syncs its records, and who stops it: the driver's
//! [`Syncs`] and [`Signals`] around the [`Host`] that decides what may leave.
#![cfg(loom)]

use loom::future::block_on;
use loom::sync::Arc;
use loom::sync::atomic::{AtomicU64, Ordering};
use loom::sync::mpsc::{Receiver, Sender, channel};
use loom::thread::{self, JoinHandle};
use quorate_concurrency::explore_up_to;
use quorate_handoff::{Bell, InFlight, Signals, Syncs};
use quorate_machine::{Effects, Environment, Event, Host, Machine, NodeId, Ticks};

/// A machine whose every step persists a record and promises its number.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Counting(u64);

impl Machine for Counting {
    type Config = ();
    type Command = ();
    type Message = ();
    type Timer = ();
    type Record = u64;
    type Durable = u64;
    type Output = u64;

    fn apply(last: &mut u64, record: &u64) {
        *last = *record;
    }

    fn start(_: &(), last: &u64, _: &mut Effects<Self>) -> Self {
        Counting(*last)
    }

    fn step(&mut self, _: &(), _: Event<Self>, fx: &mut Effects<Self>) {
        self.0 += 1;
        fx.persist(self.0);
        fx.output(self.0);
    }

    fn backed(_: NodeId, _: &(), _: &u64) -> bool {
        true
    }
}

/// What has reached the disk. It orders nothing: that the stepping task sees it is what is checked.
type Disk = Arc<AtomicU64>;

/// The stepping task, as the driver has it.
struct Stepping {
    host: Host<Counting>,
    env: NodeEnvironment,
}

/// The machine's environment.
struct NodeEnvironment {
    syncs: Syncs,
    log: Sender<(u64, InFlight)>,
    disk: Disk,
    left: Vec<u64>,
}

impl Environment<Counting> for NodeEnvironment {
    fn arm(&mut self, (): (), _: Ticks) {}

    fn disarm(&mut self, (): ()) {}

    fn write(&mut self, records: impl ExactSizeIterator<Item = u64>) {
        for record in records {
            if let Some(in_flight) = self.syncs.append(1, 100) {
                // A log that has ended drops it.
                let _ended = self.log.send((record, in_flight));
            }
        }
    }

    fn send(&mut self, _: NodeId, (): ()) {}

    fn output(&mut self, number: u64) {
        let durable = self.disk.load(Ordering::Relaxed);
        assert!(number <= durable, "{number} leaves, {durable} is durable");
        self.left.push(number);
    }
}

impl Stepping {
    /// With a log in which `batches` wait: the thread that syncs has yet to begin.
    fn new(signals: &Arc<Signals>, batches: u64) -> (Stepping, Receiver<(u64, InFlight)>) {
        let (log, jobs) = channel();
        let mut env = NodeEnvironment {
            syncs: Syncs::new(signals.clone()),
            log,
            disk: Disk::default(),
            left: Vec::new(),
        };
        let host = Host::start(NodeId(1), &(), &0, &mut env);
        let mut stepping = Stepping { host, env };
        for _ in 0..batches {
            stepping.turn();
        }
        (stepping, jobs)
    }

    /// Steps once, and gives the record to the log.
    fn turn(&mut self) {
        let (event, mut fx) = (Event::Command(()), Effects::new());
        self.host.step(&(), event, &mut fx, &mut self.env);
    }

    fn synced(&mut self, records: u64) {
        self.host.synced(records, &mut self.env);
    }

    fn finish(&mut self) {
        while let Some(records) = block_on(self.env.syncs.finish()) {
            self.synced(records);
        }
    }
}

/// Syncs `rounds` batches, and drops what is left.
fn sync_thread(jobs: Receiver<(u64, InFlight)>, disk: Disk, rounds: usize) -> JoinHandle<()> {
    thread::spawn(move || {
        for _ in 0..rounds {
            let (record, in_flight) = jobs.recv().expect("a batch");
            disk.store(record, Ordering::Relaxed);
            in_flight.durable();
        }
    })
}

#[test]
fn promises_leave_when_the_disk_has_what_they_promise() {
    explore_up_to(3, || {
        let signals = Arc::new(Signals::default());
        let (mut stepping, jobs) = Stepping::new(&signals, 2);
        let syncing = sync_thread(jobs, stepping.env.disk.clone(), 3);
        // A turn that nobody has called for looks too.
        let records = stepping.env.syncs.collect();
        stepping.synced(records);
        stepping.turn();
        while stepping.env.left.len() < 3 {
            block_on(signals.told());
            let records = stepping.env.syncs.collect();
            stepping.synced(records);
        }
        assert_eq!(stepping.env.left, [1, 2, 3]);
        assert_eq!(stepping.env.syncs.bytes_in_flight(), 0);
        syncing.join().expect("no panic");
    });
}

#[test]
fn a_task_without_room_is_told_when_there_is_some() {
    explore_up_to(3, || {
        let signals = Arc::new(Signals::default());
        let (mut stepping, jobs) = Stepping::new(&signals, 2);
        let syncing = sync_thread(jobs, stepping.env.disk.clone(), 2);
        while stepping.env.syncs.bytes_in_flight() > 0 {
            block_on(signals.told());
        }
        stepping.finish();
        assert_eq!(stepping.env.left, [1, 2]);
        syncing.join().expect("no panic");
    });
}

#[test]
fn a_stop_waits_for_every_sync_in_flight() {
    explore_up_to(2, || {
        let signals = Arc::new(Signals::default());
        let (mut stepping, jobs) = Stepping::new(&signals, 2);
        let syncing = sync_thread(jobs, stepping.env.disk.clone(), 2);
        let other = signals.clone();
        let stopper = thread::spawn(move || other.stop());
        while !signals.is_stopping() {
            let records = stepping.env.syncs.collect();
            stepping.synced(records);
            block_on(signals.told());
        }
        stepping.finish();
        assert_eq!(stepping.env.left, [1, 2]);
        assert!(!signals.has_failed());
        stopper.join().expect("no panic");
        syncing.join().expect("no panic");
    });
}

#[test]
fn nothing_that_a_log_gave_up_ever_leaves() {
    explore_up_to(3, || {
        let signals = Arc::new(Signals::default());
        let (mut stepping, jobs) = Stepping::new(&signals, 2);
        // The first is synced; the second is given up.
        let syncing = sync_thread(jobs, stepping.env.disk.clone(), 1);
        while !signals.is_stopping() {
            let records = stepping.env.syncs.collect();
            stepping.synced(records);
            block_on(signals.told());
        }
        assert!(signals.has_failed(), "nobody else has stopped it");
        stepping.turn();
        stepping.finish();
        syncing.join().expect("no panic");
        assert_eq!(stepping.env.left, [1]);
    });
}

#[test]
fn a_stop_ends_although_the_log_gives_up() {
    explore_up_to(3, || {
        let signals = Arc::new(Signals::default());
        let (mut stepping, jobs) = Stepping::new(&signals, 1);
        signals.stop();
        let syncing = sync_thread(jobs, stepping.env.disk.clone(), 0);
        stepping.finish();
        assert!(stepping.env.left.is_empty());
        syncing.join().expect("no panic");
    });
}

/// Two batches of two logs' threads would break the log's contract; but a log that gives a batch up and
/// then goes on must not have the second counted for the first.
#[test]
fn a_log_that_goes_on_after_a_failure_is_not_believed() {
    explore_up_to(3, || {
        let signals = Arc::new(Signals::default());
        let (mut stepping, jobs) = Stepping::new(&signals, 2);
        let syncing = thread::spawn(move || {
            let (_, first) = jobs.recv().expect("a batch");
            let (_, second) = jobs.recv().expect("a batch");
            drop(first);
            second.durable();
        });
        stepping.finish();
        assert!(stepping.env.left.is_empty());
        syncing.join().expect("no panic");
    });
}

#[test]
fn a_bell_is_heard_after_the_last_ring_however_many_ring() {
    explore_up_to(3, || {
        let bell = Arc::new(Bell::default());
        let rung = Arc::new(AtomicU64::new(0));
        let ringers = [1, 2].map(|ringer| {
            let (bell, rung) = (bell.clone(), rung.clone());
            thread::spawn(move || {
                rung.fetch_add(ringer, Ordering::Relaxed);
                bell.ring();
            })
        });
        // A plain load may return an older value: that it does not is the bell's doing.
        while rung.load(Ordering::Relaxed) != 3 {
            block_on(bell.heard());
        }
        for ringer in ringers {
            ringer.join().expect("no panic");
        }
    });
}
