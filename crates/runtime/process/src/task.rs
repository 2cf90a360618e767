//! Starts tokio tasks, each with an owner and with its type erased.
//!
//! | the task | starts with | its panic |
//! |---|---|---|
//! | lasts as long as a node, a server or a client | [`Tasks::spawn`] | is kept by its owner, and a server exits |
//! | serves one request, stream or cleanup | [`spawn_for_request`] | fails only that request |
//! | has a result that its caller awaits | [`spawn`], [`spawn_blocking`] | is that result |
//!
//! A lasting task must not drop the panic of work that it has started, or continue with the values that this work has changed.
//! [`Blocking::finish`] and [`resume_panic`] pass the panic on to its owner. A lasting thread starts with [`Tasks::spawn_thread`].
//!
//! The compiler generates tokio's task code again for each type of future or closure that is spawned. These functions box
//! the work first, so that all tasks with the same output share one copy. That costs one allocation for each task.
//! `clippy.toml` forbids tokio's own functions.

#![expect(clippy::disallowed_methods, reason = "their replacements")]

mod owner;

pub use owner::{TaskFailure, Tasks};

use std::any::Any;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};
use tokio::runtime::Handle;
use tokio::task::{AbortHandle, JoinError, JoinHandle, JoinSet};

/// The message of a caught panic.
pub fn panic_text(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let text = text.or(panic.downcast_ref::<&str>().copied());
    text.unwrap_or("no message").to_owned()
}

/// A future whose type is erased.
///
/// An `async fn` is compiled in every crate that awaits it, with all that it awaits in turn. A function without type
/// parameters that returns this is compiled once, in its own crate.
pub type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Like [`tokio::spawn`].
#[track_caller]
#[must_use = "a task needs an owner: await it, or use `Tasks::spawn` or `spawn_for_request`"]
pub fn spawn<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
    tokio::spawn::<Boxed<T>>(Box::pin(future))
}

/// Starts a task that ends with one request, stream or cleanup. Outside a runtime, as in a late destructor, it does nothing.
pub fn spawn_for_request<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) {
    if Handle::try_current().is_ok() {
        drop(spawn(future));
    }
}

/// Starts a task of a test, which ends with the test's runtime.
#[track_caller]
pub fn spawn_in_test<T: Send + 'static>(future: impl Future<Output = T> + Send + 'static) {
    drop(spawn(future));
}

/// Adds [`spawn_boxed`](Self::spawn_boxed) to a [`JoinSet`] and to the [`Handle`] of a runtime.
pub trait SpawnBoxed<T> {
    /// The handle of the new task.
    type Spawned;

    /// Like this type's own `spawn`.
    fn spawn_boxed(self, future: impl Future<Output = T> + Send + 'static) -> Self::Spawned;
}

impl<T: Send + 'static> SpawnBoxed<T> for &mut JoinSet<T> {
    type Spawned = AbortHandle;

    #[track_caller]
    fn spawn_boxed(self, future: impl Future<Output = T> + Send + 'static) -> AbortHandle {
        self.spawn::<Boxed<T>>(Box::pin(future))
    }
}

impl<T: Send + 'static> SpawnBoxed<T> for &Handle {
    type Spawned = JoinHandle<T>;

    fn spawn_boxed(self, future: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.spawn::<Boxed<T>>(Box::pin(future))
    }
}

/// Like [`tokio::task::spawn_blocking`]. The result is erased too, so all callers share one copy of the task code.
#[track_caller]
pub fn spawn_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Blocking<T> {
    Blocking {
        task: start_blocking(Box::new(move || Box::new(work()))),
        result: PhantomData,
    }
}

type Erased = Box<dyn Any + Send>;

#[track_caller]
fn start_blocking(work: Box<dyn FnOnce() -> Erased + Send>) -> JoinHandle<Erased> {
    tokio::task::spawn_blocking(work)
}

/// The result of [`spawn_blocking`]. The work continues if this is dropped.
#[derive(Debug)]
pub struct Blocking<T> {
    task: JoinHandle<Erased>,
    result: PhantomData<fn() -> T>,
}

impl<T: 'static> Blocking<T> {
    /// Waits for the work, and treats its result like [`resume_panic`].
    pub async fn finish(self) -> Option<T> {
        resume_panic(self.await)
    }
}

/// Returns the output of a task, or `None` if the task was cancelled, as when the runtime shuts down. The task's panic
/// continues in the caller, so that the caller's owner learns of it.
pub fn resume_panic<T>(result: Result<T, JoinError>) -> Option<T> {
    match result.map_err(JoinError::try_into_panic) {
        Err(Ok(panic)) => std::panic::resume_unwind(panic),
        result => result.ok(),
    }
}

impl<T: 'static> Future for Blocking<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Poll::Ready(result) = Pin::new(&mut self.task).poll(cx) else {
            return Poll::Pending;
        };
        Poll::Ready(match result {
            Ok(erased) => Ok(*erased.downcast().expect("the work returns this type")),
            Err(error) => Err(error),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::sync::oneshot;

    #[tokio::test]
    async fn blocking_work_returns_its_result_or_its_panic() {
        assert_eq!(spawn_blocking(|| vec![1, 2]).await.unwrap(), [1, 2]);
        let panicked = spawn_blocking::<()>(|| panic!("on purpose")).await;
        assert!(panicked.unwrap_err().is_panic());
    }

    #[tokio::test]
    async fn panic_of_finished_work_reaches_the_owner_and_a_cancellation_does_not() {
        assert_eq!(spawn_blocking(|| 7).finish().await, Some(7));
        let cancelled = spawn(std::future::pending::<u8>());
        cancelled.abort();
        assert_eq!(resume_panic(cancelled.await), None);

        let tasks = Tasks::default();
        tasks.spawn("scrub", spawn_blocking::<u8>(|| panic!("a bug")).finish());
        tasks.finished().await;
        let failure = tasks.failure().unwrap().to_string();
        assert_eq!(failure, "the task \"scrub\" has panicked: a bug");
    }

    #[tokio::test]
    async fn blocking_work_runs_without_being_awaited() {
        let (done, is_done) = oneshot::channel();
        spawn_blocking(move || done.send(7));
        assert_eq!(is_done.await, Ok(7));
    }
}
