//! `quorate elect`: takes part in a leader election, or observes its leader.

use clap::Args;
use quorate_coordination::{Leader, LockRequest, Observer};
use quorate_tool_support::{Failure, Outcome, insert, print, text};
use serde_json::{Map, Value};

use super::client::ClientArgs;
use super::held::{
    Ended, LOCK, Running, TOKEN, announced, in_session, unless_interrupted, with_store,
};

/// Options of `quorate elect`.
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct ElectArgs {
    /// The name of the election.
    name: String,

    /// The value that observers see once this candidate is elected, such as its name or address.
    #[arg(long = "as", value_name = "TEXT", default_value = "")]
    value: String,

    /// Do not be a candidate; print the leader, now and after every change.
    #[arg(long, visible_alias = "listen", conflicts_with_all = ["value", "program", "ttl"])]
    observe: bool,

    #[command(flatten)]
    running: Running,

    #[command(flatten)]
    client: ClientArgs,
}

const HELP: &str = "\
Without a program leadership is held until Ctrl-C. The epoch grows with every leader: it is the token of a lock, and protects in the
same way (see `quorate help lock`). --observe ends with exit status 3 if the cluster does not answer for --timeout.

Examples:
  quorate elect scheduler --as host-a:8080 -- ./scheduler
  quorate elect scheduler --observe --json";

impl ElectArgs {
    /// Stands, or observes.
    pub(crate) fn run(self) -> Result<Outcome, Failure> {
        let json = self.client.json;
        with_store(&self.client, async |store| {
            if self.observe {
                let mut observer = Observer::new(&store, self.name.clone());
                loop {
                    told(observer.next().await?.as_ref(), json)?;
                }
            }
            in_session(&store, self.running.ttl, async |session| {
                let ask = LockRequest::exclusive(self.name.clone()).with_value(self.value.clone());
                let what = format!("the leadership of {}", self.name);
                let Some(held) = unless_interrupted(announced(session.hold(ask), &what)).await?
                else {
                    return Ok(Ended::Interrupted);
                };
                let Some(hold) = held? else {
                    return Ok(Ended::Said(Outcome::Refuted));
                };
                if !self.running.has_program() {
                    let leader = Leader {
                        value: self.value.clone().into(),
                        epoch: hold.token(),
                    };
                    told(Some(&leader), json)?;
                }
                let variables = [(LOCK, self.name.clone()), (TOKEN, hold.token().to_string())];
                self.running.run(session, &variables).await
            })
            .await
        })
    }
}

fn told(leader: Option<&Leader>, json: bool) -> Result<(), Failure> {
    if json {
        let mut object = Map::new();
        if let Some(leader) = leader {
            insert(&mut object, "leader", &leader.value);
            object.insert("epoch".to_owned(), leader.epoch.into());
        }
        return print(&match leader {
            Some(_) => Value::Object(object).to_string(),
            None => Value::Null.to_string(),
        });
    }
    print(&match leader {
        Some(leader) => format!("epoch {}  {}", leader.epoch, text(&leader.value)),
        None => "nobody".to_owned(),
    })
}
