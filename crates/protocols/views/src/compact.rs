//! Log compaction, and recovery of a node that has lost its disk.

use crate::{Config, Durable, Record, View, Views};
use quorate_machine::Machine;

/// The records that bring a disk to this view, whatever it had before.
pub(crate) fn view_records<M: Machine>(
    view: Option<&View>,
    next: Option<&View>,
    is_member: bool,
) -> Vec<Record<M>> {
    let view = view.cloned().map(|view| match is_member {
        true => Record::Entered(view),
        false => Record::Left(view),
    });
    view.into_iter()
        .chain(next.cloned().map(Record::Next))
        .collect()
}

impl<M: Machine> Views<M> {
    /// See [`Machine::compact`]. The view shares its batch with the part's first records, because the part may rely on
    /// no step coming before those: a broadcast's later record would make its earlier messages look obsolete.
    pub(crate) fn compacted_after(&self, last: Option<&Record<M>>) -> Vec<Record<M>> {
        let (mut records, inner) = match last {
            None => {
                let changed = (self.view.number > 0).then_some(&self.view);
                let view = view_records(changed, self.next.as_ref(), self.part.is_some());
                (view, None)
            }
            Some(Record::Part(record)) => (Vec::new(), Some(record)),
            // The part had no records when the compaction began, so all that it has written since then are kept.
            Some(Record::Next(_) | Record::Entered(_) | Record::Left(_)) => return Vec::new(),
        };
        if let Some(part) = &self.part {
            let own = part.machine.compact(&part.config, inner);
            records.extend(own.into_iter().map(Record::Part));
        }
        records
    }
}

/// See [`Machine::restore`]. A node returns to the latest view that any other one has entered, and has stopped in it if
/// another one has heard of a further view: then the records of its lost disk may have been sent to a peer.
pub(crate) fn restored<M: Machine>(
    config: &Config<M>,
    durable: &Durable<M>,
    peer: &Durable<M>,
) -> Option<Vec<Record<M>>> {
    let mut records = Vec::new();
    let latest = match peer.number() > durable.number() {
        true => peer.view.as_ref(),
        false => durable.view.as_ref(),
    };
    let view = latest.cloned().unwrap_or_else(|| config.first_view());
    if peer.number() > durable.number() {
        records.extend(view_records(latest, None, view.has(config.id)));
    }
    let next = peer.next.as_ref();
    if let Some(next) = next.filter(|next| next.number > durable.heard_of().max(view.number)) {
        // A node that is no member of the next view leaves at once, as it does when it is notified of that view.
        if !next.has(config.id) {
            records.push(Record::Left(next.clone()));
            return Some(records);
        }
        records.push(Record::Next(next.clone()));
    }
    if view.has(config.id) {
        let within = (config.within)(&view);
        let learned = match M::restore(&within, &durable.part, &peer.part) {
            None if peer.part == M::Durable::default() => Vec::new(),
            learned => learned?,
        };
        records.extend(learned.into_iter().map(Record::Part));
    }
    Some(records)
}
