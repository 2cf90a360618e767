//! The gRPC service `Extensions`: deleting a prefix, raising revisions and tokens, and barriers.

use super::{KvService, invalid, mismatch, written};
use crate::extension::{Extension, ResponseView};
use crate::proto::arrive_request::Kind as Arrival;
use crate::proto::extensions_server::{Extensions, ExtensionsServer};
use crate::proto::logged_extension::Kind as Logged;
use crate::state::{Response as Answer, WriteOptions};
use crate::wire::{self, Invalid};
use crate::{MESSAGE_BYTES_MAX, proto};
use quorate_claims::{NAME_BYTES_MAX, NUMBER_MAX, RESTORE_GAP, first_token};
use std::time::SystemTime;
use tonic::{Request, Response, Status};

pub(super) fn clock_us() -> u64 {
    let elapsed = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    u64::try_from(elapsed.as_micros()).unwrap_or(u64::MAX)
}

impl KvService {
    /// The gRPC service `Extensions`, which belongs on the same server as [`KvService::into_server`].
    pub fn into_extensions_server(self) -> ExtensionsServer<Self> {
        ExtensionsServer::new(self).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    pub(super) async fn write_extension(
        &self,
        (session, sequence): (u64, u64),
        extension: Extension,
        options: WriteOptions,
    ) -> Result<Answer, Status> {
        let command = extension.into_command(options);
        self.submit(session, sequence, command).await
    }
}

#[tonic::async_trait]
impl Extensions for KvService {
    async fn delete_prefix(
        &self,
        request: Request<proto::DeletePrefixRequest>,
    ) -> Result<Response<proto::DeletePrefixResponse>, Status> {
        self.check_cluster(&request)?;
        let request = request.into_inner();
        let delete = Extension::DeletePrefix(wire::key(request.prefix).map_err(invalid)?);
        let guard = request.guard.map(TryInto::try_into).transpose();
        let options = WriteOptions {
            guard: guard.map_err(invalid)?,
            lease: None,
        };
        let session = (request.session, request.sequence);
        let answer = self.write_extension(session, delete, options).await?;
        let ResponseView::Deleted(revision, keys) = answer.view() else {
            return Err(written(answer).err().unwrap_or_else(mismatch));
        };
        let deleted = keys.count;
        Ok(Response::new(proto::DeletePrefixResponse {
            revision,
            deleted,
        }))
    }

    async fn continue_above(
        &self,
        request: Request<proto::ContinueAboveRequest>,
    ) -> Result<Response<proto::ContinueAboveResponse>, Status> {
        self.check_cluster(&request)?;
        let proto::ContinueAboveRequest {
            session,
            sequence,
            revision,
            token,
        } = request.into_inner();
        // In backups of release 0.2, tokens are log indexes, as revisions are.
        let (highest, most) = (token.max(revision), NUMBER_MAX - RESTORE_GAP);
        if highest > most {
            let why = format!("cannot continue above {highest}; at most {most} is allowed");
            return Err(Status::invalid_argument(why));
        }
        // Revisions follow the clock too, or two restores of one file would issue the same ones.
        let first = first_token(clock_us(), Some(highest));
        let raise = Extension::Raise {
            revision: first,
            token: first,
        };
        self.write_extension((session, sequence), raise, WriteOptions::default())
            .await?;
        self.replica.node().transport().note_restore();
        Ok(Response::new(proto::ContinueAboveResponse {}))
    }

    async fn arrive(
        &self,
        request: Request<proto::ArriveRequest>,
    ) -> Result<Response<proto::Claimed>, Status> {
        self.check_cluster(&request)?;
        let proto::ArriveRequest {
            session,
            sequence,
            kind,
        } = request.into_inner();
        let (name_bytes, logged) = match kind {
            Some(Arrival::Attend(party)) => {
                let kind = Some(proto::claiming::Kind::Arrive(party.clone()));
                let plain = proto::Claiming { kind }.try_into().map_err(invalid)?;
                self.check_room(&crate::Command::Claim(plain))?;
                (party.name.len(), Logged::Attend(party))
            }
            Some(Arrival::Confirm(party)) => (party.name.len(), Logged::Confirm(party)),
            None => return Err(invalid(Invalid::Missing("an arrival or a confirmation"))),
        };
        if name_bytes > NAME_BYTES_MAX {
            return Err(invalid(Invalid::NameTooLong(name_bytes)));
        }
        let answer =
            self.write_extension((session, sequence), logged.into(), WriteOptions::default());
        let claimed = written(answer.await?)?.claimed;
        claimed.map(Response::new).ok_or_else(mismatch)
    }
}
