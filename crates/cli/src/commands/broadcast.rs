//! `quorate broadcast`: a client of the causally ordered feed.
//!
//! `join` is a chat for as many terminals as one likes; `send`, `follow` and `status` are for scripts.

mod input;
mod print;

use std::pin::pin;

use quorate_process::task;
use std::io;

use clap::{Args, Subcommand};
use quorate_feed::{AUTHOR_BYTES_MAX, BODY_BYTES_MAX, Client, Follow, FollowError, From};
use quorate_tool_support::{Failure, Outcome, runtime};
use tokio::sync::mpsc;

use self::print::Printer;
use super::client::{ClientArgs, Needs, explained, value_of};

/// Options of `quorate broadcast`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct BroadcastArgs {
    #[command(subcommand)]
    request: Request,

    #[command(flatten)]
    client: ClientArgs,
}

const HELP: &str = "\
Every member delivers every message, after all messages that its sender had seen. So no member shows an answer
before its question. Concurrent messages may be delivered in different orders at different members. No majority
is needed: a partitioned member keeps working, and catches up later.

The feed follows `quorate member add` and `quorate member remove`. While a member is down, each other member can
publish 65536 messages or 16 MiB, and then refuses further ones. `status` shows only their number.
The latest 16384 messages (4 MiB) are kept for late readers.

Messages are published at the first endpoint that answers, and read from any endpoint that answers.

Examples (run each of the first three in its own terminal):
  quorate broadcast --endpoints 127.0.0.1:7201 join --as anna
  quorate broadcast --endpoints 127.0.0.1:7202 join --as berta --clocks
  quorate broadcast --endpoints 127.0.0.1:7203 join --as carla
  quorate broadcast send --as cron 'the backup is done'
  quorate broadcast follow --json --history
  quorate broadcast status";

#[derive(Debug, Subcommand)]
enum Request {
    /// Publish each line of input and show all messages, until the end of input.
    Join {
        /// The author's name.
        #[arg(long = "as", value_name = "NAME", value_parser = parse_author)]
        author: String,
        #[command(flatten)]
        look: Look,
    },
    /// Publish messages in order, all or none.
    Send {
        /// The author's name.
        #[arg(long = "as", value_name = "NAME", default_value = "", value_parser = parse_author)]
        author: String,
        /// The messages; - reads one from standard input. After --, all that follows are messages.
        #[arg(required = true, allow_hyphen_values = true)]
        messages: Vec<String>,
    },
    /// Show all messages, until interrupted.
    Follow {
        #[command(flatten)]
        look: Look,
        /// Exit after this many messages.
        #[arg(long)]
        count: Option<u64>,
    },
    /// Print the status of every member: delivered and held-back messages, and which members are behind.
    Status,
}

/// Display options.
#[derive(Clone, Copy, Debug, Args)]
struct Look {
    /// Show the vector time of each message: per member, the messages that happened before it, itself included.
    #[arg(long)]
    clocks: bool,
    /// Begin with the retained messages instead of only new ones.
    #[arg(long)]
    history: bool,
}

fn parse_author(text: &str) -> Result<String, String> {
    match text.len() <= AUTHOR_BYTES_MAX && !text.chars().any(char::is_control) {
        true => Ok(text.to_owned()),
        false => Err(format!("one line of at most {AUTHOR_BYTES_MAX} bytes")),
    }
}

impl BroadcastArgs {
    /// Makes the request.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let BroadcastArgs {
            request,
            client: args,
        } = self;
        let members = args.cluster()?;
        runtime()?.block_on(async {
            let options = args.options();
            let client = Client::with_credentials(
                members.endpoints.clone(),
                options,
                members.credentials(),
            )?;
            let made = pin!(request.make(&client, args.json));
            explained(made, &members, args.timeout, Needs::Member).await
        })
    }
}

impl Request {
    async fn make(self, client: &Client, json: bool) -> Result<Outcome, Failure> {
        let printer = |clocks| Printer { json, clocks };
        match self {
            Request::Join { author, look } => {
                join(client, author, look, printer(look.clocks)).await
            }
            Request::Send { author, messages } => {
                let bodies = messages
                    .into_iter()
                    .map(|text| value_of(text, BODY_BYTES_MAX));
                let bodies = bodies.collect::<Result<Vec<_>, _>>()?;
                let count = bodies.len();
                let published = client.publish(&author, bodies).await?;
                printer(false).published(published, count)
            }
            Request::Follow { look, count } => {
                let mut follow = client.follow(look.from()).await?;
                let mut shown = 0;
                while count.is_none_or(|count| shown < count) {
                    shown += show(&mut follow, printer(look.clocks)).await?;
                }
                Ok(Outcome::Holds)
            }
            Request::Status => printer(false).statuses(&client.status().await),
        }
    }
}

impl Look {
    fn from(self) -> From {
        match self.history {
            true => From::Kept,
            false => From::Now,
        }
    }
}

/// Shows what is next; how many messages that is.
async fn show(follow: &mut Follow, printer: Printer) -> Result<u64, Failure> {
    match follow.next().await {
        Ok(message) => printer.message(&message).map(|()| 1),
        Err(FollowError::Missed(missed)) => printer.missed(missed).map(|()| 0),
        Err(FollowError::Client(error)) => Err(error.into()),
    }
}

/// Shows what everybody says, and publishes what is typed; what is published follows what was shown.
async fn join(
    client: &Client,
    author: String,
    look: Look,
    printer: Printer,
) -> Result<Outcome, Failure> {
    let mut follow = client.follow(look.from()).await?;
    note!("quorate: joined as {author}; what you type is published line by line, Ctrl-D leaves");
    let speaking = task::spawn(speak(client.clone(), author, input::lines()));
    let listening = async {
        loop {
            show(&mut follow, printer).await?;
        }
    };
    tokio::select! {
        ended = speaking => ended.map_err(|error| Failure::fault(error.to_string()))?,
        failed = listening => failed,
    }
}

async fn speak(
    client: Client,
    author: String,
    mut typed: mpsc::Receiver<io::Result<input::Line>>,
) -> Result<Outcome, Failure> {
    let mut outcome = Outcome::Holds;
    while let Some(line) = typed.recv().await {
        let why = match line.map_err(Failure::local("reading standard input"))? {
            input::Line::TooLong(number) => {
                format!("line {number} has more than {BODY_BYTES_MAX} bytes")
            }
            input::Line::Message(body) => match client.publish(&author, [body]).await {
                Ok(_) => continue,
                Err(error) => error.to_string(),
            },
        };
        note!("quorate: not published: {why}");
        outcome = Outcome::Cluster;
    }
    Ok(outcome)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::Parser;

    #[derive(Debug, Parser)]
    struct Line {
        #[command(flatten)]
        broadcast: BroadcastArgs,
    }

    fn parse(line: &str) -> Result<BroadcastArgs, clap::Error> {
        let words = std::iter::once("broadcast").chain(line.split(' '));
        Line::try_parse_from(words).map(|line| line.broadcast)
    }

    #[test]
    fn whoever_joins_has_a_name_that_fits() {
        assert!(parse("join --as anna --clocks").is_ok());
        assert!(parse("join").is_err());
        assert!(parse(&format!("join --as {}", "a".repeat(AUTHOR_BYTES_MAX + 1))).is_err());
    }

    #[test]
    fn something_is_sent() {
        assert!(parse("send hello - --json").is_ok());
        assert!(parse("send").is_err());
    }
}
