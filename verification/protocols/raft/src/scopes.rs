//! The configurations in which Raft's safety is checked.

mod answers;
mod changes;
mod combinations;
mod conflicts;
mod damage;
mod overlaps;

use super::{Limits, Op, RaftModel};
use quorate_machine::NodeId;
use quorate_model::Scope;
use quorate_raft::{Durable, Entry, Index, Log, Members, Payload, SessionId, Term};
use std::sync::Arc;

/// The size of a snapshot part, in bytes, chosen so that a snapshot with one client session has two parts. A
/// configuration that uses this size needs a client in `scripts`, so that the session exists.
const PART_BYTES: usize = 30;

/// Returns the safety configurations of `scope`. Most configurations target one feature, with bounds that are wide enough to
/// expose that feature's bugs. One configuration with wide bounds for all features would have too many states, so the scope
/// `ci` combines a few at a time.
///
/// All configurations reorder and lose messages. A configuration has crashes, duplicates or retries if its name
/// mentions them.
pub fn scope(scope: Scope) -> Vec<RaftModel> {
    let configurations = match scope {
        Scope::Quick => quick(),
        Scope::Ci => [quick(), ci(), combinations::all()].concat(),
        Scope::Deep => deep(),
    };
    let small = match scope {
        Scope::Quick | Scope::Ci => {
            let groups = [changes::all(), conflicts::all(), answers::all()];
            groups.into_iter().flatten().collect()
        }
        Scope::Deep => Vec::new(),
    };
    let models = configurations.into_iter();
    models
        .map(|(name, limits)| RaftModel::new(name, limits))
        .chain(small)
        .chain(damage::scope(scope))
        .chain(overlaps::scope(scope))
        .collect()
}

fn base() -> Limits {
    Limits {
        in_flight: 2,
        ..Limits::default()
    }
}

fn no_clients() -> Limits {
    Limits {
        entries: 2,
        scripts: Vec::new(),
        ..base()
    }
}

/// Limits for one command with the production settings: pre-vote and check-quorum.
fn production() -> Limits {
    Limits {
        in_flight: 1,
        pre_vote: true,
        check_quorum: true,
        ..base()
    }
}

fn quick() -> Vec<(&'static str, Limits)> {
    let (disks, committed) = figure_8();
    let longer_but_older = longer_but_older();
    vec![
        (
            "elections",
            Limits {
                in_flight: 3,
                ..no_clients()
            },
        ),
        (
            "elections with a crash",
            Limits {
                crashes: 1,
                ..no_clients()
            },
        ),
        (
            "pre-vote and check-quorum",
            Limits {
                in_flight: 1,
                pre_vote: true,
                check_quorum: true,
                ..no_clients()
            },
        ),
        (
            "answers that come too late, and a crash",
            Limits {
                crashes: 1,
                late_answers: true,
                entries: 1,
                ..no_clients()
            },
        ),
        (
            "two nodes",
            Limits {
                nodes: 2,
                terms: 1,
                crashes: 1,
                ..base()
            },
        ),
        (
            "four nodes, duplicated votes",
            Limits {
                nodes: 4,
                terms: 1,
                entries: 1,
                duplications: 2,
                ..no_clients()
            },
        ),
        ("a command and two leaders", base()),
        (
            "a command, two leaders, a crash and one message in flight",
            Limits {
                crashes: 1,
                in_flight: 1,
                ..base()
            },
        ),
        (
            "a command with pre-vote and check-quorum",
            Limits {
                terms: 1,
                ..production()
            },
        ),
        // The next two configurations are kept small, so that another model checker, stateright, can check them too.
        (
            "three nodes, two terms and one message in flight",
            Limits {
                in_flight: 1,
                ..base()
            },
        ),
        (
            "three nodes, a duplicate and one message in flight",
            Limits {
                terms: 1,
                batch: 1,
                in_flight: 1,
                duplications: 1,
                candidates: 1,
                scripts: vec![vec![Op::Append(1)], vec![Op::Append(2)]],
                ..base()
            },
        ),
        (
            "a read and two leaders",
            Limits {
                scripts: vec![vec![Op::Append(1), Op::Read]],
                ..base()
            },
        ),
        (
            "Figure 8",
            Limits {
                terms: 4,
                batch: 1,
                disks,
                committed,
                scripts: Vec::new(),
                ..base()
            },
        ),
        (
            "a longer log of an older term",
            Limits {
                terms: 4,
                entries: 4,
                batch: 1,
                disks: longer_but_older.0,
                committed: longer_but_older.1,
                scripts: Vec::new(),
                ..base()
            },
        ),
        (
            "duplicated appends",
            Limits {
                terms: 1,
                batch: 1,
                duplications: 1,
                // Use two clients, so that two AppendEntries requests can be in flight at once.
                candidates: 1,
                scripts: vec![vec![Op::Append(1)], vec![Op::Append(2)]],
                ..base()
            },
        ),
        (
            "a retry",
            Limits {
                terms: 1,
                retries: 1,
                ..base()
            },
        ),
        (
            "snapshots in parts, duplicates and a crash",
            Limits {
                snapshots: 2,
                part_bytes: PART_BYTES,
                scripts: vec![Vec::new()],
                candidates: 1,
                duplications: 1,
                crashes: 1,
                ..one_member_behind(3)
            },
        ),
        (
            "a retry after a snapshot",
            Limits {
                snapshots: 1,
                candidates: 1,
                retries: 1,
                scripts: vec![vec![Op::Append(1)]],
                ..one_member_behind(4)
            },
        ),
        (
            "a leader that hands over",
            Limits {
                hand_overs: 1,
                candidates: 1,
                pre_vote: true,
                ..base()
            },
        ),
        (
            "sessions that expire",
            Limits {
                terms: 1,
                entries: 5,
                in_flight: 1,
                candidates: 1,
                retries: 1,
                open_sessions: true,
                scripts: vec![vec![Op::Open, Op::Append(1)], vec![Op::Open, Op::Append(2)]],
                ..base()
            },
        ),
        (
            "a read under a lease, and two leaders",
            Limits {
                leases: 1,
                in_flight: 1,
                scripts: vec![vec![Op::Append(1), Op::Read]],
                ..base()
            },
        ),
        (
            "a command, two leaders, a lost disk and one message in flight",
            Limits {
                lost_disks: 1,
                entries: 2,
                in_flight: 1,
                ..base()
            },
        ),
        (
            "the only member is replaced",
            Limits {
                terms: 3,
                crashes: 1,
                ..changing(1, 1, &[2])
            },
        ),
        (
            "a member is removed and added again",
            Limits {
                terms: 1,
                entries: 7,
                changes: vec![vec![1, 2], vec![1, 2, 3]],
                ..changing(3, 0, &[])
            },
        ),
    ]
}

fn ci() -> Vec<(&'static str, Limits)> {
    vec![
        (
            "a lost disk",
            Limits {
                lost_disks: 1,
                entries: 2,
                ..base()
            },
        ),
        (
            "a lost disk and a crash",
            Limits {
                lost_disks: 1,
                crashes: 1,
                terms: 1,
                candidates: 1,
                ..no_clients()
            },
        ),
        (
            "three candidates",
            Limits {
                candidates: 3,
                ..no_clients()
            },
        ),
        (
            "a command, two leaders and a crash",
            Limits {
                crashes: 1,
                ..base()
            },
        ),
        (
            "a command, pre-vote, check-quorum, two terms and a crash",
            Limits {
                candidates: 1,
                crashes: 1,
                ..production()
            },
        ),
        (
            "a snapshot for a member that was away",
            Limits {
                snapshots: 1,
                terms: 3,
                ..one_member_behind(4)
            },
        ),
        (
            "a snapshot and a lost disk",
            Limits {
                snapshots: 1,
                candidates: 1,
                lost_disks: 1,
                ..one_member_behind(4)
            },
        ),
        (
            "a snapshot, and a tail that it replaces",
            Limits {
                terms: 4,
                part_bytes: PART_BYTES,
                disks: replaced_tail(),
                saved: vec![2],
                committed: vec![Term(1), Term(2)],
                batch: 1,
                scripts: vec![Vec::new()],
                ..base()
            },
        ),
        (
            "two leaders with different snapshots",
            Limits {
                terms: 3,
                part_bytes: PART_BYTES,
                saved: vec![2, 1],
                scripts: vec![Vec::new()],
                ..one_member_behind(3)
            },
        ),
        (
            "a leader that hands over, and a crash",
            Limits {
                hand_overs: 1,
                candidates: 1,
                crashes: 1,
                pre_vote: true,
                ..no_clients()
            },
        ),
        (
            "a member is added",
            Limits {
                terms: 1,
                candidates: 1,
                gives_up: true,
                ..changing(2, 1, &[1, 2, 3])
            },
        ),
        (
            "a member is added, a snapshot and a crash",
            Limits {
                terms: 1,
                snapshots: 1,
                crashes: 1,
                heartbeats: true,
                in_flight: 1,
                ..changing(1, 1, &[1, 2])
            },
        ),
        (
            "two of three members are removed",
            Limits {
                entries: 4,
                ..changing(3, 0, &[1])
            },
        ),
        (
            "two clients of one leader",
            Limits {
                terms: 1,
                in_flight: 3,
                scripts: vec![vec![Op::Append(1)], vec![Op::Append(2)]],
                ..base()
            },
        ),
        (
            "a reader beside a writer",
            Limits {
                terms: 1,
                entries: 2,
                in_flight: 3,
                scripts: vec![vec![Op::Append(1)], vec![Op::Read]],
                ..base()
            },
        ),
        (
            "a command and heartbeats",
            Limits {
                terms: 1,
                entries: 2,
                candidates: 1,
                heartbeats: true,
                batch: 1,
                ..base()
            },
        ),
    ]
}

/// Limits for a membership change to `voters`, in a group with `founders` initial members and `joins` further nodes.
fn changing(founders: u32, joins: u32, voters: &[u32]) -> Limits {
    Limits {
        nodes: founders + joins,
        joins,
        changes: vec![voters.to_vec()],
        entries: 5,
        scripts: Vec::new(),
        ..base()
    }
}

fn deep() -> Vec<(&'static str, Limits)> {
    let (disks, committed) = figure_8();
    vec![
        (
            "a retry, two leaders",
            Limits {
                entries: 4,
                retries: 1,
                ..base()
            },
        ),
        (
            "pre-vote, more in flight",
            Limits {
                pre_vote: true,
                ..no_clients()
            },
        ),
        (
            "a lease that is renewed",
            Limits {
                leases: 2,
                in_flight: 1,
                scripts: vec![vec![Op::Append(1), Op::Read]],
                ..base()
            },
        ),
        (
            "a lease, and a leader that hands over",
            Limits {
                leases: 1,
                hand_overs: 1,
                in_flight: 1,
                candidates: 1,
                scripts: vec![vec![Op::Append(1), Op::Read]],
                ..base()
            },
        ),
        (
            "a lease, and a follower that is restarted",
            Limits {
                leases: 1,
                crashes: 1,
                in_flight: 1,
                scripts: vec![vec![Op::Append(1), Op::Read]],
                ..base()
            },
        ),
        (
            "a leader that hands over to one of two candidates",
            Limits {
                hand_overs: 1,
                pre_vote: true,
                ..no_clients()
            },
        ),
        (
            "a snapshot, two leaders and a crash",
            Limits {
                snapshots: 1,
                terms: 3,
                crashes: 1,
                ..one_member_behind(4)
            },
        ),
        (
            "a member is replaced, and a crash",
            Limits {
                crashes: 1,
                ..changing(3, 1, &[1, 2, 4])
            },
        ),
        (
            "the leader is removed",
            Limits {
                entries: 4,
                ..changing(3, 0, &[2, 3])
            },
        ),
        (
            "two leaders that each remove a member",
            Limits {
                terms: 3,
                disks: one_at_a_time(),
                committed: vec![Term(1)],
                ..changing(4, 0, &[2, 3, 4])
            },
        ),
        (
            "a leader that hands over, another candidate and a crash",
            Limits {
                hand_overs: 1,
                crashes: 1,
                check_quorum: true,
                ..no_clients()
            },
        ),
        (
            "two leaders, a lost disk and a crash",
            Limits {
                lost_disks: 1,
                crashes: 1,
                ..no_clients()
            },
        ),
        (
            "three candidates, a crash",
            Limits {
                candidates: 3,
                crashes: 1,
                ..no_clients()
            },
        ),
        (
            "a retry, two leaders, a crash",
            Limits {
                entries: 4,
                retries: 1,
                crashes: 1,
                ..base()
            },
        ),
        (
            "Figure 8 with a crash",
            Limits {
                terms: 4,
                batch: 1,
                crashes: 1,
                disks,
                committed,
                scripts: Vec::new(),
                ..base()
            },
        ),
        (
            "a reader beside a writer, two leaders",
            Limits {
                scripts: vec![vec![Op::Append(1)], vec![Op::Read]],
                ..base()
            },
        ),
        (
            "a reader beside a writer, two leaders, a crash",
            Limits {
                scripts: vec![vec![Op::Append(1)], vec![Op::Read]],
                crashes: 1,
                ..base()
            },
        ),
        (
            "pre-vote, check-quorum and a crash",
            Limits {
                crashes: 1,
                pre_vote: true,
                check_quorum: true,
                in_flight: 1,
                ..no_clients()
            },
        ),
        (
            "a command, heartbeats and a duplicate",
            Limits {
                terms: 1,
                entries: 2,
                duplications: 1,
                candidates: 1,
                heartbeats: true,
                batch: 1,
                ..base()
            },
        ),
        (
            "five nodes",
            Limits {
                nodes: 5,
                ..no_clients()
            },
        ),
    ]
}

/// Returns the initial disks for the bug in single-server membership changes that Ongaro reported (raft-dev, 2015). The
/// leader of term 1 has removed the second of four members in one step, without joint consensus. Only the leader's disk
/// has the entry for that change.
fn one_at_a_time() -> Vec<Durable<u8>> {
    let first = Some(NodeId(1));
    let change = configuration(1, members(&[1, 3, 4]));
    let others = || disk(Term(1), first, &[noop(1)]);
    let leader = disk(Term(1), first, &[noop(1), change]);
    vec![leader, others(), others(), others()]
}

/// Limits in which two members have committed a command, and the third has an empty log. A log may have up to `entries`
/// entries.
fn one_member_behind(entries: u64) -> Limits {
    let command = Entry {
        term: Term(1),
        payload: Payload::Write {
            session: SessionId(1000),
            sequence: 0,
            command: 1,
        },
    };
    let first = Some(NodeId(1));
    let both = || disk(Term(1), first, &[noop(1), command.clone()]);
    Limits {
        disks: vec![both(), both(), disk(Term(1), None, &[])],
        committed: vec![Term(1), Term(1)],
        entries,
        scripts: Vec::new(),
        ..base()
    }
}

/// Returns disks on which the third node, the leader of term 1, has two entries that it never replicated. The other two
/// nodes have committed an entry of term 2 in their place.
fn replaced_tail() -> Vec<Durable<u8>> {
    let others = || disk(Term(2), Some(NodeId(2)), &[noop(1), noop(2)]);
    let tail = disk(Term(1), Some(NodeId(3)), &[noop(1), noop(1), noop(1)]);
    vec![others(), others(), tail]
}

/// Returns disks on which the first node has the longest log, which ends with two entries of term 1 that it never
/// replicated. The other two nodes have committed an entry of term 2. The second value lists, for each committed entry,
/// the term in which it was committed.
fn longer_but_older() -> (Vec<Durable<u8>>, Vec<Term>) {
    let second = Some(NodeId(2));
    let disks = vec![
        disk(Term(1), Some(NodeId(1)), &[noop(1), noop(1), noop(1)]),
        disk(Term(2), second, &[noop(1), noop(2)]),
        disk(Term(2), second, &[noop(1), noop(2)]),
    ];
    (disks, vec![Term(1), Term(2)])
}

/// Returns the disks of Figure 8 (b). The leaders of terms 1 and 2 have each appended an entry at index 2 without
/// replicating it, and then all nodes have crashed. The second value lists, for each committed entry, the term in which
/// it was committed.
pub(crate) fn figure_8() -> (Vec<Durable<u8>>, Vec<Term>) {
    let command = Entry {
        term: Term(1),
        payload: Payload::Write {
            session: SessionId(1000),
            sequence: 0,
            command: 1,
        },
    };
    let second = Some(NodeId(2));
    let disks = vec![
        disk(Term(2), None, &[noop(1), command]),
        disk(Term(2), second, &[noop(1), noop(2)]),
        disk(Term(2), second, &[noop(1)]),
    ];
    (disks, vec![Term(1)])
}

fn noop(term: u64) -> Entry<u8> {
    Entry {
        term: Term(term),
        payload: Payload::Noop,
    }
}

fn members(voters: &[u32]) -> Members {
    Members::new(voters.iter().copied().map(NodeId), Default::default())
}

fn configuration(term: u64, members: Members) -> Entry<u8> {
    Entry {
        term: Term(term),
        payload: Payload::Members(Arc::new(members)),
    }
}

fn disk(term: Term, vote: Option<NodeId>, entries: &[Entry<u8>]) -> Durable<u8> {
    let mut log = Log::default();
    log.splice(Index(0), entries.iter().cloned());
    Durable {
        term,
        vote,
        log,
        ..Durable::default()
    }
}
