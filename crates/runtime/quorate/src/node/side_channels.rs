//! The group numbers of the messages that a group's members exchange outside their machine.
//!
//! A side channel has the number of its group with some of the highest four bits flipped. So a group with side channels
//! reserves all numbers with its lower 60 bits. The numbers are sent, and must not change.

use super::{GroupError, Groups, Node};
use crate::GroupId;

/// The number of high bits in which a side channel may differ from its group.
pub(crate) const SIDE_CHANNEL_BITS: u32 = 4;

/// A kind of message beside those of a group's machine. The value has the bits that are flipped.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
pub enum SideChannel {
    /// The requests that a replica forwards to its leader, or the polls of registers.
    Requests = 0b1000,
    /// The images of a store, the comparison of origins, and rejections.
    Images = 0b1001,
    /// The comparison of copies.
    Checksums = 0b1010,
    /// The negotiation of the state machine's version.
    Versions = 0b1011,
    /// A leader's statement that a member has lost entries which it had acknowledged.
    Statements = 0b1100,
    /// The comparison of a member's position with the end of its leader's log.
    Positions = 0b1110,
}

impl SideChannel {
    /// The number of this channel of `group`. Given that number, it returns `group`.
    pub const fn of(self, group: GroupId) -> GroupId {
        flip(group, self as u64)
    }
}

impl Node {
    /// Reserves the numbers of the side channels of `group`, until the group is stopped or removed.
    ///
    /// # Errors
    ///
    /// [`GroupError::Collides`] if another group or a service of the node uses one of them, or has reserved them.
    #[doc(hidden)]
    pub fn reserve_side_channels(&self, group: GroupId) -> Result<(), GroupError> {
        let mut groups = self.0.groups.lock();
        // A start that has failed keeps its reservation and its receivers, and may be repeated.
        if !groups.reserving.contains(&group) {
            groups.check_unreserved(group)?;
            if let Some(running) = reserved_by(group).find(|it| self.0.transport.is_registered(*it))
            {
                return Err(GroupError::Collides { group, running });
            }
            groups.reserving.insert(group);
        }
        Ok(())
    }
}

impl Groups {
    /// Fails if another group has reserved the number `group` for its side channels.
    pub(super) fn check_unreserved(&self, group: GroupId) -> Result<(), GroupError> {
        let running = reserved_by(group).find(|other| self.reserving.contains(other));
        running.map_or(Ok(()), |running| {
            Err(GroupError::Collides { group, running })
        })
    }
}

const fn flip(group: GroupId, bits: u64) -> GroupId {
    GroupId(group.0 ^ (bits << (u64::BITS - SIDE_CHANNEL_BITS)))
}

/// The other numbers that have the same lower 60 bits as `group`.
pub(super) fn reserved_by(group: GroupId) -> impl Iterator<Item = GroupId> {
    (1..1 << SIDE_CHANNEL_BITS).map(move |bits| flip(group, bits))
}
