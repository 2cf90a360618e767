//! Commands and state of the store that release 0.2 does not know.
//!
//! [`Command`] and [`Response`] are exhaustive, so new kinds use combinations that no earlier release produces. A command
//! is a proclamation of the nonexistent claim 0 inside [`Command::On`], with an encoded [`Extension`] as its value. A
//! deletion is answered with a
//! [`Response::Swapped`] that has both a revision and an item, whose value is the encoded [`proto::DeletedKeys`].

use crate::item::Item;
use crate::owners::{OpenOwned, Owned, Owners};
use crate::proto;
use crate::recent::{BYTES_MAX, CHANGES_MAX};
use crate::spaces::Catalog;
use crate::state::{Command, Map, Response, WriteOptions};
use bytes::Bytes;
use prost::Message;
use quorate::Index;
use quorate_claims::{ClaimId, Extension as Claiming, ExtensionPart, LeaseId, Numbering};

/// A command of the log that was added after release 0.2.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Extension {
    /// Removes all keys with this prefix.
    DeletePrefix(Bytes),
    /// Skips all revisions and tokens below these.
    Raise { revision: u64, token: u64 },
    /// Changes the deadlines of leases, or a barrier.
    Claim(Claiming),
    /// Defines a key space, or changes its settings.
    DefineSpace(proto::Space),
    /// Removes a key space.
    RemoveSpace(proto::RemoveSpace),
    /// Stores the owner of a session or of a new lease.
    OpenOwned(OpenOwned),
}

/// Further fields of [`proto::LoggedExtension`]. Released programs construct that type, so it cannot get them. Release
/// 0.3 finds no command in such an entry, and refuses to decode it.
#[derive(Clone, PartialEq, Message)]
struct LoggedAfter03 {
    #[prost(message, optional, tag = "20")]
    open_owned: Option<OpenOwned>,
}

/// Further fields of [`proto::ExtensionState`], for the same reason.
#[derive(Clone, PartialEq, Message)]
struct StateAfter03 {
    #[prost(message, repeated, tag = "20")]
    owners: Vec<Owned>,
}

impl Extension {
    /// The command for the log, fenced by the lock of `options`.
    pub(crate) fn into_command(self, options: WriteOptions) -> Command {
        let value = match self {
            Extension::OpenOwned(open) => {
                let open_owned = Some(open);
                LoggedAfter03 { open_owned }.encode_to_vec()
            }
            released => {
                let kind = released.into_logged();
                proto::LoggedExtension { kind }.encode_to_vec()
            }
        };
        wrap(options, value.into())
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        let logged = proto::LoggedExtension::decode(bytes.clone()).ok()?;
        logged.kind.map(Extension::from).or_else(|| {
            let logged = LoggedAfter03::decode(bytes).ok()?;
            logged.open_owned.map(Extension::OpenOwned)
        })
    }

    fn into_logged(self) -> Option<proto::logged_extension::Kind> {
        use proto::logged_extension::Kind;
        Some(match self {
            Extension::DeletePrefix(prefix) => Kind::DeletePrefix(prefix),
            Extension::Raise { revision, token } => Kind::Raise(proto::Floors { revision, token }),
            Extension::Claim(Claiming::Checkpoint {
                epoch,
                clock_ms,
                deadlines,
            }) => {
                let deadline = |(LeaseId(lease), at_ms)| proto::Deadline { lease, at_ms };
                let deadlines = deadlines.into_iter().map(deadline).collect();
                Kind::Checkpoint(proto::Checkpoint {
                    epoch,
                    clock_ms,
                    deadlines,
                })
            }
            Extension::Claim(Claiming::Renew { lease, epoch }) => Kind::Renew(proto::Expire {
                lease: lease.0,
                reign: epoch,
            }),
            Extension::Claim(Claiming::Attend {
                lease,
                name,
                parties,
                after,
            }) => Kind::Attend(proto::Arrive {
                lease: lease.0,
                name,
                parties,
                after,
            }),
            Extension::Claim(Claiming::Confirm { lease, name, round }) => {
                Kind::Confirm(proto::Leave {
                    lease: lease.0,
                    name,
                    round,
                })
            }
            Extension::Claim(_) | Extension::OpenOwned(_) => return None,
            Extension::DefineSpace(space) => Kind::DefineSpace(space),
            Extension::RemoveSpace(remove) => Kind::RemoveSpace(remove),
        })
    }
}

impl From<proto::logged_extension::Kind> for Extension {
    fn from(kind: proto::logged_extension::Kind) -> Self {
        use proto::logged_extension::Kind;
        // Copies, so that the state does not keep the buffer of a whole message.
        let copy = |name: Bytes| Bytes::copy_from_slice(&name);
        match kind {
            Kind::DeletePrefix(prefix) => Extension::DeletePrefix(prefix),
            Kind::Raise(proto::Floors { revision, token }) => Extension::Raise { revision, token },
            Kind::DefineSpace(space) => Extension::DefineSpace(space),
            Kind::RemoveSpace(remove) => Extension::RemoveSpace(remove),
            Kind::Checkpoint(checkpoint) => {
                let deadlines = checkpoint.deadlines.iter();
                Extension::Claim(Claiming::Checkpoint {
                    epoch: checkpoint.epoch,
                    clock_ms: checkpoint.clock_ms,
                    deadlines: deadlines.map(|it| (LeaseId(it.lease), it.at_ms)).collect(),
                })
            }
            Kind::Renew(renew) => Extension::Claim(Claiming::Renew {
                lease: LeaseId(renew.lease),
                epoch: renew.reign,
            }),
            Kind::Attend(party) => Extension::Claim(Claiming::Attend {
                lease: LeaseId(party.lease),
                name: copy(party.name),
                parties: party.parties,
                after: party.after,
            }),
            Kind::Confirm(party) => Extension::Claim(Claiming::Confirm {
                lease: LeaseId(party.lease),
                name: copy(party.name),
                round: party.round,
            }),
        }
    }
}

fn wrap(options: WriteOptions, value: Bytes) -> Command {
    let id = ClaimId::default();
    let inner = Command::Claim(quorate_claims::Command::Proclaim { id, value });
    Command::On(options, Box::new(inner))
}

/// The command of a log entry, if it has a valid extension. `Kv.Write` does not accept this form from clients.
pub(crate) fn from_log(logged: &proto::Command) -> Option<Command> {
    use proto::command::Kind;
    let Some(Kind::On(on)) = &logged.kind else {
        return None;
    };
    let Some(Kind::Claiming(claiming)) = &on.command.as_ref()?.kind else {
        return None;
    };
    let Some(proto::claiming::Kind::Proclaim(proclaim)) = &claiming.kind else {
        return None;
    };
    Extension::decode(proclaim.value.clone())?;
    let options = WriteOptions {
        guard: on.guard.clone().map(TryInto::try_into).transpose().ok()?,
        lease: None,
    };
    Some(wrap(options, proclaim.value.clone()))
}

/// The meaning of the inner command of a [`Command::On`].
pub(crate) enum CommandView<'a> {
    Extension(Extension),
    /// A command that means what its variant says.
    Plain(&'a Command),
}

impl Command {
    /// The meaning of this command inside a [`Command::On`].
    pub(crate) fn view(&self) -> CommandView<'_> {
        match self {
            Command::Claim(quorate_claims::Command::Proclaim { id, value })
                if *id == ClaimId::default() =>
            {
                Extension::decode(value.clone())
                    .map_or(CommandView::Plain(self), CommandView::Extension)
            }
            _ => CommandView::Plain(self),
        }
    }
}

/// The meaning of a [`Response`].
pub(crate) enum ResponseView {
    /// The result of [`Extension::DeletePrefix`]: its revision and the keys.
    Deleted(u64, proto::DeletedKeys),
    /// A refusal by a key space, with its reason.
    Refused(String),
    /// The response means what its variant says.
    Plain,
}

impl Response {
    pub(crate) fn view(&self) -> ResponseView {
        let Response::Swapped {
            revision,
            current: Some(item),
        } = self
        else {
            return ResponseView::Plain;
        };
        match *revision {
            Some(revision) => Message::decode(item.value.clone())
                .map_or(ResponseView::Plain, |keys| {
                    ResponseView::Deleted(revision, keys)
                }),
            None if item.revision == 0 => {
                ResponseView::Refused(String::from_utf8_lossy(&item.value).into_owned())
            }
            None => ResponseView::Plain,
        }
    }
}

/// The part of a [`Map`] that only extensions change, apart from its claims.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Extended {
    /// Whether the log has had an extension. Only then does a snapshot have this part.
    pub(crate) in_use: bool,
    pub(crate) revisions: Numbering,
    /// The numbering of leases, tokens and rounds.
    pub(crate) tokens: Numbering,
    pub(crate) spaces: Catalog,
    pub(crate) owners: Owners,
}

impl Map {
    /// The revision of the log entry at `index`. It is above the index in a store that was restored from a backup.
    pub fn revision_at(&self, Index(index): Index) -> u64 {
        self.extended.revisions.at(index)
    }

    /// The highest fencing token that can have been granted up to the log entry at `index`.
    pub fn token_at(&self, Index(index): Index) -> u64 {
        self.extended.tokens.at(index)
    }

    pub(crate) fn apply_extension(&mut self, index: Index, extension: &Extension) -> Response {
        match extension {
            Extension::DeletePrefix(prefix) => self.delete_prefix(self.revision_at(index), prefix),
            Extension::Raise { revision, token } => {
                self.extended.revisions.raise(index.0, *revision);
                self.extended.tokens.raise(index.0, *token);
                Response::Written {
                    revision: 0,
                    existed: false,
                }
            }
            Extension::DefineSpace(space) => self.define_space(index, space.clone()),
            Extension::RemoveSpace(remove) => self.remove_space(index, remove),
            Extension::OpenOwned(open) => self.apply_owned(index, open),
            Extension::Claim(command) => {
                let number = self.token_at(index);
                Response::Claimed(self.claims_mut().apply_extension(number, command))
            }
        }
    }

    fn delete_prefix(&mut self, revision: u64, prefix: &Bytes) -> Response {
        let mut deleted = proto::DeletedKeys::default();
        let mut key_bytes = 0;
        let before = self.items.clone();
        for Item { key, .. } in before
            .from(prefix)
            .take_while(|it| it.key.starts_with(prefix))
        {
            self.remove(&key);
            deleted.count += 1;
            key_bytes += key.len();
            // The session keeps this response, and a watcher could not get more keys than these.
            match deleted.count <= CHANGES_MAX as u64 && key_bytes <= BYTES_MAX {
                true => deleted.keys.push(key),
                false => deleted.keys.clear(),
            }
        }
        let revision = if deleted.count > 0 { revision } else { 0 };
        let (key, value) = (Bytes::new(), deleted.encode_to_vec().into());
        Response::Swapped {
            revision: Some(revision),
            current: Some(Item {
                key,
                value,
                revision,
            }),
        }
    }
}

/// The state that extensions have created, for a snapshot of a member.
pub(crate) fn save(map: &Map) -> Vec<u8> {
    let jumps = |numbering: &Numbering| {
        let jumps = numbering.jumps();
        jumps
            .map(|(index, number)| proto::Jump { index, number })
            .collect()
    };
    let mut state = proto::ExtensionState {
        revisions: jumps(&map.extended.revisions),
        tokens: jumps(&map.extended.tokens),
        spaces: (map.extended.spaces.version > 0).then(|| map.extended.spaces.save()),
        ..proto::ExtensionState::default()
    };
    for part in map.claims().extension_parts() {
        match part {
            ExtensionPart::Clock(clock_ms) => state.clock_ms = clock_ms,
            ExtensionPart::Deadline(LeaseId(lease), at_ms) => {
                state.deadlines.push(proto::Deadline { lease, at_ms });
            }
            ExtensionPart::Renewed(LeaseId(lease)) => state.renewed.push(lease),
            ExtensionPart::Unconfirmed(LeaseId(lease), name) => {
                state.unconfirmed.push(proto::Party {
                    lease,
                    name,
                    leaving: false,
                });
            }
            _ => {}
        }
    }
    let owners = map.extended.owners.save();
    let mut bytes = state.encode_to_vec();
    bytes.extend(StateAfter03 { owners }.encode_to_vec());
    bytes
}

/// Adds the state of [`save`] to a map that has its claims already.
pub(crate) fn load(map: &mut Map, bytes: Bytes) -> Option<()> {
    let state = proto::ExtensionState::decode(bytes.clone()).ok()?;
    let numbering = |jumps: &[proto::Jump]| {
        let mut numbering = Numbering::default();
        for jump in jumps {
            numbering.raise(jump.index, jump.number);
        }
        numbering
    };
    map.extended = Extended {
        in_use: true,
        revisions: numbering(&state.revisions),
        tokens: numbering(&state.tokens),
        spaces: Catalog::load(state.spaces.unwrap_or_default())?,
        owners: Owners::load(StateAfter03::decode(bytes).ok()?.owners),
    };
    let deadline = |it: &proto::Deadline| ExtensionPart::Deadline(LeaseId(it.lease), it.at_ms);
    let renewed = |lease: &u64| ExtensionPart::Renewed(LeaseId(*lease));
    let unconfirmed =
        |it: &proto::Party| ExtensionPart::Unconfirmed(LeaseId(it.lease), it.name.clone());
    std::iter::once(ExtensionPart::Clock(state.clock_ms))
        .chain(state.deadlines.iter().map(deadline))
        .chain(state.renewed.iter().map(renewed))
        .chain(state.unconfirmed.iter().map(unconfirmed))
        .all(|part| map.claims_mut().restore_extension(part))
        .then_some(())
}

#[cfg(test)]
mod tests;
