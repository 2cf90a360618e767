//! The owner of lasting tasks, which ends them and notices their panics.

use super::Boxed;
use crate::testing::must_panic;
use std::any::Any;
use std::future::poll_fn;
use std::panic::{self, AssertUnwindSafe};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Poll;
use std::time::Duration;
use std::{fmt, io, thread};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::timeout;

/// The time for which [`Tasks::stop`] waits for a task that is blocked in synchronous code.
const STOP_TIMEOUT: Duration = Duration::from_secs(2);

/// A lasting task has panicked, or has ended although it must not.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the task \"{name}\" {what}")]
pub struct TaskFailure {
    name: &'static str,
    what: String,
}

/// Named tasks that last as long as a part of a program. They are aborted by [`Tasks::stop`], or when the last clone is dropped.
///
/// A panic ends only its own task. It is logged and kept, and the program decides what follows; see [`Tasks::failed`].
#[derive(Clone, Default)]
pub struct Tasks(Arc<Owner>);

#[derive(Default)]
struct Owner {
    running: Mutex<Running>,
    /// Each task holds a receiver, and drops it after everything else.
    alive: watch::Sender<()>,
    failure: Reporter,
}

#[derive(Default)]
struct Running {
    set: Vec<JoinHandle<()>>,
    is_stopped: bool,
}

impl Tasks {
    /// Another owner, which is stopped separately. The two report each other's failures.
    pub fn sibling(&self) -> Tasks {
        Tasks(Arc::new(Owner {
            failure: self.0.failure.clone(),
            ..Owner::default()
        }))
    }

    /// Starts a task that may end by itself. Must be called within a tokio runtime.
    pub fn spawn(&self, name: &'static str, work: impl Future + Send + 'static) -> AbortHandle {
        self.start(name, erase(work), true)
    }

    /// Like [`Tasks::spawn`], but the end of `work` is a failure too.
    pub fn spawn_endless(
        &self,
        name: &'static str,
        work: impl Future + Send + 'static,
    ) -> AbortHandle {
        self.start(name, erase(work), false)
    }

    fn start(&self, name: &'static str, work: Boxed<'static, ()>, may_end: bool) -> AbortHandle {
        tracing::debug!(name, "a task starts");
        let task = Task {
            work,
            name,
            may_end,
            must_panic: must_panic(name),
            failure: self.0.failure.clone(),
            _alive: self.0.alive.subscribe(),
        };
        // A runtime that is shutting down drops the task at once, and its destructors may start others.
        let spawned = super::spawn(task.run());
        let handle = spawned.abort_handle();
        let mut running = self.running();
        running.set.retain(|it| !it.is_finished());
        match running.is_stopped {
            true => handle.abort(),
            false => running.set.push(spawned),
        }
        handle
    }

    /// Starts a named thread whose panic is a failure of these tasks. The caller must end it.
    ///
    /// # Errors
    ///
    /// If the operating system refuses the thread.
    pub fn spawn_thread(
        &self,
        name: &'static str,
        work: Box<dyn FnOnce() + Send>,
    ) -> io::Result<thread::JoinHandle<()>> {
        self.spawn_thread_holding(name, work, Box::new(()))
    }

    /// Like [`Tasks::spawn_thread`], and drops `guard` last, so that its observers already find the failure.
    ///
    /// # Errors
    ///
    /// If the operating system refuses the thread.
    pub fn spawn_thread_holding(
        &self,
        name: &'static str,
        work: Box<dyn FnOnce() + Send>,
        guard: Box<dyn Send>,
    ) -> io::Result<thread::JoinHandle<()>> {
        tracing::debug!(name, "a thread starts");
        let failure = self.0.failure.clone();
        thread::Builder::new().name(name.to_owned()).spawn(move || {
            let run = || {
                assert!(!must_panic(name), "a test names this thread");
                work();
            };
            if let Err(panic) = panic::catch_unwind(AssertUnwindSafe(run)) {
                failure.report_panic(name, &*panic);
            }
            drop(guard);
        })
    }

    /// The first failure.
    pub fn failure(&self) -> Option<TaskFailure> {
        self.0.failure.0.borrow().clone()
    }

    /// Waits for the first failure.
    pub async fn failed(&self) -> TaskFailure {
        let mut changes = self.0.failure.0.subscribe();
        loop {
            if let Some(failure) = self.failure() {
                return failure;
            }
            // `self` has the sender, so there is no error.
            let _ = changes.changed().await;
        }
    }

    /// Waits until no task runs.
    pub async fn finished(&self) {
        self.0.alive.closed().await;
    }

    /// Aborts all tasks, also later ones, and waits up to two seconds until they have dropped what they hold.
    pub async fn stop(&self) {
        self.running().abort();
        if timeout(STOP_TIMEOUT, self.finished()).await.is_err() {
            let tasks = self.0.alive.receiver_count();
            tracing::warn!(
                tasks,
                "the shutdown continues without tasks that are blocked"
            );
        }
    }

    fn running(&self) -> MutexGuard<'_, Running> {
        (self.0.running.lock()).unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Tasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Tasks").field(&self.failure()).finish()
    }
}

impl Running {
    fn abort(&mut self) {
        self.is_stopped = true;
        self.set.iter().for_each(JoinHandle::abort);
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.abort();
    }
}

#[derive(Clone, Default)]
struct Reporter(watch::Sender<Option<TaskFailure>>);

impl Reporter {
    fn report(&self, name: &'static str, what: String) {
        let failure = TaskFailure { name, what };
        (self.0).send_modify(|first| _ = first.get_or_insert_with(|| failure.clone()));
        tracing::error!("{failure}");
    }

    fn report_panic(&self, name: &'static str, panic: &(dyn Any + Send)) {
        self.report(name, format!("has panicked: {}", super::panic_text(panic)));
    }
}

struct Task {
    work: Boxed<'static, ()>,
    name: &'static str,
    may_end: bool,
    must_panic: bool,
    failure: Reporter,
    _alive: watch::Receiver<()>,
}

impl Task {
    fn run(mut self) -> impl Future<Output = ()> {
        poll_fn(move |cx| {
            let poll = || {
                assert!(!self.must_panic, "a test names this task");
                self.work.as_mut().poll(cx)
            };
            match panic::catch_unwind(AssertUnwindSafe(poll)) {
                Ok(Poll::Pending) => return Poll::Pending,
                Ok(Poll::Ready(())) if self.may_end => {}
                Ok(Poll::Ready(())) => self.failure.report(self.name, "has ended".to_owned()),
                Err(panic) => self.failure.report_panic(self.name, &*panic),
            }
            Poll::Ready(())
        })
    }
}

impl Drop for Task {
    fn drop(&mut self) {
        tracing::debug!(name = self.name, "a task ends");
    }
}

fn erase(work: impl Future + Send + 'static) -> Boxed<'static, ()> {
    let mut work = Box::pin(work);
    Box::pin(poll_fn(move |cx| work.as_mut().poll(cx).map(drop)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::future::pending;
    use tokio::sync::oneshot;

    /// Starts a task that waits for ever. The result is closed when the task has dropped what it holds.
    fn waiting(tasks: &Tasks) -> oneshot::Receiver<()> {
        let (held, dropped) = oneshot::channel();
        tasks.spawn_endless("waiting", async move {
            let _held = held;
            pending::<()>().await;
        });
        dropped
    }

    #[tokio::test]
    async fn the_first_panic_is_kept_and_ends_no_other_task() {
        let tasks = Tasks::default();
        let (sibling, mut other) = (tasks.sibling(), waiting(&tasks));
        tasks.spawn("brief", async {});
        sibling.spawn("first", async { panic!("on purpose") });
        let failure = tasks.failed().await;
        sibling.spawn("second", async { panic!("later") });
        sibling.finished().await;
        assert_eq!(tasks.failure().as_ref(), Some(&failure));
        assert_eq!(
            failure.to_string(),
            "the task \"first\" has panicked: on purpose"
        );
        sibling.stop().await;
        assert_eq!(other.try_recv(), Err(oneshot::error::TryRecvError::Empty));
    }

    #[tokio::test]
    async fn the_end_of_an_endless_task_and_the_panic_of_a_thread_are_failures() {
        let [ended, panicked] = [(); 2].map(|()| Tasks::default());
        ended.spawn_endless("loop", async {});
        assert_eq!(
            ended.failed().await.to_string(),
            "the task \"loop\" has ended"
        );
        let number = std::hint::black_box(7);
        let work = Box::new(move || panic!("number {number}"));
        panicked.spawn_thread("sealer", work).unwrap();
        let failure = panicked.failed().await.to_string();
        assert_eq!(failure, "the task \"sealer\" has panicked: number 7");
    }

    #[tokio::test]
    async fn tasks_end_with_a_stop_after_it_and_with_their_owner() {
        let tasks = Tasks::default();
        let mut before = waiting(&tasks);
        tasks.stop().await;
        assert_eq!(before.try_recv(), Err(oneshot::error::TryRecvError::Closed));
        assert!(waiting(&tasks).await.is_err());
        assert_eq!(tasks.failure(), None);
        let dropped = waiting(&Tasks::default());
        assert!(dropped.await.is_err());
    }
}
