//! Applies the rules of `copies.rs` to a running member, which asks who is at a peer's address before it trusts that peer.

use crate::config::Place;
use crate::copies::{LEAP, MOVE_LEAP, Restart, Verdict};
use crate::discovery::introduced;
use crate::founding::{Introduced, Met};
use crate::frame::{Hello, Refusal};
use crate::identity::Identity;
use crate::members::Members;
use crate::net::Way;
use crate::proto;
use crate::proto::peer_client::PeerClient;
use crate::starts::Start;
use crate::transport::Shared;
use quorate_machine::NodeId;
use quorate_process::task::SpawnBoxed;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::Channel;

/// An original that does not answer within this time counts as stopped. The caller waits three seconds.
const CALL_BACK_TIMEOUT: Duration = Duration::from_millis(1500);

/// The metadata of a refusal that has the number in [`Refusal::Separate`].
pub(crate) const HIGHEST_START: &str = "quorate-highest-start";

/// `introduction` of a founded member as a question, which the receiver only answers. It has the stage of a fresh directory,
/// so that a rehearsal of release 0.8 ignores its roster.
fn question(mut introduction: proto::Introduction) -> proto::Introduction {
    introduction.only_asks = true;
    if let Some(sender) = &mut introduction.sender {
        sender.set_stage(proto::Stage::Fresh);
    }
    introduction
}

/// Returns whether `introduction` is a [`question`], and makes the roster of a question readable.
pub(crate) fn open_question(introduction: &mut proto::Introduction) -> bool {
    if let Some(sender) = (introduction.sender.as_mut()).filter(|_| introduction.only_asks) {
        sender.set_stage(proto::Stage::Founded);
    }
    introduction.only_asks
}

/// Applies rule 4 if `peer` has refused a call with `status` because the two are separate.
pub(crate) fn note_refusal(members: &Members, peer: NodeId, status: &Status) {
    let number = status.metadata().get(HIGHEST_START);
    if let Some(number) = number.and_then(|it| it.to_str().ok()?.parse().ok()) {
        members.note_separate(peer, number);
    }
}

/// Fails if `own` belongs to a copied cluster, and `client` leads to an original. Call it before any request with a roster or a start.
pub(crate) async fn check_callee(
    client: &mut PeerClient<Channel>,
    own: &Identity,
    introduction: &proto::Introduction,
) -> Result<(), Status> {
    if own.highest_start() < LEAP {
        return Ok(());
    }
    let answer = client.meet(question(introduction.clone())).await?;
    let theirs = Introduced::try_from(answer.into_inner())?;
    check_side(own, &theirs.identity).map_err(crate::serve::refused)
}

/// Fails if `theirs` is separate from `own`. Answers need this too, because a rehearsal of release 0.8 answers its originals.
pub(crate) fn check_side(own: &Identity, theirs: &Identity) -> Result<(), Refusal> {
    match own.is_separate_from(theirs) {
        true => Err(separate(own, theirs.member, theirs.highest_start())),
        false => Ok(()),
    }
}

/// The refusal of `peer`, whose roster has `highest_start`.
pub(crate) fn separate(own: &Identity, peer: NodeId, highest_start: u32) -> Refusal {
    Refusal::Separate {
        peer,
        me: own.member,
        highest_start: highest_start.max(own.highest_start()),
    }
}

/// Returns whether the introduction of a caller may be acted on.
pub(crate) async fn check_caller(
    shared: &Shared,
    members: &Members,
    theirs: &Introduced,
) -> Result<bool, Refusal> {
    let (own, theirs) = (members.identity(), &theirs.identity);
    let (peer, me) = (theirs.member, own.member);
    let is_listed = shared.config.peers.contains_key(&peer);
    let verdict = match (own.judge_caller(theirs, is_listed), own.restart_of(theirs)) {
        (Verdict::Believe, Some(restart)) => call_back(shared, members, restart).await.0,
        (verdict, _) => verdict,
    };
    match verdict {
        Verdict::Believe => Ok(true),
        Verdict::Ignore => Ok(false),
        Verdict::Separate => {
            members.note_separate(peer, theirs.highest_start());
            Err(separate(&own, peer, theirs.highest_start()))
        }
        Verdict::Duplicate => Err(Refusal::Duplicate { peer, me }),
    }
}

/// Checks a caller that wants to exchange packets.
pub(crate) async fn check_hello(shared: &Shared, theirs: &Hello) -> Result<(), Refusal> {
    let members = &shared.members;
    let Some(roster) = members.roster() else {
        return Ok(());
    };
    let (peer, me) = (theirs.from, shared.config.me);
    // A hello has no roster, so it cannot show whether it comes from an original.
    let is_behind = |known: Start| known.number.saturating_sub(theirs.start.number) >= MOVE_LEAP;
    if (roster.seats.get(&peer)).is_some_and(|it| it.has_forgotten_address() || is_behind(it.start))
    {
        return Err(Refusal::NotIntroduced { peer, me });
    }
    let Some(restart) = roster.restart(peer, Some(theirs.incarnation), theirs.start) else {
        return Ok(());
    };
    match call_back(shared, members, restart).await.0 {
        Verdict::Believe => Ok(()),
        Verdict::Duplicate => Err(Refusal::Duplicate { peer, me }),
        Verdict::Separate => Err(separate(&members.identity(), peer, theirs.highest_start)),
        // The caller may have raised its start meanwhile. If it has an older copy, its next hello is refused as one.
        Verdict::Ignore => Err(Refusal::StartChanged { peer }),
    }
}

/// Checks the answer of a peer that this member has dialled.
pub(crate) async fn check_answer(shared: &Shared, members: &Members, theirs: Introduced) -> Met {
    let own = members.identity();
    if let Err(refusal) = check_side(&own, &theirs.identity) {
        members.note_separate(theirs.identity.member, theirs.identity.highest_start());
        return Met::Unreachable(refusal.to_string());
    }
    if own.is_second_to(&theirs.identity) {
        members.note_rival(theirs.identity.member);
    }
    let restart = own.restart_of(&theirs.identity);
    let Some(restart) = restart.filter(Restart::is_doubtful_in_answer) else {
        return Met::Member(theirs);
    };
    match call_back(shared, members, restart).await {
        (Verdict::Believe, _) => Met::Member(theirs),
        // A peer that counted as unreachable could not keep a reverted volume from raising its start.
        (_, Some(later)) => Met::Member(later),
        (_, None) => Met::Unreachable("it also runs at its former address".to_owned()),
    }
}

/// Returns the verdict on `restart`. [`Verdict::Ignore`] comes with the answer that has the later start.
async fn call_back(
    shared: &Shared,
    members: &Members,
    restart: Restart,
) -> (Verdict, Option<Introduced>) {
    let mut calls = ask(shared, members, restart.member);
    while let Some(answer) = next_answer(shared, &mut calls).await {
        match restart.verdict(&answer.identity) {
            _ if members.identity().is_separate_from(&answer.identity) => {}
            Some(Verdict::Ignore) => {
                // The later start in the roster refuses the older one from now on.
                members.learn(restart.member, Met::Member(answer.clone()));
                return (Verdict::Ignore, Some(answer));
            }
            Some(verdict) => return (verdict, None),
            None => {}
        }
    }
    (Verdict::Believe, None)
}

type Calls = JoinSet<Option<proto::Introduction>>;

/// Asks at all addresses of `peer` at once, because a former address may never answer.
fn ask(shared: &Shared, members: &Members, peer: NodeId) -> Calls {
    let question = question(members.introduction(peer));
    let mut calls = JoinSet::new();
    let way = |place: &Place| Way::new(place, shared.tls.as_ref()).ok();
    for way in shared.places(peer).iter().filter_map(way) {
        let (mut client, question) = (PeerClient::new(way.connect_lazy()), question.clone());
        calls.spawn_boxed(async move {
            let answer = timeout(CALL_BACK_TIMEOUT, client.meet(question)).await;
            Some(answer.ok()?.ok()?.into_inner())
        });
    }
    calls
}

async fn next_answer(shared: &Shared, calls: &mut Calls) -> Option<Introduced> {
    while let Some(call) = calls.join_next().await {
        if let Ok(Some(answer)) = call
            && let Ok(answer) = introduced(shared, answer)
        {
            return Some(answer);
        }
    }
    None
}
