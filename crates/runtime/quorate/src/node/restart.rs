//! Stopping one group of a node, so that it can start again while the others run.

use super::side_channels::reserved_by;
use super::{Groups, Node};
use crate::GroupId;
use crate::node::GroupError;
use quorate_process::task;

impl Node {
    /// Stops `group` on this node if it runs, and keeps its data. The group can then be started again, as after the
    /// [failure of its store](crate::stored::StoreStatus::fault). Its old handles stay stopped.
    ///
    /// A [`GroupSet`](crate::replica::GroupSet) has [its own call](crate::replica::GroupSet::restart). A replica whose members others
    /// [follow](crate::Replica::follow_members_of) can only be restarted together with its node.
    ///
    /// # Errors
    ///
    /// [`GroupError::Stopped`] if the node was shut down, or its disk has failed.
    pub async fn stop_group(&self, group: GroupId) -> Result<(), GroupError> {
        let lifecycle = self.lock_lifecycle().await.ok_or(GroupError::Stopped)?;
        let node = self.clone();
        // The task continues even if the caller stops waiting.
        let stopped = task::spawn(async move {
            let _lifecycle = lifecycle;
            node.unlink_group(group).await;
            // A start reads only durable records, so the driver's last ones must not arrive after that.
            node.flush_log().await
        });
        let stopped = stopped.await.ok().and_then(Result::ok);
        stopped.ok_or(GroupError::Stopped)
    }

    /// Forgets all groups without stopping them, for a node whose runtime has ended. The callbacks that a shutdown would have
    /// run hold their replicas, which hold the node, so its files would otherwise stay open.
    pub(crate) fn abandon_groups(&self) {
        let stopped = Groups {
            stopped: true,
            ..Groups::default()
        };
        let groups = std::mem::replace(&mut *self.0.groups.lock(), stopped);
        // A callback's destructor may use the node, so the lock is released first.
        drop(groups);
    }

    pub(crate) fn check_not_running(&self, group: GroupId) -> Result<(), GroupError> {
        match self.0.groups.lock().stops.contains_key(&group) {
            true => Err(GroupError::Runs(group)),
            false => Ok(()),
        }
    }

    pub(crate) fn is_shutting_down(&self) -> bool {
        self.0.groups.lock().stopped
    }

    /// Stops the driver of `group`, and undoes everything that its start has registered.
    pub(super) async fn unlink_group(&self, group: GroupId) {
        let stopped = self.0.groups.lock().stops.get(&group).map(|stop| stop());
        if let Some(stopped) = stopped {
            stopped.await;
        }
        let mut groups = self.0.groups.lock();
        groups.stops.remove(&group);
        groups.settles.remove(&group);
        groups.drivers.remove(&group);
        groups.finishes.retain(|(of, _)| *of != group);
        let unlinks = groups.unlinks.remove(&group).unwrap_or_default();
        if groups.reserving.remove(&group) {
            reserved_by(group).for_each(|number| self.0.transport.unregister(number));
        }
        // After a refused start, the number belongs to another group.
        if groups.check_unreserved(group).is_ok() {
            self.0.transport.unregister(group);
        }
        drop(groups);
        let condition = self.0.conditions.lock().remove(&group);
        if condition.is_some() {
            self.0.refused_records.lock().remove(&group);
        }
        unlinks.into_iter().for_each(|unlink| unlink());
    }
}
