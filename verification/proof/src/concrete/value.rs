//! The values that a mapping gives to the rules.

use quorate_machine::NodeId;
use std::collections::BTreeSet;
use std::fmt::{self, Debug, Display};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;

/// A real value of a sort of the rules. Most Rust values, and references to them, convert by `From`:
///
/// | from | value | order for `total_order` |
/// |---|---|---|
/// | any integer up to 64 bits | a number, whatever its type | by size |
/// | `NodeId` | a node | by id |
/// | `BTreeSet<NodeId>` | a quorum | |
/// | a tuple of two or three | a tuple, such as a ballot | by the first part that differs |
/// | a `Vec` or a slice | a log; for `Rules::logs`, each entry is a tuple that begins with its term | by the first entry that differs |
/// | `Option<T>` | `None`, or the value inside | `None` first |
/// | `bool`, `char`, a string | itself | alphabetical |
///
/// [`Value::of`] converts any other type.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Value(Shape);

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Shape {
    None,
    Number(i128),
    Node(NodeId),
    Nodes(Arc<[NodeId]>),
    Tuple(Arc<[Value]>),
    Log(Arc<[Value]>),
    /// The debug text and the hash. The hash keeps values apart whose text leaves something out.
    Other(Arc<str>, u64),
}

/// A hash that is the same in every thread and every run of a program.
pub(super) fn fixed_hash(value: &(impl Hash + ?Sized)) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Value {
    /// A value that the rules only compare for equality, such as a client's command.
    pub fn of(value: &(impl Debug + Hash + ?Sized)) -> Self {
        Value(Shape::Other(format!("{value:?}").into(), fixed_hash(value)))
    }

    /// The value as a number.
    ///
    /// # Panics
    ///
    /// If it is something else, or negative.
    pub fn number(&self) -> u64 {
        let number = match self.0 {
            Shape::Number(number) => u64::try_from(number).ok(),
            _ => None,
        };
        number.unwrap_or_else(|| panic!("{self} is not an unsigned number"))
    }

    /// The value as a node.
    ///
    /// # Panics
    ///
    /// If it is something else.
    pub fn node(&self) -> NodeId {
        match self.0 {
            Shape::Node(node) => node,
            _ => panic!("{self} is not a node"),
        }
    }

    /// The members of a quorum, in ascending order.
    ///
    /// # Panics
    ///
    /// If the value is something else.
    pub fn members(&self) -> &[NodeId] {
        match &self.0 {
            Shape::Nodes(nodes) => nodes,
            _ => panic!("{self} is not a set of nodes"),
        }
    }

    /// The entries of a log, or the parts of a tuple.
    ///
    /// # Panics
    ///
    /// If the value is something else.
    pub fn parts(&self) -> &[Value] {
        match &self.0 {
            Shape::Log(parts) | Shape::Tuple(parts) => parts,
            _ => panic!("{self} is neither a log nor a tuple"),
        }
    }

    pub(super) fn is_log(&self) -> bool {
        matches!(self.0, Shape::Log(_))
    }

    /// The log without its last entry; `None` for the empty log and for other values.
    pub(super) fn parent(&self) -> Option<Value> {
        match &self.0 {
            Shape::Log(entries) => Some(entries.split_last()?.1.into()),
            _ => None,
        }
    }
}

macro_rules! numbers {
    ($($type:ty)*) => {
        $(impl From<$type> for Value {
            fn from(number: $type) -> Self {
                Value(Shape::Number(number as i128))
            }
        })*
    };
}

numbers!(u8 u16 u32 u64 usize i8 i16 i32 i64 isize);

macro_rules! others {
    ($($type:ty),*) => {
        $(impl From<$type> for Value {
            fn from(value: $type) -> Self {
                Value::of(&value)
            }
        })*
    };
}

others!(bool, char, String, &str);

impl From<NodeId> for Value {
    fn from(node: NodeId) -> Self {
        Value(Shape::Node(node))
    }
}

impl From<BTreeSet<NodeId>> for Value {
    fn from(nodes: BTreeSet<NodeId>) -> Self {
        Value(Shape::Nodes(nodes.into_iter().collect()))
    }
}

impl<T: Into<Value>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Value(Shape::None), Into::into)
    }
}

impl<A: Into<Value>, B: Into<Value>> From<(A, B)> for Value {
    fn from((a, b): (A, B)) -> Self {
        Value(Shape::Tuple([a.into(), b.into()].into()))
    }
}

impl<A: Into<Value>, B: Into<Value>, C: Into<Value>> From<(A, B, C)> for Value {
    fn from((a, b, c): (A, B, C)) -> Self {
        Value(Shape::Tuple([a.into(), b.into(), c.into()].into()))
    }
}

impl<T: Into<Value>> From<Vec<T>> for Value {
    fn from(entries: Vec<T>) -> Self {
        entries.into_iter().collect()
    }
}

impl<T: Clone + Into<Value>> From<&[T]> for Value {
    fn from(entries: &[T]) -> Self {
        entries.iter().cloned().collect()
    }
}

impl<T: Clone + Into<Value>> From<&T> for Value {
    fn from(value: &T) -> Self {
        value.clone().into()
    }
}

/// Collects the entries of a log.
impl<T: Into<Value>> FromIterator<T> for Value {
    fn from_iter<I: IntoIterator<Item = T>>(entries: I) -> Self {
        Value(Shape::Log(entries.into_iter().map(Into::into).collect()))
    }
}

/// The items with commas between them.
pub(super) fn listed(items: impl IntoIterator<Item: Display>) -> String {
    Vec::from_iter(items.into_iter().map(|item| item.to_string())).join(", ")
}

impl Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.0 {
            Shape::None => f.write_str("None"),
            Shape::Number(number) => write!(f, "{number}"),
            Shape::Node(node) => write!(f, "{node}"),
            Shape::Nodes(nodes) => write!(f, "{{{}}}", listed(nodes.iter())),
            Shape::Tuple(parts) => write!(f, "({})", listed(parts.iter())),
            Shape::Log(entries) => write!(f, "[{}]", listed(entries.iter())),
            Shape::Other(text, _) => f.write_str(text),
        }
    }
}

impl Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Display::fmt(self, f)
    }
}
