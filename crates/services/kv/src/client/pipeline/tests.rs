//! The lifecycle of a stream, in virtual time.

use super::*;
use crate::proto::Failure;
use quorate_process::task;
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tonic::Code;

type Answer = oneshot::Receiver<Result<Answered, Status>>;

/// A stream whose callers and whose member are the test.
struct Ends {
    calls: UnboundedSender<Call>,
    requests: UnboundedReceiver<Traced<PipelineRequest>>,
    responses: UnboundedSender<Result<PipelineResponse, Status>>,
    task: JoinHandle<()>,
}

impl Ends {
    fn new() -> Self {
        let (calls, called) = unbounded_channel();
        let (sent, requests) = unbounded_channel();
        let (responses, received) = unbounded_channel();
        let received = UnboundedReceiverStream::new(received);
        Ends {
            calls,
            requests,
            responses,
            task: task::spawn(exchange(called, sent, received)),
        }
    }

    fn enqueue(&self) -> Answer {
        let (caller, answer) = oneshot::channel();
        self.calls.send((Default::default(), caller)).unwrap();
        answer
    }

    async fn call(&mut self) -> (u64, Answer) {
        let answer = self.enqueue();
        (self.requests.recv().await.unwrap().request.id, answer)
    }

    fn respond(&self, id: u64, kind: Answered) {
        let kind = Some(kind);
        let response = PipelineResponse { id, kind };
        self.responses.send(Ok(response)).unwrap();
    }
}

fn written(revision: u64) -> Answered {
    Answered::Write(WriteResponse {
        revision,
        ..WriteResponse::default()
    })
}

async fn code(answer: Answer) -> Code {
    answer.await.unwrap().unwrap_err().code()
}

#[tokio::test(start_paused = true)]
async fn responses_find_their_callers_in_any_order() {
    let mut ends = Ends::new();
    let (first, second) = (ends.call().await, ends.call().await);
    let refusal = Failure {
        code: Code::Unavailable.into(),
        message: "not the leader".to_owned(),
        leader: Some("b:1".to_owned()),
    };
    ends.respond(99, written(1));
    ends.respond(second.0, Answered::Failure(refusal));
    ends.respond(first.0, written(7));
    assert_eq!(first.1.await.unwrap().unwrap(), written(7));
    let refusal = second.1.await.unwrap().unwrap_err();
    assert_eq!(quorate_client::named_leader(&refusal), Some("b:1"));
}

#[tokio::test(start_paused = true)]
async fn an_old_stream_takes_no_requests_and_still_delivers_slow_responses() {
    let mut ends = Ends::new();
    let (id, answer) = ends.call().await;
    sleep(10 * LIFETIME).await;
    assert!(ends.calls.is_closed() && ends.requests.is_closed());
    ends.respond(id, written(7));
    assert_eq!(answer.await.unwrap().unwrap(), written(7));
}

#[tokio::test(start_paused = true)]
async fn a_stalled_stream_ends_when_its_callers_have_given_up() {
    let mut ends = Ends::new();
    drop(ends.call().await);
    sleep(3 * LIFETIME).await;
    assert!(ends.task.is_finished());
}

#[tokio::test(start_paused = true)]
async fn the_outcome_is_unknown_if_the_stream_ends_without_a_response() {
    let mut ends = Ends::new();
    let (_, answer) = ends.call().await;
    drop(ends.responses);
    assert_eq!(code(answer).await, Code::Aborted);
    assert!(ends.calls.is_closed());
}
