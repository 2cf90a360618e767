//! The rounds of a run, with their procedures and faults.
//!
//! The plan depends only on the seed and the options, not on what happens in the run. Each fault and each round has a seed
//! of its own for its details, so removing one fault leaves the others as they were.

use crate::faults::Kind;
use crate::guards::space;
use clap::ValueEnum;
use fastrand::Rng;
use std::ops::RangeInclusive;
use std::time::Duration;

/// The number of rounds after the founding, unless more procedures are required.
const ROUNDS: usize = 3;

/// The length of a fault in a plan that is written out. It outlasts an election.
const WRITTEN_LENGTH: Duration = Duration::from_secs(4);

/// The operator's activity in a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Activity {
    /// Starts the nodes for the first time.
    Founding,
    /// Nothing: only the clients work.
    Nothing,
    /// A procedure of the deployment.
    Procedure(&'static str),
    /// Asks for the status while the faults last, and stops a node if the status allows that.
    Audit,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Round {
    pub(crate) activity: Activity,
    /// The time from the beginning of the round to that of its procedure.
    pub(crate) procedure_start: Duration,
    pub(crate) faults: Vec<Fault>,
    /// The longest pause between two requests of a client.
    pub(crate) client_pause: Duration,
    /// Whether any node is killed after the round's checks, to test the green status.
    pub(crate) tests_status: bool,
    pub(crate) seed: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fault {
    /// The position in the whole plan, from 1.
    pub(crate) number: u32,
    pub(crate) kind: Kind,
    /// The time from the beginning of the round.
    pub(crate) start: Duration,
    pub(crate) length: Duration,
    pub(crate) target: Target,
    pub(crate) seed: u64,
}

/// The node that a fault hits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Target {
    /// The node that was last seen to lead. Without one, any node.
    Leader,
    /// The node at this position, modulo the number of nodes.
    Position(usize),
}

/// The procedures of a deployment.
pub(crate) struct Procedures {
    pub(crate) usual: Vec<&'static str>,
    /// Each of these gets one round.
    pub(crate) required: Vec<&'static str>,
    /// Those of a round that begins with [`Kind::MinorityDown`].
    pub(crate) without_minority: Vec<&'static str>,
}

/// Draws a plan whose faults are of some of the `kinds`. A few of them last longer than `long`.
pub(crate) fn draw(
    rng: &mut Rng,
    kinds: &[Kind],
    procedures: &Procedures,
    long: Duration,
) -> Vec<Round> {
    let required = &procedures.required;
    let bag = draw_rates(rng, kinds);
    let most_faults = rng.usize(2..=6);
    let last = ROUNDS.max(required.len());
    let first_required = rng.usize(1..=last + 1 - required.len().max(1));
    let mut rounds = Vec::new();
    let mut numbers = 1..;
    for index in 0..=last {
        let has_audits = bag.iter().any(|kind| kind.suits_audits());
        let position = index.checked_sub(first_required);
        let required = position.and_then(|it| required.get(it));
        let loses_minority =
            index == last && required.is_none() && bag.contains(&Kind::MinorityDown);
        let choices = match loses_minority {
            true => &procedures.without_minority,
            false => &procedures.usual,
        };
        let activity = match (index, required, rng.u32(0..8)) {
            (0, ..) => Activity::Founding,
            (_, Some(name), _) => Activity::Procedure(name),
            (.., 0) if has_audits && !loses_minority => Activity::Audit,
            (.., 0..3) if !loses_minority => Activity::Nothing,
            _ => (rng.choice(choices)).map_or(Activity::Nothing, |it| Activity::Procedure(it)),
        };
        let pause_ms = [200, 600, 1500][rng.usize(0..3)];
        let (count, pause_ms) = match activity {
            Activity::Founding => (rng.usize(0..=most_faults / 2 + 1), 0),
            Activity::Audit => (1, 2000),
            _ => (rng.usize(1..=most_faults), pause_ms),
        };
        let suits = |kind: &Kind| match activity {
            Activity::Audit => kind.suits_audits(),
            // No procedure restores a node of a cluster that is not founded.
            Activity::Founding if kind.is_damage() || kind.reconfigures() => false,
            // A repair may need every node.
            _ if loses_minority && kind.is_damage() => false,
            // A repair needs free space.
            Activity::Procedure(space::NAME) if kind.is_damage() => false,
            Activity::Procedure(_) if kind.may_need_restore() => false,
            _ => kind.is_transient(),
        };
        let bag = Vec::from_iter(bag.iter().copied().filter(suits));
        let mut faults = Vec::new();
        for number in numbers.by_ref().take(loses_minority.into()) {
            faults.push(draw_fault(rng, number, Kind::MinorityDown, long, None));
        }
        for number in numbers
            .by_ref()
            .take(if bag.is_empty() { 0 } else { count })
        {
            let kind = bag[rng.usize(0..bag.len())];
            faults.push(draw_fault(rng, number, kind, long, faults.last()));
        }
        if let (Activity::Founding, Some(first)) = (activity, faults.first()) {
            // A founding may take less than a second.
            let shift = first.start.saturating_sub(time(rng, 1..=500));
            faults
                .iter_mut()
                .for_each(|it| it.start = it.start.saturating_sub(shift));
        }
        rounds.push(Round {
            activity,
            procedure_start: draw_procedure_start(rng, &faults),
            faults,
            client_pause: Duration::from_millis(pause_ms),
            tests_status: index > 0 && rng.u32(0..12) == 0,
            seed: rng.u64(..),
        });
    }
    rounds
}

/// Reads a plan that is written out. Each fault hits the first node, and begins just before its round's procedure.
pub(crate) fn read(rng: &mut Rng, rounds: &[String], procedures: &Procedures) -> Vec<Round> {
    let Procedures {
        usual,
        required,
        without_minority,
    } = procedures;
    let known = [&usual[..], required, without_minority].concat();
    let texts = ["founding"]
        .into_iter()
        .chain(rounds.iter().map(String::as_str));
    let read_round = |(number, text): (u32, &str)| {
        let (name, kind) = text
            .split_once(':')
            .map_or((text, None), |(name, kind)| (name, Some(kind)));
        let activity = match (name, known.iter().find(|it| **it == name)) {
            _ if number == 0 => Activity::Founding,
            ("none", _) => Activity::Nothing,
            ("audit", _) => Activity::Audit,
            (_, Some(name)) => Activity::Procedure(name),
            (_, None) => {
                panic!("`{name}` is not among the procedures of these settings: {known:?}")
            }
        };
        let fault = kind.map(|kind| Fault {
            number,
            kind: Kind::from_str(kind, false).expect("the plan names a kind of fault"),
            start: Duration::ZERO,
            length: WRITTEN_LENGTH,
            target: Target::Position(0),
            seed: rng.u64(..),
        });
        Round {
            activity,
            procedure_start: Duration::from_millis(100),
            faults: Vec::from_iter(fault),
            client_pause: Duration::from_secs(4),
            tests_status: number as usize == rounds.len(),
            seed: rng.u64(..),
        }
    };
    (0..).zip(texts).map(read_round).collect()
}

/// Returns each kind as often as this seed favours it. A seed with few kinds combines them more often, and so reaches
/// states that an even mixture does not (Groce et al., "Swarm Testing", 2012).
fn draw_rates(rng: &mut Rng, kinds: &[Kind]) -> Vec<Kind> {
    let mut kinds = kinds.to_vec();
    rng.shuffle(&mut kinds);
    kinds.truncate(rng.usize(3..=kinds.len().max(3)));
    let repeat = |kind: Kind| vec![kind; (kind.weight() * rng.u32(1..=3)) as usize];
    kinds.into_iter().flat_map(repeat).collect()
}

/// Most faults are timed by the previous one, because independent times would rarely hit a recovery.
fn draw_fault(
    rng: &mut Rng,
    number: u32,
    kind: Kind,
    long: Duration,
    previous: Option<&Fault>,
) -> Fault {
    let start = match (previous, rng.u32(0..8)) {
        _ if matches!(kind, Kind::PowerAfterStep | Kind::KillInNewKeyspace) => Duration::ZERO,
        (Some(previous), 0) => previous.start,
        (Some(previous), 1) => previous.start + previous.length.mul_f64(rng.f64()),
        (Some(previous), 2..4) => previous.start + previous.length,
        (Some(previous), 4..6) => previous.start + previous.length + time(rng, 10..=2000),
        (_, 0 | 6) => time(rng, 1..=500),
        _ => Duration::from_millis(rng.u64(0..2000)),
    };
    let target = match (previous, rng.u32(0..4)) {
        (Some(previous), 0) => previous.target,
        (_, 1) => Target::Leader,
        _ => Target::Position(rng.usize(0..60)),
    };
    // An election takes one to two seconds, so half of the faults outlast one.
    let length = match rng.u32(0..20) {
        0 => long.mul_f64(1.0 + rng.f64() / 2.0),
        1..10 => time(rng, 20..=2000),
        _ => Duration::from_millis(rng.u64(2000..5000)),
    };
    Fault {
        number,
        kind,
        start,
        length,
        target,
        seed: rng.u64(..),
    }
}

/// Most procedures begin shortly before a fault, because many are over within a fraction of a second.
fn draw_procedure_start(rng: &mut Rng, faults: &[Fault]) -> Duration {
    match (rng.choice(faults), rng.u32(0..4)) {
        (Some(fault), 0) => fault.start + fault.length.mul_f64(rng.f64()),
        (Some(fault), _) => fault.start.saturating_sub(time(rng, 2..=1000)),
        (None, _) => Duration::ZERO,
    }
}

/// Draws a number whose order of magnitude is uniform. The range must not contain 0.
pub(crate) fn magnitude(rng: &mut Rng, range: RangeInclusive<u64>) -> u64 {
    let (low, high) = range.into_inner();
    let number = low as f64 * ((high + 1) as f64 / low as f64).powf(rng.f64());
    (number as u64).clamp(low, high)
}

/// Draws a time whose order of magnitude is uniform.
pub(crate) fn time(rng: &mut Rng, milliseconds: RangeInclusive<u64>) -> Duration {
    Duration::from_millis(magnitude(rng, milliseconds))
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::ValueEnum;
    use std::collections::BTreeSet;

    fn plan(seed: u64, kinds: &[Kind]) -> Vec<Round> {
        let procedures = Procedures {
            usual: vec!["restart"],
            required: vec!["load", "rescue"],
            without_minority: vec!["replace"],
        };
        draw(
            &mut Rng::with_seed(seed),
            kinds,
            &procedures,
            Duration::from_secs(10),
        )
    }

    fn faults(seed: u64, kinds: &[Kind]) -> Vec<Fault> {
        let rounds = plan(seed, kinds).into_iter();
        rounds.flat_map(|round| round.faults).collect()
    }

    #[test]
    fn plan_depends_only_on_the_seed() {
        let kinds = Kind::value_variants();
        assert_eq!(plan(1, kinds), plan(1, kinds));
        assert_ne!(plan(1, kinds), plan(2, kinds));
    }

    #[test]
    fn seeds_draw_all_enabled_kinds_and_no_others() {
        for kinds in [Kind::value_variants(), &[Kind::Cut], &[]] {
            let drawn = (0..2000).flat_map(|seed| faults(seed, kinds));
            let drawn = BTreeSet::from_iter(drawn.map(|fault| fault.kind));
            assert_eq!(Vec::from_iter(drawn), kinds);
        }
    }

    #[test]
    fn faults_are_numbered_across_rounds() {
        let faults = faults(3, Kind::value_variants());
        assert!(faults.len() >= ROUNDS);
        assert!((1..).zip(faults).all(|(number, it)| it.number == number));
    }

    #[test]
    fn each_required_procedure_has_one_round() {
        for (seed, name) in (0..100).flat_map(|seed| [(seed, "load"), (seed, "rescue")]) {
            let mut rounds = plan(seed, Kind::value_variants());
            rounds.retain(|round| round.activity == Activity::Procedure(name));
            assert_eq!(rounds.len(), 1, "seed {seed}, {name}");
        }
    }

    #[test]
    fn audits_have_only_lasting_faults() {
        let rounds = (0..200).flat_map(|seed| plan(seed, &[Kind::Kill, Kind::StuckDisk]));
        let audits = rounds.filter(|round| round.activity == Activity::Audit);
        let kinds = audits.flat_map(|round| round.faults).map(|it| it.kind);
        assert_eq!(BTreeSet::from_iter(kinds), [Kind::StuckDisk].into());
    }

    #[test]
    fn a_minority_is_lost_only_in_the_last_round_and_without_damage() {
        let mut losses = 0;
        for seed in 0..200 {
            for (index, round) in plan(seed, Kind::value_variants()).iter().enumerate() {
                if round.faults.iter().any(|it| it.kind == Kind::MinorityDown) {
                    assert_eq!(
                        (index, round.activity),
                        (ROUNDS, Activity::Procedure("replace"))
                    );
                    assert!(!round.faults.iter().any(|it| it.kind.is_damage()));
                    losses += 1;
                }
            }
        }
        assert!(losses > 0);
    }

    #[test]
    fn magnitudes_reach_both_ends_of_their_range() {
        let mut rng = Rng::with_seed(1);
        let drawn = BTreeSet::from_iter((0..1000).map(|_| magnitude(&mut rng, 1..=8)));
        assert_eq!(drawn, (1..=8).collect());
    }
}
