//! `--force-new-cluster`: a surviving member becomes a cluster of its own, with the data of its store and its log.

use crate::disk::Disk;
use crate::ids::GROUP;
use crate::server::Server;
use crate::{Fatal, identity};
use quorate::stored::Salvage;
use quorate_etcd_core::log::Raise;
use quorate_etcd_core::log::command::Kind;
use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;
use std::time::SystemTime;

/// The image of the old cluster's data. While it exists, each start repeats the steps after its export.
pub(crate) const SALVAGED: &str = "salvaged";

/// Must be called at each start, to complete an attempt that was interrupted.
pub(crate) fn run(dir: &Path, is_forced: bool) -> Result<(), Fatal> {
    let (image, log) = (dir.join(SALVAGED), dir.join(identity::LOG));
    if is_forced && !image.exists() && !Disk::exists(dir) {
        tracing::warn!(
            "--force-new-cluster has found no data in {}, so the cluster is empty",
            dir.display()
        );
    }
    if is_forced && !image.exists() && dir.join(identity::FILE).exists() && !is_alone(dir)? {
        if identity::Identity::read(dir)?.is_some_and(|it| it.is_learner) && !log.exists() {
            let advice = "use `quorate-etcd save`, and restore its file into a new directory";
            return Err(format!("a learner cannot force a new cluster; {advice}").into());
        }
        let salvaged = Salvage::new(&log, GROUP, dir).run(Disk::open, &image);
        for loss in salvaged
            .map_err(|why| format!("cannot force a new cluster: {why}"))?
            .losses
        {
            tracing::warn!("{loss}");
        }
    }
    if !image.exists() {
        return Ok(());
    }
    let discarded = image.with_extension("old");
    for removed in [
        fs::remove_file(dir.join(identity::FILE)),
        fs::remove_dir_all(&log),
        fs::remove_dir_all(&discarded),
    ] {
        removed.or_else(|it| {
            if it.kind() == ErrorKind::NotFound {
                Ok(())
            } else {
                Err(it)
            }
        })?;
    }
    // A new origin makes the old members refuse this one.
    Disk::refound(
        dir,
        &image,
        &format!("forced-{}", hex::encode(rand::random::<[u8; 8]>())),
    )?;
    fs::rename(&image, &discarded)?;
    File::open(dir)?.sync_all()?;
    fs::remove_dir_all(discarded)?;
    tracing::warn!(
        "this member is now a cluster of its own. Remove --force-new-cluster before you add members"
    );
    Ok(())
}

/// A restart with the flag keeps the cluster while there is no other member.
fn is_alone(dir: &Path) -> Result<bool, Fatal> {
    let members = Disk::open(dir)?.shared.state.lock().members.len();
    Ok(members <= 1 && identity::Identity::read(dir)?.is_some_and(|it| it.peers.len() == 1))
}

/// Raises the revision of a cluster that was restored or forced, unless another member has done so. Returns whether the member
/// may serve clients.
pub(crate) async fn raise_revision(server: &Server) -> bool {
    let clock = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let clock_us = i64::try_from(clock.as_micros()).unwrap_or(0);
    // A member that was alone already keeps its directory, which may be an older copy.
    let is_forced = server.config.forces_new_cluster;
    let raise = Kind::Raise(Raise {
        clock_us,
        is_forced,
    });
    !(is_forced || server.summary().awaits_raise) || server.apply(raise).await.is_ok()
}

/// Must be called when the member has caught up. [`is_alone`] reads only the store, and the log may have announced more members.
pub(crate) async fn forget_announced_members(server: &Server) -> Result<(), Fatal> {
    let is_only_voter = (server.role.voter()).is_some_and(|it| it.node().members().len() == 1);
    if server.config.forces_new_cluster && is_only_voter {
        for other in server
            .state()
            .members
            .iter()
            .filter(|it| it.id != server.id())
        {
            let forgotten = server.apply(Kind::Unpublish(other.id)).await;
            forgotten.map_err(|why| format!("cannot force a new cluster: {}", why.message()))?;
        }
    }
    Ok(())
}
