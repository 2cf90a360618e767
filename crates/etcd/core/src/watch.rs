//! Watches. A watcher is a cursor in the replicated history, and has no buffer of its own.
//!
//! Watchers that are up to date share one cursor, so a change is read once, and costs nothing for watchers of other keys.
//! A watcher has its own cursor while it is *behind*: after a start in the past, or after its stream was full. Both kinds
//! of cursor are moved by the same function. A progress notification is the position of the shared cursor, so it cannot
//! overtake an event.
//!
//! A watcher ends when its client loses the right to read its range, before it gets any later event.

mod behind;

use crate::access::{Access, cancel_reason};
use crate::log::{Accounts, Caller};
use crate::pb::watch_request::Request;
use crate::pb::{Event, EventType, WatchCreateRequest, WatchResponse};
use crate::view::Change;
use crate::{KeyRange, Result, Revision, Slice, View, header};
use behind::Behind;
use bytes::Bytes;
use prost::Message;
use quorate_intervals::IntervalTree;
use std::collections::{BTreeMap, BTreeSet};

/// Identifies a gRPC stream, which has any number of watchers.
pub type StreamId = u64;

/// A stream, and the id of a watcher in it.
type Address = (StreamId, i64);

/// The watcher id of responses that concern the whole stream, or a watcher that was refused.
const NO_WATCHER: i64 = -1;

/// The streams' queues of responses.
pub trait Outbox {
    /// Whether the client must read before it gets more events. Only [`Outbox::send`] makes a stream full.
    fn is_full(&self, stream: StreamId) -> bool;

    fn send(&mut self, stream: StreamId, response: WatchResponse);
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Watcher {
    range: KeyRange,
    caller: Caller,
    /// The revision of the accounts that has allowed the watcher; 0 if authentication was off.
    allowed_at: u64,
    omitted: Vec<i32>,
    /// The first revision whose events are wanted.
    first: Revision,
    /// The lowest revision that a progress notification may have. A client resumes after the notified revision.
    progress_min: Revision,
    /// Events after this revision carry the previous value.
    previous_after: Revision,
    /// The next revision to send, if the watcher is behind.
    cursor: Option<Revision>,
    wants_fragments: bool,
    wants_progress: bool,
    /// Whether no event was sent since the last tick.
    is_quiet: bool,
}

impl Watcher {
    fn wants(&self, change: &Change) -> bool {
        change.position.revision >= self.cursor.unwrap_or(self.first)
            && self.range.contains(&change.kv.key)
            && !self.omitted.contains(&event_type(change).into())
    }
}

fn event_type(change: &Change) -> EventType {
    match change.is_deletion() {
        true => EventType::Delete,
        false => EventType::Put,
    }
}

fn response(watch_id: i64, revision: Revision) -> WatchResponse {
    WatchResponse {
        header: header(revision),
        watch_id,
        ..WatchResponse::default()
    }
}

/// All watchers of a member. Each call must get a view that is at least as recent as the one before.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Watches {
    slice: Slice,
    fragment_bytes: usize,
    /// The shared cursor: watchers that are not behind have been sent everything up to this revision.
    sent: Revision,
    watchers: BTreeMap<Address, Watcher>,
    /// The ranges of all watchers.
    index: IntervalTree<Address>,
    /// The watchers that have a cursor of their own.
    behind: Behind,
    next_ids: BTreeMap<StreamId, i64>,
    /// The streams that have requested progress, with the revision at that time.
    progress_requests: BTreeMap<StreamId, Revision>,
    /// The revision of the accounts for which all watchers were checked; 0 while authentication is off.
    checked_at: u64,
    /// The watcher whose own read of the history has failed.
    stuck: Option<Address>,
}

impl Watches {
    /// `slice` limits the history that is read for one response. `fragment_bytes` applies to watchers that accept fragments.
    pub fn new(slice: Slice, fragment_bytes: usize) -> Self {
        Watches {
            slice,
            fragment_bytes,
            sent: 0,
            watchers: BTreeMap::new(),
            index: IntervalTree::default(),
            behind: Behind::default(),
            next_ids: BTreeMap::new(),
            progress_requests: BTreeMap::new(),
            checked_at: 0,
            stuck: None,
        }
    }

    pub fn watchers(&self) -> usize {
        self.watchers.len()
    }

    /// Handles a client's request. Call [`Watches::advance`] afterwards.
    pub fn request(
        &mut self,
        view: &View<'_>,
        access: Access<'_>,
        stream: StreamId,
        request: Request,
        out: &mut dyn Outbox,
    ) {
        let revision = view.summary.revision;
        match request {
            Request::Create(create) => self.create(view, access, stream, create, out),
            Request::Cancel(cancel) => {
                if self.remove((stream, cancel.watch_id)) {
                    let mut canceled = response(cancel.watch_id, revision);
                    canceled.canceled = true;
                    out.send(stream, canceled);
                }
            }
            Request::Progress(_) => {
                self.progress_requests.insert(stream, revision);
            }
        }
    }

    fn create(
        &mut self,
        view: &View<'_>,
        access: Access<'_>,
        stream: StreamId,
        mut request: WatchCreateRequest,
        out: &mut dyn Outbox,
    ) {
        let (revision, compacted) = (view.summary.revision, view.summary.compacted);
        if request.key.is_empty() {
            request.key = Bytes::from_static(&[0]);
        }
        let range = KeyRange::new(&request.key, &request.range_end);
        let refusal = access.read(&range).err().map(cancel_reason);
        let id = match request.watch_id {
            _ if request.start_revision < 0 => {
                Err("etcdserver: mvcc: required revision has been compacted")
            }
            _ if let Some(refusal) = &refusal => Err(refusal.as_str()),
            _ if range.is_empty() => Err("mvcc: watcher range is empty"),
            0 => Ok(self.free_id(stream)),
            id if self.watchers.contains_key(&(stream, id)) => {
                Err("mvcc: duplicate watch ID provided on the WatchStream")
            }
            id => Ok(id),
        };
        let created = WatchResponse {
            created: true,
            canceled: id.is_err(),
            cancel_reason: id.err().unwrap_or_default().to_owned(),
            ..response(id.unwrap_or(NO_WATCHER), revision)
        };
        out.send(stream, created);
        let Ok(id) = id else { return };

        let (first, progress_min) = match request.start_revision {
            0 => (revision + 1, revision),
            start => (start, start),
        };
        if first < compacted {
            return self.cancel_as_compacted(view, (stream, id), out);
        }
        if self.watchers.is_empty() {
            self.sent = revision;
        }
        // This only saves work, so after an error the watcher reads the history itself.
        let cursor = match first <= self.sent {
            true => (view.quiet_until(&range, first, self.slice.changes_max)).unwrap_or(first),
            false => first,
        };
        let mut watcher = Watcher {
            range,
            caller: access.caller.clone(),
            allowed_at: access.accounts.revision() * u64::from(access.accounts.is_enabled),
            omitted: request.filters,
            first,
            progress_min,
            previous_after: if request.prev_kv { compacted } else { i64::MAX },
            cursor: None,
            wants_fragments: request.fragment,
            wants_progress: request.progress_notify,
            is_quiet: true,
        };
        let cursor = (cursor <= self.sent).then_some(cursor);
        self.behind.set_cursor((stream, id), &mut watcher, cursor);
        self.index.insert(watcher.range.interval(), (stream, id));
        self.watchers.insert((stream, id), watcher);
    }

    fn free_id(&mut self, stream: StreamId) -> i64 {
        let next = self.next_ids.entry(stream).or_default();
        while self.watchers.contains_key(&(stream, *next)) {
            *next += 1;
        }
        *next += 1;
        *next - 1
    }

    fn remove(&mut self, address: Address) -> bool {
        let Some(mut watcher) = self.watchers.remove(&address) else {
            return false;
        };
        self.index.remove(&watcher.range.interval(), address);
        self.behind.set_cursor(address, &mut watcher, None);
        true
    }

    fn cancel_as_compacted(&mut self, view: &View<'_>, address: Address, out: &mut dyn Outbox) {
        self.remove(address);
        let canceled = WatchResponse {
            canceled: true,
            compact_revision: view.summary.compacted,
            ..response(address.1, 0)
        };
        out.send(address.0, canceled);
    }

    fn cancel(&mut self, address: Address, cancel_reason: String, out: &mut dyn Outbox) {
        self.remove(address);
        let canceled = WatchResponse {
            canceled: true,
            cancel_reason,
            ..response(address.1, self.sent)
        };
        out.send(address.0, canceled);
    }

    /// Cancels the watchers whose clients may no longer read their range.
    fn check_rights(&mut self, accounts: &Accounts, out: &mut dyn Outbox) {
        let revision = accounts.revision() * u64::from(accounts.is_enabled);
        if std::mem::replace(&mut self.checked_at, revision) == revision {
            return;
        }
        let refused = self.watchers.iter().filter_map(|(address, it)| {
            let checked = accounts
                .access(&it.caller)
                .keep_reading(&it.range, it.allowed_at);
            Some((*address, checked.err()?))
        });
        for (address, refusal) in refused.collect::<Vec<_>>() {
            self.cancel(address, cancel_reason(refusal), out);
        }
    }

    /// Cancels the watchers that need the part of the history at which [`Watches::advance`] has failed.
    pub fn cancel_stuck(&mut self, reason: &str, out: &mut dyn Outbox) {
        let current = self.watchers.iter().filter(|(_, it)| it.cursor.is_none());
        let stuck = match self.stuck.take() {
            Some(address) => vec![address],
            None => current.map(|(address, _)| *address).collect(),
        };
        for address in stuck {
            self.cancel(address, reason.to_owned(), out);
        }
    }

    fn of_stream(&self, stream: StreamId) -> impl Iterator<Item = (&Address, &Watcher)> {
        self.watchers.range((stream, i64::MIN)..=(stream, i64::MAX))
    }

    /// Forgets a stream that has ended.
    pub fn close(&mut self, stream: StreamId) {
        let addresses: Vec<_> = self.of_stream(stream).map(|(at, _)| *at).collect();
        for address in addresses {
            self.remove(address);
        }
        self.next_ids.remove(&stream);
        self.progress_requests.remove(&stream);
    }

    /// Sends the periodic progress notifications, to watchers that had no event since the last call.
    pub fn tick(&mut self, out: &mut dyn Outbox) {
        for (&(stream, id), watcher) in &mut self.watchers {
            let was_quiet = std::mem::replace(&mut watcher.is_quiet, true);
            let is_current = watcher.cursor.is_none() && self.sent >= watcher.progress_min;
            if watcher.wants_progress && was_quiet && is_current && !out.is_full(stream) {
                out.send(stream, response(id, self.sent));
            }
        }
    }

    /// Moves the shared cursor, and some of the others, by one slice of the history. Returns whether another call with
    /// the same view has more to do. Otherwise, call it when the view has changed or a stream is no longer full.
    pub fn advance(
        &mut self,
        view: &View<'_>,
        accounts: &Accounts,
        out: &mut dyn Outbox,
    ) -> Result<bool> {
        self.check_rights(accounts, out);
        self.advance_shared(view, out)?;
        // The lowest cursor collects the others on its way. The highest one must not wait for that.
        self.advance_behind(view, |cursor| cursor, out)?;
        self.advance_behind(view, |cursor| -cursor, out)?;
        self.answer_progress_requests(view, out);
        Ok(self.has_more(view, out))
    }

    /// Like [`Watches::advance`], but takes the `changes` of the latest commands instead of reading the history. It serves
    /// only watchers that were up to date before them.
    pub fn publish(
        &mut self,
        view: &View<'_>,
        accounts: &Accounts,
        changes: &[Change],
        out: &mut dyn Outbox,
    ) -> Result<bool> {
        self.check_rights(accounts, out);
        let follows = (changes.first()).is_some_and(|it| it.position.revision == self.sent + 1);
        let bytes = || changes.iter().map(|it| it.kv.encoded_len()).sum::<usize>();
        let fits = changes.len() <= self.slice.changes_max as usize
            && bytes() <= self.slice.bytes_max as usize;
        if follows && fits && view.summary.swept <= self.sent {
            self.sent = self.deliver(view, changes, view.summary.revision, None, out)?;
        }
        self.answer_progress_requests(view, out);
        Ok(self.has_more(view, out))
    }

    fn has_more(&self, view: &View<'_>, out: &dyn Outbox) -> bool {
        let can_catch_up = self.behind.can_catch_up(out);
        self.sent < view.summary.revision || can_catch_up
    }

    fn advance_shared(&mut self, view: &View<'_>, out: &mut dyn Outbox) -> Result<()> {
        let (revision, swept) = (view.summary.revision, view.summary.swept);
        if self.watchers.is_empty() {
            self.sent = revision;
        }
        // The sweep has passed the shared cursor, for example because this member has installed a snapshot.
        if self.sent + 1 < swept {
            for (address, watcher) in &mut self.watchers {
                if watcher.cursor.is_none() && watcher.first < swept {
                    let cursor = watcher.first.max(self.sent + 1);
                    self.behind.set_cursor(*address, watcher, Some(cursor));
                }
            }
            self.sent = swept - 1;
        }
        let (changes, covered) = view.changes(self.sent + 1, revision, self.slice)?;
        self.sent = self.deliver(view, &changes, covered, None, out)?;
        Ok(())
    }

    /// Reads one slice for the watcher with the lowest `rank` that is behind and has room, and for all others that need the
    /// same slice.
    fn advance_behind(
        &mut self,
        view: &View<'_>,
        rank: fn(Revision) -> Revision,
        out: &mut dyn Outbox,
    ) -> Result<()> {
        let Some((address, first)) = self.behind.next(rank, out) else {
            return Ok(());
        };
        if first < view.summary.swept {
            self.cancel_as_compacted(view, address, out);
            return Ok(());
        }
        self.stuck = Some(address);
        let (changes, covered) = view.changes(first, self.sent, self.slice)?;
        let others = self.behind.within(first, covered, out);
        let group: BTreeSet<_> = others.chain([address]).collect();
        let covered = self.deliver(view, &changes, covered, Some(&group), out)?;
        self.stuck = None;

        let cursor = (covered < self.sent).then_some(covered + 1);
        for address in group {
            if let Some(watcher) = self.watchers.get_mut(&address) {
                let cursor = cursor.and(cursor.max(watcher.cursor));
                self.behind.set_cursor(address, watcher, cursor);
            }
        }
        Ok(())
    }

    /// Sends `changes` to the watchers in `group`, or else to those that share the cursor. Each gets one response.
    /// Returns the last revision that was sent, which is before `covered` if the previous values have filled a slice.
    fn deliver(
        &mut self,
        view: &View<'_>,
        changes: &[Change],
        mut covered: Revision,
        group: Option<&BTreeSet<Address>>,
        out: &mut dyn Outbox,
    ) -> Result<Revision> {
        let (mut events, mut previous_bytes) = (BTreeMap::<Address, Vec<Event>>::new(), 0);
        for change in changes {
            let (revision, mut previous) = (change.position.revision, None);
            if revision > covered {
                break;
            }
            for address in self.index.containing(&change.kv.key) {
                let Some(watcher) = self.watchers.get_mut(&address) else {
                    continue;
                };
                let is_served = group.map_or(watcher.cursor.is_none(), |it| it.contains(&address));
                if !is_served || !watcher.wants(change) {
                    continue;
                }
                if group.is_none() && out.is_full(address.0) {
                    self.behind.set_cursor(address, watcher, Some(revision));
                    continue;
                }
                let wants_previous = revision > watcher.previous_after;
                if wants_previous && previous.is_none() {
                    previous = Some(view.previous(change)?);
                }
                watcher.is_quiet = false;
                events.entry(address).or_default().push(Event {
                    r#type: event_type(change).into(),
                    kv: Some(change.kv.clone()),
                    prev_kv: previous.clone().flatten().filter(|_| wants_previous),
                });
            }
            previous_bytes += previous.flatten().map_or(0, |kv| kv.encoded_len());
            if previous_bytes >= self.slice.bytes_max as usize {
                covered = revision;
            }
        }
        for (address, events) in events {
            self.send_events(address, events, covered, out);
        }
        Ok(covered)
    }

    fn send_events(
        &self,
        address: Address,
        events: Vec<Event>,
        covered: Revision,
        out: &mut dyn Outbox,
    ) {
        let mut next = response(address.1, covered);
        if !self.watchers[&address].wants_fragments {
            return out.send(address.0, WatchResponse { events, ..next });
        }
        let mut bytes = 0;
        for event in events {
            bytes += event.encoded_len();
            if bytes > self.fragment_bytes && !next.events.is_empty() {
                next.fragment = true;
                out.send(address.0, next);
                (next, bytes) = (response(address.1, covered), event.encoded_len());
            }
            next.events.push(event);
        }
        out.send(address.0, next);
    }

    /// A stream's notification speaks for all its watchers, so it waits until none is behind. As in etcd, a request is
    /// dropped if the stream has no watcher, or one that starts in the future.
    fn answer_progress_requests(&mut self, view: &View<'_>, out: &mut dyn Outbox) {
        for (stream, requested) in std::mem::take(&mut self.progress_requests) {
            // This runs for every commit while the request waits, so it must not visit the stream's watchers.
            if self.behind.has_stream(stream) || out.is_full(stream) {
                self.progress_requests.insert(stream, requested);
                continue;
            }
            let lowest = self.of_stream(stream).map(|(_, it)| it.progress_min).max();
            let Some(lowest) = lowest.filter(|it| *it <= view.summary.revision) else {
                continue;
            };
            if self.sent >= lowest.max(requested) {
                out.send(stream, response(NO_WATCHER, self.sent));
            } else {
                self.progress_requests.insert(stream, requested);
            }
        }
    }
}
