//! The member's failure detector as a service: it stops the member if it fails, and has metrics.

use quorate::node::PeerState;
use quorate::{GroupId, Node, Replica};
use quorate_kv::Map;

use crate::{Error, Metrics, Service};

/// The group of the failure detector.
pub(crate) const DETECTOR: GroupId = GroupId(7);

pub(crate) fn start(name: &str, kv: &Replica<Map>) -> Result<Service, Error> {
    let node = kv.node().clone();
    let handle = node
        .detect_failures(DETECTOR)
        .map_err(Error::service(name))?;
    let watched = handle.clone();
    Ok(Service::new(name)
        .stops_with(async move { watched.stopped().await })
        .metrics(move |metrics| peer_metrics(&node, metrics))
        .metrics_async(move |mut metrics| {
            let handle = handle.clone();
            async move {
                if let Ok(strain) = handle.look(|swim| swim.strain()).await {
                    let help = "Signs that this member is slow or badly connected, from 0 to 8; each slows its probes";
                    metrics.gauge("quorate_detector_strain", help, strain);
                }
                metrics
            }
        }))
}

fn peer_metrics(node: &Node, metrics: &mut Metrics) {
    let values = node.peer_states().into_iter().flat_map(|(peer, actual)| {
        [PeerState::Alive, PeerState::Suspected, PeerState::Dead].map(|state| {
            let labels = [("peer", peer.0.to_string()), ("state", state.to_string())];
            (labels, u64::from(state == actual))
        })
    });
    let help =
        "1 for the state in which the failure detector sees the peer: alive, suspected, dead";
    metrics.gauges("quorate_peer_state", help, values);
}
