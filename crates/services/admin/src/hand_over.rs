//! The hand-over before members are removed, and the check for data that would be lost with them.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use quorate::NodeId;
use quorate_kv::ClientError;
use tokio::time::{Instant, sleep};

use crate::{Cluster, Progress, Survey};

/// How long members may take to hand over.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(10);

/// The pause before they are asked again.
const PAUSE: Duration = Duration::from_millis(50);

/// How often they are reminded while the change is under way. They publish and coordinate nothing for ten seconds each time.
const REMIND: Duration = Duration::from_secs(3);

/// Members that are to be removed, those of them that answer.
pub(crate) struct Leaving {
    feeds: Vec<(u32, quorate_feed::Client)>,
    stores: quorate_transactions::Client,
}

impl Leaving {
    /// Those of `ids` that answer.
    pub(crate) fn new(
        ids: &BTreeSet<u32>,
        survey: &Survey,
        members: &Cluster,
        report: &impl Fn(Progress),
    ) -> Result<Self, ClientError> {
        let mut feeds = Vec::new();
        for id in ids.iter().filter(|id| survey.has(**id)) {
            let Some(address) = survey.address(*id).filter(|_| survey.answers(*id)) else {
                report(Progress::Unreachable(*id));
                continue;
            };
            let options = quorate_feed::ClientOptions::default();
            let feed =
                quorate_feed::Client::with_credentials([address], options, members.credentials())?;
            feeds.push((*id, feed));
        }
        let stores = quorate_transactions::Client::with_credentials(
            survey.addresses().chain(members.endpoints.iter().cloned()),
            quorate_transactions::ClientOptions::default(),
            members.credentials(),
        )?;
        Ok(Leaving { feeds, stores })
    }

    /// Has the members hand over what only they have; returns what would be lost all the same.
    pub(crate) async fn hand_over(&self) -> Vec<String> {
        let keys = self.keys().await;
        if !keys.is_empty() {
            return keys;
        }
        let deadline = Instant::now() + HAND_OVER_TIMEOUT;
        loop {
            let missing = self.ask().await;
            if missing.is_empty() || Instant::now() >= deadline {
                return missing;
            }
            sleep(PAUSE).await;
        }
    }

    /// Keeps the members from beginning anything new, for as long as this is waited for.
    pub(crate) async fn remind(&self) -> Infallible {
        loop {
            sleep(REMIND).await;
            self.ask().await;
        }
    }

    /// The keys of their stores, which no other member has.
    async fn keys(&self) -> Vec<String> {
        let mut needed = Vec::new();
        for (id, _) in &self.feeds {
            // A member that has lost its store has no keys.
            let items = self.stores.list(NodeId(*id)).await.unwrap_or_default();
            if let Some((key, value)) = items.first() {
                let (key, value) = (printable(key), printable(value));
                needed.push(format!(
                    "the store for transactions on member {id} has {} keys, which are nowhere else. Move them first, such as {key} to member \
                     N: quorate txn run \"{id}: expect {key} {value}; delete {key}\" \"N: put {key} {value}\"",
                    items.len()
                ));
            }
        }
        needed
    }

    /// Asks the members to hand over; what is missing.
    async fn ask(&self) -> Vec<String> {
        let mut missing = Vec::new();
        for (id, feed) in &self.feeds {
            let answers = feed.hand_over().await.into_iter();
            let alone: u64 = answers.filter_map(|(_, answer)| answer.ok()).sum();
            if alone > 0 {
                missing.push(format!(
                    "{alone} messages of the feed are on member {id} alone"
                ));
            }
            // Nothing is open on a member that takes no part in transactions.
            let open = self.stores.hand_over(NodeId(*id)).await.unwrap_or_default();
            let waiting = self.waiting_for(*id).await;
            if open > 0 || waiting > 0 {
                missing.push(format!(
                    "{} transactions of member {id} are not finished at all participants",
                    open.max(waiting)
                ));
            }
        }
        missing
    }

    /// How many transactions that member `id` coordinates are in doubt elsewhere.
    async fn waiting_for(&self, id: u32) -> u64 {
        let statuses = self.stores.status().await.into_iter();
        let others =
            statuses.filter_map(|(_, status)| status.ok().filter(|status| status.id != id));
        let in_doubt = others.flat_map(|status| status.in_doubt);
        let ids = in_doubt.filter_map(|one| one.id);
        ids.filter(|one| one.coordinator == id).count() as u64
    }
}

/// Clients choose keys and values, so control characters are escaped before they reach a terminal.
fn printable(bytes: &[u8]) -> String {
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains(char::is_control) => text.to_owned(),
        _ => bytes.escape_ascii().to_string(),
    }
}
