//! The version of a state machine in an earlier backup is named, and clients' errors have kinds.

use super::{Prices, prices, serve};
use crate::anywhere::PATIENCE;
use crate::{Failure, ensure};
use quorate_admin::backup::Restore;
use quorate_kv::{Client, ClientOptions, ErrorKind};
use std::path::Path;

/// Restores what `backups::write` has written, now or with an earlier release.
pub async fn read(file: &Path) -> Result<(), Failure> {
    serve(async |replica, cluster, store| {
        let restore = Restore::new(cluster, store, PATIENCE).saved_version("prices", 1);
        restore.apply(file, &|_, _| ()).await?;
        replica.query(()).await?;
        ensure(
            replica.state().await?.0 == Prices(prices().into_iter().collect()),
            "a state machine is restored in its named version",
        )
    })
    .await?;
    let error = Client::new(Vec::<String>::new(), ClientOptions::default()).err();
    ensure(
        error.is_some_and(|error| error.kind() == ErrorKind::Endpoint),
        "an error has a kind",
    )
}
