//! Restoring the key-value store: the file and the store are compared key by key, and the differences are written.

use quorate_process::task::SpawnBoxed;
use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures_util::{TryStreamExt, stream};
use quorate_kv::backup::{RESTORING, SnapshotError};
use quorate_kv::client::key_after;
use quorate_kv::{Client, Expected, Item};
use tokio::sync::OnceCell;
use tokio::task::JoinSet;

use super::file::{StoreReader, open, unreadable};
use super::restore::REQUESTS_AHEAD;
use super::{BackupError, Conflict};

/// Fails if a restore would have to overwrite or delete a key.
pub(super) async fn check(client: &Client, path: &Path) -> Result<(), BackupError> {
    let mut merge = Merge::new(client, path, false)?;
    while let Some(step) = merge.next().await? {
        if let Step::Overwrite(Item { key, .. }) | Step::Delete(key) = step {
            return Err(BackupError::Differs(Conflict::Key(key)));
        }
    }
    Ok(())
}

/// Sets every key of the file again that had no lease, which detaches it from one that it has got since the backup.
async fn rewrite(client: &Client, path: &Path) -> Result<(), BackupError> {
    let mut file = open(path)?.into_store().map_err(unreadable(path))?;
    let items = std::iter::from_fn(|| {
        loop {
            match next_saved(&mut file).map_err(unreadable(path)) {
                Ok(Some(_)) if file.expiry_ms().is_some() => {}
                next => return next.transpose(),
            }
        }
    });
    let put = |item| carry_out(client.clone(), Step::Overwrite(item), true);
    stream::iter(items)
        .try_for_each_concurrent(REQUESTS_AHEAD, put)
        .await
}

/// The next item of the file. A backup of an earlier release or of a stopped member may have the mark of a restore.
fn next_saved(file: &mut StoreReader) -> Result<Option<Item>, SnapshotError> {
    match file.next_item()? {
        Some(item) if item.key == RESTORING => file.next_item(),
        item => Ok(item),
    }
}

/// The numbers of keys by what a restore has done with them.
#[derive(Default)]
pub(super) struct Counts {
    pub(super) written: u64,
    pub(super) deleted: u64,
    pub(super) expired: u64,
}

/// Makes the store match the file.
pub(super) async fn restore(
    client: &Client,
    path: &Path,
    replace: bool,
    report: impl Fn(u64),
) -> Result<Counts, BackupError> {
    let mut merge = Merge::new(client, path, replace)?;
    let mut writes = JoinSet::new();
    // Keys that have shared a lease have the same expiry, and so share one again.
    let mut leases = BTreeMap::<u64, Arc<OnceCell<Client>>>::new();
    let (mut counts, mut lasting, mut has_kept) = (Counts::default(), 0, false);
    while let Some(step) = merge.next().await? {
        report(merge.read);
        // Only a deletion leaves the file's last item for a later step.
        let is_saved = !matches!(step, Step::Delete(_));
        let expiry_ms = merge.file.expiry_ms().filter(|_| is_saved);
        let is_expired = expiry_ms.is_some_and(|at_ms| time_until(at_ms).is_zero());
        lasting += u64::from(is_saved && expiry_ms.is_none());
        counts.expired += u64::from(is_expired);
        let step = match step {
            Step::Create(_) if is_expired => continue,
            Step::Keep(item) | Step::Overwrite(item) if is_expired && replace => {
                Step::Delete(item.key)
            }
            Step::Keep(item) if expiry_ms.is_some() && replace => Step::Overwrite(item),
            step => step,
        };
        match step {
            Step::Keep(_) => {
                has_kept = true;
                continue;
            }
            Step::Create(_) | Step::Overwrite(_) => counts.written += 1,
            Step::Delete(_) => counts.deleted += 1,
        }
        let client = client.clone();
        match expiry_ms.filter(|_| !is_expired) {
            Some(at_ms) => {
                let lease = leases.entry(at_ms).or_default().clone();
                writes.spawn_boxed(carry_out_until(at_ms, lease, client, step, replace));
            }
            None => drop(writes.spawn_boxed(carry_out(client, step, replace))),
        }
        if writes.len() >= REQUESTS_AHEAD
            && let Some(write) = writes.join_next().await
        {
            finished(write)?;
        }
    }
    while let Some(write) = writes.join_next().await {
        finished(write)?;
    }
    if has_kept {
        // A key that was kept for its value may have a lease now. Otherwise the mark is one more key without a lease.
        let stored = client.snapshot().await.map_err(BackupError::Incomplete)?;
        if stored.keys.saturating_sub(stored.leased) <= lasting {
            rewrite(client, path).await?;
        }
    }
    Ok(counts)
}

/// The time from now until `at_ms` milliseconds after 1970.
fn time_until(at_ms: u64) -> Duration {
    let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Duration::from_millis(at_ms).saturating_sub(now)
}

/// Carries out `step` under a lease that ends at `at_ms`. The first step that needs the lease opens it.
async fn carry_out_until(
    at_ms: u64,
    lease: Arc<OnceCell<Client>>,
    client: Client,
    step: Step,
    replace: bool,
) -> Result<(), BackupError> {
    let leased = lease.get_or_try_init(|| client.ending_after(time_until(at_ms)));
    let leased = leased.await.map_err(BackupError::Incomplete)?.clone();
    match (carry_out(leased, step.clone(), replace).await, step) {
        // The lease has ended during the restore, so the key is treated as expired.
        (Err(BackupError::Incomplete(_)), step) if time_until(at_ms).is_zero() => match step {
            Step::Overwrite(item) => carry_out(client, Step::Delete(item.key), replace).await,
            _ => Ok(()),
        },
        (result, _) => result,
    }
}

/// No write is aborted, so a task fails only by a panic.
fn finished<T>(write: Result<T, tokio::task::JoinError>) -> T {
    write.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

async fn carry_out(client: Client, step: Step, replace: bool) -> Result<(), BackupError> {
    let written_meanwhile = |key| Err(BackupError::WrittenMeanwhile(Conflict::Key(key)));
    let incomplete = BackupError::Incomplete;
    match step {
        Step::Keep(_) => Ok(()),
        Step::Delete(key) | Step::Overwrite(Item { key, .. }) if !replace => written_meanwhile(key),
        Step::Delete(key) => client.delete(key).await.map(drop).map_err(incomplete),
        Step::Create(Item { key, value, .. }) if !replace => {
            // A value that another client has written meanwhile is not overwritten.
            let swap = client.compare_and_swap(key.clone(), Expected::Absent, value.clone());
            match swap.await.map_err(incomplete)?.current {
                Some(current) if current.value != value => written_meanwhile(key),
                _ => Ok(()),
            }
        }
        Step::Create(Item { key, value, .. }) | Step::Overwrite(Item { key, value, .. }) => {
            client.put(key, value).await.map(drop).map_err(incomplete)
        }
    }
}

/// The action that makes one key of the store match the file.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Step {
    Keep(Item),
    Create(Item),
    Overwrite(Item),
    Delete(Bytes),
}

impl Step {
    /// Takes the item with the lesser key from `saved` or `stored`, or both if their keys are equal.
    fn next(saved: &mut Option<Item>, stored: &mut Option<Item>) -> Option<Step> {
        match (saved.take(), stored.take()) {
            (None, None) => None,
            (Some(new), Some(old)) if new.key == old.key => Some(match new.value == old.value {
                true => Step::Keep(new),
                false => Step::Overwrite(new),
            }),
            (Some(new), old) if old.as_ref().is_none_or(|old| new.key < old.key) => {
                *stored = old;
                Some(Step::Create(new))
            }
            (new, old) => {
                *saved = new;
                old.map(|old| Step::Delete(old.key))
            }
        }
    }
}

/// The file and the store side by side, in the order of their keys.
struct Merge<'c> {
    client: &'c Client,
    path: &'c Path,
    replace: bool,
    file: StoreReader,
    /// Items read from the file.
    read: u64,
    saved: Option<Item>,
    stored: Option<Item>,
    page: VecDeque<Item>,
    /// Where the store's next page begins, if there is one.
    start: Option<Bytes>,
}

impl<'c> Merge<'c> {
    fn new(client: &'c Client, path: &'c Path, replace: bool) -> Result<Self, BackupError> {
        Ok(Merge {
            client,
            path,
            replace,
            file: open(path)?.into_store().map_err(unreadable(path))?,
            read: 0,
            saved: None,
            stored: None,
            page: VecDeque::new(),
            start: Some(Bytes::new()),
        })
    }

    async fn next(&mut self) -> Result<Option<Step>, BackupError> {
        if self.saved.is_none() {
            self.saved = next_saved(&mut self.file).map_err(unreadable(self.path))?;
            self.read += u64::from(self.saved.is_some());
        }
        while self.stored.is_none() && (self.start.is_some() || !self.page.is_empty()) {
            // Keys that are written meanwhile sort before the next page.
            if self.page.is_empty()
                && let Some(start) = self.start.take()
            {
                let page = self.client.page(start, Bytes::new(), 0).await?;
                let last = page.items.last().filter(|_| page.more);
                self.start = last.map(|last| key_after(&last.key));
                self.page = page.items.into();
            }
            self.stored = self.page.pop_front().filter(|item| item.key != RESTORING);
        }
        // Workers store waits as soon as a restore has removed its mark, although its caller may not have seen it succeed.
        if !self.replace
            && let (Some(saved), Some(stored)) = (&self.saved, &mut self.stored)
            && saved.key == stored.key
            && saga_state(saved).is_some_and(|state| saga_state(stored) == Some(state))
        {
            stored.value = saved.value.clone();
        }
        Ok(Step::next(&mut self.saved, &mut self.stored))
    }
}

/// The JSON of a stored saga up to the fields about its attempts, of which `started` is the first.
fn saga_state(item: &Item) -> Option<&str> {
    let value = item.key.starts_with(b"saga/").then_some(&item.value)?;
    let fields = str::from_utf8(value).ok()?.strip_suffix('}')?;
    fields.split(r#","started":"#).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn item(text: &str) -> Item {
        let (key, value) = text.split_once('=').unwrap();
        Item {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::copy_from_slice(value.as_bytes()),
            revision: 1,
        }
    }

    fn steps(saved: &str, stored: &str) -> Vec<Step> {
        let mut file = saved.split_whitespace().map(item);
        let mut store = stored.split_whitespace().map(item);
        let (mut saved, mut stored) = (None, None);
        std::iter::from_fn(|| {
            saved = saved.take().or_else(|| file.next());
            stored = stored.take().or_else(|| store.next());
            Step::next(&mut saved, &mut stored)
        })
        .collect()
    }

    #[test]
    fn a_store_becomes_what_the_file_has() {
        let create = |text| Step::Create(item(text));
        assert_eq!(steps("a=1 b=2", ""), [create("a=1"), create("b=2")]);
        assert_eq!(
            steps("b=2 c=3 e=5", "a=1 c=3 d=4 e=0 f=6"),
            [
                Step::Delete("a".into()),
                create("b=2"),
                Step::Keep(item("c=3")),
                Step::Delete("d".into()),
                Step::Overwrite(item("e=5")),
                Step::Delete("f".into()),
            ]
        );
        assert_eq!(
            steps("a=1 b=2", "a=1"),
            [Step::Keep(item("a=1")), create("b=2")]
        );
        assert_eq!(steps("", ""), []);
    }
}
