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
async fn a_program_is_run_only_if_it_was_allowed() {
    let [own, replaced] = ["['true']", "['true', 'replaced']"]
        .map(|program| parse_steps(&format!("[[step]]\ndo = {program}\nundo = []")).unwrap());
    let by_default = Caller::new(1, Duration::from_secs(60), None);
    let of_file = by_default.limited_to(&Allowed::Steps(own.clone().into()));
    for (caller, steps, is_run) in [
        (&by_default, &own, false),
        (&by_default.limited_to(&Allowed::All), &own, true),
        (&of_file, &own, true),
        (&of_file, &replaced, false),
    ] {
        match caller.ask("k", &steps[0], Next::Do(0)).await {
            StepResult::Later(why) => assert!(!is_run && why.contains("may not"), "{why}"),
            made => assert!(is_run && made == StepResult::Done, "{made:?}"),
        }
    }
}
