//! Asking the addresses in `--join` who is there, before any node id is known.

use crate::Options;
use crate::call::{Introduction, Request};
use crate::peers::{CallError, Connection, decode, encode};
use crate::proto::Envelope;
use futures_util::future::join_all;
use quorate_tls::Tls;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::net::lookup_host;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(3);

/// The name of a cluster whose operator has not chosen one.
const DEFAULT_NAME: &str = "collector";

/// An address, and its answer.
pub(crate) type Answer = (String, Result<Introduction, CallError>);

/// A new cluster's id: its name, and a random number that tells it from an earlier cluster of that name.
pub(crate) fn new_cluster_id(options: &Options) -> String {
    let name = options.name.as_deref().unwrap_or(DEFAULT_NAME);
    format!("{name}-{:08x}", rand::random::<u32>())
}

/// Whether `name` is the cluster's name or its whole id.
pub(crate) fn is_named(id: &str, name: &str) -> bool {
    id == name || id.rsplit_once('-').is_some_and(|(own, _)| own == name)
}

/// Whether a node without seeds should join the cluster that has sent it this probe. Without a name, that is so only if
/// it has the command line of the node that is meant: the founder of a cluster without a name.
pub(crate) fn is_own_cluster(options: &Options, probe: &Envelope) -> bool {
    match &options.name {
        Some(name) => is_named(&probe.cluster, name),
        None => is_named(&probe.cluster, DEFAULT_NAME) && probe.to == crate::start::FIRST.0,
    }
}

/// Asks every address of every seed other than this node's own `peer`.
pub(crate) async fn ask_all(options: &Options, seeds: &[String]) -> Vec<Answer> {
    let others = seeds.iter().filter(|seed| **seed != options.peer);
    let answers = join_all(others.map(|seed| ask_seed(seed, options.tls.as_ref()))).await;
    answers.into_iter().flatten().collect()
}

async fn ask_seed(seed: &str, tls: Option<&Tls>) -> Vec<Answer> {
    // Certificates name hosts, so with TLS a seed is one node.
    let resolved = match tls {
        None => timeout(TIMEOUT, lookup_host(seed)).await.ok(),
        Some(_) => None,
    };
    let addresses: Vec<SocketAddr> = resolved.into_iter().flatten().flatten().collect();
    if addresses.len() < 2 {
        return vec![(seed.to_owned(), ask(seed, tls).await)];
    }
    let ask_one =
        |address: SocketAddr| async move { (address, ask(&address.to_string(), None).await) };
    let mut answers = join_all(addresses.into_iter().map(ask_one)).await;
    // A name may have addresses of both IP versions, while the nodes listen on one.
    let answering = answers.iter().find(|(_, answer)| answer.is_ok());
    if let Some(is_ipv4) = answering.map(|(address, _)| address.is_ipv4()) {
        answers.retain(|(address, answer)| answer.is_ok() || address.is_ipv4() == is_ipv4);
    }
    let named = |(address, answer): (SocketAddr, _)| (address.to_string(), answer);
    answers.into_iter().map(named).collect()
}

/// Asks one address.
pub(crate) async fn ask(address: &str, tls: Option<&Tls>) -> Result<Introduction, CallError> {
    let envelope = Envelope {
        body: encode(&Request::Introduce),
        ..Envelope::default()
    };
    let mut connection = Connection::new(address, tls)?;
    match timeout(TIMEOUT, connection.call(envelope)).await {
        Ok(Ok(reply)) => decode(&reply.body),
        Ok(Err(error)) if error.is_unknown_request => Ok(Introduction::EarlierRelease),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(CallError::new("the node does not answer")),
    }
}
