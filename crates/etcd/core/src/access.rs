//! The rights of clients.
//!
//! A command is checked when it is applied, and a read on the state that it reads. So a right ends at one index of the log,
//! also for requests that are under way, and whichever member they were sent to.

use crate::accounts::ROOT;
use crate::log::caller::Proof;
use crate::log::command::Kind;
use crate::log::{Accounts, Caller, Refusal, User};
use crate::pb::request_op::Request;
use crate::pb::{Permission, TxnRequest, permission};
use crate::{Error, KeyRange, Result, View, txn};
use bytes::Bytes;

type Verdict = std::result::Result<(), Refusal>;

/// The rights of one caller. Everything is allowed while authentication is off.
#[derive(Clone, Copy)]
pub struct Access<'a> {
    pub accounts: &'a Accounts,
    pub caller: &'a Caller,
}

impl Accounts {
    pub fn access<'a>(&'a self, caller: &'a Caller) -> Access<'a> {
        Access {
            accounts: self,
            caller,
        }
    }
}

impl<'a> Access<'a> {
    fn user(self) -> Option<&'a User> {
        self.accounts.users.get(&self.caller.name)
    }

    /// Checks that the caller has proved a name. A token ends with its user, its password, or authentication itself.
    pub fn identified(self) -> Verdict {
        let (Access { accounts, caller }, user) = (self, self.user());
        let is_current = |it: &User| caller.revision >= it.password_at.max(accounts.enabled_at);
        match caller.proof() {
            _ if !accounts.is_enabled => Ok(()),
            Proof::Anonymous => Err(Refusal::UserEmpty),
            Proof::Invalid => Err(Refusal::InvalidToken),
            Proof::Token if !user.is_some_and(is_current) => Err(Refusal::InvalidToken),
            // The accounts were restored from a backup, so no later change of them would end this token.
            Proof::Jwt if caller.revision > accounts.revision() => Err(Refusal::OldToken),
            Proof::Jwt if !user.is_none_or(is_current) => Err(Refusal::OldToken),
            Proof::Certificate | Proof::Token | Proof::Jwt => Ok(()),
        }
    }

    /// Checks that the caller has the role `root`.
    pub fn administer(self) -> Verdict {
        self.identified()?;
        match self.user() {
            _ if !self.accounts.is_enabled => Ok(()),
            _ if self.caller.name.is_empty() => Err(Refusal::UserEmpty),
            None => Err(Refusal::UserNotFound),
            Some(user) if user.has_role(ROOT) => Ok(()),
            Some(_) => Err(Refusal::PermissionDenied),
        }
    }

    /// Users may see their own record.
    pub fn see_user(self, name: &str) -> Verdict {
        match self.caller.name == name && !name.is_empty() {
            true => self.identified(),
            false => self.administer(),
        }
    }

    /// Users may see their own roles.
    pub fn see_role(self, role: &str) -> Verdict {
        match self.user().is_some_and(|user| user.has_role(role)) {
            true => self.identified(),
            false => self.administer(),
        }
    }

    pub fn read(self, range: &KeyRange) -> Verdict {
        self.use_keys(range, permission::Kind::Read)
    }

    fn write(self, range: &KeyRange) -> Verdict {
        self.use_keys(range, permission::Kind::Write)
    }

    fn use_keys(self, range: &KeyRange, kind: permission::Kind) -> Verdict {
        if !self.accounts.is_enabled {
            return Ok(());
        }
        self.identified()?;
        // As in etcd, a JWT must be renewed after any change of the accounts.
        if self.caller.proof() == Proof::Jwt && self.caller.revision < self.accounts.revision() {
            return Err(Refusal::OldToken);
        }
        self.permitted(range, kind)
    }

    /// Checks a running watcher, which the accounts have allowed at the revision `allowed_at`. It outlives its token.
    pub(crate) fn keep_reading(self, range: &KeyRange, allowed_at: u64) -> Verdict {
        match self.user() {
            _ if !self.accounts.is_enabled => Ok(()),
            // The watcher was created without a check, or for an earlier user of this name.
            _ if allowed_at < self.accounts.enabled_at => self.read(range),
            Some(user) if allowed_at < user.added_at => Err(Refusal::PermissionDenied),
            _ if self.caller.name.is_empty() => self.read(range),
            _ => self.permitted(range, permission::Kind::Read),
        }
    }

    /// Checks that the permissions of all the user's roles together cover `range`.
    fn permitted(self, range: &KeyRange, kind: permission::Kind) -> Verdict {
        let user = self.user().ok_or(Refusal::PermissionDenied)?;
        match user.has_role(ROOT) || range.is_covered_by(self.granted(kind)) {
            true => Ok(()),
            false => Err(Refusal::PermissionDenied),
        }
    }

    /// The ranges in which the user's roles allow this `kind` of access.
    fn granted(self, kind: permission::Kind) -> impl Iterator<Item = KeyRange> + Clone {
        let roles = self.user().map_or(&[][..], |user| &user.roles[..]).iter();
        let roles = roles.filter_map(move |it| self.accounts.roles.get(it));
        let allows = move |it: &&Permission| {
            [kind as i32, permission::Kind::Readwrite as i32].contains(&it.perm_type)
        };
        let granted = roles.flat_map(|role| &role.permissions).filter(allows);
        granted.map(|it| KeyRange::new(&it.key, &it.range_end))
    }

    /// Both branches need their permissions, whichever of them will run.
    pub fn txn(self, view: &View<'_>, txn: &TxnRequest) -> Result<()> {
        if !self.accounts.is_enabled {
            return Ok(());
        }
        self.identified()?;
        for compare in &txn.compare {
            self.read(&KeyRange::new(&compare.key, &compare.range_end))?;
        }
        for operation in txn::both_branches(txn) {
            let (range, returns_values) = match operation {
                Request::Range(it) => (KeyRange::new(&it.key, &it.range_end), true),
                Request::Put(it) => (KeyRange::One(it.key.clone()), it.prev_kv),
                Request::Delete(it) => (KeyRange::new(&it.key, &it.range_end), it.prev_kv),
                Request::Txn(nested) => {
                    self.txn(view, nested)?;
                    continue;
                }
            };
            if !matches!(operation, Request::Range(_)) {
                self.write(&range)?;
            }
            if returns_values {
                self.read(&range)?;
            }
            if let Request::Put(put) = operation
                && put.lease != 0
            {
                self.control_lease(view, put.lease)?;
            }
        }
        Ok(())
    }

    /// Renewing, revoking or sharing a lease needs the right to write all its keys.
    pub(crate) fn control_lease(self, view: &View<'_>, lease: i64) -> Result<()> {
        self.use_lease(view, lease, permission::Kind::Write)
    }

    /// Listing a lease or its keys needs the right to read all its keys.
    pub fn see_lease(self, view: &View<'_>, lease: i64) -> Result<()> {
        self.use_lease(view, lease, permission::Kind::Read)
    }

    /// Reads at most one key of the lease for each permission, because the other keys in its range have the same verdict.
    fn use_lease(self, view: &View<'_>, lease: i64, kind: permission::Kind) -> Result<()> {
        self.identified()?;
        let mut unchecked = self.administer().is_err().then(Bytes::new);
        while let Some(first) = unchecked
            && let Some(key) = view.next_key_of(lease, &first)?
        {
            let only = KeyRange::One(key.clone());
            self.use_keys(&only, kind)?;
            let permission = self.granted(kind).find(|it| it.contains(&key));
            unchecked = permission.unwrap_or(only).end();
        }
        Ok(())
    }

    pub(crate) fn command(self, view: &View<'_>, command: &Kind) -> Result<()> {
        match command {
            Kind::Txn(txn) => self.txn(view, txn),
            Kind::Grant(_) => Ok(self.identified()?),
            Kind::Revoke(lease) => self.control_lease(view, *lease),
            // The writer checks each renewal.
            Kind::Renew(_) => Ok(()),
            _ => Ok(self.administer()?),
        }
    }
}

/// The text with which etcd refuses a watcher. If the watcher is new, Go's client recognises it and renews its token.
pub(crate) fn cancel_reason(refusal: Refusal) -> String {
    let code = match refusal {
        Refusal::InvalidToken => "Unauthenticated",
        Refusal::OldToken | Refusal::UserEmpty => "InvalidArgument",
        _ => "PermissionDenied",
    };
    format!(
        "rpc error: code = {code} desc = {}",
        Error::Refused(refusal)
    )
}

/// Whether a watcher was canceled with this reason only because its client has no valid proof of its name.
pub fn asks_for_login(reason: &str) -> bool {
    [Refusal::UserEmpty, Refusal::InvalidToken, Refusal::OldToken]
        .into_iter()
        .any(|refusal| reason == cancel_reason(refusal))
}
