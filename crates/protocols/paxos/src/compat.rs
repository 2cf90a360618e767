//! Deprecated names of release 0.2, kept so that existing programs compile.

use crate::{Durable, Record};
use quorate_machine::Value;

// This is a re-export, because a type alias would break programs that write `use Wish::*`.
#[deprecated(since = "0.3.0", note = "renamed to `RequestKind`")]
pub use crate::RequestKind as Wish;

impl<K: Value + Ord, V: Value> Durable<K, V> {
    /// The former name of [`Durable::compact`].
    #[deprecated(since = "0.3.0", note = "renamed to `compact`")]
    pub fn restate(&self, last: Option<&Record<K, V>>) -> Vec<Record<K, V>> {
        self.compact(last)
    }
}
