//! Falsified runs do not follow the rules.

use crate::configurations::Configurations;
use crate::executed::Digest;
use crate::logs::{EMPTY, Logs};
use crate::paxos::PaxosMapping;
use crate::search::{Bounds, Search, Start, start};
use crate::workload::{Registers, Workload};
use crate::{Departure, Link, Mapping, RaftMapping};
use quorate_check::{Evidence, Settings, Task};
use quorate_machine::{Effects, Machine, NodeId};
use quorate_model::{Counterexample, Replay};
use quorate_paxos::{self as paxos, Ballot, Proposal};
use quorate_proof::{Interpretation, Refusal};
use quorate_raft::{Config, Entry, Index, Members, Payload, Raft, Record, Term};
use quorate_simulator::Random;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

/// The proof assumes only the first assertion. The second shows that the machine counts as the rules do.
#[test]
fn majorities_intersect_and_are_those_of_the_machine() {
    let nodes = [1, 2, 3, 4, 5].map(NodeId);
    let has = |set: u64, node: NodeId| set >> (node.0 - 1) & 1 == 1;
    let list = |set| Vec::from_iter(nodes.into_iter().filter(|node| has(set, *node)));
    let world = Configurations::<u64>::new(&nodes, &nodes);
    let is_majority = |set, voters| world.holds("majority", &[set, voters]);
    for (voters, other, set) in (0..1 << 15).map(|all| (all & 31, all >> 5 & 31, all >> 10)) {
        if is_majority(set, voters) && is_majority(other, voters) {
            assert_ne!(set & other, 0, "{:?}", list(voters));
        }
        let members = Members {
            outgoing: list(other),
            ..Members::new(list(voters), Default::default())
        };
        let decides = is_majority(set, voters) && (other == 0 || is_majority(set, other));
        assert_eq!(
            members.decide(|node| has(set, node)),
            decides,
            "{members:?} {set:b}"
        );
    }
}

fn refused_guard(followed: Result<(), Departure>) -> Option<&'static str> {
    match followed {
        Err(Departure::Refused(Refusal::Guard { guard, .. })) => Some(guard),
        other => other.map(|()| None).expect("no other departure"),
    }
}

fn vote(term: u64, candidate: u32) -> [Record<u64>; 1] {
    let (term, vote) = (Term(term), Some(NodeId(candidate)));
    [Record::Vote { term, vote }]
}

fn noop(term: u64) -> Entry<u64> {
    let (term, payload) = (Term(term), Payload::Noop);
    Entry { term, payload }
}

#[test]
fn raft_refuses_a_second_vote_and_then_stops_following() {
    let mut link = Link::<RaftMapping<Digest>>::new(&NODES);
    for (node, candidate) in [(1, 1), (2, 2), (3, 1)] {
        assert_eq!(link.synced(NodeId(node), &vote(1, candidate)), Ok(()));
    }
    let second = link.synced(NodeId(3), &vote(1, 2));
    assert_eq!(refused_guard(second), Some("one vote in a term"));
    assert_eq!(link.follow(|_| Err(Departure::Unproved("later"))), Ok(()));
}

#[test]
fn raft_refuses_an_entry_that_no_leader_has_appended() {
    let mut link = Link::<RaftMapping<Digest>>::new(&NODES);
    assert_eq!(link.synced(NodeId(1), &vote(1, 1)), Ok(()));
    let (after, entries) = (Index(0), vec![noop(1)]);
    let stored = link.synced(NodeId(1), &[Record::Append { after, entries }]);
    assert_eq!(refused_guard(stored), Some("the entries are a leader's"));
}

#[test]
fn raft_refuses_a_leader_without_a_majority() {
    // The machine believes that it is the only member.
    let (id, mut fx) = (NodeId(1), Effects::new());
    let config = Config::new(id, [id], Digest::default());
    let mut raft = Raft::start(&config, &Default::default(), &mut fx);
    let (term, granted) = (Term(1), true);
    let message = quorate_raft::Message::Voted { term, granted };
    let timeout = quorate_machine::Event::Timeout(quorate_raft::Timer::Election);
    raft.step(&config, timeout, &mut fx);
    raft.step(
        &config,
        quorate_machine::Event::Receive { from: id, message },
        &mut fx,
    );
    let mut link = Link::<RaftMapping<Digest>>::new(&NODES);
    assert_eq!(link.synced(id, &vote(1, 1)), Ok(()));
    let led = link.follow(|mapping| mapping.stepped(id, &raft));
    assert_eq!(
        refused_guard(led),
        Some("a majority of the old voters has voted")
    );
}

#[test]
fn paxos_refuses_a_proposal_that_ignores_a_vote() {
    let second_proposal = |second: u64| {
        let mut link = Link::<PaxosMapping>::new(&NODES);
        let mut last = Ok(());
        for (round, node, value) in [(1, NodeId(1), 7), (2, NodeId(2), second)] {
            let (key, ballot) = (0, Ballot { round, node });
            for acceptor in &NODES[..2] {
                let promise = paxos::Record::Promised { key, ballot };
                assert_eq!(link.synced(*acceptor, &[promise]), Ok(()));
            }
            let proposal = Proposal { ballot, value };
            last = link.synced(node, &[paxos::Record::Accepted { key, proposal }]);
        }
        refused_guard(last)
    };
    assert_eq!(second_proposal(7), None);
    assert_eq!(second_proposal(8), Some("a quorum has reported"));
}

/// Paxos in which two nodes are a quorum, which is right only for up to three nodes.
fn pairs(id: NodeId, members: &[NodeId], _: Option<Random>) -> paxos::Config {
    Registers::config(id, &[members[0], members[1], id.max(members[2])], None)
}

#[test]
fn a_violation_is_replayed_until_the_bug_is_fixed() {
    for has_large_steps in [false, true] {
        let search = |nodes, steps| {
            let mut bounds = Bounds::new([nodes, 1, 0, 0, steps]);
            bounds.has_large_steps = has_large_steps;
            let start: Start = |nodes, is_recorded| start::<Registers>(pairs, nodes, is_recorded);
            Box::new(Search::new("pairs", start, bounds))
        };
        let run = search(4, 6).run(&Settings::default()).unwrap();
        let Some(Evidence::Trace(trace)) = run.findings[0].evidence.clone() else {
            panic!("no counterexample");
        };
        assert!(trace.to_string().contains("`a quorum has reported`"));
        let mut file = Counterexample::new("pairs", &run.findings[0].property, &trace);
        // Only the file's steps can lead to the violation, because the bounds allow none.
        let replayed = search(4, 0).replay(&file).unwrap();
        assert_eq!(replayed, Ok(Replay::Violated(trace)));
        assert!(search(3, 6).replay(&file).unwrap().unwrap().passed());
        file.steps[0] = "n1 does something else".to_owned();
        assert!(!search(4, 6).replay(&file).unwrap().unwrap().passed());
        assert!(search(3, 6).replay(&file).unwrap().is_err());
    }
}

#[test]
fn prefixes_are_found_in_long_logs_with_branches() {
    let mut logs = Logs::new(&NODES);
    let mut trunk = vec![EMPTY];
    for length in 0..100 {
        trunk.push(logs.extended(trunk[length], &noop(1)));
    }
    for (fork, log) in trunk.iter().enumerate() {
        let branch = logs.extended(*log, &noop(2));
        assert_eq!(logs.extended(*log, &noop(2)), branch);
        for (length, prefix) in trunk.iter().enumerate() {
            assert_eq!(logs.is_prefix(*prefix, branch), length <= fork);
            assert!(!logs.is_prefix(branch, *prefix));
        }
    }
}
