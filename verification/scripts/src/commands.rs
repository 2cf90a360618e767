//! The commands that every protocol has; see the table in the crate's introduction.

use crate::cluster::EVENTS_MAX;
use crate::{Cluster, Handled, Link, Options, Result, Scripted, parse};
use quorate_machine::NodeId;

/// The largest group that a script may start.
const NODES_MAX: u32 = 64;

/// Carries out the commands of one script.
pub(crate) struct Director<P: Scripted> {
    cluster: Option<Cluster<P>>,
    /// Everything that has happened so far, including what the transcript omits.
    past: Vec<String>,
}

impl<P: Scripted> Director<P> {
    pub(crate) fn new() -> Self {
        Director {
            cluster: None,
            past: Vec::new(),
        }
    }

    /// Carries out one command, and returns its transcript.
    pub(crate) fn direct(&mut self, command: &str) -> Result<Vec<String>> {
        let words: Vec<&str> = command.split_whitespace().collect();
        if let ["nodes", size, options @ ..] = &words[..] {
            self.cluster = Some(start(parse::number(size)?, options)?);
            self.past.clear();
            return Ok(Vec::new());
        }
        let cluster = self.cluster.as_mut();
        let cluster = cluster.ok_or("a script must begin with the command `nodes`")?;
        if let ["expect", node, rest @ ..] = &words[..] {
            expect(cluster, &self.past, parse::node(node)?, rest)?;
            return Ok(Vec::new());
        }
        let handled = match P::command(cluster, &words) {
            Ok(Handled::No) => carry_out(cluster, &words),
            handled => handled,
        };
        let happened = cluster.take_journal();
        self.past.extend(happened.iter().cloned());
        match handled {
            Ok(Handled::No) => Err("the command is unknown, or has other arguments".into()),
            Ok(Handled::Yes) => Ok(happened),
            Ok(Handled::Showing(lines)) => Ok(lines),
            Err(error) if happened.is_empty() => Err(error),
            Err(error) => Err(format!("{error}\nafter:\n  {}", happened.join("\n  ")).into()),
        }
    }
}

fn start<P: Scripted>(size: u32, options: &[&str]) -> Result<Cluster<P>> {
    if !(1..=NODES_MAX).contains(&size) {
        return Err(format!("a group has 1 to {NODES_MAX} nodes").into());
    }
    let members: Vec<NodeId> = (1..=size).map(NodeId).collect();
    let mut options = Options::new(options)?;
    let protocol = P::new(&members, &mut options)?;
    options.finish()?;
    Cluster::new(protocol, &members)
}

fn carry_out<P: Scripted>(cluster: &mut Cluster<P>, words: &[&str]) -> Result<Handled> {
    match words {
        ["timeout", node, timer @ ..] if !timer.is_empty() => {
            timeout(cluster, parse::node(node)?, &timer.join(" "))?;
        }
        ["deliver", "all"] => drop(cluster.run(false)?),
        ["run"] => drop(cluster.run(true)?),
        ["run", "quiet"] => return run_quietly(cluster).map(Handled::Showing),
        ["run", "fast-disks"] => drop(run_singly(cluster, &cluster.ids(), true)?),
        ["run", "slow-disks"] => drop(run_singly(cluster, &cluster.ids(), false)?),
        ["exchange", a, b] => {
            let messages = run_singly(cluster, &[parse::node(a)?, parse::node(b)?], true)?;
            let sum = format!("quiet after {messages} messages");
            return Ok(Handled::Showing([cluster.journal(), &[sum]].concat()));
        }
        [verb @ ("deliver" | "duplicate" | "drop"), link, which @ ..] => {
            forward(cluster, verb, parse::link(link)?, which)?;
        }
        ["inject", link, message @ ..] => {
            cluster.receive(parse::link(link)?, P::message(message)?)?;
        }
        ["sync", node] => {
            let id = parse::node(node)?;
            cluster.sync(id, cluster.node(id)?.unsynced())?;
        }
        ["sync", node, "first"] => cluster.sync(parse::node(node)?, 1)?,
        ["sync", node, "all"] => cluster.sync(parse::node(node)?, usize::MAX)?,
        ["crash", node] => cluster.crash(parse::node(node)?, 0)?,
        ["crash", node, "keeping", writes] => {
            cluster.crash(parse::node(node)?, parse::number(writes)?)?;
        }
        ["recover", node] => cluster.recover(parse::node(node)?)?,
        ["restore", node] => cluster.restore(parse::node(node)?)?,
        ["partition", sides @ ..] => {
            let member = |word: &&str| {
                let id = parse::node(word)?;
                cluster.node(id).map(|_| id)
            };
            let sides = sides.split(|word| *word == "|");
            let sides = sides.map(|side| side.iter().map(member).collect());
            cluster.partition(sides.collect::<Result<_>>()?);
        }
        ["heal"] => cluster.partition(Vec::new()),
        ["status"] => return Ok(Handled::Showing(P::status(cluster))),
        ["wires"] => return Ok(Handled::Showing(wires(cluster))),
        _ => return Ok(Handled::No),
    }
    Ok(Handled::Yes)
}

/// Fires a timer that must be armed.
pub(crate) fn timeout<P: Scripted>(cluster: &mut Cluster<P>, id: NodeId, name: &str) -> Result {
    if cluster.fire_named(id, name)? {
        return Ok(());
    }
    let armed = Vec::from_iter(cluster.node(id)?.timers());
    Err(format!("{id} has not armed `{name}`; its timers are {armed:?}").into())
}

fn run_quietly<P: Scripted>(cluster: &mut Cluster<P>) -> Result<Vec<String>> {
    let ran = cluster.run(true)?;
    let lines = cluster.journal().iter();
    let outputs = lines.filter(|line| line.split(' ').nth(1) == Some("says"));
    let sum = format!(
        "quiet after {} rounds, {} messages",
        ran.rounds, ran.messages
    );
    Ok(outputs.cloned().chain([sum]).collect())
}

/// Delivers one message at a time between `nodes`, from the first link that has one, and returns their number.
///
/// Fast disks sync before each delivery. Slow ones sync one at a time, when there is no message to deliver.
fn run_singly<P: Scripted>(
    cluster: &mut Cluster<P>,
    nodes: &[NodeId],
    are_disks_fast: bool,
) -> Result<usize> {
    let mut messages = 0;
    for _ in 0..EVENTS_MAX {
        let mut has_fired = false;
        for id in nodes {
            cluster.sync(*id, if are_disks_fast { usize::MAX } else { 0 })?;
            has_fired |= P::RUN_FIRES_IMMEDIATE_TIMERS && cluster.fire_immediate(*id)?;
        }
        if has_fired {
            continue;
        }
        let links = nodes.iter();
        let mut links = links.flat_map(|from| nodes.iter().map(|to| (*from, *to)));
        let unsynced = |id: &NodeId| Some((*id, cluster.node(*id).ok()?.unsynced()));
        let mut disks = nodes.iter().filter_map(unsynced);
        if let Some(link) = links.find(|link| cluster.in_flight(*link) > 0) {
            cluster.deliver(link, 0, false)?;
            messages += 1;
        } else if let Some((id, steps)) = disks.find(|(_, steps)| *steps > 0) {
            cluster.sync(id, steps)?;
        } else {
            return Ok(messages);
        }
    }
    Err("the group never becomes quiet".into())
}

/// Delivers, duplicates or drops the chosen messages of a link.
fn forward<P: Scripted>(
    cluster: &mut Cluster<P>,
    verb: &str,
    link: Link,
    which: &[&str],
) -> Result {
    let chosen = match which {
        [] => 0..1,
        // An empty link is an error, as it is for a single message.
        ["all"] => 0..cluster.in_flight(link).max(1),
        [nth] => match parse::number::<usize>(nth)? {
            0 => return Err("messages are counted from 1".into()),
            nth => nth - 1..nth,
        },
        _ => return Err("a link is followed by a number, `all` or nothing".into()),
    };
    let first = chosen.start;
    chosen.into_iter().try_for_each(|nth| match verb {
        "duplicate" => cluster.deliver(link, nth, true),
        "drop" => cluster.lose(link, first),
        _ => cluster.deliver(link, first, false),
    })
}

fn wires<P: Scripted>(cluster: &Cluster<P>) -> Vec<String> {
    let lines = cluster.wires().iter().flat_map(|((from, to), wire)| {
        let numbered = (1..).zip(wire);
        numbered.map(move |(number, message)| format!("{from} -> {to} {number}. {message:?}"))
    });
    let lines: Vec<String> = lines.collect();
    if lines.is_empty() {
        return vec!["nothing".into()];
    }
    lines
}

fn expect<P: Scripted>(
    cluster: &Cluster<P>,
    past: &[String],
    id: NodeId,
    words: &[&str],
) -> Result {
    let said = |text: &[&str]| {
        let line = format!("{id} says {}", text.join(" "));
        // The text must end where a word ends, or `read 1: 7` would match `read 1: 77`.
        let is_boundary = |rest: &str| {
            !(line.ends_with(char::is_alphanumeric) && rest.starts_with(char::is_alphanumeric))
        };
        let mut past = past.iter();
        past.find(|past| past.strip_prefix(&line).is_some_and(is_boundary))
    };
    let node = cluster.node(id)?;
    let failure = match words {
        [] => Some("`expect` needs a condition after the node".to_owned()),
        ["said", text @ ..] => said(text)
            .is_none()
            .then(|| format!("{id} had no such output")),
        ["never", "said", text @ ..] => said(text).cloned(),
        ["down"] => node.machine().map(|_| format!("{id} is running")),
        _ => {
            return words
                .iter()
                .try_for_each(|word| expect_field(cluster, id, word));
        }
    };
    failure.map_or(Ok(()), |failure| Err(failure.into()))
}

fn expect_field<P: Scripted>(cluster: &Cluster<P>, id: NodeId, word: &str) -> Result {
    let (key, wanted) = word.split_once('=').unwrap_or(("role", word));
    let found = P::field(cluster, id, key)?.ok_or_else(|| format!("there is no field `{key}`"))?;
    if found == wanted || wanted == "max" && found == u64::MAX.to_string() {
        return Ok(());
    }
    Err(format!("{key} is {found}").into())
}
