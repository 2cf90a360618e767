//! The service `Auth`: logins, and the management of users and roles.

use super::Answer;
use crate::auth::passwords;
use crate::errors::{Reply, etcd_error, status_of};
use crate::server::Server;
use crate::services::auth_server::Auth;
use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use quorate_etcd_core::log::accounts_change::Kind as Change;
use quorate_etcd_core::log::command::Kind;
use quorate_etcd_core::log::{Accounts, AccountsChange, Caller, Refusal, User};
use quorate_etcd_core::{access::Access, pb};
use std::sync::Arc;
use tonic::{Code, Request, Response, Status};

fn command(change: Change) -> Kind {
    Kind::Accounts(AccountsChange { kind: Some(change) })
}

/// Describes a change for the log, without its secrets.
fn describe(change: &Change) -> String {
    match change {
        Change::Enable(true) => "enabled authentication".to_owned(),
        Change::Enable(false) => "disabled authentication".to_owned(),
        Change::SetSecret(_) => "set the secret of tokens".to_owned(),
        Change::AddUser(user) => format!("added the user {:?}", user.name),
        Change::DeleteUser(name) => format!("deleted the user {name:?}"),
        Change::ChangePassword(user) => format!("changed the password of {:?}", user.name),
        Change::GrantRole(it) => format!("granted the role {:?} to {:?}", it.role, it.user),
        Change::RevokeRole(it) => format!("revoked the role {:?} from {:?}", it.role, it.name),
        Change::AddRole(name) => format!("added the role {name:?}"),
        Change::DeleteRole(name) => format!("deleted the role {name:?}"),
        Change::GrantPermission(it) => {
            let granted = it.perm.clone().unwrap_or_default();
            let (kind, role) = (granted.perm_type().as_str_name(), &it.name);
            format!(
                "granted {kind} on {:?}..{:?} to the role {role:?}",
                granted.key, granted.range_end
            )
        }
        Change::RevokePermission(it) => {
            format!(
                "revoked {:?}..{:?} from the role {:?}",
                it.key, it.range_end, it.role
            )
        }
    }
}

impl Server {
    async fn change_for(&self, caller: &Caller, change: Change) -> Answer<pb::Done> {
        self.check_length(change.encoded_len())?;
        let description = describe(&change);
        let outcome = self.apply_for(caller, command(change)).await?;
        tracing::info!(caller = ?caller.name, "{description}");
        let header = self.header(outcome.revision);
        Ok(Response::new(pb::Done { header }))
    }

    async fn change<T>(
        &self,
        request: Request<T>,
        change: impl FnOnce(T) -> Change,
    ) -> Answer<pb::Done> {
        let (caller, message) = self.admit(request).await?;
        self.change_for(&caller, change(message)).await
    }

    async fn latest_accounts(&self) -> Reply<Arc<Accounts>> {
        self.catch_up().await?;
        Ok(self.state().accounts)
    }

    /// Returns the accounts and the request, if the caller has the right to see them.
    async fn inspect<T>(
        &self,
        request: Request<T>,
        right: impl FnOnce(Access<'_>, &T) -> Result<(), Refusal>,
    ) -> Reply<(Arc<Accounts>, T)> {
        let (caller, message) = self.admit(request).await?;
        let accounts = self.latest_accounts().await?;
        right(accounts.access(&caller), &message).map_err(status_of)?;
        Ok((accounts, message))
    }
}

#[tonic::async_trait]
impl Auth for Server {
    async fn auth_enable(&self, request: Request<pb::Empty>) -> Answer<pb::Done> {
        self.change(request, |_| Change::Enable(true)).await
    }

    async fn auth_disable(&self, request: Request<pb::Empty>) -> Answer<pb::Done> {
        self.change(request, |_| Change::Enable(false)).await
    }

    async fn auth_status(&self, request: Request<pb::Empty>) -> Answer<pb::AuthStatusResponse> {
        let is_allowed = |access: Access<'_>, _: &_| {
            access.identified().or_else(|refusal| match refusal {
                Refusal::InvalidToken => Err(refusal),
                _ => Ok(()),
            })
        };
        let (accounts, _) = self.inspect(request, is_allowed).await?;
        Ok(Response::new(pb::AuthStatusResponse {
            header: self.latest_header(),
            enabled: accounts.is_enabled,
            auth_revision: accounts.revision(),
        }))
    }

    /// A password that changes during the check needs no care: the token has the earlier revision, and is invalid.
    async fn authenticate(
        &self,
        request: Request<pb::AuthenticateRequest>,
    ) -> Answer<pb::AuthenticateResponse> {
        let pb::AuthenticateRequest { name, password } = request.into_inner();
        let mut accounts = self.latest_accounts().await?;
        if !accounts.is_enabled {
            // Clients that have a password continue without a token after this error.
            return Err(etcd_error(
                Code::FailedPrecondition,
                "authentication is not enabled",
            ));
        }
        let failed = || {
            tracing::warn!(user = ?name.chars().take(100).collect::<String>(), "a login has failed");
            etcd_error(
                Code::InvalidArgument,
                "authentication failed, invalid user ID or password",
            )
        };
        let user = accounts.user(&name).map_err(|_| failed())?;
        if user.has_no_password() {
            return Err(Status::unknown(
                "auth: authentication failed, password was given for no password user",
            ));
        }
        if !passwords::verify(password, user.password.clone()).await? {
            return Err(failed());
        }
        let revision = accounts.revision();
        if self.config.tokens.lacks_secret(&accounts) {
            let secret = Bytes::copy_from_slice(&rand::random::<[u8; 32]>());
            self.apply(command(Change::SetSecret(secret))).await?;
            accounts = self.state().accounts;
        }
        Ok(Response::new(pb::AuthenticateResponse {
            header: self.latest_header(),
            token: self.config.tokens.issue(&name, revision, &accounts)?,
        }))
    }

    async fn user_add(&self, request: Request<pb::UserAddRequest>) -> Answer<pb::Done> {
        let (caller, add) = self.admit_administrator(request).await?;
        let mut user = User {
            name: add.name,
            options: Some(add.options.unwrap_or_default()),
            ..User::default()
        };
        if !user.has_no_password() {
            user.password = passwords::hash(add.password, self.config.bcrypt_cost).await?;
        }
        self.change_for(&caller, Change::AddUser(user)).await
    }

    async fn user_change_password(
        &self,
        request: Request<pb::ChangePasswordRequest>,
    ) -> Answer<pb::Done> {
        let (caller, change) = self.admit_administrator(request).await?;
        let malformed = |_| Status::invalid_argument("the hashed password is not in Base64");
        let user = User {
            name: change.name,
            password: match change.password.is_empty() {
                true => BASE64
                    .decode(change.hashed_password)
                    .map_err(malformed)?
                    .into(),
                false => passwords::hash(change.password, self.config.bcrypt_cost).await?,
            },
            ..User::default()
        };
        self.change_for(&caller, Change::ChangePassword(user)).await
    }

    async fn user_get(&self, request: Request<pb::Name>) -> Answer<pb::RolesResponse> {
        let (accounts, user) = self
            .inspect(request, |access, it| access.see_user(&it.name))
            .await?;
        Ok(Response::new(pb::RolesResponse {
            header: self.latest_header(),
            roles: accounts.user(&user.name).map_err(status_of)?.roles.clone(),
        }))
    }

    async fn user_list(&self, request: Request<pb::Empty>) -> Answer<pb::UsersResponse> {
        let (accounts, _) = self
            .inspect(request, |access, _| access.administer())
            .await?;
        Ok(Response::new(pb::UsersResponse {
            header: self.latest_header(),
            users: accounts.users.keys().cloned().collect(),
        }))
    }

    async fn user_delete(&self, request: Request<pb::Name>) -> Answer<pb::Done> {
        self.change(request, |user| Change::DeleteUser(user.name))
            .await
    }

    async fn user_grant_role(&self, request: Request<pb::GrantRoleRequest>) -> Answer<pb::Done> {
        self.change(request, Change::GrantRole).await
    }

    async fn user_revoke_role(&self, request: Request<pb::RevokeRoleRequest>) -> Answer<pb::Done> {
        self.change(request, Change::RevokeRole).await
    }

    async fn role_add(&self, request: Request<pb::Name>) -> Answer<pb::Done> {
        self.change(request, |role| Change::AddRole(role.name))
            .await
    }

    async fn role_get(&self, request: Request<pb::RoleName>) -> Answer<pb::PermissionsResponse> {
        let (accounts, asked) = self
            .inspect(request, |access, it| access.see_role(&it.role))
            .await?;
        Ok(Response::new(pb::PermissionsResponse {
            header: self.latest_header(),
            perm: accounts.permissions(&asked.role).map_err(status_of)?,
        }))
    }

    async fn role_list(&self, request: Request<pb::Empty>) -> Answer<pb::RolesResponse> {
        let (accounts, _) = self
            .inspect(request, |access, _| access.administer())
            .await?;
        Ok(Response::new(pb::RolesResponse {
            header: self.latest_header(),
            roles: accounts.roles.keys().cloned().collect(),
        }))
    }

    async fn role_delete(&self, request: Request<pb::RoleName>) -> Answer<pb::Done> {
        self.change(request, |it| Change::DeleteRole(it.role)).await
    }

    async fn role_grant_permission(
        &self,
        request: Request<pb::GrantPermissionRequest>,
    ) -> Answer<pb::Done> {
        self.change(request, Change::GrantPermission).await
    }

    async fn role_revoke_permission(
        &self,
        request: Request<pb::RevokePermissionRequest>,
    ) -> Answer<pb::Done> {
        self.change(request, Change::RevokePermission).await
    }
}
