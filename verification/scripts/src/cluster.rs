//! A group of nodes with their disks and the links between them, advanced one event at a time.
//!
//! Effects take the same path as in production, through a `Host`. After every event the protocol's invariants are
//! checked, and also that each message in flight is [backed](Machine::backed) by its sender's disk.

use crate::{Node, Result, Scripted};
use quorate_machine::{Event, Machine, NodeId, Promise};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// A group that needs more events in one command, without any timeout, is considered to be in a loop.
pub(crate) const EVENTS_MAX: usize = 10_000;

/// The sender and the receiver of messages.
pub type Link = (NodeId, NodeId);

/// All nodes, running or not.
pub type Nodes<M> = BTreeMap<NodeId, Node<M>>;

type Message<P> = <<P as Scripted>::Machine as Machine>::Message;

/// The work that [`Cluster::run`] did.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Ran {
    /// The number of rounds that delivered a message.
    pub rounds: usize,
    /// The number of messages delivered.
    pub messages: usize,
}

/// A group of nodes. Its methods fail if an invariant is violated, or if the node or message does not exist.
pub struct Cluster<P: Scripted> {
    /// The protocol's own state.
    pub protocol: P,
    nodes: Nodes<P::Machine>,
    wires: BTreeMap<Link, VecDeque<Message<P>>>,
    /// The sides of the partition; empty if there is none.
    sides: Vec<BTreeSet<NodeId>>,
    journal: Vec<String>,
}

impl<P: Scripted> Cluster<P> {
    /// Starts these members on empty disks.
    pub fn new(protocol: P, members: &[NodeId]) -> Result<Self> {
        let mut cluster = Cluster {
            protocol,
            nodes: BTreeMap::new(),
            wires: BTreeMap::new(),
            sides: Vec::new(),
            journal: Vec::new(),
        };
        for id in members {
            let node = Node::new(*id, cluster.protocol.config(*id)?);
            cluster.nodes.insert(*id, node);
        }
        for id in members {
            cluster.recover(*id)?;
        }
        cluster.journal.clear();
        Ok(cluster)
    }

    /// Starts a further node on an empty disk. If it replaces one of this name, that one's messages may still arrive.
    pub fn add(&mut self, id: NodeId, config: <P::Machine as Machine>::Config) -> Result {
        let mut node = Node::new(id, config);
        node.is_replacement = self.nodes.contains_key(&id);
        self.nodes.insert(id, node);
        self.recover(id)
    }

    /// All nodes, running or not.
    pub fn nodes(&self) -> &Nodes<P::Machine> {
        &self.nodes
    }

    /// The ids of all nodes.
    pub fn ids(&self) -> Vec<NodeId> {
        self.nodes.keys().copied().collect()
    }

    /// A node, running or not.
    pub fn node(&self, id: NodeId) -> Result<&Node<P::Machine>> {
        Ok(self.nodes.get(&id).ok_or_else(|| no_node(id))?)
    }

    /// The machine of a running node.
    pub fn machine(&self, id: NodeId) -> Result<&P::Machine> {
        let machine = self.node(id)?.machine();
        Ok(machine.ok_or_else(|| format!("{id} is down"))?)
    }

    /// The messages in flight, oldest first on each link.
    pub fn wires(&self) -> &BTreeMap<Link, VecDeque<Message<P>>> {
        &self.wires
    }

    /// The number of messages in flight on a link.
    pub fn in_flight(&self, link: Link) -> usize {
        self.wires.get(&link).map_or(0, VecDeque::len)
    }

    /// The transcript since it was last taken.
    pub fn journal(&self) -> &[String] {
        &self.journal
    }

    /// Takes the transcript.
    pub fn take_journal(&mut self) -> Vec<String> {
        std::mem::take(&mut self.journal)
    }

    /// Submits a command to a running node.
    pub fn command(&mut self, id: NodeId, command: <P::Machine as Machine>::Command) -> Result {
        self.protocol.submitted(&command);
        self.step(id, Event::Command(command))
    }

    /// Fires `timer` if it is armed, and returns whether it was.
    pub fn fire(&mut self, id: NodeId, timer: <P::Machine as Machine>::Timer) -> Result<bool> {
        let is_armed = self.node_mut(id)?.disarm(timer);
        if is_armed {
            self.step(id, Event::Timeout(timer))?;
        }
        Ok(is_armed)
    }

    /// Fires the armed timer whose debug text is `name`, or else begins with it, and returns whether there is one. Case
    /// and punctuation other than dots are ignored.
    pub fn fire_named(&mut self, id: NodeId, name: &str) -> Result<bool> {
        let plain = |text: &str| {
            let kept = text.chars().filter(|c| c.is_alphanumeric() || *c == '.');
            kept.collect::<String>().to_lowercase()
        };
        let (node, wanted) = (self.node(id)?, plain(name));
        let named = || {
            node.timers()
                .map(|timer| (timer, plain(&format!("{timer:?}"))))
        };
        let mut found = Vec::from_iter(named().filter(|(_, text)| *text == wanted));
        if found.is_empty() {
            found.extend(named().filter(|(_, text)| text.starts_with(&wanted)));
        }
        match found[..] {
            [] => Ok(false),
            [(timer, _)] => self.fire(id, timer),
            _ => Err(format!("`{name}` matches several timers of {id}").into()),
        }
    }

    /// Fires the timers of zero ticks that are armed now, and returns whether there were any.
    pub fn fire_immediate(&mut self, id: NodeId) -> Result<bool> {
        let timers = self.node(id)?.immediate_timers();
        for timer in &timers {
            self.fire(id, *timer)?;
        }
        Ok(!timers.is_empty())
    }

    /// Delivers message `nth` of a link, counted from 0. With `keep`, it also stays in flight.
    pub fn deliver(&mut self, link: Link, nth: usize, keep: bool) -> Result {
        let message = self.take(link, nth, keep)?;
        self.receive(link, message)
    }

    /// Delivers a message that need not have been sent.
    pub fn receive(&mut self, (from, to): Link, message: Message<P>) -> Result {
        if self.machine(to).is_err() {
            self.note(format!("{to} is down and misses {message:?}"));
            return Ok(());
        }
        self.note(format!("{to} <- {from} {message:?}"));
        self.step(to, Event::Receive { from, message })
    }

    /// Loses message `nth` of a link, counted from 0.
    pub fn lose(&mut self, link: Link, nth: usize) -> Result {
        let message = self.take(link, nth, false)?;
        self.note(format!("{} -x {} {message:?}", link.0, link.1));
        Ok(())
    }

    fn take(&mut self, link: Link, nth: usize, keep: bool) -> Result<Message<P>> {
        let wire = self.wires.entry(link).or_default();
        let message = match keep {
            true => wire.get(nth).cloned(),
            false => wire.remove(nth),
        };
        let (from, to) = link;
        Ok(message.ok_or_else(|| format!("there is no such message from {from} to {to}"))?)
    }

    /// Makes the writes of up to `steps` steps durable, oldest first, including those that the syncs themselves cause.
    pub fn sync(&mut self, id: NodeId, steps: usize) -> Result {
        for synced in 0..steps {
            let Some(records) = self.node_mut(id)?.sync_one() else {
                break;
            };
            if synced == EVENTS_MAX {
                return Err(format!("{id} never stops writing").into());
            }
            let records = Vec::from_iter(records.iter().map(P::describe_record));
            self.note(format!("{id} has on disk {}", records.join(", ")));
            self.end_turn(id)?;
            self.finish_event(id)?;
        }
        Ok(())
    }

    /// Stops a node. Its oldest `survive` unsynced writes reach the disk, but nothing that waited for them leaves.
    pub fn crash(&mut self, id: NodeId, survive: usize) -> Result {
        let lost = self.node_mut(id)?.crash(survive);
        self.note(format!("{id} crashes, {lost} writes lost"));
        self.check()
    }

    /// Starts a node from its disk. A running node is stopped first.
    pub fn recover(&mut self, id: NodeId) -> Result {
        self.node_mut(id)?.start()?;
        let disk = P::describe_disk(self.node(id)?.durable());
        self.note(format!("{id} starts {disk}").trim_end().to_owned());
        self.end_turn(id)?;
        self.finish_event(id)
    }

    /// Replaces a node's disk, and restarts the node.
    pub fn restart_from(&mut self, id: NodeId, disk: <P::Machine as Machine>::Durable) -> Result {
        self.node_mut(id)?.replace_disk(disk);
        self.recover(id)
    }

    /// Restarts a node from its disk with another configuration.
    pub fn reconfigure(&mut self, id: NodeId, config: <P::Machine as Machine>::Config) -> Result {
        self.node_mut(id)?.config = config;
        self.recover(id)
    }

    /// Loses a node's disk and its messages in flight, and restarts it with what it restores from all other nodes.
    pub fn restore(&mut self, id: NodeId) -> Result {
        self.crash(id, 0)?;
        self.wires.retain(|(from, _), _| *from != id);
        let mut disk = Default::default();
        for peer in self.ids().into_iter().filter(|peer| *peer != id) {
            self.sync(peer, usize::MAX)?;
            let (config, peer) = (self.node(id)?.config(), self.node(peer)?.durable());
            let records = P::Machine::restore(config, &disk, peer);
            for record in records.ok_or("this protocol cannot restore a lost disk")? {
                P::Machine::apply(&mut disk, &record);
            }
        }
        self.restart_from(id, disk)
    }

    /// Loses all messages between the sides, from now on. Nodes that are not named form one more side. No sides heal it.
    pub fn partition(&mut self, sides: Vec<BTreeSet<NodeId>>) {
        self.sides = sides;
        let sides = &self.sides;
        self.wires.retain(|link, _| !is_cut(sides, *link));
    }

    /// Runs rounds until nothing is left to do. A round syncs every disk, if `disks` is set, and then delivers the
    /// messages that are in flight.
    pub fn run(&mut self, disks: bool) -> Result<Ran> {
        let (mut rounds, mut messages) = (0, 0);
        for _ in 0..EVENTS_MAX {
            let mut has_fired = false;
            for id in self.ids() {
                has_fired |= P::RUN_FIRES_IMMEDIATE_TIMERS && self.fire_immediate(id)?;
                self.sync(id, if disks { usize::MAX } else { 0 })?;
                has_fired |=
                    P::RUN_FIRES_IMMEDIATE_TIMERS && !self.node(id)?.immediate_timers().is_empty();
            }
            let wires = self.wires.iter();
            let due = Vec::from_iter(wires.flat_map(|(link, wire)| wire.iter().map(|_| *link)));
            if due.is_empty() && !has_fired {
                return Ok(Ran { rounds, messages });
            }
            rounds += usize::from(!due.is_empty());
            messages += due.len();
            if messages > EVENTS_MAX {
                break;
            }
            for link in due {
                self.deliver(link, 0, false)?;
            }
        }
        Err("the group never becomes quiet".into())
    }

    fn node_mut(&mut self, id: NodeId) -> Result<&mut Node<P::Machine>> {
        Ok(self.nodes.get_mut(&id).ok_or_else(|| no_node(id))?)
    }

    fn note(&mut self, line: String) {
        self.journal.push(line);
    }

    fn step(&mut self, id: NodeId, event: Event<P::Machine>) -> Result {
        self.step_once(id, event)?;
        self.finish_event(id)
    }

    fn step_once(&mut self, id: NodeId, event: Event<P::Machine>) -> Result {
        let before = self.machine(id)?.clone();
        self.node_mut(id)?.step(event);
        self.protocol.stepped(&before, &self.nodes[&id])?;
        self.end_turn(id)
    }

    /// Steps the node's messages to itself, which are its next events, and then checks the group.
    fn finish_event(&mut self, id: NodeId) -> Result {
        for _ in 0..EVENTS_MAX {
            match self.node_mut(id)?.next_own() {
                Some(event) => self.step_once(id, event)?,
                None => return self.check(),
            }
        }
        Err(format!("{id} never stops sending to itself").into())
    }

    /// Writes a node's latest effects to the journal, and its messages to the links.
    fn end_turn(&mut self, id: NodeId) -> Result {
        let turn = self.node_mut(id)?.take_turn();
        for promise in &turn.promised {
            if let (Promise::Output(output), Some(machine)) = (promise, self.nodes[&id].machine()) {
                self.protocol.produced(machine, output)?;
            }
        }
        for record in &turn.written {
            self.note(format!("{id} writes {}", P::describe_record(record)));
        }
        for promise in turn.released {
            match promise {
                Promise::Send { to, message } if is_cut(&self.sides, (id, to)) => {
                    self.note(format!("{id} -x {to} {message:?}"));
                }
                Promise::Send { to, message } => {
                    self.note(format!("{id} -> {to} {message:?}"));
                    self.wires.entry((id, to)).or_default().push_back(message);
                }
                Promise::Output(output) => {
                    self.note(format!("{id} says {}", P::describe_output(&output)));
                    self.protocol.output(&self.nodes, id, &output)?;
                }
            }
        }
        let held = self.nodes[&id].held(&turn.promised).into_iter();
        self.journal.extend(held.map(|promise| match promise {
            Promise::Send { to, message } if *to == id => {
                format!("{id} holds -> itself {message:?}")
            }
            Promise::Send { to, message } => format!("{id} holds -> {to} {message:?}"),
            Promise::Output(output) => format!("{id} holds says {}", P::describe_output(output)),
        }));
        Ok(())
    }

    fn check(&mut self) -> Result {
        self.protocol.check(&self.nodes)?;
        for ((from, to), wire) in &self.wires {
            // The disk that backed the messages of a replaced node is gone.
            let Some(sender) = self.nodes.get(from).filter(|node| !node.is_replacement) else {
                continue;
            };
            let is_backed = |message| P::Machine::backed(*to, message, sender.durable());
            if let Some(message) = wire.iter().find(|message| !is_backed(message)) {
                return Err(format!("the disk of {from} does not back {message:?} to {to}").into());
            }
        }
        Ok(())
    }
}

fn is_cut(sides: &[BTreeSet<NodeId>], (from, to): Link) -> bool {
    let side = |id| sides.iter().position(|side| side.contains(&id));
    side(from) != side(to)
}

fn no_node(id: NodeId) -> String {
    format!("there is no node {id}")
}
