//! The reasons for no votes, as text for the caller.
//!
//! The protocol carries votes, not reasons. So a reason is sent in a separate group, before the vote and on the same
//! connection, and has arrived when the coordinator answers its caller. A lost reason does not affect the outcome.
//!
//! The same group tells a coordinator which members' stores [outlive them](crate::Participant::outlives_member).

use crate::members::Members;
use crate::proto;
use bytes::Bytes;
use parking_lot::Mutex;
use prost::Message;
use quorate::protocol::transport::{Inbound, Transport};
use quorate::{GroupId, Malformed, NodeId};
use quorate_commit::TxnId;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

/// The longest reason, in bytes; more is cut off.
const REASON_BYTES_MAX: usize = 512;
/// Reasons that are kept for transactions whose end has not come yet.
const REASONS_MAX: usize = 4096;

/// How long the first transaction with a member waits for its [`StoreKind`].
const KIND_TIMEOUT: Duration = Duration::from_millis(250);

/// The kind of the sender's store. Release 0.9 reads this as a refusal for another coordinator, and ignores it.
#[derive(Clone, PartialEq, Message)]
struct StoreKind {
    #[prost(message, optional, tag = "1")]
    no_txn: Option<()>,
    /// A refusal lacks this field.
    #[prost(bool, optional, tag = "14")]
    outlives_member: Option<bool>,
    #[prost(bool, tag = "15")]
    wants_answer: bool,
}

/// The reasons that this member has heard, and its way to tell its own.
pub(crate) struct Reasons {
    transport: Transport,
    group: GroupId,
    members: Arc<Members>,
    heard: Mutex<Heard>,
    outlives_member: bool,
    /// For the name of each peer that was asked, whether its store outlives it; `None` until it has answered.
    kinds: watch::Sender<BTreeMap<NodeId, Option<bool>>>,
}

#[derive(Default)]
struct Heard {
    reasons: HashMap<(TxnId, NodeId), String>,
    /// The oldest first.
    order: VecDeque<(TxnId, NodeId)>,
}

impl Reasons {
    pub(crate) fn new(
        transport: Transport,
        group: GroupId,
        members: Arc<Members>,
        outlives_member: bool,
    ) -> Self {
        Reasons {
            transport,
            group,
            members,
            heard: Mutex::default(),
            outlives_member,
            kinds: watch::Sender::default(),
        }
    }

    /// Whether a participant in `work` may commit a blocking transaction that this member has aborted. A store that outlives its
    /// member does not confirm its aborts, and the other kind presumes a commit once the coordinator is removed.
    pub(crate) async fn may_ignore_abort(&self, work: &[(NodeId, Bytes)]) -> bool {
        if !self.outlives_member {
            return false;
        }
        let (mut names, mut is_first) = (Vec::new(), false);
        for &(peer, _) in work {
            if peer == self.transport.me() || !self.members.has(peer) {
                continue;
            }
            let name = self.members.name(peer);
            names.push(name);
            if self.kinds.borrow().get(&name).is_none_or(Option::is_none) {
                self.kinds.send_modify(|kinds| {
                    is_first |= !kinds.contains_key(&name);
                    kinds.entry(name).or_default();
                });
                self.send_kind(peer, true);
            }
        }
        if is_first {
            let mut kinds = self.kinds.subscribe();
            let answered = kinds.wait_for(|kinds| names.iter().all(|it| kinds[it].is_some()));
            // A member that is down or runs release 0.9 does not answer.
            let _ = timeout(KIND_TIMEOUT, answered).await;
        }
        let kinds = self.kinds.borrow();
        names.iter().any(|name| kinds[name] != Some(true))
    }

    fn send_kind(&self, to: NodeId, wants_answer: bool) {
        let kind = StoreKind {
            no_txn: Some(()),
            outlives_member: Some(self.outlives_member),
            wants_answer,
        };
        (self.transport).send(to, self.group, kind.encode_to_vec().into());
    }

    /// Tells the coordinator why this member votes no.
    pub(crate) fn tell(&self, txn: TxnId, reason: &str) {
        let reason = shortened(reason).to_owned();
        let me = self.transport.me();
        let Some(coordinator) = self.members.member(txn.coordinator) else {
            return; // it has left
        };
        if coordinator == me {
            return self.heard.lock().note(txn, me, reason);
        }
        let refusal = proto::Refusal {
            txn: Some(txn.into()),
            reason,
        };
        let payload = refusal.encode_to_vec().into();
        self.transport.send(coordinator, self.group, payload);
    }

    /// Why `member` has refused, if it has said so.
    pub(crate) fn take(&self, txn: TxnId, member: NodeId) -> Option<String> {
        self.heard.lock().reasons.remove(&(txn, member))
    }
}

impl Heard {
    fn note(&mut self, txn: TxnId, from: NodeId, reason: String) {
        if self.order.len() >= REASONS_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.reasons.remove(&oldest);
        }
        if self.reasons.insert((txn, from), reason).is_none() {
            self.order.push_back((txn, from));
        }
    }
}

impl Inbound for Reasons {
    fn receive(&self, from: NodeId, payload: Bytes) -> Result<(), Malformed> {
        if let Ok(kind) = StoreKind::decode(payload.clone())
            && kind.outlives_member.is_some()
        {
            let name = self.members.name(from);
            (self.kinds).send_modify(|kinds| _ = kinds.insert(name, kind.outlives_member));
            if kind.wants_answer {
                self.send_kind(from, false);
            }
            return Ok(());
        }
        let refusal = proto::Refusal::decode(payload);
        let refusal = refusal.map_err(|why| Malformed::new(why.to_string()))?;
        let txn = refusal
            .txn
            .ok_or(Malformed::new("a transaction's identity is missing"))?;
        let txn = TxnId::from(txn);
        if self.members.member(txn.coordinator) == Some(self.transport.me()) {
            let reason = shortened(&refusal.reason).to_owned();
            self.heard.lock().note(txn, from, reason);
        }
        Ok(())
    }
}

fn shortened(reason: &str) -> &str {
    &reason[..reason.floor_char_boundary(REASON_BYTES_MAX)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn txn(number: u64) -> TxnId {
        TxnId {
            coordinator: NodeId(1),
            epoch: 1,
            number,
        }
    }

    #[test]
    fn each_member_has_its_reason_and_the_oldest_go() {
        let mut heard = Heard::default();
        heard.note(txn(1), NodeId(2), "no money".to_owned());
        heard.note(txn(1), NodeId(3), "no mind to".to_owned());
        assert_eq!(heard.reasons[&(txn(1), NodeId(2))], "no money");
        assert_eq!(heard.reasons[&(txn(1), NodeId(3))], "no mind to");
        for number in 2..=REASONS_MAX as u64 {
            heard.note(txn(number), NodeId(2), String::new());
        }
        assert!(!heard.reasons.contains_key(&(txn(1), NodeId(2))));
        assert_eq!(heard.reasons.len(), REASONS_MAX);
        assert_eq!(heard.order.len(), REASONS_MAX);
    }

    #[test]
    fn a_long_reason_is_cut_between_characters() {
        let long = "é".repeat(REASON_BYTES_MAX);
        assert_eq!(shortened(&long).len(), REASON_BYTES_MAX);
        assert_eq!(shortened(&format!("x{long}")).len(), REASON_BYTES_MAX - 1);
    }
}
