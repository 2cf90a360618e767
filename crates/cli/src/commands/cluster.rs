//! `quorate cluster`: a local cluster, the founding and the status of a cluster, and leadership transfer.

use clap::{Args, Subcommand};
use quorate::replica::Unsupported;
use quorate_admin::{MemberStatus, Survey};
use quorate_kv::Client;
use quorate_tool_support::{Failure, Outcome, print, runtime};
use serde_json::{Value, json};

use super::client::ClientArgs;

/// Options of `quorate cluster`.
#[derive(Debug, Args)]
#[command(after_help = crate::features::without_missing_examples(HELP))]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    request: Request,

    #[command(flatten)]
    client: ClientArgs,
}

const HELP: &str = "\
The exit status of `status` is 0 only if a majority of the members answers and follows one leader that takes writes, and 3 otherwise.
It is also 3 if they make no progress, if a member lacks some of its data, if the members' copies differ, or if one of the addresses
belongs to another cluster, or if a store for transactions is damaged.
Different access rules, a clock that is far off and a lost store for transactions are warnings.
The word in brackets is the verdict of the other members' failure detectors: alive, suspected or dead.

Examples:
  quorate cluster local
  quorate cluster init
  quorate cluster status
  quorate cluster hand-over --to 3
  quorate cluster status --endpoints 127.0.0.1:7201 --json";

#[derive(Debug, Subcommand)]
enum Request {
    /// Run a cluster on this machine until Ctrl-C.
    #[cfg(feature = "tools")]
    Local(quorate_demo::LocalArgs),
    /// Found a new cluster, once all its members run with empty data directories.
    ///
    /// Run it once, when you deploy the cluster. It changes nothing if the cluster exists. Do not run it at every start:
    /// it would found an empty cluster whenever the members' volumes are missing.
    Init {
        /// Do not wait for this member, which must be restored before its first start; repeat the option or use commas.
        #[arg(long, value_name = "MEMBER", value_delimiter = ',')]
        without: Vec<u32>,
    },
    /// Print one line for every member, and whether the cluster works.
    Status {
        /// Fail unless every member keeps up with the leader, and has a working disk and working links. Wait for this before
        /// you stop the next member.
        #[arg(long)]
        all: bool,
    },
    /// Transfer leadership to another member, within milliseconds and without losing a request.
    ///
    /// A member that is stopped by SIGTERM or Ctrl-C does so by itself.
    #[command(alias = "move-leader")]
    HandOver {
        /// The id of the new leader; by default a member with the most complete log.
        #[arg(long, value_name = "MEMBER")]
        to: Option<u32>,
    },
}

impl ClusterArgs {
    /// Makes the request.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let ClusterArgs { request, client } = self;
        match request {
            #[cfg(feature = "tools")]
            Request::Local(local) => local.run(|| client.cluster()),
            Request::Init { without } => {
                let cluster = client.cluster()?;
                let is_new = runtime()?.block_on(cluster.init(&without, client.timeout))?;
                print(&match (client.json, is_new) {
                    (true, _) => json!({ "existed": !is_new }).to_string(),
                    (false, true) => "the cluster is founded".to_owned(),
                    (false, false) => "the cluster exists already".to_owned(),
                })?;
                Ok(Outcome::Holds)
            }
            Request::Status { all } => {
                let cluster = client.cluster()?;
                let survey =
                    runtime()?.block_on(Survey::take_with_readiness(&cluster, client.timeout))?;
                status(&client, &survey, all)
            }
            // The request would carry 0 as "any member".
            Request::HandOver { to: Some(0) } => {
                Err(Failure::Cluster("there is no member 0".to_owned()))
            }
            Request::HandOver { to } => runtime()?.block_on(hand_over(&client, to)),
        }
    }
}

/// Prints what the members say.
fn status(client: &ClientArgs, survey: &Survey, all: bool) -> Result<Outcome, Failure> {
    for seen in &survey.members {
        let line = match client.json {
            true => with_state(json_of(seen), seen, survey).to_string(),
            false => line(seen, survey.applied()) + &state_of(seen, survey),
        };
        print(&line)?;
    }
    for id in survey.joiner_ids() {
        let why = format!("a node asks to become member {id}: quorate member add {id}");
        match client.json {
            true => print(&json!({ "id": id, "asks_to_join": true }).to_string())?,
            false => print(&why)?,
        }
    }
    let verdict = match all {
        true => survey.verdict_of_all(),
        false => survey.verdict(),
    };
    let warnings = survey.warnings();
    for warning in warnings.iter().filter(|_| !client.json) {
        print(&format!("warning: {warning}"))?;
    }
    let last = match client.json {
        true => json!({
            "works": verdict.is_ok(),
            "leader": survey.leader(),
            "answering": survey.answering(),
            "members": survey.total(),
            "needed": survey.needed(),
            "warnings": warnings,
            "verdict": verdict.as_ref().unwrap_or_else(|why| why),
        })
        .to_string(),
        false => verdict.as_ref().unwrap_or_else(|why| why).clone(),
    };
    print(&last)?;
    Ok(match verdict {
        Ok(_) => Outcome::Holds,
        Err(_) => Outcome::Cluster,
    })
}

/// Has the leader hand over, and prints who leads then.
async fn hand_over(client: &ClientArgs, to: Option<u32>) -> Result<Outcome, Failure> {
    let cluster = client.cluster()?;
    let survey = Survey::take_until(&cluster, client.timeout, |it| it.leader().is_some()).await?;
    if let Some(consensus) = survey.consensus() {
        Unsupported::check(consensus, Unsupported::HAND_OVER)
            .map_err(|error| Failure::usage(error.to_string()))?;
    }
    let leader = survey.leader().and_then(|leader| {
        let mut members = survey.members.iter();
        members.find(|seen| seen.id == Some(leader) && seen.answer.is_ok())
    });
    let Some((leader, address)) = leader.and_then(|seen| Some((seen.id?, &seen.address))) else {
        let why = survey.verdict().err();
        return Err(Failure::Cluster(
            why.unwrap_or_else(|| "no leader".to_owned()),
        ));
    };
    let options = client.store_options();
    let asked = Client::with_credentials([address.clone()], options, cluster.credentials())?;
    let now = asked.hand_over(leader, to).await?;
    let line = match (client.json, now) {
        (true, now) => json!({ "before": leader, "leader": now }).to_string(),
        (false, Some(now)) if now == leader => format!("member {leader} leads"),
        (false, Some(now)) => format!("member {now} leads instead of member {leader}"),
        (false, None) => format!("member {leader} is no longer the leader"),
    };
    print(&line)?;
    Ok(Outcome::Holds)
}

fn line(seen: &MemberStatus, applied: u64) -> String {
    let member = seen
        .id
        .map_or_else(String::new, |id| format!("  member {id}"));
    let said = match &seen.answer {
        Ok(status) if !status.not_founded.is_empty() => status.not_founded.clone(),
        Ok(status) => {
            let behind = match applied.saturating_sub(status.applied) {
                0 => String::new(),
                behind => format!("  {behind} behind"),
            };
            let full = match status.refuses_writes.as_str() {
                "" => String::new(),
                why => format!("  {why}"),
            };
            let lacked = seen.data().iter().filter(|it| !it.incomplete.is_empty());
            let lacked = String::from_iter(lacked.map(|it| format!("  {} incomplete", it.name)));
            format!(
                "{}  term {}  applied {}  {}{behind}{full}{lacked}",
                status.role,
                status.term,
                status.applied,
                seen.consensus().unwrap_or_default()
            )
        }
        Err(why) => why.clone(),
    };
    format!("{}{member}  {said}", seen.address)
}

/// The verdict of the other members' failure detectors, and the members that disagree with it.
fn state_of(seen: &MemberStatus, survey: &Survey) -> String {
    let Some((id, state)) = seen.id.and_then(|id| Some((id, survey.state_of(id)?))) else {
        return String::new();
    };
    let verdicts = survey.verdicts_on(id).into_iter();
    let dissent = verdicts.filter(|(_, verdict)| *verdict != state);
    let dissent = dissent.map(|(judge, verdict)| format!(", {verdict} to member {judge}"));
    format!("  [{state}{}]", dissent.collect::<String>())
}

fn with_state(mut member: Value, seen: &MemberStatus, survey: &Survey) -> Value {
    let state = seen.id.and_then(|id| survey.state_of(id));
    let verdicts = seen.id.into_iter().flat_map(|id| survey.verdicts_on(id));
    let verdicts = verdicts.map(|(judge, verdict)| (judge.to_string(), verdict.name()));
    member["state"] = json!(state.map(|state| state.name()));
    member["seen_by"] = verdicts.collect();
    member
}

fn json_of(seen: &MemberStatus) -> Value {
    match &seen.answer {
        Ok(status) => json!({
            "endpoint": seen.address,
            "id": status.id,
            "consensus": seen.consensus(),
            "role": status.role,
            "term": status.term,
            "leader": (status.leader > 0).then_some(status.leader),
            "applied": status.applied,
            "not_founded": Some(&status.not_founded).filter(|missing| !missing.is_empty()),
            "refuses_writes": Some(&status.refuses_writes).filter(|why| !why.is_empty()),
            "data": Vec::from_iter(seen.data().iter().map(|data| json!({
                "name": data.name,
                "incomplete": Some(&data.incomplete).filter(|why| !why.is_empty()),
                "minority": data.minority,
                "disputed": data.disputed,
                "comparisons": data.comparisons,
                "supported_version": data.supported_version,
                "version_in_effect": data.version_in_effect,
            }))),
            "findings": Vec::from_iter(seen.findings().iter().map(|finding| json!({
                "kind": finding.kind,
                "level": finding.severity,
                "message": finding.message,
                "peer": finding.peer,
            }))),
        }),
        Err(why) => json!({ "endpoint": seen.address, "id": seen.id, "error": why }),
    }
}
