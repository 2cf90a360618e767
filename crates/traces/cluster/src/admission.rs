//! Giving a new data directory its identity: by joining a cluster, or by founding one.
//!
//! [`quorate_ownership::founding`] makes the decision. This file asks the seeds, and answers other new nodes meanwhile.

use crate::call::{Introduction, Joined, Request};
use crate::directory::Identity;
use crate::peers::{CallError, Connection, decode, encode};
use crate::proto::Envelope;
use crate::proto::node_server::{self, NodeServer};
use crate::seeds::{self, Answer, Prober, is_named};
use crate::start::FIRST;
use crate::{Collector, Options, StartError, serve};
use parking_lot::Mutex;
use quorate_ownership::copies::Claim;
use quorate_ownership::founding::{self, Choice, Seed};
use quorate_process::task;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

/// How long a node tries to join. A node that may have to found the cluster waits without a limit.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(15);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// How long a node without other seeds listens for probes before it founds a cluster.
const FOUNDING_DELAY: Duration = Duration::from_secs(1);

/// A wait is logged once it has lasted so long.
const WARNING_DELAY: Duration = Duration::from_secs(3);

/// The founders that one DNS name must lead to, unless the operator gives a number.
const FOUNDERS_BY_NAME: usize = 3;

/// A node with a new data directory.
struct Newcomer {
    options: Options,
    /// Identifies this process, also in its request to join.
    token: u64,
    /// The new nodes among its seeds.
    seen: Mutex<BTreeSet<String>>,
    /// A member of this node's cluster that has probed its address.
    prober: Mutex<Option<String>>,
    /// Another cluster that has probed its address.
    stranger: Mutex<Option<(Prober, String)>>,
}

/// Joins or founds a cluster. `prober` is a member that is known to expect this node.
pub(crate) async fn identify(
    options: &Options,
    has_traces: bool,
    prober: Option<String>,
    listener: TcpListener,
    collector: &dyn Collector,
) -> Result<Identity, StartError> {
    let has_seeds = options.join.iter().any(|seed| *seed != options.peer);
    let newcomer = Arc::new(Newcomer {
        options: options.clone(),
        token: rand::random(),
        seen: Mutex::default(),
        prober: Mutex::new(prober),
        stranger: Mutex::default(),
    });
    let _serving = newcomer.serve(listener);
    let joined = match (has_traces, has_seeds) {
        (true, false) => None,
        (true, true) => newcomer.found_with_traces().await?,
        (false, true) => newcomer.join_or_found(&options.join, collector).await?,
        (false, false) => newcomer.join_prober(collector).await?,
    };
    let (joined, replaces) = joined.unwrap_or_else(|| {
        let founded = Joined {
            cluster: seeds::new_cluster_id(options),
            node: FIRST,
            members: BTreeMap::new(),
        };
        (founded, Vec::new())
    });
    Identity::create(&options.dir, joined, replaces)
}

/// The place in a cluster that exists, and the members that this node replaces; `None` if it is to found one.
type Outcome = Result<Option<(Joined, Vec<Claim>)>, StartError>;

impl Newcomer {
    /// Answers on the peer port until the result is dropped.
    fn serve(self: &Arc<Self>, listener: TcpListener) -> oneshot::Sender<()> {
        let (serving, ended) = oneshot::channel();
        let service = NodeServer::from_arc(Arc::clone(self));
        let router = quorate::protocol::transport::server().add_service(service);
        let incoming = quorate::protocol::transport::incoming_peers(listener);
        let stop = async move { ended.await.unwrap_or_default() };
        let tls = self.options.tls.clone();
        task::spawn_for_request(quorate::protocol::transport::serve(
            router, incoming, tls, stop,
        ));
        serving
    }

    /// A cluster would not find the traces of a node that joins, so such a node can only be the first. The other new nodes
    /// wait for it, because it is among their seeds and never agrees to their founding.
    async fn found_with_traces(&self) -> Outcome {
        let options = &self.options;
        let answers = seeds::ask_all(options, &options.join).await;
        let is_member = |answer: &Answer| self.seed(answer) == Seed::Member;
        let is_own = |(_, answer): &Answer| matches!(answer, Ok(Introduction::New { token, .. }) if *token == self.token);
        let is_seed = options.join.contains(&options.peer) || answers.iter().any(is_own);
        if is_seed && !answers.iter().any(is_member) {
            return Ok(None);
        }
        Err(StartError::directory(format!(
            "{} has traces, which a cluster would not find. Start this node without --join, as the first node of a \
             cluster, or join with a new directory. If it is a recovered survivor, add it to the other one with `quorate \
             collector recover --add`",
            options.dir.display()
        )))
    }

    /// For a node without seeds, which would found a second cluster after the loss of its disk.
    async fn join_prober(&self, collector: &dyn Collector) -> Outcome {
        sleep(FOUNDING_DELAY).await;
        let prober = self.prober.lock().clone();
        if let Some(address) = prober {
            tracing::warn!(
                address,
                "the data directory is new, but its cluster exists; joining it"
            );
            return self.join_or_found(&[address], collector).await;
        }
        match self.stranger.lock().as_ref() {
            Some((Prober::Doubtful, cluster)) => {
                return Err(StartError::directory(format!(
                    "the cluster {cluster} expects its first node at {}, which had another host name or data directory. \
                     To replace that node, start with --cluster {cluster}. To found a new cluster, name it with --cluster",
                    self.options.peer
                )));
            }
            Some((_, cluster)) => tracing::warn!(
                "founding a new cluster, although the cluster {cluster} expects a node at this address. To join that one, \
                 start with a new directory and --join, or --cluster {cluster}"
            ),
            None => {}
        }
        Ok(None)
    }

    async fn join_or_found(&self, listed: &[String], collector: &dyn Collector) -> Outcome {
        let own = &self.options.peer;
        let founders =
            self.options
                .initial_nodes
                .unwrap_or_else(|| match BTreeSet::from_iter(listed).len() {
                    1 => FOUNDERS_BY_NAME,
                    count => count,
                });
        let (begun, mut has_warned) = (Instant::now(), false);
        collector.waiting(&format!("looking for the cluster at {}", listed.join(",")));
        loop {
            let answers = self.ask(listed).await;
            let seeds = Vec::from_iter(answers.iter().map(|answer| self.seed(answer)));
            let new = founding::new_nodes(&seeds);
            self.seen.lock().clone_from(&new);
            let failure = match founding::choose(own, &seeds, founders) {
                Choice::Found => return Ok(None),
                Choice::Join(_) => match self.join_any(&answers).await {
                    Ok(joined) => return Ok(Some(joined)),
                    Err(failure) => Some(failure),
                },
                _ => self.first_failure(&answers),
            };
            let may_found = new.contains(own) && !seeds.contains(&Seed::Member);
            let is_over = !may_found && begun.elapsed() > JOIN_TIMEOUT;
            let (address, error) = failure.unwrap_or_else(|| {
                let reason = format!(
                    "no cluster exists yet. It is founded when {founders} new nodes that are all in --join see each \
                     other; this node sees {}",
                    Vec::from_iter(new).join(", ")
                );
                (listed.join(","), CallError::new(reason))
            });
            let reason = error.to_string();
            let refused = StartError::Join { address, reason };
            if error.is_lasting || is_over {
                return Err(refused);
            }
            collector.waiting(&refused.to_string());
            if begun.elapsed() > WARNING_DELAY && !std::mem::replace(&mut has_warned, true) {
                tracing::warn!("{refused}; trying again");
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// Asks the seeds, and the new nodes that a name has led to before, for as long as these answer.
    async fn ask(&self, listed: &[String]) -> Vec<Answer> {
        let mut answers = seeds::ask_all(&self.options, listed).await;
        let own = &self.options.peer;
        if listed.contains(own) {
            answers.push((own.clone(), Ok(self.introduction())));
        }
        let seeds = Vec::from_iter(answers.iter().map(|answer| self.seed(answer)));
        let mut earlier = &*self.seen.lock() - &founding::new_nodes(&seeds);
        earlier.retain(|address| answers.iter().all(|(asked, _)| asked != address));
        let more = seeds::ask_all(&self.options, &Vec::from_iter(earlier)).await;
        answers.extend(more.into_iter().filter(|(_, answer)| answer.is_ok()));
        answers
    }

    fn introduction(&self) -> Introduction {
        Introduction::New {
            token: self.token,
            address: self.options.peer.clone(),
            seen: self.seen.lock().clone(),
        }
    }

    fn seed(&self, answer: &Answer) -> Seed<String> {
        match self.checked(answer) {
            Err(_) => Seed::Unusable,
            Ok(Introduction::New { address, seen, .. }) => Seed::New {
                address: address.clone(),
                seen: seen.clone(),
            },
            Ok(Introduction::Member { .. }) => Seed::Member,
        }
    }

    /// The answer, unless it comes from a node that this one cannot work with.
    fn checked<'a>(&self, (_, answer): &'a Answer) -> Result<&'a Introduction, CallError> {
        let introduction = answer.as_ref().map_err(CallError::clone)?;
        match introduction {
            Introduction::Member { cluster, .. } => self.check_name(cluster)?,
            Introduction::New { token, address, .. }
                if *address == self.options.peer && *token != self.token =>
            {
                let problem = format!("another new node has the peer address {address} too");
                return Err(CallError::new(problem));
            }
            Introduction::New { .. } => {}
        }
        Ok(introduction)
    }

    fn check_name(&self, cluster: &str) -> Result<(), CallError> {
        match &self.options.name {
            Some(name) if !is_named(cluster, name) => Err(CallError::new(format!(
                "that node belongs to the cluster {cluster}, not to {name}"
            ))),
            _ => Ok(()),
        }
    }

    /// A seed that is of no use, preferably one that will stay so.
    fn first_failure(&self, answers: &[Answer]) -> Option<(String, CallError)> {
        let failure = |answer: &Answer| Some((answer.0.clone(), self.checked(answer).err()?));
        let failures = answers.iter().filter_map(failure);
        failures.min_by_key(|(_, error)| !error.is_lasting)
    }

    /// Asks each member among the seeds in turn. The error is that of the last one.
    async fn join_any(
        &self,
        answers: &[Answer],
    ) -> Result<(Joined, Vec<Claim>), (String, CallError)> {
        let mut failure = (String::new(), CallError::new("no member answers"));
        for answer in answers {
            if self.seed(answer) == Seed::Member {
                match self.join(&answer.0).await {
                    Ok(joined) => return Ok(joined),
                    Err(error) => failure = (answer.0.clone(), error),
                }
            }
        }
        Err(failure)
    }

    async fn join(&self, address: &str) -> Result<(Joined, Vec<Claim>), CallError> {
        let request = Request::Join {
            token: self.token,
            address: self.options.peer.clone(),
            copies: None,
        };
        let envelope = Envelope {
            body: encode(&request),
            attachments: vec![Default::default()],
            ..Envelope::default()
        };
        let mut connection = Connection::new(address, self.options.tls.as_ref())?;
        let reply = timeout(ANSWER_TIMEOUT, connection.call(envelope)).await;
        let reply = reply.map_err(|_| CallError::new("the node does not answer"))??;
        let joined: Joined = decode(&reply.body)?;
        self.check_name(&joined.cluster)?;
        let replaces = reply.attachments.first().map(|claims| decode(claims));
        Ok((joined, replaces.transpose()?.unwrap_or_default()))
    }
}

#[tonic::async_trait]
impl node_server::Node for Newcomer {
    async fn call(
        &self,
        request: tonic::Request<Envelope>,
    ) -> Result<tonic::Response<Envelope>, tonic::Status> {
        let envelope = request.get_ref();
        let prober = seeds::classify(&self.options, envelope);
        match decode(&envelope.body) {
            Ok(Request::Introduce) => {
                // Otherwise the node with the lowest address would found a cluster that the others refuse to join.
                if let (Some(own), theirs) = (&self.options.name, &envelope.cluster)
                    && !(theirs.is_empty() || is_named(own, theirs) || is_named(theirs, own))
                {
                    let problem = format!(
                        "that new node has --cluster {own}, and this one has --cluster {theirs}"
                    );
                    return Err(tonic::Status::unavailable(problem));
                }
                return Ok(tonic::Response::new(Envelope {
                    body: encode(&self.introduction()),
                    ..Envelope::default()
                }));
            }
            Ok(Request::Probe { address }) if prober == Prober::Own => {
                if self.options.tls.is_some() {
                    let certificates = request.peer_certs();
                    serve::check_certificate(certificates.as_deref().map(Vec::as_slice), &address)?;
                }
                *self.prober.lock() = Some(address);
            }
            Ok(Request::Probe { .. }) => {
                *self.stranger.lock() = Some((prober, envelope.cluster.escape_debug().to_string()));
            }
            _ => {}
        }
        Err(tonic::Status::unavailable(
            "a node with a new directory waits at this address. If a majority has lost its disks, see `quorate collector recover`",
        ))
    }

    type ExchangeStream = futures_util::stream::Empty<Result<Envelope, tonic::Status>>;

    /// The caller repeats its probe as a plain call.
    async fn exchange(
        &self,
        _: tonic::Request<tonic::Streaming<Envelope>>,
    ) -> Result<tonic::Response<Self::ExchangeStream>, tonic::Status> {
        Err(tonic::Status::unimplemented("the node has not joined"))
    }

    async fn deliver(
        &self,
        _: tonic::Request<tonic::Streaming<Envelope>>,
    ) -> Result<tonic::Response<Envelope>, tonic::Status> {
        Err(serve::still_starting())
    }
}
