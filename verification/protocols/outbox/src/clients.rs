//! The senders and the applications of the replicas, whose memory survives crashes.

use crate::{OutboxModel, machine};
use quorate_machine::NodeId;
use quorate_model::{Protocol, Request, State};
use quorate_outbox::{Command, Outbox, Output, Position};
use std::collections::BTreeMap;

/// The client that offers items.
pub(crate) const SENDER: u8 = 0;
/// The client that completes batches.
pub(crate) const APPLICATION: u8 = 1;
/// The client that lets batches fail.
pub(crate) const FAILURE: u8 = 2;

/// A source and one of its replicas.
pub(crate) type Link = (NodeId, NodeId);

/// What the senders and the applications have seen.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Clients {
    /// For each source, the newest item that it has accepted.
    accepted: BTreeMap<NodeId, Position>,
    /// For each source, the position up to which its shell has deleted the contents.
    deleted: BTreeMap<NodeId, Position>,
    /// The position up to which the items have taken effect durably.
    stored: BTreeMap<Link, Position>,
    /// The positions before and at the end of the batch that is being applied, or was when the replica crashed.
    applying: BTreeMap<Link, (Position, Position)>,
    pub(crate) failures: u32,
    /// A source and a position that it has accepted twice.
    pub(crate) reused: Option<(NodeId, Position)>,
}

impl Clients {
    pub(crate) fn accepted(&self, source: NodeId) -> Position {
        self.accepted.get(&source).copied().unwrap_or(0)
    }

    pub(crate) fn deleted(&self, source: NodeId) -> Position {
        self.deleted.get(&source).copied().unwrap_or(0)
    }

    pub(crate) fn stored(&self, link: Link) -> Position {
        self.stored.get(&link).copied().unwrap_or(0)
    }

    /// Ends the work on a batch, with or without its effect.
    pub(crate) fn finish(&mut self, link: Link, is_applied: bool) {
        let batch = self.applying.remove(&link);
        if !is_applied {
            self.failures += 1;
        } else if let Some((_, last)) = batch {
            self.stored.insert(link, last.max(self.stored(link)));
        }
    }

    pub(crate) fn output(&mut self, node: NodeId, output: Output) {
        match output {
            Output::Accepted(position) if position <= self.accepted(node) => {
                self.reused = Some((node, position));
            }
            Output::Accepted(position) => drop(self.accepted.insert(node, position)),
            Output::Released(position) => drop(self.deleted.insert(node, position)),
            Output::Apply {
                source,
                after,
                last,
            } => drop(self.applying.insert((source, node), (after, last))),
            _ => {}
        }
    }
}

/// The positions before and at the end of the batch that an application is applying. A crash ends that work.
pub(crate) fn applying(state: &State<OutboxModel>, link: Link) -> Option<(Position, Position)> {
    let (source, replica) = link;
    machine(state, replica)?.applying(source)?;
    state.clients().applying.get(&link).copied()
}

pub(crate) fn requests(
    model: &OutboxModel,
    state: &State<OutboxModel>,
    out: &mut Vec<Request<Outbox>>,
) {
    let mut add = |client, node, command| {
        out.push(Request {
            client,
            node,
            command,
        });
    };
    let sources = model.nodes.iter().copied();
    for source in sources.filter(|id| !model.config(*id).replicas.is_empty()) {
        let last = machine(state, source).map(|outbox| outbox.state().last());
        if let Some(bytes) = last.and_then(|last| model.limits.size_after(last)) {
            add(SENDER, source, Command::Append { bytes });
        }
    }
    let links = model.limits.links();
    for (source, replica) in links.filter(|link| applying(state, *link).is_some()) {
        add(APPLICATION, replica, Command::Applied { source });
        if state.clients().failures < model.limits.failures {
            add(FAILURE, replica, Command::Failed { source });
        }
    }
}
