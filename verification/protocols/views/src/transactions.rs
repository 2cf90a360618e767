//! Two-phase commit among members that change.
//!
//! Every participant votes yes, so a transaction is aborted only because somebody has waited too long, or has left.

use crate::{group, latest, tellers, view};
use quorate_check::SimulatedModel;
use quorate_commit::{
    self as commit, Commit, Decision, Mode, Outcome, Phase, RequestId, TxnId, Vote,
};
use quorate_machine::NodeId;
use quorate_model::{ClientView, Scenario, Seen, State};
use quorate_simulator::{Random, Time};
use quorate_views::{Command, Config, Output, View, Views};
use std::collections::BTreeMap;

/// The machine of transactions. A share of work names its participant and its request.
pub type Member = Views<Commit<(u32, u64)>>;

type Found = State<Scenario<Member>>;

/// Who runs what.
struct Plan {
    founders: Vec<u32>,
    views: Vec<View>,
    /// The participants of each transaction. Every other one is not to block.
    transactions: Vec<Vec<u32>>,
}

fn mode(request: u64) -> Mode {
    match request % 2 {
        0 => Mode::Blocking,
        _ => Mode::NonBlocking,
    }
}

fn transactions(name: &str, plan: Plan) -> Scenario<Member> {
    let last = plan.views.iter().flat_map(|view| &view.members).max();
    let last = last.map_or(0, |last| last.0);
    let nodes = plan.founders.iter().copied().fold(last, u32::max);
    let founders: Vec<NodeId> = plan.founders.iter().copied().map(NodeId).collect();
    let config = move |id, _: &[NodeId]| {
        let within = move |view: &View| {
            commit::Config::new(view.name(id), view.names()).after_changes(view.number)
        };
        Config {
            learn: commit::take_over,
            ..Config::new(id, founders.clone(), within)
        }
    };
    let mut scenario = group::<Commit<(u32, u64)>>(name, nodes, config);
    scenario = tellers(scenario, plan.views, true);
    for (request, participants) in (0..).zip(plan.transactions) {
        let work = participants.iter().map(|id| (NodeId(*id), (*id, request)));
        scenario = scenario.client([Command::Part(commit::Command::Begin {
            request: RequestId(request),
            mode: mode(request),
            work: work.collect(),
        })]);
        for id in participants {
            scenario = scenario.client_fn(move |client, node| {
                let answer = (node == NodeId(id)).then(|| resource(client, (id, request)));
                answer.flatten().map(Command::Part)
            });
        }
    }
    scenario
        .forget(crate::repeated)
        .always_because("members apply the same decision", |state| {
            agree(state, |_| Vec::new())
        })
        .always_because(
            "members apply the decision that the caller received",
            |state| agree(state, reported),
        )
        .sometimes("a transaction is committed", |state| {
            told(state).any(|(_, _, decision)| decision == Decision::Commit)
        })
        .leads_to("no participant stays uncertain", is_uncertain, |state| {
            !is_uncertain(state)
        })
}

/// What the resource of a node says next about its share of a transaction: again and again, as a node that has stopped does not hear it.
fn resource(
    client: &ClientView<'_, Member>,
    share: (u32, u64),
) -> Option<commit::Command<(u32, u64)>> {
    let outputs = || {
        client.outputs().filter_map(|output| match output {
            Output::Part(output) => Some(output),
            _ => None,
        })
    };
    let Some(Command::Part(said)) = client.request() else {
        let mut asked = outputs().filter_map(|output| match output {
            commit::Output::Prepare { txn, work } if *work == share => Some(*txn),
            _ => None,
        });
        let (txn, vote) = (asked.next()?, Vote::Yes);
        return Some(commit::Command::Prepared { txn, vote });
    };
    let (commit::Command::Prepared { txn, .. } | commit::Command::Done { txn }) = said else {
        return None;
    };
    let is_told = outputs().any(|output| match output {
        commit::Output::Commit { txn: one } | commit::Output::Abort { txn: one } => one == txn,
        _ => false,
    });
    match is_told {
        true => Some(commit::Command::Done { txn: *txn }),
        false => Some(said.clone()),
    }
}

/// What resources were told, each with its node.
fn told(state: &Found) -> impl Iterator<Item = (NodeId, TxnId, Decision)> {
    state.clients().seen().iter().filter_map(|seen| match seen {
        Seen::Told {
            node,
            output: Output::Part(output),
        } => match output {
            commit::Output::Commit { txn } => Some((*node, *txn, Decision::Commit)),
            commit::Output::Abort { txn } => Some((*node, *txn, Decision::Abort)),
            _ => None,
        },
        _ => None,
    })
}

/// The outcomes that callers have received.
fn reported(state: &Found) -> Vec<(TxnId, Decision)> {
    let reported = state.clients().outputs().filter_map(|output| match output {
        Output::Part(commit::Output::Finished { txn, outcome, .. }) => match outcome {
            Outcome::Committed => Some((*txn, Decision::Commit)),
            Outcome::Aborted(_) => Some((*txn, Decision::Abort)),
            Outcome::Unknown => None,
        },
        _ => None,
    });
    reported.collect()
}

/// Whether the resources of all present members received the same decisions, and those of `known`.
fn agree(state: &Found, known: fn(&Found) -> Vec<(TxnId, Decision)>) -> Result<(), String> {
    let Some(latest) = latest(state) else {
        return Ok(());
    };
    let present = told(state).filter(|(node, ..)| latest.has(*node));
    let present = present.map(|(_, txn, decision)| (txn, decision));
    let reused = reused_ids(state);
    let decisions = known(state).into_iter().chain(present);
    match commit::invariants::disagreement(decisions.filter(|(txn, _)| !reused.contains(txn))) {
        Some(txn) => Err(format!("{txn} is both committed and aborted")),
        None => Ok(()),
    }
}

/// The ids that name two transactions, whose decisions may differ. If damage hits every record of every member, the repair
/// assumes that no transaction has run, and ids begin again. The simulation `commit-service` checks that crashes reuse none,
/// and unit tests of `Commit` and `Views` that no other repair is accepted.
fn reused_ids(state: &Found) -> Vec<TxnId> {
    let mut first = BTreeMap::new();
    let reused = state.clients().outputs().filter_map(|output| match output {
        Output::Part(commit::Output::Begun { request, txn }) => {
            (*first.entry(*txn).or_insert(request) != request).then_some(*txn)
        }
        _ => None,
    });
    reused.collect()
}

/// Whether a member is uncertain about a transaction.
fn is_uncertain(state: &Found) -> bool {
    let mut members = state.machines().filter_map(Views::machine);
    members.any(|member| {
        let mut joined = member.participant().joined();
        joined.any(|(_, part)| part.phase == Phase::Uncertain)
    })
}

/// A long run: members leave for good, with and without open transactions, and others come.
pub fn drawn(random: &mut Random) -> SimulatedModel<Scenario<Member>> {
    let founders: Vec<u32> = (1..=random.within(1..=4) as u32).collect();
    let (mut members, mut next) = (founders.clone(), founders.len() as u32 + 1);
    let views = (1..=random.within(1..=5)).map(|number| {
        random.shuffle(&mut members);
        let leaving = random.within(0..=(members.len() as u64 - 1) / 2);
        members.truncate(members.len() - leaving as usize);
        let coming = random.within(0..=2) as u32;
        members.extend(next..next + coming);
        next += coming;
        view(number, &members)
    });
    let views: Vec<View> = views.collect();
    let sets = std::iter::once(&founders).cloned();
    let sets = sets.chain(
        views
            .iter()
            .map(|view| view.members.iter().map(|id| id.0).collect()),
    );
    let sets: Vec<Vec<u32>> = sets.collect();
    let begun = (0..random.within(1..=10)).map(|_| {
        let mut participants = sets[random.below(sets.len() as u64) as usize].clone();
        random.shuffle(&mut participants);
        participants.truncate(random.within(1..=3) as usize);
        participants
    });
    let plan = Plan {
        founders,
        transactions: begun.collect(),
        views,
    };
    SimulatedModel::new(transactions("random views", plan))
        .think(Time::millis(random.within(20..=500)))
        .count("transactions committed", |state, _| {
            let mut committed: Vec<TxnId> = told(state)
                .filter(|(_, _, decision)| *decision == Decision::Commit)
                .map(|(_, txn, _)| txn)
                .collect();
            committed.sort_unstable();
            committed.dedup();
            committed.len() as u64
        })
}
