//! Watchers of a history that the tests write: their messages, and how often they are woken.

use super::cursor::{PROGRESS, PROGRESS_IDLE};
use super::history::BATCH;
use super::*;
use crate::extension::Extension;
use crate::proto::WatchResponse;
use crate::state::WriteOptions;
use futures_util::stream::{self, BoxStream, StreamExt};
use quorate::StateMachine;
use quorate_intervals::Interval;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::task::{Context, Poll, Wake, Waker};
use tokio::time::sleep;

struct Member {
    history: Arc<Mutex<History>>,
    health: watch::Sender<Result<(), Ended>>,
}

impl Member {
    fn new() -> Self {
        Member {
            history: Arc::default(),
            health: watch::Sender::new(Ok(())),
        }
    }

    fn put(&self, revision: u64, key: &str) {
        self.history.lock().add(WatchResponse {
            key: key.to_owned().into(),
            revision,
            ..WatchResponse::default()
        });
    }

    fn open(&self, range: Interval, after: u64, wants_progress: bool) -> Result<Watch, Compacted> {
        let watched = Watched {
            range,
            after,
            wants_progress,
        };
        let cursor = Cursor::open(self.history.clone(), self.health.subscribe(), watched)?;
        let next = |mut cursor: Cursor| async move { Some((cursor.next().await, cursor)) };
        Ok(Watch {
            batches: stream::unfold(cursor, next).boxed(),
            wakes: Arc::default(),
        })
    }

    /// A sleeping watch of one key from the beginning, without progress messages.
    fn watch(&self, key: &str) -> Watch {
        let mut watch = self.open(only(key), 0, false).unwrap();
        assert_eq!(watch.revisions(), Ok(vec![]));
        watch
    }
}

fn only(key: &str) -> Interval {
    Interval::new(key.to_owned().into(), Some(format!("{key}\0").into()))
}

#[derive(Default)]
struct Wakes(AtomicUsize);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Relaxed);
    }
}

/// A cursor that is polled by hand.
struct Watch {
    batches: BoxStream<'static, Result<Vec<WatchResponse>, Ended>>,
    wakes: Arc<Wakes>,
}

impl Watch {
    /// The wake-ups since the last call.
    fn wakes(&self) -> usize {
        self.wakes.0.swap(0, Relaxed)
    }

    /// The next batch, which is empty if the watch sleeps.
    fn poll(&mut self) -> Result<Vec<WatchResponse>, Ended> {
        let waker = Waker::from(self.wakes.clone());
        let batches = &mut self.batches;
        // tokio's budget for one task would interrupt a test that polls many watches.
        let mut next = tokio::task::unconstrained(batches.next());
        match std::pin::Pin::new(&mut next).poll(&mut Context::from_waker(&waker)) {
            Poll::Ready(batch) => batch.unwrap(),
            Poll::Pending => Ok(Vec::new()),
        }
    }

    fn revisions(&mut self) -> Result<Vec<u64>, Ended> {
        Ok(self.poll()?.iter().map(|it| it.revision).collect())
    }

    fn is_compacted(&mut self) -> bool {
        matches!(self.poll(), Err(Ended::Compacted(_)))
    }
}

#[tokio::test]
async fn a_write_wakes_only_the_watches_on_its_key() {
    let member = Member::new();
    let mut watches = Vec::from_iter((0..1000).map(|n| member.watch(&format!("w/{n}"))));
    (1..=100).for_each(|revision| member.put(revision, "w/other"));
    member.put(101, "w/7");
    assert_eq!(watches[7].wakes(), 1);
    assert_eq!(watches.iter().map(Watch::wakes).sum::<usize>(), 0);
    assert_eq!(watches[7].revisions(), Ok(vec![101]));
    drop(watches);
    assert!(!member.history.lock().has_watchers());
}

#[tokio::test]
async fn watches_of_random_ranges_agree_with_a_list_of_all_changes() {
    struct Model {
        watch: Watch,
        expected: Vec<(u64, Bytes)>,
        contains: Box<dyn Fn(&str) -> bool>,
        after: u64,
        is_asleep: bool,
    }
    let key = |rng: &mut StdRng| {
        let letters = (0..rng.random_range(0..3)).map(|_| rng.random_range('a'..='d'));
        String::from_iter(letters)
    };
    for seed in 0..20 {
        let (rng, member) = (&mut StdRng::seed_from_u64(seed), Member::new());
        let (mut all, mut models) = (Vec::<(u64, String)>::new(), Vec::<Model>::new());
        for revision in (2..400).step_by(2) {
            if rng.random_bool(0.3) {
                let (start, end) = (key(rng), rng.random_bool(0.8).then(|| key(rng)));
                let range = Interval::new(start.clone().into(), end.clone().map(Bytes::from));
                let contains =
                    move |key: &str| *start <= *key && end.as_deref().is_none_or(|end| key < end);
                // A watch can come from a member that is ahead.
                let after = rng.random_range(0..revision + 9);
                let missed = all.iter().filter(|it| it.0 > after && contains(&it.1));
                models.push(Model {
                    watch: member.open(range, after, false).unwrap(),
                    expected: missed.map(|it| (it.0, it.1.clone().into())).collect(),
                    contains: Box::new(contains),
                    after,
                    is_asleep: false,
                });
            }
            models.retain(|_| rng.random_bool(0.99));

            let keys = Vec::from_iter((0..rng.random_range(1..4)).map(|_| key(rng)));
            keys.iter().for_each(|key| member.put(revision, key));
            for model in &mut models {
                let is_wanted = |key: &&String| revision > model.after && (model.contains)(key);
                let wanted = keys.iter().filter(is_wanted);
                (model.expected).extend(wanted.map(|key| (revision, key.clone().into())));
                let must_wake = model.is_asleep && !model.expected.is_empty();
                assert_eq!(model.watch.wakes(), usize::from(must_wake), "seed {seed}");
                model.is_asleep &= !must_wake;
                if rng.random_bool(0.4) {
                    let last = model.expected.get(BATCH - 1).map_or(revision, |it| it.0);
                    let length = model.expected.partition_point(|it| it.0 <= last);
                    let batch = model.watch.poll().unwrap().into_iter();
                    let batch = Vec::from_iter(batch.map(|it| (it.revision, it.key)));
                    let expected = Vec::from_iter(model.expected.drain(..length));
                    assert_eq!(batch, expected, "seed {seed}");
                    model.is_asleep = batch.is_empty();
                }
            }
            all.extend(keys.into_iter().map(|key| (revision, key)));
        }
    }
}

#[tokio::test]
async fn a_watch_is_compacted_only_if_it_has_lost_a_change_of_its_own() {
    let member = Member::new();
    let (mut idle, mut slow) = (member.watch("idle"), member.watch("slow"));
    member.put(1, "slow");
    let last = CHANGES_MAX as u64 + 2;
    member.put(2, "other");
    let mut unpolled = member.open(only("idle"), 0, false).unwrap();
    (3..=last).for_each(|revision| member.put(revision, "other"));
    member.put(last + 1, "idle");
    assert_eq!(idle.revisions(), Ok(vec![last + 1]));
    assert_eq!(unpolled.revisions(), Ok(vec![last + 1]));
    assert!(slow.is_compacted());

    assert!(member.open(only("idle"), 3, false).is_ok());
    let refused = member.open(only("idle"), 2, false).err().unwrap();
    assert!(refused.to_string().starts_with("compacted: "), "{refused}");
}

#[tokio::test]
async fn changes_of_other_keys_between_two_batches_may_be_discarded() {
    let member = Member::new();
    let mut watch = member.watch("own");
    (1..=BATCH as u64).for_each(|revision| member.put(revision, "own"));
    member.put(100, "other");
    member.put(101, "own");
    assert_eq!(watch.poll().unwrap().len(), BATCH);
    (1..CHANGES_MAX as u64).for_each(|n| member.put(101 + n, "other"));
    assert_eq!(watch.revisions(), Ok(vec![101]));
}

#[tokio::test]
async fn the_bytes_of_the_retained_changes_are_limited() {
    let (member, key) = (Member::new(), "k".repeat(BYTES_MAX / 2));
    (1..=3).for_each(|revision| member.put(revision, &key));
    let open = |after| member.open(Interval::new(Bytes::new(), None), after, false);
    assert_eq!(open(1).unwrap().revisions(), Ok(vec![2, 3]));
    assert!(open(0).is_err());
}

#[tokio::test]
async fn a_gap_ends_the_sleeping_watches_that_started_before_its_end() {
    let member = Member::new();
    let mut before = member.watch("a");
    let mut ahead = member.open(only("a"), 9, false).unwrap();
    assert_eq!(ahead.revisions(), Ok(vec![]));
    member.put(5, "other");
    member.history.lock().add_gap(5);
    assert_eq!(before.wakes(), 0);
    member.history.lock().add_gap(9);
    assert_eq!((before.wakes(), ahead.wakes()), (1, 0));
    member.put(10, "a");
    assert!(before.is_compacted());
    assert_eq!(ahead.revisions(), Ok(vec![10]));
}

#[tokio::test]
async fn a_deletion_of_too_many_keys_ends_only_the_watches_on_its_prefix() {
    let (member, mut map) = (Member::new(), Map::new());
    let (mut inside, mut outside) = (member.watch("many/new"), member.watch("other"));
    let last = CHANGES_MAX as u64 + 1;
    for index in 1..=last {
        let (key, value) = (format!("many/{index}").into(), Bytes::new());
        map.apply(Index(index), &Command::Put { key, value });
    }
    let index = Index(last + 1);
    let command = Extension::DeletePrefix("many/".into()).into_command(WriteOptions::default());
    let change = Change {
        index,
        response: map.apply(index, &command),
        command,
    };
    record(&mut member.history.lock(), &change, index.0);
    assert_eq!((inside.wakes(), outside.wakes()), (1, 0));
    assert!(inside.is_compacted());
    assert!(member.open(only("many/1"), last, false).is_err());
    member.put(last + 2, "other");
    assert_eq!(outside.revisions(), Ok(vec![last + 2]));
}

#[tokio::test]
async fn a_sleeping_watch_ends_when_its_member_is_cut_off_stalls_or_stops() {
    for ended in [Ended::NoLeader(LOOK), Ended::Stalled("the disk".into())] {
        let member = Member::new();
        let mut watch = member.watch("a");
        member.health.send_modify(|it| *it = Err(ended.clone()));
        assert_eq!((watch.wakes(), watch.poll()), (1, Err(ended)));
    }
    let member = Member::new();
    let (mut idle, mut served) = (member.watch("a"), member.watch("b"));
    member.put(1, "b");
    drop(member);
    assert_eq!((idle.wakes(), idle.poll()), (1, Err(Ended::Stopped)));
    assert_eq!(served.revisions(), Ok(vec![1]));
    assert_eq!(served.poll(), Err(Ended::Stopped));
}

#[tokio::test(start_paused = true)]
async fn progress_follows_changes_of_other_keys_at_most_once_in_an_interval() {
    let member = Member::new();
    let mut silent = member.watch("a");
    let mut watch = member.open(only("a"), 0, true).unwrap();
    let progress = |revision| {
        Ok(vec![WatchResponse {
            revision,
            progress: true,
            ..WatchResponse::default()
        }])
    };
    assert_eq!(watch.poll(), Ok(vec![]));
    (1..=100).for_each(|revision| member.put(revision, "other"));
    sleep(PROGRESS / 2).await;
    assert_eq!((watch.wakes(), watch.poll()), (0, Ok(vec![])));
    sleep(PROGRESS).await;
    assert_eq!((watch.wakes(), watch.poll()), (1, progress(100)));

    // Later messages wait for the long interval, during which writes do not wake the watch.
    assert_eq!(watch.poll(), Ok(vec![]));
    member.put(101, "other");
    sleep(2 * PROGRESS).await;
    assert_eq!((watch.wakes(), watch.poll()), (1, Ok(vec![])));
    (102..=200).for_each(|revision| member.put(revision, "other"));
    sleep(PROGRESS_IDLE / 2).await;
    assert_eq!((watch.wakes(), watch.poll()), (0, Ok(vec![])));
    sleep(PROGRESS_IDLE).await;
    assert_eq!((watch.wakes(), watch.poll()), (1, progress(200)));

    // Without changes there is no message, and the timer is not started again.
    for wakes in [1, 1, 0] {
        assert_eq!(watch.poll(), Ok(vec![]));
        sleep(2 * PROGRESS_IDLE).await;
        assert_eq!(watch.wakes(), wakes);
    }
    member.put(201, "other");
    assert_eq!((watch.wakes(), watch.poll()), (1, progress(201)));
    assert_eq!((silent.wakes(), silent.poll()), (0, Ok(vec![])));

    // Progress does not overtake a change.
    for _ in 0..2 {
        assert_eq!(watch.poll(), Ok(vec![]));
        sleep(2 * PROGRESS_IDLE).await;
    }
    member.put(202, "a");
    member.put(203, "other");
    assert_eq!(watch.revisions(), Ok(vec![202]));
    for poll in 0..6 {
        let expected = if poll == 2 { progress(203) } else { Ok(vec![]) };
        assert_eq!(watch.poll(), expected, "poll {poll}");
        sleep(2 * PROGRESS_IDLE).await;
    }
    drop((watch, silent));
    assert!(!member.history.lock().has_watchers());
}

#[tokio::test(start_paused = true)]
async fn progress_comes_early_when_writes_threaten_the_position_of_an_idle_watch() {
    /// Lets the shortest interval pass, in which the watch gets no message.
    async fn rest(watch: &mut Watch) {
        assert_eq!(watch.revisions(), Ok(vec![]));
        sleep(2 * PROGRESS).await;
        assert_eq!(watch.revisions(), Ok(vec![]));
        watch.wakes();
    }
    let member = Member::new();
    let mut watch = member.open(only("a"), 0, true).unwrap();
    rest(&mut watch).await;
    member.put(1, "other");
    assert_eq!(watch.revisions(), Ok(vec![1]));

    let quarter = CHANGES_MAX as u64 / 4;
    rest(&mut watch).await;
    (2..quarter).for_each(|revision| member.put(revision, "other"));
    assert_eq!(watch.wakes(), 0);
    member.put(quarter, "other");
    assert_eq!((watch.wakes(), watch.revisions()), (1, Ok(vec![quarter])));

    let large = "k".repeat(BYTES_MAX / 4);
    rest(&mut watch).await;
    member.put(10_000, &large);
    assert_eq!((watch.wakes(), watch.revisions()), (1, Ok(vec![10_000])));

    rest(&mut watch).await;
    member.history.lock().add_large_deletion(b"many/", 10_001);
    assert_eq!((watch.wakes(), watch.revisions()), (1, Ok(vec![10_001])));

    // The shortest interval applies to these messages too.
    member.put(10_002, &large);
    assert_eq!(watch.revisions(), Ok(vec![]));
    sleep(2 * PROGRESS).await;
    assert_eq!(watch.revisions(), Ok(vec![10_002]));
}
