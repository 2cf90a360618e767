//! Since commit e82b0145: a store that is lost, damaged or restarted, and its observer.

use super::{Bank, SHORT, options, patiently};
use crate::anywhere::{Balance, Entry, GROUP, PATIENCE, credit};
use crate::shelf::{Contents, Shelf};
use crate::{Failure, ensure};
use quorate::node::{Finding, Node};
use quorate::replica::{Comparison, GroupSet, ObserverAccess, Outcome};
use quorate::stored::{
    Batch, Checksum, Damaged, Salvage, Salvaged, Store, StoreError, StoreOptions, StoreStatus,
    StoredObserver,
};
use quorate::testing::{Cluster, ClusterOptions, StartFailure};
use quorate::{Index, NodeId};
use std::path::Path;
use std::sync::Arc;

fn bank(node: &Node, dir: &Path) -> Result<Bank, StartFailure> {
    let bank = Bank::start(node, GROUP, options(SHORT), Shelf::open(dir)?)?;
    bank.allow_observers(ObserverAccess::read_write());
    Ok(bank)
}

fn anna(contents: &Arc<Contents>) -> u64 {
    contents.balance("anna")
}

fn has_answer(outcome: Outcome<Balance>, expected: u64) -> bool {
    matches!(outcome, Outcome::Applied(it) | Outcome::Repeated(it) if it == Balance(expected))
}

pub async fn run() -> Result<(), Failure> {
    let mut options = ClusterOptions::new(3);
    options.timeout = PATIENCE;
    let mut cluster = Cluster::start_with(options, bank).await?;
    let leader = cluster.leader_among(|bank| Some(bank.clone())).await?;
    let session = patiently(async || cluster[leader].new_session().await).await?;
    let first = async || (cluster[leader].apply_in(session, 1, credit("anna", 5))).await;
    ensure(has_answer(patiently(first).await?, 5), "a store answers")?;

    let [first, second, third] = [1, 2, 3].map(NodeId);
    cluster.lose_service_dir(first).await?;
    cluster.restart(first).await?;
    cluster.ready(first).await?;
    let found = patiently(async || cluster[first].query(anna).await).await?;
    ensure(
        found == 5 && cluster[first].query_local(anna).await? == 5,
        "a lost store is filled again",
    )?;

    let damaged = &cluster[second];
    damaged.report_damage(&Damaged::new("a page has a wrong checksum"));
    let is_replaced = async || {
        let status = damaged.store_status();
        status.imported_images > 0 && status.damage.is_none()
    };
    (cluster.wait_until("an image replaces a damaged store", is_replaced)).await?;

    let dir = tempfile::tempdir()?;
    observe(&cluster, dir.path()).await?;

    let node = cluster[third].node().clone();
    node.stop_group(GROUP).await?;
    cluster[third].stopped().await;
    let again = bank(&node, &cluster.dir(third))?;
    again.ready(PATIENCE).await?;
    ensure(
        patiently(async || again.query(anna).await).await? == 7,
        "a group is started again",
    )
}

async fn observe(cluster: &Cluster<Bank>, dir: &Path) -> Result<(), Failure> {
    let (options, store) = (cluster.observer_options(GROUP), Shelf::open(dir)?);
    let images = dir.join("images");
    let observer = StoredObserver::start(options, StoreOptions::default(), store, images)?;
    observer.ready(PATIENCE).await?;
    ensure(
        observer.query_local(anna).await? == 5,
        "an observer has the store",
    )?;
    let session = patiently(async || observer.new_session().await).await?;
    let forward = async || observer.apply_in(session, 1, credit("anna", 2)).await;
    ensure(
        has_answer(patiently(forward).await?, 7)
            && patiently(async || observer.query(anna).await).await? == 7,
        "and forwards a command",
    )?;
    observer.shutdown().await;
    Ok(())
}

/// Only compiled.
#[allow(dead_code)]
async fn other_calls(
    bank: Bank,
    observer: StoredObserver<Shelf>,
    set: GroupSet<Bank>,
) -> Result<Salvaged, Failure> {
    let StoreStatus {
        failed_command,
        checksum_error: _,
        ..
    } = bank.store_status();
    let _: (Option<Comparison>, Vec<Finding>) = (bank.comparison(), bank.findings());
    let _ = bank.store_error().map(|error| error.to_string());
    bank.as_leader().hand_over(None).await?;
    let _: Bank = set.restart("on disk").await?;

    let _: Balance = observer.apply(credit("anna", 1)).await?;
    let _: Index = observer.changed(observer.status().applied).await?;
    let _: StoreStatus = observer.store_status();
    observer.report_damage(&Damaged::new("damaged"));
    observer.stopped().await;

    let mut options = StoreOptions::default();
    (options.reject, options.checksum_version) = (failed_command, 1);
    let mut salvage = Salvage::new("data/1", GROUP, "data/1/store");
    salvage.reject.extend(failed_command);
    Ok(salvage.run(Shelf::open, "rescued")?)
}

/// Only compiled: a store that takes part in comparisons.
#[allow(dead_code)]
struct Compared(u32);

impl Store for Compared {
    type Command = Entry;
    type Response = Balance;
    type Reader = ();

    fn notes(&mut self) -> Result<Vec<(u64, Vec<u8>)>, StoreError> {
        let error: StoreError = Damaged::new("the table is unreadable").into();
        assert!(Damaged::is_cause_of(&error));
        Err(error)
    }

    fn apply(&mut self, batch: Batch<'_, Self>) -> Result<(), StoreError> {
        batch.run(|_, _| Ok(Balance(0))).map(drop)
    }

    fn sync(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    fn reader(&mut self) -> Result<(), StoreError> {
        Ok(())
    }

    fn export((): &(), _: &Path) -> Result<(), StoreError> {
        Ok(())
    }

    fn import(&mut self, _: &Path) -> Result<(), StoreError> {
        Ok(())
    }

    fn checksum(&mut self) -> Result<Option<Checksum>, StoreError> {
        let sum = self.0;
        Ok(Some(Box::new(move || Ok(sum))))
    }

    fn image_bytes((): &()) -> Option<u64> {
        Some(4)
    }
}
