//! Recorded deadlines of leases, and confirmations at barriers. The log and snapshots have these commands and parts in
//! encodings of their own, apart from [`Command`](crate::Command) and [`Part`](crate::Part).

use crate::{Answer, Applied, Claims, LeaseId};
use bytes::Bytes;

/// A command of the log that changes recorded deadlines or confirmations.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Extension {
    /// Records elapsed time, so that the next leader does not restart the time to live of leases that nobody renews.
    Checkpoint {
        /// The leader's [epoch](Claims::leader_epoch). A checkpoint of an earlier leader is void.
        epoch: u64,
        /// The log's clock: the milliseconds that all leaders together have measured.
        clock_ms: u64,
        /// The times on that clock at which leases expire.
        deadlines: Vec<(LeaseId, u64)>,
    },
    /// Removes the recorded deadline of a lease that was renewed. Answered with [`Answer::Done`] if it took effect.
    Renew {
        lease: LeaseId,
        /// The leader's epoch. A later leader may have read the deadline already.
        epoch: u64,
    },
    /// As [`Command::Arrive`](crate::Command::Arrive), but the round opens only after this party has confirmed.
    Attend {
        lease: LeaseId,
        name: Bytes,
        parties: u32,
        after: u64,
    },
    /// Confirms that a party is alive after the last arrival of its round.
    Confirm {
        lease: LeaseId,
        name: Bytes,
        round: u64,
    },
}

/// A part of the state that only an [`Extension`] creates. It is restored after all [`Part`](crate::Part)s.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ExtensionPart {
    /// The log's clock, in milliseconds.
    Clock(u64),
    /// A lease's recorded deadline on that clock.
    Deadline(LeaseId, u64),
    /// A lease whose renewal was recorded in the current leader epoch.
    Renewed(LeaseId),
    /// A party that has yet to confirm, and the name of its barrier.
    Unconfirmed(LeaseId, Bytes),
}

impl Claims {
    /// Applies the command at `index` of the log.
    pub fn apply_extension(&mut self, index: u64, command: &Extension) -> Applied {
        let mut notices = Vec::new();
        let answer = match command {
            Extension::Checkpoint {
                epoch,
                clock_ms,
                deadlines,
            } => self.checkpoint(*epoch, *clock_ms, deadlines),
            Extension::Renew { lease, epoch } => self.record_renewal(*lease, *epoch),
            Extension::Attend {
                lease,
                name,
                parties,
                after,
            } => self.arrive(index, *lease, name, (*parties, *after), true, &mut notices),
            Extension::Confirm { lease, name, round } => {
                self.confirm(*lease, name, *round, &mut notices)
            }
        };
        Applied {
            answer,
            notices,
            keys: Vec::new(),
        }
    }

    fn checkpoint(&mut self, epoch: u64, clock_ms: u64, deadlines: &[(LeaseId, u64)]) -> Answer {
        if epoch != self.leader_epoch {
            return Answer::Done;
        }
        self.clock_ms = self.clock_ms.max(clock_ms);
        for (id, deadline_ms) in deadlines {
            // A renewal may have overtaken this checkpoint.
            if !self.renewed.contains(id)
                && let Some(lease) = self.leases.get_mut(id)
            {
                lease.deadline_ms = Some(*deadline_ms);
            }
        }
        Answer::Done
    }

    fn record_renewal(&mut self, id: LeaseId, epoch: u64) -> Answer {
        match self.leases.get_mut(&id) {
            Some(lease) if epoch == self.leader_epoch => {
                lease.deadline_ms = None;
                self.renewed.insert_mut(id);
                Answer::Done
            }
            _ => Answer::NoLease,
        }
    }

    /// The parts that [`Claims::parts`] leaves out.
    pub fn extension_parts(&self) -> impl Iterator<Item = ExtensionPart> {
        let deadlines = self.leases.iter().filter_map(|(id, lease)| {
            let deadline_ms = lease.deadline_ms?;
            Some(ExtensionPart::Deadline(*id, deadline_ms))
        });
        let unconfirmed = self.barriers.iter().flat_map(|(name, barrier)| {
            let parties = barrier.rounds.values().flat_map(|round| &round.unconfirmed);
            parties.map(|lease| ExtensionPart::Unconfirmed(*lease, name.clone()))
        });
        std::iter::once(ExtensionPart::Clock(self.clock_ms))
            .chain(deadlines)
            .chain(self.renewed.iter().copied().map(ExtensionPart::Renewed))
            .chain(unconfirmed)
    }

    /// Restores a saved part. False if it belongs to a lease or a round that does not exist.
    pub fn restore_extension(&mut self, part: ExtensionPart) -> bool {
        self.try_restore_extension(part).is_some()
    }

    fn try_restore_extension(&mut self, part: ExtensionPart) -> Option<()> {
        match part {
            ExtensionPart::Clock(clock_ms) => self.clock_ms = clock_ms,
            ExtensionPart::Deadline(id, at) => self.leases.get_mut(&id)?.deadline_ms = Some(at),
            ExtensionPart::Renewed(id) => {
                self.leases.get(&id)?;
                self.renewed.insert_mut(id);
            }
            ExtensionPart::Unconfirmed(id, name) => {
                let round = *self.leases.get(&id)?.places.get(&name)?;
                self.round(id, &name, round)?.unconfirmed.insert_mut(id);
            }
        }
        Some(())
    }
}
