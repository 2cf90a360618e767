//! The status of all members, and the health of the cluster derived from it.

mod copies;
mod faults;
mod findings;
mod lookups;
mod states;
mod waiting;

use quorate_process::deadline::Deadline;
use quorate_process::task::{Boxed, SpawnBoxed};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate::node::Severity;
use quorate::protocol::majority;
use quorate_client::{ClientError, Members, StatusDetails};
use quorate_kv::proto::kv_client::KvClient;
use quorate_kv::proto::{Applicant, StatusRequest, StatusResponse};
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Response;

use crate::Cluster;

/// The default for the time that a member may take to report its status.
pub const STATUS_TIMEOUT: Duration = Duration::from_secs(2);

/// All members that are known, asked at the same time.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Survey {
    /// One entry for each address that was asked, ordered by id.
    pub members: Vec<MemberStatus>,
    cluster_id: Option<u64>,
    /// See [`Survey::check_readiness`].
    unready: BTreeSet<u32>,
}

/// A member, or an address at which there is none.
#[derive(Debug)]
#[non_exhaustive]
pub struct MemberStatus {
    /// The client address that was asked.
    pub address: String,
    /// The member's id, if it or another member has reported it.
    pub id: Option<u32>,
    /// The member's answer, or the reason why there is none.
    pub answer: Result<StatusResponse, String>,
    /// Whether there is no answer because the address could not be resolved in time.
    is_lookup_slow: bool,
    details: StatusDetails,
    /// How far the member's clock is ahead of this machine's.
    clock_offset_ms: Option<i64>,
}

impl MemberStatus {
    /// The name of the member's consensus protocol; `None` if the member did not answer.
    pub fn consensus(&self) -> Option<&str> {
        self.answer.is_ok().then_some(&self.details.consensus)
    }
}

/// Starts a task that asks the member at `address` for its status.
fn ask(
    asked: &mut JoinSet<MemberStatus>,
    address: &str,
    members: &Cluster,
    max_wait: Duration,
) -> Result<(), ClientError> {
    let member = Members::with_credentials([address], members.credentials(), KvClient::new)?;
    let ask = |mut stub: KvClient<_>| async move {
        let response = stub.status(StatusRequest {}).await?;
        let details = StatusDetails::of(response.metadata());
        let offset_ms = copies::clock_offset_ms(&details);
        Ok(Response::new((response.into_inner(), details, offset_ms)))
    };
    asked.spawn_boxed(async move {
        let (address, _) = member.all().remove(0);
        let answer = async { member.each(max_wait, ask).await.remove(0).1 };
        let answer = lookups::naming_slow_lookup(&address, max_wait, answer).await;
        let is_lookup_slow = answer.as_ref().is_err_and(|it| it.is_lookup_slow);
        let (answer, details, clock_offset_ms) = match answer {
            Ok((status, details, offset_ms)) => (Ok(status), details, offset_ms),
            Err(failure) => (Err(failure.why), StatusDetails::default(), None),
        };
        MemberStatus {
            address,
            id: answer.as_ref().ok().map(|status| status.id),
            answer,
            is_lookup_slow,
            details,
            clock_offset_ms,
        }
    });
    Ok(())
}

impl Survey {
    /// The consensus protocol of the members that answer; `None` if none does, or if they differ.
    pub fn consensus(&self) -> Option<&str> {
        let mut names = self.members.iter().filter_map(MemberStatus::consensus);
        names
            .next()
            .filter(|first| names.all(|name| name == *first))
    }

    /// Asks `members`, and then those that they name.
    pub async fn take(members: &Cluster, max_wait: Duration) -> Result<Self, ClientError> {
        Self::ask_members(members, max_wait, Deadline::after(Duration::MAX)).await
    }

    /// Like [`Survey::take`] with [`STATUS_TIMEOUT`], but both rounds of requests end by `deadline`.
    #[doc(hidden)]
    pub async fn take_by(members: &Cluster, deadline: Deadline) -> Result<Self, ClientError> {
        Self::ask_members(members, STATUS_TIMEOUT, deadline).await
    }

    fn ask_members(
        members: &Cluster,
        max_wait: Duration,
        deadline: Deadline,
    ) -> Boxed<'_, Result<Self, ClientError>> {
        Box::pin(async move {
            let mut survey = Survey::default();
            let (mut endpoints, mut others) = (JoinSet::new(), JoinSet::new());
            for address in &members.endpoints {
                ask(&mut endpoints, address, members, deadline.limit(max_wait))?;
            }
            // A hung endpoint must leave time for the other members, so those are asked after half of the time at the latest.
            let half = timeout(deadline.remaining() / 2, survey.receive(&mut endpoints));
            let mut asked = BTreeSet::new();
            if half.await.is_err() {
                asked.extend(survey.unasked().into_values());
                asked.retain(|address| !members.endpoints.contains(address));
                for address in &asked {
                    ask(&mut others, address, members, deadline.limit(max_wait))?;
                }
                survey.receive(&mut endpoints).await;
            }
            survey.exclude_strangers();
            survey.identify_silent(&survey.named());
            let named = survey.unasked();
            for address in named.values().filter(|address| !asked.contains(*address)) {
                ask(&mut others, address, members, deadline.limit(max_wait))?;
            }
            let mut later = others.join_all().await;
            later.retain(|seen| named.values().any(|address| *address == seen.address));
            survey.members.append(&mut later);
            survey.exclude_strangers();
            survey.identify_silent(&named);
            survey
                .members
                .sort_by_key(|seen| (seen.id.is_none(), seen.id));
            Ok(survey)
        })
    }

    /// Adds the answers as they arrive. Cancel safe.
    async fn receive(&mut self, asked: &mut JoinSet<MemberStatus>) {
        while let Some(seen) = asked.join_next().await {
            self.members.push(seen.expect("a request does not panic"));
        }
    }

    /// The named members without an entry. A member may answer at another address than the one by which others know it.
    fn unasked(&self) -> BTreeMap<u32, String> {
        let mut named = self.named();
        named.retain(|id, _| self.members.iter().all(|seen| seen.id != Some(*id)));
        named
    }

    /// Gives each address that has not answered the id that `named` has for it.
    fn identify_silent(&mut self, named: &BTreeMap<u32, String>) {
        for seen in self.members.iter_mut().filter(|seen| seen.id.is_none()) {
            let known = named.iter().find(|(_, address)| **address == seen.address);
            seen.id = known.map(|(id, _)| *id);
        }
    }

    /// The members that others name, with their addresses.
    fn named(&self) -> BTreeMap<u32, String> {
        let members = self.statuses().flat_map(|status| &status.members);
        members
            .filter(|member| !member.address.is_empty())
            .map(|member| (member.id, member.address.clone()))
            .collect()
    }

    /// The members' addresses for clients and the endpoints of `cluster`, split into those that are not known to be silent and
    /// the others.
    pub(crate) fn addresses(&self, cluster: &Cluster) -> (Vec<String>, Vec<String>) {
        let all = self.named().into_values().chain(cluster.endpoints.clone());
        all.partition(|endpoint| {
            let address = quorate_client::address(endpoint, cluster.tls.is_some());
            let mut silent = self.members.iter().filter(|seen| seen.answer.is_err());
            !silent.any(|seen| Ok(seen.address.as_str()) == address)
        })
    }

    /// Whether there is such a member.
    pub(crate) fn has(&self, id: u32) -> bool {
        let mut members = self.latest().into_iter().flat_map(|status| &status.members);
        members.any(|member| member.id == id)
    }

    /// Whether member `id` answers.
    pub(crate) fn answers(&self, id: u32) -> bool {
        self.statuses().any(|status| status.id == id)
    }

    /// The members that do not answer.
    pub(crate) fn absent(&self) -> impl Iterator<Item = u32> {
        let members = self.latest().into_iter().flat_map(|status| &status.members);
        members.map(|it| it.id).filter(|id| !self.answers(*id))
    }

    /// The address of member `id` for clients.
    pub(crate) fn address(&self, id: u32) -> Option<String> {
        let own = self.members.iter().find(|seen| seen.id == Some(id));
        own.map(|seen| seen.address.clone())
    }

    /// The nodes that ask to become member `id`.
    pub(crate) fn joiners(&self, id: u32) -> Vec<Applicant> {
        let all = self.statuses().flat_map(|status| &status.applicants);
        let mut applicants: Vec<Applicant> = all.filter(|one| one.id == id).cloned().collect();
        applicants.sort_by_key(|applicant| applicant.incarnation);
        applicants.dedup_by_key(|applicant| applicant.incarnation);
        applicants
    }

    /// The ids under which nodes have asked to join.
    pub fn joiner_ids(&self) -> BTreeSet<u32> {
        let all = self.statuses().flat_map(|status| &status.applicants);
        all.map(|applicant| applicant.id).collect()
    }

    /// The status of the most up-to-date member. A member that was removed, or is not added yet, may list other
    /// members.
    fn latest(&self) -> Option<&StatusResponse> {
        let founded = self
            .statuses()
            .filter(|status| status.not_founded.is_empty());
        founded.max_by_key(|status| (status.term, status.applied))
    }

    fn statuses(&self) -> impl Iterator<Item = &StatusResponse> {
        self.members
            .iter()
            .filter_map(|seen| seen.answer.as_ref().ok())
    }

    /// How many members answer.
    pub fn answering(&self) -> usize {
        let mut ids: Vec<u32> = self.statuses().map(|status| status.id).collect();
        if let Some(latest) = self.latest() {
            ids.retain(|id| latest.members.iter().any(|member| member.id == *id));
        }
        ids.sort_unstable();
        ids.dedup();
        ids.len()
    }

    /// How many members there are, as far as it is known.
    pub fn total(&self) -> usize {
        let named = match self.latest() {
            Some(latest) => Some(latest.members.len()),
            None => self.statuses().map(|status| status.members.len()).max(),
        };
        named
            .filter(|named| *named > 0)
            .unwrap_or(self.members.len())
    }

    /// How many members are a majority.
    pub fn needed(&self) -> usize {
        majority(self.total())
    }

    /// The last entry that any member has applied.
    pub fn applied(&self) -> u64 {
        self.statuses()
            .map(|status| status.applied)
            .max()
            .unwrap_or(0)
    }

    /// The leader that a majority follows.
    pub fn leader(&self) -> Option<u32> {
        let leaders = self.statuses().filter(|status| status.role == "leader");
        let leader = leaders.max_by_key(|status| status.term)?;
        (self.followers(leader.id).len() >= self.needed_by(leader.id)).then_some(leader.id)
    }

    /// The voters that follow `leader` in its term. A member that answers at two addresses counts once.
    fn followers(&self, leader: u32) -> BTreeSet<u32> {
        let own = self.statuses().filter(|status| status.id == leader);
        let term = own.map(|status| status.term).max();
        let voters = self.voters_of(leader);
        let following = self
            .statuses()
            .filter(|it| it.leader == leader && Some(it.term) == term);
        let ids = following.map(|status| status.id);
        ids.filter(|id| voters.map_or(self.counts(*id), |voters| voters.contains(id)))
            .collect()
    }

    /// Whether `id` is a member, and not a node that has left or is yet to join.
    pub(crate) fn counts(&self, id: u32) -> bool {
        self.latest().is_none() || self.has(id)
    }

    /// Why the leader takes no writes that need space.
    fn refuses_writes(&self, leader: u32) -> Option<&str> {
        let mut leaders = self.statuses().filter(|status| status.id == leader);
        let why = leaders.find(|status| !status.refuses_writes.is_empty())?;
        Some(&why.refuses_writes)
    }

    /// The members that answer and do not follow the leader, as the continuation of a sentence.
    fn astray(&self, leader: u32) -> String {
        let ids = self
            .statuses()
            .filter(|status| status.leader != leader && self.counts(status.id));
        let ids: BTreeSet<u32> = ids.map(|status| status.id).collect();
        let parts = ids
            .iter()
            .map(|id| format!(", member {id} follows another leader or none"));
        parts.collect()
    }

    /// The member that a majority takes for its leader, whether it answers or not.
    fn followed(&self) -> Option<u32> {
        let term = self.statuses().map(|status| status.term).max()?;
        let latest = || self.statuses().filter(|status| status.term == term);
        let leader = latest().find(|status| status.leader > 0)?.leader;
        let followers = latest().filter(|status| status.leader == leader);
        (followers.count() >= self.needed()).then_some(leader)
    }

    /// That too few members answer to have a `role`, such as a leader or a majority; `None` if they are enough.
    pub fn too_few(&self, role: &str) -> Option<String> {
        let (answering, total, needed) = (self.answering(), self.total(), self.needed());
        (answering < needed).then(|| match answering {
            0 => match (self.denial(), self.slow_lookup()) {
                (Some(why), _) => why.to_owned(),
                (None, Some(why)) => format!("no member answers: {why}"),
                (None, None) => "no member answers".to_owned(),
            },
            1 => format!("no {role}: 1 of {total} members answers, {needed} are needed"),
            _ => format!("no {role}: {answering} of {total} members answer, {needed} are needed"),
        })
    }

    /// The reason why a member's access rules have refused this client.
    pub fn denial(&self) -> Option<&str> {
        let errors = self
            .members
            .iter()
            .filter_map(|member| member.answer.as_ref().err());
        let mut errors = errors.map(String::as_str);
        errors.find(|why| quorate_client::reason::DENIED.matches(why))
    }

    /// Which members the others wait for to found the cluster; `None` if it is founded, or nobody answers.
    pub fn not_founded(&self) -> Option<String> {
        let founded = self.statuses().any(|status| status.not_founded.is_empty());
        let first = self.statuses().next().filter(|_| !founded);
        first.map(|status| status.not_founded.clone())
    }

    /// The members that do not answer, each with the reason.
    pub fn silent(&self) -> Vec<String> {
        let silent = self.members.iter().filter_map(|seen| {
            let why = seen.answer.as_ref().err()?;
            let member = seen
                .id
                .map_or_else(String::new, |id| format!("member {id} at "));
            Some(format!("{member}{}: {why}", seen.address))
        });
        silent.collect()
    }

    /// Whether a majority follows one leader that takes writes, no member is misconfigured, and the members' copies
    /// are complete, intact and equal; if not, the reason.
    pub fn verdict(&self) -> Result<String, String> {
        self.verdict_with(self.stalled())
    }

    /// Whether [stalled](Survey::stalled) work is the only reason why the verdict is an error.
    #[doc(hidden)]
    pub fn is_only_stalled(&self) -> bool {
        self.stalled().is_some() && self.verdict_with(None).is_ok()
    }

    fn verdict_with(&self, stalled: Option<String>) -> Result<String, String> {
        if let Some(missing) = self.not_founded() {
            return Err(missing);
        }
        let fault = || self.leader().and_then(|leader| self.fault(leader));
        let critical = || self.worst_finding(Severity::Critical);
        if let Some(fault) = self
            .stranger()
            .or_else(|| self.difference())
            .or_else(critical)
            .or_else(fault)
        {
            return Err(fault);
        }
        let (answering, total) = (self.answering(), self.total());
        match (self.too_few("leader"), self.leader()) {
            (Some(too_few), _) => Err(too_few),
            (None, Some(leader)) => match self.refuses_writes(leader) {
                Some(why) => Err(format!("member {leader} leads, and refuses writes: {why}")),
                None if let Some(why) = stalled => Err(format!("member {leader} leads, but {why}")),
                None => Ok(format!(
                    "works: member {leader} leads, {answering} of {total} members answer{}",
                    self.astray(leader)
                )),
            },
            (None, None) => Err(match self.followed() {
                Some(leader) => format!("member {leader} leads, but does not answer"),
                None => format!(
                    "no leader: {answering} of {total} members answer, and no majority follows one of them"
                ),
            }),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_kv::proto::Member;

    /// A cluster of three, of whom these answer, each with its term and leader.
    pub(super) fn survey(answers: &[(u32, u64, u32)]) -> Survey {
        let member = |id| Member {
            founder: true,
            id,
            address: format!("{id}:1"),
        };
        let answer = |&(id, term, leader)| MemberStatus {
            is_lookup_slow: false,
            address: format!("{id}:1"),
            id: Some(id),
            details: StatusDetails::default(),
            clock_offset_ms: None,
            answer: Ok(StatusResponse {
                id,
                term,
                leader,
                role: if id == leader { "leader" } else { "follower" }.to_owned(),
                members: (1..=3).map(member).collect(),
                ..StatusResponse::default()
            }),
        };
        Survey {
            members: answers.iter().map(answer).collect(),
            ..Survey::default()
        }
    }

    #[test]
    fn stalled_work_is_the_only_fault_only_if_the_cluster_works_otherwise() {
        let stalled = |mut survey: Survey| {
            survey.members[0].details.stalled = vec!["sagas wait".to_owned()];
            survey.is_only_stalled()
        };
        let working = || survey(&[(1, 1, 1), (2, 1, 1), (3, 1, 1)]);
        assert!(!working().is_only_stalled());
        assert!(stalled(working()));
        assert!(!stalled(survey(&[(1, 1, 1)])));
    }

    #[test]
    fn a_cluster_works_if_a_majority_follows_one_leader() {
        for (answers, verdict) in [
            (
                &[(1, 2, 2), (2, 2, 2), (3, 2, 2)][..],
                Ok("works: member 2 leads, 3 of 3 members answer"),
            ),
            (
                &[(1, 2, 2), (2, 2, 2)],
                Ok("works: member 2 leads, 2 of 3 members answer"),
            ),
            (
                &[(1, 2, 2), (2, 2, 2), (3, 3, 0)],
                Ok(
                    "works: member 2 leads, 3 of 3 members answer, member 3 follows another leader or none",
                ),
            ),
            (
                &[(1, 2, 0)],
                Err("no leader: 1 of 3 members answers, 2 are needed"),
            ),
            // A leader that has not noticed yet that it is cut off.
            (
                &[(1, 2, 1)],
                Err("no leader: 1 of 3 members answers, 2 are needed"),
            ),
            (
                &[(1, 2, 1), (2, 3, 0)][..],
                Err("no leader: 2 of 3 members answer, and no majority follows one of them"),
            ),
            (
                &[(1, 2, 3), (2, 2, 3)],
                Err("member 3 leads, but does not answer"),
            ),
            (&[], Err("no member answers")),
        ] {
            let found = survey(answers).verdict();
            let found = found.as_ref().map(String::as_str).map_err(String::as_str);
            assert_eq!(found, verdict);
        }
    }

    #[test]
    fn a_majority_that_follows_one_leader_is_not_enough() {
        type Break = fn(&mut Survey);
        let faults: [(Break, &str); 5] = [
            (
                |it| it.members[0].details.voters = vec![1, 2, 4],
                "member 4 has left the cluster",
            ),
            (|it| it.unready = [1].into(), "member 1 makes no progress"),
            (
                |it| it.unready = [2, 3].into(),
                "member 2 makes no progress",
            ),
            (
                |it| it.members[2].details.leaders = [(100, 0)].into(),
                "group 100 has no leader with a majority: it runs on 1 of 3",
            ),
            (
                |it| it.members[2].details.cluster_id = Some(8),
                "3:1 belongs to another cluster",
            ),
        ];
        for (fault, expected) in faults {
            let mut survey = survey(&[(1, 2, 1), (2, 2, 1), (3, 2, 1)]);
            for seen in &mut survey.members {
                (seen.details.cluster_id, seen.details.voters) = (Some(7), vec![1, 2, 3]);
                seen.details
                    .leaders
                    .extend((seen.id < Some(3)).then_some((101, 2)));
            }
            survey.unready = [3].into();
            survey.exclude_strangers();
            assert!(survey.verdict().is_ok());
            fault(&mut survey);
            survey.exclude_strangers();
            let verdict = survey.verdict().unwrap_err();
            assert!(verdict.contains(expected), "{verdict}");
        }
    }

    #[test]
    fn a_member_at_two_addresses_counts_once() {
        assert_eq!(survey(&[(1, 2, 1), (1, 2, 1), (2, 3, 0)]).leader(), None);
    }

    #[test]
    fn a_cluster_is_founded_if_any_member_says_so() {
        let mut survey = survey(&[(1, 0, 0), (2, 0, 0)]);
        let waits = "the cluster is not founded yet: waiting for member 3";
        let wait = |seen: &mut MemberStatus, why: &str| {
            if let Ok(status) = &mut seen.answer {
                status.not_founded = why.to_owned();
            }
        };
        for seen in &mut survey.members {
            wait(seen, waits);
        }
        assert_eq!(survey.verdict(), Err(waits.to_owned()));
        wait(&mut survey.members[1], "");
        assert_eq!(survey.not_founded(), None);
    }
}
