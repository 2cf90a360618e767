//! Properties of the form "if this event occurred now, the node would react like this".
//!
//! A *probe* gives an event to a copy of a node, so it does not change the run. These probes are for protocols with fixed
//! members and without leadership transfer. Raft has its own.

use super::Ledger;
use crate::inspect::{is_leader, snapshot_index};
use crate::properties::{COMMIT_TIMER, ELECTION_TIMER, IDLE_SNAPSHOT, UNSUPPORTED};
use quorate_machine::{Effects, Event, NodeId, Promise};
use quorate_replicated::{Command, Config, Consensus, EntryProgress, Output};
use quorate_simulator::Violation;

/// The effects of a step of `machine`.
fn step<M: Consensus<Ledger>>(
    machine: &mut M,
    config: &Config<Ledger>,
    event: Event<M>,
) -> Effects<M> {
    let mut fx = Effects::new();
    machine.step(config, event, &mut fx);
    fx
}

fn outputs<M: Consensus<Ledger>>(fx: &Effects<M>) -> impl Iterator<Item = &Output<Ledger>> {
    let promises = fx.immediate().iter().chain(fx.promises());
    promises.filter_map(|promise| match promise {
        Promise::Output(output) => Some(output),
        Promise::Send { .. } => None,
    })
}

fn sent<M: Consensus<Ledger>>(fx: &Effects<M>) -> impl Iterator<Item = (NodeId, &M::Message)> {
    let promises = fx.immediate().iter().chain(fx.promises());
    promises.filter_map(|promise| match promise {
        Promise::Send { to, message } => Some((*to, message)),
        Promise::Output(_) => None,
    })
}

/// Runs the probes that apply in every state.
pub(super) fn any_state<M: Consensus<Ledger>>(
    machine: &M,
    config: &Config<Ledger>,
) -> Result<(), Violation> {
    unsupported_commands(machine, config)?;
    election_timer(machine, config)?;
    let is_offered = machine.commit_timer().is_some();
    Violation::unless(!is_offered || is_leader(machine), COMMIT_TIMER, || {
        format!("{} offers the timer, and does not lead", config.id)
    })
}

/// Runs the probes for a member of a group that has been idle and free of faults. `running` lists the members that are up.
pub(super) fn idle<M: Consensus<Ledger>>(
    machine: &M,
    config: &Config<Ledger>,
    running: &[NodeId],
) -> Result<(), Violation> {
    if is_leader(machine) {
        commit_timer(machine, config, running)?;
    }
    let fx = step(
        &mut machine.clone(),
        config,
        Event::Command(Command::Snapshot),
    );
    let is_copied = outputs(&fx).any(|output| matches!(output, Output::Copied { .. }));
    let is_due = machine.commit() > snapshot_index(machine);
    // Without quorum checks, a leader waits longer than a calm period for a member that has failed during a transfer.
    let is_incomplete = running.len() < config.members.len();
    let may_wait = is_leader(machine) && !config.check_quorum && is_incomplete;
    Violation::unless(
        is_copied == is_due || (may_wait && !is_copied),
        IDLE_SNAPSHOT,
        || format!("{} outputs {:?}", config.id, Vec::from_iter(outputs(&fx))),
    )
}

fn unsupported_commands<M: Consensus<Ledger>>(
    machine: &M,
    config: &Config<Ledger>,
) -> Result<(), Violation> {
    let change = Command::ChangeMembers {
        after: Default::default(),
        voters: vec![config.id],
        context: Default::default(),
    };
    let mut copy = machine.clone();
    for command in [Command::HandOver { to: None }, change] {
        let refusal = Output::busy(command.request());
        let fx = step(&mut copy, config, Event::Command(command));
        let is_inert =
            fx.records().is_empty() && fx.timers().is_empty() && sent(&fx).next().is_none();
        Violation::unless(is_inert && outputs(&fx).eq([&refusal]), UNSUPPORTED, || {
            format!("{} reacts with {fx:?} instead of {refusal:?}", config.id)
        })?;
    }
    Ok(())
}

fn election_timer<M: Consensus<Ledger>>(
    machine: &M,
    config: &Config<Ledger>,
) -> Result<(), Violation> {
    let Some(timer) = machine.election_timer() else {
        return Ok(());
    };
    let id = config.id;
    Violation::unless(machine.leader().is_none(), ELECTION_TIMER, || {
        format!(
            "{id} offers the timer, and knows the leader {:?}",
            machine.leader()
        )
    })?;
    let mut copy = machine.clone();
    let fx = step(&mut copy, config, Event::Timeout(timer));
    let asks_all = config
        .peers()
        .all(|peer| sent(&fx).any(|(to, _)| to == peer));
    let is_harmless = copy.term() == machine.term() && fx.records().is_empty();
    Violation::unless(
        asks_all && (is_harmless || !config.pre_vote),
        ELECTION_TIMER,
        || format!("{id} in {} reacts with {fx:?}", machine.term()),
    )
}

fn commit_timer<M: Consensus<Ledger>>(
    leader: &M,
    config: &Config<Ledger>,
    running: &[NodeId],
) -> Result<(), Violation> {
    let id = config.id;
    let Some(timer) = leader.commit_timer() else {
        // Without quorum checks, a leader cannot tell that the member which it is repairing has failed.
        let is_excused = !config.check_quorum && running.len() < config.members.len();
        return Violation::unless(is_excused, COMMIT_TIMER, || {
            format!("the idle leader {id} offers no timer")
        });
    };
    let fx = step(&mut leader.clone(), config, Event::Timeout(timer));
    let expected = Some(EntryProgress::Committed(leader.commit()));
    for peer in running.iter().filter(|peer| **peer != id) {
        let is_sent =
            sent(&fx).any(|(to, message)| to == *peer && leader.progress_in(message) == expected);
        Violation::unless(is_sent, COMMIT_TIMER, || {
            format!("{id} does not send {} to {peer}: {fx:?}", leader.commit())
        })?;
    }
    Ok(())
}
