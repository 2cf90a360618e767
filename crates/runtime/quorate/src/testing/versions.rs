//! A test cluster whose members run one of two programs, for the test of a rolling upgrade.

use super::{Cluster, ClusterError, ClusterOptions, Group, StartFailure, StateHandle};
use crate::replica::{ChangeError, MembersChange, NotReady, Status};
use crate::{Node, NodeId};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// The time for which a comparison of two programs waits for the member that is behind.
const COMPARE_TIMEOUT: Duration = Duration::from_secs(10);

/// The service of a member of a [cluster with two versions](Cluster::start_two_versions).
#[derive(Clone, Debug)]
pub enum Program<A, B> {
    /// The member runs the old program.
    Old(A),
    /// The member runs the new program.
    New(B),
}

impl<A, B> Program<A, B> {
    /// The service of the old program.
    ///
    /// # Panics
    ///
    /// If the member runs the new one.
    #[track_caller]
    pub fn as_old(&self) -> &A {
        match self {
            Program::Old(service) => service,
            Program::New(_) => panic!("the member runs the new program"),
        }
    }

    /// The service of the new program.
    ///
    /// # Panics
    ///
    /// If the member runs the old one.
    #[track_caller]
    pub fn as_new(&self) -> &B {
        match self {
            Program::Old(_) => panic!("the member runs the old program"),
            Program::New(service) => service,
        }
    }
}

/// The program that each member runs at its next start.
#[derive(Default)]
pub(super) struct Deployment {
    has_new: BTreeMap<NodeId, bool>,
    /// Whether the program that was deployed last is the new one.
    is_latest_new: bool,
}

impl Deployment {
    fn runs_new(&mut self, id: NodeId) -> bool {
        *self.has_new.entry(id).or_insert(self.is_latest_new)
    }

    fn deploy(&mut self, id: NodeId, is_new: bool) {
        self.has_new.insert(id, is_new);
        self.is_latest_new = is_new;
    }
}

impl<A: Send + 'static, B: Send + 'static> Cluster<Program<A, B>> {
    /// Like [`Cluster::start_with`], with a start function for each of two programs. All members begin with the `old` one.
    /// A member that is added later runs the program of the latest [upgrade](Cluster::upgrade) or
    /// [downgrade](Cluster::downgrade).
    ///
    /// # Errors
    ///
    /// See [`Cluster::start`].
    pub async fn start_two_versions(
        options: ClusterOptions,
        old: impl Fn(&Node, &Path) -> Result<A, StartFailure> + Send + Sync + 'static,
        new: impl Fn(&Node, &Path) -> Result<B, StartFailure> + Send + Sync + 'static,
    ) -> Result<Self, ClusterError> {
        let deployment = Arc::<Mutex<Deployment>>::default();
        let shared = deployment.clone();
        let start = move |node: &Node, dir: &Path| {
            let runs_new = shared.lock().runs_new(node.id());
            match runs_new {
                true => new(node, dir).map(Program::New),
                false => old(node, dir).map(Program::Old),
            }
        };
        let mut cluster = Self::start_with(options, start).await?;
        cluster.deployment = deployment;
        Ok(cluster)
    }

    /// [Stops](Cluster::stop) a member if it runs, and starts the new program on its files. Later restarts keep that program.
    ///
    /// # Errors
    ///
    /// See [`Cluster::restart`].
    pub async fn upgrade(&mut self, id: NodeId) -> Result<(), ClusterError> {
        self.deploy(id, true).await
    }

    /// Like [`Cluster::upgrade`], with the old program.
    ///
    /// # Errors
    ///
    /// See [`Cluster::restart`]. The start function fails once the members have agreed on the new version.
    pub async fn downgrade(&mut self, id: NodeId) -> Result<(), ClusterError> {
        self.deploy(id, false).await
    }

    async fn deploy(&mut self, id: NodeId, is_new: bool) -> Result<(), ClusterError> {
        self.stop(id).await?;
        self.deployment.lock().deploy(id, is_new);
        self.restart(id).await
    }
}

impl<T: Group> Cluster<T> {
    /// Compares the state of `id` with that of the most advanced member which runs the other program, if there is one.
    pub(super) async fn compare_programs(&self, id: NodeId) -> Result<(), ClusterError> {
        let runs_new = |id: NodeId| self.deployment.lock().has_new.get(&id) == Some(&true);
        let other = (self.running())
            .filter(|(other, _)| runs_new(*other) != runs_new(id) && self.is_connected(id, *other))
            .max_by_key(|(_, service)| service.status().applied)
            .map(|(other, _)| other);
        let (old, new) = match other {
            None => return Ok(()),
            Some(other) if runs_new(id) => (other, id),
            Some(other) => (id, other),
        };
        let Some((of_old, of_new)) = self[old].state_handle().zip(self[new].state_handle()) else {
            return Ok(());
        };
        match timeout(COMPARE_TIMEOUT, of_old.difference(of_new)).await {
            Ok(Some((at, difference))) => Err(ClusterError::ProgramsDiffer {
                old,
                new,
                at,
                difference,
            }),
            _ => Ok(()),
        }
    }
}

impl<A: Group, B: Group> Group for Program<A, B> {
    fn status(&self) -> Status {
        match self {
            Program::Old(group) => group.status(),
            Program::New(group) => group.status(),
        }
    }

    fn voters(&self) -> Vec<NodeId> {
        match self {
            Program::Old(group) => group.voters(),
            Program::New(group) => group.voters(),
        }
    }

    async fn change_members(&self, change: &MembersChange) -> Result<Vec<NodeId>, ChangeError> {
        match self {
            Program::Old(group) => group.change_members(change).await,
            Program::New(group) => group.change_members(change).await,
        }
    }

    async fn ready(&self, max_wait: Duration) -> Result<(), NotReady> {
        match self {
            Program::Old(group) => group.ready(max_wait).await,
            Program::New(group) => group.ready(max_wait).await,
        }
    }

    fn state_handle(&self) -> Option<StateHandle> {
        match self {
            Program::Old(group) => group.state_handle(),
            Program::New(group) => group.state_handle(),
        }
    }
}
