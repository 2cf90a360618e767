//! Fetching the records of the damaged groups from the other members.

use super::decision::{Answers, Members, Sources};
use super::{fetched, restore};
use crate::node::members;
use crate::{Node, NodeId};
use quorate_process::task::SpawnBoxed;
use quorate_storage::pieces;
use quorate_transport::{FetchError, Identity, Roster, Stage, Witness};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// A member that has not introduced itself within this time counts as absent.
const MEET_TIMEOUT: Duration = Duration::from_secs(3);

/// The other members, after all were contacted.
struct Met {
    witnesses: BTreeMap<NodeId, Witness>,
    absent: BTreeMap<NodeId, FetchError>,
    /// See [`Answers::outdated_at`].
    outdated_at: Option<NodeId>,
    /// The latest roster that any of them knows.
    roster: Roster,
}

/// Why a member's records are not fetched.
enum Unusable {
    Absent(FetchError),
    /// The member knows a later data directory of this one, so waiting cannot help.
    Outdated,
}

impl Node {
    fn roster_if_founded(&self) -> Option<(Identity, Roster)> {
        let identity = self.0.transport.identity();
        let Stage::Founded(roster) = identity.stage.clone() else {
            return None;
        };
        Some((identity, roster))
    }

    /// The sources for the first attempt at a repair.
    pub(super) fn first_sources(&self) -> Sources {
        let log = &self.0.log;
        Sources::first(fetched::remains_bytes(log), log.has_unknown_damage())
    }

    /// Brings `answers` up to date, and returns whether it fetched any records. After an error the fetched files
    /// are deleted, because they may fill the disk.
    pub(super) async fn ask(
        &self,
        answers: &mut Option<Answers>,
        from: Sources,
    ) -> io::Result<bool> {
        let Some((own, roster)) = self.roster_if_founded() else {
            return Err(io::Error::other(
                "the records are damaged, and cannot be repaired before the cluster is founded",
            ));
        };
        let mut met = self.meet_all(&own, &roster).await;
        let running = Vec::from_iter(met.witnesses.keys().copied());
        if let Some(answers) = answers.as_mut()
            && !answers.are_stale(&members_of(&met.roster), &running, from)
        {
            met.absent
                .retain(|member, _| !answers.fetched.contains(member));
            answers
                .skipped
                .retain(|member| !met.absent.contains_key(member));
            (answers.absent, answers.outdated_at) = (met.absent, met.outdated_at);
            return Ok(false);
        }
        *answers = None;
        let fetched = self.fetch(met, from).await;
        if fetched.is_err() {
            fetched::delete(&self.0.log.damaged_dir())?;
        }
        *answers = Some(fetched?);
        Ok(true)
    }

    /// Fences the members that were `met`, and then replaces the fetched records by theirs.
    async fn fetch(&self, met: Met, from: Sources) -> io::Result<Answers> {
        let (log, mut witnesses) = (&self.0.log, met.witnesses);
        let mut answers = Answers {
            members: members_of(&met.roster),
            absent: met.absent,
            outdated_at: met.outdated_at,
            ..Answers::default()
        };
        if !log.has_unknown_damage() {
            answers.groups = log.damaged_groups();
        }
        for (member, witness) in &mut witnesses {
            witness.ask_for_repair(&answers.groups);
            let refusal = witness.readmit().await.err();
            answers.absent.extend(refusal.map(|why| (*member, why)));
        }
        let damaged = log.damaged_dir();
        fetched::delete(&damaged)?;
        witnesses.retain(|member, _| !answers.absent.contains_key(member));
        for (member, mut witness) in witnesses {
            if from == Sources::One && !answers.fetched.is_empty() {
                answers.skipped.push(member);
                continue;
            }
            let dir = fetched::dir(&damaged, member);
            match fetched::fetch(&mut witness, &dir).await? {
                Ok((theirs, _)) if !has_same_members(&theirs, &met.roster) => {
                    pieces::remove_dir(&dir)?;
                    let why = refused("it knows other members than this one");
                    answers.absent.insert(member, why);
                }
                Ok((_, bytes)) => {
                    self.0.recovery.damage.fetched(bytes);
                    answers.fetched.push(member);
                }
                Err(why) => drop(answers.absent.insert(member, why)),
            }
        }
        if answers.unknown().is_empty() {
            for member in &answers.fetched {
                for group in pieces::groups(&fetched::dir(&damaged, *member))? {
                    log.suspect(group)?;
                }
            }
            log.set_all_suspected()?;
        }
        Ok(answers)
    }

    /// Connects to all other members, including those that have joined while this one was stopped.
    async fn meet_all(&self, own: &Identity, roster: &Roster) -> Met {
        let (mut found, mut absent, mut known) = (BTreeMap::new(), BTreeMap::new(), roster.clone());
        let mut outdated_at = None;
        let mut asked = BTreeSet::from([own.member]);
        loop {
            let mut meetings = JoinSet::new();
            for (member, entry) in known.present().filter(|(member, _)| asked.insert(*member)) {
                let (config, tls) = (
                    members::peer_config(self.options()),
                    self.0.peer_tls.clone(),
                );
                // The member may have moved while this one was stopped.
                let address = self.0.transport.latest_address(member);
                let (own, address) = (own.clone(), address.or_else(|| entry.address.clone()));
                meetings.spawn_boxed(async move {
                    let meeting = restore::connect_witness(
                        &config,
                        tls.as_ref(),
                        &own,
                        member,
                        address.as_ref(),
                    );
                    let met = timeout(MEET_TIMEOUT, meeting).await;
                    (member, met.unwrap_or(Err(FetchError::Unreachable)))
                });
            }
            if meetings.is_empty() {
                break;
            }
            let meetings = meetings.join_all().await;
            // A connected member may have raised its start meanwhile, and the answers may already have that one.
            let own = &self.0.transport.identity();
            for (member, met) in meetings {
                let met = met.map_err(Unusable::Absent);
                match met.and_then(|(witness, theirs)| Ok((witness, check(own, &known, theirs)?))) {
                    Ok((witness, theirs)) => {
                        known = known.merged(&theirs);
                        found.insert(member, witness);
                    }
                    Err(Unusable::Absent(why)) => drop(absent.insert(member, why)),
                    Err(Unusable::Outdated) => {
                        absent.insert(
                            member,
                            refused("it knows a later data directory of this member"),
                        );
                        outdated_at = Some(member);
                    }
                }
            }
        }
        found.retain(|member, _| known.has(*member));
        absent.retain(|member, _| known.has(*member));
        let outdated_at = outdated_at.filter(|member| known.has(*member));
        Met {
            witnesses: found,
            absent,
            outdated_at,
            roster: known,
        }
    }
}

fn members_of(roster: &Roster) -> Members {
    let members = roster.present().map(|(member, _)| member);
    Vec::from_iter(members.map(|member| (member, roster.incarnation(member))))
}

fn refused(why: &str) -> FetchError {
    FetchError::Refused(why.to_owned())
}

/// The roster of the member `theirs`, if it belongs to this cluster and neither data directory has been replaced.
fn check(own: &Identity, known: &Roster, theirs: Identity) -> Result<Roster, Unusable> {
    let is_replaced = theirs.is_replaced_in(known);
    let absent = |why| Unusable::Absent(refused(why));
    match theirs.stage {
        Stage::Founded(roster) | Stage::Bound { roster, .. }
            if roster.cluster_id != known.cluster_id =>
        {
            Err(absent("it belongs to another cluster"))
        }
        Stage::Founded(roster) if !roster.has(own.member) => {
            Err(absent("this member is not, or no longer, in its cluster"))
        }
        Stage::Founded(roster) if own.is_replaced_in(&roster) => Err(Unusable::Outdated),
        _ if is_replaced => Err(absent(
            "it has lost its data directory, or runs on an older copy",
        )),
        Stage::Founded(roster) => Ok(roster),
        _ => Err(absent("it does not know yet that the cluster is founded")),
    }
}

/// Whether no member has joined or left since `roster`, as far as the member `theirs` knows.
fn has_same_members(theirs: &Identity, roster: &Roster) -> bool {
    let merged = theirs.stage.roster().map(|theirs| roster.merged(theirs));
    merged.is_some_and(|merged| {
        merged
            .present()
            .map(|it| it.0)
            .eq(roster.present().map(|it| it.0))
    })
}
