//! The services of a member. Each is a group of its own, and all share the member's disk, connections and client
//! address.

use std::path::PathBuf;

use quorate::driver::{Divergence, ReplayReport, replay};
use quorate::raft::Raft;
use quorate::{GroupId, Node, Replica, StartError};
use quorate_feed::{Feed, FeedService};
use quorate_kv::Map;
use quorate_register::{RegisterService, Registers};
use quorate_transactions::{Groups, Store, Transactions, TransactionsService};
use tonic::service::Routes;

use super::config::NodeConfig;
use crate::outcome::Failure;

/// The group of the key-value store.
pub(in crate::commands) const KV: GroupId = GroupId(1);

/// The group of the write-once registers.
pub(in crate::commands) const REGISTERS: GroupId = GroupId(2);

pub(in crate::commands) const FEED: GroupId = GroupId(3);

pub(in crate::commands) const TRANSACTIONS: GroupId = GroupId(4);

/// The records of the store that takes part in them; no machine has this group.
const STORE: GroupId = GroupId(5);

/// The group for messages that members exchange outside the transactions' machine.
const REASONS: GroupId = GroupId(6);

/// A group that every member has a part in, as its recorded lives are read.
pub(in crate::commands) struct Group {
    /// Its number on all members.
    pub(in crate::commands) id: GroupId,
    /// The name of the service that the group's machine provides.
    pub(in crate::commands) name: &'static str,
    /// Runs the event logs of this member's part through its machine again.
    pub(in crate::commands) replay: Replay,
}

type Replay = fn(&NodeConfig, &[PathBuf]) -> Result<ReplayReport, Divergence>;

/// All groups of a member.
pub(in crate::commands) const GROUPS: &[Group] = &[
    Group {
        id: KV,
        name: "key-value store",
        replay: |member, logs| replay::<Raft<Map>>(&member.kv(member.node.id), logs),
    },
    Group {
        id: REGISTERS,
        name: "registers",
        replay: |member, logs| replay::<quorate_register::Member>(&member.registers(), logs),
    },
    Group {
        id: FEED,
        name: "feed",
        replay: |member, logs| replay::<quorate_feed::Member>(&member.feed(), logs),
    },
    Group {
        id: TRANSACTIONS,
        name: "transactions",
        replay: |member, logs| replay::<quorate_transactions::Member>(&member.transactions(), logs),
    },
];

/// The services of a member, started.
pub(in crate::commands) struct Services {
    pub(super) kv: Replica<Map>,
    pub(super) registers: Registers,
    /// None on a member that has lost its records of them.
    pub(super) transactions: Option<(Transactions, Store)>,
    feed: Feed,
}

impl Services {
    /// Starts this member's part of every group.
    pub(in crate::commands) fn start(node: &Node, config: &NodeConfig) -> Result<Self, Failure> {
        let kv = quorate_kv::start(node, KV, config.raft.clone(), config.reads);
        let kv = kv.map_err(refusal)?;
        let registers = Registers::start(node, REGISTERS);
        let registers = registers.map_err(|error| Failure::fault(error.to_string()))?;
        let transactions = match transactions(node) {
            Err(_) if node.has_lost(TRANSACTIONS) => None,
            started => Some(started?),
        };
        let feed = Feed::start(node, FEED, &quorate_feed::Options::default());
        let feed = feed.map_err(|error| Failure::fault(error.to_string()))?;
        kv.share_members_with(registers.clone());
        kv.share_members_with(feed.clone());
        if let Some((transactions, _)) = &transactions {
            kv.share_members_with(transactions.clone());
        }
        Ok(Services {
            kv,
            registers,
            transactions,
            feed,
        })
    }

    /// The gRPC services for clients.
    pub(super) fn routes(&self) -> Routes {
        let mut routes = quorate_kv::routes(self.kv.clone());
        routes = routes.add_service(RegisterService::new(self.registers.clone()).into_server());
        routes = routes.add_service(FeedService::new(self.feed.clone()).into_server());
        if let Some((transactions, store)) = self.transactions.clone() {
            routes =
                routes.add_service(TransactionsService::new(transactions, store).into_server());
        }
        routes
    }

    /// Returns once one of them has stopped, with its name.
    pub(super) async fn stopped(&self) -> &'static str {
        tokio::select! {
            () = self.kv.stopped() => "key-value store",
            () = self.registers.stopped() => "register service",
            () = self.transactions_stopped() => "transaction service",
            () = self.feed.stopped() => "broadcast service",
        }
    }

    /// Returns once this member's part in transactions has stopped; never if it has none.
    async fn transactions_stopped(&self) {
        match &self.transactions {
            Some((part, _)) => part.stopped().await,
            None => std::future::pending().await,
        }
    }
}

fn transactions(node: &Node) -> Result<(Transactions, Store), Failure> {
    let fault = |error: &dyn std::error::Error| Failure::fault(error.to_string());
    let (store, participant) = Store::open(node, STORE).map_err(|error| fault(&error))?;
    let groups = Groups {
        commit: TRANSACTIONS,
        reasons: REASONS,
    };
    let transactions = Transactions::start(node, groups, participant);
    Ok((transactions.map_err(|error| fault(&error))?, store))
}

fn refusal(error: StartError) -> Failure {
    match error {
        StartError::Config(_) => Failure::usage(error.to_string()),
        StartError::Group(_) => Failure::fault(error.to_string()),
    }
}
