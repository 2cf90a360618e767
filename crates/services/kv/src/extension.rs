//! The commands that clients cannot send in `Kv.Write`, and the state that only they change.
//!
//! Such a command is a proclamation of the nonexistent claim 0 inside [`Command::On`], with an encoded [`Extension`] as its
//! value. A deletion is answered with a [`Response::Swapped`] that has both a revision and an item, whose value is the encoded
//! [`proto::DeletedKeys`]. Logs and snapshots store these forms, and event logs store their hashes, so they are also the
//! forms in memory.

use crate::item::Item;
use crate::owners::Owners;
use crate::proto::{self, OpenOwned};
use crate::recent::{BYTES_MAX, CHANGES_MAX};
use crate::spaces::Catalog;
use crate::state::{Command, Map, Response, WriteOptions};
use bytes::Bytes;
use prost::Message;
use quorate::Index;
use quorate_claims::{ClaimId, Extension as Claiming, ExtensionPart, LeaseId, Numbering};

/// A command of the log that is stored as a [`proto::LoggedExtension`].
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

impl Extension {
    /// The command for the log, fenced by the lock of `options`.
    pub(crate) fn into_command(self, options: WriteOptions) -> Command {
        let kind = self.into_logged();
        wrap(
            options,
            proto::LoggedExtension { kind }.encode_to_vec().into(),
        )
    }

    fn decode(bytes: Bytes) -> Option<Self> {
        let logged = proto::LoggedExtension::decode(bytes).ok()?;
        logged.kind.map(Extension::from)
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
            Extension::Claim(_) => return None,
            Extension::OpenOwned(open) => Kind::OpenOwned(open),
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
            Kind::OpenOwned(open) => Extension::OpenOwned(open),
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

impl Command {
    /// The extension, if this is one as the inner command of a [`Command::On`].
    pub(crate) fn extension(&self) -> Option<Extension> {
        match self {
            Command::Claim(quorate_claims::Command::Proclaim { id, value })
                if *id == ClaimId::default() =>
            {
                Extension::decode(value.clone())
            }
            _ => None,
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

    /// Whether a restore of release 0.9 or earlier has raised the revisions, which it did by billions and not to the clock.
    #[doc(hidden)]
    pub fn has_early_restore(&self, index: Index) -> bool {
        /// The microseconds from 1970 to 1973, which any correct clock exceeds.
        const CLOCK_US_MIN: u64 = 100_000_000_000_000;
        (1..CLOCK_US_MIN).contains(&(self.revision_at(index) - index.0))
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
        owners: map.extended.owners.save(),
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
    state.encode_to_vec()
}

/// Adds the state of [`save`] to a map that has its claims already.
pub(crate) fn load(map: &mut Map, bytes: Bytes) -> Option<()> {
    let state = proto::ExtensionState::decode(bytes).ok()?;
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
        owners: Owners::load(state.owners),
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
