//! Behaviour that no model reaches: long logs, and timers that wait for slow disks.

use crate::golden::Ensemble;
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_replicated::{Entry, Index, Members, Part, Payload, Replicated, Term};
use quorate_scripts::consensus::{Register, Replicas};
use quorate_scripts::{Cluster, Result};
use quorate_zab::{Config, Consensus, Durable, Message, Record, Timer, Zab, Zxid};
use std::sync::Arc;

type Member = Zab<Register>;

const MEMBERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

fn config() -> Config<Register> {
    Config::new(MEMBERS[0], MEMBERS, Register::default())
}

#[test]
fn later_steps_free_the_history_that_a_snapshot_has_replaced() {
    let (config, shared) = (config(), Arc::new(Members::default()));
    let (term, payload) = (Term(0), Payload::Members(shared.clone()));
    let (after, entries) = (Index(0), vec![Entry { term, payload }; 10_000]);
    let mut disk = Durable::default();
    Member::apply(&mut disk, &Record::Append { after, entries });
    let mut member = Member::start(&config, &disk, &mut Effects::new());
    drop(disk);

    let (from, epoch) = (MEMBERS[1], Term(1));
    let at = Zxid {
        term: epoch,
        index: Index(1),
    };
    let data = Replicated::new(Register::default())
        .save(usize::MAX)
        .remove(0);
    let part = Box::new(Part {
        at,
        number: 0,
        last: true,
        data,
    });
    let message = Message::Snap { epoch, part };
    member.step(
        &config,
        Event::Receive { from, message },
        &mut Effects::new(),
    );
    assert_eq!(member.commit(), at.index);
    assert!(
        Arc::strong_count(&shared) > 1,
        "one step frees only some transactions"
    );
    for _ in 0..10 {
        member.step(&config, Event::Timeout(Timer::Propose), &mut Effects::new());
    }
    assert_eq!(Arc::strong_count(&shared), 1);
}

#[test]
fn the_quorum_check_waits_for_slow_disks_that_decide_it() -> Result {
    let [n1, _, n3] = MEMBERS;
    let mut group = Cluster::new(Replicas::<Ensemble>::with_config(config()), &MEMBERS)?;
    let waits = |group: &Cluster<_>, delayed: &[NodeId]| -> Result<bool> {
        let (leader, config) = (group.machine(n3)?, group.node(n3)?.config());
        Ok(Member::waits_for(leader, config, Timer::Quorum, delayed))
    };
    group.fire(n3, Timer::Election)?;
    group.run(true)?;
    assert!(!waits(&group, &[n1])?, "a majority has answered");
    group.fire(n3, Timer::Quorum)?;
    assert!(waits(&group, &[n1])? && !waits(&group, &[])?);
    Ok(())
}
