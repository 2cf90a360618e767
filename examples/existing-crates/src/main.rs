//! Checks published releases of omnipaxos and raft-rs, unchanged. `docs/checker/existing-crates.md` explains the glue.

mod omnipaxos;
mod raft;

use ::omnipaxos::OmniPaxosConfig;
use quorate::NodeId;
use quorate::checking::adapter::{Adapter, Core, LogProperties};
use quorate::checking::simulator::Time;
use quorate::checking::{Bounds, Checks, Scenario, SimulatedModel, command_line};
use std::process::ExitCode;

type Omnipaxos = Scenario<Adapter<omnipaxos::Node>>;
type Raft = Scenario<Adapter<raft::Node>>;

/// Three nodes of omnipaxos with these ids.
fn omnipaxos_nodes(pids: [u64; 3]) -> Omnipaxos {
    let config = |me: NodeId, _: &[NodeId]| {
        let mut config = OmniPaxosConfig::default();
        config.cluster_config.configuration_id = 1;
        config.cluster_config.nodes = pids.to_vec();
        config.server_config.pid = pids[me.0 as usize - 1];
        config.server_config.election_tick_timeout = 1;
        config.server_config.resend_message_tick_timeout = 3;
        // omnipaxos allocates a buffer of this many messages in every step.
        config.server_config.buffer_size = 4;
        config
    };
    Scenario::new("three nodes", 3, config)
        .client((1..=100).map(omnipaxos::Put))
        .replicated_log()
}

/// Three nodes of raft-rs, whose options `change` adjusts.
fn raft_nodes(name: &str, change: fn(&mut raft::Options)) -> Raft {
    let options = |me: NodeId, nodes: &[NodeId]| {
        let mut options = raft::Options {
            raft: ::raft::Config::new(me.0.into()),
            voters: nodes.iter().map(|node| node.0.into()).collect(),
            sends_early: false,
        };
        let config = &mut options.raft;
        (config.heartbeat_tick, config.election_tick) = (1, 2);
        config.max_size_per_msg = 1000;
        // raft-rs draws its election timeout from this range, so a range of one value makes it deterministic.
        config.min_election_tick = 1 + me.0 as usize;
        config.max_election_tick = config.min_election_tick + 1;
        change(&mut options);
        options
    };
    Scenario::new(name, 3, options)
        .replicated_log()
        .one_leader_per_term()
}

fn raft_under_load(change: fn(&mut raft::Options)) -> Raft {
    raft_nodes("three nodes", change).client(1..=100)
}

fn raft_with_progress() -> Raft {
    raft_under_load(|_| {}).always("a next index is above its match index", |state| {
        let mut progress = state.machines().flat_map(|node| &node.view().progress);
        progress.all(|(matched, next)| next > matched)
    })
}

fn raft_election() -> Raft {
    raft_nodes("one election and one proposal", |_| {})
        .bounds(Bounds {
            crashes: 0,
            in_flight: 1,
            unsynced: 1,
            ..Bounds::default()
        })
        .at_most("timeouts", 2, Adapter::timeouts)
        .client([1])
}

fn simulated<C: Core>(name: &str, make: fn() -> Scenario<Adapter<C>>) -> Checks {
    Checks::new(name).simulation("three nodes", move |_| {
        SimulatedModel::new(make()).think(Time::millis(800))
    })
}

fn main() -> ExitCode {
    command_line(|_scope| {
        vec![
            simulated("omnipaxos", || omnipaxos_nodes([1, 2, 3])),
            simulated("omnipaxos-other-ids", || omnipaxos_nodes([6, 7, 8])),
            simulated("raft", || raft_under_load(|_| {})).safety(raft_election()),
            simulated("raft-sends-early", || {
                raft_under_load(|options| options.sends_early = true)
            }),
            simulated("raft-priorities", || {
                raft_under_load(|options| {
                    options.raft.pre_vote = true;
                    options.raft.priority = options.raft.id as i64;
                })
            }),
            simulated("raft-progress", raft_with_progress),
            simulated("raft-random-timeouts", || {
                raft_under_load(|options| options.raft.max_election_tick += 5)
            }),
        ]
    })
}
