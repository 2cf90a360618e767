//! `quorate kv txn`: several keys at once.

use bytes::Bytes;
use clap::Args;
use quorate_kv::{Compare, Expected, Step, Transaction};

pub(super) const HELP: &str = "\
A step is `put KEY VALUE`, `delete KEY` or `get KEY`, quoted as one word; a value may have spaces. All
steps after --then run if every comparison holds, and otherwise those after --else. Their changes are
applied atomically. The exit status is 1 if a comparison did not hold.

This is a transaction in the replicated key-value store. `quorate txn` uses other stores, one for each member, and
does not see these keys.

Examples:
  quorate kv txn --if-absent lock --then 'put lock anna' --else 'get lock'
  quorate kv txn --if stock=1 --then 'put stock 0' --then 'put order/7 anna'
  quorate kv txn --then 'delete old' --then 'put new 1'";

/// The comparisons and operations of a transaction.
#[derive(Debug, Args)]
pub(super) struct TransactionArgs {
    /// If a key has this value (=), or has another value or does not exist (!=).
    #[arg(long = "if", value_name = "KEY=VALUE|KEY!=VALUE", value_parser = holds)]
    holds: Vec<Compare>,
    /// If a key does not exist.
    #[arg(long, value_name = "KEY", value_parser = absent)]
    if_absent: Vec<Compare>,
    /// If a key exists.
    #[arg(long, value_name = "KEY", value_parser = exists)]
    if_exists: Vec<Compare>,
    /// If a key was last set at this revision.
    #[arg(long, value_name = "KEY=REVISION", value_parser = revision)]
    if_revision: Vec<Compare>,
    /// A step to run if all comparisons match.
    #[arg(long, value_name = "STEP", value_parser = step, required_unless_present = "otherwise")]
    then: Vec<Step>,
    /// A step to run if any comparison fails.
    #[arg(long = "else", value_name = "STEP", value_parser = step)]
    otherwise: Vec<Step>,
}

impl TransactionArgs {
    pub(super) fn transaction(self) -> Transaction {
        let compare = [self.holds, self.if_absent, self.if_exists, self.if_revision];
        Transaction {
            compare: compare.concat(),
            then: self.then,
            otherwise: self.otherwise,
        }
    }
}

fn owned(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

fn compare(key: &str, expected: Expected, negated: bool) -> Compare {
    Compare {
        key: owned(key),
        expected,
        negated,
    }
}

fn holds(text: &str) -> Result<Compare, String> {
    let (key, value) = text.split_once('=').ok_or("KEY=VALUE is expected")?;
    let expected = Expected::Value(owned(value));
    Ok(match key.strip_suffix('!') {
        Some(key) => compare(key, expected, true),
        None => compare(key, expected, false),
    })
}

// As `value_parser` calls them.
#[allow(clippy::unnecessary_wraps)]
fn absent(key: &str) -> Result<Compare, String> {
    Ok(compare(key, Expected::Absent, false))
}

#[allow(clippy::unnecessary_wraps)]
fn exists(key: &str) -> Result<Compare, String> {
    Ok(compare(key, Expected::Absent, true))
}

fn revision(text: &str) -> Result<Compare, String> {
    let (key, revision) = text.rsplit_once('=').ok_or("KEY=REVISION is expected")?;
    let revision = revision.parse().map_err(|_| "a revision is a number")?;
    Ok(compare(key, Expected::Revision(revision), false))
}

fn step(text: &str) -> Result<Step, String> {
    let (kind, rest) = text.split_once(' ').unwrap_or((text, ""));
    let key = owned(rest);
    match kind {
        _ if rest.is_empty() => {
            Err("a step is `put KEY VALUE`, `delete KEY` or `get KEY`".to_owned())
        }
        "put" => {
            let (key, value) = rest
                .split_once(' ')
                .ok_or("put KEY VALUE: the value is missing")?;
            let (key, value) = (owned(key), owned(value));
            Ok(Step::Put { key, value })
        }
        "delete" => Ok(Step::Delete { key }),
        "get" => Ok(Step::Get { key }),
        other => Err(format!(
            "`{other}` is not a step: put, delete or get is expected"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_and_comparisons_are_read() {
        let put = |key, value| Step::Put {
            key: owned(key),
            value: owned(value),
        };
        assert_eq!(step("put a b c"), Ok(put("a", "b c")));
        assert_eq!(step("put a "), Ok(put("a", "")));
        assert_eq!(step("get a"), Ok(Step::Get { key: owned("a") }));
        for wrong in ["", "put a", "get", "post a b"] {
            assert!(step(wrong).is_err(), "{wrong}");
        }
        let value = |value| Expected::Value(owned(value));
        assert_eq!(holds("a=b=c"), Ok(compare("a", value("b=c"), false)));
        assert_eq!(holds("a!="), Ok(compare("a", value(""), true)));
        let expected = compare("a=b", Expected::Revision(7), false);
        assert_eq!(revision("a=b=7"), Ok(expected));
        assert!(revision("a=b").is_err());
    }
}
