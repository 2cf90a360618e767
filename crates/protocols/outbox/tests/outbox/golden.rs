//! Scenarios of the outbox as scripts with their transcripts, one file each in `scripts/`.
//!
//! The commands are those of `quorate_scripts`, and these:
//!
//! | command | effect |
//! |---|---|
//! | `nodes 3 bytes=4 batch=2 sources=9` | starts a group with these limits, in which `n1` replicates to all others |
//! | `replicas n1 n2 n3` | restarts `n1` with these replicas |
//! | `append n1 2` | offers an item of this size |
//! | `applied n2 n1`, `failed n2 n1` | the application of `n2` ends its work on the batch of `n1` |
//! | `expect n1 last=3 released=2 bytes=1 applied=n2:1` | `applied` lists the sources that the node remembers |

use quorate_machine::NodeId;
use quorate_outbox::{Command, Config, Outbox, Record, invariants};
use quorate_scripts::parse::{node, number};
use quorate_scripts::{Cluster, Handled, Node, Options, Result, Scripted};

/// The configuration of `n1`.
struct OutboxScript(Config);

impl Scripted for OutboxScript {
    type Machine = Outbox;

    fn new(members: &[NodeId], options: &mut Options<'_>) -> Result<Self> {
        let mut config = Config::new(members[1..].iter().copied());
        config.capacity_bytes = options.number("bytes", 4)?;
        config.batch_bytes = options.number("batch", 2)?;
        config.sources_max = options.number("sources", 9)?;
        Ok(OutboxScript(config))
    }

    fn config(&self, id: NodeId) -> Result<Config> {
        let mut config = self.0.clone();
        config.replicas.retain(|_| id == NodeId(1));
        Ok(config)
    }

    fn command(cluster: &mut Cluster<Self>, words: &[&str]) -> Result<Handled> {
        let command = match words {
            ["replicas", id, replicas @ ..] => {
                let mut config = cluster.protocol.0.clone();
                config.replicas = replicas.iter().map(|it| node(it)).collect::<Result<_>>()?;
                cluster.reconfigure(node(id)?, config)?;
                return Ok(Handled::Yes);
            }
            ["append", _, bytes] => Command::Append {
                bytes: number(bytes)?,
            },
            ["applied", _, source] => Command::Applied {
                source: node(source)?,
            },
            ["failed", _, source] => Command::Failed {
                source: node(source)?,
            },
            _ => return Ok(Handled::No),
        };
        cluster.command(node(words[1])?, command)?;
        Ok(Handled::Yes)
    }

    fn field(cluster: &Cluster<Self>, id: NodeId, key: &str) -> Result<Option<String>> {
        let outbox = cluster.machine(id)?;
        let progress = outbox.state().progress();
        let applied = progress.applied.iter();
        let applied = applied.map(|(source, last)| format!("{source}:{last}"));
        Ok(Some(match key {
            "last" => outbox.state().last().to_string(),
            "released" => progress.released.to_string(),
            "bytes" => outbox.bytes().to_string(),
            "applied" => Vec::from_iter(applied).join(","),
            _ => return Ok(None),
        }))
    }

    fn describe_record(record: &Record) -> String {
        match record {
            Record::Progress(progress) => format!("{progress:?}"),
            record => format!("{record:?}"),
        }
    }

    fn stepped(&mut self, before: &Outbox, node: &Node<Outbox>) -> Result {
        let after = node.machine().ok_or("the node is down")?;
        invariants::step(node.config(), before, after)?;
        Ok(invariants::node(node.config(), after)?)
    }
}

quorate_scripts::scripts! {
    OutboxScript:
    a_crash_repeats_a_batch
    a_forgotten_source
    a_full_outbox_refuses
    a_lost_acknowledgement
    replicas_are_removed_and_added
}
