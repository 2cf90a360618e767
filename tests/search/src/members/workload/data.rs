//! Writes and reads each kind of data that the [ledger](super::ledger) records.

use super::ledger::{Data, Ledger, Map, Progress};
use super::{TIMEOUT, Workload, credentials, id, options, text, value};
use crate::deployment::Check;
use crate::members::application;
use crate::members::security::OPERATOR_TOKEN;
use crate::world::Node;
use fastrand::Rng;
use futures_util::future::join_all;
use quorate_coordination::saga::{self, End, Next};
use quorate_coordination::{Observer, Session};
use quorate_kv::client::key_after;
use quorate_kv::{Client, Level};
use std::error::Error;
use std::time::Duration;

/// Of most kinds, the clients keep at most so many keys. The feed would not retain many more.
const KEYS_MAX: usize = 200;

const LOCK: &str = "held";

/// The lock outlasts all faults.
const LOCK_TTL: Duration = Duration::from_secs(120);

const KEY_TTL: Duration = Duration::from_secs(30 * 24 * 3600);

/// The states of a saga before and after the participant has released it.
const HALF_DONE: &str = "half done";
const DONE: &str = "done";

/// The author of all messages.
const AUTHOR: &str = "search";

type Answer<T> = Result<T, Box<dyn Error>>;

/// The key of a kind of data. Keys with the same prefix that do not continue with a digit are not in the ledger.
fn key(data: Data, number: u64) -> String {
    format!("{data:?}/{number:06}")
}

/// The writes.
impl Workload {
    /// Makes a client's request for one of the kinds. The others are written only before a procedure.
    pub(super) fn use_data(&self, rng: &mut Rng) -> Result<(), String> {
        let mut kinds = self.settings.kinds();
        kinds.retain(|data| *data <= Data::Messages);
        let data = kinds[rng.usize(0..kinds.len())];
        let node = self.world.any_node(rng);
        let mut records = self.records();
        // A member may overwrite only what it has seen, or else the writes of an AP space would conflict.
        let keys = records.ledger.keys(data, data.is_ap());
        match (rng.choice(&keys), rng.u32(0..8)) {
            (Some(key), choice @ 0..3) if data.is_changeable() => {
                let new = (choice > 0).then(|| value_of(data, rng.u64(..)));
                records.ledger.attempt(data, key, new.clone());
                drop(records);
                self.send(data, node, key, new)
            }
            (_, choice) => {
                drop(records);
                match choice == 7 || keys.len() >= KEYS_MAX && data != Data::Keys {
                    true => self.verify(node, data, false),
                    false => self.add(data, node),
                }
            }
        }
    }

    /// Writes a new key.
    pub(in crate::members) fn add(&self, data: Data, node: Node) -> Result<(), String> {
        self.add_at_once(data, node, 1)
    }

    /// Adds `count` keys at the same time, and fails if any write does.
    pub(super) fn add_at_once(&self, data: Data, node: Node, count: usize) -> Result<(), String> {
        let add = async |_| {
            let number = self.fresh_number();
            let (key, value) = (key(data, number), Some(value_of(data, number)));
            self.records().ledger.attempt(data, &key, value.clone());
            self.write_and_record(data, node, &key, value).await
        };
        let results = self.runtime.block_on(join_all((0..count).map(add)));
        results.into_iter().collect()
    }

    pub(in crate::members) fn add_until_done(&self, data: Data, node: Node) {
        let add = || self.add(data, node);
        self.world.wait_for("a key is written", add);
    }

    /// Deletes the oldest key that all members have.
    pub(in crate::members) fn delete_oldest(&self, data: Data, node: Node) {
        let key = self.records().ledger.keys(data, true).remove(0);
        self.records().ledger.attempt(data, &key, None);
        self.world
            .wait_for("a key is deleted", || self.send(data, node, &key, None));
    }

    /// Makes the write that the ledger has as attempted.
    fn send(&self, data: Data, node: Node, key: &str, value: Option<String>) -> Result<(), String> {
        self.runtime
            .block_on(self.write_and_record(data, node, key, value))
    }

    async fn write_and_record(
        &self,
        data: Data,
        node: Node,
        key: &str,
        value: Option<String>,
    ) -> Result<(), String> {
        let called = self.world.now();
        let result = self.write(data, node, key, value).await;
        let outcome = result.as_ref().map_or("failed", |()| "answered");
        let group = format!("{outcome} requests");
        self.world.count(&group, &format!("write of {data:?}"));
        result.map_err(|error| format!("{data:?}: {error}"))?;
        let mut records = self.records();
        if !data.is_local() || records.disk_hurt.is_none_or(|hurt| hurt < called) {
            records.ledger.acknowledge(data, key);
        }
        Ok(())
    }

    async fn write(&self, data: Data, node: Node, key: &str, value: Option<String>) -> Answer<()> {
        let (clients, key) = (self.clients(), key.to_owned());
        let store = match data {
            _ if data.is_ap() => self.store_at(node).at(Level::Eventual),
            _ => clients.stores[node % clients.stores.len()].clone(),
        };
        match (data, value) {
            (Data::UserMachine, value) => {
                let command = value.map_or(key.clone(), |value| format!("{key}={value}"));
                application::request(&self.address(node), Some(&command), TIMEOUT).await?;
            }
            (_, None) => _ = store.delete(key).await?,
            (Data::Registers, Some(value)) => {
                clients.registers[0].propose(&key, value).await?;
            }
            (Data::Messages, _) => _ = self.feed_at(node).publish(AUTHOR, [key]).await?,
            (Data::Sagas, _) => {
                let name = key.replace('/', "-");
                let steps = saga::parse_steps(&self.participant.definition(&name))?;
                saga::begin(&store, &name, steps).await?;
            }
            (Data::ExpiringKeys, Some(value)) => {
                store.ending_after(KEY_TTL).await?.put(key, value).await?;
            }
            (_, Some(value)) => _ = store.put(key, value).await?,
        }
        Ok(())
    }

    fn feed_at(&self, node: Node) -> quorate_feed::Client {
        let (address, token) = ([self.address(node)], credentials(OPERATOR_TOKEN));
        let client = quorate_feed::Client::with_credentials(address, options(), token);
        client.expect("the address is valid")
    }

    /// Writes each kind of data while no fault is active, and waits until all members have it.
    pub(in crate::members) fn write_every_kind(&self, rng: &mut Rng) {
        for data in self.settings.kinds() {
            match data {
                Data::Locks => self.take_lock(),
                _ => self.add_until_done(data, self.world.any_node(rng)),
            }
        }
        if self.settings.transactions {
            self.world
                .wait_for("a transaction commits", || self.commit_if_possible());
        }
        self.confirm(false);
    }

    fn take_lock(&self) {
        self.release_lock();
        let store = self.clients().stores[0].clone();
        let session = self.world.wait_for("a lease is opened", || {
            let session = self.runtime.block_on(Session::open(&store, LOCK_TTL));
            session.map_err(|error| error.to_string())
        });
        let hold = self.world.wait_for("the lock is taken", || {
            let hold = self.runtime.block_on(session.lock(LOCK));
            hold.map_err(|error| error.to_string())
        });
        let mut records = self.records();
        let (before, token) = (records.fencing_token, hold.token());
        if token <= before {
            let finding = format!("the fencing token {token} follows {before}");
            self.world.fail(Check::History, &finding);
        }
        (records.fencing_token, records.lock) = (token, Some((session, hold)));
        records
            .ledger
            .attempt(Data::Locks, LOCK, Some(token.to_string()));
        records.ledger.acknowledge(Data::Locks, LOCK);
    }

    pub(in crate::members) fn release_lock(&self) {
        let lock = self.records().lock.take();
        if let Some((session, _hold)) = lock {
            // If this fails, the lease expires.
            let _ = self.runtime.block_on(session.close());
        }
        self.records().ledger.forget(Data::Locks);
    }

    /// Lets the sagas take their second step.
    pub(super) fn release_sagas(&self) {
        let ledger = &mut self.records().ledger;
        for key in ledger.keys(Data::Sagas, false) {
            self.participant.release(&key.replace('/', "-"));
            ledger.attempt(Data::Sagas, &key, Some(DONE.to_owned()));
            ledger.acknowledge(Data::Sagas, &key);
        }
    }
}

fn value_of(data: Data, number: u64) -> String {
    match data {
        Data::ApMergeFields => format!("{{\"number\":{}}}", number % (1 << 32)),
        Data::Messages => AUTHOR.to_owned(),
        Data::Sagas => HALF_DONE.to_owned(),
        _ => value(number),
    }
}

/// The reads.
impl Workload {
    /// Asks a member for all data of one kind.
    async fn fetch(&self, node: Node, data: Data) -> Answer<Map> {
        let store = self.store_at(node).reading_anywhere();
        let mut found = Map::new();
        match data {
            Data::Registers => {
                let (clients, keys) = (self.clients(), self.records().ledger.entries(data));
                let registers = &clients.registers[node % clients.registers.len()];
                for key in keys.into_keys() {
                    let value = registers.read(&key).await?;
                    found.extend(value.map(|it| (key, text(&it))));
                }
            }
            Data::Messages => {
                for message in self.feed_at(node).retained().await? {
                    // A message that is delivered twice gets a wrong value.
                    *found.entry(text(&message.body)).or_default() += &message.author;
                }
            }
            Data::Sagas => {
                for (name, saga) in saga::list(&store).await? {
                    let state = match (saga.progress.next(), &saga.stuck) {
                        (Ok(Next::Do(1)), None) => HALF_DONE.to_owned(),
                        (Err(End::Done), None) => DONE.to_owned(),
                        other => format!("{other:?}"),
                    };
                    found.insert(name.replace('-', "/"), state);
                }
            }
            Data::UserMachine => {
                let items = application::request(&self.address(node), None, TIMEOUT).await?;
                let items = items.lines().filter_map(|line| line.split_once('='));
                found.extend(items.map(|(key, value)| (key.to_owned(), value.to_owned())));
            }
            Data::Locks => {
                let holder = Observer::new(&store, LOCK).next().await?;
                found.extend(holder.map(|it| (LOCK.to_owned(), it.epoch.to_string())));
            }
            _ if data.is_ap() => return read_keys(&store.at(Level::Eventual), data).await,
            _ => return read_keys(&store, data).await,
        }
        Ok(found)
    }

    /// Like [`Workload::ask`], but a member that lags is an error too.
    pub(in crate::members) fn verify(
        &self,
        node: Node,
        data: Data,
        is_current: bool,
    ) -> Result<(), String> {
        self.ask(node, data, is_current)?.map_or(Ok(()), Err)
    }

    /// Compares a member's answer with the ledger, and describes a lag that is allowed. With `is_current`, the member must have
    /// the AP writes that all members have shown. An error means that there is no answer.
    fn ask(&self, node: Node, data: Data, is_current: bool) -> Result<Option<String>, String> {
        let describe = |what| format!("member {} is asked for {data:?}: {what}", id(node));
        let before = self.records().ledger.entries(data);
        let found = self.runtime.block_on(self.fetch(node, data));
        let found = found.map_err(|error| describe(error.to_string()))?;
        let difference = self.records().ledger.compare(data, &before, &found);
        let Some(difference) = difference else {
            return Ok(None);
        };
        let may_lag = match data.is_ap() {
            true => !(is_current && difference.was_spread),
            false => matches!(data, Data::Messages | Data::Sagas),
        };
        let finding = describe(difference.text);
        match may_lag {
            true => Ok(Some(finding)),
            false => self.world.fail(Check::Durability, &finding),
        }
    }

    /// Waits until every member has shown all data. No client may work meanwhile.
    pub(in crate::members) fn confirm(&self, is_current: bool) {
        let mut kinds = self.settings.kinds();
        kinds.retain(|data| !self.records().ledger.entries(*data).is_empty());
        for data in kinds {
            for node in self.world.nodes() {
                let what = "every member has the data";
                let verify = || self.verify(node, data, is_current);
                match data {
                    // A saga waits for the lease of a worker that has crashed.
                    Data::Sagas => self.world.patiently(Check::Durability, what, verify),
                    _ => self.world.eventually(Check::Durability, what, verify),
                }
            }
        }
        let ledger = &mut self.records().ledger;
        ledger.advance(|_| true, Progress::Acknowledged, Progress::Spread);
    }

    /// A member with a new directory must not answer before it has the AP writes.
    pub(in crate::members) fn check_first_answer(&self, node: Node) {
        if self.settings.ap_space {
            // The latest writes of the clients may not have arrived yet.
            let answers = || self.ask(node, Data::ApLastWriter, true).map(drop);
            self.world.wait_for("the member answers", answers);
        }
    }
}

/// The expected contents of backups.
impl Workload {
    /// The data that a backup must contain if it is saved now. Backups omit locks.
    pub(in crate::members) fn saved(&self) -> Ledger {
        let mut saved = self.records().ledger.clone();
        saved.forget(Data::Locks);
        saved
    }

    /// Records a restore of some kinds of data, which has begun at `begun`. Without a fault, all members must have them at once.
    pub(in crate::members) fn record_restore(
        &self,
        saved: &Ledger,
        kinds: &[Data],
        begun: Duration,
    ) {
        let is_calm = self.world.impaired_since(begun) == self.world.lost().len();
        let mut records = self.records();
        let is_hurt = records.disk_hurt.is_some_and(|hurt| hurt >= begun);
        for &data in kinds {
            let progress = match data.is_local() {
                true if is_hurt => Progress::InDoubt,
                true if is_calm => Progress::Spread,
                _ => Progress::Acknowledged,
            };
            records.ledger.restore(saved, data, progress);
        }
        drop(records);
        for (&data, node) in kinds.iter().zip(self.world.nodes().into_iter().cycle()) {
            // The check after the round waits for a member that lags or does not answer.
            let _ = self.ask(node, data, is_calm);
        }
    }

    /// Gives up the registers so far, because one member's directory may lack those that were decided without it.
    pub(in crate::members) fn give_up_registers(&self) {
        self.records().ledger.forget(Data::Registers);
        self.start_new_history();
    }

    /// Calls `restore`, and returns a saga that has meanwhile run without the registers, which are restored after the sagas' keys.
    pub(in crate::members) fn watch_sagas(
        &self,
        saved: &Ledger,
        restore: impl FnOnce(),
    ) -> Option<String> {
        let witness = saved.keys(Data::Registers, false).pop();
        let registers = self.clients().registers[0].clone();
        self.participant.watch(witness.map(|key| (registers, key)));
        restore();
        self.participant.watch(None)
    }
}

async fn read_keys(store: &Client, data: Data) -> Answer<Map> {
    let (mut found, mut start) = (Map::new(), key(data, 0).into());
    loop {
        let page = store.range(start, format!("{data:?}/:"), 0).await?;
        found.extend(page.items.iter().map(|it| (text(&it.key), text(&it.value))));
        match page.items.last().filter(|_| page.more) {
            Some(last) => start = key_after(&last.key),
            None => return Ok(found),
        }
    }
}
