//! The versions of a state machine in memory. Its consensus protocol migrates the state, and decodes the commands.

use super::{VersionStatus, Versioned, Versions};
use crate::replica::{Consensus, Replica, RequestError, SubmitError};
use crate::{Malformed, StateMachine, Wire};
use quorate_driver::Filter;
use quorate_process::task::panic_text;
use quorate_process::task::{self, Boxed};
use quorate_raft::Command;
use quorate_replicated::versions::{self, FIRST};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use tokio::time::timeout;

/// Drops the first message of a later version than this program has, and all messages after it.
pub(in crate::replica) fn filter<S: StateMachine, M: Consensus<S>>(
    versions: Arc<Versions>,
) -> Filter<M> {
    let mut is_admitted = true;
    Box::new(move |_, _, message| {
        let version = M::version_in_message(message);
        if version > FIRST {
            is_admitted = versions.admits(version);
        }
        is_admitted
    })
}

/// Refuses a record of a later version than this program has.
pub(in crate::replica) fn admit_record<S: StateMachine, M: Consensus<S>>(
    record: &M::Record,
) -> Result<(), Malformed> {
    let checked = versions::check_program(S::version(), M::version_in_record(record));
    checked.map_err(|why| Malformed::new(why.to_string()))
}

/// Migrates `state` from the version `from` to `to`, and returns the text of a panic.
fn migrate<S: StateMachine>(state: &mut S, from: u16, to: u16) -> Result<(), String> {
    let migrate = || versions::migrations(from, to).for_each(|next| state.migrate(next));
    let migrated = catch_unwind(AssertUnwindSafe(migrate));
    migrated.map_err(|panic| format!("`migrate` has panicked: {}", panic_text(&*panic)))
}

/// Whether a new group can begin with `state`, which has `version`. Such a group runs all migrations again.
pub(crate) fn survives_new_group<S: StateMachine>(state: &S, version: u16) -> bool {
    version == FIRST || {
        let mut again = state.clone();
        migrate(&mut again, FIRST, version).is_ok() && again == *state
    }
}

impl<S: StateMachine> Replica<S> {
    /// The version of this program and the version in effect, for metrics. This call does not wait.
    pub fn version_status(&self) -> VersionStatus {
        self.0.versions.status()
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Replica<S> {
    /// The [version](StateMachine::version) of the state machine that is in effect. Like a [query](Replica::query), this
    /// reflects every command that was answered before the call.
    ///
    /// # Errors
    ///
    /// See [`RequestError`]. The call may always be repeated.
    pub async fn version(&self) -> Result<u16, RequestError> {
        let engine = &self.0.engine;
        let read = async {
            let reached = engine.reach(self.read_index().await?).await;
            reached.map_err(|_| SubmitError::Stopped)?;
            let version = engine.look(|machine| machine.replicated.version()).await;
            version.map_err(|_| SubmitError::Stopped)
        };
        let read = timeout(self.request_timeout(), read).await;
        let read = read.unwrap_or(Err(SubmitError::NotLeader { leader: None }));
        let version = read.map_err(|error| self.explain(error))?;
        self.0.versions.learn(version);
        Ok(version)
    }

    /// Like [`Replica::version`], but first waits for a change that all members support, as after the first start of a group.
    #[doc(hidden)]
    pub async fn settled_version(&self) -> Result<u16, RequestError> {
        match self.require_version(S::version(), self).await {
            Ok(()) | Err(RequestError::NotInEffect(_)) => self.version().await,
            Err(error) => Err(error),
        }
    }

    /// Fails unless the version `needed` of `replica`, whose commands this one orders, is in effect.
    pub(in crate::replica) async fn require_version(
        &self,
        needed: u16,
        replica: &dyn Versioned,
    ) -> Result<(), RequestError> {
        let versions = &self.0.versions;
        if versions.check_command(needed).is_ok() {
            return Ok(());
        }
        let members = self.0.shared.members();
        versions.await_version(needed, replica, members).await
    }

    /// Takes part in changes of version until the replica stops, and stops it if this program is too old.
    pub(in crate::replica) fn negotiate_versions(&self) {
        let (engine, versions) = (self.0.engine.clone(), self.0.versions.clone());
        self.node().tasks().spawn("version promises", async move {
            tokio::select! {
                () = engine.stopped() => {}
                _ = versions.keep_promises() => engine.shutdown().await,
            }
        });
        if S::version() == FIRST {
            return;
        }
        let replica = self.clone();
        self.node().tasks().spawn("version negotiation", async move {
            let (shared, versions) = (&replica.0.shared, &replica.0.versions);
            tokio::select! {
                () = replica.stopped() => {}
                never = versions.negotiate(&replica, shared.leadership(), shared.members()) => match never {},
            }
        });
    }
}

impl<S: StateMachine<Command: Wire, Query: Wire>> Versioned for Replica<S> {
    fn read_version(&self) -> Boxed<'_, Result<u16, RequestError>> {
        Box::pin(self.version())
    }

    fn try_migration(&self, version: u16) -> Boxed<'_, Option<Result<(), String>>> {
        Box::pin(async move {
            let copied = (self.0.engine).look(|machine| {
                (
                    machine.replicated.state.clone(),
                    machine.replicated.version(),
                )
            });
            let (mut state, from) = copied.await.ok()?;
            let tried = task::spawn_blocking(move || migrate(&mut state, from, version));
            tried.await.ok()
        })
    }

    fn propose_version(&self, version: u16) -> Boxed<'_, ()> {
        let nonce = versions::nonce(version);
        let answer = self.0.relay.request(Command::Open { nonce }, 0);
        Box::pin(async move {
            if let Ok(answer) = answer {
                drop(answer.await);
            }
        })
    }
}
