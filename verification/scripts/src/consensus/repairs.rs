//! Tests of [`Machine::repair`] that every consensus protocol with its own repair must pass. See
//! [`repair_tests!`](crate::repair_tests).
//!
//! Each test runs a group, damages the steps that its members have written, and repairs them. Write `n` adds `1 << n` to
//! the register, so the final value shows which writes a log has.

use super::{Op, Register, Replicas, ScriptedConsensus};
use crate::{Cluster, Options, Scripted};
use quorate_machine::{Checkpoint, Effects, Machine, NodeId, Piece, Remains, Repair};
use quorate_replicated::{Command, Consensus, Payload, SessionId};

type RecordOf<P> = <<P as ScriptedConsensus>::Machine as Machine>::Record;
type Pieces<P> = Vec<Piece<RecordOf<P>>>;

/// A group with one client session, whose members are named by their index.
struct Group<P: ScriptedConsensus> {
    cluster: Cluster<Replicas<P>>,
    leader: NodeId,
    session: SessionId,
    writes: u64,
}

fn id(member: usize) -> NodeId {
    NodeId(member as u32 + 1)
}

impl<P: ScriptedConsensus> Group<P> {
    fn new(size: usize) -> Self {
        let members = Vec::from_iter((0..size).map(id));
        let mut options = Options::new(&[]).expect("no options");
        let protocol = Replicas::new(&members, &mut options).expect("the default options");
        let mut group = Self {
            cluster: Cluster::new(protocol, &members).expect("a group"),
            leader: id(0),
            session: SessionId(0),
            writes: 0,
        };
        group.elect(0);
        group.submit(Command::Open { nonce: 1 });
        group.session = SessionId(group.leader().commit().0);
        group
    }

    /// Three members with two writes under each of two leaders.
    fn with_two_leaders() -> Self {
        let mut group = Self::new(3);
        group.write(2);
        group.elect(1);
        group.write(2);
        group
    }

    fn leader(&self) -> &P::Machine {
        self.cluster.machine(self.leader).expect("the leader runs")
    }

    fn elect(&mut self, member: usize) {
        self.leader = id(member);
        self.cluster.elect(self.leader).expect("an election");
        self.heartbeat();
    }

    fn heartbeat(&mut self) {
        self.cluster
            .fire_named(self.leader, "heartbeat")
            .expect("a step");
        self.settle();
    }

    fn settle(&mut self) {
        self.cluster.fire_immediate(self.leader).expect("a step");
        self.cluster.run(true).expect("a quiet group");
    }

    fn submit(&mut self, command: Command<Register>) {
        self.cluster.command(self.leader, command).expect("a step");
        self.settle();
    }

    fn write(&mut self, count: u64) {
        for _ in 0..count {
            let (session, command) = (self.session, Op::Add(1 << self.writes));
            self.writes += 1;
            let sequence = self.writes;
            self.submit(Command::Write {
                session,
                sequence,
                command,
            });
        }
    }

    fn snapshot(&mut self, member: usize) {
        self.cluster
            .command(id(member), Command::Snapshot)
            .expect("a step");
        while self.cluster.save(id(member)).expect("a step") {}
        self.settle();
    }

    fn steps(&self, member: usize) -> &[Vec<RecordOf<P>>] {
        &self.cluster.node(id(member)).expect("a member").steps
    }

    /// The steps of `member` with a record whose debug text contains `text`.
    fn find(&self, member: usize, text: &str) -> Vec<usize> {
        let steps = self.steps(member).iter().enumerate();
        let found = steps.filter(|(_, step)| format!("{step:?}").contains(text));
        found.map(|(place, _)| place).collect()
    }

    /// The steps of `member` that store write `number`.
    fn holding(&self, member: usize, number: u64) -> Vec<usize> {
        self.find(member, &format!("add={}", 1 << number))
    }

    /// The log of `member` after a crash that left no outline, without the released and the `damaged` steps.
    fn crashed(&self, member: usize, damaged: &[usize]) -> Pieces<P> {
        let steps = self.steps(member);
        let has = |kind| {
            move |step: &Vec<_>| {
                step.iter()
                    .any(|record| P::Machine::checkpoint(record) == Some(kind))
            }
        };
        let complete = steps.iter().rposition(has(Checkpoint::Completes));
        let first =
            complete.and_then(|end| steps[..=end].iter().rposition(has(Checkpoint::Begins)));
        let steps = steps.iter().enumerate().skip(first.unwrap_or(0));
        let pieces = steps.flat_map(|(place, step)| match damaged.contains(&place) {
            true => vec![Piece::Gap],
            false => step.iter().cloned().map(Piece::Record).collect(),
        });
        pieces.collect()
    }

    /// Returns this log as a clean stop leaves it, with an exact outline.
    fn stopped(&self, member: usize, damaged: &[usize]) -> Pieces<P> {
        let machine = self.cluster.machine(id(member)).expect("the member runs");
        let mut pieces = self.crashed(member, damaged);
        pieces.push(Piece::Outline(machine.outline().expect("an outline")));
        pieces
    }

    /// Repairs `member` from these logs. Members beyond them are absent.
    fn repair(&self, member: usize, logs: &[Pieces<P>]) -> Repair<RecordOf<P>> {
        let remains = |member: usize| match logs.get(member) {
            Some(pieces) => Remains::of(id(member), pieces.clone()),
            None => Remains::absent(id(member)),
        };
        let peers = (0..self.cluster.ids().len()).filter(|peer| *peer != member);
        let config = self.cluster.protocol.config(id(member)).expect("a member");
        P::Machine::repair(&config, remains(member), peers.map(remains).collect())
    }

    /// The register after all entries of these records.
    fn value(&self, records: &[RecordOf<P>]) -> u64 {
        let mut durable = Default::default();
        records
            .iter()
            .for_each(|record| P::Machine::apply(&mut durable, record));
        let machine =
            P::Machine::start(&self.cluster.protocol.config, &durable, &mut Effects::new());
        let (mut state, mut index) = (machine.replicated().clone(), machine.commit());
        while index < machine.last_index() {
            index = index.next();
            state.execute(index, machine.payload(index).unwrap_or(&Payload::Noop));
        }
        state.state.0
    }

    fn all_writes(&self) -> u64 {
        (1 << self.writes) - 1
    }

    /// Returns whether the repair of `member` is complete, in which case it must have every write.
    fn recovers(&self, member: usize, logs: &[Pieces<P>]) -> bool {
        let Repair::Complete(records) = self.repair(member, logs) else {
            return false;
        };
        assert_eq!(
            self.value(&records),
            self.all_writes(),
            "{member} of {logs:#?}"
        );
        true
    }

    fn assert_all_recover(&self, logs: &[Pieces<P>]) {
        for member in 0..logs.len() {
            assert!(self.recovers(member, logs), "{member} of {logs:#?}");
        }
    }

    /// The text and the register of a repair that must find a loss.
    fn loss(&self, member: usize, logs: &[Pieces<P>]) -> (String, u64) {
        match self.repair(member, logs) {
            Repair::Lost { what, rest } => (what, self.value(&rest)),
            other => panic!("{other:?} for {member} of {logs:#?}"),
        }
    }
}

/// Every write survives if each of three members has lost another one, or if two have lost the same one.
pub fn one_intact_copy_is_enough<P: ScriptedConsensus>() {
    let group = Group::<P>::with_two_leaders();
    for choice in 0..4_u64.pow(3) {
        let writes = [choice % 4, choice / 4 % 4, choice / 16];
        let logs =
            [0, 1, 2].map(|member| group.stopped(member, &group.holding(member, writes[member])));
        if writes != [writes[0]; 3] {
            group.assert_all_recover(&logs);
        }
    }
}

/// No choice of one damaged step on each member makes a repair complete without an acknowledged write.
pub fn a_complete_repair_has_every_write<P: ScriptedConsensus>() {
    let mut group = Group::<P>::with_two_leaders();
    group.snapshot(1);
    group.write(1);
    let [a, b, c] = [0, 1, 2].map(|member| group.steps(member).len());
    let (mut complete, mut other) = (0, 0);
    for choice in 0..a * b * c {
        let steps = [choice % a, choice / a % b, choice / a / b];
        for log in [Group::stopped, Group::crashed] {
            let logs = [0, 1, 2].map(|member| log(&group, member, &[steps[member]]));
            match group.recovers(choice % 3, &logs) {
                true => complete += 1,
                false => other += 1,
            }
        }
    }
    assert!(complete > a * b * c / 2 && other > 0, "{complete}, {other}");
}

/// A write without any copy is named, and the rest is saved. That includes the writes of a session whose entry is lost.
pub fn a_write_without_a_copy_is_named<P: ScriptedConsensus>() {
    let mut group = Group::<P>::new(3);
    group.write(4);
    let logs = [0, 1, 2].map(|member| group.stopped(member, &group.holding(member, 1)));
    let what = format!("entry {}", group.session.0 + 2);
    assert_eq!(group.loss(0, &logs), (what.clone(), 0b1101));
    // The peers know where the log ends, so a member that does not know it reports no further loss.
    let [_, second, third] = logs;
    let own = group.crashed(0, &[group.holding(0, 1), group.holding(0, 3)].concat());
    assert_eq!(group.loss(0, &[own, second, third]), (what, 0b1101));
    let logs = [0, 1, 2].map(|member| group.stopped(member, &group.find(member, "open")));
    assert_eq!(group.loss(0, &logs).1, 0b1111);
}

/// Without an outline, a gap at the end of two logs may hide a write that the third member never had.
pub fn two_unknown_ends_are_a_loss<P: ScriptedConsensus>() {
    let group = Group::<P>::with_two_leaders();
    let log = |member| group.crashed(member, &group.holding(member, 3));
    let (what, value) = group.loss(0, &[log(0), log(1), group.crashed(2, &[])]);
    let tail = format!("any entries after {}", group.leader().last_index().0);
    assert!(what.ends_with(&tail), "{what}");
    assert_eq!(value, 0b1111);
    group.assert_all_recover(&[log(0), group.crashed(1, &[]), group.crashed(2, &[])]);
}

/// A member that knows its outline needs only one peer with the damaged entry. Any other member waits for all.
pub fn a_member_may_be_absent<P: ScriptedConsensus>() {
    let group = Group::<P>::with_two_leaders();
    for step in 0..group.steps(0).len() {
        group.assert_all_recover(&[group.stopped(0, &[step]), group.crashed(1, &[])]);
    }
    let log = |member| group.stopped(member, &group.holding(member, 2));
    assert_eq!(group.repair(0, &[log(0), log(1)]), Repair::NeedsAll);
    let logs = [vec![Piece::Gap], group.stopped(1, &[])];
    assert_eq!(group.repair(0, &logs), Repair::NeedsAll);
}

/// A lost disk is restored although both peers are damaged.
pub fn a_lost_disk_is_restored_from_damaged_peers<P: ScriptedConsensus>() {
    let group = Group::<P>::with_two_leaders();
    let log = |member| group.stopped(member, &group.holding(member, member as u64));
    group.assert_all_recover(&[vec![Piece::Gap], log(1), log(2)]);
}

/// An entry that only a damaged leader had is dropped, because the other two members never acknowledged it.
pub fn an_entry_of_a_minority_is_dropped<P: ScriptedConsensus>() {
    let mut group = Group::<P>::with_two_leaders();
    group.cluster.partition(vec![[id(1)].into()]);
    group.write(1);
    group.writes -= 1;
    let logs = [0, 1, 2].map(|member| group.stopped(member, &group.holding(member, 4)));
    assert!(group.recovers(1, &logs));
    assert_eq!(group.repair(1, &logs[..2]), Repair::NeedsAll);
}

/// A peer's snapshot replaces damaged entries, and a peer's entries replace a damaged snapshot.
pub fn snapshots_and_entries_replace_each_other<P: ScriptedConsensus>() {
    let mut group = Group::<P>::with_two_leaders();
    group.snapshot(1);
    group.write(1);
    group.assert_all_recover(&[
        group.stopped(0, &group.holding(0, 0)),
        group.stopped(1, &[]),
    ]);
    for part in group.find(1, "Part") {
        group.assert_all_recover(&[group.stopped(0, &[]), group.stopped(1, &[part])]);
    }
}

/// Copies of one snapshot with different damaged parts are combined.
pub fn parts_of_a_snapshot_are_combined<P: ScriptedConsensus>() {
    let mut group = Group::<P>::with_two_leaders();
    group.heartbeat();
    (0..3).for_each(|member| group.snapshot(member));
    group.write(1);
    let log = |member, part: usize| group.stopped(member, &[group.find(member, "Part")[part]]);
    group.assert_all_recover(&[log(0, 0), log(1, 1), log(2, 2)]);
    // The copy that is read last has no final part, and only that copy has the first one.
    let last = group.find(2, "Part").len() - 1;
    group.assert_all_recover(&[log(0, 0), log(1, 0), log(2, last)]);
    let (what, value) = group.loss(0, &[log(0, 1), log(1, 1), log(2, 1)]);
    assert!(what.starts_with("entries 1 to "), "{what}");
    assert_eq!(value, 0b10000);
}

/// A single member recovers if the damaged records were written again, and otherwise names the lost entry.
pub fn a_single_member_needs_a_later_copy<P: ScriptedConsensus>() {
    let mut group = Group::<P>::new(1);
    group.write(3);
    let mut log = group.crashed(0, &group.holding(0, 1));
    assert_eq!(group.loss(0, &[log.clone()]).1, 0b101);
    let machine = group.leader();
    let again = machine.compact(&group.cluster.protocol.config, None);
    log.extend(again.into_iter().map(Piece::Record));
    log.extend(machine.outline().map(Piece::Outline));
    group.assert_all_recover(&[log]);
}

/// Defines a test for each function of [`consensus::repairs`](crate::consensus::repairs), for this
/// [`ScriptedConsensus`](crate::consensus::ScriptedConsensus).
#[macro_export]
macro_rules! repair_tests {
    ($protocol:ty) => {
        $crate::repair_tests! { $protocol:
            one_intact_copy_is_enough
            a_complete_repair_has_every_write
            a_write_without_a_copy_is_named
            two_unknown_ends_are_a_loss
            a_member_may_be_absent
            a_lost_disk_is_restored_from_damaged_peers
            an_entry_of_a_minority_is_dropped
            snapshots_and_entries_replace_each_other
            parts_of_a_snapshot_are_combined
            a_single_member_needs_a_later_copy
        }
    };
    ($protocol:ty: $($name:ident)*) => {$(
        #[test]
        fn $name() {
            $crate::consensus::repairs::$name::<$protocol>();
        }
    )*};
}
