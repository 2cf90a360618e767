//! The callers and resources, and the invariants on what they receive from all members together.

use super::audited::Observation;
use super::plan::{Call, Plan, Share, Start, request_of, share};
use super::properties::{AT_MOST_ONCE, Goal, NOT_PREPARED_AGAIN, OWN_WORK, UNIQUE_IDS, Violation};
use super::resource::Branch;
use quorate_commit::invariants::{AC1, AC3};
use quorate_commit::{
    Command, Decision, Mode, Outcome, Output, Record, Rejection, RequestId, TxnId, Vote, external,
};
use quorate_machine::NodeId;
use quorate_views::View;
use std::collections::{BTreeMap, BTreeSet};

/// The request id of all outcome queries, which no `Begin` uses.
const QUERY: RequestId = RequestId(999);

/// The environment of the members. A crash does not change it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct World {
    /// The number of the latest view that the operator has announced. A member that this view removes is fenced: it may
    /// still run and send messages, but its outputs reach nobody.
    pub(super) view: u64,
    callers: Vec<Caller>,
    transactions: BTreeMap<TxnId, Transaction>,
    /// The unfinished transactions of each resource.
    branches: BTreeMap<(NodeId, TxnId), Branch>,
    /// The transactions that a member has reported as unresolved, and has not decided since.
    pub(super) unresolved: BTreeSet<(NodeId, TxnId)>,
    refusals: u8,
    extras: u8,
    /// Those of the plan's goals that have occurred.
    pub(super) reached: BTreeSet<Goal>,
    /// The first violation of an invariant.
    pub(super) violation: Option<Violation>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Caller {
    has_submitted: bool,
    /// The transaction in the latest `Begun`.
    txn: Option<TxnId>,
    /// Whether the caller has received an outcome, or a rejection that a retry cannot change.
    is_answered: bool,
}

/// The votes on a transaction, and the decisions that members have reported.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Transaction {
    request: RequestId,
    /// The resources that have voted yes.
    voters: BTreeSet<NodeId>,
    /// The resources that have received a commit.
    committed_in: BTreeSet<NodeId>,
    is_committed: bool,
    is_aborted: bool,
    /// The members that have reported an abort. Only used if resources are lost with their members.
    aborted_by: BTreeSet<NodeId>,
    /// Whether a caller has received an abort.
    is_reported_aborted: bool,
    /// Whether the operator has resolved the transaction before any member had reported a decision.
    is_guessed: bool,
}

impl Transaction {
    fn new(request: RequestId) -> Self {
        Transaction {
            request,
            voters: BTreeSet::new(),
            committed_in: BTreeSet::new(),
            is_committed: false,
            is_aborted: false,
            aborted_by: BTreeSet::new(),
            is_reported_aborted: false,
            is_guessed: false,
        }
    }

    fn has_vote_of(&self, plan: &Plan, member: NodeId) -> bool {
        self.voters.contains(&plan.resource_of(member))
    }
}

impl World {
    pub(super) fn new(plan: &Plan) -> Self {
        let mut world = World {
            callers: vec![Caller::default(); plan.calls.len()],
            ..World::default()
        };
        for (index, call) in plan.calls.iter().enumerate() {
            let Start::Prepared(txn) = call.start else {
                continue;
            };
            let mut records = plan.records.iter();
            world.callers[index] = Caller {
                has_submitted: true,
                txn: Some(txn),
                // Only a coordinator with a record of the request recognises a retry.
                is_answered: !records.any(
                    |(_, record)| matches!(record, Record::Committed { txn: of, .. } if *of == txn),
                ),
            };
            let mut transaction = Transaction::new(RequestId(index as u64));
            for resource in &call.participants {
                transaction.voters.insert(*resource);
                world.update(*resource, txn, |branch| branch.is_prepared = true);
            }
            world.transactions.insert(txn, transaction);
        }
        world
    }

    /// The members of the latest view.
    pub(super) fn members<'a>(&self, plan: &'a Plan) -> &'a View {
        &plan.views[self.view as usize]
    }

    /// The member that uses `resource`, unless it was removed without a successor.
    fn member_of(&self, plan: &Plan, resource: NodeId) -> Option<NodeId> {
        let mut members = self.members(plan).members.iter().copied();
        members.find(|member| plan.resource_of(*member) == resource)
    }

    /// The unfinished transactions of the resources that have a running member, each with that member.
    pub(super) fn branches(&self, plan: &Plan) -> impl Iterator<Item = (NodeId, TxnId, Branch)> {
        self.branches
            .iter()
            .filter_map(|((resource, txn), branch)| {
                let member = self.member_of(plan, *resource)?;
                (plan.away != Some(member)).then_some((member, *txn, *branch))
            })
    }

    fn calls<'a>(&self, plan: &'a Plan) -> impl Iterator<Item = (RequestId, &'a Call, &Caller)> {
        let calls = (0..).zip(plan.calls.iter().zip(&self.callers));
        calls.map(|(index, (call, caller))| (RequestId(index), call, caller))
    }

    pub(super) fn call_of<'a>(&self, plan: &'a Plan, txn: TxnId) -> Option<&'a Call> {
        plan.call(self.transactions.get(&txn)?.request)
    }

    fn may_start(&self, call: &Call) -> bool {
        match call.start {
            Start::Prepared(_) => true,
            Start::InView(number) => number <= self.view,
            Start::AfterReport => self.reached.contains(&Goal::Unresolved),
        }
    }

    /// Whether all callers of the latest view have submitted their requests.
    pub(super) fn have_callers_submitted(&self, plan: &Plan) -> bool {
        let mut calls = self.calls(plan);
        calls.all(|(_, call, caller)| caller.has_submitted || !self.may_start(call))
    }

    /// Whether some caller has no answer yet, although its coordinator was not removed.
    pub(super) fn has_waiting_caller(&self, plan: &Plan) -> bool {
        self.calls(plan).any(|(_, call, caller)| {
            let is_possible = !self.may_start(call) || self.members(plan).has(call.coordinator);
            !caller.is_answered && is_possible
        })
    }

    pub(super) fn allows_extras(&self, plan: &Plan) -> bool {
        self.extras < plan.extras
    }

    /// Whether `command` is one that no client has to submit.
    pub(super) fn is_extra(&self, node: NodeId, command: &external::Command<Share>) -> bool {
        match command {
            external::Command::Commit(Command::Begin { request, .. }) => {
                self.callers[request.0 as usize].is_answered
            }
            external::Command::Commit(Command::Ask { .. }) => true,
            external::Command::Resolve { txn, .. } => !self.unresolved.contains(&(node, *txn)),
            _ => false,
        }
    }

    /// The decision that members have reported, if any.
    pub(super) fn decision(&self, txn: TxnId) -> Option<Decision> {
        let transaction = self.transactions.get(&txn)?;
        let commit = transaction.is_committed.then_some(Decision::Commit);
        commit.or(transaction.is_aborted.then_some(Decision::Abort))
    }

    /// Whether the resources of all participants have voted yes.
    pub(super) fn is_unanimous(&self, plan: &Plan, txn: TxnId) -> bool {
        let both = self.transactions.get(&txn).zip(self.call_of(plan, txn));
        both.is_some_and(|(transaction, call)| {
            let mut participants = call.participants.iter();
            participants.all(|node| transaction.has_vote_of(plan, *node))
        })
    }

    /// Passes each command that a caller may submit to `offer`. A caller repeats `Begin` until it has an answer.
    pub(super) fn caller_commands(
        &self,
        plan: &Plan,
        mut offer: impl FnMut(NodeId, Command<Share>),
    ) {
        let (members, allows_extras) = (self.members(plan), self.allows_extras(plan));
        for (request, call, caller) in self.calls(plan) {
            if !self.may_start(call) || !members.has(call.coordinator) {
                continue;
            }
            if !caller.is_answered || allows_extras {
                offer(call.coordinator, call.begin(request));
            }
            let Some(txn) = caller.txn.filter(|_| allows_extras) else {
                continue;
            };
            let mut ask = |node, txn| {
                let request = QUERY;
                offer(node, Command::Ask { request, txn });
            };
            ask(call.coordinator, txn);
            // Also ask for an id that may not be in use yet, and ask a node that is not the coordinator.
            let number = txn.number + 1;
            ask(call.coordinator, TxnId { number, ..txn });
            if let Some(other) = members.members.iter().find(|id| **id != call.coordinator) {
                ask(*other, txn);
            }
        }
    }

    /// Passes each command that a resource may submit to `offer`, with the resource's member.
    pub(super) fn resource_commands(
        &self,
        plan: &Plan,
        mut offer: impl FnMut(NodeId, Command<Share>),
    ) {
        for (member, txn, branch) in self.branches(plan) {
            for command in branch.commands(txn, self.refusals < plan.refusals) {
                offer(member, command);
            }
        }
    }

    pub(super) fn change_members(&mut self, plan: &Plan, view: &View) {
        self.view = self.view.max(view.number);
        let members = self.members(plan);
        self.unresolved.retain(|(node, _)| members.has(*node));
    }

    /// Records a command to `node`.
    pub(super) fn submit(&mut self, plan: &Plan, node: NodeId, command: &external::Command<Share>) {
        self.extras += u8::from(self.is_extra(node, command));
        let resource = plan.resource_of(node);
        match *command {
            external::Command::Commit(Command::Begin { request, .. }) => {
                self.callers[request.0 as usize].has_submitted = true;
            }
            external::Command::Commit(Command::Prepared { txn, vote }) => {
                let is_new = self.update(resource, txn, |branch| branch.vote(vote));
                self.refusals += u8::from(is_new && vote == Vote::No);
                let transaction = self.transactions.get_mut(&txn);
                if let Some(transaction) = transaction.filter(|_| vote == Vote::Yes) {
                    transaction.voters.insert(resource);
                }
            }
            external::Command::Commit(Command::Done { txn }) => {
                self.update(resource, txn, Branch::finish);
            }
            external::Command::Resolve { txn, .. } => {
                if let Some(transaction) = self.transactions.get_mut(&txn) {
                    transaction.is_guessed |= !transaction.is_committed && !transaction.is_aborted;
                }
            }
            _ => {}
        }
    }

    /// Records an output of `node`, and checks it.
    pub(super) fn observe(&mut self, plan: &Plan, node: NodeId, observation: &Observation) {
        let resource = plan.resource_of(node);
        let result = match observation {
            Observation::Violated(violation) => Err(violation.clone()),
            _ if !self.members(plan).has(node) => Ok(()),
            Observation::Output(external::Output::Commit(output)) => {
                self.receive(plan, node, output)
            }
            Observation::Output(external::Output::Unresolved { txn }) => {
                self.unresolved.insert((node, *txn));
                self.reach(plan, Goal::Unresolved);
                Ok(())
            }
            Observation::Output(_) => Ok(()),
            Observation::VoteReceived { txn, vote } => {
                self.update(resource, *txn, |branch| {
                    branch.unreported.take_if(|unreported| unreported == vote)
                });
                Ok(())
            }
            Observation::Started => {
                self.reconnect(node, resource);
                Ok(())
            }
        };
        self.violation = self.violation.take().or(result.err());
    }

    fn reconnect(&mut self, node: NodeId, resource: NodeId) {
        self.unresolved.retain(|(at, _)| *at != node);
        self.branches.retain(|(at, _), branch| {
            if *at == resource {
                branch.reconnect();
            }
            *branch != Branch::default()
        });
    }

    fn receive(
        &mut self,
        plan: &Plan,
        node: NodeId,
        output: &Output<Share>,
    ) -> Result<(), Violation> {
        match *output {
            Output::Begun { request, txn } => {
                self.identify(txn, request)?;
                if let Some(caller) = self.callers.get_mut(request.0 as usize) {
                    caller.txn = Some(txn);
                }
                Ok(())
            }
            Output::Rejected { request, rejection } => {
                self.reach(plan, Goal::of_rejection(rejection));
                if let Some(caller) = self.callers.get_mut(request.0 as usize) {
                    caller.is_answered |= rejection == Rejection::Invalid;
                }
                Ok(())
            }
            Output::Finished {
                request,
                txn,
                outcome,
            } => self.finish(plan, node, request, txn, outcome),
            Output::Prepare { txn, work } => self.prepare(plan, node, txn, work),
            Output::Commit { txn } => self.instruct(plan, node, txn, Decision::Commit),
            Output::Abort { txn } => self.instruct(plan, node, txn, Decision::Abort),
        }
    }

    /// Records that `txn` belongs to `request`.
    fn identify(&mut self, txn: TxnId, request: RequestId) -> Result<(), Violation> {
        let entry = self.transactions.entry(txn);
        let first = entry.or_insert_with(|| Transaction::new(request)).request;
        Violation::unless(first == request, UNIQUE_IDS, || {
            format!("{txn} is the id of both {first} and {request}")
        })
    }

    fn finish(
        &mut self,
        plan: &Plan,
        node: NodeId,
        request: RequestId,
        txn: TxnId,
        outcome: Outcome,
    ) -> Result<(), Violation> {
        self.reach(plan, Goal::of_outcome(outcome));
        if let Some(caller) = self.callers.get_mut(request.0 as usize) {
            let was_answered = std::mem::replace(&mut caller.is_answered, true);
            if was_answered && outcome == Outcome::Committed {
                self.reach(plan, Goal::RepeatedCommit);
            }
            self.identify(txn, request)?;
        }
        match outcome {
            Outcome::Committed => self.decide(plan, node, txn, Decision::Commit),
            Outcome::Aborted(_) => {
                if let Some(transaction) = self.transactions.get_mut(&txn) {
                    transaction.is_reported_aborted |= !plan.settings.outlives_member;
                }
                self.decide(plan, node, txn, Decision::Abort)
            }
            Outcome::Unknown => Ok(()),
        }
    }

    fn prepare(
        &mut self,
        plan: &Plan,
        node: NodeId,
        txn: TxnId,
        work: Share,
    ) -> Result<(), Violation> {
        let (request, resource) = (request_of(work), plan.resource_of(node));
        Violation::unless(work == share(request, node), OWN_WORK, || {
            format!("{node} prepares the work {work} in {txn}")
        })?;
        self.identify(txn, request)?;
        self.update(resource, txn, Branch::ask);
        let has_committed = self.transactions[&txn].committed_in.contains(&resource);
        Violation::unless(!has_committed, NOT_PREPARED_AGAIN, || {
            format!("{node} has committed {txn} and gets another prepare request")
        })
    }

    fn instruct(
        &mut self,
        plan: &Plan,
        node: NodeId,
        txn: TxnId,
        decision: Decision,
    ) -> Result<(), Violation> {
        let resource = plan.resource_of(node);
        self.update(resource, txn, |branch| branch.instruction = Some(decision));
        self.unresolved.remove(&(node, txn));
        let call = self.call_of(plan, txn);
        let is_inherited = call.is_some_and(|call| !call.participants.contains(&node));
        if let Some(transaction) = self.transactions.get_mut(&txn) {
            if decision == Decision::Commit {
                transaction.committed_in.insert(resource);
            }
            let goal = match (transaction.is_guessed, decision) {
                (true, _) => Goal::Resolved,
                (false, Decision::Commit) if is_inherited => Goal::InheritedCommit,
                (false, Decision::Abort) if is_inherited => Goal::InheritedAbort,
                (false, Decision::Commit) => Goal::ResourceCommits,
                (false, Decision::Abort) => Goal::ResourceAborts,
            };
            self.reach(plan, goal);
        }
        self.decide(plan, node, txn, decision)
    }

    /// Records a decision that `node` has reported to a caller or to its resource, and checks it against the votes and the
    /// earlier decisions.
    fn decide(
        &mut self,
        plan: &Plan,
        node: NodeId,
        txn: TxnId,
        decision: Decision,
    ) -> Result<(), Violation> {
        let (members, call) = (self.members(plan), self.call_of(plan, txn));
        let Some((call, transaction)) = call.zip(self.transactions.get_mut(&txn)) else {
            return Violation::unless(decision == Decision::Abort, AC3, || {
                format!("{txn} is committed, and no resource has prepared it")
            });
        };
        transaction.is_committed |= decision == Decision::Commit;
        transaction.is_aborted |= decision == Decision::Abort;
        if decision == Decision::Abort && !plan.settings.outlives_member {
            transaction.aborted_by.insert(node);
        }
        if !transaction.is_committed {
            return Ok(());
        }
        // The participants may presume a commit if the coordinator was removed together with its resource. Only the votes
        // and the aborts of the remaining members count then, and the aborts that callers have received.
        let may_presume = !plan.settings.outlives_member
            && call.mode == Mode::Blocking
            && !members.has(txn.coordinator);
        for participant in &call.participants {
            let is_needed = !may_presume || members.has(*participant);
            let has_voted = transaction.has_vote_of(plan, *participant);
            Violation::unless(has_voted || !is_needed, AC3, || {
                format!("{txn} is committed, and {participant} has not voted yes")
            })?;
        }
        // No member can verify the operator's guess.
        if transaction.is_guessed {
            return Ok(());
        }
        let is_split = match may_presume {
            true => transaction.aborted_by.iter().any(|id| members.has(*id)),
            false => transaction.is_aborted,
        };
        Violation::unless(!is_split && !transaction.is_reported_aborted, AC1, || {
            format!("{txn} is both committed and aborted")
        })?;
        let request = transaction.request;
        match may_presume {
            true => Ok(()),
            false => self.check_single_commit(plan, txn, request),
        }
    }

    /// Checks that the committed transaction `txn` is the only one of `request`, if the coordinator forgets no commit.
    fn check_single_commit(
        &self,
        plan: &Plan,
        txn: TxnId,
        request: RequestId,
    ) -> Result<(), Violation> {
        if plan.settings.remembered < plan.calls.len() {
            return Ok(());
        }
        let mut others = self.transactions.iter().filter(|(id, _)| **id != txn);
        let twice =
            others.find(|(_, one)| one.request == request && one.is_committed && !one.is_guessed);
        twice.map_or(Ok(()), |(other, _)| {
            let reason = format!("{request} is committed as {other} and as {txn}");
            Err(Violation::new(AT_MOST_ONCE, reason))
        })
    }

    fn reach(&mut self, plan: &Plan, goal: Goal) {
        if plan.goals.contains(&goal) {
            self.reached.insert(goal);
        }
    }

    /// Changes a transaction in a resource, and drops it if nothing is left to do.
    fn update<T>(
        &mut self,
        resource: NodeId,
        txn: TxnId,
        change: impl FnOnce(&mut Branch) -> T,
    ) -> T {
        let branch = self.branches.entry((resource, txn)).or_default();
        let result = change(branch);
        if *branch == Branch::default() {
            self.branches.remove(&(resource, txn));
        }
        result
    }

    /// Describes the unfinished work of the resources in one line.
    pub(super) fn display(&self) -> String {
        let branches = self.branches.iter().map(|((resource, txn), branch)| {
            let state = match (branch.instruction, branch.is_prepared) {
                (Some(Decision::Commit), _) => "is asked to commit",
                (Some(Decision::Abort), _) => "is asked to abort",
                (None, true) => "has prepared",
                (None, false) => "votes on",
            };
            format!("resource of {resource} {state} {txn}")
        });
        let unresolved = self.unresolved.iter();
        let unresolved = unresolved.map(|(node, txn)| format!("{txn} is unresolved at {node}"));
        Vec::from_iter(branches.chain(unresolved)).join(" · ")
    }
}
