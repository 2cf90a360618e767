//! Scenario tests of two-phase commit. Each file in `scripts/` holds the commands of one scenario and their expected output.
//!
//! Scripts can use the commands of `quorate_scripts`, and the following ones:
//!
//! | command | effect |
//! |---|---|
//! | `begin n1 r1 n2 n3 [agreed]` | asks `n1` to commit work at `n2` and `n3`; with `agreed`, by consensus |
//! | `ask n1 r2 n1.1.1` | asks for the outcome of a transaction |
//! | `yes n2 n1.1.1`, `no n2 n1.1.1` | the resource of `n2` votes |
//! | `done n2 n1.1.1` | the resource of `n2` has carried out the decision |
//! | `timeout n1 votes n1.1.1`, `timeout n2 waiting n1.1.1` | the timer of a coordinator or of a participant fires |

use quorate_commit::{Command, Commit, Config, Mode, RequestId, TxnId, Vote, invariants};
use quorate_machine::NodeId;
use quorate_scripts::parse::{node, number};
use quorate_scripts::{Cluster, Handled, Node, Nodes, Options, Result, Scripted};

type Member = Commit<()>;

struct CommitScript {
    members: Vec<NodeId>,
}

impl Scripted for CommitScript {
    type Machine = Member;

    fn new(members: &[NodeId], _: &mut Options<'_>) -> Result<Self> {
        let members = members.to_vec();
        Ok(CommitScript { members })
    }

    fn config(&self, id: NodeId) -> Result<Config> {
        Ok(Config {
            remembered: 1,
            ..Config::new(id, self.members.iter().copied())
        })
    }

    fn command(cluster: &mut Cluster<Self>, words: &[&str]) -> Result<Handled> {
        let command = match words {
            ["begin", _, id, rest @ ..] => {
                let (mode, participants) = match rest {
                    [participants @ .., "agreed"] => (Mode::NonBlocking, participants),
                    participants => (Mode::Blocking, participants),
                };
                let work = participants.iter().map(|word| Ok((node(word)?, ())));
                Command::Begin {
                    request: request(id)?,
                    mode,
                    work: work.collect::<Result<_>>()?,
                }
            }
            ["ask", _, id, txn] => Command::Ask {
                request: request(id)?,
                txn: transaction(txn)?,
            },
            [vote @ ("yes" | "no"), _, txn] => Command::Prepared {
                txn: transaction(txn)?,
                vote: if *vote == "yes" { Vote::Yes } else { Vote::No },
            },
            ["done", _, txn] => Command::Done {
                txn: transaction(txn)?,
            },
            _ => return Ok(Handled::No),
        };
        cluster.command(node(words[1])?, command)?;
        Ok(Handled::Yes)
    }

    fn stepped(&mut self, before: &Member, node: &Node<Member>) -> Result {
        let after = node.machine().ok_or("the node is down")?;
        invariants::step(before, after)?;
        Ok(invariants::node(after)?)
    }

    fn check(&mut self, nodes: &Nodes<Member>) -> Result {
        match invariants::agreement(nodes.values().map(Node::durable)) {
            true => Ok(()),
            false => Err("two disks have different decisions on a transaction".into()),
        }
    }
}

/// Parses a request id such as `r1`.
fn request(word: &str) -> Result<RequestId> {
    let id = word.strip_prefix('r');
    let id = id.ok_or_else(|| format!("`{word}` is not a request, such as r1"))?;
    Ok(RequestId(number(id)?))
}

/// Parses a transaction id such as `n1.2.3`, which is transaction 3 in epoch 2 of the coordinator `n1`.
fn transaction(word: &str) -> Result<TxnId> {
    let [coordinator, epoch, count] = Vec::from_iter(word.split('.'))[..] else {
        return Err(format!("`{word}` is not a transaction, such as n1.1.1").into());
    };
    Ok(TxnId {
        coordinator: node(coordinator)?,
        epoch: number(epoch)?,
        number: number(count)?,
    })
}

quorate_scripts::scripts! {
    CommitScript:
    commit
    vote_against
    coordinator_crashes_before_it_has_decided
    coordinator_crashes_after_it_has_decided
    blocked
    a_committed_participant_answers_an_inquiry
    an_inquiry_aborts_a_participant_that_has_not_voted
    a_vote_lost_in_a_crash_is_refused
    consensus_decides_without_the_coordinator
    outcome_queries
    prepare_requests_wait_only_for_the_epoch
    a_duplicate_prepare_request_follows_the_abort
    a_retry_follows_the_abort
}
