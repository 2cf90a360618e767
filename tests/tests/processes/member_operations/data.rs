//! The kinds of data: how each is written and read. Each is a map, so one comparison verifies them all.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Duration;

use quorate::{NodeId, majority};
use quorate_admin::TRANSACTIONS_LACK_MAJORITY;
use quorate_coordination::{Hold, Observer, Session, saga};
use quorate_kv::{Client, Credentials, Level, Token};
use quorate_saga::{End, Next};
use quorate_tests::operations::{Check, Deployment, Operator, Reading};

use super::machines::{OPERATOR_TOKEN, Program};
use super::participant::WITNESS;
use super::{Members, application};

/// The timeout of a read. One that fails is an answer that says so.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// The timeout of a write. It is long, because a write that is given up could take effect after later ones.
const WRITE_TIMEOUT: Duration = Duration::from_secs(60);

const LOCK: &str = "held";
const LOCK_TTL: Duration = Duration::from_secs(120);

/// The words with which the status names a member whose store for transactions is lost.
pub(super) const LOST_STORE: &str = "lost its store for transactions";

/// The states of a saga before and after the participant has released it.
const HALF_DONE: &str = "half done";
const DONE: &str = "done";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Data {
    Keys,
    CpSpace,
    ExpiringKeys,
    ApLastWriter,
    ApMergeFields,
    ApSiblings,
    Registers,
    Messages,
    /// The keys of the members' stores for transactions, as `MEMBER/KEY`.
    Transactions,
    Sagas,
    /// A lock with its lease and its fencing token.
    Locks,
    /// The state machine of [`Program::Application`].
    UserMachine,
}

pub(super) const ALL: [Data; 12] = [
    Data::Keys,
    Data::CpSpace,
    Data::ExpiringKeys,
    Data::ApLastWriter,
    Data::ApMergeFields,
    Data::ApSiblings,
    Data::Registers,
    Data::Messages,
    Data::Transactions,
    Data::Sagas,
    Data::Locks,
    Data::UserMachine,
];

pub(super) const AP: [Data; 3] = [Data::ApLastWriter, Data::ApMergeFields, Data::ApSiblings];

impl Data {
    /// The name under which `cluster status` lists the data.
    fn service(self) -> &'static str {
        match self {
            Data::ApLastWriter | Data::ApMergeFields | Data::ApSiblings => "AP key spaces",
            Data::Registers => "registers",
            Data::Messages => "feed",
            Data::Transactions => "transactions",
            Data::UserMachine => application::NAME,
            _ => "key-value store",
        }
    }

    /// Whether a member may show an acknowledged write later.
    fn is_eventual(self) -> bool {
        AP.contains(&self) || matches!(self, Data::Messages | Data::Transactions | Data::Sagas)
    }

    /// The option that `quorate kv` needs for these keys.
    fn level(self) -> &'static str {
        match AP.contains(&self) {
            true => "--level eventual",
            false => "",
        }
    }
}

pub(super) type Map = BTreeMap<String, String>;

/// What the cluster has acknowledged, and which members may not show it yet.
#[derive(Default)]
pub(super) struct Records {
    pub(super) expected: BTreeMap<Data, Map>,
    /// Whether clients are stopped, because `expected` is about to change.
    pub(super) is_changing: bool,
    /// The members that take no part in transactions, because they were restored.
    pub(super) without_store: BTreeSet<usize>,
    /// Those of them that the latest green status has named. The others have continued with an empty store.
    pub(super) named_as_lost: Vec<usize>,
    /// Whether a membership change has left transactions without a majority, as the manual admits.
    pub(super) are_transactions_stopped: bool,
    /// The members that may give an older answer for some data, until they have given the present one.
    lagging: BTreeSet<(usize, Data)>,
    /// The members that have stopped since the status was last green.
    stopped: BTreeSet<usize>,
    lock: Option<(Session, Hold)>,
    fencing_token: u64,
    /// The number of the latest write.
    number: u64,
}

impl Records {
    pub(super) fn of(&mut self, data: Data) -> &mut Map {
        self.expected.entry(data).or_default()
    }

    /// The kinds of which there is any data.
    pub(super) fn kinds(&self) -> Vec<Data> {
        let filled = self.expected.iter().filter(|(_, map)| !map.is_empty());
        filled.map(|(data, _)| *data).collect()
    }

    /// Whether a warning of the status follows from the loss of stores for transactions, which `member restore` has named.
    pub(super) fn expects(&self, warning: &str) -> bool {
        let is_consequence = warning.contains(LOST_STORE) || warning == TRANSACTIONS_LACK_MAJORITY;
        is_consequence && (self.are_transactions_stopped || !self.without_store.is_empty())
    }

    pub(super) fn may_lag(&mut self, ids: &[usize], data: Data) {
        let ids = ids.iter().filter(|_| data.is_eventual());
        self.lagging.extend(ids.map(|id| (*id, data)));
    }

    pub(super) fn has_stopped(&mut self, id: usize) {
        ALL.into_iter().for_each(|data| self.may_lag(&[id], data));
        self.stopped.insert(id);
    }

    /// A member that begins with an empty directory must never answer without its data.
    pub(super) fn has_new_disk(&mut self, id: usize) {
        self.lagging.retain(|(other, _)| *other != id);
    }

    /// A green status promises that restarted members have caught up with the AP spaces.
    pub(super) fn status_is_green(&mut self) {
        let stopped = std::mem::take(&mut self.stopped);
        self.lagging
            .retain(|(id, data)| !(stopped.contains(id) && AP.contains(data)));
    }

    /// Removes and returns the keys of a member's store for transactions.
    pub(super) fn take_store(&mut self, id: usize) -> Map {
        let (prefix, all) = (format!("{id}/"), self.of(Data::Transactions));
        let own = all.extract_if(.., |key, _| key.starts_with(&prefix));
        own.map(|(key, value)| (key[prefix.len()..].to_owned(), value))
            .collect()
    }
}

fn credentials(token: &str) -> Credentials {
    Credentials::new(None, Some(Token::new(token).unwrap()))
}

fn options() -> quorate_client::ClientOptions {
    quorate_client::ClientOptions {
        timeout: READ_TIMEOUT,
        ..Default::default()
    }
}

fn store_options() -> quorate_kv::ClientOptions {
    quorate_kv::ClientOptions {
        timeout: READ_TIMEOUT,
        ..Default::default()
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

impl Members {
    /// A client of the key-value store that asks this member first.
    pub(super) fn store_at(&self, id: usize, token: &str) -> Client {
        let (_entered, address) = (self.runtime.enter(), [self.machines.address(id)]);
        Client::without_discovery(address, store_options(), credentials(token)).unwrap()
    }

    pub(super) fn registers_at(&self, endpoints: Vec<String>) -> quorate_register::Client {
        let (_entered, credentials) = (self.runtime.enter(), credentials(OPERATOR_TOKEN));
        quorate_register::Client::with_credentials(endpoints, options(), credentials).unwrap()
    }

    /// Runs a client's command until it succeeds.
    pub(super) fn request(&mut self, line: &str) {
        let line = format!("{line} --timeout {}", WRITE_TIMEOUT.as_secs());
        self.wait_for(|this| this.quorate(&line));
    }

    /// Whether the members' program has this kind of data.
    fn keeps(&self, data: Data) -> bool {
        data != Data::UserMachine || self.machines.program == Program::Application
    }

    /// Defines the key spaces, and checks that [`ALL`] covers the members' own table of data.
    pub(super) fn prepare_data(&mut self) {
        let status = self.wait_for(|this| this.quorate("cluster status --json"));
        let member = status.lines().find(|line| line.contains("\"data\""));
        let member: serde_json::Value = serde_json::from_str(member.unwrap()).unwrap();
        let listed = member["data"].as_array().unwrap().iter();
        let listed = BTreeSet::from_iter(listed.map(|it| it["name"].as_str().unwrap()));
        let kept = ALL.into_iter().filter(|data| self.keeps(*data));
        assert_eq!(listed, kept.map(Data::service).collect());

        for space in [
            "CpSpace/ --kind cp --quorum majority",
            "ApLastWriter/ --kind ap --conflicts last-writer-wins",
            "ApMergeFields/ --kind ap --conflicts merge-fields",
            "ApSiblings/ --kind ap --conflicts siblings",
            "ballast/ --kind ap",
        ] {
            self.request(&format!("kv space define {space}"));
        }
        self.request(&format!("register propose {WITNESS} yes"));
        self.records
            .of(Data::Registers)
            .insert(WITNESS.to_owned(), "yes".to_owned());
        // The AP spaces reach a new member in one transfer, which these keys prolong.
        self.script.note("500 KiB are written under ballast/");
        let store = self.store_at(1, OPERATOR_TOKEN).at(Level::Eventual);
        for key in 0..5 {
            self.wait_for(|this| {
                let put = store.put(format!("ballast/{key}"), vec![b'x'; 100 << 10]);
                this.runtime.block_on(put).map_err(|it| it.to_string())
            });
        }
    }

    pub(super) fn write_data(&mut self, data: Data) {
        if !self.keeps(data) {
            return;
        }
        self.change(data, |this, id| {
            let number = this.records.number;
            let name = format!("{number:04}");
            match data {
                Data::Registers => this.set(data, "register propose", &name, &name),
                Data::Messages => {
                    let at = this.machines.address(id);
                    this.request(&format!("feed send --as test {name} --endpoints {at}"));
                    this.records.of(data).insert(name, "test".to_owned());
                }
                Data::Transactions => this.transact(&name),
                Data::Sagas => {
                    let definition = this.participant.definition(number);
                    this.machines.replace_file("saga.toml", &definition);
                    this.request(&format!("saga submit {name} saga.toml"));
                    this.records.of(data).insert(name, HALF_DONE.to_owned());
                }
                Data::Locks => this.take_lock(),
                Data::UserMachine => this.change_inventory(id, &name),
                _ => {
                    this.put(data, id, &name);
                    this.put(data, id, "overwritten");
                    if this.records.of(data).len() > 2 {
                        this.delete_oldest(data, id);
                    }
                }
            }
        });
    }

    /// Changes data at a drawn member, and waits until the running members have the change. The manual admits the loss of
    /// a write that only one member has.
    pub(super) fn change(&mut self, data: Data, change: impl FnOnce(&mut Self, usize)) {
        self.wait_until_spread(data);
        let id = self.script.pick(&self.running());
        self.records.number += 1;
        self.records.is_changing = true;
        change(self, id);
        self.records.may_lag(&self.machines.members(), data);
        self.records.is_changing = false;
        self.wait_until_spread(data);
    }

    pub(super) fn wait_until_spread(&mut self, data: Data) {
        self.wait_for(|this| this.has_spread(data));
    }

    pub(super) fn has_spread(&mut self, data: Data) -> Result<(), String> {
        for id in self.running() {
            if self.records.lagging.contains(&(id, data))
                && let Some(difference) = self.verify(id, data)?
            {
                return Err(difference);
            }
        }
        Ok(())
    }

    fn set(&mut self, data: Data, command: &str, key: &str, value: &str) {
        self.request(&format!("{command} {key} '{value}'"));
        let expected = self.records.of(data);
        expected.insert(key.to_owned(), value.to_owned());
    }

    pub(super) fn put(&mut self, data: Data, id: usize, name: &str) {
        let option = match data {
            Data::ExpiringKeys => "--ttl 1d",
            _ => data.level(),
        };
        let command = format!("kv put --endpoints {} {option}", self.machines.address(id));
        let value = format!("{{\"number\":{}}}", self.records.number);
        self.set(data, &command, &format!("{data:?}/{name}"), &value);
    }

    pub(super) fn delete_oldest(&mut self, data: Data, id: usize) {
        let (key, _) = self.records.of(data).pop_first().unwrap();
        let (at, level) = (self.machines.address(id), data.level());
        self.request(&format!("kv delete --endpoints {at} {level} {key}"));
    }

    /// Adds the key `name` to the user's state machine, and deletes the oldest one of more than two.
    fn change_inventory(&mut self, id: usize, name: &str) {
        let expected = self.records.of(Data::UserMachine);
        expected.insert(name.to_owned(), name.to_owned());
        let oldest = (expected.len() > 2).then(|| expected.pop_first().unwrap().0);
        let at = self.machines.address(id);
        for command in [format!("{name}={name}")].into_iter().chain(oldest) {
            let request = format!("--data {command} {at}/{}", application::NAME);
            self.script
                .step(&format!("curl --http2-prior-knowledge {request}"));
            self.wait_for(|this| {
                let applied = application::request(&at, Some(&command), WRITE_TIMEOUT);
                this.runtime.block_on(applied).map_err(|it| it.to_string())
            });
        }
    }

    /// The running members that take part in transactions.
    pub(super) fn transacting(&self) -> Vec<usize> {
        let mut ids = self.running();
        ids.retain(|id| self.transacts(*id));
        ids
    }

    pub(super) fn transacts(&self, id: usize) -> bool {
        !self.records.are_transactions_stopped && !self.records.without_store.contains(&id)
    }

    fn transact(&mut self, name: &str) {
        let mut shares = String::new();
        for id in self.transacting() {
            shares += &format!(" '{id}: put {name}-{id} {name}'");
            let expected = self.records.of(Data::Transactions);
            expected.insert(format!("{id}/{name}-{id}"), name.to_owned());
        }
        // Only a non-blocking transaction needs a majority.
        let members = self.machines.members();
        let intact = members.iter().filter(|id| self.transacts(**id)).count();
        let mode = match intact >= majority(members.len()) {
            true => self.script.pick(&["", "--non-blocking"]),
            false => "",
        };
        if !shares.is_empty() {
            self.request(&format!("txn run{shares} {mode}"));
        }
    }

    fn take_lock(&mut self) {
        self.release_lock();
        self.script.step(&format!("quorate lock {LOCK} &"));
        let (session, hold) = self.wait_for(|this| {
            let (endpoints, token) = (this.machines.endpoints(), credentials(OPERATOR_TOKEN));
            let take = async {
                let store = Client::with_credentials(endpoints, Default::default(), token)?;
                let session = Session::open(&store, LOCK_TTL).await?;
                let hold = session.lock(LOCK).await?;
                Ok::<_, Box<dyn Error>>((session, hold))
            };
            this.runtime.block_on(take).map_err(|it| it.to_string())
        });
        let (before, token) = (self.records.fencing_token, hold.token());
        if token <= before {
            let finding = format!("the fencing token {token} follows {before}");
            self.script.violation(Check::AnswersAreTrue, &finding);
        }
        self.records.fencing_token = token;
        self.records.lock = Some((session, hold));
        let expected = self.records.of(Data::Locks);
        expected.insert(LOCK.to_owned(), token.to_string());
    }

    pub(super) fn release_lock(&mut self) {
        self.records.of(Data::Locks).clear();
        if let Some((session, _hold)) = self.records.lock.take() {
            // If this fails, the lease expires or its cluster is gone.
            let _ = self.runtime.block_on(session.close());
        }
    }

    /// Lets the sagas take their second step, and returns whether all have.
    pub(super) fn finish_sagas(&mut self) -> Result<(), String> {
        self.participant.release_up_to(self.records.number);
        for state in self.records.of(Data::Sagas).values_mut() {
            DONE.clone_into(state);
        }
        self.records.may_lag(&self.machines.members(), Data::Sagas);
        self.has_spread(Data::Sagas)
    }

    /// Asks a member for all data of one kind.
    async fn fetch(&self, id: usize, data: Data) -> Result<Map, Box<dyn Error>> {
        let (at, token) = (vec![self.machines.address(id)], credentials(OPERATOR_TOKEN));
        let store = self.store_at(id, OPERATOR_TOKEN).reading_anywhere();
        let mut found = Map::new();
        match data {
            Data::Registers => {
                let client = self.registers_at(at);
                for (key, _) in self.records.expected.get(&data).into_iter().flatten() {
                    found.extend(client.read(key).await?.map(|it| (key.clone(), text(&it))));
                }
            }
            Data::Messages => {
                let feed = quorate_feed::Client::with_credentials(at, options(), token)?;
                for message in feed.retained().await? {
                    // A message that is delivered twice gets a wrong value.
                    *found.entry(text(&message.body)).or_default() += &message.author;
                }
            }
            Data::Transactions if self.records.without_store.contains(&id) => {}
            Data::Transactions => {
                let client = quorate_transactions::Client::with_credentials(at, options(), token)?;
                for (key, value) in client.list(NodeId(id as u32)).await? {
                    found.insert(format!("{id}/{}", text(&key)), text(&value));
                }
            }
            Data::Sagas => {
                for (name, saga) in saga::list(&store).await? {
                    let state = match (saga.progress.next(), &saga.stuck) {
                        (Ok(Next::Do(1)), None) => HALF_DONE.to_owned(),
                        (Err(End::Done), None) => DONE.to_owned(),
                        other => format!("{other:?}"),
                    };
                    found.insert(name, state);
                }
            }
            Data::UserMachine if !self.keeps(data) => {}
            Data::UserMachine => {
                let items = application::request(&at[0], None, READ_TIMEOUT).await?;
                let items = items.lines().filter_map(|line| line.split_once('='));
                found.extend(items.map(|(key, value)| (key.to_owned(), value.to_owned())));
            }
            Data::Locks => {
                let holder = Observer::new(&store, LOCK).next().await?;
                found.extend(holder.map(|it| (LOCK.to_owned(), it.epoch.to_string())));
            }
            _ => {
                let store = match AP.contains(&data) {
                    true => store.at(Level::Eventual),
                    false => store,
                };
                let range = store.range(format!("{data:?}/"), format!("{data:?}0"), 0);
                let items = range.await?.items;
                found.extend(items.iter().map(|it| (text(&it.key), text(&it.value))));
            }
        }
        Ok(found)
    }

    /// Returns the first difference between a member's answer and the acknowledged data; an error if there is no answer.
    fn verify(&mut self, id: usize, data: Data) -> Result<Option<String>, String> {
        let found = self.runtime.block_on(self.fetch(id, data));
        let found = found.map_err(|error| format!("member {id} has no {data:?}: {error}"))?;
        let mut expected = self.records.of(data).clone();
        expected.retain(|key, _| data != Data::Transactions || key.starts_with(&format!("{id}/")));
        let mut keys = expected.keys().chain(found.keys());
        let Some(key) = keys.find(|key| expected.get(*key) != found.get(*key)) else {
            self.records.lagging.remove(&(id, data));
            return Ok(None);
        };
        let (found, expected) = (found.get(key), expected.get(key));
        Ok(Some(format!(
            "in {data:?}, member {id} has {key} as {found:?} instead of {expected:?}"
        )))
    }

    pub(super) fn read_data(&mut self, id: usize) -> Reading {
        if self.records.is_changing {
            return Reading::Partial("the clients are stopped".to_owned());
        }
        let mut reading = Reading::Complete;
        // AP spaces come first, because they are answered without a majority.
        for data in AP.iter().chain(ALL.iter().filter(|it| !AP.contains(it))) {
            match self.verify(id, *data) {
                Ok(None) => {}
                Ok(Some(difference)) if self.records.lagging.contains(&(id, *data)) => {
                    reading = Reading::Partial(difference);
                }
                Ok(Some(difference)) => return Reading::Wrong(difference),
                Err(error) => return Reading::Partial(error),
            }
        }
        reading
    }
}
