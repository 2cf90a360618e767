//! Random pauses between a client's requests, which make the clients independent of each other.
//!
//! Clients that send again as soon as they are answered fall into step, because one sync answers all of them. A request then
//! rarely arrives while a sync is in progress. tokio's timers would release the clients together at every millisecond, so
//! a thread ends the pauses instead.
//!
//! `benches/openraft` includes this file, which therefore uses only the standard library and tokio.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::time::{Duration, Instant};
use std::{io, thread};

use tokio::sync::oneshot;

/// The end of a pause, and the channel that wakes its client.
type Alarm = (Instant, oneshot::Sender<()>);

/// The pauses of one client, which are distributed uniformly between zero and a maximum.
pub(crate) struct Pauses {
    longest: Duration,
    random: DefaultHasher,
    timer: Sender<Alarm>,
}

impl Pauses {
    /// Returns the pauses of any number of clients. They share a thread, which ends when all of them are dropped.
    pub(crate) fn start(longest: Duration, seed: u64) -> io::Result<impl Iterator<Item = Self>> {
        let (timer, alarms) = mpsc::channel();
        thread::Builder::new()
            .name("pauses".to_owned())
            .spawn(move || run_timer(&alarms))?;
        Ok((0_u64..).map(move |client| {
            let mut random = DefaultHasher::new();
            (seed, client).hash(&mut random);
            Pauses {
                longest,
                random,
                timer: timer.clone(),
            }
        }))
    }

    /// Returns the length of the next pause.
    pub(crate) fn draw(&mut self) -> Duration {
        self.random.write_u8(0);
        let share = self.random.finish() as f64 / u64::MAX as f64;
        self.longest.mul_f64(share)
    }

    /// Waits for at least `pause`. On Linux, an idle machine adds about 0.1 ms.
    pub(crate) async fn sleep(&self, pause: Duration) {
        let (wake, woken) = oneshot::channel();
        let sent = self.timer.send((Instant::now() + pause, wake));
        let has_ended = sent.is_ok() && woken.await.is_ok();
        assert!(has_ended, "the timer runs as long as a client exists");
    }
}

fn run_timer(alarms: &Receiver<Alarm>) {
    let mut waiting: BTreeMap<Instant, Vec<oneshot::Sender<()>>> = BTreeMap::new();
    loop {
        let now = Instant::now();
        while let Some(first) = waiting.first_entry().filter(|it| *it.key() <= now) {
            for wake in first.remove() {
                // The client is gone if its run was interrupted.
                let _ = wake.send(());
            }
        }
        let next = waiting.keys().next();
        match alarms.recv_timeout(next.map_or(Duration::MAX, |end| *end - now)) {
            Ok((end, wake)) => waiting.entry(end).or_default().push(wake),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONGEST: Duration = Duration::from_millis(10);

    fn drawn(seed: u64, client: usize) -> Vec<Duration> {
        let mut pauses = Pauses::start(LONGEST, seed).unwrap().nth(client).unwrap();
        (0..2000).map(|_| pauses.draw()).collect()
    }

    #[test]
    fn pauses_depend_on_the_seed_and_the_client_only() {
        assert_eq!(drawn(1, 0), drawn(1, 0));
        assert_ne!(drawn(1, 0), drawn(1, 1));
        assert_ne!(drawn(1, 0), drawn(2, 0));
    }

    #[test]
    fn pauses_cover_their_range_in_steps_below_a_millisecond() {
        let mut counts = [0; 40];
        for pause in drawn(1, 0) {
            counts[(pause.as_micros() / 250) as usize] += 1;
        }
        assert!(counts.iter().all(|it| (15..100).contains(it)), "{counts:?}");
    }

    #[tokio::test]
    async fn a_short_pause_does_not_wait_for_an_earlier_long_one() {
        let pauses = Pauses::start(LONGEST, 1).unwrap().next().unwrap();
        let begun = Instant::now();
        tokio::select! {
            biased;
            () = pauses.sleep(Duration::from_secs(600)) => panic!("the long pause has ended first"),
            () = pauses.sleep(LONGEST) => assert!(begun.elapsed() >= LONGEST),
        }
    }
}
