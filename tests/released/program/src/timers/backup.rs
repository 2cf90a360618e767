//! A backup with timers, and with the version of its state machine.

use super::{Alarms, expect_pending, history};
use crate::anywhere::PATIENCE;
use crate::stored::patiently;
use crate::versions::VERSION;
use crate::{Failure, ensure};
use quorate::Replica;
use quorate_admin::Cluster;
use quorate_admin::backup::{self, Restore, Scope, Source};
use quorate_kv::{Client, ClientOptions};
use quorate_server::{Config, FIRST_USER_GROUP, Server};
use std::net::TcpListener;
use std::path::Path;
use std::sync::atomic::Ordering::SeqCst;

/// Runs the only member of a new cluster, with `version` in effect, until `work` is done with it.
async fn serve(
    version: u16,
    work: impl AsyncFnOnce(&Replica<Alarms>, &Cluster, &Client) -> Result<(), Failure>,
) -> Result<(), Failure> {
    VERSION.store(version, SeqCst);
    let data = tempfile::tempdir()?;
    let ports = [
        TcpListener::bind("127.0.0.1:0")?,
        TcpListener::bind("127.0.0.1:0")?,
    ];
    let (peer, client) = (ports[0].local_addr()?, ports[1].local_addr()?);
    let config: Config = format!(
        "cluster = 'released'\nid = 1\ndata = '{}'\n[members.1]\npeer = '{peer}'\nclient = '{client}'\n",
        data.path().display()
    )
    .parse()?;
    drop(ports);
    let mut server = Server::open(config).await?;
    let replica = server.replicate(FIRST_USER_GROUP, "alarms", Alarms::default())?;
    let kv = server.kv().clone();
    let worked = async {
        let cluster = Cluster::new(vec![client.to_string()], None);
        cluster.init(&[], PATIENCE).await?;
        kv.ready(PATIENCE).await?;
        patiently(async || {
            let status = replica.version_status();
            ensure(
                (status.supported, status.in_effect) == (version, version),
                "the program's version takes effect",
            )
        })
        .await?;
        let options = ClientOptions {
            timeout: PATIENCE,
            ..ClientOptions::default()
        };
        work(
            &replica,
            &cluster,
            &Client::new([client.to_string()], options)?,
        )
        .await
    };
    let mut outcome = Err("the member has stopped by itself".into());
    server.run_until(async { outcome = worked.await }).await?;
    outcome
}

/// Leaves a backup of version 2.
pub async fn write(file: &Path) -> Result<(), Failure> {
    serve(2, async |replica, cluster, store| {
        for command in history().0 {
            replica.apply(command).await?;
        }
        let source = Source::Cluster {
            cluster,
            store,
            timeout: PATIENCE,
        };
        backup::save(&source, Scope::All, file, &|_, _| ()).await?;
        Ok(())
    })
    .await
}

/// Restores what `write` has written, now or with an earlier release.
pub async fn read(file: &Path) -> Result<(), Failure> {
    serve(1, async |replica, cluster, store| {
        let restore = Restore::new(cluster, store, PATIENCE);
        ensure(
            restore.apply(file, &|_, _| ()).await.is_err()
                && replica.query(()).await? == Alarms::default(),
            "an older program refuses the backup",
        )
    })
    .await?;
    serve(3, async |replica, cluster, store| {
        let restore = Restore::new(cluster, store, PATIENCE);
        restore.apply(file, &|_, _| ()).await?;
        let alarms = replica.query(()).await?;
        expect_pending(&alarms)?;
        ensure(
            alarms.migrations["late"] == [3].into(),
            "a restore runs only the migrations that the backup lacks",
        )
    })
    .await
}
