//! The environment of the model: clients with scripts, an operator, and the disks of the stores.

use crate::events::{Command, Output, Situation};
use crate::history::History;
use crate::limits::{EARLIER, Limits, Op, session};
use crate::properties::Violated;
use crate::store::{Number, Store, StoreDisk};
use quorate_machine::NodeId;
use quorate_replicated::Index;

type RaftMessage = quorate_raft::Message<Number>;

/// The largest number of operations in a script.
const OPERATIONS_MAX: usize = 16;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Client {
    /// The number of operations of its script that the client has invoked.
    invoked: usize,
    /// The lowest possible answer to the last of them, until it is answered.
    pending: Option<Number>,
}

/// Everything outside the members and the network.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Clients {
    pub(crate) history: History,
    clients: Vec<Client>,
    /// The latest dropped marker of each member, with its sender.
    offers: Vec<Option<(NodeId, RaftMessage)>>,
    retries: u8,
    cuts: u8,
    pub(crate) fetches: u8,
    forgotten_offers: u8,
    lost_stores: u8,
    discards: u8,
    pub(crate) reached: Vec<Situation>,
    /// The first property that an output has violated.
    pub(crate) violated: Option<Violated>,
}

impl Clients {
    pub(crate) fn new(limits: &Limits) -> Self {
        let members = limits.members.iter();
        let stores = members.map(|member| StoreDisk::new(member.store(), Index(member.marker)));
        // The earlier command still waits for its answer only if it can be retried.
        let is_answered = limits.has_earlier_term() && limits.retries == 0;
        let clients = (0..limits.scripts.len()).map(|client| {
            let has_written = client == 0 && limits.has_earlier_term();
            Client {
                invoked: has_written.into(),
                pending: (has_written && !is_answered).then_some(Number(1)),
            }
        });
        Clients {
            history: History {
                stores: stores.collect(),
                committed: Vec::from_iter(limits.has_earlier_term().then_some(EARLIER)),
                seen: Number(is_answered.into()),
                answers_expire: limits.applier.answers < limits.scripts.len(),
            },
            clients: clients.collect(),
            offers: vec![None; limits.members.len()],
            retries: 0,
            cuts: 0,
            fetches: 0,
            forgotten_offers: 0,
            lost_stores: 0,
            discards: 0,
            reached: Vec::new(),
            violated: None,
        }
    }

    /// The stores that the member at position `node` may find at a start.
    pub(crate) fn stores(&self, limits: &Limits, node: usize) -> Vec<Option<Store>> {
        let versions = self.history.stores[node].versions();
        let mut stores = Vec::from_iter(versions.map(Option::<&Store>::cloned));
        for replacement in [None, Some(Store::initial())] {
            if self.lost_stores < limits.lost_stores && !stores.contains(&replacement) {
                stores.push(replacement);
            }
        }
        stores
    }

    /// The next operation of each idle client and, within the limit on retries, its earlier writes.
    pub(crate) fn operations(&self, limits: &Limits) -> Vec<(u8, Command<RaftMessage>)> {
        let mut all = Vec::new();
        for (slot, (client, script)) in self.clients.iter().zip(&limits.scripts).enumerate() {
            for (position, op) in script.iter().enumerate() {
                let is_next = position == client.invoked && client.pending.is_none();
                let is_retry = position < client.invoked && self.retries < limits.retries;
                let command = match *op {
                    Op::Write(number) if is_next || is_retry => Command::Write {
                        session: session(slot),
                        sequence: position as u64,
                        number: Number(number),
                    },
                    Op::Read if is_next => Command::Read((slot * OPERATIONS_MAX + position) as u64),
                    _ => continue,
                };
                all.push((slot as u8, command));
            }
        }
        all
    }

    /// The operator's commands for the member at position `node`.
    pub(crate) fn interventions(
        &self,
        limits: &Limits,
        node: usize,
        can_cut: bool,
    ) -> impl Iterator<Item = Command<RaftMessage>> {
        let offer = self.offers[node].clone();
        let may_forget = offer.is_some() && self.forgotten_offers < limits.forgotten_offers;
        let commands = [
            (can_cut && self.cuts < limits.cuts).then_some(Command::Cut),
            may_forget.then_some(Command::ForgetOffer),
            (self.discards < limits.discards).then_some(Command::Discard),
            offer.map(|(from, message)| Command::RepeatOffer { from, message }),
        ];
        commands.into_iter().flatten()
    }

    pub(crate) fn requested(&mut self, client: u8, node: usize, command: &Command<RaftMessage>) {
        let (position, is_write) = match command {
            Command::Write { sequence, .. } => (*sequence as usize, true),
            Command::Read(id) => (*id as usize % OPERATIONS_MAX, false),
            Command::OpenStore(store) => {
                let mut versions = self.history.stores[node].versions();
                self.lost_stores += u8::from(versions.all(|version| version != store.as_ref()));
                return;
            }
            Command::Cut => return self.cuts += 1,
            Command::Discard => return self.discards += 1,
            Command::ForgetOffer => return self.forgotten_offers += 1,
            Command::RepeatOffer { .. } => return self.offers[node] = None,
            Command::OpenSession(_) => return,
        };
        let client = &mut self.clients[usize::from(client)];
        if position < client.invoked {
            self.retries += 1;
        } else {
            client.invoked += 1;
            client.pending = Some(self.history.lowest(is_write));
        }
    }

    /// Records an output of the member at position `node`.
    pub(crate) fn output(&mut self, limits: &Limits, node: usize, output: &Output<RaftMessage>) {
        let mut checked = self.history.observe(node, output);
        match *output {
            Output::Written {
                number: Number(number),
                response: Some(response),
                ..
            } => {
                let mut scripts = limits.scripts.iter().enumerate();
                let operation = scripts.find_map(|(client, script)| {
                    Some((
                        client,
                        script.iter().position(|op| *op == Op::Write(number))?,
                    ))
                });
                if let Some((client, position)) = operation {
                    checked = checked.and(self.answer(client, position, response));
                }
            }
            Output::Read { id, response } => {
                let (client, position) =
                    (id as usize / OPERATIONS_MAX, id as usize % OPERATIONS_MAX);
                checked = checked.and(self.answer(client, position, response));
            }
            Output::OfferDropped { from, ref message } if !limits.heartbeats => {
                self.offers[node] = Some((from, message.clone()));
            }
            Output::Reached(situation) => {
                self.fetches += u8::from(situation == Situation::Fetched && limits.fetches > 0);
                if let Err(place) = self.reached.binary_search(&situation)
                    && limits.reaches.contains(&situation)
                {
                    self.reached.insert(place, situation);
                }
            }
            _ => {}
        }
        self.violated = self.violated.take().or(checked.err());
    }

    /// Only the first answer to an operation ends it.
    fn answer(&mut self, client: usize, position: usize, response: Number) -> Result<(), Violated> {
        let client = &mut self.clients[client];
        let is_last = position + 1 == client.invoked;
        match client.pending.take_if(|_| is_last) {
            Some(lowest) => self.history.answered(lowest, response),
            None => Ok(()),
        }
    }

    /// The member at position `node` has lost its log and its store, and with them its connections.
    pub(crate) fn lose_disk(&mut self, node: usize) {
        self.history.stores[node] = StoreDisk::replaced_by(None);
        self.offers.fill(None);
    }

    /// Whether every operation of every script is answered.
    pub(crate) fn are_done(&self, limits: &Limits) -> bool {
        let mut clients = self.clients.iter().zip(&limits.scripts);
        clients.all(|(client, script)| client.invoked == script.len() && client.pending.is_none())
    }
}
