//! Golden tests of Paxos. Each file in `scripts/` holds one scenario: its commands and their expected output.
//!
//! Scripts can use the commands of `quorate_scripts`, and the following ones:
//!
//! | command | effect |
//! |---|---|
//! | `nodes 3 open=1 waiting=1 keys=1` | starts three nodes, and sets `open_max`, `waiting_max` and `keys_max` |
//! | `propose n1 7 k v` | submits request 7 to node 1, which proposes the value `v` for the key `k` |
//! | `read n1 8 k` | submits request 8 to node 1, which reads the key `k` |
//! | `release n1 k` | releases the keys below `k` on node 1 |
//! | `inject n2->n1 prepare k 5.2` | delivers a `Prepare` for `k` from node 2 to node 1, with round 5 of node 2 |
//! | `expect n1 decided.k=v` | checks that node 1 has learned `v` for `k`; `none` means that it has learned no value |
//! | `expect n1 attempts=1` | checks that node 1 is proposing or reading exactly one key |
//!
//! The other messages for `inject` are `promised k 5.2`, `accept k 5.2 v`, `accepted k 5.2`, `decided k v` and
//! `refused k 5.2 6.3`. In `refused`, the first ballot is the rejected one, and the second is the promised one.

use quorate_machine::NodeId;
use quorate_paxos::{Ballot, Command, Config, Message, Paxos, invariants};
use quorate_scripts::parse::{node, number};
use quorate_scripts::{Cluster, Handled, Node, Nodes, Options, Result, Scripted};

type Member = Paxos<String, String>;

/// Lets the script runner in `quorate_scripts` drive Paxos nodes. Every node uses this configuration, with its own id.
struct PaxosScript(Config);

impl Scripted for PaxosScript {
    type Machine = Member;

    fn new(members: &[NodeId], options: &mut Options<'_>) -> Result<Self> {
        let usual = Config::new(NodeId(1), members.iter().copied());
        Ok(PaxosScript(Config {
            open_max: options.number("open", usual.open_max)?,
            waiting_max: options.number("waiting", usual.waiting_max)?,
            keys_max: options.number("keys", usual.keys_max)?,
            ..usual
        }))
    }

    fn config(&self, id: NodeId) -> Result<Config> {
        let mut config = self.0.clone();
        config.id = id;
        config.validate().map_err(|error| error.to_string())?;
        Ok(config)
    }

    fn command(cluster: &mut Cluster<Self>, words: &[&str]) -> Result<Handled> {
        let command = match *words {
            ["propose", _, request, key, value] => Command::Propose {
                request: number(request)?,
                key: key.into(),
                value: value.into(),
            },
            ["read", _, request, key] => Command::Read {
                request: number(request)?,
                key: key.into(),
            },
            ["release", _, below] => Command::Release {
                below: below.into(),
            },
            _ => return Ok(Handled::No),
        };
        cluster.command(node(words[1])?, command)?;
        Ok(Handled::Yes)
    }

    fn field(cluster: &Cluster<Self>, id: NodeId, key: &str) -> Result<Option<String>> {
        let paxos = cluster.machine(id)?;
        if let Some(key) = key.strip_prefix("decided.") {
            let value = paxos.decided(&key.to_owned());
            return Ok(Some(value.map_or("none".into(), String::clone)));
        }
        Ok((key == "attempts").then(|| paxos.attempts().len().to_string()))
    }

    fn message(words: &[&str]) -> Result<Message<String, String>> {
        let [kind, key, ref rest @ ..] = *words else {
            return Err("a message has a kind and a key".into());
        };
        let key = key.to_owned();
        let ballot = |at: usize| parse_ballot(rest[at]);
        Ok(match (kind, rest.len()) {
            ("prepare", 1) => Message::Prepare {
                key,
                ballot: ballot(0)?,
            },
            ("promised", 1) => Message::Promised {
                key,
                ballot: ballot(0)?,
                accepted: None,
            },
            ("accept", 2) => Message::Accept {
                key,
                ballot: ballot(0)?,
                value: rest[1].into(),
            },
            ("accepted", 1) => Message::Accepted {
                key,
                ballot: ballot(0)?,
            },
            ("refused", 2) => Message::Refused {
                key,
                ballot: ballot(0)?,
                promised: ballot(1)?,
            },
            ("decided", 1) => Message::Decided {
                key,
                value: rest[0].into(),
            },
            _ => return Err("there is no such message".into()),
        })
    }

    fn stepped(&mut self, before: &Member, node: &Node<Member>) -> Result {
        let after = node.machine().ok_or("the node is down")?;
        invariants::step(before, after)?;
        Ok(invariants::node(node.config(), after)?)
    }

    fn check(&mut self, nodes: &Nodes<Member>) -> Result {
        let running = || nodes.values().filter_map(Node::machine);
        let mut keys = running().flat_map(|paxos| paxos.state().instances.keys());
        match keys.find(|key| !invariants::agreement(running(), key)) {
            Some(key) => Err(format!("two values are decided for {key}").into()),
            None => Ok(()),
        }
    }
}

/// Parses a ballot written as `round.node`. For example, `5.2` is round 5 of node 2.
fn parse_ballot(word: &str) -> Result<Ballot> {
    let parts = word.split_once('.');
    let (round, id) = parts.ok_or_else(|| format!("`{word}` is not a ballot, such as 5.2"))?;
    Ok(Ballot {
        round: number(round)?,
        node: NodeId(number(id)?),
    })
}

quorate_scripts::scripts! {
    PaxosScript:
    a_ballot_is_not_used_again_after_a_crash
    a_decision
    a_promise_survives_a_crash
    a_read_finds_nothing
    a_read_does_not_join_an_earlier_phase_1
    a_released_decision
    an_answer_does_not_wait_for_another_key
    hostile_messages
    limits
    lost_messages
    one_node
    the_value_of_the_highest_ballot_is_adopted
    two_proposers
}
