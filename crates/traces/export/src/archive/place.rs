//! The archive's destination: a directory, or a bucket of S3.

use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use url::Url;

use super::ArchiveError;

/// How long a request to S3 may take, unless `AWS_TIMEOUT` says otherwise: a part of 8 MiB on a line of 1 Mbit/s that others
/// use, too. The library's own 30 s need 9 Mbit/s for the parts that are under way at once.
const S3_TIMEOUT: &str = "10min";

/// The store of a URL, and the place within it.
type Place = (Arc<dyn ObjectStore>, Path);

pub(super) fn open(url: &str) -> Result<Place, ArchiveError> {
    let opened = parsed(url).and_then(|url| match directory(&url)? {
        Some(dir) => {
            std::fs::create_dir_all(&dir).map_err(|error| error.to_string())?;
            let store = LocalFileSystem::new_with_prefix(dir).map_err(|error| error.to_string())?;
            // Once a file is there it leaves the queue, so it has to survive a loss of power.
            Ok((Arc::new(store.with_fsync(true)) as Arc<_>, "".into()))
        }
        None => bucket(&url),
    });
    opened.map_err(|problem| unusable(url, problem))
}

/// Refuses what [`open`] would refuse, and makes nothing.
pub(super) fn check(url: &str) -> Result<(), ArchiveError> {
    let checked = parsed(url).and_then(|url| match directory(&url)? {
        Some(dir) => can_be_made(&dir),
        None => bucket(&url).map(drop),
    });
    checked.map_err(|problem| unusable(url, problem))
}

fn unusable(url: &str, problem: String) -> ArchiveError {
    ArchiveError::Place {
        url: url.to_owned(),
        problem,
    }
}

fn parsed(url: &str) -> Result<Url, String> {
    Url::parse(url).map_err(|error| error.to_string())
}

/// The directory of a `file` URL; `None` for S3.
fn directory(url: &Url) -> Result<Option<PathBuf>, String> {
    match url.scheme() {
        "file" => {
            let dir = url.to_file_path();
            dir.map(Some)
                .map_err(|()| "not a local file path".to_owned())
        }
        "s3" => Ok(None),
        other => Err(format!("{other} is neither file nor s3")),
    }
}

/// Checks that the existing part of the path is a directory.
fn can_be_made(dir: &FilePath) -> Result<(), String> {
    match dir.ancestors().find(|path| path.exists()) {
        Some(there) if !there.is_dir() => Err(format!("{} is not a directory", there.display())),
        _ => Ok(()),
    }
}

fn bucket(url: &Url) -> Result<Place, String> {
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok()?.to_ascii_lowercase();
        let value = value.into_string().ok()?;
        name.starts_with("aws_").then_some((name, value))
    });
    // Of equal options the last counts.
    let timeout = ("aws_timeout".to_owned(), S3_TIMEOUT.to_owned());
    let options = std::iter::once(timeout).chain(variables);
    let parsed = object_store::parse_url_opts(url, options);
    let (store, prefix) = parsed.map_err(|error| error.to_string())?;
    Ok((store.into(), prefix))
}
