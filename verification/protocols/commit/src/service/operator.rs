//! The operator, who changes the members and resolves the transactions that no member can decide.

use super::{Found, Member, OPERATOR, ServiceModel, request};
use quorate_commit::{Decision, Durable, Mode, TxnId, external};
use quorate_machine::NodeId;
use quorate_model::Request;
use quorate_views::Command;

/// Returns the commands that announce a view. The next view follows once all members have entered the latest one, and the
/// callers of that view have submitted their requests.
pub(super) fn changes(state: &Found, model: &ServiceModel) -> Vec<Request<Member>> {
    let (world, plan) = (state.clients(), &model.plan);
    let latest = world.members(plan);
    let announce = |number: u64| {
        let view = plan.views.get(number as usize)?;
        let before = &plan.views[number.checked_sub(1)? as usize];
        let nodes = model.nodes.iter().copied();
        let late = nodes.filter(move |node| {
            let disk = model.disk_of(state, *node);
            (view.has(*node) || before.has(*node))
                && disk.is_some_and(|disk| disk.number() < number)
        });
        Some(late.map(|node| Request {
            client: OPERATOR,
            node,
            command: Command::Enter(view.clone()),
        }))
    };
    let mut requests = Vec::from_iter(announce(latest.number).into_iter().flatten());
    if requests.iter().all(|one| !latest.has(one.node)) && world.have_callers_submitted(plan) {
        requests.extend(announce(latest.number + 1).into_iter().flatten());
    }
    requests
}

/// Returns the operator's `Resolve` commands.
///
/// The operator uses the decision that some member has reported, and guesses if there is none. A transaction that the
/// members can decide is left to them, so that the operator does not hide a missing retry.
pub(super) fn resolutions(state: &Found, model: &ServiceModel) -> Vec<Request<Member>> {
    let (world, plan) = (state.clients(), &model.plan);
    let mut requests = Vec::new();
    let mut resolve = |node, txn, decision| {
        let command = external::Command::Resolve { txn, decision };
        requests.push(request(OPERATOR, node, command));
    };
    for &(node, txn) in &world.unresolved {
        if !plan.has_operator || is_decidable(state, model, node, txn) {
            continue;
        }
        let known = world.decision(txn);
        resolve(node, txn, known.unwrap_or(Decision::Abort));
        if known.is_none() && world.is_unanimous(plan, txn) {
            resolve(node, txn, Decision::Commit);
        }
    }
    if world.allows_extras(plan) {
        // A command without a report must have no effect, or else the right one.
        let branches = world.branches(plan);
        for (node, txn, _) in branches.filter(|one| !world.unresolved.contains(&(one.0, one.1))) {
            if let Some(decision) = world.decision(txn) {
                resolve(node, txn, decision);
            }
        }
    }
    requests
}

/// Returns whether the members' records let `node` learn the decision on `txn`, as `quorate_commit::external` promises.
fn is_decidable(state: &Found, model: &ServiceModel, node: NodeId, txn: TxnId) -> bool {
    let (world, plan) = (state.clients(), &model.plan);
    let members = &world.members(plan).members;
    let any = |nodes: &[NodeId], holds: &dyn Fn(&Durable) -> bool| {
        let present = nodes.iter().filter(|id| members.contains(id));
        let mut disks = present.filter_map(|id| model.disk_of(state, *id));
        disks.any(|disk| holds(&disk.part))
    };
    let decision = |disk: &Durable| disk.votes.get(&txn).map(|joined| joined.decision);
    let Some(call) = world.call_of(plan, txn) else {
        return false;
    };
    if any(&[node], &|disk| decision(disk).is_some()) {
        // The node has voted yes, so it accepts the answer of any participant that is not uncertain.
        return any(&call.participants, &|disk| decision(disk) != Some(None));
    }
    let remembers = |disk: &Durable| {
        disk.forgotten < Some(txn)
            || disk.committed.contains_key(&txn)
            || disk.ended.contains_key(&txn)
    };
    let has_instance = |disk: &Durable| {
        let consensus = disk.consensus.get(&txn.coordinator);
        consensus.is_some_and(|consensus| consensus.instances.contains_key(&txn))
    };
    let proposes = call.mode == Mode::NonBlocking && !members.contains(&txn.coordinator);
    any(&[txn.coordinator], &remembers)
        || any(members, &|disk| {
            decision(disk) == Some(Some(Decision::Commit))
        })
        || (proposes && any(&[node], &has_instance))
}
