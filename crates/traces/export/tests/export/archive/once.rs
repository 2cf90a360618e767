//! Each span is in one file, once, whatever happens.

use std::error::Error;
use std::fs;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use quorate_export::archive::{Archive, Config, Layout};
use quorate_export::{Reference, Source};
use quorate_trace::TraceId;
use tokio::runtime::Handle;

use crate::archive::support::{
    Place, config, hasty, offer, spans_of, trace, until, until_archived,
};

/// Files of some ten traces.
fn small() -> Config {
    Config {
        file_bytes: 1 << 10,
        ..config()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unfinished_file_is_made_again_after_a_restart() {
    let place = Place::new();
    let archive = place.open(config());
    offer(&archive, &[trace(1), trace(2)]);
    archive.close().await;
    assert!(place.names().is_empty());
    let archive = place.open(config());
    offer(&archive, &[trace(3)]);
    drop(archive);
    let archive = place.open(hasty());
    until_archived(&archive).await;
    assert_eq!(place.spans(), spans_of(1..=3));
    assert_eq!(place.names().len(), 1);
}

/// Copies of the queue, as crashes just after a file was put leave it: the queue knows that the file ended
/// there, and not that it is in its place. The store refuses each file while the copy is made.
#[cfg(unix)]
#[tokio::test(flavor = "multi_thread")]
async fn what_was_put_before_a_crash_is_put_again_under_the_same_name() {
    let place = Place::new();
    let archive = place.open(small());
    let partition = place.files().join("date=2026-11-21");
    let aside = tempfile::tempdir().unwrap();
    let [folder, file, link] = ["folder", "file", "link"].map(|name| aside.path().join(name));
    fs::create_dir(&folder).unwrap();
    fs::write(&file, "").unwrap();
    // A link is replaced in one step. Between two steps, the archive could create the partition itself.
    let point_partition_to = |target: &Path| {
        std::os::unix::fs::symlink(target, &link).unwrap();
        fs::rename(&link, &partition).unwrap();
    };
    let mut crashed = Vec::new();
    let mut offered = 0;
    for files in 1..=3 {
        point_partition_to(&file);
        let failures = archive.figures().failures;
        while archive.figures().failures == failures {
            offered += 1;
            offer(&archive, &[trace(offered)]);
        }
        let copy = tempfile::tempdir().unwrap();
        copy_dir(&place.queue().join("queue"), &copy.path().join("queue"));
        crashed.push(copy);
        point_partition_to(&folder);
        until("the file", || archive.figures().files >= files).await;
    }
    archive.close().await;
    let names = place.names();
    let contents = |name: &String| fs::read(place.files().join(name)).unwrap();
    let before: Vec<_> = names.iter().map(contents).collect();

    for copy in crashed {
        // Of other files the end would be elsewhere.
        let archive = place.open_queue(copy.path(), config());
        until("a file", || archive.figures().files > 0).await;
        archive.close().await;
        let after: Vec<_> = names.iter().map(contents).collect();
        assert!(before == after, "all are as they were");
    }
    let archive = place.open(hasty());
    until_archived(&archive).await;
    assert_eq!(place.spans(), spans_of(1..=offered));
}

/// A store whose traces have expired, except those up to this id.
struct UpTo(u128);

impl Source for UpTo {
    fn spans(&self, id: TraceId, _: u32) -> Result<Option<Bytes>, Box<dyn Error + Send + Sync>> {
        let id = u128::from_str_radix(&id.to_string(), 16)?;
        Ok((id <= self.0).then(|| trace(id).spans))
    }
}

/// Each queue has the same references, as after a crash that follows the upload.
#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_is_made_again_does_not_lose_the_traces_that_have_expired_since() {
    let place = Place::new();
    let url = format!("file://{}", place.files().display());
    let references = [1, 2, 3_u128].map(|id| {
        let reference = Reference {
            trace: TraceId::new(id.to_be_bytes()).unwrap(),
            revision: 1,
            bytes: 100,
        };
        (trace(id), reference)
    });
    for (kept, archived) in [(2, 2), (3, 3), (1, 3)] {
        let (dir, source) = (place.queue().join(kept.to_string()), Arc::new(UpTo(kept)));
        let runtime = Handle::current();
        let archive = Archive::open_as(Layout::Single, &dir, &url, config(), source, &runtime);
        let archive = archive.unwrap();
        archive.refer(&references).unwrap().wait().unwrap();
        archive.flush().await;
        assert_eq!(place.spans(), spans_of(1..=archived));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_store_that_fails_is_tried_again() {
    let place = Place::new();
    let archive = place.open(hasty());
    // Where the partition should be is a file.
    let in_the_way = place.files().join("date=2026-11-21");
    fs::write(&in_the_way, "").unwrap();
    offer(&archive, &[trace(1)]);
    until("failures", || archive.figures().failures >= 3).await;
    assert!(
        archive
            .figures()
            .problem
            .unwrap()
            .contains("cannot be uploaded")
    );
    offer(&archive, &[trace(2)]);
    assert_eq!(archive.figures().files, 0);
    fs::remove_file(in_the_way).unwrap();
    until_archived(&archive).await;
    assert_eq!(place.spans(), spans_of(1..=2));
    assert_eq!(archive.figures().problem, None);
}

/// The unfinished file cannot be written: it is made again from the queue.
#[tokio::test(flavor = "multi_thread")]
async fn a_local_disk_that_fails_is_tried_again() {
    let place = Place::new();
    let archive = place.open(hasty());
    let spool = place.queue().join("open");
    fs::remove_dir(&spool).unwrap();
    offer(&archive, &[trace(1), trace(2)]);
    until("a failure", || archive.figures().failures >= 1).await;
    fs::create_dir(&spool).unwrap();
    offer(&archive, &[trace(3)]);
    until_archived(&archive).await;
    assert_eq!(place.spans(), spans_of(1..=3));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_file_that_is_damaged_before_its_upload_is_made_again() {
    let damages: [fn(&Path); 2] = [
        |spool| fs::remove_file(spool).unwrap(),
        |spool| fs::write(spool, vec![0; fs::read(spool).unwrap().len()]).unwrap(),
    ];
    for damage in damages {
        let place = Place::new();
        let archive = place.open(hasty());
        let in_the_way = place.files().join("date=2026-11-21");
        fs::write(&in_the_way, "").unwrap();
        offer(&archive, &[trace(1)]);
        until("a failed upload", || archive.figures().failures >= 1).await;
        damage(&place.queue().join("open/0.parquet"));
        fs::remove_file(in_the_way).unwrap();
        until_archived(&archive).await;
        assert_eq!(place.spans(), spans_of(1..=1));
    }
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        match entry.file_type().unwrap().is_dir() {
            true => copy_dir(&entry.path(), &to),
            false => drop(fs::copy(entry.path(), to).unwrap()),
        }
    }
}
