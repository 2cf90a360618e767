//! The promises of the accessors that the runtime calls for each message, before the node handles it: `progress_in`,
//! `disputed` and `contradiction`.

use super::Ledger;
use quorate_machine::NodeId;
use quorate_raft::{Committed, Consensus, Index, Message, Raft, Term};
use quorate_replicated::EntryProgress;
use quorate_simulator::{Happened, View, Violation};

const PROGRESS: &str = "the progress in a message is what its sender has stored or committed";
const NO_FALSE_ALARM: &str = "no loss is reported while all disks keep their entries";

/// Checks the messages that the nodes of one run receive.
pub(super) struct Received {
    /// For each node, the result of `Raft::committed` with the highest index, which the runtime keeps on disk.
    committed: Vec<Committed>,
    /// The result for the message that a node is about to handle. It is reported after the step.
    verdict: Result<(), Violation>,
}

impl Received {
    pub(super) fn new(nodes: usize) -> Self {
        Received {
            committed: vec![Committed::default(); nodes],
            verdict: Ok(()),
        }
    }

    /// Checks a message that `node` is about to handle. `commit` is the highest index that any node has committed.
    /// `is_intact` says whether the sender has never lost or damaged its disk.
    pub(super) fn message(
        &mut self,
        view: View<'_, Raft<Ledger>>,
        node: usize,
        (from, is_intact): (NodeId, bool),
        message: &Message<u64>,
        commit: Index,
    ) {
        let Some(raft) = view.machine(node) else {
            return;
        };
        let sender = from.0 as usize - 1;
        let describe = |found: &dyn std::fmt::Debug| {
            let (id, term) = (node + 1, raft.term());
            format!("n{id} in {term} finds {found:?} in {message:?} from {from}")
        };
        let is_stored = |term: Term, index| {
            let disk = view.durable(sender).filter(|_| is_intact);
            disk.is_none_or(|disk| (disk.term, disk.log.last().index) >= (term, index))
        };
        let progress = raft.progress_in(message);
        let is_true = match progress {
            Some(EntryProgress::Durable(index)) => {
                message.term() == raft.term() && is_stored(raft.term(), index)
            }
            Some(EntryProgress::Committed(index)) => {
                message.term() >= raft.term() && index <= commit
            }
            _ => true,
        };
        let disputed = raft.disputed(from, message);
        let follower = view.machine(sender).filter(|_| is_intact);
        let lost = disputed.filter(|entry| follower.is_some_and(|it| it.has_lost(*entry)));
        let contradicted = raft.contradiction(self.committed[node], message);
        self.verdict = Violation::unless(is_true, PROGRESS, || describe(&progress))
            .and_then(|()| Violation::unless(lost.is_none(), NO_FALSE_ALARM, || describe(&lost)))
            .and_then(|()| {
                let reason = || describe(&contradicted);
                Violation::unless(contradicted.is_none(), NO_FALSE_ALARM, reason)
            });
    }

    /// Reports the result for the message that `node` has just handled, if any.
    pub(super) fn check(
        &mut self,
        view: View<'_, Raft<Ledger>>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation> {
        std::mem::replace(&mut self.verdict, Ok(()))?;
        if what == Happened::LostDisk {
            self.committed[node] = Committed::default();
        }
        if let Some(raft) = view.machine(node)
            && raft.commit() > self.committed[node].entry.index
        {
            self.committed[node] = raft.committed();
        }
        Ok(())
    }
}
