//! The archive's destination: a directory, or a bucket of S3.

use std::path::{Path as FilePath, PathBuf};
use std::sync::Arc;

use object_store::ObjectStore;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use url::Url;

use super::ArchiveError;
use super::environment::Environment;

/// The default of `AWS_TIMEOUT`, which is enough for a part of 8 MiB on a shared link of 1 Mbit/s. With the 30 s of
/// `object_store`, the parts that are uploaded concurrently would need 9 Mbit/s.
const S3_TIMEOUT: &str = "10min";

/// The store of a URL, and the place within it.
type Place = (Arc<dyn ObjectStore>, Path);

pub(super) fn open(url: &str) -> Result<Place, ArchiveError> {
    let opened = parsed(url).and_then(|url| match directory(&url)? {
        Some(dir) => {
            quorate_process::disk::create_private_dir(&dir).map_err(|error| error.to_string())?;
            let store = LocalFileSystem::new_with_prefix(dir).map_err(|error| error.to_string())?;
            // A file's traces leave the queue once it is written, so the file must survive a power failure.
            Ok((Arc::new(store.with_fsync(true)) as Arc<_>, "".into()))
        }
        None => {
            let environment = environment()?;
            for variable in environment.unsupported() {
                tracing::warn!(variable, "the S3 export ignores this environment variable");
            }
            bucket(&url, &environment)
        }
    });
    opened.map_err(|problem| unusable(url, problem))
}

/// Returns the errors that [`open`] would return, without creating anything.
pub(super) fn check(url: &str) -> Result<(), ArchiveError> {
    let checked = parsed(url).and_then(|url| match directory(&url)? {
        Some(dir) => can_be_made(&dir),
        None => bucket(&url, &environment()?).map(drop),
    });
    checked.map_err(|problem| unusable(url, problem))
}

fn unusable(url: &str, problem: String) -> ArchiveError {
    // A relative path is quoted whole, because its first part is not a host.
    let url = if url.contains([':', '@', '?']) {
        quorate_process::secrets::public_url(url)
    } else {
        url.to_owned()
    };
    ArchiveError::Place { url, problem }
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

fn environment() -> Result<Environment, String> {
    Environment::parse(std::env::vars_os()).map_err(|error| error.to_string())
}

fn bucket(url: &Url, environment: &Environment) -> Result<Place, String> {
    // A later option overrides an earlier one with the same name.
    let options = std::iter::once(("AWS_TIMEOUT", S3_TIMEOUT)).chain(environment.options());
    let parsed = object_store::parse_url_opts(url, options);
    let (store, prefix) = parsed.map_err(|error| error.to_string())?;
    Ok((store.into(), prefix))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[quorate_test_macros::uses_simulation]
    #[test]
    fn a_file_in_a_directory_survives_a_power_failure() {
        use object_store::ObjectStoreExt;
        quorate_lockstep::simulate(10, || {
            let host = quorate_lockstep::Host::named("collector");
            let dir = std::env::temp_dir().join("archive");
            host.run(|| {
                let (store, _) = open(&format!("file://{}", dir.display())).unwrap();
                let runtime = tokio::runtime::Runtime::new().unwrap();
                let path = Path::from("day/file");
                runtime.block_on(store.put(&path, "spans".into())).unwrap();
            });
            host.lose_power();
            assert_eq!(std::fs::read(dir.join("day/file")).unwrap(), b"spans");
        });
    }
}
