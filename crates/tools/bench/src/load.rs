//! The closed-loop load generator, and the interface of a service under load.

use quorate_process::task::SpawnBoxed;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use hdrhistogram::Histogram;
use quorate_tool_support::Failure;
use rand::rngs::SmallRng;
use rand::{Rng, RngCore, SeedableRng};
use tokio::task::JoinSet;

use crate::pauses::Pauses;

/// Prefix of every key that is written, so that a shared cluster can be cleaned up afterwards.
const KEY_PREFIX: &str = "bench/";

/// Pause of a client after a failed put: a closed port fails at once and would otherwise be a busy loop.
const ERROR_PAUSE: Duration = Duration::from_millis(10);

/// Latencies are kept from 1 µs to a minute, with three digits.
const LATENCY_RANGE_NS: (u64, u64) = (1_000, 60_000_000_000);

/// A put or a read that the service did not carry out, in words for a person.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ClientError(pub(crate) String);

/// One client of a key-value service, with at most one request outstanding.
pub(crate) trait KvClient: Send + 'static {
    /// Writes a key; returns once the service has acknowledged it as durable.
    fn put(
        &mut self,
        key: Bytes,
        value: Bytes,
    ) -> impl Future<Output = Result<(), ClientError>> + Send;

    /// Reads a key, linearizably.
    fn get(
        &mut self,
        key: Bytes,
    ) -> impl Future<Output = Result<Option<Bytes>, ClientError>> + Send;
}

/// A cluster that clients can be connected to.
pub(crate) trait KvTarget {
    /// The client that this cluster understands.
    type Client: KvClient;

    /// Finds the leader and connects `clients` clients to it over `connections` connections.
    async fn connect(
        &self,
        clients: u16,
        connections: u16,
    ) -> Result<Connected<Self::Client>, Failure>;
}

/// Clients, all connected to the same leader.
pub(crate) struct Connected<C> {
    /// Address of the leader.
    pub(crate) leader: String,
    pub(crate) clients: Vec<C>,
}

/// The requests that the clients make.
#[derive(Clone, Debug)]
pub(crate) struct Workload {
    /// Whether keys are read, and not written.
    pub(crate) gets: bool,
    /// Number of keys to choose from.
    pub(crate) keys: u64,
    /// Size of every value.
    pub(crate) value_bytes: u32,
    /// When a put is given up.
    pub(crate) timeout: Duration,
    /// The upper bound of the random pause before each request, if the clients pause.
    pub(crate) longest_pause: Option<Duration>,
    /// Seed of keys, values and pauses.
    pub(crate) seed: u64,
}

/// When the clients stop.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Limit {
    /// No put begins after this time; those under way are finished and counted.
    Time(Duration),
    /// This many puts are begun in all.
    Operations(u64),
}

/// Latencies and errors of the requests.
#[derive(Debug)]
pub(crate) struct Tally {
    /// Latencies of acknowledged puts in nanoseconds.
    pub(crate) latencies_ns: Histogram<u32>,
    /// Puts that failed or timed out.
    pub(crate) errors: u64,
    /// The first failure that was seen.
    pub(crate) first_error: Option<ClientError>,
}

/// The end of a run.
pub(crate) struct Run<C> {
    /// The clients, for the next run.
    pub(crate) clients: Vec<C>,
    pub(crate) tally: Tally,
    /// From the start of the clients to the end of the last put.
    pub(crate) elapsed: Duration,
}

/// Lets every client make one request after another until the limit.
pub(crate) async fn run<C: KvClient>(
    clients: Vec<C>,
    workload: &Workload,
    limit: Limit,
) -> Result<Run<C>, Failure> {
    let start = |longest| Pauses::start(longest, workload.seed);
    let pauses = workload.longest_pause.map(start).transpose();
    let mut pauses = pauses.map_err(Failure::local("starting the thread that times the pauses"))?;
    let begun = Instant::now();
    let allowance = Arc::new(Allowance::new(begun, limit));
    let mut tasks = JoinSet::new();
    for (client, number) in clients.into_iter().zip(0..) {
        let source = Source::new(workload, number);
        tasks.spawn_boxed(closed_loop(
            client,
            source,
            pauses.as_mut().and_then(Iterator::next),
            workload.clone(),
            allowance.clone(),
        ));
    }

    let mut clients = Vec::with_capacity(tasks.len());
    let mut tally = Tally::new();
    while let Some(ended) = tasks.join_next().await {
        let (client, part) = ended.map_err(|error| {
            Failure::Cluster(format!(
                "a client of the load generator ended early: {error}"
            ))
        })?;
        clients.push(client);
        tally.add(part);
    }
    Ok(Run {
        clients,
        tally,
        elapsed: begun.elapsed(),
    })
}

/// Writes every key once.
pub(crate) async fn fill<C: KvClient>(clients: Vec<C>, workload: &Workload) -> Result<(), Failure> {
    let stride = clients.len();
    let writers = clients.into_iter().zip(0..).map(|(mut client, first)| {
        let mut source = Source::new(workload, first);
        async move {
            for number in (first..source.keys).step_by(stride) {
                let (_, value) = source.next();
                client.put(key(number), value).await?;
            }
            Ok(())
        }
    });
    let written = JoinSet::from_iter(writers).join_all().await;
    let written: Result<(), ClientError> = written.into_iter().collect();
    written.map_err(|error| Failure::Cluster(format!("writing the keys failed: {error}")))
}

async fn closed_loop<C: KvClient>(
    mut client: C,
    mut source: Source,
    mut pauses: Option<Pauses>,
    Workload { gets, timeout, .. }: Workload,
    allowance: Arc<Allowance>,
) -> (C, Tally) {
    let mut tally = Tally::new();
    loop {
        let pause = pauses.as_mut().map_or(Duration::ZERO, Pauses::draw);
        if !allowance.take(pause) {
            return (client, tally);
        }
        if let Some(pauses) = &pauses {
            pauses.sleep(pause).await;
        }
        let (key, value) = source.next();
        let begun = Instant::now();
        let request = async {
            if !gets {
                return client.put(key, value).await;
            }
            let missing = || ClientError("a key that was written is missing".to_owned());
            client.get(key).await?.map(drop).ok_or_else(missing)
        };
        match tokio::time::timeout(timeout, request).await {
            Ok(Ok(())) => tally.succeeded(begun.elapsed()),
            Ok(Err(error)) => {
                tally.failed(error);
                tokio::time::sleep(ERROR_PAUSE).await;
            }
            Err(_) => tally.failed(ClientError(format!("no answer within {timeout:?}"))),
        }
    }
}

/// The limit, shared by all clients of a run.
struct Allowance {
    begun: Instant,
    limit: Limit,
    taken: AtomicU64,
}

impl Allowance {
    fn new(begun: Instant, limit: Limit) -> Self {
        Allowance {
            begun,
            limit,
            taken: AtomicU64::new(0),
        }
    }

    /// Whether one more put may begin after `pause`.
    fn take(&self, pause: Duration) -> bool {
        match self.limit {
            Limit::Time(length) => self.begun.elapsed() + pause < length,
            Limit::Operations(most) => self.taken.fetch_add(1, Ordering::Relaxed) < most,
        }
    }
}

/// A client's sequence of keys and values.
struct Source {
    random: SmallRng,
    keys: u64,
    value_bytes: usize,
}

impl Source {
    fn new(workload: &Workload, client: u64) -> Self {
        // A stride keeps client 1 of seed 1 apart from client 0 of seed 2.
        let seed = workload.seed.wrapping_mul(1 << 32).wrapping_add(client);
        Source {
            random: SmallRng::seed_from_u64(seed),
            keys: workload.keys,
            value_bytes: workload.value_bytes as usize,
        }
    }

    fn next(&mut self) -> (Bytes, Bytes) {
        let key = key(self.random.random_range(0..self.keys));
        let mut value = vec![0; self.value_bytes];
        self.random.fill_bytes(&mut value);
        (key, value.into())
    }
}

/// Keys have one width, so that every put has one size.
fn key(number: u64) -> Bytes {
    format!("{KEY_PREFIX}{number:012}").into()
}

/// A key beside those of the load, and a value that no earlier process wrote there.
pub(crate) fn probe(seed: u64) -> (Bytes, Bytes) {
    let key = format!("{KEY_PREFIX}probe");
    let value = format!("{seed}/{:032x}", rand::random::<u128>());
    (key.into(), value.into())
}

impl Tally {
    pub(crate) fn new() -> Self {
        let (low, high) = LATENCY_RANGE_NS;
        Tally {
            latencies_ns: Histogram::new_with_bounds(low, high, 3)
                .expect("the bounds are constants that the histogram accepts"),
            errors: 0,
            first_error: None,
        }
    }

    pub(crate) fn succeeded(&mut self, latency: Duration) {
        let latency_ns = u64::try_from(latency.as_nanos()).unwrap_or(u64::MAX);
        self.latencies_ns.saturating_record(latency_ns);
    }

    pub(crate) fn failed(&mut self, error: ClientError) {
        self.errors += 1;
        self.first_error.get_or_insert(error);
    }

    fn add(&mut self, part: Tally) {
        self.latencies_ns
            .add(part.latencies_ns)
            .expect("all tallies have the same bounds");
        self.errors += part.errors;
        self.first_error = self.first_error.take().or(part.first_error);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Acknowledges everything except every `fails_every`-th put.
    struct Scripted {
        puts: Arc<AtomicU64>,
        fails_every: u64,
    }

    impl KvClient for Scripted {
        async fn put(&mut self, _key: Bytes, _value: Bytes) -> Result<(), ClientError> {
            let number = self.puts.fetch_add(1, Ordering::Relaxed) + 1;
            if number.is_multiple_of(self.fails_every) {
                return Err(ClientError(format!("put {number} refused")));
            }
            Ok(())
        }

        async fn get(&mut self, _key: Bytes) -> Result<Option<Bytes>, ClientError> {
            Ok(None)
        }
    }

    fn workload() -> Workload {
        Workload {
            gets: false,
            keys: 10,
            value_bytes: 16,
            timeout: Duration::from_secs(5),
            longest_pause: None,
            seed: 7,
        }
    }

    fn scripted(clients: usize, fails_every: u64) -> (Vec<Scripted>, Arc<AtomicU64>) {
        let puts = Arc::new(AtomicU64::new(0));
        let client = || Scripted {
            puts: puts.clone(),
            fails_every,
        };
        ((0..clients).map(|_| client()).collect(), puts)
    }

    #[tokio::test]
    async fn exactly_the_asked_number_of_puts_is_made_and_counted() {
        let (clients, puts) = scripted(3, u64::MAX);
        let run = run(clients, &workload(), Limit::Operations(100))
            .await
            .unwrap();
        assert_eq!(puts.load(Ordering::Relaxed), 100);
        assert_eq!(run.tally.latencies_ns.len(), 100);
        assert_eq!(run.tally.errors, 0);
        assert_eq!(run.clients.len(), 3);
    }

    #[tokio::test]
    async fn failed_puts_are_counted_apart_and_the_first_is_kept() {
        let (clients, _) = scripted(1, 10);
        let run = run(clients, &workload(), Limit::Operations(30))
            .await
            .unwrap();
        assert_eq!(run.tally.latencies_ns.len(), 27);
        assert_eq!(run.tally.errors, 3);
        assert_eq!(run.tally.first_error.unwrap().to_string(), "put 10 refused");
    }

    #[tokio::test]
    async fn no_time_means_no_put() {
        let (clients, puts) = scripted(2, u64::MAX);
        run(clients, &workload(), Limit::Time(Duration::ZERO))
            .await
            .unwrap();
        assert_eq!(puts.load(Ordering::Relaxed), 0);
    }

    #[tokio::test]
    async fn a_client_pauses_before_each_put_and_the_latencies_exclude_the_pauses() {
        let (longest, puts) = (Duration::from_millis(10), 10);
        let workload = Workload {
            longest_pause: Some(longest),
            ..workload()
        };
        let (clients, _) = scripted(1, u64::MAX);
        let run = run(clients, &workload, Limit::Operations(puts))
            .await
            .unwrap();
        let latencies = &run.tally.latencies_ns;
        assert_eq!(latencies.len(), puts);

        let mut of_clients = Pauses::start(longest, workload.seed).unwrap();
        let mut pauses = of_clients.next().unwrap();
        let paused: Duration = (0..puts).map(|_| pauses.draw()).sum();
        let waited_ns = latencies.iter_recorded().map(|it| {
            latencies.lowest_equivalent(it.value_iterated_to()) * it.count_since_last_iteration()
        });
        let waited = Duration::from_nanos(waited_ns.sum());
        // The pauses and the puts of one client do not overlap, however slow the machine is.
        assert!(
            paused + waited <= run.elapsed,
            "{paused:?} + {waited:?} > {:?}",
            run.elapsed
        );
    }

    #[test]
    fn no_put_begins_after_a_pause_that_outlasts_the_run() {
        let length = Duration::from_secs(86_400);
        let allowance = Allowance::new(Instant::now(), Limit::Time(length));
        assert!(allowance.take(length / 2));
        assert!(!allowance.take(length));
    }

    #[test]
    fn a_client_repeats_its_sequence_and_no_other_clients() {
        let take = |client| {
            let mut source = Source::new(&workload(), client);
            (0..20).map(|_| source.next()).collect::<Vec<_>>()
        };
        assert_eq!(take(0), take(0));
        assert_ne!(take(0), take(1));
    }

    #[test]
    fn keys_stay_in_range_and_values_have_their_size() {
        let mut source = Source::new(&workload(), 0);
        for _ in 0..200 {
            let (key, value) = source.next();
            let number = key.strip_prefix(b"bench/").unwrap();
            let number: u64 = std::str::from_utf8(number).unwrap().parse().unwrap();
            assert!(number < 10);
            assert_eq!(value.len(), 16);
        }
    }
}
