//! A client's watcher. It resumes as etcd's Go client does, and compares each response with the reference.

use crate::log::{Reference, Verdict, require};
use quorate_etcd_core::Revision;
use quorate_etcd_core::pb::{self, EventType, KeyValue};

/// A response in a form that a state can hash.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Frame {
    pub(crate) watcher: i64,
    pub(crate) revision: Revision,
    pub(crate) content: Content,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Content {
    Created,
    Events(Vec<pb::Event>),
    Progress,
    /// With the compacted revision, or 0 if the client has asked for it.
    Canceled(Revision),
}

impl From<pb::WatchResponse> for Frame {
    fn from(response: pb::WatchResponse) -> Self {
        Frame {
            watcher: response.watch_id,
            revision: response.header.map_or(0, |header| header.revision),
            content: match response {
                _ if response.canceled => Content::Canceled(response.compact_revision),
                _ if response.created => Content::Created,
                _ if response.events.is_empty() => Content::Progress,
                _ => Content::Events(response.events),
            },
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Stage {
    Idle,
    Requested,
    Open,
    Canceled,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Watcher {
    /// `None` stands for all keys.
    key: Option<&'static str>,
    pub(crate) stage: Stage,
    /// The first revision that the client has not seen. 0 until a watcher "from now" has been created.
    pub(crate) next: Revision,
    /// The start revision of the last request.
    pub(crate) start: Revision,
    /// Whether that revision was compacted at the member that got the request.
    pub(crate) is_too_late: bool,
}

impl Watcher {
    pub(crate) fn new(key: Option<&'static str>, start: Revision) -> Self {
        Watcher {
            key,
            stage: Stage::Idle,
            next: start,
            start,
            is_too_late: false,
        }
    }

    pub(crate) fn request(&mut self, id: i64, compacted: Revision) -> pb::WatchCreateRequest {
        (self.stage, self.start) = (Stage::Requested, self.next);
        self.is_too_late = (1..compacted).contains(&self.start);
        pb::WatchCreateRequest {
            key: self.key.unwrap_or("a").into(),
            range_end: self.key.map_or("c", |_| "").into(),
            start_revision: self.start,
            progress_notify: true,
            prev_kv: true,
            watch_id: id,
            ..Default::default()
        }
    }

    /// The events up to `last` that the client has not seen.
    pub(crate) fn missing<'a>(
        self,
        reference: &'a Reference,
        last: Revision,
    ) -> impl Iterator<Item = &'a (KeyValue, Option<KeyValue>)> + use<'a> {
        reference.events.iter().filter(move |(kv, _)| {
            (self.next..=last).contains(&kv.mod_revision) && self.key.is_none_or(|it| kv.key == it)
        })
    }

    pub(crate) fn receive(&mut self, frame: &Frame, reference: &Reference) -> Verdict {
        let expected = match frame.content {
            Content::Created => Stage::Requested,
            _ => Stage::Open,
        };
        require(
            self.stage == expected,
            "`created` comes first, and nothing follows `canceled`",
        )?;
        match &frame.content {
            Content::Created => {
                self.stage = Stage::Open;
                if self.next == 0 {
                    self.next = frame.revision + 1;
                }
            }
            Content::Canceled(0) => self.stage = Stage::Canceled,
            Content::Canceled(compacted) => {
                let is_right = self.next < *compacted && *compacted <= reference.compacted;
                require(is_right, "only a compacted watcher is canceled")?;
                self.stage = Stage::Canceled;
            }
            _ if self.is_too_late => return Err("a watch below the compaction gets only an error"),
            Content::Progress => {
                require(frame.revision + 1 >= self.next, "progress never goes back")?;
                let is_complete = self.missing(reference, frame.revision).next().is_none();
                require(is_complete, "progress does not overtake events")?;
                self.next = frame.revision + 1;
            }
            Content::Events(events) => self.receive_events(events, frame.revision, reference)?,
        }
        Ok(())
    }

    fn receive_events(
        &mut self,
        events: &[pb::Event],
        header: Revision,
        reference: &Reference,
    ) -> Verdict {
        let kvs = || events.iter().filter_map(|event| event.kv.as_ref());
        // Some clients resume after the header's revision, so the events must be complete up to that.
        let expected: Vec<_> = self.missing(reference, header).collect();
        let property = "events are ordered, unique, complete, and atomic for each revision";
        require(kvs().eq(expected.iter().map(|(kv, _)| kv)), property)?;
        for (event, (kv, previous)) in events.iter().zip(expected) {
            let is_deletion = event.r#type() == EventType::Delete;
            require(
                is_deletion == (kv.version == 0),
                "an event has the type of its change",
            )?;
            let is_excused = event.prev_kv.is_none() && kv.mod_revision <= reference.compacted;
            require(
                event.prev_kv == *previous || is_excused,
                "an event has the previous value",
            )?;
            self.next = kv.mod_revision + 1;
        }
        Ok(())
    }
}
