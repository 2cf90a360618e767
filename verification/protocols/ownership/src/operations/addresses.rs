//! Two members stop and start at any free address, and a new node joins at one. The leader removes a replaced member.

use super::{Condition, Scenario};
use quorate_machine::NodeId;
use quorate_ownership::copies::Claim;

const ADDRESSES: u8 = 3;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Member {
    /// The address of its latest start.
    address: u8,
    starts: u32,
    is_stopped: bool,
    is_removed: bool,
    /// Whether a node with an empty directory has taken its address, and it has not started since.
    is_displaced: bool,
}

/// The state of the scenario.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Addresses {
    members: [Member; 2],
    /// The new node's address and claims.
    newcomer: Option<(u8, Vec<Claim>)>,
    faults: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Step {
    Stop(usize),
    Start { member: usize, address: u8 },
    Join { address: u8 },
    Remove(usize),
}

impl Scenario for Addresses {
    type Step = Step;

    const NAME: &'static str = "nodes exchange addresses";
    const FAULTS: u8 = 4;
    const ALWAYS: &'static [Condition<Self>] = &[(
        "a member is replaced only by a new node, and only until it starts again",
        |all| {
            all.members
                .iter()
                .all(|it| !it.is_removed || it.is_displaced)
        },
    )];
    const SOMETIMES: &'static [Condition<Self>] = &[
        ("two members have each other's address", |all| {
            all.members.map(|it| (it.address, it.is_stopped)) == [(1, false), (0, false)]
        }),
        ("a member is replaced", |all| {
            all.members.iter().any(|member| member.is_removed)
        }),
    ];

    fn initial() -> Self {
        let mut all = Addresses::default();
        all.members[1].address = 1;
        all
    }

    fn steps(&self) -> Vec<Step> {
        let running = self.members.iter().filter(|member| !member.is_stopped);
        let mut taken = Vec::from_iter(running.map(|member| member.address));
        taken.extend(self.newcomer.as_ref().map(|(address, _)| *address));
        let free = || (0..ADDRESSES).filter(|address| !taken.contains(address));
        let mut steps = Vec::new();
        for (member, own) in self.members.iter().enumerate() {
            if own.is_removed {
                continue;
            }
            if own.is_stopped {
                steps.extend(free().map(|address| Step::Start { member, address }));
            } else if self.faults < Self::FAULTS {
                steps.push(Step::Stop(member));
            }
            let mut claims = self.newcomer.iter().flat_map(|(_, claims)| claims);
            let holds = |claim: &Claim| {
                claim.member == NodeId(member as u32) && claim.holds(own.starts, !own.is_stopped)
            };
            steps.extend(claims.any(holds).then_some(Step::Remove(member)));
        }
        if self.newcomer.is_none() {
            steps.extend(free().map(|address| Step::Join { address }));
        }
        steps
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Stop(member) => {
                self.faults += 1;
                self.members[member].is_stopped = true;
            }
            Step::Start { member, address } => {
                self.members[member] = Member {
                    address,
                    starts: self.members[member].starts + 1,
                    ..Member::default()
                };
            }
            Step::Join { address } => {
                let mut claims = Vec::new();
                for (id, member) in (0..).zip(&mut self.members) {
                    if member.address == address {
                        member.is_displaced = true;
                        claims.push(Claim::new(NodeId(id), member.starts));
                    }
                }
                self.newcomer = Some((address, claims));
            }
            Step::Remove(member) => self.members[member].is_removed = true,
        }
    }
}
