//! The findings about groups of [`Node::spawn`] and [`Node::run`] that take no steps. A replica has findings of its own.

use super::probes::OVERDUE;
use super::{Finding, Node, Severity};
use crate::GroupId;
use parking_lot::Mutex;
use quorate_driver::{Condition, Standstill};
use std::collections::BTreeMap;
use std::sync::Arc;

/// These have a lock of their own, because that of the node's groups is held while a group reads its records.
pub(super) type Conditions = Mutex<BTreeMap<GroupId, Arc<Condition>>>;

impl Node {
    pub(super) fn standstill_findings(&self) -> Vec<Finding> {
        let member = self.id().0;
        // After a failure of the disk the node shuts its groups down, which their drivers take for a request.
        let failure = self.0.failure.error();
        let failure = failure.map(|error| Standstill::Failed(error.to_string()));
        let finding = |(GroupId(group), condition): (&GroupId, &Arc<Condition>)| {
            let (why, time) = match failure.clone().or_else(|| condition.standstill())? {
                Standstill::Failed(why) => {
                    let message = format!("group {group} has stopped on member {member}: {why}");
                    return Some(Finding::new("group_stopped", Severity::Critical, message));
                }
                Standstill::Paused(time) => ("the program has not read its outputs", time),
                Standstill::LongTurn(time) => (
                    "its machine or the callback for its outputs has not returned",
                    time,
                ),
            };
            (time >= OVERDUE).then(|| {
                let seconds = time.as_secs();
                let message = format!(
                    "group {group} has stood still on member {member} for {seconds} s: {why}"
                );
                Finding::new("group_stalled", Severity::Degraded, message)
            })
        };
        self.0
            .conditions
            .lock()
            .iter()
            // Such a group has the finding `record_unreadable`, which leaves the member ready.
            .filter(|(group, _)| !self.0.refused_records.lock().contains_key(*group))
            .filter_map(finding)
            .collect()
    }
}
