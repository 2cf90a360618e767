//! Random runs in which members are added, removed and replaced while transactions are open.

use super::ServiceModel;
use super::plan::{Call, Plan, Settings, Start};
use super::properties::{ANSWERED, DECIDED, Goal, IDLE, RESOLVED, liveness};
use quorate_check::SimulatedModel;
use quorate_commit::{Command, Mode, Vote, external};
use quorate_machine::NodeId;
use quorate_simulator::{Random, Time};
use quorate_views::{self as views, View};

const GOALS: &[Goal] = &[
    Goal::Committed,
    Goal::RepeatedCommit,
    Goal::Refused,
    Goal::TimedOut,
    Goal::Overtaken,
    Goal::Presumed,
    Goal::Unknown,
    Goal::Busy,
    Goal::Invalid,
    Goal::InheritedCommit,
    Goal::InheritedAbort,
    Goal::Unresolved,
    Goal::Resolved,
];

/// Returns a run with random settings, membership changes and requests.
pub(crate) fn drawn(random: &mut Random) -> SimulatedModel<ServiceModel> {
    let think_millis = random.within(20..=800);
    let settings = settings(random, think_millis);
    let (views, successors) = changes(random, settings.outlives_member);
    let mut calls = Vec::new();
    for view in &views {
        for _ in 0..random.within(1..=4) {
            calls.push(call(random, view));
        }
    }
    let plan = Plan {
        settings,
        views,
        earlier_changes: 0,
        successors,
        calls,
        records: Vec::new(),
        away: None,
        has_operator: true,
        refusals: 2,
        extras: 6,
        crashes: u8::MAX,
        duplications: 0,
        goals: GOALS,
    };
    let liveness = liveness(&[DECIDED, RESOLVED, ANSWERED, IDLE]);
    SimulatedModel::new(ServiceModel::new("changing members", plan, liveness))
        .think(Time::millis(think_millis))
        .liveness_timeout(Time::seconds(300))
        .optional(|state, model, request| match &request.command {
            // A resource need not vote no, but it must repeat a no vote that was lost.
            &views::Command::Part(external::Command::Commit(Command::Prepared { txn, vote })) => {
                let mut branches = state.clients().branches(&model.plan);
                vote == Vote::No
                    && branches.any(|(node, of, branch)| {
                        (node, of, branch.unreported) == (request.node, txn, None)
                    })
            }
            views::Command::Part(command) => state.clients().is_extra(request.node, command),
            views::Command::Enter(_) => false,
        })
}

/// Draws timeouts within which the resources usually answer, and limits that a few transactions can reach.
fn settings(random: &mut Random, think_millis: u64) -> Settings {
    let votes = (5 + think_millis * random.within(1..=6) / 10) as u32;
    let inquiry_timeout = votes * random.within(1..=4) as u32 / 2;
    let repeat = votes * random.within(2..=6) as u32 / 4;
    let mut limit = |limits: &[usize]| random.pick(limits).unwrap_or_default();
    Settings {
        remembered: limit(&[0, 1, 2, 64, 64]),
        max_coordinated: limit(&[1, 2, 64]),
        max_joined: limit(&[3, 64, 64]),
        max_participants: limit(&[2, 3, 64]),
        outlives_member: random.percent(75),
        is_removable: true,
        probes: random.percent(10),
        vote_ticks: votes..=votes + votes / 2,
        patience_ticks: inquiry_timeout..=inquiry_timeout + votes,
        repeat_ticks: repeat..=2 * repeat,
    }
}

/// Draws the views, and the members that take over the resource of a removed one, at once or in a later view.
fn changes(random: &mut Random, outlives_member: bool) -> (Vec<View>, Vec<(NodeId, NodeId)>) {
    let founders = (1..=random.within(2..=4) as u32).map(NodeId);
    // Each member is listed with its resource.
    let mut members = Vec::from_iter(founders.map(|id| (id, id)));
    let view = |number, members: &[(NodeId, NodeId)]| {
        View::new(number, members.iter().map(|(member, _)| *member))
    };
    let mut views = vec![view(0, &members)];
    let (mut abandoned, mut successors) = (Vec::new(), Vec::new());
    for (number, id) in (1..=random.within(1..=4)).zip(members.len() as u32 + 1..) {
        random.shuffle(&mut members);
        if members.len() > 1 && random.percent(90) {
            let (_, resource) = members.swap_remove(0);
            abandoned.extend(outlives_member.then_some(resource));
        }
        if random.percent(70) {
            let inherited = abandoned.pop().map(|resource| (NodeId(id), resource));
            successors.extend(inherited);
            members.push(inherited.unwrap_or((NodeId(id), NodeId(id))));
        }
        views.push(view(number, &members));
    }
    (views, successors)
}

/// Draws a request among the members of `view`. A few requests have an invalid list of participants.
fn call(random: &mut Random, view: &View) -> Call {
    let mut participants = view.members.clone();
    random.shuffle(&mut participants);
    participants.truncate(random.within(1..=3) as usize);
    match random.below(40) {
        0 => participants.clear(),
        1 => participants.push(participants[0]),
        _ => {}
    }
    Call {
        coordinator: view.members[random.below(view.members.len() as u64) as usize],
        mode: match random.percent(50) {
            true => Mode::Blocking,
            false => Mode::NonBlocking,
        },
        participants,
        start: Start::InView(view.number),
    }
}
