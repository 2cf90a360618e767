//! The rights that a request can need, and the rights that a client has.

use std::fmt;

use bytes::Bytes;

/// The longest part of a key that a message quotes.
const QUOTED_BYTES_MAX: usize = 128;

/// The prefix of the keys and locks of sagas.
const SAGAS: &[u8] = b"saga/";

/// The beginning of the roles that a user's own services define.
const SERVICE_ROLE: &str = "service:";

/// The roles that a rules file can name, apart from those of services.
const ROLES: [(&str, Right); 7] = [
    ("admin", Right::Admin),
    ("submit-sagas", Right::SubmitSagas),
    ("read-feed", Right::ReadFeed),
    ("write-feed", Right::WriteFeed),
    ("send-spans", Right::SendSpans),
    ("query-traces", Right::QueryTraces),
    ("read-metrics", Right::ReadMetrics),
];

/// A right that a request needs. `Display` names it as the rules file does.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Right {
    /// Every client that the rules list has this right.
    Listed,
    /// The role `admin`, which includes all other rights.
    Admin,
    /// Reading one key, register, lock or barrier.
    Read(Bytes),
    /// Reading the keys from `start` up to but excluding `end`.
    ReadRange {
        /// The first key.
        start: Bytes,
        /// Empty for a range without an end.
        end: Bytes,
    },
    /// Writing one key, register, lock or barrier, and all whose names begin with it.
    Write(Bytes),
    /// Creating a key that does not exist. Below `saga/`, the role `submit-sagas` is enough.
    Create(Bytes),
    /// Writing any key at all, as a client must before it opens a session or a lease.
    WriteAny,
    /// The role `submit-sagas`.
    SubmitSagas,
    /// The role `read-feed`.
    ReadFeed,
    /// The role `write-feed`, which includes `read-feed`.
    WriteFeed,
    /// The role `send-spans`.
    SendSpans,
    /// The role `query-traces`, which includes `read-metrics`.
    QueryTraces,
    /// The role `read-metrics`.
    ReadMetrics,
    /// The role `service:NAME`, for a service of your own; see [`Right::service`].
    Service(String),
}

impl Right {
    /// The right of clients that have the role `service:NAME`.
    pub fn service(name: impl Into<String>) -> Self {
        Right::Service(name.into())
    }

    /// Parses a role of the rules file. The error lists the valid ones.
    pub(crate) fn of_role(role: &str) -> Result<Self, String> {
        if let Some(name) = role.strip_prefix(SERVICE_ROLE).filter(|it| !it.is_empty()) {
            return Ok(Right::service(name));
        }
        let known = ROLES.into_iter().find(|(name, _)| *name == role);
        known.map(|(_, right)| right).ok_or_else(|| {
            let names = ROLES.map(|(name, _)| name).join(", ");
            format!("there is no role {role:?}: use {names} or {SERVICE_ROLE}NAME")
        })
    }

    /// The name of the role, if this right is a built-in role.
    fn role(&self) -> Option<&'static str> {
        let role = ROLES.into_iter().find(|(_, right)| right == self);
        role.map(|(name, _)| name)
    }

    /// The label in metrics. It never contains a key, so the number of labels is bounded.
    pub(crate) fn label(&self) -> &'static str {
        match self {
            Right::Read(_) | Right::ReadRange { .. } => "read",
            Right::Write(_) | Right::Create(_) | Right::WriteAny => "write",
            Right::Service(_) => "service",
            _ => self.role().unwrap_or("identity"),
        }
    }
}

impl fmt::Display for Right {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Right::Listed => f.write_str("an entry in the access rules"),
            Right::Read(key) => write!(f, "the right to read {}", Quoted(key)),
            Right::ReadRange { start, end } if end.is_empty() => {
                write!(f, "the right to read all keys from {}", Quoted(start))
            }
            Right::ReadRange { start, end } => {
                let (start, end) = (Quoted(start), Quoted(end));
                write!(f, "the right to read all keys from {start} up to {end}")
            }
            Right::Create(key) if key.starts_with(SAGAS) => Right::SubmitSagas.fmt(f),
            Right::Write(key) | Right::Create(key) => {
                write!(f, "the right to write {}", Quoted(key))
            }
            Right::WriteAny => f.write_str("the right to write under a prefix"),
            Right::Service(name) => write!(f, "the role {SERVICE_ROLE}{name}"),
            _ => write!(f, "the role {}", self.label()),
        }
    }
}

/// A key from a client, escaped and shortened so that it cannot forge or flood lines of the log.
struct Quoted<'a>(&'a [u8]);

impl fmt::Display for Quoted<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (shown, rest) = self.0.split_at(self.0.len().min(QUOTED_BYTES_MAX));
        let more = if rest.is_empty() { "" } else { "..." };
        write!(f, "\"{}\"{more}", shown.escape_ascii())
    }
}

/// The rights of one client.
#[derive(Debug)]
pub(crate) struct Grants {
    pub(crate) roles: Vec<Right>,
    pub(crate) read: Vec<String>,
    pub(crate) write: Vec<String>,
}

impl Grants {
    pub(crate) fn allow(&self, right: &Right) -> bool {
        let is_granted = match right {
            Right::Listed => true,
            Right::Read(key) => self.readable().any(|prefix| key.starts_with(prefix)),
            // A watch reads an empty range to learn the current revision.
            Right::ReadRange { start, end } if start == end && !end.is_empty() => true,
            Right::ReadRange { start, end } => {
                self.readable().any(|prefix| covers(prefix, start, end))
            }
            Right::Write(key) => self.may_write(key),
            Right::Create(key) => {
                self.may_write(key) || key.starts_with(SAGAS) && self.has(&Right::SubmitSagas)
            }
            Right::WriteAny => !self.write.is_empty() || self.has(&Right::SubmitSagas),
            Right::ReadFeed => self.has(right) || self.has(&Right::WriteFeed),
            Right::ReadMetrics => self.has(right) || self.has(&Right::QueryTraces),
            role => self.has(role),
        };
        is_granted || self.has(&Right::Admin)
    }

    fn has(&self, role: &Right) -> bool {
        self.roles.contains(role)
    }

    fn may_write(&self, key: &[u8]) -> bool {
        let mut prefixes = self.write.iter();
        prefixes.any(|prefix| key.starts_with(prefix.as_bytes()))
    }

    /// Writing includes reading, because a failed compare-and-swap returns the current value.
    fn readable(&self) -> impl Iterator<Item = &[u8]> {
        let prefixes = self.read.iter().chain(&self.write).map(String::as_bytes);
        prefixes.chain(self.has(&Right::SubmitSagas).then_some(SAGAS))
    }
}

/// Whether all keys in `start..end` begin with `prefix`. An empty `end` is no bound.
fn covers(prefix: &[u8], start: &[u8], end: &[u8]) -> bool {
    let Some((last, head)) = prefix.split_last() else {
        return true;
    };
    // A prefix is UTF-8, which has no byte 0xff.
    let after_all = [head, &[last + 1]].concat();
    start.starts_with(prefix) && !end.is_empty() && *end <= *after_all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grants(roles: &[Right], read: &[&str], write: &[&str]) -> Grants {
        let owned = |prefixes: &[&str]| prefixes.iter().map(ToString::to_string).collect();
        Grants {
            roles: roles.to_vec(),
            read: owned(read),
            write: owned(write),
        }
    }

    #[test]
    fn a_range_must_lie_within_one_prefix() {
        let range = |start: &'static str, end: &'static str| Right::ReadRange {
            start: start.into(),
            end: end.into(),
        };
        let reader = grants(&[], &["a/"], &[]);
        for (start, end) in [("a/", "a0"), ("a/x", "a/y"), ("a/x", "a0"), ("b", "b")] {
            assert!(reader.allow(&range(start, end)), "{start} {end}");
        }
        for (start, end) in [
            ("a/", ""),
            ("a/", "a0\0"),
            ("a", "a0"),
            ("", "a/x"),
            ("", ""),
        ] {
            assert!(!reader.allow(&range(start, end)), "{start} {end}");
        }
        assert!(grants(&[], &[""], &[]).allow(&range("", "")));
    }

    #[test]
    fn a_submitter_creates_and_reads_sagas_but_does_not_change_them() {
        let submitter = grants(&[Right::SubmitSagas], &[], &[]);
        assert!(submitter.allow(&Right::Create("saga/1".into())));
        assert!(submitter.allow(&Right::Read("saga/1".into())));
        assert!(!submitter.allow(&Right::Write("saga/1".into())));
        assert!(!submitter.allow(&Right::Create("other".into())));
    }

    #[test]
    fn a_quoted_key_is_one_short_line() {
        let key = format!("a\n{}", "b".repeat(1000));
        let text = Right::Read(key.into()).to_string();
        assert!(text.starts_with("the right to read \"a\\nbb"), "{text}");
        assert!(text.ends_with("\"...") && text.len() < 200, "{text}");
    }
}
