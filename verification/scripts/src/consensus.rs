//! Scripts for any implementation of [`Consensus`], which replicates a [`Register`].
//!
//! Implement [`ScriptedConsensus`], and name [`Replicas`] of it in [`scripts!`](crate::scripts). After every event, each
//! node's state must be the result of the payloads that were first committed at its indices. A read must reflect all
//! that was committed anywhere when it was submitted.
//!
//! | command | effect |
//! |---|---|
//! | `nodes 3 pre-vote check-quorum batch-entries=2` | further limits: `batch-bytes`, `window-entries`, `max-waiting`, `max-waiting-bytes`, `max-sessions`, `lease-ticks` |
//! | `election n1` | fires the election timer |
//! | `elect n1` | makes `n1` the leader, and shows only the result |
//! | `open n1 9` | opens a session, with the nonce 9 |
//! | `write n1 s2#1 put=7`, `write n1 s2#2 add=1` | submits command 1 or 2 of session 2 |
//! | `read n1 3` | submits a read with the id 3 |
//! | `snapshot n1`, `save n1 [all]` | copies the state; writes the next part of the copy, or all parts |
//! | `hand-over n1 [n2]` | transfers the leadership |
//! | `expect n1 leader term=2 commit=3 value=7` | further fields: `leader`, `sessions`, `last-index`, `snapshot` |
//!
//! After `open`, `write` and `read`, the node's timers of zero ticks fire. A final word `more` prevents that, so that
//! several commands form one batch.
//!
//! With this crate as a dev-dependency and the scripts in `tests/scripts/NAME.txt`, a protocol needs only the code below.
//! `repair_tests!(Mine)` adds the tests of a protocol that repairs damaged logs.
//!
//! ```text
//! use quorate_scripts::consensus::{Register, Replicas, ScriptedConsensus};
//!
//! struct Mine;
//!
//! impl ScriptedConsensus for Mine {
//!     type Machine = MyProtocol<Register>;
//!
//!     fn new(_members: &[NodeId]) -> Self {
//!         Mine
//!     }
//! }
//!
//! quorate_scripts::scripts! { Replicas<Mine>: first_election split_vote }
//! ```

mod history;
mod register;
mod render;
pub mod repairs;

pub use register::{Op, Register};

use crate::commands::timeout;
use crate::{Cluster, Handled, Node, Nodes, Options, Result, Scripted, parse};
use history::History;
use quorate_machine::{Machine, NodeId};
use quorate_replicated::{Command, Config, Consensus, Output, RoleName, SessionId, Snapshot};
use std::collections::{BTreeMap, VecDeque};

/// The size of a snapshot's parts; small, so that a snapshot has several.
const PART_BYTES: usize = 24;

/// A consensus protocol's part of a script. Methods without a description are those of [`Scripted`].
pub trait ScriptedConsensus: Sized {
    /// The machine, the same that runs in production.
    type Machine: Consensus<Register>;

    /// The name of the timer that the commands `election` and `elect` fire.
    const ELECTION_TIMER: &'static str = "election";

    /// See [`Scripted::RUN_FIRES_IMMEDIATE_TIMERS`].
    const RUN_FIRES_IMMEDIATE_TIMERS: bool = true;

    /// Begins the protocol's own history of a group.
    fn new(members: &[NodeId]) -> Self;

    /// Makes node `id` the leader, for the command `elect`. By default the other nodes time out and forget their leader,
    /// and `id` then has two election timeouts to win.
    fn elect(cluster: &mut Cluster<Replicas<Self>>, id: NodeId) -> Result {
        for other in cluster.ids().into_iter().filter(|other| *other != id) {
            if cluster
                .machine(other)
                .is_ok_and(|node| node.leader().is_some())
            {
                cluster.fire_named(other, Self::ELECTION_TIMER)?;
            }
        }
        for _ in 0..2 {
            if cluster.machine(id)?.role_name() != RoleName::Leader {
                cluster.fire_named(id, Self::ELECTION_TIMER)?;
                cluster.run(true)?;
            }
        }
        Ok(())
    }

    /// Carries out one of the protocol's own commands, such as one that gives a node an initial disk.
    fn command(_cluster: &mut Cluster<Replicas<Self>>, _words: &[&str]) -> Result<Handled> {
        Ok(Handled::No)
    }

    /// The value of one of the protocol's own fields in `expect`.
    fn field(_machine: &Self::Machine, _node: &Node<Self::Machine>, _key: &str) -> Option<String> {
        None
    }

    /// Parses the message of the command `inject`.
    fn message(_words: &[&str]) -> Result<<Self::Machine as Machine>::Message> {
        Err("messages of this protocol cannot be injected".into())
    }

    /// The lines of the command `status`.
    fn status(cluster: &Cluster<Replicas<Self>>) -> Vec<String> {
        let lines = cluster.nodes().iter().map(|(id, node)| {
            let Some(machine) = node.machine() else {
                return format!("{id} down");
            };
            let (role, term) = (render::role(machine.role_name()), machine.term());
            let (last, commit) = (machine.last_index(), machine.commit());
            let value = machine.replicated().state.0;
            format!("{id} {role} in {term}, last {last}, commit {commit}, value {value}")
        });
        lines.collect()
    }

    /// A record in the transcript.
    fn describe_record(record: &<Self::Machine as Machine>::Record) -> String {
        format!("{record:?}")
    }

    /// The words after `n1 starts` in the transcript.
    fn describe_disk(_disk: &<Self::Machine as Machine>::Durable) -> String {
        String::new()
    }

    /// Checks a step from `before` to `after`, which is the machine of `node`.
    fn stepped(
        &mut self,
        _before: &Self::Machine,
        _after: &Self::Machine,
        _node: &Node<Self::Machine>,
    ) -> Result {
        Ok(())
    }

    /// Checks the protocol's own invariants, after every event.
    fn check(&mut self, _nodes: &Nodes<Self::Machine>) -> Result {
        Ok(())
    }
}

/// The clients and the history of a group that runs the consensus protocol `P`.
pub struct Replicas<P> {
    /// The configuration of all nodes, except for their ids.
    pub config: Config<Register>,
    /// The protocol's own history.
    pub own: P,
    history: History,
    /// The parts of each node's copy of its state that are not saved yet.
    unsaved: BTreeMap<NodeId, VecDeque<Command<Register>>>,
}

impl<P: ScriptedConsensus> Replicas<P> {
    /// A group whose members have this configuration, each with its own id.
    pub fn with_config(config: Config<Register>) -> Self {
        Replicas {
            own: P::new(&config.members),
            history: History::new(config.genesis.clone()),
            unsaved: BTreeMap::new(),
            config,
        }
    }
}

impl<P: ScriptedConsensus> Cluster<Replicas<P>> {
    /// Gives a node the next part of the copy of its state, as the application does, and returns whether there was one.
    pub fn save(&mut self, id: NodeId) -> Result<bool> {
        let unsaved = self.protocol.unsaved.get_mut(&id);
        match unsaved.and_then(VecDeque::pop_front) {
            Some(part) => self.command(id, part).map(|()| true),
            None => Ok(false),
        }
    }

    fn ask(&mut self, node: &str, command: Command<Register>, rest: &[&str]) -> Result {
        let id = parse::node(node)?;
        if !matches!(rest, [] | ["more"]) {
            return Err("only `more` may follow a client's command".into());
        }
        self.command(id, command)?;
        if rest.is_empty() {
            self.fire_immediate(id)?;
        }
        Ok(())
    }

    fn elect(&mut self, id: NodeId) -> Result<Handled> {
        P::elect(self, id)?;
        let machine = self.machine(id)?;
        if machine.role_name() != RoleName::Leader {
            return Err(format!("{id} was not elected").into());
        }
        let line = format!("{id} leads {}, commit {}", machine.term(), machine.commit());
        Ok(Handled::Showing(vec![line]))
    }
}

impl<P: ScriptedConsensus> Scripted for Replicas<P> {
    type Machine = P::Machine;

    const RUN_FIRES_IMMEDIATE_TIMERS: bool = P::RUN_FIRES_IMMEDIATE_TIMERS;

    fn new(members: &[NodeId], options: &mut Options<'_>) -> Result<Self> {
        let lease_ticks = u32::from(options.number::<u16>("lease-ticks", 0)?);
        Ok(Replicas::with_config(Config {
            pre_vote: options.flag("pre-vote"),
            check_quorum: options.flag("check-quorum"),
            batch_entries: options.number("batch-entries", 100)?,
            batch_bytes: options.number("batch-bytes", 1000)?,
            window_entries: options.number("window-entries", 100)?,
            max_waiting: options.number("max-waiting", 100)?,
            max_waiting_bytes: options.number("max-waiting-bytes", 10_000)?,
            max_sessions: options.number("max-sessions", 100)?,
            lease_ticks,
            promise_ticks: 2 * lease_ticks + lease_ticks.min(1),
            ..Config::new(NodeId(1), members.iter().copied(), Register::default())
        }))
    }

    fn config(&self, id: NodeId) -> Result<Config<Register>> {
        let config = Config {
            id,
            ..self.config.clone()
        };
        config.validate().map_err(|error| error.to_string())?;
        Ok(config)
    }

    fn command(cluster: &mut Cluster<Self>, words: &[&str]) -> Result<Handled> {
        let handled = P::command(cluster, words)?;
        if handled != Handled::No {
            return Ok(handled);
        }
        match words {
            ["election", node] => timeout(cluster, parse::node(node)?, P::ELECTION_TIMER)?,
            ["elect", node] => return cluster.elect(parse::node(node)?),
            ["open", node, nonce, rest @ ..] => {
                let nonce = parse::number(nonce)?;
                cluster.ask(node, Command::Open { nonce }, rest)?;
            }
            ["write", node, request, op, rest @ ..] => {
                cluster.ask(node, write(request, op)?, rest)?
            }
            ["read", node, id, rest @ ..] => {
                let id = parse::number(id)?;
                cluster.ask(node, Command::Read { id, query: () }, rest)?;
            }
            ["snapshot", node] => cluster.command(parse::node(node)?, Command::Snapshot)?,
            ["save", node] => {
                if !cluster.save(parse::node(node)?)? {
                    return Err("there is no part to save".into());
                }
            }
            ["save", node, "all"] => while cluster.save(parse::node(node)?)? {},
            ["hand-over", node, to @ ..] if to.len() < 2 => {
                let to = to.first().map(|to| parse::node(to)).transpose()?;
                cluster.command(parse::node(node)?, Command::HandOver { to })?;
            }
            _ => return Ok(Handled::No),
        }
        Ok(Handled::Yes)
    }

    fn field(cluster: &Cluster<Self>, id: NodeId, key: &str) -> Result<Option<String>> {
        let machine = cluster.machine(id)?;
        let snapshot = machine.snapshot().map_or(0, |snapshot| snapshot.at.index.0);
        let own = P::field(machine, cluster.node(id)?, key);
        Ok(own.or_else(|| {
            Some(match key {
                "role" => render::role(machine.role_name()).to_owned(),
                "term" => machine.term().0.to_string(),
                "commit" => machine.commit().0.to_string(),
                "last-index" => machine.last_index().0.to_string(),
                "snapshot" => snapshot.to_string(),
                "value" => machine.replicated().state.0.to_string(),
                "sessions" => machine.replicated().sessions().to_string(),
                "leader" => machine.leader().map_or("none".into(), |id| id.to_string()),
                _ => return None,
            })
        }))
    }

    fn message(words: &[&str]) -> Result<<P::Machine as Machine>::Message> {
        P::message(words)
    }

    fn status(cluster: &Cluster<Self>) -> Vec<String> {
        P::status(cluster)
    }

    fn describe_record(record: &<P::Machine as Machine>::Record) -> String {
        P::describe_record(record)
    }

    fn describe_output(output: &Output<Register>) -> String {
        render::output(output)
    }

    fn describe_disk(disk: &<P::Machine as Machine>::Durable) -> String {
        P::describe_disk(disk)
    }

    fn submitted(&mut self, command: &Command<Register>) {
        if let Command::Read { id, .. } = command {
            self.history.read_submitted(*id);
        }
    }

    fn stepped(&mut self, before: &P::Machine, node: &Node<P::Machine>) -> Result {
        let after = node.machine();
        after.map_or(Ok(()), |after| self.own.stepped(before, after, node))
    }

    fn produced(&mut self, machine: &P::Machine, output: &Output<Register>) -> Result {
        match output {
            Output::Answered { id, .. } => self.history.read_answered(*id, machine.commit()),
            _ => Ok(()),
        }
    }

    fn output(&mut self, _: &Nodes<P::Machine>, id: NodeId, output: &Output<Register>) -> Result {
        if let Output::Copied { at, state } = output {
            let (at, parts) = (*at, state.0.save(PART_BYTES));
            let snapshot = Snapshot { at, parts };
            let parts = (0..).map_while(|number| snapshot.part(number));
            let commands = parts.map(|part| Command::Save(Box::new(part)));
            self.unsaved.insert(id, commands.collect());
        }
        Ok(())
    }

    fn check(&mut self, nodes: &Nodes<P::Machine>) -> Result {
        self.own.check(nodes)?;
        let mut running = nodes
            .iter()
            .filter_map(|(id, node)| Some((*id, node.machine()?)));
        running.try_for_each(|(id, machine)| self.history.observe(id, machine))
    }
}

/// Parses the words `s5#1` and `put=7`.
fn write(request: &str, op: &str) -> Result<Command<Register>> {
    let parts = request
        .strip_prefix('s')
        .and_then(|rest| rest.split_once('#'));
    let (session, sequence) =
        parts.ok_or_else(|| format!("`{request}` is not a request, such as s2#1"))?;
    Ok(Command::Write {
        session: SessionId(parse::number(session)?),
        sequence: parse::number(sequence)?,
        command: op.parse()?,
    })
}
