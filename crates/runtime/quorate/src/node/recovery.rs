//! Recovery of a member that has lost records: to damage, or together with its data directory.
//!
//! | module | job |
//! |---|---|
//! | [`damage`] | finds damage while the node runs, and reports all damage |
//! | [`repair`] | replaces the damaged records of a group, when that group starts |
//! | [`decision`] | decides, without I/O, whether a repair asks, waits or gives up |
//! | [`asking`], [`fetched`] | fetch the other members' records, and keep them on the disk |
//! | [`restore`] | rebuilds a whole data directory |
//! | [`lost`] | records the groups that neither can bring back |
//! | [`recall`], [`answering`] | send this member's records to others, even during its own repair |

mod answering;
mod asking;
pub(super) mod damage;
mod decision;
pub(super) mod fetched;
mod lost;
pub(super) mod recall;
pub(super) mod repair;
pub(super) mod restore;
pub(super) mod terms;

use super::NodeOptions;
use crate::GroupId;
use parking_lot::{Mutex, MutexGuard};
use quorate_storage::{OpenError, RecordLog};
use std::collections::BTreeSet;

/// Everything that a node keeps for its recovery.
pub(super) struct Recovery {
    /// This lock is never held during I/O, because findings read the state even if the disk hangs.
    state: Mutex<State>,
    /// The latest answers of the other members. A repair holds this lock until it ends, so groups are repaired in turn.
    answers: Mutex<Option<decision::Answers>>,
    /// Held while the file of the lost groups is written.
    writing_lost: Mutex<()>,
    damage: damage::Damage,
    refusals: recall::Refusals,
}

#[derive(Default)]
struct State {
    phase: Phase,
    /// See [`Node::has_lost`](super::Node::has_lost).
    lost: BTreeSet<GroupId>,
    /// The lost groups that were given up because of damage.
    lost_to_damage: BTreeSet<GroupId>,
    /// See [`Node::continue_after_loss`](super::Node::continue_after_loss).
    continuing: BTreeSet<GroupId>,
    /// See [`Node::repair_error`](super::Node::repair_error).
    error: Option<repair::RepairError>,
}

/// The work that lasts from the opening of the node until it connects.
#[derive(Default)]
enum Phase {
    /// The log was intact, or the node has connected.
    #[default]
    Normal,
    /// The log is damaged, and a thread answers the other members.
    Repairing(answering::Answering),
    /// The data directory is being rebuilt from the other members' records.
    Restoring(restore::Returning),
}

impl Recovery {
    pub(super) fn open(options: &NodeOptions, log: &RecordLog) -> Result<Self, OpenError> {
        let state = State {
            lost: lost::read(&options.data)?,
            lost_to_damage: lost::given_up(&log.damaged_dir()),
            ..State::default()
        };
        Ok(Recovery {
            state: Mutex::new(state),
            answers: Mutex::default(),
            writing_lost: Mutex::default(),
            damage: damage::Damage::new(options.id),
            refusals: recall::Refusals::default(),
        })
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Calls `with` if the member is being restored. `with` must not block.
    pub(super) fn if_restoring<T>(
        &self,
        with: impl FnOnce(&mut restore::Returning) -> T,
    ) -> Option<T> {
        match &mut self.state().phase {
            Phase::Restoring(returning) => Some(with(returning)),
            Phase::Normal | Phase::Repairing(_) => None,
        }
    }

    /// Ends the phase and returns it, if `is_ending` accepts it.
    fn end_phase(&self, is_ending: fn(&Phase) -> bool) -> Option<Phase> {
        let phase = &mut self.state().phase;
        is_ending(phase).then(|| std::mem::take(phase))
    }

    /// Lets a lost group start again, without its records.
    pub(super) fn forget_loss(&self, group: GroupId) {
        self.state().lost.remove(&group);
    }
}
