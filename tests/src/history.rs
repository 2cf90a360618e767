//! Clients that record what they asked and were answered.

use crate::chance;
use crate::linearizability::{Answer, Operation, Recorded, Value};
use bytes::Bytes;
use quorate_kv::client::Swapped;
use quorate_kv::{Client, ClientError, Expected, Item};
use quorate_process::task;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

use crate::progress::Progress;

/// The clock of all clients of one history.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Default for Clock {
    fn default() -> Self {
        Clock(Instant::now())
    }
}

impl Clock {
    /// The time since the history's beginning.
    pub fn now(&self) -> Duration {
        self.0.elapsed()
    }
}

/// Clients at work on a few keys. Dropped, they end.
pub struct Recording {
    /// Their clock.
    pub clock: Clock,
    progress: Arc<Progress>,
    clients: Vec<JoinHandle<Vec<Recorded>>>,
}

impl Recording {
    /// Lets each of `clients` get, put and swap random ones of `keys` keys, one after the other.
    pub fn start(clients: Vec<Client>, keys: usize) -> Self {
        let (clock, progress) = (Clock::default(), Arc::new(Progress::default()));
        let mut dice = SmallRng::seed_from_u64(chance::seed());
        let spawn = |(number, client)| {
            let worker = Worker {
                number,
                client,
                clock,
                dice: SmallRng::from_rng(&mut dice),
                written: 0,
                seen: vec![None; keys],
            };
            task::spawn(worker.work(progress.clone()))
        };
        let clients = clients.into_iter().enumerate().map(spawn).collect();
        Recording {
            clock,
            progress,
            clients,
        }
    }

    /// How many operations have been answered, or given up with an unknown outcome.
    pub fn operations(&self) -> usize {
        self.progress.count()
    }

    /// Waits until there are `count` more operations than now.
    ///
    /// # Panics
    ///
    /// If a client has ended.
    pub async fn more(&self, count: usize) {
        self.progress.more(count).await;
        let ended = self.clients.iter().any(JoinHandle::is_finished);
        assert!(!ended, "a client has ended early");
    }

    /// Ends the history.
    ///
    /// # Panics
    ///
    /// If a client has.
    pub async fn stop(mut self) -> Vec<Recorded> {
        self.progress.stop();
        let mut history = Vec::new();
        for client in self.clients.drain(..) {
            history.extend(client.await.expect("a client that asks"));
        }
        history
    }
}

impl Drop for Recording {
    fn drop(&mut self) {
        self.progress.stop();
    }
}

/// A key's name in the store.
pub fn key(key: usize) -> Bytes {
    format!("register {key}").into()
}

/// What an item holds, as it is in a history.
///
/// # Panics
///
/// If it is nothing that a history's client has written.
pub fn value(item: Option<&Item>) -> Value {
    let item = item?;
    let text = std::str::from_utf8(&item.value).ok();
    let number = text.and_then(|text| text.parse().ok());
    Some(number.unwrap_or_else(|| panic!("a value that nobody has written: {item:?}")))
}

fn bytes(value: u64) -> Bytes {
    value.to_string().into()
}

/// One client.
struct Worker {
    number: usize,
    client: Client,
    clock: Clock,
    dice: SmallRng,
    written: u64,
    /// What it last saw of each key: what a swap expects.
    seen: Vec<Value>,
}

impl Worker {
    async fn work(mut self, progress: Arc<Progress>) -> Vec<Recorded> {
        let mut history = Vec::new();
        while progress.proceed().await {
            let key = self.dice.random_range(0..self.seen.len());
            let operation = self.choose(key);
            let called = self.clock.now();
            let answer = match self.ask(key, operation).await {
                Ok(answer) => Some(answer),
                Err(ClientError::Unknown { .. }) => None,
                // Nothing happened: if it did, somebody reads what nobody has written.
                Err(ClientError::Unavailable { .. }) => continue,
                Err(error) if crate::load::is_full(&error) => continue,
                Err(error) => panic!("client {}: {operation:?}: {error}", self.number),
            };
            if let Some(Answer::Got(value) | Answer::Mismatched(value)) = answer {
                self.seen[key] = value;
            }
            let now = self.clock.now();
            history.push(Recorded {
                client: self.number,
                key,
                operation,
                called,
                returned: answer.map(|answer| (now, answer)),
            });
            progress.record();
        }
        history
    }

    /// A value that nobody else writes.
    fn fresh(&mut self) -> u64 {
        self.written += 1;
        self.number as u64 * 1_000_000_000 + self.written
    }

    fn choose(&mut self, key: usize) -> Operation {
        match self.dice.random_range(0..10) {
            0..4 => Operation::Get,
            4..7 => Operation::Put(self.fresh()),
            _ => Operation::CompareAndSwap {
                expected: self.seen[key],
                new: self.fresh(),
            },
        }
    }

    async fn ask(&self, at: usize, operation: Operation) -> Result<Answer, ClientError> {
        let key = key(at);
        match operation {
            Operation::Get => {
                let item = self.client.get(key).await?;
                Ok(Answer::Got(value(item.as_ref())))
            }
            Operation::Put(new) => {
                self.client.put(key, bytes(new)).await?;
                Ok(Answer::Written)
            }
            Operation::CompareAndSwap { expected, new } => {
                let expected = match expected {
                    Some(value) => Expected::Value(bytes(value)),
                    None => Expected::Absent,
                };
                let swapped = self.client.compare_and_swap(key, expected, bytes(new));
                Ok(match swapped.await? {
                    Swapped {
                        revision: Some(_), ..
                    } => Answer::Swapped,
                    Swapped { current, .. } => Answer::Mismatched(value(current.as_ref())),
                })
            }
        }
    }
}
