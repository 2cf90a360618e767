//! The invariants of all ledgers of a cluster, checked step by step in causal order.
//!
//! Event logs have no payloads, so these are the rules about positions from which the model derives that no span is
//! lost. Each rule looks only at steps that causally precede the present one, so it holds in every valid order.
//!
//! - Only the holders of a ledger write it, and only entries that its owner has appended.
//! - A holder writes no entry of a ledger after a fence or a restart.
//! - An entry is committed only when it is on the disks of all holders, and its revisions are stored only afterwards.
//! - Marks advance, and an adoption is reported, only when all holders have stored the revisions.
//! - An owner seals only after the table has recorded its adoption.
//! - A start finds every durable entry that was not released.

use super::steps::Step;
use quorate_ledger::{
    Command, Durable, Extent, Kind, Ledger, LedgerId, Message, Output, Position, Record, Report,
    View,
};
use quorate_machine::{Event, NodeId};
use std::collections::{BTreeMap, BTreeSet};

type Held = Result<(), String>;

fn ensure(holds: bool, what: impl FnOnce() -> String) -> Held {
    if holds { Ok(()) } else { Err(what()) }
}

/// What one node has done with one ledger, in all its starts.
#[derive(Clone, Copy, Default)]
struct Copy {
    /// The last entry that was durable.
    durable: Position,
    /// The last entry whose revisions were put into the store.
    stored: Position,
    /// The highest marks that were written, durable or not.
    stored_mark: Position,
    released_mark: Position,
    /// Whether the node has received a fence, or has restarted since it first wrote an entry.
    is_fenced: bool,
    is_forgotten: bool,
}

/// What is known of one ledger.
struct Log {
    described: Ledger,
    kinds: Vec<Kind>,
    with_revisions: BTreeSet<Position>,
    committed: Position,
}

/// The history so far.
pub(super) struct History<'a> {
    /// The states of the replicated table by their versions, if they are known.
    table: Option<&'a BTreeMap<u64, View>>,
    views: BTreeMap<NodeId, View>,
    logs: BTreeMap<LedgerId, Log>,
    copies: BTreeMap<(NodeId, LedgerId), Copy>,
}

impl<'a> History<'a> {
    pub(super) fn new(table: Option<&'a BTreeMap<u64, View>>) -> Self {
        History {
            table,
            views: BTreeMap::new(),
            logs: BTreeMap::new(),
            copies: BTreeMap::new(),
        }
    }

    /// The committed entries of all ledgers.
    pub(super) fn committed(&self) -> u64 {
        self.logs.values().map(|log| log.committed.0).sum()
    }

    pub(super) fn observe(&mut self, node: NodeId, step: &Step) -> Held {
        match step.event {
            Some(Event::Command(Command::Recover(ref found))) => self.recover(node, found)?,
            Some(Event::Command(Command::Observe(ref view))) => self.learn(node, view)?,
            Some(Event::Command(Command::Stored { ledger, up_to })) => {
                self.copy(node, ledger).stored = up_to;
            }
            Some(Event::Receive {
                message: Message::Fence { source, .. },
                ..
            }) => self.copy(node, source).is_fenced = true,
            _ => {}
        }
        for record in &step.synced {
            if let Record::Entry {
                ledger, position, ..
            } = *record
            {
                self.copy(node, ledger).durable = position;
            }
        }
        // A step's outputs that matter here do not depend on its records, but its marks depend on its commit.
        step.outputs
            .iter()
            .try_for_each(|output| self.output(*output))?;
        step.written
            .iter()
            .try_for_each(|record| self.write(node, *record))
    }

    fn copy(&mut self, node: NodeId, ledger: LedgerId) -> &mut Copy {
        self.copies.entry((node, ledger)).or_default()
    }

    fn log(&mut self, ledger: LedgerId) -> Result<&mut Log, String> {
        let log = self.logs.get_mut(&ledger);
        log.ok_or_else(|| format!("no view has had {ledger:?} as an open ledger"))
    }

    /// A start must find every durable entry that the node had not released, and no marks that it had not written.
    fn recover(&mut self, node: NodeId, found: &Durable) -> Held {
        self.views.remove(&node);
        let own = self.copies.iter_mut().filter(|((id, _), _)| *id == node);
        for ((_, ledger), copy) in own {
            copy.is_fenced = true;
            let extent: Extent = found.ledgers.get(ledger).copied().unwrap_or_default();
            let is_needed = !copy.is_forgotten && copy.durable > copy.released_mark;
            let is_whole = extent.last >= copy.durable
                && extent.released <= copy.released_mark
                && extent.stored <= copy.stored_mark;
            ensure(!is_needed || is_whole, || {
                let (first, last) = (copy.released_mark.next(), copy.durable);
                format!(
                    "entries {first:?} to {last:?} of {ledger:?} were durable, but the start found {extent:?}"
                )
            })?;
        }
        Ok(())
    }

    fn learn(&mut self, node: NodeId, view: &View) -> Held {
        let is_real = self
            .table
            .is_none_or(|table| table.get(&view.version) == Some(view));
        ensure(is_real, || {
            "the replicated table never had this view".to_owned()
        })?;
        for (id, ledger) in view.open() {
            self.logs.entry(id).or_insert_with(|| Log {
                described: ledger.clone(),
                kinds: Vec::new(),
                with_revisions: BTreeSet::new(),
                committed: Position(0),
            });
        }
        let known = self.views.entry(node).or_default();
        if view.version > known.version {
            known.clone_from(view);
        }
        Ok(())
    }

    fn write(&mut self, node: NodeId, record: Record) -> Held {
        match record {
            Record::Entry {
                ledger,
                position,
                kind,
            } => return self.entry(node, ledger, position, kind),
            Record::Marks {
                ledger,
                stored,
                released,
            } => {
                let committed = self.log(ledger)?.committed;
                ensure(stored <= committed, || {
                    format!("{ledger:?} is marked beyond its commit")
                })?;
                self.check_stored(ledger, stored)?;
                let copy = self.copy(node, ledger);
                copy.stored_mark = copy.stored_mark.max(stored);
                copy.released_mark = copy.released_mark.max(released);
            }
            Record::Forgotten(ledger) => self.copy(node, ledger).is_forgotten = true,
            _ => {}
        }
        Ok(())
    }

    fn entry(&mut self, node: NodeId, ledger: LedgerId, position: Position, kind: Kind) -> Held {
        let is_fenced = self.copy(node, ledger).is_fenced;
        ensure(!is_fenced, || {
            format!("{ledger:?} takes an entry after a fence or a restart")
        })?;
        let view = self.views.get(&node);
        let is_adopted =
            view.is_some_and(|view| view.sources(ledger, Kind::Sealed).next().is_none());
        let log = self.log(ledger)?;
        ensure(log.described.holders.contains(&node), || {
            format!("{node} is no holder of {ledger:?}")
        })?;
        if log.described.owner == node {
            ensure(kind != Kind::Sealed || is_adopted, || {
                format!("{ledger:?} is sealed before its adoption is recorded")
            })?;
            log.kinds.push(kind);
            log.with_revisions
                .extend(kind.has_revisions().then_some(position));
        }
        let appended = log.kinds.get(position.previous().0 as usize);
        ensure(appended == Some(&kind), || {
            format!("the owner of {ledger:?} has appended no such entry")
        })
    }

    fn output(&mut self, output: Output) -> Held {
        match output {
            Output::Committed { ledger, up_to } => {
                self.log(ledger)?.committed = up_to;
                self.at_all_holders(ledger, |copy| copy.durable >= up_to).map_err(|holder| {
                    format!("entry {up_to:?} of {ledger:?} is committed, but not on the disk of {holder}")
                })
            }
            Output::Store { ledger, position } => {
                ensure(position <= self.log(ledger)?.committed, || {
                    format!("entry {position:?} of {ledger:?} is stored before its commit")
                })
            }
            Output::Report(Report::Adopted(ledger)) => {
                self.check_stored(ledger, Position(u64::MAX))
            }
            _ => Ok(()),
        }
    }

    /// Checks that all holders have stored the revisions up to a position.
    fn check_stored(&mut self, ledger: LedgerId, up_to: Position) -> Held {
        let mut revisions = self.log(ledger)?.with_revisions.range(..=up_to);
        let last = revisions.next_back().copied().unwrap_or_default();
        self.at_all_holders(ledger, |copy| copy.stored >= last)
            .map_err(|holder| {
                format!(
                    "entry {last:?} of {ledger:?} counts as stored, but {holder} has not stored it"
                )
            })
    }

    /// Returns the first holder whose copy does not satisfy `condition` as the error.
    fn at_all_holders(
        &self,
        ledger: LedgerId,
        condition: impl Fn(Copy) -> bool,
    ) -> Result<(), NodeId> {
        let copy = |node| {
            self.copies
                .get(&(node, ledger))
                .copied()
                .unwrap_or_default()
        };
        let mut holders = self
            .logs
            .get(&ledger)
            .into_iter()
            .flat_map(|log| &log.described.holders);
        holders
            .find(|node| !condition(copy(**node)))
            .map_or(Ok(()), |node| Err(*node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use quorate_ledger::{Slots, State};

    const OWNER: NodeId = NodeId(1);
    const HOLDER: NodeId = NodeId(2);
    const LEDGER: LedgerId = LedgerId(2);
    const FIRST: Position = Position(1);
    const ENTRY: Record = Record::Entry {
        ledger: LEDGER,
        position: FIRST,
        kind: Kind::Sealed,
    };

    fn command(command: Command) -> Step {
        Step {
            event: Some(Event::Command(command)),
            ..Step::default()
        }
    }

    fn writing(record: Record) -> Step {
        Step {
            written: vec![record],
            ..Step::default()
        }
    }

    fn output(output: Output) -> Step {
        Step {
            outputs: vec![output],
            ..Step::default()
        }
    }

    fn view() -> View {
        let mut view = View::default();
        (view.version, view.next) = (1, LedgerId(3));
        view.ledgers
            .insert(LEDGER, Ledger::new(OWNER, [HOLDER], Slots::ALL));
        view
    }

    /// One revision from its entry to its release.
    fn run() -> Vec<(NodeId, Step)> {
        let (ledger, up_to) = (LEDGER, FIRST);
        let sync = || Step {
            synced: vec![ENTRY],
            ..Step::default()
        };
        vec![
            (OWNER, command(Command::Observe(view()))),
            (OWNER, writing(ENTRY)),
            (HOLDER, writing(ENTRY)),
            (OWNER, sync()),
            (HOLDER, sync()),
            (OWNER, output(Output::Committed { ledger, up_to })),
            (
                HOLDER,
                output(Output::Store {
                    ledger,
                    position: FIRST,
                }),
            ),
            (OWNER, command(Command::Stored { ledger, up_to })),
            (HOLDER, command(Command::Stored { ledger, up_to })),
            (
                HOLDER,
                writing(Record::Marks {
                    ledger,
                    stored: FIRST,
                    released: FIRST,
                }),
            ),
            (HOLDER, command(Command::Recover(Durable::default()))),
        ]
    }

    fn check(table: Option<&BTreeMap<u64, View>>, steps: &[(NodeId, Step)]) -> Held {
        let mut history = History::new(table);
        steps
            .iter()
            .try_for_each(|(node, step)| history.observe(*node, step))
    }

    #[track_caller]
    fn assert_found(steps: &[(NodeId, Step)], expected: &str) {
        let what = check(None, steps).unwrap_err();
        assert!(what.contains(expected), "{what}");
    }

    #[test]
    fn a_run_without_one_of_its_steps_violates_the_invariant_that_needs_it() {
        assert_eq!(check(Some(&BTreeMap::from([(1, view())])), &run()), Ok(()));
        for (missing, expected) in [
            (0, "no view has had"),
            (1, "has appended no such entry"),
            (4, "not on the disk of n2"),
            (5, "stored before its commit"),
            (7, "n1 has not stored it"),
            (9, "were durable, but the start found"),
        ] {
            let mut steps = run();
            steps.remove(missing);
            assert_found(&steps, expected);
        }
    }

    #[test]
    fn an_entry_after_a_fence_is_found() {
        let message = Message::Fence {
            ledger: LedgerId(3),
            source: LEDGER,
        };
        let event = Some(Event::Receive {
            from: NodeId(3),
            message,
        });
        let mut steps = run();
        steps.insert(
            2,
            (
                HOLDER,
                Step {
                    event,
                    ..Step::default()
                },
            ),
        );
        assert_found(&steps, "after a fence");
    }

    #[test]
    fn a_seal_before_the_adoption_is_found() {
        let (mut view, mut closed) = (view(), Ledger::new(OWNER, [], Slots::ALL));
        closed.state = State::Closed {
            unadopted: Slots::ALL,
            undrained: Slots::ALL,
        };
        view.ledgers.insert(LedgerId(1), closed);
        let mut steps = run();
        steps[0].1 = command(Command::Observe(view));
        assert_found(&steps, "before its adoption");
    }

    #[test]
    fn a_view_that_the_table_never_had_is_found() {
        let what = check(Some(&BTreeMap::new()), &run()).unwrap_err();
        assert!(what.contains("never had this view"), "{what}");
    }
}
