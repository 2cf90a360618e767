//! The index of the watchers that are behind.

use super::{Address, Outbox, StreamId, Watcher};
use crate::Revision;
use std::collections::{BTreeMap, BTreeSet};

/// The cursors of one stream, each with its watcher's id. The set is never empty.
type Cursors = BTreeSet<(Revision, i64)>;

/// The cursors are grouped by stream, so that a full stream costs one check, however many watchers it has.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(super) struct Behind(BTreeMap<StreamId, Cursors>);

impl Behind {
    /// The only function that changes a watcher's cursor.
    pub(super) fn set_cursor(
        &mut self,
        (stream, id): Address,
        watcher: &mut Watcher,
        cursor: Option<Revision>,
    ) {
        let cursors = self.0.entry(stream).or_default();
        if let Some(old) = std::mem::replace(&mut watcher.cursor, cursor) {
            cursors.remove(&(old, id));
        }
        cursors.extend(cursor.map(|cursor| (cursor, id)));
        if cursors.is_empty() {
            self.0.remove(&stream);
        }
    }

    pub(super) fn has_stream(&self, stream: StreamId) -> bool {
        self.0.contains_key(&stream)
    }

    pub(super) fn can_catch_up(&self, out: &dyn Outbox) -> bool {
        self.with_room(out).next().is_some()
    }

    /// The watcher that has room and whose cursor has the lowest `rank`, with that cursor. `rank` must be monotonic.
    pub(super) fn next(
        &self,
        rank: fn(Revision) -> Revision,
        out: &dyn Outbox,
    ) -> Option<(Address, Revision)> {
        let ends = self.with_room(out).flat_map(|(&stream, cursors)| {
            let ends = cursors.first().into_iter().chain(cursors.last());
            ends.map(move |&(cursor, id)| ((stream, id), cursor))
        });
        ends.min_by_key(|(_, cursor)| rank(*cursor))
    }

    /// The watchers that have room, and a cursor from `first` to `last`.
    pub(super) fn within(
        &self,
        first: Revision,
        last: Revision,
        out: &dyn Outbox,
    ) -> impl Iterator<Item = Address> {
        self.with_room(out).flat_map(move |(&stream, cursors)| {
            let cursors = cursors.range((first, i64::MIN)..);
            let cursors = cursors.take_while(move |(cursor, _)| *cursor <= last);
            cursors.map(move |&(_, id)| (stream, id))
        })
    }

    fn with_room(&self, out: &dyn Outbox) -> impl Iterator<Item = (&StreamId, &Cursors)> {
        self.0.iter().filter(|(stream, _)| !out.is_full(**stream))
    }
}
