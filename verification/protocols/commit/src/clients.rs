//! The model's callers and resources: their commands, and the outputs that they received.

use quorate_commit::{Command, Decision, Outcome, Output, RequestId, TxnId, Vote};
use quorate_machine::NodeId;
use std::collections::BTreeMap;

/// The environment of the nodes: callers and resources. They keep their state when a node crashes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Surroundings {
    callers: Vec<Caller>,
    resources: BTreeMap<(NodeId, TxnId), Resource>,
    questions: u8,
    refusals: u8,
}

/// The client that begins a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Caller {
    /// Whether the caller has begun its transaction.
    pub asked: bool,
    /// The transaction's identifier, once it was reported to the caller.
    pub txn: Option<TxnId>,
    /// The outcomes reported to the caller.
    pub answers: Answers,
}

/// The set of outcomes reported to a caller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Answers {
    /// Whether the transaction was reported as committed.
    pub committed: bool,
    /// Whether the transaction was reported as aborted.
    pub aborted: bool,
    /// Whether the outcome was reported as unknown.
    pub unknown: bool,
}

/// The state of one transaction in a node's resource.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Resource {
    /// Whether the resource received a prepare request.
    pub asked: bool,
    /// The resource's vote. A new prepare request clears the vote of a resource that has voted no or received an abort.
    /// The resource can then vote again.
    pub voted: Option<Vote>,
    /// The first decision that the resource received.
    pub told: Option<Decision>,
    /// Whether the resource has reported that it applied the decision.
    pub done: bool,
    /// Whether the resource received both a commit and an abort.
    pub contradicted: bool,
    /// Whether the resource received a prepare request after a commit.
    pub asked_again: bool,
}

impl Surroundings {
    /// Creates an environment with `callers` callers, none of which has begun its transaction.
    pub fn new(callers: usize) -> Self {
        Surroundings {
            callers: vec![Caller::default(); callers],
            resources: BTreeMap::new(),
            questions: 0,
            refusals: 0,
        }
    }

    /// The callers, one for each transaction.
    pub fn callers(&self) -> &[Caller] {
        &self.callers
    }

    /// The resources that have received any output, by node and transaction.
    pub fn resources(&self) -> impl Iterator<Item = (NodeId, TxnId, &Resource)> {
        let resources = self.resources.iter();
        resources.map(|((node, txn), resource)| (*node, *txn, resource))
    }

    /// The state of `txn` in the resource of `node`.
    pub fn resource(&self, node: NodeId, txn: TxnId) -> Resource {
        self.resources
            .get(&(node, txn))
            .copied()
            .unwrap_or_default()
    }

    /// Describes the state of all callers and resources in one line.
    pub(super) fn display(&self) -> String {
        let callers = (0..).zip(&self.callers).filter(|(_, caller)| caller.asked);
        let callers = callers.map(|(number, caller)| {
            let Answers {
                committed,
                aborted,
                unknown,
            } = caller.answers;
            let told = match (committed, aborted, unknown) {
                (true, true, _) => "committed, and aborted",
                (true, false, _) => "committed",
                (false, true, _) => "aborted",
                (false, false, true) => "unknown",
                (false, false, false) => "no answer yet",
            };
            format!("{} → {told}", RequestId(number))
        });
        let resources = self.resources().map(|(node, txn, resource)| {
            let latest = match (resource.told, resource.voted) {
                (Some(Decision::Commit), _) => "asked to commit",
                (Some(Decision::Abort), _) => "asked to abort",
                (None, Some(Vote::Yes)) => "voted yes",
                (None, Some(Vote::No)) => "voted no",
                (None, None) => "asked for its vote",
            };
            match self.callers.len() {
                1 => format!("resource of {node}: {latest}"),
                _ => format!("resource of {node}: {latest} in {txn}"),
            }
        });
        callers.chain(resources).collect::<Vec<_>>().join(" · ")
    }

    pub(super) fn questions(&self) -> u8 {
        self.questions
    }

    /// The number of votes to abort that the resources have cast so far.
    pub(super) fn refusals(&self) -> u8 {
        self.refusals
    }

    /// The decisions that resources and callers have received, each with its transaction.
    pub fn told(&self) -> impl Iterator<Item = (TxnId, Decision)> {
        let resources = self.resources();
        let resources = resources.filter_map(|(_, txn, resource)| Some((txn, resource.told?)));
        let callers = self.callers.iter().filter_map(|caller| {
            let txn = caller.txn?;
            let said = [
                (caller.answers.committed, Decision::Commit),
                (caller.answers.aborted, Decision::Abort),
            ];
            Some(
                said.into_iter()
                    .filter_map(move |(said, decision)| said.then_some((txn, decision))),
            )
        });
        resources.chain(callers.flatten())
    }

    /// Records a command from a caller or a resource to `node`.
    pub fn says(&mut self, node: NodeId, command: &Command<()>) {
        match command {
            Command::Begin { request, .. } => {
                if let Some(caller) = self.callers.get_mut(request.0 as usize) {
                    caller.asked = true;
                }
            }
            Command::Ask { .. } => self.questions += 1,
            Command::Prepared { txn, vote } => {
                let resource = self.resources.entry((node, *txn)).or_default();
                resource.voted.get_or_insert(*vote);
                self.refusals += u8::from(*vote == Vote::No);
            }
            Command::Done { txn } => {
                self.resources.entry((node, *txn)).or_default().done = true;
            }
        }
    }

    /// Records an output from `node` to a caller or to its resource.
    pub fn hears(&mut self, node: NodeId, output: &Output<()>) {
        match output {
            Output::Begun { request, txn } => {
                if let Some(caller) = self.callers.get_mut(request.0 as usize) {
                    caller.txn = Some(*txn);
                }
            }
            Output::Finished {
                request, outcome, ..
            } => {
                if let Some(caller) = self.callers.get_mut(request.0 as usize) {
                    caller.answers.note(*outcome);
                }
            }
            Output::Rejected { .. } => {}
            Output::Prepare { txn, work: () } => {
                let resource = self.resources.entry((node, *txn)).or_default();
                resource.asked_again |= resource.told == Some(Decision::Commit);
                resource.asked = true;
                if resource.told == Some(Decision::Abort) || resource.voted == Some(Vote::No) {
                    resource.voted = None;
                }
            }
            Output::Commit { txn } => self.instructed(node, *txn, Decision::Commit),
            Output::Abort { txn } => self.instructed(node, *txn, Decision::Abort),
        }
    }

    fn instructed(&mut self, node: NodeId, txn: TxnId, decision: Decision) {
        let resource = self.resources.entry((node, txn)).or_default();
        let first = *resource.told.get_or_insert(decision);
        resource.contradicted |= first != decision;
    }
}

impl Answers {
    fn note(&mut self, outcome: Outcome) {
        match outcome {
            Outcome::Committed => self.committed = true,
            Outcome::Aborted(_) => self.aborted = true,
            Outcome::Unknown => self.unknown = true,
        }
    }
}

impl Resource {
    /// Returns the commands that the resource may submit now for `txn`.
    ///
    /// `crashed` allows the resource to repeat a yes vote, as it does after a crash. `refuses` allows the resource to
    /// vote no. `awaited` allows the resource to repeat `Done`, and is set while the resource's node is waiting for
    /// `Done`.
    pub(super) fn commands(
        self,
        txn: TxnId,
        crashed: bool,
        refuses: bool,
        awaited: bool,
    ) -> impl Iterator<Item = Command<()>> {
        let vote = |vote| Command::Prepared { txn, vote };
        let open = self.asked && self.voted.is_none() && self.told != Some(Decision::Commit);
        // After a crash, allow the resource to repeat its yes vote, even if it already knows the decision. The resource
        // stops repeating the vote once it has reported `Done`.
        let doubts = crashed && self.voted == Some(Vote::Yes) && !self.done;
        // Allow `Done` once the resource has received a decision. Allow a repeated `Done` only while the node is waiting
        // for one (`awaited`), as it does after a restart.
        let done = self.told.is_some() && (awaited || !self.done);
        [
            (open || doubts).then(|| vote(Vote::Yes)),
            (open && refuses).then(|| vote(Vote::No)),
            done.then_some(Command::Done { txn }),
        ]
        .into_iter()
        .flatten()
    }
}
