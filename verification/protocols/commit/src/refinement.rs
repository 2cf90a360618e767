//! The refinement mapping from the Rust machine to `MCCommit.tla`.
//!
//! The nodes run [`quorate_commit::Commit`] in the model checker's [`System`]. Two rules are copied from the
//! specification. A message stays in the network after delivery, and an action is disabled if it would exceed a bound.
//!
//! [`Surroundings`] holds the callers and resources of `Commit.tla`. It records the commands that the nodes received and
//! the outputs that they produced. Like a TLA+ history variable, it is kept beside the model checker's state.
//!
//! The specification identifies a transaction by a number, which the mapping derives from the caller's request id. The
//! mapping omits `Output::Begun`, because the specification has no such output. The comparison has two restrictions:
//!
//! - The coordinator must not be a participant. A Rust node handles a message to itself at once, whereas the
//!   specification sends that message through the network.
//! - Only the blocking mode is compared, because the specification replaces Paxos with a write-once value. The Paxos
//!   crate has its own comparison with a specification.

use crate::{Resource, Surroundings};
use quorate_commit::{
    Command, Commit, Config, Decision, Durable, Message, Mode, Open, Outcome, Output, Phase,
    Record, RequestId, Stage, Timer, TxnId, Vote,
};
use quorate_machine::NodeId;
use quorate_model::{Action, Protocol, Request, State, System};
use quorate_refinement::Compared;
use quorate_refinement::mapping::{self, Members, Terms};
use quorate_refinement::{BoundsError, Value};
use quorate_refinement::{Constants, constants};
use quorate_refinement::{Move, Subject};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

/// Describes how to compare the Rust machine with the TLA+ specification in `specs/commit`.
pub static COMPARED: Compared = Compared {
    folder: "commit",
    ci: &["MCCommitCrash"],
    compare: |text, graph| graph.with(&CommitSubject::new(text)?),
};

/// The state machine under test. Its type parameter is the payload of a transaction, which the comparison does not need.
pub type Member = Commit<()>;

/// The first node coordinates all transactions.
const COORDINATOR: NodeId = NodeId(1);

/// The constants of `MCCommit.tla`.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Bounds {
    nodes: Vec<String>,
    count: usize,
    remembered: usize,
    max_crashes: u8,
    max_refusals: u8,
    max_impatience: u8,
    max_unsynced: usize,
    patient: bool,
}

impl Bounds {
    fn parse(text: &str) -> Result<Self, BoundsError> {
        let (constants, replaced) = constants(text)?;
        let read = Constants(constants);
        for (name, by) in replaced {
            match (name.as_str(), by.as_str()) {
                ("Coordinator", "OneCoordinates") | ("Participants", "OthersTakePart") => {}
                _ => return Err(BoundsError::Replaced(name, by)),
            }
        }
        if read.flag("NonBlocking")? {
            return Err(BoundsError::Value("NonBlocking", "TRUE".to_owned()));
        }
        let away = read.names("Away")?;
        if !away.is_empty() {
            return Err(BoundsError::Value("Away", away.join(", ")));
        }
        Ok(Bounds {
            nodes: read.names("Node")?,
            count: read.number("Count")?,
            remembered: read.number("Remembered")?,
            max_crashes: read.number("MaxCrashes")?,
            max_refusals: read.number("MaxRefusals")?,
            max_impatience: read.number("MaxImpatience")?,
            max_unsynced: read.number("MaxUnsynced")?,
            patient: read.flag("Patient")?,
        })
    }
}

/// The state that the comparison tracks in addition to the nodes: callers, resources and the specification's transaction
/// numbers. It also counts the votes to abort and the coordinator's timeouts, because the specification limits both.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct History {
    surroundings: Surroundings,
    /// Maps each transaction id to the number that identifies the transaction in the specification.
    numbers: BTreeMap<TxnId, u64>,
    refusals: u8,
    impatience: u8,
}

/// Translates Rust values into TLA+ values. The specification identifies transactions by number, and `numbers` gives
/// the number for each transaction id.
struct Named<'a> {
    bounds: &'a Bounds,
    numbers: &'a BTreeMap<TxnId, u64>,
}

impl Named<'_> {
    fn number(&self, txn: TxnId) -> u64 {
        self.numbers.get(&txn).copied().unwrap_or_default()
    }

    fn txn(&self, txn: TxnId) -> Value {
        Value::number(self.number(txn))
    }

    fn txns<'a>(&self, txns: impl IntoIterator<Item = &'a TxnId>) -> Value {
        Value::set(txns.into_iter().map(|txn| self.txn(*txn)))
    }

    fn nodes(&self) -> impl Iterator<Item = NodeId> {
        (1..=self.bounds.nodes.len() as u32).map(NodeId)
    }

    /// Builds a TLA+ function that maps each transaction number to `of(id, number)`. `id` is the transaction's id in
    /// Rust, or `None` if the transaction has not begun.
    fn each(&self, of: impl Fn(Option<TxnId>, u64) -> Value) -> Value {
        let numbers = 1..=self.bounds.count as u64;
        Value::function(numbers.map(|number| {
            let mut known = self.numbers.iter();
            let txn = known.find(|(_, own)| **own == number).map(|(txn, _)| *txn);
            (Value::number(number), of(txn, number))
        }))
    }

    fn latest(&self, latest: &BTreeMap<NodeId, TxnId>) -> Value {
        Value::function(self.nodes().map(|node| {
            let last = latest.get(&node).map_or(0, |txn| self.number(*txn));
            (self.server(node), Value::number(last))
        }))
    }

    fn open(&self, open: Option<&Open>) -> Value {
        let (stage, missing) = match open.map(|open| &open.stage) {
            None => ("None", None),
            Some(Stage::Voting(missing)) => ("Voting", Some(missing)),
            Some(Stage::Proposed) => ("Proposed", None),
            Some(Stage::Committed(missing)) => ("Committed", Some(missing)),
        };
        let missing = missing.into_iter().flatten();
        Value::record([
            ("stage", Value::string(stage)),
            (
                "missing",
                Value::set(missing.map(|node| self.server(*node))),
            ),
        ])
    }

    fn envelope(&self, kind: &str, txn: TxnId, link: (NodeId, NodeId), says: &str) -> Value {
        Value::record([
            ("kind", Value::string(kind)),
            ("txn", self.txn(txn)),
            ("from", self.server(link.0)),
            ("to", self.server(link.1)),
            ("says", Value::string(says)),
        ])
    }
}

fn decision_name(decision: Decision) -> &'static str {
    match decision {
        Decision::Commit => "Commit",
        Decision::Abort => "Abort",
    }
}

impl Terms for Named<'_> {
    type Machine = Member;
    type Error = Infallible;

    fn server(&self, node: NodeId) -> Value {
        let name = self.bounds.nodes.get(node.0 as usize - 1);
        Value::model(name.cloned().unwrap_or_default())
    }

    fn machine(&self, id: NodeId, machine: &Member) -> Result<Value, Infallible> {
        let (coordinator, participant) = (machine.coordinator(), machine.participant());
        let open = |txn: Option<TxnId>| {
            let mut all = coordinator.open();
            let found = all.find(|(of, _)| Some(*of) == txn);
            self.open(found.map(|(_, open)| open))
        };
        let phase = |txn: Option<TxnId>| match txn.and_then(|txn| participant.phase(txn)) {
            None => "None",
            Some(Phase::Preparing) => "Preparing",
            Some(Phase::Uncertain) => "Uncertain",
            Some(Phase::Decided { done: true, .. }) => "Done",
            Some(Phase::Decided { decision, .. }) => decision_name(decision),
        };
        let forgotten = coordinator.forgotten().map_or(0, |txn| self.number(txn));
        let last = coordinator.last(id).map_or(0, |txn| self.number(txn));
        let (aborting, barrier, held) = machine.held();
        let number = |txn: Option<TxnId>| Value::number(txn.map_or(0, |txn| self.number(txn)));
        let held = self.each(|txn, _| number(txn.and_then(|txn| held.get(&txn).copied())));
        Ok(Value::record([
            ("epoch", Value::number(coordinator.epoch())),
            ("last", Value::number(last)),
            ("prompt", coordinator.is_prompt().into()),
            ("open", self.each(|txn, _| open(txn))),
            ("ended", self.txns(coordinator.ended().keys())),
            ("forgotten", Value::number(forgotten)),
            ("joined", self.each(|txn, _| Value::string(phase(txn)))),
            ("aborting", number(aborting)),
            ("barrier", number(barrier)),
            ("held", held),
            ("latest", self.latest(participant.latest())),
        ]))
    }

    fn down(&self) -> Value {
        Value::record([("phase", Value::string("Down"))])
    }

    fn durable(&self, disk: &Durable) -> Value {
        let vote = |txn: Option<TxnId>| match txn.and_then(|txn| disk.votes.get(&txn)) {
            None => "None",
            Some(joined) => joined.decision.map_or("Uncertain", decision_name),
        };
        let forgotten = disk.forgotten.map_or(0, |txn| self.number(txn));
        Value::record([
            ("epoch", Value::number(disk.epoch)),
            ("committed", self.txns(disk.committed.keys())),
            ("ended", self.txns(disk.ended.keys())),
            ("forgotten", Value::number(forgotten)),
            ("votes", self.each(|txn, _| Value::string(vote(txn)))),
            ("latest", self.latest(&disk.latest)),
        ])
    }

    fn record(&self, record: &Record) -> Value {
        let about = |kind, txn: &TxnId| [("kind", Value::string(kind)), ("txn", self.txn(*txn))];
        match record {
            Record::Epoch(epoch) => Value::record([
                ("kind", Value::string("Epoch")),
                ("epoch", Value::number(*epoch)),
            ]),
            Record::Committed { txn, .. } => Value::record(about("Committed", txn)),
            Record::Ended { txn, forgets } => {
                let forgets = forgets.map_or(0, |txn| self.number(txn));
                let own = [("forgets", Value::number(forgets))];
                Value::record(about("Ended", txn).into_iter().chain(own))
            }
            Record::Abandoned(txn) => Value::record(about("Abandoned", txn)),
            Record::Voted { txn, .. } => Value::record(about("Voted", txn)),
            Record::Refused(txn) => Value::record(about("Refused", txn)),
            Record::Decided { txn, decision } => {
                let own = [("says", Value::string(decision_name(*decision)))];
                Value::record(about("Decided", txn).into_iter().chain(own))
            }
            Record::Forgotten(txn) => Value::record(about("Forgotten", txn)),
            Record::Consensus(_) => Value::record([("kind", Value::string("Consensus"))]),
        }
    }

    fn message(&self, from: NodeId, to: NodeId, message: &Message<()>) -> Value {
        let (kind, says) = match message {
            Message::Prepare { .. } => ("Prepare", "Nothing"),
            Message::Voted { vote, .. } => match vote {
                Vote::Yes => ("Voted", "Yes"),
                Vote::No => ("Voted", "No"),
            },
            Message::Decided { decision, .. } => ("Decided", decision_name(*decision)),
            Message::Acknowledged { .. } => ("Acknowledged", "Nothing"),
            Message::Forget { .. } => ("Forget", "Nothing"),
            Message::Inquire { .. } => ("Inquire", "Nothing"),
            Message::Answered { txn, .. } if from == to => {
                let kind = Value::string("Barrier");
                return Value::record([("kind", kind), ("txn", self.txn(*txn))]);
            }
            Message::Answered { decision, .. } => ("Answered", decision_name(*decision)),
            Message::Release { .. } => ("Release", "Nothing"),
            Message::Consensus(_) => ("Consensus", "Nothing"),
        };
        self.envelope(kind, message.txn(), (from, to), says)
    }

    fn output(&self, output: &Output<()>) -> Option<Value> {
        let (kind, txn) = match output {
            Output::Begun { .. } | Output::Rejected { .. } => return None,
            Output::Finished { txn, outcome, .. } => match outcome {
                Outcome::Committed => ("FinishedCommit", txn),
                Outcome::Aborted(_) => ("FinishedAbort", txn),
                Outcome::Unknown => return None,
            },
            Output::Prepare { txn, .. } => ("Prepare", txn),
            Output::Commit { txn } => ("Commit", txn),
            Output::Abort { txn } => ("Abort", txn),
        };
        let told = [("kind", Value::string(kind)), ("txn", self.txn(*txn))];
        Some(Value::record(told))
    }
}

/// The Rust side of the comparison with `MCCommit.tla`: the nodes, and the bounds of one TLC configuration.
pub struct CommitSubject {
    bounds: Bounds,
    system: System<Members<Member>>,
}

impl CommitSubject {
    /// Creates the Rust nodes to compare with the specification, from a TLC configuration's text.
    ///
    /// # Errors
    ///
    /// Fails if a constant is missing or invalid. Also fails on an option that the comparison does not support, such as
    /// the non-blocking mode.
    pub fn new(text: &str) -> Result<Self, BoundsError> {
        let bounds = Bounds::parse(text)?;
        let ids: Vec<NodeId> = (1..=bounds.nodes.len() as u32).map(NodeId).collect();
        let config = |id: &NodeId| Config {
            remembered: bounds.remembered,
            ..Config::new(*id, ids.iter().copied())
        };
        let configs = ids.iter().map(config).collect();
        let members = Members::new("commit", configs, bounds.max_crashes, bounds.max_unsynced);
        Ok(CommitSubject {
            system: System::new(Arc::new(members)),
            bounds,
        })
    }

    /// Returns the name of the TLA+ action that corresponds to `action`. Returns `None` if there is no corresponding
    /// action, or if the specification's bounds disable it.
    fn name(
        &self,
        state: &State<Members<Member>>,
        history: &History,
        action: &Action<Member>,
    ) -> Option<&'static str> {
        match action {
            Action::Duplicate(envelope) => receives(&envelope.message),
            // Skip `Deliver` and `Lose`, because the specification never removes a message from the network. Deliveries
            // use `Duplicate` instead, which keeps the message in flight. Skip `Request` too, because the method
            // `requests` generates the client requests.
            Action::Deliver(_) | Action::Lose(_) | Action::Request(_) => None,
            Action::Timeout(_, Timer::Votes(_)) => {
                (history.impatience < self.bounds.max_impatience).then_some("LosesPatience")
            }
            Action::Timeout(node, Timer::Waiting(txn)) => {
                let machine = &mapping::up(state, *node)?.machine;
                let uncertain = machine.participant().phase(*txn) == Some(Phase::Uncertain);
                let waits = self.bounds.patient && uncertain && state.spent().crashes == 0;
                (!waits).then_some("Waits")
            }
            Action::Timeout(_, Timer::Consensus { .. }) => None,
            Action::Sync(_) => Some("Syncs"),
            Action::Crash(_) => Some("Crashes"),
            Action::Recover(_) => Some("Recovers"),
            // Skip disk loss and the recovery from it, because the specification does not model them.
            Action::LoseDisk(_) | Action::Readmit { .. } | Action::Restore { .. } => None,
        }
    }

    /// Appends to `out` the commands that callers and resources may submit now without exceeding the specification's
    /// bounds.
    fn requests(
        &self,
        state: &State<Members<Member>>,
        history: &History,
        out: &mut Vec<Move<Members<Member>>>,
    ) {
        let request = |node, command| {
            Action::Request(Request {
                client: 0,
                node,
                command,
            })
        };
        let callers = history.surroundings.callers();
        let next = callers.iter().position(|caller| !caller.asked);
        if let Some(next) = next.filter(|_| mapping::up(state, 0).is_some()) {
            let others = self.system.protocol().nodes();
            let others = others.iter().filter(|node| **node != COORDINATOR);
            let command = Command::Begin {
                request: RequestId(next as u64),
                mode: Mode::Blocking,
                work: others.map(|node| (*node, ())).collect(),
            };
            out.push(Move {
                action: request(COORDINATOR, command),
                name: "Begins",
            });
        }
        for (node, txn, resource) in history.surroundings.resources() {
            let Some(up) = mapping::up(state, node.0 as usize - 1) else {
                continue;
            };
            let phase = up.machine.participant().phase(txn);
            let awaited = matches!(phase, Some(Phase::Decided { done: false, .. }));
            let refuses = history.refusals < self.bounds.max_refusals;
            for (command, name) in resource_commands(*resource, txn, awaited, refuses) {
                out.push(Move {
                    action: request(node, command),
                    name,
                });
            }
        }
    }
}

/// Returns the commands that a resource may submit, each with the name of its action in the specification.
fn resource_commands(
    resource: Resource,
    txn: TxnId,
    awaited: bool,
    refuses: bool,
) -> impl Iterator<Item = (Command<()>, &'static str)> {
    let committed = resource.told == Some(Decision::Commit) || resource.contradicted;
    let open = resource.asked && !committed;
    let again = resource.voted == Some(Vote::Yes) && !resource.done;
    let yes = (open && resource.voted.is_none()) || again;
    let no = open && resource.voted.is_none() && refuses;
    let done = resource.told.is_some() && (!resource.done || awaited);
    let vote = |vote| Command::Prepared { txn, vote };
    [
        yes.then(|| (vote(Vote::Yes), "VotesYes")),
        no.then(|| (vote(Vote::No), "VotesNo")),
        done.then_some((Command::Done { txn }, "Dones")),
    ]
    .into_iter()
    .flatten()
}

fn receives(message: &Message<()>) -> Option<&'static str> {
    Some(match message {
        Message::Prepare { .. } => "ReceivesPrepare",
        Message::Voted { .. } => "ReceivesVoted",
        Message::Decided { .. } => "ReceivesDecided",
        Message::Acknowledged { .. } => "ReceivesAcknowledged",
        Message::Forget { .. } => "ReceivesForget",
        Message::Inquire { .. } => "ReceivesInquire",
        Message::Answered { .. } => "ReceivesAnswered",
        Message::Release { .. } | Message::Consensus(_) => return None,
    })
}

impl Subject for CommitSubject {
    type Protocol = Members<Member>;
    type History = History;
    type Error = Infallible;

    fn system(&self) -> &System<Members<Member>> {
        &self.system
    }

    fn history(&self) -> History {
        History {
            surroundings: Surroundings::new(self.bounds.count),
            numbers: BTreeMap::new(),
            refusals: 0,
            impatience: 0,
        }
    }

    fn actions(
        &self,
        state: &State<Members<Member>>,
        history: &History,
        out: &mut Vec<Move<Members<Member>>>,
    ) {
        let mut actions = Vec::new();
        stateright::Model::actions(&self.system, state, &mut actions);
        out.extend(actions.into_iter().filter_map(|action| {
            let name = self.name(state, history, &action)?;
            Some(Move { action, name })
        }));
        self.requests(state, history, out);
    }

    fn identify(
        &self,
        state: &State<Members<Member>>,
        history: &History,
        hasher: &mut impl Hasher,
    ) {
        let named = Named {
            bounds: &self.bounds,
            numbers: &history.numbers,
        };
        for (at, node) in state.nodes().enumerate() {
            node.durable().hash(hasher);
            let Some(up) = node.up() else {
                false.hash(hasher);
                continue;
            };
            (true, &up.machine, &up.unsynced, &up.timers).hash(hasher);
            // Hash the unsent messages and outputs as sets, one for each disk sync that they wait for. The specification
            // also stores them as sets, so order and duplicates must not affect the hash.
            let steps = up.unsynced.iter().map(Vec::len);
            mapping::waiting(&named, NodeId(at as u32 + 1), up.gate(), steps).hash(hasher);
        }
        let network = state.network();
        network.len().hash(hasher);
        network.for_each(|envelope| envelope.hash(hasher));
        (state.spent().crashes, history).hash(hasher);
    }

    fn follow(
        &self,
        before: &State<Members<Member>>,
        history: &History,
        step: &Move<Members<Member>>,
        after: &State<Members<Member>>,
    ) -> History {
        let mut history = history.clone();
        match step.name {
            "VotesNo" => history.refusals += 1,
            "LosesPatience" => history.impatience += 1,
            _ => {}
        }
        if let Action::Request(request) = &step.action {
            history.surroundings.says(request.node, &request.command);
        }
        let coordinator = mapping::up(after, 0).map(|up| up.machine.coordinator());
        for (txn, open) in coordinator.into_iter().flat_map(|one| one.open()) {
            history.numbers.insert(txn, open.request.0 + 1);
        }
        let node = NodeId(mapping::position(&step.action) as u32 + 1);
        for output in &after.clients()[before.clients().len()..] {
            history.surroundings.hears(node, output);
        }
        history
    }

    fn abstraction(
        &self,
        state: &State<Members<Member>>,
        history: &History,
    ) -> Result<Value, Infallible> {
        let named = Named {
            bounds: &self.bounds,
            numbers: &history.numbers,
        };
        let surroundings = &history.surroundings;
        let mut variables = mapping::variables(&named, self.system.protocol(), state)?;
        let resource = |node: NodeId, txn: Option<TxnId>| {
            let resource = txn.map(|txn| surroundings.resource(node, txn));
            let Resource {
                asked,
                voted,
                told,
                done,
                contradicted,
                ..
            } = resource.unwrap_or_default();
            let voted = match voted {
                None => "None",
                Some(Vote::Yes) => "Yes",
                Some(Vote::No) => "No",
            };
            let both = [Decision::Commit, Decision::Abort];
            let told = both
                .into_iter()
                .filter(|one| contradicted || told == Some(*one));
            Value::record([
                ("asked", asked.into()),
                ("voted", Value::string(voted)),
                (
                    "told",
                    Value::set(told.map(|one| Value::string(decision_name(one)))),
                ),
                ("done", done.into()),
            ])
        };
        let resources = named.nodes().map(|node| {
            let each = named.each(|txn, _| resource(node, txn));
            (named.server(node), each)
        });
        let caller = |number: u64| {
            let caller = surroundings.callers().get(number as usize - 1).cloned();
            let caller = caller.unwrap_or_default();
            let told = [
                (caller.answers.committed, Decision::Commit),
                (caller.answers.aborted, Decision::Abort),
            ];
            let told = told.into_iter().filter(|(told, _)| *told);
            Value::record([
                ("asked", caller.asked.into()),
                (
                    "told",
                    Value::set(told.map(|(_, one)| Value::string(decision_name(one)))),
                ),
            ])
        };
        let spent = [
            ("crashes", state.spent().crashes),
            ("refusals", history.refusals),
            ("impatience", history.impatience),
        ];
        let spent = spent.map(|(what, times)| (what, Value::number(times.into())));
        variables.extend([
            ("resource", Value::function(resources)),
            ("caller", named.each(|_, number| caller(number))),
            ("agreed", named.each(|_, _| Value::string("None"))),
            ("spent", Value::record(spent)),
        ]);
        Ok(Value::record(variables))
    }
}
