//! Repair of a member whose records have gaps, from the logs of all members, which may have gaps too.
//!
//! A gap makes the member's epochs and last zxid unknown. Later records or the outline can make them known again.
//!
//! - **Exact repair.** If both are known and the history can be rebuilt, the member returns as it was. That needs no
//!   answer from the other members.
//! - **Promise.** Otherwise the member accepts the highest epoch, as in a [restore](crate::restore). No higher epoch was
//!   discovered if each majority includes a member whose epochs are known. The same holds if every member's last zxid is
//!   known: the latest leader appends only transactions of its own epoch, so its log shows either that epoch or such a
//!   transaction.
//! - **History.** The member takes the history with the highest credentials that can be rebuilt. That history has every
//!   committed transaction if each majority includes a member whose credentials are known not to be higher.

use crate::storage::{part_records, tail_records};
use crate::{Config, Credentials, Epoch, Epochs, Record, StateMachine, Zab, Zxid};
use quorate_machine::{NodeId, Outline, Piece, Remains, Repair};
use quorate_replicated::repair::{
    History, Pool, Trail, decode_node, encode_node, meets_every_majority,
};
use quorate_replicated::{Index, Term};

impl<S: StateMachine> Zab<S> {
    pub(crate) fn outlined(&self) -> Outline {
        let (epochs, last) = (self.epochs, self.log.last());
        let promised = encode_node(epochs.promised);
        [
            epochs.accepted.0,
            promised,
            epochs.current.0,
            last.term.0,
            last.index.0,
        ]
    }
}

/// The durable state of one member, as far as its damaged log shows it.
struct Witness {
    node: NodeId,
    /// The last epochs that are intact.
    epochs: Epochs,
    /// Whether no gap follows them.
    are_epochs_known: bool,
    end: Option<Zxid>,
}

impl Witness {
    fn read<S: StateMachine>(log: Remains<'_, Record<S::Command>>, pool: &mut Pool<S>) -> Self {
        let mut trail = Trail::default();
        let (mut epochs, mut are_epochs_known) = (Epochs::default(), true);
        for piece in log.pieces {
            match piece {
                Piece::Record(Record::Epochs(latest)) => {
                    // A member that has just been synchronized has the leader's initial history.
                    if are_epochs_known
                        && epochs.accepted == latest.current
                        && epochs.current < latest.current
                    {
                        trail.precedes(pool, latest.current);
                    }
                    (epochs, are_epochs_known) = (latest, true);
                }
                Piece::Record(Record::Append { after, entries }) => {
                    trail.append(pool, after, entries)
                }
                Piece::Record(Record::SnapshotBegun { at, is_own }) => {
                    trail.begin_snapshot(pool, at, is_own);
                }
                Piece::Record(Record::SnapshotPart(part)) => trail.part(pool, *part),
                Piece::Record(Record::SnapshotComplete) => trail.complete_snapshot(),
                Piece::Outline([accepted, promised, current, last_epoch, last_index]) => {
                    epochs = Epochs {
                        accepted: Term(accepted),
                        promised: decode_node(promised),
                        current: Term(current),
                    };
                    are_epochs_known = true;
                    let (term, index) = (Term(last_epoch), Index(last_index));
                    trail.outline(pool, Zxid { term, index });
                }
                _ => {
                    are_epochs_known = false;
                    trail.gap(pool);
                }
            }
        }
        Witness {
            node: log.node,
            epochs,
            are_epochs_known,
            end: trail.finish(pool),
        }
    }

    /// The credentials that the member's history certainly justifies. A history with a transaction of some epoch includes
    /// the initial history of that epoch.
    fn least(&self) -> Option<Credentials> {
        let last = self.end?;
        Some(match self.are_epochs_known {
            true => Credentials::new(self.epochs.current, last),
            false => Credentials::new(self.epochs.current.max(last.term), last),
        })
    }

    /// The highest credentials that the member can have, if no epoch above `highest` was discovered.
    ///
    /// A member whose epochs are unknown and whose last zxid is known has appended after its last gap. Once it is
    /// synchronized in the highest epoch, it appends only transactions of that epoch.
    fn most(&self, highest: Epoch) -> Option<Credentials> {
        let mut most = self.least()?;
        if !self.are_epochs_known {
            most.epoch = most.epoch.max(Term(highest.0.saturating_sub(1)));
        }
        Some(most)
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
    let accepted = all.iter().map(|of| of.epochs.accepted);
    let accepted = accepted.fold(pool.highest_term(), Term::max);
    let keeps_promise = own.are_epochs_known && own.epochs.accepted == accepted;
    let epochs = |current| Epochs {
        accepted,
        promised: own.epochs.promised.filter(|_| keeps_promise),
        current,
    };
    if own.are_epochs_known
        && let Some(history) = own.end.and_then(|end| pool.rebuild(end))
    {
        return Repair::Complete(records(config, epochs(own.epochs.current), &history));
    }
    if !have_all_answered {
        return Repair::NeedsAll;
    }
    let holds = |is_witness: &dyn Fn(&Witness) -> bool| {
        let is_witness = |node| all.iter().any(|of| of.node == node && is_witness(of));
        meets_every_majority(&config.members, is_witness)
    };
    let are_ends_known = all.len() >= config.members.len() && all.iter().all(|of| of.end.is_some());
    let mut candidates = Vec::from_iter(all.iter().filter_map(Witness::least));
    candidates.sort_unstable();
    candidates.dedup();
    let mut best = candidates.iter().rev();
    let rebuilt = best.find_map(|best| Some((*best, pool.rebuild(best.last)?)));
    if let Some((mut best, history)) = rebuilt {
        best.last = best.last.max(history.log.last());
        if (are_ends_known || holds(&|of| of.are_epochs_known))
            && holds(&|of| of.most(accepted).is_some_and(|theirs| theirs <= best))
        {
            return Repair::Complete(records(config, epochs(best.epoch), &history));
        }
    }
    let (history, mut missing) = pool.salvage(config, candidates.iter().map(|of| of.last));
    let last = history.log.last();
    if own.end.is_none() && !holds(&|of| of.end.is_some()) {
        missing.add_tail(last.index);
    }
    let what = match missing.is_empty() {
        true => "the latest epochs".to_owned(),
        false => missing.to_string(),
    };
    let rest = records(config, epochs(last.term), &history);
    Repair::Lost { what, rest }
}

/// The records of a member with this state. The epochs come last, so that a later gap cannot hide them before older
/// transactions.
fn records<S: StateMachine>(
    config: &Config<S>,
    epochs: Epochs,
    History { snapshot, log, .. }: &History<S::Command>,
) -> Vec<Record<S::Command>> {
    let mut records = Vec::new();
    if let Some(snapshot) = snapshot {
        let (at, is_own) = (snapshot.at, false);
        records.push(Record::SnapshotBegun { at, is_own });
        records.extend(part_records(snapshot));
    }
    records.extend(tail_records(config, log, log.base().index));
    records.push(Record::Epochs(epochs));
    records
}
