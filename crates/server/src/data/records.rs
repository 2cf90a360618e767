//! The gRPC service through which `quorate backup` exports and imports the rows of the table that are saved as records.

use std::pin::pin;
use std::sync::Arc;

use quorate::{Node, Replica};
use quorate_access::Right;
use quorate_admin::proto::records_server::{Records, RecordsServer};
use quorate_admin::proto::{
    self, ExportRequest, ExportResponse, ImportRequest, ImportResponse, MESSAGE_BYTES_MAX,
    MigrateRequest, NAME_BYTES_MAX, PauseJobsRequest, PauseJobsResponse, RECORD_BYTES_MAX,
};
use quorate_client::reason::NO_ROOM;
use quorate_client::{Backup, elsewhere};
use quorate_kv::Map;
use quorate_process::task;
use tokio::sync::mpsc;
use tokio::time::timeout;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::BoxStream;
use tonic::{Code, Request, Response, Status, Streaming};

use super::jobs::Jobs;
use super::stores::KEEP_ALIVE;
use super::{Data, DataTable, Export};
use crate::Service;

pub(crate) fn service(table: DataTable, store: &Replica<Map>) -> Service {
    let (node, jobs) = (store.node().clone(), Jobs::start(store.clone()));
    let server = RecordsServer::new(RecordsService { table, node, jobs });
    Service::new("backups")
        .grpc(server.max_decoding_message_size(MESSAGE_BYTES_MAX))
        .descriptors(proto::FILE_DESCRIPTOR_SET)
        // The records bypass the checks of the program's own routes.
        .requires(Right::Admin)
}

struct RecordsService {
    table: DataTable,
    node: Node,
    jobs: Arc<Jobs>,
}

impl RecordsService {
    /// The data of this name, if this member counts as a copy of it.
    fn find(&self, name: &str) -> Result<Arc<dyn Data>, Status> {
        let row = self.table.find(name);
        let Some(row) =
            row.filter(|(_, data)| matches!(data.backup(), Backup::Records | Backup::Image))
        else {
            let why = format!("this member has no data {name:?} that is saved as records");
            return Err(Status::not_found(why));
        };
        super::check(&row, self.node.id()).map_err(|why| elsewhere(why, ""))?;
        Ok(row.1)
    }
}

/// The responses for the `export` of the data `name`, if a backup file can hold it.
fn responses(name: &str, export: Export) -> Result<Vec<ExportResponse>, Status> {
    let longest = export.records.iter().map(|record| record.len()).max();
    let empty = || Status::failed_precondition("there is no record that resets the state");
    for (what, bytes, most) in [
        ("record", longest.ok_or_else(empty)?, RECORD_BYTES_MAX),
        ("name", name.len(), NAME_BYTES_MAX),
    ] {
        if bytes > most {
            let why = format!("a {what} has {bytes} bytes, and may have {most}");
            return Err(Status::failed_precondition(why));
        }
    }
    let response = |record| ExportResponse {
        record,
        is_initial: export.is_initial,
        version: export.version.map_or(0, u32::from),
        is_keep_alive: false,
    };
    Ok(export.records.into_iter().map(response).collect())
}

/// Receives the records that `header` announces, and migrates them.
async fn migrate(
    data: Arc<dyn Data>,
    header: MigrateRequest,
    mut requests: Streaming<MigrateRequest>,
) -> Result<Vec<ExportResponse>, Status> {
    let mut records = Vec::new();
    while let Some(request) = requests.message().await? {
        records.push(request.record);
    }
    if records.len() as u64 != header.count {
        let why = format!("{} of {} records have arrived", records.len(), header.count);
        return Err(Status::invalid_argument(why));
    }
    let version =
        |field| u16::try_from(field).map_err(|_| Status::invalid_argument("a version is too high"));
    let (from, to) = (version(header.from_version)?, version(header.to_version)?);
    responses(&header.name, data.migrate_records(records, from, to).await?)
}

#[tonic::async_trait]
impl Records for RecordsService {
    type ExportStream = BoxStream<ExportResponse>;
    type MigrateStream = BoxStream<ExportResponse>;

    async fn export(
        &self,
        request: Request<ExportRequest>,
    ) -> Result<Response<Self::ExportStream>, Status> {
        let name = request.into_inner().name;
        let data = self.find(&name)?;
        if data.backup() == Backup::Image && name.len() <= NAME_BYTES_MAX {
            let records = data.export_image().await?;
            let responses = records.map(move |record| {
                Ok(ExportResponse {
                    record: record?,
                    ..ExportResponse::default()
                })
            });
            return Ok(Response::new(Box::pin(responses)));
        }
        let responses = responses(&name, data.export().await?)?.into_iter();
        Ok(Response::new(Box::pin(tokio_stream::iter(
            responses.map(Ok),
        ))))
    }

    async fn migrate(
        &self,
        request: Request<Streaming<MigrateRequest>>,
    ) -> Result<Response<Self::MigrateStream>, Status> {
        let mut requests = request.into_inner();
        let header = requests.message().await?.unwrap_or_default();
        let data = self.find(&header.name)?;
        let (sender, receiver) = mpsc::channel(2);
        task::spawn_for_request(async move {
            let mut migrated = pin!(migrate(data, header, requests));
            let keep_alive = ExportResponse {
                is_keep_alive: true,
                ..ExportResponse::default()
            };
            let responses = loop {
                match timeout(KEEP_ALIVE, &mut migrated).await {
                    Ok(Ok(responses)) => break responses,
                    Ok(Err(status)) => return sender.send(Err(status)).await,
                    Err(_) => sender.send(Ok(keep_alive.clone())).await?,
                }
            };
            // An error means that the client has left.
            for response in responses {
                sender.send(Ok(response)).await?;
            }
            Ok(())
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(receiver))))
    }

    async fn pause_jobs(
        &self,
        _: Request<PauseJobsRequest>,
    ) -> Result<Response<PauseJobsResponse>, Status> {
        let caught_up = self.jobs.catch_up().await;
        caught_up.map_err(|error| elsewhere(error.to_string(), ""))?;
        Ok(Response::new(PauseJobsResponse {}))
    }

    async fn check(
        &self,
        request: Request<ImportRequest>,
    ) -> Result<Response<ImportResponse>, Status> {
        let ImportRequest { name, record } = request.into_inner();
        self.find(&name)?.check_record(record)?;
        Ok(Response::new(ImportResponse {}))
    }

    async fn import(
        &self,
        request: Request<ImportRequest>,
    ) -> Result<Response<ImportResponse>, Status> {
        let ImportRequest { name, record } = request.into_inner();
        // Only the data knows its leader, if it has one. After this refusal, the client tries another member.
        let room = self.node.check_leaderless_room();
        let room = room.map_err(|full| self.node.explain_no_room(full));
        room.map_err(|why| NO_ROOM.status(Code::ResourceExhausted, why))?;
        self.find(&name)?.import(record).await?;
        Ok(Response::new(ImportResponse {}))
    }
}
