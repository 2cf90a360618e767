//! `quorate demo`: starts three members, injects a fault, and shows the result. `quorate cluster local` is in `local.rs`.
//!
//! Nothing here is simulated. The members are processes of this binary on free loopback ports, with their data in a
//! temporary directory, and are killed with SIGKILL. All figures are measured, and all claims are checked by reading
//! the data back.

mod broadcast;
#[cfg(feature = "collector")]
mod collector;
mod kv;
mod load;
mod local;
mod lock;
mod measure;
mod members;
mod network;
mod partition;
mod paxos;
mod process;
mod shell;
#[cfg(feature = "collector")]
mod trace;
mod txn;

use std::fmt::Display;
use std::io::{self, Write};
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use quorate::GroupId;
use quorate_process::signals::Signals;

pub use self::local::LocalArgs;
pub use self::measure::Counters;
pub use self::members::{Members, Setup};
use quorate_server::Recording;
use quorate_tool_support::Failure;
use quorate_tool_support::Outcome;
use quorate_tool_support::Runtime;

/// Options of `quorate demo`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub struct DemoArgs {
    /// The demo to run.
    #[arg(value_enum, default_value = "kv")]
    protocol: Protocol,

    /// Leave the members running and their directory in place, and print how to talk to them.
    #[arg(long)]
    keep: bool,
}

/// The available demos.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Protocol {
    /// A key-value store on Raft: its leader is killed, and nothing is lost.
    #[value(alias = "raft")]
    Kv,
    /// A key-value store on Multi-Paxos: its leader is killed, and nothing is lost.
    MultiPaxos,
    /// A key-value store on ZAB, ZooKeeper's protocol: its leader is killed, and nothing is lost.
    Zab,
    /// A chat over causal broadcast: a member is killed, and no answer comes before its question.
    Broadcast,
    /// Write-once registers decided by Paxos: two clients compete, a member is killed, and all members agree.
    Paxos,
    /// Money transfers between stores: the coordinator is killed during a transaction, and no money is lost.
    Txn,
    /// A lock with fencing: its holder is paused beyond its lease, and its next write is refused.
    Lock,
    /// A trace collector with two copies: a node is killed, another loses its disk, and no span is lost.
    #[cfg(feature = "collector")]
    Collector,
    /// The trace of a write that meets an election: the members export their spans to a collector, and the leader is killed.
    #[cfg(feature = "collector")]
    Trace,
    /// Consistency levels: a member is cut off from the others, and is asked at every level.
    Partition,
}

const HELP: &str = "\
Takes ten to thirty seconds. Everything is on this machine: three processes on free loopback ports, and a
temporary directory; both are gone when the command ends, however it ends. Exit status 1 means that
a promise was broken, such as that nothing acknowledged is lost, which should never happen.";

/// How long writes go on before and after something happens.
const A_WHILE: Duration = Duration::from_secs(1);

/// How long the members may take to do what they must.
const STEP_TIMEOUT: Duration = Duration::from_secs(60);

impl DemoArgs {
    /// Tells the story; whatever happens, no process and no directory is left unless it was asked for.
    pub fn run(self) -> Result<Outcome, Failure> {
        let runtime = Runtime::with_threads(2)?;
        runtime.block_on(async {
            let mut signals = Signals::terminating().map_err(Failure::local("listening to signals"))?;
            tokio::select! {
                // Dropped, the story takes its members with it.
                told = tell(self.protocol, self.keep) => told,
                _ = signals.next() => {
                    eprintln!("quorate: interrupted; the members are stopped, their directory is removed");
                    Ok(Outcome::Interrupted)
                }
            }
        })
    }
}

/// Prints one line an event, with the time since the beginning.
struct Story(Instant);

impl Story {
    fn line(&self, event: impl Display) -> Result<(), Failure> {
        let elapsed = self.0.elapsed().as_secs_f64();
        let mut out = io::stdout().lock();
        writeln!(out, "{elapsed:6.2} s  {event}")
            .and_then(|()| out.flush())
            .map_err(Failure::local("writing to standard output"))
    }
}

async fn tell(protocol: Protocol, keep: bool) -> Result<Outcome, Failure> {
    let story = Story(Instant::now());
    let consensus = match protocol {
        Protocol::MultiPaxos => quorate_kv::Protocol::MultiPaxos,
        Protocol::Zab => quorate_kv::Protocol::Zab,
        _ => quorate_kv::Protocol::Raft,
    };
    let mut members = Members::create_with(Setup {
        consensus,
        ..Setup::default()
    })?;
    let (told, talk) = match protocol {
        Protocol::Kv | Protocol::MultiPaxos | Protocol::Zab => {
            (kv::acts(&story, &mut members).await, kv::TALK)
        }
        Protocol::Broadcast => (broadcast::acts(&story, &mut members).await, broadcast::TALK),
        Protocol::Paxos => (paxos::acts(&story, &mut members).await, paxos::TALK),
        Protocol::Lock => (lock::acts(&story, &mut members).await, lock::TALK),
        Protocol::Txn => (txn::acts(&story, &mut members).await, txn::TALK),
        Protocol::Partition if keep => {
            let why = "--keep is not possible here: the network between the members is a part of this command";
            return Err(Failure::usage(why.to_owned()));
        }
        Protocol::Partition => (partition::acts(&story, &mut members).await, ""),
        #[cfg(feature = "collector")]
        Protocol::Collector => {
            drop(members);
            return collector::tell(&story, keep).await;
        }
        #[cfg(feature = "collector")]
        Protocol::Trace => return trace::tell(&story, members, keep).await,
    };
    let outcome = told.map_err(|failure| members.explain(failure))?;
    if keep {
        story.line("the members go on running")?;
        let talk = members.keep(talk);
        writeln!(io::stdout(), "\n{talk}").map_err(Failure::local("writing to standard output"))?;
    } else {
        let dir = members.dir().display().to_string();
        drop(members);
        story.line(format_args!("the members are stopped, {dir} is removed"))?;
    }
    Ok(outcome)
}

/// Replays the members' event logs; returns whether the run matches the model-checked machine.
fn replays(story: &Story, members: &Members, group: GroupId) -> Result<bool, Failure> {
    let mut steps = 0;
    for id in members.ids() {
        for verdict in Recording::of(&members.config(id))?.replay()? {
            match &verdict.replayed {
                Ok(report) if verdict.group == group => steps += report.steps,
                Ok(_) => {}
                Err(_) => {
                    story.line(&verdict)?;
                    return Ok(false);
                }
            }
        }
    }
    story.line(format_args!(
        "the event logs of all members, {steps} steps, run through the machine that `quorate check` \
         explores: every effect is the same"
    ))?;
    Ok(true)
}

fn millis(duration: Duration) -> String {
    match duration.as_secs_f64() {
        seconds if seconds >= 1.0 => format!("{seconds:.2} s"),
        seconds => format!("{:.1} ms", seconds * 1e3),
    }
}
