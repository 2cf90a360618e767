//! The events in the life of a member that its operator should see.

use std::fmt;

use quorate::NodeId;
use quorate::node::{FoundingError, MembershipStatus};

use crate::error::remedy;

/// An event in the life of a member; see [`Server::on_event`](crate::Server::on_event). `Display` gives one line.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Event {
    /// The member accepts clients.
    #[non_exhaustive]
    Ready {
        /// This member.
        member: NodeId,
        /// The cluster's name.
        cluster: String,
        /// The member's addresses and data directory, as text.
        places: String,
    },
    /// The member has waited for others for a second, or no longer waits.
    Membership(NodeId, MembershipStatus),
    /// The member was removed from its cluster, and stops.
    Removed(FoundingError),
    /// The data of the named service could not be restored, so it does not run on this member.
    ServiceLost(String),
    /// The member is restored without the keys that its store for transactions had. Every restore reports this.
    TransactionKeysLost,
    /// The member has shut down gracefully.
    Stopped(NodeId),
    /// A second signal has interrupted the graceful shutdown.
    Aborted(NodeId),
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Event::Ready {
                member,
                cluster,
                places,
            } => write!(
                f,
                "member {} of cluster {cluster} is ready: {places}",
                member.0
            ),
            Event::Membership(member, status) => write!(f, "member {}: {status}", member.0),
            Event::Removed(error) => write!(f, "{error}. {}", remedy(error)),
            Event::ServiceLost(name) => write!(
                f,
                "the {name} are lost on this member, which takes no part in them until it is removed and added again \
                 with an empty data directory, which only Raft allows"
            ),
            Event::TransactionKeysLost => f.write_str(
                "not restored: this member's store for transactions. No other member has its keys, so any that it had \
                 are lost",
            ),
            Event::Stopped(member) => write!(f, "member {} has stopped", member.0),
            Event::Aborted(member) => write!(f, "member {} stops at once", member.0),
        }
    }
}
