//! The stream for writes in available spaces. Every member that has such a space has this stream.

use super::{Call, Pipelined, Stub, WRITE_BYTES_MAX, exchange, mismatch, to_status};
use crate::proto::levels_client::LevelsClient;
use crate::proto::pipeline_available_response::Kind;
use crate::proto::{
    PipelineAvailableRequest, PipelineAvailableResponse, WriteAvailableRequest,
    WriteAvailableResponse,
};
use futures_util::{TryFutureExt, TryStreamExt};
use prost::Message;
use quorate_client::{Channel, cluster_id, describe};
use quorate_process::task::SpawnBoxed;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::oneshot;
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Response, Status};

impl Pipelined for PipelineAvailableRequest {
    type Response = PipelineAvailableResponse;
    type Answer = WriteAvailableResponse;

    fn with_id(self, id: u64) -> Self {
        PipelineAvailableRequest { id, ..self }
    }

    fn open(response: Self::Response) -> (u64, Result<Self::Answer, Status>) {
        let outcome = match response.kind {
            Some(Kind::Written(written)) => Ok(written),
            Some(Kind::Failure(failure)) => Err(to_status(failure)),
            None => Err(mismatch()),
        };
        (response.id, outcome)
    }
}

impl Stub {
    pub(in crate::client) async fn write_available(
        self,
        write: WriteAvailableRequest,
    ) -> Result<Response<WriteAvailableResponse>, Status> {
        if write.encoded_len() > WRITE_BYTES_MAX {
            return Box::pin(self.levels().write_available(write)).await;
        }
        let (write, (caller, answer)) = (Some(write), oneshot::channel());
        self.enqueue_available((PipelineAvailableRequest { id: 0, write }, caller));
        match answer.await {
            Ok(answer) => answer.map(Response::new),
            Err(_) => Err(Status::aborted("the client's runtime has shut down")),
        }
    }

    fn enqueue_available(&self, call: Call<PipelineAvailableRequest>) {
        let stream = &mut self.streams.lock().available;
        if let Err(refused) = stream.send(call) {
            let (next, calls) = unbounded_channel();
            // The receiver is right here.
            let _ = next.send(refused.0);
            *stream = next;
            self.runtime.spawn_boxed(run(self.levels(), calls));
        }
    }
}

/// One stream, from its first request to its last response.
async fn run(
    mut member: LevelsClient<Channel>,
    calls: UnboundedReceiver<Call<PipelineAvailableRequest>>,
) {
    let (requests, outgoing) = unbounded_channel::<PipelineAvailableRequest>();
    // The token of each write names its cluster.
    let mut outgoing = cluster_id::request(UnboundedReceiverStream::new(outgoing), None);
    let unsent = outgoing.cancellation_handle();
    // Once the stream is open its requests may have been applied, whatever the code that it ends with.
    let unknown = |status: Status| Status::aborted(describe(&status));
    let responses = member
        .pipeline_available(outgoing)
        .map_ok(|opened| opened.into_inner().map_err(unknown))
        .try_flatten_stream();
    exchange(calls, requests, responses).await;
    unsent.cancel();
}
