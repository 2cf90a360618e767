//! `quorate txn path`: the messages and syncs that recorded transactions waited for.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::path::PathBuf;

use clap::Args;
use quorate::protocol::driver::Divergence;
use quorate_server::{Recording, TRANSACTIONS};
use quorate_tool_support::{Failure, Outcome, print};
use quorate_transactions::TransactionId;
use quorate_transactions::critical_path::{Hop, Path, TransactionPath, transactions};

/// Options of `quorate txn path`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(super) struct PathArgs {
    /// A directory with the configurations of all members, which name their event logs.
    #[arg(value_name = "DIR")]
    recorded: PathBuf,

    /// Only this transaction.
    id: Option<TransactionId>,
}

const HELP: &str = "\
Members with `event_log` in their configuration record every step. These logs show, without using any host's clock,
the chain of messages and syncs that each transaction waited for before its caller got the result. A wait in the chain
is for the sync of another transaction's record, because a member sends messages in the order of its writes.

The command counts transactions by the length of their chain. It prints the chain of the transaction with the given ID,
or else examples of the most frequent lengths. A chain includes a timer only after a loss, a delay or a crash.

Examples:
  quorate txn path demo-directory
  quorate txn path demo-directory 1-1.57-9f86d081884c7d65
  quorate txn path demo-directory --json";

impl PathArgs {
    /// Reads the logs and prints what was found.
    pub(super) fn run(self, json: bool) -> Result<Outcome, Failure> {
        let recordings = Recording::all_in(&self.recorded)?;
        let configs: Vec<_> = recordings
            .iter()
            .map(|one| one.member.transactions_machine())
            .collect();
        let logs = recordings.iter().map(|one| one.logs(TRANSACTIONS));
        let mut found = transactions(configs.iter().zip(logs)).map_err(|error| match error {
            Divergence::Unreadable { file, error } => {
                Failure::local(format!("reading {}", file.display()))(error)
            }
            other => Failure::fault(other.to_string()),
        })?;
        if let Some(id) = self.id {
            found.retain(|one| one.request == id.request().0);
        }
        if json {
            for one in &found {
                let json = serde_json::to_string(one);
                print(&json.map_err(|error| Failure::fault(error.to_string()))?)?;
            }
        } else if found.is_empty() {
            note!("quorate: no such transaction is recorded");
        } else {
            print(table(&found).trim_end())?;
        }
        Ok(match found.is_empty() {
            true => Outcome::Refuted,
            false => Outcome::Holds,
        })
    }
}

/// The properties of a transaction that one line of the table shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Shape {
    non_blocking: bool,
    committed: Option<bool>,
    told: Option<(usize, usize, usize)>,
    carried_out: Option<(usize, usize, usize)>,
    timers: bool,
}

impl Shape {
    fn of(one: &TransactionPath) -> Self {
        let lengths = |path: &Path| (path.messages(), path.syncs(), path.waits());
        let paths = [&one.told, &one.carried_out];
        Shape {
            non_blocking: one.non_blocking,
            committed: one.committed,
            told: one.told.as_ref().map(lengths),
            carried_out: one.carried_out.as_ref().map(lengths),
            timers: paths.into_iter().flatten().any(Path::has_timers),
        }
    }

    fn line(&self, count: usize) -> String {
        let outcome = match self.committed {
            Some(true) => "committed",
            Some(false) => "aborted",
            None => "not told",
        };
        let by = match self.non_blocking {
            true => "consensus",
            false => "coordinator",
        };
        let length = |path: Option<(usize, usize, usize)>| match path {
            Some((messages, syncs, waits)) => format!("{messages:>8}  {syncs:>5}  {waits:>5}"),
            None => format!("{:>8}  {:>5}  {:>5}", "–", "–", "–"),
        };
        let (told, carried_out) = (length(self.told), length(self.carried_out));
        let timers = if self.timers { "timers" } else { "" };
        let line =
            format!("{count:>12}  {outcome:<9}  {by:<11}  {told}   {carried_out}   {timers}");
        line.trim_end().to_owned()
    }
}

/// How many transactions there are of each shape, and the first of each.
fn table(found: &[TransactionPath]) -> String {
    let mut shapes: BTreeMap<Shape, (usize, &TransactionPath)> = BTreeMap::new();
    for one in found {
        shapes.entry(Shape::of(one)).or_insert((0, one)).0 += 1;
    }
    let mut shapes: Vec<_> = shapes.into_iter().collect();
    shapes.sort_by_key(|(_, (count, _))| std::cmp::Reverse(*count));
    let mut text = String::from(
        "                                      until the caller is told  until the last resource is told\n\
         transactions  outcome    decided by   messages  syncs  waits   messages  syncs  waits\n",
    );
    for (shape, (count, _)) in &shapes {
        text += &shape.line(*count);
        text.push('\n');
    }
    for (_, (_, one)) in shapes.iter().take(EXAMPLES) {
        text += &example(one);
    }
    text
}

/// Examples that are shown; the table has all lengths.
const EXAMPLES: usize = 3;

fn example(one: &TransactionPath) -> String {
    let mut text = format!(
        "\ntransaction {} (request {:016x}), {} messages in all\n",
        one.transaction, one.request, one.messages
    );
    let mut section = |title, path: &Option<Path>| {
        if let Some(path) = path {
            // Writing to a string does not fail.
            let _ = writeln!(text, "  {title}");
            path.hops
                .iter()
                .for_each(|hop| text += &format!("    {}\n", words(hop)));
        }
    };
    section("until the caller is told", &one.told);
    section("until the last resource is told", &one.carried_out);
    text
}

fn words(hop: &Hop) -> String {
    match hop {
        Hop::Step { member, what } => format!("{member}      {what}"),
        Hop::Message { from, to, what } => format!("{from} → {to}  {what}"),
        Hop::Sync { member, own: true } => format!("{member}      ▓ sync"),
        Hop::Sync { member, own: false } => format!("{member}      ░ sync of what others write"),
        Hop::Timer { member, what } => format!("{member}      timer {what}"),
    }
}
