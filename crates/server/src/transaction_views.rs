//! Membership changes wait for transactions only for a limited time.
//!
//! A restored member takes no part in transactions, so their group can lack a majority for good. A change that waited for
//! that group would never end, and the other services could not be repaired. The registers need the same majorities, so
//! the time counts only from the moment at which they have settled.

use std::convert::Infallible;
use std::future::pending;
use std::time::Duration;

use quorate::protocol::View;
use quorate::replica::MembersListener;
use quorate::{NodeId, Replica};
use quorate_admin::TRANSACTIONS_LACK_MAJORITY;
use quorate_kv::Map;
use quorate_register::Registers;
use quorate_transactions::Transactions;
use tokio::sync::watch;
use tokio::time::sleep;

/// The time for which transactions may settle later than the registers. It is long, because they may be unable to enter
/// any further view if the next change begins without them.
const LAG_MAX: Duration = Duration::from_secs(30);

/// The transactions as a follower of the members.
#[derive(Clone)]
pub(crate) struct TransactionViews {
    transactions: Transactions,
    /// The latest view in which the transactions have settled, or for which they are no longer awaited.
    passed: watch::Receiver<u64>,
}

impl TransactionViews {
    pub(crate) fn start(
        transactions: Transactions,
        registers: &Registers,
        kv: &Replica<Map>,
    ) -> Self {
        let (own, goal, kv) = (transactions.settled(), registers.settled(), kv.clone());
        let (pass, passed) = watch::channel(0);
        kv.node()
            .tasks()
            .clone()
            .spawn("transaction views", async move {
                let report = |is_lagging: bool| {
                    let why = is_lagging.then(|| TRANSACTIONS_LACK_MAJORITY.to_owned());
                    kv.node().set_stalled("transactions", why);
                };
                tokio::select! {
                    () = kv.stopped() => {}
                    never = follow(own, goal, pass, report) => match never {},
                }
            });
        TransactionViews {
            transactions,
            passed,
        }
    }
}

impl MembersListener for TransactionViews {
    fn enter(&self, view: View) {
        self.transactions.enter(view);
    }

    fn settled(&self) -> watch::Receiver<u64> {
        self.passed.clone()
    }

    fn require_name(&self, name: NodeId) {
        self.transactions.require_name(name);
    }

    fn delays_restores(&self) -> bool {
        self.transactions.delays_restores()
    }

    /// The finding `work_stalled` reports it.
    fn is_reported_when_late(&self) -> bool {
        false
    }
}

/// Sends each view of `own` to `pass`, and each view of `goal` that `own` has not reached after [`LAG_MAX`]. Reports
/// whether `own` is that far behind.
async fn follow(
    mut own: watch::Receiver<u64>,
    mut goal: watch::Receiver<u64>,
    pass: watch::Sender<u64>,
    report: impl Fn(bool),
) -> Infallible {
    let raise = |view: u64| pass.send_modify(|passed| *passed = view.max(*passed));
    loop {
        let (reached, wanted) = (*own.borrow_and_update(), *goal.borrow_and_update());
        raise(reached);
        let give_up = async {
            if reached < wanted {
                sleep(LAG_MAX).await;
            }
            report(reached < wanted);
            raise(wanted);
            pending().await
        };
        tokio::select! {
            () = give_up => {}
            Ok(()) = own.changed() => {}
            Ok(()) = goal.changed() => {}
        }
    }
}
