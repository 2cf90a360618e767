//! Faults of a cluster in which a majority answers and follows one leader.

use quorate_process::deadline::Deadline;
use quorate_process::task::SpawnBoxed;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::node::Severity;
use quorate_client::{ClientError, Members};
use quorate_kv::backup::RESTORE_UNKNOWN;
use tokio::task::JoinSet;
use tokio::time::timeout_at;
use tonic::Code;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::{MemberStatus, STATUS_TIMEOUT, Survey};
use crate::{Cluster, TRANSACTIONS_LACK_MAJORITY};

/// The pause before a member that is not ready is asked again.
const PAUSE: Duration = Duration::from_millis(50);

impl Survey {
    /// Sets aside the answers of members of another cluster. The cluster is the one to which most endpoints belong.
    pub(super) fn exclude_strangers(&mut self) {
        let ids = || self.members.iter().filter_map(|it| it.details.cluster_id);
        let commonest = ids().max_by_key(|id| ids().filter(|other| other == id).count());
        self.cluster_id = self.cluster_id.or(commonest);
        for seen in &mut self.members {
            if seen.answer.is_ok()
                && let Some((own, theirs)) = self.cluster_id.zip(seen.details.cluster_id)
                && own != theirs
            {
                seen.answer = Err(format!(
                    "belongs to another cluster ({theirs:016x}, not {own:016x}): check its address and its data directory"
                ));
            }
        }
    }

    /// Asks the leader and its followers whether they are ready, as `/readyz` does. A member is not if it makes no
    /// progress, or one of its services is not. [`Survey::verdict`] then requires a ready leader and a ready majority.
    ///
    /// A member that has just started needs a moment to catch up, and a busy leader may give a partial answer. In these
    /// cases the survey is first repeated for up to `max_wait`.
    pub async fn check_readiness(&mut self, cluster: &Cluster, max_wait: Duration) {
        let never = Deadline::after(Duration::MAX);
        self.repeat_while_provisional(cluster, max_wait, never)
            .await;
        self.ask_readiness(cluster, Deadline::after(max_wait)).await;
    }

    /// [`Survey::take`] and [`Survey::check_readiness`] within one timeout.
    #[doc(hidden)]
    pub async fn take_with_readiness(
        cluster: &Cluster,
        timeout: Duration,
    ) -> Result<Self, ClientError> {
        let max_wait = STATUS_TIMEOUT.max(timeout / 5);
        // A hung member uses all the time of the surveys, so the last part is kept for the readiness of the others.
        let surveys = Deadline::after(timeout - max_wait.min(timeout / 4));
        let deadline = Deadline::after(timeout);
        let mut survey = Survey::ask_members(cluster, max_wait, surveys).await?;
        survey
            .repeat_while_provisional(cluster, max_wait, surveys)
            .await;
        survey
            .ask_readiness(cluster, deadline.min(Deadline::after(max_wait)))
            .await;
        Ok(survey)
    }

    /// Begins further surveys for up to `max_wait`. The last one may continue until `deadline`.
    async fn repeat_while_provisional(
        &mut self,
        cluster: &Cluster,
        max_wait: Duration,
        deadline: Deadline,
    ) {
        let last_start = Deadline::after(max_wait);
        while self.is_provisional()
            && !last_start.has_passed()
            && let Some(Ok(later)) = deadline.again(PAUSE, Survey::take(cluster, max_wait)).await
        {
            *self = later;
        }
    }

    async fn ask_readiness(&mut self, cluster: &Cluster, deadline: Deadline) {
        let Some(leader) = self.leader() else { return };
        if self.incomplete(leader).is_some() || self.difference().is_some() {
            return; // The verdict is certain.
        }
        let mut asked = JoinSet::new();
        for seen in &self.members {
            if let Some(status) = seen.answer.as_ref().ok().filter(|it| it.leader == leader) {
                let (id, address, cluster) = (status.id, seen.address.clone(), cluster.clone());
                asked.spawn_boxed(async move {
                    is_unready(address, cluster, deadline).await.then_some(id)
                });
            }
        }
        self.unready = asked.join_all().await.into_iter().flatten().collect();
    }

    /// Whether the verdict is a fault that usually ends within a moment.
    fn is_provisional(&self) -> bool {
        self.leader().and_then(|it| self.incomplete(it)).is_some()
            || self.stalled().is_some_and(|why| why == RESTORE_UNKNOWN)
            // The probes of a member that has just returned are still on their way.
            || (self.answering() == self.total() && self.worst_finding(Severity::Degraded).is_some())
    }

    /// The first reason why the cluster does not work although a majority follows `leader`.
    pub(super) fn fault(&self, leader: u32) -> Option<String> {
        self.absent_voter(leader)
            .or_else(|| self.without_progress(leader))
            .or_else(|| self.leaderless_group())
            .or_else(|| self.stopped_view(leader))
            .or_else(|| self.incomplete(leader))
    }

    /// The first reason why a member cannot do some of its work, such as running sagas.
    pub fn stalled(&self) -> Option<String> {
        let mut reasons = self.stalled_work();
        reasons
            .find(|why| *why != TRANSACTIONS_LACK_MAJORITY)
            .cloned()
    }

    /// All reasons that the members give for work that they cannot do.
    pub(super) fn stalled_work(&self) -> impl Iterator<Item = &String> {
        let members = self.members.iter().filter(|seen| seen.answer.is_ok());
        members.flat_map(|seen| &seen.details.stalled)
    }

    /// Describes the first address at which a member of another cluster answers.
    pub(super) fn stranger(&self) -> Option<String> {
        let is_stranger = |seen: &&MemberStatus| {
            seen.details.cluster_id.is_some() && seen.details.cluster_id != self.cluster_id
        };
        let stranger = self.members.iter().find(is_stranger)?;
        let mut verdict = format!(
            "the member at {} belongs to another cluster",
            stranger.address
        );
        // A founder that has started without its volume reports what the operator can do.
        let findings = stranger.findings();
        if let Some(finding) = findings.iter().find(|it| it.kind == "second_cluster") {
            verdict = format!("{verdict}: {}", finding.message);
        }
        Some(verdict)
    }

    /// The voting members of the key-value store, as the leader knows them; `None` if it does not report them.
    pub(crate) fn voters(&self) -> Option<&[u32]> {
        self.voters_of(self.leader()?)
    }

    pub(super) fn voters_of(&self, member: u32) -> Option<&[u32]> {
        let voters = &self.answered(member)?.details.voters;
        (!voters.is_empty()).then_some(voters)
    }

    /// The size of a majority of the voters of `leader`.
    pub(super) fn needed_by(&self, leader: u32) -> usize {
        let voters = self.voters_of(leader);
        voters.map_or(self.needed(), |voters| {
            quorate::protocol::majority(voters.len())
        })
    }

    fn answered(&self, id: u32) -> Option<&MemberStatus> {
        let mut members = self.members.iter();
        members.find(|seen| seen.id == Some(id) && seen.answer.is_ok())
    }

    /// A voter that is no member can never connect. Another replica on the same nodes has removed it.
    fn absent_voter(&self, leader: u32) -> Option<String> {
        let members = &self.answered(leader)?.answer.as_ref().ok()?.members;
        let mut voters = self.voters()?.iter();
        let absent = voters.find(|id| members.iter().all(|member| member.id != **id))?;
        Some(format!(
            "member {absent} has left the cluster, but is still a voter of the key-value store: the replicas of a node \
             must change their members together (Replica::follow_members_of)"
        ))
    }

    fn without_progress(&self, leader: u32) -> Option<String> {
        let unready = *self.unready.get(&leader).or(self.unready.first())?;
        let ready = self.followers(leader).difference(&self.unready).count();
        (unready == leader || ready < self.needed_by(leader)).then(|| {
            let why = self.why_unready(unready).unwrap_or("see its /readyz");
            format!("member {leader} leads, but member {unready} makes no progress or has a service that is not ready: {why}")
        })
    }

    /// A replica that a program has added needs a majority of its own.
    fn leaderless_group(&self) -> Option<String> {
        let mut followers = BTreeMap::<u64, BTreeMap<u32, BTreeSet<u32>>>::new();
        for seen in &self.members {
            let Some(status) = seen.answer.as_ref().ok().filter(|it| self.counts(it.id)) else {
                continue;
            };
            for (group, leader) in &seen.details.leaders {
                let group = followers.entry(*group).or_default();
                group.entry(*leader).or_default().insert(status.id);
            }
        }
        followers.into_iter().find_map(|(group, by_leader)| {
            let running: usize = by_leader.values().map(BTreeSet::len).sum();
            let has_majority = |(leader, ids): (&u32, &BTreeSet<u32>)| {
                *leader > 0 && ids.len() >= self.needed()
            };
            (!by_leader.iter().any(has_majority)).then(|| {
                format!(
                    "the replica of group {group} has no leader with a majority: it runs on {running} of {} members",
                    self.total()
                )
            })
        })
    }
}

/// Whether the member reports until `deadline` that it is not serving. Its health lags slightly behind an election.
async fn is_unready(address: String, cluster: Cluster, deadline: Deadline) -> bool {
    let member = Members::with_credentials([address], cluster.credentials(), HealthClient::new);
    let Some((_, health)) = member.ok().and_then(|member| member.all().pop()) else {
        return false;
    };
    let is_serving = || {
        let mut health = health.clone();
        async move {
            match timeout_at(
                deadline.instant(),
                health.check(HealthCheckRequest::default()),
            )
            .await
            {
                Ok(Ok(answer)) => answer.get_ref().status() == ServingStatus::Serving,
                // Programs with a server of their own have no health service.
                Ok(Err(status)) => status.code() != Code::Unavailable,
                Err(_) => false,
            }
        }
    };
    !deadline.retry(PAUSE, is_serving, |it| *it).await
}
