//! A member that may belong to the wrong one of two clusters, and so refuses its clients.
//!
//! A founder that lists only itself founds a second cluster if it starts without its volume, and so do members that
//! found theirs without one that has data. A volume that is reverted to before a
//! recovery continues the cluster that the recovery has replaced. The transport notices a member of the other cluster, the *rival*.
//! The file `second-cluster` has its number meanwhile, so that a restart does not let this member serve clients.

use super::Node;
use super::identity::ACCEPT_FILE;
use crate::NodeId;
use crate::node::{Finding, Severity};
use crate::replica::NotReady;
use quorate_process::{disk, task};
use std::path::Path;
use std::time::Duration;
use std::{fs, io};
use tokio::time::sleep;

const FILE: &str = "second-cluster";

/// The interval at which such a member looks for [`ACCEPT_FILE`].
const LOOK_EVERY: Duration = Duration::from_secs(1);

impl Node {
    /// The finding `second_cluster`, if the node has it. Cheap.
    #[doc(hidden)]
    pub fn second_cluster(&self) -> Option<Finding> {
        let (NodeId(rival), NodeId(own)) = (self.0.transport.rival()?, self.id());
        let path = |name| self.0.options.data.join(name).display().to_string();
        let message = match self.members().len() {
            1 => format!(
                "member {own} has founded a second cluster, and refuses clients because member {rival} of the earlier one has called it. \
                 If its volume is missing, stop it, and start it with that volume. To keep the new cluster instead, create the file {}",
                path(ACCEPT_FILE)
            ),
            _ if self
                .0
                .transport
                .identity()
                .is_founded_without(NodeId(rival)) =>
            {
                format!(
                    "member {own} refuses clients, because its cluster was founded without member {rival}, which has the data of an \
                 earlier one. If volumes were missing, stop the new cluster, and start its members with those volumes. To keep the \
                 new cluster instead, create the file {}, and none on another member",
                    path(ACCEPT_FILE)
                )
            }
            _ => format!(
                "member {own} refuses clients, because member {rival} runs on a recovered copy of the cluster, and this data \
                 directory is from before that recovery. If the volume was put back, start the member with its latest directory, or \
                 restore or replace it. If it was meant to be part of the recovery, stop it, and create the file {}. If this member \
                 is the original, start its peers, or stop the copy and this member, and delete the file {}",
                path(ACCEPT_FILE),
                path(FILE)
            ),
        };
        Some(Finding::new("second_cluster", Severity::Critical, message))
    }

    /// Fails if the member's state may be that of the wrong cluster, or empty because its volume is missing. Cheap.
    pub(crate) fn check_no_rival(&self) -> Result<(), NotReady> {
        if self.0.transport.awaits_init() {
            self.check_founded().map_err(NotReady::NotFounded)?;
        }
        (self.second_cluster()).map_or(Ok(()), |finding| Err(NotReady::Impaired(finding)))
    }

    pub(super) fn recall_rival(&self) {
        if let Ok(text) = fs::read_to_string(self.0.options.data.join(FILE)) {
            let rival = NodeId(text.trim().parse().unwrap_or_default());
            self.0.transport.note_rival(rival);
        }
    }

    /// Keeps [`FILE`] current, and accepts the new cluster once the operator creates [`ACCEPT_FILE`].
    pub(super) fn follow_rival(&self) {
        let (node, mut status) = (self.downgrade(), self.membership_status());
        self.tasks().spawn("second cluster", async move {
            let mut had_rival = false;
            loop {
                let Some(node) = node() else {
                    return Some(());
                };
                let finding = node.second_cluster();
                if let Some(finding) = finding.as_ref().filter(|_| !had_rival) {
                    tracing::error!("{finding}");
                }
                had_rival = finding.is_some();
                node.pause_jobs_if(had_rival);
                let (dir, transport) = (node.0.options.data.clone(), node.0.transport.clone());
                drop(node);
                let updated = task::spawn_blocking(move || update_files(&dir, &transport));
                if let Err(error) = updated.finish().await? {
                    tracing::warn!(%error, "cannot update the files `{FILE}` and `{ACCEPT_FILE}`");
                }
                match had_rival {
                    true => sleep(LOOK_EVERY).await,
                    false => status.changed().await.ok()?,
                }
            }
        });
    }
}

fn update_files(dir: &Path, transport: &quorate_transport::Transport) -> io::Result<()> {
    let (file, accept_file) = (dir.join(FILE), dir.join(ACCEPT_FILE));
    match transport.rival() {
        Some(_) if accept_file.exists() && transport.accept_cluster() => disk::remove(&accept_file),
        Some(rival) if !file.exists() => disk::replace(&file, rival.0.to_string().as_bytes()),
        // The operator's file at another member may have been first. The next start would take this one for a recovery.
        None if file.exists() && accept_file.exists() => {
            disk::remove(&accept_file).and_then(|()| disk::remove(&file))
        }
        None if file.exists() => disk::remove(&file),
        _ => Ok(()),
    }
}
