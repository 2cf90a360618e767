//! Consistency levels during a partition: one member is cut off, and is asked at every level.

use quorate_process::task;
use std::time::{Duration, Instant};

use quorate_kv::spaces::{Conflicts, Mode, Quorum, Space};
use quorate_kv::{
    Client, ClientError, ClientOptions, Credentials, Guarantees, Level, SessionToken,
};
use quorate_server::AVAILABLE;
use quorate_tool_support::{Failure, Outcome, text};
use tokio::time::sleep;

use super::members::Members;
use super::network::Network;
use super::{STEP_TIMEOUT, Story, kv, millis, replays};

const BALANCE: &str = "bank/anna";
const CART: &str = "cart/anna";

/// The time after which a request that is not expected to be answered is given up.
const SHORT: Duration = Duration::from_secs(1);

const POLL: Duration = Duration::from_millis(20);

const NO_ANSWER: &str = "no answer";
const REFUSED: &str = "refused";

/// Each level, and what the isolated member must answer: for the balance to Anna and to Ben, and then for the cart.
const EXPECTED: [(Level, [&str; 4]); 6] = [
    (
        Level::Linearizable,
        [NO_ANSWER, NO_ANSWER, REFUSED, REFUSED],
    ),
    (Level::Sequential, [NO_ANSWER, "100", REFUSED, REFUSED]),
    (Level::Causal, [NO_ANSWER, "100", NO_ANSWER, "tea"]),
    (
        Level::Session(Guarantees::READ_YOUR_WRITES),
        [NO_ANSWER, "100", NO_ANSWER, "tea"],
    ),
    (
        Level::Session(Guarantees::MONOTONIC_READS),
        ["100", "100", "tea", "tea"],
    ),
    (Level::Eventual, ["100", "100", "tea", "tea"]),
];

pub(super) async fn acts(story: &Story, members: &mut Members) -> Result<Outcome, Failure> {
    let network = Network::between(members).await?;
    let leader = kv::founding(story, members).await?.id;
    let cut = leader % 3 + 1;
    prepare(story, members).await?;

    // The member that is cut off must no longer name the leader, which clients could still reach.
    network.isolate(Some(cut));
    story.line(format_args!(
        "the network is cut between member {cut} and the other two"
    ))?;
    let isolated = client(members, cut, STEP_TIMEOUT)?;
    until("the isolated member does not notice the cut", || async {
        let statuses = isolated.status().await;
        statuses
            .iter()
            .all(|(_, status)| status.as_ref().is_ok_and(|it| it.leader == 0))
    })
    .await?;

    let anna = client(members, leader, STEP_TIMEOUT)?;
    anna.put(BALANCE, "40").await?;
    anna.at(Level::Causal).put(CART, "tea+milk").await?;
    story.line(format_args!(
        "at member {leader}, Anna writes {BALANCE} = 40 and {CART} = tea+milk"
    ))?;

    let mut holds = reads(story, members, cut, &anna.session_token()).await?;
    holds &= writes(story, members, cut, &anna.session_token()).await?;
    holds &= restart(story, members, cut).await?;
    network.isolate(None);
    converge(story, members).await?;
    holds &= replays(story, members, AVAILABLE)?;
    Ok(if holds {
        Outcome::Holds
    } else {
        Outcome::Refuted
    })
}

/// A client in a new session that is near member `id`.
fn client(members: &Members, id: u32, timeout: Duration) -> Result<Client, Failure> {
    let options = ClientOptions {
        timeout,
        ..ClientOptions::default()
    };
    let endpoint = members.endpoints().into_iter().nth(id as usize - 1);
    Ok(Client::without_discovery(
        endpoint,
        options,
        Credentials::new(None, None),
    )?)
}

/// Defines both spaces, and waits until all members have one key in each.
async fn prepare(story: &Story, members: &Members) -> Result<(), Failure> {
    let client = kv::client(members)?;
    let bank = Mode::Cp {
        quorum: Quorum::Majority,
        timeout: None,
    };
    let cart = Mode::Ap {
        max_lag: None,
        conflicts: Conflicts::Siblings,
    };
    for (prefix, mode) in [("bank/", bank), ("cart/", cart)] {
        let space = Space::new(prefix, mode).map_err(|why| Failure::fault(why.to_string()))?;
        client.define_space(&space).await?;
        story.line(format_args!("the key space {prefix} is {mode}"))?;
    }
    client.put(BALANCE, "100").await?;
    client.at(Level::Causal).put(CART, "tea").await?;
    all_answer(members, ["100", "tea"]).await?;
    story.line(format_args!(
        "all members have {BALANCE} = 100 and {CART} = tea"
    ))
}

/// The values of `key`, or why there are none.
async fn answer(client: Client, key: &'static str) -> String {
    match client.entry(key).await {
        Ok(found) => {
            let values = found.entries.iter().flat_map(|entry| &entry.values);
            values
                .map(|value| text(value))
                .collect::<Vec<_>>()
                .join(" | ")
        }
        Err(ClientError::Invalid(_)) => REFUSED.to_owned(),
        Err(_) => NO_ANSWER.to_owned(),
    }
}

/// Prints what the isolated member answers at each level. Returns whether all answers are as promised.
async fn reads(
    story: &Story,
    members: &Members,
    cut: u32,
    anna: &SessionToken,
) -> Result<bool, Failure> {
    story.line(format_args!(
        "member {cut} is asked by Anna, with the token of her session, and by Ben, who has seen nothing:"
    ))?;
    let row = |level: &str, [a, b, c, d]: [&str; 4]| {
        story.line(format_args!("  {level:<18}{a:<17}{b:<17}{c:<17}{d}"))
    };
    row(
        "level",
        ["bank/, Anna", "bank/, Ben", "cart/, Anna", "cart/, Ben"],
    )?;
    let ben = SessionToken::default();
    let mut holds = true;
    for (level, expected) in EXPECTED {
        let mut asked = Vec::new();
        let cells = [(BALANCE, anna), (BALANCE, &ben), (CART, anna), (CART, &ben)];
        for ((key, token), expected) in cells.into_iter().zip(expected) {
            let timeout = if expected == NO_ANSWER {
                SHORT
            } else {
                STEP_TIMEOUT
            };
            let client = client(members, cut, timeout)?.in_session_of(token.clone());
            asked.push(task::spawn(answer(client.at(level), key)));
        }
        let mut answers = Vec::new();
        for task in asked {
            answers.push(task.await.unwrap_or_default());
        }
        holds &= answers == expected;
        row(
            &level.to_string(),
            std::array::from_fn(|at| answers[at].as_str()),
        )?;
    }
    story.line("100 and tea are stale; a level that forbids a stale answer gives none, and cart/ has no order to offer")?;
    Ok(holds)
}

/// Writes at the isolated member. Returns whether exactly the write without dependencies was accepted.
async fn writes(
    story: &Story,
    members: &Members,
    cut: u32,
    anna: &SessionToken,
) -> Result<bool, Failure> {
    let hasty = client(members, cut, SHORT)?;
    let in_order = hasty
        .in_session_of(anna.clone())
        .at(Guarantees::MONOTONIC_WRITES);
    let eventual = hasty.at(Level::Eventual);
    let (balance, cart) = tokio::join!(eventual.put(BALANCE, "0"), in_order.put(CART, "milk"));
    let verdict = |is_accepted| {
        if is_accepted {
            "ACCEPTED"
        } else {
            "not accepted"
        }
    };
    story.line(format_args!(
        "at member {cut}, Ben writes {BALANCE}: {}; a CP space needs a majority at every level",
        verdict(balance.is_ok())
    ))?;
    story.line(format_args!(
        "at member {cut}, Anna writes {CART} with monotonic-writes: {}; her earlier write is missing there",
        verdict(cart.is_ok())
    ))?;
    let ben = client(members, cut, STEP_TIMEOUT)?.at(Level::Causal);
    let began = Instant::now();
    ben.put(CART, "tea+cake").await?;
    story.line(format_args!(
        "at member {cut}, Ben writes {CART} = tea+cake at level causal: acknowledged after {}",
        millis(began.elapsed())
    ))?;
    Ok(balance.is_err() && cart.is_err())
}

/// Kills the isolated member. Returns whether it has the write that only it had acknowledged.
async fn restart(story: &Story, members: &mut Members, cut: u32) -> Result<bool, Failure> {
    members.kill(cut)?;
    members.start(cut)?;
    let cart = answer(
        client(members, cut, STEP_TIMEOUT)?.at(Level::Eventual),
        CART,
    )
    .await;
    story.line(format_args!(
        "kill -9 of member {cut}, which starts again and is still cut off: {CART} = {cart}"
    ))?;
    Ok(cart == "tea+cake")
}

async fn converge(story: &Story, members: &Members) -> Result<(), Failure> {
    story.line("the network is repaired")?;
    let (began, siblings) = (Instant::now(), "tea+milk | tea+cake");
    all_answer(members, ["40", siblings]).await?;
    story.line(format_args!(
        "after {}, all members have {BALANCE} = 40, and both concurrent values of {CART}: {siblings}",
        millis(began.elapsed())
    ))?;
    let anna = kv::client(members)?.at(Level::Causal);
    let context = anna.entry(CART).await?.context.unwrap_or_default();
    anna.replacing(context).put(CART, "tea+milk+cake").await?;
    all_answer(members, ["40", "tea+milk+cake"]).await?;
    story.line(format_args!(
        "Anna merges them: all members have {CART} = tea+milk+cake"
    ))
}

/// Waits until every member has these values of the balance and the cart.
async fn all_answer(members: &Members, expected: [&str; 2]) -> Result<(), Failure> {
    for id in members.ids() {
        let client = client(members, id, STEP_TIMEOUT)?.at(Level::Eventual);
        until("the members do not converge", || async {
            [
                answer(client.clone(), BALANCE).await,
                answer(client.clone(), CART).await,
            ] == expected
        })
        .await?;
    }
    Ok(())
}

async fn until<F: Future<Output = bool>>(
    otherwise: &str,
    holds: impl Fn() -> F,
) -> Result<(), Failure> {
    let began = Instant::now();
    while !holds().await {
        if began.elapsed() > STEP_TIMEOUT {
            return Err(Failure::Cluster(format!(
                "{otherwise} within {STEP_TIMEOUT:?}"
            )));
        }
        sleep(POLL).await;
    }
    Ok(())
}
