//! Showing and changing a collector cluster, through the query port of one of its nodes.

use std::fmt::Write;

use bytesize::ByteSize;
use http::Method;
use quorate_cluster::{Health, NodeStatus, Status};

use crate::{Collector, Error};

const PATH: &str = "/api/quorate/cluster";

impl Collector {
    /// The state of the collector's cluster.
    pub async fn cluster(&self) -> Result<Status, Error> {
        self.call(Method::GET, PATH).await
    }

    /// Begins to remove a node, and returns the state afterwards. With `force` it is removed at once, even if it has
    /// the only copy of some traces.
    pub async fn remove_node(&self, node: u32, force: bool) -> Result<Status, Error> {
        let path = format!("{PATH}/nodes/{node}?force={force}");
        self.call(Method::DELETE, &path).await
    }

    /// Changes the number of copies, and returns the state afterwards.
    pub async fn set_copies(&self, copies: u8) -> Result<Status, Error> {
        self.call(Method::PUT, &format!("{PATH}/copies/{copies}"))
            .await
    }
}

/// The state of a cluster as text for a terminal: a table of the nodes, and what is moving or missing.
pub fn describe_cluster(status: &Status) -> String {
    let copies = match status.copies {
        0 => "an unknown number of copies".to_owned(),
        1 => "1 copy".to_owned(),
        copies => format!("{copies} copies"),
    };
    let (cluster, node) = (status.cluster.escape_debug(), status.node);
    let mut text = format!("cluster {cluster}, {copies} of each span, as node {node} sees it\n\n");
    let width = status.nodes.iter().map(|node| node.peer.len()).max();
    let width = width.unwrap_or_default().max("PEER".len());
    // Writing to a string does not fail.
    let _ = writeln!(
        text,
        "NODE  {:width$}  OWNS  HOLDS       SPANS  STATE",
        "PEER"
    );
    for node in &status.nodes {
        let _ = writeln!(
            text,
            "{:>4}  {:width$}  {:>4}  {:>5}  {:>10}  {}",
            node.id,
            node.peer.escape_debug().to_string(),
            node.owned_slots,
            node.held_slots,
            node.accepted_spans,
            state(node, status)
        );
    }
    text.push('\n');
    text + &activity(status).join("\n")
}

/// One line for each thing that is moving or missing, or one that says that nothing is.
pub fn activity(status: &Status) -> Vec<String> {
    let not_ready = status.not_ready.iter();
    let mut lines: Vec<_> = not_ready
        .map(|why| format!("not ready: {}", printable(why)))
        .collect();
    let (fewer, none) = (status.slots_under_replicated, status.slots_unavailable);
    if none > 0 {
        lines.push(format!(
            "{none} slots have traces with no reachable copy: answers are partial"
        ));
    }
    if fewer > none {
        let slots = fewer - none;
        lines.push(format!(
            "{slots} slots have traces with fewer reachable copies than configured"
        ));
    }
    for node in status.nodes.iter().filter(|node| node.delayed_bytes > 0) {
        let (id, bytes) = (node.id, ByteSize(node.delayed_bytes));
        lines.push(format!(
            "node {id} has {bytes} of acknowledged spans waiting in its outbox"
        ));
    }
    let taking_over = status.ledgers.iter();
    for ledger in taking_over.filter(|it| matches!(it.phase.as_str(), "adopting" | "draining")) {
        let (owner, slots) = (ledger.owner, ledger.slots.len());
        lines.push(format!(
            "node {owner} is taking over the open traces of {slots} slots"
        ));
    }
    for moving in &status.moves {
        let (to, slots) = (moving.to, moving.slots);
        lines.push(match moving.from {
            Some(from) => format!(
                "node {to} is copying stored traces of {slots} slots from node {from}: {} %, {}",
                moving.percent,
                ByteSize(moving.bytes)
            ),
            None => format!("node {to} has stored traces of {slots} slots to copy"),
        });
    }
    if lines.is_empty() {
        lines.push(match status.settled {
            true => "all traces have all their copies, and nothing is moving".to_owned(),
            false => "all traces have all their copies; some nodes are down or changing".to_owned(),
        });
    }
    lines
}

fn state(node: &NodeStatus, status: &Status) -> String {
    let mut state = String::from(match node.health {
        Health::Joining => "joining",
        Health::Up if node.problem.is_none() => "up",
        Health::Lost => "lost",
        _ if node.id == status.node => "not ready",
        _ => "down",
    });
    if status.leader == Some(node.id) {
        state += ", leader";
    }
    if node.leaving {
        state += ", leaving";
    }
    if let Some(problem) = &node.problem {
        state += &format!(" ({})", printable(problem));
    }
    // The failure detector's verdict tells a crash from a broken link.
    if let Some(verdict) = node.state.as_deref()
        && node.id != status.node
        && (verdict != "alive" || node.problem.is_some())
    {
        state += &format!(" [{}]", printable(verdict));
    }
    state
}

pub(crate) fn printable(text: &str) -> String {
    text.replace(char::is_control, " ")
}
