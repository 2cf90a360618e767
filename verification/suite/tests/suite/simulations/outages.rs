//! The consensus protocols make progress while a minority stays down for ever, and their simulations notice if they do not.

use super::protocol;
use quorate_simulator::{Keep, PROGRESS, Plan, RunReport, Subject, run};
use quorate_verify_consensus::simulation::{Group, Mutant, Simulate};
use quorate_verify_multi_paxos::simulation::MultiPaxosRun;
use quorate_verify_raft::simulation::RaftRun;
use quorate_verify_zab::simulation::ZabRun;

/// The runs after whose faults a node stays down, each with the number of nodes that are then running.
fn outages(simulate: impl Fn(&Plan) -> RunReport) -> impl Iterator<Item = (RunReport, usize)> {
    let runs = (0..20).map(move |seed| {
        let report = simulate(&Plan {
            keep: Keep::All,
            ..Plan::new(seed, 2)
        });
        let mut lines = report.log.iter();
        let core = lines.find_map(|line| line.split_once("--- calm, with "));
        let running = core.expect("the faults end").1.split(',').count();
        (report, running)
    });
    runs.filter(|(report, running)| *running < report.nodes)
}

#[test]
fn a_bare_majority_makes_progress() {
    for name in ["raft", "multi-paxos", "zab", "paxos"] {
        let first = outages(protocol(name).run).next();
        let (report, running) = first.expect("a node stays down in some run");
        assert_eq!(running, report.nodes / 2 + 1, "{name}");
        assert_eq!(report.failure, None, "{name}");
    }
}

#[track_caller]
fn assert_stalls(simulate: impl Fn(&Plan) -> RunReport) {
    // Half of Raft's nodes can be a majority of its voters, if the others have not joined.
    let mut failures = outages(simulate).filter_map(|(report, _)| report.failure);
    let failure = failures.next().expect("a run fails");
    assert_eq!(failure.violation.property, PROGRESS);
}

fn without_majority<P: Simulate>(plan: &Plan) -> RunReport {
    run(plan, |random| {
        let group = Group::<P>::drawn(random, Mutant::None);
        let nodes = group.nodes().len();
        group.staying_down(nodes.div_ceil(2))
    })
}

#[test]
fn a_run_without_a_majority_fails() {
    assert_stalls(without_majority::<RaftRun>);
    assert_stalls(without_majority::<MultiPaxosRun>);
    assert_stalls(without_majority::<ZabRun>);
    assert_stalls(|plan| {
        run(plan, |random| {
            let model = quorate_verify_paxos::simulation::drawn(random);
            let nodes = model.nodes().len();
            model.core(nodes / 2)
        })
    });
}
