//! The connecting side of a connection.

use crate::call_back::check_callee;
use crate::config::Place;
use crate::frame::Refusal;
use crate::link::Link;
use crate::net::Way;
use crate::pieces::{ObservedChannel, Pieces};
use crate::proto::peer_client::PeerClient;
use crate::serve::{HELLO_TIMEOUT, hello};
use crate::transport::Shared;
use std::error::Error;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Instant;
use tokio::time::{sleep, timeout};
use tonic::Status;

/// Why there is no connection, or no longer.
#[derive(Debug, thiserror::Error)]
enum Ended {
    #[error("cannot connect: {}", causes(.0))]
    Unreachable(#[from] tonic::transport::Error),
    #[error("refused: {}", answer(.0))]
    RefusedByPeer(Status),
    #[error("refused: {0}")]
    RefusedByUs(#[from] Refusal),
    #[error("no answer in time")]
    Silent,
    #[error("disconnected: {}", .0.message())]
    Lost(Status),
    #[error("closed")]
    Closed,
}

/// The peer's reason, or why it was not understood.
fn answer(status: &Status) -> String {
    quorate_tls::reason(status).unwrap_or_else(|| status.message().to_owned())
}

/// The error with its causes: tonic's own text is only "transport error".
pub(crate) fn causes(error: &(dyn Error + 'static)) -> String {
    if let Some(reason) = quorate_tls::reason(error) {
        return reason;
    }
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}

/// Connects to `link`'s peer again and again, at each of its addresses in turn.
pub(crate) async fn keep_connected(shared: Arc<Shared>, link: Arc<Link>) {
    let peer = link.peer;
    let backoff = shared.config.backoff;
    let mut failures = 0;
    let mut logged = Vec::new();
    loop {
        shared.members.exchanging().await;
        let began = Instant::now();
        let mut errors = Vec::new();
        // A peer may have moved.
        for place in shared.places(peer) {
            let Err(ended) = connection(&shared, &link, &place).await;
            link.counters.failures.fetch_add(1, Ordering::Relaxed);
            let address = place.address;
            let error = format!("{address}: {ended}");
            // A repeated error is logged as a warning only the first time.
            match logged.contains(&error) {
                true => tracing::debug!(%peer, %address, "{ended}"),
                false => tracing::warn!(%peer, %address, "{ended}"),
            }
            errors.push(error);
            if matches!(ended, Ended::Lost(_) | Ended::Closed) {
                break;
            }
        }
        *link.dial_error.lock() = Some(errors.join("; "));
        logged = errors;
        // A connection that is accepted and breaks at once is no better than none.
        failures = match began.elapsed() > backoff.longest {
            true => 1,
            false => failures + 1,
        };
        sleep(backoff.pause(failures)).await;
    }
}

/// One connection, from the first attempt to its end.
async fn connection(
    shared: &Shared,
    link: &Arc<Link>,
    place: &Place,
) -> Result<std::convert::Infallible, Ended> {
    let way = Way::new(place, shared.tls.as_ref())?;
    let channel = way.connect().await?;
    let own = shared.members.identity();
    let introduction = shared.members.introduction(link.peer);
    let mut client = PeerClient::new(channel.clone());
    let checked = check_callee(&mut client, &own, &introduction);
    let checked = timeout(HELLO_TIMEOUT, checked).await;
    (checked.map_err(|_| Ended::Silent)?).map_err(Ended::RefusedByPeer)?;
    let longest = shared.config.limits.longest_frame();
    let mut client = PeerClient::new(ObservedChannel(channel))
        .max_decoding_message_size(longest)
        .max_encoding_message_size(longest);
    let ours = shared.hello(link.peer);
    let outgoing = link.open(ours.clone()).ok_or(Ended::Closed)?;
    let connection = outgoing.connection();

    let response = timeout(HELLO_TIMEOUT, client.exchange(outgoing))
        .await
        .map_err(|_| Ended::Silent)?
        .map_err(Ended::RefusedByPeer)?;
    let pieces = Pieces::of(response.extensions());
    let mut frames = response.into_inner();
    let theirs = hello(&mut frames).await.map_err(Ended::RefusedByPeer)?;
    theirs.check(&ours)?;
    shared.admit(&theirs)?;
    if !link.establish(connection, None) {
        return Err(Ended::Closed);
    }
    tracing::info!(peer = %link.peer, address = place.address, "connected");

    let ended = shared.read(link, connection, frames, pieces).await;
    link.lost(connection);
    Err(ended.map_or_else(Ended::Lost, |()| Ended::Closed))
}
