//! The load that both systems get: clients that each wait for an answer before they write again.

use crate::Result;
use crate::pauses::Pauses;
use bytes::Bytes;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep_until;

const WARM_UP: Duration = Duration::from_secs(1);
/// The default seed of `quorate bench kv`.
const SEED: u64 = 1;

#[derive(Clone, Copy)]
pub struct Load {
    pub clients: usize,
    pub duration: Duration,
    pub command_bytes: usize,
    /// The upper bound of the random pause before each write, if the clients pause.
    pub longest_pause: Option<Duration>,
}

pub trait Client: Send + 'static {
    fn write(&mut self, command: Bytes) -> impl Future<Output = Result> + Send;
}

impl Load {
    /// The entries between two snapshots. A Quorate replica with a small state takes one every 8 MiB.
    pub fn snapshot_entries(self) -> u64 {
        (8 << 20) / (64 + self.command_bytes as u64)
    }

    /// Prints a line at each end of the measured interval, and then the result as JSON. `syncs` counts those of this
    /// process. The process then waits to be ended, so that its counters can still be read.
    pub async fn run(self, clients: Vec<impl Client>, syncs: impl Fn() -> u64) -> Result {
        let begin = Instant::now() + WARM_UP;
        let end = begin + self.duration;
        let start = |longest| Pauses::start(longest, SEED);
        let mut pauses = self.longest_pause.map(start).transpose()?;
        let mut tasks = JoinSet::new();
        for client in clients {
            let pauses = pauses.as_mut().and_then(Iterator::next);
            tasks.spawn(self.write_until(client, pauses, begin, end));
        }
        sleep_until(begin.into()).await;
        println!("begin");
        let syncs_before = syncs();
        sleep_until(end.into()).await;
        println!("end");
        let syncs = syncs() - syncs_before;
        let mut latencies = Vec::new();
        for of_client in tasks.join_all().await {
            latencies.extend(of_client?);
        }
        latencies.sort_unstable_by(f32::total_cmp);
        let writes = latencies.len();
        let percentile = |percent: usize| latencies.get(writes * percent / 100);
        let (p50, p99) = percentile(50)
            .zip(percentile(99))
            .ok_or("no write was answered")?;
        let pause = self.longest_pause.unwrap_or_default().as_millis();
        println!(
            r#"{{"writes": {writes}, "syncs": {syncs}, "p50_ms": {p50}, "p99_ms": {p99}, "max_pause_ms": {pause}}}"#
        );
        std::future::pending().await
    }

    /// Returns the milliseconds of each write that was answered between `begin` and `end`.
    async fn write_until(
        self,
        mut client: impl Client,
        mut pauses: Option<Pauses>,
        begin: Instant,
        end: Instant,
    ) -> Result<Vec<f32>> {
        let (mut latencies, mut sent) = (Vec::new(), Instant::now());
        while sent < end {
            if let Some(pauses) = &mut pauses {
                let pause = pauses.draw();
                if sent + pause >= end {
                    break;
                }
                pauses.sleep(pause).await;
                sent = Instant::now();
            }
            client.write(vec![7; self.command_bytes].into()).await?;
            let answered = Instant::now();
            if (begin..end).contains(&answered) {
                latencies.push((answered - sent).as_secs_f32() * 1e3);
            }
            sent = answered;
        }
        Ok(latencies)
    }
}
