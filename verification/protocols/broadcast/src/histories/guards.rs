//! Messages that no correct member sends, and the limits that protect a member from them.

use super::group::{Group, Member, Parcel, Peer, UNIT_BYTES};
use super::promises::{Checked, require};
use quorate_broadcast::{Batch, Clock, Ledger, Message, Timer};
use quorate_machine::{Effects, Event, Machine, NodeId, Promise};
use std::hash::{DefaultHasher, Hasher};
use std::sync::Arc;

const STRANGER: NodeId = NodeId(9);

fn count(member: NodeId, number: u64) -> Clock {
    let mut clock = Clock::new();
    clock.set(member, number);
    clock
}

fn batch(sender: NodeId, first: u64, after: Clock, sizes: &[u8]) -> Arc<Batch<Parcel>> {
    let payloads = sizes.iter().map(|&units| Parcel { id: 0, units });
    Arc::new(Batch {
        sender,
        first,
        after,
        payloads: payloads.collect(),
    })
}

fn update(holds: Clock, batch: Arc<Batch<Parcel>>) -> Message<Parcel> {
    let news = Some(batch);
    Message::Update { holds, news }
}

impl Member {
    fn receive(&mut self, from: NodeId, message: Message<Parcel>) -> Effects<Peer> {
        let mut fx = Effects::new();
        let event = Event::Receive { from, message };
        self.machine.step(&self.config, event, &mut fx);
        fx
    }

    /// The number of requests that the member sends if it receives `message` twice while no request is outstanding.
    fn requests(&self, from: NodeId, message: &Message<Parcel>) -> usize {
        let (mut member, timeout) = (self.clone(), Event::Timeout(Timer::Repair));
        (member.machine).step(&self.config, timeout, &mut Effects::new());
        let effects = [(); 2].map(|()| member.receive(from, message.clone()));
        let promises = effects.iter().flat_map(Effects::promises);
        let asks = |it: &&Promise<Peer>| {
            matches!(
                it,
                Promise::Send {
                    message: Message::Ask { .. },
                    ..
                }
            )
        };
        promises.filter(asks).count()
    }
}

impl Group {
    /// Checks copies of `at`, which must have no messages and no former peers.
    pub(super) fn probe(&self, at: NodeId) -> Checked {
        self.peers(at).try_for_each(|peer| {
            check_invalid_messages(&self.members[&at], peer)?;
            check_limit(&self.members[&at], peer, 1)?;
            check_limit(&self.members[&at], peer, 4)?;
            check_retransmissions(at, peer)
        })
    }
}

fn check_invalid_messages(member: &Member, peer: NodeId) -> Checked {
    let (own, none) = (member.config.id, Clock::new);
    let valid = || batch(peer, 1, none(), &[1]);
    let rejected = vec![batch(peer, 2, none(), &[1])];
    let invalid = [
        (own, update(none(), valid())),
        (STRANGER, update(none(), valid())),
        (peer, update(count(own, 1), valid())),
        (peer, update(count(STRANGER, 1), valid())),
        (peer, update(none(), batch(own, 1, none(), &[1]))),
        (peer, update(none(), batch(STRANGER, 1, none(), &[1]))),
        (peer, update(none(), batch(peer, 1, count(peer, 1), &[1]))),
        (
            peer,
            update(none(), batch(peer, 1, count(STRANGER, 1), &[1])),
        ),
        (peer, update(none(), batch(peer, 1, none(), &[]))),
        (peer, Message::Ask { holds: none() }),
        (
            peer,
            Message::Supply {
                holds: count(peer, 2),
                batches: rejected,
            },
        ),
    ];
    for (from, message) in invalid {
        let fx = member.clone().receive(from, message.clone());
        require!(
            INVALID,
            fx.is_empty(),
            "{own} acts on {message:?} from {from}"
        );
    }
    let claims = [
        update(none(), valid()),
        Message::Offer {
            holds: count(peer, 1),
        },
    ];
    let is_backed = claims
        .iter()
        .any(|it| Peer::backed(own, it, &Ledger::default()));
    require!(INVALID, !is_backed, "an empty disk backs one of {claims:?}");
    Ok(())
}

/// Sends messages of the given size, which the member never consumes, until it has reached its limit.
fn check_limit(member: &Member, peer: NodeId, units: u8) -> Checked {
    let (mut member, config) = (member.clone(), &member.config);
    let bytes = usize::from(units) * UNIT_BYTES;
    let fits = |messages, bytes| {
        messages <= 2 * config.window_messages && bytes <= 2 * config.window_bytes
    };
    for kept in 0.. {
        let number = kept as u64 + 1;
        let has_room = fits(
            kept + config.batch_messages,
            kept * bytes + config.batch_bytes,
        );
        let holds = || count(peer, number);
        let news = None;
        for message in [
            Message::Offer { holds: holds() },
            Message::Update {
                holds: holds(),
                news,
            },
        ] {
            let requests = member.requests(peer, &message);
            require!(
                HOLD,
                requests == usize::from(has_room),
                "{requests} requests with {kept} messages"
            );
        }
        let offer = Message::Offer {
            holds: count(peer, number - 1),
        };
        let requests = member.requests(peer, &offer);
        require!(HOLD, requests == 0, "{requests} requests for nothing");
        let fx = member.receive(
            peer,
            update(holds(), batch(peer, number, Clock::new(), &[units])),
        );
        let is_accepted = !fx.records().is_empty();
        require!(
            HOLD,
            is_accepted == fits(kept + 1, (kept + 1) * bytes),
            "message {number} of {bytes} bytes is accepted: {is_accepted}"
        );
        if !is_accepted {
            break;
        }
    }
    Ok(())
}

/// A supply repeats another if it begins at the same message of each sender.
fn check_retransmissions(one: NodeId, other: NodeId) -> Checked {
    let hash = |message: &Message<Parcel>| {
        let mut hasher = DefaultHasher::new();
        Peer::hash_retransmitted(message, &mut hasher).then(|| hasher.finish())
    };
    let supply = |firsts: &[(NodeId, u64)]| {
        let batches = firsts
            .iter()
            .map(|it| batch(it.0, it.1, Clock::new(), &[1]));
        let (holds, batches) = (Clock::new(), batches.collect());
        hash(&Message::Supply { holds, batches })
    };
    let original = supply(&[(one, 1), (other, 1)]);
    let is_right = original.is_some()
        && original == supply(&[(one, 1), (other, 1), (one, 2)])
        && original != supply(&[(one, 1), (other, 2)])
        && hash(&Message::Ask {
            holds: Clock::new(),
        })
        .is_none();
    require!(RETRANSMISSION, is_right, "the hashes of supplies are wrong");
    Ok(())
}
