//! A founder that lists only itself, and has founded a second cluster because it started without its volume.
//!
//! The transport notices the calls of the earlier cluster, and the member refuses its clients while they last. The file
//! `second-cluster` has the number of the caller meanwhile, so that a restarted member does not serve clients until the next call.

use super::Node;
use super::identity::ACCEPT_FILE;
use crate::{Finding, NodeId, Severity};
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
        let NodeId(caller) = self.0.transport.earlier_cluster()?;
        let message = format!(
            "member {} has founded a second cluster, and refuses clients while member {caller} of the earlier one calls it. If its \
             volume is missing, stop it, and start it with that volume. To keep the new cluster instead, create the file {}",
            self.id().0,
            self.0.options.data.join(ACCEPT_FILE).display()
        );
        Some(Finding::new("second_cluster", Severity::Critical, message))
    }

    pub(super) fn recall_earlier_cluster(&self) {
        if let Ok(text) = fs::read_to_string(self.0.options.data.join(FILE)) {
            let caller = NodeId(text.trim().parse().unwrap_or_default());
            self.0.transport.note_earlier_cluster(caller);
        }
    }

    /// Keeps [`FILE`] current, and accepts the new cluster once the operator creates [`ACCEPT_FILE`].
    pub(super) fn follow_earlier_cluster(&self) {
        let (node, mut status) = (self.downgrade(), self.membership_status());
        self.tasks().spawn("earlier cluster", async move {
            let mut was_called = false;
            loop {
                let Some(node) = node() else {
                    return Some(());
                };
                let finding = node.second_cluster();
                if let Some(finding) = finding.as_ref().filter(|_| !was_called) {
                    tracing::error!("{finding}");
                }
                was_called = finding.is_some();
                let (dir, transport) = (node.0.options.data.clone(), node.0.transport.clone());
                drop(node);
                let updated = task::spawn_blocking(move || update_files(&dir, &transport));
                if let Err(error) = updated.finish().await? {
                    tracing::warn!(%error, "cannot update the files `{FILE}` and `{ACCEPT_FILE}`");
                }
                match was_called {
                    true => sleep(LOOK_EVERY).await,
                    false => status.changed().await.ok()?,
                }
            }
        });
    }
}

fn update_files(dir: &Path, transport: &quorate_transport::Transport) -> io::Result<()> {
    let (file, accept_file) = (dir.join(FILE), dir.join(ACCEPT_FILE));
    match transport.earlier_cluster() {
        Some(_) if accept_file.exists() && transport.accept_cluster() => disk::remove(&accept_file),
        Some(caller) if !file.exists() => disk::replace(&file, caller.0.to_string().as_bytes()),
        None if file.exists() => disk::remove(&file),
        _ => Ok(()),
    }
}
