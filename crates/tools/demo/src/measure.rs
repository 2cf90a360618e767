//! Measurements on local members, for `quorate bench consensus`.

use std::time::{Duration, Instant};

use bytes::Bytes;
use quorate_http_client::HttpClient;
use quorate_tool_support::Failure;

use crate::load::{self, Load, missing};
use crate::{Members, STEP_TIMEOUT, kv};

/// Counters of all members together, since their starts.
#[derive(Clone, Copy, Debug, Default)]
pub struct Counters {
    /// Messages sent to other members.
    pub messages: u64,
    /// Syncs of the record logs.
    pub syncs: u64,
}

impl Members {
    /// Starts all members, and waits until they have a leader.
    pub async fn start_all(&mut self) -> Result<(), Failure> {
        for id in self.ids() {
            self.start(id)?;
        }
        self.init().await?;
        self.leader_after(0, STEP_TIMEOUT).await.map(drop)
    }

    /// Reads the counters from the members' metrics.
    pub async fn counters(&self) -> Result<Counters, Failure> {
        let (http, mut counters) = (HttpClient::new(STEP_TIMEOUT), Counters::default());
        for address in self.metrics_addresses() {
            let failed =
                |why: String| Failure::Cluster(format!("reading the metrics at {address}: {why}"));
            let request =
                http::Request::get(format!("http://{address}/metrics")).body(Bytes::new());
            let request = request.map_err(|error| failed(error.to_string()))?;
            let answer = http
                .send(request)
                .await
                .map_err(|error| failed(error.to_string()))?;
            let text = String::from_utf8_lossy(&answer.body);
            let read = |name| sum(&text, name).ok_or_else(|| failed(format!("{name} is missing")));
            counters.messages += read("quorate_peer_messages_sent_total")?;
            counters.syncs += read("quorate_log_syncs_total")?;
        }
        Ok(counters)
    }

    /// Kills the leader under load, and returns the longest time in which no write was acknowledged. The member is then
    /// restarted, and has caught up when this returns.
    ///
    /// # Errors
    ///
    /// If the cluster does not recover, or an acknowledged write is lost.
    pub async fn fail_over(&mut self) -> Result<Duration, Failure> {
        let leader = self.leader_after(0, STEP_TIMEOUT).await?;
        let client = kv::client(self)?;
        let mut load = Load::start(&client);
        load.resumed(Instant::now(), STEP_TIMEOUT).await?;
        self.kill(leader.id)?;
        let killed = Instant::now();
        let next = self.leader_after(leader.term, STEP_TIMEOUT).await?;
        load.resumed(Instant::now(), STEP_TIMEOUT).await?;
        let silence = load.longest_silence(killed);
        let written = load.stop().await;
        let lost = missing(&written.acknowledged, &load::read(&client).await?).len();
        if lost > 0 {
            return Err(Failure::Cluster(format!(
                "{lost} acknowledged writes were lost with the leader"
            )));
        }
        let target = self.applied(next.id).await?;
        self.start(leader.id)?;
        self.caught_up(leader.id, target, STEP_TIMEOUT).await?;
        Ok(silence)
    }
}

/// The sum of the counter `name` over all of its labels; `None` if it has no sample.
fn sum(metrics: &str, name: &str) -> Option<u64> {
    let samples = metrics.lines().filter_map(|line| {
        let rest = line
            .strip_prefix(name)
            .filter(|rest| rest.starts_with([' ', '{']))?;
        rest.rsplit(' ').next()?.parse::<u64>().ok()
    });
    samples.reduce(u64::saturating_add)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_summed_over_its_labels() {
        let text =
            "# HELP sent 9\nsent{peer=\"1\"} 3\nsent{peer=\"2\"} 4\nsent_bytes 100\nsyncs 5\n";
        let sums = ["sent", "syncs", "other"].map(|name| sum(text, name));
        assert_eq!(sums, [Some(7), Some(5), None]);
    }
}
