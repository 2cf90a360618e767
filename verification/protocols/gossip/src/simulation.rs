//! Long runs with random scripts, drawn from a seed.

use crate::properties::{
    LAGGING, NEW_ACTOR, PURGED, REPEATED, SIBLINGS, SPREAD, STAGED, WAITS, WHOLE,
};
use crate::{Action, GossipModel, Level, Limits, Step};
use quorate_check::SimulatedModel;
use quorate_gossip::{Command, Gossip, Policy};
use quorate_model::{Request, State};
use quorate_simulator::{Random, Time};

const CLIENTS: usize = 3;
const STEPS: u64 = 16;
const KEYS: u64 = 3;

/// Returns two to four replicas with causal sessions. In half of the runs, members change and disks can be lost.
pub fn drawn(random: &mut Random) -> SimulatedModel<GossipModel> {
    let nodes = random.within(2..=4) as u32;
    let mut scripts = Vec::from_iter((0..CLIENTS).map(|_| client(random, nodes)));
    let has_fixed_members = random.percent(50);
    scripts.push(operator(random, nodes, has_fixed_members));
    let limits = Limits {
        nodes,
        scripts,
        level: Level::Causal,
        policy: match random.percent(70) {
            true => Policy::LastWriterWins,
            false => Policy::KeepSiblings,
        },
        cancels: true,
        is_simulated: true,
        small_parts: random.percent(50),
        fanout: random.within(1..=3) as usize,
        crashes: u8::MAX,
        lost_disks: u8::from(!has_fixed_members),
        reaches: &[
            SIBLINGS, PURGED, REPEATED, STAGED, WHOLE, WAITS, LAGGING, NEW_ACTOR, SPREAD,
        ],
        ..Limits::default()
    };
    // A repeated delete is not refused, so the bound on the lag is exact only without last writer wins.
    let max_lag = matches!(limits.policy, Policy::KeepSiblings).then_some(3);
    // A repair can lose writes that only this disk had, which the properties allow only in a run with lost disks.
    let is_repaired = !has_fixed_members && random.percent(50);
    let limits = Limits {
        max_lag,
        is_repaired,
        ..limits
    };
    let run = SimulatedModel::new(GossipModel::new("random scripts", limits));
    let run = match is_repaired {
        true => run,
        false => run.without_repairs(),
    };
    run.think(Time::millis(1000))
        .optional(|_, _, request| matches!(request.command, Command::Cancel { .. }))
        .count("writes", |state, _| state.clients().history.len() as u64)
}

fn node(random: &mut Random, nodes: u32) -> u32 {
    random.within(1..=nodes.into()) as u32
}

/// Returns the script of a client that mostly stays with one replica. Its clock jumps back and forth.
fn client(random: &mut Random, nodes: u32) -> Vec<Step> {
    let mut home = node(random, nodes);
    let step = |position: u64| {
        if random.percent(20) {
            home = node(random, nodes);
        }
        let key = b'x' + random.below(KEYS) as u8;
        Step {
            node: home,
            action: match random.below(10) {
                0..3 => Action::Put(key),
                3 => Action::Update(key),
                4..7 => Action::Delete(key),
                _ => Action::Get(key),
            },
            now_ms: 20 * position + random.below(200),
        }
    };
    (0..STEPS).map(step).collect()
}

/// Returns a script of wrong suspicions and of changes of members.
fn operator(random: &mut Random, nodes: u32, has_fixed_members: bool) -> Vec<Step> {
    let step = |node, action| Step {
        node,
        action,
        now_ms: 0,
    };
    let change = |_| {
        let at = node(random, nodes);
        let some = (1..=nodes)
            .filter(|other| *other == at || random.percent(40))
            .collect();
        match has_fixed_members || random.percent(30) {
            true => step(at, Action::Unreachable(some)),
            false => step(at, Action::Members(some)),
        }
    };
    (0..STEPS / 2).map(change).collect()
}

/// Once the operator's script has ended, offers the list of all members to each replica that lacks it. The simulator can
/// lose a request, so these cannot be steps of the script.
pub(crate) fn restore_members(
    model: &GossipModel,
    state: &State<GossipModel>,
    out: &mut Vec<Request<Gossip>>,
) {
    if !state.clients().has_finished(&model.limits, CLIENTS) {
        return;
    }
    for (id, node) in model.nodes.iter().zip(state.nodes()) {
        let members = node.machine().map(|one| one.status().peers.len() + 1);
        if members.is_some_and(|members| members < model.nodes.len()) {
            out.push(Request {
                client: CLIENTS as u8,
                node: *id,
                command: Command::Members(model.nodes.clone()),
            });
        }
    }
}
