//! Describes nodes in text, for counterexamples and the explorer.

use super::{Digits, RaftModel};
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_model::{Field, Protocol};
use quorate_raft::{Raft, Role, Timer};

/// The abbreviations that appear in traces, each with its explanation. See [`Protocol::notation`].
pub(super) const NOTATION: &[(&str, &str)] = &[
    ("i2@t1", "log entry 2, of term 1"),
    (
        "t1:noop",
        "an entry without a command: each leader begins its term with one",
    ),
    (
        "t1:append 7",
        "an entry of term 1 whose command appends the digit 7 to a replicated number",
    ),
    (
        "s1000#0=7",
        "the same command in links and files: command 0 of session 1000",
    ),
    (
        "Election",
        "a timer: first a follower gives up its leader, and the next time it becomes a candidate",
    ),
    (
        "Replicate",
        "a timer: the leader appends the commands that wait, and sends them",
    ),
    (
        "round 0",
        "a counter with which the leader confirms its leadership for reads",
    ),
    (
        "append 2 → 12",
        "a client's request, and its answer: the number so far",
    ),
];

/// Returns the number of commands that a leader has queued and can append now. It counts them by firing the timer
/// `Replicate`, which appends queued commands, on a copy of the leader.
pub(super) fn waiting(model: &RaftModel, raft: &Raft<Digits>) -> u64 {
    let Some(leader) = raft.leader().filter(|_| raft.is_leader()) else {
        return 0;
    };
    let mut copy = raft.clone();
    let fires = Event::Timeout(Timer::Replicate);
    copy.step(model.config(leader), fires, &mut Effects::new());
    copy.log().last().index.0 - raft.log().last().index.0
}

fn role(raft: &Raft<Digits>) -> &'static str {
    match raft.role() {
        Role::Follower => "follower",
        Role::PreCandidate(_) => "asks for pre-votes",
        Role::Candidate(_) => "candidate",
        Role::Leader(_) => "leader",
    }
}

/// Describes a node as columns, with the names of the paper's Figure 2. `waiting` is the number of its queued commands.
pub(super) fn columns(raft: &Raft<Digits>, waiting: u64) -> Vec<Field> {
    let node = |node: Option<NodeId>| node.map(|node| node.to_string()).unwrap_or_default();
    let log = (raft.log().base().index.0 + 1..).zip(raft.log().entries());
    let log = log.map(|(index, entry)| Field::new(&format!("i{index}"), &format!("{entry:?}")));
    let mut columns = vec![
        Field::new("role", role(raft)),
        Field::new("term", &raft.term().to_string()),
        Field::new("voted for", &node(raft.vote())),
        Field::new("leader", &node(raft.leader())),
        Field::new("commit index", &raft.commit().to_string()),
        Field::list("log", log.collect()),
    ];
    let snapshot = raft.snapshot().map(|snapshot| snapshot.at.index);
    columns.extend(snapshot.map(|last| Field::new("snapshot up to", &last.to_string())));
    columns.extend(
        raft.promise()
            .map(|one| Field::new("promise", &format!("{one:?}"))),
    );
    columns.extend((waiting > 0).then(|| Field::new("commands waiting", &waiting.to_string())));
    columns
}

/// Describes a node in one line. `joins` is the number of nodes in the model that are not initial members, and
/// `waiting` is the number of the node's queued commands.
pub(super) fn line(raft: &Raft<Digits>, joins: u32, waiting: u64) -> String {
    let role = role(raft);
    let vote = raft.vote().map(|vote| format!(", voted for {vote}"));
    let mut line = format!("{role} in term {}{}", raft.term(), vote.unwrap_or_default());
    match (raft.role(), raft.leader()) {
        (Role::Follower, Some(leader)) => line += &format!(" · follows {leader}"),
        // Announce the next election only if nothing can prevent it. A node starts no election while it is joining the
        // group, or while a lease that it granted forbids it to vote.
        (Role::Follower, None) if joins == 0 && raft.promise().is_none() => {
            line += " · no leader, a candidate when Election fires next";
        }
        _ => {}
    }
    match waiting {
        0 => {}
        1 => line += " · 1 command waiting",
        more => line += &format!(" · {more} commands waiting"),
    }
    if let Some(promise) = raft.promise() {
        line += &format!(" · promise {promise:?}");
    }
    if let Some(snapshot) = raft.snapshot() {
        line += &format!(" · snapshot up to {}", snapshot.at.index);
    }
    let entries = raft.log().entries().map(|entry| format!("{entry:?}"));
    let entries: Vec<String> = entries.collect();
    let log = match entries.is_empty() {
        true => "empty".to_owned(),
        false => entries.join(" "),
    };
    line + &format!(" · log {log} · committed {}", raft.commit())
}
