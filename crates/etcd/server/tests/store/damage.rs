//! A member of the real program repairs its damaged log from the other members.

use quorate_etcd_core::pb;
use std::fs::{self, File};
use std::process::{Child, Command};
use std::time::Duration;
use tonic::client::Grpc;
use tonic::transport::Endpoint;

const VALUE: &[u8] = b"a value that can be found on the disk";

fn url(member: usize, port: u16) -> String {
    format!("http://127.0.1.{member}:{port}")
}

fn start(member: usize) -> Child {
    let name = format!("m{member}");
    let peers = [1, 2, 3].map(|it| format!("m{it}={}", url(it, 2380)));
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate-etcd"));
    command.args(["--name", &name, "--data-dir", &name]);
    command.args(["--listen-client-urls", &url(member, 2379)]);
    command.args(["--listen-peer-urls", &url(member, 2380)]);
    command.args(["--initial-cluster", &peers.join(",")]);
    command.stderr(File::create(format!("{name}.log")).unwrap());
    command.spawn().unwrap()
}

fn kill(member: &mut Child) {
    member.kill().unwrap();
    member.wait().unwrap();
}

/// Calls a method of the service `KV`, as soon as the member listens.
async fn call<R: prost::Message + Default + 'static>(
    member: usize,
    method: &str,
    request: impl prost::Message + 'static,
) -> R {
    let endpoint = Endpoint::new(url(member, 2379)).unwrap();
    let connect = async {
        loop {
            match endpoint.connect().await {
                Ok(channel) => return channel,
                Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
            }
        }
    };
    let channel = tokio::time::timeout(Duration::from_secs(10), connect).await;
    let mut grpc = Grpc::new(channel.expect("the member listens"));
    grpc.ready().await.unwrap();
    let path = format!("/etcdserverpb.KV/{method}").parse().unwrap();
    let codec = tonic_prost::ProstCodec::default();
    let response = grpc.unary(tonic::Request::new(request), path, codec).await;
    response.unwrap().into_inner()
}

async fn assert_has_value(member: usize) {
    let request = pb::RangeRequest {
        key: "key".into(),
        ..Default::default()
    };
    let range: pb::RangeResponse = call(member, "Range", request).await;
    assert_eq!(range.kvs[0].value, VALUE);
}

#[test]
fn a_member_repairs_its_damaged_log() {
    quorate::testing::simulate(1, async || {
        std::env::set_current_dir(std::env::temp_dir()).unwrap();
        let mut members = [1, 2, 3].map(start);
        let request = pb::PutRequest {
            key: "key".into(),
            value: VALUE.into(),
            ..Default::default()
        };
        let _: pb::PutResponse = call(2, "Put", request).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        kill(&mut members[1]);
        let log = "m2/log/segments/0000000000000001.raftlog";
        let mut bytes = fs::read(log).unwrap();
        let place = bytes.windows(VALUE.len()).position(|part| part == VALUE);
        bytes[place.unwrap()] ^= 1;
        fs::write(log, bytes).unwrap();

        members[1] = start(2);
        assert_has_value(2).await;
        let said = fs::read_to_string("m2.log").unwrap();
        let repaired = "has repaired the damaged records of group 1 from member";
        assert!(said.contains(repaired), "{said}");
        // The repaired member is one of a majority now.
        kill(&mut members[0]);
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_has_value(3).await;
        members[1..].iter_mut().for_each(kill);
    });
}
