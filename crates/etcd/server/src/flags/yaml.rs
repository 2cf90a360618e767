//! YAML by the rules of etcd's parser, which are those of version 1.1. The type of a scalar is decided by its user.

use crate::Fatal;
use std::collections::HashMap;
use std::rc::Rc;
use std::str::Chars;
use yaml_rust2::parser::{Event, Parser};
use yaml_rust2::scanner::TScalarStyle;

pub(super) enum Node {
    Null,
    /// A scalar without quotes, which may be a number or a truth value.
    Plain(String),
    Quoted(String),
    List(Vec<Rc<Node>>),
    /// The keys are unique.
    Map(Vec<(String, Rc<Node>)>),
}

/// Returns the first document.
pub(super) fn parse(text: &str) -> Result<Rc<Node>, Fatal> {
    let mut reader = Reader {
        parser: Parser::new_from_str(text),
        anchors: HashMap::new(),
    };
    let document = reader.node()?;
    if document.is_some() {
        // Settings that are indented less than the first one are not part of its map, and must not be dropped silently.
        reader.parser.next_token()?;
        reader.parser.next_token()?;
    }
    Ok(document.unwrap_or_else(|| Rc::new(Node::Null)))
}

struct Reader<'a> {
    parser: Parser<Chars<'a>>,
    anchors: HashMap<usize, Rc<Node>>,
}

impl Reader<'_> {
    /// Returns `None` at the end of the enclosing collection.
    fn node(&mut self) -> Result<Option<Rc<Node>>, Fatal> {
        let (node, anchor) = match self.parser.next_token()?.0 {
            Event::Nothing | Event::StreamStart | Event::DocumentStart => return self.node(),
            Event::StreamEnd | Event::DocumentEnd | Event::SequenceEnd | Event::MappingEnd => {
                return Ok(None);
            }
            Event::Alias(anchor) => {
                let node = self.anchors.get(&anchor);
                return Ok(Some(node.ok_or("an anchor contains itself")?.clone()));
            }
            Event::Scalar(text, style, anchor, tag) => {
                let is_text =
                    style != TScalarStyle::Plain || tag.is_some_and(|it| it.suffix == "str");
                let node = match text.as_str() {
                    _ if is_text => Node::Quoted(text),
                    "" | "~" | "null" | "Null" | "NULL" => Node::Null,
                    _ => Node::Plain(text),
                };
                (node, anchor)
            }
            Event::SequenceStart(anchor, _) => {
                let items = std::iter::from_fn(|| self.node().transpose());
                (Node::List(items.collect::<Result<_, _>>()?), anchor)
            }
            Event::MappingStart(anchor, _) => (self.map()?, anchor),
        };
        let node = Rc::new(node);
        self.anchors.insert(anchor, node.clone());
        Ok(Some(node))
    }

    /// A later key replaces an earlier one, also if `<<` has brought it.
    fn map(&mut self) -> Result<Node, Fatal> {
        let mut entries = Vec::new();
        while let Some(key) = self.node()? {
            let value = self.node()?.ok_or("a key has no value")?;
            let added = match &*key {
                Node::Plain(key) if key == "<<" => merged(&value)?,
                Node::Plain(key) | Node::Quoted(key) => vec![(key.clone(), value)],
                _ => return Err("a key must be a name".into()),
            };
            for (key, value) in added {
                entries.retain(|(earlier, _)| *earlier != key);
                entries.push((key, value));
            }
        }
        Ok(Node::Map(entries))
    }
}

/// The entries that `<<` adds. Of several maps, the first takes precedence.
fn merged(value: &Node) -> Result<Vec<(String, Rc<Node>)>, Fatal> {
    match value {
        Node::Map(entries) => Ok(entries.clone()),
        Node::List(maps) => {
            let maps: Result<Vec<_>, _> = maps.iter().rev().map(|it| merged(it)).collect();
            Ok(maps?.concat())
        }
        _ => Err("the value of << must be a map or a list of maps".into()),
    }
}

pub(super) fn truth(text: &str) -> Option<bool> {
    match text.to_lowercase().as_str() {
        "y" | "yes" | "on" | "true" => Some(true),
        "n" | "no" | "off" | "false" => Some(false),
        _ => None,
    }
}

/// A whole number in any notation, such as `1_000`, `0x10`, the octal `010`, or `1.5e+03`.
pub(super) fn integer(text: &str) -> Option<i128> {
    let text = text.replace('_', "");
    let (sign, digits) = match text.strip_prefix('-') {
        Some(digits) => (-1, digits),
        None => (1, text.strip_prefix('+').unwrap_or(&text)),
    };
    let radixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)];
    let exact = radixes
        .into_iter()
        .find_map(|(prefix, radix)| u64::from_str_radix(digits.strip_prefix(prefix)?, radix).ok());
    let whole = || digits.parse::<f64>().ok().filter(|it| it.fract() == 0.0);
    let number = exact.map(i128::from).or_else(|| Some(whole()? as i128))?;
    number.checked_mul(sign)
}
