//! `quorate backup`: saves all replicated services in one file, and restores them.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};
use std::pin::pin;
use std::time::Duration;

use clap::{Args, Subcommand};
use indicatif::{ProgressBar, ProgressStyle};
use quorate::replica::SalvageError;
use quorate_admin::backup::{
    self, BackupError, Conflict, Contents, Groups, Omission, Restore, Restored, Scope, Source,
    is_standard_output,
};
use quorate_admin::{Cluster, MemberStatus, STATUS_TIMEOUT, Survey};
use quorate_client::Backup;
use quorate_kv::Client;
use quorate_server::{AVAILABLE, Config, FEED, KV, REGISTERS};
use quorate_tool_support::{Failure, Outcome, print, runtime};
use serde_json::json;

use super::client::{ClientArgs, Needs, explained};

/// Options of `quorate backup`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    request: Request,

    #[command(flatten)]
    client: ClientArgs,
}

const HELP: &str = "\
A backup contains the key-value store with its key spaces, the registers, the messages that the feed retains, and a program's own
state machines if they support backups. Keys with a time to live keep their remaining time. Locks are not saved.

If the file lacks acknowledged data, such as keys of `quorate txn`, `save` writes it, names that data, and exits with 1.
--without accepts each omission by its name.

`restore` writes into a running cluster, usually a new one; stop its clients first. An interrupted restore continues when it is
run again, and sagas wait until it is complete. If the cluster has other data than the file, nothing is written and the exit
status is 1. Files of `quorate kv snapshot save` are accepted too. A program's store on disk cannot be written into a running cluster:
start the members of a new cluster with the file, and then run `restore` for the rest.

Examples:
  quorate backup save monday
  quorate backup save rescued --config node3.toml
  quorate backup status monday
  quorate backup restore monday";

#[derive(Debug, Subcommand)]
enum Request {
    /// Save the key-value store, the registers and the feed in a file.
    Save {
        /// The backup file; an existing one is replaced once the new one is complete. `-` is standard output.
        file: PathBuf,
        /// Read the data directory of the stopped member that has this configuration, without any cluster.
        #[arg(long, value_name = "CONFIG")]
        config: Option<PathBuf>,
        #[command(flatten)]
        accepted: Accepted,
    },
    /// Write the data of a file into a running cluster.
    Restore {
        /// The file.
        file: PathBuf,
        /// Delete or overwrite keys that differ from the file. Registers and a feed that differ are kept and reported.
        #[arg(long)]
        replace: bool,
        /// The version of a program's state machine in a file of release 0.6 or earlier, which does not record it. The state is
        /// migrated from there. May be repeated.
        #[arg(long, value_name = "NAME=VERSION", value_parser = named_version)]
        saved_version: Vec<(String, u16)>,
    },
    /// Check the integrity of a file, and print a summary.
    Status {
        /// The file; `-` is standard input.
        file: PathBuf,
    },
}

/// The data that a file may lack.
#[derive(Debug, Args)]
#[group(skip)]
pub(super) struct Accepted {
    /// Exit with 0 although the file lacks the data of this name, which the command prints. May be repeated.
    #[arg(long, value_name = "NAME")]
    without: Vec<String>,
}

impl Accepted {
    /// Refuses a name that no omission of `source` can have. Only running members know the names of a program's state machines.
    async fn validate(&self, source: &Source<'_>) -> Result<(), Failure> {
        let mut own = self.without.clone();
        own.retain(|name| !Omission::is_general_name(name));
        let survey = match source {
            _ if own.is_empty() => return Ok(()),
            Source::Cluster {
                cluster, timeout, ..
            } => Some(Survey::take(cluster, STATUS_TIMEOUT.min(*timeout / 4)).await?),
            _ => None,
        };
        // An unreachable cluster is not a usage error, and the backup itself reports it.
        if survey.as_ref().is_some_and(|it| it.answering() == 0) {
            return Ok(());
        }
        let members = survey.iter().flat_map(|survey| &survey.members);
        let added = members.flat_map(MemberStatus::data);
        let added = added.filter(|data| data.backup() != Backup::BuiltIn);
        let mut known = BTreeSet::from_iter(added.map(|data| data.name.as_str()));
        known.extend(Omission::NAMES);
        match own.iter().find(|name| !known.contains(name.as_str())) {
            None => Ok(()),
            Some(name) => Err(Failure::usage(format!(
                "--without '{}' names no data. The names are {}, and with --config a program's group, such as group-100",
                name.escape_debug(),
                Vec::from_iter(known).join(", ").escape_debug()
            ))),
        }
    }

    /// Prints the `omissions` of a saved file, and returns the command's outcome.
    pub(super) fn judge(&self, omissions: &[Omission]) -> Outcome {
        let mut outcome = Outcome::Holds;
        for Omission { name, what, .. } in omissions {
            note!("quorate: the file lacks {what}");
            if !self.without.contains(name) {
                note!(
                    "quorate: to accept that, pass --without '{}'",
                    name.escape_debug()
                );
                outcome = Outcome::Refuted;
            }
        }
        outcome
    }
}

fn named_version(text: &str) -> Result<(String, u16), &'static str> {
    let parsed = text.rsplit_once('=');
    let parsed = parsed.and_then(|(name, version)| Some((name.to_owned(), version.parse().ok()?)));
    (parsed.filter(|(_, version)| *version > 0))
        .ok_or("expected a name and a version from 1 on, such as queue=1")
}

impl BackupArgs {
    /// Makes the request.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let cluster = self.client.cluster()?;
        runtime()?.block_on(async {
            let made = pin!(self.make(&cluster));
            explained(made, &cluster, self.client.timeout, Needs::Leader).await
        })
    }

    async fn make(&self, cluster: &Cluster) -> Result<Outcome, Failure> {
        let timeout = self.client.timeout;
        let options = self.client.store_options();
        let endpoints = cluster.endpoints.clone();
        let store = &Client::with_credentials(endpoints, options, cluster.credentials())?;
        match &self.request {
            Request::Save {
                file,
                config,
                accepted,
            } => {
                let running = Source::Cluster {
                    cluster,
                    store,
                    timeout,
                };
                let (contents, omissions) =
                    save(running, config.as_deref(), Scope::All, file, accepted).await?;
                let mut left_out = vec!["locks".to_owned()];
                left_out.extend(omissions.iter().map(Omission::to_string));
                self.print("saved", file, &contents, &left_out, None)?;
                Ok(accepted.judge(&omissions))
            }
            Request::Restore {
                file,
                replace,
                saved_version,
            } => {
                let mut plan = Restore::new(cluster, store, timeout).replace(*replace);
                for (name, version) in saved_version {
                    plan = plan.saved_version(name, *version);
                }
                // The restore waits for the members itself, so this survey must not add to that time.
                let (was_running, restored) = tokio::join!(
                    warn_of_absent_members(cluster, timeout),
                    restore(plan, file)
                );
                match restored? {
                    Some(done) => {
                        if !was_running {
                            warn_of_absent_members(cluster, timeout).await;
                        }
                        let left_out = done.contents.left_out();
                        self.print("restored", file, &done.contents, &left_out, Some(&done))
                    }
                    None => Ok(Outcome::Refuted),
                }
            }
            Request::Status { file } => {
                let contents = inspect(file)?;
                self.print("intact", file, &contents, &contents.left_out(), None)
            }
        }
    }

    fn print(
        &self,
        state: &str,
        file: &Path,
        contents: &Contents,
        left_out: &[String],
        restored: Option<&Restored>,
    ) -> Result<Outcome, Failure> {
        let is_save = matches!(self.request, Request::Save { .. });
        let is_taken = is_save && is_standard_output(file);
        let (keys, revision) = (contents.store.keys, contents.store.revision);
        let (file, registers, messages) = (file.display(), contents.registers, contents.messages);
        let mut line = format!(
            "{file}: {state}; keys: {keys}, at revision {revision}; registers: {registers}; messages: {messages}"
        );
        let mut object = json!({
            "file": file.to_string(),
            "revision": revision,
            "keys": keys,
            "registers": registers,
            "messages": messages,
            "left_out": left_out,
        });
        if contents.spaces > 0 {
            let (spaces, values) = (contents.spaces, contents.available_values);
            line += &format!("; key spaces: {spaces}; values in AP spaces: {values}");
            object["spaces"] = spaces.into();
            object["available_values"] = values.into();
            object["unreached_members"] = contents.unreached.into();
        }
        if contents.added > 0 {
            line += &format!("; added state machines: {}", contents.added);
            object["added"] = contents.added.into();
        }
        if contents.unreached > 0 && !is_save {
            note!(
                "quorate: members that were not reached: {}; their latest writes in AP spaces may be missing from the file",
                contents.unreached
            );
        }
        if let Some(done) = restored {
            line += &format!(
                "; keys written: {}, deleted: {}",
                done.written, done.deleted
            );
            if !done.skipped.is_empty() {
                line += &format!("; not restored: {}", done.skipped.len());
            }
            object["written"] = done.written.into();
            object["deleted"] = done.deleted.into();
            object["expired"] = done.expired.into();
            object["skipped"] = done.skipped.iter().map(ToString::to_string).collect();
        }
        let summary = match self.client.json {
            true => object.to_string(),
            false => line,
        };
        match is_taken {
            true => note!("{summary}"),
            false => print(&summary)?,
        }
        Ok(Outcome::Holds)
    }
}

/// Saves the stopped member that has the configuration `config`, or else the `running` cluster. Also returns what the file
/// lacks.
pub(super) async fn save(
    running: Source<'_>,
    config: Option<&Path>,
    scope: Scope,
    file: &Path,
    accepted: &Accepted,
) -> Result<(Contents, Vec<Omission>), Failure> {
    let member = config.map(Config::read).transpose()?;
    let source = member.as_ref().map_or(running, |member| {
        Source::Directory(
            &member.node_options().data,
            Groups::new(KV, REGISTERS, FEED).with_available(AVAILABLE),
        )
    });
    let bar = progress("saved");
    let saved =
        backup::save_what_is_left(&source, scope, file, &|done, all| show(&bar, done, all)).await;
    bar.finish_and_clear();
    let saved = saved.map_err(failure)?;
    // A name that has become unknown must not cost a nightly job its file.
    accepted.validate(&source).await?;
    if member.is_some() {
        note!("quorate: writes that reached only other members are not in the file");
    }
    if scope != Scope::All {
        note!("quorate: to save key spaces, registers and the feed too, use quorate backup save");
    }
    Ok(saved)
}

/// The feed cannot be changed, so a restore cannot keep out the messages that only an absent member has. Returns `false`,
/// without a warning, if the cluster has no leader yet.
async fn warn_of_absent_members(cluster: &Cluster, timeout: Duration) -> bool {
    // A deadline could pass while the restore reads its file on this thread.
    let survey = Survey::take(cluster, STATUS_TIMEOUT.min(timeout / 2)).await;
    let Some(survey) = survey.ok().filter(|survey| survey.leader().is_some()) else {
        return false;
    };
    for member in survey.silent() {
        note!(
            "quorate: not reached: {member}. Messages that only this member has are added to the feed when it returns"
        );
    }
    true
}

/// Restores a file. Returns `None`, after printing the reason, if the cluster has other data.
pub(super) async fn restore(
    restore: Restore<'_>,
    file: &Path,
) -> Result<Option<Restored>, Failure> {
    let bar = progress("restored");
    let restored = restore
        .apply(file, &|done, all| show(&bar, done, all))
        .await;
    bar.finish_and_clear();
    if let Err(error @ BackupError::Differs(Conflict::Store(_))) = &restored {
        note!(
            "quorate: {error}. --replace would restore everything else, and leave the store as it is"
        );
        return Ok(None);
    }
    if let Err(error @ BackupError::Differs(conflict)) = &restored {
        let first = match conflict {
            Conflict::Unreached(..) => "start them",
            Conflict::UnknownData(_) => "run the members with the program that was saved",
            _ => "restore into a new cluster",
        };
        note!(
            "quorate: {error}; {first}, or delete and overwrite the keys of this cluster with --replace"
        );
        return Ok(None);
    }
    if let Err(error @ (BackupError::LaterVersion { .. } | BackupError::UnknownVersion(_))) =
        &restored
    {
        note!("quorate: {error}");
        return Ok(None);
    }
    let restored = restored.map_err(failure)?;
    for (name, version) in &restored.assumed_versions {
        note!(
            "quorate: the file does not record the version of {name}, and was restored as version {version}. If it has an earlier one, restore it with --replace --saved-version {name}=VERSION"
        );
    }
    name_left_out(restored.contents.scope, &restored.contents.left_out());
    if restored.expired > 0 {
        note!(
            "quorate: keys whose time to live has passed: {}",
            restored.expired
        );
    }
    for conflict in &restored.skipped {
        note!("quorate: not restored: {conflict}");
    }
    Ok(Some(restored))
}

/// Verifies a file.
pub(super) fn inspect(file: &Path) -> Result<Contents, Failure> {
    let contents = backup::inspect(file).map_err(failure)?;
    name_left_out(contents.scope, &contents.left_out());
    Ok(contents)
}

fn name_left_out(scope: Scope, left_out: &[String]) {
    note!("quorate: not in the file: {}", left_out.join("; "));
    if scope != Scope::All {
        note!("quorate: to save registers and the feed too, use quorate backup save");
    }
}

/// A progress bar, which is hidden unless standard error is a terminal.
fn progress(what: &'static str) -> ProgressBar {
    if !io::stderr().is_terminal() {
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{msg} {pos} of {len} keys, {elapsed}");
    let style = style.unwrap_or_else(|_| ProgressStyle::default_bar());
    ProgressBar::new(0).with_style(style).with_message(what)
}

fn show(bar: &ProgressBar, done: u64, all: u64) {
    bar.set_length(all);
    bar.set_position(done);
}

fn failure(error: BackupError) -> Failure {
    match error {
        BackupError::Io {
            action,
            path,
            source,
        } => Failure::local(format!("{action} {}", path.display()))(source),
        BackupError::Client(error) => error.into(),
        BackupError::Records { source, .. } if quorate_client::is_denied(&source) => source.into(),
        BackupError::IsDirectory(_)
        | BackupError::IsTerminal
        | BackupError::NotRegular(_)
        | BackupError::WouldNarrow(_)
        | BackupError::NamedVersion(..)
        | BackupError::Salvage(SalvageError::Unsupported(_)) => Failure::usage(error.to_string()),
        BackupError::Salvage(SalvageError::Nothing { data, group: KV }) => Failure::fault(format!(
            "{} has no records of the key-value store",
            data.display()
        )),
        BackupError::Invalid { .. } | BackupError::Salvage(_) => Failure::fault(error.to_string()),
        error => Failure::Cluster(error.to_string()),
    }
}
