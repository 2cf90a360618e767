//! Starting a replica: the machine of its protocol, and the tasks around it.

use super::engine::EngineHandle;
use super::groups::{balance, rest};
use super::integrity::compared::ComparedState;
use super::integrity::{data_loss, position};
use super::leadership::{first_election, promises};
use super::members::origin::{self, Origin};
use super::members::roster::RosterUpdates;
use super::outputs::{Outputs, Shared};
use super::requests::relay::Relay;
use super::requests::retries::Lookups;
use super::requests::sessions::Sessions;
use super::requests::{announce, anywhere, reminders};
use super::snapshots::{Growth, Rooms, Snapshots};
use super::versions::{self, Versions};
use super::{ConsensusError, Idle, Inner, Reads, Replica, StartError, Tuning, Unsupported, length};
use crate::checksums::Checksums;
use crate::node::{FINISH_TIMEOUT, RAFT, record_check};
use crate::protocol::Machine;
use crate::replica::{Consensus, Term};
use crate::{GroupId, Node, StateMachine, Wire};
use parking_lot::Mutex;
use quorate_driver::{DrivenMachine, Filter, Handle};
use quorate_raft::{Config, Output, Raft};
use std::any::Any;
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Once};
use tokio::sync::mpsc;
use tokio::time::timeout;

/// The members that a cluster may grow to before each has too large a share of the sessions.
const GROWN: usize = 5;

/// The protocols whose records are known to be readable if their commands are, which is checked when a command is submitted.
const BUILT_IN: [&str; 3] = [RAFT, "multi-paxos", "zab"];

/// The callbacks by which a [store](crate::stored) follows and restrains the machine `M`. It also takes the snapshots.
pub(super) struct StoreHooks<S: StateMachine, M: Machine> {
    /// Sees each output first, and returns it unless it concerns the store alone.
    pub(super) observe: Box<dyn FnMut(Output<S>) -> Option<Output<S>> + Send>,
    pub(super) filter: Filter<M>,
    /// Whether no command waits for the store.
    pub(super) is_idle: Box<dyn Fn() -> bool + Send>,
    /// Compares the stores, in place of the protocol's own state.
    pub(super) checksums: Checksums,
    /// The store's versions, in place of those of the protocol's own state.
    pub(super) versions: Arc<Versions>,
    /// The lowest term in which the replica starts.
    pub(super) first_term: Term,
}

impl<S> Replica<S>
where
    S: StateMachine<Command: Wire, Query: Wire>,
{
    /// Takes part in `group` on `node`, with all of its members, by Raft.
    ///
    /// `genesis` is the state before the first command, the same on every member. Reads the group's whole
    /// log, so it may block for a while; must be called within a tokio runtime, and before
    /// [`Node::connect`]. A [`GroupSet`](crate::replica::GroupSet) creates and removes groups while the node runs.
    ///
    /// A group that is new after the cluster's members have changed refuses requests as busy until it has the present
    /// voters. For that, all of them must run it, and so must a majority of the founders.
    ///
    /// # Errors
    ///
    /// If the options are invalid, the log cannot be read, or this program is [too old](StateMachine::version).
    pub fn start(
        node: &Node,
        group: GroupId,
        tuning: Tuning,
        genesis: S,
    ) -> Result<Self, StartError> {
        Self::start_with(node, group, tuning, Reads::Confirmed, genesis)
    }

    /// [`Replica::start`] with a choice of how the leader [makes sure](Reads) that it still leads when it answers queries.
    ///
    /// # Errors
    ///
    /// If the options are invalid, or the log cannot be read.
    pub fn start_with(
        node: &Node,
        group: GroupId,
        tuning: Tuning,
        reads: Reads,
        genesis: S,
    ) -> Result<Self, StartError> {
        Self::start_on::<Raft<S>>(node, group, tuning, reads, genesis).map_err(
            |error| match error {
                ConsensusError::Start(error) => error,
                error => StartError::unreadable(error),
            },
        )
    }

    /// [`Replica::start_with`] on the protocol `M`: `quorate_multi_paxos::MultiPaxos<S>`, `quorate_zab::Zab<S>`, or your own
    /// implementation of [`Consensus`]. All members must use the same protocol for `group`, and refuse each other's
    /// connections otherwise.
    ///
    /// Membership changes, [leases](Reads::Leased), [hand-over](crate::replica::AsLeader::hand_over) and [salvage](Replica::salvage)
    /// need Raft; with another protocol they fail with [`Unsupported`].
    ///
    /// # Errors
    ///
    /// See [`ConsensusError`].
    pub fn start_on<M: Consensus<S> + DrivenMachine>(
        node: &Node,
        group: GroupId,
        tuning: Tuning,
        reads: Reads,
        genesis: S,
    ) -> Result<Self, ConsensusError> {
        let config = Self::configure::<M>(node, group, &tuning, reads, genesis, M::NAME)?;
        Self::start_machine::<M>(node, group, &tuning, config, None)
    }

    /// Checks the options, binds `group` to the protocol name `bound`, and returns the machine's configuration.
    pub(super) fn configure<M: Consensus<S>>(
        node: &Node,
        group: GroupId,
        tuning: &Tuning,
        reads: Reads,
        genesis: S,
        bound: &'static str,
    ) -> Result<Config<S>, ConsensusError> {
        if reads == Reads::Leased {
            Unsupported::check(M::NAME, Unsupported::LEASES)?;
        }
        // A replica writes files and registers side channels before its machine starts.
        node.reserve_side_channels(group)
            .map_err(StartError::from)?;
        let mut config = match origin::first_voters(node, group, M::NAME)? {
            Some(voters) => tuning.config(node.id(), voters, genesis),
            None => tuning.joining(node.id(), genesis),
        };
        reads.configure(node.options().tick, &mut config);
        config.validate().map_err(StartError::from)?;
        node.bind_protocol(group, bound)?;
        promises::remember(&node.options().data, group, reads).map_err(StartError::unreadable)?;
        Ok(config)
    }

    /// Starts the machine with a `config` from [`Replica::configure`].
    pub(super) fn start_machine<M: Consensus<S> + DrivenMachine>(
        node: &Node,
        group: GroupId,
        tuning: &Tuning,
        config: Config<S>,
        hooks: Option<StoreHooks<S, M>>,
    ) -> Result<Self, ConsensusError> {
        let (growth, snapshots) = Growth::new(match hooks.is_none() && S::snapshots().is_some() {
            true => Rooms::new(node, group),
            false => Rooms::default(),
        });
        let checksums = hooks.as_ref().map(|it| it.checksums.clone());
        let has_store = hooks.is_some();
        let first_term = hooks.as_ref().map_or(Term(0), |it| it.first_term);
        let (mut observe, is_store_idle, filter, versions) = match hooks {
            Some(hooks) => {
                growth.disable();
                let is_idle = Some(hooks.is_idle);
                (Some(hooks.observe), is_idle, hooks.filter, hooks.versions)
            }
            None => {
                let versions = Versions::open(node, group, S::version())?;
                let filter = versions::filter::<S, M>(versions.clone());
                (None, None, filter, versions)
            }
        };
        let (origin, has_leases) = (Origin::of(node, group), config.promise_ticks > 0);
        let founders = origin.first_members(config.members.clone());
        let roster = RosterUpdates::new(node);
        let updates = roster.clone();
        let update_roster = Box::new(move |known| updates.update(known));
        let mut outputs = Outputs::new(node.id(), group, tuning, growth, founders, update_roster);
        outputs.measure(length::<_, S>);
        let shared = outputs.shared();
        origin.restrain(&shared);
        let take = move |output| {
            let output = match &mut observe {
                Some(observe) => observe(output),
                None => Some(output),
            };
            output.into_iter().for_each(|output| outputs.take(output));
        };
        let check = record_check::<M::Record>().filter(|_| !BUILT_IN.contains(&M::NAME));
        let admit = versions::admit_record::<S, M>;
        let (filter, raise) = (Some(filter), Some((M::raise_term as _, first_term)));
        let handle =
            node.spawn_filtered::<M, _>(group, config, |_| take, filter, check, admit, raise);
        let handle = handle.map_err(StartError::from)?;
        if BUILT_IN.contains(&M::NAME) {
            handle.observe_steps(shared.spans.observer::<S, M>(shared.members()));
        }
        let (observer, mut before) = (shared.clone(), 0);
        handle.observe_turns(move |machine, overrun| {
            let (commit, last) = (machine.commit().0, machine.last_index().0);
            let applied = commit.saturating_sub(std::mem::replace(&mut before, commit));
            match &is_store_idle {
                Some(is_idle) => observer.note_log(last, is_idle),
                None => observer.note_batch(applied, last.saturating_sub(commit), overrun),
            }
        });
        let raft = (&handle as &dyn Any).downcast_ref::<Handle<Raft<S>>>();
        let raft = raft.filter(|_| M::NAME == RAFT).cloned();
        let may_rest = raft.as_ref().filter(|_| !has_leases);
        let idle =
            may_rest.map_or_else(Idle::default, |raft| rest::allow(node, group, tuning, raft));
        if let Some(raft) = &raft {
            data_loss::watch(node, group, raft, idle.clone()).map_err(StartError::unreadable)?;
        }
        let timeout = node.options().tick * *tuning.election_ticks.start();
        first_election::hasten(node, group, handle.clone(), shared.members(), timeout);
        let engine: EngineHandle<S> = Arc::new(handle);
        let checksums = checksums.unwrap_or_else(|| {
            compare(
                node,
                group,
                engine.clone(),
                shared.clone(),
                idle.clone(),
                &versions,
            )
        });
        let replica = Self::around(
            node, group, tuning, engine, shared, snapshots, roster, idle, checksums, versions,
        );
        if !has_store {
            replica.negotiate_versions();
        }
        if let Some(raft) = raft {
            balance::register(&replica, raft);
        }
        origin.follow(&replica);
        Ok(replica)
    }

    /// Starts the tasks that are the same for every protocol.
    #[expect(clippy::too_many_arguments, reason = "the parts of a replica")]
    fn around(
        node: &Node,
        group: GroupId,
        tuning: &Tuning,
        engine: EngineHandle<S>,
        shared: Arc<Shared<S>>,
        snapshots: Snapshots<S>,
        roster: Arc<RosterUpdates>,
        idle: Idle,
        checksums: Checksums,
        versions: Arc<Versions>,
    ) -> Self {
        versions.listen();
        let readability = snapshots.readability();
        node.tasks().spawn(
            "snapshots",
            snapshots.run(
                engine.clone(),
                node.pressure(),
                node.held_back_bytes(group),
                node.is_short_of_memory(),
            ),
        );
        let tick = node.options().tick;
        let attempt_timeout = tick * *tuning.election_ticks.start();
        let relay = Relay::start(
            group,
            node.transport().clone(),
            shared.clone(),
            engine.clone(),
            attempt_timeout,
        );
        node.tasks().spawn(
            "request reminders",
            reminders::run(shared.clone(), attempt_timeout),
        );
        node.tasks()
            .spawn("commit announcements", announce::run(relay.clone()));
        let (queries, waiting) = mpsc::channel(tuning.max_waiting);
        node.tasks().spawn(
            "queries",
            anywhere::answer_queries(relay.clone(), engine.clone(), waiting),
        );
        let finishing = (node.downgrade(), relay.clone(), checksums.clone());
        node.finish_first(group, move || {
            let (node, relay) = (finishing.0(), finishing.1.clone());
            let checksums = finishing.2.clone();
            Box::pin(async move {
                // A hand-over abandons the pending requests, and not all their callers can follow to the next leader. Half
                // of the time is kept for it, because the group would otherwise need an election.
                let waiting = &relay.shared().waiting;
                let _ = timeout(FINISH_TIMEOUT / 2, waiting.finish()).await;
                if let Some(node) = node {
                    // An error means that this member does not lead, or that no other one can take over.
                    let _ = relay.hand_over_to_fit(&node, &checksums, None).await;
                }
                waiting.finish().await;
            })
        });
        // Members open sessions without regard to each other, and none of them may expire another's.
        let sessions = tuning.max_sessions as usize / node.members().len().max(GROWN);
        Replica(Arc::new(Inner {
            test_entry: Mutex::default(),
            position: position::watch(
                node,
                group,
                engine.clone(),
                shared.clone(),
                idle.clone(),
                versions.clone(),
            ),
            checksums,
            versions,
            readability,
            idle,
            shared,
            engine,
            relay,
            sessions: Sessions::new(sessions.min(tuning.max_waiting)),
            lookups: Lookups::new(),
            queries,
            caught_up: AtomicBool::new(false),
            is_past_start: AtomicBool::new(false),
            read_index: |replica| Box::pin(replica.read_index()),
            election_timeout: tick * *tuning.election_ticks.end(),
            max_sessions: tuning.max_sessions as usize,
            many_sessions: Once::new(),
            followers: Mutex::default(),
            following_replicas: Mutex::default(),
            roster,
            node: node.clone(),
        }))
    }
}

/// Starts comparing the state with those of the other members.
fn compare<S: StateMachine>(
    node: &Node,
    group: GroupId,
    engine: EngineHandle<S>,
    shared: Arc<Shared<S>>,
    idle: Idle,
    versions: &Versions,
) -> Checksums {
    let version = versions.checksum_scheme(S::checksum_version().unwrap_or_default());
    let (checksums, rounds) = Checksums::new(node.transport(), group, version);
    let state = ComparedState {
        engine: engine.clone(),
        shared,
    };
    node.tasks().spawn("state checksums", async move {
        tokio::select! {
            () = engine.stopped() => {}
            never = rounds.pausing(idle).run(state) => match never {},
        }
    });
    checksums
}
