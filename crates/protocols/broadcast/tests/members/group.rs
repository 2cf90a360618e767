//! The applications that run on the members in tests. They check every message that is delivered to them. This module
//! also adds the following commands to test scripts.
//!
//! | command | effect |
//! |---|---|
//! | `nodes 3 batch=4 window=8` | Starts a group with these limits. |
//! | `broadcast n1 10 11` | Broadcasts these messages in one command. |
//! | `consume n1 2` | Reports the messages up to this position as consumed. |
//! | `expect n3 seen=n1#1,n2#1 kept=0` | Checks the delivered messages in order, and the number of messages that the disk keeps. |

use quorate_broadcast::{Broadcast, Command, Config, Output, invariants};
use quorate_clocks::VectorClock;
use quorate_machine::NodeId;
use quorate_scripts::parse::{node, number};
use quorate_scripts::{Cluster, Handled, Node, Nodes, Options, Result, Scripted};
use std::collections::BTreeMap;

pub(crate) type Member = Broadcast<u64>;
pub(crate) type Group = Cluster<Applications>;

/// Identifies a message by its sender and its sequence number.
pub(crate) type Name = (NodeId, u64);

/// The messages that the applications have broadcast and received. This history survives the crashes of their nodes.
pub(crate) struct Applications {
    /// The configuration of all nodes, except for their ids.
    config: Config,
    pub(crate) commands: u64,
    /// The messages that were delivered to each application, in order.
    pub(crate) seen: BTreeMap<NodeId, Vec<Name>>,
    /// For each payload, the messages that had been delivered to its sender's application before the broadcast.
    causes: BTreeMap<u64, Vec<Name>>,
    payloads: BTreeMap<Name, u64>,
    pub(crate) clocks: BTreeMap<Name, VectorClock<NodeId>>,
}

impl Applications {
    pub(crate) fn with_limits(members: &[NodeId], batch: usize, window: usize) -> Self {
        Applications {
            config: Config {
                batch_messages: batch,
                window_messages: window,
                ..Config::new(NodeId(1), members.iter().copied())
            },
            commands: 0,
            seen: members.iter().map(|id| (*id, Vec::new())).collect(),
            causes: BTreeMap::new(),
            payloads: BTreeMap::new(),
            clocks: BTreeMap::new(),
        }
    }

    fn delivered(&mut self, id: NodeId, position: u64, name: Name, payload: u64) -> Result {
        if *self.payloads.entry(name).or_insert(payload) != payload {
            return Err(format!("two messages have the number {name:?}").into());
        }
        let seen = self.seen.entry(id).or_default();
        let earlier = (1..name.1).map(|number| (name.0, number));
        let causes = self.causes[&payload].iter().copied().chain(earlier);
        let is_later = |other: &Name| other.0 == name.0 && other.1 > name.1;
        match &invariants::delivery(seen, position as usize - 1, name, causes, is_later)[..] {
            [] => Ok(()),
            violations => Err(format!("{name:?} at {position}: {violations:?}").into()),
        }
    }
}

pub(crate) fn broadcast(group: &mut Group, member: NodeId, payloads: Vec<u64>) -> Result {
    let applications = &mut group.protocol;
    let seen = applications.seen.entry(member).or_default();
    let causes = payloads.iter().map(|payload| (*payload, seen.clone()));
    applications.causes.extend(causes);
    let id = applications.commands;
    applications.commands += 1;
    group.command(member, Command::Broadcast { id, payloads })
}

/// Consumes the messages up to `position`, but not beyond the last delivered one.
pub(crate) fn consume(group: &mut Group, member: NodeId, position: usize) -> Result {
    let seen = group.protocol.seen.get(&member).map_or(0, Vec::len);
    let position = position.min(seen) as u64;
    group.command(member, Command::Consumed { position })
}

/// The number of messages on a member's disk.
pub(crate) fn kept(group: &Group, member: NodeId) -> Result<usize> {
    let disk = group.node(member)?.durable();
    Ok(group.ids().into_iter().map(|id| disk.kept(id).0).sum())
}

impl Scripted for Applications {
    type Machine = Member;

    fn new(members: &[NodeId], options: &mut Options<'_>) -> Result<Self> {
        let (batch, window) = (options.number("batch", 4)?, options.number("window", 8)?);
        Ok(Applications::with_limits(members, batch, window))
    }

    fn config(&self, id: NodeId) -> Result<Config> {
        let mut config = self.config.clone();
        config.id = id;
        Ok(config)
    }

    fn command(group: &mut Group, words: &[&str]) -> Result<Handled> {
        match words {
            ["broadcast", member, payloads @ ..] => {
                let payloads = payloads.iter().map(|word| number(word));
                broadcast(group, node(member)?, payloads.collect::<Result<_>>()?)?;
            }
            ["consume", member, position] => consume(group, node(member)?, number(position)?)?,
            _ => return Ok(Handled::No),
        }
        Ok(Handled::Yes)
    }

    fn field(group: &Group, id: NodeId, key: &str) -> Result<Option<String>> {
        let seen = group.protocol.seen.get(&id).into_iter().flatten();
        let seen = seen.map(|(sender, number)| format!("{sender}#{number}"));
        Ok(match key {
            "seen" => Some(Vec::from_iter(seen).join(",")),
            "kept" => Some(kept(group, id)?.to_string()),
            _ => None,
        })
    }

    fn stepped(&mut self, before: &Member, node: &Node<Member>) -> Result {
        let after = node.machine().ok_or("the node is down")?;
        invariants::step(before, after)?;
        Ok(invariants::window(node.config(), before, after)?)
    }

    fn output(&mut self, nodes: &Nodes<Member>, id: NodeId, output: &Output<u64>) -> Result {
        match output {
            Output::Delivered(delivery) => delivery.messages().try_for_each(|message| {
                let name = (message.sender, message.sequence);
                self.clocks.insert(name, delivery.clock_of(name.1));
                self.delivered(id, message.position, name, *message.payload)
            }),
            Output::Stable { sequence } => {
                let disks = nodes.iter().map(|(id, node)| (*id, node.durable()));
                match invariants::member_without(id, *sequence, disks) {
                    Some(member) => Err(format!("{member} lacks a stable message").into()),
                    None => Ok(()),
                }
            }
            Output::Accepted { .. } | Output::Refused { .. } | Output::Lost { .. } => Ok(()),
        }
    }
}
