//! The safety properties, the states that configurations must reach, and the liveness property.

use crate::cluster::{Cluster, Share};
use crate::{OwnershipModel, WORK};
use quorate_ledger::{Kind, Ledger, Slots};
use quorate_machine::NodeId;
use quorate_model::{Fairness, Liveness, Pattern, Property, State, ensure};
use quorate_ownership::Health;

const ONE_LEDGER: &str = "no slot is in two open ledgers";
const TRUTHFUL: &str = "the history never claims that a store has what it lacks";
const IN_TURN: &str = "only an open ledger takes slots over, and it adopts before it drains";
const NECESSARY: &str = "a plan moves only the necessary slots";
const ON_UP: &str = "a plan opens ledgers only on members that are up";
const WELL_FORMED: &str = "the table satisfies its invariants";
pub(crate) const KEEPS_COPIES: &str = "the history forgets only surplus copies";
const CONVERGES: &str = "a healthy cluster converges to full redundancy";

pub(crate) const OUTDATED: &str = "a submitted plan is outdated";
pub(crate) const LATE_REPORT: &str = "a closed ledger has something to report";
pub(crate) const EXTRA_HOLDER: &str = "a ledger keeps a complete member as an extra holder";
pub(crate) const THREE_PERIODS: &str = "a slot has three periods";
pub(crate) const REPLACED: &str = "the copies of a lost member are re-created";
pub(crate) const MOVED_IN: &str = "a new member is the home of a slot and has all its traces";
pub(crate) const LEFT: &str = "a leaving member is not needed any more";

type Condition = fn(&Cluster, &OwnershipModel) -> bool;

const REACHABLE: [(&str, Condition); 7] = [
    (OUTDATED, |cluster, _| {
        cluster.plan.is_some() && cluster.plan != cluster.table().plan()
    }),
    (LATE_REPORT, |cluster, _| {
        let view = cluster.table().view();
        let mut closed = view.ledgers.keys().filter(|id| view.has_closed(**id));
        closed.any(|id| view.sources(*id, Kind::Sealed).next().is_some())
    }),
    (EXTRA_HOLDER, |cluster, model| {
        let mut open = cluster.table().view().open();
        open.any(|(_, ledger)| ledger.holders.len() > model.founding.copies.into())
    }),
    (THREE_PERIODS, |cluster, _| {
        let table = cluster.table();
        table.slots().any(|slot| table.history(slot).len() >= 3)
    }),
    (REPLACED, |cluster, _| {
        let mut members = cluster.table().members().values();
        members.any(|member| member.health == Health::Lost) && has_converged(cluster)
    }),
    (MOVED_IN, |cluster, model| {
        let (table, new) = (cluster.table(), NodeId(model.founding.members + 1));
        let mut slots = table.slots();
        slots.any(|slot| table.home(slot) == Some(new) && table.is_complete(slot, new))
    }),
    (LEFT, |cluster, _| {
        let mut members = cluster.table().members().iter();
        members.any(|(node, one)| one.is_leaving && cluster.table().needed_for(*node).is_empty())
    }),
];

pub(crate) fn safety(reaches: &[&str]) -> Vec<Property<OwnershipModel>> {
    let always = |name, check: fn(&Cluster) -> Result<(), String>| {
        Property::always_because(name, move |state: &State<OwnershipModel>, _| {
            state.machines().try_for_each(check)
        })
    };
    let invariants = [
        always(ONE_LEDGER, one_ledger),
        always(TRUTHFUL, truthful),
        always(IN_TURN, |cluster| {
            ensure(!cluster.is_misled, || {
                "the last report was accepted".to_owned()
            })
        }),
        always(NECESSARY, |cluster| {
            let plan = cluster.table().plan();
            let checked = plan
                .iter()
                .try_for_each(|plan| cluster.table().check_plan(plan));
            checked.map_err(|violation| violation.to_string())
        }),
        always(ON_UP, |cluster| {
            let opened = cluster.table().plan().unwrap_or_default().open;
            let mut holders = opened.iter().flat_map(|ledger| &ledger.holders);
            let down = holders.find(|node| !cluster.is_up(**node));
            down.map_or(Ok(()), |node| Err(format!("{node} is not up")))
        }),
        always(WELL_FORMED, |cluster| {
            let checked = cluster.table().check();
            checked.map_err(|violation| violation.to_string())
        }),
    ];
    let wanted = REACHABLE
        .into_iter()
        .filter(|(name, _)| reaches.contains(name));
    let reachable = wanted.map(|(name, condition)| {
        Property::sometimes(name, move |state: &State<OwnershipModel>, model| {
            state.machines().any(|cluster| condition(cluster, model))
        })
    });
    invariants.into_iter().chain(reachable).collect()
}

pub(crate) fn liveness() -> Liveness<OwnershipModel> {
    let is_done = |state: &State<OwnershipModel>, _: &OwnershipModel| {
        let mut clusters = state.machines();
        clusters.all(|cluster| !is_healthy(cluster) || has_converged(cluster))
    };
    let work = || Pattern::requests_of(WORK);
    Liveness::default()
        .losses(0)
        .eventually_always(CONVERGES, is_done)
        .fair(work(), Fairness::Weak)
        .without(
            "the members do their work",
            CONVERGES,
            work(),
            Fairness::None,
        )
}

/// Unless a member is removed, no step leaves fewer holders listed than the configured copies, or than there were.
pub(crate) fn keeps_copies(before: &Cluster, after: &Cluster) -> Result<(), &'static str> {
    let has_removed = after.table().members().len() < before.table().members().len();
    let copies = usize::from(after.table().copies());
    let is_kept =
        |share: &Share| after.listed(*share).len() >= copies.min(before.listed(*share).len());
    match has_removed || before.finished.iter().all(is_kept) {
        true => Ok(()),
        false => Err(KEEPS_COPIES),
    }
}

fn one_ledger(cluster: &Cluster) -> Result<(), String> {
    let mut taken = Slots::default();
    for (id, ledger) in cluster.table().view().open() {
        let shared = taken & ledger.slots;
        ensure(shared.is_empty(), || format!("{id:?} shares {shared:?}"))?;
        taken = taken | ledger.slots;
    }
    Ok(())
}

fn truthful(cluster: &Cluster) -> Result<(), String> {
    for share @ (slot, ledger) in cluster.finished.iter().copied() {
        let listed = cluster.listed(share);
        ensure(!listed.is_empty(), || format!("slot {slot} has no history"))?;
        for node in listed {
            ensure(cluster.stored.contains(&(*node, share)), || {
                format!("{node} lacks the revisions of slot {slot} from {ledger:?}")
            })?;
        }
    }
    Ok(())
}

fn is_staying_up(cluster: &Cluster, node: NodeId) -> bool {
    let member = cluster.table().members().get(&node);
    cluster.is_up(node) && member.is_some_and(|member| !member.is_leaving)
}

/// Whether no member is expected back, enough members stay, and every period has a holder that is up.
fn is_healthy(cluster: &Cluster) -> bool {
    let table = cluster.table();
    let staying = table
        .members()
        .keys()
        .filter(|node| is_staying_up(cluster, **node));
    let mut members = table.members().values();
    members.all(|member| member.health != Health::Down)
        && staying.count() >= table.copies().into()
        && table
            .slots()
            .all(|slot| table.redundancy(slot, |node| cluster.is_up(node)) > 0)
}

/// Whether nothing is left to do, and every slot has one ledger and one period with exactly its copies.
fn has_converged(cluster: &Cluster) -> bool {
    let (table, copies) = (cluster.table(), usize::from(cluster.table().copies()));
    let is_redundant = |slot| {
        table.view().ledger_of(slot).is_some()
            && matches!(table.history(slot), [period] if period.holders.len() == copies)
            && table.redundancy(slot, |node| is_staying_up(cluster, node)) == copies
    };
    table.view().ledgers.values().all(Ledger::is_open)
        && table.slots().all(is_redundant)
        && table.plan().is_none()
}
