//! An observer of members that have opened stored data.

use crate::anywhere::{self, Balance, GROUP, Ledger, PATIENCE, credit};
use crate::{Failure, cluster, ensure};
use quorate::replica::{Observer, ObserverAccess, ObserverError, ObserverOptions, Reads};
use std::path::Path;

/// An observer gets the snapshot and the log that `anywhere::write` has written, now or with an earlier release.
pub async fn observe(data: &Path) -> Result<(), Failure> {
    let banks = anywhere::start(data, Reads::Confirmed).await?;
    for bank in &banks {
        bank.allow_observers(ObserverAccess::read_only())?;
    }
    let members = banks[0].node().options().members.clone();
    let peers = members.into_iter().map(|(id, member)| (id, member.peer));
    let options = ObserverOptions::new(cluster::NAME, GROUP, peers);
    let observer = Observer::start(options, Ledger::default())?;
    observer.ready(PATIENCE).await?;
    for (account, balance) in [("anna", 30), ("Jürgen", 7)] {
        let found = observer.query_local(account.to_owned()).await?;
        ensure(found == Balance(balance), "an observer has the state")?;
    }
    ensure(
        matches!(
            observer.apply(credit("anna", 1)).await,
            Err(ObserverError::ReadOnly(_))
        ),
        "and may only read",
    )?;
    observer.shutdown().await;
    anywhere::stop(banks).await
}
