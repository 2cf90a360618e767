//! The runner itself: its transcripts, and that wrong scripts and wrong machines fail with a reason.

use proptest::prelude::*;
use quorate_machine::{Effects, Event, Machine, NodeId};
use quorate_scripts::{Cluster, Handled, Options, Result, Scripted, parse, play};

/// Stores a number and sends it to `n2`, which outputs it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Relay;

impl Machine for Relay {
    /// Whether the number is sent before it is durable, which is a bug.
    type Config = bool;
    type Command = u64;
    type Message = u64;
    type Timer = ();
    type Record = u64;
    type Durable = u64;
    type Output = u64;

    fn apply(durable: &mut u64, record: &u64) {
        *durable = (*durable).max(*record);
    }

    fn start(_: &bool, _: &u64, _: &mut Effects<Self>) -> Self {
        Relay
    }

    fn step(&mut self, is_hasty: &bool, event: Event<Self>, fx: &mut Effects<Self>) {
        match event {
            Event::Command(number) => {
                fx.persist(number);
                match is_hasty {
                    true => fx.send_before_sync(NodeId(2), number),
                    false => fx.send(NodeId(2), number),
                }
            }
            Event::Receive { message, .. } => fx.output(message),
            Event::Timeout(()) => {}
        }
    }

    fn backed(_: NodeId, message: &u64, sender: &u64) -> bool {
        message <= sender
    }
}

struct RelayScript {
    is_hasty: bool,
}

impl Scripted for RelayScript {
    type Machine = Relay;

    fn new(_: &[NodeId], options: &mut Options<'_>) -> Result<Self> {
        let is_hasty = options.flag("hasty");
        Ok(RelayScript { is_hasty })
    }

    fn config(&self, _: NodeId) -> Result<bool> {
        Ok(self.is_hasty)
    }

    fn command(cluster: &mut Cluster<Self>, words: &[&str]) -> Result<Handled> {
        let ["put", node, number] = words else {
            return Ok(Handled::No);
        };
        cluster.command(parse::node(node)?, parse::number(number)?)?;
        Ok(Handled::Yes)
    }

    fn field(cluster: &Cluster<Self>, id: NodeId, key: &str) -> Result<Option<String>> {
        let disk = cluster.node(id)?.durable();
        Ok((key == "disk").then(|| disk.to_string()))
    }
}

/// A script of these commands, which are separated by semicolons.
fn script(commands: &str) -> String {
    let lines = commands.split("; ").flat_map(|line| ["> ", line, "\n"]);
    lines.collect()
}

#[test]
fn transcript_is_replaced_and_comments_are_kept() -> Result {
    let played = "\
# A message waits for the disk.

> nodes 2
> put n1 7
  n1 writes 7
  n1 holds -> n2 7
> sync n1
  n1 has on disk 7
  n1 -> n2 7
> duplicate n1->n2
  n2 <- n1 7
  n2 says 7
> drop n1->n2
  n1 -x n2 7
> wires
  nothing
> expect n2 said 7
> expect n1 disk=7
";
    assert_eq!(play::<RelayScript>(played)?, played);
    let outdated = played.replace("  n2 says 7\n", "  n2 says 8\n  more\n");
    assert_eq!(play::<RelayScript>(&outdated)?, played);
    Ok(())
}

#[test]
fn failures_name_the_line_and_the_reason() {
    for (commands, reason) in [
        ("run", "must begin with the command `nodes`"),
        ("nodes 0", "1 to 64 nodes"),
        ("nodes 2 fast", "`fast` is unknown"),
        ("nodes 2; jump n1", "the command is unknown"),
        ("nodes 2; put n3 1", "there is no node n3"),
        ("nodes 2; crash n1; put n1 1", "n1 is down"),
        ("nodes 2; deliver n1->n2", "no such message"),
        ("nodes 2; deliver n1->n2 all", "no such message"),
        ("nodes 2; timeout n1 retry", "has not armed `retry`"),
        ("nodes 2; partition n1 | n3", "there is no node n3"),
        ("nodes 2; restore n1", "cannot restore"),
        ("nodes 2; put n1 7; crash n1; expect n1 disk=7", "disk is 0"),
        ("nodes 2; expect n1 colour=red", "no field `colour`"),
        ("nodes 2; expect n1 down", "n1 is running"),
        (
            "nodes 2; put n1 77; run; expect n2 said 7",
            "no such output",
        ),
        ("nodes 2; put n1 7; run; expect n2 never said 7", "says 7"),
        ("nodes 2 hasty; put n1 7", "does not back 7"),
    ] {
        let played = play::<RelayScript>(&script(commands));
        let error = played.map_or_else(|error| error.to_string(), |_| String::new());
        let line = format!("line {}, ", commands.split("; ").count());
        assert!(
            error.starts_with(&line) && error.contains(reason),
            "{commands}: {error}"
        );
    }
}

proptest! {
    /// A script either fails with an error, or its transcript is reproduced when it is played again.
    #[test]
    fn arbitrary_commands_do_not_panic(commands in prop::collection::vec(
        "(nodes|put|sync|deliver|drop|duplicate|crash|recover|partition|run|expect|timeout|exchange|inject)\
         ( (n[0-3]|n[1-3]->n[1-3]|[0-3]|max|all|keeping|said|\\||\\PC{1,3})){0,3}",
        0..4,
    )) {
        let script = script(&format!("nodes 2; put n1 1; sync n1; {}", commands.join("; ")));
        if let Ok(played) = play::<RelayScript>(&script) {
            prop_assert_eq!(play::<RelayScript>(&played), Ok(played));
        }
    }
}
