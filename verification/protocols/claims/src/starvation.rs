//! Clients that acquire and release a lock for ever. Only here can a client starve: in a finite run every queue drains.

use crate::system::NAME;
use bytes::Bytes;
use quorate_claims::{ALONE, ClaimId, ClaimStatus, Claims, Command, LeaseId, TOGETHER};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Scenario, State};
use std::hash::{Hash, Hasher};

const CLIENTS: usize = 4;

/// The service together with its clients.
#[derive(Clone, Debug, Default)]
pub struct Contention {
    claims: Claims,
    index: u64,
    numbers: [u64; CLIENTS],
}

/// A client claims the lock, or releases it if it holds it. Fairness is per variant, so each client has its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Turn {
    /// The first client.
    First,
    /// The second client.
    Second,
    /// The third client.
    Third,
    /// The fourth client.
    Fourth,
}

impl Contention {
    fn id(&self, client: usize) -> ClaimId {
        ClaimId {
            lease: LeaseId(client as u64 + 1),
            number: self.numbers[client],
        }
    }

    /// The identity of a state. Indexes and claim numbers grow for ever, but only their order affects later grants.
    fn statuses(&self) -> [ClaimStatus; CLIENTS] {
        std::array::from_fn(|client| match self.claims.claim_status(self.id(client)) {
            ClaimStatus::Held { .. } => ClaimStatus::Held { token: 0 },
            other => other,
        })
    }

    fn log(&mut self, command: &Command) {
        self.index += 1;
        self.claims.apply(self.index, command);
    }
}

impl PartialEq for Contention {
    fn eq(&self, other: &Self) -> bool {
        self.statuses() == other.statuses()
    }
}

impl Eq for Contention {}

impl Hash for Contention {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.statuses().hash(hasher);
    }
}

impl Machine for Contention {
    /// The limit of holders that each client asks for.
    type Config = [u32; CLIENTS];
    type Command = ();
    type Message = ();
    type Timer = Turn;
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start(_: &Self::Config, (): &(), fx: &mut Effects<Self>) -> Self {
        let mut contention = Contention::default();
        for turn in [Turn::First, Turn::Second, Turn::Third, Turn::Fourth] {
            contention.log(&Command::Open { ttl_ms: 1000 });
            fx.arm(turn, 1..=1);
        }
        contention
    }

    fn step(&mut self, limits: &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        let Event::Timeout(turn) = event else {
            return;
        };
        let client = turn as usize;
        match self.statuses()[client] {
            ClaimStatus::None => {
                self.numbers[client] += 1;
                self.log(&Command::Claim {
                    id: self.id(client),
                    name: NAME.clone(),
                    holders: limits[client],
                    value: Bytes::new(),
                    waits: true,
                });
            }
            ClaimStatus::Held { .. } => self.log(&Command::Release {
                id: self.id(client),
            }),
            ClaimStatus::Waiting { .. } => {}
        }
        fx.arm(turn, 1..=1);
    }

    fn backed(_: NodeId, (): &(), (): &()) -> bool {
        true
    }
}

/// The configurations. Clients with the same limit are symmetric, so each configuration follows only its first client.
pub fn all() -> Vec<Scenario<Contention>> {
    let scenario = |(name, limits): (&str, [u32; CLIENTS])| {
        Scenario::new(name, 1, |_, _| limits)
            .bounds(Bounds {
                crashes: 0,
                duplications: 0,
                ..Bounds::default()
            })
            .always_eventually(
                "no client starves",
                |state: &State<Scenario<Contention>>| {
                    state
                        .machines()
                        .all(|all| matches!(all.statuses()[0], ClaimStatus::Held { .. }))
                },
            )
    };
    let all = [
        ("an exclusive lock, for ever", [ALONE; CLIENTS]),
        (
            "a writer among readers, for ever",
            [ALONE, TOGETHER, TOGETHER, TOGETHER],
        ),
        (
            "a reader among writers, for ever",
            [TOGETHER, TOGETHER, ALONE, ALONE],
        ),
        ("a semaphore, for ever", [2; CLIENTS]),
    ];
    all.map(scenario).into()
}
