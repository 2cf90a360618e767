//! The key spaces of the key-value store as a part of its service: their groups, metrics and access rules.

use quorate::{GroupId, Replica};
use quorate_access::{Policy, Right, Rule};
use quorate_kv::spaces::{AvailableStatus, Kind, Spaces};
use quorate_kv::{Map, proto};

use crate::built_in::AVAILABLE_NAME;
use crate::data::DataTable;
use crate::{Error, Metrics, Service};

/// The group of the available (AP) key spaces.
pub const AVAILABLE: GroupId = GroupId(8);

/// The questions between members about their progress. No machine runs in this group.
const PROBES: GroupId = GroupId(10);

/// Starts the key spaces, and adds them and the store's routes to its `service`.
pub(crate) fn add_to(
    mut service: Service,
    kv: &Replica<Map>,
    table: &DataTable,
) -> Result<Service, Error> {
    let spaces = Spaces::start(kv, AVAILABLE, PROBES).map_err(Error::service(&service.name))?;
    let table = table.clone();
    let routes = spaces.routes_with(kv.clone(), move |details| table.describe(details));
    let (replica_stopped, watched) = (service.stopped.take(), spaces.clone());
    Ok(service
        .data(AVAILABLE_NAME, spaces.clone())
        .grpc_routes(proto::kv_server::SERVICE_NAME, routes.into_axum_router())
        .stops_with(async move {
            tokio::select! {
                Some(()) = async { replica_stopped?.await; Some(()) } => {}
                () = watched.stopped() => {}
            }
        })
        .metrics_async(move |metrics| collect(spaces.clone(), metrics)))
}

async fn collect(spaces: Spaces, mut metrics: Metrics) -> Metrics {
    let defined = spaces.list();
    let counts = [Kind::Cp, Kind::Ap, Kind::SingleSite].map(|kind| {
        let of_kind = defined.iter().filter(|space| space.mode.kind() == kind);
        ([("kind", kind.to_string())], of_kind.count() as u64)
    });
    metrics.gauges(
        "quorate_kv_spaces",
        "Key spaces that this member knows, by kind: cp, ap, single-site",
        counts,
    );
    if let Some(status) = spaces.status().await {
        available_metrics(&status, &mut metrics);
    }
    metrics
}

fn available_metrics(status: &AvailableStatus, metrics: &mut Metrics) {
    metrics.gauge(
        "quorate_kv_ap_keys",
        "Keys of AP spaces, including deleted ones that still have a tombstone",
        status.keys,
    );
    let help = "Deletions in AP spaces that are kept until all members have them";
    metrics.gauge("quorate_kv_ap_tombstones", help, status.tombstones);
    let help = "Size of all versions in AP spaces; writes are refused at 1 GiB";
    metrics.gauge("quorate_kv_ap_size_bytes", help, status.size_bytes);
    let help = "Requests that wait for writes that their session depends on";
    metrics.gauge("quorate_kv_ap_waiting", help, status.waiting);
    let help = "Writes in AP spaces that only this member is known to have, and that would be lost with its disk";
    metrics.gauge(
        "quorate_kv_ap_unreplicated_writes",
        help,
        status.unreplicated,
    );
    let lags = status.peers.iter();
    let lags = lags.map(|peer| ([("peer", peer.id.0.to_string())], peer.lag));
    let help = "Writes of this member in AP spaces that a peer has not confirmed; the maximum lag of a space applies to it";
    metrics.gauges("quorate_kv_ap_lag_writes", help, lags);
}

/// Adds the rules of the service `Levels`, except for `ChangeSpace`, which also needs the owners of sessions.
pub(crate) fn protect(policy: Policy) -> Policy {
    let read = |proto::ReadRequest { key, range, .. }| {
        vec![match range {
            Some(proto::ReadRange { end, .. }) => Right::ReadRange { start: key, end },
            None => Right::Read(key),
        }]
    };
    let write = |request: proto::WriteAvailableRequest| vec![Right::Write(request.key)];
    let (start, end) = Default::default();
    policy
        .route(path("Read"), Rule::by_message(read))
        .route(path("WriteAvailable"), Rule::by_message(write))
        // A filter checks each write of this stream.
        .route(path("PipelineAvailable"), Right::Listed)
        .route(path("ListSpaces"), Right::Listed)
        .route(path("Export"), Right::ReadRange { start, end })
        .route(path("Import"), Right::Admin)
        .route(path("HandOverWrites"), Right::Admin)
}

pub(crate) fn path(method: &str) -> String {
    format!("/{}/{method}", proto::levels_server::SERVICE_NAME)
}
