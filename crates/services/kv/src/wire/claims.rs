//! Between leases and protobuf, for clients, the log and the snapshots of members.

use super::{Invalid, key, read};
use crate::proto;
use bytes::Bytes;
use prost::Message;
use quorate_claims::{
    Answer, Applied, ClaimId, ClaimStatus, Claims, Command, Holder, LeaseId, NAME_BYTES_MAX,
    Notice, Outcome, Part, Place, VALUE_BYTES_MAX,
};

const NOTHING: proto::Nothing = proto::Nothing {};

fn name(name: Bytes) -> Result<Bytes, Invalid> {
    match name.len() {
        0 => Err(Invalid::Missing("a name")),
        1..=NAME_BYTES_MAX => Ok(name),
        long => Err(Invalid::NameTooLong(long)),
    }
}

fn value(value: Bytes) -> Result<Bytes, Invalid> {
    match value.len() {
        0..=VALUE_BYTES_MAX => Ok(value),
        long => Err(Invalid::SayingTooLong(long)),
    }
}

fn several(number: u32, what: &'static str) -> Result<u32, Invalid> {
    match number {
        0 => Err(Invalid::Missing(what)),
        number => Ok(number),
    }
}

pub(crate) fn claim_id(id: Option<proto::ClaimId>) -> Result<ClaimId, Invalid> {
    let id = id.ok_or(Invalid::Missing("a claim"))?;
    Ok(ClaimId {
        lease: LeaseId(id.lease),
        number: id.number,
    })
}

impl From<ClaimId> for proto::ClaimId {
    fn from(id: ClaimId) -> Self {
        proto::ClaimId {
            lease: id.lease.0,
            number: id.number,
        }
    }
}

impl TryFrom<proto::Guard> for crate::Guard {
    type Error = Invalid;

    fn try_from(guard: proto::Guard) -> Result<Self, Invalid> {
        Ok(crate::Guard {
            lock: name(guard.lock)?,
            token: guard.token,
        })
    }
}

impl TryFrom<proto::Claiming> for Command {
    type Error = Invalid;

    fn try_from(claiming: proto::Claiming) -> Result<Self, Invalid> {
        use proto::claiming::Kind;
        let missing = Invalid::Missing("a lease command");
        Ok(match claiming.kind.ok_or(missing)? {
            Kind::OpenTtlMs(ttl_ms) => Command::Open { ttl_ms },
            Kind::Close(lease) => Command::Close {
                lease: LeaseId(lease),
            },
            Kind::Reign(proto::Nothing {}) => Command::Reign,
            Kind::Expire(expire) => Command::Expire {
                lease: LeaseId(expire.lease),
                reign: expire.reign,
            },
            Kind::Claim(claim) => Command::Claim {
                id: claim_id(claim.id)?,
                name: name(claim.name)?,
                holders: several(claim.holders, "the maximum number of holders")?,
                value: value(claim.value)?,
                waits: claim.waits,
            },
            Kind::Release(id) => Command::Release {
                id: claim_id(Some(id))?,
            },
            Kind::Proclaim(proclaim) => Command::Proclaim {
                id: claim_id(proclaim.id)?,
                value: value(proclaim.value)?,
            },
            Kind::Arrive(arrive) => Command::Arrive {
                lease: LeaseId(arrive.lease),
                name: name(arrive.name)?,
                parties: several(arrive.parties, "the number of parties")?,
                after: arrive.after,
            },
            Kind::Leave(leave) => Command::Leave {
                lease: LeaseId(leave.lease),
                name: name(leave.name)?,
                round: leave.round,
            },
            Kind::GiveUp(leave) => Command::GiveUp {
                lease: LeaseId(leave.lease),
                name: name(leave.name)?,
                round: leave.round,
            },
        })
    }
}

impl From<Command> for proto::Claiming {
    fn from(command: Command) -> Self {
        use proto::claiming::Kind;
        let kind = match command {
            Command::Open { ttl_ms } => Kind::OpenTtlMs(ttl_ms),
            Command::Close { lease } => Kind::Close(lease.0),
            Command::Reign => Kind::Reign(NOTHING),
            Command::Expire { lease, reign } => Kind::Expire(proto::Expire {
                lease: lease.0,
                reign,
            }),
            Command::Claim {
                id,
                name,
                holders,
                value,
                waits,
            } => Kind::Claim(proto::Claim {
                id: Some(id.into()),
                name,
                holders,
                value,
                waits,
            }),
            Command::Release { id } => Kind::Release(id.into()),
            Command::Proclaim { id, value } => Kind::Proclaim(proto::Proclaim {
                id: Some(id.into()),
                value,
            }),
            Command::Arrive {
                lease,
                name,
                parties,
                after,
            } => Kind::Arrive(proto::Arrive {
                lease: lease.0,
                name,
                parties,
                after,
            }),
            Command::Leave { lease, name, round } => Kind::Leave(proto::Leave {
                lease: lease.0,
                name,
                round,
            }),
            Command::GiveUp { lease, name, round } => Kind::GiveUp(proto::Leave {
                lease: lease.0,
                name,
                round,
            }),
        };
        proto::Claiming { kind: Some(kind) }
    }
}

impl From<ClaimStatus> for proto::Standing {
    fn from(status: ClaimStatus) -> Self {
        use proto::standing::Kind;
        let kind = match status {
            ClaimStatus::Held { token } => Kind::Held(token),
            ClaimStatus::Waiting { ahead } => Kind::Waiting(ahead),
            ClaimStatus::None => Kind::None(NOTHING),
        };
        proto::Standing { kind: Some(kind) }
    }
}

impl From<proto::Standing> for ClaimStatus {
    fn from(status: proto::Standing) -> Self {
        use proto::standing::Kind;
        match status.kind {
            Some(Kind::Held(token)) => ClaimStatus::Held { token },
            Some(Kind::Waiting(ahead)) => ClaimStatus::Waiting { ahead },
            Some(Kind::None(_)) | None => ClaimStatus::None,
        }
    }
}

fn saved_outcome(outcome: Option<Outcome>) -> i32 {
    match outcome {
        None => proto::Outcome::None,
        Some(Outcome::Open) => proto::Outcome::Open,
        Some(Outcome::Broken) => proto::Outcome::Broken,
    }
    .into()
}

fn outcome(outcome: i32) -> Option<Outcome> {
    match proto::Outcome::try_from(outcome) {
        Ok(proto::Outcome::Open) => Some(Outcome::Open),
        Ok(proto::Outcome::Broken) => Some(Outcome::Broken),
        Ok(proto::Outcome::None) | Err(_) => None,
    }
}

impl From<Place> for proto::Place {
    fn from(place: Place) -> Self {
        use proto::place::Kind;
        let (kind, round) = match place {
            Place::Waiting { round, missing } => (Kind::Missing(missing), round),
            Place::Ended { round, outcome } => (Kind::Ended(saved_outcome(Some(outcome))), round),
            Place::PartiesMismatch { parties } => (Kind::Unlike(parties), 0),
            Place::None => (Kind::None(NOTHING), 0),
        };
        let kind = Some(kind);
        proto::Place { kind, round }
    }
}

impl From<proto::Place> for Place {
    fn from(place: proto::Place) -> Self {
        use proto::place::Kind;
        let round = place.round;
        match place.kind {
            Some(Kind::Missing(missing)) => Place::Waiting { round, missing },
            Some(Kind::Ended(ended)) => match outcome(ended) {
                Some(outcome) => Place::Ended { round, outcome },
                None => Place::None,
            },
            Some(Kind::Unlike(parties)) => Place::PartiesMismatch { parties },
            Some(Kind::None(_)) | None => Place::None,
        }
    }
}

impl From<Answer> for proto::Claimed {
    fn from(answer: Answer) -> Self {
        use proto::claimed::Kind;
        let kind = match answer {
            Answer::Opened(lease) => Kind::Opened(lease.0),
            Answer::Claim(status) => Kind::Claim(status.into()),
            Answer::Place(place) => Kind::Place(place.into()),
            Answer::Done => Kind::Done(NOTHING),
            Answer::NoLease => Kind::NoLease(NOTHING),
            Answer::TooMany => Kind::TooMany(NOTHING),
        };
        proto::Claimed { kind: Some(kind) }
    }
}

impl TryFrom<proto::Claimed> for Answer {
    type Error = Invalid;

    fn try_from(claimed: proto::Claimed) -> Result<Self, Invalid> {
        use proto::claimed::Kind;
        Ok(match claimed.kind.ok_or(Invalid::Missing("an answer"))? {
            Kind::Opened(lease) => Answer::Opened(LeaseId(lease)),
            Kind::Claim(status) => Answer::Claim(status.into()),
            Kind::Place(place) => Answer::Place(place.into()),
            Kind::Done(_) => Answer::Done,
            Kind::NoLease(_) => Answer::NoLease,
            Kind::TooMany(_) => Answer::TooMany,
        })
    }
}

impl From<&Holder> for proto::Holder {
    fn from(holder: &Holder) -> Self {
        proto::Holder {
            id: Some(holder.id.into()),
            token: holder.token,
            holders: holder.holders,
            value: holder.value.clone(),
        }
    }
}

impl TryFrom<proto::Holder> for Holder {
    type Error = Invalid;

    fn try_from(holder: proto::Holder) -> Result<Self, Invalid> {
        Ok(Holder {
            id: claim_id(holder.id)?,
            token: holder.token,
            holders: several(holder.holders, "the maximum number of holders")?,
            value: value(holder.value)?,
        })
    }
}

/// Encodes the result of a change, for sessions to keep.
pub(crate) fn save_applied(applied: &Applied) -> Vec<u8> {
    let mut saved = proto::Applied {
        answer: Some(applied.answer.clone().into()),
        keys: applied.keys.clone(),
        ..proto::Applied::default()
    };
    for notice in &applied.notices {
        match notice {
            Notice::Granted(id) => saved.granted.push((*id).into()),
            Notice::Changed(name) => saved.changed.push(name.clone()),
        }
    }
    saved.encode_to_vec()
}

/// Decodes [`save_applied`]'s bytes. The order of notices may differ; those of an earlier change are never sent again.
pub(crate) fn load_applied(bytes: Bytes) -> Option<Applied> {
    let saved: proto::Applied = read(bytes).ok()?;
    let granted = saved.granted.into_iter().map(|id| {
        let id = claim_id(Some(id)).ok()?;
        Some(Notice::Granted(id))
    });
    let changed = saved.changed.into_iter().map(Notice::Changed).map(Some);
    Some(Applied {
        answer: saved.answer?.try_into().ok()?,
        notices: granted.chain(changed).collect::<Option<_>>()?,
        keys: saved.keys,
    })
}

/// All leases and what is held by them.
pub(crate) fn save_claims(claims: &Claims) -> Vec<u8> {
    let parts = claims.parts().map(saved_part).collect();
    proto::Parts { parts }.encode_to_vec()
}

pub(crate) fn load_claims(bytes: Bytes) -> Option<Claims> {
    // A copy: slices would keep the whole snapshot in memory.
    let saved: proto::Parts = read(Bytes::copy_from_slice(&bytes)).ok()?;
    let mut claims = Claims::default();
    for saved in saved.parts {
        claims.restore(part(saved)?).then_some(())?;
    }
    Some(claims)
}

fn saved_part(part: Part) -> proto::Part {
    use proto::part::Kind;
    let kind = match part {
        Part::Reign(epoch) => Kind::Reign(epoch),
        Part::Lease {
            id,
            ttl_ms,
            last,
            missing,
            keys,
        } => Kind::Lease(proto::LeasePart {
            id: id.0,
            ttl_ms,
            keys,
            last,
            missing,
        }),
        Part::Claim { name, asked, claim } => Kind::Claim(proto::ClaimPart {
            name,
            asked,
            claim: Some((&claim).into()),
        }),
        Part::Round {
            name,
            id,
            parties,
            present,
            entered,
            left,
        } => Kind::Round(proto::RoundPart {
            name,
            id,
            parties,
            present: present.iter().map(|(lease, _)| lease.0).collect(),
            left: present
                .iter()
                .filter(|(_, left)| *left)
                .map(|(lease, _)| lease.0)
                .collect(),
            entered: saved_outcome(entered),
            all_left: saved_outcome(left),
        }),
    };
    proto::Part { kind: Some(kind) }
}

fn part(saved: proto::Part) -> Option<Part> {
    use proto::part::Kind;
    Some(match saved.kind? {
        Kind::Reign(epoch) => Part::Reign(epoch),
        Kind::Lease(lease) => Part::Lease {
            id: LeaseId(lease.id),
            ttl_ms: lease.ttl_ms,
            last: lease.last,
            missing: lease.missing,
            keys: lease
                .keys
                .into_iter()
                .map(key)
                .collect::<Result<_, _>>()
                .ok()?,
        },
        Kind::Claim(claim) => Part::Claim {
            name: claim.name,
            asked: claim.asked,
            claim: claim.claim?.try_into().ok()?,
        },
        Kind::Round(round) => Part::Round {
            name: round.name,
            id: round.id,
            parties: round.parties,
            present: round
                .present
                .iter()
                .map(|lease| (LeaseId(*lease), round.left.contains(lease)))
                .collect(),
            entered: outcome(round.entered),
            left: outcome(round.all_left),
        },
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use quorate_claims::{ALONE, TOGETHER};

    fn claims_commands() -> impl Strategy<Value = Command> {
        let lease = || (0..5_u64).prop_map(LeaseId);
        let id = move || (lease(), 0..3_u64).prop_map(|(lease, number)| ClaimId { lease, number });
        let names = || "[ab]".prop_map(Bytes::from);
        let holders = prop_oneof![Just(ALONE), Just(2), Just(TOGETHER)];
        let claim = (id(), names(), holders, names(), any::<bool>());
        prop_oneof![
            3 => any::<u64>().prop_map(|ttl_ms| Command::Open { ttl_ms }),
            1 => lease().prop_map(|lease| Command::Close { lease }),
            1 => Just(Command::Reign),
            1 => (lease(), any::<u64>()).prop_map(|(lease, reign)| Command::Expire { lease, reign }),
            4 => claim.prop_map(|(id, name, holders, value, waits)| {
                Command::Claim { id, name, holders, value, waits }
            }),
            1 => id().prop_map(|id| Command::Release { id }),
            1 => (id(), names()).prop_map(|(id, value)| Command::Proclaim { id, value }),
            4 => (lease(), names(), 1..3_u32, 0..9_u64).prop_map(|(lease, name, parties, after)| {
                Command::Arrive { lease, name, parties, after }
            }),
            2 => (lease(), names(), 0..9_u64)
                .prop_map(|(lease, name, round)| Command::Leave { lease, name, round }),
        ]
    }

    proptest! {
        #[test]
        fn what_is_saved_comes_back(commands in proptest::collection::vec(claims_commands(), 0..20)) {
            let mut claims = Claims::default();
            for (index, command) in (1..).zip(commands) {
                prop_assert_eq!(Command::try_from(proto::Claiming::from(command.clone())), Ok(command.clone()));
                let applied = claims.apply(index, &command);
                let answer = applied.answer.clone();
                prop_assert_eq!(load_applied(save_applied(&applied).into()).map(|it| it.answer), Some(answer));
            }
            let saved = save_claims(&claims);
            prop_assert_eq!(load_claims(saved.into()), Some(claims));
        }

        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            let _ = load_claims(bytes.clone().into());
            let _ = load_applied(bytes.into());
        }
    }

    #[test]
    fn names_and_numbers_are_checked() {
        let id = Some(proto::ClaimId::default());
        let claim = |name: usize, holders| {
            let name = vec![7; name].into();
            let claim = proto::Claim {
                id,
                name,
                holders,
                ..proto::Claim::default()
            };
            let kind = Some(proto::claiming::Kind::Claim(claim));
            Command::try_from(proto::Claiming { kind }).err()
        };
        assert_eq!(claim(NAME_BYTES_MAX, 1), None);
        assert_eq!(
            claim(NAME_BYTES_MAX + 1, 1),
            Some(Invalid::NameTooLong(NAME_BYTES_MAX + 1))
        );
        assert!(claim(0, 1).is_some() && claim(1, 0).is_some());
    }
}
