//! Golden scripts: the scenarios of the ZAB paper and of ZooKeeper's bugs, with the paper's properties checked in each step.

use quorate_machine::NodeId;
use quorate_scripts::consensus::{Op, Register, Replicas, ScriptedConsensus};
use quorate_scripts::{Cluster, Handled, Node, Result, parse};
use quorate_zab::invariants::{History, Mark};
use quorate_zab::{Record, Timer, Zab};

struct Ensemble(History<Op>);

impl ScriptedConsensus for Ensemble {
    type Machine = Zab<Register>;

    fn new(_: &[NodeId]) -> Self {
        Ensemble(History::default())
    }

    /// `heartbeats n1 100` lets so many intervals pass, in which all messages arrive and no disk syncs.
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

    fn describe_record(record: &Record<Op>) -> String {
        match record {
            Record::Epochs(of) => format!("accepted {}, current {}", of.accepted, of.current),
            Record::Append { after, entries } => format!("{entries:?} after {after}"),
            other => format!("{other:?}"),
        }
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
    reads flow_control lost_disk slow_disk
}
