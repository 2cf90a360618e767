//! Parsers for the words of a command.

use crate::{Link, Result};
use quorate_machine::NodeId;
use std::collections::BTreeMap;

/// Parses `7`, or `max` for the largest `u64`, into any integer type that it fits.
pub fn number<T: TryFrom<u64>>(word: &str) -> Result<T> {
    let number = match word {
        "max" => u64::MAX,
        _ => word
            .parse()
            .map_err(|_| format!("`{word}` is not a number"))?,
    };
    T::try_from(number).map_err(|_| format!("{word} is too large").into())
}

/// Parses `n1`.
pub fn node(word: &str) -> Result<NodeId> {
    let id = word.strip_prefix('n').and_then(|id| id.parse().ok());
    let id = id.ok_or_else(|| format!("`{word}` is not a node, such as n1"))?;
    Ok(NodeId(id))
}

/// Parses `n1->n2`.
pub fn link(word: &str) -> Result<Link> {
    let ends = word.split_once("->");
    let (from, to) = ends.ok_or_else(|| format!("`{word}` is not a link, such as n1->n2"))?;
    Ok((node(from)?, node(to)?))
}

/// Words of the form `key=value` or `flag`. Each is taken once, and [`Options::finish`] refuses those that are left.
#[derive(Clone, Debug, Default)]
pub struct Options<'a>(BTreeMap<&'a str, Option<&'a str>>);

impl<'a> Options<'a> {
    /// Collects the words.
    ///
    /// # Errors
    ///
    /// If a key occurs twice.
    pub fn new(words: &[&'a str]) -> Result<Self> {
        let mut options = BTreeMap::new();
        for word in words {
            let pair = word.split_once('=');
            let (key, value) = pair.map_or((*word, None), |(key, value)| (key, Some(value)));
            if options.insert(key, value).is_some() {
                return Err(format!("the option `{key}` is given twice").into());
            }
        }
        Ok(Options(options))
    }

    /// Takes the word `name`, and returns whether it was there.
    pub fn flag(&mut self, name: &str) -> bool {
        self.0.get(name) == Some(&None) && self.0.remove(name).is_some()
    }

    /// Takes the value of `key=value`.
    pub fn text(&mut self, key: &str) -> Option<&'a str> {
        let value = (*self.0.get(key)?)?;
        self.0.remove(key);
        Some(value)
    }

    /// Takes the number of `key=7`, or returns `default` if the key is absent.
    pub fn number<T: TryFrom<u64>>(&mut self, key: &str, default: T) -> Result<T> {
        self.text(key).map_or(Ok(default), number)
    }

    /// Fails if a word was not taken.
    pub fn finish(self) -> Result {
        match self.0.keys().next() {
            Some(key) => Err(format!("the option `{key}` is unknown or malformed").into()),
            None => Ok(()),
        }
    }
}
