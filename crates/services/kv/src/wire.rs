//! Conversion between the store's types and protobuf. Lengths are validated here, for input from clients, peers and the
//! disk.

mod claims;

pub(crate) use claims::{claim_id, load_applied, load_claims, save_applied, save_claims};

use crate::item::{Item, KEY_BYTES_MAX, VALUE_BYTES_MAX};
use crate::state::{Command, Expected, Query, WriteOptions};
use crate::transaction::{
    Compare, Done, Step, TRANSACTION_BYTES_MAX, TRANSACTION_PARTS_MAX, Transaction,
};
use crate::{RANGE_ITEMS_MAX, proto};
use bytes::{Bytes, BytesMut};
use prost::Message;
use quorate::{Malformed, Wire};
use quorate_claims::{LeaseId, NAME_BYTES_MAX, VALUE_BYTES_MAX as SAYING_BYTES_MAX};
use quorate_wire::protobuf::Fields;
use std::collections::BTreeSet;

/// The reason why a request is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// A key is longer than [`KEY_BYTES_MAX`].
    #[error("a key of {0} bytes; at most {KEY_BYTES_MAX} are allowed")]
    KeyTooLong(usize),
    /// A value is longer than [`VALUE_BYTES_MAX`].
    #[error("a value of {0} bytes; at most {VALUE_BYTES_MAX} are allowed")]
    ValueTooLong(usize),
    /// A part of the request is missing.
    #[error("{0} is missing")]
    Missing(&'static str),
    /// A transaction has more than [`TRANSACTION_PARTS_MAX`] parts.
    #[error(
        "a transaction of {0} comparisons and steps; at most {TRANSACTION_PARTS_MAX} are allowed"
    )]
    TooManyParts(usize),
    /// A transaction is longer than [`TRANSACTION_BYTES_MAX`].
    #[error("a transaction of {0} bytes; at most {TRANSACTION_BYTES_MAX} are allowed")]
    TransactionTooLong(usize),
    /// The name of a lock or a barrier is longer than [`NAME_BYTES_MAX`].
    #[error("a name of {0} bytes; at most {NAME_BYTES_MAX} are allowed")]
    NameTooLong(usize),
    /// A holder's value is longer than [`quorate_claims::VALUE_BYTES_MAX`].
    #[error("a holder's value of {0} bytes; at most {SAYING_BYTES_MAX} are allowed")]
    SayingTooLong(usize),
    /// `Command::On` wraps a command that is not a plain write of keys.
    #[error("only writes of keys can be conditional on a lock or a lease")]
    NoTerms,
    /// A transaction changes one key twice.
    #[error("a transaction that changes a key twice")]
    ChangedTwice,
}

impl From<Invalid> for Malformed {
    fn from(invalid: Invalid) -> Self {
        Malformed::new(invalid.to_string())
    }
}

pub(crate) fn key(key: Bytes) -> Result<Bytes, Invalid> {
    match key.len() {
        0..=KEY_BYTES_MAX => Ok(key),
        long => Err(Invalid::KeyTooLong(long)),
    }
}

/// Where a range begins or ends: a key, or what comes right after the longest one.
pub(crate) fn bound(bound: Bytes) -> Result<Bytes, Invalid> {
    match bound.as_ref() {
        [first @ .., 0] if first.len() == KEY_BYTES_MAX => Ok(bound),
        _ => key(bound),
    }
}

fn value(value: Bytes) -> Result<Bytes, Invalid> {
    match value.len() {
        0..=VALUE_BYTES_MAX => Ok(value),
        long => Err(Invalid::ValueTooLong(long)),
    }
}

impl TryFrom<proto::Command> for Command {
    type Error = Invalid;

    fn try_from(command: proto::Command) -> Result<Self, Invalid> {
        use proto::command::Kind;
        Ok(match command.kind.ok_or(Invalid::Missing("a command"))? {
            Kind::Put(put) => Command::Put {
                key: key(put.key)?,
                value: value(put.value)?,
            },
            Kind::Delete(delete) => Command::Delete {
                key: key(delete.key)?,
            },
            Kind::CompareAndSwap(swap) => Command::CompareAndSwap {
                key: key(swap.key)?,
                expected: expected(swap.expected)?,
                new: value(swap.new)?,
            },
            Kind::Transaction(transaction) => Command::Transaction(transaction.try_into()?),
            Kind::Claiming(claiming) => Command::Claim(claiming.try_into()?),
            Kind::On(on) => {
                let options = WriteOptions {
                    guard: on.guard.map(TryInto::try_into).transpose()?,
                    lease: (on.lease > 0).then_some(LeaseId(on.lease)),
                };
                let command = on.command.ok_or(Invalid::Missing("a command"))?;
                match command.kind {
                    Some(Kind::Claiming(_) | Kind::On(_)) => return Err(Invalid::NoTerms),
                    _ => Command::On(options, Box::new((*command).try_into()?)),
                }
            }
        })
    }
}

fn expected(expected: Option<proto::compare_and_swap::Expected>) -> Result<Expected, Invalid> {
    use proto::compare_and_swap::Expected as Wired;
    Ok(
        match expected.ok_or(Invalid::Missing("the condition of a compare-and-swap"))? {
            Wired::Absent(proto::Absent {}) => Expected::Absent,
            Wired::Value(expected) => Expected::Value(value(expected)?),
            Wired::Revision(revision) => Expected::Revision(revision),
        },
    )
}

impl TryFrom<proto::Transaction> for Transaction {
    type Error = Invalid;

    fn try_from(transaction: proto::Transaction) -> Result<Self, Invalid> {
        let proto::Transaction {
            compare,
            then,
            otherwise,
        } = transaction;
        let parts = compare.len() + then.len() + otherwise.len();
        if parts > TRANSACTION_PARTS_MAX {
            return Err(Invalid::TooManyParts(parts));
        }
        let transaction = Transaction {
            compare: compare
                .into_iter()
                .map(comparison)
                .collect::<Result<_, _>>()?,
            then: steps(then)?,
            otherwise: steps(otherwise)?,
        };
        match transaction.size_bytes() {
            0..=TRANSACTION_BYTES_MAX => Ok(transaction),
            long => Err(Invalid::TransactionTooLong(long)),
        }
    }
}

fn comparison(compare: proto::Compare) -> Result<Compare, Invalid> {
    use proto::compare::Expected as Wired;
    let missing = Invalid::Missing("the condition of a transaction's comparison");
    Ok(Compare {
        key: key(compare.key)?,
        expected: match compare.expected.ok_or(missing)? {
            Wired::Absent(proto::Absent {}) => Expected::Absent,
            Wired::Value(expected) => Expected::Value(value(expected)?),
            Wired::Revision(revision) => Expected::Revision(revision),
        },
        negated: compare.negated,
    })
}

/// Steps that change each key once at most: watchers are notified of every change.
fn steps(steps: Vec<proto::Step>) -> Result<Vec<Step>, Invalid> {
    use proto::step::Kind;
    let steps = steps.into_iter().map(|step| {
        Ok(match step.kind.ok_or(Invalid::Missing("a step"))? {
            Kind::Put(put) => Step::Put {
                key: key(put.key)?,
                value: value(put.value)?,
            },
            Kind::Delete(delete) => Step::Delete {
                key: key(delete.key)?,
            },
            Kind::Get(get) => Step::Get { key: key(get.key)? },
        })
    });
    let steps: Vec<Step> = steps.collect::<Result<_, Invalid>>()?;
    let mut changed = BTreeSet::new();
    let mut changes = steps.iter().filter_map(|step| match step {
        Step::Put { key, .. } | Step::Delete { key } => Some(key),
        Step::Get { .. } => None,
    });
    match changes.all(|key| changed.insert(key)) {
        true => Ok(steps),
        false => Err(Invalid::ChangedTwice),
    }
}

impl From<Transaction> for proto::Transaction {
    fn from(transaction: Transaction) -> Self {
        let all = |steps: Vec<Step>| steps.into_iter().map(Into::into).collect();
        proto::Transaction {
            compare: transaction.compare.into_iter().map(Into::into).collect(),
            then: all(transaction.then),
            otherwise: all(transaction.otherwise),
        }
    }
}

impl From<Compare> for proto::Compare {
    fn from(compare: Compare) -> Self {
        use proto::compare::Expected as Wired;
        let expected = match compare.expected {
            Expected::Absent => Wired::Absent(proto::Absent {}),
            Expected::Value(value) => Wired::Value(value),
            Expected::Revision(revision) => Wired::Revision(revision),
        };
        proto::Compare {
            key: compare.key,
            negated: compare.negated,
            expected: Some(expected),
        }
    }
}

impl From<Step> for proto::Step {
    fn from(step: Step) -> Self {
        use proto::step::Kind;
        let kind = match step {
            Step::Put { key, value } => Kind::Put(proto::Put { key, value }),
            Step::Delete { key } => Kind::Delete(proto::Delete { key }),
            Step::Get { key } => Kind::Get(proto::GetRequest { key }),
        };
        proto::Step { kind: Some(kind) }
    }
}

impl From<Done> for proto::StepResponse {
    fn from(done: Done) -> Self {
        use proto::step_response::Kind;
        let kind = match done {
            Done::Changed { existed } => Kind::Existed(existed),
            Done::Got(item) => Kind::Got(proto::GetResponse {
                item: item.map(Into::into),
                revision: None,
            }),
        };
        proto::StepResponse { kind: Some(kind) }
    }
}

impl From<proto::StepResponse> for Done {
    fn from(step: proto::StepResponse) -> Self {
        use proto::step_response::Kind;
        match step.kind {
            Some(Kind::Got(got)) => Done::Got(got.item.map(Into::into)),
            Some(Kind::Existed(existed)) => Done::Changed { existed },
            // Nothing that this release knows.
            None => Done::Changed { existed: false },
        }
    }
}

impl Command {
    /// The command, if it is valid.
    pub(crate) fn checked(self) -> Result<Self, Invalid> {
        proto::Command::from(self).try_into()
    }
}

impl From<Command> for proto::Command {
    fn from(command: Command) -> Self {
        use proto::command::Kind;
        use proto::compare_and_swap::Expected as Wired;
        let kind = match command {
            Command::Put { key, value } => Kind::Put(proto::Put { key, value }),
            Command::Delete { key } => Kind::Delete(proto::Delete { key }),
            Command::CompareAndSwap { key, expected, new } => {
                let expected = Some(match expected {
                    Expected::Absent => Wired::Absent(proto::Absent {}),
                    Expected::Value(value) => Wired::Value(value),
                    Expected::Revision(revision) => Wired::Revision(revision),
                });
                Kind::CompareAndSwap(proto::CompareAndSwap { key, new, expected })
            }
            Command::Transaction(transaction) => Kind::Transaction(transaction.into()),
            Command::Claim(command) => Kind::Claiming(command.into()),
            Command::On(options, command) => Kind::On(Box::new(proto::OnTerms {
                guard: options.guard.map(|guard| proto::Guard {
                    lock: guard.lock,
                    token: guard.token,
                }),
                lease: options.lease.map_or(0, |lease| lease.0),
                command: Some(Box::new((*command).into())),
            })),
        };
        proto::Command { kind: Some(kind) }
    }
}

impl TryFrom<proto::GetRequest> for Query {
    type Error = Invalid;

    fn try_from(get: proto::GetRequest) -> Result<Self, Invalid> {
        let key = key(get.key)?;
        Ok(Query::Get { key })
    }
}

impl TryFrom<proto::RangeRequest> for Query {
    type Error = Invalid;

    fn try_from(range: proto::RangeRequest) -> Result<Self, Invalid> {
        let limit = match range.limit {
            0 => RANGE_ITEMS_MAX,
            limit => RANGE_ITEMS_MAX.min(usize::try_from(limit).unwrap_or(usize::MAX)),
        };
        Ok(Query::Range {
            start: bound(range.start)?,
            end: bound(range.end)?,
            limit,
        })
    }
}

impl From<Query> for proto::Query {
    fn from(query: Query) -> Self {
        use proto::query::Kind;
        let kind = match query {
            Query::Get { key } => Kind::Get(proto::GetRequest { key }),
            Query::Range { start, end, limit } => Kind::Range(proto::RangeRequest {
                start,
                end,
                limit: u32::try_from(limit).unwrap_or(u32::MAX),
            }),
        };
        proto::Query { kind: Some(kind) }
    }
}

impl From<Item> for proto::Item {
    fn from(item: Item) -> Self {
        proto::Item {
            key: item.key,
            value: item.value,
            revision: item.revision,
        }
    }
}

impl From<proto::Item> for Item {
    fn from(item: proto::Item) -> Self {
        // As in `detach`: a caller may keep the item.
        let [key, value] = together([item.key, item.value]);
        Item {
            key,
            value,
            revision: item.revision,
        }
    }
}

fn write(message: &impl Message, out: &mut BytesMut) {
    out.reserve(message.encoded_len());
    message.encode_raw(out);
}

fn read<T: Message + Default>(bytes: Bytes) -> Result<T, Malformed> {
    T::decode(bytes).map_err(|error| Malformed::new(error.to_string()))
}

/// In messages, in records and in event logs. Keys and values are slices of what was read.
impl Wire for Command {
    const READ_BACK: bool = false;

    fn encode(&self, out: &mut BytesMut) {
        let Command::Put { key, value } = self else {
            return write(&proto::Command::from(self.clone()), out);
        };
        // The most frequent command, without building its message first.
        let put = Fields::opaque_bytes(key.len()) + Fields::opaque_bytes(value.len());
        Fields::default().nested(1, put).write_with(1, key, out);
        Fields::default().write_with(2, value, out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        let logged = read::<proto::Command>(bytes)?;
        match crate::extension::from_log(&logged) {
            Some(command) => Ok(command),
            None => Ok(logged.try_into()?),
        }
    }
}

/// In event logs.
impl Wire for Query {
    fn encode(&self, out: &mut BytesMut) {
        write(&proto::Query::from(self.clone()), out);
    }

    fn decode(bytes: Bytes) -> Result<Self, Malformed> {
        use proto::query::Kind;
        let query = read::<proto::Query>(bytes)?;
        Ok(match query.kind.ok_or(Invalid::Missing("a query"))? {
            Kind::Get(get) => get.try_into()?,
            Kind::Range(range) => range.try_into()?,
        })
    }
}

/// The command with buffers of its own.
///
/// tonic reads a request into a buffer of at least 8 KiB, which the requests of a stream share. A key and a value that are slices
/// of it would keep all of it as long as they are in the map and in the log.
pub(crate) fn detach(command: Command) -> Command {
    match command {
        Command::Put { key, value } => {
            let [key, value] = together([key, value]);
            Command::Put { key, value }
        }
        Command::Delete { key } => {
            let [key] = together([key]);
            Command::Delete { key }
        }
        Command::CompareAndSwap {
            key,
            expected: Expected::Value(value),
            new,
        } => {
            let [key, value, new] = together([key, value, new]);
            let expected = Expected::Value(value);
            Command::CompareAndSwap { key, expected, new }
        }
        Command::CompareAndSwap { key, expected, new } => {
            let [key, new] = together([key, new]);
            Command::CompareAndSwap { key, expected, new }
        }
        Command::Transaction(mut transaction) => {
            // Each on its own: keys may stay for long after values have gone.
            for buffer in transaction.buffers() {
                [*buffer] = together([std::mem::take(buffer)]);
            }
            Command::Transaction(transaction)
        }
        Command::Claim(command) => Command::Claim(detach_claim(command)),
        Command::On(mut options, command) => {
            if let Some(guard) = &mut options.guard {
                [guard.lock] = together([std::mem::take(&mut guard.lock)]);
            }
            Command::On(options, Box::new(detach(*command)))
        }
    }
}

fn detach_claim(mut command: quorate_claims::Command) -> quorate_claims::Command {
    use quorate_claims::Command;
    match &mut command {
        Command::Claim { name, value, .. } => {
            [*name, *value] = together([std::mem::take(name), std::mem::take(value)]);
        }
        Command::Proclaim { value: it, .. }
        | Command::Arrive { name: it, .. }
        | Command::Leave { name: it, .. }
        | Command::GiveUp { name: it, .. } => [*it] = together([std::mem::take(it)]),
        Command::Open { .. }
        | Command::Close { .. }
        | Command::Reign
        | Command::Expire { .. }
        | Command::Release { .. } => {}
    }
    command
}

/// Copies `parts` into one buffer of exactly their size.
fn together<const N: usize>(parts: [Bytes; N]) -> [Bytes; N] {
    let length = parts.iter().map(Bytes::len).sum();
    let mut buffer = BytesMut::with_capacity(length);
    parts.map(|part| {
        buffer.extend_from_slice(&part);
        buffer.split().freeze()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn encoded(value: &impl Wire) -> Bytes {
        let mut out = BytesMut::new();
        value.encode(&mut out);
        out.freeze()
    }

    fn some_bytes() -> impl Strategy<Value = Bytes> {
        proptest::collection::vec(any::<u8>(), 0..64).prop_map(Bytes::from)
    }

    fn commands() -> impl Strategy<Value = Command> {
        let expected = || {
            prop_oneof![
                Just(Expected::Absent),
                some_bytes().prop_map(Expected::Value),
                any::<u64>().prop_map(Expected::Revision),
            ]
        };
        let compare = (some_bytes(), expected(), any::<bool>());
        let compare = compare.prop_map(|(key, expected, negated)| Compare {
            key,
            expected,
            negated,
        });
        // One change at most, so that no key is changed twice.
        let steps = || {
            let change = prop_oneof![
                (some_bytes(), some_bytes()).prop_map(|(key, value)| Step::Put { key, value }),
                some_bytes().prop_map(|key| Step::Delete { key }),
            ];
            let gets = proptest::collection::vec(some_bytes(), 0..3);
            (change, gets).prop_map(|(change, gets)| {
                let gets = gets.into_iter().map(|key| Step::Get { key });
                std::iter::once(change).chain(gets).collect()
            })
        };
        let compare = proptest::collection::vec(compare, 0..3);
        let transaction = (compare, steps(), steps());
        let options = proptest::option::of((any::<Option<u64>>(), any::<u64>()));
        let plain = prop_oneof![
            (some_bytes(), some_bytes()).prop_map(|(key, value)| Command::Put { key, value }),
            some_bytes().prop_map(|key| Command::Delete { key }),
            (some_bytes(), expected(), some_bytes())
                .prop_map(|(key, expected, new)| Command::CompareAndSwap { key, expected, new }),
            transaction.prop_map(|(compare, then, otherwise)| {
                Command::Transaction(Transaction {
                    compare,
                    then,
                    otherwise,
                })
            }),
        ];
        (plain, options).prop_map(|(command, options)| match options {
            None => command,
            Some((token, lease)) => {
                let lock = Bytes::from_static(b"lock");
                let options = WriteOptions {
                    guard: token.map(|token| crate::Guard { lock, token }),
                    lease: (lease > 0).then_some(LeaseId(lease)),
                };
                Command::On(options, Box::new(command))
            }
        })
    }

    proptest! {
        #[test]
        fn a_put_has_the_bytes_that_prost_writes(key in 0..3_usize, value in prop_oneof![0..2_usize, 0..20_000_usize]) {
            let (key, value) = (vec![b'k'; key * 70].into(), vec![b'v'; value].into());
            let put = Command::Put { key, value };
            prop_assert_eq!(encoded(&put), proto::Command::from(put).encode_to_vec());
        }

        #[test]
        fn commands_come_back(command in commands()) {
            prop_assert_eq!(Command::decode(encoded(&command)), Ok(command));
        }

        #[test]
        fn queries_come_back(key in some_bytes(), end in some_bytes(), limit in 1..=RANGE_ITEMS_MAX) {
            let get = Query::Get { key: key.clone() };
            prop_assert_eq!(Query::decode(encoded(&get)), Ok(get));
            let range = Query::Range { start: key, end, limit };
            prop_assert_eq!(Query::decode(encoded(&range)), Ok(range));
        }

        #[test]
        fn detached_commands_are_the_same(command in commands()) {
            prop_assert_eq!(detach(command.clone()), command);
        }

        #[test]
        fn no_bytes_panic(bytes: Vec<u8>) {
            let bytes = Bytes::from(bytes);
            let _ = Command::decode(bytes.clone());
            let _ = Query::decode(bytes);
        }
    }

    #[test]
    fn what_is_too_long_is_refused_from_a_client_and_from_a_peer() {
        let put = |key: usize, value: usize| Command::Put {
            key: vec![0; key].into(),
            value: vec![0; value].into(),
        };
        let longest = put(KEY_BYTES_MAX, VALUE_BYTES_MAX);
        assert_eq!(Command::decode(encoded(&longest)), Ok(longest));
        let cases = [
            (
                put(KEY_BYTES_MAX + 1, 0),
                Invalid::KeyTooLong(KEY_BYTES_MAX + 1),
            ),
            (
                put(0, VALUE_BYTES_MAX + 1),
                Invalid::ValueTooLong(VALUE_BYTES_MAX + 1),
            ),
        ];
        for (command, invalid) in cases {
            assert!(Command::decode(encoded(&command)).is_err());
            let refused = Command::try_from(proto::Command::from(command));
            assert_eq!(refused, Err(invalid));
        }
    }

    #[test]
    fn transactions_have_limits_and_change_a_key_once() {
        let refused = |then| {
            let transaction = Transaction {
                then,
                ..Transaction::default()
            };
            Command::Transaction(transaction).checked().err()
        };
        let put = |key: u8, length: usize| Step::Put {
            key: vec![key].into(),
            value: vec![0; length].into(),
        };
        let get = Step::Get { key: Bytes::new() };
        let most = vec![get.clone(); TRANSACTION_PARTS_MAX];
        let many = [most.clone(), vec![get]].concat();
        let too_many = Invalid::TooManyParts(TRANSACTION_PARTS_MAX + 1);
        assert_eq!((refused(most), refused(many)), (None, Some(too_many)));
        let long = TRANSACTION_BYTES_MAX / 2;
        let too_long = Invalid::TransactionTooLong(TRANSACTION_BYTES_MAX + 2);
        assert_eq!(refused(vec![put(1, long), put(2, long)]), Some(too_long));
        assert_eq!(refused(vec![put(1, long), put(2, long - 2)]), None);
        let twice = vec![
            put(1, 0),
            Step::Delete {
                key: vec![1].into(),
            },
        ];
        assert_eq!(refused(twice), Some(Invalid::ChangedTwice));
    }

    #[test]
    fn a_range_may_begin_after_the_longest_key() {
        let longest = vec![7; KEY_BYTES_MAX];
        let after = crate::client::key_after(&longest);
        assert_eq!(bound(after.clone()), Ok(after.clone()));
        assert_eq!(key(after), Err(Invalid::KeyTooLong(KEY_BYTES_MAX + 1)));
        let longer = vec![7; KEY_BYTES_MAX + 1];
        assert_eq!(
            bound(longer.into()),
            Err(Invalid::KeyTooLong(KEY_BYTES_MAX + 1))
        );
    }

    #[test]
    fn a_command_without_a_kind_is_refused() {
        let refused = Command::decode(Bytes::new()).unwrap_err();
        assert_eq!(refused.to_string(), "does not parse: a command is missing");
    }
}
