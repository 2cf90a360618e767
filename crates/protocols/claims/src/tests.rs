//! Claims, told step by step and drawn at random.

use super::*;
use proptest::prelude::*;

const A: LeaseId = LeaseId(1);
const B: LeaseId = LeaseId(2);
const C: LeaseId = LeaseId(3);

fn name() -> Bytes {
    Bytes::from_static(b"deploy")
}

/// A log, told entry by entry.
struct Told {
    claims: Claims,
    index: u64,
}

impl Told {
    /// Three leases: `A`, `B` and `C`.
    fn new() -> Self {
        let claims = Claims::default();
        let mut told = Told { claims, index: 0 };
        for lease in [A, B, C] {
            let opened = told.tell(Command::Open { ttl_ms: 1000 });
            assert_eq!(opened, Answer::Opened(lease));
        }
        told
    }

    fn apply(&mut self, command: &Command) -> Applied {
        self.index += 1;
        let applied = self.claims.apply(self.index, command);
        self.claims.check().unwrap();
        applied
    }

    fn tell(&mut self, command: Command) -> Answer {
        self.apply(&command).answer
    }

    fn claim(&mut self, lease: LeaseId, holders: u32) -> Answer {
        self.tell(claim(lease, 1, holders, true))
    }

    fn release(&mut self, lease: LeaseId) -> Answer {
        let id = ClaimId { lease, number: 1 };
        self.tell(Command::Release { id })
    }

    fn claim_status(&self, lease: LeaseId) -> ClaimStatus {
        self.claims.claim_status(ClaimId { lease, number: 1 })
    }

    fn arrive(&mut self, lease: LeaseId, after: u64) -> Answer {
        self.tell(Command::Arrive {
            lease,
            name: name(),
            parties: 2,
            after,
        })
    }

    fn leave(&mut self, lease: LeaseId, round: u64) -> Answer {
        let name = name();
        self.tell(Command::Leave { lease, name, round })
    }
}

fn claim(lease: LeaseId, number: u64, holders: u32, waits: bool) -> Command {
    Command::Claim {
        id: ClaimId { lease, number },
        name: name(),
        holders,
        value: Bytes::new(),
        waits,
    }
}

fn held(token: u64) -> Answer {
    Answer::Claim(ClaimStatus::Held { token })
}

fn waiting(ahead: u32) -> Answer {
    Answer::Claim(ClaimStatus::Waiting { ahead })
}

fn ended(round: u64, outcome: Outcome) -> Answer {
    Answer::Place(Place::Ended { round, outcome })
}

#[test]
fn a_lock_goes_from_one_to_the_next_and_its_token_grows() {
    let mut told = Told::new();
    assert_eq!(told.claim(A, ALONE), held(4));
    assert_eq!(told.claim(B, ALONE), waiting(0));
    assert_eq!(told.claim(C, ALONE), waiting(1));
    assert_eq!(
        told.claim(A, ALONE),
        held(4),
        "asked again, it is the same claim"
    );
    assert!(told.claims.is_held(&name(), 4));
    told.release(A);
    assert_eq!(told.claim_status(B), ClaimStatus::Held { token: 8 });
    assert!(!told.claims.is_held(&name(), 4));
    told.tell(Command::Close { lease: B });
    assert_eq!(told.claim_status(C), ClaimStatus::Held { token: 9 });
}

#[test]
fn readers_share_and_do_not_overtake_a_writer() {
    let mut told = Told::new();
    assert_eq!(told.claim(A, TOGETHER), held(4));
    assert_eq!(told.claim(B, ALONE), waiting(0));
    assert_eq!(told.claim(C, TOGETHER), waiting(1));
    told.release(A);
    assert_eq!(told.claim_status(B), ClaimStatus::Held { token: 7 });
    told.release(B);
    assert_eq!(told.claim_status(C), ClaimStatus::Held { token: 8 });
}

#[test]
fn a_claim_that_comes_late_takes_nothing_that_was_given_back() {
    let mut told = Told::new();
    told.tell(claim(A, 2, ALONE, true));
    for number in [2, 1] {
        let id = ClaimId { lease: A, number };
        told.tell(Command::Release { id });
        let late = told.tell(claim(A, number, ALONE, true));
        assert_eq!(late, Answer::Claim(ClaimStatus::None));
    }
    assert!(matches!(
        told.tell(claim(A, 3, ALONE, true)),
        Answer::Claim(ClaimStatus::Held { .. })
    ));
}

#[test]
fn a_session_may_hold_one_thing_for_long_and_take_any_number_of_others() {
    let mut told = Told::new();
    let other = |number, name: String| Command::Claim {
        id: ClaimId { lease: A, number },
        name: name.into(),
        holders: ALONE,
        value: Bytes::new(),
        waits: true,
    };
    told.tell(other(1, "office".to_owned()));
    for number in 2..CLAIMS_MAX as u64 + 9 {
        let held = told
            .claims
            .apply(number, &other(number, "small".to_owned()));
        assert!(
            matches!(held.answer, Answer::Claim(ClaimStatus::Held { .. })),
            "{number}"
        );
        let id = ClaimId { lease: A, number };
        told.claims.apply(number, &Command::Release { id });
        let name = Bytes::from(number.to_string());
        let came = Command::Arrive {
            lease: A,
            name,
            parties: 1,
            after: 0,
        };
        let came = told.claims.apply(number, &came).answer;
        assert_eq!(came, ended(number, Outcome::Open));
    }
}

#[test]
fn permits_are_as_many_as_were_named() {
    let mut told = Told::new();
    assert_eq!(told.claim(A, 2), held(4));
    assert_eq!(told.claim(B, 2), held(5));
    assert_eq!(told.claim(C, 2), waiting(0));
    told.release(B);
    assert_eq!(told.claim_status(C), ClaimStatus::Held { token: 7 });
}

#[test]
fn one_who_does_not_wait_leaves_nothing_behind() {
    let mut told = Told::new();
    told.claim(A, ALONE);
    let refused = told.tell(claim(B, 1, ALONE, false));
    assert_eq!(refused, Answer::Claim(ClaimStatus::None));
    told.release(A);
    assert_eq!(told.claims.queues.size(), 0);
}

#[test]
fn a_lease_that_ends_gets_nothing_that_it_has_waited_for() {
    let mut told = Told::new();
    told.claim(A, ALONE);
    told.tell(claim(A, 2, ALONE, true));
    told.claim(B, ALONE);
    let applied = told.apply(&Command::Close { lease: A });
    let id = ClaimId {
        lease: B,
        number: 1,
    };
    assert!(
        applied.notices.contains(&Notice::Granted(id)),
        "{applied:?}"
    );
    assert_eq!(told.claim_status(B), ClaimStatus::Held { token: 7 });
    assert_eq!(told.claim(A, ALONE), Answer::NoLease);
}

#[test]
fn only_the_present_leader_ends_leases() {
    let mut told = Told::new();
    told.tell(Command::Reign);
    told.tell(Command::Reign);
    told.tell(Command::Expire { lease: A, reign: 4 });
    assert!(told.claims.has(A));
    told.tell(Command::Expire { lease: A, reign: 5 });
    assert!(!told.claims.has(A));
}

#[test]
fn keys_end_with_the_lease_that_owns_them_now() {
    let mut told = Told::new();
    let keys: Vec<Bytes> = ["a", "b", "c"].map(Bytes::from).into();
    assert!(keys.iter().all(|key| told.claims.own(key, Some(A))));
    assert!(told.claims.own(&keys[0], Some(B)) && told.claims.own(&keys[1], None));
    assert!(!told.claims.own(&keys[2], Some(LeaseId(9))));
    let applied = told.apply(&Command::Close { lease: A });
    assert_eq!(applied.keys, &keys[2..]);
    assert_eq!(told.claims.owner(&keys[0]), Some(B));
}

#[test]
fn a_barrier_opens_once_all_have_come_and_again_in_the_next_round() {
    let mut told = Told::new();
    let missing = Place::Waiting {
        round: 4,
        missing: 1,
    };
    assert_eq!(told.arrive(A, 0), Answer::Place(missing));
    assert_eq!(told.arrive(A, 0), Answer::Place(missing), "asked again");
    assert_eq!(told.arrive(B, 0), ended(4, Outcome::Open));
    // The first one is quick: it is in the next round before the other has had its answer.
    assert_eq!(
        told.arrive(B, 4),
        Answer::Place(Place::Waiting {
            round: 7,
            missing: 1
        })
    );
    assert_eq!(told.arrive(A, 0), ended(4, Outcome::Open));
    assert_eq!(told.arrive(A, 4), ended(7, Outcome::Open));
    told.tell(Command::Close { lease: A });
    told.tell(Command::Close { lease: B });
    assert_eq!(told.claims.barriers.size(), 0);
}

#[test]
fn a_party_that_is_lost_or_gives_up_breaks_the_round_for_all() {
    let mut told = Told::new();
    told.arrive(A, 0);
    told.tell(Command::Close { lease: A });
    assert_eq!(
        told.arrive(B, 0),
        Answer::Place(Place::Waiting {
            round: 6,
            missing: 1
        })
    );
    let give_up = |round| Command::GiveUp {
        lease: B,
        name: name(),
        round,
    };
    assert_eq!(told.tell(give_up(6)), ended(6, Outcome::Broken));
    assert_eq!(
        told.arrive(C, 0),
        Answer::Place(Place::Waiting {
            round: 8,
            missing: 1
        })
    );
    let next = Place::Waiting {
        round: 8,
        missing: 1,
    };
    assert_eq!(told.arrive(C, 0), Answer::Place(next));
    assert_eq!(
        told.tell(give_up(6)),
        ended(6, Outcome::Broken),
        "a late request"
    );
    assert_eq!(told.arrive(B, 6), ended(8, Outcome::Open));
    assert_eq!(
        told.tell(give_up(8)),
        ended(8, Outcome::Open),
        "too late to give up"
    );
}

#[test]
fn all_leave_together_unless_one_is_lost_inside() {
    let mut told = Told::new();
    told.arrive(A, 0);
    told.arrive(B, 0);
    assert_eq!(
        told.leave(A, 4),
        Answer::Place(Place::Waiting {
            round: 4,
            missing: 1
        })
    );
    assert_eq!(told.leave(B, 4), ended(4, Outcome::Open));
    assert_eq!(told.leave(A, 4), ended(4, Outcome::Open));
    told.arrive(A, 4);
    told.arrive(B, 4);
    told.leave(A, 9);
    told.tell(Command::Close { lease: B });
    assert_eq!(told.leave(A, 9), ended(9, Outcome::Broken));
}

#[test]
fn an_earlier_holder_is_refused_elsewhere() {
    let (mut fence, lock) = (Fence::default(), name());
    assert_eq!(fence.admit(&lock, 4), Ok(()));
    assert_eq!(fence.admit(&lock, 4), Ok(()));
    assert_eq!(fence.admit(&lock, 8), Ok(()));
    let refused = fence.admit(&lock, 4).unwrap_err();
    assert_eq!(
        refused,
        Outdated {
            token: 4,
            highest: 8
        }
    );
    assert_eq!(fence.admit(&Bytes::from_static(b"other"), 4), Ok(()));
}

#[test]
fn a_leader_ends_what_it_has_not_heard_of() {
    let told = Told::new();
    let mut tracker = LeaseTracker::default();
    tracker.follow(100, &told.claims);
    assert!(tracker.renew(600, B));
    assert_eq!(tracker.take_due(1099), []);
    assert_eq!(tracker.take_due(1100), [A, C]);
    assert_eq!(tracker.take_due(1100), [], "named once");
    assert!(!tracker.renew(1101, A), "too late");
    tracker.put_back(A);
    assert_eq!(tracker.take_due(1600), [A, B]);
}

/// An iterator over one of the maps allocates, and a lookup does not.
fn assert_no_walk(read: impl FnOnce()) {
    assert_eq!(allocation_counter::measure(read).count_total, 0);
}

#[test]
fn a_token_is_checked_without_a_walk_over_the_holders() {
    let mut told = Told::new();
    told.claim(A, ALONE);
    told.claim(B, TOGETHER);
    told.claim(C, TOGETHER);
    told.release(A);
    told.release(B);
    let is_held = |token| told.claims.is_held(&name(), token);
    assert_no_walk(|| assert!(is_held(7) && !is_held(4), "both readers got token 7"));
    told.tell(claim(A, 2, TOGETHER, true));
    told.release(C);
    assert!(!told.claims.is_held(&name(), 7) && told.claims.is_held(&name(), 9));
}

#[test]
fn the_parties_inside_a_round_are_counted_without_a_walk() {
    let mut told = Told::new();
    told.arrive(A, 0);
    told.arrive(B, 0);
    told.leave(A, 4);
    told.leave(A, 4);
    let waiting = Place::Waiting {
        round: 4,
        missing: 1,
    };
    assert_no_walk(|| assert_eq!(told.claims.place(A, &name(), true), waiting));
}

fn commands() -> impl Strategy<Value = Command> {
    let lease = || (1..6_u64).prop_map(LeaseId);
    let id = move || (lease(), 1..3_u64).prop_map(|(lease, number)| ClaimId { lease, number });
    let names = || {
        prop_oneof![
            Just(Bytes::from_static(b"a")),
            Just(Bytes::from_static(b"b"))
        ]
    };
    let holders = prop_oneof![Just(ALONE), Just(2), Just(TOGETHER)];
    prop_oneof![
        1 => Just(Command::Open { ttl_ms: 1000 }),
        1 => lease().prop_map(|lease| Command::Close { lease }),
        4 => (id(), names(), holders, any::<bool>()).prop_map(|(id, name, holders, waits)| {
            let value = Bytes::new();
            Command::Claim { id, name, holders, value, waits }
        }),
        2 => id().prop_map(|id| Command::Release { id }),
        4 => (lease(), names(), 1..4_u32, 0..30_u64)
            .prop_map(|(lease, name, parties, after)| Command::Arrive { lease, name, parties, after }),
        2 => (lease(), names(), 0..30_u64)
            .prop_map(|(lease, name, round)| Command::Leave { lease, name, round }),
        1 => (lease(), names(), 0..30_u64)
            .prop_map(|(lease, name, round)| Command::GiveUp { lease, name, round }),
    ]
}

proptest! {
    #[test]
    fn the_parts_of_the_state_agree(commands in proptest::collection::vec(commands(), 0..60)) {
        let mut told = Told::new();
        for command in &commands {
            told.apply(command);
            prop_assert_eq!(told.claims.check(), Ok(()));
        }
        let mut restored = Claims::default();
        prop_assert!(told.claims.parts().all(|part| restored.restore(part)));
        prop_assert_eq!(&restored, &told.claims);
        for lease in 0..70 {
            told.tell(Command::Close { lease: LeaseId(lease) });
        }
        let left = told.claims;
        prop_assert!(left.queues.is_empty() && left.barriers.is_empty() && left.leases.is_empty());
    }
}
