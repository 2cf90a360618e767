//! The production machines follow the rules, and falsified runs do not.

use crate::logs::{EMPTY, Logs};
use crate::mapping::NEW_MEMBERS;
use crate::paxos::PaxosMapping;
use crate::workload::Counter;
use crate::{Bounds, Departure, Ending, LINKED, Link, Mapping, RaftMapping};
use quorate_machine::{Effects, Machine, NodeId};
use quorate_paxos::{self as paxos, Ballot, Proposal};
use quorate_proof::Refusal;
use quorate_raft::{Config, Entry, Index, Payload, Raft, Record, Term};
use quorate_simulator::Plan;

const NODES: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

#[test]
fn all_rules_are_valid() {
    for linked in LINKED {
        assert_eq!((linked.rules)().validate(), Ok(()), "{}", linked.protocol);
    }
}

#[test]
fn simulated_runs_of_every_size_follow_the_rules() {
    for linked in LINKED {
        for seed in 0..6 {
            let report = (linked.simulate)(&Plan::new(seed, 4));
            assert_eq!(report.failure, None, "{} seed {seed}", linked.protocol);
            assert_eq!(report.nodes as u64, seed + 2);
        }
    }
}

#[test]
fn a_search_completes_or_stops_when_asked() {
    let bounds = Bounds::new([2, 1, 1, 1, 5]);
    for linked in LINKED {
        let searched = (linked.search)(&bounds, &|| false);
        assert_eq!(searched.ending, Ending::Complete, "{}", linked.protocol);
        assert!(searched.states > 20 && searched.steps > 0, "{searched:?}");
        assert_eq!((linked.search)(&bounds, &|| true).ending, Ending::Stopped);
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
    let mut link = Link::<RaftMapping<Counter>>::new(&NODES);
    for (node, candidate) in [(1, 1), (2, 2), (3, 1)] {
        assert_eq!(link.synced(NodeId(node), &vote(1, candidate)), Ok(()));
    }
    let second = link.synced(NodeId(3), &vote(1, 2));
    assert_eq!(refused_guard(second), Some("one vote in a term"));
    assert_eq!(
        link.follow(|_| Err(Departure::Unproved(NEW_MEMBERS))),
        Ok(())
    );
}

#[test]
fn raft_refuses_an_entry_that_no_leader_has_appended() {
    let mut link = Link::<RaftMapping<Counter>>::new(&NODES);
    assert_eq!(link.synced(NodeId(1), &vote(1, 1)), Ok(()));
    let (after, entries) = (Index(0), vec![noop(1)]);
    let stored = link.synced(NodeId(1), &[Record::Append { after, entries }]);
    assert_eq!(refused_guard(stored), Some("the entries are a leader's"));
}

#[test]
fn raft_refuses_a_leader_without_a_majority() {
    // The machine believes that it is the only member.
    let (id, mut fx) = (NodeId(1), Effects::new());
    let config = Config::new(id, [id], Counter::default());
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
    let mut link = Link::<RaftMapping<Counter>>::new(&NODES);
    assert_eq!(link.synced(id, &vote(1, 1)), Ok(()));
    let led = link.follow(|mapping| mapping.stepped(id, &raft));
    assert_eq!(refused_guard(led), Some("a quorum has voted"));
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
