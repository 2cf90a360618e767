//! Quorate's own key-value store as a target. Each client writes through a session of its own.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_client::Channel;
use quorate_kv::proto::command::Kind;
use quorate_kv::proto::kv_client::KvClient as KvStub;
use quorate_kv::proto::{
    Command, GetRequest, OpenSessionRequest, Put, StatusRequest, StatusResponse, WriteRequest,
};
use quorate_kv::{Client, ClientOptions, Level};
use quorate_tool_support::Failure;

use super::endpoint::{CONNECT_TIMEOUT, Endpoint, describe};
use super::etcd::{ELECTION_POLL, ELECTION_TIMEOUT};
use super::load::{ClientError, Connected, KvClient, KvTarget};

/// A cluster by its client addresses.
pub(crate) struct Quorate<'a> {
    endpoints: &'a [Endpoint],
    unary: bool,
    level: Option<Level>,
}

impl<'a> Quorate<'a> {
    pub(crate) fn new(endpoints: &'a [Endpoint], unary: bool, level: Option<Level>) -> Self {
        Quorate {
            endpoints,
            unary,
            level,
        }
    }

    /// A connection for so many clients.
    async fn connection(&self, leader: &Endpoint, clients: u16) -> Result<QuorateClient, String> {
        if self.unary {
            return Ok(QuorateClient::Unary(Unary {
                stub: KvStub::new(leader.connect().await?),
                session: 0,
                sequence: 0,
            }));
        }
        let members = std::iter::once(leader).chain(self.endpoints);
        let addresses = members.map(|member| member.address.as_str());
        let options = ClientOptions {
            concurrent_writes: clients.into(),
            ..ClientOptions::default()
        };
        let client = Client::with_credentials(addresses, options, leader.credentials.clone());
        let client = client.map_err(|error| error.to_string())?;
        Ok(QuorateClient::Library(match self.level {
            Some(level) => client.at(level),
            None => client,
        }))
    }

    /// The member that says that it leads; the end of an election is waited for.
    async fn find_leader(&self) -> Result<&'a Endpoint, Failure> {
        let begun = Instant::now();
        loop {
            let mut answers = Vec::new();
            for endpoint in self.endpoints {
                match status(endpoint).await {
                    Ok(status) if status.role == "leader" => return Ok(endpoint),
                    Ok(status) => answers.push(format!("{endpoint} is a {}", status.role)),
                    Err(silence) => answers.push(format!("{endpoint} {silence}")),
                }
            }
            if begun.elapsed() > ELECTION_TIMEOUT {
                return Err(Failure::Cluster(format!(
                    "no leader among the endpoints: {}",
                    answers.join("; ")
                )));
            }
            tokio::time::sleep(ELECTION_POLL).await;
        }
    }
}

async fn status(endpoint: &Endpoint) -> Result<StatusResponse, String> {
    let mut stub = KvStub::new(endpoint.connect().await?);
    match tokio::time::timeout(CONNECT_TIMEOUT, stub.status(StatusRequest {})).await {
        Ok(Ok(response)) => Ok(response.into_inner()),
        Ok(Err(refusal)) => Err(format!("returned no status: {}", describe(&refusal))),
        Err(_) => Err(format!("returned no status within {CONNECT_TIMEOUT:?}")),
    }
}

impl KvTarget for Quorate<'_> {
    type Client = QuorateClient;

    async fn connect(
        &self,
        clients: u16,
        connections: u16,
    ) -> Result<Connected<QuorateClient>, Failure> {
        let leader = self.find_leader().await?;
        let failed = |why| Failure::Cluster(format!("{leader} {why}"));
        let mut shared = Vec::with_capacity(connections.into());
        for _ in 0..connections {
            shared.push(self.connection(leader, clients).await.map_err(failed)?);
        }
        let mut connected: Vec<_> = shared.into_iter().cycle().take(clients.into()).collect();
        for client in &mut connected {
            if let QuorateClient::Unary(unary) = client {
                unary.session = unary.open_session().await.map_err(failed)?;
            }
        }
        Ok(Connected {
            leader: leader.to_string(),
            clients: connected,
        })
    }
}

/// One client of the leader, perhaps sharing its connection.
#[derive(Clone)]
pub(crate) enum QuorateClient {
    Library(Client),
    Unary(Unary),
}

impl KvClient for QuorateClient {
    async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), ClientError> {
        match self {
            Self::Library(client) => client.put(key, value).await.map(drop).map_err(in_words),
            Self::Unary(unary) => unary.put(key, value).await,
        }
    }

    async fn get(&mut self, key: Bytes) -> Result<Option<Bytes>, ClientError> {
        match self {
            Self::Library(client) => {
                let item = client.get(key).await.map_err(in_words)?;
                Ok(item.map(|item| item.value))
            }
            Self::Unary(unary) => unary.get(key).await,
        }
    }
}

fn in_words(error: quorate_kv::ClientError) -> ClientError {
    ClientError(error.to_string())
}

/// A client that makes a gRPC call for each request.
#[derive(Clone)]
pub(crate) struct Unary {
    stub: KvStub<Channel>,
    session: u64,
    sequence: u64,
}

impl Unary {
    async fn open_session(&mut self) -> Result<u64, String> {
        let begun = Instant::now();
        loop {
            match self.stub.open_session(OpenSessionRequest {}).await {
                Ok(opened) => return Ok(opened.into_inner().session),
                Err(refusal) if begun.elapsed() > Duration::from_secs(1) => {
                    return Err(format!("did not open a session: {}", describe(&refusal)));
                }
                Err(_) => tokio::time::sleep(ELECTION_POLL).await,
            }
        }
    }
}

impl KvClient for Unary {
    async fn put(&mut self, key: Bytes, value: Bytes) -> Result<(), ClientError> {
        self.sequence += 1;
        let request = WriteRequest {
            session: self.session,
            sequence: self.sequence,
            command: Some(Command {
                kind: Some(Kind::Put(Put { key, value })),
            }),
        };
        let answer = self.stub.write(request).await;
        answer
            .map(drop)
            .map_err(|refusal| ClientError(describe(&refusal)))
    }

    async fn get(&mut self, key: Bytes) -> Result<Option<Bytes>, ClientError> {
        let answer = self.stub.get(GetRequest { key }).await;
        let found = answer.map_err(|refusal| ClientError(describe(&refusal)))?;
        Ok(found.into_inner().item.map(|item| item.value))
    }
}
