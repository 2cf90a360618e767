//! Commands and reads. The protocol answers with an index, and the request then waits until the store has reached it.

use super::{Encoded, Store, StoreError, StoredReplica, image};
use crate::replica::outputs::Answer;
use crate::{Index, NotReady, Outcome, RequestError, SessionId, SubmitError, Wire};
use quorate_raft::Command;
use quorate_stored::Measured;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// The pause before a command is submitted again that a congested member has refused.
const PAUSE: Duration = Duration::from_millis(20);

fn refusal(why: NotReady) -> RequestError {
    match why {
        NotReady::Stopped => RequestError::Stopped,
        why => why.into(),
    }
}

impl<S: Store> StoredReplica<S> {
    /// Applies `command` once, and returns the response of this member's store. Any member may be asked.
    ///
    /// The command is in the logs of a majority when this returns. If the leader changes meanwhile, the next one is asked.
    /// Without a leader the call fails after five [election timeouts](crate::Replica::election_timeout). While stores are
    /// busy it waits for up to [`max_wait`](super::StoreOptions::max_wait) for room in the log, and as long for its turn
    /// in the store.
    ///
    /// # Errors
    ///
    /// See [`RequestError`]: after [`RequestError::Unknown`] the command may or may not take effect, after any other it does
    /// not. To retry it safely, use [`StoredReplica::write`].
    pub async fn apply(&self, command: S::Command) -> Result<S::Response, RequestError> {
        let command = self.encode(&command)?;
        self.check_log().await?;
        let log = self.log();
        // The session stays lent until its answer is read, because its next command replaces that answer.
        let mut lent = log.0.sessions.lend().map_err(|it| log.explain(it))?;
        loop {
            let Some((session, sequence)) = lent.next() else {
                lent.fill(self.open_session().await?);
                continue;
            };
            let mut taken = false;
            match self.commit(session, sequence, &command, &mut taken).await? {
                Outcome::Applied(index) | Outcome::Repeated(index) => {
                    let response = self.kept_response(session, index).await?;
                    return response.ok_or(RequestError::Unknown(None));
                }
                Outcome::Expired if !taken => lent.expired(),
                _ => return Err(log.explain(SubmitError::Unknown)),
            }
        }
    }

    /// Opens a session for [`StoredReplica::write`]. It is valid at all members. The least recently used session expires
    /// when more than [`max_sessions`](crate::Tuning::max_sessions) are open.
    ///
    /// # Errors
    ///
    /// See [`RequestError`]. The call may always be repeated.
    pub async fn open_session(&self) -> Result<SessionId, RequestError> {
        self.check_store().map_err(refusal)?;
        self.check_log().await?;
        let log = self.log();
        let opened = timeout(log.request_timeout(), log.open()).await;
        let opened = opened.unwrap_or(Err(SubmitError::NotLeader { leader: None }));
        opened.map_err(|error| match error {
            // At most an unused session was opened.
            SubmitError::Unknown => log.what_is_missing().into(),
            error => log.explain(error),
        })
    }

    /// Like [`StoredReplica::apply`], for a client that has a session of its own and can therefore retry any error.
    ///
    /// A session has one command at a time, whose `sequence` is greater than those before it. A retry has the same
    /// `sequence`, may be sent to any member, and gets the first response as [`Outcome::Repeated`], also after all members
    /// have restarted. It ends as [`Outcome::Expired`] if the session has expired, and also if the command was applied but
    /// its response is [no longer kept](super::StoreOptions::answer_bytes).
    ///
    /// # Errors
    ///
    /// See [`RequestError`].
    pub async fn write(
        &self,
        session: SessionId,
        sequence: u64,
        command: S::Command,
    ) -> Result<Outcome<S::Response>, RequestError> {
        let command = self.encode(&command)?;
        self.check_log().await?;
        let outcome = self.commit(session, sequence, &command, &mut false).await?;
        let (Outcome::Applied(index) | Outcome::Repeated(index)) = outcome else {
            return Ok(match outcome {
                Outcome::Superseded => Outcome::Superseded,
                _ => Outcome::Expired,
            });
        };
        Ok(match (self.kept_response(session, index).await?, outcome) {
            (Some(response), Outcome::Applied(_)) => Outcome::Applied(response),
            (Some(response), _) => Outcome::Repeated(response),
            // A retry would find no answer either.
            (None, _) => Outcome::Expired,
        })
    }

    fn encode(&self, command: &S::Command) -> Result<Encoded, RequestError> {
        self.check_store().map_err(refusal)?;
        let command = Encoded::new(command);
        let (bytes, most) = (command.size_bytes(), self.log().command_bytes_max());
        match bytes > most {
            true => Err(RequestError::TooLong { bytes, most }),
            false => Ok(command),
        }
    }

    /// Gets a command into the log. `taken` is set if an earlier attempt may have done so too.
    async fn commit(
        &self,
        session: SessionId,
        sequence: u64,
        command: &Encoded,
        taken: &mut bool,
    ) -> Result<Outcome<Index>, RequestError> {
        let (log, began, bytes) = (self.log(), Instant::now(), command.size_bytes());
        let write = Command::Write {
            session,
            sequence,
            command: command.clone(),
        };
        let error = loop {
            let settled = log.0.relay.settle(&write, bytes, taken);
            let error = match timeout(log.request_timeout(), settled).await {
                Ok(Ok(Answer::Written(outcome))) => return Ok(outcome),
                Ok(Ok(_)) => SubmitError::Unknown,
                Ok(Err(error)) => error,
                Err(_) if *taken => break SubmitError::Unknown,
                Err(_) => break SubmitError::NotLeader { leader: None },
            };
            // A refusal as busy is reported as unknown after an attempt that may have succeeded.
            let is_busy = matches!(error, SubmitError::Busy | SubmitError::Unknown);
            if !is_busy || began.elapsed() >= self.0.max_wait || self.0.progress.is_stopping() {
                break error;
            }
            sleep(PAUSE).await;
        };
        Err(match (log.explain(error), self.check_store()) {
            (RequestError::Unknown(_), Err(why)) => RequestError::Unknown(Some(why)),
            (_, Err(why)) => refusal(why),
            (error, Ok(())) => error,
        })
    }

    async fn reach(&self, index: Index) -> Result<(), NotReady> {
        let reached = timeout(self.0.max_wait, self.0.progress.reach(index)).await;
        reached.unwrap_or_else(|_| Err(self.behind(index)))
    }

    /// The response to the committed command of `session` at `index`; `None` if the notes no longer have it.
    async fn kept_response(
        &self,
        session: SessionId,
        index: Index,
    ) -> Result<Option<S::Response>, RequestError> {
        let reached = self.reach(index).await;
        reached.map_err(|why| RequestError::Unknown(Some(why)))?;
        let progress = &self.0.progress;
        let kept = progress.look(|applier| applier.notes()?.response_to(session, index).cloned());
        if kept.is_none() && progress.is_stopping() {
            return Err(RequestError::Unknown(Some(progress.why_stopped())));
        }
        Ok(kept.and_then(|bytes| {
            let decoded = S::Response::decode(bytes);
            let warn =
                |error: &_| tracing::warn!(%index, %error, "cannot decode a stored response");
            decoded.inspect_err(warn).ok()
        }))
    }

    /// Calls `read` with a reader of this member's store, which reflects every command that was answered before this call,
    /// on whichever member. Any member may be asked. `read` runs on a blocking thread; its panic is that of the caller.
    ///
    /// # Errors
    ///
    /// See [`RequestError`]. `read` was not called, and the call may always be repeated.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&S::Reader) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        self.check_store().map_err(refusal)?;
        self.check_log().await?;
        let last = self.log().query(()).await?;
        self.reach(last).await.map_err(refusal)?;
        self.read_local(read).await
    }

    /// Like [`StoredReplica::read`], without asking the leader. It works without a majority, but may miss any number of
    /// recent commands.
    ///
    /// # Errors
    ///
    /// If the store has stopped or waits for an image, or if [`max_reads`](super::StoreOptions::max_reads) others run for
    /// too long.
    pub async fn read_local<T: Send + 'static>(
        &self,
        read: impl FnOnce(&S::Reader) -> T + Send + 'static,
    ) -> Result<T, RequestError> {
        self.check_readable().map_err(refusal)?;
        let turn = timeout(self.0.max_wait, self.0.readers.turn()).await;
        let turn = turn.map_err(|_| RequestError::Busy)?;
        let turn = turn.ok_or_else(|| refusal(self.0.progress.why_stopped()))?;
        turn.run(read)
            .await
            .map_err(|it| match it.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => RequestError::Stopped,
            })
    }

    /// Waits until this member's store has applied a command beyond `after`, and returns its index then. Use it to follow
    /// the changes of the state with [`StoredReplica::read_local`].
    ///
    /// # Errors
    ///
    /// If the replica has stopped.
    pub async fn changed(&self, after: Index) -> Result<Index, RequestError> {
        let progress = &self.0.progress;
        progress.reach(after.next()).await.map_err(refusal)?;
        Ok(progress.applied().unwrap_or(after))
    }

    /// [Exports](Store::export) the store into the new directory `dir`, and syncs the files. They reflect every command that
    /// was answered before this call. See [`from_backup`](super::StoreOptions::from_backup) for the way back.
    ///
    /// # Errors
    ///
    /// If `dir` exists, cannot be written or is the target of another backup, or the store cannot be
    /// [read](StoredReplica::read). `dir` does not exist after a failure or a crash, because the files are written to `dir`
    /// with the suffix `.partial` first.
    pub async fn backup(&self, dir: impl Into<PathBuf>) -> Result<(), StoreError> {
        let dir: PathBuf = dir.into().components().collect();
        let export =
            move |reader: &S::Reader| image::back_up(&dir, |files| S::export(reader, files));
        self.read(export).await?
    }
}
