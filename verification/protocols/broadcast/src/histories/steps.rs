//! The steps of a history, and their random choice.

use super::group::Group;
use super::promises::Checked;
use quorate_machine::NodeId;
use quorate_simulator::Random;
use std::ops::Range;

/// The length of a random history. A step submits at most two messages, and a history can have 128.
const RANDOM_STEPS: usize = 40;

/// One step of a history.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Step {
    /// Takes the random steps that this seed determines.
    Random(u64),
    /// Submits commands in one turn, each with the sizes of its payloads. Only the members in `to` are connected to `at`.
    Broadcast {
        at: NodeId,
        sizes: Vec<Vec<u8>>,
        to: Vec<NodeId>,
    },
    /// Fires the repair timers of these members, which are connected to each other.
    Exchange {
        among: Vec<NodeId>,
        loses_supplies: bool,
    },
    /// Consumes all but the last `except` delivered messages.
    Consume {
        at: NodeId,
        except: u64,
    },
    Restart(NodeId),
    /// Compacts a log. The earlier records may stay in it.
    Compact {
        at: NodeId,
        deletes: bool,
    },
    /// Rewrites all logs with the compressed clocks of releases before 0.9, and restarts the members.
    Upgrade,
    /// Removes members. If `learns`, the others copy each other's messages, as they do in `quorate-views`.
    Remove {
        members: Vec<NodeId>,
        learns: bool,
    },
    /// Adds a new or a former member, with an empty disk.
    Add(NodeId),
    /// Restores a member from its peers, in the ascending or the descending order of their ids.
    Restore {
        at: NodeId,
        descending: bool,
    },
    Damage(Damage),
    /// Sends invalid and excessive messages to a copy of a member that has no messages yet.
    Probe(NodeId),
    /// Connects all members, and lets their applications consume everything.
    Heal,
}

/// Damage to logs, which is repaired in the same step.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Damage {
    pub(super) at: NodeId,
    /// The damaged writes in the log of `at`.
    pub(super) writes: Range<usize>,
    /// The number of latest writes that the stored outlines do not cover, or `None` if the outlines are lost.
    pub(super) outline_lag: Option<usize>,
    /// The members whose copies of the messages in the first of these writes are damaged too.
    pub(super) also: Vec<NodeId>,
    /// A peer that answers only if the repair asks for all.
    pub(super) absent: Option<NodeId>,
}

impl Group {
    pub(super) fn take(&mut self, step: &Step) -> Checked {
        if self.has_unrecoverable_cause {
            return Ok(());
        }
        match step {
            Step::Random(seed) => self.take_random(*seed),
            Step::Broadcast { at, sizes, to } => self.broadcast(*at, sizes, to),
            Step::Exchange {
                among,
                loses_supplies,
            } => self.exchange(among, *loses_supplies),
            Step::Consume { at, except } => self.consume(*at, *except),
            Step::Restart(at) => self.start(*at),
            Step::Compact { at, deletes } => self.compact(*at, *deletes),
            Step::Remove { members, learns } => self.remove(members, *learns),
            Step::Add(member) => self.add(*member),
            Step::Restore { at, descending } => self.restore(*at, *descending),
            Step::Damage(damage) => self.damage(damage),
            Step::Probe(at) => self.probe(*at),
            Step::Upgrade => self.upgrade(),
            Step::Heal => self.heal(),
        }
    }

    /// Takes random steps, and then heals the group. A failure lists the steps.
    fn take_random(&mut self, seed: u64) -> Checked {
        let (mut random, mut taken) = (Random::new(seed, 0), Vec::new());
        for left in (0..=RANDOM_STEPS).rev() {
            let step = if left > 0 {
                self.draw(&mut random)
            } else {
                Step::Heal
            };
            let result = self.take(&step);
            taken.push(step);
            result.map_err(|mut failure| {
                failure.reason += ", after these steps:";
                failure
                    .reason
                    .extend(taken.iter().map(|step| format!("\n  {step:?}")));
                failure
            })?;
        }
        Ok(())
    }

    fn draw(&self, random: &mut Random) -> Step {
        let ids = self.ids();
        let at = ids[random.below(ids.len() as u64) as usize];
        let peers = Vec::from_iter(self.peers(at));
        let some = |random: &mut Random, percent| {
            Vec::from_iter(peers.iter().copied().filter(|_| random.percent(percent)))
        };
        let outside = (1..=4).map(NodeId).filter(|id| !ids.contains(id));
        let outside = random.pick(&Vec::from_iter(outside));
        let writes = self.members[&at].log.len() as u64;
        match (random.below(100), outside) {
            (0..=11, _) => Step::Exchange {
                among: [some(random, 80), vec![at]].concat(),
                loses_supplies: random.percent(25),
            },
            (12..=27, _) => Step::Consume {
                at,
                except: random.below(4).saturating_sub(1),
            },
            (28..=31, _) => Step::Restart(at),
            (32..=37, _) => Step::Compact {
                at,
                deletes: random.percent(80),
            },
            (38..=42, _) if !peers.is_empty() => Step::Remove {
                members: [vec![at], some(random, 40)]
                    .concat()
                    .into_iter()
                    .take(peers.len())
                    .collect(),
                learns: random.percent(50),
            },
            (43..=48, Some(id)) => Step::Add(id),
            (49..=53, _) if !peers.is_empty() => Step::Restore {
                at,
                descending: random.percent(50),
            },
            (54..=65, _) if writes > 0 => {
                let first = random.below(writes);
                let end = random.pick(&[first + 1, first + 1, first + 2, writes]);
                Step::Damage(Damage {
                    at,
                    writes: first as usize..end.unwrap_or(writes).min(writes) as usize,
                    outline_lag: random.pick(&[0, 0, 0, 1, 2]).filter(|_| random.percent(75)),
                    also: some(random, 30),
                    absent: random.pick(&peers),
                })
            }
            _ => {
                let commands: [&[&[u8]]; 6] = [
                    &[&[1]],
                    &[&[1]],
                    &[&[1]],
                    &[&[3]],
                    &[&[1, 2]],
                    &[&[2], &[1]],
                ];
                let sizes = random.pick(&commands).unwrap_or_default();
                Step::Broadcast {
                    at,
                    sizes: sizes.iter().map(|sizes| sizes.to_vec()).collect(),
                    to: some(random, 60),
                }
            }
        }
    }
}
