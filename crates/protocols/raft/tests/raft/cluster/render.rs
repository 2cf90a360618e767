//! Formats Raft's records and nodes for the transcript of a script.

use super::Cluster;
use quorate_raft::{Entry, Flow, Index, Record, Role};
use quorate_scripts::consensus::Op;

pub(crate) fn record(record: &Record<Op>) -> String {
    match record {
        Record::Vote { term, vote: None } => format!("{term} without a vote"),
        Record::Vote {
            term,
            vote: Some(vote),
        } => format!("{term} and a vote for {vote}"),
        Record::Append { after, entries } => format!("{entries:?} after {after}"),
        Record::SnapshotBegun { at, own: true, .. } => {
            format!("the beginning of its snapshot at {at:?}")
        }
        Record::SnapshotBegun { at, .. } => {
            format!("the beginning of its leader's snapshot at {at:?}")
        }
        Record::SnapshotPart(part) => format!("{part:?}"),
        Record::SnapshotComplete => "the snapshot in place of the log before it".into(),
    }
}

pub(crate) fn status(cluster: &Cluster) -> Vec<String> {
    let lines = cluster.nodes().iter().map(|(id, node)| {
        let Some(raft) = node.machine() else {
            return format!("{id} down");
        };
        let role = match raft.role() {
            Role::Leader(_) => "leader".into(),
            Role::Candidate(votes) => format!("candidate with {votes:?}"),
            Role::PreCandidate(votes) => format!("pre-candidate with {votes:?}"),
            Role::Follower => match raft.leader() {
                Some(leader) => format!("follower of {leader}"),
                None => "follower".into(),
            },
        };
        let (term, commit) = (raft.term(), raft.commit());
        let log = match raft.log().base().index {
            Index(0) => terms(raft.log().entries()),
            base => format!("{} after {base}", terms(raft.log().entries())),
        };
        let value = raft.replicated().state.0;
        let unsynced = match node.unsynced() {
            0 => String::new(),
            writes => format!(", {writes} writes not on disk"),
        };
        format!("{id} {role} in {term}, log {log}, commit {commit}, value {value}{unsynced}")
    });
    let mut lines: Vec<String> = lines.collect();
    for (id, node) in cluster.nodes() {
        let Some(Role::Leader(leader)) = node.machine().map(|raft| raft.role()) else {
            continue;
        };
        for progress in leader.progress() {
            let member = &progress.member;
            let flow = match progress.flow {
                Flow::Probe { .. } => "probed",
                Flow::Stream => "streamed to",
                Flow::Snapshot { .. } => "sent the snapshot",
            };
            if member != id {
                let (matched, next) = (progress.matched, progress.next);
                lines.push(format!(
                    "{id} knows {member} to match {matched}, {flow} from {next}"
                ));
            }
        }
    }
    lines
}

/// Formats a log as the terms of its entries, as the paper's figures do.
pub(crate) fn terms<'a>(entries: impl Iterator<Item = &'a Entry<Op>>) -> String {
    let terms: Vec<String> = entries.map(|e| e.term.0.to_string()).collect();
    format!("[{}]", terms.join(" "))
}
