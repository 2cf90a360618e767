//! Repair of a member whose disk has damaged records. The unreadable records form *gaps* in the member's sequence of
//! records. The repair uses the records of all members, which may have gaps too.
//!
//! A gap makes the member's term, vote and last log position unknown, because the unreadable records may have changed
//! them. The repair can learn these values from later records, or from the [`Outline`]: a separately stored copy of the
//! three values.
//!
//! - **Exact repair.** The member gets its exact state back if its term, vote and last log position are known and its
//!   log can be rebuilt. This repair can finish before all other members have answered.
//! - **Log.** If an exact repair is impossible, the member takes the most up-to-date log that can be rebuilt. The
//!   repair must prove that this log has every committed entry. It does so by finding, in every majority, a member
//!   whose log is known to be at most as up to date (section 5.4.1).
//! - **Term and vote.** As in a [restore](crate::restore), the member takes the highest known term and votes for
//!   itself. The repair must prove that no leader was elected in a higher term. One proof is that every majority
//!   includes a member whose term is known. Another is that every member's last log position is known. The latest
//!   leader's records then reveal its term, either in its vote or in the entries that it has appended.
//!
//! The repair checks the majorities of two sets of voters: those of the last two configurations in the rebuilt log. An
//! entry that only a minority had stored may be missing from the repaired log.

use crate::replication::batch;
use crate::{Config, Index, Payload, Position, Raft, Record, Replicated, StateMachine, Term};
use quorate_machine::{NodeId, Outline, Piece, Remains, Repair};
use quorate_replicated::repair::{
    History, Pool, Trail, decode_node, encode_node, meets_every_majority,
};

impl<S: StateMachine> Raft<S> {
    pub(crate) fn to_outline(&self) -> Outline {
        let last = self.log.last();
        [
            self.term.0,
            encode_node(self.vote),
            last.term.0,
            last.index.0,
            0,
        ]
    }
}

/// The durable state of one member, as far as its intact records show it.
struct Witness {
    node: NodeId,
    /// The member's term, from the last intact record or `Outline` that has a term. `vote` comes from the same source.
    term: Term,
    vote: Option<NodeId>,
    /// Whether `term` and `vote` are certainly the member's latest. False if a damaged record follows the one that they
    /// were read from, because the damaged record may have changed them.
    is_vote_known: bool,
    end: Option<Position>,
}

impl Witness {
    fn read<S: StateMachine>(log: Remains<'_, Record<S::Command>>, pool: &mut Pool<S>) -> Self {
        let mut trail = Trail::default();
        let (mut voted, mut is_vote_known) = ((Term(0), None), true);
        for piece in log.pieces {
            match piece {
                Piece::Record(Record::Vote { term, vote }) => {
                    (voted, is_vote_known) = ((term, vote), true);
                }
                Piece::Record(Record::Append { after, entries }) => {
                    trail.append(pool, after, entries)
                }
                Piece::Record(Record::SnapshotBegun {
                    at,
                    own,
                    term,
                    vote,
                }) => {
                    (voted, is_vote_known) = ((term, vote), true);
                    trail.begin_snapshot(pool, at, own);
                }
                Piece::Record(Record::SnapshotPart(part)) => trail.part(pool, *part),
                Piece::Record(Record::SnapshotComplete) => trail.complete_snapshot(),
                Piece::Outline([term, vote, last_term, last_index, _]) => {
                    (voted, is_vote_known) = ((Term(term), decode_node(vote)), true);
                    let (term, index) = (Term(last_term), Index(last_index));
                    trail.outline(pool, Position { term, index });
                }
                _ => {
                    is_vote_known = false;
                    trail.gap(pool);
                }
            }
        }
        Witness {
            node: log.node,
            term: voted.0,
            vote: voted.1,
            is_vote_known,
            end: trail.finish(pool),
        }
    }
}

/// See [`Machine::repair`](quorate_machine::Machine::repair).
pub(crate) fn repair<S: StateMachine>(
    config: &Config<S>,
    own: Remains<'_, Record<S::Command>>,
    peers: Vec<Remains<'_, Record<S::Command>>>,
) -> Repair<Record<S::Command>> {
    let have_all_answered = peers.iter().all(|peer| peer.has_answered);
    let mut pool = Pool::default();
    let mut all = vec![Witness::read(own, &mut pool)];
    let answers = peers.into_iter().filter(|peer| peer.has_answered);
    all.extend(answers.map(|peer| Witness::read(peer, &mut pool)));
    let own = &all[0];
    let term = all
        .iter()
        .map(|of| of.term)
        .fold(pool.highest_term(), Term::max);
    let vote = match own.is_vote_known {
        true => own.vote.filter(|_| own.term == term),
        false => Some(config.id),
    };
    if own.is_vote_known
        && let Some(history) = own.end.and_then(|end| pool.rebuild(end))
    {
        return Repair::Complete(records(config, term, vote, &history));
    }
    if !have_all_answered {
        return Repair::NeedsAll;
    }
    let mut ends = Vec::from_iter(all.iter().filter_map(|of| of.end));
    ends.sort_unstable();
    ends.dedup();
    let rebuilt = ends
        .iter()
        .rev()
        .find_map(|end| Some((*end, pool.rebuild(*end)?)));
    let mut is_log_safe = false;
    if let Some((end, history)) = rebuilt {
        let voters = voters(config, &history, &all);
        let holds =
            |is_witness: &dyn Fn(&Witness) -> bool| meet_every_quorum(&voters, &all, is_witness);
        let end = end.max(history.log.last());
        is_log_safe = holds(&|of| of.end.is_some_and(|theirs| theirs <= end));
        let is_term_safe = all.iter().all(|of| of.end.is_some()) || holds(&|of| of.is_vote_known);
        if is_log_safe && is_term_safe {
            return Repair::Complete(records(config, term, vote, &history));
        }
    }
    let (history, mut missing) = pool.salvage(config, ends.into_iter());
    let has_end = |of: &Witness| of.end.is_some();
    if own.end.is_none() && !meet_every_quorum(&voters(config, &history, &all), &all, &has_end) {
        missing.add_tail(history.log.last().index);
    }
    let what = match is_log_safe || missing.is_empty() {
        true => "the latest term and vote".to_owned(),
        false => missing.to_string(),
    };
    let rest = records(config, term, vote, &history);
    Repair::Lost { what, rest }
}

/// Whether every majority of each set in `voters` includes a member for which `is_witness` returns true. Returns false
/// if the voters are unknown (`None`).
fn meet_every_quorum(
    voters: &Option<Vec<Vec<NodeId>>>,
    all: &[Witness],
    is_witness: &dyn Fn(&Witness) -> bool,
) -> bool {
    let is_witness = |node| all.iter().any(|of| of.node == node && is_witness(of));
    let mut sets = voters.iter().flatten();
    voters.is_some() && sets.all(|set| meets_every_majority(set, is_witness))
}

/// Returns the sets of voters whose majorities may have committed an entry that `history` lacks. Returns `None` if the
/// snapshot is unreadable, or if `all` lacks one of these voters.
///
/// The sets are the voters of the last two configurations in `history`. They are enough even if the group has a newer
/// configuration that is missing from `history`:
///
/// - The first missing configuration directly follows one of the last two in `history`. The reason is that a leader
///   appends a configuration only after the previous one is committed.
/// - Each quorum of a configuration includes a majority of the voters of the previous one. So each quorum of the
///   missing configuration includes a majority of one of the returned sets.
fn voters<S: StateMachine>(
    config: &Config<S>,
    history: &History<S::Command>,
    all: &[Witness],
) -> Option<Vec<Vec<NodeId>>> {
    let changes = history
        .log
        .entries()
        .filter_map(|entry| match &entry.payload {
            Payload::Members(members) => Some(members.voters.clone()),
            _ => None,
        });
    let mut sets = Vec::from_iter(changes);
    if sets.len() < 2 {
        let state = match &history.snapshot {
            Some(snapshot) => Some(Replicated::<S>::load(&snapshot.parts)?),
            None => None,
        };
        let committed = state.as_ref().and_then(Replicated::members);
        let first = match committed {
            Some((_, members)) => members.voters.clone(),
            // A node that joined the group later does not know the initial members. It treats every node whose log was
            // read as an initial member.
            None if config.joins => Vec::from_iter(all.iter().map(|of| of.node)),
            None => config.members.clone(),
        };
        sets.insert(0, first);
    }
    let sets = sets.split_off(sets.len().saturating_sub(2));
    let is_read = |voter: &NodeId| all.iter().any(|of| of.node == *voter);
    sets.iter().flatten().all(is_read).then_some(sets)
}

/// Returns the records that store the given term, vote, snapshot and log. The vote record comes last, because a future
/// repair trusts a vote only if no damaged record follows it.
fn records<S: StateMachine>(
    config: &Config<S>,
    term: Term,
    vote: Option<NodeId>,
    History { snapshot, log, .. }: &History<S::Command>,
) -> Vec<Record<S::Command>> {
    let mut records = Vec::new();
    if let Some(snapshot) = snapshot {
        let (at, own) = (snapshot.at, false);
        records.push(Record::SnapshotBegun {
            at,
            own,
            term,
            vote,
        });
        records.extend(snapshot.all_parts().map(Box::new).map(Record::SnapshotPart));
        records.push(Record::SnapshotComplete);
    }
    let mut after = log.base().index;
    while after < log.last().index {
        let entries = batch(config, log.after(after), usize::MAX);
        let next = after.plus(entries.len());
        records.push(Record::Append { after, entries });
        after = next;
    }
    records.push(Record::Vote { term, vote });
    records
}
