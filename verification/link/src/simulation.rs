//! Simulated runs that are followed by a mapping. No disk is lost in them, because the rules do not describe that.

use crate::mapping::{Mapped, Message, Record};
use crate::workload::{CommandOf, ConfigOf, MachineOf, OutputOf, Workload};
use crate::{Departure, Link, Mapping};
use quorate_check::link::{AXIOMS_HOLD, FOLLOWS_RULES};
use quorate_machine::NodeId;
use quorate_proof::Refusal;
use quorate_simulator::{
    Happened, Plan, Random, RunReport, Subject, Time, View, Violation, Wake, run,
};
use std::collections::VecDeque;

/// The counters of runs by their number of nodes, from two on.
const SIZES: [&str; 6] = [
    "runs of 2 nodes",
    "runs of 3 nodes",
    "runs of 4 nodes",
    "runs of 5 nodes",
    "runs of 6 nodes",
    "runs of 7 nodes",
];
/// The share of runs whose last node is no member at the start, if members can change.
const JOINING_PERCENT: u64 = 25;

/// Executes one run. Consecutive seeds have consecutive numbers of nodes.
pub(crate) fn simulate<W: Workload>(plan: &Plan) -> RunReport {
    run(plan, |random| Followed::<W>::drawn(plan.seed, random))
}

struct Followed<W: Workload> {
    members: Vec<NodeId>,
    configs: Vec<ConfigOf<W>>,
    workload: W,
    requests: u64,
    /// The commands by which applications are about to answer outputs.
    answers: VecDeque<(usize, CommandOf<W>)>,
    link: Link<W::Mapping>,
    departure: Option<Departure>,
    events: u64,
    axiom_checks: u64,
}

impl<W: Workload> Followed<W> {
    fn drawn(seed: u64, random: &mut Random) -> Self {
        let nodes = 2 + (seed % SIZES.len() as u64) as u32;
        let members = Vec::from_iter((1..=nodes).map(NodeId));
        let shared = random.below(u64::MAX);
        let has_joiner = W::Mapping::CHANGES_MEMBERS && random.percent(JOINING_PERCENT);
        let founders = &members[..members.len() - usize::from(has_joiner)];
        let config = |id: &NodeId| W::config(*id, founders, Some(Random::new(shared, 0)));
        Followed {
            configs: members.iter().map(config).collect(),
            workload: W::default(),
            requests: 0,
            answers: VecDeque::new(),
            link: Link::with_joiners(founders, &members),
            departure: None,
            events: 0,
            axiom_checks: 0,
            members,
        }
    }

    fn note(&mut self, followed: Mapped) {
        if let Err(departure) = followed {
            self.departure = Some(departure);
        }
    }

    fn follow(&mut self, event: impl FnOnce(&mut W::Mapping) -> Mapped) {
        let followed = self.link.follow(event);
        self.note(followed);
    }

    fn verdict(&self) -> Result<(), Violation> {
        match &self.departure {
            None => Ok(()),
            Some(Departure::Refused(axiom @ Refusal::Axiom(_))) => {
                Err(Violation::new(AXIOMS_HOLD, axiom.to_string()))
            }
            Some(departure) => Err(Violation::new(FOLLOWS_RULES, departure.to_string())),
        }
    }
}

impl<W: Workload> Subject for Followed<W> {
    type Machine = MachineOf<W>;

    fn nodes(&self) -> &[NodeId] {
        &self.members
    }

    fn config(&self, node: usize) -> &ConfigOf<W> {
        &self.configs[node]
    }

    /// The first client makes requests, and the second one passes on the answers of applications.
    fn clients(&self) -> usize {
        2
    }

    fn wake(&mut self, client: usize, _: Time, random: &mut Random) -> Wake<MachineOf<W>> {
        let (ask, pause_micros) = if client == 0 {
            self.requests += 1;
            let (node, command) = self.workload.request(self.requests, &self.members, random);
            // Bursts make requests compete.
            let pause = if random.percent(50) { 2_000 } else { 600_000 };
            (Some((node.0 as usize - 1, command)), pause)
        } else {
            let answer = self.answers.pop_front();
            (
                answer,
                if self.answers.is_empty() {
                    40_000
                } else {
                    2_000
                },
            )
        };
        let again = Some(Time(random.within(1..=pause_micros)));
        Wake { ask, again }
    }

    fn synced(&mut self, node: usize, records: &[Record<W::Mapping>]) {
        let followed = self.link.synced(self.members[node], records);
        self.note(followed);
    }

    fn sent(&mut self, node: usize, _: NodeId, message: &Message<W::Mapping>) {
        let id = self.members[node];
        self.follow(|mapping| mapping.sent(id, message));
    }

    fn told(&mut self, node: usize, _: Time, output: &OutputOf<W>) -> Result<(), Violation> {
        let id = self.members[node];
        let answers = self.workload.answers(id, output).into_iter();
        self.answers.extend(answers.map(|answer| (node, answer)));
        self.follow(|mapping| mapping.output(id, output));
        self.verdict()
    }

    fn check(
        &mut self,
        view: View<'_, MachineOf<W>>,
        node: usize,
        what: Happened,
    ) -> Result<(), Violation> {
        let id = self.members[node];
        if let (Happened::Started | Happened::Stepped, Some(machine)) = (what, view.machine(node)) {
            self.follow(|mapping| mapping.stepped(id, machine));
        }
        self.events += 1;
        // Early in a run the sample contains all values, and later it contains more varied ones.
        if matches!(self.events, 100 | 2_000) && self.departure.is_none() {
            self.axiom_checks += 1;
            let checked = self.link.check_axioms();
            self.note(checked);
        }
        self.verdict()
    }

    fn event_ended(&mut self, _: View<'_, MachineOf<W>>, _: usize) -> Result<(), Violation> {
        self.verdict()
    }

    /// The protocol's own simulation checks that. Here it would end a run before the rules see the consequences.
    fn checks_backing(&self) -> bool {
        false
    }

    /// The rules have no actions for compactions and postponed work. The protocol's own simulation has both.
    fn varies_driver(&self) -> bool {
        false
    }

    fn calm(&mut self, _: Time) {}

    /// The rules say nothing about progress.
    fn settled(&self, _: View<'_, MachineOf<W>>) -> Result<(), String> {
        Ok(())
    }

    fn coverage(&self) -> Vec<(&'static str, u64)> {
        let mut counters = vec![
            (SIZES[self.members.len() - 2], 1),
            ("evaluations of the axioms", self.axiom_checks),
        ];
        counters.extend(self.link.taken());
        counters
    }
}
