//! The task that drives an observer's machine: it turns each pull into a request to a member.

use super::format::{self, Reply, Request};
use super::{KeptStore, ObserverStatus, Shared, WRITES_BYTES_MAX, WRITES_MAX};
use crate::protocol::{Effects, Event, Machine, Pending};
use crate::replica::Outcome;
use crate::replica::outputs::{CHANGES_BEHIND, Change, News};
use crate::{Index, NodeId, StateMachine, Wire};
use quorate_machine::Promise;
use quorate_observer::{Config, Message, Observer, Pull, SetSources, Silence};
use quorate_replicated::Output;
use quorate_transport::ObserverClient;
use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::{Duration, Instant};
use tokio::sync::{broadcast, watch};
use tokio::time::{sleep, timeout};

/// The pause after a failure. It doubles with each further failure, up to [`PAUSE_MAX`].
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// The interval at which the observer asks for the current members.
const MEMBERS_EVERY: Duration = Duration::from_secs(1);

pub(super) struct Follower<S: StateMachine> {
    pub(super) shared: Arc<Shared<S>>,
    pub(super) status: watch::Sender<ObserverStatus>,
    pub(super) changes: broadcast::Sender<News<S>>,
    config: Config<S>,
    /// The machine's timeout, which this task measures for each request.
    source_timeout: Duration,
    effects: Effects<Observer<S>>,
    members_asked: Option<Instant>,
    /// The last failure that was logged for each member.
    logged: BTreeMap<NodeId, String>,
    store: Option<Box<dyn KeptStore<S>>>,
}

impl<S: StateMachine<Command: Wire>> Follower<S> {
    /// `client` must have at least one member.
    pub(super) fn new(
        client: ObserverClient,
        genesis: S,
        source_timeout: Duration,
        store: Option<Box<dyn KeptStore<S>>>,
    ) -> Self {
        let sources = client.members();
        // A random choice spreads many observers over the members.
        let source = sources[rand::random::<u32>() as usize % sources.len()];
        let config = Config::new(genesis, source, sources, 1);
        let mut effects = Effects::new();
        let shared = Shared {
            client,
            machine: RwLock::new(Observer::start(&config, &(), &mut effects)),
            writes: Pending::new(WRITES_MAX, WRITES_BYTES_MAX),
            shortage: Default::default(),
        };
        Follower {
            shared: Arc::new(shared),
            status: watch::Sender::new(ObserverStatus {
                applied: Index(0),
                source,
                last_contact: None,
                error: None,
            }),
            changes: broadcast::Sender::new(CHANGES_BEHIND),
            config,
            source_timeout,
            effects,
            members_asked: None,
            logged: BTreeMap::new(),
            store,
        }
    }

    pub(super) async fn run(mut self) {
        let mut pause = PAUSE_MIN;
        let mut next = self.dispatch();
        loop {
            while self.store.as_ref().is_some_and(|store| !store.has_room()) {
                sleep(PAUSE_MIN).await;
            }
            next = match next {
                Some((source, pull)) => self.exchange(source, pull).await,
                // No other answer can come, so the timer fires early. The model lets it fire at any time.
                None => {
                    sleep(pause).await;
                    pause = PAUSE_MAX.min(2 * pause);
                    self.step(Event::Timeout(Silence))
                }
            };
            if self.status.borrow().error.is_none() {
                pause = PAUSE_MIN;
            }
        }
    }

    /// Sends a pull, gives the answer to the machine, and returns the machine's next pull.
    async fn exchange(&mut self, from: NodeId, pull: Pull) -> Option<(NodeId, Pull)> {
        let wants_members = (self.members_asked).is_none_or(|at| at.elapsed() >= MEMBERS_EVERY);
        let answer = timeout(self.source_timeout, self.call(from, pull, wants_members)).await;
        let message = match answer.unwrap_or_else(|_| Err("does not answer".to_owned())) {
            Ok(message) => message,
            Err(reason) => {
                self.fail(from, &reason);
                return None;
            }
        };
        if wants_members {
            self.members_asked = Some(Instant::now());
            self.step(Event::Command(SetSources(self.shared.client.members())));
        }
        let next = self.step(Event::Receive { from, message })?;
        self.logged.remove(&from);
        self.status.send_modify(|status| {
            (status.last_contact, status.error) = (Some(Instant::now()), None);
        });
        Some(next)
    }

    /// The error is the end of a sentence about the member.
    async fn call(
        &self,
        source: NodeId,
        pull: Pull,
        wants_members: bool,
    ) -> Result<Message<S::Command>, String> {
        let mut pull = format::Pull::from(pull);
        pull.has_store = self.store.is_some();
        let request = Request::Pull(pull).into_bytes();
        let reply = self.shared.client.call(source, request, wants_members);
        let reply = reply.await.map_err(|error| error.to_string())?;
        let undecodable = |error| format!("sends what this state machine cannot decode: {error}");
        match (
            self.shared.receive(reply).map_err(undecodable)?,
            &self.store,
        ) {
            ((Reply::Unavailable(reason), _), _) => Err(format!("cannot serve: {reason}")),
            ((_, None), Some(_)) => Err("has no store in this group".to_owned()),
            ((_, Some(facts)), Some(store)) if !store.accepts(facts) => {
                Err("belongs to another cluster than the store".to_owned())
            }
            ((reply, _), _) => reply.into_message().map_err(undecodable),
        }
    }

    fn step(&mut self, event: Event<Observer<S>>) -> Option<(NodeId, Pull)> {
        let (applied, source) = {
            // Only this task can poison the lock, and it ends when it does.
            let machine = self.shared.machine.write();
            let mut machine = machine.unwrap_or_else(PoisonError::into_inner);
            machine.step(&self.config, event, &mut self.effects);
            (machine.applied(), machine.source())
        };
        // A writer that sees the new index expects that its response has been delivered.
        let next = self.dispatch();
        self.status.send_modify(|status| {
            (status.applied, status.source) = (applied, source);
        });
        next
    }

    /// Delivers the outputs of a step, and returns its pull. The machine persists nothing, so no effect has to wait.
    fn dispatch(&mut self) -> Option<(NodeId, Pull)> {
        let mut next = None;
        for promise in std::mem::take(&mut self.effects).promises() {
            match promise {
                Promise::Send {
                    to,
                    message: Message::Pull(pull),
                } => next = Some((*to, *pull)),
                Promise::Send { .. } => {}
                Promise::Output(output) => self.deliver(output),
            }
        }
        next
    }

    fn deliver(&mut self, output: &Output<S>) {
        self.store.iter().for_each(|store| store.observe(output));
        match output {
            Output::Applied {
                index,
                session,
                sequence,
                command,
                outcome,
            } => {
                if self.changes.receiver_count() > 0
                    && let Outcome::Applied(response) = outcome
                {
                    // An error means that the last subscriber has just left.
                    let _ = self.changes.send(News::Change(Arc::new(Change {
                        index: *index,
                        command: command.clone(),
                        response: response.clone(),
                    })));
                }
                let writes = &self.shared.writes;
                writes.answer(&(*session, *sequence), outcome.clone());
            }
            Output::Installed { at, .. } => {
                tracing::info!(index = %at.index, "the observer has loaded a snapshot");
                let skipped = at.index.0.saturating_sub(self.status.borrow().applied.0);
                // An error means that there are no subscribers.
                let _ = self.changes.send(News::Skipped(skipped));
            }
            Output::Unreadable { .. } => {
                let source = self.status.borrow().source;
                self.fail(
                    source,
                    "sends a snapshot that this state machine cannot load, or a later version of it",
                );
            }
            _ => {}
        }
    }

    fn fail(&mut self, member: NodeId, reason: &str) {
        let error = format!("member {} {reason}", member.0);
        if self.logged.insert(member, error.clone()).as_ref() != Some(&error) {
            tracing::warn!("the observer cannot follow the log: {error}");
        }
        self.status.send_modify(|status| status.error = Some(error));
    }
}
