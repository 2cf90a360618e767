//! Property tests: random schedules, arbitrary messages, and a comparison of the log with a naive implementation.

use crate::cluster::{Cluster, render};
use proptest::prelude::*;
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_raft::{
    Command, Config, Durable, Entry, Index, Log, Members, Message, Part, Payload, Position, Raft,
    Replicated, SessionId, Term, Timer, invariants,
};
use quorate_scripts::Result;
use quorate_scripts::consensus::{Op, Register, Replicas};
use std::collections::BTreeSet;
use std::sync::Arc;

/// One action of a random schedule. The action refers to nodes, links and messages by random numbers, which are mapped
/// to existing ones when the action runs. An action that is not possible is skipped.
#[derive(Clone, Debug)]
enum Action {
    Fire(usize, Timer),
    Deliver { link: usize, nth: usize, keep: bool },
    Lose { link: usize, nth: usize },
    Sync(usize, usize),
    Crash(usize, usize),
    Recover(usize),
    Partition(u8),
    Heal,
    Run,
    Ask(usize, Command<Register>),
    Save(usize),
}

fn timer() -> impl Strategy<Value = Timer> {
    prop_oneof![
        6 => Just(Timer::Election),
        4 => Just(Timer::Heartbeat),
        1 => Just(Timer::Quorum),
        8 => Just(Timer::Replicate),
        1 => Just(Timer::HandOver),
        1 => Just(Timer::Learners),
        1 => Just(Timer::Lease),
        1 => Just(Timer::Promise),
    ]
}

fn voters() -> impl Strategy<Value = Vec<NodeId>> {
    prop::collection::vec((1..6u32).prop_map(NodeId), 0..5)
}

fn command() -> impl Strategy<Value = Command<Register>> {
    let write = (1..6u64, 1..4u64, 1..9u64);
    prop_oneof![
        1 => (0..9u64).prop_map(|nonce| Command::Open { nonce }),
        1 => proptest::option::of(1..6u32).prop_map(|to| Command::HandOver { to: to.map(NodeId) }),
        4 => write.prop_map(|(session, sequence, value)| Command::Write {
            session: SessionId(session),
            sequence,
            command: Op::Add(value),
        }),
        2 => any::<u64>().prop_map(|id| Command::Read { id, query: () }),
        2 => Just(Command::Snapshot),
        2 => voters().prop_map(|voters| Command::ChangeMembers {
            // `Index(0)` is a placeholder. `perform` replaces it with the index of the latest membership entry in the
            // receiving node's log, as the command requires.
            after: Index(0),
            voters,
            context: Default::default(),
        }),
    ]
}

fn action() -> impl Strategy<Value = Action> {
    let pick = any::<usize>;
    // Choose which of a link's messages in flight to act on. It is usually the oldest, and sometimes a later one, which
    // reorders the messages.
    let nth = || prop_oneof![5 => Just(0), 1 => 0..9usize];
    let deliver = (pick(), nth(), prop::bool::weighted(0.1));
    prop_oneof![
        12 => (pick(), timer()).prop_map(|(node, timer)| Action::Fire(node, timer)),
        40 => deliver.prop_map(|(link, nth, keep)| Action::Deliver { link, nth, keep }),
        3 => (pick(), nth()).prop_map(|(link, nth)| Action::Lose { link, nth }),
        25 => (pick(), 1..4usize).prop_map(|(node, steps)| Action::Sync(node, steps)),
        2 => (pick(), 0..3usize).prop_map(|(node, survive)| Action::Crash(node, survive)),
        4 => pick().prop_map(Action::Recover),
        1 => any::<u8>().prop_map(Action::Partition),
        2 => Just(Action::Heal),
        1 => Just(Action::Run),
        10 => (pick(), command()).prop_map(|(node, command)| Action::Ask(node, command)),
        8 => pick().prop_map(Action::Save),
    ]
}

fn perform(cluster: &mut Cluster, action: Action) -> Result {
    let ids: Vec<NodeId> = cluster.nodes().keys().copied().collect();
    let node = |pick: usize| ids[pick % ids.len()];
    let is_up = |cluster: &Cluster, id: NodeId| cluster.machine(id).is_ok();
    let wires = cluster.wires().iter().filter(|(_, wire)| !wire.is_empty());
    let wires: Vec<_> = wires.map(|(link, wire)| (*link, wire.len())).collect();
    let wire = |pick: usize| wires.get(pick.checked_rem(wires.len())?).copied();
    match action {
        Action::Fire(pick, timer) => cluster.fire(node(pick), timer).map(drop),
        Action::Deliver { link, nth, keep } => wire(link).map_or(Ok(()), |(link, length)| {
            cluster.deliver(link, nth % length, keep)
        }),
        Action::Lose { link, nth } => {
            wire(link).map_or(Ok(()), |(link, length)| cluster.lose(link, nth % length))
        }
        Action::Sync(pick, steps) => cluster.sync(node(pick), steps),
        Action::Crash(pick, survive) => cluster.crash(node(pick), survive),
        Action::Recover(pick) if is_up(cluster, node(pick)) => Ok(()),
        Action::Recover(pick) => cluster.recover(node(pick)),
        Action::Partition(mask) => {
            let (left, right): (BTreeSet<NodeId>, BTreeSet<NodeId>) =
                ids.iter().partition(|id| mask >> id.0 & 1 == 1);
            cluster.partition(vec![left, right]);
            Ok(())
        }
        Action::Heal => {
            cluster.partition(Vec::new());
            Ok(())
        }
        Action::Run => cluster.run(true).map(drop),
        Action::Ask(pick, mut command) if is_up(cluster, node(pick)) => {
            if let Command::ChangeMembers { after, voters, .. } = &mut command {
                *after = cluster.machine(node(pick))?.members_at().0;
                voters.retain(|voter| ids.contains(voter));
            }
            cluster.command(node(pick), command)
        }
        Action::Ask(..) => Ok(()),
        Action::Save(pick) if is_up(cluster, node(pick)) => cluster.save(node(pick)).map(drop),
        Action::Save(_) => Ok(()),
    }
}

/// Ends all faults, and checks that the group converges: a leader is elected, any membership change ends, and all
/// members get the same log.
fn converge(cluster: &mut Cluster) -> Result {
    cluster.partition(Vec::new());
    let ids: Vec<NodeId> = cluster.nodes().keys().copied().collect();
    for id in &ids {
        if cluster.machine(*id).is_err() {
            cluster.recover(*id)?;
        }
    }
    for candidate in ids.iter().cycle().take(4 * ids.len()) {
        for _ in 0..2 {
            cluster.run(true)?;
            for id in &ids {
                cluster.fire(*id, Timer::Replicate)?;
                cluster.fire(*id, Timer::Heartbeat)?;
            }
        }
        cluster.run(true)?;
        if agree(cluster)? {
            return Ok(());
        }
        // Make every node forget its leader, and then let one node start an election.
        for id in &ids {
            if cluster.machine(*id)?.leader().is_some() {
                cluster.fire(*id, Timer::Election)?;
            }
        }
        cluster.fire(*candidate, Timer::Election)?;
    }
    let logs = ids
        .iter()
        .map(|id| cluster.machine(*id).map(|raft| raft.log().entries()));
    let logs: Vec<_> = logs.map(|log| log.map(render::terms)).collect();
    Err(format!("the group does not come to one log: {logs:?}").into())
}

/// Whether all members follow one leader and have committed one log.
fn agree(cluster: &Cluster) -> Result<bool> {
    let running = cluster.nodes().values().filter_map(|node| node.machine());
    let leader = running
        .filter(|raft| raft.is_leader())
        .max_by_key(|raft| raft.term());
    let Some(members) = leader.map(Raft::members) else {
        return Ok(false);
    };
    if !members.is_settled() {
        return Ok(false);
    }
    let mut views = BTreeSet::new();
    for id in &members.voters {
        let raft = cluster.machine(*id)?;
        let last = raft.log().last();
        if raft.leader().is_none() || raft.commit() != last.index || raft.commit() == Index(0) {
            return Ok(false);
        }
        views.insert((raft.term(), raft.leader(), last));
    }
    Ok(views.len() == 1)
}

fn message() -> impl Strategy<Value = Message<Op>> {
    // Draw mostly small numbers, which are likely to match the node's terms and indices. The values near `u64::MAX`
    // test for overflow.
    let number = || prop_oneof![8 => 0..5u64, 1 => Just(u64::MAX), 1 => Just(u64::MAX - 1)];
    let term = move || number().prop_map(Term);
    let index = move || number().prop_map(Index);
    let position = move || (term(), index()).prop_map(|(term, index)| Position { term, index });
    let members = voters().prop_map(|voters| {
        let members = Members::new(voters, Default::default());
        Payload::Members(Arc::new(members))
    });
    let payload = prop_oneof![3 => Just(Payload::Noop), 1 => members];
    let entry = (term(), payload).prop_map(|(term, payload)| Entry { term, payload });
    let entries = prop::collection::vec(entry, 0..4);
    let append = (term(), position(), entries, index(), number());
    let conflict = (term(), index(), position(), number());
    // The data of a generated snapshot part is either a complete valid state, or empty and therefore invalid.
    let state = Replicated::new(Register(7)).save(usize::MAX).remove(0);
    let data = prop_oneof![Just(state), Just(Default::default())];
    let part = (position(), number(), any::<bool>(), data);
    let part = part.prop_map(|(at, number, last, data)| Part {
        at,
        number,
        last,
        data,
    });
    let install = (term(), part.prop_map(Box::new));
    prop_oneof![
        (term(), position()).prop_map(|(term, last)| Message::RequestPreVote { term, last }),
        (term(), any::<bool>()).prop_map(|(term, granted)| Message::PreVoted { term, granted }),
        (term(), position()).prop_map(|(term, last)| Message::RequestVote { term, last }),
        (term(), any::<bool>()).prop_map(|(term, granted)| Message::Voted { term, granted }),
        append.prop_map(|(term, prev, entries, commit, round)| Message::Append {
            term,
            prev,
            entries,
            commit,
            round,
        }),
        (term(), index(), number()).prop_map(|(term, matched, round)| Message::Appended {
            term,
            matched,
            round,
        }),
        conflict.prop_map(|(term, refused, hint, round)| Message::Conflicted {
            term,
            refused,
            hint,
            round,
        }),
        install.prop_map(|(term, part)| Message::Install { term, part }),
        (term(), position(), number()).prop_map(|(term, at, next)| Message::Installing {
            term,
            at,
            next
        }),
        (term(), 1..6u32).prop_map(|(term, to)| Message::HandOver {
            term,
            to: NodeId(to)
        }),
        (term(), number()).prop_map(|(term, number)| Message::Lease { term, number }),
        (term(), number()).prop_map(|(term, number)| Message::Promised { term, number }),
    ]
}

fn event() -> impl Strategy<Value = Event<Raft<Register>>> {
    let receive = (1..6u32, message());
    prop_oneof![
        8 => receive.prop_map(|(from, message)| Event::Receive { from: NodeId(from), message }),
        3 => timer().prop_map(Event::Timeout),
        1 => command().prop_map(Event::Command),
    ]
}

/// A naive implementation of `Log::last_at_most`, for comparison.
fn naive_last_at_most(terms: &[u64], index: u64, term: u64) -> u64 {
    let within = (1..=index).zip(terms).filter(|(_, of)| **of <= term);
    within.last().map_or(0, |(index, _)| index)
}

fn entry(term: u64) -> Entry<Op> {
    Entry {
        term: Term(term),
        payload: Payload::Noop,
    }
}

fn terms() -> impl Strategy<Value = Vec<u64>> {
    let terms = prop::collection::vec(1..6u64, 0..12);
    terms.prop_map(|mut terms| {
        terms.sort_unstable();
        terms
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: crate::scaled(64, 256), ..ProptestConfig::default() })]

    /// Messages are lost, delayed and duplicated, the network is partitioned, and nodes crash. Every invariant must
    /// hold after every step, and the group must converge afterwards.
    #[test]
    fn random_schedules_are_safe_and_converge(
        size in 3..=5u32,
        pre_vote: bool,
        check_quorum: bool,
        limit in 1..4usize,
        actions in prop::collection::vec(action(), 1..400),
    ) {
        let members = Vec::from_iter((1..=size).map(NodeId));
        let config = Config {
            pre_vote,
            check_quorum,
            batch_entries: limit,
            window_entries: 2 * limit,
            max_waiting: 4,
            max_sessions: 2,
            ..Config::new(NodeId(1), members.clone(), Register::default())
        };
        let mut cluster = Cluster::new(Replicas::with_config(config), &members)?;
        let mut performed = || {
            actions.iter().try_for_each(|action| perform(&mut cluster, action.clone()))?;
            converge(&mut cluster)
        };
        if let Err(violated) = performed() {
            let journal = cluster.take_journal().join("\n");
            return Err(TestCaseError::fail(format!("{violated}\n{journal}")));
        }
    }

    /// No message, timer or command may make a node panic or violate the invariants of a single node.
    #[test]
    fn arbitrary_events_keep_the_invariants_of_a_node(
        members in 1..5u32,
        pre_vote: bool,
        events in prop::collection::vec(event(), 1..60),
    ) {
        let members = (1..=members).map(NodeId);
        let mut config = Config::new(NodeId(1), members, Register::default());
        config.pre_vote = pre_vote;
        config.batch_entries = 2;
        config.window_entries = 3;
        config.max_waiting = 2;
        let mut fx = Effects::new();
        let mut raft = Raft::start(&config, &Durable::default(), &mut fx);
        for event in events {
            let before = raft.clone();
            raft.step(&config, event, &mut fx);
            prop_assert_eq!(invariants::node(&raft), Ok(()));
            prop_assert_eq!(invariants::step(&before, &raft), Ok(()));
        }
    }

    #[test]
    fn the_log_matches_a_naive_implementation(
        ours in terms(),
        theirs in terms(),
        after in 0..14u64,
        term in 0..7u64,
    ) {
        let mut log = Log::default();
        log.splice(Index(0), ours.iter().copied().map(entry));
        let found = log.last_at_most(Index(after), Term(term)).index.0;
        prop_assert_eq!(found, naive_last_at_most(&ours, after, term));

        let rest: Vec<u64> = ours.iter().skip(after as usize).copied().collect();
        let offered: Vec<Entry<Op>> = theirs.iter().copied().map(entry).collect();
        let same = (0..rest.len().min(theirs.len())).find(|at| rest[*at] != theirs[*at]);
        let same = same.unwrap_or(rest.len().min(theirs.len()));
        prop_assert_eq!(log.matching(log.position(Index(after)), &offered), same);

        let kept = ours.iter().take(after as usize);
        // If `after` is beyond the end of the log, `splice` must append nothing, because the entries would leave a gap.
        let follow = theirs.iter().filter(|_| after as usize <= ours.len());
        let expected: Vec<Entry<Op>> = kept.chain(follow).copied().map(entry).collect();
        log.splice(Index(after), offered);
        prop_assert!(log.entries().eq(&expected));
        prop_assert_eq!(log.last().index.0, expected.len() as u64);
        for (index, entry) in (1..).zip(&expected) {
            prop_assert_eq!(log.get(Index(index)), Some(entry));
        }
        prop_assert_eq!(log.term_at(Index(expected.len() as u64 + 1)), None);
    }
}
