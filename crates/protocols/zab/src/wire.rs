//! The encoding of messages, records and timers. Input from a peer or a disk is parsed here, once.

mod format;

use crate::{Credentials, Epochs, Message, Record, Report, Timer};
use format::{packet, record};
use quorate_machine::NodeId;
use quorate_replicated::wire::batches::read_with_entries;
use quorate_replicated::wire::{decode_part, decode_position, encode_entries, encode_part};
use quorate_replicated::{Index, Term};
use quorate_wire::protobuf::{missing, write};
use quorate_wire::{Bytes, BytesMut, Malformed, Wire};

impl<C: Wire> Wire for Message<C> {
    fn encode(&self, out: &mut BytesMut) {
        let mut packet = format::Packet {
            epoch: self.epoch().0,
            ..format::Packet::default()
        };
        packet.kind = match self {
            Message::Notification { credentials, .. } => {
                packet.current = credentials.epoch.0;
                packet.last = Some(credentials.last.into());
                packet::NOTIFICATION
            }
            Message::FollowerInfo { reply_to, .. } => {
                packet.reply_to = reply_to.0;
                packet::FOLLOWER_INFO
            }
            Message::NewEpoch { is_discovered, .. } => {
                packet.is_discovered = *is_discovered;
                packet::NEW_EPOCH
            }
            Message::AckEpoch { report, .. } => {
                packet.current = report.credentials.epoch.0;
                packet.last = Some(report.credentials.last.into());
                if let Some((at, parts)) = report.receiving {
                    (packet.target, packet.parts) = (Some(at.into()), parts);
                }
                packet::ACK_EPOCH
            }
            Message::Rejected { .. } => packet::REJECTED,
            Message::Trunc { last, to, .. } => {
                (packet.last, packet.target) = (Some((*last).into()), Some((*to).into()));
                packet::TRUNC
            }
            Message::Diff { prev, entries, .. } => {
                (packet.last, packet.entries) = (Some((*prev).into()), encode_entries(entries));
                packet::DIFF
            }
            Message::Snap { part, .. } => {
                packet.part = Some(encode_part(part));
                packet::SNAP
            }
            Message::NewLeader { last, .. } => {
                packet.last = Some((*last).into());
                packet::NEW_LEADER
            }
            Message::Propose {
                prev,
                entries,
                commit,
                round,
                ..
            } => {
                (packet.last, packet.entries) = (Some((*prev).into()), encode_entries(entries));
                (packet.index, packet.round) = (commit.0, *round);
                packet::PROPOSE
            }
            Message::Ack { matched, round, .. } => {
                (packet.index, packet.round) = (matched.0, *round);
                packet::ACK
            }
        };
        write(&packet, out);
    }

    fn repeats(&self, previous: &Self) -> bool {
        // A leader never changes its own history within an epoch, so the entries need not be compared.
        let outline = |message: &Self| match message {
            Message::Propose {
                epoch,
                prev,
                entries,
                commit,
                round,
            } => Some((*epoch, *prev, entries.len(), *commit, *round)),
            _ => None,
        };
        outline(self).is_some_and(|ours| Some(ours) == outline(previous))
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let (packet, entries): (format::Packet, _) = read_with_entries(4, &bytes)?;
        let epoch = Term(packet.epoch);
        let last = || decode_position(packet.last);
        let credentials = || last().map(|last| Credentials::new(Term(packet.current), last));
        Ok(match packet.kind {
            packet::NOTIFICATION => Message::Notification {
                accepted: epoch,
                credentials: credentials()?,
            },
            packet::FOLLOWER_INFO => Message::FollowerInfo {
                accepted: epoch,
                reply_to: Term(packet.reply_to),
            },
            packet::NEW_EPOCH => Message::NewEpoch {
                epoch,
                is_discovered: packet.is_discovered,
            },
            packet::ACK_EPOCH => {
                let at = decode_position(packet.target).ok();
                let report = Report {
                    credentials: credentials()?,
                    receiving: at.map(|at| (at, packet.parts)),
                };
                Message::AckEpoch { epoch, report }
            }
            packet::REJECTED => Message::Rejected { accepted: epoch },
            packet::TRUNC => Message::Trunc {
                epoch,
                last: last()?,
                to: decode_position(packet.target)?,
            },
            packet::DIFF => Message::Diff {
                epoch,
                prev: last()?,
                entries,
            },
            packet::SNAP => Message::Snap {
                epoch,
                part: decode_part(packet.part.ok_or_else(|| missing("a snapshot part"))?)?,
            },
            packet::NEW_LEADER => Message::NewLeader {
                epoch,
                last: last()?,
            },
            packet::PROPOSE => Message::Propose {
                epoch,
                prev: last()?,
                entries,
                commit: Index(packet.index),
                round: packet.round,
            },
            packet::ACK => Message::Ack {
                epoch,
                matched: Index(packet.index),
                round: packet.round,
            },
            kind => return Err(Malformed::new(format!("unknown ZAB message kind {kind}"))),
        })
    }
}

impl<C: Wire> Wire for Record<C> {
    fn encode(&self, out: &mut BytesMut) {
        let mut record = format::Record::default();
        record.kind = match self {
            Record::Epochs(epochs) => {
                (record.accepted, record.current) = (epochs.accepted.0, epochs.current.0);
                record.promised = epochs.promised.map(|leader| leader.0);
                record::EPOCHS
            }
            Record::Append { after, entries } => {
                (record.after, record.entries) = (after.0, encode_entries(entries));
                record::APPEND
            }
            Record::SnapshotBegun { at, is_own } => {
                (record.at, record.is_own) = (Some((*at).into()), *is_own);
                record::SNAPSHOT_BEGUN
            }
            Record::SnapshotPart(part) => {
                record.part = Some(encode_part(part));
                record::SNAPSHOT_PART
            }
            Record::SnapshotComplete => record::SNAPSHOT_COMPLETE,
        };
        write(&record, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let (record, entries): (format::Record, _) = read_with_entries(3, &bytes)?;
        Ok(match record.kind {
            record::EPOCHS => Record::Epochs(Epochs {
                accepted: Term(record.accepted),
                promised: record.promised.map(NodeId),
                current: Term(record.current),
            }),
            record::APPEND => Record::Append {
                after: Index(record.after),
                entries,
            },
            record::SNAPSHOT_BEGUN => Record::SnapshotBegun {
                at: decode_position(record.at)?,
                is_own: record.is_own,
            },
            record::SNAPSHOT_PART => {
                let part = record.part.ok_or_else(|| missing("a snapshot part"))?;
                Record::SnapshotPart(decode_part(part)?)
            }
            record::SNAPSHOT_COMPLETE => Record::SnapshotComplete,
            kind => return Err(Malformed::new(format!("unknown ZAB record kind {kind}"))),
        })
    }
}

impl Wire for Timer {
    fn encode(&self, out: &mut BytesMut) {
        out.extend_from_slice(&[match self {
            Timer::Election => 0,
            Timer::Heartbeat => 1,
            Timer::Quorum => 2,
            Timer::Propose => 3,
        }]);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        Ok(match bytes[..] {
            [0] => Timer::Election,
            [1] => Timer::Heartbeat,
            [2] => Timer::Quorum,
            [3] => Timer::Propose,
            _ => return Err(Malformed::new("unknown ZAB timer")),
        })
    }
}
