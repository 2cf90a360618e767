//! Calls of participants.

use quorate_coordination::saga::{Allowed, Caller, Next, Participants, StepResult, parse_steps};
use std::time::Duration;

#[tokio::test]
async fn the_status_counts_although_the_body_never_ends() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}/", listener.local_addr().unwrap());
    let participant = async {
        let (mut stream, _) = listener.accept().await.unwrap();
        stream.read_u8().await.unwrap();
        stream
            .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nok")
            .await
            .unwrap();
        stream
    };
    let caller = Caller::new(1, Duration::from_secs(60), None);
    let step = serde_json::json!({ "do": url, "undo": [] }).to_string();
    let (made, _open) = tokio::join!(caller.ask("k", &step, Next::Do(0)), participant);
    assert_eq!(made, StepResult::Done);
}

#[tokio::test]
async fn a_step_that_was_replaced_by_a_program_is_not_run() {
    let step = parse_steps("[[step]]\ndo = ['true']\nundo = []")
        .unwrap()
        .remove(0);
    let caller = Caller::new(1, Duration::from_secs(60), None);
    assert_eq!(caller.ask("k", &step, Next::Do(0)).await, StepResult::Done);
    let made = caller
        .limited_to(&Allowed::Http)
        .ask("k", &step, Next::Do(0))
        .await;
    assert!(matches!(made, StepResult::Later(_)), "{made:?}");
}
