//! Actors, dots and version vectors.

use crate::wire::{self, DecodeError};
use quorate_clocks::{Causality, VectorClock};
use quorate_machine::NodeId;
use std::fmt;

/// The longest token that is accepted from a client: enough for more than 700 actors.
const TOKEN_BYTES_MAX: usize = 16 << 10;

/// The origin of writes: one node with one disk. A node that loses its disk also loses its count of writes, so it
/// continues as another actor.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[non_exhaustive]
pub struct Actor {
    /// The node.
    pub node: NodeId,
    /// Distinguishes the disks that the node has had.
    pub disk: u64,
}

impl Actor {
    /// Returns the actor of `node` with that disk.
    pub const fn new(node: NodeId, disk: u64) -> Self {
        Actor { node, disk }
    }

    /// Returns this actor or the next one of its node that has no write in `vector`.
    pub(crate) fn first_unused(mut self, vector: &Token) -> Actor {
        while vector.count(self) > 0 {
            self.disk = self.disk.wrapping_add(1);
        }
        self
    }
}

impl fmt::Debug for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.disk {
            0 => write!(f, "{}", self.node),
            disk => write!(f, "{}#{disk:x}", self.node),
        }
    }
}

/// The identity of a write: its actor, and its number among that actor's writes.
pub type Dot = quorate_clocks::Dot<Actor>;

/// A version vector: how many writes of each actor a replica had applied. Clients use it as a session token.
#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct Token(pub(crate) VectorClock<Actor>);

impl Token {
    /// Returns whether the token covers no write.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds the writes that `other` covers.
    pub fn merge(&mut self, other: &Token) {
        self.0.merge(&other.0);
    }

    /// Returns whether this token covers every write that `other` covers.
    pub fn covers(&self, other: &Token) -> bool {
        matches!(self.compare(other), Causality::After | Causality::Equal)
    }

    /// Returns whether this token covers the write `dot`.
    pub fn contains(&self, dot: Dot) -> bool {
        self.0.contains(dot)
    }

    /// Compares two tokens. For the tokens of two writes, this is the happens-before relation of the writes.
    pub fn compare(&self, other: &Token) -> Causality {
        self.0.compare(&other.0)
    }

    /// Returns the number of covered writes of `actor`.
    pub fn count(&self, actor: Actor) -> u64 {
        self.0.get(actor)
    }

    /// Returns the latest covered write of each actor, in the order of the actors.
    pub fn dots(&self) -> impl Iterator<Item = Dot> + '_ {
        self.0.iter().map(|(process, count)| Dot { process, count })
    }

    /// Adds `dot` and all earlier writes of its actor.
    pub fn insert(&mut self, dot: Dot) {
        if !self.contains(dot) {
            self.0.set(dot.process, dot.count);
        }
    }

    /// Returns the writes that both tokens cover.
    pub(crate) fn intersection(&self, other: &Token) -> Token {
        let mut both = Token::default();
        for (actor, count) in self.0.iter() {
            both.0.set(actor, count.min(other.count(actor)));
        }
        both
    }

    /// Returns the number of writes that this token covers and `other` does not.
    pub(crate) fn ahead_of(&self, other: &Token) -> u64 {
        let ahead = |dot: Dot| dot.count.saturating_sub(other.count(dot.process));
        self.dots().map(ahead).fold(0, u64::saturating_add)
    }

    /// Encodes the token for a client. The empty token has no bytes.
    pub fn to_bytes(&self) -> Vec<u8> {
        match self.is_empty() {
            true => Vec::new(),
            false => wire::to_vec(self),
        }
    }

    /// Decodes the result of [`Token::to_bytes`].
    ///
    /// # Errors
    ///
    /// The bytes are not a token, or there are more than 16 KiB of them.
    pub fn from_bytes(bytes: &[u8]) -> Result<Token, InvalidToken> {
        match bytes.len() {
            0 => Ok(Token::default()),
            1..=TOKEN_BYTES_MAX => wire::from_slice(bytes).map_err(InvalidToken),
            _ => Err(InvalidToken(DecodeError("it is longer than 16 KiB"))),
        }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Bytes that are not a [`Token`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InvalidToken(DecodeError);

impl fmt::Display for InvalidToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "invalid session token: {}", self.0)
    }
}

impl std::error::Error for InvalidToken {}
