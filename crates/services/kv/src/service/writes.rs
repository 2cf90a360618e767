//! A client's write, from its request to its response.

use super::{KvService, invalid, unless_refused, written};
use crate::owners::Identify;
use crate::proto::{WriteRequest, WriteResponse};
use crate::state::{Command, Response as Answer};
use crate::wire::{Invalid, detach};
use futures_util::future::Either;
use quorate::RequestError;
use quorate::replica::{Outcome, SessionId};
use std::sync::Arc;
use tonic::Status;

/// A write that has passed the checks of this member.
pub(super) struct Checked {
    session: u64,
    sequence: u64,
    command: Command,
}

impl KvService {
    pub(super) fn check_write(&self, request: WriteRequest) -> Result<Checked, Status> {
        let command = request.command.ok_or(Invalid::Missing("a command"));
        let command = command.and_then(Command::try_from).map_err(invalid)?;
        self.check_room(&command)?;
        Ok(Checked {
            session: request.session,
            sequence: request.sequence,
            command: detach(command),
        })
    }

    pub(super) async fn write_for(
        &self,
        client: Option<&Identify>,
        request: WriteRequest,
    ) -> Result<WriteResponse, Status> {
        self.write_checked(client, self.check_write(request)?).await
    }

    async fn write_checked(
        &self,
        client: Option<&Identify>,
        mut write: Checked,
    ) -> Result<WriteResponse, Status> {
        if matches!(write.command, Command::Claim(_)) {
            let raised = Box::pin(self.leases.raise_tokens(&self.replica)).await;
            raised.map_err(|error| match error {
                RequestError::NotLeader { .. } => self.refusal(error),
                // The write itself has not been submitted, so the client may try again.
                _ => quorate_client::elsewhere(error.to_string(), ""),
            })?;
        }
        if let Command::Claim(quorate_claims::Command::Open { ttl_ms }) = write.command {
            write.command = Self::open_lease(client, ttl_ms);
        }
        written(
            self.submit(write.session, write.sequence, write.command)
                .await?,
        )
    }

    /// Like [`KvService::write_for`], with a future of a few words for the many that wait on one stream. A write that has
    /// only its commit to wait for is submitted before this returns.
    pub(super) fn begin_write(
        self: Arc<Self>,
        client: Option<&Identify>,
        write: Checked,
    ) -> Result<impl Future<Output = Result<WriteResponse, Status>> + use<>, Status> {
        let demands = self
            .spaces
            .as_ref()
            .and_then(|it| it.demands(&write.command));
        if demands.is_some() || matches!(write.command, Command::Claim(_)) {
            let client = client.cloned();
            let written = async move { self.write_checked(client.as_ref(), write).await };
            return Ok(Either::Left(Box::pin(written)));
        }
        self.check_agrees()?;
        let session = write.session;
        let sequence = write.sequence;
        let outcome =
            self.replica
                .as_leader()
                .begin_write(SessionId(session), sequence, write.command);
        let outcome = outcome.map_err(|error| self.refusal(error))?;
        Ok(Either::Right(async move {
            written(unless_refused(self.answer_of(
                session,
                sequence,
                outcome.await,
            )?)?)
        }))
    }

    /// Applies a command once in a client's session, with the quorum and the timeout of its key spaces.
    pub(super) async fn submit(
        &self,
        session: u64,
        sequence: u64,
        command: Command,
    ) -> Result<Answer, Status> {
        // The answer to a write comes from this member's copy too.
        self.check_agrees()?;
        let demands = self.spaces.as_ref().and_then(|it| it.demands(&command));
        let applied = self.apply(session, sequence, command);
        unless_refused(match demands {
            Some(demands) => Box::pin(demands.meet(applied)).await?,
            None => applied.await?,
        })
    }

    pub(super) async fn apply(
        &self,
        session: u64,
        sequence: u64,
        command: Command,
    ) -> Result<Answer, Status> {
        let outcome = self
            .replica
            .as_leader()
            .begin_write(SessionId(session), sequence, command);
        let outcome = outcome.map_err(|error| self.refusal(error))?.await;
        self.answer_of(session, sequence, outcome)
    }

    fn answer_of(
        &self,
        session: u64,
        sequence: u64,
        outcome: Result<Outcome<Answer>, RequestError>,
    ) -> Result<Answer, Status> {
        match outcome.map_err(|error| self.refusal(error))? {
            Outcome::Applied(answer) | Outcome::Repeated(answer) => Ok(answer),
            Outcome::Expired => Err(Status::not_found(format!(
                "session {session} does not exist or has expired"
            ))),
            Outcome::Superseded => Err(Status::failed_precondition(format!(
                "session {session} has gone on to a later sequence than {sequence}"
            ))),
        }
    }
}
