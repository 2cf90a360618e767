//! `quorate member add`, `remove` and `replace`: membership changes.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use quorate_kv::proto::{Applicant, ChangeMembersRequest};
use quorate_kv::{Client, ClientOptions};
use serde_json::json;
use tokio::time::{Instant, sleep};

use super::leaving::Leaving;
use crate::commands::client::{ClientArgs, Needs, Reached, explained, print, runtime};
use crate::commands::cluster::survey::{PATIENCE, Survey};
use crate::outcome::Failure;
use quorate_checker::Outcome;

/// The pause before the members are asked again for a node that is to join.
const PAUSE: Duration = Duration::from_millis(300);

/// Options of `quorate member add`.
#[derive(Debug, Args)]
#[command(after_help = ADD_HELP)]
pub(crate) struct AddArgs {
    /// The ids of the new members.
    #[arg(required = true, value_name = "MEMBER")]
    members: Vec<u32>,

    #[command(flatten)]
    client: ClientArgs,
}

const ADD_HELP: &str = "\
Start the new member first, with --join: it waits until it is added. Its configuration lists at least one other member, and itself.
It takes over what is stored, and then has a vote. Keys for transactions are with one member each, so its store is empty.

An odd number of members is best: four survive the loss of one, as three do.

Example:
  quorate node --join --config node4.toml &
  quorate member add 4";

/// Options of `quorate member remove`.
#[derive(Debug, Args)]
#[command(after_help = REMOVE_HELP)]
pub(crate) struct RemoveArgs {
    /// The ids of the members to remove.
    #[arg(required = true, value_name = "MEMBER")]
    members: Vec<u32>,

    /// Remove the members even if data that only they have is lost.
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    client: ClientArgs,
}

const REMOVE_HELP: &str = "\
The member may be down. If it runs, it hands over what only it has, and ends by itself. Keys that it stores for transactions have to be
moved first, by transactions. To let it join again, start it with --join.

Example:
  quorate member remove 4";

/// Options of `quorate member replace`.
#[derive(Debug, Args)]
#[command(after_help = REPLACE_HELP)]
pub(crate) struct ReplaceArgs {
    /// The id of the member to remove.
    old: u32,

    /// The id of the new member.
    new: u32,

    /// Replace the member even if data that only it has is lost.
    #[arg(long)]
    force: bool,

    #[command(flatten)]
    client: ClientArgs,
}

const REPLACE_HELP: &str = "\
The new member gets its vote in the moment in which the old one loses it. Start the new one first, with --join.

To go on with the same number after a disk was lost, see quorate member restore.

Example:
  quorate node --join --config node4.toml &
  quorate member replace 3 4";

impl AddArgs {
    pub(super) fn run(self) -> Result<Outcome, Failure> {
        let change = Change {
            add: self.members.into_iter().collect(),
            ..Change::default()
        };
        change.run(&self.client)
    }
}

impl RemoveArgs {
    pub(super) fn run(self) -> Result<Outcome, Failure> {
        let change = Change {
            remove: self.members.into_iter().collect(),
            force: self.force,
            ..Change::default()
        };
        change.run(&self.client)
    }
}

impl ReplaceArgs {
    pub(super) fn run(self) -> Result<Outcome, Failure> {
        if self.old == self.new {
            return Err(Failure::usage(format!(
                "the new member needs another number than {}. To go on with the same one after a disk was lost: quorate member \
                 restore",
                self.old
            )));
        }
        let change = Change {
            add: [self.new].into(),
            remove: [self.old].into(),
            force: self.force,
        };
        change.run(&self.client)
    }
}

/// A requested membership change.
#[derive(Default)]
struct Change {
    add: BTreeSet<u32>,
    remove: BTreeSet<u32>,
    force: bool,
}

impl Change {
    fn run(&self, client: &ClientArgs) -> Result<Outcome, Failure> {
        let members = client.reached()?;
        runtime()?.block_on(async {
            let made = self.make(client, &members).await;
            let voters = explained(made, &members, Needs::Leader).await?;
            let line = match client.json {
                true => json!({ "members": voters }).to_string(),
                false => format!("the cluster consists of {}", list(&voters)),
            };
            print(&line)?;
            Ok(Outcome::Holds)
        })
    }

    async fn make(&self, client: &ClientArgs, members: &Reached) -> Result<Vec<u32>, Failure> {
        let (survey, add) = self.find_applicants(client, members).await?;
        let leaving = Leaving::new(&self.remove, &survey, members)?;
        let lost = leaving.hand_over().await;
        if !lost.is_empty() && !self.force {
            return Err(Failure::Cluster(format!(
                "{}. To continue anyway, and lose this data: --force",
                lost.join("; ")
            )));
        }
        tokio::select! {
            made = self.ask(client, members, &survey, add) => made,
            never = leaving.remind() => match never {},
        }
    }

    /// Has the leader change the members.
    async fn ask(
        &self,
        client: &ClientArgs,
        members: &Reached,
        survey: &Survey,
        add: Vec<Applicant>,
    ) -> Result<Vec<u32>, Failure> {
        let options = ClientOptions {
            timeout: client.timeout,
            ..ClientOptions::default()
        };
        let known = survey.addresses().chain(members.endpoints.iter().cloned());
        let asked = Client::with_tls(known, options, members.tls.clone())?;
        let mut request = ChangeMembersRequest {
            add,
            remove: self.remove.iter().copied().collect(),
            under_way: false,
        };
        loop {
            let answer = asked.change_members(&request).await?;
            if answer.done {
                // A member that was being added when this command began may have been given up since.
                let missing = self.add.iter().find(|id| !answer.voters.contains(id));
                return match missing {
                    None => Ok(answer.voters),
                    Some(id) => Err(Failure::Cluster(format!(
                        "member {id} does not answer, and the change was given up. Start it again, with --join"
                    ))),
                };
            }
            if !request.under_way {
                request.under_way = true;
                eprintln!(
                    "quorate: the change is under way, and goes on if this command is stopped; until it ends {} decide",
                    list(&answer.voters)
                );
            }
        }
    }

    /// Waits until the new members have asked to become some.
    async fn find_applicants(
        &self,
        client: &ClientArgs,
        members: &Reached,
    ) -> Result<(Survey, Vec<Applicant>), Failure> {
        let deadline = Instant::now() + client.timeout;
        loop {
            let survey = Survey::take(members, client.timeout.min(PATIENCE)).await?;
            let mut missing = None;
            let mut found = Vec::new();
            for id in &self.add {
                let mut applicants = survey.applicants(*id);
                match (applicants.pop(), applicants.pop()) {
                    (Some(one), Some(other)) => {
                        return Err(Failure::Cluster(format!(
                            "two nodes ask to become member {id}, at {} and at {}: stop one of them",
                            one.peer, other.peer
                        )));
                    }
                    (Some(applicant), None) => found.push(applicant),
                    (None, _) if survey.has(*id) => {}
                    (None, _) => missing = missing.or(Some(*id)),
                }
            }
            let Some(missing) = missing else {
                return Ok((survey, found));
            };
            if survey.answering() == 0 || Instant::now() + PAUSE > deadline {
                let why = survey.verdict().err().unwrap_or_else(|| {
                    format!(
                        "no node has asked to become member {missing}. Start it with quorate node --join and a configuration that \
                         lists a member of this cluster"
                    )
                });
                return Err(Failure::Cluster(why));
            }
            sleep(PAUSE).await;
        }
    }
}

/// "members 1, 2 and 3".
fn list(members: &[u32]) -> String {
    let ids: Vec<String> = members.iter().map(u32::to_string).collect();
    match ids.split_last() {
        Some((last, [])) => format!("member {last} alone"),
        Some((last, others)) => format!("members {} and {last}", others.join(", ")),
        None => "no members".to_owned(),
    }
}
