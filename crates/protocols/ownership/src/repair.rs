//! When a member with damaged files may declare its copy whole, or give data up.
//!
//! A member that has lost stored traces reports their slots as [holes](crate::copies::Stock::holes), and asks the other members
//! for the traces. A member that has lost its log knows only that its copies of all earlier ledgers are incomplete. In both cases
//! silence proves nothing: the member that does not answer may have the last copy.
//!
//! - A store that cannot name its losses has holes in all slots. A copy of a slot takes the marks of lost traces along.
//! - A store with holes may be copied while the other holder is down. The history may then forget that holder, so no
//!   member is removed while another one has holes.
//! - A member that has lost its log drops the fences of earlier ledgers, as a network might. Otherwise a successor could
//!   take its empty copy for the whole ledger. It answers only if all holders have lost theirs.

use crate::{Slot, Table};
use quorate_ledger::LedgerId;
use quorate_machine::NodeId;

impl Table {
    /// Whether `node` may give up the traces that it has lost and has not got back, so that its slots count again.
    ///
    /// All other members must have answered, and not only those in the histories. A history forgets a holder that is down once
    /// others have copied its slots, perhaps from a store with holes.
    pub fn may_give_up(&self, node: NodeId, has_answered: impl Fn(NodeId) -> bool) -> bool {
        let mut others = self.members.keys().filter(|other| **other != node);
        others.all(|other| has_answered(*other))
    }

    /// Whether `node` has all traces of a slot again, although it does not know which ones it had lost. `is_source` is true for
    /// the members that have lost nothing, and from which it has copied everything that it lacked.
    pub fn is_confirmed(
        &self,
        node: NodeId,
        slot: Slot,
        is_source: impl Fn(NodeId) -> bool,
    ) -> bool {
        let cover = self.cover(slot, None, |other| other != node && is_source(other));
        cover.is_whole
    }

    /// Whether `node` may answer a fence of `ledger`. `lost_before` returns, for a member, the first ledger of which it is
    /// known to have lost nothing.
    ///
    /// A successor reads only the holder that answers first, so a holder that has lost entries stays silent. If all holders
    /// have lost some, the slots would never be served again, and the entries are given up.
    pub fn may_answer_fence(
        &self,
        node: NodeId,
        ledger: LedgerId,
        lost_before: impl Fn(NodeId) -> LedgerId,
    ) -> bool {
        let has_lost = |holder: &NodeId| ledger < lost_before(*holder);
        let known = self.view.ledgers.get(&ledger);
        !has_lost(&node) || known.is_some_and(|ledger| ledger.holders.iter().all(has_lost))
    }
}
