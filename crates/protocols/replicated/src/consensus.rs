//! The trait between a consensus protocol and the code that runs or checks it.

use crate::{
    Command, Config, Index, Output, Payload, Replicated, RoleName, Snapshot, StateMachine, Term,
};
use quorate_machine::{Machine, NodeId};
use std::sync::Arc;

/// A protocol that replicates the state machine `S` under a leader.
///
/// # Contract
///
/// - Indices are dense and start at 1. Every member [executes](Replicated::execute) the same payloads in the order of
///   their indices, and emits the resulting outputs. Properties: *state-machine safety*; *applied entries are reported
///   once, in order*.
/// - Every change of term, role or leader is reported by [`Output::Became`]. That output also ends the requests that
///   a former leader has not answered: their outcome is unknown. Property: *outputs report every change of term, role and
///   leader*.
/// - [`Output::Refused`] means that the request never takes effect. A protocol refuses the commands that it does not
///   support, such as [`Command::HandOver`], as busy. Properties: *a refused request has no effect*; *an unsupported command
///   is refused as busy*.
/// - [`Output::Answered`] reflects every write that was answered before the read arrived, and follows the outputs of
///   the writes that it reflects. Properties: *clients see a linearizable history*; *a read follows the outputs that it
///   reflects*.
/// - [`Command::Snapshot`] ends in [`Output::Copied`] and [`Command::Save`] in [`Output::Saved`], unless they are
///   refused. Loading a snapshot, at a start or from a peer, is reported by [`Output::Installed`]. Property: *outputs
///   describe their snapshot*.
/// - A leader's [log](Consensus::last_index) reaches every entry that was applied in its term or an earlier one, at the
///   latest a second after its election. The runtime stops a member that has applied more. Property: *the log reaches every
///   applied entry*.
/// - A member that has lost its disk recovers through [`Machine::restore`]. Property: *committed is durable*.
pub trait Consensus<S: StateMachine>:
    Machine<Config = Config<S>, Command = Command<S>, Output = Output<S>>
{
    /// The name of the protocol, in lower case with hyphens. It is stored in data directories, so it must not change.
    const NAME: &'static str;

    /// Whether the protocol implements [`Consensus::contents`].
    const HAS_CONTENTS: bool = false;

    /// Whether the protocol takes [`Command::ReadIndex`]. If not, a follower's read sends a query to the leader.
    #[doc(hidden)]
    const HAS_READ_INDEX: bool = false;

    /// The replicated state as of [`Consensus::commit`]. Property: *state-machine safety*.
    fn replicated(&self) -> &Replicated<S>;

    /// The last applied index. All earlier ones are applied too. Property: *applied entries are reported once, in order*.
    fn commit(&self) -> Index;

    /// The end of this member's log before its first hole, committed or not. At least [`Consensus::commit`].
    ///
    /// Property: *the log reaches every applied entry*.
    fn last_index(&self) -> Index;

    /// The current term, ballot or epoch. Property: *outputs report every change of term, role and leader*.
    fn term(&self) -> Term;

    /// The current role. Property: *outputs report every change of term, role and leader*.
    fn role_name(&self) -> RoleName;

    /// The leader that this member knows of: itself if it leads. Property: *a known leader has led the term*.
    fn leader(&self) -> Option<NodeId>;

    /// The snapshot that has replaced the beginning of the log. Property: *outputs describe their snapshot*.
    fn snapshot(&self) -> Option<&Arc<Snapshot>>;

    /// The payload at `index`. Present for every index after the snapshot and up to [`Consensus::commit`].
    ///
    /// Property: *applied entries are reported once, in order*.
    fn payload(&self, index: Index) -> Option<&Payload<S::Command>>;

    /// A timer that makes this leader send its commit index to the followers, if it may be fired early now. Without
    /// one, a write through a follower is answered only after the next heartbeat.
    ///
    /// Property: *the commit timer sends the commit index*.
    fn commit_timer(&self) -> Option<Self::Timer> {
        None
    }

    /// A timer that starts an election, if firing it early and repeatedly cannot disturb a leader. The runtime uses it
    /// to shorten the first election after a start. Without [`Config::pre_vote`] every election raises the term, so the
    /// promise is only that this member knows no leader.
    ///
    /// Property: *the election timer disturbs no leader*.
    fn election_timer(&self) -> Option<Self::Timer> {
        None
    }

    /// The record that makes a member with the state `durable`, whose term is below `term`, start in `term` without a vote.
    /// `None` if its term is not below. The runtime stores it after a return to older data, whose later terms were used already.
    /// With the default, the jobs and timers of a leader do not run after such a recovery.
    fn raise_term(_durable: &Self::Durable, _term: Term) -> Option<Self::Record> {
        None
    }

    /// What `message` would add to the state of its receiver. A state machine on disk drops such messages while its
    /// store is behind, and does not start on a protocol without [`Consensus::HAS_CONTENTS`].
    ///
    /// Property: *a message adds what its contents say*.
    fn contents(_message: &Self::Message) -> Contents {
        Contents::Other
    }

    /// Returns the index up to which `message` reports entries of the current term as durable or committed. Used only to time spans.
    ///
    /// Property: *a commit follows the progress in a message*.
    #[doc(hidden)]
    fn progress_in(&self, _message: &Self::Message) -> Option<EntryProgress> {
        None
    }

    /// The latest [version](crate::versions) among the entries and the snapshot that `message` carries. With the default, a
    /// program that is too old stops only when it executes them, and may have stored later commands without their new fields.
    fn version_in_message(_message: &Self::Message) -> u16 {
        crate::versions::FIRST
    }

    /// Like [`Consensus::version_in_message`], for a record.
    fn version_in_record(_record: &Self::Record) -> u16 {
        crate::versions::FIRST
    }
}

/// What a message would add to the state of its receiver, see [`Consensus::contents`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Contents {
    /// At least one new entry for the log.
    Entries,
    /// A part of the snapshot that covers the log up to this index.
    Snapshot(Index),
    /// Neither: a heartbeat, a vote or an answer.
    Other,
}

/// See [`Consensus::progress_in`].
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum EntryProgress {
    /// The sender has the entries up to this index on its disk.
    Durable(Index),
    /// The entries up to this index are committed.
    Committed(Index),
}
