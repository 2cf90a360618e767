//! The Raft-specific part of the cluster that test scripts control. It adds the script commands below, and checks the
//! paper's invariants after every event.
//!
//! | command | effect |
//! |---|---|
//! | `disk n1 term=6 vote=n2 log=1,1,4` | restarts a node from this disk; `log` lists the term of each entry |
//! | `join n4` | starts a node with an empty disk that is not a member yet |
//! | `members n1 [after 0] n1 n2 n4` | asks `n1` to change to these voters; `after` is the log index of the configuration to replace (by default, the latest in `n1`'s log) |
//! | `inject n2->n1 append term=5 prev=1@1` | delivers an arbitrary message; `parse.rs` has the syntax |
//! | `expect n1 vote=n2 last=3@2 disk=2@1 members=…` | checks a node; `last` and `disk` are its last entries in memory and on disk |

mod parse;
pub(crate) mod render;

use quorate_machine::{Machine, NodeId};
use quorate_raft::invariants::{self, History};
use quorate_raft::{Command, Config, Durable, Index, Log, Message, Raft, Record};
use quorate_scripts::consensus::{Op, Register, Replicas, ScriptedConsensus};
use quorate_scripts::parse::{node, number};
use quorate_scripts::{Handled, Node, Nodes, Result};

type Member = Raft<Register>;

pub(crate) type Cluster = quorate_scripts::Cluster<Replicas<RaftScript>>;

/// The history that Raft's invariants need while a script runs: all leaders and committed entries so far.
pub(crate) struct RaftScript {
    past: History<Op>,
}

impl ScriptedConsensus for RaftScript {
    type Machine = Member;

    /// The script command `run` does not fire timers of zero ticks. A script must fire `Timer::Replicate` explicitly,
    /// so it controls when a leader sends entries.
    const RUN_FIRES_IMMEDIATE_TIMERS: bool = false;

    fn new(members: &[NodeId]) -> Self {
        let past = History::new(members.iter().copied());
        RaftScript { past }
    }

    fn command(cluster: &mut Cluster, words: &[&str]) -> Result<Handled> {
        match words {
            ["disk", id, fields @ ..] => cluster.restart_from(node(id)?, parse::disk(fields)?)?,
            ["join", id] => {
                let config = Config {
                    id: node(id)?,
                    joins: true,
                    members: Vec::new(),
                    ..cluster.protocol.config.clone()
                };
                cluster.add(config.id, config)?;
            }
            ["members", id, voters @ ..] => {
                let id = node(id)?;
                let (after, voters) = match voters {
                    ["after", after, voters @ ..] => (Index(number(after)?), voters),
                    voters => (cluster.machine(id)?.members_at().0, voters),
                };
                let command = Command::ChangeMembers {
                    after,
                    voters: voters
                        .iter()
                        .map(|voter| node(voter))
                        .collect::<Result<_>>()?,
                    context: Default::default(),
                };
                cluster.command(id, command)?;
            }
            _ => return Ok(Handled::No),
        }
        Ok(Handled::Yes)
    }

    fn field(raft: &Member, node: &Node<Member>, key: &str) -> Option<String> {
        let last = |log: &Log<Op>| format!("{}@{}", log.last().index.0, log.last().term.0);
        Some(match key {
            "members" => format!("{:?}", raft.members()).replace(' ', ","),
            "last" => last(raft.log()),
            "disk" => last(&node.durable().log),
            "vote" => raft.vote().map_or("none".into(), |vote| vote.to_string()),
            _ => return None,
        })
    }

    fn message(words: &[&str]) -> Result<Message<Op>> {
        parse::message(words)
    }

    fn status(cluster: &Cluster) -> Vec<String> {
        render::status(cluster)
    }

    fn describe_record(record: &Record<Op>) -> String {
        render::record(record)
    }

    fn describe_disk(disk: &Durable<Op>) -> String {
        let (term, terms) = (disk.term, render::terms(disk.log.entries()));
        let vote = disk.vote.map(|vote| format!(", voted {vote}"));
        format!("in {term}{}, log {terms}", vote.unwrap_or_default())
    }

    fn stepped(&mut self, before: &Member, after: &Member, node: &Node<Member>) -> Result {
        invariants::step(before, after)?;
        invariants::node(after)?;
        if node.has_written() {
            check_compacted(after, node);
        }
        Ok(())
    }

    fn check(&mut self, nodes: &Nodes<Member>) -> Result {
        let running = || {
            nodes
                .iter()
                .filter_map(|(id, node)| Some((*id, node.machine()?)))
        };
        for (id, raft) in running() {
            let checked = self.past.check(id, raft, Index(0));
            checked.map_err(|found| found.to_string())?;
            self.past.record(id, raft);
        }
        let disks = nodes.values().map(|node| &node.durable().log);
        let logs = Vec::from_iter(running().map(|(_, raft)| raft.log()).chain(disks));
        for (slot, one) in logs.iter().enumerate() {
            if !logs[slot + 1..]
                .iter()
                .all(|other| invariants::log_matching(one, other))
            {
                return Err("log matching: same position, different entries".into());
            }
        }
        let complete =
            running().try_for_each(|(id, raft)| self.past.check_leader(id, raft, Index(0)));
        let disk = |id| nodes.get(&id).map(|node| &node.durable().log);
        let checked = complete.and(self.past.check_disks(disk, Index(0)));
        Ok(checked.map_err(|found| found.to_string())?)
    }
}

/// Checks that the records from `compact` describe the node's whole durable state. Applying them to an empty disk must
/// give the same state as applying them after the existing records.
fn check_compacted(raft: &Member, node: &Node<Member>) {
    let records = raft.compact(node.config(), None);
    let (mut all, mut alone) = (node.durable_once_synced(), Durable::default());
    for record in &records {
        Member::apply(&mut all, record);
        Member::apply(&mut alone, record);
    }
    // Leave any incomplete snapshot out of the comparison, because a restart discards it.
    let known = |durable: &Durable<Op>| {
        let snapshot = durable.saved.snapshot.clone();
        (durable.term, durable.vote, durable.log.clone(), snapshot)
    };
    assert!(records.is_empty() || known(&alone) == known(&all));
}
