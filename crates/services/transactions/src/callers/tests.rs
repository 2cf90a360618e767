//! Tests of waiting callers and the responses that they get.

use super::*;
use quorate::NodeId;
use quorate_commit::Committed;

const ME: NodeId = NodeId(1);

fn recovered(durable: &Durable) -> Callers {
    let callers = Callers::default();
    callers.recover(durable);
    callers
}

fn txn(epoch: u64, number: u64) -> TxnId {
    TxnId {
        coordinator: ME,
        epoch,
        number,
    }
}

fn id(callers: &Callers, nonce: u64) -> TransactionId {
    TransactionId {
        coordinator: ME,
        since: callers.mark(),
        nonce,
    }
}

fn aborted() -> Outcome {
    let reason = "no".to_owned();
    Outcome::Aborted { reason }
}

/// The machine begins and ends a transaction.
fn run(callers: &Callers, id: TransactionId, txn: TxnId, outcome: Outcome) {
    assert!(matches!(callers.admit(id), Ok(Admission::New(_))));
    callers.begun(txn);
    callers.ended(id.request(), txn, outcome);
}

#[test]
fn a_request_that_is_repeated_is_the_same_transaction() {
    let callers = recovered(&Durable::default());
    let id = id(&callers, 7);
    assert_eq!(callers.transaction_status(id), TransactionStatus::NotKnown);
    let Ok(Admission::New(mut first)) = callers.admit(id) else {
        panic!("it is new");
    };
    assert_eq!(callers.open(), 1);
    assert_eq!(callers.transaction_status(id), TransactionStatus::Open);
    let Ok(Admission::Waiting(mut second)) = callers.admit(id) else {
        panic!("it is under way");
    };
    callers.begun(txn(1, 1));
    callers.ended(id.request(), txn(1, 1), aborted());
    assert_eq!(first.try_recv().unwrap(), Ok(aborted()));
    assert_eq!(second.try_recv().unwrap(), Ok(aborted()));
    // Also one that was aborted: its caller was told so.
    assert!(matches!(callers.admit(id), Ok(Admission::Ended(outcome)) if outcome == aborted()));
    assert_eq!(
        callers.transaction_status(id),
        TransactionStatus::Ended(aborted())
    );
    assert_eq!(callers.open(), 0);
}

#[test]
fn an_id_older_than_what_is_remembered_is_refused() {
    let callers = recovered(&Durable::default());
    let old = id(&callers, u64::MAX);
    let unused = id(&callers, u64::MAX - 1);
    run(&callers, old, txn(1, 1), Outcome::Committed);
    // Made when the first had begun, and not used yet.
    let later = id(&callers, u64::MAX - 2);
    for number in 2..=OUTCOMES_MAX as u64 + 1 {
        run(&callers, id(&callers, number), txn(1, number), aborted());
    }
    assert_eq!(callers.0.lock().known.len(), OUTCOMES_MAX);
    for forgotten in [old, unused] {
        assert!(matches!(callers.admit(forgotten), Err(RunError::Forgotten)));
        assert_eq!(
            callers.transaction_status(forgotten),
            TransactionStatus::Forgotten
        );
    }
    assert_eq!(
        callers.transaction_status(later),
        TransactionStatus::NotKnown
    );
    assert!(matches!(callers.admit(later), Ok(Admission::New(_))));
}

#[test]
fn a_restart_knows_what_was_committed_and_what_may_have_been_forgotten() {
    let first = recovered(&Durable::default());
    let [forgotten, ended, open, proposed, lost] = [1, 2, 3, 4, 5].map(|nonce| id(&first, nonce));
    first.begun(txn(1, 2));
    let recent = id(&first, 6);
    let committed = |id: TransactionId, mode| Committed {
        mode,
        request: id.request(),
        participants: vec![ME],
    };
    let durable = Durable {
        epoch: 1,
        forgotten: Some(txn(1, 1)),
        ended: [(txn(1, 2), ended.request())].into(),
        committed: [
            (txn(1, 3), committed(open, Mode::Blocking)),
            (txn(1, 4), committed(proposed, Mode::NonBlocking)),
        ]
        .into(),
        ..Durable::default()
    };
    let callers = recovered(&durable);
    let committed = TransactionStatus::Ended(Outcome::Committed);
    assert_eq!(callers.transaction_status(ended), committed);
    assert_eq!(callers.transaction_status(open), committed);
    assert_eq!(
        callers.transaction_status(proposed),
        TransactionStatus::Open
    );
    // Consensus says.
    callers.ended(proposed.request(), txn(1, 4), aborted());
    assert_eq!(
        callers.transaction_status(proposed),
        TransactionStatus::Ended(aborted())
    );
    // Nobody knows of these two which is which.
    assert!(matches!(callers.admit(forgotten), Err(RunError::Forgotten)));
    assert!(matches!(callers.admit(lost), Err(RunError::Forgotten)));
    // Later than all that is forgotten: it never committed, but may have been reported as aborted.
    assert!(matches!(
        callers.admit(recent),
        Ok(Admission::Ended(Outcome::Aborted { .. }))
    ));
    // What this life begins is later than its marks.
    assert!(
        callers.mark() < Mark::from(txn(2, 1)) && callers.mark() > Mark::from(txn(1, u64::MAX))
    );
}

#[test]
fn an_open_transaction_does_not_look_unused_after_its_member_has_left_or_stopped() {
    let callers = recovered(&Durable::default());
    let open = id(&callers, 1);
    assert!(matches!(callers.admit(open), Ok(Admission::New(_))));
    callers.leave();
    let status = |id| callers.transaction_status(id);
    assert_eq!(status(open), TransactionStatus::Forgotten);
    let unused = id(&callers, 2);
    assert_eq!(status(unused), TransactionStatus::NotKnown);
    callers.stop();
    assert_eq!(status(unused), TransactionStatus::Open);
}

#[test]
fn what_is_open_is_limited_and_a_refusal_leaves_nothing() {
    let callers = recovered(&Durable::default());
    for nonce in 0..OPEN_MAX as u64 {
        assert!(matches!(
            callers.admit(id(&callers, nonce)),
            Ok(Admission::New(_))
        ));
    }
    let one_more = id(&callers, u64::MAX);
    assert!(matches!(callers.admit(one_more), Err(RunError::Busy)));
    callers.refused(RequestId(0), RunError::Busy);
    assert_eq!(
        callers.transaction_status(id(&callers, 0)),
        TransactionStatus::NotKnown
    );
    let Ok(Admission::New(mut last)) = callers.admit(one_more) else {
        panic!("there is room");
    };
    let waiting: Vec<_> = (1..WAITERS_MAX).map(|_| callers.admit(one_more)).collect();
    assert!(matches!(callers.admit(one_more), Err(RunError::Unknown)));
    drop(waiting);
    assert!(matches!(callers.admit(one_more), Ok(Admission::Waiting(_))));
    // The member stops: nobody is told a wrong outcome.
    callers.stop();
    assert_eq!(last.try_recv().unwrap(), Err(RunError::Unknown));
    assert!(matches!(callers.admit(one_more), Err(RunError::Unknown)));
}

#[test]
fn an_id_that_a_restart_would_run_is_not_reported_as_aborted() {
    let callers = recovered(&Durable::default());
    let early = id(&callers, 1);
    let Ok(Admission::New(mut verdict)) = callers.admit(early) else {
        panic!("the id is new");
    };
    callers.lost([early.request()]);
    let restarted = recovered(&Durable::default());
    assert!(matches!(restarted.admit(early), Ok(Admission::New(_))));
    assert_eq!(verdict.try_recv(), Ok(Err(RunError::Busy)));
}
