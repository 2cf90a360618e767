//! The glue for omnipaxos, which writes through a storage trait and is driven by ticks.

use omnipaxos::storage::{Entry, NoSnapshot, StopSign, Storage, StorageResult as Stored};
use omnipaxos::{OmniPaxos, OmniPaxosConfig, ballot_leader_election::Ballot, messages::Message};
use quorate::checking::adapter::{ByDebug, Core, Input, Io, Log};
use quorate::{NodeId, protocol::Event};
use std::{cell::RefCell, rc::Rc};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Put(pub u32);

impl Entry for Put {
    type Snapshot = NoSnapshot;
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Disk {
    promised: Option<ByDebug<Ballot>>,
    accepted: Option<ByDebug<Ballot>>,
    decided: u64,
    log: Vec<Put>,
}

pub struct Node {
    paxos: OmniPaxos<Put, Shared>,
    disk: Rc<RefCell<Disk>>,
    pids: Vec<u64>,
}

impl Core for Node {
    type Config = OmniPaxosConfig;
    type Command = Put;
    type Message = Message<Put>;
    type Timer = ();
    type Disk = Disk;
    type Output = Log<Put>;
    type View = Option<u64>;

    fn start(config: &OmniPaxosConfig, disk: &Disk, io: &mut Io<Self>) -> Self {
        let disk = Rc::new(RefCell::new(disk.clone()));
        let paxos = config.clone().build(Shared(disk.clone())).unwrap();
        let pids = config.cluster_config.nodes.clone();
        io.arm((), 20..=30);
        Node { paxos, disk, pids }
    }

    fn step(&mut self, input: Input<Self>, io: &mut Io<Self>) {
        match input {
            Event::Command(put) => self.paxos.append(put).unwrap(),
            Event::Receive { message, .. } => self.paxos.handle_incoming(message.0),
            Event::Timeout(()) => {
                self.paxos.tick();
                io.arm((), 20..=30);
            }
        }
        let disk = self.disk.borrow().clone();
        io.persist(&disk);
        for message in self.paxos.outgoing_messages() {
            let to = message.get_receiver();
            let place = self.pids.iter().position(|pid| *pid == to);
            let place = place.unwrap_or_else(|| panic!("a message to {to}, which is no member"));
            io.send(NodeId(place as u32 + 1), message);
        }
        let decided = disk.log.into_iter().take(disk.decided as usize);
        // A new leader can lower the decided index of a follower.
        io.output_if_changed(Log::new(decided).may_shrink());
    }

    fn view(&self) -> Option<u64> {
        self.paxos.get_current_leader()
    }
}

struct Shared(Rc<RefCell<Disk>>);

impl Storage<Put> for Shared {
    fn append_entry(&mut self, entry: Put) -> Stored<u64> {
        self.append_entries(vec![entry])
    }
    fn append_entries(&mut self, entries: Vec<Put>) -> Stored<u64> {
        self.0.borrow_mut().log.extend(entries);
        self.get_log_len()
    }
    fn append_on_prefix(&mut self, from: u64, entries: Vec<Put>) -> Stored<u64> {
        self.0.borrow_mut().log.truncate(from as usize);
        self.append_entries(entries)
    }
    fn get_entries(&self, from: u64, to: u64) -> Stored<Vec<Put>> {
        let log = &self.0.borrow().log;
        Ok(log.get(from as usize..to as usize).unwrap_or(&[]).to_vec())
    }
    fn get_suffix(&self, from: u64) -> Stored<Vec<Put>> {
        self.get_entries(from, self.get_log_len()?)
    }
    fn get_log_len(&self) -> Stored<u64> {
        Ok(self.0.borrow().log.len() as u64)
    }
    fn set_promise(&mut self, ballot: Ballot) -> Stored<()> {
        self.0.borrow_mut().promised = Some(ByDebug(ballot));
        Ok(())
    }
    fn get_promise(&self) -> Stored<Option<Ballot>> {
        Ok(self.0.borrow().promised.map(|ballot| ballot.0))
    }
    fn set_accepted_round(&mut self, ballot: Ballot) -> Stored<()> {
        self.0.borrow_mut().accepted = Some(ByDebug(ballot));
        Ok(())
    }
    fn get_accepted_round(&self) -> Stored<Option<Ballot>> {
        Ok(self.0.borrow().accepted.map(|ballot| ballot.0))
    }
    fn set_decided_idx(&mut self, index: u64) -> Stored<()> {
        self.0.borrow_mut().decided = index;
        Ok(())
    }
    fn get_decided_idx(&self) -> Stored<u64> {
        Ok(self.0.borrow().decided)
    }
    fn get_stopsign(&self) -> Stored<Option<StopSign>> {
        Ok(None)
    }
    fn get_compacted_idx(&self) -> Stored<u64> {
        Ok(0)
    }
    fn get_snapshot(&self) -> Stored<Option<NoSnapshot>> {
        Ok(None)
    }
    fn set_stopsign(&mut self, _: Option<StopSign>) -> Stored<()> {
        Ok(()) // Always `None`, because no client reconfigures the cluster.
    }
    fn trim(&mut self, _: u64) -> Stored<()> {
        unreachable!("no client compacts the log")
    }
    fn set_compacted_idx(&mut self, _: u64) -> Stored<()> {
        unreachable!("no client compacts the log")
    }
    fn set_snapshot(&mut self, _: Option<NoSnapshot>) -> Stored<()> {
        unreachable!("no client compacts the log")
    }
}
