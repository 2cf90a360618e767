//! All registers that have a value, for backups: from running members, or from the log of a stopped one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;
use quorate::protocol::storage::{ReadError, RecordLog};
use quorate::protocol::{Machine, majority};
use quorate::{GroupId, Wire};

use crate::polls::latest_value;
use crate::proto::{ListResponse, Listed};
use crate::{Key, Member};

/// A page ends with the register that takes it beyond this size.
pub(crate) const PAGE_BYTES: usize = 1 << 20;

/// An upper bound on what protobuf adds to one register.
const OVERHEAD_BYTES: usize = 16;

/// The registers after `after` for which `member` has accepted or learned a value. `None` during a membership change.
pub(crate) fn page(member: &Member, id: u32, after: Option<Key>) -> Option<ListResponse> {
    let machine = member.machine().filter(|_| member.next().is_none())?;
    let range = (
        after.map_or(Bound::Unbounded, Bound::Excluded),
        Bound::Unbounded,
    );
    let instances = machine.state().instances.range(range);
    let mut page = ListResponse {
        id,
        view: member.view().number,
        members: member.view().members.len() as u32,
        ..ListResponse::default()
    };
    let mut bytes = 0;
    for (key, instance) in instances.filter(|(_, instance)| latest_value(instance).is_some()) {
        if bytes > PAGE_BYTES {
            page.more = true;
            break;
        }
        let decided = instance.decided();
        bytes += key.len() + decided.map_or(0, |value| value.len()) + OVERHEAD_BYTES;
        page.registers.push(Listed {
            key: key.clone().into(),
            value: decided.cloned().map(Into::into),
        });
    }
    Some(page)
}

/// The union of several members' pages.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Merged {
    /// Every register up to `next` that may be decided, with its value if a member knows the decision.
    pub(crate) registers: BTreeMap<Bytes, Option<Bytes>>,
    /// The last key that all pages cover, if any member has more.
    pub(crate) next: Option<Bytes>,
}

/// Merges pages that begin at the same key. A decided value was accepted by a majority, so the result is `None` unless
/// the pages come from a majority of one view.
pub(crate) fn merge(mut pages: Vec<ListResponse>) -> Option<Merged> {
    let latest = pages.iter().map(|page| page.view).max()?;
    pages.retain(|page| page.view == latest);
    let ids: BTreeSet<u32> = pages.iter().map(|page| page.id).collect();
    if ids.len() < majority(pages.first()?.members as usize) {
        return None;
    }
    let ends = pages.iter().filter(|page| page.more);
    let next = ends.filter_map(|page| Some(page.registers.last()?.key.clone()));
    let next = next.min();
    let mut registers = BTreeMap::<Bytes, Option<Bytes>>::new();
    for Listed { key, value } in pages.into_iter().flat_map(|page| page.registers) {
        if next.as_ref().is_none_or(|last| key <= *last) {
            let known = registers.entry(key).or_default();
            *known = known.take().or(value);
        }
    }
    Some(Merged { registers, next })
}

/// The keys and values of the registers that a stopped member has in `group` of its `log`, in the order of their keys.
///
/// A value that the member has only accepted is included, because it may have been decided and returned to a client.
/// Decisions in which this member took no part may be missing.
///
/// # Errors
///
/// If the records cannot be read.
pub fn salvage(log: &RecordLog, group: GroupId) -> Result<Vec<(Bytes, Bytes)>, ReadError> {
    let mut durable = <Member as Machine>::Durable::default();
    log.replay(group, &mut |bytes| {
        Member::apply(&mut durable, &Wire::decode(bytes)?);
        Ok(())
    })?;
    Ok(saved_registers(durable))
}

/// Like [`salvage`], from the durable state.
#[doc(hidden)]
pub fn saved_registers(durable: <Member as Machine>::Durable) -> Vec<(Bytes, Bytes)> {
    let instances = durable.part.instances.into_iter();
    let registers = instances
        .filter_map(|(key, instance)| Some((key.into(), latest_value(&instance)?.clone().into())));
    registers.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A page of one of three members. `a=1` is a decided register, and `a` one that is only accepted.
    fn page(id: u32, view: u64, registers: &'static str, more: bool) -> ListResponse {
        let listed = |text: &'static str| {
            let mut parts = text.split('=').map(Bytes::from);
            Listed {
                key: parts.next().unwrap(),
                value: parts.next(),
            }
        };
        ListResponse {
            id,
            view,
            members: 3,
            registers: registers.split_whitespace().map(listed).collect(),
            more,
        }
    }

    #[test]
    fn pages_are_merged_up_to_the_shortest_one() {
        let pages = vec![page(1, 0, "a=1 c", true), page(2, 0, "a b=2 d=4", false)];
        let merged = merge(pages).unwrap();
        let expected = [("a", Some("1")), ("b", Some("2")), ("c", None)];
        let expected = expected.map(|(key, value)| (key.into(), value.map(Into::into)));
        assert_eq!(merged.registers, expected.into());
        assert_eq!(merged.next, Some("c".into()));
    }

    #[test]
    fn pages_need_a_majority_of_one_view() {
        for other in [page(1, 1, "", false), page(2, 0, "", false)] {
            assert_eq!(merge(vec![page(1, 1, "a=1", false), other]), None);
        }
    }
}
