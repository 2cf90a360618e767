//! The nodes: a service, a resource that also observes elections, and clients with one lease each.

use crate::clients::{Client, Task};
use crate::counter::Key;
use bytes::Bytes;
use quorate_claims::counter::{Addition, Reading, Swap};
use quorate_claims::{
    Answer, Applied, ClaimId, ClaimStatus, Claims, Command, LeaseId, Notice, Place, Protected,
};
use quorate_machine::{Effects, Event, Machine, NodeId};
use std::collections::BTreeSet;

/// The service, with the log and a store in that log.
pub(crate) const SERVICE: NodeId = NodeId(1);
/// A resource outside the log.
pub(crate) const RESOURCE: NodeId = NodeId(2);

/// The name of the lock and of the barrier.
pub(crate) static NAME: Bytes = Bytes::from_static(b"it");

/// The setup of a whole system.
#[derive(Clone, Debug, Default)]
pub struct System {
    /// The task of each client.
    pub(crate) tasks: Vec<Task>,
    /// The number of times that each client repeats its task.
    pub(crate) repeats: u64,
    /// The leases of the first so many clients can expire.
    pub(crate) expiring: u64,
    /// The first so many clients have a deadline for waiting.
    pub(crate) giving_up: u64,
    /// The node to which holders write.
    pub(crate) writes_to: Option<NodeId>,
    /// Whether holders proclaim a value, and the resource observes them.
    pub(crate) election: bool,
    /// Whether parties also leave the barrier together.
    pub(crate) double: bool,
    /// Whether clients resend requests until they are answered. Only simulations can afford that.
    pub(crate) retries: bool,
    /// Whether nodes can crash. A client then persists its state, so that its crash is a pause.
    pub(crate) crashes: bool,
}

/// A message between nodes.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Message {
    /// A client's request to the service.
    Request(Command),
    /// The claim with this number is granted.
    Granted { number: u64, token: u64 },
    /// The claim with this number is released.
    Released(u64),
    /// The state of a party that enters the barrier.
    Entering(Place),
    /// The state of a party that leaves the barrier.
    Leaving(Place),
    /// The client's lease has expired.
    Expired,
    /// A write with a fencing token.
    Write(u64),
    /// A notification for the observer. The value begins with the leader's lease.
    Leader { epoch: u64, value: Bytes },
    /// A request to the counter, with its number.
    Counter(u64, Addition),
    /// The answer to a read of the counter.
    Value(u64, Reading),
    /// The answer to a compare-and-swap.
    Swapped(u64, Swap),
}

/// A timer of the service or of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Timer {
    /// The service has received no keep-alive in time.
    Expire(LeaseId),
    /// A client begins its task, or releases its lock.
    Proceed,
    /// A client stops waiting.
    Deadline,
    /// A client resends its request.
    Retry,
}

/// A durable change.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Record {
    /// An entry of the service's log.
    Entry(Command),
    /// An accepted write with this token.
    Accepted(u64),
    /// The new state of a client.
    Client(Client),
    /// A compare-and-swap: client and request number, expected revision, new value.
    Swap((NodeId, u64), Option<u64>, i64),
}

/// The state of a node. Each role uses its own fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Node {
    index: u64,
    pub(crate) claims: Claims,
    /// The tokens of all grants, in the order of the log.
    pub(crate) granted: Vec<u64>,
    pub(crate) expired: BTreeSet<LeaseId>,
    pub(crate) released: BTreeSet<ClaimId>,
    /// The tokens of accepted writes in their order, without repetitions.
    pub(crate) accepted: Vec<u64>,
    pub(crate) refused: bool,
    /// The epochs and values that the observer has received.
    pub(crate) leaders: BTreeSet<(u64, Bytes)>,
    pub(crate) counter: Key,
    pub(crate) client: Client,
}

impl Protected for Node {
    fn highest(&self, _: &Bytes) -> u64 {
        self.accepted.last().copied().unwrap_or(0)
    }

    fn remember(&mut self, _: &Bytes, token: u64) {
        Node::apply(self, &Record::Accepted(token));
    }
}

fn client_of(lease: LeaseId) -> NodeId {
    NodeId(RESOURCE.0 + lease.0 as u32)
}

impl Machine for Node {
    type Config = (NodeId, System);
    type Command = ();
    type Message = Message;
    type Timer = Timer;
    type Record = Record;
    type Durable = Node;
    type Output = ();

    fn apply(node: &mut Node, record: &Record) {
        match record {
            Record::Entry(command) => drop(node.append(command)),
            Record::Accepted(token) if node.accepted.last() == Some(token) => {}
            Record::Accepted(token) => node.accepted.push(*token),
            Record::Client(client) => node.client = client.clone(),
            Record::Swap(request, revision, sum) => {
                node.counter.swap(*request, *revision, *sum);
            }
        }
    }

    fn start((id, system): &Self::Config, durable: &Node, fx: &mut Effects<Self>) -> Self {
        let mut node = durable.clone();
        match *id {
            SERVICE => {
                while node.index < system.tasks.len() as u64 {
                    node.log(system, Command::Open { ttl_ms: 1000 }, fx);
                }
                for (lease, _) in node.claims.leases() {
                    if lease.0 <= system.expiring {
                        fx.arm(Timer::Expire(lease), 10..=2000);
                    }
                }
            }
            RESOURCE => {}
            _ => node
                .client
                .set_timers(system, LeaseId((id.0 - RESOURCE.0).into()), fx),
        }
        node
    }

    fn step(&mut self, (id, system): &Self::Config, event: Event<Self>, fx: &mut Effects<Self>) {
        match (*id, event) {
            (SERVICE, Event::Timeout(Timer::Expire(lease))) => {
                let epoch = self.claims.leader_epoch();
                self.log(
                    system,
                    Command::Expire {
                        lease,
                        reign: epoch,
                    },
                    fx,
                );
            }
            (SERVICE | RESOURCE, Event::Receive { from, message }) => match message {
                Message::Request(command) => self.serve(system, from, command, fx),
                Message::Write(token) => self.write(*id, token, fx),
                Message::Leader { epoch, value } => self.leaders.extend([(epoch, value)]),
                Message::Counter(request, Addition::Read) => {
                    fx.send(from, Message::Value(request, self.counter.reading))
                }
                Message::Counter(request, Addition::Swap { revision, sum }) => {
                    let swap = self.counter.swap((from, request), revision, sum);
                    fx.persist(Record::Swap((from, request), revision, sum));
                    fx.send(from, Message::Swapped(request, swap));
                }
                _ => {}
            },
            (SERVICE | RESOURCE, _) => {}
            (_, event) => self
                .client
                .step(system, LeaseId((id.0 - RESOURCE.0).into()), event, fx),
        }
    }

    fn backed(_: NodeId, message: &Message, sender: &Node) -> bool {
        match message {
            Message::Granted { token, .. } | Message::Leader { epoch: token, .. } => {
                sender.granted.contains(token)
            }
            _ => true,
        }
    }
}

impl Node {
    /// Applies the next entry, and notes the history that properties need.
    fn append(&mut self, command: &Command) -> Applied {
        self.index += 1;
        let applied = self.claims.apply(self.index, command);
        match command {
            Command::Expire { lease, .. } => self.expired.extend([lease]),
            Command::Release { id } => self.released.extend([id]),
            _ => {}
        }
        for notice in &applied.notices {
            if let Notice::Granted(id) = notice
                && let ClaimStatus::Held { token } = self.claims.claim_status(*id)
            {
                self.granted.push(token);
            }
        }
        applied
    }

    /// Appends an entry, and notifies the clients whose wait it ends.
    fn log(&mut self, system: &System, command: Command, fx: &mut Effects<Self>) -> Answer {
        let before = self.claims.clone();
        let applied = self.append(&command);
        fx.persist(Record::Entry(command));
        for notice in applied.notices {
            match notice {
                Notice::Granted(id) => self.report_grant(id, fx),
                Notice::Changed(_) => self.report_change(system, &before, fx),
            }
        }
        applied.answer
    }

    fn report_grant(&self, id: ClaimId, fx: &mut Effects<Self>) {
        if let ClaimStatus::Held { token } = self.claims.claim_status(id) {
            let number = id.number;
            fx.send(client_of(id.lease), Message::Granted { number, token });
        }
    }

    fn report_change(&self, system: &System, before: &Claims, fx: &mut Effects<Self>) {
        if let Some(leader) = self.claims.holders(&NAME).next()
            && system.election
            && before.holders(&NAME).next() != Some(leader)
        {
            let (epoch, value) = (leader.token, leader.value.clone());
            fx.send(RESOURCE, Message::Leader { epoch, value });
        }
        for (lease, _) in self.claims.leases() {
            let ended = |leaving| {
                let place = self.claims.place(lease, &NAME, leaving);
                let is_new = place != before.place(lease, &NAME, leaving);
                (is_new && matches!(place, Place::Ended { .. })).then_some(place)
            };
            match (ended(false), ended(true)) {
                (Some(place), _) => fx.send(client_of(lease), Message::Entering(place)),
                (_, Some(place)) if system.double => {
                    fx.send(client_of(lease), Message::Leaving(place))
                }
                _ => {}
            }
        }
    }

    /// Answers that no client of this system needs are left out: each multiplies the states.
    fn serve(&mut self, system: &System, from: NodeId, command: Command, fx: &mut Effects<Self>) {
        let answer = self.log(system, command.clone(), fx);
        match (command, answer) {
            (_, Answer::NoLease) if system.retries => fx.send(from, Message::Expired),
            (Command::Claim { id, .. }, _) if system.retries => self.report_grant(id, fx),
            (Command::Release { id }, _) if system.retries => {
                fx.send(from, Message::Released(id.number))
            }
            (Command::Leave { .. }, Answer::Place(place @ Place::Ended { .. })) => {
                fx.send(from, Message::Leaving(place))
            }
            (Command::Arrive { lease, .. }, Answer::Place(place))
                if lease.0 <= system.giving_up || matches!(place, Place::Ended { .. }) =>
            {
                fx.send(from, Message::Entering(place));
            }
            (Command::GiveUp { .. }, Answer::Place(place)) if system.retries => {
                fx.send(from, Message::Entering(place))
            }
            _ => {}
        }
    }

    fn write(&mut self, id: NodeId, token: u64, fx: &mut Effects<Self>) {
        let admitted = match id {
            SERVICE => self.claims.is_held(&NAME, token),
            _ => self.admit(&NAME, token).is_ok(),
        };
        self.refused |= !admitted;
        if admitted {
            Node::apply(self, &Record::Accepted(token));
            fx.persist(Record::Accepted(token));
        }
    }
}
