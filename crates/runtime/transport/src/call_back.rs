//! Applies the rules of `copies.rs` to a running member, which calls a restarted peer back before it believes that peer.

use crate::config::Place;
use crate::copies::{Restart, Verdict};
use crate::discovery::introduced;
use crate::founding::{Introduced, Met};
use crate::frame::{Hello, Refusal};
use crate::members::Members;
use crate::net::Way;
use crate::proto;
use crate::proto::peer_client::PeerClient;
use crate::transport::Shared;
use quorate_process::task::SpawnBoxed;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

/// An original that does not answer within this time counts as stopped. The caller waits three seconds.
const CALL_BACK_TIMEOUT: Duration = Duration::from_millis(1500);

/// Returns whether the introduction of a caller may be acted on.
pub(crate) async fn check_caller(
    shared: &Shared,
    members: &Members,
    theirs: &Introduced,
) -> Result<bool, Refusal> {
    let (own, theirs) = (members.identity(), &theirs.identity);
    let verdict = match (own.judge_caller(theirs), own.restart_of(theirs)) {
        (Verdict::Believe, Some(restart)) => call_back(shared, members, restart).await,
        (verdict, _) => verdict,
    };
    let (peer, me) = (theirs.member, own.member);
    match verdict {
        Verdict::Believe => Ok(true),
        Verdict::Ignore => Ok(false),
        Verdict::Separate => Err(Refusal::Separate { peer, me }),
        Verdict::Duplicate => Err(Refusal::Duplicate { peer, me }),
    }
}

/// Checks a caller that wants to exchange packets.
pub(crate) async fn check_hello(shared: &Shared, theirs: &Hello) -> Result<(), Refusal> {
    let Some((members, roster)) = (shared.members.as_ref()).and_then(|it| Some((it, it.roster()?)))
    else {
        return Ok(());
    };
    let (peer, me) = (theirs.from, shared.config.me);
    if roster.is_leap_of(peer, theirs.incarnation, theirs.start) {
        return Err(Refusal::Separate { peer, me });
    }
    let Some(restart) = roster.restart(peer, theirs.incarnation, theirs.start) else {
        return Ok(());
    };
    match call_back(shared, members, restart).await {
        Verdict::Believe => Ok(()),
        Verdict::Duplicate => Err(Refusal::Duplicate { peer, me }),
        Verdict::Ignore | Verdict::Separate => Err(Refusal::Outdated { peer }),
    }
}

/// Checks the answer of a peer that this member has dialled. Only one that has moved can have left an original behind.
pub(crate) async fn check_answer(shared: &Shared, members: &Members, theirs: Introduced) -> Met {
    let restart = members.identity().restart_of(&theirs.identity);
    if let Some(restart) = restart.filter(|it| it.has_moved)
        && call_back(shared, members, restart).await != Verdict::Believe
    {
        return Met::Unreachable("it also runs at its former address".to_owned());
    }
    Met::Member(theirs)
}

/// Asks all addresses of the restarted member at once, because a former one may never answer.
async fn call_back(shared: &Shared, members: &Members, restart: Restart) -> Verdict {
    let question = proto::Introduction {
        only_asks: true,
        ..members.introduction(restart.member)
    };
    let mut calls = JoinSet::new();
    let way = |place: &Place| Way::new(place, shared.tls.as_ref()).ok();
    for way in shared.places(restart.member).iter().filter_map(way) {
        let (mut client, question) = (PeerClient::new(way.connect_lazy()), question.clone());
        calls.spawn_boxed(async move { timeout(CALL_BACK_TIMEOUT, client.meet(question)).await });
    }
    while let Some(call) = calls.join_next().await {
        if let Ok(Ok(Ok(answer))) = call
            && let Ok(answer) = introduced(shared, answer.into_inner())
            && let Some(verdict) = restart.verdict(&answer.identity)
        {
            if verdict == Verdict::Ignore {
                // The later start in the roster refuses the older one from now on.
                members.learn(restart.member, Met::Member(answer));
            }
            return verdict;
        }
    }
    Verdict::Believe
}
