//! Session tokens: what a session has read and written, and so what a member must have before it answers the session.
//!
//! A position has a revision for the ordered spaces, which share one log, and a version vector for the available ones.
//! Every state of a member is causally closed, so a member that covers a position has its dependencies too.

use crate::level::{Guarantees, Level};
use crate::proto;
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use prost::Message;
use quorate_gossip::Token as Vector;
use std::fmt;
use std::str::FromStr;

/// The versions that a read of an available space has returned. A write [with this context](crate::Client::replacing)
/// replaces exactly those, and is refused for a key that the read did not cover. The default context is empty: it fits
/// every key, and a write with it replaces nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Context {
    cluster: u64,
    /// The key that was read, or the first key of the range.
    key: Bytes,
    /// The end of the range, exclusive; empty for no upper bound.
    end: Option<Bytes>,
    /// The member's vector. It also covers the versions of keys that were not read.
    vector: Vector,
}

impl Context {
    pub(crate) fn new(cluster: u64, (key, end): (Bytes, Option<Bytes>), vector: Vector) -> Self {
        Context {
            cluster,
            key,
            end,
            vector,
        }
    }

    /// The vector of the versions that a write of `key` in `cluster` replaces.
    pub(crate) fn versions_of(self, cluster: u64, key: &Bytes) -> Result<Vector, InvalidToken> {
        let was_read = match &self.end {
            None => *key == self.key,
            Some(end) => *key >= self.key && (end.is_empty() || key < end),
        };
        match self == Context::default() || (was_read && self.cluster == cluster) {
            true => Ok(self.vector),
            false => Err(InvalidToken::OtherKey),
        }
    }

    pub(crate) fn to_bytes(&self) -> Bytes {
        let message = proto::ReadContext {
            cluster: self.cluster,
            key: self.key.clone(),
            end: self.end.clone(),
            vector: self.vector.to_bytes().into(),
        };
        message.encode_to_vec().into()
    }

    pub(crate) fn from_bytes(bytes: &[u8]) -> Result<Self, InvalidToken> {
        let read = proto::ReadContext::decode(bytes).map_err(|_| InvalidToken::NoContext)?;
        let vector = decode_vector(&read.vector).map_err(|_| InvalidToken::NoContext)?;
        Ok(Context::new(read.cluster, (read.key, read.end), vector))
    }
}

pub(crate) fn decode_vector(bytes: &[u8]) -> Result<Vector, InvalidToken> {
    Vector::from_bytes(bytes).map_err(|_| InvalidToken::Damaged)
}

/// A point in the history of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position {
    pub(crate) revision: u64,
    pub(crate) vector: Vector,
}

impl Position {
    fn merge(&mut self, other: &Position) {
        self.revision = self.revision.max(other.revision);
        self.vector.merge(&other.vector);
    }
}

/// What a session has read and written. Its text form can be stored in a file or a cookie, so that another process
/// [continues the session](crate::Client::in_session_of). The default token begins a new session.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SessionToken {
    /// The cluster's id; 0 before the first answer.
    pub(crate) cluster: u64,
    /// The version of the space definitions that the session relies on.
    pub(crate) spaces: u64,
    pub(crate) read: Position,
    pub(crate) written: Position,
}

impl SessionToken {
    /// Adds the history of `other`, so that this session also depends on all that the other one has read and written.
    ///
    /// # Errors
    ///
    /// If the tokens belong to different clusters. This token is unchanged then.
    pub fn merge(&mut self, other: &SessionToken) -> Result<(), InvalidToken> {
        self.enter(other.cluster)?;
        self.spaces = self.spaces.max(other.spaces);
        self.read.merge(&other.read);
        self.written.merge(&other.written);
        Ok(())
    }

    /// Binds the token to `cluster`, unless that is unknown (0).
    pub(crate) fn enter(&mut self, cluster: u64) -> Result<(), InvalidToken> {
        match self.cluster {
            0 => self.cluster = cluster,
            own if cluster != 0 && cluster != own => return Err(InvalidToken::OtherCluster),
            _ => {}
        }
        Ok(())
    }

    /// The position that a member must cover before it answers a read at `level`.
    pub(crate) fn before_read(&self, level: Level) -> Position {
        self.required(
            level.includes(Guarantees::MONOTONIC_READS),
            level.includes(Guarantees::READ_YOUR_WRITES),
        )
    }

    /// The position that a member must cover before it accepts a write at `level`.
    pub(crate) fn before_write(&self, level: Level) -> Position {
        self.required(
            level.includes(Guarantees::WRITES_FOLLOW_READS),
            level.includes(Guarantees::MONOTONIC_WRITES),
        )
    }

    fn required(&self, reads: bool, writes: bool) -> Position {
        let mut required = Position::default();
        if reads {
            required.merge(&self.read);
        }
        if writes {
            required.merge(&self.written);
        }
        required
    }
}

/// Why a session token or a context cannot be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidToken {
    /// The session token was not produced by this library, or was changed.
    #[error(
        "this is not a session token, or it is damaged; a new session begins with an empty token or a new file"
    )]
    Damaged,
    /// The context was not produced by this library, or was changed.
    #[error(
        "this is not a context, or it is incomplete; pass the whole context that a read of the key returned, which begins with {CONTEXT_TAG:?}"
    )]
    NoContext,
    /// The context is from a read that did not cover the key which is written.
    #[error(
        "the context is from a read of another key or cluster, so the write could replace values that were never read; read this key and use its context"
    )]
    OtherKey,
    /// Another cluster has issued the token.
    #[error(
        "the session token belongs to another cluster; if the cluster was rebuilt or restored, start a new session"
    )]
    OtherCluster,
}

impl From<&SessionToken> for proto::Token {
    fn from(token: &SessionToken) -> Self {
        let position = |position: &Position| proto::Position {
            revision: position.revision,
            vector: position.vector.to_bytes().into(),
        };
        proto::Token {
            cluster: token.cluster,
            spaces: token.spaces,
            read: Some(position(&token.read)),
            written: Some(position(&token.written)),
        }
    }
}

impl TryFrom<proto::Token> for SessionToken {
    type Error = InvalidToken;

    fn try_from(token: proto::Token) -> Result<Self, InvalidToken> {
        let position = |position: Option<proto::Position>| {
            let proto::Position { revision, vector } = position.unwrap_or_default();
            decode_vector(&vector).map(|vector| Position { revision, vector })
        };
        Ok(SessionToken {
            cluster: token.cluster,
            spaces: token.spaces,
            read: position(token.read)?,
            written: position(token.written)?,
        })
    }
}

/// The text forms begin with their kind and version. The rest is the message and its CRC-32, in URL-safe base64.
const TOKEN_TAG: &str = "s1.";
const CONTEXT_TAG: &str = "c2.";

fn to_text(tag: &str, message: &impl Message) -> String {
    let mut bytes = message.encode_to_vec();
    bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
    format!("{tag}{}", URL_SAFE_NO_PAD.encode(bytes))
}

fn from_text<M: Message + Default>(tag: &str, text: &str) -> Result<M, InvalidToken> {
    let decode = || {
        let bytes = URL_SAFE_NO_PAD.decode(text.strip_prefix(tag)?).ok()?;
        let (message, sum) = bytes.split_last_chunk()?;
        let is_intact = crc32fast::hash(message) == u32::from_le_bytes(*sum);
        M::decode(message).ok().filter(|_| is_intact)
    };
    decode().ok_or(InvalidToken::Damaged)
}

impl fmt::Display for SessionToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&to_text(TOKEN_TAG, &proto::Token::from(self)))
    }
}

impl FromStr for SessionToken {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        from_text::<proto::Token>(TOKEN_TAG, text)?.try_into()
    }
}

impl fmt::Display for Context {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&to_text(CONTEXT_TAG, &self.to_bytes()))
    }
}

impl FromStr for Context {
    type Err = InvalidToken;

    fn from_str(text: &str) -> Result<Self, InvalidToken> {
        let bytes = from_text::<Bytes>(CONTEXT_TAG, text);
        Context::from_bytes(&bytes.map_err(|_| InvalidToken::NoContext)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn tokens() -> impl Strategy<Value = SessionToken> {
        let position = || {
            (0..9_u64).prop_map(|revision| Position {
                revision,
                ..Position::default()
            })
        };
        (0..9_u64, position(), position()).prop_map(|(spaces, read, written)| SessionToken {
            cluster: 7,
            spaces,
            read,
            written,
        })
    }

    #[test]
    fn each_level_requires_only_its_part_of_the_token() {
        let mut token = SessionToken::default();
        (token.read.revision, token.written.revision) = (1, 2);
        for (level, before_read, before_write) in [
            ("eventual", 0, 0),
            ("monotonic-reads", 1, 0),
            ("read-your-writes", 2, 0),
            ("writes-follow-reads", 0, 1),
            ("monotonic-writes", 0, 2),
            ("monotonic-reads,monotonic-writes", 1, 2),
            ("causal", 2, 2),
        ] {
            let level = level.parse().unwrap();
            let required = [token.before_read(level), token.before_write(level)];
            let revisions = required.map(|position| position.revision);
            assert_eq!(revisions, [before_read, before_write], "{level}");
        }
    }

    #[test]
    fn a_context_fits_only_the_keys_and_the_cluster_of_its_read() {
        for (end, fitting) in [(None, "b"), (Some("c"), "b bb"), (Some(""), "b bb c")] {
            let context = Context::new(7, ("b".into(), end.map(Bytes::from)), Vector::default());
            let context: Context = context.to_string().parse().unwrap();
            let fits = |cluster, key| {
                context
                    .clone()
                    .versions_of(cluster, &Bytes::from(key))
                    .is_ok()
            };
            let keys = ["a", "b", "bb", "c"]
                .into_iter()
                .filter(|key| fits(7, *key));
            assert_eq!(Vec::from_iter(keys).join(" "), fitting);
            assert!(!fits(8, "b"));
        }
    }

    proptest! {
        #[test]
        fn a_token_survives_as_text_unless_it_is_cut(token in tokens(), cut in 1..9_usize) {
            let text = token.to_string();
            prop_assert_eq!(text.parse(), Ok(token));
            prop_assert!(text[..text.len() - cut].parse::<SessionToken>().is_err());
            prop_assert!(text.parse::<Context>().is_err());
        }

        #[test]
        fn a_merged_token_covers_both(one in tokens(), mut other in tokens()) {
            let mut merged = one.clone();
            merged.merge(&other).unwrap();
            for part in [&one, &other] {
                prop_assert!(merged.written.revision >= part.written.revision);
                prop_assert!(merged.read.revision >= part.read.revision);
            }
            other.cluster = 8;
            prop_assert_eq!(merged.merge(&other), Err(InvalidToken::OtherCluster));
        }

        #[test]
        fn no_text_panics(text in "(s1\\.|c2\\.)?[ -~é]{0,40}") {
            let _ = (text.parse::<SessionToken>(), text.parse::<Context>(), text.parse::<Level>());
        }
    }
}
