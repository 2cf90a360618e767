//! Opening the Raft node, and restoring it from the other nodes if its files are damaged.

use crate::call::Introduction;
use crate::contact::Contact;
use crate::directory::{Identity, MEMBER};
use crate::peers::peer_tls;
use crate::start::FIRST;
use crate::{Collector, Options, StartError, aside, inventory, seeds};
use quorate::storage::OpenError;
use quorate::transport::FetchError;
use quorate::{Network, Node, NodeError, NodeId, NodeOptions};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use tokio::net::TcpListener;
use tokio::time::sleep;

/// How long a restore waits for the other nodes. The next start tries again.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_PAUSE: Duration = Duration::from_millis(500);

/// Opens the Raft node. After a restore, call [`Identity::set_restoring`] once the node is connected.
pub(crate) async fn open(
    options: &Options,
    identity: &mut Identity,
    listener: TcpListener,
    collector: &dyn Collector,
) -> Result<Node, StartError> {
    let dir = &options.dir;
    let failed = || StartError::io(format!("setting the folder `{MEMBER}` aside"));
    if identity.is_restoring {
        drop(listener);
        Identity::delete_member(dir)?;
        return restore(options, identity, collector).await;
    }
    let error = match open_intact(options, identity, listener) {
        Err(NodeError::Log(error)) => error,
        opened => return opened.map_err(StartError::directory),
    };
    match &error {
        OpenError::Damaged { .. } => {}
        OpenError::Identity { problem, .. } if problem.contains("damaged") => {}
        // The disk has lost writes, which need not have been those of this folder alone.
        OpenError::Identity { problem, .. } if problem.contains("lacks entries") => {
            inventory::distrust_store(dir).map_err(failed())?;
            inventory::distrust_log(dir).map_err(failed())?;
        }
        _ => return Err(StartError::directory(error)),
    }
    identity.set_restoring(dir, true)?;
    aside::set_aside(dir, MEMBER, &error).map_err(failed())?;
    restore(options, identity, collector).await
}

fn settings(options: &Options, identity: &Identity) -> (NodeOptions, Network) {
    let own = [(identity.node, options.peer.clone())];
    let dir = options.dir.join(MEMBER);
    let mut node = NodeOptions::new(identity.cluster.clone(), identity.node, own, dir);
    node.event_log.clone_from(&options.event_log);
    let mut network = Network::new();
    network.tls = peer_tls(options.tls.as_ref());
    network.listen.clone_from(&options.listen);
    (node, network)
}

fn open_intact(
    options: &Options,
    identity: &Identity,
    listener: TcpListener,
) -> Result<Node, NodeError> {
    let (mut node, mut network) = settings(options, identity);
    // Once the node is a member, the roster has the present addresses of the others.
    network.joins = identity.node != FIRST && !node.has_joined();
    if network.joins {
        // This node may have moved to a seed's address, and a member of release 0.3 may have named one address twice.
        let mut addresses = BTreeSet::from([&options.peer]);
        let seeds = identity.seeds.iter();
        let seeds = seeds.filter(|(_, address)| addresses.insert(address));
        node.members
            .extend(seeds.map(|(id, address)| (NodeId(*id), address.into())));
    }
    Node::open_with(listener, node, network)
}

/// Gets the table and this node's promises from all other nodes. The node keeps its id, and so its copies still count.
async fn restore(
    options: &Options,
    identity: &Identity,
    collector: &dyn Collector,
) -> Result<Node, StartError> {
    let contact = Contact::read(&options.dir).unwrap_or_default();
    let known = options.join.iter().chain(identity.seeds.values());
    let known = Vec::from_iter(BTreeSet::from_iter(known.chain(&contact.peers).cloned()));
    let begun = Instant::now();
    loop {
        let (mut node, network) = settings(options, identity);
        for (address, answer) in seeds::ask_all(options, &known).await {
            if let Ok(Introduction::Member { cluster, node: id }) = answer
                && cluster == identity.cluster
            {
                node.members.entry(id).or_insert_with(|| address.into());
            }
        }
        let reason = match node.members.len() {
            1 => "no other node answers".to_owned(),
            _ => match Node::restore_in(node, network).await {
                Ok(node) => {
                    tracing::warn!("the Raft node is restored from the other nodes");
                    return Ok(node);
                }
                // A node that waits to join gives the same answer as an earlier release.
                Err(error) => error.to_string().replace(
                    &FetchError::Earlier.to_string(),
                    "it has an empty disk, or runs an earlier release",
                ),
            },
        };
        let problem = format!(
            "cannot restore the damaged folder `{MEMBER}` yet: {reason}. Start all other nodes, or remove those that are lost. If \
             a majority has lost this folder, see `quorate collector recover`. Keep this directory: its traces are intact"
        );
        if begun.elapsed() > RESTORE_TIMEOUT {
            return Err(StartError::directory(problem));
        }
        collector.waiting(&problem);
        sleep(RETRY_PAUSE).await;
    }
}
