//! The load that both systems get: clients that each wait for an answer before they write again.

use crate::Result;
use bytes::Bytes;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::sleep_until;

const WARM_UP: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub struct Load {
    pub clients: usize,
    pub duration: Duration,
    pub command_bytes: usize,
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
        let mut tasks = JoinSet::new();
        for client in clients {
            tasks.spawn(self.write_until(client, begin, end));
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
        println!(r#"{{"writes": {writes}, "syncs": {syncs}, "p50_ms": {p50}, "p99_ms": {p99}}}"#);
        std::future::pending().await
    }

    /// Returns the milliseconds of each write that was answered between `begin` and `end`.
    async fn write_until(
        self,
        mut client: impl Client,
        begin: Instant,
        end: Instant,
    ) -> Result<Vec<f32>> {
        let (mut latencies, mut sent) = (Vec::new(), Instant::now());
        while sent < end {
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
