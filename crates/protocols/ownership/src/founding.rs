//! What a node with a new data directory does: join a cluster, found one, or wait.
//!
//! The node asks all its seeds, and [`choose`] decides from their answers. Silence proves nothing, because a silent seed
//! may be a member with data. A cluster is therefore founded only when every seed has answered that it is new too, and
//! only by the seed with the lowest address.
//!
//! A new directory without seeds founds a cluster, unless a cluster with its name expects a node at its address. If that
//! cluster appears only later, the node gives up the one that it has founded, provided that this has never been able to
//! take a span. The id of a cluster without a name ends in a digest of its founder's host name and directory. So only the
//! founder recognises such a cluster; if its host name or directory has changed, it exits and asks for `--cluster`.
//!
//! A node that joins at a member's address gets a *claim* on that member, with the number of its starts so far. The
//! leader removes the member only while that number is unchanged, because a later start proves that the member has its
//! disk. If several members last had the address, the node gets no claim.

use std::collections::BTreeSet;

/// The answer of one seed. `A` is the type of peer addresses.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Seed<A> {
    /// The seed does not answer, or belongs to a cluster that this node must not join.
    Unusable,
    /// The seed is a member of a cluster that this node may join.
    Member,
    /// The seed has a new data directory. A node that is among its own seeds gets this answer from itself.
    New {
        /// The address that the seed gives as its own.
        address: A,
        /// The new nodes among the seed's own seeds, when it last asked them.
        seen: BTreeSet<A>,
    },
}

/// The next step of a node with a new data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Choice {
    /// Join through the seed with this index.
    Join(usize),
    /// Found a cluster.
    Found,
    /// Ask the seeds again.
    Wait,
}

/// The addresses of the new nodes among `seeds`.
pub fn new_nodes<A: Clone + Ord>(seeds: &[Seed<A>]) -> BTreeSet<A> {
    let new = seeds.iter().filter_map(|seed| match seed {
        Seed::New { address, .. } => Some(address.clone()),
        _ => None,
    });
    new.collect()
}

/// Decides for the node at `own`. A founding takes at least `founders` new nodes, which protects against a DNS name that
/// does not list all nodes yet.
pub fn choose<A: Clone + Ord>(own: &A, seeds: &[Seed<A>], founders: usize) -> Choice {
    if let Some(member) = seeds.iter().position(|seed| *seed == Seed::Member) {
        return Choice::Join(member);
    }
    let new = new_nodes(seeds);
    // A seed that has other seeds than this node might found a cluster of its own.
    let agrees = |seed: &Seed<A>| match seed {
        Seed::New { address, seen } => address == own || *seen == new,
        Seed::Unusable | Seed::Member => false,
    };
    match new.first() == Some(own) && new.len() >= founders && seeds.iter().all(agrees) {
        true => Choice::Found,
        false => Choice::Wait,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn new(address: u8, seen: &[u8]) -> Seed<u8> {
        let seen = seen.iter().copied().collect();
        Seed::New { address, seen }
    }

    #[test]
    fn only_the_lowest_of_seeds_that_agree_founds() {
        let all = [1, 2, 3].map(|address| new(address, &[1, 2, 3]));
        assert_eq!(choose(&1, &all, 3), Choice::Found);
        assert_eq!(choose(&2, &all, 3), Choice::Wait);
        assert_eq!(choose(&0, &all, 3), Choice::Wait, "it is not a seed");
        assert_eq!(choose(&1, &all, 4), Choice::Wait);
        assert_eq!(choose(&1, &[new(1, &[]), new(2, &[2])], 2), Choice::Wait);
    }
}
