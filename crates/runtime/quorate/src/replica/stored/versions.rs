//! The [versions](crate::replica::versions) of a store.
//!
//! The entry that changes the version is a command of the replica's own. So the applier passes it to the store exactly once,
//! and the migration shares a transaction with the note that records the version. The log does not decode commands, so a
//! program that is too old cannot alter them.

use super::store::{Apply, Panicked, transact};
use super::{Encoded, Store, StoreError, StoredReplica};
use crate::replica::versions::{VersionStatus, Versioned};
use crate::{Bytes, Index, RequestError};
use quorate_process::task::Boxed;
use quorate_replicated::versions::{check_program, migrations};
use tokio::sync::oneshot;

/// Applies a committed command to a store of the type `S` and of `version`, and returns the response.
pub(super) fn apply_entry<S: Store>(
    apply: Apply<'_>,
    index: Index,
    command: &Encoded,
    version: &mut u16,
) -> Result<Bytes, StoreError> {
    let Some(target) = command.version() else {
        return apply(index, command);
    };
    check_program(S::version(), target)?;
    for next in migrations(*version, target) {
        apply(index, &Encoded::change_to(next))?;
        *version = next;
    }
    Ok(Bytes::new())
}

/// Whether the change from the version `from` to `to` passes any command to the store.
pub(super) fn has_migration<S: Store>(from: u16, to: u16) -> bool {
    migrations(from, to).any(|next| S::migration(next).is_some())
}

/// Migrates `store` from the version `from` to `to`, in a batch that then fails and so has no effect.
pub(super) fn try_migration<S: Store>(
    store: &mut S,
    index: Index,
    from: u16,
    to: u16,
) -> Result<(), StoreError> {
    // `Store::migration` has no access to the store, so its panic only fails the trial.
    if !Panicked::catch(|| has_migration::<S>(from, to))? {
        return Ok(());
    }
    let mut has_migrated = false;
    let undone = transact(store, |apply| {
        let mut version = from;
        apply_entry::<S>(apply, index, &Encoded::change_to(to), &mut version)?;
        has_migrated = true;
        Err("the trial of a migration has succeeded, and is undone".into())
    });
    if has_migrated { Ok(()) } else { undone }
}

impl<S: Store> StoredReplica<S> {
    /// See [`Replica::version_status`](crate::Replica::version_status).
    pub fn version_status(&self) -> VersionStatus {
        self.log().version_status()
    }

    /// The [version](Store::version) that is in effect. Like a [query](StoredReplica::query), this reflects every command
    /// that was answered before the call.
    ///
    /// # Errors
    ///
    /// See [`RequestError`]. The call may always be repeated.
    pub async fn version(&self) -> Result<u16, RequestError> {
        self.catch_up().await?;
        Ok(self.0.copy.progress.version())
    }

    /// Takes part in changes of version. Returns after it has stopped the store, because this program is too old.
    pub(super) async fn negotiate_versions(&self) {
        let (shared, versions) = (&self.log().0.shared, &self.log().0.versions);
        tokio::select! {
            why = versions.keep_promises() => self.0.copy.progress.stop(Some(why.to_string())),
            never = versions.negotiate(self, shared.leadership(), shared.members()) => match never {},
        }
    }
}

impl<S: Store> Versioned for StoredReplica<S> {
    fn read_version(&self) -> Boxed<'_, Result<u16, RequestError>> {
        Box::pin(self.version())
    }

    fn try_migration(&self, version: u16) -> Boxed<'_, Option<Result<(), String>>> {
        Box::pin(async move {
            let progress = &self.0.copy.progress;
            // The rejected command may be this change, and a failure at its commit does not show in a trial.
            if let Some(Index(index)) = progress.inspect(|state| state.rejection.carried_out()) {
                return Some(Err(format!(
                    "it has rejected the command at index {index}, and still runs with the option `reject`"
                )));
            }
            let (sender, tried) = oneshot::channel();
            progress.change(|state| state.trial = Some((version, sender)));
            tried.await.ok()
        })
    }

    fn propose_version(&self, version: u16) -> Boxed<'_, ()> {
        Box::pin(async move {
            let leader = self.as_leader();
            if let Ok(session) = leader.open_session().await {
                // After an error the next round tries again.
                let _ = leader.write(session, 1, Encoded::change_to(version)).await;
            }
        })
    }
}
