//! The addresses at which a peer is dialled, and the names that its certificate may have.
//!
//! Either the configuration or the roster can be out of date, so both addresses are tried in turn. The handshake proves who answers.
//!
//! | peer | dialled first | with TLS, its certificate must have |
//! |---|---|---|
//! | a founder | the configured address | the configured name |
//! | a later member | the announced address | either name |
//! | a later member with a reused number | the announced address | the announced name |

use crate::config::Place;
use crate::identity::{Origin, Roster, RosterEntry};
use quorate_machine::NodeId;
use std::collections::BTreeMap;

/// Addresses that a program has added to the configuration and the roster.
#[derive(Default)]
pub(crate) struct Directions {
    /// See [`Transport::redirect`](crate::Transport::redirect).
    pub(crate) redirected: BTreeMap<NodeId, Place>,
    /// See [`Transport::suggest_address`](crate::Transport::suggest_address).
    pub(crate) suggested: Vec<(Option<NodeId>, Place)>,
}

impl Directions {
    /// The places of `peer`, the most likely one first. `listed` is its place in the configuration.
    pub(crate) fn places(
        &self,
        peer: NodeId,
        listed: Option<Place>,
        roster: Option<&Roster>,
    ) -> Vec<Place> {
        let entry = roster.and_then(|roster| roster.seats.get(&peer));
        let mut places = match self.redirected.get(&peer) {
            Some(place) => vec![place.clone()],
            None => listed_and_announced(listed, entry),
        };
        places.extend(self.suggested_for(Some(peer), roster).cloned());
        places.dedup();
        places
    }

    /// The suggestions for `peer`, or for an unknown member. The address of a removed member is left out, because the operator may
    /// merely have forgotten it, and that member may still have its certificate.
    pub(crate) fn suggested_for(
        &self,
        peer: Option<NodeId>,
        roster: Option<&Roster>,
    ) -> impl Iterator<Item = &Place> {
        let is_of_removed = move |place: &Place| {
            let entries = roster.into_iter().flat_map(|roster| roster.seats.values());
            let mut removed = entries.filter_map(|it| it.address.as_ref().filter(|_| it.left));
            removed.any(|address| address.peer == place.address)
        };
        let suggested = self.suggested.iter();
        suggested
            .filter(move |(id, place)| *id == peer && !is_of_removed(place))
            .map(|(_, place)| place)
    }
}

fn listed_and_announced(listed: Option<Place>, entry: Option<&RosterEntry>) -> Vec<Place> {
    let announced = entry.and_then(|it| it.address.as_ref().map(Place::announced));
    match (listed, announced, entry) {
        // The configuration may lead to a founder by another route than its own. It alone names the certificate, so that an
        // operator can withdraw a name.
        (Some(listed), Some(announced), Some(entry)) if entry.origin == Origin::Founder => {
            let name = listed.name.clone();
            vec![listed, Place { name, ..announced }]
        }
        // The configuration may still describe the removed member that had this number, whose certificate must not count.
        (Some(listed), Some(announced), Some(entry)) if entry.name.is_some() => {
            let name = announced.name.clone();
            vec![announced, Place { name, ..listed }]
        }
        (listed, announced, _) => announced.into_iter().chain(listed).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Address;

    const PEER: NodeId = NodeId(3);

    fn roster(origin: Origin, left: bool) -> Roster {
        let entry = RosterEntry {
            origin,
            left,
            name: (origin == Origin::Successor).then_some(NodeId(1_000_003)),
            address: Some(Address {
                peer: "announced:1".to_owned(),
                ..Address::default()
            }),
            ..RosterEntry::default()
        };
        Roster {
            cluster_id: 1,
            seats: [(PEER, entry)].into(),
        }
    }

    #[test]
    fn both_addresses_are_dialled_but_no_outdated_name_is_accepted() {
        for (origin, expected) in [
            (Origin::Founder, "listed:1 listed, announced:1 listed"),
            (Origin::Newcomer, "announced:1 announced, listed:1 listed"),
            (
                Origin::Successor,
                "announced:1 announced, listed:1 announced",
            ),
        ] {
            let (listed, roster) = (Place::at("listed:1"), roster(origin, false));
            let places = Directions::default().places(PEER, Some(listed), Some(&roster));
            let places = places
                .iter()
                .map(|it| format!("{} {}", it.address, it.name));
            assert_eq!(Vec::from_iter(places).join(", "), expected);
        }
    }

    #[test]
    fn the_address_of_a_removed_member_is_no_suggestion() {
        let directions = Directions {
            suggested: vec![(None, Place::at("announced:1"))],
            ..Directions::default()
        };
        for (left, count) in [(false, 1), (true, 0)] {
            let roster = roster(Origin::Founder, left);
            assert_eq!(directions.suggested_for(None, Some(&roster)).count(), count);
        }
    }
}
