//! The histories that each scope searches.

use super::group::Group;
use super::promises as situation;
use super::steps::{Damage, Step};
use super::{Histories, Stage};
use quorate_machine::NodeId;
use quorate_model::{Bounds, Scope};

/// Returns the histories that are searched in `scope`.
pub fn scope(scope: Scope) -> Vec<Histories> {
    let (name, seeds) = match scope {
        Scope::Quick => ("histories: a few random ones", 12),
        Scope::Ci => ("histories: random ones", 200),
        Scope::Deep => return vec![random("histories: many random steps", 3_000)],
    };
    vec![
        limits(),
        former_members(),
        returns(),
        own_lost_cause(),
        restores(),
        repairs(),
        recoveries(),
        random(name, seeds),
    ]
}

fn histories(
    name: &'static str,
    founders: u32,
    stages: Vec<Stage>,
    situations: &[&'static str],
) -> Histories {
    let own = vec![
        ("founders", founders.into()),
        ("stages", stages.len() as u64),
    ];
    Histories {
        name,
        founders,
        stages,
        situations: situations.to_vec(),
        bounds: Bounds {
            crashes: 0,
            own,
            duplications: 0,
            ..Bounds::default()
        },
    }
}

fn nodes(ids: &[u32]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn submit(at: u32, sizes: &[&[u8]], to: &[u32]) -> Step {
    Step::Broadcast {
        at: NodeId(at),
        sizes: sizes.iter().map(|sizes| sizes.to_vec()).collect(),
        to: nodes(to),
    }
}

fn send(at: u32, to: &[u32]) -> Step {
    submit(at, &[&[1]], to)
}

fn exchange(among: &[u32]) -> Step {
    Step::Exchange {
        among: nodes(among),
        loses_supplies: false,
    }
}

fn consume(at: u32) -> Step {
    let at = NodeId(at);
    Step::Consume { at, except: 0 }
}

fn compact(at: u32) -> Step {
    let at = NodeId(at);
    Step::Compact { at, deletes: true }
}

fn restart(at: u32) -> Step {
    Step::Restart(NodeId(at))
}

fn remove(members: &[u32], learns: bool) -> Step {
    let members = nodes(members);
    Step::Remove { members, learns }
}

fn restore(at: u32, descending: bool) -> Step {
    let at = NodeId(at);
    Step::Restore { at, descending }
}

fn one_of(alternatives: Vec<Vec<Step>>) -> Stage {
    Box::new(move |_| alternatives.clone())
}

fn then(steps: Vec<Step>) -> Stage {
    one_of(vec![steps])
}

/// A stage with the `others` alternatives, and each damage to `at` that `kinds` returns for its number of writes.
fn damage_or(kinds: fn(NodeId, usize) -> Vec<Damage>, at: u32, others: Vec<Vec<Step>>) -> Stage {
    Box::new(move |group: &Group| {
        let damages = kinds(NodeId(at), group.members[&NodeId(at)].log.len()).into_iter();
        let damages = damages
            .filter(|it| !it.writes.is_empty())
            .map(|it| vec![Step::Damage(it)]);
        damages.chain(others.iter().cloned()).collect()
    })
}

fn damage(at: NodeId, writes: std::ops::Range<usize>, outline_lag: Option<usize>) -> Damage {
    Damage {
        at,
        writes,
        outline_lag,
        also: Vec::new(),
        absent: None,
    }
}

/// Damage to each single write, to the last two, and to all of them.
fn each_write(at: NodeId, writes: usize) -> Vec<Damage> {
    let ranges = (0..writes).map(|first| first..first + 1);
    let ranges = ranges.chain((writes > 2).then(|| writes - 2..writes));
    let ranges = ranges.chain((writes > 1).then_some(0..writes));
    ranges.map(|range| damage(at, range, Some(0))).collect()
}

/// Damage that leaves only one kind of evidence of the positions: none, the outline, the first write or the last.
fn most_writes(at: NodeId, writes: usize) -> Vec<Damage> {
    vec![
        damage(at, 0..writes, None),
        damage(at, 0..writes, Some(0)),
        damage(at, 1..writes, None),
        damage(at, 0..writes.saturating_sub(1), None),
    ]
}

/// Damage at member 2 of three, with and without an outline, and with one, two or three damaged copies.
fn several_copies(at: NodeId, writes: usize) -> Vec<Damage> {
    let variants: [(_, &[u32]); 5] = [
        (Some(0), &[]),
        (None, &[]),
        (None, &[1]),
        (Some(0), &[1, 3]),
        (None, &[1, 3]),
    ];
    let first_three = (writes > 3).then(|| damage(at, 0..3, None));
    let each = each_write(at, writes)
        .into_iter()
        .chain(first_three)
        .flat_map(|one| {
            variants.map(|(outline_lag, also)| Damage {
                outline_lag,
                also: nodes(also),
                absent: Some(NodeId(3)),
                ..one.clone()
            })
        });
    each.collect()
}

fn limits() -> Histories {
    let commands: [&[&[u8]]; 4] = [
        &[&[1], &[1], &[1]],
        &[&[], &[1, 1, 1], &[5], &[2, 2]],
        &[&[3], &[2], &[2]],
        &[&[4], &[4], &[1]],
    ];
    let each = |to: &[u32]| Vec::from(commands.map(|sizes| vec![submit(1, sizes, to)]));
    let partly = Step::Consume {
        at: NodeId(1),
        except: 1,
    };
    let stages = vec![
        then(vec![Step::Probe(NodeId(1))]),
        one_of([each(&[2]), each(&[3]), each(&[2, 3])].concat()),
        one_of(vec![
            vec![],
            vec![partly],
            vec![consume(1), compact(1), restart(1)],
        ]),
        one_of(each(&[2, 3])),
        one_of(vec![
            vec![Step::Heal],
            vec![remove(&[2, 3], false), Step::Heal],
        ]),
    ];
    let situations = [situation::FULL_IN_BYTES, situation::WAITS_FOR_ITSELF];
    histories(
        "histories: sizes, refusals and invalid messages",
        3,
        stages,
        &situations,
    )
}

/// Members 3 and 4 are removed, and a message of 4 depends on two of 3. Member 3 later returns and asks a question.
fn former_members() -> Histories {
    let offers = Step::Exchange {
        among: nodes(&[1, 2]),
        loses_supplies: true,
    };
    let stages = vec![
        one_of(vec![
            vec![send(3, &[4]), send(3, &[4])],
            vec![send(3, &[2, 4]), send(3, &[4])],
            vec![send(3, &[2, 4]), send(3, &[2, 4]), send(2, &[])],
            vec![send(2, &[1, 4]), send(3, &[1, 2, 4]), send(3, &[4])],
        ]),
        then(vec![send(4, &[1])]),
        one_of(vec![
            vec![remove(&[3, 4], true)],
            vec![remove(&[3, 4], false), offers.clone(), offers],
        ]),
        damage_or(each_write, 2, vec![vec![], vec![restore(2, false)]]),
        then(vec![exchange(&[1, 2]), exchange(&[1, 2])]),
        damage_or(most_writes, 1, vec![vec![], vec![compact(1), restart(1)]]),
        then(vec![
            Step::Add(NodeId(3)),
            send(3, &[2]),
            send(2, &[1]),
            exchange(&[1, 2, 3]),
        ]),
        one_of(vec![vec![
            compact(1),
            restart(1),
            restore(2, false),
            Step::Heal,
        ]]),
    ];
    let situations = [
        situation::WAITS_FOR_SECOND_CAUSE,
        situation::REPORTED_LOST,
        situation::LOST_NUMBER_REUSED,
    ];
    histories(
        "histories: former members, lost messages and a return",
        4,
        stages,
        &situations,
    )
}

/// Member 3 has returned after a lost message. Member 1 then has to read the record of that return again.
fn returns() -> Histories {
    let lost = vec![
        send(3, &[4]),
        send(4, &[1]),
        remove(&[3, 4], true),
        Step::Add(NodeId(3)),
    ];
    let others = vec![
        vec![restart(1)],
        vec![restore(1, false)],
        vec![restore(1, true)],
    ];
    let stages = vec![
        then(
            [
                lost,
                vec![send(3, &[2]), send(2, &[1]), exchange(&[1, 2, 3])],
            ]
            .concat(),
        ),
        one_of(vec![vec![], vec![remove(&[3], false)]]),
        damage_or(each_write, 1, others),
        then(vec![Step::Heal]),
    ];
    let name = "histories: a recovery after a return";
    histories(name, 4, stages, &[situation::LOST_NUMBER_REUSED])
}

/// Member 2 loses the only copy of a former member's message, and gets back an own message that depends on it.
fn own_lost_cause() -> Histories {
    let stages = vec![
        then(vec![
            send(3, &[2]),
            send(2, &[1]),
            remove(&[3], false),
            restore(2, false),
        ]),
        one_of(vec![vec![], vec![send(2, &[])], vec![send(2, &[1])]]),
        damage_or(most_writes, 2, vec![vec![], vec![compact(2), restart(2)]]),
        then(vec![Step::Heal, send(2, &[1]), Step::Heal]),
    ];
    let situations = [situation::OWN_WAITS, situation::REPORTED_LOST];
    let name = "histories: an own message with a lost cause";
    histories(name, 3, stages, &situations)
}

/// A member skips the messages that the others have discarded, and then delivers one that depends on them.
fn restores() -> Histories {
    let kept = vec![send(1, &[3]), send(3, &[1]), send(1, &[3])];
    let others = [restore(2, false), restore(2, true), Step::Add(NodeId(4))];
    let stages = vec![
        then(vec![
            send(3, &[1, 2]),
            send(1, &[2, 3]),
            consume(1),
            consume(3),
        ]),
        one_of(vec![
            vec![],
            vec![Step::Upgrade],
            [kept, vec![Step::Upgrade]].concat(),
        ]),
        one_of(vec![
            vec![consume(1), consume(3), exchange(&[1, 3])],
            vec![consume(1), consume(3), compact(1), compact(3), restart(1)],
        ]),
        damage_or(most_writes, 2, others.map(|step| vec![step]).into()),
        then(vec![send(1, &[2, 3]), send(2, &[1, 3]), Step::Heal]),
    ];
    histories(
        "histories: a restore or a join",
        3,
        stages,
        &[situation::SKIPS_A_CAUSE],
    )
}

fn repairs() -> Histories {
    let stages = vec![
        then(vec![send(1, &[2, 3]), send(2, &[1, 3]), send(1, &[2, 3])]),
        one_of(vec![
            vec![send(3, &[1, 2])],
            vec![consume(2), exchange(&[2])],
            vec![consume(1), consume(3), exchange(&[1]), compact(3)],
            vec![consume(2), compact(2)],
        ]),
        one_of(vec![
            vec![send(3, &[2]), send(2, &[])],
            vec![send(2, &[1]), send(2, &[1])],
        ]),
        damage_or(several_copies, 2, Vec::new()),
        then(vec![send(2, &[1]), Step::Heal]),
    ];
    let situations = [
        situation::POSITIONS_KEPT,
        situation::REPAIRED_WITHOUT_PEER,
        situation::REPAIRED_TOGETHER,
        situation::REPAIR_SKIPS,
        situation::REPAIR_FAILS,
    ];
    histories("histories: several damaged copies", 3, stages, &situations)
}

/// Member 2 is restored or repaired twice, with and without new messages in between.
fn recoveries() -> Histories {
    let recovery = || damage_or(most_writes, 2, vec![vec![restore(2, false)]]);
    let stages = vec![
        one_of(vec![
            vec![send(2, &[])],
            vec![send(1, &[2]), send(1, &[2]), send(2, &[])],
        ]),
        recovery(),
        one_of(vec![
            vec![send(2, &[])],
            vec![send(2, &[]), send(2, &[]), consume(2), exchange(&[2])],
            vec![send(1, &[2]), send(2, &[])],
        ]),
        recovery(),
        then(vec![send(1, &[2]), Step::Heal]),
    ];
    let situations = [situation::RAISED_TWICE, situation::REUSE_REPORTED];
    histories(
        "histories: two recoveries of one member",
        2,
        stages,
        &situations,
    )
}

fn random(name: &'static str, seeds: u64) -> Histories {
    let stages = vec![one_of(
        (0..seeds).map(|seed| vec![Step::Random(seed)]).collect(),
    )];
    let mut histories = histories(name, 4, stages, &[situation::REPAIRED_TOGETHER]);
    histories.bounds.own.push(("seeds", seeds));
    histories
}
