//! Which member is asked next.

use super::*;
use crate::LEADER;
use quorate_process::task;
use std::sync::atomic::{AtomicUsize, Ordering};
use tonic::Request;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic_prost::ProstCodec;

const SOON: Duration = Duration::from_millis(50);

/// Members of a service without methods.
fn members(endpoints: &[&str]) -> Members<Grpc<Channel>> {
    Members::new(endpoints.iter().copied(), Grpc::new).unwrap()
}

fn not_leading(leader: &'static str) -> Status {
    let mut metadata = MetadataMap::new();
    metadata.insert(LEADER, leader.parse().unwrap());
    Status::with_metadata(Code::Unavailable, "does not lead", metadata)
}

/// Calls with scripted answers; returns the result and who was to be asked next at every attempt.
async fn call(
    members: &Members<Grpc<Channel>>,
    deadline: Duration,
    answers: Vec<Result<u8, Status>>,
) -> (Result<u8, Failed>, Vec<String>) {
    let made = AtomicUsize::new(0);
    let asked = Mutex::new(Vec::new());
    let result = members
        .call(Instant::now() + deadline, deadline, |_| {
            asked.lock().push(members.next().0);
            let number = made.fetch_add(1, Ordering::Relaxed).min(answers.len() - 1);
            let answer = answers[number].clone();
            async move { answer.map(Response::new) }
        })
        .await;
    (result, asked.into_inner())
}

#[tokio::test(start_paused = true)]
async fn the_leader_that_is_named_is_asked_next_and_remembered() {
    let members = members(&["a:1", "b:1", "c:1"]);
    let answers = vec![Err(not_leading("c:1")), Ok(7)];
    let (result, asked) = call(&members, SOON, answers).await;
    assert_eq!(
        (result.unwrap(), asked),
        (7, vec!["a:1".into(), "c:1".into()])
    );
    let (_, asked) = call(&members, SOON, vec![Ok(7)]).await;
    assert_eq!(asked, ["c:1"]);
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_was_not_among_the_endpoints_is_added() {
    let members = members(&["a:1"]);
    let (_, asked) = call(&members, SOON, vec![Err(not_leading("z:1")), Ok(7)]).await;
    assert_eq!(asked, ["a:1", "z:1"]);
}

#[tokio::test(start_paused = true)]
async fn without_a_hint_the_members_are_asked_in_turn() {
    let members = members(&["a:1", "b:1"]);
    let answers = vec![
        Err(not_leading("")),
        Err(Status::aborted("lost")),
        Err(Status::resource_exhausted("busy")),
        Ok(7),
    ];
    let (result, asked) = call(&members, Duration::from_secs(9), answers).await;
    assert_eq!(result.unwrap(), 7);
    assert_eq!(asked, ["a:1", "b:1", "a:1", "b:1"]);
}

#[tokio::test(start_paused = true)]
async fn after_the_deadline_it_is_told_what_everybody_said() {
    let members = members(&["a:1", "b:1"]);
    let (result, _) = call(&members, SOON, vec![Err(not_leading(""))]).await;
    let failed = result.unwrap_err();
    assert!(!failed.unknown);
    let ClientError::Unavailable { mut tried } = failed.of_write() else {
        panic!("nothing happened, and that is what is to be said");
    };
    tried.sort_by(|a, b| a.endpoint.cmp(&b.endpoint));
    let told: Vec<_> = tried.iter().map(Tried::to_string).collect();
    assert_eq!(told, ["a:1: does not lead", "b:1: does not lead"]);
}

#[tokio::test(start_paused = true)]
async fn one_attempt_that_may_have_had_an_effect_makes_the_fate_unknown() {
    let members = members(&["a:1"]);
    for lost in [Status::aborted("lost"), Status::unavailable("broken pipe")] {
        let answers = vec![Err(lost), Err(not_leading(""))];
        let (result, _) = call(&members, SOON, answers).await;
        assert!(matches!(
            result.unwrap_err().of_write(),
            ClientError::Unknown { .. }
        ));
    }
    let answers = vec![
        Err(Status::aborted("lost")),
        Err(Status::not_found("expired")),
    ];
    let failed = call(&members, SOON, answers).await.0.unwrap_err();
    assert_eq!((failed.code, failed.unknown), (Some(Code::NotFound), true));
}

#[tokio::test(start_paused = true)]
async fn a_request_that_nobody_would_take_is_not_sent_again() {
    let members = members(&["a:1", "b:1"]);
    let answers = vec![Err(Status::invalid_argument("too long"))];
    let (result, asked) = call(&members, SOON, answers).await;
    assert_eq!(asked.len(), 1);
    let error = ClientError::from(result.unwrap_err());
    assert_eq!(error, ClientError::Invalid("too long".into()));
}

#[tokio::test(start_paused = true)]
async fn another_program_at_one_address_does_not_keep_the_others_from_being_asked() {
    let both = members(&["a:1", "b:1"]);
    let other = || Err(Status::unimplemented(""));
    let (result, asked) = call(&both, SOON, vec![other(), Ok(7)]).await;
    assert_eq!(
        (result.unwrap(), asked),
        (7, vec!["a:1".into(), "b:1".into()])
    );

    // Once it is so at every address, nobody else can be asked.
    let both = members(&["a:1", "b:1"]);
    let (result, asked) = call(&both, Duration::from_secs(9), vec![other()]).await;
    assert_eq!(asked.len(), 2);
    let error = ClientError::from(result.unwrap_err()).to_string();
    assert!(
        error.contains("a:1: not a member's address for clients"),
        "{error}"
    );
}

#[tokio::test(start_paused = true)]
async fn late_answer_is_accepted_and_a_request_is_repeated_only_after_several_timeouts() {
    for (takes, requests) in [(4, 1), (8, 2)] {
        let members = members(&["a:1", "b:1"]);
        let made = AtomicUsize::new(0);
        let answer = members.call(Instant::now() + 20 * SOON, SOON, |_| {
            let leads = members.next().0 == "a:1";
            made.fetch_add(leads.into(), Ordering::Relaxed);
            async move {
                if !leads {
                    return Err(not_leading("a:1"));
                }
                tokio::time::sleep(takes * SOON).await;
                Ok(Response::new(7))
            }
        });
        assert_eq!(answer.await.unwrap(), 7);
        assert_eq!(made.into_inner(), requests);
        assert_eq!(members.next().0, "a:1");
    }
}

/// A web server: what it answers is not HTTP/2.
#[tokio::test]
async fn a_program_that_does_not_speak_grpc_is_named_as_such() {
    use tokio::io::AsyncWriteExt;
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    task::spawn_in_test(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n").await;
            // Closing at once, with unread requests, would cut off the answer.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    });
    let members = members(&[&address]);
    let max_wait = Duration::from_secs(9);
    let failed = members
        .call(Instant::now() + max_wait, max_wait, nothing)
        .await
        .unwrap_err();
    assert!(!failed.unknown, "{failed:?}");
    assert!(
        failed.tried[0].answer.contains("does not speak gRPC"),
        "{failed:?}"
    );
}

/// A member that speaks TLS, as a client in plain text sees it.
#[tokio::test]
async fn a_member_that_speaks_tls_is_not_asked_again_in_plain_text() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    task::spawn_in_test(async move {
        let reason = format!("{SPEAKS_TLS}, not plain text");
        // Empty settings, then GOAWAY: no stream was processed.
        let mut goodbye = vec![0, 0, 0, 4, 0, 0, 0, 0, 0];
        goodbye.extend([0, 0, 8 + reason.len() as u8, 7, 0, 0, 0, 0, 0]);
        goodbye.extend([0, 0, 0, 0, 0, 0, 0, 11]);
        goodbye.extend(reason.bytes());
        while let Ok((mut stream, _)) = listener.accept().await {
            let _ = stream.write_all(&goodbye).await;
            let _ = stream.read_to_end(&mut Vec::new()).await;
        }
    });
    let members = members(&[&address]);
    let max_wait = Duration::from_secs(180);
    let deadline = Instant::now() + max_wait;
    let failed = members.call(deadline, max_wait, nothing).await.unwrap_err();
    assert!(!failed.unknown, "{failed:?}");
    assert!(failed.tried[0].answer.starts_with(SPEAKS_TLS), "{failed:?}");
}

/// A request that no service has.
async fn nothing(mut stub: Grpc<Channel>) -> Result<Response<()>, Status> {
    let path = PathAndQuery::from_static("/Nobody/Nothing");
    stub.ready().await.expect("a channel that connects late");
    stub.unary(Request::new(()), path, ProstCodec::<(), ()>::default())
        .await
}

#[tokio::test]
async fn what_could_not_even_connect_had_no_effect() {
    let address = quorate_process::ports::reserve().unwrap().to_string();
    let members = members(&[&address]);
    // The refusal is fetched without a deadline: an attempt that times out may have had an effect.
    let refusal = nothing(members.next().1).await.unwrap_err();
    tokio::time::pause();
    let (result, _) = call(&members, SOON, vec![Err(refusal)]).await;
    let failed = result.unwrap_err();
    assert!(!failed.unknown);
    assert!(failed.tried[0].answer.contains("refused"), "{failed:?}");
}

#[tokio::test]
async fn addresses_are_checked() {
    for (endpoint, reason) in [
        ("", "empty string"),
        ("host", "the port is missing"),
        ("host:1/path", "an address has no path"),
        ("https://host:1", "https needs the CA"),
        ("ftp://host:1", ""),
    ] {
        let refused = Members::new([endpoint], Grpc::new).err();
        let Some(ClientError::Endpoint { reason: given, .. }) = refused else {
            panic!("{endpoint:?} was accepted: {refused:?}");
        };
        assert!(given.contains(reason), "{endpoint:?}: {given}");
    }
    assert!(Members::new([""; 0], Grpc::new).is_err());
}

#[tokio::test]
async fn secrets_in_an_endpoint_are_refused_and_not_quoted() {
    for endpoint in [
        "http://user:horse@127.0.0.1:1",
        "127.0.0.1:1?key=horse",
        "127.0.0.1:1/horse",
    ] {
        let refused = Members::new([endpoint], Grpc::new).err();
        let said = refused.expect(endpoint).to_string();
        assert!(said.contains(":1") && !said.contains("horse"), "{said}");
    }
}
