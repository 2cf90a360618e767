//! The stream for writes in available spaces. Every member that has such a space has this stream.

use super::{Call, Pipelined, Stub, WRITE_BYTES_MAX, mismatch, run, to_status};
use crate::PIPELINE_AVAILABLE;
use crate::proto::pipeline_available_response::Kind;
use crate::proto::{
    PipelineAvailableRequest, PipelineAvailableResponse, WriteAvailableRequest,
    WriteAvailableResponse,
};
use crate::traced::{Traced, WRITE_AVAILABLE};
use prost::Message;
use quorate_client::Channel;
use quorate_process::task::SpawnBoxed;
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::oneshot;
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
        let request = Traced::of_caller(PipelineAvailableRequest { id: 0, write }, WRITE_AVAILABLE);
        self.enqueue_available((request, caller));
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
            // The token of each write names its cluster.
            let channel = Channel::clone(&self.channel);
            self.runtime
                .spawn_boxed(run(channel, PIPELINE_AVAILABLE, calls, None));
        }
    }
}
