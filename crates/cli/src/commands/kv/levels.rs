//! The options `--level` and `--session` of `quorate kv`, and the output of reads that may have siblings.

use std::path::PathBuf;
use std::time::Duration;

use bytes::Bytes;
use clap::Args;
use quorate_kv::client::{Entries, Entry};
use quorate_kv::spaces::Space;
use quorate_kv::{Client, ClientError, Level, SessionFile, SessionFileError, SessionToken};
use quorate_tool_support::{Failure, Outcome, insert, print, text};
use serde_json::{Map, Value};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::print::Printer;

/// The time for which a command waits for the definitions of spaces, if it needs them only for a note.
const NOTE_TIMEOUT: Duration = Duration::from_secs(1);

/// A request that is answered within this time needs no look at the timeout of its space.
const QUICK: Duration = Duration::from_millis(100);

/// The consistency of a request.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct LevelArgs {
    /// The consistency of a read or write: linearizable (the default), sequential, causal, eventual, or a list with commas of
    /// read-your-writes, monotonic-reads, monotonic-writes and writes-follow-reads.
    #[arg(long, global = true)]
    pub(super) level: Option<Level>,

    /// A file with the session's token, which is read before the request and updated after it; created if it is missing.
    #[arg(long, global = true, env = "QUORATE_SESSION", value_name = "FILE")]
    session: Option<PathBuf>,
}

impl LevelArgs {
    /// Whether the request has a level or a session.
    pub(super) fn is_given(&self) -> bool {
        self.level.is_some() || self.session.is_some()
    }

    /// A clone of `client` with the level and in the session, and the file to [update](save) after the request.
    pub(super) fn apply(&self, client: &Client) -> Result<(Client, Option<SessionFile>), Failure> {
        let level = self.level.unwrap_or(Level::Linearizable);
        let Some(path) = &self.session else {
            if !matches!(level, Level::Linearizable | Level::Eventual) {
                note!("quorate: without --session FILE, this command is a session of its own");
            }
            return Ok((client.at(level), None));
        };
        let mut file = SessionFile::open(path).map_err(unusable)?;
        let token = file.merge(&SessionToken::default()).map_err(unusable)?;
        Ok((client.in_session_of(token).at(level), Some(file)))
    }
}

fn unusable(error: SessionFileError) -> Failure {
    match error {
        SessionFileError::Invalid { .. } => Failure::usage(error.to_string()),
        error => Failure::fault(error.to_string()),
    }
}

/// Writes the token of `client` to the session's file.
pub(super) fn save(file: Option<SessionFile>, client: &Client) -> Result<(), Failure> {
    let saved = file.map(|mut file| file.merge(&client.session_token()));
    saved.transpose().map(drop).map_err(unusable)
}

/// Returns the failure of a read without a level, once it has exceeded the timeout of the space of `key`. Such a
/// read does not fetch the definitions itself.
pub(super) async fn exceeded(client: &Client, key: Option<String>) -> Failure {
    let began = Instant::now();
    sleep(QUICK).await;
    if let Some(key) = key
        && let Ok(spaces) = client.spaces().await
        && let Some(space) = spaces
            .iter()
            .find(|it| key.as_bytes().starts_with(&it.prefix))
        && let Some(limit) = space.mode.timeout()
    {
        sleep_until(began + limit).await;
        let tried = vec![quorate_kv::client::Tried {
            endpoint: format!("key space {}", text(&space.prefix)),
            answer: format!("no quorum answered within its timeout of {limit:?}"),
        }];
        return Failure::Client(ClientError::Unavailable { tried });
    }
    std::future::pending().await
}

/// The key spaces, or none if no member reports them in time.
async fn known_spaces(client: &Client) -> Vec<Space> {
    let spaces = timeout(NOTE_TIMEOUT, client.spaces()).await;
    spaces.ok().and_then(Result::ok).unwrap_or_default()
}

/// Names the AP spaces that overlap with a range without containing it: the range lacks their keys.
pub(super) async fn name_left_out(client: &Client, start: &Bytes, end: &Bytes) {
    for space in known_spaces(client).await {
        if space.mode.is_available() && space.overlaps(start, end) && !space.contains(start, end) {
            let prefix = text(&space.prefix);
            note!(
                "quorate: the keys of the AP key space {prefix} are left out; read them with range --prefix '{prefix}' --level eventual"
            );
        }
    }
}

impl Printer {
    /// The values of one key.
    pub(super) fn values(self, found: &Entries, raw: bool) -> Result<Outcome, Failure> {
        let Some(entry) = found.entries.first() else {
            return self.missing();
        };
        match &entry.values[..] {
            [value] if raw => return self.raw(value),
            values if raw => {
                let why = format!(
                    "the key has {} concurrent values: read them without --raw",
                    values.len()
                );
                return Err(Failure::Cluster(why));
            }
            _ if self.json => print(&json_of(entry, found).to_string())?,
            values => values.iter().try_for_each(|value| print(&text(value)))?,
        }
        if let Some(context) = found
            .context
            .as_ref()
            .filter(|_| entry.values.len() > 1 && !self.json)
        {
            let count = entry.values.len();
            note!(
                "quorate: these {count} values are concurrent; replace them with put --context {context}"
            );
        }
        Ok(Outcome::Holds)
    }

    /// The entries of a range. As text, each sibling has its own line.
    pub(super) fn entries(self, found: &Entries) -> Result<(), Failure> {
        for entry in &found.entries {
            if self.json {
                print(&json_of(entry, found).to_string())?;
                continue;
            }
            let revision = match entry.revision {
                0 => "-".to_owned(),
                revision => revision.to_string(),
            };
            for value in &entry.values {
                print(&format!(
                    "{revision:>8}  {}  {}",
                    text(&entry.key),
                    text(value)
                ))?;
            }
        }
        Ok(())
    }
}

fn json_of(entry: &Entry, found: &Entries) -> Value {
    let mut object = Map::new();
    insert(&mut object, "key", &entry.key);
    let sibling = |value: &Bytes| {
        let mut object = Map::new();
        insert(&mut object, "value", value);
        object
    };
    match &entry.values[..] {
        [value] => insert(&mut object, "value", value),
        values => {
            object.insert("siblings".to_owned(), values.iter().map(sibling).collect());
        }
    }
    match &found.context {
        Some(context) => object.insert("context".to_owned(), context.to_string().into()),
        None => object.insert("revision".to_owned(), entry.revision.into()),
    };
    Value::Object(object)
}
