//! `quorate barrier`: waits until all parties have arrived.

use std::time::Duration;

use clap::Args;
use quorate_coordination::{Barrier, Passed};
use quorate_tool_support::{Failure, Outcome, print};

use super::client::ClientArgs;
use super::held::{Ended, Running, announced, in_session, unless_interrupted, with_store};
use super::lock::parse_wait;

/// Options of `quorate barrier`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct BarrierArgs {
    /// The name of the barrier.
    name: String,

    /// The number of parties that must arrive, including this one.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..))]
    parties: u32,

    /// Give up after this many seconds, which breaks the barrier for all waiting parties.
    #[arg(long, value_name = "SECONDS", value_parser = parse_wait)]
    within: Option<Duration>,

    #[command(flatten)]
    running: Running,

    #[command(flatten)]
    client: ClientArgs,
}

const HELP: &str = "\
All parties get the same result: the barrier opens once all have arrived, and breaks if one of them is lost or gives up. The exit status
is then 1, and later parties start a new round.

With a program, all programs begin together, and this command ends when all of them have ended. A program that fails breaks the barrier for
the others.

Examples:
  quorate barrier loaded --parties 3 && ./start.sh
  quorate barrier round --parties 3 -- ./one-round.sh";

impl BarrierArgs {
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let within = self.within;
        let json = self.client.json;
        with_store(&self.client, async |store| {
            in_session(&store, self.running.ttl, async |session| {
                let mut barrier = Barrier::new(session, self.name.clone(), self.parties);
                let entered = announced(barrier.enter(within), "the other parties");
                let Some(passed) = unless_interrupted(entered).await? else {
                    return Ok(Ended::Interrupted);
                };
                let mut passed = passed?;
                if passed == Passed::Open && self.running.has_program() {
                    let ended = self.running.run(session, &[]).await?;
                    if !ended.is_success() {
                        return Ok(ended);
                    }
                    let left = announced(barrier.leave(), "the programs of the other parties");
                    let Some(left) = unless_interrupted(left).await? else {
                        return Ok(Ended::Interrupted);
                    };
                    passed = left?;
                }
                let (word, outcome) = match passed {
                    Passed::Open => ("open", Outcome::Holds),
                    Passed::Broken => ("broken", Outcome::Refuted),
                };
                print(&match json {
                    true => format!("\"{word}\""),
                    false => word.to_owned(),
                })?;
                Ok(Ended::Said(outcome))
            })
            .await
        })
    }
}
