//! Golden scripts: the scenarios of the ZAB paper and of ZooKeeper's bugs, with the paper's properties checked in each step.

use quorate_machine::NodeId;
use quorate_scripts::consensus::{Op, Register, Replicas, ScriptedConsensus};
use quorate_scripts::{Cluster, Handled, Node, Result, parse};
use quorate_zab::invariants::{History, Mark};
use quorate_zab::{Timer, Zab};

pub(crate) struct Ensemble(History<Op>);

impl ScriptedConsensus for Ensemble {
    type Machine = Zab<Register>;

    fn new(_: &[NodeId]) -> Self {
        Ensemble(History::default())
    }

    /// `heartbeats n1 100` lets 100 heartbeat intervals pass, in which all messages arrive and no disk syncs.
    fn command(cluster: &mut Cluster<Replicas<Self>>, words: &[&str]) -> Result<Handled> {
        let ["heartbeats", node, count] = words else {
            return Ok(Handled::No);
        };
        for _ in 0..parse::number::<u32>(count)? {
            cluster.fire(parse::node(node)?, Timer::Heartbeat)?;
            cluster.run(false)?;
        }
        Ok(Handled::Showing(Vec::new()))
    }

    fn field(zab: &Self::Machine, _: &Node<Self::Machine>, key: &str) -> Option<String> {
        (key == "current").then(|| zab.epochs().current.0.to_string())
    }

    fn stepped(
        &mut self,
        before: &Self::Machine,
        after: &Self::Machine,
        _: &Node<Self::Machine>,
    ) -> Result {
        Ok(self.0.observe(Mark::of(before), after)?)
    }
}

quorate_scripts::scripts! { Replicas<Ensemble>:
    four_phases highest_zxid primary_order interrupted_synchronization interrupted_snap
    reads flow_control lost_disk slow_disk stale_support
}
