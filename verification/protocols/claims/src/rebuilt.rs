//! A client that outlives its cluster, with the production [`Numbering`].
//!
//! The cluster is replaced at any moment by an empty or a restored one, whose log begins again. The first client does not
//! notice, and presents bare numbers without the cluster's id, as `quorate kv put --token` does. The model assumes that the
//! clock advances by at least a microsecond for each entry, and that it is set back only before a restore.

use bytes::Bytes;
use quorate_claims::{
    ALONE, Answer, ClaimId, ClaimStatus, Claims, Command, LeaseId, Numbering, first_token,
};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Bounds, Scenario};

/// The name of the configuration.
pub const NAME: &str = "a client that outlives its cluster";

static LOCK: Bytes = Bytes::from_static(b"it");
const START_US: u64 = 100;
/// The entries of other clients in each cluster.
const WRITES_MAX: u64 = 2;

/// A step of a client or of the operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// The current cluster's own client opens a lease, or acquires the lock.
    Acquire,
    /// Another client writes a key.
    Write,
    /// The operator saves a backup.
    Save,
    /// The operator replaces the cluster by an empty one.
    Rebuild,
    /// The operator restores the backup on machines whose clocks are behind.
    Restore,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Cluster {
    index: u64,
    writes: u64,
    numbering: Numbering,
    claims: Claims,
    /// The numbers that this cluster has given to its client.
    lease: Option<LeaseId>,
    token: Option<u64>,
}

/// The current cluster, and what is left of the one before it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Succession {
    clock_us: u64,
    cluster: Cluster,
    backup: Option<u64>,
    /// The lease and the token of the first cluster's client, once that cluster is gone.
    outlived: Option<(Option<LeaseId>, Option<u64>)>,
}

impl Succession {
    fn append(&mut self) -> u64 {
        self.clock_us += 1;
        self.cluster.index += 1;
        self.cluster.index
    }

    fn found(&mut self, restored: Option<u64>) {
        self.cluster = Cluster::default();
        let index = self.append();
        let floor = first_token(self.clock_us, restored);
        self.cluster.numbering.raise(index, floor);
    }

    fn replace(&mut self, restored: Option<u64>) {
        self.outlived = Some((self.cluster.lease, self.cluster.token));
        self.found(restored);
    }

    fn acquire(&mut self) {
        let command = match self.cluster.lease {
            None => Command::Open { ttl_ms: 1000 },
            Some(lease) => Command::Claim {
                id: ClaimId { lease, number: 1 },
                name: LOCK.clone(),
                holders: ALONE,
                value: Bytes::new(),
                waits: false,
            },
        };
        let index = self.append();
        let cluster = &mut self.cluster;
        let number = cluster.numbering.at(index);
        match cluster.claims.apply(number, &command).answer {
            Answer::Opened(lease) => cluster.lease = Some(lease),
            Answer::Claim(ClaimStatus::Held { token }) => cluster.token = Some(token),
            _ => {}
        }
    }

    /// The tokens of the first and of the second cluster, if both have granted the lock.
    fn tokens(&self) -> Option<(u64, u64)> {
        self.outlived?.1.zip(self.cluster.token)
    }
}

impl Machine for Succession {
    type Config = ();
    type Command = ();
    type Message = ();
    type Timer = Action;
    type Record = ();
    type Durable = ();
    type Output = ();

    fn apply((): &mut (), (): &()) {}

    fn start((): &(), (): &(), fx: &mut Effects<Self>) -> Self {
        use Action::{Acquire, Rebuild, Restore, Save, Write};
        for action in [Acquire, Write, Save, Rebuild, Restore] {
            fx.arm(action, 1..=1);
        }
        let mut all = Succession {
            clock_us: START_US,
            ..Succession::default()
        };
        all.found(None);
        all
    }

    fn step(&mut self, (): &(), event: Event<Self>, fx: &mut Effects<Self>) {
        let Event::Timeout(action) = event else {
            return;
        };
        let is_first = self.outlived.is_none();
        match action {
            Action::Acquire if self.cluster.token.is_none() => self.acquire(),
            Action::Write if self.cluster.writes < WRITES_MAX => {
                self.cluster.writes += 1;
                self.append();
            }
            Action::Save if is_first => {
                self.backup = Some(self.cluster.numbering.at(self.cluster.index));
            }
            Action::Rebuild if is_first => self.replace(None),
            Action::Restore if is_first && self.backup.is_some() => {
                self.clock_us = START_US;
                self.replace(self.backup);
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
pub fn scenario() -> Scenario<Succession> {
    Scenario::<Succession>::new(NAME, 1, |_, _| ())
        .bounds(Bounds {
            crashes: 0,
            duplications: 0,
            ..Bounds::default()
        })
        .always(
            "no lease or token of an earlier cluster is valid",
            |state| {
                state.machines().all(|all| {
                    let (lease, token) = all.outlived.unwrap_or_default();
                    let claims = &all.cluster.claims;
                    !lease.is_some_and(|lease| claims.has(lease))
                        && !token.is_some_and(|token| claims.is_held(&LOCK, token))
                })
            },
        )
        .always("tokens grow from one cluster to the next", |state| {
            let mut tokens = state.machines().filter_map(Succession::tokens);
            tokens.all(|(earlier, later)| earlier < later)
        })
        .sometimes("both clusters grant the lock", |state| {
            state.machines().any(|all| all.tokens().is_some())
        })
}
