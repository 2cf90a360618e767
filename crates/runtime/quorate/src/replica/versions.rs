//! Carries out the [changes of version](quorate_replicated::versions) of a replica, in memory or on disk.
//!
//! A member's promise is the number in its file `version-GROUP`. Questions have a group of their own, and only a program
//! that declares a version asks any. So a group without versions has neither these messages nor that file.

mod compared;
mod in_memory;
mod trial;

pub use compared::StateHandle;
pub(crate) use in_memory::survives_new_group;
pub(super) use in_memory::{admit_record, filter};

use super::members::Known;
use super::outputs::Leadership;
use crate::node::{Finding, GroupFile, Severity, SideChannel};
use crate::replica::{RoleName, StartError};
use crate::{Bytes, GroupId, Malformed, Node, NodeId, RequestError};
use prost::Message;
use quorate_process::disk;
use quorate_process::task::{self, Boxed};
use quorate_replicated::versions::{
    Answer, Decision, FIRST, Negotiator, NotInEffect, Question, TooOld,
};
use quorate_transport::{Inbound, Transport};
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};
use tokio::sync::{Mutex, MutexGuard, watch};
use tokio::time::{Instant, sleep, timeout};
use trial::Trial;

/// The time for which a round waits for answers.
const ROUND_TIMEOUT: Duration = Duration::from_secs(1);

/// The pause between two rounds, and the shorter one once all members support a later version.
const PAUSE: Duration = Duration::from_millis(500);
const SHORT_PAUSE: Duration = Duration::from_millis(50);

/// The longest time for which a command waits for a version that all members support.
const CHANGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause after a promise could not be written.
const RETRY_AFTER: Duration = Duration::from_secs(5);

/// A question, or an answer if it has a `supported` version.
#[derive(Message)]
struct Envelope {
    #[prost(fixed64, tag = "1")]
    round: u64,
    /// The promise that a question asks for, or that the sender of an answer has made.
    #[prost(uint32, tag = "2")]
    promise: u32,
    #[prost(uint32, optional, tag = "3")]
    supported: Option<u32>,
}

/// A version in a protobuf field, which is omitted for the first version.
pub(super) fn to_field(version: u16) -> u32 {
    if version > FIRST { version.into() } else { 0 }
}

/// The inverse of [`to_field`].
pub(super) fn from_field(field: u32) -> u16 {
    u16::try_from(field).unwrap_or(u16::MAX).max(FIRST)
}

/// The progress of a rollout, as one member knows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct VersionStatus {
    /// The [version](crate::StateMachine::version) of this member's program.
    pub supported: u16,
    /// The version in effect. It can be a second behind the log, or more while the member is cut off or has just started.
    pub in_effect: u16,
}

/// A replica of either kind.
pub(super) trait Versioned: Send + Sync {
    /// The version in effect, by a linearizable read.
    fn read_version(&self) -> Boxed<'_, Result<u16, RequestError>>;

    /// Migrates this member's present state to `version` without effect. Returns the reason for a failure, or `None` if there is
    /// no state to try it on.
    fn try_migration(&self, version: u16) -> Boxed<'_, Option<Result<(), String>>>;

    /// Tries once to commit the entry of `version`, if this member leads.
    fn propose_version(&self, version: u16) -> Boxed<'_, ()>;
}

/// The versions of one replica.
pub(super) struct Versions {
    group: GroupId,
    transport: Transport,
    file: PathBuf,
    negotiator: watch::Sender<Negotiator>,
    trial: watch::Sender<Trial>,
    /// Locked during a round. Has the number of the last round that has ended.
    ended: Mutex<Option<u64>>,
}

fn read_promise(file: &Path) -> io::Result<u16> {
    let text = match fs::read(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(FIRST),
        text => text?,
    };
    let version = String::from_utf8_lossy(&text).trim().parse();
    version.map_err(|_| {
        let problem = "must hold the version of the state machine that the members have agreed on";
        io::Error::other(format!("{} {problem}", file.display()))
    })
}

impl Versions {
    /// Fails if this member has promised a later version than `supported`. Call it before anything of the group is read.
    pub(super) fn open(
        node: &Node,
        group: GroupId,
        supported: u16,
    ) -> Result<Arc<Self>, StartError> {
        let file = GroupFile::Version.path(&node.options().data, group);
        let promised = read_promise(&file).map_err(StartError::unreadable)?;
        let negotiator = Negotiator::start(node.id(), supported, promised, rand::random());
        // The file has no checksum, and one wrong bit gives another version.
        let negotiator = negotiator.map_err(|why| {
            StartError::unreadable(io::Error::other(format!(
                "{why}. If there is no such version, the file {} is damaged: replace it by that of another member",
                file.display()
            )))
        });
        Ok(Arc::new(Versions {
            group,
            transport: node.transport().clone(),
            file,
            negotiator: watch::Sender::new(negotiator?),
            trial: watch::Sender::new(Trial::Passed(FIRST)),
            ended: Mutex::new(None),
        }))
    }

    /// Begins to answer other members.
    pub(super) fn listen(self: &Arc<Self>) {
        (self.transport).register(SideChannel::Versions.of(self.group), self.clone());
    }

    /// Changes the negotiator, and wakes the tasks that wait for it if that has had an effect.
    fn change<T>(&self, change: impl FnOnce(&mut Negotiator) -> T) -> T {
        let mut result = None;
        self.negotiator.send_if_modified(|negotiator| {
            let before = negotiator.clone();
            result = Some(change(negotiator));
            *negotiator != before
        });
        result.expect("the closure is always called")
    }

    /// The version in effect, as far as this member knows.
    pub(super) fn in_effect(&self) -> u16 {
        self.negotiator.borrow().in_effect()
    }

    pub(super) fn status(&self) -> VersionStatus {
        let negotiator = self.negotiator.borrow();
        VersionStatus {
            supported: negotiator.supported(),
            in_effect: negotiator.in_effect(),
        }
    }

    /// See [`Negotiator::learn`].
    pub(super) fn learn(&self, version: u16) {
        if version > self.in_effect() {
            self.change(|it| it.learn(version));
        }
    }

    /// See [`Negotiator::admits`].
    fn admits(&self, version: u16) -> bool {
        self.change(|it| it.admits(version))
    }

    pub(super) fn too_old(&self) -> Option<TooOld> {
        self.negotiator.borrow().too_old()
    }

    pub(super) fn finding(&self) -> Option<Finding> {
        let (NodeId(member), Some(why)) = (self.transport.me(), self.too_old()) else {
            return self.failed_trial();
        };
        let message = format!("member {member} has stopped, because {why}");
        Some(Finding::new("program_too_old", Severity::Unready, message))
    }

    /// The scheme of this program's checksums. Programs of two versions may encode an equal state differently, and the
    /// majority would then have the right copy replaced.
    pub(super) fn checksum_scheme(&self, checksum_version: u32) -> u32 {
        let later = self.negotiator.borrow().supported() - FIRST;
        checksum_version.wrapping_add(u32::from(later) << u16::BITS)
    }

    /// Checks that a command which needs the version `needed` may be submitted, as far as this member knows.
    #[inline]
    pub(super) fn check_command(&self, needed: u16) -> Result<(), NotInEffect> {
        match needed <= FIRST {
            true => Ok(()),
            false => self.negotiator.borrow().check_command(needed),
        }
    }

    /// Decides on a command that [`Versions::check_command`] has refused. This member may only be behind, or the change may
    /// be imminent, as after the first start of a group.
    pub(super) fn await_version<'a>(
        &'a self,
        needed: u16,
        replica: &'a dyn Versioned,
        members: watch::Receiver<Known>,
    ) -> Boxed<'a, Result<(), RequestError>> {
        Box::pin(async move {
            let began = Instant::now();
            loop {
                self.learn(replica.read_version().await?);
                let Err(refusal) = self.check_command(needed) else {
                    return Ok(());
                };
                let round = self.ask_all(&members).await;
                if !self.members_below(&members, needed).is_empty()
                    || self.failed_trial().is_some()
                    || began.elapsed() >= CHANGE_TIMEOUT
                {
                    return Err(refusal.into());
                }
                drop(round);
                sleep(SHORT_PAUSE).await;
            }
        })
    }

    fn members_below(&self, members: &watch::Receiver<Known>, version: u16) -> Vec<NodeId> {
        let members = members.borrow().members.clone();
        self.negotiator.borrow().members_below(&members, version)
    }

    /// Completes a round that begins after this call. Concurrent callers share one. Its answers stay until the guard is
    /// dropped.
    async fn ask_all(&self, members: &watch::Receiver<Known>) -> MutexGuard<'_, Option<u64>> {
        let before = self.negotiator.borrow().round();
        let mut ended = self.ended.lock().await;
        let latest = self.negotiator.borrow().round();
        if latest != before && *ended == Some(latest) {
            return ended;
        }
        let Question { round, promise } = self.change(Negotiator::begin_round);
        let members = members.borrow().members.clone();
        for member in members.all() {
            if member != self.transport.me() {
                self.send(member, round, promise, None);
            }
        }
        let mut negotiator = self.negotiator.subscribe();
        let answered = negotiator.wait_for(|it| it.members_below(&members, FIRST).is_empty());
        // A member that has not answered in time counts as an older one.
        drop(timeout(ROUND_TIMEOUT, answered).await);
        *ended = Some(round);
        ended
    }

    fn send(&self, to: NodeId, round: u64, promise: u16, supported: Option<u16>) {
        let envelope = Envelope {
            round,
            promise: promise.into(),
            supported: supported.map(u32::from),
        };
        let group = SideChannel::Versions.of(self.group);
        (self.transport).send(to, group, envelope.encode_to_vec().into());
    }

    /// Writes this member's promises, and returns when its program is found to be too old.
    pub(super) fn keep_promises(&self) -> Boxed<'_, TooOld> {
        Box::pin(async move {
            let (node, group) = (self.transport.me(), self.group);
            let (mut negotiator, mut trial) = (self.negotiator.subscribe(), self.trial.subscribe());
            loop {
                let (too_old, due) = {
                    let negotiator = negotiator.borrow_and_update();
                    (negotiator.too_old(), negotiator.due_promise())
                };
                if let Some(why) = too_old {
                    tracing::error!(%node, %group, "the replica stops, because {why}");
                    return why;
                }
                let Some(version) = due.filter(|version| self.may_promise(*version)) else {
                    // `self` has the senders, so these calls do not fail.
                    tokio::select! {
                        _ = negotiator.changed() => {}
                        _ = trial.changed() => {}
                    }
                    continue;
                };
                let (file, text) = (self.file.clone(), format!("{version}\n"));
                let written = task::spawn_blocking(move || disk::replace(&file, text.as_bytes()));
                match written.await.map_err(io::Error::other).flatten() {
                    Ok(()) => self.change(|it| it.promise_is_durable(version)),
                    Err(error) => {
                        tracing::warn!(%node, %group, %error, "cannot write {}", self.file.display());
                        sleep(RETRY_AFTER).await;
                    }
                }
            }
        })
    }

    /// Tries migrations before this member's promises, and drives changes of version whenever it leads.
    pub(super) fn negotiate<'a>(
        &'a self,
        replica: &'a dyn Versioned,
        leadership: watch::Receiver<Leadership>,
        members: watch::Receiver<Known>,
    ) -> Boxed<'a, Infallible> {
        Box::pin(async move {
            tokio::select! {
                never = self.try_before_promises(replica, &members) => never,
                never = self.lead(replica, leadership, &members) => never,
            }
        })
    }

    /// Whenever this member leads, changes to the latest version that all members support.
    async fn lead(
        &self,
        replica: &dyn Versioned,
        mut leadership: watch::Receiver<Leadership>,
        members: &watch::Receiver<Known>,
    ) -> Infallible {
        let (node, group) = (self.transport.me(), self.group);
        let (supported, mut logged) = (self.status().supported, Vec::new());
        let is_leader = |it: &Leadership| it.role == RoleName::Leader;
        // A promise takes long if its trial is slow or fails, so the rounds that collect promises slow down.
        let mut pause = SHORT_PAUSE;
        while self.in_effect() < supported && leadership.wait_for(is_leader).await.is_ok() {
            let round = self.ask_all(members).await;
            let latest = members.borrow().members.clone();
            let decision = self.change(|it| it.decide(&latest));
            let below = self.members_below(members, supported);
            drop(round);
            match decision {
                Decision::Wait => {
                    if below != logged && self.in_effect() < supported {
                        tracing::info!(%node, %group, members = ?below, "version {supported} of the state machine waits for other members");
                    }
                    (logged, pause) = (below, SHORT_PAUSE);
                    sleep(PAUSE).await;
                }
                Decision::CollectPromises => {
                    sleep(pause).await;
                    pause = PAUSE.min(pause + SHORT_PAUSE / 5);
                }
                Decision::Propose(version) => self.propose(replica, version).await,
            }
        }
        std::future::pending().await
    }

    async fn propose(&self, replica: &dyn Versioned, version: u16) {
        // After a start, this member may not have applied an earlier entry for this version yet.
        match replica.read_version().await {
            Ok(in_effect) if in_effect >= version => {
                let (node, group) = (self.transport.me(), self.group);
                tracing::info!(%node, %group, "version {in_effect} of the state machine is in effect");
                return self.learn(in_effect);
            }
            // The state may have changed since the trials that preceded the promises.
            Ok(_) if self.passes_trial(replica, version).await => {
                replica.propose_version(version).await;
            }
            // The next round tries again.
            _ => {}
        }
        sleep(SHORT_PAUSE).await;
    }
}

impl Inbound for Versions {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        let envelope = Envelope::decode(payload).map_err(|why| Malformed::new(why.to_string()))?;
        let (round, promise) = (envelope.round, from_field(envelope.promise));
        match envelope.supported.map(from_field) {
            None => {
                let answer = self.change(|it| it.answer(Question { round, promise }));
                self.send(from, round, answer.promised, Some(answer.supported));
            }
            Some(supported) => {
                let answer = Answer {
                    round,
                    supported,
                    promised: promise,
                };
                self.change(|it| it.record(from, answer));
            }
        }
        Ok(())
    }
}
