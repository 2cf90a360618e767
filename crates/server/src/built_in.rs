//! The services that every member runs. Each is one group, and one row of [`BUILT_IN`].

use std::cell::OnceCell;
use std::path::PathBuf;

use axum::Router;
use axum::routing::any;
use quorate::node::{Finding, Severity};
use quorate::protocol::driver::{Divergence, ReplayReport, replay};
use quorate::replica::{RoleName, Unsupported};
use quorate::{Bytes, GroupId, Replica};
use quorate_client::Backup;
use quorate_feed::{Feed, FeedService};
use quorate_kv::Map;
use quorate_register::{RegisterService, Registers};
use quorate_transactions::{
    ContradictionsService, Groups, RetiredStore, Store, Transactions, TransactionsService,
    report_keys,
};
use tonic::Status;
use tonic::body::Body;

use crate::data::{DataTable, InViews, KeyValueStore};
use crate::transaction_views::TransactionViews;
use crate::{Config, Error, Metrics, Service, access};

/// The group of the key-value store. Its log also decides the members of the cluster.
pub const KV: GroupId = GroupId(1);

/// The group of the write-once registers.
pub const REGISTERS: GroupId = GroupId(2);

/// The group of the feed.
pub const FEED: GroupId = GroupId(3);

/// The group of transactions over several stores.
pub const TRANSACTIONS: GroupId = GroupId(4);

/// The records of the store that takes part in transactions. No machine runs in this group.
const TRANSACTION_STORE: GroupId = GroupId(5);

/// The messages that members exchange outside the transactions' machine.
const TRANSACTION_REASONS: GroupId = GroupId(6);

/// The members' reports on whether their stores for transactions have keys.
const TRANSACTION_KEYS: GroupId = GroupId(11);

/// The refusal of a write to the store for transactions, unless the configuration allows it.
const UNREPLICATED: &str = "the keys of `quorate txn` have one copy, which is lost with its disk. Use `quorate kv txn` for \
    replicated keys, or set `unreplicated_transactions = true` in the member's configuration";

pub(crate) const KV_NAME: &str = "key-value store";
pub(crate) const AVAILABLE_NAME: &str = "AP key spaces";

/// The parts that the built-in services share while they start.
pub(crate) struct Starting<'s> {
    /// For the service that reports the member's status.
    table: &'s DataTable,
    config: &'s Config,
    registers: OnceCell<Registers>,
}

/// Starts all services of [`BUILT_IN`], in its order.
pub(crate) fn start_all(
    kv: &Replica<Map>,
    table: &DataTable,
    config: &Config,
) -> Result<Vec<Service>, Error> {
    let starting = Starting {
        table,
        config,
        registers: OnceCell::new(),
    };
    let start = |one: &BuiltIn| (one.start)(one.name, kv, &starting);
    BUILT_IN.iter().map(start).collect()
}

/// A service that every member runs.
pub(crate) struct BuiltIn {
    pub(crate) group: GroupId,
    pub(crate) name: &'static str,
    /// Starts the service with the given name. The replica leads to the node, and decides the members.
    start: fn(&str, &Replica<Map>, &Starting<'_>) -> Result<Service, Error>,
    /// Runs a member's event logs through the group's machine again.
    pub(crate) replay: fn(&Config, &[PathBuf]) -> Result<ReplayReport, Divergence>,
}

pub(crate) const BUILT_IN: &[BuiltIn] = &[
    BuiltIn {
        group: KV,
        name: KV_NAME,
        start: |name, kv, it| crate::spaces::add_to(key_value_store(name, kv), kv, it.table),
        replay: |config, logs| {
            config
                .consensus
                .replay(&config.kv_machine(config.node.id), logs)
        },
    },
    BuiltIn {
        group: REGISTERS,
        name: "registers",
        start: registers,
        replay: |config, logs| {
            let machine = quorate_register::member_config(config.node.id, config.founders());
            replay::<quorate_register::Member>(&machine, logs)
        },
    },
    BuiltIn {
        group: FEED,
        name: "feed",
        start: |name, kv, _| feed(name, kv),
        replay: |config, logs| quorate_feed::replay(config.node.id, config.founders(), logs),
    },
    BuiltIn {
        group: TRANSACTIONS,
        name: "transactions",
        start: transactions,
        replay: |config, logs| {
            quorate_transactions::replay(config.node.id, config.founders(), logs)
        },
    },
    BuiltIn {
        group: crate::detector::DETECTOR,
        name: "failure detector",
        start: |name, kv, _| crate::detector::start(name, kv),
        replay: |config, logs| {
            replay::<quorate::protocol::swim::Swim>(&config.node.detector_config(), logs)
        },
    },
    BuiltIn {
        group: crate::AVAILABLE,
        name: AVAILABLE_NAME,
        // The key-value store starts this group, because they share their routes.
        start: |name, _, _| Ok(Service::new(name)),
        replay: |config, logs| {
            let machine = quorate_kv::spaces::gossip_config(config.node.id);
            replay::<quorate_kv::spaces::Gossip>(&machine, logs)
        },
    },
];

fn key_value_store(name: &str, kv: &Replica<Map>) -> Service {
    let (current, awaited) = (kv.clone(), kv.clone());
    Service::of_replica(name, kv)
        .data(name, KeyValueStore(kv.clone()))
        .descriptors(quorate_kv::proto::FILE_DESCRIPTOR_SET)
        .metrics(move |metrics| leadership_metrics(&current, metrics))
        .metrics_async(move |metrics| log_metrics(awaited.clone(), metrics))
}

fn leadership_metrics(kv: &Replica<Map>, metrics: &mut Metrics) {
    let status = kv.status();
    let help = "Latest term of this member; a new one is an election";
    metrics.gauge("quorate_raft_term", help, status.term.0);
    let leads = status.role == RoleName::Leader;
    metrics.gauge("quorate_raft_is_leader", "1 if this member leads", leads);
    let help = "1 if this member knows a leader";
    metrics.gauge("quorate_raft_has_leader", help, status.leader.is_some());
}

async fn log_metrics(kv: Replica<Map>, mut metrics: Metrics) -> Metrics {
    if let Ok(last) = kv.last_applied().await {
        let help = "Last log entry that this member has applied";
        metrics.gauge("quorate_raft_applied_index", help, last.0);
    }
    if let Ok(last) = kv.last_entry().await {
        let help = "Last entry of this member's log";
        metrics.gauge("quorate_raft_last_index", help, last.0);
    }
    if let Ok(open) = kv.sessions().await {
        let help =
            "Open sessions of clients; beyond raft.max_sessions the least recently used expire";
        metrics.gauge("quorate_raft_sessions", help, open);
    }
    metrics
}

fn registers(name: &str, kv: &Replica<Map>, starting: &Starting<'_>) -> Result<Service, Error> {
    let registers = Registers::start(kv.node(), REGISTERS).map_err(Error::service(name))?;
    let watched = starting.registers.get_or_init(|| registers.clone()).clone();
    Ok(Service::new(name)
        .data(
            name,
            InViews(
                registers.clone(),
                Backup::BuiltIn,
                Some(registers.compare(REGISTERS, kv)),
            ),
        )
        .grpc(RegisterService::new(registers.clone()).into_server())
        .descriptors(quorate_register::proto::FILE_DESCRIPTOR_SET)
        .policy(access::registers())
        .stops_with(async move { watched.stopped().await })
        .metrics(move |metrics| {
            let status = registers.status();
            let help = "Registers whose value this member knows";
            metrics.gauge("quorate_registers_known", help, status.known);
            let help = "Pending requests to registers";
            metrics.gauge("quorate_registers_waiting", help, status.waiting);
        }))
}

fn feed(name: &str, kv: &Replica<Map>) -> Result<Service, Error> {
    let options = quorate_feed::Options::default();
    let feed = Feed::start(kv.node(), FEED, &options).map_err(Error::service(name))?;
    Ok(Service::new(name)
        .data(
            name,
            InViews(feed.clone(), Backup::BuiltIn, Some(feed.compare(FEED, kv))),
        )
        .grpc(FeedService::new(feed.clone()).into_server())
        .descriptors(quorate_feed::proto::FILE_DESCRIPTOR_SET)
        .policy(access::feed())
        .stops_with(async move { feed.stopped().await }))
}

fn transactions(name: &str, kv: &Replica<Map>, starting: &Starting<'_>) -> Result<Service, Error> {
    let node = kv.node();
    // No other member has the store's records.
    let mut remains = Vec::new();
    if node.log().is_damaged(TRANSACTION_STORE) {
        remains = RetiredStore::remains(node, TRANSACTION_STORE).map_err(Error::service(name))?;
        let given_up = node.give_up(&[TRANSACTIONS, TRANSACTION_STORE]);
        given_up.map_err(Error::service(name))?;
    }
    if node.has_lost(TRANSACTIONS) {
        return Ok(lost_transactions(name, kv, remains));
    }
    let started = Store::open(node, TRANSACTION_STORE)
        .map_err(Error::service(name))
        .and_then(|(store, participant)| {
            if !starting.config.unreplicated_transactions {
                store.refuse_writes(UNREPLICATED);
            }
            let groups = Groups {
                commit: TRANSACTIONS,
                reasons: TRANSACTION_REASONS,
            };
            let transactions = Transactions::start(node, groups, participant);
            Ok((transactions.map_err(Error::service(name))?, store))
        });
    let (transactions, store) = match started {
        // A restored member finds out whether the group is lost only by starting it.
        Err(_) if node.has_lost(TRANSACTIONS) => return Ok(lost_transactions(name, kv, remains)),
        started => started?,
    };
    report_keys(node, TRANSACTION_KEYS, Some(store.clone()));
    let (watched, scrubbed) = (transactions.clone(), store.clone());
    let registers = starting.registers.get().expect("the registers start first");
    let views = TransactionViews::start(transactions.clone(), registers, kv);
    Ok(Service::new(name)
        // Each member's store has other keys, so there are no copies to compare.
        .data(name, InViews(views, Backup::LeftOut, None))
        .findings(move || {
            let damaged = |why| Finding::new("store_damaged", Severity::Critical, why);
            Vec::from_iter(scrubbed.damage().map(damaged))
        })
        .grpc(TransactionsService::new(transactions.clone(), store.clone()).into_server())
        .grpc(ContradictionsService::new(node).into_server())
        .descriptors(quorate_transactions::proto::FILE_DESCRIPTOR_SET)
        .policy(access::transactions())
        .stops_with(async move { watched.stopped().await })
        .metrics(move |metrics| {
            let help = "Transactions submitted to this member that have no outcome yet";
            metrics.gauge("quorate_transactions_open", help, transactions.open());
            let help = "Transactions that keep keys locked until their outcome is known";
            metrics.gauge("quorate_transactions_in_doubt", help, store.in_doubt(0).1);
            let help = "Passes in which the scrub has read the files of the store for transactions";
            metrics.counter("quorate_transactions_scrubs", help, store.scrubs());
        }))
}

/// Serves the keys that the member's store has left, with the `remains` of its records. Answers all other calls with the reason
/// why this member takes no part in transactions.
fn lost_transactions(name: &str, kv: &Replica<Map>, remains: Vec<Bytes>) -> Service {
    let until = match Unsupported::check(kv.consensus(), Unsupported::MEMBERSHIP_CHANGES) {
        Ok(()) => "it is removed and added again with an empty data directory",
        Err(_) => "a new cluster replaces this one, whose members are fixed",
    };
    match RetiredStore::open(kv.node(), TRANSACTION_STORE, remains) {
        Ok(Some(store)) => {
            let refusal = Status::failed_precondition(format!(
                "member {} lost its records of transactions to damage, and takes no part in them until {until}. Its keys can \
                 still be listed",
                kv.id().0
            ));
            return Service::new(name)
                .grpc(TransactionsService::retired(kv.node(), store, refusal).into_server())
                .grpc(ContradictionsService::new(kv.node()).into_server())
                .descriptors(quorate_transactions::proto::FILE_DESCRIPTOR_SET)
                .policy(access::transactions());
        }
        Ok(None) => report_keys(kv.node(), TRANSACTION_KEYS, None),
        Err(error) => {
            tracing::error!(%error, "the keys of the store for transactions cannot be read")
        }
    }
    let status = Status::failed_precondition(format!(
        "member {} lost its store for transactions with its disk, and takes no part in them until {until}",
        kv.id().0
    ));
    let service = quorate_transactions::proto::transactions_server::SERVICE_NAME;
    let refuse = any(async move || status.into_http::<Body>());
    Service::new(name)
        .http(Router::new().route(&format!("/{service}/{{method}}"), refuse))
        .requires(crate::Right::Listed)
}
