//! Adding and removing members.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate::replica::Unsupported;
use quorate_kv::proto::{Applicant, ChangeMembersRequest};
use quorate_kv::{Client, ClientError, ClientOptions};
use quorate_process::deadline::Deadline;

use crate::hand_over::Leaving;
use crate::{Cluster, Survey};

/// Members to add and to remove in one change.
#[derive(Clone, Debug)]
pub struct MembershipChange {
    add: BTreeSet<u32>,
    remove: BTreeSet<u32>,
    force: bool,
}

/// A report on a change that has not ended yet.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Progress {
    /// This member is removed without a hand-over, so data that only it had is lost.
    Unreachable(u32),
    /// The change is forced, and loses the data that is described. The leader can still refuse it.
    Discarding(String),
    /// A majority has lost its stores for transactions, so this change stops transactions on the other members too.
    StoppingTransactions,
    /// The change has begun, and continues even if the caller stops waiting. These members vote until it ends.
    UnderWay(Vec<u32>),
}

/// Why the members were not changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ChangeError {
    /// A request failed, or the leader refused the change.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// The cluster has no working majority; see [`Survey::verdict`].
    #[error("{0}")]
    Unavailable(String),
    /// Members that would be removed have data that no other member has, or may have. Each item describes one kind of data.
    #[error("{}", .0.join("; "))]
    WouldLoseData(Vec<String>),
    /// The change removes all members.
    #[error("no member would be left")]
    NobodyLeft,
    /// No node has asked to join under this id.
    #[error(
        "no node has asked to become member {0}. Start it with quorate node --join, a configuration that lists a \
         running member of this cluster, and no data directory of another cluster"
    )]
    NoJoiner(u32),
    /// Two nodes, with these peer addresses, have asked to join under the same id.
    #[error("two nodes ask to become member {0}, at {1} and at {2}: stop one of them")]
    TwoJoiners(u32, String, String),
    /// The new member with this id stopped answering before it had caught up.
    #[error("member {0} does not answer, and the change was given up. Start it again, with --join")]
    GivenUp(u32),
    /// The copies of running members differ, as described, so the change could spread the wrong one or remove a good one.
    #[error("the members are not changed while copies differ: {0}")]
    CopiesDiffer(String),
    /// This member has lost its store for transactions, and too few others would stay to carry transactions through
    /// the change.
    #[error(
        "member {0} has lost its store for transactions, and they would stop for good without the members that leave: \
         remove or replace member {0} first"
    )]
    WouldStopTransactions(u32),
    /// This member does not answer, and transactions need it for their majority, because others have lost their stores.
    #[error(
        "member {0} does not answer, and the change could stop transactions for good, because another member has lost \
         its store for transactions: start member {0} first, or replace it"
    )]
    NeededByTransactions(u32),
    /// The consensus protocol of the cluster has fixed members.
    #[error(transparent)]
    Unsupported(#[from] Unsupported),
}

impl MembershipChange {
    /// Adds the nodes that have asked to join under the ids in `add`, and removes the members in `remove`.
    pub fn new(add: impl IntoIterator<Item = u32>, remove: impl IntoIterator<Item = u32>) -> Self {
        MembershipChange {
            add: add.into_iter().collect(),
            remove: remove.into_iter().collect(),
            force: false,
        }
    }

    /// Whether members are removed even if data that only they have is lost. Off by default.
    #[must_use]
    pub fn force(self, force: bool) -> Self {
        MembershipChange { force, ..self }
    }

    /// Makes the change and returns the new members. The waits for a leader, for new nodes, for complete copies and for
    /// the hand-over share one `timeout`. Once the change has begun, each request has its own, for as long as new members need
    /// to catch up. Repeating a change does no harm.
    ///
    /// # Errors
    ///
    /// See [`ChangeError`].
    pub async fn apply(
        &self,
        cluster: &Cluster,
        timeout: Duration,
        report: impl Fn(Progress),
    ) -> Result<Vec<u32>, ChangeError> {
        let deadline = Deadline::after(timeout);
        // A hung member must leave time for the other steps.
        let survey = Survey::take_by(cluster, Deadline::after(timeout / 2)).await?;
        let is_found =
            |survey: &Survey| !matches!(self.joiners(survey), Err(ChangeError::NoJoiner(_)));
        let survey = wait_with_leader(survey, cluster, deadline, &is_found).await?;
        let add = self
            .joiners(&survey)
            .map_err(|error| match (error, survey.verdict()) {
                (ChangeError::NoJoiner(_), Err(why)) => ChangeError::Unavailable(why),
                (error, _) => error,
            })?;
        let is_forced_removal = self.force && self.add.is_empty();
        if let Some(difference) = survey.difference().filter(|_| !is_forced_removal) {
            return Err(ChangeError::CopiesDiffer(difference));
        }
        if let Some(member) = survey.blocks_transactions(&self.remove) {
            return Err(ChangeError::WouldStopTransactions(member));
        }
        let needed = survey.needed_by_transactions(&self.remove);
        // A dead member must remain replaceable while a second one is down.
        let is_repair = self.force && self.remove.iter().any(|id| !survey.answers(*id));
        if let Some(member) = needed.filter(|_| !is_repair) {
            return Err(ChangeError::NeededByTransactions(member));
        }
        let is_copied = |survey: &Survey| survey.last_copies(&self.remove).is_empty();
        let survey = wait_with_leader(survey, cluster, deadline, &is_copied).await?;
        let connect = |timeout| {
            let options = ClientOptions {
                timeout,
                ..ClientOptions::default()
            };
            let (answering, silent) = survey.addresses(cluster);
            let endpoints = answering.into_iter().chain(silent);
            Client::with_credentials(endpoints, options, cluster.credentials())
        };
        let (client, remaining) = (connect(timeout)?, deadline.remaining().max(timeout / 4));
        self.validate(&survey, &connect(remaining)?).await?;
        let leaving = Leaving::new(&self.remove, &survey, cluster, self.force).await?;
        let last_copies = survey.last_copies(&self.remove);
        self.hand_over(&leaving, last_copies, deadline, &report)
            .await?;
        if survey.has_majority_lost_stores() {
            report(Progress::StoppingTransactions);
        }
        tokio::select! {
            voters = self.ask_leader(&client, add, &report) => voters,
            never = leaving.remind() => match never {},
        }
    }

    /// Finds mistakes before the hand-over, during which the members that leave refuse requests.
    async fn validate(&self, survey: &Survey, client: &Client) -> Result<(), ChangeError> {
        let (present, absent): (Vec<u32>, _) = self.remove.iter().partition(|id| survey.has(**id));
        if present.is_empty() {
            return Ok(());
        }
        if self.add.is_empty() && present.len() == survey.total() {
            return Err(ChangeError::NobodyLeft);
        }
        // This request changes nothing. Only the leader can tell a former member from an unknown one, and it also refuses
        // a client that may not change the members.
        let request = ChangeMembersRequest {
            remove: absent,
            ..ChangeMembersRequest::default()
        };
        client.change_members(&request).await?;
        Ok(())
    }

    /// Saves what can be saved. Other data is a reason to refuse the change, or is reported if the change is forced.
    async fn hand_over(
        &self,
        leaving: &Leaving,
        last_copies: Vec<String>,
        deadline: Deadline,
        report: &impl Fn(Progress),
    ) -> Result<(), ChangeError> {
        if !self.force {
            let mut lost = leaving.keys().await;
            lost.extend_from_slice(&last_copies);
            lost.extend(leaving.silent.iter().map(|id| {
                format!(
                    "member {id} does not answer, and may have keys for transactions, messages of the feed and writes \
                     in AP key spaces that are nowhere else. Start it, so that it can hand them over"
                )
            }));
            if !lost.is_empty() {
                return Err(ChangeError::WouldLoseData(lost));
            }
        }
        let lost = [leaving.hand_over(deadline).await, last_copies].concat();
        if !lost.is_empty() && !self.force {
            return Err(ChangeError::WouldLoseData(lost));
        }
        let silent = leaving.silent.iter().copied().map(Progress::Unreachable);
        silent
            .chain(lost.into_iter().map(Progress::Discarding))
            .for_each(report);
        Ok(())
    }

    async fn ask_leader(
        &self,
        client: &Client,
        add: Vec<Applicant>,
        report: &impl Fn(Progress),
    ) -> Result<Vec<u32>, ChangeError> {
        let mut request = ChangeMembersRequest {
            add,
            remove: self.remove.iter().copied().collect(),
            under_way: false,
        };
        loop {
            let answer = client.change_members(&request).await?;
            if answer.done {
                // A member that was being added when this call began may have been given up since.
                return match self.add.iter().find(|id| !answer.voters.contains(id)) {
                    None => Ok(answer.voters),
                    Some(id) => Err(ChangeError::GivenUp(*id)),
                };
            }
            if !request.under_way {
                request.under_way = true;
                report(Progress::UnderWay(answer.voters));
            }
        }
    }

    /// The nodes that have asked to become the new members.
    fn joiners(&self, survey: &Survey) -> Result<Vec<Applicant>, ChangeError> {
        let mut missing = None;
        let mut found = Vec::new();
        for id in &self.add {
            let mut joiners = survey.joiners(*id);
            match (joiners.pop(), joiners.pop()) {
                (Some(one), Some(other)) => {
                    return Err(ChangeError::TwoJoiners(*id, one.peer, other.peer));
                }
                (Some(joiner), None) => found.push(joiner),
                (None, _) if survey.has(*id) => {}
                (None, _) => missing = missing.or(Some(*id)),
            }
        }
        missing.map_or(Ok(found), |id| Err(ChangeError::NoJoiner(id)))
    }
}

/// Repeats `survey` until it `is_enough`, and returns the last one if that has the leader's answer. Another survey may not list the
/// members that leave, and they would then be removed without any check of their data.
async fn wait_with_leader(
    survey: Survey,
    cluster: &Cluster,
    deadline: Deadline,
    is_enough: &(dyn Fn(&Survey) -> bool + Sync),
) -> Result<Survey, ChangeError> {
    let check_consensus = |survey: &Survey| match survey.consensus() {
        Some(consensus) => Unsupported::check(consensus, Unsupported::MEMBERSHIP_CHANGES),
        None => Ok(()),
    };
    let is_final = |survey: &Survey| {
        survey.leader_answers() && (is_enough(survey) || check_consensus(survey).is_err())
    };
    let survey = survey.repeat_until(cluster, deadline, &is_final).await?;
    check_consensus(&survey)?;
    if !survey.leader_answers() {
        let (Ok(why) | Err(why)) = survey.verdict();
        return Err(ChangeError::Unavailable(survey.with_silent(why)));
    }
    Ok(survey)
}
