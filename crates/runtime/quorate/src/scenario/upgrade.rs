//! The change of version in a scenario, and the previous release of the state machine beside the new one.
//!
//! The search stands for one program on all members. That covers a mixed cluster too, if the old program gives the same results
//! for every log before the change, which is checked like the rest of a [`Replay`].

use super::replay::Replay;
use super::{Callers, ReplicaScenario, Setup};
use crate::replica::snapshots::read_back::load;
use crate::{BytesMut, Index, NodeId, StateMachine, Wire};
use quorate_model::Request;
use quorate_raft::{Command, Outcome, Output, Payload, Raft, Replicated};
use quorate_replicated::versions::{self, FIRST, in_payloads};
use std::sync::Arc;

/// The previous release of a state machine, with its type erased.
#[derive(Clone)]
pub(super) struct OldProgram<S: StateMachine> {
    version: u16,
    /// Describes the first difference between the programs in a committed log.
    pub(super) compare: Compare<S>,
}

type Compare<S> = Arc<
    dyn Fn(&Replay<'_, S>, &[Payload<<S as StateMachine>::Command>]) -> Result<(), String>
        + Send
        + Sync,
>;

impl<S: StateMachine<Command: Wire, Query: Wire, Response: Wire>> ReplicaScenario<S> {
    /// Runs the previous release of the state machine beside this one, from its initial state `genesis`.
    ///
    /// Until a version takes effect that the old program lacks, it must decode each command without loss, and give the same
    /// responses. If both have [snapshots](StateMachine::snapshots), each must load that of the other and get its own state.
    ///
    /// The commands, queries and responses of both programs need `Wire`.
    #[must_use]
    pub fn upgrading_from<Old>(mut self, genesis: Old) -> Self
    where
        Old: StateMachine<Command: Wire, Query: Wire, Response: Wire>,
    {
        self.old = Some(OldProgram {
            version: Old::version(),
            compare: Arc::new(move |replay, log| compare(genesis.clone(), replay, log)),
        });
        self.configured()
    }
}

impl<S: StateMachine> Setup<S> {
    /// The versions to which the group changes. Earlier releases get no entry of their own, because each would multiply the
    /// states; their migrations run at the first entry.
    pub(super) fn changes(&self) -> impl Iterator<Item = u16> {
        let latest = S::version();
        let previous = (self.old.as_ref()).map_or(latest.saturating_sub(1), |old| old.version);
        let previous = (previous < latest).then_some(previous);
        previous
            .into_iter()
            .chain([latest])
            .filter(|it| *it > FIRST)
    }

    /// The next change of version that the leader `node` may propose. The request has a client of its own.
    pub(super) fn next_change(
        &self,
        callers: &Callers,
        node: NodeId,
        raft: &Raft<S>,
    ) -> Option<Request<Raft<S>>> {
        let logged = in_payloads(raft.log().entries().map(|entry| &entry.payload));
        let proposed = callers.proposed.filter(|(leader, _)| *leader == node);
        let latest = proposed.map_or(logged, |(_, version)| version.max(logged));
        let nonce = versions::nonce(self.changes().find(|version| *version > latest)?);
        Some(Request {
            client: self.scripts.len() as u8,
            node,
            command: Command::Open { nonce },
        })
    }
}

/// Whether the version that `command` needs is in effect on this member.
pub(super) fn admits<S: StateMachine>(raft: &Raft<S>, command: &Command<S>) -> bool {
    let Command::Write { command, .. } = command else {
        return true;
    };
    let (needed, latest) = (S::required_version(command), S::version());
    assert!(
        needed <= latest,
        "{command:?} requires version {needed}, but `version()` is {latest}"
    );
    needed <= raft.replicated().version()
}

/// The version to which `command` changes.
pub(super) fn changed_to<S: StateMachine>(command: &Command<S>) -> Option<u16> {
    match command {
        Command::Open { nonce } => versions::of_nonce(*nonce),
        _ => None,
    }
}

/// A change of version in counterexamples.
pub(super) fn describe(version: u16) -> String {
    format!("the change to version {version}")
}

/// Returns `value` as the other program decodes it.
fn convert<T: Wire>(value: &impl Wire) -> Option<T> {
    let mut bytes = BytesMut::new();
    value.encode(&mut bytes);
    T::decode(bytes.freeze()).ok()
}

fn compare<Old, S>(
    genesis: Old,
    replay: &Replay<'_, S>,
    log: &[Payload<S::Command>],
) -> Result<(), String>
where
    Old: StateMachine<Command: Wire, Query: Wire, Response: Wire>,
    S: StateMachine<Command: Wire, Query: Wire, Response: Wire>,
{
    let (mut old, mut new) = (Replicated::new(genesis), replay.genesis.clone());
    for session in &replay.sessions {
        old.open(Index(session.0), u32::MAX);
    }
    let compare_responses =
        |theirs: &Old::Response, own: &S::Response| match convert::<S::Response>(theirs).as_ref()
            == Some(own)
        {
            true => Ok(()),
            false => Err(format!(
                "the old program answers {theirs:?} instead of {own:?}"
            )),
        };
    let shared = (log.iter()).take_while(|it| in_payloads([*it]) <= Old::version());
    for (index, payload) in (1..).map(Index).zip(shared) {
        let theirs = response(old.execute(index, &receive(payload)?));
        if let Some((theirs, own)) = theirs.zip(response(new.execute(index, payload))) {
            compare_responses(&theirs, &own)?;
        }
        // Only the member that was asked evaluates a query, so the old program need not know each one.
        for query in replay.queries {
            let known = convert::<Old::Query>(query);
            if let Some(known) = known.filter(|it| convert::<S::Query>(it).as_ref() == Some(query))
            {
                compare_responses(&old.state.query(&known), &new.state.query(query))?;
            }
        }
        if Old::snapshots().is_some() && S::snapshots().is_some() {
            compare_states(&old, &new).map_err(|what| format!("the old program {what}"))?;
            compare_states(&new, &old).map_err(|what| format!("the new program {what}"))?;
        }
    }
    Ok(())
}

/// Returns an entry as the old program receives it.
fn receive<Old, New>(payload: &Payload<New>) -> Result<Payload<Old>, String>
where
    Old: Wire,
    New: Wire + Eq + std::fmt::Debug,
{
    Ok(match *payload {
        Payload::Noop => Payload::Noop,
        Payload::Members(ref members) => Payload::Members(members.clone()),
        Payload::Open { nonce, limit } => Payload::Open { nonce, limit },
        Payload::Write {
            session,
            sequence,
            ref command,
        } => {
            let decoded = convert::<Old>(command);
            let decoded = decoded.filter(|it| convert::<New>(it).as_ref() == Some(command));
            let command = decoded.ok_or_else(|| {
                format!("the old program cannot decode all of {command:?}, so `required_version` must declare it")
            })?;
            Payload::Write {
                session,
                sequence,
                command,
            }
        }
    })
}

fn response<S: StateMachine>(output: Option<Output<S>>) -> Option<S::Response> {
    match output? {
        Output::Applied {
            outcome: Outcome::Applied(response),
            ..
        } => Some(response),
        _ => None,
    }
}

/// Checks that the snapshot of `other` gives the state of `own`.
fn compare_states<A: StateMachine, B: StateMachine>(
    own: &Replicated<A>,
    other: &Replicated<B>,
) -> Result<(), String> {
    let loaded = load::<A>(&other.save(usize::MAX));
    let loaded = loaded.map_err(|why| format!("cannot load the other's snapshot: {why}"))?;
    let (own, loaded) = (&own.state, &loaded.state);
    match own == loaded {
        true => Ok(()),
        false => Err(format!(
            "loads the other one's snapshot as another state than its own: {loaded:?} instead of {own:?}"
        )),
    }
}
