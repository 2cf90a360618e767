//! The definition of a key space, and the checks that refuse a contradictory one.

use crate::item::KEY_BYTES_MAX;
use crate::proto;
use bytes::Bytes;
use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// The maximum number of key spaces.
pub const SPACES_MAX: usize = 256;

/// The prefix under which the saga service stores its state, with compare-and-swap and watches.
const SAGAS: &str = "saga/";

/// The longest timeout of a CP space.
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// All keys with one prefix, and how they are replicated. Keys outside every space are CP with a majority.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Space {
    /// The prefix of the keys. It is not empty, and no other space's prefix begins with it.
    pub prefix: Bytes,
    /// The behaviour during a partition.
    pub mode: Mode,
}

/// The behaviour of a key space during a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Mode {
    /// Consistent: all writes go through the replicated log, and fail without a quorum.
    Cp {
        /// The members that have a write on disk before it is acknowledged.
        quorum: Quorum,
        /// The time after which an operation is given up, if that is before the client's own timeout.
        timeout: Option<Duration>,
    },
    /// Available: every member accepts writes, and the members converge by gossip.
    Ap {
        /// A member refuses writes while another one lacks this many; `None` for no limit.
        max_lag: Option<u64>,
        /// The result of reading a key that has concurrent versions.
        conflicts: Conflicts,
    },
    /// Consistent and available, because the cluster has one member. No member can be added while the space exists.
    SingleSite,
}

/// The number of members that must have a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Quorum {
    /// More than half of the members.
    #[default]
    Majority,
    /// This many, or a majority if the cluster has grown so that this is more.
    Members(u32),
    /// Every member.
    All,
}

/// The conflict policy of an available space. Members always store concurrent versions, and apply the policy to reads.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Conflicts {
    /// The version with the latest hybrid timestamp wins.
    #[default]
    LastWriterWins,
    /// Values are JSON objects, which are merged field by field.
    MergeFields,
    /// A read returns all concurrent values, for the application or [its function](crate::Client::merging_with) to merge.
    Siblings,
}

/// The kind of a [`Mode`], without its settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Kind {
    /// [`Mode::Cp`].
    Cp,
    /// [`Mode::Ap`].
    Ap,
    /// [`Mode::SingleSite`].
    SingleSite,
}

/// Settings as a user gives them, which may contradict the kind of the space.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Settings {
    /// For CP.
    pub quorum: Option<Quorum>,
    /// For CP.
    pub timeout: Option<Duration>,
    /// For AP.
    pub max_lag: Option<u64>,
    /// For AP.
    pub conflicts: Option<Conflicts>,
}

impl Settings {
    /// The mode of this `kind`, with defaults for the missing settings.
    ///
    /// # Errors
    ///
    /// If a setting belongs to another kind.
    pub fn mode(self, kind: Kind) -> Result<Mode, SpaceError> {
        let waits = self.quorum.is_some() || self.timeout.is_some();
        let diverges = self.max_lag.is_some() || self.conflicts.is_some();
        match kind {
            Kind::Cp if diverges => Err(SpaceError::CpWithConflicts),
            Kind::Ap if waits => Err(SpaceError::ApWithQuorum),
            Kind::SingleSite if waits || diverges => Err(SpaceError::SingleSiteWithSettings),
            Kind::Cp => Ok(Mode::Cp {
                quorum: self.quorum.unwrap_or_default(),
                timeout: self.timeout,
            }),
            Kind::Ap => Ok(Mode::Ap {
                max_lag: self.max_lag,
                conflicts: self.conflicts.unwrap_or_default(),
            }),
            Kind::SingleSite => Ok(Mode::SingleSite),
        }
    }
}

/// Why the definition of a key space is refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SpaceError {
    /// The prefix is empty or too long.
    #[error("the prefix of a key space must have 1 to {KEY_BYTES_MAX} bytes")]
    Prefix,
    /// A setting has an unknown value.
    #[error("expected {0}")]
    Expected(&'static str),
    /// A CP space was given a maximum lag or a conflict policy.
    #[error(
        "a CP space orders all writes in one log, so it has no maximum lag and no conflict policy; they are settings of an AP space"
    )]
    CpWithConflicts,
    /// An AP space was given a quorum or a timeout.
    #[error(
        "an AP space acknowledges a write without waiting for other members, so it has no quorum and no timeout; they are settings of a CP space"
    )]
    ApWithQuorum,
    /// A single-site space was given a setting.
    #[error(
        "a single-site space has one copy, so it has no quorum, timeout, maximum lag or conflict policy"
    )]
    SingleSiteWithSettings,
    /// The timeout is below a millisecond or above an hour.
    #[error("the timeout must be between 1 ms and 1 h")]
    Timeout,
    /// The maximum lag is 0.
    #[error(
        "a maximum lag of 0 makes every write wait for all members, which is not available: use a CP space with the quorum all"
    )]
    NoLag,
    /// An AP space would have keys under this prefix, which a built-in service uses.
    #[error(
        "keys under {0:?} belong to a built-in service that needs one order of all writes, so an AP space cannot include them: use another prefix"
    )]
    Reserved(&'static str),
    /// The quorum is not a majority.
    #[error(
        "a quorum of {quorum} of {members} members is not a majority, so both sides of a partition could accept writes: use a larger quorum or an AP space"
    )]
    QuorumTooSmall {
        /// The quorum.
        quorum: u32,
        /// The number of members.
        members: usize,
    },
    /// The quorum exceeds the number of members.
    #[error("a quorum of {quorum} can never be reached by {members} members")]
    QuorumTooLarge {
        /// The quorum.
        quorum: u32,
        /// The number of members.
        members: usize,
    },
    /// A single-site space in a cluster with this many members.
    #[error(
        "a single-site space needs a cluster of one member; {0} members can be partitioned, so the space must be CP or AP"
    )]
    SeveralSites(usize),
}

impl Space {
    /// The space of the keys with `prefix`.
    ///
    /// # Errors
    ///
    /// If the prefix or a setting is out of range.
    pub fn new(prefix: impl Into<Bytes>, mode: Mode) -> Result<Self, SpaceError> {
        let prefix = prefix.into();
        if !(1..=KEY_BYTES_MAX).contains(&prefix.len()) {
            return Err(SpaceError::Prefix);
        }
        let timeouts = Duration::from_millis(1)..=TIMEOUT_MAX;
        match mode {
            _ if mode.timeout().is_some_and(|it| !timeouts.contains(&it)) => {
                Err(SpaceError::Timeout)
            }
            Mode::Ap {
                max_lag: Some(0), ..
            } => Err(SpaceError::NoLag),
            _ => Ok(Space { prefix, mode }),
        }
    }

    /// The end of the space's key range, exclusive; empty if no key follows it.
    pub fn end(&self) -> Bytes {
        let kept = self.prefix.iter().rposition(|byte| *byte < u8::MAX);
        let mut end = self.prefix[..kept.map_or(0, |last| last + 1)].to_vec();
        if let Some(last) = end.last_mut() {
            *last += 1;
        }
        end.into()
    }

    /// Whether the range from `start` to before `end` has keys of this space. An empty `end` is no upper bound.
    pub fn overlaps(&self, start: &[u8], end: &[u8]) -> bool {
        let own_end = self.end();
        (own_end.is_empty() || start < &own_end[..]) && (end.is_empty() || &self.prefix[..] < end)
    }

    /// Whether all keys of such a range are in this space.
    pub fn contains(&self, start: &[u8], end: &[u8]) -> bool {
        let own_end = self.end();
        start.starts_with(&self.prefix)
            && (own_end.is_empty() || !end.is_empty() && end <= &own_end[..])
    }

    /// The definition as bytes, for a backup.
    pub fn to_bytes(&self) -> Vec<u8> {
        prost::Message::encode_to_vec(&proto::Space::from(self))
    }

    /// Decodes the result of [`Space::to_bytes`].
    ///
    /// # Errors
    ///
    /// If the bytes are no valid definition.
    pub fn from_bytes(bytes: &[u8]) -> Result<Self, SpaceError> {
        let space = <proto::Space as prost::Message>::decode(bytes);
        space
            .map_err(|_| SpaceError::Expected("an encoded key space"))?
            .try_into()
    }

    /// Checks that the space leaves the keys of built-in services in the log. Stored definitions are not checked, so that
    /// a member can still load such a space and remove it.
    pub(crate) fn check_reserved(&self) -> Result<(), SpaceError> {
        let sagas = SAGAS.as_bytes();
        let overlaps = self.prefix.starts_with(sagas) || sagas.starts_with(&self.prefix);
        match overlaps && self.mode.is_available() {
            true => Err(SpaceError::Reserved(SAGAS)),
            false => Ok(()),
        }
    }

    /// The prefix, for messages.
    pub(crate) fn name(&self) -> String {
        format!("\"{}\"", self.prefix.escape_ascii())
    }
}

impl Mode {
    /// The kind of this mode.
    pub fn kind(self) -> Kind {
        match self {
            Mode::Cp { .. } => Kind::Cp,
            Mode::Ap { .. } => Kind::Ap,
            Mode::SingleSite => Kind::SingleSite,
        }
    }

    /// Whether keys are replicated by gossip, and not through the log.
    pub fn is_available(self) -> bool {
        self.kind() == Kind::Ap
    }

    /// The timeout of a CP space.
    pub fn timeout(self) -> Option<Duration> {
        match self {
            Mode::Cp { timeout, .. } => timeout,
            _ => None,
        }
    }

    /// The number of members that must have a write, if a majority is not enough.
    pub(crate) fn quorum_above_majority(self, members: usize) -> Option<usize> {
        let quorum = match self {
            Mode::Cp { quorum, .. } => quorum,
            _ => Quorum::Majority,
        };
        let count = match quorum {
            Quorum::Majority => 0,
            Quorum::Members(count) => count as usize,
            Quorum::All => members,
        };
        (count > quorate::protocol::majority(members)).then_some(count)
    }

    /// Checks that a cluster of so many `members` can have a space of this mode.
    pub(crate) fn check_members(self, members: usize) -> Result<(), SpaceError> {
        match self {
            Mode::SingleSite if members > 1 => Err(SpaceError::SeveralSites(members)),
            Mode::Cp {
                quorum: Quorum::Members(quorum),
                ..
            } => match quorum as usize {
                count if count > members => Err(SpaceError::QuorumTooLarge { quorum, members }),
                count if count < quorate::protocol::majority(members) => {
                    Err(SpaceError::QuorumTooSmall { quorum, members })
                }
                _ => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.kind())?;
        match *self {
            Mode::Cp { quorum, timeout } => {
                write!(f, ", quorum {quorum}")?;
                timeout.map_or(Ok(()), |timeout| write!(f, ", timeout {timeout:?}"))
            }
            Mode::Ap { max_lag, conflicts } => {
                write!(f, ", conflicts {conflicts}")?;
                max_lag.map_or(Ok(()), |lag| write!(f, ", max lag {lag}"))
            }
            Mode::SingleSite => Ok(()),
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Kind::Cp => "cp",
            Kind::Ap => "ap",
            Kind::SingleSite => "single-site",
        })
    }
}

impl FromStr for Kind {
    type Err = SpaceError;

    fn from_str(text: &str) -> Result<Self, SpaceError> {
        match text.to_ascii_lowercase().as_str() {
            "cp" => Ok(Kind::Cp),
            "ap" => Ok(Kind::Ap),
            "single-site" | "ca" => Ok(Kind::SingleSite),
            _ => Err(SpaceError::Expected("the kind cp, ap or single-site")),
        }
    }
}

impl fmt::Display for Quorum {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Quorum::Majority => f.write_str("majority"),
            Quorum::Members(count) => write!(f, "{count}"),
            Quorum::All => f.write_str("all"),
        }
    }
}

impl FromStr for Quorum {
    type Err = SpaceError;

    fn from_str(text: &str) -> Result<Self, SpaceError> {
        let unknown = |_| SpaceError::Expected("the quorum majority, all, or a number of members");
        match text {
            "majority" => Ok(Quorum::Majority),
            "all" => Ok(Quorum::All),
            _ => text.parse().map(Quorum::Members).map_err(unknown),
        }
    }
}

impl fmt::Display for Conflicts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Conflicts::LastWriterWins => "last-writer-wins",
            Conflicts::MergeFields => "merge-fields",
            Conflicts::Siblings => "siblings",
        })
    }
}

impl FromStr for Conflicts {
    type Err = SpaceError;

    fn from_str(text: &str) -> Result<Self, SpaceError> {
        match text {
            "last-writer-wins" => Ok(Conflicts::LastWriterWins),
            "merge-fields" => Ok(Conflicts::MergeFields),
            "siblings" => Ok(Conflicts::Siblings),
            _ => Err(SpaceError::Expected(
                "the conflict policy last-writer-wins, merge-fields or siblings",
            )),
        }
    }
}

impl From<&Space> for proto::Space {
    fn from(space: &Space) -> Self {
        use proto::space;
        let mode = match space.mode {
            Mode::Cp { quorum, timeout } => space::Mode::Cp(space::Cp {
                quorum: quorum.to_string(),
                timeout_ms: timeout.map(|timeout| timeout.as_millis() as u64),
            }),
            Mode::Ap { max_lag, conflicts } => space::Mode::Ap(space::Ap {
                max_lag,
                conflicts: conflicts.to_string(),
            }),
            Mode::SingleSite => space::Mode::SingleSite(space::SingleSite {}),
        };
        proto::Space {
            prefix: space.prefix.clone(),
            mode: Some(mode),
        }
    }
}

impl TryFrom<proto::Space> for Space {
    type Error = SpaceError;

    fn try_from(space: proto::Space) -> Result<Self, SpaceError> {
        use proto::space;
        fn or_default<T: FromStr + Default>(text: &str) -> Result<T, T::Err> {
            match text {
                "" => Ok(T::default()),
                text => text.parse(),
            }
        }
        let mode = match space.mode {
            Some(space::Mode::Cp(cp)) => Mode::Cp {
                quorum: or_default(&cp.quorum)?,
                timeout: cp.timeout_ms.map(Duration::from_millis),
            },
            Some(space::Mode::Ap(ap)) => Mode::Ap {
                max_lag: ap.max_lag,
                conflicts: or_default(&ap.conflicts)?,
            },
            Some(space::Mode::SingleSite(_)) => Mode::SingleSite,
            None => return Err(SpaceError::Expected("the mode of the key space")),
        };
        // A copy, so that the state does not keep the buffer of a whole message.
        Space::new(Bytes::copy_from_slice(&space.prefix), mode)
    }
}
