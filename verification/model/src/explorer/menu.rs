//! The groups of the menu of configurations.

use super::Explorable;
use crate::Protocol;
use serde::Serialize;
use std::collections::BTreeMap;

/// A group of configurations. The menu has them in this order.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Group {
    Playground,
    /// The safety check of a plain model, whose faults the explorer does not know.
    Plain,
    NoFaults,
    Duplicates,
    Crashes,
    DiskFaults,
    Liveness,
    KnownBad,
    Named(String),
}

impl Group {
    /// The group of a safety check: the most severe fault that its search injects.
    pub(super) fn by_faults(protocol: &impl Protocol) -> Self {
        let bounds = protocol.resolved_bounds();
        if protocol.lost_disks() > 0 || protocol.damaged_records() > 0 {
            Group::DiskFaults
        } else if bounds.crashes > 0 {
            Group::Crashes
        } else if bounds.duplications > 0 || protocol.keeps_delivered() {
            Group::Duplicates
        } else {
            Group::NoFaults
        }
    }

    fn text(&self) -> &str {
        match self {
            Group::Playground => "For trying things by hand",
            Group::Plain => "Safety",
            Group::NoFaults => "Safety, without crashes or duplicates",
            Group::Duplicates => "Safety, with duplicated messages",
            Group::Crashes => "Safety, with crashes",
            Group::DiskFaults => "Safety, with lost or damaged disks",
            Group::Liveness => "Liveness",
            Group::KnownBad => "Known-bad designs",
            Group::Named(name) => name,
        }
    }
}

/// A group with the titles of its configurations.
#[derive(Serialize)]
pub(super) struct Section {
    name: String,
    titles: Vec<String>,
}

/// The groups that are not empty. Configurations keep their order within a group.
pub(super) fn sections(configurations: &[Explorable]) -> Vec<Section> {
    let mut groups = BTreeMap::<_, Vec<_>>::new();
    for one in configurations {
        groups
            .entry(&one.group)
            .or_default()
            .push(one.title.clone());
    }
    let section = |(group, titles): (&Group, _)| Section {
        name: group.text().to_owned(),
        titles,
    };
    groups.into_iter().map(section).collect()
}
