//! Transfer of the other members' records to a member that has lost its data directory.
//!
//! The member sends two requests to all others, as a new incarnation. First each readmits it, which ends the
//! connections of its previous incarnation, and persists what it has received; then each sends its records. So every
//! promise of the member is known to some peer before it takes part again. If they sent their records at once, a leader
//! could count an acknowledgement of the previous incarnation together with one of a member that has already sent its
//! records, and crash.

use crate::call_back::{check_callee, check_side};
use crate::config::{Limits, PeerConfig, PeerTls, Place};
use crate::discovery::NO_PEER_SERVICE;
use crate::founding::Introduced;
use crate::identity::{Address, Identity, Incarnation};
use crate::net::Way;
use crate::proto;
use crate::proto::peer_client::PeerClient;
use crate::protocols::Protocols;
use bytes::Bytes;
use quorate_machine::{GroupId, NodeId, Piece};
use quorate_process::task::SpawnBoxed;
use quorate_tls::HandshakeError;
use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::error::Elapsed;
use tokio::time::{sleep, timeout};
use tonic::transport::Channel;
use tonic::{Code, Status};

/// How long a member may take for the next part of its answer: it waits for its disk first.
const PART_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the next part of the records may take: the longest one needs 84 s at 1 Mbit/s. A peer that has vanished is
/// noticed earlier, by pings.
const RECORDS_TIMEOUT: Duration = Duration::from_secs(120);

/// The interval of requests during a transfer. It is shorter than that of the peer's pings.
const SIGN_OF_LIFE_EVERY: Duration = Duration::from_secs(1);

/// Bytes of records in one part, unless a single record has more.
const PART_BYTES: usize = 1 << 20;

/// The longest record in a node's log. A leader's record can hold more entries than one message.
const RECORD_BYTES_MAX: usize = 16 << 20;

/// A future that completes when a request has been handled; an error is sent to the requesting member.
pub type RestoreFuture = Pin<Box<dyn Future<Output = Result<(), String>> + Send>>;

/// Answers a member that has lost its data directory.
pub trait RestoreSource: Send + Sync + 'static {
    /// Readmits `member` as `incarnation`, and persists everything received until then.
    fn readmit(&self, member: NodeId, incarnation: Incarnation) -> RestoreFuture;

    /// Sends all records of all groups to `member`, readmitted as `incarnation`.
    fn recall(&self, member: NodeId, incarnation: Incarnation, answer: Answer) -> RestoreFuture;
}

type Part = Result<proto::Recollection, Status>;

/// The response stream to which a [`RestoreSource`] sends its records.
pub struct Answer {
    parts: mpsc::Sender<Part>,
    group: GroupId,
    records: Vec<Bytes>,
    bytes: usize,
    wanted: Option<proto::Wanted>,
}

/// The requesting member has disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the requesting member has disconnected")]
pub struct Gone;

impl Answer {
    pub(crate) fn new(parts: mpsc::Sender<Part>, wanted: Option<proto::Wanted>) -> Self {
        Answer {
            parts,
            group: GroupId(0),
            records: Vec::new(),
            bytes: 0,
            wanted,
        }
    }

    /// The groups that the requesting member has named; none if it wants all.
    pub fn wanted_groups(&self) -> Vec<GroupId> {
        let groups = self.wanted.iter().flat_map(|wanted| &wanted.groups);
        groups.copied().map(GroupId).collect()
    }

    /// Whether the requesting member has kept its data directory, and repairs damaged records.
    pub fn is_for_repair(&self) -> bool {
        self.wanted.as_ref().is_some_and(|wanted| wanted.is_repair)
    }

    /// Sends the next piece of `group`.
    ///
    /// # Errors
    ///
    /// If the requesting member has disconnected.
    pub fn tell_piece(&mut self, group: GroupId, piece: Piece<Bytes>) -> Result<(), Gone> {
        let (gap, outline) = match piece {
            Piece::Record(record) => return self.tell(group, record),
            Piece::Outline(outline) => (false, outline.to_vec()),
            _ => (true, Vec::new()),
        };
        self.flush()?;
        let part = proto::Recollection {
            group: group.0,
            gap,
            outline,
            ..Default::default()
        };
        self.parts.blocking_send(Ok(part)).map_err(|_| Gone)
    }

    /// Sends the next record of `group`. Blocks while the receiver is slow.
    ///
    /// # Errors
    ///
    /// If the requesting member has disconnected.
    pub fn tell(&mut self, group: GroupId, record: Bytes) -> Result<(), Gone> {
        let full = self.bytes + record.len() > PART_BYTES;
        if (full || group != self.group) && !self.records.is_empty() {
            self.flush()?;
        }
        self.group = group;
        self.bytes += record.len();
        self.records.push(record);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), Gone> {
        self.bytes = 0;
        let part = proto::Recollection {
            group: self.group.0,
            records: std::mem::take(&mut self.records),
            ..Default::default()
        };
        self.parts.blocking_send(Ok(part)).map_err(|_| Gone)
    }

    /// Ends the answer. `sender` is the member that has answered, with the roster to which the requesting member
    /// belongs now.
    ///
    /// # Errors
    ///
    /// If the requesting member has disconnected.
    pub fn finish(mut self, sender: Identity) -> Result<(), Gone> {
        self.flush()?;
        let last = proto::Recollection {
            sender: Some(sender.into()),
            ..Default::default()
        };
        self.parts.blocking_send(Ok(last)).map_err(|_| Gone)
    }
}

/// Why a peer's records could not be fetched.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum FetchError {
    /// The peer cannot be reached.
    #[error("it cannot be reached")]
    Unreachable,
    /// The TLS handshake with the peer failed.
    #[error("no secure connection: {0}")]
    Insecure(HandshakeError),
    /// The server at the peer's address does not have the service for members.
    #[error("{NO_PEER_SERVICE}")]
    NoPeerService,
    /// The peer refused the request, or failed.
    #[error("it refuses: {0}")]
    Refused(String),
}

impl From<Status> for FetchError {
    fn from(status: Status) -> Self {
        match status.code() {
            Code::Unavailable => FetchError::Unreachable,
            Code::Unimplemented => FetchError::NoPeerService,
            _ => FetchError::Refused(status.message().to_owned()),
        }
    }
}

/// A client for one peer, used by a member that has lost its data directory.
pub struct Witness {
    client: PeerClient<Channel>,
    own: Identity,
    introduction: proto::Introduction,
    protocols: Protocols,
}

impl Witness {
    /// Connects the member `own` to `peer`, by `tls` if the members use it; at the address that the peer has `announced` if the
    /// configuration has none.
    ///
    /// # Errors
    ///
    /// See [`FetchError`].
    pub async fn connect(
        config: &PeerConfig,
        tls: Option<&PeerTls>,
        own: &Identity,
        peer: NodeId,
        announced: Option<&Address>,
    ) -> Result<Self, FetchError> {
        let place = match announced {
            Some(announced) if !config.peers.contains_key(&peer) => Place::announced(announced),
            _ => Place::listed(config, tls, peer),
        };
        let way = Way::new(&place, tls).map_err(|error| refused(error.to_string()))?;
        let channel = way.connect().await;
        let channel = channel.map_err(|error| match HandshakeError::behind(&error) {
            Some(handshake) => FetchError::Insecure(handshake.clone()),
            None => FetchError::Unreachable,
        })?;
        let longest = longest_part(config.limits);
        Ok(Witness {
            client: PeerClient::new(channel).max_decoding_message_size(longest),
            own: own.clone(),
            introduction: proto::Introduction {
                sender: Some(own.clone().into()),
                to: peer.0,
                listed: config.peers.keys().map(|id| id.0).collect(),
                address: None,
                joins: false,
                protocols: Protocols::default().into(),
                version: *crate::PROTOCOL_VERSIONS.end(),
                wanted: None,
                only_asks: false,
            },
            protocols: Protocols::default(),
        })
    }

    /// Fetches the peer's identity, including its roster.
    ///
    /// # Errors
    ///
    /// See [`FetchError`].
    pub async fn fetch_identity(&mut self) -> Result<Identity, FetchError> {
        let checked = check_callee(&mut self.client, &self.own, &self.introduction);
        timeout(PART_TIMEOUT, checked).await.map_err(silent)??;
        let answer = self.client.meet(self.introduction.clone());
        let answer = timeout(PART_TIMEOUT, answer).await.map_err(silent)??;
        let answer = answer.into_inner();
        self.protocols = answer.protocols.clone().into();
        let theirs = Introduced::try_from(answer)?.identity;
        check_side(&self.own, &theirs).map_err(|refusal| refused(refusal.to_string()))?;
        Ok(theirs)
    }

    /// The consensus protocol by which the peer runs `group`, as of [`Witness::fetch_identity`].
    pub fn protocol(&self, group: GroupId) -> Option<&str> {
        self.protocols.of(group)
    }

    /// Makes the later requests those of a member that has kept its data directory, and repairs `groups`, or all if there are none.
    pub fn ask_for_repair(&mut self, groups: &[GroupId]) {
        self.introduction.wanted = Some(proto::Wanted {
            is_repair: true,
            groups: groups.iter().map(|group| group.0).collect(),
        });
    }

    /// Asks the peer to readmit this member, which ends its connections to the previous incarnation.
    ///
    /// # Errors
    ///
    /// See [`FetchError`].
    pub async fn readmit(&mut self) -> Result<(), FetchError> {
        let answer = self.client.readmit(self.introduction.clone());
        timeout(PART_TIMEOUT, answer).await.map_err(silent)??;
        Ok(())
    }

    /// Hands the peer's records to `each`, and returns its identity. All peers must have readmitted this member. A peer with
    /// damaged records sends the rest, and marks the gaps.
    ///
    /// # Errors
    ///
    /// See [`FetchError`].
    pub async fn fetch_pieces(
        &mut self,
        mut each: impl FnMut(GroupId, Piece<Bytes>),
    ) -> Result<Identity, FetchError> {
        // Release 0.9 sends gaps only if this is set.
        self.introduction.wanted.get_or_insert_default();
        self.fetch(|part| {
            let records = part.records.into_iter().map(Piece::Record);
            let outline = part.outline.try_into().ok().map(Piece::Outline);
            let pieces = records.chain(part.gap.then_some(Piece::Gap)).chain(outline);
            pieces.for_each(|piece| each(GroupId(part.group), piece));
        })
        .await
    }

    async fn fetch(
        &mut self,
        each: impl FnMut(proto::Recollection),
    ) -> Result<Identity, FetchError> {
        let signs = send_signs_of_life(self.client.clone());
        tokio::select! {
            fetched = self.receive_records(each) => fetched,
            never = signs => match never {},
        }
    }

    async fn receive_records(
        &mut self,
        mut each: impl FnMut(proto::Recollection),
    ) -> Result<Identity, FetchError> {
        let answer = self.client.recall(self.introduction.clone());
        let answer = timeout(PART_TIMEOUT, answer).await;
        let mut parts = answer.map_err(silent)??.into_inner();
        loop {
            let part = timeout(RECORDS_TIMEOUT, parts.message()).await;
            let part = part.map_err(silent)??;
            let part = part.ok_or_else(|| refused("its answer is truncated".to_owned()))?;
            if let Some(sender) = part.sender {
                return Identity::try_from(sender).map_err(|error| refused(error.to_string()));
            }
            each(part);
        }
    }
}

/// Keeps the peer from pinging this member. On a slow link the ping would wait behind the records and time out, and
/// HTTP/2 pings only when it has received no request for a while. An exchange without a hello is refused at once and
/// has no effect, in every release.
async fn send_signs_of_life(client: PeerClient<Channel>) -> Infallible {
    // The refusals wait behind the records, too, so the requests overlap.
    let mut requests = JoinSet::new();
    loop {
        sleep(SIGN_OF_LIFE_EVERY).await;
        let mut client = client.clone();
        requests.spawn_boxed(async move { client.exchange(tokio_stream::empty()).await.is_ok() });
        while requests.try_join_next().is_some() {}
    }
}

fn refused(reason: String) -> FetchError {
    FetchError::Refused(reason)
}

fn silent(_: Elapsed) -> FetchError {
    refused("it does not answer".to_owned())
}

/// A record may be as long as a message between members or [`RECORD_BYTES_MAX`], and shares its part with others of
/// [`PART_BYTES`].
pub(crate) fn longest_part(limits: Limits) -> usize {
    limits.longest_frame().max(RECORD_BYTES_MAX) + 2 * PART_BYTES
}
