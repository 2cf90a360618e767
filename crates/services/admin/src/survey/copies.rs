//! Whether the members have complete and equal copies of their data, the same access rules, and the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

use quorate::NodeId;
use quorate::node::Severity;
use quorate::replica::{Comparison, Unsupported};
use quorate_client::{Backup, DataStatus, StatusDetails};

use super::{MemberStatus, Survey};
use crate::{TRANSACTIONS, TRANSACTIONS_LACK_MAJORITY};

/// A clock that differs from the others by more than this is reported.
const CLOCK_OFFSET_MAX_MS: u64 = 10_000;

/// How far the clock in `details`, which have just arrived, is ahead of this machine's.
pub(super) fn clock_offset_ms(details: &StatusDetails) -> Option<i64> {
    let now = SystemTime::UNIX_EPOCH.elapsed().ok()?.as_millis();
    i64::try_from(i128::from(details.clock_ms?) - i128::try_from(now).ok()?).ok()
}

impl MemberStatus {
    /// The state of each kind of data on the member.
    pub fn data(&self) -> &[DataStatus] {
        &self.details.data
    }

    /// Whether the member lists its data, and has none of this name.
    fn lacks(&self, name: &str) -> bool {
        !self.data().is_empty() && self.data().iter().all(|data| data.name != name)
    }
}

impl Survey {
    /// The members that answer, each once.
    pub(super) fn answering_members(&self) -> BTreeMap<u32, &MemberStatus> {
        let answering = self.members.iter().filter(|seen| seen.answer.is_ok());
        let answering = answering.filter_map(|seen| Some((seen.id?, seen)));
        answering.filter(|(id, _)| self.counts(*id)).collect()
    }

    /// The names of the data that backups treat in this way, each with the addresses of the members that list it.
    pub(crate) fn data_with(&self, backup: Backup) -> BTreeMap<&str, Vec<&str>> {
        let mut found = BTreeMap::<&str, Vec<&str>>::new();
        for seen in self.answering_members().into_values() {
            for data in seen.data().iter().filter(|data| data.backup() == backup) {
                found.entry(&data.name).or_default().push(&seen.address);
            }
        }
        found
    }

    /// For each kind of data, the differences that any member has found. Members that do not answer are left out, so
    /// that stopping the one in the minority makes the cluster work again.
    fn comparisons(&self) -> BTreeMap<&str, Comparison> {
        let members = self.answering_members();
        let mut found = BTreeMap::<&str, [BTreeSet<u32>; 2]>::new();
        for data in members.values().flat_map(|seen| seen.data()) {
            let [minority, disputed] = found.entry(&data.name).or_default();
            minority.extend(&data.minority);
            disputed.extend(&data.disputed);
        }
        let answering = |ids: &BTreeSet<u32>| {
            let ids = ids.iter().filter(|id| members.contains_key(id));
            Vec::from_iter(ids.copied().map(NodeId))
        };
        let comparison = |[minority, disputed]: [BTreeSet<u32>; 2]| {
            let mut comparison = Comparison::default();
            comparison.minority = answering(&minority);
            if minority.is_empty() && answering(&disputed).len() > 1 {
                comparison.disputed = answering(&disputed);
            }
            comparison
        };
        let found = found.into_iter();
        found.map(|(name, ids)| (name, comparison(ids))).collect()
    }

    /// Describes the first kind of data whose copies differ between members that answer, with the remedy.
    pub fn difference(&self) -> Option<String> {
        self.comparisons().into_iter().find_map(|(name, found)| {
            let remedy = match found.minority.is_empty() {
                true => "see \"Copies that differ\" in the manual",
                false => {
                    "stop it, keep its data directory elsewhere, and run quorate member restore"
                }
            };
            Some(format!("{name}: {}: {remedy}", found.describe()?))
        })
    }

    /// Describes the first voter that answers and lacks some of its data. It need not follow `leader` yet.
    pub(super) fn incomplete(&self, leader: u32) -> Option<String> {
        self.answering_members().into_iter().find_map(|(id, seen)| {
            let follows = seen.answer.as_ref().is_ok_and(|it| it.leader == leader);
            let votes = self.voters().is_none_or(|voters| voters.contains(&id));
            let data = seen.data().iter().find(|it| !it.incomplete.is_empty())?;
            let (name, why) = (&data.name, &data.incomplete);
            let apart = if follows {
                ""
            } else {
                ", and follows another leader or none"
            };
            votes.then(|| format!("{name}: member {id} {why}{apart}"))
        })
    }

    /// Describes the data of which a member in `leaving` has a good copy, while no other member that answers has one.
    pub(crate) fn last_copies(&self, leaving: &BTreeSet<u32>) -> Vec<String> {
        let members = self.answering_members();
        let last_copy = |(name, found): (&str, Comparison)| {
            let is_good = |id: &&u32| {
                let mut all = members[*id].data().iter();
                let lacks = all.any(|it| it.name == name && !it.incomplete.is_empty());
                !lacks && !found.minority.contains(&NodeId(**id))
            };
            let mut staying = members.keys().filter(|id| !leaving.contains(id)).peekable();
            // If all members are replaced, the change itself waits for the new ones.
            staying.peek()?;
            let owner = members.keys().find(is_good)?;
            staying.find(is_good).is_none().then(|| {
                format!(
                    "{name}: member {owner} has a complete copy, and no member that stays has one"
                )
            })
        };
        self.comparisons()
            .into_iter()
            .filter_map(last_copy)
            .collect()
    }

    /// Returns a member that stays and has lost its store for transactions, if the other members that stay are no
    /// majority of the present ones. The transactions' next view needs such a majority after `leaving` have stopped.
    pub(crate) fn blocks_transactions(&self, leaving: &BTreeSet<u32>) -> Option<u32> {
        let (lost, intact): (BTreeMap<_, _>, BTreeMap<_, _>) =
            (self.answering_members().into_iter()).partition(|(_, seen)| seen.lacks(TRANSACTIONS));
        let staying = intact.keys().filter(|id| !leaving.contains(id)).count();
        let is_harmful = staying < intact.len() && staying < self.needed();
        lost.into_keys()
            .find(|id| is_harmful && !leaving.contains(id))
    }

    /// Returns a member that stays and does not answer, if transactions lack a majority without it because others have
    /// lost their stores. A change could then end before they have entered its view, and the next one would stop them.
    pub(crate) fn needed_by_transactions(&self, leaving: &BTreeSet<u32>) -> Option<u32> {
        let answering = self.answering_members();
        let intact = answering.values().filter(|it| !it.lacks(TRANSACTIONS));
        let intact = intact.count();
        let is_at_risk = intact < answering.len() && intact < self.needed();
        let mut staying = self.voters()?.iter().filter(|id| !leaving.contains(id));
        let silent = staying.find(|id| !answering.contains_key(id)).copied();
        silent.filter(|_| is_at_risk && !self.has_majority_lost_stores())
    }

    /// Whether a majority has lost its stores for transactions. Transactions then cannot enter another view.
    pub(crate) fn has_majority_lost_stores(&self) -> bool {
        let members = self.answering_members().into_values();
        members.filter(|seen| seen.lacks(TRANSACTIONS)).count() >= self.needed()
    }

    /// The members' findings, and the differences between members that do not keep the cluster from working: access
    /// rules, clocks, data that a member does not keep at all, and versions that are not in effect yet.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::from_iter(self.different_rules());
        warnings.extend(self.wrong_clocks());
        warnings.extend(self.absent_data());
        warnings.extend(self.rollouts());
        warnings.extend(self.finding_warnings());
        let mut stalled = self.stalled_work();
        warnings.extend(
            stalled
                .find(|why| *why == TRANSACTIONS_LACK_MAJORITY)
                .cloned(),
        );
        warnings
    }

    /// Describes each state machine of which a member's program has a later version than the one in effect.
    fn rollouts(&self) -> Vec<String> {
        let members = self.answering_members();
        let rollout = |name: &str| {
            let copies = Vec::from_iter(members.iter().filter_map(|(id, seen)| {
                Some((id, seen.data().iter().find(|data| data.name == name)?))
            }));
            let in_effect = copies
                .iter()
                .filter_map(|(_, it)| it.version_in_effect)
                .max()?;
            let latest = copies
                .iter()
                .filter_map(|(_, it)| it.supported_version)
                .max()?;
            let supporting = copies
                .iter()
                .filter(|(_, it)| it.supported_version == Some(latest));
            let ids = Vec::from_iter(supporting.map(|(id, _)| id.to_string()));
            (latest > in_effect).then(|| {
                let (count, total, ids) = (ids.len(), self.total(), ids.join(", "));
                format!("{name}: version {in_effect} is in effect; members with version {latest}: {ids} ({count} of {total})")
            })
        };
        self.comparisons().into_keys().filter_map(rollout).collect()
    }

    /// Names the data that a member does not list, although another one does or every member should.
    fn absent_data(&self) -> Vec<String> {
        let mut names = BTreeSet::from_iter(self.comparisons().into_keys());
        names.insert(TRANSACTIONS);
        let mut warnings = Vec::new();
        for (id, seen) in self.answering_members() {
            for name in names.iter().filter(|name| seen.lacks(name)) {
                let is_fixed =
                    Unsupported::check(&seen.details.consensus, Unsupported::MEMBERSHIP_CHANGES)
                        .is_err();
                let way_out = match is_fixed {
                    true => "the members are fixed, so only a new cluster ends this",
                    false if self.has_majority_lost_stores() => {
                        "a majority has lost its stores, so only a new cluster ends this"
                    }
                    false => "remove it, and add it again with an empty data directory",
                };
                warnings.push(match *name {
                    TRANSACTIONS => format!("member {id} lost its store for transactions, and takes no part in them: {way_out}"),
                    _ => format!("{name}: the program of member {id} does not keep this data"),
                });
            }
        }
        warnings
    }

    /// Like [`Survey::verdict`], and also an error unless every member answers, follows the leader, is ready and has no
    /// finding worse than a notice. Any one member may then be stopped.
    pub fn verdict_of_all(&self) -> Result<String, String> {
        let verdict = self.verdict()?;
        let is_astray = self
            .leader()
            .is_none_or(|leader| !self.astray(leader).is_empty());
        let partial = verdict.replacen("works", "works, but not with all members", 1);
        if is_astray || self.answering() < self.total() {
            return Err(partial);
        }
        let unready = || {
            Some(format!(
                "member {} is not ready: see its /readyz",
                self.unready.first()?
            ))
        };
        match self.worst_finding(Severity::Degraded).or_else(unready) {
            Some(why) => Err(format!("{partial}, but {why}")),
            None => Ok(verdict),
        }
    }

    fn different_rules(&self) -> Option<String> {
        let mut by_rules = BTreeMap::<u32, Vec<String>>::new();
        for (id, seen) in self.answering_members() {
            if let Some(rules) = seen.details.rules {
                by_rules.entry(rules).or_default().push(id.to_string());
            }
        }
        let groups = by_rules.iter().map(|(rules, ids)| {
            let members = if ids.len() == 1 { "member" } else { "members" };
            match rules {
                0 => format!("none on {members} {}", ids.join(", ")),
                _ => format!("{rules:08x} on {members} {}", ids.join(", ")),
            }
        });
        let groups = Vec::from_iter(groups).join("; ");
        (by_rules.len() > 1).then(|| format!("the members have different access rules: {groups}"))
    }

    /// Compares each clock with the median. This machine's clock decides if the number of members is even.
    fn wrong_clocks(&self) -> Vec<String> {
        let members = self.answering_members().into_iter();
        let offsets =
            Vec::from_iter(members.filter_map(|(id, it)| Some((id, it.clock_offset_ms?))));
        let mut sorted = Vec::from_iter(offsets.iter().map(|(_, offset)| *offset));
        sorted.extend(sorted.len().is_multiple_of(2).then_some(0));
        sorted.sort_unstable();
        let median = sorted[sorted.len() / 2];
        let wrong = offsets.into_iter().filter_map(|(id, offset)| {
            let direction = if offset > median {
                "ahead of"
            } else {
                "behind"
            };
            let off_ms = offset.abs_diff(median);
            (off_ms > CLOCK_OFFSET_MAX_MS).then(|| {
                let seconds = off_ms / 1000;
                format!("the clock of member {id} is {seconds} s {direction} the others")
            })
        });
        wrong.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::survey;
    use super::*;

    /// A cluster of three that follows member 1, in which each member reports one kind of data.
    fn with_data(change: impl Fn(u32, &mut DataStatus)) -> Survey {
        let mut survey = survey(&[(1, 2, 1), (2, 2, 1), (3, 2, 1)]);
        for seen in &mut survey.members {
            let mut data = DataStatus::default();
            data.name = "carts".to_owned();
            change(seen.id.unwrap(), &mut data);
            let mut transactions = DataStatus::default();
            transactions.name = TRANSACTIONS.to_owned();
            seen.details.data = vec![data, transactions];
            seen.details.consensus = "raft".to_owned();
        }
        survey
    }

    #[test]
    fn a_difference_is_a_fault_while_the_differing_member_answers() {
        let mut survey = with_data(|id, data| data.minority.extend((id == 2).then_some(3)));
        let verdict = survey.verdict().unwrap_err();
        assert!(verdict.starts_with("carts: the copy of member 3 differs from the majority"));
        survey.members[2].answer = Err("stopped".to_owned());
        assert!(survey.verdict().is_ok());

        let survey = with_data(|_, data| data.disputed = vec![1, 2, 3]);
        let verdict = survey.verdict().unwrap_err();
        assert!(verdict.contains("members 1, 2, 3 differ"), "{verdict}");
    }

    #[test]
    fn incomplete_and_differing_members_are_not_counted_as_copies() {
        let survey = with_data(|id, data| match id {
            2 => data.incomplete = "is waiting".to_owned(),
            _ => data.minority = vec![3],
        });
        assert_eq!(survey.incomplete(1).unwrap(), "carts: member 2 is waiting");
        assert_eq!(survey.last_copies(&[1].into()).len(), 1);
        assert!(survey.last_copies(&[2, 3].into()).is_empty());
        assert!(survey.last_copies(&[1, 2, 3].into()).is_empty());
    }

    #[test]
    fn an_incomplete_member_that_knows_no_leader_yet_fails_the_verdict() {
        let mut survey =
            with_data(|id, data| data.incomplete.extend((id == 3).then_some("is waiting")));
        survey.members[2].answer.as_mut().unwrap().leader = 0;
        let verdict = survey.verdict().unwrap_err();
        assert!(
            verdict.starts_with("carts: member 3 is waiting"),
            "{verdict}"
        );
    }

    #[test]
    fn data_that_a_member_does_not_keep_is_a_warning() {
        let mut survey = with_data(|_, _| {});
        survey.members[0].details.data.remove(0);
        survey.members[1].details.data.remove(1);
        survey.members[2].details.data.clear();
        let warnings = survey.warnings();
        assert_eq!(warnings.len(), 2);
        assert!(warnings[0].starts_with("carts: the program of member 1"));
        assert!(warnings[1].starts_with("member 2 lost") && warnings[1].contains("add it again"));
        survey.members[1].details.consensus = "zab".to_owned();
        assert!(survey.warnings()[1].contains("only a new cluster"));
    }

    #[test]
    fn a_member_without_its_store_for_transactions_must_leave_before_the_others() {
        let mut survey = with_data(|_, _| {});
        assert_eq!(survey.blocks_transactions(&[2, 3].into()), None);
        survey.members[0].details.data.remove(1);
        assert_eq!(survey.blocks_transactions(&[3].into()), Some(1));
        assert_eq!(survey.blocks_transactions(&[1].into()), None);
        assert_eq!(survey.blocks_transactions(&[].into()), None);
        // Transactions have no majority anyway, and the other services need the repair.
        survey.members[2].answer = Err("stopped".to_owned());
        assert_eq!(survey.blocks_transactions(&[3].into()), None);
    }

    #[test]
    fn transactions_without_a_majority_are_a_warning_that_recommends_a_new_cluster() {
        let mut survey = with_data(|_, _| {});
        for seen in &mut survey.members {
            seen.details.stalled = vec![TRANSACTIONS_LACK_MAJORITY.to_owned()];
        }
        assert!(survey.verdict().is_ok());
        assert_eq!(survey.warnings(), [TRANSACTIONS_LACK_MAJORITY]);
        for seen in &mut survey.members[..2] {
            seen.details.data.remove(1);
        }
        let warnings = survey.warnings();
        assert!(warnings[0].contains("only a new cluster"), "{warnings:?}");
    }

    #[test]
    fn a_change_waits_for_a_silent_member_that_transactions_need() {
        let mut survey = with_data(|_, _| {});
        for seen in &mut survey.members {
            seen.details.voters = vec![1, 2, 3];
        }
        survey.members[2].answer = Err("stopped".to_owned());
        assert_eq!(survey.needed_by_transactions(&[].into()), None);
        survey.members[0].details.data.remove(1);
        assert_eq!(survey.needed_by_transactions(&[].into()), Some(3));
        assert_eq!(survey.needed_by_transactions(&[3].into()), None);
    }

    #[test]
    fn the_verdict_of_all_needs_every_member() {
        let mut survey = with_data(|_, _| {});
        assert!(survey.verdict_of_all().is_ok());
        survey.members[2].answer.as_mut().unwrap().leader = 0;
        assert!(survey.verdict().is_ok() && survey.verdict_of_all().is_err());
        survey.members[2].answer = Err("stopped".to_owned());
        assert!(survey.verdict().is_ok() && survey.verdict_of_all().is_err());
    }

    #[test]
    fn the_member_whose_clock_differs_is_named_even_if_the_clients_clock_is_wrong() {
        let mut survey = with_data(|_, _| {});
        for (offsets_s, expected) in [
            ([0, 2, -3], None),
            ([900, 901, 902], None),
            ([0, 3600, 0], Some("member 2 is 3600 s ahead of")),
            ([900, 900, 0], Some("member 3 is 900 s behind")),
        ] {
            for (seen, offset_s) in survey.members.iter_mut().zip(offsets_s) {
                seen.clock_offset_ms = Some(offset_s * 1000);
            }
            let expected = expected.map(|words| format!("the clock of {words} the others"));
            assert_eq!(survey.warnings(), Vec::from_iter(expected));
        }
    }
}
