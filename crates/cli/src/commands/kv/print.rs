//! The output of `quorate kv`: text or JSON.

use std::io::{self, IsTerminal};
use std::path::Path;

use quorate_admin::backup::Restored;
use quorate_kv::backup::Summary;
use quorate_kv::client::{Deleted, Event, Swapped, Written};
use quorate_kv::{Decided, Done, Item, proto::StatusResponse};
use quorate_tool_support::{Failure, Outcome, insert, print, text, write};
use serde_json::{Map, Value, json};

/// Prints on standard output.
#[derive(Clone, Copy)]
pub(super) struct Printer {
    pub(super) json: bool,
}

impl Printer {
    pub(super) fn missing(self) -> Result<Outcome, Failure> {
        match self.json {
            true => print(&Value::Null.to_string())?,
            false => note!("quorate: there is no such key"),
        }
        Ok(Outcome::Refuted)
    }

    pub(super) fn raw(self, value: &[u8]) -> Result<Outcome, Failure> {
        write(value)?;
        Ok(Outcome::Holds)
    }

    pub(super) fn item(self, item: &Item) -> Result<Outcome, Failure> {
        let line = match self.json {
            true => json_of(item).to_string(),
            false => text(&item.value),
        };
        print(&line)?;
        Ok(Outcome::Holds)
    }

    pub(super) fn items(self, items: &[Item]) -> Result<(), Failure> {
        for item in items {
            let line = match self.json {
                true => json_of(item).to_string(),
                false => format!(
                    "{:>8}  {}  {}",
                    item.revision,
                    text(&item.key),
                    text(&item.value)
                ),
            };
            print(&line)?;
        }
        Ok(())
    }

    /// The revision to watch from: in a line of its own if it is `wanted`, and otherwise as a hint to a person.
    pub(super) fn revision(self, revision: Option<u64>, wanted: bool) -> Result<Outcome, Failure> {
        match revision {
            Some(revision) if wanted && self.json => {
                print(&json!({ "revision": revision }).to_string())?;
            }
            Some(revision) if wanted => print(&format!("revision {revision}"))?,
            Some(revision) if io::stderr().is_terminal() => {
                note!("quorate: `quorate kv watch --since {revision}` continues from here");
            }
            Some(_) => {}
            None if wanted => {
                let why = "the range is in an AP space, which has no revisions".to_owned();
                return Err(Failure::Cluster(why));
            }
            None => {}
        }
        Ok(Outcome::Holds)
    }

    pub(super) fn put(self, written: Written) -> Result<Outcome, Failure> {
        let Written { revision, existed } = written;
        let line = match (self.json, existed) {
            (true, _) => json!({ "revision": revision, "existed": existed }).to_string(),
            // Writes of an AP space have no revision.
            (false, _) if revision == 0 => "written".to_owned(),
            (false, true) => format!("replaced, revision {revision}"),
            (false, false) => format!("created, revision {revision}"),
        };
        print(&line)?;
        Ok(Outcome::Holds)
    }

    pub(super) fn deleted(self, written: Written) -> Result<Outcome, Failure> {
        let Written { revision, existed } = written;
        let line = match (self.json, existed) {
            (true, _) => json!({ "revision": revision, "existed": existed }).to_string(),
            (false, true) if revision == 0 => "deleted".to_owned(),
            (false, true) => format!("deleted, revision {revision}"),
            (false, false) => "there was no such key".to_owned(),
        };
        print(&line)?;
        Ok(Outcome::Holds)
    }

    pub(super) fn deleted_prefix(self, deleted: Deleted) -> Result<Outcome, Failure> {
        let Deleted { revision, keys, .. } = deleted;
        let line = match (self.json, keys) {
            (true, _) => json!({ "revision": revision, "deleted": keys }).to_string(),
            (false, 0) => "there was no such key".to_owned(),
            (false, 1) => format!("deleted 1 key, revision {revision}"),
            (false, _) => format!("deleted {keys} keys, revision {revision}"),
        };
        print(&line)?;
        Ok(Outcome::Holds)
    }

    pub(super) fn swapped(self, swapped: &Swapped) -> Result<Outcome, Failure> {
        let Swapped { revision, current } = swapped;
        let line = match (self.json, revision, current) {
            (true, ..) => json!({
                "swapped": revision.is_some(),
                "revision": revision,
                "current": current.as_ref().map(json_of),
            })
            .to_string(),
            (false, Some(revision), _) => format!("swapped, revision {revision}"),
            (false, None, None) => "not swapped: there is no such key".to_owned(),
            (false, None, Some(item)) => {
                let (value, revision) = (text(&item.value), item.revision);
                format!("not swapped: it holds {value}, revision {revision}")
            }
        };
        print(&line)?;
        Ok(match revision {
            Some(_) => Outcome::Holds,
            None => Outcome::Refuted,
        })
    }

    /// Whether everything matched, and a line for each step that was done.
    pub(super) fn decided(self, decided: &Decided) -> Result<Outcome, Failure> {
        if self.json {
            let steps = decided.steps.iter().map(|step| match step {
                Done::Changed { existed } => json!({ "existed": existed }),
                Done::Got(item) => item.as_ref().map_or(Value::Null, json_of),
            });
            let object = json!({
                "matched": decided.matched,
                "revision": (decided.revision > 0).then_some(decided.revision),
                "steps": steps.collect::<Vec<_>>(),
            });
            print(&object.to_string())?;
        } else {
            let matched = match decided.matched {
                true => "matched",
                false => "not matched",
            };
            print(&match decided.revision {
                0 => format!("{matched}, nothing changed"),
                revision => format!("{matched}, revision {revision}"),
            })?;
            for step in &decided.steps {
                print(&match step {
                    Done::Changed { existed: true } => "  the key existed before".to_owned(),
                    Done::Changed { existed: false } => "  the key did not exist before".to_owned(),
                    Done::Got(None) => "  there is no such key".to_owned(),
                    Done::Got(Some(item)) => {
                        format!("  {}  {}", text(&item.key), text(&item.value))
                    }
                })?;
            }
        }
        Ok(match decided.matched {
            true => Outcome::Holds,
            false => Outcome::Refuted,
        })
    }

    /// A snapshot file that is whole; `done` is what has just been found or made.
    pub(super) fn snapshot(
        self,
        done: &str,
        file: &Path,
        summary: Summary,
    ) -> Result<Outcome, Failure> {
        let line = match self.json {
            true => Value::Object(json_of_file(file, summary)).to_string(),
            false => format!(
                "{}: {done}, {} at revision {}, {} bytes, checksum {:08x}",
                file.display(),
                keys(summary.keys),
                summary.revision,
                summary.bytes,
                summary.checksum
            ),
        };
        print(&line)?;
        Ok(Outcome::Holds)
    }

    pub(super) fn restored(self, file: &Path, restored: &Restored) -> Result<Outcome, Failure> {
        let (summary, written, deleted) =
            (restored.contents.store, restored.written, restored.deleted);
        let line = if self.json {
            let mut object = json_of_file(file, summary);
            object.insert("written".to_owned(), written.into());
            object.insert("deleted".to_owned(), deleted.into());
            Value::Object(object).to_string()
        } else {
            format!(
                "{}: restored, {}, {written} of them written, {deleted} others deleted",
                file.display(),
                keys(summary.keys)
            )
        };
        print(&line)?;
        Ok(Outcome::Holds)
    }

    pub(super) fn event(self, event: &Event) -> Result<(), Failure> {
        let line = match (self.json, &event.value) {
            (true, value) => {
                let mut object = Map::new();
                insert(&mut object, "key", &event.key);
                match value {
                    Some(value) => insert(&mut object, "value", value),
                    None => {
                        object.insert("deleted".to_owned(), true.into());
                    }
                }
                object.insert("revision".to_owned(), event.revision.into());
                Value::Object(object).to_string()
            }
            (false, Some(value)) => {
                format!(
                    "{:>8}  {}  {}",
                    event.revision,
                    text(&event.key),
                    text(value)
                )
            }
            (false, None) => format!("{:>8}  {}  (deleted)", event.revision, text(&event.key)),
        };
        print(&line)
    }

    /// A cluster is reached if at least one member answers.
    pub(super) fn statuses(
        self,
        statuses: &[(String, Result<StatusResponse, String>)],
    ) -> Result<Outcome, Failure> {
        let mut answered = false;
        for (endpoint, answer) in statuses {
            answered |= answer.is_ok();
            let line = match (self.json, answer) {
                (true, Ok(status)) => json!({
                    "endpoint": endpoint,
                    "id": status.id,
                    "role": status.role,
                    "term": status.term,
                    "leader": (status.leader > 0).then_some(status.leader),
                    "applied": status.applied,
                })
                .to_string(),
                (true, Err(why)) => json!({ "endpoint": endpoint, "error": why }).to_string(),
                (false, Ok(status)) => {
                    let leader = match status.leader {
                        0 => "none known".to_owned(),
                        leader => leader.to_string(),
                    };
                    format!(
                        "{endpoint}  member {}  {}  term {}  leader {leader}  applied {}",
                        status.id, status.role, status.term, status.applied
                    )
                }
                (false, Err(why)) => format!("{endpoint}  {why}"),
            };
            print(&line)?;
        }
        match answered {
            true => Ok(Outcome::Holds),
            false => Err(Failure::Cluster("no member answers".into())),
        }
    }
}

fn keys(count: u64) -> String {
    match count {
        1 => "1 key".to_owned(),
        count => format!("{count} keys"),
    }
}

fn json_of_file(file: &Path, summary: Summary) -> Map<String, Value> {
    let mut object = Map::new();
    object.insert("file".to_owned(), file.display().to_string().into());
    object.insert("revision".to_owned(), summary.revision.into());
    object.insert("keys".to_owned(), summary.keys.into());
    object.insert("bytes".to_owned(), summary.bytes.into());
    let checksum = format!("{:08x}", summary.checksum);
    object.insert("checksum".to_owned(), checksum.into());
    object
}

fn json_of(item: &Item) -> Value {
    let mut object = Map::new();
    insert(&mut object, "key", &item.key);
    insert(&mut object, "value", &item.value);
    object.insert("revision".to_owned(), item.revision.into());
    Value::Object(object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn bytes_that_are_no_text_are_hexadecimal_in_json() {
        let item = Item {
            key: Bytes::from_static(b"k"),
            value: Bytes::from_static(b"\xff\x00"),
            revision: 7,
        };
        let expected = json!({ "key": "k", "value_hex": "ff00", "revision": 7 });
        assert_eq!(json_of(&item), expected);
    }
}
