//! The clients of a cluster of members, their records, and the checks of the data.
//!
//! | data | requests | check |
//! |---|---|---|
//! | a few shared keys, and registers | get, put, compare-and-swap, propose | The history is linearizable. |
//! | all other [kinds](Data) | write, overwrite, delete, read all | Every member has what the [ledger] records, at once or eventually. |
//! | a lock, and watches | compete; wait during an audit | No two clients hold the lock at once. A watch gets an event or an error. |
//! | stores for transactions | a put at two members | Both have the key if it was committed, and never only one. |

mod bulk;
mod data;
mod following;
mod guards;
mod ledger;
pub(super) mod participant;
mod stores;

pub(super) use ledger::{Data, Ledger};

use super::security::OPERATOR_TOKEN;
use super::{CLIENT_PORT, Settings, id};
use crate::deployment::{BURST_CALLERS, BURST_INTERVAL, Check, Hit};
use crate::world::{Node, World};
use fastrand::Rng;
use ledger::Progress;
use participant::Participant;
use quorate_coordination::{Hold, Session};
use quorate_history::{History, Limits, Operation, Step, Verdict};
use quorate_kv::client::is_denied;
use quorate_kv::{Client, ClientError, ClientOptions, Credentials, Expected, Item, Level, Token};
use quorate_register::Held;
use quorate_transactions::{self as transactions};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Weak};
use std::time::Duration;
use tokio::runtime::{self, Runtime};

pub(super) const CLIENTS: usize = 3;

/// A longer history is checked for the last time, and the clients continue with new keys and registers.
const HISTORY_MAX: usize = 2000;

const SHARED_KEYS: usize = 3;
const TIMEOUT: Duration = Duration::from_secs(2);
const ATTEMPT_TIMEOUT: Duration = Duration::from_millis(700);
const BALLAST_BYTES: usize = 1 << 20;

/// So many zeros fill a sector wherever they begin, as a torn write does.
const ZEROS: usize = 1024;

pub(super) struct Workload {
    world: &'static World,
    settings: Settings,
    runtime: Runtime,
    clients: Mutex<Option<Arc<Clients>>>,
    participant: Participant,
    records: Mutex<Records>,
}

struct Clients {
    stores: Vec<Client>,
    registers: Vec<quorate_register::Client>,
    transactions: transactions::Client,
}

#[derive(Default)]
struct Records {
    /// The latest number that was used as a value or in a key.
    number: u64,
    history: History,
    /// The latest value that was read from each shared key.
    seen: [Option<u64>; SHARED_KEYS],
    /// The number of requests for registers, which sets the registers in use.
    register_requests: usize,
    /// Counts the histories. Each has its own keys and registers.
    generation: u32,
    ledger: Ledger,
    lock: Option<(Session, Hold)>,
    fencing_token: u64,
    /// The latest holder of the lock for which the clients compete.
    holder: Weak<Hold>,
    watches: Vec<quorate_kv::client::Watch>,
    /// For each address, a client that asks only that member, and a leader that it names.
    at_member: BTreeMap<String, Client>,
    /// The time at which a disk was last erased or damaged in this round.
    disk_hurt: Option<Duration>,
    stores: stores::Stores,
}

fn store_options() -> ClientOptions {
    ClientOptions {
        timeout: TIMEOUT,
        attempt_timeout: ATTEMPT_TIMEOUT,
        ..Default::default()
    }
}

fn options() -> transactions::ClientOptions {
    transactions::ClientOptions {
        timeout: TIMEOUT,
        ..Default::default()
    }
}

fn credentials(token: &str) -> Credentials {
    Credentials::new(None, Some(Token::new(token).expect("the token is valid")))
}

/// The value for a number. One in three ends with a run of zeros.
fn value(name: impl ToString) -> String {
    let name = name.to_string();
    let has_zeros = name
        .bytes()
        .map(usize::from)
        .sum::<usize>()
        .is_multiple_of(3);
    name + &"\0".repeat(if has_zeros { ZEROS } else { 0 })
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Workload {
    pub(super) fn new(world: &'static World, settings: Settings) -> Self {
        let mut runtime = runtime::Builder::new_multi_thread();
        let runtime = runtime.worker_threads(1).enable_all().build();
        let runtime = runtime.expect("a runtime can be started");
        let participant = Participant::default();
        if settings.services {
            participant.start(&runtime);
        }
        Workload {
            world,
            settings,
            runtime,
            clients: Mutex::default(),
            participant,
            records: Mutex::default(),
        }
    }

    /// Replaces the clients with ones that know the present addresses. Each prefers another member.
    pub(super) fn connect(&self) {
        let (_entered, valid) = (self.runtime.enter(), "the addresses are valid");
        let endpoints = |first| self.endpoints(first);
        let token = || credentials(OPERATOR_TOKEN);
        let registers = |first| {
            quorate_register::Client::with_credentials(endpoints(first), options(), token())
        };
        let transactions = transactions::Client::with_credentials(endpoints(0), options(), token());
        let clients = Clients {
            stores: (0..CLIENTS).map(|it| self.connect_from(it)).collect(),
            registers: (0..CLIENTS).map(|it| registers(it).expect(valid)).collect(),
            transactions: transactions.expect(valid),
        };
        *self.clients.lock().expect("a panic ends the run") = Some(Arc::new(clients));
    }

    /// The addresses of all members, beginning with the one at position `first`.
    fn endpoints(&self, first: usize) -> Vec<String> {
        let nodes = self.world.nodes().into_iter();
        let mut addresses = Vec::from_iter(nodes.map(|it| self.address(it)));
        addresses.rotate_left(first);
        addresses
    }

    fn connect_from(&self, first: usize) -> Client {
        let (_entered, token) = (self.runtime.enter(), credentials(OPERATOR_TOKEN));
        let store = Client::with_credentials(self.endpoints(first), store_options(), token);
        store.expect("the addresses are valid")
    }

    /// Records that the members have new directories, which a restore will fill.
    pub(super) fn begin_new_cluster(&self) {
        let records = &mut *self.records();
        (records.ledger, records.stores, records.at_member) = Default::default();
        self.connect();
    }

    fn clients(&self) -> Arc<Clients> {
        let clients = self.clients.lock().expect("a panic ends the run");
        clients.clone().expect("the clients are connected")
    }

    fn address(&self, node: Node) -> String {
        self.world.address(node, CLIENT_PORT)
    }

    fn connect_to(&self, node: Node, token: &str) -> Client {
        let _entered = self.runtime.enter();
        let store =
            Client::without_discovery([self.address(node)], store_options(), credentials(token));
        store.expect("the address is valid")
    }

    fn store_at(&self, node: Node) -> Client {
        let stores = &mut self.records().at_member;
        let store = stores.entry(self.address(node));
        store
            .or_insert_with(|| self.connect_to(node, OPERATOR_TOKEN))
            .clone()
    }

    fn records(&self) -> MutexGuard<'_, Records> {
        self.records.lock().expect("a panic ends the run")
    }

    pub(super) fn fresh_number(&self) -> u64 {
        let mut records = self.records();
        records.number += 1;
        records.number
    }

    /// Makes a request, and counts its outcome.
    fn request<T>(
        &self,
        name: &str,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let result = self.runtime.block_on(request);
        let group = match &result {
            Ok(_) => "answered requests",
            Err(ClientError::Unknown { .. }) => "requests with an unknown outcome",
            Err(_) => "failed requests",
        };
        self.world.count(group, name);
        result
    }

    /// Makes a request that returns the step of its answer, and adds that to the history. `attempt` is what it may have done if its
    /// outcome is unknown. After any other error it must have had no effect.
    fn record(
        &self,
        name: &str,
        attempt: Option<Step>,
        request: impl Future<Output = Result<Step, ClientError>>,
    ) -> Result<(), String> {
        let called = self.world.now().as_nanos() as u64;
        let result = self.request(name, request);
        let returned = self.world.now().as_nanos() as u64;
        let mut records = self.records();
        // Linearizability does not depend on sessions, so each operation has its own.
        let operation = |step| Operation::new(called, [step]);
        match (&result, attempt) {
            (Ok(step), _) => records
                .history
                .push(operation(step.clone()).between(called, returned)),
            (Err(ClientError::Unknown { .. }), Some(step)) => {
                records.history.push(operation(step).unknown_since(called))
            }
            (Err(_), _) => {}
        }
        result.map(drop).map_err(|error| error.to_string())
    }

    fn number_in(&self, bytes: &[u8]) -> u64 {
        let number = text(bytes).trim_end_matches('\0').parse().ok();
        number
            .filter(|it| value(it).as_bytes() == bytes)
            .unwrap_or_else(|| {
                let finding = format!(
                    "a read returns {:?}, which no client has written",
                    text(bytes)
                );
                self.world.fail(Check::History, &finding)
            })
    }

    pub(super) fn operate(&self, client: usize, rng: &mut Rng) {
        let key = rng.usize(0..SHARED_KEYS);
        // The records have every outcome, and a failed request is no fault.
        let _ = match rng.u32(0..16) {
            _ if rng.u32(0..BURST_INTERVAL) == 0 => {
                self.add_at_once(Data::Keys, client, BURST_CALLERS)
            }
            0..2 if self.settings.registers => self.use_register(client, rng),
            2..4 if self.settings.transactions => self.transact(rng),
            4..6 => self.add(Data::Keys, client),
            6..8 if self.settings.locks => self.contend(client, rng),
            0..9 => self.use_data(rng),
            9..12 => self.get(client, key),
            12..14 => self.put(client, key),
            _ => self.swap(client, key),
        };
    }

    /// The step of a read that has found `item`.
    fn found(&self, key: usize, item: Option<Item>) -> Step {
        let value = item.map(|item| self.number_in(&item.value));
        self.records().seen[key] = value;
        Step::read(key, value)
    }

    /// The name in the cluster of a shared key or a register.
    fn name(&self, number: usize) -> String {
        format!("shared {}.{number}", self.records().generation)
    }

    fn start_new_history(&self) {
        let records = &mut *self.records();
        records.generation += 1;
        (records.history, records.seen, records.register_requests) = Default::default();
    }

    fn get(&self, client: usize, key: usize) -> Result<(), String> {
        self.record("get", None, async {
            Ok(self.found(
                key,
                self.clients().stores[client].get(self.name(key)).await?,
            ))
        })
    }

    fn put(&self, client: usize, key: usize) -> Result<(), String> {
        let number = self.fresh_number();
        self.record("put", Some(Step::write(key, number)), async {
            self.clients().stores[client]
                .put(self.name(key), value(number))
                .await?;
            Ok(Step::write(key, number))
        })
    }

    fn swap(&self, client: usize, key: usize) -> Result<(), String> {
        let new = self.fresh_number();
        let seen = self.records().seen[key];
        let expected = seen.map_or(Expected::Absent, |it| Expected::Value(value(it).into()));
        self.record("compare-and-swap", Some(Step::cas(key, seen, new)), async {
            let store = &self.clients().stores[client];
            let swap = store.compare_and_swap(self.name(key), expected, value(new));
            let swapped = swap.await?;
            Ok(match swapped.revision {
                Some(_) => Step::cas(key, seen, new),
                None => self.found(key, swapped.current),
            })
        })
    }

    fn registers_in_use(&self) -> usize {
        self.records().register_requests / 3 + 2
    }

    fn use_register(&self, client: usize, rng: &mut Rng) -> Result<(), String> {
        self.records().register_requests += 1;
        let register = self.registers_in_use() - rng.usize(1..=2);
        if rng.u32(0..3) == 0 {
            return self.read_register(client, register);
        }
        self.propose(client, self.name(register))
    }

    fn propose(&self, client: usize, name: String) -> Result<(), String> {
        let number = self.fresh_number();
        let decided = Step::cas(&*name, None::<u64>, number);
        self.record("register proposal", Some(decided.clone()), async {
            Ok(
                match self.clients().registers[client]
                    .propose(&name, value(number))
                    .await?
                {
                    Held::Proposed => decided,
                    Held::Other(other) => Step::read(&*name, self.number_in(&other)),
                },
            )
        })
    }

    fn read_register(&self, client: usize, register: usize) -> Result<(), String> {
        let name = self.name(register);
        self.record("register read", None, async {
            let value = self.clients().registers[client].read(&name).await?;
            Ok(Step::read(&*name, value.map(|it| self.number_in(&it))))
        })
    }

    /// The number of acknowledged keys that are never deleted.
    pub(super) fn unique_keys(&self) -> usize {
        self.records().ledger.keys(Data::Keys, false).len()
    }

    /// Doubts the recent AP writes and messages, which may have had only the damaged copy, and notes whether the node's store is hit.
    pub(super) fn admit(&self, node: Node, hit: &Hit) {
        let mut records = self.records();
        records
            .ledger
            .advance(Data::is_local, Progress::Acknowledged, Progress::InDoubt);
        records.disk_hurt = Some(self.world.now());
        records.stores.admit(node, hit);
    }

    /// Makes one request to each service that has a client here.
    pub(super) fn use_every_service(&self) -> Result<(), String> {
        let explain = |service| move |error| format!("{service}: {error}");
        let node = self.world.nodes()[0];
        self.add(Data::Keys, node)?;
        self.add(Data::Messages, node)?;
        let name = format!("probe {}", self.fresh_number());
        self.propose(0, name).map_err(explain("the registers"))?;
        if self.settings.ap_space {
            self.add(Data::ApLastWriter, node)?;
        }
        if self.settings.transactions {
            self.commit_if_possible().map_err(explain("transactions"))?;
        }
        Ok(())
    }

    /// Overwrites one key until `bytes` are acknowledged, and leaves it short.
    pub(super) fn write_ballast(&self, bytes: usize) {
        let lengths = vec![BALLAST_BYTES; bytes.div_ceil(BALLAST_BYTES)];
        for length in lengths.into_iter().chain([1]) {
            self.world.wait_for("a long value is written", || {
                let store = &self.clients().stores[0];
                let put = store.put("ballast", vec![b'x'; length]);
                self.request("long put", put)
                    .map_err(|error| error.to_string())
            });
        }
    }

    /// Writes keys of an AP space at one member. They are not in the ledger.
    pub(super) fn write_ap_ballast(&self, node: Node, keys: usize, bytes: usize) {
        let store = self.store_at(node).at(Level::Eventual);
        for key in 0..keys {
            self.world.wait_for("an AP key is written", || {
                let put = store.put(
                    format!("{:?}/ballast {key}", Data::ApLastWriter),
                    vec![b'x'; bytes],
                );
                self.request("long put", put)
                    .map_err(|error| error.to_string())
            });
        }
    }

    /// Waits until every member accepts a token, or until every member refuses it.
    pub(super) fn wait_until_token_is(&self, token: &str, is_valid: bool) {
        for node in self.world.nodes() {
            let store = self.connect_to(node, token).at(Level::Eventual);
            self.world.wait_for("the access rules are in force", || {
                match self.runtime.block_on(store.get("saga/none")) {
                    Ok(_) if is_valid => Ok(()),
                    Err(error) if !is_valid && is_denied(&error) => Ok(()),
                    answer => Err(format!("member {} answers {answer:?} to {token}", id(node))),
                }
            });
        }
    }
}

/// The checks.
impl Workload {
    pub(super) fn check(&self) {
        self.release_sagas();
        // A green status promises that restarted members have caught up with the AP spaces.
        let is_intact = self.records().disk_hurt.take().is_none();
        self.confirm(is_intact && self.world.lost().is_empty());
        self.check_history();
        if self.settings.transactions {
            self.world.eventually(
                Check::Durability,
                "the stores agree with the outcomes of transactions",
                || self.compare_stores(),
            );
        }
    }

    fn check_history(&self) {
        for key in 0..SHARED_KEYS {
            self.world
                .wait_for("a key is read", || self.get(key % CLIENTS, key));
        }
        for register in (0..self.registers_in_use()).filter(|_| self.settings.registers) {
            self.world.wait_for("a register is read", || {
                self.read_register(register % CLIENTS, register)
            });
        }
        let level = quorate_history::Level::Linearizable;
        let verdict =
            quorate_history::check_within(&self.records().history, level, &Limits::default());
        match verdict.expect("every operation has times") {
            Verdict::Holds => {}
            other => self.world.fail(Check::History, &other.to_string()),
        }
        if self.records().history.operations.len() > HISTORY_MAX {
            self.start_new_history();
        }
    }
}
