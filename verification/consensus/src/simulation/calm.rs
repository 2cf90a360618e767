//! The calm period at the end of a run: without faults, the leader stays and answers every request at once.
//!
//! Clients that retry hide a leader that steps down needlessly or drops requests. So after a run has settled, some clients
//! send further requests to the leader, and then the group is left idle for two election timeouts.
//!
//! A fault can act after its end, through a timer that a clock jump has moved or a leadership transfer that is still in
//! progress, for example. A disturbed period therefore begins again, and the run fails only if that keeps happening.

use super::Ledger;
use super::clients::Client;
use crate::properties::{CONTENTS, LEADER_STAYS, NO_RETRY};
use quorate_replicated::{Config, Contents, Output};
use quorate_simulator::{Time, Violation};

/// The run fails when this many periods were disturbed.
const ATTEMPTS: u32 = 3;
/// The operations of each client in one period.
const OPERATIONS: u32 = 2;
/// The time within which the group must be steady again after a disturbance.
const STEADY_TIMEOUT: Time = Time::seconds(60);

/// A group that has settled, and whose running members all follow one leader. Nodes are given by index.
pub(super) struct Steady {
    pub(super) leader: usize,
    pub(super) members: Vec<usize>,
}

/// One attempt at a calm period.
struct Period {
    group: Steady,
    /// The number of retries of all clients before the period.
    retries: u64,
    /// Whether the clients have all their answers.
    is_done: bool,
    idle_since: Option<Time>,
    disturbance: Option<Violation>,
}

/// The progress of the calm period.
#[derive(Default)]
pub(super) struct Calm {
    period: Option<Period>,
    /// The time since which the group is not steady, between two periods.
    waiting_since: Option<Time>,
    disturbances: u32,
    completed_under: Option<usize>,
}

impl Calm {
    /// The leader of the period, once one has ended without a disturbance.
    pub(super) fn completed_under(&self) -> Option<usize> {
        self.completed_under
    }

    /// Notes an output that disturbs the period.
    pub(super) fn observe(&mut self, node: usize, output: &Output<Ledger>) {
        if let (Some(period), Output::Became { .. }) = (&mut self.period, output)
            && period.group.members.contains(&node)
        {
            let reason = format!("n{} outputs {output:?}", node + 1);
            (period.disturbance).get_or_insert(Violation::new(LEADER_STAYS, reason));
        }
    }

    /// Notes the contents of a message that `node` receives. An idle group sends only heartbeats and their answers.
    pub(super) fn observe_message(&mut self, node: usize, contents: Contents) {
        if let Some(period) = &mut self.period
            && period.idle_since.is_some()
            && period.group.members.contains(&node)
            && contents != Contents::Other
        {
            let reason = format!("n{} receives {contents:?} in an idle group", node + 1);
            (period.disturbance).get_or_insert(Violation::new(CONTENTS, reason));
        }
    }

    /// Begins, continues or ends a period. `steady` is the present state of the group, or the reason why it is not steady.
    pub(super) fn advance(
        &mut self,
        steady: Result<Steady, String>,
        clients: &mut [Client],
        config: &Config<Ledger>,
        tick: Time,
        now: Time,
    ) -> Result<(), Violation> {
        let Some(period) = &mut self.period else {
            return self.begin(steady, clients, config, now);
        };
        if let Some(violation) = period.disturbance.take() {
            return self.restart(violation);
        }
        if retries(clients) > period.retries {
            let reason = format!(
                "n{} has refused or ignored a request",
                period.group.leader + 1
            );
            return self.restart(Violation::new(NO_RETRY, reason));
        }
        // The last entries may still be on their way to some followers when the clients have their answers.
        let was_done = std::mem::replace(&mut period.is_done, clients.iter().all(Client::is_done));
        if !was_done {
            return Ok(());
        }
        // A leader checks its quorum once in the longest election timeout. The second check sees only heartbeats.
        let idle = Time(2 * u64::from(*config.election_ticks.end()) * tick.0);
        if now - *period.idle_since.get_or_insert(now) <= idle {
            return Ok(());
        }
        match steady {
            Ok(group) => self.completed_under = Some(group.leader),
            Err(reason) => return self.restart(Violation::new(NO_RETRY, reason)),
        }
        Ok(())
    }

    fn begin(
        &mut self,
        steady: Result<Steady, String>,
        clients: &mut [Client],
        config: &Config<Ledger>,
        now: Time,
    ) -> Result<(), Violation> {
        let group = match steady {
            Ok(group) => group,
            Err(reason) => {
                let waited = now - *self.waiting_since.get_or_insert(now);
                return Violation::unless(waited < STEADY_TIMEOUT, LEADER_STAYS, || reason);
            }
        };
        // The leader may refuse the requests of further clients as busy.
        let limit = (config.max_waiting).min(config.max_waiting_bytes / size_of::<u64>());
        for client in clients.iter_mut().take(limit.max(1)) {
            client.resume(group.leader, OPERATIONS);
        }
        self.waiting_since = None;
        self.period = Some(Period {
            group,
            retries: retries(clients),
            is_done: false,
            idle_since: None,
            disturbance: None,
        });
        Ok(())
    }

    fn restart(&mut self, mut violation: Violation) -> Result<(), Violation> {
        self.period = None;
        self.disturbances += 1;
        if self.disturbances < ATTEMPTS {
            return Ok(());
        }
        violation.reason += &format!("; {ATTEMPTS} calm periods in a row were disturbed");
        Err(violation)
    }
}

fn retries(clients: &[Client]) -> u64 {
    clients.iter().map(|client| client.repeats).sum()
}
