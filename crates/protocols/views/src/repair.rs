//! Recovery of a node whose log has gaps: the view comes from all logs, and the protocol repairs its own records.
//!
//! The node needs all members, unless its outline shows that no record of a view is lost. Members that have not entered the
//! latest view count as damaged, unless an intact member has entered it.

use crate::compact::view_records;
use crate::{Config, Durable, Record, View, Views};
use quorate_machine::{Effects, Machine, NodeId, Outline, Piece, Remains, Repair};

/// The position in an outline of the numbers of the views. The protocol's outline must leave it zero.
const VIEWS_AT: usize = 4;

/// Packs the numbers of the view that a node is in and of the latest that it has heard of.
fn pack(number: u64, heard_of: u64) -> u64 {
    number << 32 | heard_of
}

impl<M: Machine> Views<M> {
    /// See [`Machine::outline`].
    pub(crate) fn outline_with_views(&self) -> Option<Outline> {
        let mut outline = self.machine()?.outline()?;
        let heard_of = self.next.as_ref().unwrap_or(&self.view).number;
        let inner = std::mem::replace(&mut outline[VIEWS_AT], pack(self.view.number, heard_of));
        (inner == 0).then_some(outline)
    }
}

/// One member's log. The protocol's configuration depends on the latest view of all logs, so each is kept until the
/// last one is read: as its state if it is intact, and otherwise as its pieces.
struct Log<M: Machine> {
    node: NodeId,
    /// The views. The protocol's part is filled only if the log has no gaps.
    durable: Durable<M>,
    /// The protocol's pieces, if the log has gaps.
    pieces: Option<Vec<Piece<M::Record>>>,
    /// The views that the node had entered and heard of, by its intact records and its outline.
    number: u64,
    heard_of: u64,
    /// Whether lost records may have raised those numbers.
    is_uncertain: bool,
}

impl<M: Machine> Log<M> {
    fn read(remains: Remains<'_, Record<M>>) -> Self {
        let (mut durable, mut pieces) = (Durable::default(), Vec::new());
        let (mut views, mut is_uncertain) = (0, false);
        for piece in remains.pieces {
            match piece {
                Piece::Record(Record::Part(record)) if remains.has_gaps => {
                    pieces.push(Piece::Record(record));
                }
                Piece::Record(record) => {
                    if matches!(record, Record::Left(_)) {
                        pieces.clear();
                    }
                    durable.fold(&record);
                }
                Piece::Outline(mut outline) => {
                    (views, is_uncertain) = (std::mem::take(&mut outline[VIEWS_AT]), false);
                    pieces.push(Piece::Outline(outline));
                }
                _ => {
                    is_uncertain = true;
                    pieces.push(Piece::Gap);
                }
            }
        }
        Log {
            node: remains.node,
            number: durable.number().max(views >> 32),
            heard_of: durable.heard_of().max(views & u64::from(u32::MAX)),
            durable,
            pieces: remains.has_gaps.then_some(pieces),
            is_uncertain,
        }
    }

    /// Returns the protocol's log, followed by a gap if `is_incomplete`.
    fn into_part<'a>(
        self,
        name: NodeId,
        within: &'a M::Config,
        is_incomplete: bool,
    ) -> Remains<'a, M::Record> {
        let gap = is_incomplete.then_some(Piece::Gap);
        if let Some(mut pieces) = self.pieces {
            pieces.extend(gap);
            return Remains::of(name, pieces);
        }
        let part = Some(self.durable.part).filter(|part| *part != M::Durable::default());
        let records = part.into_iter().flat_map(move |part| {
            let machine = M::start(within, &part, &mut Effects::new());
            let first = machine.compact(within, None);
            let next = move |records: &Vec<_>| Some(machine.compact(within, Some(records.last()?)));
            std::iter::successors(Some(first), next).flatten()
        });
        Remains::new(name, is_incomplete, records.map(Piece::Record).chain(gap))
    }
}

/// See [`Machine::repair`]. As in a restore, the node returns to the latest view that any member has entered, and has
/// stopped in it if any member has heard of a further one.
pub(crate) fn repair<M: Machine>(
    config: &Config<M>,
    own: Remains<'_, Record<M>>,
    peers: Vec<Remains<'_, Record<M>>>,
) -> Repair<Record<M>> {
    let (answered, absent): (Vec<_>, Vec<_>) =
        peers.into_iter().partition(|peer| peer.has_answered);
    let mut own = Log::read(own);
    // A gap before `Left` is forgotten with the part. If a later view has taken the node back, it lacks that view's records.
    if let Some(pieces) = &mut own.pieces
        && !pieces.contains(&Piece::Gap)
        && own
            .durable
            .view
            .as_ref()
            .is_some_and(|view| !view.has(config.id))
    {
        pieces.push(Piece::Gap);
    }
    let peers = Vec::from_iter(answered.into_iter().map(Log::read));
    let logs = || peers.iter().chain([&own]);
    let entered = latest(logs().map(|log| &log.durable.view));
    let view = entered.clone().unwrap_or_else(|| config.first_view());
    let next = latest(logs().map(|log| &log.durable.next)).filter(|next| next.number > view.number);

    let heard_of = next.as_ref().unwrap_or(&view).number;
    let missing = logs().find_map(|log| match log.number > view.number {
        true => Some(log.number),
        false => Some(log.heard_of).filter(|number| *number > heard_of),
    });
    // The node may have stopped in a lost record, and an absent member may have relied on that.
    let needs_all = !absent.is_empty() && (own.is_uncertain || missing.is_some());

    let mut records = view_records(entered.as_ref(), next.as_ref(), view.has(config.id));
    let part = match next.filter(|next| !next.has(config.id)) {
        Some(next) => {
            records = vec![Record::Left(next)];
            Repair::Complete(Vec::new())
        }
        None if !view.has(config.id) && missing.is_none() => Repair::Complete(Vec::new()),
        None => repair_part(
            config,
            &view,
            own,
            peers,
            absent.iter().map(|peer| peer.node),
        ),
    };
    let (part, loss) = match part {
        Repair::Complete(part) => (part, None),
        Repair::Lost { what, rest } => (rest, Some(what)),
        Repair::NeedsAll => return Repair::NeedsAll,
        _ => return Repair::Unsupported,
    };
    if needs_all {
        return Repair::NeedsAll;
    }
    records.extend(part.into_iter().map(Record::Part));
    match loss.or(missing.map(|number| format!("the members of view {number}"))) {
        None => Repair::Complete(records),
        Some(what) => Repair::Lost {
            what,
            rest: records,
        },
    }
}

fn latest<'a>(views: impl Iterator<Item = &'a Option<View>>) -> Option<View> {
    views.flatten().max_by_key(|view| view.number).cloned()
}

fn repair_part<M: Machine>(
    config: &Config<M>,
    view: &View,
    own: Log<M>,
    peers: Vec<Log<M>>,
    absent: impl Iterator<Item = NodeId>,
) -> Repair<M::Record> {
    let within = (config.within)(view);
    // Only a member that has entered the view knows all results of the earlier ones. Unless such a member is intact, the
    // logs of the others must not count as evidence that there were no further results.
    let has_entered = |log: &Log<M>| log.number >= view.number && view.has(log.node);
    let knows_past = |log: &Log<M>| has_entered(log) && log.pieces.is_none();
    let is_past_known = knows_past(&own) || peers.iter().any(knows_past);
    let part = |log: Log<M>| {
        let (name, is_incomplete) = (view.name(log.node), !is_past_known && !has_entered(&log));
        log.into_part(name, &within, is_incomplete)
    };
    let absent = absent.map(|node| Remains::absent(view.name(node)));
    let peers = peers.into_iter().map(part).chain(absent).collect();
    M::repair(&within, part(own), peers)
}
