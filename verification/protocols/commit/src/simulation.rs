//! Random simulation of two-phase commit with many concurrent transactions. It reuses the callers, resources and
//! properties of `CommitModel`.
//!
//! A simulation run has two to five nodes, each of which can be a coordinator, a participant and a Paxos member.
//! Transactions have random participants, and alternate between blocking and non-blocking mode.

use crate::{CommitModel, Limits, Node, liveness, scopes};
use quorate_check::{RunEvent, SimulatedModel};
use quorate_commit::{Command, Outcome, Output, Phase, Vote};
use quorate_model::State;
use quorate_simulator::{Random, Time};

/// Returns a simulated cluster with a random number of nodes, random timeouts and random transactions.
pub fn drawn(random: &mut Random) -> SimulatedModel<CommitModel> {
    let nodes = random.within(2..=5) as u32;
    let votes = random.within(5..=100) as u32;
    let timeout_ticks = votes * random.within(1..=3) as u32;
    let repeat = random.within(3..=80) as u32;
    let max_coordinated = random.pick(&[1, 3, 1024]).unwrap_or(3);
    let transactions = (0..random.within(5..=30)).map(|_| transaction(random, nodes));
    let loses_a_disk = votes.is_multiple_of(8);
    let limits = Limits {
        nodes,
        transactions: transactions.collect(),
        mixes: true,
        refusals: u8::MAX,
        questions: u8::MAX,
        remembered: random.pick(&[0, 1, 8, 1024]).unwrap_or(8),
        crashes: u8::MAX,
        lost_disks: loses_a_disk.into(),
        ..scopes::base()
    };
    let model = CommitModel::new("many transactions", limits).configured(|config| {
        config.vote_ticks = votes..=votes + votes / 2;
        config.patience_ticks = timeout_ticks..=timeout_ticks + votes;
        config.repeat_ticks = repeat..=2 * repeat;
        config.max_coordinated = max_coordinated;
    });
    let termination_time = Time::millis(400 * u64::from(timeout_ticks + votes));
    // Check liveness only if no disk can be lost. A lost disk blocks transactions until its node is removed from the
    // cluster, and this simulation never removes nodes. The simulation of `quorate-views` does.
    let model = match loses_a_disk {
        true => model,
        false => model.with_liveness(liveness::promises()),
    };
    let run = SimulatedModel::new(model)
        .think(Time::millis(random.within(5..=100)))
        .liveness_timeout(Time::seconds(60) + termination_time)
        .optional(|_, _, request| match &request.command {
            Command::Ask { .. } => true,
            Command::Prepared { vote, .. } => *vote == Vote::No,
            Command::Begin { .. } | Command::Done { .. } => false,
        });
    counted(run)
}

fn counted(run: SimulatedModel<CommitModel>) -> SimulatedModel<CommitModel> {
    let mut highest = 0;
    run.count("transactions begun", |state, _| {
        let callers = state.clients().callers().iter();
        callers.filter(|caller| caller.txn.is_some()).count() as u64
    })
    .count_events(
        "outcomes told: committed",
        outcomes(|outcome| matches!(outcome, Outcome::Committed)),
    )
    .count_events(
        "outcomes told: aborted",
        outcomes(|outcome| matches!(outcome, Outcome::Aborted(_))),
    )
    .count_events(
        "outcomes told: unknown",
        outcomes(|outcome| matches!(outcome, Outcome::Unknown)),
    )
    .count_events("steps with someone uncertain", |_, _, event| {
        let RunEvent::Stepped(machine) = event else {
            return false;
        };
        let mut joined = machine.participant().joined();
        joined.any(|(_, part)| part.phase == Phase::Uncertain)
    })
    .count_events(
        "decisions that a crash took before a resource came to them",
        |state, _, event| {
            let RunEvent::Crashed(node, machine) = event else {
                return 0;
            };
            let joined = machine.participant().joined();
            let undone = joined.filter(|(txn, part)| {
                let told = state.clients().resource(*node, *txn).told;
                told.is_some() && matches!(part.phase, Phase::Decided { done: false, .. })
            });
            undone.count() as u64
        },
    )
    .count_events(
        "decisions of consensus on disks at a time",
        move |state, _, _| {
            let disks = state
                .nodes()
                .flat_map(|node| node.durable().consensus.values());
            let instances: usize = disks.map(|disk| disk.instances.len()).sum();
            // Return only the increase over the highest `instances` seen so far. `count_events` adds up the returned
            // values, so the total is the maximum of `instances` during the simulation.
            let more = (instances as u64).saturating_sub(highest);
            highest += more;
            more
        },
    )
}

/// Returns an event filter that matches each `Output::Finished` whose outcome satisfies the predicate `like`.
fn outcomes(
    like: fn(&Outcome) -> bool,
) -> impl Fn(&State<CommitModel>, &CommitModel, &RunEvent<'_, Node>) -> bool {
    move |_, _, event| match event {
        RunEvent::Output(_, Output::Finished { outcome, .. }) => like(outcome),
        _ => false,
    }
}

/// Picks a random coordinator and random participants for a transaction.
fn transaction(random: &mut Random, nodes: u32) -> (u32, Vec<u32>) {
    let mut participants: Vec<u32> = (1..=nodes).collect();
    random.shuffle(&mut participants);
    participants.truncate(random.within(1..=nodes.into()) as usize);
    participants.sort_unstable();
    (random.within(1..=nodes.into()) as u32, participants)
}
