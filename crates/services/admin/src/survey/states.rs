//! The verdicts of the members' failure detectors, combined into one for each member.

use std::collections::BTreeMap;

use quorate::node::PeerState;

use super::Survey;

impl Survey {
    /// The verdict of each answering member on `member`.
    pub fn verdicts_on(&self, member: u32) -> BTreeMap<u32, PeerState> {
        let verdicts = self.members.iter().filter_map(|seen| {
            let judge = seen.answer.as_ref().ok().filter(|it| self.counts(it.id))?;
            let name = seen.details.peer_states.get(&member)?;
            let mut states = [PeerState::Alive, PeerState::Suspected, PeerState::Dead].into_iter();
            Some((judge.id, states.find(|state| state.name() == name)?))
        });
        verdicts.collect()
    }

    /// The state of `member` as most other members see it; of two equally common states, the better one. `None` if no
    /// member has a verdict on it.
    ///
    /// A member that answers this client can still be dead to its peers, and one that does not can be alive.
    pub fn state_of(&self, member: u32) -> Option<PeerState> {
        commonest(self.verdicts_on(member).into_values().collect())
    }
}

fn commonest(states: Vec<PeerState>) -> Option<PeerState> {
    let others = |state: &PeerState| states.iter().filter(|it| *it != state).count();
    states.iter().copied().min_by_key(|it| (others(it), *it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use PeerState::{Alive, Dead, Suspected};

    #[test]
    fn one_isolated_member_does_not_make_the_others_dead() {
        assert_eq!(commonest(vec![Dead, Alive]), Some(Alive));
        assert_eq!(commonest(vec![Dead, Suspected, Dead]), Some(Dead));
        assert_eq!(commonest(Vec::new()), None);
    }
}
