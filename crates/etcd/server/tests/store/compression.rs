//! Calls that are compressed with gzip.

use crate::grpc;
use crate::members::{Client, kill, start, url};
use prost::Message;
use quorate::testing::simulate;
use quorate_etcd_core::pb::{self, watch_request};
use tonic::{Code, Status};

async fn call(path: &str, request: Vec<u8>) -> Result<Vec<u8>, Status> {
    grpc::call(&url(1, 2379), path, request).await
}

#[quorate_tests::uses_simulation]
#[test]
fn every_service_accepts_gzip_and_limits_the_decompressed_request() {
    simulate(1, async || {
        let (mut member, client) = (start(1, 1, &["--max-request-bytes=1000"]), Client(1, ""));
        client.get("/livez").await;
        let put = |value: Vec<u8>| {
            let put = pb::PutRequest {
                key: "job/1".into(),
                value: value.into(),
                ..Default::default()
            };
            call("/etcdserverpb.KV/Put", put.encode_to_vec())
        };
        put(b"leads".into()).await.unwrap();
        client.assert_has("job/1", "leads").await;

        let create = watch_request::Request::Create(pb::WatchCreateRequest::default());
        let request = Some(create);
        let watch = pb::WatchRequest { request }.encode_to_vec();
        let created = call("/etcdserverpb.Watch/Watch", watch).await.unwrap();
        assert!(pb::WatchResponse::decode(&created[..]).unwrap().created);

        let observe = |name: Vec<u8>| {
            let election = pb::LeaderRequest { name: name.into() };
            call("/v3electionpb.Election/Observe", election.encode_to_vec())
        };
        let leader = observe(b"job".into()).await.unwrap();
        let leader = pb::LeaderResponse::decode(&leader[..]).unwrap();
        assert_eq!(leader.kv.unwrap().value, "leads");

        let election = pb::LeaderRequest { name: "job".into() }.encode_to_vec();
        for (path, request) in [
            ("/etcdserverpb.Lease/LeaseLeases", Vec::new()),
            ("/etcdserverpb.Cluster/MemberList", Vec::new()),
            ("/etcdserverpb.Maintenance/Status", Vec::new()),
            ("/etcdserverpb.Auth/AuthStatus", Vec::new()),
            ("/v3electionpb.Election/Leader", election.clone()),
            // The name of the election serves as the key of a lock that is not held.
            ("/v3lockpb.Lock/Unlock", election),
            ("/grpc.health.v1.Health/Check", Vec::new()),
        ] {
            call(path, request).await.expect(path);
        }

        let zeros = vec![0; (4 << 20) + 2000];
        for refused in [put(zeros.clone()).await, observe(zeros).await] {
            assert_eq!(refused.unwrap_err().code(), Code::ResourceExhausted);
        }
        kill(&mut member);
    });
}
