//! Compares the tracker with a walk over all leases, and counts its work.

use super::*;
use crate::Command;
use proptest::prelude::*;
use std::cell::Cell;
use std::cmp::Ordering;

thread_local! {
    /// The comparisons of lease ids, which every lookup makes.
    static COMPARISONS: Cell<usize> = const { Cell::new(0) };
}

impl Ord for LeaseId {
    fn cmp(&self, other: &Self) -> Ordering {
        COMPARISONS.set(COMPARISONS.get() + 1);
        self.0.cmp(&other.0)
    }
}

impl PartialOrd for LeaseId {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The time at which a lease of 6 s that nobody renews is due, and the checkpoints until then.
fn expiry_with_terms_of(term_ms: u64) -> (u64, usize) {
    let mut claims = Claims::default();
    claims.apply(1, &Command::Open { ttl_ms: 6000 });
    let (mut tracker, mut checkpoints) = (LeaseTracker::default(), 0);
    for now_ms in (0..60_000).step_by(100) {
        let index = now_ms + 2;
        if now_ms % term_ms == 0 {
            claims.apply(index, &Command::Reign);
            tracker = LeaseTracker::of_epoch(index);
        }
        tracker.follow(now_ms, &claims);
        if !tracker.take_due(now_ms).is_empty() {
            return (now_ms, checkpoints);
        }
        if let Some(checkpoint) = tracker.checkpoint(now_ms, &claims) {
            claims.apply_extension(index + 1, &checkpoint);
            checkpoints += 1;
        }
    }
    panic!("the lease does not expire");
}

#[test]
fn a_lease_expires_neither_early_nor_much_later_when_leaders_change() {
    for term_ms in [700, 1000, 2000, 4000, 5900, 60_000] {
        let (due_ms, checkpoints) = expiry_with_terms_of(term_ms);
        assert!((6000..=12_000).contains(&due_ms), "{term_ms}: {due_ms}");
        assert!(checkpoints <= 12, "{term_ms}: {checkpoints}");
    }
}

/// A leader that looks every 100 ms, and whose commands take effect at once.
#[derive(Default)]
struct Leader {
    claims: Claims,
    tracker: LeaseTracker,
    index: u64,
    now_ms: u64,
}

impl Leader {
    fn with_leases(count: u64) -> Self {
        let mut leader = Leader::default();
        for _ in 0..count {
            leader.open(3_600_000);
        }
        for _ in 0..20 {
            leader.look();
        }
        leader
    }

    fn apply(&mut self, command: Command) {
        self.index += 1;
        self.claims.apply(self.index, &command);
    }

    fn open(&mut self, ttl_ms: u64) -> LeaseId {
        self.apply(Command::Open { ttl_ms });
        LeaseId(self.index)
    }

    fn look(&mut self) {
        self.now_ms += 100;
        self.tracker.follow(self.now_ms, &self.claims);
        for lease in self.tracker.take_due(self.now_ms) {
            self.apply(Command::Close { lease });
        }
        if let Some(checkpoint) = self.tracker.checkpoint(self.now_ms, &self.claims) {
            self.claims.apply_extension(self.index, &checkpoint);
        }
    }
}

#[test]
fn work_does_not_grow_with_idle_leases() {
    for opens in [0, 1] {
        let comparisons = |idle| {
            let mut leader = Leader::with_leases(idle);
            COMPARISONS.set(0);
            for _ in 0..50 {
                for _ in 0..opens {
                    leader.open(1000);
                }
                leader.look();
            }
            COMPARISONS.get()
        };
        // A lookup is logarithmic.
        let (few, many) = (comparisons(50), comparisons(5000));
        assert!(many <= 3 * few, "{opens} opens: {few}, {many}");
    }
}

#[test]
fn closed_leases_do_not_accumulate() {
    let mut leader = Leader::with_leases(100);
    for _ in 0..2000 {
        let lease = leader.open(u64::MAX);
        leader.look();
        leader.apply(Command::Close { lease });
        let tracker = &leader.tracker;
        let unrenewed = tracker.logged.len() + tracker.unlogged.len();
        let sizes = [tracker.leases.len(), tracker.due.len(), unrenewed];
        assert!(sizes.iter().all(|size| *size <= 150), "{sizes:?}");
    }
}

#[derive(Clone, Debug)]
enum Step {
    Open(u64),
    /// The number selects one of the leases that were ever opened.
    Close(usize),
    Renew(usize),
    /// The state is saved and loaded, so that it shares nothing with the followed one.
    Snapshot,
    Elect,
    /// The leader looks after this time. Its expiries and its checkpoint may be lost.
    Look {
        after_ms: u64,
        is_lost: bool,
    },
}

fn steps() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (1000..4000_u64).prop_map(Step::Open),
        3 => any::<usize>().prop_map(Step::Close),
        3 => any::<usize>().prop_map(Step::Renew),
        1 => Just(Step::Snapshot),
        1 => Just(Step::Elect),
        6 => (0..900_u64, any::<bool>())
            .prop_map(|(after_ms, is_lost)| Step::Look { after_ms, is_lost }),
    ]
}

/// What a walk over all leases at each look knows about one of them.
#[derive(Clone, Copy)]
struct Expected {
    ttl_ms: u64,
    until_ms: u64,
    is_renewed: bool,
    is_ending: bool,
}

impl Leader {
    fn check_look(&mut self, expected: &mut BTreeMap<LeaseId, Expected>, is_lost: bool) {
        let (now_ms, claims) = (self.now_ms, self.claims.clone());
        self.tracker.follow(now_ms, &claims);
        let clock_ms = self.tracker.on_log_clock(now_ms);
        expected.retain(|id, _| claims.has(*id));
        let (mut due, mut unrecorded, mut any_recorded) = (Vec::new(), Vec::new(), false);
        for (&id, lease) in &claims.leases {
            let left_ms = lease.deadline_ms.map(|at| at.saturating_sub(clock_ms));
            let it = expected.entry(id).or_insert(Expected {
                ttl_ms: lease.ttl_ms,
                until_ms: now_ms + left_ms.unwrap_or(lease.ttl_ms),
                is_renewed: false,
                is_ending: false,
            });
            if it.until_ms <= now_ms {
                it.is_ending = true;
                due.push(id);
            }
            let is_old = now_ms + it.ttl_ms >= it.until_ms + CHECKPOINT_MIN_MS;
            any_recorded |= !it.is_renewed && left_ms.is_some();
            if !it.is_renewed && left_ms.is_none() && is_old {
                unrecorded.push((id, self.tracker.on_log_clock(it.until_ms)));
            }
        }
        let mut taken = self.tracker.take_due(now_ms);
        taken.sort();
        assert_eq!(taken, due);

        let waited_ms = now_ms - self.tracker.checkpoint_ms;
        let pause_ms = (self.tracker.checkpoint_ms - self.tracker.recorded_ms) / 2;
        let is_due = waited_ms >= CHECKPOINT_MIN_MS
            && (!unrecorded.is_empty() || (any_recorded && waited_ms >= pause_ms));
        let checkpoint = is_due.then_some(Extension::Checkpoint {
            epoch: claims.leader_epoch,
            clock_ms,
            deadlines: unrecorded,
        });
        assert_eq!(self.tracker.checkpoint(now_ms, &claims), checkpoint);
        if let Some(checkpoint) = checkpoint.filter(|_| !is_lost) {
            self.claims.apply_extension(self.index, &checkpoint);
        }
        for lease in due {
            match is_lost {
                true => self.tracker.put_back(lease),
                false => self.apply(Command::Close { lease }),
            }
        }
    }

    fn check_renewal(&mut self, expected: &mut BTreeMap<LeaseId, Expected>, lease: LeaseId) {
        let expected = expected.get_mut(&lease).filter(|it| !it.is_ending);
        assert_eq!(self.tracker.renew(self.now_ms, lease), expected.is_some());
        if let Some(it) = expected {
            (it.until_ms, it.is_renewed) = (self.now_ms + it.ttl_ms, true);
            if let Some(renewal) = self.tracker.renewal(lease, &self.claims) {
                self.claims.apply_extension(self.index, &renewal);
            }
        }
    }
}

proptest! {
    #[test]
    fn the_tracker_agrees_with_a_full_walk_across_gaps_and_snapshots(
        steps in proptest::collection::vec(steps(), 0..120),
    ) {
        let (mut leader, mut expected) = (Leader::default(), BTreeMap::new());
        let mut opened = vec![leader.open(1000)];
        for step in steps {
            match step {
                Step::Open(ttl_ms) => opened.push(leader.open(ttl_ms)),
                Step::Close(at) => leader.apply(Command::Close { lease: opened[at % opened.len()] }),
                Step::Renew(at) => leader.check_renewal(&mut expected, opened[at % opened.len()]),
                Step::Snapshot => {
                    let saved = std::mem::take(&mut leader.claims);
                    assert!(saved.parts().all(|it| leader.claims.restore(it)));
                    assert!(saved.extension_parts().all(|it| leader.claims.restore_extension(it)));
                }
                Step::Elect => {
                    leader.apply(Command::Reign);
                    leader.tracker = LeaseTracker::of_epoch(leader.index);
                    expected.clear();
                }
                Step::Look { after_ms, is_lost } => {
                    leader.now_ms += after_ms;
                    leader.check_look(&mut expected, is_lost);
                }
            }
        }
    }
}
