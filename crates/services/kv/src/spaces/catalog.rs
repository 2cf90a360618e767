//! The definitions of all key spaces. They are a part of the replicated [`Map`], so the log decides for every command
//! whether its keys are ordered: a key never has two write paths.
//!
//! Sessions and event logs store a refusal as a [`Response`] that nothing else produces: a failed compare-and-swap
//! whose current item has the revision 0, and the reason as its value.

use super::{SPACES_MAX, Space};
use crate::extension::Extension;
use crate::item::Item;
use crate::proto;
use crate::state::{Command, Map, Query, Response};
use crate::transaction::Step;
use bytes::Bytes;
use quorate::Index;
use quorate_client::reason::NOT_POSSIBLE;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

/// The reason why an available space refuses a level that needs an order.
pub(crate) const NO_ORDER: &str = "members accept its writes independently, so it has no linearizable or sequential \
    level; use the level causal, a session guarantee or eventual";

/// The message for a refusal by the available `space`.
pub(crate) fn impossible(space: &Space, why: &str) -> String {
    format!("{NOT_POSSIBLE} the AP key space {}: {why}", space.name())
}

/// A space in the catalog.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Defined {
    /// The index of the log entry that created the space. The keys of a removed space stay invisible if its prefix is
    /// used again, because they are stored under this number.
    pub(crate) id: u64,
    pub(crate) space: Space,
}

/// All spaces by their prefixes. Cheap to clone.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Catalog {
    /// The index of the log entry with the latest change; 0 before the first one.
    pub(crate) version: u64,
    spaces: Arc<BTreeMap<Bytes, Defined>>,
}

impl Catalog {
    pub(crate) fn is_empty(&self) -> bool {
        self.spaces.is_empty()
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Defined> {
        self.spaces.values()
    }

    pub(crate) fn available(&self) -> impl Iterator<Item = &Defined> {
        self.iter().filter(|it| it.space.mode.is_available())
    }

    /// The space of `key`. Spaces are not nested, so only the last prefix up to the key can match.
    pub(crate) fn of(&self, key: &[u8]) -> Option<&Defined> {
        let up_to_key = (Bound::Unbounded, Bound::Included(key));
        let (prefix, defined) = self.spaces.range::<[u8], _>(up_to_key).next_back()?;
        key.starts_with(prefix).then_some(defined)
    }

    /// The space of `key`, if it is an available one.
    pub(crate) fn available_of(&self, key: &[u8]) -> Option<&Defined> {
        self.of(key).filter(|it| it.space.mode.is_available())
    }

    /// The spaces that can have keys which begin with `prefix`.
    fn under(&self, prefix: &[u8]) -> impl Iterator<Item = &Space> {
        let spaces = self.iter().map(|defined| &defined.space);
        spaces.filter(move |it| it.prefix.starts_with(prefix) || prefix.starts_with(&it.prefix))
    }

    /// The spaces of all keys that `command` may read or change.
    pub(crate) fn touched_by(&self, command: &Command) -> Vec<&Space> {
        let of = |key: &Bytes| self.of(key).map(|defined| &defined.space);
        match command {
            _ if self.is_empty() => Vec::new(),
            Command::Put { key, .. }
            | Command::Delete { key }
            | Command::CompareAndSwap { key, .. } => of(key).into_iter().collect(),
            Command::Transaction(transaction) => {
                let steps = transaction.then.iter().chain(&transaction.otherwise);
                let steps = steps.map(|step| match step {
                    Step::Put { key, .. } | Step::Delete { key } | Step::Get { key } => key,
                });
                let compared = transaction.compare.iter().map(|compare| &compare.key);
                compared.chain(steps).filter_map(of).collect()
            }
            Command::Claim(_) => Vec::new(),
            Command::On(_, inner) => match inner.extension() {
                Some(Extension::DeletePrefix(prefix)) => self.under(&prefix).collect(),
                _ => self.touched_by(inner),
            },
        }
    }

    /// The reason why `command` cannot go through the log, if it touches an available space.
    pub(crate) fn forbids(&self, command: &Command) -> Option<String> {
        let mut touched = self.touched_by(command).into_iter();
        let space = touched.find(|space| space.mode.is_available())?;
        let why = match command {
            Command::Put { .. } | Command::Delete { .. } => NO_ORDER,
            Command::CompareAndSwap { .. } | Command::Transaction(_) => {
                "a compare-and-swap or a transaction needs one order of all writes; use a CP space"
            }
            Command::On(_, inner) if inner.extension().is_some() => {
                "its keys cannot be deleted atomically; delete them one by one, or remove the space"
            }
            Command::On(..) | Command::Claim(_) => {
                "locks, leases and times to live need one order of all writes; use a CP space"
            }
        };
        Some(impossible(space, why))
    }

    /// The refusal of a linearizable `query` that begins in an available space and ends in it.
    pub(crate) fn refuse_query(&self, query: &Query) -> Option<Response> {
        let space = match query {
            Query::Get { key } => self.available_of(key),
            Query::Range { start, end, .. } => self.available_around(start, end),
        };
        space.map(|defined| refusal(impossible(&defined.space, NO_ORDER)))
    }

    /// The available space that contains the whole range from `start` to before `end`.
    pub(crate) fn available_around(&self, start: &[u8], end: &[u8]) -> Option<&Defined> {
        // A range without keys only asks for the log's revision.
        let has_keys = end.is_empty() || start < end;
        self.available_of(start)
            .filter(|it| has_keys && it.space.contains(start, end))
    }

    /// A catalog of `spaces` for a client, which does not know their ids.
    pub(crate) fn of_spaces(version: u64, spaces: impl IntoIterator<Item = Space>) -> Self {
        let entry = |space: Space| (space.prefix.clone(), Defined { id: 0, space });
        let spaces = Arc::new(spaces.into_iter().map(entry).collect());
        Catalog { version, spaces }
    }

    pub(crate) fn save(&self) -> proto::StoredSpaces {
        let stored = |defined: &Defined| proto::StoredSpace {
            id: defined.id,
            space: Some((&defined.space).into()),
        };
        proto::StoredSpaces {
            version: self.version,
            spaces: self.iter().map(stored).collect(),
        }
    }

    pub(crate) fn load(stored: proto::StoredSpaces) -> Option<Self> {
        let entry = |proto::StoredSpace { id, space }| {
            let space = Space::try_from(space?).ok()?;
            Some((space.prefix.clone(), Defined { id, space }))
        };
        let spaces = stored.spaces.into_iter().map(entry);
        Some(Catalog {
            version: stored.version,
            spaces: Arc::new(spaces.collect::<Option<_>>()?),
        })
    }
}

/// The response for a command or query that was refused, and changed nothing.
pub(crate) fn refusal(why: String) -> Response {
    Response::Swapped {
        revision: None,
        current: Some(Item {
            key: Bytes::new(),
            value: why.into(),
            revision: 0,
        }),
    }
}

impl Map {
    /// The definitions of all key spaces, in the order of their prefixes.
    pub fn spaces(&self) -> Vec<Space> {
        let spaces = self.extended.spaces.iter();
        spaces.map(|defined| defined.space.clone()).collect()
    }

    pub(crate) fn define_space(&mut self, Index(index): Index, space: proto::Space) -> Response {
        let space = match Space::try_from(space) {
            Ok(space) => space,
            Err(error) => return refusal(error.to_string()),
        };
        if let Some(why) = self.conflict_with(&space) {
            return refusal(why);
        }
        let catalog = &mut self.extended.spaces;
        let id = catalog.spaces.get(&space.prefix).map_or(index, |it| it.id);
        catalog.version = index;
        let spaces = Arc::make_mut(&mut catalog.spaces);
        changed(spaces.insert(space.prefix.clone(), Defined { id, space }))
    }

    /// The reason why `space` cannot be defined beside the existing spaces and keys.
    fn conflict_with(&self, space: &Space) -> Option<String> {
        let catalog = &self.extended.spaces;
        let (name, is_available) = (space.name(), space.mode.is_available());
        let first_key = self.items.from(&space.prefix).next();
        match catalog.under(&space.prefix).next() {
            Some(other) if other.prefix != space.prefix => Some(format!(
                "the key space {name} would overlap with the key space {}",
                other.name()
            )),
            Some(other) if other.mode.is_available() != is_available => Some(format!(
                "the key space {name} is {}, and keys do not move between the log and gossip: remove the space first",
                other.mode.kind()
            )),
            None if catalog.spaces.len() >= SPACES_MAX => {
                Some(format!("there are {SPACES_MAX} key spaces already"))
            }
            _ if is_available && first_key.is_some_and(|it| it.key.starts_with(&space.prefix)) => {
                Some(format!(
                    "keys with the prefix {name} exist in the log, and an AP space must begin empty: delete them, or use \
                     another prefix"
                ))
            }
            _ => None,
        }
    }

    pub(crate) fn remove_space(&mut self, index: Index, remove: &proto::RemoveSpace) -> Response {
        let catalog = &mut self.extended.spaces;
        let Some(Defined { space, .. }) = catalog.spaces.get(&remove.prefix) else {
            return changed(None);
        };
        match (space.mode.is_available(), remove.delete_keys) {
            (true, false) => refusal(format!(
                "removing the AP key space {} deletes its keys, which must be requested (--delete-keys)",
                space.name()
            )),
            (false, true) => refusal(format!(
                "the keys of the ordered key space {} remain when it is removed: delete them by their prefix",
                space.name()
            )),
            _ => {
                catalog.version = index.0;
                changed(Arc::make_mut(&mut catalog.spaces).remove(&remove.prefix))
            }
        }
    }
}

fn changed(before: Option<Defined>) -> Response {
    Response::Written {
        revision: 0,
        existed: before.is_some(),
    }
}

#[cfg(test)]
mod tests;
