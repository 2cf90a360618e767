//! The gRPC service over [`Registers`].

use crate::proto::registers_server::{Registers as Service, RegistersServer};
use crate::{Held, Key, MESSAGE_BYTES_MAX, RESPONSE_BYTES_MAX, RegisterError, Registers, proto};
use quorate_client::elsewhere;
use quorate_client::reason::NO_ROOM;
use tonic::{Code, Request, Response, Status};

/// One member's service. Cheap to clone.
#[derive(Clone)]
pub struct RegisterService {
    registers: Registers,
}

impl RegisterService {
    /// A service over `registers`.
    pub fn new(registers: Registers) -> Self {
        RegisterService { registers }
    }

    fn check_serves(&self) -> Result<(), Status> {
        quorate_client::check_founded(self.registers.node().check_founded())?;
        let agrees = self.registers.check_agrees();
        agrees.map_err(|why| elsewhere(why.to_string(), ""))
    }

    /// The service with its limits, to be added to a server of one's own.
    pub fn into_server(self) -> RegistersServer<Self> {
        RegistersServer::new(self)
            .max_decoding_message_size(MESSAGE_BYTES_MAX)
            .max_encoding_message_size(RESPONSE_BYTES_MAX)
    }
}

fn refusal(error: RegisterError) -> Status {
    let key_value = error.to_string();
    match error {
        RegisterError::Invalid(_) => Status::invalid_argument(key_value),
        RegisterError::Busy | RegisterError::Full => Status::resource_exhausted(key_value),
        RegisterError::Unknown => Status::aborted(key_value),
        // Any other member will do.
        RegisterError::Stopped | RegisterError::Impaired => elsewhere(key_value, ""),
    }
}

#[tonic::async_trait]
impl Service for RegisterService {
    async fn propose(
        &self,
        request: Request<proto::ProposeRequest>,
    ) -> Result<Response<proto::ProposeResponse>, Status> {
        self.check_serves()?;
        let proto::ProposeRequest { key, value } = request.into_inner();
        if let Some(stall) = self.registers.node().disk_stall() {
            return Err(elsewhere(stall.message, ""));
        }
        let room = self.registers.node().check_leaderless_room();
        let room = room.map_err(|full| self.registers.node().explain_no_room(full));
        room.map_err(|why| NO_ROOM.status(Code::ResourceExhausted, why))?;
        let held = self.registers.propose(key, value).await;
        let other = match held.map_err(refusal)? {
            Held::Proposed => None,
            Held::Other(value) => Some(value),
        };
        Ok(Response::new(proto::ProposeResponse { other }))
    }

    async fn read(
        &self,
        request: Request<proto::ReadRequest>,
    ) -> Result<Response<proto::ReadResponse>, Status> {
        self.check_serves()?;
        let proto::ReadRequest { key } = request.into_inner();
        let value = self.registers.read(key).await.map_err(refusal)?;
        Ok(Response::new(proto::ReadResponse { value }))
    }

    async fn list(
        &self,
        request: Request<proto::ListRequest>,
    ) -> Result<Response<proto::ListResponse>, Status> {
        self.check_serves()?;
        let after = request.into_inner().after.map(|key| Key::new(&key));
        let after = after.transpose().map_err(|why| refusal(why.into()))?;
        let page = self.registers.list(after).await;
        let away = || elsewhere("this member has stopped, or the members are changing", "");
        page.map(Response::new).ok_or_else(away)
    }

    async fn status(
        &self,
        _request: Request<proto::StatusRequest>,
    ) -> Result<Response<proto::StatusResponse>, Status> {
        let status = self.registers.status();
        Ok(Response::new(proto::StatusResponse {
            id: status.id.0,
            known: status.known,
            waiting: status.waiting as u64,
        }))
    }
}
