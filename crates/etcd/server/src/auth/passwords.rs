//! Password hashes. They take tens of milliseconds by design, so few are computed at a time.

use crate::errors::{Reply, etcd_error};
use bytes::Bytes;
use quorate::spans::wait_span;
use quorate::task;
use std::sync::{Arc, LazyLock};
use tokio::sync::Semaphore;
use tonic::{Code, Status};

/// bcrypt ignores all further bytes.
const PASSWORD_BYTES_MAX: usize = 72;

/// Further requests are refused while this many wait.
const WAITING_MAX: usize = 4096;

static WAITING: Semaphore = Semaphore::const_new(WAITING_MAX);

/// A flood of logins leaves half of the cores to the other calls.
static RUNNING: LazyLock<Arc<Semaphore>> = LazyLock::new(|| {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    Arc::new(Semaphore::new(cores.div_ceil(2)))
});

async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Reply<T> {
    let busy = |_| etcd_error(Code::ResourceExhausted, "too many requests");
    let _place = WAITING.try_acquire().map_err(busy)?;
    let span = wait_span!("hash password");
    let turn = RUNNING.clone().acquire_owned().await;
    // The turn lasts as long as the work, also if the caller goes.
    let result = task::spawn_blocking(move || (work(), drop(turn)).0).await;
    span.end(result)
        .map_err(|error| Status::internal(error.to_string()))
}

pub(crate) async fn hash(password: String, cost: u32) -> Reply<Bytes> {
    if password.len() > PASSWORD_BYTES_MAX {
        return Err(Status::unknown("bcrypt: password length exceeds 72 bytes"));
    }
    let hash = compute(move || bcrypt::hash_with_result(password, cost)).await?;
    let hash = hash.map_err(|error| Status::internal(error.to_string()))?;
    Ok(hash.format_for_version(bcrypt::Version::TwoA).into())
}

pub(crate) async fn verify(password: String, hash: Bytes) -> Reply<bool> {
    compute(move || {
        str::from_utf8(&hash).is_ok_and(|hash| bcrypt::verify(password, hash).unwrap_or(false))
    })
    .await
}
