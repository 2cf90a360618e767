//! A barrier whose parties confirm that they are alive, and may be killed at any moment.
//!
//! Four clients come to a barrier of three, so one of them can be a restarted party. A client may confirm at any time while
//! it lives, also too early.

use bytes::Bytes;
use quorate_claims::{Claims, Command, Extension, LeaseId, Outcome, Place};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Scenario};
use std::collections::BTreeSet;

/// The name of the configuration.
pub const NAME: &str = "a barrier whose party is killed";

static BARRIER: Bytes = Bytes::from_static(b"it");
const PARTIES: u32 = 3;
const CLIENTS: u64 = 4;

/// A step of a client, or the end of its lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The next client arrives.
    Arrive,
    /// A waiting party confirms.
    Confirm(LeaseId),
    /// A party is killed.
    Kill(LeaseId),
    /// The lease of a killed party expires.
    Expire(LeaseId),
}

/// The log and the clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Attendance {
    claims: Claims,
    arrived: u64,
    killed: BTreeSet<LeaseId>,
    /// Whether a party of the first round was dead when its last one arrived.
    counted_dead: bool,
}

fn leases() -> impl Iterator<Item = LeaseId> {
    (1..=CLIENTS).map(LeaseId)
}

impl Attendance {
    fn place(&self, lease: LeaseId) -> Place {
        self.claims.place(lease, &BARRIER, false)
    }

    fn first_round_is(&self, expected: Outcome) -> bool {
        leases().any(|lease| {
            matches!(self.place(lease), Place::Ended { round: 1, outcome } if outcome == expected)
        })
    }

    fn arrive(&mut self) {
        self.arrived += 1;
        self.counted_dead |= self.arrived == u64::from(PARTIES) && !self.killed.is_empty();
        let attend = Extension::Attend {
            lease: LeaseId(self.arrived),
            name: BARRIER.clone(),
            parties: PARTIES,
            after: 0,
        };
        // Only arrivals use their index, as the id of a new round.
        self.claims.apply_extension(self.arrived, &attend);
    }
}

impl Machine for Attendance {
    type Config = ();
    type Command = ();
    type Message = ();
    type Timer = Action;
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start((): &(), (): &(), fx: &mut Effects<Self>) -> Self {
        let mut all = Attendance::default();
        fx.arm(Action::Arrive, 1..=1);
        for lease in leases() {
            all.claims.apply(lease.0, &Command::Open { ttl_ms: 1000 });
            for action in [Action::Confirm, Action::Kill, Action::Expire] {
                fx.arm(action(lease), 1..=1);
            }
        }
        all
    }

    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        let Event::Timeout(action) = event else {
            return;
        };
        match action {
            Action::Arrive if self.arrived < CLIENTS => self.arrive(),
            Action::Confirm(lease) if !self.killed.contains(&lease) => {
                if let Place::Waiting { round, .. } = self.place(lease) {
                    let name = BARRIER.clone();
                    let confirm = Extension::Confirm { lease, name, round };
                    self.claims.apply_extension(0, &confirm);
                }
            }
            Action::Kill(lease) if lease.0 <= self.arrived => self.killed.extend([lease]),
            Action::Expire(lease) if self.killed.contains(&lease) => {
                self.claims.apply(0, &Command::Close { lease });
            }
            _ => {}
        }
        fx.arm(action, 1..=1);
    }

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

/// The configuration, for safety.
pub fn scenario() -> Scenario<Attendance> {
    Scenario::<Attendance>::new(NAME, 1, |_, _| ())
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .always(
            "a round opens only if all parties were alive at its last arrival",
            |state| {
                state
                    .machines()
                    .all(|all| !(all.counted_dead && all.first_round_is(Outcome::Open)))
            },
        )
        .always_because("the service's invariants hold", |state| {
            state.machines().try_for_each(|all| all.claims.check())
        })
        .sometimes("a round opens", |state| {
            state
                .machines()
                .any(|all| all.first_round_is(Outcome::Open))
        })
        .sometimes("a round that counted a dead party breaks", |state| {
            state
                .machines()
                .any(|all| all.counted_dead && all.first_round_is(Outcome::Broken))
        })
}
