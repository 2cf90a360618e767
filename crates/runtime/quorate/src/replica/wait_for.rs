//! Waiting for a condition on the local state, for every kind of replica.

use super::{
    NotReady, Observer, Replica, RequestError, StoredObserver, StoredReplica, SubmitError,
};
use crate::stored::Store;
use crate::{Index, StateMachine};
use parking_lot::Mutex;
use quorate_process::task::panic_text;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::Ordering;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::sleep;

/// The pause after a failed attempt to catch up.
const PAUSE: Duration = Duration::from_millis(50);

impl<S: StateMachine> Replica<S> {
    /// Waits until `find` returns a value for this member's state, and returns that value. Use it for a long poll, or for a job
    /// that carries out effects. There is no time limit; dropping the future ends the wait.
    ///
    /// `find` is called at once, and again after each batch of commands, so it may miss a state that the same batch has changed
    /// again. Like [`Replica::query_local`], it can see an outdated state. It runs on the node's own task without a copy of the
    /// state, so keep it short.
    ///
    /// A restart never takes it back to a state before one that this member has shown. So after a start, `find` is not called
    /// until the member has caught up once, which needs a majority. [`Replica::ready`] does that too.
    ///
    /// # Errors
    ///
    /// If the replica has stopped, its state [differs](NotReady::Differs), or `find` panics.
    pub async fn wait_for<T: Send + 'static>(
        &self,
        find: impl FnMut(&S) -> Option<T> + Send + 'static,
    ) -> Result<T, RequestError> {
        while !self.0.is_past_start.load(Ordering::Acquire) {
            pause_if_retryable(self.catch_up().await).await?;
        }
        let (sender, found) = oneshot::channel();
        let waiter = Mutex::new((find, Some(sender), None));
        let checksums = self.0.checksums.clone();
        let has_found = move |state: &S, applied: Index| {
            if S::checksum_version().is_some() && checksums.is_in_minority() {
                // Without its sender, the caller cannot wait for ever if the finding ends meanwhile.
                waiter.lock().1 = None;
                return true;
            }
            let (find, sender, examined) = &mut *waiter.lock();
            // The driver also asks after each heartbeat.
            if examined.replace(applied) == Some(applied) {
                return false;
            }
            let found = catch_unwind(AssertUnwindSafe(|| find(state))).transpose();
            let found = found.and_then(|found| Some((found, sender.take()?)));
            // The send fails if the caller has gone.
            found.map(|(found, sender)| sender.send(found)).is_some()
        };
        let waited = self.0.engine.wait_until(Box::new(has_found)).await;
        waited.map_err(|_| RequestError::Stopped)?;
        let found = found.await.map_err(|_| NotReady::Differs(self.id()))?;
        found.map_err(|panic| RequestError::QueryPanicked {
            message: panic_text(&*panic),
        })
    }

    /// [`Replica::has_caught_up`] would not do, because a deposed leader can make it true.
    async fn catch_up(&self) -> Result<(), RequestError> {
        let reached = async {
            let index = (self.0.read_index)(self).await?;
            let reached = self.0.engine.reach(index).await;
            reached.map_err(|_| SubmitError::Stopped)
        };
        tokio::select! {
            biased;
            () = self.stopped() => return Err(RequestError::Stopped),
            reached = reached => reached?,
        }
        self.0.is_past_start.store(true, Ordering::Release);
        Ok(())
    }
}

impl<S: StateMachine> Observer<S> {
    /// See [`Replica::wait_for`]. `find` runs on the caller's task, and the observer applies nothing meanwhile.
    ///
    /// # Errors
    ///
    /// [`RequestError::Stopped`] only.
    pub async fn wait_for<T>(
        &self,
        mut find: impl FnMut(&S) -> Option<T>,
    ) -> Result<T, RequestError> {
        while !self.is_past_start() {
            pause_if_retryable(self.catch_up().await).await?;
        }
        loop {
            match self.look(&mut find)? {
                (Some(found), _) => return Ok(found),
                (None, applied) => self.wait_for_index(applied.next()).await?,
            }
        }
    }
}

/// Defines `wait_for` for a type with a store. These types have methods of the same names, but no common trait.
macro_rules! wait_for_store {
    ($(#[$doc:meta])* $type:ident) => {
        impl<S: Store> $type<S> {
            $(#[$doc])*
            pub async fn wait_for<T: Send + 'static>(
                &self,
                mut find: impl FnMut(&S::Reader) -> Option<T> + Send + 'static,
            ) -> Result<T, RequestError> {
                while !self.is_past_start()? {
                    pause_if_retryable(self.catch_up().await).await?;
                }
                loop {
                    // The index is read first, so that a command which the reader lacks ends the wait below.
                    let applied = self.store_status().applied;
                    find = match self.query_local(lend(find)).await? {
                        Ok(found) => return Ok(found),
                        Err(find) => find,
                    };
                    self.changed(applied).await?;
                }
            }
        }
    };
}

wait_for_store! {
    /// See [`Replica::wait_for`]. `find` gets a reader, and runs on a blocking thread; its panic is that of the caller.
    ///
    /// # Errors
    ///
    /// As for [`StoredReplica::query_local`].
    StoredReplica
}

wait_for_store! {
    /// See [`StoredReplica::wait_for`].
    ///
    /// # Errors
    ///
    /// As for [`StoredObserver::query_local`].
    StoredObserver
}

/// Fails only if another attempt cannot succeed.
async fn pause_if_retryable(attempt: Result<(), RequestError>) -> Result<(), RequestError> {
    match attempt {
        Err(error) if error.is_retryable() => sleep(PAUSE).await,
        attempt => attempt?,
    }
    Ok(())
}

/// A read that calls `find` on another thread, and gives it back if it has found nothing.
fn lend<R, T, F: FnMut(&R) -> Option<T>>(mut find: F) -> impl FnOnce(&R) -> Result<T, F> {
    move |reader| find(reader).ok_or(find)
}
