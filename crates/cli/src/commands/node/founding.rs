//! A member's messages about the founding of its cluster.

use quorate::{FoundingError, Node, Standing};
use std::time::Duration;
use tokio::time::timeout;

/// A cluster is founded sooner if all its members start together.
const FOUNDING: Duration = Duration::from_secs(1);

/// Prints which members this one waits for. Returns once it cannot take part.
pub(super) async fn refused(node: &Node) -> FoundingError {
    let (member, mut standing) = (node.id().0, node.standing());
    let mut printed = None;
    loop {
        let now = standing.borrow_and_update().clone();
        match &now {
            Standing::Refused(error) => return error.clone(),
            Standing::Waiting(_) | Standing::Joining(_) if printed.as_ref() != Some(&now) => {
                if timeout(FOUNDING, standing.changed()).await.is_ok() {
                    continue;
                }
                eprintln!("quorate: member {member}: {now}");
                printed = Some(now);
            }
            Standing::Founded if printed.is_some() => {
                eprintln!("quorate: member {member}: {now}");
                printed = None;
            }
            _ => {}
        }
        // The node has the sender, so there is no error.
        let _ = standing.changed().await;
    }
}

/// Advice for a member that cannot take part.
pub(super) fn remedy(error: &FoundingError) -> &'static str {
    match error {
        FoundingError::NoMemory { .. } => {
            "Start the member with the data directory that it had. If that is lost: quorate member restore"
        }
        FoundingError::Replaced { .. } => {
            "Start the member with its new data directory. If there is none yet: quorate member restore"
        }
        FoundingError::Outdated { .. } => {
            "Start the member with its latest data directory. If that is lost: move this one away, then quorate member \
             restore"
        }
        FoundingError::NotAdded { .. } => {
            "To let it join: start it with --join, and then quorate member add"
        }
        FoundingError::Removed { .. } => {
            "To let it join again: start it with --join, and then quorate member add"
        }
        _ => "Nothing acknowledged is lost",
    }
}
