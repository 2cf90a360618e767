//! The properties of ZAB, with the names of the paper's section III.
//!
//! Debug builds evaluate [`node`] after every step. The model checker, the simulator and the tests also pass every step
//! to a [`History`].

use crate::{Consensus, Epoch, Phase, StateMachine, Zab, Zxid};
use quorate_machine::NodeId;
use quorate_replicated::{Entry, Index, Log};
use std::collections::BTreeMap;

/// At most one member completes the discovery of an epoch, and only once.
pub const ONE_LEADER: &str = "one established leader per epoch";
/// A delivered transaction was proposed by the leader of its epoch, under that zxid.
pub const INTEGRITY: &str = "integrity";
/// A transaction is delivered only after all that its leader proposed before it.
pub const LOCAL_PRIMARY_ORDER: &str = "local primary order";
/// The transactions of an earlier epoch are delivered before those of a later one.
pub const GLOBAL_PRIMARY_ORDER: &str = "global primary order";
/// A leader proposes only after it has delivered every transaction of earlier epochs that is ever delivered.
pub const PRIMARY_INTEGRITY: &str = "primary integrity";
/// All members deliver the same transaction at an index. This is the paper's agreement and total order.
pub const TOTAL_ORDER: &str = "total order";
/// The initial history of a leader has every transaction that is delivered in an earlier epoch.
pub const LEADER_COMPLETENESS: &str = "a leader has all committed transactions";

/// Checks the invariants of a single member.
///
/// # Errors
///
/// The first invariant that is violated.
pub fn node<S: StateMachine>(zab: &Zab<S>) -> Result<(), &'static str> {
    let (base, last, epochs) = (zab.log.base(), zab.log.last(), zab.epochs);
    require(
        (base.index..=last.index).contains(&zab.commit),
        "the commit index is within the log",
    )?;
    require(
        epochs.current.max(last.term) <= epochs.accepted,
        "no epoch is above the accepted one",
    )?;
    require(
        zab.snapshot.as_ref().map_or(Zxid::default(), |s| s.at) == base,
        "the log begins after its snapshot",
    )?;
    let mut learners = zab.leading().into_iter().flat_map(|l| &l.learners);
    require(
        learners.all(|of| of.matched <= Some(last.index)),
        "no member has acknowledged more than the leader's history",
    )
}

fn require(holds: bool, property: &'static str) -> Result<(), &'static str> {
    if holds { Ok(()) } else { Err(property) }
}

/// A leader that has completed discovery.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Primary<C> {
    leader: NodeId,
    initial: Zxid,
    proposed: Vec<Entry<C>>,
    /// The last transaction that the leader had delivered when it first proposed one.
    delivered: Option<Index>,
}

/// The transactions that all members have proposed and delivered so far. Crashes do not affect it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct History<C> {
    primaries: BTreeMap<Epoch, Primary<C>>,
    /// For each index, the epoch of the delivered transaction, and the first epoch in which it was delivered.
    delivered: Vec<(Epoch, Epoch)>,
    /// The last epoch that ended before the observation began.
    inherited: Epoch,
}

impl<C> Default for History<C> {
    fn default() -> Self {
        History::after(Epoch::default(), &[])
    }
}

/// The part of a member's state before a step that [`History::observe`] needs. It avoids copying the log.
#[derive(Clone, Copy, Debug)]
pub struct Mark {
    commit: Index,
    last: Index,
    discovered: Option<Epoch>,
}

impl Mark {
    /// Records the present state of a member.
    pub fn of<S: StateMachine>(zab: &Zab<S>) -> Self {
        let leader = zab.leading().filter(|l| l.phase != Phase::Discovery);
        Mark {
            commit: zab.commit,
            last: zab.last_index(),
            discovered: leader.map(|_| zab.epochs.accepted),
        }
    }
}

impl<C> History<C> {
    /// A history in which the epochs up to `inherited` ended before the observation began, and delivered `committed`.
    pub fn after(inherited: Epoch, committed: &[Entry<C>]) -> Self {
        let delivered = committed.iter().map(|entry| (entry.term, inherited));
        History {
            primaries: BTreeMap::new(),
            delivered: delivered.collect(),
            inherited,
        }
    }
}

impl<C: Clone + Eq> History<C> {
    /// Whether leaders of at least two epochs have had a transaction delivered.
    pub fn spans_epochs(&self) -> bool {
        let first = self.delivered.first().map(|(epoch, _)| epoch);
        first != self.delivered.last().map(|(epoch, _)| epoch)
    }

    /// Records a step of a member, and checks it against all earlier steps.
    ///
    /// # Errors
    ///
    /// The first property that is violated.
    pub fn observe<S>(&mut self, before: Mark, after: &Zab<S>) -> Result<(), &'static str>
    where
        S: StateMachine<Command = C>,
    {
        node(after)?;
        require(after.commit >= before.commit, "deliveries are never undone")?;
        if let (Some(epoch), Some(leader)) = (Mark::of(after).discovered, after.leading()) {
            if before.discovered != Some(epoch) {
                self.begin(epoch, after.id, leader.initial, &after.log)?;
            }
            self.propose(epoch, before, after)?;
        }
        let first = before.commit.max(after.log.base().index);
        let delivered = after.log.after(first).zip(first.0 + 1..=after.commit.0);
        for (entry, index) in delivered {
            self.deliver(Index(index), entry, after.epochs.accepted)?;
        }
        Ok(())
    }

    fn begin(
        &mut self,
        epoch: Epoch,
        leader: NodeId,
        initial: Zxid,
        log: &Log<C>,
    ) -> Result<(), &'static str> {
        let primary = Primary {
            leader,
            initial,
            proposed: Vec::new(),
            delivered: None,
        };
        require(self.primaries.insert(epoch, primary).is_none(), ONE_LEADER)?;
        let earlier = self.delivered.iter().rposition(|(_, at)| *at < epoch);
        let last = earlier.map(|slot| Zxid {
            term: self.delivered[slot].0,
            index: Index(slot as u64 + 1),
        });
        require(last.is_none_or(|z| log.contains(z)), LEADER_COMPLETENESS)
    }

    fn propose<S>(&mut self, epoch: Epoch, before: Mark, after: &Zab<S>) -> Result<(), &'static str>
    where
        S: StateMachine<Command = C>,
    {
        let Some(primary) = self.primaries.get_mut(&epoch) else {
            return Ok(());
        };
        require(after.last_index() >= before.last, LOCAL_PRIMARY_ORDER)?;
        if after.last_index() > before.last {
            let delivered = *primary.delivered.get_or_insert(after.commit);
            primary
                .proposed
                .extend(after.log.after(before.last).cloned());
            let earlier = self.delivered.iter().skip(delivered.0 as usize);
            let is_complete = earlier.take(1).all(|(term, _)| *term >= epoch);
            require(is_complete, PRIMARY_INTEGRITY)?;
        }
        Ok(())
    }

    fn deliver(&mut self, index: Index, entry: &Entry<C>, at: Epoch) -> Result<(), &'static str> {
        let (term, slot) = (entry.term, index.0 as usize - 1);
        let previous = slot
            .checked_sub(1)
            .and_then(|slot| self.delivered.get(slot));
        let previous = previous.map_or(Epoch::default(), |(term, _)| *term);
        require(previous <= term, GLOBAL_PRIMARY_ORDER)?;
        if term > self.inherited {
            let primary = self.primaries.get(&term).ok_or(INTEGRITY)?;
            let number = index.0.checked_sub(primary.initial.index.0 + 1);
            let is_in_place = number.and_then(|n| primary.proposed.get(n as usize)) == Some(entry);
            require(is_in_place || primary.proposed.contains(entry), INTEGRITY)?;
            let is_next = number == Some(0) || previous == term;
            require(is_in_place && is_next, LOCAL_PRIMARY_ORDER)?;
        }
        match self.delivered.get_mut(slot) {
            Some((known, first)) => {
                *first = at.min(*first);
                require(*known == term, TOTAL_ORDER)?;
            }
            None => self.delivered.push((term, at)),
        }
        for (epoch, later) in self.primaries.range(term.next()..) {
            let is_before = later.delivered.is_none_or(|delivered| index <= delivered);
            require(is_before, PRIMARY_INTEGRITY)?;
            require(
                *epoch <= at || index <= later.initial.index,
                LEADER_COMPLETENESS,
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_replicated::{Payload, Term};

    // In the model, the mistakes that would violate these two orders violate another property first.

    #[test]
    fn an_earlier_epoch_after_a_later_one_violates_global_primary_order() {
        let payload = || Payload::<u8>::Noop;
        let [first, second] = [1, 2].map(|epoch| Entry {
            term: Term(epoch),
            payload: payload(),
        });
        let mut history = History::after(Term(2), std::slice::from_ref(&second));
        assert_eq!(
            history.deliver(Index(2), &first, Term(2)),
            Err(GLOBAL_PRIMARY_ORDER)
        );
        assert_eq!(history.deliver(Index(2), &second, Term(2)), Ok(()));
    }

    #[test]
    fn a_proposal_without_its_predecessor_violates_local_primary_order() {
        let payloads = [Payload::<u8>::Noop, Payload::Open { nonce: 1, limit: 1 }];
        let proposed = payloads.map(|payload| Entry {
            term: Term(1),
            payload,
        });
        let mut history = History::default();
        history
            .begin(Term(1), NodeId(1), Zxid::default(), &Log::default())
            .unwrap();
        history.primaries.get_mut(&Term(1)).unwrap().proposed = proposed.to_vec();
        assert_eq!(
            history.deliver(Index(1), &proposed[1], Term(1)),
            Err(LOCAL_PRIMARY_ORDER)
        );
        assert_eq!(history.deliver(Index(1), &proposed[0], Term(1)), Ok(()));
    }
}
