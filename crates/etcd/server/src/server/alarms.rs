//! Alarms, and the repair of damage that a read has found.
//!
//! A member has the alarm `NOSPACE` while it has no room, and `CORRUPT` while its store is damaged, differs from the
//! others, or has lost its directory. These belong to that member, and are not stored. An alarm that an operator raises is stored, and affects all.

use super::Server;
use crate::errors::{Reply, etcd_error};
use crate::ids::member_id;
use crate::peers::alarm;
use quorate::stored::Damaged;
use quorate_etcd_core::pb::{AlarmMember, AlarmType};
use std::sync::atomic::Ordering;
use tonic::Code;

impl Server {
    fn is_at_quota(&self) -> bool {
        self.summary().size_bytes >= self.config.quota_bytes as u64
    }

    /// Whether the history has reached the quota, or this member's disk is nearly full.
    pub(crate) fn is_full(&self) -> bool {
        self.is_at_quota()
            || (self.role.voter()).is_some_and(|it| it.node().log().shortage().is_some())
    }

    /// The members whose stores differ from the others.
    fn differing(&self) -> impl Iterator<Item = u64> {
        let found = self.role.voter().and_then(|replica| replica.comparison());
        let found = found.unwrap_or_default();
        found
            .minority
            .into_iter()
            .chain(found.disputed)
            .map(member_id)
    }

    fn is_corrupt(&self) -> bool {
        let store = self.role.store_status();
        self.shared.damage().or(store.damage).is_some()
            // The library forgets the error when it replaces the store.
            || store.checksum_error.is_some() && self.shared.has_damaged_checksum.load(Ordering::Relaxed)
            || self.differing().any(|member| member == self.id())
            || (self.role.voter()).is_some_and(|it| it.node().log().has_lost_directory())
    }

    fn is_raised(&self, kind: AlarmType) -> bool {
        (self.shared.state.lock().alarms.iter()).any(|alarm| alarm.alarm() == kind)
    }

    /// Whether this member is affected by an alarm of this kind.
    pub(crate) fn has_alarm(&self, kind: AlarmType) -> bool {
        self.is_raised(kind) || self.own_alarms().any(|alarm| alarm.alarm() == kind)
    }

    /// The alarms that follow from this member's own condition.
    pub(crate) fn own_alarms(&self) -> impl Iterator<Item = AlarmMember> {
        let is_shown = (self.is_full() || self.is_alarm_kept.load(Ordering::Relaxed))
            && !self.is_disarmed.load(Ordering::Relaxed);
        let no_space = is_shown.then(|| alarm(self.id(), AlarmType::Nospace));
        let corrupt = self
            .is_corrupt()
            .then(|| alarm(self.id(), AlarmType::Corrupt));
        no_space.into_iter().chain(corrupt)
    }

    /// The alarms of all members. Those of the others are as old as the last probe.
    pub(crate) fn alarms(&self) -> Vec<AlarmMember> {
        let mut alarms = self.state().alarms.to_vec();
        alarms.extend(self.own_alarms().chain(self.peers.alarms()));
        alarms.extend(
            self.differing()
                .map(|member| alarm(member, AlarmType::Corrupt)),
        );
        alarms.sort_by_key(|it| (it.alarm, it.member_id));
        alarms.dedup();
        alarms
    }

    /// Refuses a put at the quota, or unless the leader and a majority have disk space. This member stores their writes anyway.
    pub(crate) fn check_room(&self) -> Reply<()> {
        // The replica itself refuses commands if too many directories are gone, and no defragmentation would help.
        let shortage = (self.role.voter()).and_then(|it| it.check_space().err());
        let lacks_room = self.is_at_quota() || shortage.is_some_and(|it| !it.is_directory_lost());
        if self.config.keeps_alarms {
            (self.is_alarm_kept).store(lacks_room && self.is_full(), Ordering::Relaxed);
        }
        if lacks_room || self.is_raised(AlarmType::Nospace) {
            self.is_disarmed.store(false, Ordering::Relaxed);
            return Err(etcd_error(
                Code::ResourceExhausted,
                "mvcc: database space exceeded",
            ));
        }
        Ok(())
    }

    /// Ends an alarm of this member, until a put is refused or a read finds the damage again. Returns whether it was active.
    pub(crate) fn disarm(&self, alarm: AlarmMember) -> bool {
        let is_active = self.own_alarms().any(|own| own == alarm);
        match alarm.alarm() {
            AlarmType::Nospace if is_active => self.is_disarmed.store(true, Ordering::Relaxed),
            AlarmType::Corrupt if is_active => self.shared.forget_damage(),
            _ => {}
        }
        is_active
    }

    /// As in etcd, an operator's alarm `CORRUPT` stops the calls that use keys.
    pub(crate) fn check_not_quarantined(&self) -> Reply<()> {
        match self.is_raised(AlarmType::Corrupt) {
            true => Err(etcd_error(Code::DataLoss, "corrupt cluster")),
            false => Ok(()),
        }
    }

    /// Whether another voter answers, and knows of no damage in its store. Otherwise this member must keep the one it has.
    pub(crate) fn can_be_repaired(&self) -> bool {
        self.peers.has_intact_voter()
    }

    /// Has the store replaced by an image, if a read has found damage.
    pub(crate) fn repair_damage(&self) {
        if let Some(why) = self.shared.damage().filter(|_| self.can_be_repaired()) {
            self.role.report_damage(&Damaged::new(why));
        }
        if self.role.store_status().damage.is_some() {
            // The dispatcher finds that it cannot read, and ends its streams.
            self.shared.has_work.notify_one();
        }
    }
}
