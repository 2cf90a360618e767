//! Three nodes with the same seeds found a cluster, while they stop and lose their disks.
//!
//! Node 0 has the lowest address. It asks its seeds one at a time, so their answers may be outdated when it decides.

use super::{Condition, Scenario};
use quorate_ownership::founding::{Choice, Seed, choose, new_nodes};
use std::collections::BTreeSet;

const NODES: usize = 3;

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Node {
    is_stopped: bool,
    /// The number of the cluster that its directory belongs to.
    cluster: Option<u8>,
    seen: BTreeSet<usize>,
    /// The answers of the present round.
    answers: Vec<Seed<usize>>,
}

/// The state of the scenario.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Founders {
    nodes: [Node; NODES],
    foundings: u8,
    faults: u8,
    has_founder_lost_disk: bool,
}

/// A step of the node with this address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Ask(usize),
    Decide(usize),
    Stop(usize),
    Start(usize),
    /// The node starts again with an empty directory.
    LoseDisk(usize),
}

impl Founders {
    fn answer(&self, address: usize) -> Seed<usize> {
        match &self.nodes[address] {
            node if node.is_stopped => Seed::Unusable,
            node if node.cluster.is_some() => Seed::Member,
            Node { seen, .. } => Seed::New {
                address,
                seen: seen.clone(),
            },
        }
    }

    fn decide(&mut self, own: usize) {
        let mut answers = std::mem::take(&mut self.nodes[own].answers);
        answers.extend((answers.len()..NODES).map(|seed| self.answer(seed)));
        self.nodes[own].seen = new_nodes(&answers);
        self.nodes[own].cluster = match choose(&own, &answers, NODES) {
            Choice::Join(seed) if !self.nodes[seed].is_stopped => self.nodes[seed].cluster,
            Choice::Found => {
                self.foundings += 1;
                Some(self.foundings)
            }
            _ => None,
        };
    }

    fn clusters(&self) -> BTreeSet<Option<u8>> {
        self.nodes.iter().map(|node| node.cluster).collect()
    }

    fn are_all_in_the_first_cluster(&self) -> bool {
        self.clusters() == BTreeSet::from([Some(1)])
    }
}

impl Scenario for Founders {
    type Step = Step;

    const NAME: &'static str = "a founder returns with an empty disk";
    const FAULTS: u8 = 3;
    const ALWAYS: &'static [Condition<Self>] =
        &[("nodes with the same seeds are in one cluster", |all| {
            all.clusters().into_iter().flatten().count() <= 1
        })];
    const SOMETIMES: &'static [Condition<Self>] =
        &[("the founder has joined its own cluster again", |all| {
            all.has_founder_lost_disk && all.are_all_in_the_first_cluster()
        })];

    fn initial() -> Self {
        Founders::default()
    }

    fn steps(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        for (address, node) in self.nodes.iter().enumerate() {
            if node.is_stopped {
                steps.push(Step::Start(address));
                continue;
            }
            if self.faults < Self::FAULTS {
                steps.push(Step::Stop(address));
                steps.extend(node.cluster.map(|_| Step::LoseDisk(address)));
            }
            if node.cluster.is_none() {
                steps.push(match address == 0 && node.answers.len() < NODES - 1 {
                    true => Step::Ask(address),
                    false => Step::Decide(address),
                });
            }
        }
        steps
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Ask(own) => {
                let answer = self.answer(self.nodes[own].answers.len());
                self.nodes[own].answers.push(answer);
            }
            Step::Decide(own) => self.decide(own),
            Step::Start(own) => self.nodes[own].is_stopped = false,
            Step::Stop(own) => {
                self.faults += 1;
                self.nodes[own] = Node {
                    is_stopped: true,
                    cluster: self.nodes[own].cluster,
                    ..Node::default()
                };
            }
            Step::LoseDisk(own) => {
                self.faults += 1;
                self.has_founder_lost_disk |= own == 0;
                self.nodes[own] = Node::default();
            }
        }
    }
}
