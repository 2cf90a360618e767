//! Since commit e82b0145: the verbs that all replicas share, the calls for the leader, a stopped member, and the paths in modules.

use crate::anywhere::{self, Balance, GROUP, Ledger, PATIENCE, credit};
use crate::stored::patiently;
use crate::{Failure, cluster, ensure};
use quorate::node::{Finding, Node, RepairError, Severity, StoppedMember, Tls};
use quorate::protocol::raft::Raft;
use quorate::protocol::transport::tls::Policy;
use quorate::protocol::transport::{Gathering, SmallCodec, Traffic, Transport};
use quorate::replica::{
    AsLeader, MembersChange, Observer, ObserverAccess, ObserverOptions, Outcome, Reads, RoleName,
};
use quorate::testing::{Cluster, simulate};
use quorate::{Index, NodeId, Replica, RequestError};
use std::path::Path;
use std::time::Duration;

pub async fn run(data: &Path) -> Result<(), Failure> {
    let banks = anywhere::start(data, Reads::Confirmed).await?;
    let session = patiently(async || banks[0].new_session().await).await?;
    patiently(async || banks[1].apply_in(session, 1, credit("anna", 5)).await).await?;
    let again = patiently(async || banks[2].apply_in(session, 1, credit("anna", 5)).await).await?;
    ensure(
        matches!(
            again,
            Outcome::Applied(Balance(5)) | Outcome::Repeated(Balance(5))
        ),
        "a session is valid at every member",
    )?;
    patiently(async || banks[2].query("anna".to_owned()).await).await?;
    ensure(
        banks[2].query_local("anna".to_owned()).await? == Balance(5),
        "a member reads its own state",
    )?;

    let at_leader = async || -> Result<Balance, Failure> {
        let leader = banks.iter().find(|it| it.status().role == RoleName::Leader);
        let leader = leader.ok_or("there is no leader")?.as_leader();
        leader.write(session, 2, credit("anna", 2)).await?;
        Ok(leader.read("anna".to_owned()).await?)
    };
    ensure(
        patiently(at_leader).await? == Balance(7),
        "the leader writes and reads",
    )?;
    observe(&banks).await?;

    for bank in &banks {
        patiently(async || bank.query("anna".to_owned()).await).await?;
    }
    let syncs = banks[0].node().log().sync_times();
    ensure(
        syncs.count() > 0 && syncs.sum() > Duration::ZERO && syncs.buckets().count() > 0,
        "a log measures its syncs",
    )?;
    let stopped = banks[0].clone();
    anywhere::stop(banks).await?;
    let refused = stopped.apply(credit("anna", 1)).await;
    ensure(
        refused.is_err_and(|error| !error.may_take_effect()) && RequestError::Busy.is_retryable(),
        "an error says whether a request may be repeated",
    )?;
    drop(stopped);

    let member = StoppedMember::open(&data.join("2"))?;
    let (state, Index(_)) = member.state::<Raft<Ledger>, _>(GROUP, Ledger::default())?;
    let balance = quorate::StateMachine::query(&state, &"anna".to_owned());
    ensure(
        member.protocol(GROUP)? == "raft" && balance == Balance(8) && member.losses().is_empty(),
        "a stopped member is read",
    )?;
    let names = Severity::ALL.iter().map(|level| level.name());
    ensure(
        names.eq(["notice", "degraded", "unready", "critical"]),
        "the levels of findings have their names",
    )
}

async fn observe(banks: &[Replica<Ledger>]) -> Result<(), Failure> {
    for bank in banks {
        bank.allow_observers(ObserverAccess::read_write())?;
    }
    let members = banks[0].node().options().members.clone();
    let peers = members.into_iter().map(|(id, member)| (id, member.peer));
    let options = ObserverOptions::new(cluster::NAME, GROUP, peers);
    let observer = Observer::start(options, Ledger::default())?;
    observer.ready(PATIENCE).await?;
    let session = patiently(async || observer.new_session().await).await?;
    patiently(async || observer.apply_in(session, 1, credit("anna", 1)).await).await?;
    patiently(async || observer.query("anna".to_owned()).await).await?;
    ensure(
        observer.query_local("anna".to_owned()).await? == Balance(8),
        "an observer has the same verbs",
    )?;
    observer.shutdown().await;
    Ok(())
}

/// Only compiled.
#[allow(dead_code)]
async fn other_calls(bank: Replica<Ledger>, change: MembersChange) -> Result<(), Failure> {
    let leader: AsLeader<'_, Ledger> = bank.as_leader();
    let session = leader.open_session().await?;
    let _: Outcome<Balance> = leader.begin_write(session, 1, credit("anna", 1))?.await?;
    let _: (Balance, Index) = leader.read_at("anna".to_owned()).await?;
    let _: Vec<NodeId> = leader.change_members(&change).await?;
    let _: Vec<NodeId> = leader.wait_for_members_change(&change).await?;
    leader.hand_over(Some(NodeId(2))).await?;
    let _: (Duration, Vec<Finding>) = (bank.lag(), bank.findings());
    let node: &Node = bank.node();
    node.start_probes();
    match node.repair_error() {
        Some(RepairError::Lost { group, what, .. }) => Err(format!("{what} of {group:?}").into()),
        Some(RepairError::NoAnswer { member, .. }) => Err(format!("{member:?} is down").into()),
        _ => Ok(()),
    }
}

/// Only compiled.
#[allow(dead_code)]
async fn serving(tls: Tls, transport: Transport) -> Result<Tls, Failure> {
    quorate::process::raise_open_files_limit();
    let (stream, _) = quorate::process::bind("127.0.0.1:0")
        .await?
        .accept()
        .await?;
    quorate::process::notify_ready();
    let _ = (Gathering::new(stream), SmallCodec::<(), ()>::default());
    for (peer, traffic) in transport.traffic() {
        let Traffic {
            sent_bytes: _,
            received_bytes: _,
            ..
        } = traffic;
        transport.redirect(peer, "127.0.0.1:1");
    }
    let mut policy = Policy::default();
    (policy.refuses_tls12, policy.refuses_tls13) = (false, true);
    policy.tls12_suites = Some(Vec::from_iter(
        Policy::tls12_suites().into_iter().map(str::to_owned),
    ));
    policy.revocations = Some("revoked.crl".into());
    (policy.common_names, policy.hosts) = (vec!["n1".to_owned()], vec!["127.0.0.1".to_owned()]);
    Ok(tls.restricted(policy)?)
}

/// Only compiled, because a simulation must be a test.
#[allow(dead_code)]
fn power_failure() {
    simulate(10, async || -> Result<(), Failure> {
        let start = |node: &Node, _: &Path| {
            let tuning = anywhere::tuning();
            Ok(Replica::start(node, GROUP, tuning, Ledger::default())?)
        };
        let mut cluster = Cluster::start(3, start).await?;
        cluster.slow_disk(NodeId(1), Duration::from_millis(50));
        cluster.delay(NodeId(1), NodeId(2), Duration::from_millis(20));
        cluster.jump_clock(NodeId(2), -60);
        Ok(cluster.lose_power(NodeId(3)).await?)
    });
}
