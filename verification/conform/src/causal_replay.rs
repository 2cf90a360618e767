//! The second pass: replays all members together, in causal order.
//!
//! At each step the state of the whole cluster is at hand, for the invariants, and for the specification, which is
//! given each step and now and then the whole state.

use crate::ConformError;
use crate::history::History;
use crate::member::{Member, Step};
use crate::order::{Key, Order};
use crate::raft::{Beforehand, RaftLike, Specified, TraceNames, specified};
use crate::report::{Finding, Part, Report, Specification};
use crate::rules::{self, Rules};
use crate::run::{Cluster, MemberLogs, Options, finding};
use crate::validation::Validation;
use crate::windows::{Base, Parameters};
use quorate_link::{Departure, MEMBERS_MAX};
use quorate_machine::NodeId;
use quorate_raft::{Config, StateMachine};
use quorate_refinement::Value;
use quorate_verify_raft::abstraction::Abstraction;
use std::collections::HashMap;

/// All members, at the same step of the order.
pub(crate) struct CausalReplay<'a, M: RaftLike> {
    cluster: &'a Cluster<'a, M>,
    order: &'a Order,
    members: Vec<Member<'a, M>>,
    names: Vec<TraceNames>,
    beforehand: Vec<Option<Beforehand>>,
    history: History<<M::State as StateMachine>::Command>,
    /// Absent unless the disks of all members are known in a causal order.
    rules: Option<Rules<M>>,
    base: Base,
    /// Messages on their way, with how often each is still received.
    awaited: HashMap<Key, u64>,
    on_their_way: HashMap<Key, Value>,
    validation: Option<Validation<'a>>,
    /// Why the specification is not asked, if it was not for something in the logs.
    without_tools: String,
    window: usize,
}

impl<'a, M: RaftLike> CausalReplay<'a, M> {
    pub(crate) fn new(
        cluster: &'a Cluster<'a, M>,
        order: &'a Order,
        options: &'a Options,
        base: Base,
    ) -> Result<Self, ConformError> {
        let member = |(id, life): (&NodeId, &Option<&'a MemberLogs<M>>)| {
            let config = life.map_or_else(|| cluster.config(), |life| &life.config);
            let logs = life.map_or(&[][..], |life| &life.logs);
            Member::new(*id, config, logs)
        };
        let members: Vec<_> = cluster.ids.iter().zip(&cluster.lives).map(member).collect();
        let count = members.len();
        // Where something is missing from a log, so may be what was written.
        let all_disks = order.disorders.is_empty() && cluster.lives.iter().all(Option::is_some);
        let founders = &cluster.config().members;
        let tools = match cluster.config().lease_ticks {
            0 => options.tools.as_ref().map_err(Clone::clone),
            _ => Err("trace validation (TraceRaft.tla) does not cover leases".to_owned()),
        };
        let validation = match tools {
            Ok(tools) if all_disks => Some(Validation::new(tools, parameters(cluster.config()))?),
            _ => None,
        };
        Ok(CausalReplay {
            cluster,
            order,
            members,
            names: vec![TraceNames::default(); count],
            beforehand: vec![None; count],
            history: History::new(founders, count, all_disks),
            rules: (all_disks && count <= MEMBERS_MAX)
                .then(|| Rules::<M>::with_joiners(founders, &cluster.ids)),
            base,
            awaited: order.receipts.clone(),
            on_their_way: HashMap::new(),
            validation,
            without_tools: tools.err().unwrap_or_default(),
            window: options.window.max(1),
        })
    }

    /// Takes all steps.
    pub(crate) fn run(
        mut self,
        report: &mut Report,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), ConformError> {
        let all = self.order.sequence.len();
        let (mut broken, mut refused) = (false, None);
        self.cut(report)?;
        for number in 0..all {
            let slot = self.order.sequence[number];
            // The first pass has been here.
            let Ok(Some(step)) = self.members[slot].advance() else {
                break;
            };
            let mut held = self.history.observe(&self.members, slot, &step);
            if held.is_ok() && ((number + 1).is_multiple_of(self.window) || number + 1 == all) {
                held = self.history.survey(&self.members);
            }
            // What follows a violation is only its consequences.
            if !broken {
                report.states += 1;
                if let Err(what) = held {
                    broken = true;
                    let member = &self.members[slot];
                    let mut finding = finding(Part::Invariants, member, Some(&step), what);
                    finding.clock.clone_from(&self.order.clocks[number]);
                    report.findings.push(finding);
                }
            }
            refused = refused.or(self.follow_rules(number, slot, &step, report));
            self.base.decided(&self.history);
            self.validate(number, slot, &step);
            let due = self
                .validation
                .as_ref()
                .is_some_and(|v| v.since_cut() >= self.window);
            if due || number + 1 == all {
                self.cut(report)?;
                progress(number as u64 + 1, all as u64);
            }
        }
        report.committed = self.history.past.commit().0;
        self.conclude(report)?;
        // The findings are listed in the order of the checks.
        let is_later = |finding: &Finding| finding.part == Part::Specification;
        let place = report.findings.iter().position(is_later);
        let place = place.unwrap_or(report.findings.len());
        report.findings.splice(place..place, refused);
        Ok(())
    }

    /// The finding, if this is the first step that the proved rules refuse.
    fn follow_rules(
        &mut self,
        number: usize,
        slot: usize,
        step: &Step<M>,
        report: &mut Report,
    ) -> Option<Finding> {
        let member = &self.members[slot];
        match rules::follow(self.rules.as_mut()?, member, step).err()? {
            Departure::Unproved(event) => {
                let remarks = &mut report.members[slot].remarks;
                let separator = if remarks.is_empty() { "" } else { "; " };
                *remarks += &format!("{separator}the run leaves the proved rules at {event}");
                None
            }
            departure => {
                let what = format!("the proved rules: {departure}");
                let mut finding = finding(Part::Invariants, member, Some(step), what);
                finding.clock.clone_from(&self.order.clocks[number]);
                Some(finding)
            }
        }
    }

    /// Notes the step for the specification.
    fn validate(&mut self, number: usize, slot: usize, step: &Step<M>) {
        let member = &self.members[slot];
        let names = &mut self.names[slot];
        let before = self.beforehand[slot];
        let raft = member.machine().map(RaftLike::raft);
        let specified = specified(names, step, before.as_ref(), raft);
        if let Specified::Read(id) = specified {
            names.musts.insert(id, self.history.past.commit().0);
        }
        self.beforehand[slot] =
            raft.map(|raft| Beforehand::after(raft, &specified, before.as_ref()));
        let Some(validation) = &mut self.validation else {
            return;
        };
        let seen = self.cluster.seen(member.id(), step);
        if let Some(key) = seen.received
            && let Some(awaited) = self.awaited.get_mut(&key)
        {
            *awaited -= 1;
            if *awaited == 0 {
                self.on_their_way.remove(&key);
            }
        }
        let abstraction = Abstraction::new(TraceNames::default());
        for ((to, message), key) in step.sent.iter().zip(seen.sent) {
            if self.awaited.get(&key).is_some_and(|awaited| *awaited > 0) {
                let message = || abstraction.message(member.id(), *to, message);
                self.on_their_way.entry(key).or_insert_with(message);
            }
        }
        let about = finding(Part::Specification, member, Some(step), String::new());
        let about = Finding {
            clock: self.order.clocks[number].clone(),
            ..about
        };
        validation.step(names, member, &specified, step, about);
    }

    /// Ends a window here, and begins the next.
    fn cut(&mut self, report: &mut Report) -> Result<(), ConformError> {
        let Some(validation) = &mut self.validation else {
            return Ok(());
        };
        let net = self.on_their_way.values().cloned().collect();
        validation.cut(&self.base, &self.members, &self.names, net, report)
    }

    fn conclude(mut self, report: &mut Report) -> Result<(), ConformError> {
        if let Some(validation) = self.validation.take() {
            return validation.finish(&self.base, report);
        }
        report.specification = Specification::Skipped(if !self.order.disorders.is_empty() {
            "the messages cannot be ordered causally".into()
        } else if let Some(missing) = self.cluster.lives.iter().position(Option::is_none) {
            format!("the logs of {} are missing", self.cluster.ids[missing])
        } else {
            self.without_tools
        });
        Ok(())
    }
}

fn parameters<S: StateMachine>(config: &Config<S>) -> Parameters {
    Parameters {
        members: config.members.clone(),
        pre_vote: config.pre_vote,
        check_quorum: config.check_quorum,
        batch_entries: config.batch_entries,
        window_entries: config.window_entries,
    }
}
