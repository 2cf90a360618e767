//! Cluster membership: taken from the configuration at first, later from a replicated log.

use super::Node;
use super::identity::{self, Acceptance};
use crate::node::{Finding, Member, Severity};
use crate::{NodeId, NodeOptions};
use quorate_transport::tls::host;
use quorate_transport::{Address, Joiner, Origin, PeerTls, Stage};
use std::collections::BTreeMap;

impl Node {
    /// The members of the cluster, this one included.
    pub fn members(&self) -> BTreeMap<NodeId, Member> {
        let listed = &self.0.options.members;
        let Some(roster) = self.0.transport.roster() else {
            return listed.clone();
        };
        let members = roster.present().map(|(id, entry)| {
            // As this member reaches those who have founded the cluster with it.
            let own_way = listed.get(&id).filter(|_| entry.origin == Origin::Founder);
            // An accepted copy has forgotten the announced addresses.
            let is_forgotten = entry.address.as_ref().is_some_and(|it| it.peer.is_empty());
            if let Some(listed) = listed.get(&id).filter(|_| is_forgotten) {
                return (id, listed.clone());
            }
            let announced = entry.address.as_ref().map(|address| Member {
                peer: address.peer.clone(),
                client: address.client.clone(),
            });
            let member = match (own_way.cloned(), announced) {
                // Clients have a way of their own, which the member knows best.
                (Some(own_way), Some(announced)) if !announced.client.is_empty() => Some(Member {
                    client: announced.client,
                    ..own_way
                }),
                (own_way, announced) => own_way.or(announced),
            };
            (id, member.unwrap_or_else(|| Member::from("")))
        });
        members.collect()
    }

    /// The members that have founded the cluster, also those that have left. Groups of protocols whose members do not change
    /// consist of them for ever.
    pub fn founders(&self) -> Vec<NodeId> {
        match self.0.transport.roster() {
            Some(roster) => roster.founders().collect(),
            None => self.0.options.members.keys().copied().collect(),
        }
    }

    /// Whether this node is not a founder of the cluster: it joined later, or is yet to be
    /// [added](crate::replica::AsLeader::change_members). It has no part in groups whose members do not change, and none in those
    /// that [follow](crate::replica::MembersListener) before it was added.
    pub fn has_joined(&self) -> bool {
        let own = self.0.transport.identity();
        match own.stage {
            Stage::Fresh => self.0.joins,
            _ => own.has_joined(),
        }
    }

    /// The nodes that have recently asked this one to add them to the cluster.
    pub fn joiners(&self) -> Vec<Joiner> {
        self.0.transport.joiners()
    }

    /// The other members that are not known to speak protocol `version`: they run an older release, or have not
    /// connected since this node started. Anything that needs `version` must be held back until the list is empty.
    pub fn members_below(&self, version: u32) -> Vec<NodeId> {
        self.0.transport.members_below(version)
    }

    /// The random id that distinguishes this cluster from all others, including one that is rebuilt with the same name
    /// and addresses. `None` until the cluster is founded.
    pub fn cluster_id(&self) -> Option<u64> {
        self.0.transport.cluster_id()
    }

    /// The finding that this member has founded a second cluster, or would if it started with an empty directory.
    pub(super) fn lone_founder_finding(&self) -> Option<Finding> {
        if let Some(finding) = self.second_cluster() {
            return Some(finding);
        }
        let would_found =
            self.0.options.members.len() == 1 && !self.0.joins && !self.0.transport.needs_init();
        (would_found && self.members().len() > 1).then(|| {
            let message = format!(
                "member {} lists only itself, although its cluster has grown. If it starts without its volume, it founds a \
                 second cluster, whose writes are lost: add the other members to its configuration, and restart it",
                self.id().0
            );
            Finding::new("lists_only_itself", Severity::Notice, message)
        })
    }

    /// Warns of members that the configuration has and the cluster does not.
    pub(super) fn compare_members(&self) {
        let Some(roster) = self.0.transport.roster() else {
            return;
        };
        let listed = self.0.options.members.keys();
        let unknown = listed.filter(|id| !roster.seats.contains_key(id));
        let unknown: Vec<String> = unknown.map(|id| id.0.to_string()).collect();
        if !unknown.is_empty() {
            tracing::warn!(
                "the configuration lists members that the cluster does not have: {}. Members are added by a command: quorate \
                 member add",
                unknown.join(", ")
            );
        }
    }
}

impl NodeOptions {
    /// As [`Node::founders`], without a running node: from the data directory, or else from the configuration.
    pub fn founders(&self) -> Vec<NodeId> {
        let recorded = identity::recorded(self);
        match recorded.as_ref().and_then(|own| own.stage.roster()) {
            Some(roster) => roster.founders().collect(),
            None => self.members.keys().copied().collect(),
        }
    }

    /// As [`Node::has_joined`], without a running node.
    pub fn has_joined(&self) -> bool {
        identity::recorded(self).is_some_and(|own| own.has_joined())
    }

    /// Whether the data directory has the file `accept-older-copy`, which the next start deletes.
    #[doc(hidden)]
    pub fn accepts_older_copy(&self) -> bool {
        Acceptance::read(&self.data).is_some()
    }

    /// Whether that file may be meant for a rehearsal: it has the word, or any other text.
    #[doc(hidden)]
    pub fn may_be_rehearsal(&self) -> bool {
        Acceptance::read(&self.data).is_some_and(|it| it != Acceptance::Recovery)
    }
}

/// The reason that a member with a new data directory gives while it awaits `quorate cluster init`.
pub(super) fn no_data(options: &NodeOptions) -> String {
    format!(
        "no data in {}: mount its volume, or run `quorate cluster init` if the cluster is new",
        options.data.display()
    )
}

/// The address that the member of `options` advertises.
pub(super) fn own_address(options: &NodeOptions, tls: Option<&PeerTls>) -> Address {
    let own = options.members.get(&options.id);
    let name = tls.and_then(|tls| tls.names.get(&options.id));
    let (peer, client) = own.map_or_else(Default::default, |own| {
        (own.peer.clone(), own.client.clone())
    });
    Address {
        certificate_name: name
            .filter(|name| **name != host(&peer))
            .cloned()
            .unwrap_or_default(),
        peer,
        client,
    }
}

/// The transport's view of the configured members.
pub(super) fn peer_config(options: &NodeOptions) -> quorate_transport::PeerConfig {
    let peers = options
        .members
        .iter()
        .map(|(id, member)| (*id, member.peer.clone()));
    quorate_transport::PeerConfig::new(options.cluster.clone(), options.id, peers.collect())
}
