//! Changes of the users and roles, with etcd's refusals in etcd's order.

use crate::log::accounts_change::Kind;
use crate::log::{Accounts, AccountsChange, Refusal, Role, User};
use crate::pb::{GrantPermissionRequest, Permission};
use crate::{Error, KeyRange, Result};
use bytes::Bytes;
use prost::Message;

/// The user that must exist while authentication is on, and the role that may do everything.
pub(crate) const ROOT: &str = "root";

/// The accounts are one record, which each change rewrites.
const BYTES_MAX: usize = 8 << 20;

/// Names are keys in snapshots, which etcd limits to this length.
const NAME_BYTES_MAX: usize = 32 << 10;

fn require(holds: bool, otherwise: Refusal) -> Result<()> {
    holds.then_some(()).ok_or(Error::Refused(otherwise))
}

impl User {
    pub fn has_role(&self, role: &str) -> bool {
        self.roles.iter().any(|it| it == role)
    }

    /// Whether the user can only log in with a certificate.
    pub fn has_no_password(&self) -> bool {
        self.options.is_some_and(|options| options.no_password)
    }
}

impl Accounts {
    /// etcd's `authRevision`.
    pub fn revision(&self) -> u64 {
        self.changes + 1
    }

    pub fn user(&self, name: &str) -> Result<&User> {
        Ok(self.users.get(name).ok_or(Refusal::UserNotFound)?)
    }

    /// The permissions that clients are shown for a role.
    pub fn permissions(&self, role: &str) -> Result<Vec<Permission>> {
        let stored = self.roles.get(role).ok_or(Refusal::RoleNotFound)?;
        let everything = Permission {
            perm_type: crate::pb::permission::Kind::Readwrite.into(),
            key: Bytes::new(),
            range_end: Bytes::from_static(&[0]),
        };
        Ok(match role {
            ROOT => vec![everything],
            _ => stored.permissions.clone(),
        })
    }

    /// The accounts after `change`.
    pub(crate) fn changed(&self, change: &AccountsChange) -> Result<Accounts> {
        let unknown =
            Error::Unsupported("unknown change of the accounts; a newer version may have sent it");
        let mut next = self.clone();
        next.changes += u64::from(next.change(change.kind.as_ref().ok_or(unknown)?)?);
        let bytes = next.encoded_len();
        let may_grow = matches!(change.kind, Some(Kind::Enable(_) | Kind::SetSecret(_)));
        // The counters grow too, so a full record must not refuse a deletion.
        let fits = may_grow || bytes <= BYTES_MAX.max(self.encoded_len());
        require(fits, Refusal::AccountsFull).map(|()| next)
    }

    /// Returns whether the change counts towards the revision.
    fn change(&mut self, change: &Kind) -> Result<bool> {
        let (next_revision, is_enabled) = (self.revision() + 1, self.is_enabled);
        let keep_root =
            |is_root: bool| require(!(is_enabled && is_root), Refusal::InvalidManagement);
        match change {
            Kind::Enable(is_wanted) if *is_wanted == is_enabled => return Ok(false),
            Kind::Enable(true) => {
                let root = self.users.get(ROOT).ok_or(Refusal::NoRootUser)?;
                require(root.has_role(ROOT), Refusal::NoRootRole)?;
                (self.is_enabled, self.enabled_at) = (true, self.revision());
                return Ok(false);
            }
            Kind::Enable(false) => (self.is_enabled, self.secret) = (false, Bytes::new()),
            Kind::SetSecret(secret) => {
                if is_enabled && self.secret.is_empty() {
                    self.secret = secret.clone();
                }
                return Ok(false);
            }
            Kind::AddUser(user) => {
                require(!user.name.is_empty(), Refusal::UserEmpty)?;
                require(
                    user.name.len() <= NAME_BYTES_MAX,
                    Refusal::InvalidManagement,
                )?;
                require(!self.users.contains_key(&user.name), Refusal::UserExists)?;
                let user = User {
                    roles: Vec::new(),
                    added_at: next_revision,
                    password_at: next_revision,
                    ..user.clone()
                };
                self.users.insert(user.name.clone(), user);
            }
            Kind::DeleteUser(name) => {
                keep_root(name == ROOT)?;
                self.users.remove(name).ok_or(Refusal::UserNotFound)?;
            }
            Kind::ChangePassword(new) => {
                let user = self.user_mut(&new.name)?;
                if !user.has_no_password() {
                    user.password = new.password.clone();
                }
                user.password_at = next_revision;
            }
            Kind::GrantRole(grant) => {
                let exists = grant.role == ROOT || self.roles.contains_key(&grant.role);
                let roles = &mut self.user_mut(&grant.user)?.roles;
                require(exists, Refusal::RoleNotFound)?;
                match roles.binary_search(&grant.role) {
                    Ok(_) => return Ok(false),
                    Err(place) => roles.insert(place, grant.role.clone()),
                }
            }
            Kind::RevokeRole(revoke) => {
                keep_root(revoke.name == ROOT && revoke.role == ROOT)?;
                let user = self.user_mut(&revoke.name)?;
                require(user.has_role(&revoke.role), Refusal::RoleNotGranted)?;
                user.roles.retain(|role| *role != revoke.role);
            }
            Kind::AddRole(name) => {
                require(!name.is_empty(), Refusal::RoleEmpty)?;
                require(name.len() <= NAME_BYTES_MAX, Refusal::InvalidManagement)?;
                require(!self.roles.contains_key(name), Refusal::RoleExists)?;
                let role = Role {
                    name: name.clone(),
                    permissions: Vec::new(),
                };
                self.roles.insert(name.clone(), role);
            }
            Kind::DeleteRole(name) => {
                keep_root(name == ROOT)?;
                self.roles.remove(name).ok_or(Refusal::RoleNotFound)?;
                for user in self.users.values_mut() {
                    user.roles.retain(|role| role != name);
                }
            }
            Kind::GrantPermission(grant) => self.grant(grant)?,
            Kind::RevokePermission(revoke) => {
                let is_meant =
                    |it: &Permission| it.key == revoke.key && it.range_end == revoke.range_end;
                let permissions = self.permissions_mut(&revoke.role)?;
                require(
                    permissions.iter().any(is_meant),
                    Refusal::PermissionNotGranted,
                )?;
                permissions.retain(|it| !is_meant(it));
            }
        }
        Ok(true)
    }

    /// Replaces the permission for the same range. etcd keeps both if another range begins with the same key, so that a
    /// reduction to `READ` can have no effect there.
    fn grant(&mut self, grant: &GrantPermissionRequest) -> Result<()> {
        let new = grant.perm.clone().ok_or(Refusal::PermissionNotGiven)?;
        let is_valid = !new.key.is_empty() && !KeyRange::new(&new.key, &new.range_end).is_empty();
        require(is_valid, Refusal::InvalidManagement)?;
        let permissions = self.permissions_mut(&grant.name)?;
        let is_same = |it: &Permission| it.key == new.key && it.range_end == new.range_end;
        let place = (permissions.iter().position(is_same))
            .unwrap_or_else(|| permissions.partition_point(|it| it.key <= new.key));
        permissions.retain(|it| !is_same(it));
        permissions.insert(place, new);
        Ok(())
    }

    fn user_mut(&mut self, name: &str) -> Result<&mut User> {
        Ok(self.users.get_mut(name).ok_or(Refusal::UserNotFound)?)
    }

    fn permissions_mut(&mut self, role: &str) -> Result<&mut Vec<Permission>> {
        let role = self.roles.get_mut(role).ok_or(Refusal::RoleNotFound)?;
        Ok(&mut role.permissions)
    }
}
