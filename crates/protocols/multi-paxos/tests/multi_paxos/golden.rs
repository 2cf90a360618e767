//! The scripts in `tests/scripts`, in the language of [`quorate_scripts::consensus`].

use quorate_machine::NodeId;
use quorate_multi_paxos::{Consensus, MultiPaxos, invariants};
use quorate_scripts::consensus::{Register, Replicas, ScriptedConsensus};
use quorate_scripts::{Cluster, Node, Result};

type Member = MultiPaxos<Register>;

pub(crate) struct Paxos;

impl ScriptedConsensus for Paxos {
    type Machine = Member;

    fn new(_: &[NodeId]) -> Self {
        Paxos
    }

    fn status(cluster: &Cluster<Replicas<Self>>) -> Vec<String> {
        let lines = cluster.nodes().iter().map(|(id, node)| {
            let Some(member) = node.machine() else {
                return format!("{id} down");
            };
            let (promised, votes, executed) = (member.promised(), member.slots(), member.commit());
            format!("{id} promised {promised:?}, votes {votes:?}, executed {executed}")
        });
        lines.collect()
    }

    fn stepped(&mut self, before: &Member, after: &Member, _: &Node<Member>) -> Result {
        Ok(invariants::step(before, after)?)
    }
}

quorate_scripts::scripts! { Replicas<Paxos>:
    a_gap_is_filled_with_no_ops
    a_lost_disk
    a_snapshot_for_a_lagging_member
    a_stable_leader_is_not_disturbed
    duelling_proposers
    limits
    reads
    slots_out_of_order
    the_highest_ballot_wins
}
