//! `quorate kv`: a client of a replicated key-value store.
//!
//! Keys and values are bytes. On the command line they are text; a value of `-` is read from standard input, byte for
//! byte, and `get --raw` writes a value unchanged.

mod levels;
mod print;
mod snapshot;
mod space;
mod transaction;

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use clap::builder::NonEmptyStringValueParser;
use clap::{ArgGroup, Args, Subcommand};
use quorate_kv::client::{is_not_held, key_after, refusals};
use quorate_kv::{Client, Context, Expected, Guard, Level, VALUE_BYTES_MAX, WriteOptions};
use quorate_tool_support::{Failure, Outcome, runtime, text};

use self::levels::LevelArgs;
use self::print::Printer;
use self::snapshot::Snapshot;
use self::space::SpaceRequest;
use self::transaction::TransactionArgs;
use super::client::{ClientArgs, Needs, explained, value_of};

/// Options of `quorate kv`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct KvArgs {
    #[command(subcommand)]
    request: Request,

    #[command(flatten)]
    client: ClientArgs,

    #[command(flatten)]
    consistency: LevelArgs,

    /// Write only as long as this lock is held with --token. A program that `quorate lock` runs finds both in its environment.
    #[arg(long, global = true, env = super::held::LOCK, value_name = "NAME", requires = "token")]
    lock: Option<String>,

    /// The token of the lock's holder.
    #[arg(long, global = true, env = super::held::TOKEN, value_name = "NUMBER", requires = "lock")]
    token: Option<u64>,
}

const HELP: &str = "\
The exit status is 1 when a key or a key space does not exist or a comparison fails, and 3
when no leader can be reached.

`range --revision` prints the revision of its result as the last line, and `watch --since REVISION` prints all later
changes. If its member fails, a watch continues at another one. Members keep only recent changes: a watch from an older
revision ends with an error that begins with `compacted`.

Reads and writes are linearizable. With a weaker --level, the first endpoint that can answer does so, also without a
leader; the guarantees hold among the commands that share a --session file. Keys of an AP space (see `space`) need such
a level, and can be written in a minority.

Examples:
  quorate kv put greeting hello
  quorate kv put photo - < photo.jpg
  quorate kv put online/anna yes --ttl 30
  quorate kv get photo --raw > copy.jpg
  quorate kv cas greeting --value hello goodbye
  quorate kv txn --if-absent lock --then 'put lock anna' --else 'get lock'
  quorate kv range --prefix user/ --json --revision
  quorate kv delete --prefix user/
  quorate kv get greeting --level causal --session my.session
  quorate kv watch
  quorate kv watch --prefix user/ --since 140 --json
  quorate kv snapshot save backup";

const SNAPSHOT_HELP: &str = "\
A snapshot contains all keys and values at one revision. A damaged or truncated file is refused. A snapshot has no key spaces,
registers or feed; `quorate backup` saves those too. If it lacks keys, such as those of AP spaces, `save` writes it, and exits with 1
unless --without accepts that.

Use `save --config` if a majority of the members has lost its disks, so that the cluster cannot recover. It reads the data
of one stopped member. Acknowledged writes are missing if they were only on the lost disks.

`restore` writes into a running cluster, usually a new one, and the keys get new revisions. If it is interrupted, run it
again to continue. If the store has keys or values that are not in the file, nothing is written and the exit status is 1;
--replace deletes or overwrites them. Stop the store's clients first, or they will see a partly restored store.

Examples:
  quorate kv snapshot save backup
  quorate kv snapshot save rest --config node3.toml
  quorate kv snapshot status backup
  quorate kv snapshot restore backup --endpoints 10.0.0.1:7201";

#[derive(Debug, Subcommand)]
enum Request {
    /// Print the value of a key.
    Get {
        /// The key.
        key: String,
        /// Print the raw value, without a trailing newline.
        #[arg(long, conflicts_with = "json")]
        raw: bool,
        #[command(flatten)]
        readers: Readers,
    },
    /// Set a key.
    Put {
        /// The key.
        key: String,
        /// The value; - reads standard input.
        #[arg(allow_hyphen_values = true)]
        value: String,
        /// Remove the key after this many seconds, at least 1, unless it is set again.
        #[arg(long, value_name = "SECONDS", value_parser = quorate_tool_support::parse_seconds)]
        ttl: Option<Duration>,
        /// In an AP space: replace only the values of the read that printed this context.
        #[arg(long)]
        context: Option<Context>,
    },
    /// Remove a key, or all keys with a prefix.
    Delete {
        /// The key.
        #[arg(required_unless_present = "prefix")]
        key: Option<String>,
        /// Remove all keys with this prefix atomically. It must not be empty.
        #[arg(long, conflicts_with = "key", value_parser = NonEmptyStringValueParser::new())]
        prefix: Option<String>,
        /// In an AP space: replace only the values of the read that printed this context.
        #[arg(long, conflicts_with = "prefix")]
        context: Option<Context>,
    },
    /// Set a key if it is in the expected state (compare-and-swap).
    #[command(group = ArgGroup::new("expected").required(true))]
    Cas {
        /// The key.
        key: String,
        /// Expect that the key does not exist.
        #[arg(long, group = "expected")]
        absent: bool,
        /// Expect this value.
        #[arg(
            long,
            group = "expected",
            value_name = "VALUE",
            allow_hyphen_values = true
        )]
        value: Option<String>,
        /// Expect that the key was last set at this revision.
        #[arg(long, group = "expected", value_name = "REVISION")]
        revision: Option<u64>,
        /// The new value; - reads standard input.
        #[arg(allow_hyphen_values = true)]
        new: String,
    },
    /// Change several keys atomically, depending on comparisons.
    #[command(alias = "transaction", after_help = transaction::HELP)]
    Txn(TransactionArgs),
    /// Print the keys of a range in order, as they are at one revision.
    Range {
        #[command(flatten)]
        range: Range,
        /// The maximum number of keys; all by default.
        #[arg(long, default_value_t = 0)]
        limit: u32,
        /// Only keys after this one, such as the last one of an earlier range with a limit.
        #[arg(long, value_name = "KEY", allow_hyphen_values = true)]
        after: Option<String>,
        /// Also print, as the last line, the revision from which to watch for later changes.
        #[arg(long)]
        revision: bool,
        #[command(flatten)]
        readers: Readers,
    },
    /// Print changes in a range as they happen, until interrupted.
    Watch {
        #[command(flatten)]
        range: Range,
        /// Begin with the changes after this revision: that of a range, or of the last change that was seen.
        #[arg(long, value_name = "REVISION")]
        since: Option<u64>,
    },
    /// Save all keys and values in a file, and restore them from there.
    #[command(subcommand, after_help = SNAPSHOT_HELP)]
    Snapshot(Snapshot),
    /// Define, list and remove key spaces: CP, AP or single-site.
    #[command(subcommand, after_help = space::HELP)]
    Space(SpaceRequest),
    /// Print the status of every member.
    Status,
}

/// Members that may answer a read.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Readers {
    /// Read from the first reachable endpoint instead of the leader. The read is still linearizable.
    #[arg(long)]
    any_member: bool,
}

impl Readers {
    fn of(&self, client: &Client) -> Client {
        match self.any_member {
            true => client.reading_anywhere(),
            false => client.clone(),
        }
    }
}

/// The keys from START to before END; all of them by default.
#[derive(Debug, Args)]
#[group(skip)] // a group would share its name with the request `range`
struct Range {
    /// The first key.
    #[arg(default_value = "")]
    start: String,
    /// The end of the range, exclusive; without it the range includes the last key.
    #[arg(default_value = "")]
    end: String,
    /// All keys with this prefix, instead of a start and an end.
    #[arg(long, conflicts_with_all = ["start", "end"])]
    prefix: Option<String>,
}

impl Range {
    fn bounds(self) -> (Bytes, Bytes) {
        match self.prefix {
            Some(prefix) => {
                let end = after_prefix(prefix.as_bytes());
                (prefix.into(), end)
            }
            None => (self.start.into(), self.end.into()),
        }
    }
}

/// The first key after all that begin with `prefix`; empty, which stands for none, if there is none.
fn after_prefix(prefix: &[u8]) -> Bytes {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if last < u8::MAX {
            end.push(last + 1);
            break;
        }
    }
    end.into()
}

impl KvArgs {
    /// Makes the request.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let members = self.client.cluster()?;
        runtime()?.block_on(async {
            let options = self.client.store_options();
            let client = Client::with_credentials(
                members.endpoints.clone(),
                options,
                members.credentials(),
            )?;
            let guard = self.lock.map(Bytes::from).zip(self.token);
            let client = client.on(WriteOptions {
                guard: guard.map(|(lock, token)| Guard { lock, token }),
                lease: None,
            });
            let printer = Printer {
                json: self.client.json,
            };
            let has_level = self.request.takes_level() && self.consistency.is_given();
            if self.consistency.level.is_some() && !has_level {
                let why = "--level applies only to get, range, put, delete, cas and txn";
                return Err(Failure::usage(why.to_owned()));
            }
            let (client, session) = match has_level {
                true => self.consistency.apply(&client)?,
                false => (client.with_space_timeouts(), None),
            };
            let (key, is_write) = (self.request.read_key(), self.request.writes());
            let is_weak = self
                .consistency
                .level
                .is_some_and(|it| it != Level::Linearizable);
            let timeout = self.client.timeout;
            let command = pin!(async {
                let made = self
                    .request
                    .make(&members, &client, timeout, printer, has_level, is_weak);
                let made = tokio::select! {
                    made = made => made,
                    failure = levels::exceeded(&client, key), if !has_level => Err(failure),
                };
                levels::save(session, &client)?;
                match made {
                    Err(Failure::Client(error)) if is_not_held(&error) => {
                        note!("quorate: {error}");
                        Ok(Outcome::Refuted)
                    }
                    Err(Failure::Client(error)) if !refusals(&error).is_empty() => {
                        let what = match is_write {
                            true => "the write was refused without effect",
                            false => "the request was refused",
                        };
                        let reasons = refusals(&error).join("; ");
                        Err(Failure::Cluster(format!("{what}: {reasons}")))
                    }
                    made => made,
                }
            });
            let needs = if is_weak {
                Needs::Member
            } else {
                Needs::Leader
            };
            explained(command, &members, timeout, needs).await
        })
    }
}

impl Request {
    fn takes_level(&self) -> bool {
        use Request::{Snapshot, Space, Status, Watch};
        !matches!(self, Watch { .. } | Snapshot(_) | Space(_) | Status)
    }

    fn writes(&self) -> bool {
        use Request::{Cas, Delete, Put, Txn};
        matches!(self, Put { .. } | Delete { .. } | Cas { .. } | Txn(_))
    }

    /// The key of a request that reads one key.
    fn read_key(&self) -> Option<String> {
        match self {
            Request::Get { key, .. } => Some(key.clone()),
            _ => None,
        }
    }

    async fn make(
        self,
        cluster: &quorate_admin::Cluster,
        client: &Client,
        timeout: Duration,
        printer: Printer,
        has_level: bool,
        is_weak: bool,
    ) -> Result<Outcome, Failure> {
        let replacing = |context: Option<Context>| match context {
            Some(context) if has_level => Ok(client.replacing(context)),
            Some(_) => Err(Failure::usage(
                "--context needs a --level that an AP space offers".to_owned(),
            )),
            None => Ok(client.clone()),
        };
        match self {
            Request::Get { key, raw, readers } if has_level => {
                printer.values(&readers.of(client).entry(key).await?, raw)
            }
            Request::Get { key, raw, readers } => match readers.of(client).get(key).await? {
                None => printer.missing(),
                Some(item) if raw => printer.raw(&item.value),
                Some(item) => printer.item(&item),
            },
            Request::Put {
                key,
                value,
                ttl,
                context,
            } => {
                let client = &replacing(context)?;
                let client = match ttl {
                    Some(ttl) => &client.ending_after(ttl).await?,
                    None => client,
                };
                let written = client.put(key, value_of(value, VALUE_BYTES_MAX)?).await?;
                printer.put(written)
            }
            Request::Delete {
                key,
                prefix,
                context,
            } => match prefix {
                Some(prefix) => printer.deleted_prefix(client.delete_prefix(prefix).await?),
                None => printer.deleted(replacing(context)?.delete(key.unwrap_or_default()).await?),
            },
            Request::Cas {
                key,
                absent: _, // what is left when the others are not there
                value,
                revision,
                new,
            } => {
                let expected = match (value, revision) {
                    (Some(value), _) => Expected::Value(value.into()),
                    (None, Some(revision)) => Expected::Revision(revision),
                    (None, None) => Expected::Absent,
                };
                let swapped = client
                    .compare_and_swap(key, expected, value_of(new, VALUE_BYTES_MAX)?)
                    .await?;
                printer.swapped(&swapped)
            }
            Request::Txn(args) => {
                let decided = client.transact(args.transaction()).await?;
                printer.decided(&decided)
            }
            Request::Range {
                range,
                limit,
                after,
                revision,
                readers,
            } => {
                let client = &readers.of(client);
                let (start, end) = range.bounds();
                let start = after.map_or(start.clone(), |key| start.max(key_after(key.as_bytes())));
                let range = (start.clone(), end.clone());
                let read = match is_weak {
                    true => print_pages(client, printer, range, limit).await?,
                    false => print_range(client, printer, range, limit).await?,
                };
                levels::name_left_out(client, &start, &end).await;
                printer.revision(read, revision)
            }
            Request::Watch { range, since } => {
                let (start, end) = range.bounds();
                let mut watch = match since {
                    Some(revision) => {
                        client
                            .watch_after(start.clone(), end.clone(), revision)
                            .await?
                    }
                    None => client.watch(start.clone(), end.clone()).await?,
                };
                levels::name_left_out(client, &start, &end).await;
                loop {
                    // Changes of one transaction together: whoever goes on after the last revision misses none.
                    let mut events = vec![watch.next().await?];
                    while watch.revision() < events.last().map(|event| event.revision) {
                        events.push(watch.next().await?);
                    }
                    events.iter().try_for_each(|event| printer.event(event))?;
                }
            }
            Request::Snapshot(snapshot) => snapshot.run(cluster, client, timeout, printer).await,
            Request::Space(request) => request.run(client, printer.json).await,
            Request::Status => printer.statuses(&client.status().await),
        }
    }
}

/// Prints a range as of one revision, and returns that revision.
async fn print_range(
    client: &Client,
    printer: Printer,
    (start, end): (Bytes, Bytes),
    limit: u32,
) -> Result<Option<u64>, Failure> {
    let mut scan = client.scan(start, end, limit).await?;
    // Read all pages first: printing waits for the reader of the output, and a member ends a scan that stalls.
    let mut pages = Vec::new();
    while let Some(page) = scan.next().await? {
        pages.push(page);
    }
    let (mut revision, mut last) = (None, None);
    for mut page in pages {
        printer.items(&page.items)?;
        (revision, last) = (page.revision, page.items.pop().filter(|_| page.more));
    }
    last.inspect(|item| note_more(&item.key));
    Ok(revision)
}

/// Prints a range at a weak level, where each page has its own revision. Returns that of the first page, from which a watch
/// misses no change.
async fn print_pages(
    client: &Client,
    printer: Printer,
    (mut start, end): (Bytes, Bytes),
    limit: u32,
) -> Result<Option<u64>, Failure> {
    let (mut left, mut revision) = (limit, None);
    loop {
        let page = client.entries(start, end.clone(), left).await?;
        printer.entries(&page)?;
        revision = revision.or(page.revision);
        left = left.saturating_sub(u32::try_from(page.entries.len()).unwrap_or(u32::MAX));
        match page.entries.last().filter(|_| page.more) {
            Some(last) if limit == 0 || left > 0 => start = key_after(&last.key),
            last => {
                last.inspect(|entry| note_more(&entry.key));
                return Ok(revision);
            }
        }
    }
}

fn note_more(last: &Bytes) {
    let last = text(last);
    note!("quorate: there are more keys: continue with --after '{last}'");
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        kv: KvArgs,
    }

    fn parse(line: &str) -> Result<KvArgs, clap::Error> {
        let words = std::iter::once("kv").chain(line.split(' '));
        Line::try_parse_from(words).map(|line| line.kv)
    }

    #[test]
    fn a_swap_expects_exactly_one_thing() {
        assert!(parse("cas k --absent v").is_ok());
        assert!(parse("cas k --value - -").is_ok());
        assert!(parse("cas k v").is_err());
        assert!(parse("cas k --absent --revision 3 v").is_err());
    }

    #[test]
    fn options_may_follow_the_request() {
        let args = parse("get k --endpoints a:1,b:2 --timeout 0.5").unwrap();
        assert_eq!(args.client.endpoints, ["a:1", "b:2"]);
        assert_eq!(args.client.timeout.as_millis(), 500);
        assert!(parse("get k --timeout 0").is_err());
        assert!(parse("put k -5 --json").unwrap().client.json);
        assert!(parse("put k --json").is_err(), "the value is missing");
    }

    #[test]
    fn a_transaction_has_something_to_do() {
        assert!(parse("txn --if a=b --then delete").is_err(), "no key");
        assert!(parse("txn --if a=b").is_err(), "no step");
        assert!(parse("txn --if a --then get").is_err(), "no value");
    }

    #[test]
    fn a_prefix_ends_before_the_next_one() {
        let end = |prefix: &[u8]| after_prefix(prefix).to_vec();
        assert_eq!(end(b"user/"), b"user0");
        assert_eq!(end(b"a\xff\xff"), b"b");
        assert_eq!(end(b"\xff"), b"");
        assert_eq!(end(b""), b"");
    }
}
